//! Runs calls where their keys are, and defines where central steps get the replies.

use std::cell::Cell;

use bailiwick_authority::transactions::{CallReply, KeyCall, TimePin, max_loan_bytes};
use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::Keyspace;

use super::finds_keys;
pub(super) use super::listings::{is_listing_call, run_listing};
use super::part::PartStep;
use super::scratch::read_step;
use super::time::keep_told;
use crate::commands::internal::authority::MALFORMED;
use crate::commands::internal::limits;
use crate::commands::redis::memory_usage::estimated_usage;
use crate::commands::redis::script::{bound_reply, claim_words};
use crate::commands::reply_end::replace_reply;
use crate::commands::{
    Command, CommandError, CommandRef, Flag, Handler, Keys, ReadContext, WriteCaller, WriteContext,
    events, lookup_logged, pages,
};

/// Limits the growth of a rehearsal's keyspace beyond its arguments, and the replies to its calls.
/// No leader has granted that memory. Steps that need more end up borrowing their values.
pub(super) const REHEARSAL_BYTES: usize = 8 << 20;

/// Where the commands on a key run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyPlace {
    /// In the scratch keyspace of the central steps.
    AtHand,
    Called(GroupId),
}

/// Ends the steps. The source remembers why.
#[derive(Debug)]
pub(super) struct Stop;

/// Answers the calls of central steps, in a rehearsal or in the decider.
pub(super) trait CallSource {
    /// Tells a rehearsal that the next step begins.
    fn begin_step(&self) {}

    /// The place of a key. One that is at hand is in `scratch` afterwards, if it exists.
    fn place(&self, key: &[u8], scratch: &mut Keyspace) -> Result<KeyPlace, Stop>;

    fn call(&self, group: GroupId, call: KeyCall) -> Result<CallReply, Stop>;

    /// A command cannot run while these keys have their present places.
    fn needs_values(&self, keys: &[&[u8]]) -> Stop;

    /// All groups, and the number of their keys in a database, for a listing of the keys with this head.
    fn listing(&self, database: usize, head: &[u8]) -> Result<(Vec<GroupId>, u64), Stop>;

    /// The position in the sequence of calls.
    fn mark(&self) -> usize;

    /// The script that began at `mark` starts again.
    fn rewind(&self, mark: usize);

    /// The script that began at `mark` is undone for good.
    fn undone(&self, mark: usize, error: &CommandError);
}

pub(super) fn protocol_of(call: &KeyCall) -> Protocol {
    match call.is_resp3 {
        true => Protocol::Resp3,
        false => Protocol::Resp2,
    }
}

/// The command of a call and its arguments, if it uses only keys that it names.
pub(super) fn parse_call(call: &KeyCall) -> Result<(CommandRef, RequestBuf), CommandError> {
    if call.words.is_empty() {
        return Err(MALFORMED);
    }
    let request = RequestBuf::of(call.words.iter().map(Vec::as_slice));
    Ok((callable(request.get(0))?, request))
}

/// The command of these arguments, if it uses only keys that it names.
pub(super) fn callable(args: Args<'_>) -> Result<CommandRef, CommandError> {
    let command = lookup_logged(args)?;
    let is_refused =
        command.has(Flag::Internal) || command.keys == Keys::None || finds_keys(&command, args);
    (!is_refused).then_some(command).ok_or(MALFORMED)
}

/// Runs a call on the keyspace of `ctx`. It fails only if it is malformed or finds no room; other
/// errors are its reply.
pub(super) fn run_call(
    ctx: &mut WriteContext<'_>,
    call: &KeyCall,
) -> Result<CallReply, CommandError> {
    let (command, request) = parse_call(call)?;
    let args = request.get(0);
    let is_admitted = |it: &super::KeyScope<'_>| it.admits_keys(&command, args);
    if call.database >= ctx.keyspace.databases() || !ctx.script.scope.is_none_or(is_admitted) {
        return Err(MALFORMED);
    }
    run_like(ctx, call, &command, args)
}

