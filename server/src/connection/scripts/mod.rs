//! A connection's part in scripts: the [`rights`] of their users, their [`questions`], and `SCRIPT` and
//! `FUNCTION` in a cluster of several groups.
//!
//! **Invariant: a script that was loaded can be called on every key through any node, and loading
//! waits for no group that is far or lost.** A script is named by its content, so groups need not
//! agree on anything. `SCRIPT LOAD` goes to all of them, and is answered when the near ones have
//! it. Before a pipeline with `EVALSHA` runs, a group that lacks the script gets it from any other.
//! That covers groups that were slow, away, or not yet created. [`generations`] keep it from
//! undoing a flush; as the one exception, they drop a script that only groups without that flush have.
//!
//! Libraries have names and can be replaced, so their changes need an order
//! ([`libraries`](bailiwick_cluster::routing::libraries)).

mod comparison;
mod functions;
mod generations;
mod libraries;

mod questions;
mod repeats;
mod rights;
mod round;
mod transaction;

pub(super) use comparison::confirm_libraries;
pub(super) use functions::confirm_rerouted;
pub(super) use questions::{listeners_of, may_ask, run_alone};
pub(super) use rights::{add_step, conclude, needs_rights, with_rights};
pub(super) use transaction::{prepare_transactions, share_changes};

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::{Route, fan_out};
use bailiwick_frame::{Args, Encoder, ErrorCode, ReplyRef};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_runtime::blocking;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, FoundScripts, Outcome, ScriptCall, calls_by_digest,
    check_script_flush, lookup,
};

use self::comparison::{Callee, confirm};
use self::round::{Round, Search};
use super::caller::Caller;
use super::pushes::defer_own_messages;
use super::routing::fan_out::FanOutRequest;
use super::routing::join::all;
use crate::worker::Worker;

/// Maximum round trip to a group that counts as near.
const NEAR: Duration = Duration::from_millis(20);
/// Maximum wait for a group whose answer is welcome, but not needed.
const PATIENCE: Duration = Duration::from_secs(1);
/// Time between two checks of a condition that nothing announces.
const POLL: Duration = Duration::from_millis(10);
/// Maximum number of scripts that are looked for at the same time.
const SOUGHT_MAX: usize = 64;
/// Maximum number of scripts in [`PLACED`].
const REMEMBERED_MAX: usize = 4096;
/// Length of a SHA-1 in hexadecimal digits.
const DIGITS: usize = 40;

const PARTLY_FLUSHED: CommandError = CommandError::text(
    "UNCERTAIN Some groups may still have the scripts; see CLUSTER STATUS, and retry SCRIPT FLUSH",
);

/// A group, and the name of a script.
type ScriptPlace = (GroupId, [u8; DIGITS]);

thread_local! {
    /// Scripts that this thread has found in groups whose state it cannot look at. They are forgotten
    /// at each sign of a flush or an eviction, since an `EVAL` may bring them back to other groups.
    static PLACED: RefCell<BTreeSet<ScriptPlace>> = RefCell::default();
    /// The flushes that the node's first group had seen when [`PLACED`] was last used.
    static FLUSHES: Cell<u64> = const { Cell::new(0) };
}

/// What a connection keeps about the scripts that it gathers.
#[derive(Default)]
pub(super) struct Scripting {
    /// The groups in which functions or scripts may be called until the pass ends.
    confirmed: BTreeSet<(GroupId, Callee)>,
}

impl Scripting {
    #[inline]
    pub(super) fn end_pass(&mut self) {
        if !self.confirmed.is_empty() {
            self.confirmed.clear();
        }
    }
}

/// Gives the scripts of a proposal what only this node knows.
pub(super) fn prepare(caller: &Caller, proposal: &mut Proposal, is_across: bool) {
    proposal.request.client = caller.client.id;
    proposal.request.given = questions::listeners_for(caller, proposal).map(|told| (told, false));
    defer_own_messages(caller);
    proposal.request.itemizes_calls = !caller.session.login.user.is_free();
    rights::substitute(caller, proposal, is_across);
    if !is_across {
        rights::mark_reading_steps(caller, &mut proposal.request);
    }
}

