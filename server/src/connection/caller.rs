//! [`Caller`]: the client whose requests run, which every stage needs to know.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bailiwick_frame::{Args, Encoder};
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_services::acl::{AclLogContext, AclLogEntry};
use bailiwick_settings::clock;
use bailiwick_settings::config::CertificateUser;
use bailiwick_state_machine::acl::{Denied, Reason, refusal};
use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::commands::{CommandError, CommandRef, find};

use super::measure::audit::AuditedWrites;
use super::transaction::is_exec;
use super::wire::renaming::unmarked;
use crate::clients::{Client, ClientFlag, bump};
use crate::commands::client_line;
use crate::node::Node;
use crate::session::Session;
use crate::worker::Worker;

/// A client with its session, and the thread that serves it. It leaves all lists of the node when it is
/// dropped.
pub(super) struct Caller {
    pub(super) worker: Rc<Worker>,
    /// The node of the worker, and the client of the session.
    pub(super) node: Arc<Node>,
    pub(super) client: Arc<Client>,
    pub(super) session: Session,
    pub(super) audited: AuditedWrites,
}

impl Drop for Caller {
    fn drop(&mut self) {
        let (node, client) = (&self.node, &self.client);
        node.pubsub
            .leave(&mut self.session.subscriptions, client.id);
        client.push_queue.close();
        node.notifications.tracking.disable(client.id);
        node.clients.remove(client.id);
        self.worker.remove_client(client.id);
        if client.has(ClientFlag::Monitor) {
            node.monitors.remove(client.id, &node.attention);
        }
    }
}

impl Caller {
    /// Whether a rare state of the node or of the session may concern a request. Other threads may
    /// change that at any time.
    #[inline]
    pub(super) fn needs_attention(&self) -> bool {
        self.node.attention.any() || self.session.needs_attention()
    }

    /// Whether the client was told to close; it does so after the reply in progress.
    pub(super) fn is_closing(&self) -> bool {
        self.client.closing.load(Ordering::Acquire)
    }

    /// Shows a command as the client's last.
    #[inline]
    pub(super) fn note_command(&self, command: CommandRef) {
        let last = &self.client.last_command;
        last.store(command.id() as u16, Ordering::Relaxed);
    }

    /// Notes that any group may have answered the client.
    pub(super) fn note_detour(&self) {
        self.client.reads.lock().is_vague = true;
    }

    /// Says in a proposal whose it is.
    #[inline]
    pub(super) fn sign(&self, request: &mut ProposalRequest) {
        let session = &self.session;
        (request.author, request.client) = (session.client.author(), session.client.id);
        (request.protocol, request.is_atomic) = (session.protocol, session.is_atomic);
        self.name_user(&mut request.users);
    }

    /// Gives the name of the user for the log, if all nodes can read it there.
    #[inline]
    fn name_user(&self, users: &mut UserNames) {
        users.set(match self.node.core.has(Feature::LOGGED_USERS) {
            true => &self.session.login.user.name,
            false => "",
        });
    }

    /// The same for requests that are made on the client's behalf.
    pub(super) fn user_names(&self) -> UserNames {
        let mut users = UserNames::default();
        self.name_user(&mut users);
        users
    }

    /// Answers a request that cannot run with the reason. A refused EXEC still ends its
    /// transaction: the client's next requests are not part of it.
    pub(super) fn refuse(&mut self, error: &CommandError, args: Args<'_>, out: &mut Vec<u8>) {
        let (command, start) = (args.get(0).and_then(find), out.len());
        let text = if command.is_some_and(is_exec) {
            self.session.discard();
            error.aborting_exec().to_string()
        } else {
            unmarked(&error.to_string())
        };
        Encoder::new(out, self.session.protocol).error(&text);
        self.session.end_caching(command);
        self.node.note_error(&text);
        if let Some(command) = command {
            bump(&self.worker.stats.commands[command.id()].rejected, 1);
        }
        self.session.end_reply(out, start);
    }

    /// Refuses a request, and with it the transaction that it was to be part of.
    pub(super) fn turn_down(&mut self, error: &CommandError, args: Args<'_>, out: &mut Vec<u8>) {
        self.session.break_transaction();
        self.refuse(error, args, out);
    }

