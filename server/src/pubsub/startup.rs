//! The time after a node's start in which it would lose messages, or repeat old events.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bailiwick_replication::NodeId;
use bailiwick_replication::link::Links;
use parking_lot::Mutex;

use super::{ExchangeObserver, PubSub};

/// Maximum time for which clients wait for other nodes, which may be down.
const MET_WITHIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct PubSubStartup {
    is_under_way: AtomicBool,
    /// `None` while the node loads, and has no links.
    meeting: Mutex<Option<PeerMeeting>>,
}

struct PeerMeeting {
    since: Instant,
    others: Vec<NodeId>,
}

impl PubSub {
    /// Says that the node will have other nodes, for which its clients have to wait.
    pub fn expect_cluster(&self) {
        self.startup.is_under_way.store(true, Ordering::Release);
    }

    /// Sets the links to the other nodes.
    pub fn connect(&self, links: Links, others: Vec<NodeId>) {
        self.exchange.connect(links);
        self.exchange.assume_interest(&others);
        *self.startup.meeting.lock() = Some(PeerMeeting {
            since: Instant::now(),
            others,
        });
    }

    /// Whether subscriptions have to wait.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        self.startup.is_under_way.load(Ordering::Acquire)
    }

    /// Whether publishers have to wait. In a mesh, their messages can wait instead.
    #[must_use]
    pub fn holds_publishers(&self) -> bool {
        self.is_starting() && (self.exchange.uses_ring() || self.startup.meeting.lock().is_none())
    }

    pub(super) fn review_startup(&self, observer: &dyn ExchangeObserver) {
        let is_over = |meeting: &PeerMeeting| {
            let met = self.exchange.count_met(&meeting.others);
            let is_complete = met == meeting.others.len() && !observer.is_loading();
            (is_complete || meeting.since.elapsed() > MET_WITHIN)
                && (met == 0 || !observer.is_catching_up())
        };
        if self.is_starting() && self.startup.meeting.lock().as_ref().is_some_and(is_over) {
            self.startup.is_under_way.store(false, Ordering::Release);
        }
    }
}
