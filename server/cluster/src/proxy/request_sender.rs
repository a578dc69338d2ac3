//! The asking side of proxying, without I/O: requests of this node's clients that other groups
//! execute.
//!
//! Requests that wait for a group are packed into *request batches*: reads apart from writes, all
//! clients together. A request batch is sent to one member of the group, the leader if it is known.
//! It is sent again, to another member, when the link breaks, when the member says that it does not
//! serve the group, or when there is no answer for long. A request batch of writes is a proposal of
//! the group's log with an origin and a sequence, so it is executed once however often it was sent,
//! and any member that is asked again returns the answer of that one execution. Request batches of
//! reads can simply be repeated. If a batch reads many large values, the answer may be partial: the
//! remaining requests wait again, before all others, with their old deadline.
//!
//! **Failures.** If no member of the group can be reached in time, or none answers, the clients get
//! an error with group and prefix: `CLUSTERDOWN` if nothing can have been executed, and `UNCERTAIN`
//! otherwise. After a whole timeout without the group, they get the first at once (`outages`).
//!
//! Invariants: a request batch is in `pending` from when it is packed until its clients are
//! answered. No two request batches of a node to the same group have the same number, even in
//! different incarnations of the node; reads and writes are numbered separately. An answer may come
//! late, when the clients were already answered through another member, or when the node has been
//! restarted: it must never be taken for the answer to another request batch.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bailiwick_authority::authority::NotServed;
use bailiwick_directory::directory::ROOT_EPOCH;
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::batch_clients::{BatchClients, BatchName};
use bailiwick_group::group::proxy_message::{ProxyMessage, RequestBatch};
use bailiwick_group::proposal::{Item, Proposal, UNKNOWN_POSITION};
use bailiwick_group::proposal::{pack_writes, withdraw_abandoned};
use bailiwick_group::trace::TraceNotice;
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::Origin;
use bytes::Bytes;

use super::group_queue::{BatchQueue, GroupQueue, LastSend, LeaderHint, PendingBatch};
use super::outages::{Outages, is_of_client};
use super::outcome;
use super::request_batch::{is_new_to_some, pack_reads, shares};

/// Requests beyond this many bytes go into the next request batch.
const REQUEST_BATCH_TARGET_BYTES: usize = 1 << 20;
/// Maximum number of request batches of a kind that are on their way to a group at once.
const MAX_PENDING: usize = 16;
/// Number of bits by which the incarnation is shifted to give the first number of an incarnation's
/// request batches.
const INCARNATION_SHIFT: u32 = 20;
/// Delay before another member is asked after a request batch was not taken, in nanoseconds.
const RETRY_NS: u64 = 10_000_000;

/// Round trips that an answer may take: to a member, to its leader, and to a majority.
const ANSWER_ROUND_TRIPS: u64 = 3;
/// Time that each byte of a request batch may take between the members, whose links this node does
/// not see: two copies on a line of 8 Mbit/s.
const REPLICATION_NS_PER_BYTE: u64 = 2000;

/// The members of groups, according to the directory, and their leaders, according to the nodes
/// themselves.
pub trait Groups {
    /// The members, the nearest first; empty if the group is not known.
    fn members(&self, group: GroupId) -> Vec<NodeId>;
    /// The node that claims to lead the group, and when that was heard, on the clock of `now`.
    fn leader(&self, group: GroupId) -> Option<(NodeId, u64)>;
    /// The group's name for people, with the prefix that owns this key.
    fn describe(&self, group: GroupId, key: Option<&[u8]>) -> String;
    /// Whether the group is known to have been dropped.
    fn is_dropped(&self, _group: GroupId) -> bool {
        false
    }
    /// The highest level that all members have, and will keep.
    fn level(&self) -> Level {
        Level::CURRENT
    }
    /// The round trip to a node in nanoseconds; 0 if it is unknown.
    fn round_trip_ns(&self, _node: NodeId) -> u64 {
        0
    }
    /// The time that messages to and from a node may queue on a congested link, in nanoseconds.
    fn allowance_ns(&self, _node: NodeId) -> u64 {
        0
    }
}

/// Timeouts in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Maximum time that a client waits.
    pub request_ns: u64,
    /// Time without an answer after which a request batch is sent again.
    pub resend_ns: u64,
}

