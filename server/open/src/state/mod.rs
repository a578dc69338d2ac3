//! The replicated state of one key, and the one rule by which all types merge.
//!
//! A state is the set of dots that it has seen, and the versions among them that are still alive.
//! A version survives a merge unless the other side has seen its dot and no longer has it. So a
//! write replaces what it has seen and nothing else, and a removed element leaves nothing behind.

mod delta;
mod elements;
mod expiry;
mod removal_log;
mod siblings;
#[cfg(test)]
mod tests;
mod version;

use smallvec::SmallVec;

use crate::context::{Context, Dot, Span};
use crate::injected_bug::Bug;
use crate::key::mix;
pub(crate) use delta::Delta;
pub(crate) use elements::{Elements, NO_ELEMENTS};
pub(crate) use expiry::ExpiredTallies;
pub(crate) use removal_log::{RemovalLog, RemovalPosition};
pub(crate) use siblings::Siblings;
pub(crate) use version::{Kind, Slot, Tally, Value, Version, WHOLE};

/// Estimates of the memory for the indexes of a collection, and for an element in them.
const INDEX_BYTES: usize = 1024;
const ELEMENT_BYTES: usize = 208;

/// Invariant: `context` has the dot of every version, and no two versions have the same.
#[derive(Default)]
pub(crate) struct State {
    pub context: Context,
    /// The latest time of any version that this copy has held.
    pub newest_us: u64,
    whole: SmallVec<Version, 1>,
    elements: Option<Box<Elements>>,
    /// XOR of the hashes of the live dots.
    live: u64,
    bytes: usize,
    /// Number of versions that are expiries or removed increments.
    notes: usize,
}

impl State {
    pub(crate) fn digest(&self) -> u64 {
        self.context.digest() ^ self.live
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.bytes + self.elements.as_ref().map_or(0, |_| INDEX_BYTES)
    }

    /// Whether only the context is left.
    pub(crate) fn is_tombstone(&self) -> bool {
        self.whole.is_empty() && self.elements.is_none()
    }

    pub(crate) fn has_notes(&self) -> bool {
        self.notes > 0
    }

    pub(crate) fn elements(&self) -> &Elements {
        self.elements.as_deref().unwrap_or(&NO_ELEMENTS)
    }

    pub(crate) fn get(&self, slot: Slot<'_>) -> Siblings<'_> {
        match slot.0 {
            Kind::String => Siblings(&self.whole),
            _ => self.elements().get(slot),
        }
    }

    /// The types of which the key has a value, expired or not.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = Kind> {
        Kind::ALL.into_iter().filter(|kind| match kind {
            Kind::String => self.get(WHOLE).exists(),
            _ => self.elements().len(*kind) > 0,
        })
    }

    pub(crate) fn versions(&self) -> impl Iterator<Item = (Slot<'_>, &Version)> {
        let elements = self.elements.iter().flat_map(|it| it.versions());
        self.whole.iter().map(|it| (WHOLE, it)).chain(elements)
    }

