//! A key as one command sees and changes it. The changes are gathered into a delta.

mod writes;

use std::borrow::Cow;

use bailiwick_keyspace::{ClockOffset, TimeShift};
use bailiwick_state_machine::commands::CommandError;

use crate::config::{Conflicts, Options};
use crate::context::Context;
use crate::key::{Key, mix};
use crate::state::{Elements, Kind, NO_ELEMENTS, Siblings, Slot, State};
use crate::store::Entry;

/// Why a command did nothing.
#[derive(Debug)]
pub(crate) enum Refusal {
    Error(CommandError),
    /// A value does not match its checksum, and must be fetched from another copy.
    Damaged,
}

impl Refusal {
    pub(crate) const fn new(text: &'static str) -> Self {
        Self::Error(CommandError::text(text))
    }
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        Self::Error(error)
    }
}

pub(crate) struct Edit<'a> {
    pub options: &'a Options,
    pub conflicts: Conflicts,
    /// Steady time, like all times of the key.
    pub now_ms: u64,
    pub clock_offset: ClockOffset,
    entry: &'a mut Entry,
    /// Above every counter that the actor has used, for any key.
    unused_counter: &'a mut u64,
    /// The key does not exist for clients, but may have remains that the first change removes.
    is_hidden: bool,
    /// The dots that the command has written or removed, and those that must travel with them.
    covered: Context,
    first_counter: u64,
}

impl<'a> Edit<'a> {
    pub(crate) fn new(
        entry: &'a mut Entry,
        options: &'a Options,
        conflicts: Conflicts,
        now_ms: u64,
        unused_counter: &'a mut u64,
    ) -> Self {
        // The key may have been here before and been forgotten, so it starts above all old dots.
        if entry.own.is_empty() {
            entry.own = *unused_counter..*unused_counter;
        }
        let mut edit = Self {
            options,
            conflicts,
            now_ms,
            clock_offset: ClockOffset::ZERO,
            unused_counter,
            is_hidden: entry.state.kind_at(now_ms).is_none(),
            covered: Context::default(),
            first_counter: entry.own.end,
            entry,
        };
        if !edit.is_hidden
            && let Some(at_ms) = edit.state().expired_at_ms(now_ms)
        {
            edit.remove_all_but(&|state, version| state.outlives(version, at_ms));
        }
        edit
    }

    /// Writes the key and the delta, unless nothing was changed.
    pub(crate) fn finish(self, out: &mut Vec<u8>) {
        if !self.covered.is_empty() {
            self.entry.key.encode(out);
            self.entry.state.encode_part(&self.covered, out);
        }
    }

    /// The time as clients see it.
    pub(crate) fn visible_ms(&self) -> i64 {
        self.clock_offset.visible(self.now_ms.cast_signed())
    }

    /// The expiry to store for a time as clients see it.
    pub(crate) fn deadline(&self, visible_ms: i64) -> i64 {
        TimeShift(self.clock_offset.0).reversed().expiry(visible_ms)
    }

    pub(crate) fn key(&self) -> &Key {
        &self.entry.key
    }

    pub(crate) fn state(&self) -> &State {
        &self.entry.state
    }

    pub(crate) fn kind(&self) -> Option<Kind> {
        self.state().kinds().next().filter(|_| !self.is_hidden)
    }

    /// Refuses a key of another type.
    pub(crate) fn expect(&self, kind: Kind) -> Result<(), Refusal> {
        let Some(found) = self.kind() else {
            return Ok(());
        };
        if self.conflicts == Conflicts::Error && self.state().kinds().count() > 1 {
            return Err(self.conflict());
        }
        if found == kind {
            Ok(())
        } else {
            Err(CommandError::WrongType.into())
        }
    }

    pub(crate) fn elements(&self) -> &Elements {
        if self.is_hidden {
            &NO_ELEMENTS
        } else {
            self.state().elements()
        }
    }

    pub(crate) fn siblings(&self, slot: Slot<'_>) -> Siblings<'_> {
        if self.is_hidden {
            Siblings::default()
        } else {
            self.state().get(slot)
        }
    }

    /// The value of a string or field, by the prefix's rule for conflicts.
    pub(crate) fn value(&self, slot: Slot<'_>) -> Result<Option<Cow<'_, [u8]>>, Refusal> {
        let siblings = self.siblings(slot);
        if siblings.0.iter().any(|it| it.is_damaged()) {
            return Err(Refusal::Damaged);
        }
        if self.conflicts == Conflicts::Error && siblings.is_conflict() {
            return Err(self.conflict());
        }
        Ok(siblings.newest())
    }

    pub(crate) fn expires_at_ms(&self) -> Option<u64> {
        self.state().expires_at_ms().filter(|_| !self.is_hidden)
    }

    /// Whether a context claims dots that this actor has yet to write.
    pub(crate) fn is_ahead(&self, context: &Context) -> bool {
        let mut spans = context.spans().iter();
        spans.any(|it| it.actor == self.options.actor && it.end > self.first_counter)
    }

    /// A random number below `bound`.
    pub(crate) fn draw(&mut self, bound: usize) -> usize {
        *self.unused_counter += 1;
        (mix(self.options.actor, *self.unused_counter) % bound as u64) as usize
    }

    fn conflict(&self) -> Refusal {
        let name = &self.key().name;
        let name = name[..name.len().min(128)].escape_ascii();
        CommandError::composed(format!("CONFLICT '{name}' has values that were written apart; see them with VERSIONS, and write the one to keep")).into()
    }
}
