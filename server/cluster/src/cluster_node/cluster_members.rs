//! The list of cluster members: the nodes, their facts about themselves, and which of them seem to
//! be gone.
//!
//! [`ClusterMembers`] owns this node's [`Gossip`]: the directory sync's thread drives it and
//! carries its messages, and any thread may read it. Data needed for requests is in a
//! [`MembersSnapshot`], which is read without a lock and updated after each turn of the gossip. Not
//! here: links, and this node's facts about itself, which the directory sync provides. No decision
//! about authority depends on it.
//!
//! If the cluster is no mesh, the list comes from the ring's [`Bulletins`], and gossip goes on only
//! with nodes that still take it for one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use bailiwick_directory::directory::membership::{
    Bulletins, Gossip, GossipConfig, GossipCounters, MemberStatus, MembersSnapshot, NodeFacts,
};
use bailiwick_group::group::NodeRegions;
use bailiwick_group::group::clock;
use bailiwick_replication::NodeId;
use bailiwick_replication::consensus::Member as MemberId;
use bytes::Bytes;
use parking_lot::Mutex;

/// A node's knowledge of all nodes, for any thread.
pub struct ClusterMembers {
    gossip: Mutex<Gossip>,
    pub(super) bulletins: Arc<Mutex<Bulletins>>,
    is_mesh: AtomicBool,
    /// The linked nodes, and whether there is gossip with each.
    peers: Mutex<BTreeMap<NodeId, bool>>,
    members_snapshot: ArcSwap<MembersSnapshot>,
    /// Generation of the gossip or the bulletins in the snapshot.
    generation: AtomicU64,
}

impl ClusterMembers {
    /// Creates a list with only this node, with these facts. Times are in nanoseconds of the node's
    /// monotonic clock.
    pub(super) fn new(
        (node, incarnation): (NodeId, u64),
        facts: NodeFacts,
        now_ns: u64,
    ) -> Arc<Self> {
        let config = GossipConfig::new(node, incarnation);
        let bulletins = Bulletins::new((node, incarnation), facts.clone(), now_ns / 1_000_000);
        Arc::new(Self {
            bulletins: Arc::new(Mutex::new(bulletins)),
            is_mesh: AtomicBool::new(true),
            peers: Mutex::default(),
            gossip: Mutex::new(Gossip::new(config, facts, now_ns)),
            members_snapshot: ArcSwap::default(),
            generation: AtomicU64::new(0),
        })
    }

    /// All known nodes, including this one, in ascending order of their ids.
    #[must_use]
    pub fn members(&self) -> Vec<MemberStatus> {
        match self.is_mesh.load(Ordering::Relaxed) {
            true => self.gossip.lock().members(),
            false => self.bulletins.lock().members(clock::boot_ns() / 1_000_000),
        }
    }

    /// Passes on where the nodes say that they are.
    pub fn tell_regions(&self, regions: &NodeRegions) {
        let claims = self
            .members()
            .into_iter()
            .map(|MemberStatus { node, facts, .. }| {
                (
                    MemberId {
                        node,
                        disk: facts.disk,
                    },
                    facts.region,
                )
            });
        regions.set_claimed(claims);
    }

    /// The nodes that are on the ring, as far as this one has heard.
    #[must_use]
    pub fn on_ring(&self) -> Vec<NodeId> {
        self.bulletins
            .lock()
            .alive()
            .map(|(node, _)| node)
            .collect()
    }

    /// The leaders of groups, and the nodes' addresses for cluster clients, according to the nodes
    /// themselves.
    #[must_use]
    pub fn members_snapshot(&self) -> Arc<MembersSnapshot> {
        self.members_snapshot.load_full()
    }

    /// Counters for INFO.
    #[must_use]
    pub fn counters(&self) -> GossipCounters {
        self.gossip.lock().counters()
    }

    /// The incarnation by which others know an earlier run of this node, if it hides this one.
    pub(super) fn earlier_run(&self) -> Option<u64> {
        let by_gossip = self.gossip.lock().earlier_run();
        by_gossip.max(self.bulletins.lock().earlier_run())
    }

    pub(super) fn link_up(&self, node: NodeId) {
        let is_mesh = self.is_mesh.load(Ordering::Relaxed);
        self.peers.lock().insert(node, is_mesh);
        if is_mesh {
            self.gossip.lock().link_up(node);
        }
    }

    pub(super) fn link_down(&self, node: NodeId) {
        self.peers.lock().remove(&node);
        self.gossip.lock().link_down(node);
    }

    pub(super) fn receive(&self, from: NodeId, payloads: &[Bytes]) {
        let mut gossip = self.gossip.lock();
        payloads
            .iter()
            .for_each(|payload| gossip.receive(from, payload));
    }

    /// Advances the time, with this node's present facts. Returns the messages to be sent. `random`
    /// is a new random number for each call.
    pub(super) fn turn(
        &self,
        facts: NodeFacts,
        is_mesh: bool,
        now_ns: u64,
        random: u64,
    ) -> Vec<(NodeId, Bytes)> {
        let mut gossip = self.gossip.lock();
        let bulletins = self.bulletins.lock();
        for (&node, gossips) in self.peers.lock().iter_mut() {
            let should = is_mesh || bulletins.get(node).is_some_and(|it| it.statement.is_mesh);
            match (std::mem::replace(gossips, should), should) {
                (false, true) => gossip.link_up(node),
                (true, false) => gossip.link_down(node),
                _ => {}
            }
        }
        gossip.publish(facts);
        gossip.tick(now_ns, random);
        // This happens while holding the gossip's lock.
        let generation = if is_mesh {
            gossip.generation()
        } else {
            bulletins.generation()
        };
        let has_switched = self.is_mesh.swap(is_mesh, Ordering::Relaxed) != is_mesh;
        if self.generation.swap(generation, Ordering::Relaxed) != generation || has_switched {
            let next = match is_mesh {
                true => self.members_snapshot.load().next(gossip.alive(), now_ns),
                false => self.members_snapshot.load().next(bulletins.alive(), now_ns),
            };
            self.members_snapshot.store(Arc::new(next));
        }
        gossip.take_messages()
    }
}
