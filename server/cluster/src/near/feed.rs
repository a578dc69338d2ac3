//! [`ReaderStream`]: the leader's end of the stream to one reader, without I/O.
//!
//! The reader confirms each update with a reading of its clock. Once the leader knows that its state
//! was the latest at some moment after a confirmation arrived, it sends that reading back with the
//! state. So the reader learns its age on its own clock.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_authority::authority::Coverage;
use bailiwick_group::group::Leases;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{LogIndex, NodeId};
use bailiwick_runtime::SendWindow;
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::readers::{CopyExport, CopyPoint};
use parking_lot::Mutex;

use super::{NearMessage, StreamId};

/// Longest time between two updates. A copy is up to twice this older than a round trip.
pub(super) const HEARTBEAT_NS: u64 = 20_000_000;
/// Shortest time between two updates for new entries, so that a busy group sends many at once.
const GAP_NS: u64 = 2_000_000;
/// Approximate size of the keys in an update. Writers wait while they are read.
const UPDATE_BYTES: usize = 256 << 10;
/// Checksums count as at least this size in the window, since the reader has to hash their values.
const CHECKSUMS_MIN_BYTES: usize = UPDATE_BYTES / 8;
/// Limits on the size and number of the updates that are not confirmed.
const WINDOW: SendWindow = SendWindow::new(4 << 20, 16 << 20);
const WINDOW_UPDATES: usize = 2048;

/// The times of a leader.
#[derive(Clone, Copy, Debug)]
pub struct FeedClocks {
    /// Of its monotonic clock.
    pub now_ns: u64,
    /// It still led at this time or later, and its state has all that was acknowledged before.
    pub confirmed_ns: u64,
    /// The group's time.
    pub group_ms: i64,
    /// The setting `lease-reads`.
    pub are_trusted: bool,
}

/// The export has to begin again.
pub(super) struct FeedLost;

/// A stream to a reader.
pub(super) struct ReaderStream {
    pub(super) stream: StreamId,
    pub(super) node: NodeId,
    pub(super) export: CopyExport,
    /// Time of the last confirmation, or of the start.
    pub(super) heard_ns: u64,
    /// The reader's age in its last confirmation.
    pub(super) age_ns: Option<u64>,
    /// That of the last message.
    sequence: u64,
    /// The oldest first.
    unconfirmed: VecDeque<UnconfirmedMessage>,
    unconfirmed_bytes: usize,
    window: SendWindow,
    /// False if all keys are sent even to a reader with a previous copy.
    pub(super) may_compare: bool,
    has_sent_update: bool,
    pub(super) has_sent_point: bool,
    /// True once the nodes of the region have been told to use this reader.
    pub(super) is_published: bool,
    /// Confirmations that were not sent back: their times of arrival, and the reader's clock.
    confirmations: VecDeque<(u64, u64)>,
    sent_ns: u64,
    /// The entry of the last update; `None` if more has to follow it.
    sent_index: Option<LogIndex>,
    sent_announcement: u64,
}

struct UnconfirmedMessage {
    bytes: usize,
    sent_ns: u64,
}

impl ReaderStream {
    /// Begins a stream, and returns its first message.
    pub(super) fn begin(
        (stream, node): (StreamId, NodeId),
        state: &State,
        coverage: Arc<Coverage>,
        now_ns: u64,
    ) -> (Self, NearMessage) {
        let (export, head) = CopyExport::begin(state, coverage);
        let feed = Self {
            stream,
            node,
            export,
            heard_ns: now_ns,
            age_ns: None,
            sequence: 0,
            unconfirmed: VecDeque::from([UnconfirmedMessage {
                bytes: 0,
                sent_ns: now_ns,
            }]),
            unconfirmed_bytes: 0,
            window: WINDOW,
            may_compare: true,
            has_sent_update: false,
            has_sent_point: false,
            is_published: false,
            confirmations: VecDeque::new(),
            sent_ns: now_ns,
            sent_index: None,
            sent_announcement: 0,
        };
        (feed, NearMessage::Start { stream, head })
    }

    /// Notes a confirmation, which has arrived by `now_ns`.
    pub(super) fn confirm(&mut self, sequence: u64, at_ns: u64, now_ns: u64) {
        self.acknowledge(sequence, now_ns);
        if self.confirmations.len() == WINDOW_UPDATES {
            self.confirmations.pop_front();
        }
        self.confirmations.push_back((now_ns, at_ns));
    }

    /// Notes that the reader has a previous copy, whose keys it may be able to reuse.
    pub(super) fn note_previous_copy(&mut self) {
        if self.sequence == 0 && self.may_compare {
            self.export.begin_comparison();
        }
    }

