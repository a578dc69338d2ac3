//! The wait of a subscription until other nodes know of it.
//!
//! A node that lets one subscription time out is *overdue*, and later ones do not wait for it.
//! *Invariant: it is waited for again as soon as it has confirmed the subscription that it missed.*
//! The same holds for the broadcast over the ring.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::{Exchange, ExchangeState};
use crate::pubsub::HEARD_WITHIN;

/// Time for a broadcast whose echo is overdue, in round trips to the farthest linked node.
const BROADCAST_ROUND_TRIPS: u32 = 4;
/// Minimum of that time.
const BROADCAST_MIN: Duration = Duration::from_millis(50);

/// A subscription that other nodes have yet to confirm.
pub(in crate::pubsub) struct SubscriptionAck {
    versions: AwaitedVersions,
    confirmed: oneshot::Receiver<()>,
}

/// The versions of this node's interest that other nodes have to know.
#[derive(Clone, Copy)]
pub(super) struct AwaitedVersions {
    /// For all nodes, so that they send the messages.
    all: u64,
    /// For the nodes that are not far, so that they also count the subscribers.
    near: u64,
}

impl Exchange {
    /// Returns the confirmation of all subscriptions so far; `None` if none is needed.
    pub(in crate::pubsub) fn heard(&self, with_counts: bool) -> Option<SubscriptionAck> {
        let mut state = self.state.lock();
        let versions = AwaitedVersions {
            all: state.widened,
            near: if with_counts { state.version } else { 0 },
        };
        let is_heard = self.is_heard(&state, versions);
        if is_heard && self.heard_by_ring(&state.distant) >= versions.all {
            return None;
        }
        let (sender, confirmed) = oneshot::channel();
        state.waiting.push((versions, sender));
        if is_heard {
            self.release(&mut state);
        }
        Some(SubscriptionAck {
            versions,
            confirmed,
        })
    }

    pub(in crate::pubsub) async fn await_heard(&self, ack: SubscriptionAck) {
        let started = Instant::now();
        if timeout(HEARD_WITHIN, ack.confirmed).await.is_err() {
            return self.note_overdue(ack.versions.all.max(ack.versions.near));
        }
        let lacks_echo = self.heard_by_ring(&self.state.lock().distant) < ack.versions.all;
        if lacks_echo {
            // A hung node withholds the echo, but the broadcast still reaches healthy ones.
            let elapsed = started.elapsed();
            let spreading = BROADCAST_MIN.max(BROADCAST_ROUND_TRIPS * elapsed);
            sleep(spreading.min(HEARD_WITHIN.saturating_sub(elapsed))).await;
        }
    }

    /// Completes the waits for versions that every node knows, unless it is overdue.
    pub(super) fn release(&self, state: &mut ExchangeState) {
        let (all, near) = (self.heard_by_all(state), self.heard_nearby(state));
        for (_, waiting) in state
            .waiting
            .extract_if(.., |(it, _)| it.all <= all && it.near <= near)
        {
            // The caller may have stopped waiting.
            let _ = waiting.send(());
        }
    }

    fn note_overdue(&self, version: u64) {
        let mut state = self.state.lock();
        for peer in state.peers.values_mut().filter(|peer| peer.heard < version) {
            peer.missed = version;
        }
        if self.heard_by_ring(&state.distant) < version {
            // Versions after the last change of the summary are not broadcast.
            state.missed_by_ring = version.min(state.distant.changed);
        }
        self.release(&mut state);
    }

    fn is_heard(&self, state: &ExchangeState, versions: AwaitedVersions) -> bool {
        versions.all <= self.heard_by_all(state) && versions.near <= self.heard_nearby(state)
    }

    /// Like [`Exchange::heard_by_all`], for the nodes that are not far.
    fn heard_nearby(&self, state: &ExchangeState) -> u64 {
        let behind = state.peers.iter().filter(|(node, peer)| {
            (peer.missed..state.version).contains(&peer.heard) && !self.is_far(**node)
        });
        behind.map(|(_, peer)| peer.heard).fold(u64::MAX, u64::min)
    }

    /// The version of this node's interest that every node knows, unless it is overdue.
    fn heard_by_all(&self, state: &ExchangeState) -> u64 {
        let punctual = state
            .peers
            .values()
            .filter(|peer| peer.heard >= peer.missed);
        let ring =
            Some(self.heard_by_ring(&state.distant)).filter(|it| *it >= state.missed_by_ring);
        punctual
            .map(|peer| peer.heard)
            .chain(ring)
            .fold(u64::MAX, u64::min)
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::NodeId;

    use super::*;
    use crate::pubsub::exchange::Peer;

    #[tokio::test(start_paused = true)]
    async fn a_hung_node_is_waited_for_once_and_again_after_it_has_answered() {
        let (exchange, healthy, hung) = (Exchange::default(), NodeId(2), NodeId(3));
        exchange
            .state
            .lock()
            .peers
            .extend([healthy, hung].map(|it| (it, Peer::default())));
        let subscribe = || {
            exchange.state.lock().widened += 1;
            exchange.heard(false).unwrap()
        };
        let confirm = |node, version| {
            let mut state = exchange.state.lock();
            state.peers.get_mut(&node).unwrap().heard = version;
            exchange.release(&mut state);
        };
        let first = subscribe();
        confirm(healthy, 1);
        exchange.await_heard(first).await;

        let mut second = subscribe();
        assert!(second.confirmed.try_recv().is_err());
        confirm(healthy, 2);
        assert!(second.confirmed.try_recv().is_ok());

        confirm(hung, 1);
        let mut third = subscribe();
        confirm(healthy, 3);
        assert!(third.confirmed.try_recv().is_err());
        confirm(hung, 3);
        assert!(third.confirmed.try_recv().is_ok());
    }
}
