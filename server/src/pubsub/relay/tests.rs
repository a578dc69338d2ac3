use bailiwick_replication::{GroupId, LogIndex};
use bailiwick_settings::config::OutputBufferLimits;

use super::*;
use crate::pubsub::TrackingNote;

/// A member that follows, and has no clients.
struct Follower;

impl ExchangeObserver for Follower {
    fn is_for_clusters(&self, _: &Message<'_>, _: Option<NodeId>) -> bool {
        true
    }

    fn shows_standalone(&self) -> bool {
        false
    }

    fn has_series(&self) -> bool {
        true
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
            takes_part: true,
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

#[test]
fn a_member_that_replays_entries_from_before_level_8_skips_no_later_events() {
    let id = SeriesId {
        group: GroupId(0),
        is_events: true,
    };
    PubSub::new(Box::new(|_| false)).with_series(id, &Follower, |series| {
        series.pass_early_entry(stamp(5));
        let history = SeriesRange {
            after: stamp(6),
            through: stamp(9),
            has_dropped: false,
        };
        series.receive(SeriesSource::Peer(NodeId(1)), SeriesNote::Repeats(history));
        series.pass_early_entry(stamp(6));
        let first = AppliedEntry {
            previous: stamp(6),
            stamp: stamp(7),
            has_changes: true,
            reporter: None,
        };
        series.begin_entry(first, false);
        assert!(series.admit(first.stamp, 0));
    });
}
