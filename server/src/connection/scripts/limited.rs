//! Clients with limited rights, and scripts that go to their group separately: because the group
//! has to know what their client may do, or because they may ask this node for something
//! (`questions`).

use std::sync::Arc;
use std::time::Instant;

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::Route;
use bailiwick_frame::{Args, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Proposal, Target};
use bailiwick_services::acl::{self, AclLogEntry};
use bailiwick_settings::clock;
use bailiwick_state_machine::acl::{Denied, Reason, refusal};
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, Keys, Question, lookup, lookup_logged,
};

use crate::commands::client_line;
use crate::connection::routing::ask::{ask_for, nanos_of, prepared};
use crate::connection::{Connection, blocking};
use crate::worker::Worker;

/// Appends rules to each selector of a user's permissions.
fn restricted(permissions: &str, rules: &str) -> String {
    let mut selectors = permissions.split(" (");
    let own = selectors.next().unwrap_or_default().to_owned() + rules;
    selectors.fold(own, |text, added| {
        text + " (" + added.strip_suffix(')').unwrap_or(added) + rules + ")"
    })
}

/// Returns the group that will run a request, as far as this node knows; `None` if its keys belong to
/// several.
fn target_of(worker: &Worker, args: Args<'_>) -> Option<Target> {
    let routes = worker.node.core.routes();
    let command = lookup_logged(args).expect("the request was looked up, and wrapping is ours");
    match routes.map(|routes| routes.of(&command, args)) {
        Some(Route::To(target)) => Some(target),
        Some(Route::Several) => None,
        _ => Some(ROOT_GROUP.into()),
    }
}

impl Connection {
    /// Whether the command runs a script that has to know what its client may not call.
    #[inline]
    pub(crate) fn is_limited(&self, command: &CommandRef) -> bool {
        let lacks_commands = || {
            let settings = self.guard.worker.node.settings.load();
            !settings.directives.renames.script_rules().is_empty()
        };
        command.runs_script()
            && command.keys != Keys::None
            && (!self.session.user.is_free() || lacks_commands())
    }

    /// Prefixes a request with the rights of its user, less the commands that this node has renamed.
    pub(crate) fn with_rights<'a>(
        &self,
        args: Args<'_>,
        wrapped: &'a mut RequestBuf,
    ) -> (CommandRef, Args<'a>) {
        let (user, settings) = (&self.session.user, self.guard.worker.node.settings.load());
        let mut rules = user.rules().permissions_for_log();
        if !settings.directives.renames.is_empty() {
            rules = restricted(&rules, settings.directives.renames.script_rules());
        }
        let front = [&b"_AS"[..], user.name.as_bytes(), rules.as_bytes()];
        wrapped.push(front.into_iter().chain(args.iter()));
        let wrapped = wrapped.get(0);
        let command =
            lookup_logged(wrapped).expect("the request was looked up, and wrapping is ours");
        (command, wrapped)
    }

    /// Records a denied command, and returns the error for the client.
    pub(crate) fn deny(&self, denied: Denied, command: CommandRef, args: Args<'_>) -> CommandError {
        let context = match self.session.queued {
            Some(_) => acl::AclLogContext::Multi,
            None => acl::AclLogContext::Toplevel,
        };
        self.note_denied(context, denied.describe(command, args), command);
        refusal(&self.session.user.name, denied, command)
    }

    /// Adds a denial to `ACL LOG`. `command` is the one that the client sent.
    fn note_denied(
        &self,
        context: acl::AclLogContext,
        (reason, object): (Reason, Vec<u8>),
        command: CommandRef,
    ) {
        let now_ms = clock::monotonic_ms();
        let node = &self.guard.worker.node;
        let rule =
            node.rule_against(std::iter::once(&object[..]).filter(|_| reason == Reason::Key));
        let object = rule.map_or(object, |rule| format!("(withheld by {rule})").into_bytes());
        let entry = AclLogEntry {
            reason,
            context,
            object,
            username: self.session.user.name.clone(),
            client: client_line(&self.guard.client, now_ms, Some(&command.full_name())),
            time_ms: clock::now_ms(),
        };
        node.users.log.lock().add(entry);
    }

    /// Records the denials that a proposal's scripts caused.
    pub(crate) fn note_denied_calls(&self, proposal: &mut Proposal, command: CommandRef) {
        for denied in proposal.outcome.denied.drain(..) {
            self.note_denied(acl::AclLogContext::Lua, denied, command);
        }
    }

    /// Runs a script in its group, together with the rights of its client. If the script asks for
    /// something, it is run again with the answer.
    pub(crate) async fn run_limited(&mut self, request: usize) {
        let worker = self.guard.worker.clone();
        let (database, protocol) = (self.session.database, self.session.protocol);
        let proposal = self.proposal.as_ref().expect("nothing is under way");
        let args = proposal.request.args(request);
        // It was looked up before, so this cannot fail.
        let Ok(command) = lookup(args) else {
            return;
        };
        let mut copied = RequestBuf::default();
        let wrapped = match self.is_limited(&command) {
            true => self.with_rights(args, &mut copied).1,
            false => {
                copied.push(args.iter());
                copied.get(0)
            }
        };
        self.hold_own_messages();
        let (mut answers, began) = (None, Instant::now());
        let mut answered = loop {
            let mut asking = prepared(&worker, wrapped, database, protocol);
            let proposal = &mut asking.1;
            proposal.request.author = self.guard.client.author();
            proposal.request.client = self.guard.client.id;
            proposal.request.is_atomic = self.session.is_atomic;
            proposal.request.reader = self.reader();
            proposal.request.note_scripts();
            let target = target_of(&worker, wrapped);
            proposal.request.target = target.unwrap_or(ROOT_GROUP.into());
            if target.is_none_or(|target| self.tells(target)) {
                let answers = answers.get_or_insert_with(|| {
                    let listeners = super::listeners_of(&worker, proposal);
                    listeners.unwrap_or_default()
                });
                proposal.request.given = Some((answers.clone(), true));
            } else {
                proposal.request.given = self.listeners_for(proposal).map(|told| (told, false));
            }
            if let Some(summoned) = blocking::summon(&worker, &asking.1.request) {
                blocking::await_summoned(summoned).await;
            }
            let mut answered = ask_for(&worker, asking, wrapped).await;
            let Some(NotServed::Asks { question }) =
                answered.outcome.unserved.pop().map(|it| it.not_served)
            else {
                break answered;
            };
            let question = Question::of_bytes(&question);
            let reply = self.answer(&question).await;
            let before = answers.take().unwrap_or_default();
            answers = Some(Arc::new(before.with_reply(question, reply)));
        };
        let nanos = began.elapsed().as_nanos() as u64;
        let is_read_here = answered.outcome.ran_here && !command.is_write();
        let read_in = answered.request.target.group().filter(|_| is_read_here);
        let reply_bytes = answered.outcome.replies.len();
        let proposal = self.proposal.as_ref().expect("nothing is under way");
        let args = proposal.request.args(request);
        self.count_keys((command, args), nanos_of(&answered), reply_bytes, read_in);
        self.note_denied_calls(&mut answered, command);
        if command.is_write() {
            self.session.marks.note_write(answered.request.target);
            self.note_written_groups(answered.request.target.group());
        }
        self.note_involved(&answered.outcome.involved, command.is_write());
        self.note_script_reads(&mut answered);
        self.end_caching(command);
        let (reply, across) = (&answered.outcome.replies, &answered.outcome.involved);
        self.note_blocking(command, request, reply, nanos, across);
        self.reply_to(command, &answered.outcome.replies);
    }
}