/// All requests that other groups are executing.
pub struct RequestSender {
    origin: Origin,
    timeouts: Timeouts,
    /// The number of the last request batch of reads, for any group.
    last_read: u64,
    group_queues: BTreeMap<GroupId, GroupQueue>,
    /// For each group, the last entry that any answer has shown.
    pub(super) positions: BTreeMap<GroupId, u64>,
    /// For each group, the number of request batches of writes that another than its leader has answered.
    pub(super) follower_answers: BTreeMap<GroupId, u64>,
    up: BTreeSet<NodeId>,
    outages: Outages,
    messages: Vec<(NodeId, ProxyMessage)>,
    notices: Vec<(NodeId, TraceNotice)>,
    answered: Vec<Box<Proposal>>,
    /// The place where the clients of request batches are noted.
    pub(super) clients: Option<Arc<BatchClients>>,
}

impl RequestSender {
    /// Creates an idle sender. The origin must differ in each incarnation of the node.
    #[must_use]
    pub fn new(origin: Origin, timeouts: Timeouts) -> Self {
        Self {
            origin,
            timeouts,
            last_read: origin.incarnation << INCARNATION_SHIFT,
            group_queues: BTreeMap::new(),
            positions: BTreeMap::new(),
            follower_answers: BTreeMap::new(),
            up: BTreeSet::new(),
            outages: Outages::default(),
            messages: Vec::new(),
            notices: Vec::new(),
            answered: Vec::new(),
            clients: None,
        }
    }

    /// Takes proposals; they come back from [`RequestSender::take_answered`].
    pub fn submit(&mut self, proposals: impl IntoIterator<Item = Box<Proposal>>, now: u64) {
        let deadline = now + self.timeouts.request_ns;
        for proposal in proposals {
            let group_queue = self
                .group_queues
                .entry(proposal.request.group())
                .or_default();
            // A transaction is indivisible, and only the log keeps it together.
            let is_single = |item: &Item| matches!(item, Item::Command { .. });
            let reads =
                proposal.request.is_read_only() && proposal.request.items.iter().all(is_single);
            let kind = if reads {
                &mut group_queue.reads
            } else {
                &mut group_queue.writes
            };
            kind.waiting.push_back((deadline, proposal));
        }
    }

    /// A link is up.
    pub fn link_up(&mut self, node: NodeId) {
        self.up.insert(node);
        self.outages.link_up(node);
    }

    /// Sets for how long a link is kept after it was last needed; `None` if all links stand.
    pub fn set_link_idle(&mut self, idle_ns: Option<u64>) {
        self.outages.link_idle_ns = idle_ns;
    }

    /// A link is down: what was sent over it may be lost.
    pub fn link_down(&mut self, node: NodeId) {
        self.up.remove(&node);
        self.outages.link_down(node);
        for group_queue in self.group_queues.values_mut() {
            if group_queue.heard.leader == Some(node) {
                group_queue.heard = LeaderHint::default();
            }
            for pending in group_queue
                .kinds()
                .into_iter()
                .flat_map(|kind| kind.pending.values_mut())
            {
                pending.note_link_down(node);
            }
        }
    }

    /// Handles an answer. An answer to no pending request batch is dropped: that batch was answered
    /// before.
    pub fn receive(&mut self, from: NodeId, message: ProxyMessage, now: u64) {
        match message {
            ProxyMessage::Done {
                request_batch,
                leader,
                applied,
                body,
            } => {
                self.note_leader(from, request_batch.group, leader, now);
                if !request_batch.reads && leader != Some(from) {
                    *(self.follower_answers.entry(request_batch.group)).or_default() += 1;
                }
                self.done(from, request_batch, (applied, &body));
            }
            ProxyMessage::Elsewhere {
                request_batch,
                leader,
            } => self.elsewhere(from, request_batch, leader, now),
            ProxyMessage::Refused {
                request_batch,
                reason,
            } => {
                // A busy member may have taken an earlier copy, and refuses each further one.
                if ErrorCode::of(&reason) == ErrorCode::Busy
                    && self.is_to_be_answered_still(request_batch)
                {
                    return;
                }
                let Some(pending) = self.take(request_batch) else {
                    return;
                };
                // A batch that was sent several times may have been taken once and refused another
                // time.
                let error = if request_batch.reads || pending.unanswered() <= 1 {
                    CommandError::composed(reason)
                } else {
                    CommandError::UNCERTAIN
                };
                self.fail(pending.proposals, &error);
            }
            ProxyMessage::Read { .. }
            | ProxyMessage::Write { .. }
            | ProxyMessage::Woken { .. }
            | ProxyMessage::RollCall(_)
            | ProxyMessage::Absent(_) => {}
        }
    }

