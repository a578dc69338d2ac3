//! Answers that this node gives to its clients' scripts (`commands::Answers`), because replicas
//! could not agree on them by themselves: who listens to channels, and the replies of commands such
//! as INFO.
//!
//! The listeners are sent along with every script. A script that may ask for more goes to its group
//! separately ([`run_alone`]), so that nothing behind it runs before it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::Route;
use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Proposal, Target};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_services::acl::AclLogContext;
use bailiwick_state_machine::commands::{
    Answers, CommandError, CommandRef, Flag, Handler, Keys, Listening, NodeCommand, Question,
    ScriptCall, find, is_question, lookup, text_may_ask,
};

use super::rights::with_rights;
use crate::commands::{Flow, Pending};
use crate::connection::caller::Caller;
use crate::connection::measure::hot_keys::count_keys;
use crate::connection::measure::timing::note_separate;
use crate::connection::pushes::defer_own_messages;
use crate::connection::pushes::track::CacheChecks;
use crate::connection::routing::ask::{ask, ask_for, nanos_of, prepared};
use crate::connection::routing::{note_involved, note_write, route_now};
use crate::connection::{blocking, node_command};
use crate::pubsub::{Message, SubscriptionKind};
use crate::session::Session;
use crate::worker::Worker;

/// Number of names that are always sent along; beyond it, only those in the script's request are.
const MAX_TOLD: usize = 32;

/// Maximum number of scripts remembered.
const MAX_REMEMBERED: usize = 1000;

const NOT_ALLOWED: CommandError =
    CommandError::text("ERR This Redis command is not allowed from script");

