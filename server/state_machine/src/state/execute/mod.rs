//! The execution of log entries: the only interpreter of the log, for every node and for recovery.
//!
//! *Invariant: replicas differ only in where the replies go.* Every item is decoded from the entry
//! and run by `item`. Its reply is written to a [`ReplySink`], which sees the state only through a
//! [`ReadView`](super::ReadView):
//!
//! | proposal of | replies |
//! |---|---|
//! | this node's clients | go to them ([`LocalClients`]) |
//! | a node outside the group | are kept in the state (`proxied`) |
//! | any other node, or an earlier run | are discarded |
//!
//! Duplicate proposals in the log are skipped.
//!
//! An entry that the operator has named is *skipped*: its commands, expiries and evictions have no
//! effect, and nodes that wait for a reply get an error. Its proposals count as applied, so they do
//! not run if they are sent again. Changes of members and comparisons of digests still apply.
//!
//! An entry is *suspended* at a script that takes too long for this thread, so that another thread
//! can execute the rest. State, replies and counters are then the same as if it had been executed
//! at once; the log does not record it.
//!
//! Every error is a fault: the entry is partly applied, and the node must stop.

mod error;
mod item;
mod pipeline;
mod proxied;
mod single;
mod sink;
mod stopwatch;
#[cfg(test)]
mod tests;
mod transaction;

use bailiwick_ids::LogIndex;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::{AccessClock, AccessPolicy};

pub use error::ExecuteError;
pub(super) use pipeline::PipelineProgress;
pub use proxied::{ProxiedReply, ReplyLimits, decode_replies};
pub use single::execute_single;
pub use sink::{LocalClients, Ran, ReplySink};
pub use stopwatch::{RequestPlace, Stopwatch, TimedCommand, as_sent, may_be_slow};

use super::applier::EntryProgress;
use super::{
    Admission, Applier, EntryBytes, EntryName, ItemReader, KeyHistory, Origin, State, commands_of,
};
use crate::commands::{Counters, ScriptInput};
use error::EntryFault;
use item::Execution;
use proxied::{BUDGET_BYTES, KeptReplies, ReplyBudget};
use sink::{DiscardedReplies, NoClients};

/// Applies entries to a state.
#[derive(Default)]
pub struct Executor {
    /// Limits on the replies that are kept for other nodes.
    pub limits: ReplyLimits,
    /// Collects the changes of one key.
    pub history: Option<Box<KeyHistory>>,
    discarded: Vec<u8>,
    proxied: Vec<(Origin, u64)>,
    /// True if long replies were kept since [`Executor::trim_replies`].
    has_long_replies: bool,
    skipped: Vec<EntryName>,
    /// The last entry that was skipped, unless a later digest has matched the leader's.
    unconfirmed: Option<LogIndex>,
}

/// What an execution uses of its node. Nothing in it changes the resulting state.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// How accesses to keys are recorded.
    pub policy: AccessPolicy,
    pub counters: &'a Counters,
    pub script: ScriptInput<'a>,
    /// Steps of all scripts after which the entry is suspended, as it is at a single long script.
    /// Only for entries whose scripts are single commands of this node's clients.
    pub suspends_after: Option<u64>,
    /// False on a node that runs alone, which has nobody to compare digests with.
    pub takes_digests: bool,
    /// Times the commands whose clients do not wait on this node.
    pub stopwatch: Option<Stopwatch<'a>>,
}

impl<'a> Environment<'a> {
    /// Creates an environment in which scripts run to their end, unobserved.
    #[must_use]
    pub fn new(policy: AccessPolicy, counters: &'a Counters) -> Self {
        Self {
            policy,
            counters,
            script: ScriptInput::NONE,
            suspends_after: None,
            takes_digests: true,
            stopwatch: None,
        }
    }
}

/// The position of a suspended entry: before an item of a proposal, both counted from 0.
#[derive(Clone, Copy)]
pub(super) struct Suspension {
    proposal: usize,
    item: usize,
    progress: EntryProgress,
}

impl Executor {
    /// Creates an executor that skips these entries.
    #[must_use]
    pub fn skipping(skipped: &[EntryName]) -> Self {
        Self {
            skipped: skipped.to_vec(),
            ..Self::default()
        }
    }

    /// The entries that it skips.
    #[must_use]
    pub fn skipped(&self) -> &[EntryName] {
        &self.skipped
    }

    /// Whether an entry was skipped, and no digest has shown yet that the leader did the same.
    #[must_use]
    pub fn has_unconfirmed_skip(&self) -> bool {
        self.unconfirmed.is_some()
    }

    /// Returns the proxied proposals that [`Executor::execute`] has applied since the last call,
    /// including duplicates. Nodes waiting for them can be sent the replies that
    /// [`Origins::reply`](super::Origins::reply) has kept.
    pub fn take_proxied(&mut self) -> Vec<(Origin, u64)> {
        std::mem::take(&mut self.proxied)
    }

    /// Drops the longest of the replies that are kept for other nodes, if these take more than a full
    /// answer. They must have been sent once.
    #[inline]
    pub fn trim_replies(&mut self, state: &mut State) {
        if std::mem::take(&mut self.has_long_replies) {
            (state.origins).trim_replies(self.limits.total_bytes + BUDGET_BYTES);
        }
    }

