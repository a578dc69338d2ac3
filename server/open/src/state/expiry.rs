//! What expiries mean when they were set apart from each other, or apart from a write.
//!
//! An expired key is only hidden. It is removed by the next write, or when all copies agree on it,
//! because a copy that has missed a later expiry must not destroy the key for the others.
//!
//! A node that has missed the expiry continues its series of increments, and the new total includes
//! what has expired. The copies that know the expiry still have the old total when the new one
//! replaces it, and note it as removed, as `DEL` would have.

use super::{Delta, Kind, Slot, State, Tally, Value, Version};

/// Totals that had expired, and that a merge is about to replace.
pub(crate) struct ExpiredTallies {
    at_ms: u64,
    tallies: Vec<(Kind, Vec<u8>, Tally)>,
}

impl ExpiredTallies {
    /// Those that the merge has brought back as part of a later total.
    pub(crate) fn revived_in(&self, merged: &State) -> Vec<(Slot<'_>, Tally)> {
        if merged.expiries().any(|at_ms| at_ms > self.at_ms) {
            return Vec::new();
        }
        let tallies = self.tallies.iter();
        let tallies = tallies.map(|(kind, name, tally)| ((*kind, &**name), *tally));
        let revived = tallies.filter(|(slot, old)| {
            let siblings = merged.get(*slot);
            let is_continued = |(version, new): (&Version, &Tally)| {
                new.series == old.series && merged.outlives(version, self.at_ms)
            };
            siblings.tallies().any(is_continued) && !siblings.is_noted(old)
        });
        revived.collect()
    }
}

impl State {
    /// The latest expiry. A string that no expiry has seen was set without one, and stays.
    pub(crate) fn expires_at_ms(&self) -> Option<u64> {
        let at_ms = self.expiries().max().filter(|at_ms| *at_ms != u64::MAX)?;
        let mut strings = self.whole.iter().filter(|it| it.bytes().is_some());
        strings
            .all(|it| self.is_seen_by_expiry(it))
            .then_some(at_ms)
    }

    /// The time of the expiry, if it has passed.
    pub(crate) fn expired_at_ms(&self, now_ms: u64) -> Option<u64> {
        self.expires_at_ms().filter(|at_ms| *at_ms < now_ms)
    }

    /// Whether a version was written after the key had expired, by a node that did not know.
    pub(crate) fn outlives(&self, version: &Version, at_ms: u64) -> bool {
        version.time_us / 1000 > at_ms && !version.is_expiry() && !self.is_seen_by_expiry(version)
    }

    /// The type that clients see; `None` if the key does not exist for them.
    pub(crate) fn kind_at(&self, now_ms: u64) -> Option<Kind> {
        let Some(at_ms) = self.expired_at_ms(now_ms) else {
            return self.kinds().next();
        };
        let left = self
            .versions()
            .filter(|(slot, it)| self.outlives(it, at_ms) && self.get(*slot).counts(it));
        left.map(|(slot, _)| slot.0).min_by_key(|kind| *kind as u8)
    }

    /// To be called before a delta is merged.
    pub(crate) fn expired_tallies(&self, delta: &Delta<'_>, now_ms: u64) -> Option<ExpiredTallies> {
        let at_ms = self.expires_at_ms()?;
        let mut times = delta.versions.iter().map(|it| it.1.time_us / 1000);
        if now_ms <= at_ms && times.all(|it| it <= at_ms) {
            return None;
        }
        let expired = self
            .removed_by(delta)
            .filter(|(_, it)| !it.is_removal() && !self.outlives(it, at_ms));
        let tallies =
            expired.filter_map(|(slot, it)| Some((slot.0, slot.1.to_vec(), *it.tally()?)));
        Some(ExpiredTallies {
            at_ms,
            tallies: tallies.collect(),
        })
    }

    fn expiries(&self) -> impl Iterator<Item = u64> {
        self.whole.iter().filter_map(|version| match version.value {
            Value::Expiry { at_ms, .. } => Some(at_ms),
            _ => None,
        })
    }

    fn is_seen_by_expiry(&self, version: &Version) -> bool {
        let mut values = self.whole.iter().map(|it| &it.value);
        values.any(|it| matches!(it, Value::Expiry { seen, .. } if seen.contains(version.dot)))
    }
}
