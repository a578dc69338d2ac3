//! Requests that concern several groups: divided among them, or sent to each.
//!
//! [`split`] decides what each group gets and how the answers combine; this module asks the
//! groups, all at the same time. Keys that are not served are rerouted one by one. Listings of the
//! keys of all groups are in [`listing`](super::listing).

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Instant;

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::fan_out;
use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf};
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Target};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::commands::{CommandError, CommandRef, FanOut, Keys, Outcome};
use bailiwick_transaction::split::{self, Part, PartReply};

use super::across::runs_across;
use super::ask::Asking;
use super::join::all;
use super::{Routing, note_involved, reroute, target_of_key};
use crate::connection::caller::Caller;
use crate::connection::measure::audit;
use crate::connection::measure::hot_keys::count_keys;
use crate::connection::pushes::track::CacheChecks;
use crate::session::Weights;
use crate::worker::Worker;

const KEYLESS: CommandError = CommandError::text(
    "CROSSSLOT This command affects the keys of several groups and cannot run atomically",
);

impl Routing {
    /// Runs a request that no single group can run, and returns its reply.
    pub(crate) async fn run_fan_out(
        &self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        command: CommandRef,
        args: Args<'_>,
    ) -> Vec<u8> {
        let (started, mut involved, mut nanos) = (Instant::now(), Vec::new(), 0);
        cache.remember(caller, None, command, args);
        let outcome = if runs_across(caller, command, args) {
            let answered = Box::pin(self.ask_across(caller, cache, command, args)).await;
            let (replies, mut failures) = (answered.outcome.replies, answered.outcome.failures);
            (involved, nanos) = (answered.outcome.involved, answered.outcome.step_nanos);
            failures.pop().map_or(Ok(replies), |(_, error)| Err(error))
        } else {
            let mut weights = std::mem::take(&mut caller.session.weights);
            let outcome = ask_several(caller, cache, command, args, &mut weights).await;
            caller.session.weights = weights;
            outcome
        };
        caller.note_asked((command, args), started, &involved);
        let reply = caller.reply_of(command, outcome);
        count_keys(caller, (command, args), nanos, reply.len(), None);
        audit::end(caller, command, &reply);
        if command.is_write() {
            for target in FanOutRequest::new(caller, command).targets_of(command, args) {
                caller.session.marks.note_write(target);
            }
        }
        note_involved(caller, cache, &involved, command.is_write());
        reply
    }
}

/// Asks the groups that a request concerns, and returns the combined answer.
pub(super) async fn ask_several(
    caller: &Caller,
    cache: &mut CacheChecks,
    command: CommandRef,
    args: Args<'_>,
    weights: &mut Weights,
) -> Result<Vec<u8>, CommandError> {
    let (session, mut asking) = (&caller.session, FanOutRequest::new(caller, command));
    if session.port.is_for_clusters() {
        asking.limit_to_share(&session.client, command, args)?;
    }
    let (room, mut reply) = (Reservation::new(session.client.memory.clone()), Vec::new());
    let quota = room.quota(false);
    let mut out = Encoder::limited(&mut reply, session.protocol, &quota);
    let mut outcome = asking.run(command, args, weights, &mut out).await;
    if out.is_cut() {
        outcome = Err(CommandError::REPLY_TOO_LONG);
    }
    if asking.was_not_served.get() {
        cache.note_moved_keys(caller);
    }
    outcome.map(|()| reply)
}

pub(super) fn targets(groups: BTreeSet<GroupId>) -> BTreeSet<Target> {
    groups.into_iter().map(Target::Group).collect()
}

/// A request that is sent to several groups.
pub(crate) struct FanOutRequest {
    pub(crate) worker: Rc<Worker>,
    protocol: Protocol,
    database: usize,
    author: u64,
    users: UserNames,
    client: u64,
    /// True if it came by a port for cluster clients.
    pub(crate) is_for_clusters: bool,
    /// The groups of this node's share, if the request is limited to that.
    pub(crate) only: Option<BTreeSet<GroupId>>,
    /// The [mark](super::share) of the next cursor, for a SCAN on the cluster port.
    pub(super) cursor_mark: Option<u64>,
    pub(crate) deadline: Instant,
    /// Consequence for the client if not every group can answer.
    pub(crate) shortfall: &'static str,
    /// True if a key was not where it was looked for.
    was_not_served: Cell<bool>,
    /// The memory of the parts' replies.
    rooms: RefCell<Vec<Reservation>>,
}

