//! Answers that this node gives to its clients' scripts (`commands::Answers`), because replicas
//! could not agree on them by themselves: who listens to channels, and the replies of commands such
//! as INFO.
//!
//! The listeners are sent along with every script. A script that may ask for more goes to its group
//! separately ([`Connection::run_limited`]), so that nothing behind it runs before it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_frame::{Args, Encoder, RequestBuf};
use bailiwick_group::proposal::{Item, Proposal, Target};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::{
    Answers, CommandError, CommandRef, Flag, Handler, Keys, Listening, NodeCommand, Question,
    is_question, lookup, text_may_ask,
};

use crate::commands::{self, Flow, NodeContext, Pending};
use crate::connection::Connection;
use crate::connection::routing::ask::ask;
use crate::connection::routing::batches;
use crate::pubsub::{Message, SubscriptionKind};
use crate::session::Session;
use crate::worker::Worker;

/// Number of names that are always sent along; beyond it, only those in the script's request are.
const MAX_TOLD: usize = 32;

/// Maximum number of scripts remembered.
const MAX_REMEMBERED: usize = 1000;

impl Connection {
    /// Whether a request runs a script that may ask this node for something.
    pub(crate) fn may_ask(&self, group: GroupId, command: &CommandRef, args: Args<'_>) -> bool {
        if !command.runs_script() || command.keys == Keys::None || args.len() < 3 {
            return false;
        }
        if args.iter().skip(3).any(is_question) {
            return true;
        }
        let (worker, name) = (&self.guard.worker, args.arg(1));
        let state = || {
            let group_replica = worker.node.core.group_replicas.get(group)?;
            Some(group_replica.clone())
                .filter(|group_replica| group_replica.has(Feature::LEVEL_6_COMMANDS))
        };
        match command.name {
            "eval" | "eval_ro" => text_may_ask(name),
            "fcall" | "fcall_ro" => state().is_some_and(|group_replica| {
                let state = group_replica.state_unless_held();
                state.is_some_and(|state| state.scripts.function_may_ask(name) == Some(true))
            }),
            _ => {
                let mut remembered = worker.asking_scripts.borrow_mut();
                if let Some(may_ask) = remembered.get(name) {
                    return *may_ask;
                }
                let found = state().and_then(|group_replica| {
                    let state = group_replica.state_unless_held()?;
                    state.scripts.script_may_ask(name)
                });
                if let Some(may_ask) = found {
                    if remembered.len() >= MAX_REMEMBERED {
                        remembered.clear();
                    }
                    remembered.insert(name.into(), may_ask);
                }
                found == Some(true)
            }
        }
    }

    /// Whether scripts of a group may receive answers from this node.
    pub(super) fn tells(&self, target: Target) -> bool {
        let group_replica = self.guard.worker.node.core.group_replicas.get(target);
        group_replica.is_some_and(|group_replica| group_replica.has(Feature::LEVEL_6_COMMANDS))
    }

    /// Returns the listeners to send along with a proposal's scripts; `None` if there are none.
    pub(crate) fn listeners_for(&self, proposal: &Proposal) -> Option<Arc<Answers>> {
        let (node, target) = (&self.guard.worker.node, proposal.request.target);
        let tells_any_group = || {
            target.group().is_some()
                && node.shows_standalone(&self.guard.client)
                && node.core.lasting_level().has(Feature::SCRIPT_ANSWERS)
        };
        let is_told = proposal.request.runs_script && (self.tells(target) || tells_any_group());
        is_told.then(|| listeners_of(&self.guard.worker, proposal))?
    }

