//! `SCRIPT` and `FUNCTION` in a cluster of several groups.
//!
//! **Invariant: a script that was loaded can be called on every key through any node, and loading
//! waits for no group that is far or lost.** A script is named by its content, so groups need not
//! agree on anything. `SCRIPT LOAD` goes to all of them, and is answered when the near ones have
//! it. Before a batch with `EVALSHA` runs, a group that lacks the script gets it from any other.
//! That covers groups that were slow, away, or not yet created.
//!
//! Libraries have names and can be replaced, so their changes need an order
//! ([`libraries`](bailiwick_cluster::routing::libraries)).

mod comparison;
mod functions;
mod libraries;
mod limited;
mod questions;
mod repeats;
mod transaction;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::{Route, fan_out, internal_request};
use bailiwick_frame::{Args, Encoder, ErrorCode, ReplyRef};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Mailbox, Proposal, ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Outcome, lookup};

pub(super) use comparison::confirm_libraries;
pub(super) use functions::{ConfirmedGroups, confirm_rerouted};
pub(super) use questions::listeners_of;

use super::Connection;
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

impl FanOutRequest {
    /// Runs a subcommand of `SCRIPT` or `FUNCTION` that concerns all groups.
    pub(super) async fn share(
        &self,
        command: CommandRef,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let core = &self.worker.node.core;
        if command.parent == "function" {
            out.raw(&self.change_libraries(args).await?);
            return Ok(());
        }
        let words = Vec::from_iter(args.iter());
        if command.name == "flush" {
            return self.flush_scripts(&words).await.map(|()| out.ok());
        }
        // A group that is missed gets the script before its first call.
        while core.may_lack_groups() && core.awaits_records(b"") && Instant::now() < self.deadline {
            tokio::time::sleep(POLL).await;
        }
        let groups = core.known_groups();
        let mut round = Round::begin(core, &groups, &words);
        let is_near = |group: &GroupId| core.round_trip(*group).is_some_and(|time| time <= NEAR);
        let near = groups.into_iter().filter(is_near).collect();
        let began = Instant::now();
        let replies = self.gather(&mut round, near, Some(PATIENCE)).await?;
        if command.name != "exists" {
            out.raw(&replies[0].1);
            return Ok(());
        }
        let names = args.from(2);
        let mut found = vec![false; names.len()];
        for (group, reply) in &replies {
            note_existing(*group, reply, names, &mut found);
        }
        // An EVAL leaves its script in one group only, which may be far or slow.
        while found.contains(&false)
            && round.pending.iter().any(|it| !core.is_out_of_reach(*it))
            && let Some((group, reply)) = round.next(began + PATIENCE).await
        {
            note_existing(group, &reply, names, &mut found);
        }
        out.array(found.len());
        found.into_iter().for_each(|it| out.integer(it.into()));
        Ok(())
    }

    /// Runs `SCRIPT FLUSH` in all groups that can be reached, or that the settings require.
    async fn flush_scripts(&self, words: &[&[u8]]) -> Outcome {
        let core = self.worker.node.core.clone();
        let requires_all = (self.worker.node.settings.load()).functions_require_all_groups;
        await_groups(&core, self.deadline).await;
        let mut flushed = core.known_groups();
        let mut round = Round::begin(&core, &flushed, words);
        PLACED.take();
        flushed.retain(|group| !core.seems_lost(*group) && !core.is_reported_lost(*group));
        let replies = self.gather(&mut round, flushed.clone(), None).await?;
        if !requires_all && replies.iter().all(|(group, _)| *group != ROOT_GROUP) {
            return Ok(());
        }
        // This node may not have known all groups, or had links to them.
        let confirmed = tokio::task::spawn_blocking(move || core.confirm_groups(|| false)).await;
        let mut missed = (confirmed.ok().and_then(Result::ok)).ok_or(PARTLY_FLUSHED)?;
        let core = &self.worker.node.core;
        missed.retain(|group| !flushed.contains(group));
        let mut round = Round::begin(core, &missed, words);
        missed.retain(|group| requires_all || !core.is_out_of_reach(*group));
        if !missed.is_empty() {
            let replies = self.gather(&mut round, missed, None).await;
            replies.map_err(|_| PARTLY_FLUSHED)?;
        }
        Ok(())
    }