impl FanOutRequest {
    pub(crate) fn new(caller: &Caller, command: CommandRef) -> Self {
        let (worker, session) = (&caller.worker, &caller.session);

        let mut request = ProposalRequest::default();
        caller.sign(&mut request);
        Self {
            database: session.database,
            is_for_clusters: session.port.is_for_clusters(),
            shortfall: match command.fan_out {
                FanOut::Flush => "not all keys were removed, but some may have been",
                FanOut::Everywhere => "not all groups have applied it, but some may have",
                _ => "the answer would not be complete",
            },
            ..Self::for_census(worker, &request)
        }
    }

    /// For the census of a transaction about all keys.
    pub(super) fn for_census(worker: &Rc<Worker>, request: &ProposalRequest) -> Self {
        Self {
            worker: worker.clone(),
            protocol: request.protocol,
            database: match request.items.first() {
                Some(Item::Command { database, .. }) => *database,
                _ => 0,
            },
            author: request.author,
            users: request.users.clone(),
            client: request.client,
            is_for_clusters: false,
            only: None,
            cursor_mark: None,
            deadline: reroute::deadline(worker),
            shortfall: "nothing was done",
            was_not_served: Cell::new(false),
            rooms: RefCell::default(),
        }
    }

    async fn run(
        &self,
        command: CommandRef,
        args: Args<'_>,
        weights: &mut Weights,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        match command.fan_out {
            FanOut::Sum | FanOut::Each => self.split(command, args, out).await,
            FanOut::Refused if command.keys == Keys::None => Err(KEYLESS),
            FanOut::Refused => Err(CommandError::CROSSSLOT),
            FanOut::Scan => self.scan(args, weights, out).await,
            FanOut::Keys => self.keys(args, weights, out).await,
            FanOut::Count => self.count(out).await,
            FanOut::Random => self.random(out).await,
            FanOut::Flush => self.flush(command, args, out).await,
            FanOut::Stage => self.stage_number(command, args, out).await,
            FanOut::Anywhere => Err(CommandError::CROSSSLOT),
            FanOut::Everywhere if self.has_earlier_builds() => {
                self.everywhere(command, args, out).await
            }
            FanOut::Everywhere => self.share(command, args, out).await,
        }
    }

    /// Returns the groups that can have keys with this head, as far as this node knows.
    pub(super) fn groups_with(&self, head: &[u8]) -> BTreeSet<GroupId> {
        let routes = self.worker.node.core.routes();
        routes.map_or_else(|| [ROOT_GROUP].into(), |routes| routes.groups_with(head))
    }

    /// Returns the groups that a command concerns, as far as this node knows.
    fn targets_of(&self, command: CommandRef, args: Args<'_>) -> BTreeSet<Target> {
        match self.worker.node.core.routes() {
            Some(routes) if command.keys != Keys::None => {
                let keys = command.keys.indexes(args);
                keys.map(|key| routes.target_of(args.arg(key))).collect()
            }
            _ => targets(self.groups_with(b"")),
        }
    }

    /// Builds a proposal of one command for a group.
    pub(crate) fn proposal(
        &self,
        target: impl Into<Target>,
        command: CommandRef,
        words: &RequestBuf,
        protocol: Protocol,
    ) -> Asking {
        let ticket = self.worker.ticket();
        let mut proposal = ticket.proposal();
        proposal.request.target = target.into();
        proposal.request.protocol = protocol;
        proposal.request.author = self.author;
        proposal.request.users.clone_from(&self.users);
        proposal.request.client = self.client;
        proposal.request.set_request(words.get(0));
        let item = Item::command(0, self.database, command);
        proposal.request.items.push(item);
        proposal.request.note_scripts();
        (ticket, proposal)
    }
}