impl FanOutRequest {
    /// Runs a subcommand of `SCRIPT` or `FUNCTION` that concerns all groups.
    pub(super) async fn share(
        &self,
        command: CommandRef,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let core = &self.worker.node.core;
        if command.changes_libraries() {
            out.raw(&self.change_libraries(args).await?);
            return Ok(());
        }
        let words = Vec::from_iter(args.iter());
        if command.only_removes() {
            check_script_flush(args)?;
            return self.flush_scripts(&words).await.map(|()| out.ok());
        }
        // A group that is missed gets the script before its first call.
        while core.may_lack_groups() && core.awaits_records(b"") && Instant::now() < self.deadline {
            tokio::time::sleep(POLL).await;
        }
        // Near groups may have missed a flush, and would drop a new script when they hear of it.
        generations::survey(&self.worker.node, ROOT_GROUP);
        if !command.is_write() {
            let found = self.find_scripts(&words[2..]).await?;
            out.array(found.len());
            found.into_iter().for_each(|it| out.integer(it.into()));
        } else {
            out.raw(&self.load_script(args.arg(2)).await?);
        }
        Ok(())
    }

    /// Runs `SCRIPT LOAD`, and returns its reply.
    async fn load_script(&self, text: &[u8]) -> Result<Vec<u8>, CommandError> {
        loop {
            let generation = generations::latest().to_string();
            let mut round = loading(&self.worker.node.core, &generation, text);
            let mut replies = self.ask_near(&mut round).await?;
            // Groups refuse it if they know of a later flush.
            let refusals = replies.iter().filter(|it| generations::hear_reply(&it.1));
            if refusals.count() == 0 {
                return Ok(replies.swap_remove(0).1);
            }
            if Instant::now() >= self.deadline {
                return Err(CommandError::UNCERTAIN);
            }
        }
    }

    /// Whether each of these scripts exists in some group.
    async fn find_scripts(&self, names: &[&[u8]]) -> Result<Vec<bool>, CommandError> {
        let node = &self.worker.node;
        let mut search = Search::new(node, generations::finding(&node.core, names), &|_| true);
        let mut newest = vec![None; names.len()];
        for (group, reply) in self.ask_near(&mut search.round).await? {
            note_existing(group, &reply, names, &mut newest);
        }
        let exists = |newest: &Option<u64>| *newest >= Some(generations::latest());
        // An EVAL leaves its script in one group only, which may be far or slow.
        while !newest.iter().all(exists)
            && let Some((group, reply)) = search.next().await
        {
            note_existing(group, &reply, names, &mut newest);
        }
        Ok(newest.iter().map(exists).collect())
    }

    /// Asks all groups, and returns at least one reply, and those of the near groups.
    async fn ask_near(
        &self,
        round: &mut Round<'_>,
    ) -> Result<Vec<(GroupId, Vec<u8>)>, CommandError> {
        let core = &self.worker.node.core;
        let mut groups = core.known_groups();
        round.ask(groups.iter().copied());
        groups.retain(|group| core.round_trip(*group).is_some_and(|time| time <= NEAR));
        self.gather(round, groups, Some(PATIENCE)).await
    }

    /// Runs `SCRIPT FLUSH`.
    async fn flush_scripts(&self, words: &[&[u8]]) -> Outcome {
        let core = &self.worker.node.core;
        while core.may_lack_groups() && Instant::now() < self.deadline {
            tokio::time::sleep(POLL).await;
        }
        // A group with a higher generation ignores the first attempt. One that ignores the second has
        // been flushed in between.
        for _ in 0..2 {
            let generation = generations::next();
            let digits = generation.to_string();
            let round = Round::new(core, words).at_level_8(&[b"_FLUSHSCRIPTS", digits.as_bytes()]);
            self.flush_groups(round).await?;
            if generations::latest() <= generation {
                break;
            }
        }
        Ok(())
    }

    /// Sends a flush to all groups, and waits for those that can be reached, or that the settings require.
    async fn flush_groups(&self, mut round: Round<'_>) -> Outcome {
        let core = self.worker.node.core.clone();
        let requires_all = (self.worker.node.settings.load()).functions_require_all_groups;
        let hear = |replies: &[(GroupId, Vec<u8>)]| {
            for (_, reply) in replies {
                generations::hear_reply(reply);
            }
        };
        let mut awaited = core.known_groups();
        round.ask(awaited.iter().copied());
        PLACED.take();
        awaited.retain(|group| !core.seems_lost(*group) && !core.is_reported_lost(*group));
        let replies = self.gather(&mut round, awaited, None).await?;
        hear(&replies);
        let flushed = BTreeSet::from_iter(replies.iter().map(|(group, _)| *group));
        if !requires_all && !flushed.contains(&ROOT_GROUP) {
            return Ok(());
        }
        // This node may not have known all groups, or had links to them.
        let confirmed = blocking::run(move || core.confirm_groups(|| false)).await;
        let mut missed = (confirmed.ok().and_then(Result::ok)).ok_or(PARTLY_FLUSHED)?;
        let core = &self.worker.node.core;
        missed.retain(|group| !flushed.contains(group));
        let mut round = round.anew();
        round.ask(missed.iter().copied());
        missed.retain(|group| requires_all || !core.is_out_of_reach(*group));
        if !missed.is_empty() {
            let replies = self.gather(&mut round, missed, None).await;
            hear(&replies.map_err(|_| PARTLY_FLUSHED)?);
        }
        Ok(())
    }