    /// Like [`Executor::execute`], for an entry that nobody waits for.
    pub fn replay(
        &mut self,
        state: &mut State,
        index: LogIndex,
        entry: &[u8],
        policy: AccessPolicy,
        counters: &Counters,
    ) -> Result<(), ExecuteError> {
        let environment = Environment::new(policy, counters);
        let executed = self.execute(state, index, entry, environment, &mut NoClients);
        self.proxied.clear();
        self.trim_replies(state);
        state.spill_while_loading(policy);
        executed
    }

    /// Applies the entry at `index`, which must follow `state.applied`. If the state
    /// [is suspended](State::is_suspended) afterwards, another call with the same entry and counters
    /// applies the rest.
    pub fn execute<'a>(
        &mut self,
        state: &mut State,
        index: LogIndex,
        entry: impl Into<EntryBytes<'a>>,
        environment: Environment<'_>,
        clients: &mut impl LocalClients,
    ) -> Result<(), ExecuteError> {
        let (entry, mut history) = (entry.into(), self.history.take());
        let mut run = || {
            let (head, reader) = ItemReader::of_entry(entry)?;
            if head.time_ms < state.time_ms {
                return Err(EntryFault::Unfit("its time is earlier"));
            }
            let seed = head.seed;
            let name = EntryName { index, seed };
            let is_skipped = self.skipped.contains(&name);
            if is_skipped {
                self.unconfirmed = Some(index);
                let commands = commands_of(entry.buffer);
                tracing::warn!(entry = %name, commands, "this log entry is skipped, as the settings say");
            }
            let clock = AccessClock::new(environment.policy, head.time_ms, head.seed);
            let suspension = state.suspension.take();
            let mut applier = Applier::new(state, head, &clock, environment.counters);
            applier.history = history.as_deref_mut();
            match suspension {
                Some(suspension) => applier.progress = suspension.progress,
                None => applier.begin(index),
            }
            assert!(applier.state.applied == index, "another entry is suspended");
            let execution = Execution {
                applier,
                reader,
                script: environment.script,
                steps_left: environment.suspends_after,
                takes_digests: environment.takes_digests,
                is_skipped,
                confirmed: None,
                stopwatch: environment.stopwatch,
                place: RequestPlace::default(),
                next_pipeline: None,
                reply_budget: None,
                too_long: Vec::new(),
            };
            self.run_proposals(execution, suspension, clients)
        };
        let outcome = run().map_err(|fault| fault.at(index));
        self.history = history;
        outcome
    }

    fn run_proposals(
        &mut self,
        mut execution: Execution<'_>,
        mut resumed: Option<Suspension>,
        clients: &mut impl LocalClients,
    ) -> Result<(), EntryFault> {
        let counters = execution.applier.counters;
        for proposal in 0.. {
            let Some(head) = execution.reader.next_proposal()? else {
                break;
            };
            let (origin, sequence) = (head.origin, head.sequence);
            execution.place = RequestPlace {
                origin,
                sequence,
                request: 0,
            };
            let (admission, first_item) = match resumed.take_if(|it| it.proposal == proposal) {
                Some(suspension) => (Admission::New, suspension.item),
                None if resumed.is_some() => continue,
                None => {
                    (counters.damage).begin_proposal(proposal, execution.applier.head.level);
                    (execution.applier.admit(&head), 0)
                }
            };
            execution.reply_budget = origin.is_proxied().then(ReplyBudget::default);
            if origin.is_proxied() {
                self.proxied.push((origin, sequence));
                if admission == Admission::New
                    || injected_bug::is_on(InjectedBug::RequestBatchExecutedTwice)
                {
                    let mut kept = KeptReplies::new(self.limits, &counters.calls);
                    execution.run_items(0, &mut kept)?;
                    let origins = &mut execution.applier.state.origins;
                    self.has_long_replies |=
                        origins.make_room(kept.replies.len(), self.limits.writes_bytes);
                    origins.keep_reply(origin, sequence, kept.replies.into_boxed_slice().into());
                }
            } else if admission == Admission::New {
                let local = (!execution.is_skipped).then(|| clients.sink_for(origin, sequence));
                let stopped_at = match local.flatten() {
                    Some(mut sink) => execution.run_items(first_item, &mut sink)?,
                    None => {
                        let mut sink = DiscardedReplies::new(&mut self.discarded, counters);
                        execution.run_items(first_item, &mut sink)?
                    }
                };
                if let Some(item) = stopped_at {
                    let progress = execution.applier.progress;
                    execution.applier.state.suspension = Some(Suspension {
                        proposal,
                        item,
                        progress,
                    });
                    return Ok(());
                }
            }
        }
        if self.unconfirmed.is_some() && self.unconfirmed <= execution.confirmed {
            self.unconfirmed = None;
            tracing::info!("after the skipped entry, this node's data agrees with the leader's");
        }
        execution.applier.finish(execution.takes_digests);
        Ok(())
    }
}