/// Like [`run_call`], with these arguments in place of the call's words.
pub(super) fn run_like(
    ctx: &mut WriteContext<'_>,
    call: &KeyCall,
    command: &Command,
    args: Args<'_>,
) -> Result<CallReply, CommandError> {
    let (counters, protocol, mut reply) = (ctx.counters, protocol_of(call), Vec::new());
    let (changes, keys) = (counters.changes.get(), ctx.keyspace.len());
    let first_change = counters.key_changes.len();
    let read_bytes = match call.is_scripted {
        // Without a router, the rehearsal stands in for a participant.
        _ if ctx.script.is_rehearsal && ctx.script.calls.is_none() => REHEARSAL_BYTES,
        true => ctx.script.memory().text_bytes(),
        false => max_loan_bytes(ctx.level),
    };
    counters.work.set(0);
    let before = (ctx.database, ctx.random, ctx.may_wait, ctx.is_scripted);
    (ctx.database, ctx.random) = (call.database, call.seed);
    (ctx.may_wait, ctx.is_scripted) = (false, call.is_scripted);
    let run = |out: &mut Encoder<'_>| match command.handler {
        Handler::Write(handler) => {
            if call.is_scripted {
                claim_words(ctx, command, args)?;
            }
            WriteCaller::CrossGroup.run(ctx, command, handler, args, out)
        }
        Handler::Read(handler) => {
            let chance = Cell::new(call.seed);
            let reader = ReadContext {
                chance: Some(&chance),
                ..ctx.reader()
            };
            match command.has(Flag::Estimated) && call.is_scripted {
                true => estimated_usage(&reader, args, out),
                false => pages::run_read(&reader, command, handler, args, out),
            }
        }
        Handler::Node(_) | Handler::Container => Err(MALFORMED),
    };
    let outcome = bound_reply(command, Some(read_bytes), protocol, &mut reply, run);
    (ctx.database, ctx.random, ctx.may_wait, ctx.is_scripted) = before;
    events::name(command, args, &counters.key_changes, first_change);
    match outcome {
        Ok(()) => {}
        Err(CommandError::NoRoom | CommandError::NoRoomForRest) => {
            return Err(CommandError::NoRoom);
        }
        Err(error) => {
            reply.clear();
            Encoder::new(&mut reply, protocol).error(&error.to_string());
        }
    }
    Ok(CallReply {
        reply,
        work: counters.work.take(),
        has_changed: counters.changes.get() != changes,
        has_removed: ctx.keyspace.len() < keys,
    })
}

/// Like [`run_call`], within the bounds of its prefixes. Only the context of a batch has these; other
/// parts are bounded as a whole.
fn run_bounded_call(ctx: &mut WriteContext<'_>, call: &KeyCall) -> Result<CallReply, CommandError> {
    if ctx.authority.policies().memory_limits().is_empty() {
        return run_call(ctx, call);
    }
    let ((command, request), mut answer) = (parse_call(call)?, CallReply::default());
    limits::run_bounded(ctx, &command, request.get(0), |ctx| {
        run_call(ctx, call).map(|it| answer = it)
    })?;
    Ok(answer)
}

/// Runs a participant's calls in the scratch keyspace of `ctx`, and its listings in `group` at
/// `now_ms`. `None` if the replies are too long.
pub(super) fn run_calls(
    ctx: &mut WriteContext<'_>,
    group: &Keyspace,
    now_ms: i64,
    calls: &[KeyCall],
    mut after_each: impl FnMut(&mut WriteContext<'_>),
) -> Result<Option<Vec<CallReply>>, CommandError> {
    let (mut replies, mut bytes) = (Vec::with_capacity(calls.len()), 0);
    for call in calls {
        let answer = match is_listing_call(call) {
            true => run_listing(group, now_ms, call)?,
            false => (ctx.counters.damage).step(|| run_bounded_call(ctx, call))??,
        };
        after_each(ctx);
        bytes += answer.reply.len();
        if bytes > max_loan_bytes(ctx.level) {
            return Ok(None);
        }
        replies.push(answer);
    }
    Ok(Some(replies))
}

/// Answers the calls of a snapshot, which only read.
pub(super) fn read_calls(
    ctx: &ReadContext<'_>,
    calls: &[KeyCall],
) -> Result<Vec<CallReply>, CommandError> {
    let mut left_bytes = max_loan_bytes(ctx.level);
    let answer = |call: &KeyCall| {
        let ((command, request), mut reply) = (parse_call(call)?, Vec::new());
        let step = PartStep {
            command,
            database: call.database,
            args: request.get(0),
            marks: 0,
        };
        let out = &mut Encoder::limited(&mut reply, protocol_of(call), &left_bytes);
        if let Err(error) = read_step(ctx, &step, out) {
            replace_reply(out, 0, &error);
        }
        if out.is_cut() {
            return Err(CommandError::REPLY_TOO_LONG);
        }
        left_bytes = left_bytes.saturating_sub(reply.len());
        Ok(CallReply {
            reply,
            ..CallReply::default()
        })
    };
    calls.iter().map(answer).collect()
}

/// Calls `run` at the time of a pin. `ctx` has a scratch keyspace, which lacks expired keys.
pub(super) fn with_pin<R>(
    ctx: &mut WriteContext<'_>,
    pin: Option<TimePin>,
    run: impl FnOnce(&mut WriteContext<'_>) -> R,
) -> R {
    let Some(pin) = pin else {
        return run(ctx);
    };
    let (now_ms, told_us, scratch) = (ctx.now_ms, ctx.scripts.told_us(), &*ctx.keyspace);
    let revives_field = (0..scratch.databases())
        .filter(|it| scratch.expiring_hashes_of(*it) > 0)
        .flat_map(|it| scratch.iter(it))
        .any(|it| {
            it.next_field_expiry_ms()
                .is_some_and(|at_ms| at_ms <= now_ms)
        });
    if !revives_field {
        ctx.now_ms = now_ms.min(pin.steady_ms);
    }
    ctx.scripts.untell_time(pin.told_us);
    let result = run(ctx);
    let pinned_us = ctx.scripts.told_us();
    ctx.scripts.untell_time(told_us);
    ctx.now_ms = now_ms;
    keep_told(ctx, pinned_us);
    result
}

#[cfg(test)]
mod tests;
