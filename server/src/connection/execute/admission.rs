//! Admission of requests that need a check before they run: those of a client that is not
//! authenticated, is in MULTI, only listens or skips a reply; and all requests while the node
//! is loading, paused or monitored, or runs a long script.
//!
//! A request is admitted, answered here (refused or queued), or held up by a pause.

use bailiwick_cluster::routing::Route;
use bailiwick_frame::Args;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Flag, Handler, NodeCommand};

use super::Run;
use crate::clients::ClientFlag;
use crate::commands::Pending;
use crate::connection::Connection;
use crate::connection::wire::push::{listens, runs_while_listening};
use crate::node::redact;

/// Result of the check.
pub(crate) enum Admission {
    /// The request runs.
    Run,
    /// The request has been dealt with.
    Done,
    /// The request must be checked again after this.
    Wait(Pending),
    /// The request must be checked again once its group has confirmed its libraries or scripts.
    NeedsComparison,
}

impl Connection {
    /// Checks a request that needs attention.
    pub(super) fn admit(
        &mut self,
        run: &mut Run<'_>,
        found: &Result<CommandRef, CommandError>,
        args: Args<'_>,
        out: &mut Vec<u8>,
    ) -> Admission {
        let command = match found {
            Ok(command) => *command,
            Err(error) => return self.turn_down(error, args, out),
        };
        if let Some(error) = self.refusal(&command) {
            // A client that will be redirected need not wait until this node has loaded.
            let is_loading = error == CommandError::Loading && self.session.redirects();
            let elsewhere = is_loading.then(|| self.redirect(&command, args)).flatten();
            return self.turn_down(&elsewhere.unwrap_or(error), args, out);
        }
        if self.guard.worker.node.attention.has(Condition::Scripted) {
            if let Some(error) = self.busy(&command, args) {
                return self.turn_down(&error, args, out);
            }
            if self.session.queued.is_none() && self.show_running(&command, args, out) {
                return Admission::Done;
            }
        }
        if self.session.queued.is_some() && !runs_in_multi(&command) {
            if self.session.redirects()
                && let Some(error) = self.redirect(&command, args)
            {
                return self.turn_down(&error, args, out);
            }
            if let Some(denied) = self.session.user.denies(command, args) {
                let error = self.deny(denied, command, args);
                return self.turn_down(&error, args, out);
            }
            self.queue(command, args, out);
            return Admission::Done;
        }
        if let Some(until_ms) = self.paused_until_ms(&command, args) {
            return Admission::Wait(Pending::Pause { until_ms });
        }
        if self.must_await_comparison(run, command, args) {
            return Admission::NeedsComparison;
        }
        // Monitors see EXEC after the commands that it runs.
        let is_exec = matches!(command.handler, Handler::Node(NodeCommand::Exec));
        let attention = &self.guard.worker.node.attention;
        if attention.has(Condition::Monitored) && !is_exec {
            self.stop_monitoring_before(&command);
            self.show(&command, args);
        }
        Admission::Run
    }

    /// Returns the error if a command may neither run nor be queued now.
    fn refusal(&mut self, command: &CommandRef) -> Option<CommandError> {
        let node = &self.guard.worker.node;
        if !self.session.is_authenticated && node.users.default_user().needs_no_password() {
            // The password has been removed since this client connected.
            self.session.is_authenticated = true;
        }
        if !self.session.is_authenticated && !command.has(Flag::NoAuth) {
            return Some(CommandError::text("NOAUTH Authentication required."));
        }
        if node.attention.has(Condition::Loading) && !command.has(Flag::Loading) {
            return Some(node.why_not_ready());
        }
        let only_listens = self.session.only_listens();
        (only_listens && !runs_while_listening(command)).then(|| listens(command))
    }

    /// Refuses a request, and with it the transaction that it was to be part of.
    fn turn_down(&mut self, error: &CommandError, args: Args<'_>, out: &mut Vec<u8>) -> Admission {
        self.break_transaction();
        self.refuse(error, args, out);
        Admission::Done
    }

    /// Stops a monitor before its own RESET is shown to it: the next thing that it reads must be
    /// the reply.
    fn stop_monitoring_before(&self, command: &CommandRef) {
        let client = &self.guard.client;
        let is_reset = matches!(command.handler, Handler::Node(NodeCommand::Reset));
        if is_reset && client.has(ClientFlag::Monitor) {
            let node = &self.guard.worker.node;
            node.monitors.remove(client.id, &node.attention);
        }
    }

    /// Shows a request to monitors.
    pub(super) fn show(&self, command: &CommandRef, args: Args<'_>) {
        // A script is shown before the commands that it calls; as in Redis, its flag does not hide
        // it.
        let is_skipped = command.has(Flag::SkipMonitor) && !command.runs_script();
        if is_skipped || command.has(Flag::Admin) {
            return;
        }
        let (database, address) = (self.session.database, &self.guard.client.address);
        let node = &self.guard.worker.node;
        let monitors = &node.monitors;
        redact::with_shown(command, args, |args| {
            let limits = node.settings.load().client_output_buffer_limit;
            monitors.push_queue(clock::now_us(), database, (address, args.iter()), &limits);
        });
    }

    fn paused_until_ms(&self, command: &CommandRef, args: Args<'_>) -> Option<i64> {
        let node = &self.guard.worker.node;
        if !node.attention.has(Condition::Paused) {
            return None;
        }
        let now_ms = clock::monotonic_ms();
        if node.pause.is_over(now_ms) {
            node.attention.set(Condition::Paused, false);
            return None;
        }
        let is_exec = matches!(command.handler, Handler::Node(NodeCommand::Exec));
        // As in Redis, messages count as writes: a pause holds up everything that other nodes would
        // receive.
        let publishes = matches!(
            command.handler,
            Handler::Node(NodeCommand::Publish | NodeCommand::Spublish)
        );
        let writes = self.may_write(*command, args);
        let writes = writes || publishes || is_exec && self.has_queued_write();
        node.pause.until_ms(writes, now_ms)
    }
}

impl Connection {
    /// Whether a request may change keys. A script declared as read-only cannot, and SCRIPT LOAD is
    /// logged without changing any.
    pub(super) fn may_write(&self, command: CommandRef, args: Args<'_>) -> bool {
        if command.parent == "script" {
            return false;
        }
        if !command.is_write() || !command.runs_script() {
            return command.is_write() || command.has(Flag::Write);
        }
        let node = &self.guard.worker.node;
        let routes = node.core.routes();
        let target = match routes.map(|routes| routes.of(&command, args)) {
            Some(Route::To(target)) => target,
            _ => ROOT_GROUP.into(),
        };
        let group_replica = node.core.group_replicas.get(target);
        let state = group_replica
            .as_ref()
            .and_then(|group_replica| group_replica.state_unless_held());
        !state.is_some_and(|state| state.scripts.only_reads(&command, args))
    }
}

/// Whether a command runs at once between MULTI and EXEC instead of being queued.
fn runs_in_multi(command: &CommandRef) -> bool {
    matches!(
        command.handler,
        Handler::Node(
            NodeCommand::Exec
                | NodeCommand::Discard
                | NodeCommand::Multi
                | NodeCommand::Watch
                | NodeCommand::Quit
                | NodeCommand::Reset
        )
    )
}