    /// Packs, sends, resends, and gives up on requests.
    pub fn advance(&mut self, groups: &(impl Groups + ?Sized), now: u64) {
        self.outages.note_time(now);
        let mut group_queues = std::mem::take(&mut self.group_queues);
        group_queues.retain(|&group, group_queue| {
            if !group_queue.is_idle() {
                self.give_up(group, group_queue, groups, now);
                self.pack(group, group_queue, || groups.level());
                self.send(group, group_queue, groups, now);
            }
            // Sequences count up for as long as the node lives, so a group queue that sent writes
            // is kept.
            !group_queue.is_idle() || group_queue.writes.last > 0
        });
        self.group_queues = group_queues;
    }

    /// Takes back the requests that no member was ever sent, of the groups that this node serves by
    /// now. It may be their only member, and has no link to itself.
    pub fn take_back(&mut self, is_served_here: impl Fn(GroupId) -> bool) -> Vec<Box<Proposal>> {
        let mut proposals = Vec::new();
        for (group, group_queue) in &mut self.group_queues {
            if group_queue.is_idle() || !is_served_here(*group) {
                continue;
            }
            for kind in group_queue.kinds() {
                let unsent = kind.pending.iter().filter(|(_, it)| it.times == 0);
                for id in Vec::from_iter(unsent.map(|(id, _)| *id)) {
                    proposals.extend(
                        kind.pending
                            .remove(&id)
                            .into_iter()
                            .flat_map(|it| it.proposals),
                    );
                }
            }
        }
        proposals
    }

    /// Drops the requests of disconnected clients that are not in a request batch yet, and their
    /// pops that are.
    pub(super) fn drop_abandoned(&mut self, now: u64) {
        let newest_deadline = now + self.timeouts.request_ns;
        for kind in self.group_queues.values_mut().flat_map(GroupQueue::kinds) {
            withdraw_abandoned(&mut kind.waiting, newest_deadline, &mut self.answered);
            kind.pending
                .values_mut()
                .for_each(|it| it.note_withdrawals(now));
        }
    }

    /// Takes the messages to be sent.
    pub fn take_messages(&mut self) -> Vec<(NodeId, ProxyMessage)> {
        std::mem::take(&mut self.messages)
    }

    /// Takes the notices about traced requests, to be sent before the messages.
    pub fn take_notices(&mut self) -> Vec<(NodeId, TraceNotice)> {
        std::mem::take(&mut self.notices)
    }

    /// Takes the answered proposals, to be delivered.
    pub fn take_answered(&mut self) -> &mut Vec<Box<Proposal>> {
        &mut self.answered
    }

    /// Whether nothing is under way.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.group_queues.values().all(GroupQueue::is_idle)
    }

    /// The latest known leader of a group: from the answers of its members, or from a linked node
    /// that claims to lead.
    #[must_use]
    pub fn leader(&self, group: GroupId, groups: &(impl Groups + ?Sized)) -> Option<NodeId> {
        let heard = self
            .group_queues
            .get(&group)
            .map(|group_queue| group_queue.heard);
        self.latest(heard.unwrap_or_default(), group, groups)
    }
}

impl RequestSender {
    /// Notes that one copy of a request batch was not taken; true if other copies may still have
    /// been.
    fn is_to_be_answered_still(&mut self, request_batch: RequestBatch) -> bool {
        let group_queue = self.group_queues.get_mut(&request_batch.group);
        let pending = group_queue.and_then(|group_queue| {
            group_queue
                .kind(request_batch.reads)
                .pending
                .get_mut(&request_batch.id)
        });
        pending.is_some_and(|pending| {
            pending.bounced = (pending.bounced + 1).min(pending.times);
            !request_batch.reads && pending.was_taken()
        })
    }

    fn take(&mut self, request_batch: RequestBatch) -> Option<PendingBatch> {
        let group_queue = self.group_queues.get_mut(&request_batch.group)?;
        group_queue
            .kind(request_batch.reads)
            .pending
            .remove(&request_batch.id)
    }

