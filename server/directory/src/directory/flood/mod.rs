//! Flooding: spreads records to all nodes.
//!
//! There are two ways. New records are *pushed* at once over all links, and on from each node for
//! which they were new. Records that a push missed (a link was down, a queue full, a node away) are
//! found by *comparing*: when a link comes up, and every second with a random peer, a node sends
//! the root of its digest tree, and gets no answer if the other's is the same. Otherwise both find
//! the leaves in which they differ and pull those from each other. A node that lacks most of the
//! other's records scans them from the beginning, in the order in which they can be checked.
//!
//! So idle traffic is one small message per second and node, whatever the number of records.
//! Records that were pulled in bulk are not pushed on: otherwise every node would get them from
//! every other.
//!
//! Not here: links, clock and random numbers, which the caller provides; and which records are
//! believed, which the [`Directory`] decides. Messages may be lost: a request without an answer is
//! given up after [`ANSWER_TIMEOUT_NS`], and a later comparison starts over. Messages that cannot
//! be decoded are counted and dropped.

mod message;
mod peer;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bailiwick_replication::{GroupId, NodeId};
use bytes::Bytes;

use super::digest::Digests;
use super::record::{DirectoryMember, RecordError, SignedRecord, Topic, is_extension};
use super::{Directory, Offered, Outcome};
use crate::node_key::NodeKey;
use message::{BRANCHES_MAX, FloodMessage, LEAVES_MAX};
pub use message::{FLOOD_VERSION, MESSAGE_BYTES_MAX, has_claims};
use peer::{ExpectedAnswer, FloodPeer};

/// Interval for comparing with a random peer, in nanoseconds.
const COMPARE_INTERVAL_NS: u64 = 1_000_000_000;
/// Maximum wait for an answer, in nanoseconds.
pub const ANSWER_TIMEOUT_NS: u64 = 5_000_000_000;
/// Size of the records in one message, in bytes; it may be exceeded by one record or leaf.
pub const PAGE_BYTES: usize = 128 << 10;
/// Maximum number of records of a pulled page that are pushed on.
const PUSHED_ON_MAX: usize = 64;
/// Maximum number of leaves that are requested at a time.
const PULL_LEAVES: usize = 1024;
/// Maximum number of orphans that are signed again at a time.
const ADOPTED_MAX: usize = 1000;

/// Returns a message without the records that nodes of the first level do not know.
pub fn without_extensions(payload: Bytes) -> Bytes {
    let Ok(mut message) = FloodMessage::decode(&payload) else {
        return payload;
    };
    if let FloodMessage::Records(records)
    | FloodMessage::Pulled(records, _)
    | FloodMessage::Scanned(records, _) = &mut message
    {
        records.retain(|record| !is_extension(record));
    }
    message.encode()
}

/// Counters for INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FloodCounters {
    pub received: u64,
    /// Messages that were malformed, or from a node without a link to this one.
    pub refused: u64,
    /// Records that did not fit into a peer's queue, so that the peer must find them by comparing.
    pub overflowed: u64,
    /// Comparisons that found a difference.
    pub differences: u64,
}

/// Time after which a directory goes by what it has, even if no other node has told it anything.
const UNINFORMED_NS: u64 = 2_000_000_000;

/// Floods one node's directory. Invariant: `repairing` is a linked peer.
#[derive(Debug)]
pub struct Flood {
    directory: Arc<Directory>,
    peers: BTreeMap<NodeId, FloodPeer>,
    /// Peers to compare with before any random one.
    to_compare: VecDeque<NodeId>,
    /// The peer with which a comparison started by this node found a difference.
    repairing: Option<NodeId>,
    /// Where the next repair begins. One message covers few branches, and their records may wait
    /// for a record in any other one, so all take turns.
    next_branch: u8,
    now_ns: u64,
    began_ns: u64,
    compared_ns: u64,
    counters: FloodCounters,
    mode: FloodMode,
    published: Vec<SignedRecord>,
}

/// What a flood leaves to the ring. By default, nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FloodMode {
    /// This node's new records are not pushed, but kept for [`Flood::take_published`].
    pub broadcasts: bool,
    /// The directory is partial, so it is not compared with others.
    pub is_partial: bool,
}

impl Flood {
    /// Creates a flood without links. Times are nanoseconds since any fixed moment.
    pub fn new(directory: Arc<Directory>, now_ns: u64) -> Self {
        Self {
            directory,
            peers: BTreeMap::new(),
            to_compare: VecDeque::new(),
            repairing: None,
            next_branch: 0,
            now_ns,
            began_ns: now_ns,
            compared_ns: now_ns,
            counters: FloodCounters::default(),
            mode: FloodMode::default(),
            published: Vec::new(),
        }
    }

