//! WAIT and WAITAOF: how many members have what this connection wrote.
//!
//! Acknowledged writes are on the disks of a majority, so most of the answer is known at once and
//! costs nothing. For the rest, members tell each other how much they have on disk
//! (`state_machine::copies`). The connection reads that, or asks the group where this node has no
//! group replica, until there are enough copies or time is up. If it wrote to several groups, the
//! lowest count is the answer.
//!
//! Redis replicas of this node count as well, once they have acknowledged the changes so far.
//!
//! It never waits for copies that cannot come: a node that runs alone answers 0 at once.

use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::group::{Group, ROOT_GROUP};
use bailiwick_cluster::routing::blocked_request::WaitEvent;
use bailiwick_cluster::routing::internal_request::{self, Reply};
use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf};
use bailiwick_replication::{GroupId, Level, LogIndex};
use bailiwick_state_machine::commands::{CommandError, NodeCommand, WantedCopies, lookup};
use bailiwick_state_machine::copies::majority;
use tokio::time::Instant;

use super::ask::{ask_on, prepared};
use super::blocking::BlockedEvent;
use super::{Connection, End};
use crate::clock;
use crate::node::Node;
use crate::node::commands::{Flow, Pending};
use crate::replicas::Feed;

/// Interval between two looks at this node's group replicas; groups elsewhere are asked less often.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The same at first, and for Redis replicas.
const LOOK_SOON: Duration = Duration::from_millis(1);
const ASK_EVERY: Duration = Duration::from_millis(50);

/// Known copies in a group.
struct KnownCopies {
    group: GroupId,
    /// The log entry up to which copies are counted, at or behind the connection's last write;
    /// `None` until it is known.
    entry: Option<LogIndex>,
    /// Number of other members that have this entry.
    others: u64,
    /// Number of other members; the highest number until it is known.
    total: u64,
}

/// Known copies in all groups that a connection wrote to, and on this node's disk.
pub struct Copies {
    seen: Vec<KnownCopies>,
    /// Bytes of the log that were written when the command arrived.
    written_bytes: u64,
    local: u64,
    /// The stream to Redis replicas if it has the connection's writes, and the offset behind them.
    feed: Option<(Arc<Feed>, u64)>,
    /// Number of Redis replicas that have reached this offset, and number of those that can.
    replicas: u64,
    total_replicas: u64,
}

impl Copies {
    fn others(&self) -> u64 {
        let others = self.seen.iter().map(|seen| seen.others);
        others.min().unwrap_or(0) + self.replicas
    }

    fn suffice(&self, wanted: &WantedCopies) -> bool {
        let has_enough = |seen: &KnownCopies| {
            let total = seen.total.saturating_add(self.total_replicas);
            seen.others + self.replicas >= wanted.others.min(total)
        };
        self.local >= wanted.local.unwrap_or(0) && self.seen.iter().all(has_enough)
    }

    /// Asks Redis replicas for their offsets. A node answers writes to its own groups after it has
    /// applied them, so these are in the feed by now.
    fn ask_replicas(&mut self, node: &Node) {
        let Some(feed) = node.replicas.feed() else {
            return;
        };
        let fed = feed.groups();
        let mut written = self.seen.iter().map(|seen| seen.group);
        if written.all(|group| fed.contains(&group) && group_replica(node, group).is_some()) {
            let offset = feed.request_acks();
            self.feed = Some((feed, offset));
        }
    }

    fn look_at_replicas(&mut self, wanted: &WantedCopies) {
        let Some((feed, offset)) = &self.feed else {
            return;
        };
        let replicas = feed.replicas();
        let reached = replicas.iter().filter(|replica| replica.acknowledges);
        let reached = reached.filter_map(|replica| match wanted.local {
            Some(_) => replica.synced,
            None => Some(replica.executed),
        });
        self.total_replicas = reached.clone().count() as u64;
        self.replicas = reached.filter(|reached| reached >= offset).count() as u64;
    }

    fn look_at_disk(&mut self, node: &Node, wanted: &mut WantedCopies) {
        let Some(group) = node.core.group() else {
            return;
        };
        match group.is_synced(self.written_bytes) {
            Some(is_synced) => self.local = u64::from(is_synced),
            // Waiting would be pointless.
            None => wanted.local = wanted.local.map(|_| 0),
        }
    }
}

impl KnownCopies {
    /// Returns what is known without asking another node.
    fn of(node: &Node, group: GroupId) -> Self {
        let mut seen = Self {
            group,
            entry: None,
            others: 0,
            total: u64::MAX,
        };
        if let Some(group_replica) = group_replica(node, group) {
            seen.look(&group_replica);
        } else if let Some(cluster_node) = node.core.cluster_node() {
            let view = cluster_node.directory.view();
            let members = view.group(group).map_or(0, |group| group.members.len());
            seen.total = members.saturating_sub(1) as u64;
            seen.others = majority(members).saturating_sub(1) as u64;
        }
        seen
    }

    /// Reads the copies that this node's group replica knows of.
    fn look(&mut self, group_replica: &Group) {
        // A script that holds the state may do so for long; look again later.
        let Some(state) = group_replica.state_unless_held() else {
            return;
        };
        let entry = *self.entry.get_or_insert(state.applied);
        self.total = state.copies.others() as u64;
        self.others = state.copies.others_with(entry) as u64;
    }

    /// Takes over the answer of a group elsewhere.
    fn note(&mut self, reply: &[u8]) {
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
            _ if reply.starts_with(b"-ERR") => self.total = self.others,
            _ => {}
        }
    }
}

