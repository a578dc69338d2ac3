//! A table's index of the hashes with expiring fields, by their earliest expiry.

use super::{Frozen, Table};
use crate::{Entry, KeyHash};

impl Table {
    /// Counts the hashes that have expiring fields.
    #[must_use]
    pub fn expiring_hashes(&self) -> usize {
        self.field_expiries.len()
    }

    /// Returns when the next field of any hash expires.
    #[must_use]
    #[inline]
    pub fn next_field_expiry_ms(&self) -> Option<i64> {
        self.field_expiries.first().map(|&(at_ms, _)| at_ms)
    }

    /// Returns the hashes with fields that expired before `now_ms`, the earliest first.
    pub fn with_expired_fields(&self, now_ms: i64) -> impl Iterator<Item = &Entry> {
        let due = self.field_expiries.range(..(now_ms, KeyHash(0)));
        due.filter_map(|&(at_ms, hash)| {
            let is_due = |entry: &Entry| {
                self.hash(entry.key()) == hash && entry.next_field_expiry_ms() == Some(at_ms)
            };
            let segment = self.segment(hash);
            let cold = || segment.cold_keys()?.with_hash(hash, self.seed);
            (segment.find(hash, is_due)).or_else(|| cold().filter(|it| is_due(it)))
        })
    }

    #[inline]
    pub(super) fn move_field_expiry(
        &mut self,
        hash: KeyHash,
        from_ms: Option<i64>,
        to_ms: Option<i64>,
    ) {
        if from_ms != to_ms {
            self.reindex_fields(hash, from_ms, to_ms);
        }
    }

    #[cold]
    fn reindex_fields(&mut self, hash: KeyHash, from_ms: Option<i64>, to_ms: Option<i64>) {
        if let Some(at_ms) = from_ms {
            self.field_expiries.remove(&(at_ms, hash));
        }
        if let Some(at_ms) = to_ms {
            self.field_expiries.insert((at_ms, hash));
        }
    }
}

impl Frozen {
    /// Whether any hash has expiring fields.
    #[must_use]
    pub fn has_expiring_fields(&self) -> bool {
        self.has_expiring_fields
    }
}