    /// Writes an error as the reply of a command that ran, and counts it.
    pub(super) fn note_failure(
        &self,
        command: CommandRef,
        error: &CommandError,
        out: &mut Vec<u8>,
    ) {
        let text = error.to_string();
        Encoder::new(out, self.session.protocol).error(&text);
        self.count_failure(command, &text);
    }

    /// Counts the error of a command that ran.
    pub(super) fn count_failure(&self, command: CommandRef, text: &str) {
        bump(&self.worker.stats.commands[command.id()].failed, 1);
        self.node.note_error(text);
    }

    /// Returns the reply of a command that ran; an error is counted.
    pub(super) fn reply_of(
        &self,
        command: CommandRef,
        outcome: Result<Vec<u8>, CommandError>,
    ) -> Vec<u8> {
        outcome.unwrap_or_else(|error| {
            let mut reply = Vec::new();
            self.note_failure(command, &error, &mut reply);
            reply
        })
    }

    /// Counts a command that has taken this long, and offers it to the slow log.
    pub(super) fn note_call(&self, call: (CommandRef, Args<'_>), nanos: u64, across: &[GroupId]) {
        self.worker.stats.ran(call.0.id(), 1, nanos);
        self.node
            .note_slow(call, nanos / 1000, Some(&self.client), across);
    }

    /// The same for a command that ran here.
    pub(super) fn note_run(&self, command: CommandRef, args: Args<'_>, started: Instant) {
        let nanos = started.elapsed().as_nanos() as u64;
        self.note_call((command, args), nanos, &[]);
        self.node.note_run_time(command, nanos);
    }

    /// The same for one that was sent to groups separately, wherever they are.
    pub(super) fn note_asked(
        &self,
        call: (CommandRef, Args<'_>),
        began: Instant,
        across: &[GroupId],
    ) {
        let nanos = began.elapsed().as_nanos() as u64;
        self.note_call(call, nanos, across);
        self.node.note_wait(crate::latency::OTHER_GROUP, nanos);
    }

    /// Records a denied command, and returns the error for the client.
    pub(super) fn deny(&self, denied: Denied, command: CommandRef, args: Args<'_>) -> CommandError {
        let context = match self.session.queued {
            Some(_) => AclLogContext::Multi,
            None => AclLogContext::Toplevel,
        };
        self.note_denied(context, denied.describe(command, args), command);
        refusal(&self.session.login.user.name, denied, command)
    }

    /// Adds a denial to `ACL LOG`. `command` is the one that the client sent.
    pub(super) fn note_denied(
        &self,
        context: AclLogContext,
        (reason, object): (Reason, Vec<u8>),
        command: CommandRef,
    ) {
        let node = &self.node;
        let rule =
            node.rule_against(std::iter::once(&object[..]).filter(|_| reason == Reason::Key));
        let object = rule.map_or(object, |rule| format!("(withheld by {rule})").into_bytes());
        let name = command.full_name();
        let entry = AclLogEntry {
            reason,
            context,
            object,
            username: self.session.login.user.name.clone(),
            client: client_line(&self.client, clock::monotonic_ms(), Some(&name)),
            time_ms: clock::now_ms(),
        };
        node.note_denial(entry, &self.client, &name);
    }

    /// Makes the client the user whom its certificate names, if the settings say so. Without such a
    /// user it is still the default one. Returns false if the user is off: it must not get the
    /// rights of another one instead.
    pub(super) fn log_in_by_certificate(&mut self, name: &str) -> bool {
        let node = &self.node;
        if node.settings.load().tls.auth_clients_user == CertificateUser::Off {
            return true;
        }
        let user = node.users.get(name);
        let is_known = user.is_some();
        if let Some(user) = user.filter(|user| user.rules().is_on()) {
            self.session.log_in(user);

            return true;
        }
        let now_ms = clock::monotonic_ms();
        let entry = AclLogEntry {
            reason: Reason::TlsCertificate,
            context: AclLogContext::Toplevel,
            object: Vec::new(),
            username: name.to_owned(),
            client: client_line(&self.client, now_ms, None),
            time_ms: clock::now_ms(),
        };
        node.note_denial(entry, &self.client, "certificate");
        !is_known
    }
}