    /// Returns the first reply that is no error, and those that come until the `awaited` groups have
    /// answered. With `patience` these get only so much longer, and may fail.
    async fn gather(
        &self,
        round: &mut Round<'_>,
        mut awaited: BTreeSet<GroupId>,
        patience: Option<Duration>,
    ) -> Result<Vec<(GroupId, Vec<u8>)>, CommandError> {
        let (mut replies, mut failure) = (Vec::new(), None);
        // Each group fails by itself at the deadline, with a better reason.
        let mut until = self.deadline + PATIENCE;
        while (replies.is_empty() || !awaited.is_empty())
            && let Some((group, reply)) = round.next(until).await
        {
            let is_needed = awaited.remove(&group) && patience.is_none();
            match fan_out::error_of(&reply) {
                // A fault of the request, which all groups will find.
                Some(error)
                    if ErrorCode::of_reply(&reply) == Some(ErrorCode::Generic) || is_needed =>
                {
                    return Err(error);
                }
                Some(error) => failure = failure.or(Some(error)),
                None => {
                    until = patience.map_or(until, |it| until.min(Instant::now() + it));
                    replies.push((group, reply));
                }
            }
        }
        match replies.is_empty() || patience.is_none() && !awaited.is_empty() {
            true => Err(failure.unwrap_or(CommandError::UNCERTAIN)),
            false => Ok(replies),
        }
    }
}

/// Whether the pipeline may have an `EVALSHA` that runs in one of several groups.
#[inline]
pub(super) fn may_be_lacking(caller: &Caller, pipeline: &ProposalRequest) -> bool {
    caller.node.core.host().is_some()
        && (0..pipeline.requests.len()).any(|at| calls_by_digest(pipeline.args(at)))
        && caller.node.core.routes().is_some()
}

/// Whether these requests of the pipeline may have left a script in one group only.
pub(super) fn may_have_loaded(pipeline: &ProposalRequest, requests: Range<usize>) -> bool {
    let mut commands = requests.flat_map(|at| lookup(pipeline.args(at)));
    commands.any(|it| it.script_call() == Some(ScriptCall::Text))
}

/// Gives groups the scripts that the pipeline calls from this request on, as far as they can be found.
pub(super) async fn supply_from(caller: &Caller, pipeline: &ProposalRequest, first: usize) {
    let core = &caller.node.core;
    let routes = core
        .routes()
        .filter(|_| caller.session.login.is_authenticated);
    let Some(routes) = routes else {
        return;
    };
    let place_of = |request| {
        let args = pipeline.args(request);
        let command = lookup(args)
            .ok()
            .filter(|it| it.script_call() == Some(ScriptCall::Digest))?;
        let Route::To(Target::Group(group)) = routes.of(&command, args) else {
            return None;
        };
        let place: ScriptPlace = (group, args.arg(1).try_into().ok()?);
        let is_there = is_placed(core, &place);
        let may_run = || caller.session.login.denies(command, args).is_none();
        (!is_there && may_run()).then_some(place)
    };
    let places = (first..pipeline.requests.len())
        .filter_map(place_of)
        .collect();
    drop(routes);
    supply_all(&caller.worker, places).await;
}

/// A round that loads a script, except in groups that are beyond this generation.
fn loading<'a>(core: &'a NodeCore, generation: &'a str, text: &'a [u8]) -> Round<'a> {
    let round = Round::new(core, &[b"SCRIPT", b"LOAD", text]);
    round.at_level_8(&[b"_LOADSCRIPT", generation.as_bytes(), text])
}

/// Takes a group's reply about these `names`, and notes the `newest` generation in which each exists.
fn note_existing(group: GroupId, reply: &[u8], names: &[&[u8]], newest: &mut [Option<u64>]) {
    let Some(FoundScripts { generation, exist }) = generations::found_in(reply) else {
        return;
    };
    for ((exists, &name), newest) in exist.into_iter().zip(names).zip(newest) {
        if exists {
            *newest = Some(generation).max(*newest);
        } else if let Ok(name) = name.try_into() {
            PLACED.with_borrow_mut(|placed| placed.remove(&(group, name)));
        }
    }
}

