//! The rest of a pipeline, as long as the stages would decide the same for each request.
//!
//! Once a pass has locked a state for a read, or opened a proposal for a write, the loops here take
//! the *simple* requests that follow at a fraction of the cost. They leave the first that differs in
//! any way to the stages.
//!
//! *Invariant: they do with a request exactly what the stages would.* They ask the same questions as
//! admission, and take a request only if there is nothing to look into.

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandRef, Flag, lookup_simple};

use super::caller::Caller;
use super::measure::meter::Meter;
use super::stages::Pass;
use crate::session::ReplyMode;

/// Runs or gathers the simple requests from the next one on.
#[inline(never)]
pub(super) fn run(
    caller: &Caller,
    pass: &mut Pass<'_>,
    max_items: usize,
    mut meter: Option<&mut Meter>,
) {
    let session = &caller.session;
    if caller.needs_attention()
        || session.redirects()
        || session.tracking.is_some()
        || session.unconfirmed.is_some()
    {
        return;
    }
    let last = match meter.as_deref_mut() {
        _ if !pass.request.items.is_empty() => gather(caller, pass, max_items),
        _ if session.reply_mode != ReplyMode::On => None,
        // Two loops, so that nodes that do not count pay nothing for it.
        None => read(caller, pass, |_, _, _, _| {}),
        Some(meter) => read(caller, pass, |routes, command, args, bytes| {
            meter.count(routes, command, args, bytes);
        }),
    };
    if let Some(command) = last {
        caller.note_command(command);
    }
    if pass.routes.is_some() && pass.request.items.is_empty() && session.reply_mode == ReplyMode::On
    {
        read_alternating(caller, pass, meter);
    }
}

/// Continues a run of reads that has come to another group.
// As a part of `read`, it would cost a pipelined GET on one group 3 %.
#[inline(never)]
fn read_alternating(caller: &Caller, pass: &mut Pass<'_>, mut meter: Option<&mut Meter>) {
    let (request, outcome) = (&*pass.request, &mut *pass.outcome);
    let Some(routes) = (pass.routes.as_ref()).filter(|_| pass.next + 1 < request.requests.len())
    else {
        return;
    };
    let quota = outcome.room.patient_quota();
    let (reached, last) = pass.reads.run_alternating(
        (caller.session.database, request, pass.next),
        &mut Encoder::limited(&mut outcome.replies, caller.session.protocol, &quota),
        |args| simple_read(caller, routes, args),
        |command, error, out| caller.note_failure(command, error, out),
        |command, args, reply_bytes| {
            if let Some(meter) = &mut meter {
                meter.count(Some(routes), command, args, reply_bytes);
            }
        },
    );
    pass.next = reached;
    if let Some(command) = last {
        caller.note_command(command);
    }
}

/// Continues a run of reads, and returns its last command. `count` gets each request and its reply's size.
// Behind the conditions of `run`, the compiler would take the loop for cold and inline nothing into it.
#[inline(never)]
fn read(
    caller: &Caller,
    pass: &mut Pass<'_>,
    mut count: impl FnMut(Option<&Routes>, CommandRef, Args<'_>, usize),
) -> Option<CommandRef> {
    let (request, outcome) = (&*pass.request, &mut *pass.outcome);
    let (routes, quota) = (pass.routes.as_ref(), outcome.room.patient_quota());
    let (reached, last) = pass.reads.run_fast(
        (caller.session.database, request, pass.next),
        &mut Encoder::limited(&mut outcome.replies, caller.session.protocol, &quota),
        // A call would cost a pipelined GET 8 %.
        #[inline(always)]
        |group, args| simple_command(caller, routes, group.into(), args),
        |command, error, out| caller.note_failure(command, error, out),
        |command, args, reply_bytes| count(routes, command, args, reply_bytes),
    );
    pass.next = reached;
    last
}

/// Adds requests to the proposal, and returns the last command.
#[inline]
fn gather(caller: &Caller, pass: &mut Pass<'_>, max_items: usize) -> Option<CommandRef> {
    let (database, mut next, mut last) = (caller.session.database, pass.next, None);
    let request = &mut *pass.request;
    let room = max_items.saturating_sub(request.items.len());
    let end = request.requests.len().min(next.saturating_add(room));
    while next < end
        && let args = request.requests.args(next, &request.buffer)
        && let Some(command) = simple_command(caller, pass.routes.as_ref(), request.target, args)
        && pass.tied.as_mut().is_none_or(|it| it.admit(command, args))
    {
        request.items.push(Item::command(next, database, command));
        (next, last) = (next + 1, Some(command));
    }
    pass.next = next;
    last
}

/// Returns the command of a request if it is simple, allowed, and for this group.
#[inline(always)]
fn simple_command(
    caller: &Caller,
    routes: Option<&Routes>,
    target: Target,
    args: Args<'_>,
) -> Option<CommandRef> {
    let command = lookup_simple(args)?;
    if needs_admission(caller, command, args) {
        return None;
    }
    let is_here = match routes {
        None => target == ROOT_GROUP.into(),
        Some(routes) => routes.of(&command, args) == Route::To(target),
    };
    is_here.then_some(command)
}

/// Returns the command and the group of a request if it is a simple, allowed and fast read of one group.
#[inline(always)]
fn simple_read(caller: &Caller, routes: &Routes, args: Args<'_>) -> Option<(CommandRef, GroupId)> {
    let command = lookup_simple(args).filter(|it| it.has(Flag::Fast) && !it.is_write())?;
    if needs_admission(caller, command, args) {
        return None;
    }
    match routes.of(&command, args) {
        Route::To(target) => Some((command, target.group()?)),
        _ => None,
    }
}

/// Other threads may change the node's conditions and the user's rules at any time.
#[inline(always)]
fn needs_admission(caller: &Caller, command: CommandRef, args: Args<'_>) -> bool {
    let user = &caller.session.login.user;
    caller.node.attention.any() || !user.is_free() && is_denied(caller, command, args)
}

/// Out of line, so that the loops stay small.
#[inline(never)]
fn is_denied(caller: &Caller, command: CommandRef, args: Args<'_>) -> bool {
    caller.session.login.denies(command, args).is_some()
}