    /// The directory.
    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Counters for INFO.
    pub fn counters(&self) -> FloodCounters {
        self.counters
    }

    /// Sets what is left to the ring.
    pub fn set_mode(&mut self, mode: FloodMode) {
        self.mode = mode;
    }

    /// Takes the records that the caller has to broadcast.
    pub fn take_published(&mut self) -> Vec<SignedRecord> {
        std::mem::take(&mut self.published)
    }

    /// Handles a new link. Anything under way with this peer has ended.
    pub fn link_up(&mut self, node: NodeId) {
        self.link_down(node);
        self.peers.insert(node, FloodPeer::default());
        self.compare(node);
    }

    /// Handles the end of a link; everything in flight on it is lost.
    pub fn link_down(&mut self, node: NodeId) {
        self.peers.remove(&node);
        self.to_compare.retain(|waiting| *waiting != node);
        if self.repairing == Some(node) {
            self.repairing = None;
        }
    }

    /// Publishes a record of this node, if its directory believes it or may come to.
    pub fn publish(&mut self, record: &SignedRecord) -> Outcome {
        let offered = self
            .directory
            .offer_all(vec![record.bytes().clone()], record.author().node);
        match self.mode.broadcasts {
            true => self.published.extend(offered.fresh),
            false => self.push_on(&offered, None),
        }
        offered.outcomes[0]
    }

    /// Signs records again, as `me`, whose authors are no longer entitled, as far as members of
    /// `groups` may, and publishes them. To be called periodically.
    ///
    /// # Errors
    /// None that can occur with believed records.
    pub fn adopt_orphans(
        &mut self,
        me: DirectoryMember,
        key: &NodeKey,
        groups: &[GroupId],
    ) -> Result<usize, RecordError> {
        let adopted = self.directory.adopt_orphans(me, key, groups, ADOPTED_MAX)?;
        let fresh = adopted.iter().map(|record| self.publish(record));
        Ok(fresh.filter(|outcome| *outcome == Outcome::Fresh).count())
    }

    /// Sends all peers a page of the claims that only the `silent` groups could sign. To be called
    /// periodically.
    pub fn share_claims(&mut self, silent: BTreeSet<GroupId>) {
        self.directory.set_silent_groups(silent);
        let claims = self.directory.next_claims();
        if !claims.is_empty() {
            let message = FloodMessage::Claims(claims).encode();
            self.peers
                .values_mut()
                .for_each(|peer| peer.send(message.clone()));
        }
    }

    /// Handles a message.
    pub fn receive(&mut self, from: NodeId, bytes: &Bytes) {
        self.counters.received += 1;
        match FloodMessage::decode(bytes) {
            Ok(message) if self.peers.contains_key(&from) => self.handle(from, message),
            _ => self.counters.refused += 1,
        }
    }

    /// Advances the time. `random` is a new random number for each call.
    pub fn tick(&mut self, now_ns: u64, random: u64) {
        self.now_ns = self.now_ns.max(now_ns);
        if self.now_ns - self.began_ns >= UNINFORMED_NS && !self.directory.is_informed() {
            self.directory.set_informed();
        }
        for peer in self.peers.values_mut() {
            peer.give_up(self.now_ns);
        }
        let is_stuck = |node: &NodeId| self.peers.get(node).is_none_or(|peer| !peer.is_working());
        if self.repairing.as_ref().is_some_and(is_stuck) {
            self.repairing = None;
        }
        if self.now_ns.saturating_sub(self.compared_ns) < COMPARE_INTERVAL_NS {
            return;
        }
        self.compared_ns = self.now_ns;
        self.directory.grow_older();
        if self.peers.is_empty() {
            self.directory.await_peers();
        }
        let lagging = self
            .peers
            .iter_mut()
            .filter_map(|(node, peer)| peer.take_lag().then_some(*node));
        let lagging: Vec<NodeId> = lagging.collect();
        self.to_compare.extend(lagging);
        if let Some(node) = self
            .to_compare
            .pop_front()
            .or_else(|| self.any_peer(random))
        {
            self.compare(node);
        }
    }

    /// Takes the messages to be sent, in order. To be called after the other methods; several calls
    /// may share one.
    pub fn take_messages(&mut self) -> Vec<(NodeId, Bytes)> {
        let take = |(node, peer): (&NodeId, &mut FloodPeer)| {
            let messages = peer.take_messages();
            messages
                .into_iter()
                .map(|message| (*node, message))
                .collect::<Vec<_>>()
        };
        self.peers.iter_mut().flat_map(take).collect()
    }

