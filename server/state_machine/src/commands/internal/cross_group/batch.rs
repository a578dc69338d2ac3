//! Parts whose steps belong to independent requests, the *items* of a batch.
//!
//! *Invariant: whether a key is excluded follows from the replicated state and the entry alone.*

use bailiwick_authority::transactions::{BatchMarks, TransactionPart, WriteSet};
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Level;
use bailiwick_keyspace::{Keyspace, LOOK_AHEAD};

use super::CrossGroupStep;
use super::late_waiters::observed_keys;
use super::pages::has_steps;
use super::part::ParsedPart;
use super::scratch::{PartWrites, write_step};
use super::waking::may_have_waiters;
use crate::commands::internal::feeds::{self, NewStates};
use crate::commands::internal::limits;
use crate::commands::{Command, CommandError, WriteContext};

/// Whether a request is the part of a batch.
pub(crate) fn carries_batch(command: &Command, args: Args<'_>) -> bool {
    has_steps(command) && TransactionPart::decode(args.arg(1)).is_some_and(|it| it.batch.is_some())
}

/// If a request [runs its steps directly](run_direct), visits them with their databases, and returns
/// true. Other parts copy their keys, and so look at all values.
pub(crate) fn visit_batch_steps(
    keyspace: &Keyspace,
    command: &Command,
    args: Args<'_>,
    visit: &mut dyn FnMut(usize, &Command, Args<'_>),
) -> bool {
    if CrossGroupStep::of(command) == Some(CrossGroupStep::Decide)
        && let Ok(part) = ParsedPart::parse(args, keyspace, Level::CURRENT)
        && part.is_self_contained_batch()
        && !may_have_waiters(keyspace, &part)
    {
        for step in &part.steps {
            visit(step.database, &step.command, step.args);
        }
        return true;
    }
    false
}

/// The keys whose items would hold up the others, or behave differently in a batch.
pub(super) fn excluded<'a>(ctx: &WriteContext<'_>, part: &ParsedPart<'a>) -> Vec<&'a [u8]> {
    let mut excluded = Vec::new();
    if part.head.batch.is_none() {
        return excluded;
    }
    let (transactions, policies) = (&ctx.authority.transactions, ctx.authority.policies());
    if transactions.prepared().any(|it| it.1.due_ms <= ctx.now_ms) {
        excluded.extend(
            part.keys
                .iter()
                .filter(|key| transactions.is_overdue(key, ctx.now_ms)),
        );
    }
    if policies.has_feeds() {
        let (keys, is_itemized) = (part.keys.iter(), part.head.items.is_some());
        excluded.extend(keys.filter(|key| policies.needs_lone_item(key, is_itemized)));
    }
    excluded.extend(observed_keys(ctx, part));
    for step in &part.steps {
        if part.lacks_memory_for(step, ctx.lacks_memory)
            // The full lender may be that of another item.
            || part.head.lacks_memory && step.command.runs_script()
            || limits::check_room(ctx.keyspace, ctx.authority, &step.command, step.args).is_err()
        {
            excluded.extend(
                step.command
                    .keys
                    .indexes(step.args)
                    .map(|at| step.args.arg(at)),
            );
        }
    }
    excluded.sort_unstable();
    excluded.dedup();
    excluded
}

/// Runs the decider's steps on the group's keyspace. Without scripts and borrowed keys, nothing can
/// refuse the commit any more. Returns what is left to write here and in each participant: the fence.
pub(super) fn run_direct(
    ctx: &mut WriteContext<'_>,
    part: &ParsedPart<'_>,
    out: &mut Encoder<'_>,
) -> Result<PartWrites, CommandError> {
    let (selected, mut done) = (ctx.database, 0_usize);
    let mut item_ends = part.item_ends();
    part.answer_steps(out, |step, out| {
        if done.is_multiple_of(LOOK_AHEAD) {
            let next = part.steps[done..].iter().take(LOOK_AHEAD);
            let keys = next
                .filter_map(|it| Some((it.database, it.args.get(it.command.likely_key_index())?)));
            ctx.keyspace.prefetch(keys);
        }
        done += 1;
        let outcome = (ctx.counters.damage).step(|| write_step(ctx, part, step, out));
        ctx.database = selected;
        if let Some(item) = item_ends.next().flatten() {
            feeds::append_item(ctx, item.across, NewStates::new());
        }
        if step.marks & BatchMarks::ENDS_ITEM != 0 {
            ctx.counters.effects.end_item();
        }
        outcome?
    })?;
    let set = WriteSet {
        fence: ctx.keyspace.fence(),
        ..WriteSet::default()
    };
    Ok(PartWrites {
        lent: vec![set.clone(); part.head.loans.len()],
        own: set,
        served: Vec::new(),
    })
}

#[cfg(test)]
mod tests;
