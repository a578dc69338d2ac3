//! WAIT and WAITAOF: how many members have what this connection wrote.
//!
//! Acknowledged writes are on the disks of a majority, so most of the answer is known at once and
//! costs nothing. For the rest, members tell each other how much they have on disk
//! (`state_machine::copies`). The connection reads that, or asks the group where this node has no
//! group replica, until there are enough copies or time is up. If it wrote to several groups, the
//! lowest count is the answer, until `Marks` lets a group stop counting.
//!
//! Redis replicas of this node count as well, once they have acknowledged the changes so far.
//!
//! A transaction across groups is answered before its participants have applied it. Until they have,
//! only the majorities that have its locks and its commit count.
//!
//! It never waits for copies that cannot come: a node that runs alone answers 0 at once.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_frame::{Encoder, ErrorCode};
use bailiwick_group::group::{Group, ROOT_GROUP};
use bailiwick_group::proposal::Target;
use bailiwick_replication::{GroupId, LogIndex};
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{NodeCommand, WantedCopies};
use bailiwick_state_machine::copies::majority;

use super::{Flow, NodeContext, NodeOutcome, Pending};
use crate::node::Node;
use crate::replicas::ReplicationStream;
use crate::session::Session;
use crate::session::marks::Marks;

/// Known copies in a group.
pub(crate) struct KnownCopies {
    pub(crate) target: Target,
    /// The log entry up to which copies are counted, at or behind the connection's last write;
    /// `None` until it is known.
    pub(crate) entry: Option<LogIndex>,
    /// Number of other members that have this entry.
    others: u64,
    /// Number of other members; the highest number until it is known.
    pub(crate) total: u64,
}

/// Known copies in all groups that a connection wrote to, and on this node's disk.
pub struct Copies {
    pub(crate) seen: Vec<KnownCopies>,
    /// Bytes that each group of this node had logged when WAITAOF arrived.
    written_bytes: Vec<(GroupId, u64)>,
    pub(crate) local: u64,
    /// The stream to Redis replicas if it has the connection's writes, and the offset behind them.
    pub(crate) feed: Option<(Arc<ReplicationStream>, Option<u64>)>,
    /// Number of Redis replicas that have reached this offset, and number of those that can.
    replicas: u64,
    total_replicas: u64,
    /// True if participants have yet to apply a transaction, so that there is nothing to look at.
    pub(crate) is_early: bool,
}

impl Copies {
    /// Returns what is known at once of a connection's writes so far.
    pub(crate) fn of(node: &Node, session: &Session, wanted: &mut WantedCopies) -> Self {
        let is_early = session.client.unreleased.load(Ordering::Relaxed) > 0;
        let mut groups = session.marks.written().peekable();
        let first = groups.peek().is_none().then_some(ROOT_GROUP.into());
        let seen = groups
            .chain(first)
            .map(|group| KnownCopies::of(node, group, is_early));
        let replicas = node.core.group_replicas.all();
        let logging = replicas.values().take_while(|_| wanted.local.is_some());
        let mut copies = Self {
            seen: seen.collect(),
            written_bytes: logging.map(|it| (it.id(), it.written_bytes())).collect(),
            local: 0,
            feed: None,
            replicas: 0,
            total_replicas: if is_early { u64::MAX } else { 0 },
            is_early,
        };
        if !is_early {
            copies.ask_replicas(node);
            copies.look_at_replicas(wanted);
            copies.look_at_disk(node, wanted);
        }
        copies
    }

    pub(crate) fn others(&self) -> u64 {
        let others = self.seen.iter().map(|seen| seen.others);
        others.min().unwrap_or(0) + self.replicas
    }

    pub(crate) fn suffice(&self, wanted: &WantedCopies) -> bool {
        let has_enough = |seen: &KnownCopies| {
            let total = seen.total.saturating_add(self.total_replicas);
            seen.others + self.replicas >= wanted.others.min(total)
        };
        self.local >= wanted.local.unwrap_or(0) && self.seen.iter().all(has_enough)
    }

    /// Notes the groups for which the client is told of every copy that there can be.
    pub(crate) fn note_reported(&self, marks: &mut Marks) {
        if self.replicas >= self.total_replicas {
            let complete = self.seen.iter().filter(|seen| seen.is_complete());
            complete.for_each(|seen| marks.note_reported(seen.target));
        }
    }

