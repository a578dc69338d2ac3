//! [`Positions`]: how far a connection has seen the log of each group, and the token that says so.
//!
//! ```text
//! token = "v1" ("." group "-" index)*      in hexadecimal
//! ```
//!
//! A token holds no secret and grants nothing. A wrong one can only make reads wait.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use bailiwick_replication::GroupId;

const VERSION: &str = "v1";
/// Maximum number of groups in a token, and in the positions that tokens add to.
const MAX_GROUPS: usize = 4096;

/// For each group, an entry behind which the connection has seen and written nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Positions(BTreeMap<GroupId, u64>);

impl Positions {
    /// The position in a group.
    #[must_use]
    pub fn get(&self, group: GroupId) -> u64 {
        self.0.get(&group).copied().unwrap_or(0)
    }

    /// All positions.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, u64)> {
        self.0.iter().map(|(group, position)| (*group, *position))
    }

    /// Notes the position of an answer that has taken the earlier one into account.
    pub fn set(&mut self, group: GroupId, position: u64) {
        self.0.insert(group, position);
    }

    /// Raises a position.
    pub fn raise(&mut self, group: GroupId, position: u64) {
        if position > self.get(group) {
            self.set(group, position);
        }
    }

    /// Raises the positions to those of a token. False, without a change, if it is none.
    #[must_use]
    pub fn adopt(&mut self, token: &[u8]) -> bool {
        let parse = |part: &str| {
            let (group, position) = part.split_once('-')?;
            let group = GroupId(u32::from_str_radix(group, 16).ok()?);
            Some((group, u64::from_str_radix(position, 16).ok()?))
        };
        let mut parts = std::str::from_utf8(token).unwrap_or_default().split('.');
        if parts.next() != Some(VERSION) {
            return false;
        }
        let mut raised = self.clone();
        for part in parts {
            match parse(part).filter(|_| raised.0.len() < MAX_GROUPS) {
                Some((group, position)) => raised.raise(group, position),
                None => return false,
            }
        }
        *self = raised;
        true
    }

    /// Returns the token.
    #[must_use]
    pub fn token(&self) -> String {
        let mut token = VERSION.to_owned();
        for (group, position) in self.iter() {
            let _ = write!(token, ".{:x}-{position:x}", group.0);
        }
        token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_only_raises_positions() {
        let (mut first, mut second) = (Positions::default(), Positions::default());
        first.set(GroupId(0), 300);
        first.set(GroupId(17), 5);
        second.set(GroupId(17), 9);
        assert_eq!(first.token(), "v1.0-12c.11-5");
        assert!(second.adopt(first.token().as_bytes()));
        assert_eq!(second.token(), "v1.0-12c.11-9");
    }

    #[test]
    fn what_is_no_token_changes_nothing() {
        let long = (0..=MAX_GROUPS).fold(VERSION.to_owned(), |all, it| format!("{all}.{it:x}-1"));
        for text in [
            "",
            "v2.0-1",
            "v1.0-1.",
            "v1.0-1.2",
            "v1.100000000-1",
            "v1.0-x",
            &long,
        ] {
            let mut positions = Positions::default();
            assert!(!positions.adopt(text.as_bytes()), "{text}");
            assert_eq!(positions, Positions::default());
        }
    }
}