/// Returns this node's group replica, if it is in touch with the other members.
fn group_replica(node: &Node, group: GroupId) -> Option<Arc<Group>> {
    let group_replica = node.core.group_replicas.get(group);
    group_replica.filter(|group_replica| group_replica.standing().serves())
}

impl Connection {
    /// WAIT and WAITAOF: answers at once if enough copies are known. Inside a transaction it never
    /// waits.
    pub(super) fn count_copies(
        &mut self,
        which: NodeCommand,
        args: Args<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Flow, CommandError> {
        let mut wanted = WantedCopies::parse(which, args, clock::now_ms())?;
        let node = self.guard.worker.node.clone();
        let mut groups = self.session.marks.written().peekable();
        let first = groups.peek().is_none().then_some(ROOT_GROUP);
        let seen = groups
            .chain(first)
            .map(|group| KnownCopies::of(&node, group));
        let mut copies = Copies {
            seen: seen.collect(),
            written_bytes: node.core.group().map_or(0, |group| group.written_bytes()),
            local: 0,
            feed: None,
            replicas: 0,
            total_replicas: 0,
        };
        copies.ask_replicas(&node);
        copies.look_at_replicas(&wanted);
        copies.look_at_disk(&node, &mut wanted);
        if copies.suffice(&wanted) || self.session.runs_transaction {
            let mut out = Encoder::new(out, self.session.protocol);
            wanted.reply(copies.local, copies.others(), &mut out);
            return Ok(Flow::Continue);
        }
        Ok(Flow::Pending(Pending::Copies(Box::new((wanted, copies)))))
    }

    /// Waits until there are enough copies or time is up, and writes the reply.
    pub(super) async fn wait_for_copies(
        &mut self,
        (mut wanted, mut copies): (WantedCopies, Copies),
        request: usize,
    ) -> Result<(), End> {
        let worker = self.guard.worker.clone();
        let started = std::time::Instant::now();
        let timeout = Duration::from_millis(wanted.timeout_ms);
        let deadline = Some(timeout).filter(|timeout| !timeout.is_zero());
        let deadline = deadline.and_then(|timeout| Instant::now().checked_add(timeout));
        let mut unblocked = false;
        let groups = copies.seen.iter().map(|seen| seen.group);
        for group in groups.filter_map(|group| group_replica(&worker.node, group)) {
            if let Some(replica) = group.group_replica() {
                replica.hurry_copies();
            }
        }
        if let Some(wakeup) = worker
            .node
            .core
            .group_replicas
            .wakeups
            .register(self.guard.client.author())
        {
            self.guard.client.begin_blocking();
            while !copies.suffice(&wanted) {
                let is_elsewhere =
                    |seen: &KnownCopies| group_replica(&worker.node, seen.group).is_none();
                let pause = match copies.seen.iter().any(is_elsewhere) {
                    true => ASK_EVERY,
                    false if copies.feed.is_some() || started.elapsed() < LOOK_EVERY => LOOK_SOON,
                    false => LOOK_EVERY,
                };
                match self.listen(&wakeup, deadline, pause).await {
                    BlockedEvent::Event(
                        WaitEvent::Look | WaitEvent::Rung(_) | WaitEvent::Refused { .. },
                    )
                    | BlockedEvent::Rights => {}
                    BlockedEvent::Event(WaitEvent::Ordered { with_error }) => {
                        unblocked = with_error;
                        break;
                    }
                    BlockedEvent::Event(WaitEvent::TimeOut | WaitEvent::Shutdown) => break,
                    BlockedEvent::PushQueue => {
                        self.send_pushes().await?;
                        continue;
                    }
                    BlockedEvent::Gone => {
                        self.guard.client.end_blocking();
                        return Err(End::Closed);
                    }
                }
                copies.look_at_replicas(&wanted);
                copies.look_at_disk(&worker.node, &mut wanted);
                for seen in &mut copies.seen {
                    match group_replica(&worker.node, seen.group) {
                        Some(group_replica) => seen.look(&group_replica),
                        None => self.ask_for_copies(seen, deadline).await,
                    }
                }
            }
            self.guard.client.end_blocking();
        }
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, self.session.protocol);
        if unblocked {
            out.error("UNBLOCKED client unblocked via CLIENT UNBLOCK");
        } else {
            wanted.reply(copies.local, copies.others(), &mut out);
        }
        let proposal = self.proposal.as_ref().expect("nothing is under way");
        let args = proposal.request.args(request);
        if let Ok(command) = lookup(args) {
            self.note_run(command, args, started);
        }
        self.reply_later(&reply);
        Ok(())
    }

    /// Asks a group of which this node has no group replica.
    async fn ask_for_copies(&self, seen: &mut KnownCopies, deadline: Option<Instant>) {
        let worker = self.guard.worker.clone();
        // Older nodes do not know this command, and refuse everything sent along with it.
        let host = worker.node.core.host();
        if host.is_some_and(|host| host.lowest_level() < Level::V6) {
            // Do not wait for what cannot be known.
            seen.total = 0;
            return;
        }
        let mut internal_request = RequestBuf::default();
        let entry = seen.entry.map(|entry| entry.0.to_string());
        let words = [&b"_COPIES"[..]].into_iter();
        internal_request.push(words.chain(entry.iter().map(String::as_bytes)));
        let database = self.session.database;
        let (ticket, mut asking, _) =
            prepared(&worker, internal_request.get(0), database, Protocol::Resp2);
        asking.request.group = seen.group;
        let asked = ask_on(&worker, (ticket, asking));
        let answered = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, asked).await.ok(),
            None => Some(asked.await),
        };
        if let Some(answered) = answered {
            seen.note(&answered.outcome.replies);
        }
    }
}