    /// Asks Redis replicas for their offsets. A node answers writes to its own groups after it has
    /// applied them, so these are in the feed by now.
    fn ask_replicas(&mut self, node: &Node) {
        let Some(feed) = node.replicas.feed() else {
            return;
        };
        let fed = feed.groups();
        let mut written = self.seen.iter().map(|seen| seen.target);
        if written.all(|it| group_replica(node, it).is_some_and(|group| fed.contains(&group.id())))
        {
            let offset = feed.request_acks();
            self.feed = Some((feed, offset));
        }
    }

    pub(crate) fn look_at_replicas(&mut self, wanted: &WantedCopies) {
        let Some((feed, offset)) = &mut self.feed else {
            return;
        };
        *offset = offset.or_else(|| feed.request_acks());
        let offset = offset.unwrap_or(u64::MAX);
        let replicas = feed.replicas();
        let reached = replicas.iter().filter(|replica| replica.acknowledges);
        let reached = reached.filter_map(|replica| match wanted.local {
            Some(_) => replica.synced,
            None => Some(replica.executed),
        });
        self.total_replicas = reached.clone().count() as u64;
        self.replicas = reached.filter(|reached| *reached >= offset).count() as u64;
    }

    pub(crate) fn look_at_disk(&mut self, node: &Node, wanted: &mut WantedCopies) {
        let mut synced = self.written_bytes.iter().filter_map(|&(group, bytes)| {
            Some(node.core.group_replicas.get(group)?.is_synced(bytes))
        });
        match synced.try_fold(node.core.group().is_some(), |all, it| Some(all & it?)) {
            Some(is_synced) => self.local = u64::from(is_synced),
            // Waiting would be pointless.
            None => wanted.local = wanted.local.map(|_| 0),
        }
    }
}

impl KnownCopies {
    /// Returns what is known without asking another node.
    fn of(node: &Node, target: Target, is_early: bool) -> Self {
        let mut seen = Self {
            target,
            entry: None,
            others: 0,
            total: u64::MAX,
        };
        if let Some(group_replica) = group_replica(node, target).filter(|_| !is_early) {
            seen.look(&group_replica);
        } else if let Some(cluster_node) = node.core.cluster_node() {
            let view = cluster_node.directory.view();
            let record = target.group().and_then(|id| view.group(id));
            let members = record.map_or(0, |group| group.members.len());
            seen.total = members.saturating_sub(1) as u64;
            seen.others = majority(members).saturating_sub(1) as u64;
        }
        seen
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.others >= self.total
    }

    /// Reads the copies that this node's group replica knows of.
    pub(crate) fn look(&mut self, group_replica: &Group) {
        // A script that holds the state may do so for long; look again later.
        let Some(state) = group_replica.state_unless_held() else {
            return;
        };
        let entry = *self.entry.get_or_insert(state.applied);
        self.total = state.copies.others() as u64;
        self.others = state.copies.others_with(entry) as u64;
    }

    /// Takes over the answer of a group elsewhere.
    pub(crate) fn note(&mut self, reply: &[u8]) {
        let answer = match internal_request::parse(reply) {
            Ok(Reply::Bulk(Some(bytes))) => bytes.as_chunks().0.to_vec(),
            _ => Vec::new(),
        };
        match answer[..] {
            [entry, others] => {
                self.entry = Some(LogIndex(u64::from_le_bytes(entry)));
                self.others = self.others.max(u64::from_le_bytes(others));
            }
            // The asked node has an older build: no more than the majority can be known.
            _ if ErrorCode::of_reply(reply) == Some(ErrorCode::Generic) => self.total = self.others,
            _ => {}
        }
    }
}

/// Returns this node's group replica, if it is in touch with the other members.
pub(crate) fn group_replica(node: &Node, target: Target) -> Option<Arc<Group>> {
    let group_replica = node.core.group_replicas.get(target);
    group_replica.filter(|group_replica| group_replica.standing().serves())
}

/// WAIT and WAITAOF: answers at once if enough copies are known. Inside a transaction it never
/// waits.
pub(super) fn wait(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    let mut wanted = WantedCopies::parse(which, context.args, clock::now_ms())?;
    let copies = Copies::of(context.node, context.session, &mut wanted);
    if copies.suffice(&wanted) || context.session.runs_transaction {
        // The reply of a transaction may never be sent.
        if !context.session.runs_transaction {
            copies.note_reported(&mut context.session.marks);
        }
        let mut out = Encoder::new(context.out, context.session.protocol);
        wanted.reply(copies.local, copies.others(), &mut out);
        return Ok(Flow::Continue);
    }
    Ok(Flow::Pending(Pending::Copies(Box::new((wanted, copies)))))
}
