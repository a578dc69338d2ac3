//! Requests while a group of this node runs a long script.
//!
//! After `busy-reply-threshold`, requests that need that group's state are refused at once instead
//! of waiting. Commands that Redis allows then still run, as does everything that concerns other
//! groups, the connection or the node. FUNCTION STATS shows the running function.

use bailiwick_cluster::routing::Route;
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::{RunningScript, clock};
use bailiwick_group::proposal::Target;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, Flag, Handler, NodeCommand, RunningFunction, write_function_stats,
};

use super::Obstacle;
use crate::connection::caller::Caller;
use crate::connection::routing::route_now;

/// Checks a request while a script runs.
pub(super) fn check(caller: &Caller, command: CommandRef, args: Args<'_>) -> Result<(), Obstacle> {
    if let Some(error) = busy(caller, &command, args) {
        return Err(Obstacle::Refused(error));
    }
    let is_stats = command.has(Flag::AllowBusy)
        && command.runs_script()
        && matches!(command.handler, Handler::Read(_));
    if is_stats && caller.session.queued.is_none() {
        let groups = caller.node.core.group_replicas.all();
        if let Some(script) = groups.values().find_map(|it| it.running_script()) {
            return Err(Obstacle::AsksAbout(Box::new(script)));
        }
    }
    Ok(())
}

/// Returns the error if a command cannot run or be queued while a script runs.
fn busy(caller: &Caller, command: &CommandRef, args: Args<'_>) -> Option<CommandError> {
    if command.has(Flag::AllowBusy) {
        return None;
    }
    let node = &caller.node;
    match command.handler {
        Handler::Read(_) | Handler::Write(_) => match route_now(node, command, args) {
            Route::To(target) => busy_group(caller, target),
            // The groups concerned answer for themselves.
            Route::Keyless | Route::Several => None,
        },
        Handler::Node(which) if shows_state(which) => node.core.group()?.busy(),
        Handler::Node(_) | Handler::Container => None,
    }
}

/// Returns the error if a script keeps a group of this node busy.
pub(crate) fn busy_group(caller: &Caller, target: Target) -> Option<CommandError> {
    caller.node.core.group_replicas.get(target)?.busy()
}

/// Answers FUNCTION STATS while a script runs in a group of this node.
pub(crate) fn answer_stats(
    caller: &mut Caller,
    script: &RunningScript,
    args: Args<'_>,
    out: &mut Vec<u8>,
) {
    if !script.is_function {
        return caller.refuse(&script.busy(), args, out);
    }
    let (now_ms, start) = (clock::boot_ns() / 1_000_000, out.len());
    let running = RunningFunction {
        name: &script.name,
        request: &script.request,
        duration_ms: now_ms.saturating_sub(script.since_ms),
    };
    let counts = (script.libraries, script.functions);
    write_function_stats(
        Some(running),
        counts,
        &mut Encoder::new(out, caller.session.protocol),
    );
    caller.session.end_reply(out, start);
}

/// Whether a node command reads the state of the node's first group.
fn shows_state(command: NodeCommand) -> bool {
    use NodeCommand as C;
    matches!(
        command,
        C::Info
            | C::MemoryStats
            | C::MemoryDoctor
            | C::Debug
            | C::GroupInfo
            | C::GroupList
            | C::PrefixInfo
            | C::Role
    )
}
