//! Everything that a group knows about a prefix and those below it. An operator's node collects
//! this to find out what is left after another group was lost.
//!
//! ```text
//! holdings = (prefix | domain)* | (prefix | departed)* | (prefix | retired)*, each after its count
//! ```
//!
//! Copy attempts and their progress are left out: two snapshots of a group differ only if a prefix
//! has changed hands in between, or has got closer to it. Only [`BARRING_ATTEMPT`] is shown.

use std::collections::BTreeMap;

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::codec::{put_departed, put_domain, take_departed, take_domain, take_prefix};
use super::{Authority, BARRING_ATTEMPT, Departed, Domain, Phase, Staged};

/// A group's knowledge of some prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// State of each prefix.
    pub domains: BTreeMap<Box<[u8]>, Domain>,
    /// New owners of prefixes that the group has given up.
    pub departed: BTreeMap<Box<[u8]>, Departed>,
    /// Last epochs of dropped prefixes.
    pub retired: BTreeMap<Box<[u8]>, u64>,
}

impl Holdings {
    /// Returns the holdings for this prefix and all that begin with it.
    #[must_use]
    pub fn of(authority: &Authority, prefix: &[u8]) -> Self {
        let domains = authority.domains.under(prefix);
        let departed = authority
            .departed
            .under(prefix)
            .chain(authority.children.departed.under(prefix));
        let from: Box<[u8]> = prefix.into();
        let retired = authority.retired.range(from..);
        let retired = retired.take_while(|(below, _)| below.starts_with(prefix));
        Self {
            domains: domains
                .map(|(below, domain)| (below.into(), without_attempts(*domain)))
                .collect(),
            departed: departed
                .map(|(below, departed)| (below.into(), *departed))
                .collect(),
            retired: retired
                .map(|(below, &epoch)| (below.clone(), epoch))
                .collect(),
        }
    }

    /// Encodes the holdings.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(&mut out, self.domains.len() as u64);
        for (prefix, domain) in &self.domains {
            put_bytes(&mut out, prefix);
            put_domain(&mut out, domain);
        }
        put_varint(&mut out, self.departed.len() as u64);
        for (prefix, departed) in &self.departed {
            put_bytes(&mut out, prefix);
            put_departed(&mut out, departed);
        }
        put_varint(&mut out, self.retired.len() as u64);
        for (prefix, &epoch) in &self.retired {
            put_bytes(&mut out, prefix);
            put_varint(&mut out, epoch);
        }
        out
    }

    /// Decodes the output of [`Holdings::encode`]; rejects anything else.
    ///
    /// # Errors
    /// Fails if `bytes` are anything else.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let mut holdings = Self::default();
        for _ in 0..reader.length()? {
            let prefix = take_prefix(&mut reader)?.into();
            holdings.domains.insert(prefix, take_domain(&mut reader)?);
        }
        for _ in 0..reader.length()? {
            let prefix = take_prefix(&mut reader)?.into();
            holdings
                .departed
                .insert(prefix, take_departed(&mut reader)?);
        }
        for _ in 0..reader.length()? {
            let prefix = take_prefix(&mut reader)?.into();
            holdings.retired.insert(prefix, reader.varint()?);
        }
        if reader.is_done() {
            Ok(holdings)
        } else {
            Err(DecodeError::Malformed(reader.at()))
        }
    }
}

fn without_attempts(mut domain: Domain) -> Domain {
    if let Some(owned) = &mut domain.owned
        && let Phase::Frozen { attempt, .. } = &mut owned.phase
    {
        *attempt = 0;
    }
    if let Some(arriving) = &mut domain.arriving
        && arriving.attempt != BARRING_ATTEMPT
    {
        arriving.attempt = 0;
        arriving.staged = arriving.staged.map(|_| Staged::default());
    }
    domain
}

#[cfg(test)]
mod tests {
    use bailiwick_ids::GroupId;

    use super::*;

    #[test]
    fn holdings_survive_the_way_to_another_node() {
        let (here, there) = (GroupId(0), GroupId(1));
        let mut authority = Authority::new(here);
        let _ = authority.delegate(b"a:", there).expect("created");
        let _ = authority.freeze(b"a:", 2, 77).expect("frozen");
        let _ = authority.depart(b"a:", 2, there).expect("departed");
        let _ = authority.delegate(b"a", here).expect("created");
        let _ = authority.delegate(b"ab", here).expect("created");
        let _ = authority.drop_prefix(b"ab").expect("dropped");
        let _ = authority.delegate(b"ac", there).expect("created");
        let _ = authority.freeze(b"ac", 2, 78).expect("frozen");
        let _ = authority.arrive(b"ad", 5, there, 79).expect("staged");
        let _ = authority.delegate(b"b", here).expect("created");
        let holdings = Holdings::of(&authority, b"a");
        let known: Vec<&[u8]> = holdings.domains.keys().map(|prefix| &**prefix).collect();
        assert_eq!(known, [&b"a"[..], b"a:", b"ac", b"ad"]);
        assert_eq!((holdings.departed.len(), holdings.retired.len()), (1, 1));
        let bytes = holdings.encode();
        assert_eq!(Holdings::decode(&bytes), Ok(holdings.clone()));
        for len in 0..bytes.len() {
            assert!(Holdings::decode(&bytes[..len]).is_err());
        }
        // Another copy attempt does not count as a change.
        let _ = authority.freeze(b"ac", 2, 90).expect("frozen");
        let _ = authority.arrive(b"ad", 5, there, 91).expect("staged");
        assert_eq!(Holdings::of(&authority, b"a"), holdings);
    }
}
