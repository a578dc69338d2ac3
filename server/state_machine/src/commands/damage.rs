//! [`DamageWatch`]: lets a logged write fail at a damaged value or page, the same way in every replay.
//!
//! Handlers cannot stop halfway, so each call first reads what it needs (`pages`). If that fails on the
//! only member of a group, the call has no effect, and the failure is added to the log entry before
//! anybody learns of it. A replay fails the same call without looking at its own disk.
//!
//! *Invariant: the numbers of a call depend only on the state and the entry.* The writes of a proposal
//! are counted, and so are the commands that each attempt of a script calls.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::Unreadable;

use super::{CommandError, Outcome, damage_refusal};

/// The place of a call in its proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallPlace {
    /// The number of its write, from 1.
    pub(crate) write: u64,
    /// Its number among the calls of a script, from 1; 0 for the write itself.
    pub(crate) call: u64,
}

/// A call that has met damage.
#[derive(Debug)]
pub struct FailedCall {
    /// The position of its proposal in the entry, from 0.
    pub(crate) proposal: usize,
    pub(crate) place: CallPlace,
    pub(crate) error: Unreadable,
}

/// What is running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DamageScope {
    /// Nothing that may fail.
    #[default]
    None,
    /// A read, whose failure changes only its reply.
    Read,
    Write,
}

/// The failures in the entry that is being executed.
#[derive(Debug, Default)]
pub struct DamageWatch {
    /// Whether the entry can take new failures.
    catches: Cell<bool>,
    /// Whether the entry may have ended the previous process.
    is_thorough: Cell<bool>,
    /// Whether the writes of this proposal are counted.
    is_on: Cell<bool>,
    scope: Cell<DamageScope>,
    proposal: Cell<usize>,
    pub(crate) writes: Cell<u64>,
    calls: Cell<u64>,
    /// The failures of this proposal, logged or new.
    known: RefCell<BTreeMap<CallPlace, Unreadable>>,
    new: RefCell<Vec<FailedCall>>,
}

impl DamageWatch {
    /// Sets whether the writes of the next entry may fail. If so, the caller has to log what
    /// [`DamageWatch::take_new`] returns afterwards.
    pub fn set_catching(&self, catches: bool) {
        self.catches.set(catches);
    }

    /// Sets whether the next entry makes even the reads that cost too much for every entry.
    pub fn set_thorough(&self, is_thorough: bool) {
        self.is_thorough.set(is_thorough);
    }

    pub(crate) fn is_thorough(&self) -> bool {
        self.is_thorough.get()
    }

    /// Returns the failures that the entry does not have yet, in their order.
    pub fn take_new(&self) -> Vec<FailedCall> {
        self.new.take()
    }

    #[inline]
    pub(crate) fn begin_proposal(&self, position: usize, level: Level) {
        self.catches
            .set(self.catches.get() && level.has(Feature::FAILED_WRITES));
        if self.is_on.replace(self.catches.get()) {
            self.known.take();
        }
        self.proposal.set(position);
        self.writes.set(0);
    }

    #[inline]
    pub(crate) fn end_entry(&self) {
        self.catches.set(false);
        if self.is_on.take() {
            self.known.take();
        }
    }

    /// Notes a logged failure. It precedes the first write of its proposal.
    pub(crate) fn expect(&self, place: CallPlace, error: Unreadable) {
        self.is_on.set(true);
        self.known.borrow_mut().insert(place, error);
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.get()
    }

    /// Whether the running command may fail at damage.
    #[inline]
    pub(crate) fn may_fail(&self) -> bool {
        self.scope.get() != DamageScope::None && self.catches.get()
    }

    /// Runs a write, unless the entry says that it fails.
    pub(crate) fn write<T>(
        &self,
        run: impl FnOnce() -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        self.writes.update(|it| it + 1);
        let outer = (self.scope.replace(DamageScope::Write), self.calls.take());
        let outcome = self.failure().map_or_else(run, Err);
        self.scope.set(outer.0);
        self.calls.set(outer.1);
        outcome
    }

    /// Runs a step on a scratch keyspace, and counts it as a write.
    ///
    /// # Errors
    /// Something in it has met damage. A replay may stop earlier, so the keyspace must be discarded.
    pub(crate) fn step<T>(&self, run: impl FnOnce() -> T) -> Result<T, CommandError> {
        if !self.is_on() {
            return Ok(run());
        }
        let earlier = self.writes.get();
        let result = self.write(|| Ok(run()))?;
        self.failure_after(earlier).map_or(Ok(result), Err)
    }

    /// The first error among the writes that have run behind so many `earlier` ones.
    pub(crate) fn failure_after(&self, earlier: u64) -> Option<CommandError> {
        let behind = |writes| CallPlace {
            write: writes + 1,
            call: 0,
        };
        let known = self.known.borrow();
        let mut failures = known.range(behind(earlier)..behind(self.writes.get()));
        failures.next().map(|(_, error)| damage_refusal(error))
    }

    /// Runs a read of the entry.
    pub(crate) fn read(&self, run: impl FnOnce() -> Outcome) -> Outcome {
        let outer = self.scope.replace(DamageScope::Read);
        let outcome = run();
        self.scope.set(outer);
        outcome
    }

    /// Makes the reads for work that is no command, and counts it as a write.
    ///
    /// # Errors
    /// The work has to be left out.
    #[inline]
    pub(crate) fn check<T>(
        &self,
        read: impl FnOnce() -> Result<T, Unreadable>,
    ) -> Result<Option<T>, CommandError> {
        match self.is_on() {
            true => self.write(|| self.catch(read)),
            false => Ok(None),
        }
    }

    /// Makes the reads of the running command, if that may fail. It must have changed nothing yet.
    pub(crate) fn catch<T>(
        &self,
        read: impl FnOnce() -> Result<T, Unreadable>,
    ) -> Result<Option<T>, CommandError> {
        let read = self.may_fail().then(read).transpose();
        read.map_err(|error| self.fail(error))
    }

    /// Returns the error of the running command, and keeps that of a write for the log.
    #[cold]
    pub(crate) fn fail(&self, error: Unreadable) -> CommandError {
        let refusal = damage_refusal(&error);
        if self.scope.get() == DamageScope::Write && self.failure().is_none() {
            let (proposal, place) = (self.proposal.get(), self.place());
            // A suspended script runs again, and must fail again.
            self.known.borrow_mut().insert(place, error.clone());
            self.new.borrow_mut().push(FailedCall {
                proposal,
                place,
                error,
            });
        }
        refusal
    }

    /// Begins an attempt of a script. Replicas may need different numbers of them.
    #[inline]
    pub(crate) fn begin_script(&self) {
        self.calls.set(0);
    }

    /// Begins the next call of a script.
    #[inline]
    pub(crate) fn begin_call(&self) {
        self.calls.update(|it| it + 1);
    }

    /// The error of the present call of a write, if it has failed or is to fail.
    #[inline]
    pub(crate) fn failure(&self) -> Option<CommandError> {
        if self.scope.get() != DamageScope::Write {
            return None;
        }
        self.known.borrow().get(&self.place()).map(damage_refusal)
    }

    fn place(&self) -> CallPlace {
        CallPlace {
            write: self.writes.get(),
            call: self.calls.get(),
        }
    }
}
