//! Listeners on nodes to which there may be no link.
//!
//! The ring carries a summary of each node's interest. A message that matches one opens the link,
//! and waits for it. Messages never take another way than that link, so they keep their order.

use std::collections::BTreeMap;
use std::sync::Weak;

use bailiwick_cluster::overlay::{InterestExchange, Overlay};
use bailiwick_replication::NodeId;
use bailiwick_replication::link::Links;

use super::{Exchange, ExchangeState};
use crate::pubsub::PubSub;
use crate::pubsub::summary::{InterestSummary, OwnHashes};

/// The exchange's state for a cluster that is no mesh.
#[derive(Default)]
pub(super) struct Distant {
    pub(super) overlay: Weak<Overlay>,
    pub(super) own: OwnHashes,
    /// The version of the interest with which the summary last changed, and the one that all have.
    pub(super) changed: u64,
    spread: u64,
    pub(super) summaries: BTreeMap<NodeId, InterestSummary>,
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

    pub(in crate::pubsub) fn set_overlay(&self, overlay: Weak<Overlay>) {
        self.state.lock().distant.overlay = overlay;
    }

    pub(in crate::pubsub) fn uses_ring(&self) -> bool {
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
        state.correspondents.entry(node).or_default();
        match InterestSummary::decode(summary) {
            Some(summary) => state.distant.summaries.insert(node, summary),
            None => state.distant.summaries.remove(&node),
        };
        self.exchange.note_interest(&state);
    }
}
