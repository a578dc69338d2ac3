//! Runs the decider's steps again as long as they meet keys that its own group can add.
//!
//! Nothing else happens within an entry, so these keys need no lock, and no further attempt.

use std::collections::BTreeSet;
use std::iter::once;

use bailiwick_authority::authority::Place;
use bailiwick_authority::transactions::{Key, PartReport};
use bailiwick_frame::{Encoder, RequestBuf};
use bailiwick_ids::Feature;

use super::part::ParsedPart;
use super::scope::Deviation;
use super::scratch::{PartWrites, Scratch};
use super::waking::PartWaiters;
use super::{batch, report_missing, reserved_until_ms};
use crate::commands::{CommandError, CountersMark, ReadContext, WriteContext};

/// Maximum number of runs in one entry. Each may take as long as a script can.
const MAX_RUNS: usize = 8;

/// `None` if the run does not count, which has been reported then.
pub(super) fn run_decisive(
    ctx: &mut WriteContext<'_>,
    part: &ParsedPart<'_>,
    waiters: &PartWaiters,
    out: &mut Encoder<'_>,
) -> Result<Option<PartWrites>, CommandError> {
    if part.is_self_contained_batch() && waiters.is_empty() {
        return batch::run_direct(ctx, part, out).map(Some);
    }
    let (priority, start, growth_left) = (part.head.priority, out.position(), *ctx.growth_left);
    let (mut found, mut runs) = (BTreeSet::<Box<[u8]>>::new(), 0);
    let scripts = part.changes_scripts(ctx.level).then(|| ctx.scripts.clone());
    loop {
        let added = waiters.added.iter().chain(&found).map(|key| &**key);
        let is_widened = runs > 0 || !waiters.added.is_empty();
        let widened = is_widened.then(|| RequestBuf::of(part.keys.iter().chain(added)));
        let keys = widened.as_ref().map_or(part.keys, |it| it.get(0));
        let mut scratch = Scratch::for_write(part, keys, waiters, &ctx.reader())?;
        let (mark, told_us) = (CountersMark::new(ctx.counters), ctx.scripts.told_us());
        let ran = scratch.run(part, ctx, out);
        let mut missing = scratch.take_missing();
        let deviation = scratch.take_deviation().filter(|it| {
            let has_question = matches!(ran, Err(CommandError::NotServed(_)));
            *it == Deviation::NeedsAllKeys || missing.is_empty() && !has_question
        });
        let counts = missing.is_empty() && deviation.is_none() && scratch.excluded().is_empty();
        if part.head.calls.is_some() && (!counts || ran.is_err()) {
            ctx.scripts.untell_time(told_us);
        }
        if counts || scratch.has_met_damage || ran == Err(CommandError::StepBudget) {
            mark.keep();
            return ran
                .and_then(|()| scratch.into_writes(part, (ctx.keyspace, ctx.level)))
                .map(Some);
        }
        mark.roll_back();
        out.rewind(start);
        if let Some(scripts) = &scripts {
            ctx.scripts.clone_from(scripts);
        }
        (*ctx.growth_left, runs) = (growth_left, runs + 1);
        if let Some(deviation) = &deviation {
            let report = match deviation {
                Deviation::NeedsAllKeys => PartReport::NeedsAllKeys,
                Deviation::Undone { step, error } => PartReport::Undone {
                    step: *step,
                    error: error.as_bytes(),
                },
                Deviation::Mismatch => PartReport::Mismatch {
                    lacks_memory: ctx.lacks_memory || part.head.lacks_memory,
                },
            };
            return part.report_only(&report, start, out).map(|()| None);
        }
        if part.head.batch.is_some() {
            let (policies, is_itemized) = (ctx.authority.policies(), part.head.items.is_some());
            let is_observed = |key: &&[u8]| {
                policies.needs_lone_item(key, is_itemized) || ctx.waiters.is_awaited(key)
            };
            let mut excluded = scratch.excluded();
            excluded.extend(missing.iter().map(|key| &**key).filter(is_observed));
            if !excluded.is_empty() {
                return part
                    .report_only(&PartReport::Excluded(excluded), start, out)
                    .map(|()| None);
            }
        }
        let known = found.len();
        found.extend(free_keys(&ctx.reader(), part, &missing));
        if ctx.level.has(Feature::TRANSACTION_CALLS) {
            (ctx.authority.transactions).overtake(found.iter().map(|key| &**key), priority);
        }
        // A further run could only find more keys, and a rehearsal does that outside the log.
        let is_futile = found.len() - known < missing.len()
            && part.head.calls.is_some()
            && (part.has_many_keys() || scratch.is_exhausted());
        if found.len() == known || runs == MAX_RUNS || is_futile {
            // The names of the missing keys may follow from these, so they must not change meanwhile.
            let until_ms = reserved_until_ms(ctx, part.head.patience_ms);
            (ctx.authority.transactions).reserve(keys.iter(), priority, true, until_ms);
            missing.append(&mut found);
            return report_missing(part, &missing, start, out).map(|()| None);
        }
    }
}

/// Returns a test of whether the group can add a key to a part, unless there is a conflict.
pub(super) fn may_add(ctx: &ReadContext<'_>, part: &ParsedPart<'_>) -> impl Fn(&[u8]) -> bool {
    let (authority, is_written_after_pin) = (ctx.authority, part.written_after_pin(ctx));
    move |key| {
        // Readers have to be told of a FRESH key before the entry that changes it.
        authority.place(key) == Place::Here
            && !authority.policies().is_fresh(key)
            && authority.homeless(key).is_none()
            && !is_written_after_pin(key)
    }
}

/// Those of the missing keys that the group can add to the next run.
fn free_keys(ctx: &ReadContext<'_>, part: &ParsedPart<'_>, missing: &BTreeSet<Key>) -> Vec<Key> {
    let (may_add, transactions) = (may_add(ctx, part), &ctx.authority.transactions);
    let conflicts = |key| (transactions.conflict(once(key), part.head.priority, false)).is_some();
    let free = missing.iter().filter(|key| may_add(key) && !conflicts(key));
    free.cloned().collect()
}
