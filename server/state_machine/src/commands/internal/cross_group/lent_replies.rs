//! [`LentReplies`]: answers the decider's calls from its entry.
//!
//! *Invariant: the decider commits only if its steps have made exactly the calls that each participant
//! has prepared, in order.*

use std::cell::{Cell, RefCell};

use bailiwick_authority::transactions::{CallReply, KeyCall, Loan, PartCalls};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::Keyspace;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::calls::{CallSource, KeyPlace, Stop, parse_call, run_listing};
use super::part::ParsedPart;
use super::scope::Deviation;
use super::{KeyScope, reaches_any};
use crate::commands::CommandError;

/// The participants' replies, and how far one run of the steps has used them.
pub(super) struct LentReplies<'a> {
    pub(super) calls: &'a PartCalls,
    pub(super) loans: &'a [Loan<'a>],
    pub(super) scope: &'a KeyScope<'a>,
    /// The decider, whose listings come from `keyspace` at `now_ms`.
    pub(super) group: GroupId,
    pub(super) keyspace: &'a Keyspace,
    pub(super) now_ms: i64,
    /// The index of the running step.
    pub(super) step: &'a Cell<usize>,
    /// For each loan, the index of its next call.
    pub(super) cursors: Vec<Cell<usize>>,
    /// The calls so far: the index of the loan, and that among its calls.
    pub(super) made: RefCell<Vec<(usize, usize)>>,
}

impl<'a> LentReplies<'a> {
    /// `None` unless the part was rehearsed. The decider comes with its keyspace and its time.
    pub(super) fn new(
        part: &'a ParsedPart<'a>,
        scope: &'a KeyScope<'a>,
        decider: (GroupId, &'a Keyspace, i64),
        step: &'a Cell<usize>,
    ) -> Option<Self> {
        let (group, keyspace, now_ms) = decider;
        Some(Self {
            calls: part.rehearsed()?,
            loans: &part.head.loans,
            scope,
            group,
            keyspace,
            now_ms,
            step,
            cursors: vec![Cell::new(0); part.head.loans.len()],
            made: RefCell::default(),
        })
    }

    /// Notes a mismatch if calls are left over after the last step, or if a script has read a pinned
    /// time against which the groups have not checked their keys.
    pub(super) fn finish(&self, has_read_time: bool) {
        let is_time_unchecked = has_read_time && self.calls.pin.is_some() && !self.calls.reads_time;
        let prepared = self.calls.borrowed.iter().map(|it| it.calls.len());
        if self.made.borrow().len() != prepared.sum::<usize>() || is_time_unchecked {
            self.stop(Deviation::Mismatch);
        }
    }

    fn stop(&self, deviation: Deviation) -> Stop {
        self.scope.deviate(deviation);
        Stop
    }

    fn next_reply(&self, group: GroupId, call: &KeyCall) -> Option<CallReply> {
        let Some(loan) = self.loans.iter().position(|it| it.group == group) else {
            return run_listing(self.keyspace, self.now_ms, call).ok();
        };
        let (list, index) = (self.calls.borrowed.get(loan)?, self.cursors[loan].get());
        if list.calls.get(index)? != call && !injected_bug::is_on(InjectedBug::CallsNotCompared) {
            return None;
        }
        self.cursors[loan].set(index + 1);
        self.made.borrow_mut().push((loan, index));
        list.replies.get(index).cloned()
    }
}

impl CallSource for LentReplies<'_> {
    fn place(&self, key: &[u8], _: &mut Keyspace) -> Result<KeyPlace, Stop> {
        let group = self.scope.called.get(key).copied();
        Ok(group.map_or(KeyPlace::AtHand, KeyPlace::Called))
    }

    fn call(&self, group: GroupId, call: KeyCall) -> Result<CallReply, Stop> {
        let reply = self.next_reply(group, &call);
        reply.ok_or_else(|| self.stop(Deviation::Mismatch))
    }

    fn needs_values(&self, _: &[&[u8]]) -> Stop {
        self.stop(Deviation::Mismatch)
    }

    fn listing(&self, database: usize, head: &[u8]) -> Result<(Vec<GroupId>, u64), Stop> {
        let counts = &self.calls.key_counts;
        if counts.is_empty() {
            return Err(self.stop(Deviation::NeedsAllKeys));
        }
        // The rehearsal would have refused this pattern.
        if reaches_any(head, &self.calls.open_prefixes) {
            return Err(self.stop(Deviation::Mismatch));
        }
        let groups = self.loans.iter().map(|it| it.group).chain([self.group]);
        Ok((groups.collect(), counts.get(database).copied().unwrap_or(0)))
    }

    fn mark(&self) -> usize {
        self.made.borrow().len()
    }

    fn rewind(&self, mark: usize) {
        for (loan, index) in self.made.borrow_mut().drain(mark..).rev() {
            self.cursors[loan].set(index);
        }
    }

    fn undone(&self, mark: usize, error: &CommandError) {
        let writes = |&(loan, index): &(usize, usize)| {
            parse_call(&self.calls.borrowed[loan].calls[index]).is_ok_and(|it| it.0.is_write())
        };
        if self.made.borrow()[mark..].iter().any(writes) {
            let (step, error) = (self.step.get(), error.to_string());
            self.scope.deviate(Deviation::Undone { step, error });
        }
    }
}
