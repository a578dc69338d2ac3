//! [`OpenPrefixes`]: the part of a view that says which prefixes are open.

use std::sync::Arc;

use bailiwick_authority::authority::{OpenRecord, OpenStage, is_reclaimed};
use bailiwick_keyspace::PrefixMap;

/// The number of an open prefix. It is only valid on this node, and is never stored or sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenPrefixId(pub(crate) u32);

/// Invariant: `routes` has the prefixes whose records are in an open stage.
#[derive(Clone, Debug)]
pub struct OpenPrefixes {
    records: PrefixMap<(OpenPrefixId, Arc<OpenRecord>)>,
    routes: PrefixMap<OpenPrefixId>,
}

impl OpenPrefixes {
    pub(super) fn new() -> Self {
        Self {
            records: PrefixMap::new(),
            routes: PrefixMap::new(),
        }
    }

    /// Whether no prefix is open.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// The open prefix of a key, with its number.
    #[inline]
    pub fn route<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], OpenPrefixId)> {
        if self.is_empty() {
            return None;
        }
        self.routes.longest(key).map(|(prefix, id)| (prefix, *id))
    }

    /// The open prefixes that begin with these bytes, with their numbers.
    pub fn under(&self, head: &[u8]) -> impl Iterator<Item = (&[u8], OpenPrefixId)> {
        self.routes.under(head).map(|(prefix, id)| (prefix, *id))
    }

    /// The newest record of exactly this prefix, in any stage.
    pub fn record(&self, prefix: &[u8]) -> Option<&Arc<OpenRecord>> {
        self.records.get(prefix).map(|(_, record)| record)
    }

    /// All records, closed ones included, with the numbers of their prefixes.
    pub fn records(&self) -> impl Iterator<Item = &(OpenPrefixId, Arc<OpenRecord>)> {
        self.records.iter().map(|(_, known)| known)
    }

    /// Takes a record; false if it is not newer than the known one.
    pub(super) fn learn(&mut self, record: &OpenRecord) -> bool {
        let id = match self.records.get(&record.prefix) {
            Some((_, known)) if known.version >= record.version => return false,
            Some((id, _)) => *id,
            None => OpenPrefixId(self.records.len() as u32),
        };
        self.records
            .insert(&record.prefix, (id, Arc::new(record.clone())));
        match record.stage.is_open() {
            true => self.routes.insert(&record.prefix, id),
            false => self.routes.remove(&record.prefix),
        };
        true
    }

    /// Takes the news that a prefix has reached an epoch; true if it closes the prefix. Only a
    /// closed prefix changes hands, unless its home group is lost.
    pub(super) fn note_epoch(&mut self, prefix: &[u8], epoch: u64) -> bool {
        let is_over = self.record(prefix).is_some_and(|known| {
            known.stage != OpenStage::Closed
                && epoch > known.epoch()
                && !is_reclaimed(known.epoch(), epoch)
        });
        is_over
            && self.learn(&OpenRecord {
                prefix: prefix.to_vec(),
                version: OpenRecord::version_before(epoch),
                ..OpenRecord::default()
            })
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_authority::authority::LEAP;

    use super::*;

    #[test]
    fn a_prefix_that_changed_hands_is_closed_for_good_unless_it_was_reclaimed() {
        let record = OpenRecord {
            prefix: b"c:".to_vec(),
            version: OpenRecord::version_before(1) + 1,
            stage: OpenStage::Open,
            ..OpenRecord::default()
        };
        let mut open = OpenPrefixes::new();
        assert!(open.learn(&record));
        assert!(!open.note_epoch(b"c:", 1) && !open.note_epoch(b"c:", 1 + LEAP));
        assert_eq!(open.route(b"c:1"), Some((&b"c:"[..], OpenPrefixId(0))));
        assert!(open.note_epoch(b"c:", 2));
        assert!(!open.learn(&record.next(OpenStage::Open)));
        assert_eq!(open.route(b"c:1"), None);
    }
}
