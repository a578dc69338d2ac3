use std::sync::atomic::Ordering;

use bailiwick_replication::{GroupId, LogIndex};
use bailiwick_settings::config::OutputBufferLimits;

use super::*;
use crate::clients::Client;
use crate::pubsub::{SubscriptionKind, TrackingNote};

/// A node that does not lead.
struct Node {
    is_member: bool,
    is_upgraded: bool,
}

const FOLLOWER: Node = Node {
    is_member: true,
    is_upgraded: true,
};

const EVENTS: SeriesId = SeriesId {
    group: GroupId(0),
    is_events: true,
};

impl ExchangeObserver for Node {
    fn is_for_clusters(&self, _: &Message<'_>, _: Option<NodeId>) -> bool {
        true
    }

    fn shows_standalone(&self) -> bool {
        false
    }

    fn has_series(&self) -> bool {
        self.is_upgraded
    }

    fn is_loading(&self) -> bool {
        false
    }

    fn is_catching_up(&self) -> bool {
        true
    }

    fn limits(&self) -> OutputBufferLimits {
        unreachable!("no message is delivered")
    }

    fn role(&self, _: GroupId) -> GroupRole {
        GroupRole {
            takes_part: self.is_member,
            ..GroupRole::default()
        }
    }

    fn hear(&self, _: NodeId, _: TrackingNote) {}

    fn down(&self, _: NodeId) {}

    fn tick(&self) {}

    fn review(&self) {}

    fn is_idle(&self) -> bool {
        true
    }
}

fn stamp(index: u64) -> EntryStamp {
    EntryStamp {
        time_ms: 1,
        index: LogIndex(index),
    }
}

fn entry(index: u64) -> AppliedEntry {
    AppliedEntry {
        previous: stamp(index - 1),
        stamp: stamp(index),
        has_changes: true,
        reporter: None,
    }
}

#[test]
fn a_member_that_replays_entries_from_before_level_8_skips_no_later_events() {
    PubSub::new(Box::new(|_| false)).with_series(EVENTS, &FOLLOWER, |series| {
        assert!(series.pass_early_entry(entry(5)));
        let history = SeriesRange {
            after: stamp(6),
            through: stamp(9),
            has_dropped: false,
        };
        series.receive(SeriesSource::Peer(NodeId(1)), SeriesNote::Repeats(history));
        assert!(series.pass_early_entry(entry(6)));
        series.begin_entry(entry(7), false);
        assert!(series.admit(stamp(7), 0));
    });
}

/// A member that has applied five entries below level 8, and its subscriber of events.
fn member_with_subscriber() -> (PubSub, Arc<Client>) {
    let pubsub = PubSub::new(Box::new(|_| false));
    let client = Arc::new(Client::new(1, String::new(), String::new(), 0, 0));
    pubsub.subscribe(SubscriptionKind::Pattern, b"__key*", &client);
    pubsub.set_classes(u32::MAX);
    pubsub.with_series(EVENTS, &FOLLOWER, |series| {
        assert!((1..=5).all(|index| series.pass_early_entry(entry(index))));
    });
    (pubsub, client)
}

#[test]
fn a_checkpoint_from_before_level_8_disconnects_the_subscribers() {
    let (pubsub, client) = member_with_subscriber();
    assert!(!client.closing.load(Ordering::Acquire));
    let checkpoint = AppliedEntry {
        previous: stamp(9),
        ..entry(9)
    };
    pubsub.with_series(EVENTS, &FOLLOWER, |series| {
        series.pass_early_entry(checkpoint);
    });
    assert!(client.closing.load(Ordering::Acquire));
}

#[test]
fn a_former_member_has_a_gap_only_if_it_has_left_after_the_upgrade() {
    for is_upgraded in [false, true] {
        let (pubsub, client) = member_with_subscriber();
        let former = Node {
            is_member: false,
            is_upgraded,
        };
        pubsub.review_series(&former);
        let history = SeriesRange {
            after: stamp(8),
            through: stamp(8),
            has_dropped: false,
        };
        pubsub.with_series(EVENTS, &former, |series| {
            series.receive(SeriesSource::Peer(NodeId(1)), SeriesNote::Repeats(history));
        });
        assert_eq!(client.closing.load(Ordering::Acquire), is_upgraded);
    }
}