/// Whether a request runs a script that may ask this node for something.
pub(crate) fn may_ask(
    worker: &Worker,
    group: GroupId,
    command: &CommandRef,
    args: Args<'_>,
) -> bool {
    if !command.runs_script() || command.keys == Keys::None || args.len() < 3 {
        return false;
    }
    if args.iter().skip(3).any(is_question) {
        return true;
    }
    let name = args.arg(1);
    let replica = || worker.node.core.group_replicas.get(group);
    let replica = || replica().filter(|it| it.has(Feature::LEVEL_6_COMMANDS));
    match command.script_call() {
        Some(ScriptCall::Text) => text_may_ask(name),
        Some(ScriptCall::Function) => replica().is_some_and(|group_replica| {
            let state = group_replica.state_unless_held();
            state.is_some_and(|state| state.scripts.function_may_ask(name) == Some(true))
        }),
        _ => {
            let mut remembered = worker.asking_scripts.borrow_mut();
            if let Some(may_ask) = remembered.get(name) {
                return *may_ask;
            }
            let found = replica().and_then(|group_replica| {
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
fn tells(caller: &Caller, target: Target) -> bool {
    let group_replica = caller.node.core.group_replicas.get(target);
    group_replica.is_some_and(|group_replica| group_replica.has(Feature::LEVEL_6_COMMANDS))
}

/// Returns the listeners to send along with a proposal's scripts; `None` if there are none.
pub(crate) fn listeners_for(caller: &Caller, proposal: &Proposal) -> Option<Arc<Answers>> {
    let (node, target) = (&caller.node, proposal.request.target);
    let tells_any_group = || {
        target.group().is_some()
            && node.shows_standalone(&caller.client)
            && node.core.has(Feature::SCRIPT_ANSWERS)
    };
    let is_told = proposal.request.runs_script && (tells(caller, target) || tells_any_group());
    is_told.then(|| listeners_of(&caller.worker, proposal))?
}

/// Runs a script apart from its pipeline, and returns its reply. If it asks for something, it is run
/// again with the answer.
pub(crate) async fn run_alone(
    caller: &mut Caller,
    cache: &mut CacheChecks,
    command: CommandRef,
    args: Args<'_>,
) -> Vec<u8> {
    let (worker, session, mut wrapped) = (&caller.worker, &caller.session, RequestBuf::default());
    let sent = with_rights(caller, (command, args), &mut wrapped);
    defer_own_messages(caller);
    let (mut answers, began) = (None, Instant::now());
    let mut answered = loop {
        let mut asking = prepared(worker, sent, session.database, session.protocol);
        let proposal = &mut asking.1;
        caller.sign(&mut proposal.request);
        proposal.request.reader = session.caching_client();

        let target = match route_now(&caller.node, &command, args) {
            Route::To(target) => Some(target),
            Route::Several => None,
            Route::Keyless => Some(ROOT_GROUP.into()),
        };
        proposal.request.target = target.unwrap_or(ROOT_GROUP.into());
        proposal.request.given = if target.is_none_or(|target| tells(caller, target)) {
            let listeners = || listeners_of(worker, proposal).unwrap_or_default();
            Some((answers.get_or_insert_with(listeners).clone(), true))
        } else {
            listeners_for(caller, proposal).map(|told| (told, false))
        };
        if let Some(summoned) = blocking::summon(worker, &proposal.request) {
            blocking::await_summoned(summoned).await;
        }
        let mut answered = ask_for(worker, asking).await;
        let Some(NotServed::Asks { question }) =
            answered.outcome.unserved.pop().map(|it| it.not_served)
        else {
            break answered;
        };
        let question = Question::of_bytes(&question);
        let reply = answer(caller, &question).await.unwrap_or_else(|refusal| {
            let mut reply = Vec::new();
            Encoder::new(&mut reply, Protocol::Resp2).error(&refusal.to_string());
            reply
        });
        let before = answers.take().unwrap_or_default();
        answers = Some(Arc::new(before.with_reply(question, reply)));
    };
    let (nanos, run_nanos) = (began.elapsed().as_nanos() as u64, nanos_of(&answered));
    cache.note_script_reads(caller, &mut answered);
    let (target, outcome) = (answered.request.target, answered.outcome);
    let read_in = target
        .group()
        .filter(|_| outcome.ran_here && !command.is_write());
    count_keys(
        caller,
        (command, args),
        run_nanos,
        outcome.replies.len(),
        read_in,
    );
    for (_, call) in outcome.denied {
        caller.note_denied(AclLogContext::Lua, call, command);
    }
    if command.is_write() {
        note_write(caller, cache, target);
    }
    note_involved(caller, cache, &outcome.involved, command.is_write());
    note_separate(
        caller,
        (command, args),
        &outcome.replies,
        nanos,
        &outcome.involved,
    );
    outcome.replies
}

/// Answers a script's question as this node would answer the client.
async fn answer(caller: &Caller, question: &Question) -> Result<Vec<u8>, CommandError> {
    let malformed = |_| CommandError::text("ERR malformed question of a script");
    let ((protocol, database), words) = question.read().map_err(malformed)?;
    let (request, mut reply) = (RequestBuf::of(words), Vec::new());
    let (args, worker, node) = (request.get(0), &caller.worker, &caller.node);
    // To find out who would receive a message, the question comes without the message.
    if let Some(Handler::Node(which @ (NodeCommand::Publish | NodeCommand::Spublish))) =
        find(args.arg(0)).map(|it| it.handler)
    {
        let message = Message {
            is_sharded: which == NodeCommand::Spublish,
            channel: args.get(1).unwrap_or_default(),
            payload: b"",
        };
        let receivers = node.pubsub.receivers(&message);
        let received = receivers.count(node.shows_standalone(&caller.client));
        Encoder::new(&mut reply, protocol).integer(received);
        return Ok(reply);
    }
    let command = lookup(args)?;
    // Another node has sent the question, and may be wrong about what a script may call.
    let is_allowed = match command.handler {
        Handler::Node(NodeCommand::Debug) => node.debug_in_scripts.load(Ordering::Relaxed),
        _ => !command.has(Flag::Noscript) && !command.is_write(),
    };
    if !is_allowed {
        return Err(NOT_ALLOWED);
    }
    let Handler::Node(which) = command.handler else {
        return Ok(ask(worker, args, database, protocol).await.outcome.replies);
    };
    // The command runs in a session of its own, so it does not change the client's.
    let own = &caller.session;
    let mut session = Session::new(own.client.clone(), own.port, own.login.user.clone());
    (session.protocol, session.database, session.scope) = (protocol, database, own.scope);
    if which == NodeCommand::Wait {
        // Scripts do not wait: like transactions, they get the current count.
        (session.marks, session.runs_transaction) = (own.marks.clone(), true);
    }
    match node_command::run_in(worker, &mut session, (command, args), &mut reply)? {
        Flow::Continue => Ok(reply),
        Flow::Pending(Pending::Blocking(work)) => {
            worker.run_in_lane(command, args, protocol, work).await
        }
        _ => Err(NOT_ALLOWED),
    }
}

/// Like [`listeners_for`], where the scripts are known to take answers.
pub(crate) fn listeners_of(worker: &Worker, proposal: &Proposal) -> Option<Arc<Answers>> {
    let pubsub = &worker.node.pubsub;
    if !pubsub.has_listeners() {
        return None;
    }
    let scripts = proposal.request.commands().filter(|it| it.0.runs_script());
    let words = Vec::from_iter(scripts.flat_map(|(_, args)| args.iter().skip(2)));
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
