//! [`Transport`]: a ring on this node's links.
//!
//! It keeps links to the ring's neighbours, and opens one for a message to any other node. The end
//! of a neighbour's link counts as its failure, without waiting for a timeout.

use std::collections::BTreeMap;

use bailiwick_group::group::Host;
use bailiwick_group::service::Service;
use bailiwick_replication::link::{Hello, LinkState, Links};
use bailiwick_replication::{Feature, NodeId};
use bailiwick_ring::{Config, Id, Message, Ring};
use bytes::Bytes;

use super::note::Note;

/// Maximum size of the messages that wait for one link; it may be exceeded by one message.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// Maximum wait for a link that is being opened. Replacing a neighbour whose handshake is slow
/// would take further handshakes.
const OPENING_MS: u64 = 60_000;
/// Maximum step of the ring's clock, so that a stall of this node is not blamed on others.
const STEP_MAX_MS: u64 = 1000;

/// Messages for a node whose link is not up yet.
#[derive(Default)]
struct Unsent {
    messages: Vec<Bytes>,
    bytes: usize,
    /// Time of the first one.
    since_ms: u64,
    /// The link's number of timeouts at that time.
    timeouts: u64,
}

pub(super) struct Transport {
    pub(super) ring: Ring,
    pub(super) links: Links,
    /// The node's time, and the ring's.
    pub(super) now_ms: u64,
    ring_ms: u64,
    timeout_ms: u64,
    /// The linked nodes.
    sessions: BTreeMap<NodeId, Hello>,
    unsent: BTreeMap<NodeId, Unsent>,
    /// Time of the last question to each node. Its link stays for a while, since one question often
    /// leads to another.
    used_ms: BTreeMap<NodeId, u64>,
}

impl Transport {
    /// Begins with the ring that all nodes of the cluster would form.
    pub(super) fn new(host: &Host, now_ms: u64) -> Self {
        let config = Config {
            successors: host.config().ring.successors,
            ..Config::default()
        };
        let known: Vec<Id> = host.cluster().nodes.iter().map(|it| Id(it.id.0)).collect();
        Self {
            ring: Ring::new(Id(host.me().node.0), config, &known, now_ms),
            links: host.links().clone(),
            now_ms,
            ring_ms: now_ms,
            timeout_ms: config.timeout_ms,
            sessions: BTreeMap::new(),
            unsent: BTreeMap::new(),
            used_ms: BTreeMap::new(),
        }
    }

    pub(super) fn tick(&mut self, now_ms: u64) {
        self.ring_ms += now_ms.saturating_sub(self.now_ms).min(STEP_MAX_MS);
        self.now_ms = now_ms;
        self.unsent.retain(|node, unsent| {
            let waited_ms = self.ring_ms - unsent.since_ms;
            let is_opening = waited_ms < OPENING_MS
                && self.links.status_of(*node).is_some_and(|link| {
                    link.state == LinkState::Connecting && link.cuts.timeout == unsent.timeouts
                });
            if is_opening {
                self.ring.postpone(Id(node.0));
            }
            is_opening || waited_ms < self.timeout_ms
        });
        self.ring.tick(self.ring_ms);
    }

    pub(super) fn link_up(&mut self, hello: &Hello) {
        let (node, id) = (hello.node, Id(hello.node.0));
        self.sessions.insert(node, *hello);
        for message in self.unsent.remove(&node).unwrap_or_default().messages {
            self.send(node, Service::Ring, message);
        }
        if hello.level.lacks(Feature::CHORD_OVERLAY) {
            self.ring.fail(id);
        } else if self.ring.is_lost(id) || self.ring.awaited().any(|(it, _)| it == id) {
            // A probe that is still open may have gone over an earlier link.
            self.ring.probe_anew(id);
        }
    }

    pub(super) fn link_down(&mut self, node: NodeId) {
        self.sessions.remove(&node);
        self.used_ms.remove(&node);
        if self.neighbours().contains(&node) {
            self.ring.fail(Id(node.0));
            self.ring.probe(Id(node.0));
        }
    }

    pub(super) fn linked(&self) -> Vec<NodeId> {
        self.sessions.keys().copied().collect()
    }

    pub(super) fn neighbours(&self) -> Vec<NodeId> {
        self.ring
            .table()
            .neighbours()
            .iter()
            .map(|id| NodeId(id.0))
            .collect()
    }

    /// Whether a linked node knows nothing of the ring.
    pub(super) fn has_outdated_peer(&self) -> bool {
        self.sessions
            .values()
            .any(|hello| hello.level.lacks(Feature::CHORD_OVERLAY))
    }

    /// Sends a note to a node, if it is linked.
    pub(super) fn tell(&self, to: NodeId, note: &Note) {
        self.send(to, Service::Neighbour, note.encode().into());
    }

    /// Sends the ring's messages, and asks for the links that it needs.
    pub(super) fn flush(&mut self) {
        for (Id(to), message) in self.ring.take_messages() {
            if matches!(message, Message::Probe | Message::Find { .. }) {
                self.used_ms.insert(NodeId(to), self.ring_ms);
            }
            let message = Bytes::from(message.encode());
            if self.send(NodeId(to), Service::Ring, message.clone()) {
                continue;
            }
            let unsent = self.unsent.entry(NodeId(to)).or_default();
            if unsent.messages.is_empty() {
                unsent.since_ms = self.ring_ms;
                unsent.timeouts = self
                    .links
                    .status_of(NodeId(to))
                    .map_or(0, |link| link.cuts.timeout);
            }
            if unsent.bytes < WAITING_BYTES_MAX {
                unsent.bytes += message.len();
                unsent.messages.push(message);
            }
        }
        self.used_ms
            .retain(|_, used_ms| self.ring_ms < *used_ms + self.timeout_ms);
        let mut kept = self.neighbours();
        kept.extend(self.unsent.keys().chain(self.used_ms.keys()));
        kept.extend(self.ring.awaited().map(|(id, _)| NodeId(id.0)));
        kept.sort_unstable();
        kept.dedup();
        self.links.keep(Service::Ring.id(), &kept);
    }

    fn send(&self, to: NodeId, service: Service, payload: Bytes) -> bool {
        let frame = service.frame(payload);
        let session = self
            .sessions
            .get(&to)
            .filter(|hello| hello.level.has(Feature::CHORD_OVERLAY));
        session.is_some_and(|hello| self.links.send_in(hello.session, to, frame))
    }
}
