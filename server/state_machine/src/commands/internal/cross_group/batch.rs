//! Parts whose steps belong to independent requests, the *items* of a batch.
//!
//! *Invariant: whether a key is excluded follows from the replicated state and the entry alone.*

use std::cell::LazyCell;
use std::collections::HashSet;

use bailiwick_authority::transactions::{BatchMarks, TransactionPart, WriteSet};
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Level;
use bailiwick_keyspace::{Entry, Keyspace, LOOK_AHEAD, ObjectRef, ValueRef};

use super::CrossGroupStep;
use super::pages::has_steps;
use super::part::ParsedPart;
use super::scratch::write_step;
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
    let Some(marks) = part.head.batch else {
        return excluded;
    };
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
    // Waiters are served after the last item, so no later item of a pipeline may depend on what they do.
    if !ctx.waiters.is_empty() {
        let named = LazyCell::new(|| part.keys.iter().collect::<HashSet<_>>());
        for (key, mark) in part.keys.iter().zip(marks.keys) {
            if mark & BatchMarks::REUSED != 0
                && ctx.waiters.is_awaited(key)
                && !defers_readers(ctx, part, key)
                || mark & BatchMarks::UNPIPELINED == 0
                    && ctx
                        .waiters
                        .ties_to_others(key, |other| named.contains(other))
            {
                excluded.push(key);
            }
        }
    }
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

/// Whether the waiters of a key can be served after a whole pipeline of scripts. No script can tell that
/// an `XREAD` is late, and this group gets to check for [`unread_streams`] before the decision.
fn defers_readers(ctx: &WriteContext<'_>, part: &ParsedPart<'_>, key: &[u8]) -> bool {
    let is_called = (part.rehearsed()).is_some_and(|it| it.own.keys.iter().any(|it| **it == *key));
    (is_called || part.steps.iter().any(|it| it.command.runs_script()))
        && ctx.waiters.has_only_readers(key)
}

/// The keys whose deferred readers would miss entries, because these writes remove new ones.
pub(super) fn unread_streams<'a>(
    ctx: &WriteContext<'_>,
    part: &ParsedPart<'a>,
    set: &WriteSet,
) -> Vec<&'a [u8]> {
    let Some(marks) = part.head.batch.filter(|_| !ctx.waiters.is_empty()) else {
        return Vec::new();
    };
    let loses_entries = |key: &[u8]| {
        set.writes.iter().filter(|it| *it.key == *key).any(|write| {
            let before = ctx.keyspace.get(write.database, key, ctx.now_ms);
            let both = before.zip(write.entry.as_ref());
            !both.is_some_and(|(before, after)| keeps_new_entries(before, after))
        })
    };
    // A key that is created and removed again may leave no write.
    let is_absent = |key: &[u8]| {
        let mut entries = part.entries(std::iter::once(key), ctx.keyspace, ctx.now_ms);
        entries.next().is_none()
    };
    (part.keys.iter().zip(marks.keys))
        .filter(|(key, mark)| *mark & BatchMarks::REUSED != 0 && ctx.waiters.is_awaited(key))
        .map(|(key, _)| key)
        .filter(|key| is_absent(key) || loses_entries(key))
        .collect()
}

/// Whether a stream has new entries, and still has all of them behind an older one.
fn keeps_new_entries(before: &Entry, after: &Entry) -> bool {
    let (before, after) = (before.detached(), after.detached());
    let (ValueRef::Object(ObjectRef::Stream(before)), ValueRef::Object(ObjectRef::Stream(after))) =
        (before.value(), after.value())
    else {
        return false;
    };
    let old_end = before.last_id();
    after.last_id() > old_end
        && after.max_deleted_id() <= old_end
        && !after.is_empty()
        && after.first_id() <= old_end
}

/// Runs the decider's steps on the group's keyspace. Without scripts and borrowed keys, nothing can
/// refuse the commit any more. Returns what is left to write here and in each participant: the fence.
pub(super) fn run_direct(
    ctx: &mut WriteContext<'_>,
    part: &ParsedPart<'_>,
    out: &mut Encoder<'_>,
) -> Result<(WriteSet, Vec<WriteSet>), CommandError> {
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
    Ok((set.clone(), vec![set; part.head.loans.len()]))
}

#[cfg(test)]
mod tests;
