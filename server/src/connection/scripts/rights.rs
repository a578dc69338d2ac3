//! Scripts of users who may not do everything.
//!
//! Each replica checks the calls of such a script, so it goes to its group behind `_AS` and the
//! rights of its user. The steps of a transaction get them at EXEC, as they may change until then.
//! A single command is gathered as it is, and has a substitute only while its proposal is under
//! way. A script that only reads goes behind `_AS_RO` if its group knows that, and so needs no
//! entry.
//!
//! *Invariant: a script that needs rights runs nowhere without them.*

use bailiwick_frame::{Args, ReplyRef, RequestBuf};
use bailiwick_group::proposal::{
    Item, Proposal, ProposalRequest, Substitutes, Target, TransactionStep,
};
use bailiwick_replication::Feature;
use bailiwick_services::acl::AclLogContext;
use bailiwick_state_machine::commands::{CommandRef, Flag, Keys, find, lookup, lookup_logged};

use crate::connection::caller::Caller;
use crate::connection::measure::meter::item_replies;

/// Size of the substitutes beyond which a pipeline continues in another proposal.
const MAX_SUBSTITUTED_BYTES: usize = 16 << 20;

/// Whether the command runs a script that has to know what its client may not call.
#[inline]
pub(crate) fn needs_rights(caller: &Caller, command: CommandRef) -> bool {
    let lacks_commands = || {
        let settings = caller.node.settings.load();
        !settings.directives.renames.script_rules().is_empty()
    };
    command.runs_script()
        && command.keys != Keys::None
        && (!caller.session.login.user.is_free() || lacks_commands())
}

/// Returns a request as its groups are to get it: with the rights of its user, if it needs them.
pub(crate) fn with_rights<'a>(
    caller: &Caller,
    (command, args): (CommandRef, Args<'a>),
    buffer: &'a mut RequestBuf,
) -> Args<'a> {
    if !needs_rights(caller, command) {
        return args;
    }
    let (_, at) = wrap(caller, b"_AS", args, buffer);
    buffer.get(at)
}

/// Appends a step of a transaction, with the rights of its user if it needs them.
#[inline]
pub(crate) fn add_step(
    caller: &Caller,
    (command, args): (CommandRef, Args<'_>),
    to: &mut RequestBuf,
) -> (CommandRef, usize) {
    match needs_rights(caller, command) {
        true => wrap(caller, b"_AS", args, to),
        false => (command, to.push(args.iter())),
    }
}

/// Appends a request to a buffer with the rights of its user, less the commands that this node has
/// renamed. Returns the command and the index that it has there.
fn wrap(
    caller: &Caller,
    wrapper: &[u8],
    args: Args<'_>,
    to: &mut RequestBuf,
) -> (CommandRef, usize) {
    let (settings, login) = (caller.node.settings.load(), &caller.session.login);
    login.wrap_script(
        (wrapper, settings.directives.renames.script_rules()),
        args,
        to,
    )
}

/// Whether a group is known to have `_AS_RO`. One without a replica here may be of a lower level.
fn takes_reads(caller: &Caller, target: Target) -> bool {
    let (core, level_9) = (&caller.node.core, Feature::LEVEL_9_COMMANDS);
    core.has(level_9) && (core.group_replicas.get(target)).is_some_and(|it| it.has(level_9))
}

/// Gives `_AS_RO` to the steps of transactions that can have it. Their group was not known when they
/// got their rights.
pub(super) fn mark_reading_steps(caller: &Caller, asked: &mut ProposalRequest) {
    for item in &mut asked.items {
        let Item::Transaction(transaction) = item else {
            continue;
        };
        for step in &mut transaction.steps {
            if let TransactionStep::Command {
                request, command, ..
            } = step
                && let Keys::Inner { at } = command.keys
                && let args = transaction.arguments.get(*request)
                && lookup(args.from(at.into())).is_ok_and(|it| !it.is_write())
                && takes_reads(caller, asked.target)
            {
                let read = RequestBuf::of([&b"_AS_RO"[..]].into_iter().chain(args.iter().skip(1)));
                *command = lookup_logged(read.get(0)).expect("the wrapper is ours");
                *request = transaction.arguments.push(read.get(0).iter());
            }
        }
    }
}

/// Has the scripts among the items proposed with the rights of their user, if they need them.
pub(super) fn substitute(caller: &Caller, proposal: &mut Proposal, is_across: bool) {
    let needs = |item: &Item| matches!(item, Item::Command { command, .. } if needs_rights(caller, *command));
    if !proposal.request.items.iter().any(needs) {
        return;
    }
    let (asked, mut substitutes) = (&mut proposal.request, Box::<Substitutes>::default());
    let (takes_reads, mut kept) = (!is_across && takes_reads(caller, asked.target), 0);
    for item in &mut asked.items {
        if substitutes.requests.bytes_len() > MAX_SUBSTITUTED_BYTES {
            break;
        }
        if let Item::Command {
            request, command, ..
        } = item
            && command.runs_script()
            && command.keys != Keys::None
        {
            let args = asked.requests.args(*request, &asked.buffer);
            substitutes.replaced.push((*request, *command));
            let is_read = takes_reads && !command.is_write();
            let wrapper: &[u8] = if is_read { b"_AS_RO" } else { b"_AS" };
            *command = wrap(caller, wrapper, args, &mut substitutes.requests).0;
        }
        kept += 1;
    }
    asked.substitutes = Some(substitutes);
    asked.itemizes_calls = true;
    // Different commands have the same wrapper, and must not be timed together.
    asked.times_each |= asked.target.group().is_some();
    proposal.hand_back(kept);
}

/// Gives the items of an answered proposal their own commands back, so that they are counted as the
/// client has sent them, and records the calls that were denied. The replies begin at `start`.
pub(crate) fn conclude(caller: &Caller, proposal: &mut Proposal, start: usize) {
    if let Some(substitutes) = proposal.request.substitutes.take() {
        restore(proposal, &substitutes, start);
    }
    proposal.request.given = None;
    for (item, call) in proposal.outcome.denied.drain(..) {
        let sent = match proposal.request.items.get(item) {
            Some(Item::Command { command, .. }) => Some(*command),
            Some(_) => find(b"exec"),
            // It was handed back, and runs again.
            None => None,
        };
        if let Some(command) = sent {
            caller.note_denied(AclLogContext::Lua, call, command);
        }
    }
}

fn restore(proposal: &mut Proposal, substitutes: &Substitutes, start: usize) {
    let sent = |request: Option<usize>| substitutes.replaced_command(request?);
    let failed =
        item_replies(proposal, start).filter(|(_, reply)| ReplyRef::error(reply).is_some());
    let failed = Vec::from_iter(failed.filter_map(|(item, _)| sent(item.first_request())));
    let failures = proposal.outcome.failures.iter_mut();
    for (failure, command) in failures.filter(|it| it.0.has(Flag::Internal)).zip(failed) {
        failure.0 = command;
    }
    for timing in &mut proposal.outcome.timings {
        timing.command = sent(timing.request).unwrap_or(timing.command);
    }
    for item in &mut proposal.request.items {
        if let Item::Command {
            request, command, ..
        } = item
        {
            *command = sent(Some(*request)).unwrap_or(*command);
        }
    }
}