    /// Notes the leader after a node has executed something for the group.
    fn note_leader(&mut self, from: NodeId, group: GroupId, leader: Option<NodeId>, now: u64) {
        if let Some(group_queue) = self.group_queues.get_mut(&group) {
            let leader = leader.or(group_queue.heard.leader).or(Some(from));
            group_queue.heard = LeaderHint { leader, at: now };
        }
    }

    /// The later of two reports: the members' word, and the leader's own claim.
    fn latest(
        &self,
        heard: LeaderHint,
        group: GroupId,
        groups: &(impl Groups + ?Sized),
    ) -> Option<NodeId> {
        let claim = groups.leader(group);
        let claim = claim.filter(|(node, at)| *at > heard.at && self.up.contains(node));
        claim.map_or(heard.leader, |(node, _)| Some(node))
    }

    fn done(
        &mut self,
        from: NodeId,
        request_batch: RequestBatch,
        (applied, body): (Option<u64>, &Bytes),
    ) {
        let Some(mut pending) = self.take(request_batch) else {
            return;
        };
        let position = applied.unwrap_or(UNKNOWN_POSITION);
        let highest = self.positions.entry(request_batch.group).or_default();
        // Only members of an earlier build leave it unknown, and then the group has no readers.
        *highest = applied.unwrap_or(0).max(*highest);
        for proposal in &mut pending.proposals {
            proposal.outcome.position = proposal.outcome.position.max(Some(position));
        }
        if let Err(error) = outcome::distribute(body, &mut pending.proposals, request_batch.reads) {
            tracing::error!(peer = from.0, %error, "malformed reply from another node");
            self.fail(pending.proposals, &CommandError::UNCERTAIN);
            return;
        }
        let proposals = pending.proposals.into_iter();
        let (mut answered, rest): (Vec<_>, Vec<_>) =
            proposals.partition(|proposal| proposal.is_answered());
        self.answered.append(&mut answered);
        if let Some(group_queue) = self.group_queues.get_mut(&request_batch.group) {
            let waiting = &mut group_queue.kind(request_batch.reads).waiting;
            for proposal in rest.into_iter().rev() {
                waiting.push_front((pending.deadline, proposal));
            }
        }
    }

    fn elsewhere(
        &mut self,
        from: NodeId,
        request_batch: RequestBatch,
        leader: Option<NodeId>,
        now: u64,
    ) {
        let Some(group_queue) = self.group_queues.get_mut(&request_batch.group) else {
            return;
        };
        // A node that claims to lead but does not take the request is not to be asked again at
        // once.
        let leader = leader.filter(|leader| *leader != from);
        group_queue.heard = LeaderHint { leader, at: now };
        group_queue.turn += 1;
        let is_known = leader.is_some();
        if let Some(pending) = group_queue
            .kind(request_batch.reads)
            .pending
            .get_mut(&request_batch.id)
            && pending.sent.as_ref().is_some_and(|sent| sent.to == from)
        {
            pending.sent = None;
            pending.bounced += 1;
            pending.not_before = if is_known && pending.times < 3 {
                now
            } else {
                now + RETRY_NS
            };
        }
    }

    /// The members of a group to which there is a link, the nearest first.
    fn reachable(&self, group: GroupId, groups: &(impl Groups + ?Sized)) -> Vec<NodeId> {
        let mut members = groups.members(group);
        members.retain(|node| self.up.contains(node));
        members
    }

    /// Packs the waiting requests into request batches.
    fn pack(&mut self, group: GroupId, group_queue: &mut GroupQueue, level: impl Fn() -> Level) {
        for reads in [true, false] {
            let kind = group_queue.kind(reads);
            while !kind.waiting.is_empty() && kind.pending.len() < MAX_PENDING {
                let (mut bytes, mut proposals, mut deadline) = (0, Vec::new(), u64::MAX);
                while bytes < REQUEST_BATCH_TARGET_BYTES
                    && let Some((until, proposal)) = kind.waiting.pop_front()
                {
                    bytes += proposal.request.bytes();
                    deadline = deadline.min(until);
                    // A member refuses a whole request batch for one command that it does not know.
                    let next = kind.waiting.front().map(|(_, next)| next);
                    let is_last =
                        is_new_to_some(&proposal) || next.is_some_and(|it| is_new_to_some(it));
                    proposals.push(proposal);
                    if is_last {
                        break;
                    }
                }
                kind.last = if reads {
                    self.last_read += 1;
                    self.last_read
                } else {
                    // Without gaps within a group, because the group remembers every number above
                    // the floor.
                    kind.last.max(self.origin.incarnation << INCARNATION_SHIFT) + 1
                };
                let floor = kind.pending.keys().next().copied().unwrap_or(kind.last) - 1;
                let body = if reads {
                    pack_reads(&proposals, &level)
                } else {
                    pack_writes(&proposals, self.origin, kind.last, floor, &level)
                };
                let incarnation = if reads { 0 } else { self.origin.incarnation };
                let name = BatchName {
                    group,
                    reads,
                    origin: (self.origin.node, incarnation),
                    sequence: kind.last,
                };
                let noted = (self.clients.as_ref()).map(|it| it.note(name, shares(&proposals)));
                let pending = PendingBatch::new(proposals, body, deadline, noted);
                kind.pending.insert(kind.last, pending);
            }
        }
    }