    /// Answers a script's question as this node would answer the client.
    pub(crate) async fn answer(&mut self, question: &Question) -> Vec<u8> {
        let mut reply = Vec::new();
        let Ok(((protocol, database), words)) = question.read() else {
            return error("ERR malformed question of a script");
        };
        let mut request = RequestBuf::default();
        request.push(words);
        let args = request.get(0);
        let node = self.guard.worker.node.clone();
        // To find out who would receive a message, the question comes without the message.
        if let b"publish" | b"spublish" = &*args.arg(0).to_ascii_lowercase() {
            let message = Message {
                is_sharded: args.arg(0).len() == b"spublish".len(),
                channel: args.get(1).unwrap_or_default(),
                payload: b"",
            };
            let received = node
                .pubsub
                .receivers(&message)
                .count(node.shows_standalone(&self.guard.client));
            Encoder::new(&mut reply, protocol).integer(received);
            return reply;
        }
        let command = match lookup(args) {
            Ok(command) => command,
            Err(refusal) => return error(&refusal.to_string()),
        };
        // Another node has sent the question, and may be wrong about what a script may call.
        let is_allowed = match command.handler {
            Handler::Node(NodeCommand::Debug) => node.debug_in_scripts.load(Ordering::Relaxed),
            _ => !command.has(Flag::Noscript) && !command.is_write(),
        };
        if !is_allowed {
            return error("ERR This Redis command is not allowed from script");
        }
        let Handler::Node(which) = command.handler else {
            let worker = self.guard.worker.clone();
            return ask(&worker, args, database, protocol)
                .await
                .outcome
                .replies
                .clone();
        };
        // The command runs in a session of its own, so it does not change the client's.
        let mut session = Session::new(
            self.session.client.clone(),
            self.session.port,
            self.session.user.clone(),
        );
        (session.protocol, session.database) = (protocol, database);
        if which == NodeCommand::Wait {
            // Scripts do not wait: like transactions, they get the current count.
            (session.marks, session.runs_transaction) = (self.session.marks.clone(), true);
        }
        let mut context = NodeContext {
            start_router: &|| batches::start_router(self.guard.worker.clone()),
            node: &node,
            session: &mut session,
            command,
            args,
            out: &mut reply,
        };
        let outcome = match commands::run(which, &mut context) {
            Ok(Flow::Continue) => Ok(()),
            Ok(Flow::Pending(Pending::Blocking(work))) => {
                let worked = self
                    .guard
                    .worker
                    .run_in_lane(command, args, protocol, work)
                    .await;
                worked.map(|worked| reply = worked)
            }
            Ok(_) => Err(CommandError::text(
                "ERR This Redis command is not allowed from script",
            )),
            Err(refusal) => Err(refusal),
        };
        match outcome {
            Ok(()) => reply,
            Err(refusal) => error(&refusal.to_string()),
        }
    }
}

/// Like [`Connection::listeners_for`], where the scripts are known to take answers.
pub(crate) fn listeners_of(worker: &Worker, proposal: &Proposal) -> Option<Arc<Answers>> {
    let pubsub = &worker.node.pubsub;
    if !pubsub.has_listeners() {
        return None;
    }
    let mut words: Vec<&[u8]> = Vec::new();
    for item in &proposal.request.items {
        match item {
            Item::Command {
                request, command, ..
            } if command.runs_script() => {
                let args = proposal.request.args(*request);
                words.extend(args.iter().skip(2));
            }
            Item::Transaction(transaction) => {
                let commands = transaction.commands();
                let scripts = commands.filter(|(command, ..)| command.runs_script());
                scripts.for_each(|(.., args)| words.extend(args.iter().skip(2)));
            }
            Item::Command { .. } | Item::Expire(_) => {}
        }
    }
    let client = worker.client(proposal.request.client);
    let (names, is_part) = match client.is_some_and(|it| worker.node.shows_standalone(&it)) {
        true => pubsub.listeners(&words, MAX_TOLD),
        false => pubsub.subscription_table().listeners(&words, MAX_TOLD),
    };
    if names.is_empty() && !is_part {
        return None;
    }
    let listeners = names.into_iter().map(|(kind, name, count)| {
        let listening = match kind {
            SubscriptionKind::Channel => Listening::Channel,
            SubscriptionKind::Pattern => Listening::Pattern,
            SubscriptionKind::Shard => Listening::Shard,
        };
        (listening, name, count as u64)
    });
    Some(Arc::new(Answers::of_listeners(
        listeners.collect(),
        is_part,
    )))
}

fn error(text: &str) -> Vec<u8> {
    let mut reply = Vec::new();
    Encoder::new(&mut reply, bailiwick_frame::Protocol::Resp2).error(text);
    reply
}
