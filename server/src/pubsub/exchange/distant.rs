//! Listeners on nodes to which there may be no link.
//!
//! The ring carries a summary of each node's interest. A message that matches one opens the link,
//! and waits until the node has announced its exact interest over it. Messages never take another
//! way than that link, so they keep their order.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::{Duration, Instant};

use bailiwick_cluster::overlay::{InterestExchange, Overlay};
use bailiwick_replication::NodeId;
use bailiwick_replication::link::Links;
use bytes::Bytes;

use super::{Exchange, ExchangeState, WINDOW_BYTES};
use crate::pubsub::summary::{InterestSummary, OwnHashes, hashes_of};
use crate::pubsub::{Message, PubSub, wire};

/// Maximum time for which messages wait for a link.
const HELD_FOR: Duration = Duration::from_secs(10);

/// The exchange's state for a cluster that is no mesh.
#[derive(Default)]
pub(super) struct Distant {
    pub(super) overlay: Weak<Overlay>,
    pub(super) own: OwnHashes,
    /// The version of the interest with which the summary last changed, and the one that all have.
    pub(super) changed: u64,
    spread: u64,
    pub(super) summaries: BTreeMap<NodeId, InterestSummary>,
    held: BTreeMap<NodeId, HeldMessages>,
}

/// Invariant: `bytes <= WINDOW_BYTES` unless a single message is longer.
struct HeldMessages {
    payloads: Vec<Bytes>,
    bytes: u64,
    since: Instant,
}

impl Exchange {
    /// Has a new summary spread.
    pub(super) fn note_summary(&self, state: &mut ExchangeState) {
        state.distant.changed = state.version;
        if self.uses_ring()
            && let Some(overlay) = state.distant.overlay.upgrade()
        {
            overlay.wake();
        }
    }

    /// The version up to which nodes without a link know this node's interest.
    pub(super) fn heard_by_ring(&self, distant: &Distant) -> u64 {
        match distant.spread < distant.changed && self.uses_ring() {
            true => distant.spread,
            false => u64::MAX,
        }
    }

    /// Holds a message for the nodes that may want it and have not said so over a link.
    pub(super) fn hold_for_unlinked(
        &self,
        state: &mut ExchangeState,
        message: &Message<'_>,
        is_meant: &dyn Fn(NodeId, u32) -> bool,
    ) {
        let mut hashes = None;
        let wanting = state.distant.summaries.iter().filter(|(node, summary)| {
            !state.peers.get(node).is_some_and(|peer| peer.is_ready)
                && summary.has_any(hashes.get_or_insert_with(|| hashes_of(message)))
                && is_meant(**node, summary.classes)
        });
        let mut encoded = None;
        for node in wanting.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.hold(
                &mut state.distant,
                node,
                encoded.get_or_insert_with(|| wire::publish(message)),
            );
        }
    }

    /// Keeps a message for the next session with a node.
    pub(super) fn hold(&self, distant: &mut Distant, node: NodeId, payload: &Bytes) {
        self.links.get().inspect(|links| links.need(node));
        let held = distant.held.entry(node).or_insert_with(|| HeldMessages {
            payloads: Vec::new(),
            bytes: 0,
            since: Instant::now(),
        });
        if held.bytes > 0 && held.bytes + payload.len() as u64 > WINDOW_BYTES {
            return self.note_dropped(node);
        }
        held.bytes += payload.len() as u64;
        held.payloads.push(payload.clone());
    }

    /// Sends what was held for a node that has become ready.
    pub(super) fn send_held(&self, state: &mut ExchangeState, node: NodeId) {
        if let Some(links) = self.links.get()
            && let Some(peer) = state.peers.get_mut(&node).filter(|peer| peer.is_ready)
            && let Some(held) = state.distant.held.remove(&node)
        {
            peer.sent += held.bytes;
            for payload in held.payloads {
                if !links.send_in(peer.session, node, wire::frame(payload.clone())) {
                    self.hold(&mut state.distant, node, &payload);
                }
            }
        }
    }

    /// Keeps asking for the links that messages wait for, and drops those that have waited too long.
    pub(in crate::pubsub) fn review_held(&self) {
        self.state.lock().distant.held.retain(|node, held| {
            let stays = held.since.elapsed() < HELD_FOR;
            match self.links.get().filter(|_| stays) {
                Some(links) => links.need(*node),
                None => held.payloads.iter().for_each(|_| self.note_dropped(*node)),
            }
            stays
        });
    }

    pub(in crate::pubsub) fn set_overlay(&self, overlay: Weak<Overlay>) {
        self.state.lock().distant.overlay = overlay;
    }

    pub(super) fn uses_ring(&self) -> bool {
        !self.links.get().is_none_or(Links::is_mesh)
    }
}

impl InterestExchange for PubSub {
    fn summary(&self, known: Option<u64>) -> Option<(u64, Vec<u8>)> {
        let state = self.exchange.state.lock();
        let is_new = known < Some(state.distant.changed);
        is_new.then(|| (state.version, state.distant.own.encode(state.classes)))
    }

    fn note_spread(&self, version: u64) {
        let mut state = self.exchange.state.lock();
        state.distant.spread = state.distant.spread.max(version);
        self.exchange.release(&mut state);
    }

    fn set_summary(&self, node: NodeId, summary: &[u8]) {
        let mut state = self.exchange.state.lock();
        match InterestSummary::decode(summary) {
            Some(summary) => state.distant.summaries.insert(node, summary),
            None => state.distant.summaries.remove(&node),
        };
        self.exchange.note_interest(&state);
    }
}