    fn handle(&mut self, from: NodeId, message: FloodMessage) {
        match message {
            FloodMessage::Records(records) => {
                let offered = self.directory.offer_all(records, from);
                self.push_on(&offered, Some(from));
            }
            FloodMessage::Claims(claims) => self.directory.offer_claims(claims),
            _ if self.mode.is_partial => {}
            FloodMessage::Compare(root) => self.answer_compare(from, root),
            FloodMessage::Branches(count, digests) => self.repair(from, count, &digests),
            FloodMessage::Leaves(branches) => self.answer_leaves(from, &branches),
            FloodMessage::Differ(leaves) => self.pull(from, leaves),
            FloodMessage::Pull(leaves) => self.answer_pull(from, leaves),
            FloodMessage::Pulled(records, rest) => self.take_pulled(from, records, rest),
            FloodMessage::Scan(after) => self.answer_scan(from, after.as_ref()),
            FloodMessage::Scanned(records, more) => self.take_scanned(from, records, more),
        }
    }

    fn compare(&mut self, node: NodeId) {
        if self.mode.is_partial {
            return;
        }
        let root = self.directory.with_store(|store| store.digest().root());
        self.send(node, &FloodMessage::Compare(root));
    }

    fn answer_compare(&mut self, from: NodeId, root: u64) {
        let answer = self.directory.with_store(|store| {
            let digest = store.digest();
            let branches = || (store.len() as u64, Box::new(*digest.branches()));
            (digest.root() != root).then(branches)
        });
        match answer {
            Some((count, branches)) => self.send(from, &FloodMessage::Branches(count, branches)),
            None => self.note_caught_up(),
        }
    }

    /// Notes that the directory has all that a peer has.
    fn note_caught_up(&self) {
        // A peer that has just started itself may not even have the root group's record.
        let view = self.directory.view();
        if view
            .group(super::ROOT_GROUP)
            .is_some_and(|root| root.databases > 0)
        {
            self.directory.set_informed();
        }
    }

    /// Compares another node's branches and continues with those that differ, with one peer at a
    /// time.
    fn repair(&mut self, from: NodeId, count: u64, theirs: &Digests) {
        if self.repairing.is_some_and(|node| node != from) {
            if !self.to_compare.contains(&from) {
                self.to_compare.push_back(from);
            }
            return;
        }
        if self
            .peers
            .get(&from)
            .is_none_or(|peer| peer.is_resting(self.now_ns))
        {
            return;
        }
        let ours = self.directory.with_store(|store| store.len() as u64);
        if ours < count / 2 {
            self.begin(from, ExpectedAnswer::Scan);
            self.send(from, &FloodMessage::Scan(None));
            return;
        }
        if count < ours / 2 {
            // The other node scans this one, and compares again when it has finished.
            return;
        }
        let branches: Vec<_> = self.directory.with_store(|store| {
            let ours = store.digest().branches();
            let all = (0..=u8::MAX).map(|b| b.wrapping_add(self.next_branch));
            let differing = all.filter(|b| ours[usize::from(*b)] != theirs[usize::from(*b)]);
            let leaves = |branch| (branch, Box::new(*store.digest().leaves(branch)));
            differing.take(BRANCHES_MAX).map(leaves).collect()
        });
        if let Some((last, _)) = branches.last() {
            self.next_branch = last.wrapping_add(1);
            self.begin(from, ExpectedAnswer::Leaves);
            self.send(from, &FloodMessage::Leaves(branches));
        }
    }

    fn is_scanning(&self) -> bool {
        let peer = self.repairing.and_then(|node| self.peers.get(&node));
        peer.is_some_and(|peer| peer.is_waiting_for(ExpectedAnswer::Scan))
    }

