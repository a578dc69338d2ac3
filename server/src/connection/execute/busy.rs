//! Requests while a group of this node runs a long script.
//!
//! After `busy-reply-threshold`, requests that need that group's state are refused at once instead
//! of waiting. Commands that Redis allows then still run, as does everything that concerns other
//! groups, the connection or the node. FUNCTION STATS shows the running function.

use bailiwick_cluster::routing::Route;
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::{ROOT_GROUP, RunningScript, clock};
use bailiwick_group::proposal::Target;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, Flag, Handler, NodeCommand, RunningFunction, write_function_stats,
};

use crate::connection::Connection;

impl Connection {
    /// Returns the error if a command cannot run or be queued while a script runs.
    pub(crate) fn busy(&self, command: &CommandRef, args: Args<'_>) -> Option<CommandError> {
        if command.has(Flag::AllowBusy) {
            return None;
        }
        let node = &self.guard.worker.node;
        match command.handler {
            Handler::Read(_) | Handler::Write(_) => {
                let target = match node.core.routes().map(|routes| routes.of(command, args)) {
                    None => ROOT_GROUP.into(),
                    Some(Route::To(target)) => target,
                    // The groups concerned answer for themselves.
                    Some(Route::Keyless | Route::Several) => return None,
                };
                self.busy_group(target)
            }
            Handler::Node(which) if shows_state(which) => node.core.group()?.busy(),
            Handler::Node(_) | Handler::Container => None,
        }
    }

    /// Returns the error if a script keeps a group of this node busy.
    pub(super) fn busy_group(&self, target: Target) -> Option<CommandError> {
        self.guard
            .worker
            .node
            .core
            .group_replicas
            .get(target)?
            .busy()
    }

    /// Answers FUNCTION STATS if a script runs in a group of this node; false if none does.
    pub(super) fn show_running(
        &mut self,
        command: &CommandRef,
        args: Args<'_>,
        out: &mut Vec<u8>,
    ) -> bool {
        let is_stats = command.has(Flag::AllowBusy) && command.runs_script();
        if !is_stats || !matches!(command.handler, Handler::Read(_)) {
            return false;
        }
        let group_replicas = self.guard.worker.node.core.group_replicas.all();
        let running = group_replicas
            .values()
            .find_map(|group| group.running_script());
        drop(group_replicas);
        match running {
            None => return false,
            Some(script) if !script.is_function => {
                let busy = script.busy();
                self.refuse(&busy, args, out);
            }
            Some(script) => {
                let before = out.len();
                write_running(&script, &mut Encoder::new(out, self.session.protocol));
                if self.session.reply_mode != crate::session::ReplyMode::On {
                    out.truncate(before);
                    self.after_suppressed_reply();
                }
            }
        }
        true
    }
}

fn write_running(script: &RunningScript, out: &mut Encoder<'_>) {
    let now_ms = clock::boot_ns() / 1_000_000;
    let running = RunningFunction {
        name: &script.name,
        request: &script.request,
        duration_ms: now_ms.saturating_sub(script.since_ms),
    };
    let counts = (script.libraries, script.functions);
    write_function_stats(Some(running), counts, out);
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
