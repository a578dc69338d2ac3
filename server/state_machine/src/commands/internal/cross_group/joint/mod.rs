//! [`JointSteps`]: central steps that run once for a joint commit, while their shards wait.
//!
//! The steps run outside the log, on copies of the keys that they use. Each shard then logs the calls
//! that write its keys (`_CALLS`), and no script is part of an entry.
//!
//! *Invariants:*
//!
//! * A run changes no shard, so it may be given up at any point.
//! * A shard that applies its calls next, at the time of the run, gives the same replies.

mod logged_calls;
mod source;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bailiwick_authority::transactions::{GroupTime, Key, PartCalls, TransactionId};
use bailiwick_frame::{Encoder, Protocol, RequestBuf};
use bailiwick_ids::Level;
use bailiwick_keyspace::{AccessClock, PageNeeds};

pub(super) use logged_calls::apply_calls;
pub(crate) use logged_calls::visit_logged_calls;

use super::part::PartStep;
use super::sandbox::Sandbox;
use super::{CallRouter, GroupView, KeyScope};
use crate::commands::redis::script::GivenAnswers;
use crate::commands::reply_end::replace_reply;
use crate::commands::{
    ANONYMOUS_READER, Answers, CommandError, CommandRef, Counters, DeniedCalls, Group, Keys,
    QUICK_STEPS, ScriptInput, ScriptReads, Scripts, ShownCall, Split, StepBudget, WriteCaller,
    WriteContext,
};
use crate::waiters::Waiters;
use source::ShardSource;

/// Maximum size of the replies to all steps.
const MAX_REPLY_BYTES: usize = 8 << 20;
/// Step budget of all scripts together.
const MAX_SCRIPT_STEPS: u64 = 16 * QUICK_STEPS;

/// The commands of some requests, in their serial order.
pub struct JointSteps {
    pub protocol: Protocol,
    /// The arguments of each step.
    pub requests: RequestBuf,
    pub steps: Vec<JointStep>,
    /// True if the output of the items must not be mixed.
    pub needs_items: bool,
    /// True if the result is to have the calls that monitors see, which then stay out of the counters.
    pub itemizes_calls: bool,
    /// True if the result is to have the keys that the scripts have read.
    pub lists_reads: bool,
}

/// A command, or one of a transaction.
pub struct JointStep {
    pub command: CommandRef,
    pub database: usize,
    /// True if its pipeline has a later item, before which the waiters of its keys have to be served.
    pub has_successor: bool,
    /// Set for the last step of an item: the name that feeds give it if it uses several shards.
    pub ends_item: Option<TransactionId>,
    /// What its node tells scripts.
    pub answers: Option<Arc<Answers>>,
}

/// A shard between its vote and its entry.
pub struct WaitingShard<'a> {
    /// At the time of that entry.
    pub view: GroupView<'a>,
    pub level: Level,
    pub waiters: &'a Waiters,
    pub clock: AccessClock,
}

/// What a run has come to.
#[derive(Default)]
pub struct JointResult {
    replies: Vec<u8>,
    /// The end of each step's reply.
    ends: Vec<usize>,
    /// One for each shard, in their order.
    pub shares: Vec<ShardCalls>,
    /// Keeps the pages of their calls in memory, so that no shard can meet damage after its vote.
    _held: Vec<PageNeeds>,
    pub denied: DeniedCalls,
    /// See [`JointSteps::itemizes_calls`].
    pub shown: Vec<ShownCall>,
    /// See [`JointSteps::lists_reads`].
    pub script_reads: ScriptReads,
}

/// What one shard has to log.
pub struct ShardCalls {
    /// The command `_CALLS`.
    pub request: RequestBuf,
    /// The keys of its calls, sorted.
    pub keys: Vec<Key>,
    /// What that command is going to reply.
    pub digest: i64,
}

impl JointResult {
    /// The reply to each step.
    pub fn replies(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        (starts.zip(&self.ends)).map(|(start, end)| &self.replies[*start..*end])
    }
}

