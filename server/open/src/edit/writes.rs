//! The changes that commands are made of.

use smallvec::SmallVec;

use super::Edit;
use crate::context::{Context, Dot, Span};
use crate::injected_bug::Bug;
use crate::state::{Delta, Kind, Slot, State, Tally, Value, Version, WHOLE};

/// Most versions of other slots that are passed over to find the earlier dots of a series.
const MAX_PASSED: usize = 64;

impl Edit<'_> {
    /// Replaces the value of a slot. The expiry stays.
    pub(crate) fn assign(&mut self, slot: Slot<'_>, bytes: &[u8]) {
        self.remove_remains();
        let expiry = self.expires_at_ms().filter(|_| slot.0 == Kind::String);
        self.empty(slot);
        self.write(slot, Value::of(bytes));
        if let Some(at_ms) = expiry {
            self.set_expiry(at_ms);
        }
    }

    /// Removes an element, and the key with the last one. Returns whether it existed.
    pub(crate) fn remove(&mut self, slot: Slot<'_>) -> bool {
        let exists = self.siblings(slot).exists();
        if exists {
            self.empty(slot);
            if self.kind().is_none() {
                self.clear();
            }
        }
        exists
    }

    /// Removes all that this copy has seen.
    pub(crate) fn clear(&mut self) {
        self.is_hidden = false;
        if let Some(dot) = self.state().only_string() {
            self.entry.state.remove(dot);
        }
        if self.state().is_tombstone() {
            self.covered.clone_from(&self.entry.state.context);
        } else {
            self.remove_all_but(&|_, _| false);
        }
    }

    /// Removes what a client has seen, whether or not it has arrived here.
    pub(crate) fn remove_seen(&mut self, context: Context, tallies: Vec<(Slot<'_>, Tally)>) {
        self.remove_remains();
        self.covered.union(&context);
        self.entry.state.merge(Delta {
            context,
            versions: SmallVec::new(),
        });
        for (slot, tally) in tallies {
            self.write(slot, Value::Removed(tally.into()));
        }
    }

    /// Adds to this actor's series in a slot. `sum` returns `None` if the total would overflow.
    pub(crate) fn increment(
        &mut self,
        slot: Slot<'_>,
        amount: i64,
        sum: fn(i64, i64) -> Option<i64>,
    ) {
        self.remove_remains();
        self.drop_own_notes(slot);
        let continued = self
            .state()
            .get(slot)
            .tallies()
            .filter(|it| self.is_own_series(it.0))
            .find_map(|(version, it)| Some((version.dot, it.series, sum(it.total, amount)?)));
        if let Some((replaced, ..)) = continued {
            self.cover(replaced);
        }
        let dot = self.next_dot();
        let (_, series, total) = continued.unwrap_or((dot, dot, amount));
        self.write(
            slot,
            Value::Added(
                Tally {
                    series,
                    through: dot.counter,
                    total,
                }
                .into(),
            ),
        );
    }

    /// Drops the notes about this actor's increments that say nothing any more. Others must keep
    /// them in case a series goes on; only its actor knows that it does not.
    pub(crate) fn drop_own_notes(&mut self, slot: Slot<'_>) {
        if !self.state().has_notes() {
            return;
        }
        let siblings = self.state().get(slot);
        let mut dropped = SmallVec::<(Dot, Dot, Tally), 2>::new();
        for version in siblings.0.iter().filter(|it| self.is_own_series(it)) {
            if let Some((last, tally)) = version.tally().and_then(|it| siblings.last_removal(it))
                && (siblings.is_spent(version) || version.is_removal() && version.dot != last.dot)
            {
                dropped.push((version.dot, last.dot, *tally));
            }
        }
        // A copy that loses a note must also hear of what has made it needless.
        for (dot, last, tally) in dropped {
            self.cover(dot);
            self.covered.insert(last);
            self.repeat_removals(tally);
        }
    }

    /// `u64::MAX` stands for never.
    pub(crate) fn set_expiry(&mut self, at_ms: u64) {
        while let Some(old) = self.state().get(WHOLE).0.iter().find(|it| it.is_expiry()) {
            self.cover(old.dot);
        }
        let seen = self.state().context.clone().into();
        self.write(WHOLE, Value::Expiry { at_ms, seen });
    }

    /// Removes what has expired or cancels out. Safe only if all copies have this very state.
    pub(crate) fn tidy(&mut self, spent: &[Dot]) {
        spent.iter().for_each(|dot| self.cover(*dot));
        self.remove_remains();
    }

    /// Adds a version beside those that the slot has.
    pub(crate) fn write(&mut self, slot: Slot<'_>, value: Value) {
        let dot = self.next_dot();
        self.entry.own.end = dot.counter + 1;
        *self.unused_counter = self.entry.own.end.max(*self.unused_counter);
        let time_us = self
            .now_ms
            .saturating_mul(1000)
            .max(self.state().newest_us.saturating_add(1));
        // What is written under an expiry must not seem to have come after it.
        let limit_us = self
            .expires_at_ms()
            .map_or(u64::MAX, |at_ms| at_ms.saturating_mul(1000));
        let version = Version {
            dot,
            time_us: time_us.min(limit_us),
            node: self.options.node,
            value,
        };
        self.covered.insert(dot);
        self.entry.state.insert(slot, version);
    }

    pub(super) fn remove_all_but(&mut self, keeps: &dyn Fn(&State, &Version) -> bool) {
        let state = self.state();
        let (mut kept, mut removed, mut tallies) = (Vec::new(), Vec::new(), Vec::new());
        let mut noted = Vec::new();
        for (slot, version) in state.versions() {
            if version.is_removal() {
                kept.push(version.dot);
                noted.extend(
                    self.is_own_series(version)
                        .then(|| (slot.0, slot.1.to_vec())),
                );
            } else if !keeps(state, version) {
                removed.push(version.dot);
                tallies.extend(
                    self.tally_to_note(slot, version)
                        .map(|it| (slot.0, slot.1.to_vec(), it)),
                );
            } else if version.tally().is_none() {
                // A total that stays goes with the delta: other copies may know what it has lost.
                kept.push(version.dot);
            }
        }
        let covered = state.context.without(kept);
        self.covered.union(&covered);
        removed
            .into_iter()
            .for_each(|dot| self.entry.state.remove(dot));
        for (kind, name, tally) in tallies {
            self.write((kind, &name), Value::Removed(tally.into()));
        }
        for (kind, name) in noted {
            self.drop_own_notes((kind, &name));
        }
    }

    fn remove_remains(&mut self) {
        if self.is_hidden {
            self.clear();
        }
    }

    fn empty(&mut self, slot: Slot<'_>) {
        while let Some(old) = self.state().get(slot).0.iter().find(|it| !it.is_removal()) {
            let tally = self.tally_to_note(slot, old);
            self.cover(old.dot);
            if let Some(tally) = tally {
                self.write(slot, Value::Removed(tally.into()));
            }
        }
        self.drop_own_notes(slot);
    }

    /// Adds the replaced and removed increments of a series of this actor to the delta.
    fn repeat_removals(&mut self, tally: Tally) {
        let (state, actor) = (self.state(), tally.series.actor);
        let end = tally.through.saturating_add(1).min(self.entry.own.end);
        let removed_from = |start| {
            let span = Span { actor, start, end };
            let live = state.within(span).take(MAX_PASSED + 1).map(|it| it.1.dot);
            let (live, all) = (live.collect::<Vec<_>>(), Context::of(vec![span]));
            let known = all.minus(&all.minus(&state.context));
            (live.len() <= MAX_PASSED).then(|| known.without(live))
        };
        let removed = removed_from(tally.series.counter).or_else(|| removed_from(end - 1));
        self.covered.union(&removed.unwrap_or_default());
    }

    /// Another actor may continue its series unaware, and would bring the whole total back.
    fn tally_to_note(&self, slot: Slot<'_>, removed: &Version) -> Option<Tally> {
        let tally = removed
            .tally()
            .filter(|_| !Bug::RemovedIncrementsReturn.is_on())?;
        (!self.is_own_series(removed) && !self.state().get(slot).is_noted(tally)).then_some(*tally)
    }

    /// Whether this copy is sure to know the last increment of a version's series.
    fn is_own_series(&self, version: &Version) -> bool {
        version.tally().is_some_and(|it| {
            it.series.actor == self.options.actor && self.entry.own.contains(&it.series.counter)
        })
    }

    fn cover(&mut self, dot: Dot) {
        self.covered.insert(dot);
        self.entry.state.remove(dot);
    }

    fn next_dot(&self) -> Dot {
        Dot {
            actor: self.options.actor,
            counter: self.entry.own.end,
        }
    }
}