    /// Returns the first reply that is no error, and those that come until the `awaited` groups have
    /// answered. With `patience` these get only so much longer, and may fail.
    async fn gather(
        &self,
        round: &mut Round,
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

impl Connection {
    /// Whether the batch may have an `EVALSHA` that runs in one of several groups.
    #[inline]
    pub(super) fn may_lack_scripts(&mut self) -> bool {
        if self.guard.worker.node.core.host().is_none() {
            return false;
        }
        let proposal = &*self.proposal();
        (0..proposal.request.requests.len()).any(|request| {
            let name = proposal.request.args(request).get(0);
            matches!(name, Some([b'e' | b'E', b'v' | b'V', _, _, _, ..]))
        }) && self.guard.worker.node.core.routes().is_some()
    }

    /// Whether these requests of the batch may have left a script in one group only.
    pub(super) fn may_change_scripts(&mut self, requests: Range<usize>) -> bool {
        let batch = &self.proposal().request;
        let mut names = requests.filter_map(|request| batch.args(request).get(0));
        names.any(|it| it.eq_ignore_ascii_case(b"eval"))
    }

    /// Gives groups the scripts that the batch calls from this request on, as far as they can be found.
    pub(super) async fn supply_scripts_from(&self, first: usize) {
        supply_all(&self.guard.worker, self.doubtful_scripts(first)).await;
    }

    fn doubtful_scripts(&self, first: usize) -> BTreeSet<ScriptPlace> {
        let core = &self.guard.worker.node.core;
        let routes = core.routes().filter(|_| self.session.is_authenticated);
        let (Some(routes), Some(proposal)) = (routes, &self.proposal) else {
            return BTreeSet::new();
        };
        let place_of = |request| {
            let args = proposal.request.args(request);
            let command = lookup(args)
                .ok()
                .filter(|it| it.name.starts_with("evalsha"))?;
            let Route::To(Target::Group(group)) = routes.of(&command, args) else {
                return None;
            };
            let place: ScriptPlace = (group, args.arg(1).try_into().ok()?);
            let is_there = is_placed(core, &place);
            let may_run = || self.session.user.denies(command, args).is_none();
            (!is_there && may_run()).then_some(place)
        };
        (first..proposal.request.requests.len())
            .filter_map(place_of)
            .collect()
    }
}

/// Waits until a node that has just started knows all groups.
async fn await_groups(core: &NodeCore, until: Instant) {
    while core.may_lack_groups() && Instant::now() < until {
        tokio::time::sleep(POLL).await;
    }
}

/// Marks the `names` that a group has as `found`, according to its reply to `SCRIPT EXISTS`.
fn note_existing(group: GroupId, reply: &[u8], names: Args<'_>, found: &mut [bool]) {
    let answers = ReplyRef::elements(reply).unwrap_or_default();
    for ((answer, name), is_found) in answers.into_iter().zip(names.iter()).zip(found) {
        if ReplyRef::integer(answer) == Some(1) {
            *is_found = true;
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
    let flushes = first.map(|state| state.scripts.flushes());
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

/// Supplies the scripts of a proposal whose group may not be the one that its batch expected.
pub(super) async fn supply_proposal(worker: &Worker, request: &ProposalRequest) {
    let core = &worker.node.core;
    let Some(group) = request.target.group().filter(|_| core.routes().is_some()) else {
        return;
    };
    let mut names = Vec::new();
    for item in &request.items {
        match item {
            Item::Command {
                request: at,
                command,
                ..
            } => names.extend(command.script_name(request.args(*at))),
            Item::Transaction(transaction) => {
                let steps = transaction.commands();
                names.extend(steps.flat_map(|(command, _, args)| command.needed_scripts(args)));
            }
            Item::Expire(_) => {}
        }
    }
    let place_of = |name: &[u8]| -> Option<ScriptPlace> { Some((group, name.try_into().ok()?)) };
    let mut places = BTreeSet::from_iter(names.into_iter().filter_map(place_of));
    places.retain(|place| !is_placed(core, place));
    supply_all(worker, places).await;
}

async fn supply_all(worker: &Worker, places: BTreeSet<ScriptPlace>) {
    for some in Vec::from_iter(places).chunks(SOUGHT_MAX) {
        let supplied = all(some.iter().map(|place| supply(worker, *place))).await;
        // A batch of unknown names must not cost a search for each.
        if supplied.iter().all(Option::is_none) {
            break;
        }
    }
}

/// Gives a group the script with this name, unless it is known to have it.
pub(super) async fn supply_script(worker: &Worker, group: GroupId, name: &[u8]) {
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
    let ask = async |words: &[&[u8]]| {
        let mut round = Round::begin(core, &BTreeSet::from([group]), words);
        Some(round.next(Instant::now() + PATIENCE).await?.1)
    };
    if ask(&[b"SCRIPT", b"EXISTS", &name]).await? != b"*1\r\n:1\r\n" {
        await_groups(core, Instant::now() + PATIENCE).await;
        let mut others = core.known_groups();
        others.retain(|other| *other != group && !core.seems_lost(*other));
        let mut round = Round::begin(core, &others, &[b"_SCRIPTTEXT", &name]);
        let until = Instant::now() + PATIENCE;
        let text = loop {
            if let Some(text) = ReplyRef::bulk(&round.next(until).await?.1) {
                break text.to_vec();
            }
        };
        ReplyRef::bulk(&ask(&[b"SCRIPT", b"LOAD", &text]).await?)?;
    }
    PLACED.with_borrow_mut(|placed| {
        if placed.len() >= REMEMBERED_MAX {
            placed.clear();
        }
        placed.insert((group, name));
    });
    Some(())
}

/// One request to several groups. Those that have not answered when it is dropped still execute it.
struct Round {
    mailbox: Arc<Mailbox>,
    answered: Vec<Box<Proposal>>,
    /// The groups whose replies have not been taken yet.
    pending: BTreeSet<GroupId>,
}

impl Round {
    fn begin(core: &NodeCore, groups: &BTreeSet<GroupId>, words: &[&[u8]]) -> Self {
        let mailbox = Arc::<Mailbox>::default();
        let propose =
            |group: &GroupId| internal_request::proposal(*group, words, mailbox.clone(), 0);
        let mut proposals: Vec<_> = groups.iter().flat_map(propose).collect();
        proposals
            .iter_mut()
            .for_each(|it| it.request.note_scripts());
        let pending = proposals.iter().map(|it| it.request.group()).collect();
        core.submit(&mut proposals);
        Self {
            mailbox,
            answered: Vec::new(),
            pending,
        }
    }

    /// The next group that answers, with its reply; `None` if none is left, or no time.
    async fn next(&mut self, until: Instant) -> Option<(GroupId, Vec<u8>)> {
        self.pending.first()?;
        if self.answered.is_empty() {
            let filled = poll_fn(|context| self.mailbox.poll_take(context, &mut self.answered));
            tokio::time::timeout_at(until.into(), filled).await.ok()?;
        }
        let mut proposal = self.answered.pop()?;
        let group = proposal.request.group();
        self.pending.remove(&group);
        Some((group, std::mem::take(&mut proposal.outcome.replies)))
    }
}