impl JointSteps {
    /// Runs the steps. Scripts follow the time of all shards, and leave their messages and statistics
    /// in `counters`. `None` if the steps need a two-phase commit; `counters` must be dropped then.
    #[must_use]
    pub fn run(
        &self,
        shards: &[WaitingShard<'_>],
        script: &ScriptInput<'_>,
        counters: &Counters,
    ) -> Option<JointResult> {
        let (first, calls) = (shards.first()?, &counters.calls);
        calls.begin(if self.lists_reads {
            ANONYMOUS_READER
        } else {
            0
        });
        let mut sandbox = Sandbox::new(first.view.keyspace.empty_like(), Level::CURRENT);
        sandbox.scripts = self.scripts(shards)?;
        let scripts = self.steps.iter().filter(|it| it.command.runs_script());
        let (time, times) = (first.view.time(), shards.iter().map(|it| it.view.time()));
        let floor = time.common_floor(times, scripts.count());
        sandbox.scripts.untell_time(time.told_after(floor));
        let source = ShardSource::new(shards, counters, floor);
        if self.needs_items && !source.is_itemized {
            return None;
        }
        let seeded = PartCalls {
            seed: Some(first.clock.random()),
            ..PartCalls::default()
        };
        let router = CallRouter::new(&source, &seeded);
        let (budget, scope) = (StepBudget::new(QUICK_STEPS), KeyScope::open());
        let script = ScriptInput {
            scope: Some(&scope),
            calls: Some(&router),
            is_step: true,
            ..script.within(&budget)
        };
        let ctx = &mut WriteContext {
            counters,
            ..sandbox.context(first.view.now_ms, None, &script)
        };
        let (mut replies, mut ends, mut spent_steps) = (Vec::new(), Vec::new(), 0);
        let out = &mut Encoder::limited(&mut replies, self.protocol, &MAX_REPLY_BYTES);
        for (index, step) in self.steps.iter().enumerate() {
            calls.begin_step(index);
            self.run_step(ctx, &router, index, out)?;
            spent_steps += budget.spent_steps() * u64::from(step.command.runs_script());
            if source.has_failed() || router.is_stopped() || spent_steps > MAX_SCRIPT_STEPS {
                return None;
            }
            ends.push(out.position());
            if let Some(id) = step.ends_item {
                source.end_item(id);
                // Otherwise it is early enough if the shards serve them after the round.
                if step.has_successor {
                    source.serve_waiters().ok()?;
                }
            }
        }
        let last = GroupTime {
            told_us: ctx.scripts.told_us(),
            ..time
        }
        .floor();
        // The shards make all calls at the last time, which has to give them the same IDs.
        (last.0.div_euclid(1000) == floor.0.div_euclid(1000)).then(|| JointResult {
            replies,
            ends,
            shares: source.take_shares(last),
            _held: source.take_held(),
            shown: calls.take_shown(if self.itemizes_calls { 0 } else { usize::MAX }),
            script_reads: calls.script_reads(),
            denied: calls.end(),
        })
    }

    /// Copies the scripts of the steps. No shard notes their use, so none may be about to evict them.
    fn scripts(&self, shards: &[WaitingShard<'_>]) -> Option<Scripts> {
        let mut scripts = Scripts::default();
        let is_held = (shards.iter()).any(|it| it.view.authority.transactions.are_functions_held());
        for (index, step) in self.steps.iter().enumerate() {
            let args = self.requests.get(index);
            let copy =
                |it: &WaitingShard<'_>| scripts.copy_fresh(it.view.scripts, &step.command, args);
            // A command without keys, such as FUNCTION LIST, needs more of a shard than a sandbox has.
            if step.command.keys == Keys::None
                || is_held && step.command.calls_function(args)
                || step.command.runs_script() && !shards.iter().any(copy)
            {
                return None;
            }
        }
        Some(scripts)
    }

    /// Writes the reply to a step, which may be an error. `None` if there is no valid one.
    fn run_step(
        &self,
        ctx: &mut WriteContext<'_>,
        router: &CallRouter<'_>,
        index: usize,
        out: &mut Encoder<'_>,
    ) -> Option<()> {
        let (own, start) = (&self.steps[index], out.position());
        let step = PartStep {
            command: own.command,
            database: Some(own.database).filter(|it| *it < ctx.keyspace.databases())?,
            args: self.requests.get(index),
            marks: 0,
        };
        let script = ScriptInput {
            answers: own.answers.as_deref().map(|answers| GivenAnswers {
                answers,
                may_ask: false,
            }),
            ..*ctx.script
        };
        let (hits, misses) = (ctx.counters.hits.get(), ctx.counters.misses.get());
        let outcome = ctx.with_script(&script, |ctx| {
            router.run_step(ctx, WriteCaller::CrossGroup, index, &step, out)
        });
        if own.command.split == Split::Sources
            && own.command.is_write()
            && own.command.group != Group::Stream
        {
            // Its pieces read, but a pop or move does not count as a read.
            ctx.counters.hits.set(hits);
            ctx.counters.misses.set(misses);
        }
        match outcome {
            _ if out.is_cut() => return None,
            Err(CommandError::StepBudget | CommandError::NotServed(_)) => return None,
            Err(error) => replace_reply(out, start, &error),
            Ok(()) => {}
        }
        Some(())
    }
}