    fn send(
        &mut self,
        group: GroupId,
        group_queue: &mut GroupQueue,
        groups: &(impl Groups + ?Sized),
        now: u64,
    ) {
        let resend_ns = self.timeouts.resend_ns;
        let (heard, leader) = (group_queue.heard, OnceCell::new());
        let linked_leader = |sender: &Self| {
            *leader.get_or_init(|| {
                sender
                    .latest(heard, group, groups)
                    .filter(|it| sender.up.contains(it))
            })
        };
        let is_due = |sender: &Self, pending: &PendingBatch| match &pending.sent {
            None => now >= pending.not_before,
            Some(sent) if now < sent.at + resend_ns => false,
            Some(sent) if now < sent.at + resend_ns + groups.allowance_ns(sent.to) => false,
            // Backing off spares a slow leader. What went to its predecessor, directly or through a
            // follower, is lost.
            Some(sent) => {
                let travel_ns = ANSWER_ROUND_TRIPS * groups.round_trip_ns(sent.to)
                    + groups.allowance_ns(sent.to);
                let replication_ns = (pending.body.len() as u64 * REPLICATION_NS_PER_BYTE)
                    .min(sender.timeouts.request_ns / 2);
                now >= pending.resend_at(sent.at, resend_ns) + travel_ns + replication_ns
                    || linked_leader(sender) != sent.leader
            }
        };
        let has_due = |kind: &BatchQueue| kind.pending.values().any(|it| is_due(self, it));
        if !has_due(&group_queue.reads) && !has_due(&group_queue.writes) {
            return;
        }
        let leader = linked_leader(self);
        let mut reachable = self.reachable(group, groups);
        if reachable.is_empty() {
            // The directory learns of a new member a moment after the group has taken it in.
            let claim = groups.leader(group).map(|(node, _)| node);
            reachable.extend(leader.or(claim.filter(|node| self.up.contains(node))));
        }
        if reachable.is_empty() {
            // A link may come up in time.
            return;
        }
        let turn = group_queue.turn;
        let floor = group_queue
            .writes
            .pending
            .keys()
            .next()
            .map_or(0, |it| it - 1);
        for reads in [true, false] {
            for (&id, pending) in &mut group_queue.kind(reads).pending {
                if !is_due(self, pending) {
                    continue;
                }
                // The second time without an answer, the leader itself may be slow or gone.
                let turn = turn + pending.times as usize / 2;
                let is_new = pending.sent.as_ref().is_some_and(|it| it.leader != leader);
                let to = match leader {
                    Some(leader) if is_new || pending.times % 3 < 2 => leader,
                    _ => reachable[turn % reachable.len()],
                };
                if !reads && pending.proposals.iter().any(|it| it.request.is_withdrawn()) {
                    pending.body = pack_writes(&pending.proposals, self.origin, id, floor, || {
                        groups.level()
                    });
                }
                let body = pending.body.clone();
                let message = if reads {
                    ProxyMessage::Read { group, id, body }
                } else {
                    ProxyMessage::Write { group, body }
                };
                self.messages.push((to, message));
                self.announce_traces(to, RequestBatch { group, reads, id }, pending);
                pending.sent = Some(LastSend {
                    to,
                    at: now,
                    leader,
                });
                pending.times += 1;
            }
        }
    }

    fn announce_traces(&mut self, to: NodeId, batch: RequestBatch, pending: &PendingBatch) {
        for parent in pending.proposals.iter().filter_map(|it| it.request.trace) {
            let notice = TraceNotice {
                group: batch.group,
                reads: batch.reads,
                origin: self.origin,
                sequence: batch.id,
                parent,
            };
            self.notices.push((to, notice));
        }
    }