    /// Notes the answer to some checksums. Fails if an earlier answer was lost.
    pub(super) fn note_missing(
        &mut self,
        sequence: u64,
        key_hashes: &[u64],
        now_ns: u64,
    ) -> Result<(), FeedLost> {
        if sequence != self.sequence + 1 - self.unconfirmed.len() as u64 {
            return Err(FeedLost);
        }
        self.export.note_missing(key_hashes);
        self.acknowledge(sequence, now_ns);
        Ok(())
    }

    /// The time from which the next update is due; `None` until more is confirmed.
    pub(super) fn due_ns(&self, applied: LogIndex, announcement: u64) -> Option<u64> {
        // The answers to the start and to all checksums decide which keys are sent.
        let awaits_answers = !self.has_sent_update && !self.export.is_comparing();
        let is_open = (!awaits_answers || self.unconfirmed.is_empty())
            && self.unconfirmed.len() < WINDOW_UPDATES
            && self.window.has_room(self.unconfirmed_bytes);
        is_open.then(|| match self.sent_index {
            Some(index) if announcement == self.sent_announcement => match index == applied {
                true => self.sent_ns + HEARTBEAT_NS,
                false => self.sent_ns + GAP_NS,
            },
            _ => 0,
        })
    }

    /// Makes the next checksums, or else the next update.
    pub(super) fn update(
        &mut self,
        state: &State,
        leases: &Mutex<Leases>,
        clocks: FeedClocks,
    ) -> Result<NearMessage, FeedLost> {
        if let Some(checksums) = self.export.next_checksums(state, UPDATE_BYTES) {
            self.note_sent(checksums.0.len().max(CHECKSUMS_MIN_BYTES), clocks.now_ns);
            return Ok(NearMessage::Compare {
                stream: self.stream,
                sequence: self.sequence,
                checksums,
            });
        }
        let changes = self.export.next(state, clocks.group_ms, UPDATE_BYTES);
        let mut changes = changes.ok_or(FeedLost)?;
        let mut leases = leases.lock();
        if leases.leadership() != Some(self.stream.leadership) {
            return Err(FeedLost);
        }
        let mut as_of_ns = None;
        if let Some(point) = &mut changes.point {
            self.add_announcements(point, &leases);
            if !clocks.are_trusted {
                point.trusts_clocks = false;
                // This also stops the `FRESH` reads of a reader of level 7.
                point.expected.insert_all();
            }
            as_of_ns = self.take_confirmation(clocks).map(|(arrived_ns, at_ns)| {
                leases.grant(self.node, arrived_ns, self.export.coverage().has_fresh());
                at_ns
            });
        }
        self.note_sent(changes.bytes(), clocks.now_ns);
        self.has_sent_update = true;
        self.has_sent_point |= changes.point.is_some();
        self.sent_index = changes.point.as_ref().map(|point| point.index);
        self.sent_announcement = leases.last_announcement();
        Ok(NearMessage::Update {
            stream: self.stream,
            sequence: self.sequence,
            announcement: self.sent_announcement,
            as_of_ns,
            changes: Box::new(changes),
        })
    }

    fn note_sent(&mut self, bytes: usize, sent_ns: u64) {
        self.sequence += 1;
        self.unconfirmed
            .push_back(UnconfirmedMessage { bytes, sent_ns });
        self.unconfirmed_bytes += bytes;
        self.sent_ns = sent_ns;
    }

    fn acknowledge(&mut self, sequence: u64, now_ns: u64) {
        let left = self.sequence.saturating_sub(sequence) as usize;
        let confirmed = self.unconfirmed.len().saturating_sub(left);
        for message in self.unconfirmed.drain(..confirmed) {
            let round_trip = Duration::from_nanos(now_ns.saturating_sub(message.sent_ns));
            self.window
                .acknowledge(message.bytes, self.unconfirmed_bytes, round_trip);
            self.unconfirmed_bytes -= message.bytes;
        }
        self.heard_ns = now_ns;
    }

    fn add_announcements(&self, point: &mut CopyPoint, leases: &Leases) {
        let coverage = self.export.coverage();
        for footprint in leases.footprints(point.index) {
            // Names of other keys may have to stay in their region.
            (point.expected).add(&footprint.keys, |key| coverage.covers_fresh(key));
            if footprint.has_move {
                point.locked.insert_all();
            }
        }
    }

    /// The last confirmation that arrived before the state was known to be the latest.
    fn take_confirmation(&mut self, clocks: FeedClocks) -> Option<(u64, u64)> {
        let is_early = |(arrived_ns, _): &(u64, u64)| {
            *arrived_ns <= clocks.confirmed_ns || injected_bug::is_on(InjectedBug::FeedNotConfirmed)
        };
        let early = self.confirmations.partition_point(is_early);
        self.confirmations.drain(..early).next_back()
    }
}