    pub(crate) fn dots_where(&self, test: &dyn Fn(Slot<'_>, &Version) -> bool) -> Vec<Dot> {
        self.versions()
            .filter(|(slot, it)| test(*slot, it))
            .map(|it| it.1.dot)
            .collect()
    }

    /// The dots of increments and removals that cancel each other.
    pub(crate) fn spent_dots(&self) -> Vec<Dot> {
        if self.notes == self.whole.iter().filter(|it| it.is_expiry()).count() {
            return Vec::new();
        }
        self.dots_where(&|slot, it| it.tally().is_some() && self.get(slot).is_spent(it))
    }

    /// The dot of the only version, if that is an assigned string.
    pub(crate) fn only_string(&self) -> Option<Dot> {
        match (&*self.whole, &self.elements) {
            ([only], None) => only.bytes().map(|_| only.dot),
            _ => None,
        }
    }

    pub(crate) fn merge(&mut self, delta: Delta<'_>) {
        let removed: SmallVec<Dot, 4> = self.removed_by(&delta).map(|it| it.1.dot).collect();
        removed.into_iter().for_each(|dot| self.remove(dot));
        if let Some(elements) = self.elements.as_mut().filter(|it| it.log.is_some()) {
            // These were removed before they got here, but a peer may still have them.
            let unseen = delta.context.minus(&self.context);
            let removed = unseen.without(delta.versions.iter().map(|it| it.1.dot).collect());
            removed
                .spans()
                .iter()
                .for_each(|it| elements.log_removal(*it));
        }
        for (slot, version) in delta.versions {
            if !self.context.contains(version.dot) {
                if Bug::SiblingsReplaced.is_on()
                    && let Some(sibling) = self.get(slot).0.first()
                {
                    self.remove(sibling.dot);
                }
                self.insert(slot, version);
            } else if Bug::HintCountedTwice.is_on() && slot == WHOLE && version.tally().is_some() {
                self.remove(version.dot);
                self.insert(slot, version);
            }
        }
        if !Bug::DotLostInMerge.is_on() {
            self.context.union(&delta.context);
        }
    }

    pub(crate) fn insert(&mut self, slot: Slot<'_>, version: Version) {
        self.context.insert(version.dot);
        self.newest_us = self.newest_us.max(version.time_us);
        self.live ^= mix(version.dot.actor, version.dot.counter);
        self.notes += usize::from(version.is_removal() || version.is_expiry());
        self.bytes += version.bytes().map_or(size_of::<Tally>(), <[u8]>::len);
        if slot.0 == Kind::String {
            let at = self.whole.partition_point(|it| it.dot < version.dot);
            self.whole.insert(at, version);
        } else {
            self.bytes += ELEMENT_BYTES + slot.1.len();
            self.elements.get_or_insert_default().insert(slot, version);
        }
    }

    pub(crate) fn remove(&mut self, dot: Dot) {
        let version = if let Some(at) = self.whole.iter().position(|it| it.dot == dot) {
            self.whole.remove(at)
        } else if let Some((version, name)) = self.elements.as_mut().and_then(|it| it.remove(dot)) {
            self.elements.take_if(|elements| elements.is_empty());
            self.bytes -= ELEMENT_BYTES + name;
            version
        } else {
            return;
        };
        if let Some(elements) = &mut self.elements {
            elements.log_removal(Span::of(dot));
        }
        self.live ^= mix(dot.actor, dot.counter);
        self.notes -= usize::from(version.is_removal() || version.is_expiry());
        self.bytes -= version.bytes().map_or(size_of::<Tally>(), <[u8]>::len);
    }

    /// Drops versions as if they had never arrived, so that other copies bring them again.
    pub(crate) fn discard(&mut self, dots: Vec<Dot>) {
        dots.iter().for_each(|dot| self.remove(*dot));
        self.context = self.context.without(dots);
        if let Some(elements) = &mut self.elements {
            elements.log = None;
        }
    }

    /// Gives a collection a log of removals, unless it has one.
    pub(crate) fn begin_log(&mut self, id: u64) {
        if let Some(elements) = &mut self.elements {
            elements
                .log
                .get_or_insert_with(|| RemovalLog::new(id).into());
        }
    }

    pub(crate) fn log_mut(&mut self) -> Option<&mut RemovalLog> {
        self.elements.as_mut()?.log.as_deref_mut()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        Delta::encode(&self.context, self.versions(), out);
    }

    /// Encodes what this copy knows of some dots of its context.
    pub(crate) fn encode_part(&self, dots: &Context, out: &mut Vec<u8>) {
        Delta::encode(
            dots,
            dots.spans().iter().flat_map(|it| self.within(*it)),
            out,
        );
    }

    /// The dots of which a copy with the context `known` may have to hear: those that it lacks, and
    /// the removed ones, except for those up to the mark that it has `merged`.
    pub(crate) fn dots_beyond(&self, known: &Context, merged: Option<RemovalPosition>) -> Context {
        let log = self.elements().log.as_ref();
        if let Some(mut dots) = log.zip(merged).and_then(|(log, mark)| log.since(mark)) {
            dots.union(&self.context.minus(known));
            return dots;
        }
        let live = self
            .elements()
            .dots()
            .chain(self.whole.iter().map(|it| it.dot));
        self.context
            .without(live.filter(|it| known.contains(*it)).collect())
    }

    /// Flips a bit of a string, as bad memory would.
    pub(crate) fn damage(&mut self) {
        if let Some(Value::Bytes { bytes, .. }) = self.whole.first_mut().map(|it| &mut it.value)
            && let Some(byte) = bytes.first_mut()
        {
            *byte ^= 0x40;
        }
    }

    fn removed_by<'a>(
        &'a self,
        delta: &'a Delta<'_>,
    ) -> impl Iterator<Item = (Slot<'a>, &'a Version)> {
        let covered = delta.context.spans().iter().flat_map(|it| self.within(*it));
        covered.filter(|(_, version)| {
            let found = delta
                .versions
                .binary_search_by_key(&version.dot, |it| it.1.dot);
            found.is_err()
        })
    }

    pub(crate) fn within(&self, span: Span) -> impl Iterator<Item = (Slot<'_>, &Version)> {
        let whole = self
            .whole
            .iter()
            .filter(move |it| span.dots().contains(&it.dot));
        let elements = self.elements.iter().flat_map(move |it| it.within(span));
        whole.map(|it| (WHOLE, it)).chain(elements)
    }
}