/// Whether a group is known to have a script.
fn is_placed(core: &NodeCore, place: &ScriptPlace) -> bool {
    let replica = core.group_replicas.get(place.0);
    let replica = replica.filter(|it| it.standing().serves());
    if let Some(state) = replica.as_ref().and_then(|it| it.state_unless_held()) {
        return state.scripts.script_may_ask(&place.1).is_some();
    }
    let first = core.group().and_then(|it| it.state_unless_held());
    let flushes = first.map(|state| {
        generations::hear(state.scripts.generation());
        state.scripts.flushes()
    });
    if flushes.is_some_and(|it| FLUSHES.replace(it) != it) {
        PLACED.take();
    }
    PLACED.with_borrow(|placed| placed.contains(place))
}

/// Whether a proposal has a transaction with a script. That runs where the keys of the whole
/// transaction are, which was not known when it was queued.
#[inline]
pub(super) fn has_queued_scripts(request: &ProposalRequest) -> bool {
    request.runs_script
        && request
            .items
            .iter()
            .any(|it| matches!(it, Item::Transaction(_)))
}

/// Supplies the scripts of a proposal whose group may not be the one that its pipeline expected.
pub(super) async fn supply_proposal(worker: &Worker, request: &ProposalRequest) {
    let core = &worker.node.core;
    let Some(group) = request.target.group().filter(|_| core.routes().is_some()) else {
        return;
    };
    let names = request
        .commands()
        .flat_map(|(command, args)| command.needed_scripts(args));
    let place_of = |name: &[u8]| -> Option<ScriptPlace> { Some((group, name.try_into().ok()?)) };
    let mut places = BTreeSet::from_iter(names.filter_map(place_of));
    places.retain(|place| !is_placed(core, place));
    supply_all(worker, places).await;
}

async fn supply_all(worker: &Worker, places: BTreeSet<ScriptPlace>) {
    for some in Vec::from_iter(places).chunks(SOUGHT_MAX) {
        let supplied = all(some.iter().map(|place| supply(worker, *place))).await;
        // A pipeline of unknown names must not cost a search for each.
        if supplied.iter().all(Option::is_none) {
            break;
        }
    }
}

/// Gives the decider of a transaction the script with this name, unless it is known to have it.
pub(super) async fn supply_script(worker: &Worker, group: GroupId, name: &[u8]) {
    // If the group does not answer, the transaction fails by itself.
    confirm(&worker.node, group, Callee::Script).await.ok();
    if let Ok(name) = name.try_into()
        && !is_placed(&worker.node.core, &(group, name))
    {
        supply(worker, (group, name)).await;
    }
}

/// Makes sure that a group has a script, unless no other has it or something takes too long.
async fn supply(worker: &Worker, (group, name): ScriptPlace) -> Option<()> {
    let core = &worker.node.core;
    if core.seems_lost(group) {
        return None;
    }
    let finding = generations::finding(core, &[&name]);
    let reply = finding.reply_of(group, Instant::now() + PATIENCE).await?;
    if generation_of_script(&reply).is_none() {
        copy_script(worker, group, &name).await?;
    }
    PLACED.with_borrow_mut(|placed| {
        if placed.len() >= REMEMBERED_MAX {
            placed.clear();
        }
        placed.insert((group, name));
    });
    Some(())
}

/// Gives a group a script from the first other group that has it.
async fn copy_script(worker: &Worker, group: GroupId, name: &[u8]) -> Option<()> {
    let (core, is_other) = (&worker.node.core, |other| other != group);
    let mut search = Search::new(&worker.node, generations::finding(core, &[name]), &is_other);
    loop {
        let (source, reply) = search.next().await?;
        let Some(generation) = generation_of_script(&reply).map(|it| it.to_string()) else {
            continue;
        };
        let asking = Round::new(core, &[b"_SCRIPTTEXT", name]);
        let reply = asking.reply_of(source, Instant::now() + PATIENCE).await;
        if let Some(text) = reply.as_deref().and_then(ReplyRef::bulk) {
            let loading = loading(core, &generation, text);
            let reply = loading.reply_of(group, Instant::now() + PATIENCE).await?;
            if !generations::hear_reply(&reply) {
                return ReplyRef::bulk(&reply).map(drop);
            }
        }
    }
}

/// The generation of the one script that a group was asked about, unless it is missing or flushed.
fn generation_of_script(reply: &[u8]) -> Option<u64> {
    let FoundScripts { generation, exist } = generations::found_in(reply)?;
    (exist == [true] && generation >= generations::latest()).then_some(generation)
}