    /// If a group is lost, the number of times that a request is turned away before it fails. The
    /// members that are still linked get their chance: they may reach the others.
    fn refusals_of_lost(
        &mut self,
        group: GroupId,
        heard: LeaderHint,
        groups: &(impl Groups + ?Sized),
        now: u64,
    ) -> Option<u32> {
        let leader = self.latest(heard, group, groups);
        if leader.is_some_and(|leader| self.up.contains(&leader)) {
            return None;
        }
        let members = groups.members(group);
        let unlinked = members.iter().copied().filter(|it| !self.up.contains(it));
        let linked = (members.len() - unlinked.clone().count()) as u32;
        let timeout_ns = self.timeouts.request_ns;
        let is_lost = (self.outages).is_lost((group, members.len()), unlinked, timeout_ns, now);
        // Members are not asked strictly in turn.
        is_lost.then_some((2 * linked).saturating_sub(1))
    }

    fn give_up(
        &mut self,
        group: GroupId,
        group_queue: &mut GroupQueue,
        groups: &(impl Groups + ?Sized),
        now: u64,
    ) {
        let (mut down, mut unknown) = (Vec::new(), Vec::new());
        let is_dropped = groups.is_dropped(group);
        let refusals = match is_dropped {
            true => Some(0),
            false => self.refusals_of_lost(group, group_queue.heard, groups, now),
        };
        // Links are asked only when a request is late, which is rare.
        let allowance_ns = OnceCell::new();
        let is_late = |deadline: u64| {
            let longest = || {
                let members = groups.members(group).into_iter();
                members.map(|it| groups.allowance_ns(it)).max().unwrap_or(0)
            };
            now >= deadline && now - deadline >= *allowance_ns.get_or_init(longest)
        };
        for reads in [true, false] {
            let kind = group_queue.kind(reads);
            if refusals == Some(0) {
                let waiting = std::mem::take(&mut kind.waiting).into_iter();
                let (failed, kept): (VecDeque<_>, _) =
                    waiting.partition(|(_, it)| is_of_client(it));
                kind.waiting = kept;
                down.extend(failed.into_iter().map(|(_, proposal)| proposal));
            }
            let is_hopeless = |pending: &PendingBatch| {
                refusals.is_some_and(|refusals| pending.bounced >= refusals)
                    && (reads && is_dropped || !pending.was_taken())
                    && pending.proposals.iter().all(|it| is_of_client(it))
            };
            while kind
                .waiting
                .front()
                .is_some_and(|(until, _)| is_late(*until))
            {
                down.extend(kind.waiting.pop_front().map(|(_, proposal)| proposal));
            }
            let pending = kind.pending.iter();
            let over: Vec<u64> = pending
                .filter(|(_, pending)| is_late(pending.deadline) || is_hopeless(pending))
                .map(|(id, _)| *id)
                .collect();
            for pending in over.into_iter().filter_map(|id| kind.pending.remove(&id)) {
                if reads || !pending.was_taken() {
                    down.extend(pending.proposals);
                } else {
                    unknown.extend(pending.proposals);
                }
            }
        }
        for mut proposal in down {
            // A dropped group has given all its keys to others.
            if is_dropped && is_of_client(&proposal) && proposal.request.first_key().is_some() {
                for at in proposal.outcome.answered..proposal.request.items.len() {
                    let gone = NotServed::Gone {
                        prefix: Vec::new(),
                        group: None,
                        // With a lower one the directory would seem to know better, and be asked without a pause.
                        epoch: ROOT_EPOCH,
                    };
                    proposal.answer_unserved(at, gone);
                }
                self.answered.push(proposal);
                continue;
            }
            let error = CommandError::composed(format!(
                "CLUSTERDOWN {} cannot be reached, or has no leader. Nothing was done",
                groups.describe(group, proposal.request.first_key())
            ));
            self.fail([proposal], &error);
        }
        self.fail(unknown, &CommandError::UNCERTAIN);
    }

    fn fail(&mut self, proposals: impl IntoIterator<Item = Box<Proposal>>, error: &CommandError) {
        for mut proposal in proposals {
            // Some of the reads may have been answered.
            proposal.fail(error);
            self.answered.push(proposal);
        }
    }
}

#[cfg(test)]
mod tests;