    fn begin(&mut self, node: NodeId, work: ExpectedAnswer) {
        self.counters.differences += 1;
        self.repairing = Some(node);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.wait_for(work, self.now_ns);
        }
    }

    fn answer_leaves(&mut self, from: NodeId, theirs: &[(u8, Box<Digests>)]) {
        if self.is_scanning() {
            // Records that differ now may still come from the node that is being scanned.
            self.send(from, &FloodMessage::Differ(Vec::new()));
            return;
        }
        let differing: Vec<u16> = self.directory.with_store(|store| {
            let differing = |(branch, theirs): &(u8, Box<Digests>)| {
                let ours = store.digest().leaves(*branch);
                let leaves = (0..=u8::MAX)
                    .filter(|leaf| ours[usize::from(*leaf)] != theirs[usize::from(*leaf)]);
                leaves
                    .map(|leaf| u16::from_be_bytes([*branch, leaf]))
                    .collect::<Vec<_>>()
            };
            theirs.iter().flat_map(differing).collect()
        });
        self.send(from, &FloodMessage::Differ(differing.clone()));
        if self
            .peers
            .get(&from)
            .is_some_and(|peer| !peer.is_resting(self.now_ns))
        {
            self.pull(from, differing);
        }
    }

    /// Requests the records of these leaves, after those requested before.
    fn pull(&mut self, from: NodeId, leaves: Vec<u16>) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        peer.finish(ExpectedAnswer::Leaves);
        peer.add_pulls(leaves, LEAVES_MAX);
        self.pull_on(from);
    }

    fn pull_on(&mut self, from: NodeId) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        if peer.is_waiting_for(ExpectedAnswer::Pull) {
            return;
        }
        let leaves = peer.next_pulls(PULL_LEAVES);
        if !leaves.is_empty() {
            peer.wait_for(ExpectedAnswer::Pull, self.now_ns);
            self.send(from, &FloodMessage::Pull(leaves));
        } else {
            self.finish_repair(from);
        }
    }

    /// Compares again with a peer after all known differences were pulled from it.
    fn finish_repair(&mut self, from: NodeId) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        let made_progress = peer.take_progress(self.now_ns);
        self.note_caught_up();
        if self.repairing != Some(from) {
            return;
        }
        self.repairing = None;
        if made_progress {
            self.compare(from);
        } else if let Some(next) = self.to_compare.pop_front() {
            self.compare(next);
        }
    }

    fn answer_pull(&mut self, from: NodeId, leaves: Vec<u16>) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        let mut leaves = leaves.into_iter();
        self.directory.with_store(|store| {
            while bytes < PAGE_BYTES
                && let Some(leaf) = leaves.next()
            {
                // A leaf is sent as a whole, unless it is too large for a message by itself.
                let of_leaf = store.in_leaf(leaf).map(|record| record.bytes().clone());
                records.extend(of_leaf.take_while(|record| {
                    bytes += record.len();
                    bytes < MESSAGE_BYTES_MAX / 2
                }));
            }
        });
        self.send(from, &FloodMessage::Pulled(records, leaves.collect()));
    }

    fn take_pulled(&mut self, from: NodeId, records: Vec<Bytes>, rest: Vec<u16>) {
        self.take_page(from, ExpectedAnswer::Pull, records);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.add_pulls(rest, LEAVES_MAX);
        }
        self.pull_on(from);
    }

    fn answer_scan(&mut self, from: NodeId, after: Option<&Topic>) {
        let (page, more) = self.directory.with_store(|store| {
            let (mut page, mut bytes) = (Vec::new(), 0);
            let mut last = None;
            for record in store.after(after) {
                // Records of one topic stay together, since a scan continues after a topic.
                if bytes >= PAGE_BYTES && last.as_ref() != Some(&record.topic()) {
                    return (page, true);
                }
                bytes += record.bytes().len();
                page.push(record.bytes().clone());
                last = (bytes >= PAGE_BYTES).then(|| record.topic());
            }
            (page, false)
        });
        self.send(from, &FloodMessage::Scanned(page, more));
    }

    fn take_scanned(&mut self, from: NodeId, records: Vec<Bytes>, more: bool) {
        let last = records
            .last()
            .and_then(|last| SignedRecord::decode(last.clone()).ok());
        if !self.take_page(from, ExpectedAnswer::Scan, records) {
            return;
        }
        match last.filter(|_| more) {
            Some(last) => {
                if let Some(peer) = self.peers.get_mut(&from) {
                    peer.wait_for(ExpectedAnswer::Scan, self.now_ns);
                }
                self.send(from, &FloodMessage::Scan(Some(last.topic())));
            }
            None => self.finish_repair(from),
        }
    }

    /// Takes a page of records; returns whether it was requested.
    fn take_page(&mut self, from: NodeId, work: ExpectedAnswer, records: Vec<Bytes>) -> bool {
        let Some(peer) = self.peers.get_mut(&from) else {
            return false;
        };
        if !peer.finish(work) {
            return false;
        }
        let offered = self.directory.offer_all(records, from);
        if !offered.fresh.is_empty() {
            peer.made_progress();
        }
        if offered.fresh.len() <= PUSHED_ON_MAX {
            self.push_on(&offered, Some(from));
        }
        true
    }

    fn push_on(&mut self, offered: &Offered, from: Option<NodeId>) {
        for record in &offered.fresh {
            for (_, peer) in self
                .peers
                .iter_mut()
                .filter(|(node, _)| Some(**node) != from)
            {
                if !peer.push(record.bytes().clone()) {
                    self.counters.overflowed += 1;
                }
            }
        }
    }

    fn any_peer(&self, random: u64) -> Option<NodeId> {
        let index = (random as usize).checked_rem(self.peers.len())?;
        self.peers.keys().nth(index).copied()
    }

    fn send(&mut self, to: NodeId, message: &FloodMessage) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.send(message.encode());
        }
    }
}
