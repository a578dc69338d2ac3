//! The keyspace events of a group, or the messages of its scripts, in log order. No I/O.
//!
//! All members derive the same *series* from the log. Each keeps its end in a [`SeriesHistory`], and
//! each node has a [`SeriesCursor`] for what its subscribers have got.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bailiwick_group::group::EntryStamp;
use bailiwick_replication::{GroupId, NodeId};
use bytes::Bytes;

/// Time for which a message is kept for a change of leader.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(30);
/// Maximum memory of a history.
const HISTORY_MAX_BYTES: usize = 4 << 20;
/// Memory of a kept message besides its bytes.
const ENTRY_BYTES: usize = 160;

/// The name of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesId {
    pub group: GroupId,
    /// True for keyspace events, false for the messages of scripts.
    pub is_events: bool,
}

/// The place of a message in its series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SeriesPlace {
    pub(super) entry: EntryStamp,
    pub(super) number: u64,
}

impl SeriesPlace {
    pub(super) fn end_of(entry: EntryStamp) -> Self {
        Self {
            entry,
            number: u64::MAX,
        }
    }
}

/// The entries whose messages a member can repeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SeriesRange {
    pub(super) after: EntryStamp,
    pub(super) through: EntryStamp,
    /// True if earlier entries are known to have had messages.
    pub(super) has_dropped: bool,
}

pub(super) struct KeptMessage {
    pub(super) entry: EntryStamp,
    /// The classes of events that a recipient must want.
    pub(super) classes: u32,
    pub(super) payload: Bytes,
    pub(super) since: Instant,
}

#[derive(Default)]
pub(super) struct SeriesHistory {
    pub(super) range: SeriesRange,
    pub(super) messages: VecDeque<KeptMessage>,
    pub(super) memory_bytes: usize,
}

impl SeriesHistory {
    pub(super) fn keep(&mut self, message: KeptMessage) {
        let now = message.since;
        self.memory_bytes += ENTRY_BYTES + message.payload.len();
        self.messages.push_back(message);
        self.trim(now);
    }

    pub(super) fn trim(&mut self, now: Instant) {
        while let Some(first) = self.messages.front()
            && (self.memory_bytes > HISTORY_MAX_BYTES || now - first.since > KEPT_FOR)
        {
            self.memory_bytes -= ENTRY_BYTES + first.payload.len();
            self.note_dropped(first.entry);
            self.messages.pop_front();
        }
        if self.messages.is_empty() {
            self.messages.shrink_to_fit();
        }
    }

    pub(super) fn note_dropped(&mut self, entry: EntryStamp) {
        self.range.after = self.range.after.max(entry);
        self.range.has_dropped = true;
    }

    /// The last entry that may have had messages.
    pub(super) fn last_used(&self) -> EntryStamp {
        self.range
            .after
            .max(self.messages.back().map(|it| it.entry).unwrap_or_default())
    }
}

/// Who has last moved a cursor.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SeriesSource {
    #[default]
    Nobody,
    ThisNode,
    Peer(NodeId),
    /// A node on a ring whose link ended at this time, perhaps only for lack of use.
    Unlinked(Instant),
}

/// How far a node's subscribers have got a series.
#[derive(Default)]
pub(super) struct SeriesCursor {
    place: SeriesPlace,
    pub(super) source: SeriesSource,
    /// The period of interest in which it was moved. Between periods, leaders report no progress.
    pub(super) period: Option<u64>,
    pub(super) has_had_messages: bool,
}

impl SeriesCursor {
    /// Moves it forward. False if it has been there before.
    pub(super) fn advance(
        &mut self,
        place: SeriesPlace,
        source: SeriesSource,
        period: u64,
    ) -> bool {
        let is_new = place > self.place;
        (self.place, self.source, self.period) = (self.place.max(place), source, Some(period));
        is_new
    }

    /// Whether a source that repeats `range` would leave a gap behind this node's own log.
    pub(super) fn would_skip_own_log(&self, range: SeriesRange) -> bool {
        self.source == SeriesSource::ThisNode && self.place < SeriesPlace::end_of(range.after)
    }

    /// Continues with a source that repeats `range`. True if there is a gap before that.
    pub(super) fn switch(&mut self, range: SeriesRange, source: SeriesSource, period: u64) -> bool {
        let is_current = match self.source {
            SeriesSource::ThisNode => true,
            SeriesSource::Unlinked(since) if since.elapsed() > KEPT_FOR => false,
            _ => self.period == Some(period),
        };
        // New subscribers must not get what was published before their time.
        let start = if is_current {
            range.after
        } else {
            range.through
        };
        self.advance(SeriesPlace::end_of(start), source, period) && is_current
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::LogIndex;

    use super::*;

    const PEER: SeriesSource = SeriesSource::Peer(NodeId(1));

    fn place(time_ms: i64, index: u64) -> SeriesPlace {
        SeriesPlace::end_of(EntryStamp {
            time_ms,
            index: LogIndex(index),
        })
    }

    #[test]
    fn a_gap_counts_only_within_a_period_of_interest() {
        for (reached, period, has_gap, first_new) in [
            (6, 1, false, 7),
            (5, 1, false, 6),
            (4, 1, true, 6),
            (4, 2, false, 9),
        ] {
            let mut cursor = SeriesCursor::default();
            cursor.advance(place(0, reached), PEER, 1);
            let range = SeriesRange {
                after: place(0, 5).entry,
                through: place(0, 8).entry,
                has_dropped: true,
            };
            assert_eq!(cursor.switch(range, PEER, period), has_gap);
            assert_eq!(
                (1..10).find(|it| cursor.advance(place(0, *it), PEER, period)),
                Some(first_new)
            );
            assert!(cursor.advance(place(1, 1), PEER, period), "a new log");
        }
    }
}
