//! The value of a slot: the newest version that was assigned, plus all increments.

use std::borrow::Cow;

use bailiwick_keyspace::parse_canonical_int;

use super::version::{Tally, Value, Version};
use crate::injected_bug::Bug;

/// The versions in one slot, sorted by dot so that floats add up alike on all nodes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Siblings<'a>(pub &'a [Version]);

impl<'a> Siblings<'a> {
    pub(crate) fn exists(self) -> bool {
        self.0.iter().any(|version| self.counts(version))
    }

    /// Whether a version is part of the value.
    pub(crate) fn counts(self, version: &Version) -> bool {
        let Value::Added(own) = &version.value else {
            return version.bytes().is_some();
        };
        !self.series(own).any(|(other, tally)| {
            tally.through > own.through || tally.through == own.through && other.is_removal()
        }) || Bug::HintCountedTwice.is_on() && !self.0.iter().any(Version::is_removal)
    }

    /// Whether a version belongs to a series of increments of which nothing is left.
    pub(crate) fn is_spent(self, version: &Version) -> bool {
        let is_live = |tally| self.series(tally).any(|(other, _)| self.counts(other));
        version.tally().is_some_and(|tally| !is_live(tally))
    }

    /// The latest version of each series that counts.
    pub(crate) fn tallies(self) -> impl Iterator<Item = (&'a Version, &'a Tally)> {
        let tallies = self.0.iter().filter_map(|it| Some((it, it.tally()?)));
        tallies.filter(move |(version, _)| self.counts(version))
    }

    /// The values that were written apart. Increments are added to each number, and are a value of
    /// their own if there is none.
    pub(crate) fn values(self) -> impl Iterator<Item = (&'a Version, Cow<'a, [u8]>)> {
        let latest = self.tallies().map(|it| it.0).max_by_key(|it| it.time_us);
        let net = |(_, it): (_, &Tally)| i128::from(it.total) - i128::from(self.removed(it));
        let sum: i128 = self.tallies().map(net).sum();
        let plus_sum =
            move |base: i64| Cow::Owned((i128::from(base) + sum).to_string().into_bytes());
        let alone = latest.filter(|_| {
            self.assigned()
                .all(|it| parse_canonical_int(it.1).is_none())
        });
        let assigned = self.assigned().map(move |(version, bytes)| {
            let number = latest.and_then(|_| parse_canonical_int(bytes));
            (version, number.map_or(Cow::Borrowed(bytes), plus_sum))
        });
        assigned.chain(alone.map(|version| (version, plus_sum(0))))
    }

    pub(crate) fn newest(self) -> Option<Cow<'a, [u8]>> {
        Some(self.values().max_by_key(|(it, _)| (it.time_us, it.dot))?.1)
    }

    pub(crate) fn is_conflict(self) -> bool {
        let mut values = self.values();
        values
            .next()
            .is_some_and(|first| values.any(|other| other.1 != first.1))
    }

    pub(crate) fn score(self) -> Option<f64> {
        let newest = self.assigned().max_by_key(|(it, _)| (it.time_us, it.dot));
        let base = newest
            .and_then(|it| it.1.try_into().ok())
            .map_or(0.0, f64::from_le_bytes);
        let float = |bits: i64| f64::from_bits(bits as u64);
        let add = |sum, (_, it): (_, &Tally)| sum + (float(it.total) - float(self.removed(it)));
        let score: f64 = self.tallies().fold(base, add);
        self.exists()
            .then_some(if score.is_nan() { base } else { score })
    }

    /// The removal that has taken the most of a series.
    pub(crate) fn last_removal(self, of: &Tally) -> Option<(&'a Version, &'a Tally)> {
        let removals = self.series(of).filter(|(version, _)| version.is_removal());
        removals.max_by_key(|it| it.1.through)
    }

    /// Whether a removal has taken this total, or more.
    pub(crate) fn is_noted(self, tally: &Tally) -> bool {
        self.last_removal(tally)
            .is_some_and(|it| it.1.through >= tally.through)
    }

    fn assigned(self) -> impl Iterator<Item = (&'a Version, &'a [u8])> {
        self.0.iter().filter_map(|it| Some((it, it.bytes()?)))
    }

    fn series(self, of: &Tally) -> impl Iterator<Item = (&'a Version, &'a Tally)> {
        let tallies = self.0.iter().filter_map(|it| Some((it, it.tally()?)));
        tallies.filter(move |(_, tally)| tally.series == of.series)
    }

    /// The part of a total that was removed.
    fn removed(self, of: &Tally) -> i64 {
        self.last_removal(of).map_or(0, |it| it.1.total)
    }
}
