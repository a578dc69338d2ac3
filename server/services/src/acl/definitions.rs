//! [`Definitions`]: users as text, the form in which they are stored, compared and sent.

use std::collections::BTreeMap;

use bailiwick_keyspace::codec::{Reader, put_bytes};
use bailiwick_state_machine::acl::{Rules, RulesError};
use bytes::Bytes;

/// The rules of each user, as `ACL LIST` shows them. Passwords are hashes.
pub type Definitions = BTreeMap<String, String>;

/// Parses the rules of one definition.
pub(super) fn parse(rules: &str) -> Result<Rules, RulesError> {
    Rules::default().changed(rules.split(' '))
}

/// Returns the definitions of these users.
#[must_use]
pub fn of(users: &BTreeMap<String, Rules>) -> Definitions {
    let shown = |(name, rules): (&String, &Rules)| (name.clone(), rules.to_string());
    users.iter().map(shown).collect()
}

/// Encodes names and rules in turn, each after its length.
pub(super) fn encode(definitions: &Definitions) -> Bytes {
    let mut out = Vec::new();
    for (name, rules) in definitions {
        put_bytes(&mut out, name.as_bytes());
        put_bytes(&mut out, rules.as_bytes());
    }
    out.into()
}

/// Reverses `encode`; `None` for any other bytes.
pub fn decode(bytes: &[u8]) -> Option<Definitions> {
    let (mut reader, mut definitions) = (Reader::new(bytes), Definitions::new());
    while !reader.is_done() {
        let mut text = || String::from_utf8(reader.string().ok()?.to_vec()).ok();
        definitions.insert(text()?, text()?);
    }
    Some(definitions)
}