/// Commands that each group runs as a whole, while nodes that fetch no scripts are around, or may
/// come back.
impl FanOutRequest {
    fn has_earlier_builds(&self) -> bool {
        let core = &self.worker.node.core;
        core.host().is_none() || !core.has(Feature::ROOT_SCRIPTS)
    }

    async fn everywhere(
        &self,
        command: CommandRef,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let words = RequestBuf::of(args.iter());
        let known = self.groups_with(b"");
        // The groups name any others, at the same time.
        let (replies, named) = tokio::join!(self.each_of(&known, command, &words), self.owners());
        let mut replies = replies?;
        let others = named?.difference(&known).copied().collect();
        replies.append(&mut self.each_of(&others, command, &words).await?);
        let reply = fan_out::common(&replies).ok_or(fan_out::UNEXPECTED_REPLY)?;
        out.raw(&reply);
        Ok(())
    }

    /// Sends the same request to each of these groups, and returns their replies.
    async fn each_of(
        &self,
        groups: &BTreeSet<GroupId>,
        command: CommandRef,
        words: &RequestBuf,
    ) -> Result<Vec<Vec<u8>>, CommandError> {
        let asked = groups.iter().map(|&group| async move {
            let (ticket, proposal) = self.proposal(group, command, words, self.protocol);
            let mut proposal = ticket.submit(proposal).await;
            let reply = std::mem::take(&mut proposal.outcome.replies);
            match fan_out::error_of(&reply) {
                Some(error) => Err(self.explain(&error, group, b"")),
                None => Ok(reply),
            }
        });
        all(asked).await.into_iter().collect()
    }
}

/// Commands that are divided among groups.
impl FanOutRequest {
    async fn split(&self, command: CommandRef, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
        let target_of = |at| target_of_key(&self.worker.node, args.arg(at));
        let parts = split::divide(command.keys.indexes(args), target_of);
        let asked = parts
            .into_iter()
            .map(|part| self.ask_part(command, args, part));
        let pieces: Vec<PartReply> = all(asked).await.into_iter().flatten().collect();
        split::merge(
            command.fan_out,
            command.keys.indexes(args).count(),
            &pieces,
            out,
        )
    }

    /// Executes a part of a request. If it is not served, it is divided further, key by key, since
    /// each key may belong to another group by now.
    async fn ask_part(&self, command: CommandRef, args: Args<'_>, part: Part) -> Vec<PartReply> {
        let (ticket, proposal) = self.part(command, args, &part);
        let mut proposal = ticket.submit(proposal).await;
        let Some(unserved) = proposal.outcome.unserved.pop() else {
            return vec![self.keep(part, *proposal)];
        };
        self.was_not_served.set(true);
        let deadline = reroute::deadline(&self.worker);
        let keys = part.keys.iter().map(|key| {
            let part = Part {
                target: part.target,
                keys: vec![*key],
            };
            self.ask_unserved((command, args), part, unserved.not_served.clone(), deadline)
        });
        all(keys).await
    }

    /// Executes the command for a key that is not where it was looked for.
    async fn ask_unserved(
        &self,
        (command, args): (CommandRef, Args<'_>),
        part: Part,
        not_served: NotServed,
        deadline: Instant,
    ) -> PartReply {
        let internal_request = self.part(command, args, &part);
        let proposal = reroute::reroute(&self.worker, internal_request, not_served, deadline).await;
        self.keep(part, *proposal)
    }

    /// Takes the reply to a part, whose memory stays counted until the whole is answered.
    fn keep(&self, part: Part, proposal: Proposal) -> PartReply {
        self.rooms.borrow_mut().push(proposal.outcome.room);
        PartReply {
            keys: part.keys,
            reply: proposal.outcome.replies,
        }
    }

    fn part(&self, command: CommandRef, args: Args<'_>, part: &Part) -> Asking {
        let words = RequestBuf::of(split::words_for(&command, args, part.keys.iter().copied()));
        self.proposal(part.target, command, &words, self.protocol)
    }
}
