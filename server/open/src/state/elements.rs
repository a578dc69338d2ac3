//! The fields and members of a key, indexed so that a change of one does not cost them all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::removal_log::RemovalLog;
use super::siblings::Siblings;
use super::version::{Kind, Slot, Version};
use crate::context::{Dot, Span};

type Name = Arc<[u8]>;

/// Invariant: `by_dot`, `by_score` and `lengths` follow from `by_name`, which has no empty slot.
#[derive(Default)]
pub(crate) struct Elements {
    by_name: [BTreeMap<Name, Vec<Version>>; 3],
    by_dot: BTreeMap<Dot, (Kind, Name)>,
    by_score: BTreeSet<(i64, Name)>,
    lengths: [usize; 3],
    pub(super) log: Option<Box<RemovalLog>>,
}

/// The elements of a key that has none.
pub(crate) static NO_ELEMENTS: Elements = Elements {
    by_name: [const { BTreeMap::new() }; 3],
    by_dot: BTreeMap::new(),
    by_score: BTreeSet::new(),
    lengths: [0; 3],
    log: None,
};

impl Elements {
    pub(crate) fn len(&self, kind: Kind) -> usize {
        self.lengths[kind as usize]
    }

    pub(crate) fn get(&self, (kind, name): Slot<'_>) -> Siblings<'_> {
        Siblings(
            self.by_name[kind as usize]
                .get(name)
                .map_or(&[], Vec::as_slice),
        )
    }

    /// The elements that exist, by name.
    pub(crate) fn iter(&self, kind: Kind) -> impl Iterator<Item = (&[u8], Siblings<'_>)> {
        let slots = self.by_name[kind as usize].iter();
        slots
            .map(|(name, versions)| (&**name, Siblings(versions)))
            .filter(|it| it.1.exists())
    }

    /// The members of the sorted set with `min <= score <= max`, in order.
    pub(crate) fn scored(
        &self,
        min: f64,
        max: f64,
    ) -> impl DoubleEndedIterator<Item = (&[u8], f64)> {
        let (start, end) = (rank(min), rank(min).max(rank(max) + 1));
        let members = self
            .by_score
            .range((start, Name::default())..(end, Name::default()));
        members.map(|(rank, name)| (&**name, f64::from_bits(flip(*rank) as u64)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_dot.is_empty()
    }

    pub(super) fn dots(&self) -> impl Iterator<Item = Dot> {
        self.by_dot.keys().copied()
    }

    /// Adds removed dots to the log, if there is one.
    pub(super) fn log_removal(&mut self, span: Span) {
        if let Some(log) = &mut self.log {
            log.push(span, self.by_dot.len());
        }
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = (Slot<'_>, &Version)> {
        Kind::ALL
            .into_iter()
            .zip(&self.by_name)
            .flat_map(|(kind, slots)| {
                slots
                    .iter()
                    .flat_map(move |(name, all)| all.iter().map(move |it| ((kind, &**name), it)))
            })
    }

    pub(super) fn within(&self, span: Span) -> impl Iterator<Item = (Slot<'_>, &Version)> {
        self.by_dot
            .range(span.dots())
            .filter_map(|(dot, (kind, name))| {
                let slot = (*kind, &**name);
                Some((slot, self.get(slot).0.iter().find(|it| it.dot == *dot)?))
            })
    }

    pub(super) fn insert(&mut self, (kind, name): Slot<'_>, version: Version) {
        let name = Name::from(name);
        self.by_dot.insert(version.dot, (kind, name.clone()));
        self.change(kind, &name, |versions| {
            versions.reserve_exact(1);
            versions.insert(versions.partition_point(|it| it.dot < version.dot), version);
        });
    }

    /// Returns the version, and the length of its name.
    pub(super) fn remove(&mut self, dot: Dot) -> Option<(Version, usize)> {
        let (kind, name) = self.by_dot.remove(&dot)?;
        self.change(kind, &name, |versions| {
            let at = versions.iter().position(|it| it.dot == dot)?;
            Some((versions.remove(at), name.len()))
        })
    }

    fn change<T>(
        &mut self,
        kind: Kind,
        name: &Name,
        change: impl FnOnce(&mut Vec<Version>) -> T,
    ) -> T {
        let slots = &mut self.by_name[kind as usize];
        let versions = slots.entry(name.clone()).or_default();
        let ranked = |versions: &[Version]| match kind {
            Kind::SortedSet => Some((rank(Siblings(versions).score()?), name.clone())),
            _ => None,
        };
        self.lengths[kind as usize] -= usize::from(Siblings(versions).exists());
        if let Some(before) = ranked(versions) {
            self.by_score.remove(&before);
        }
        let result = change(versions);
        self.lengths[kind as usize] += usize::from(Siblings(versions).exists());
        self.by_score.extend(ranked(versions));
        if versions.is_empty() {
            slots.remove(name);
        }
        result
    }
}

/// An integer that sorts like a score. Adding zero turns -0 into 0.
fn rank(score: f64) -> i64 {
    flip((score + 0.0).to_bits() as i64)
}

fn flip(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}
