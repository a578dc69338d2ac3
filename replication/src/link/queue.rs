//! Frames that wait to be sent to one peer.
//!
//! Owns the bounded queues, one for each class, and the [`Outbox`] from which a connection writes.
//! Any thread pushes. The connection takes whole queues by swapping, so that the lock is held only
//! briefly, and encodes outside the lock. Frames count as waiting until they are encoded.
//!
//! Nobody waits for a full queue: the push fails and the link is cut, because a new session serves
//! a peer that is this far behind better than a gap would.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;

use super::codec::{self, HEADER_BYTES};
use super::payload::SplitPayload;
use super::session::{Signal, Slot};
use super::transit::{self, STAMP_EVERY_MS};
use super::types::{Class, Frame, LinkLimits};
use crate::CausalClock;

/// Approximate size of one write of a connection, so that urgent frames need not wait for more.
const FLUSH_BYTES: usize = 256 << 10;
/// From this size on, a part of a payload is written from its own buffer.
const SHARED_BYTES: usize = 32 << 10;
/// A write buffer that has grown beyond this is freed when it runs empty.
const KEEP_BYTES: usize = 1 << 20;

/// Outcome of a push.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Pushed {
    /// The frame was queued; `wake` is true if the connection has not been told yet that frames
    /// wait.
    Queued { wake: bool },
    /// There is no session, or a different one.
    Closed,
    /// There is no room. The queue is closed now.
    Overflow,
    /// The frame exceeds the longest message. The queue is closed now.
    Oversized,
}

/// A frame that waits.
#[derive(Debug)]
struct QueuedFrame {
    frame: Frame<SplitPayload>,
    /// The time at which it was queued; `None` if the peer is not told.
    stamp_ms: Option<u64>,
}

/// Invariant: `bytes[c]` is the size of all waiting frames of class `c`, headers included, and at
/// most its limit.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The session that frames are accepted for.
    session: Option<u64>,
    waiting: [VecDeque<QueuedFrame>; 3],
    bytes: [usize; 3],
    frames: [usize; 3],
    /// Whether the consensus and the bulk connection have been told that frames wait.
    signaled: [bool; 2],
    /// The clock that goes ahead of the frames; `None` if the peer would not understand it.
    pub(super) clock: Option<&'static CausalClock>,
    /// True if the peer understands stamps and delays.
    pub(super) uses_stamps: bool,
}

impl Queue {
    pub(super) fn open(&mut self, session: u64) {
        self.close();
        self.session = Some(session);
    }

    /// Closes the queue and drops all waiting frames.
    pub(super) fn close(&mut self) {
        *self = Queue::default();
    }

    /// Takes no more frames, but keeps those that wait. Returns whether all have been encoded.
    pub(super) fn seal(&mut self) -> bool {
        self.session = None;
        self.len().0 == 0
    }

    /// Whether all frames of the other classes have been written.
    pub(super) fn has_only_bulk(&self) -> bool {
        self.len().0 == self.frames[Class::Bulk as usize]
    }

    /// Adds a frame; with `session`, only if that is the current one.
    pub(super) fn push(
        &mut self,
        frame: Frame<SplitPayload>,
        session: Option<u64>,
        limits: &LinkLimits,
    ) -> Pushed {
        if self.session.is_none() || session.is_some_and(|wanted| self.session != Some(wanted)) {
            return Pushed::Closed;
        }
        let class = frame.class as usize;
        let waiting = self.bytes[class];
        let bytes = waiting + HEADER_BYTES + frame.payload.len();
        if frame.payload.len() > limits.max_message_bytes {
            self.close();
            return Pushed::Oversized;
        }
        // A single frame is accepted whatever its size, or it could never be sent.
        if waiting > 0 && bytes > limits.queue_bytes(frame.class) {
            self.close();
            return Pushed::Overflow;
        }
        let channel = usize::from(frame.class == Class::Bulk);
        self.bytes[class] = bytes;
        self.frames[class] += 1;
        let stamp_ms = (self.uses_stamps && frame.class != Class::Urgent).then(transit::now_ms);
        self.waiting[class].push_back(QueuedFrame { frame, stamp_ms });
        let wake = !std::mem::replace(&mut self.signaled[channel], true);
        Pushed::Queued { wake }
    }

    /// Whether frames wait that the (consensus, bulk) connection has not taken yet.
    pub(super) fn signaled(&self) -> [bool; 2] {
        self.signaled
    }

    /// Size of the frames that wait for the consensus connection.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.bytes[Class::Urgent as usize] + self.bytes[Class::Ordered as usize]
    }

    /// Number and size of all waiting frames.
    pub(super) fn len(&self) -> (usize, usize) {
        (self.frames.iter().sum(), self.bytes.iter().sum())
    }
}

/// The writing side of one outgoing connection.
pub(super) struct Outbox {
    classes: &'static [Class],
    taken: [VecDeque<QueuedFrame>; 3],
    /// Encoded bytes of the first frame taken, for each class.
    offset: [usize; 3],
    /// Frames and bytes encoded since the queue was last locked.
    done: [(usize, usize); 3],
    /// What is written before `out`: large payloads, and the bytes between them.
    pieces: VecDeque<Bytes>,
    out: Vec<u8>,
    written: usize,
    /// The last reading of the causal clock that was sent.
    told_ms: i64,
    /// Frames that were queued before this time need no stamp of their own.
    next_stamp_ms: u64,
}

impl Outbox {
    pub(super) fn new(slot: Slot) -> Outbox {
        Outbox {
            classes: match slot {
                Slot::Out => &[Class::Urgent, Class::Ordered],
                Slot::BulkOut => &[Class::Bulk],
                Slot::In | Slot::BulkIn => &[],
            },
            taken: Default::default(),
            offset: [0; 3],
            done: [(0, 0); 3],
            pieces: VecDeque::new(),
            out: Vec::new(),
            written: 0,
            told_ms: 0,
            next_stamp_ms: 0,
        }
    }

    /// The next bytes that are ready to be written; empty if there are none.
    pub(super) fn pending(&self) -> &[u8] {
        self.pieces
            .front()
            .map_or(&self.out[self.written..], |piece| piece)
    }

    /// The same, and the bytes that follow them.
    pub(super) fn pending_slices(&self) -> [IoSlice<'_>; 3] {
        let pieces = self.pieces.iter().map(|piece| &piece[..]);
        let mut all = pieces.chain([&self.out[self.written..]]);
        std::array::from_fn(|_| IoSlice::new(all.next().unwrap_or_default()))
    }

    /// Removes the first `bytes` of them, which have been written.
    pub(super) fn advance(&mut self, mut bytes: usize) {
        while let Some(piece) = self.pieces.front_mut() {
            if bytes < piece.len() {
                return piece.advance(bytes);
            }
            bytes -= piece.len();
            self.pieces.pop_front();
        }
        self.written += bytes;
        if self.written == self.out.len() {
            self.written = 0;
            self.out.clear();
            self.out.shrink_to(KEEP_BYTES);
        }
    }

    /// The buffer to which probes and their answers are appended.
    pub(super) fn control(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Takes the waiting frames and encodes the next portion of them, unless there are unwritten
    /// bytes. Returns the number of frames and payload bytes completed, for each class.
    pub(super) fn refill(&mut self, queue: &Mutex<Queue>, signal: &Signal) -> [(usize, usize); 3] {
        if !self.pending().is_empty() || self.classes.is_empty() {
            return [(0, 0); 3];
        }
        let mut queue = queue.lock();
        // A connection is killed before the queue opens for the next session, whose frames it must
        // not take. On another thread than the links thread, only the lock makes that certain.
        if signal.is_killed() {
            return [(0, 0); 3];
        }
        self.take(&mut queue);
        // It is read after the frames were taken, so it is not behind what they tell.
        let moment_ms = queue.clock.map_or(0, CausalClock::latest_ms);
        drop(queue);
        if moment_ms > self.told_ms && self.taken.iter().any(|it| !it.is_empty()) {
            codec::encode_clock(&mut self.out, moment_ms);
            self.told_ms = moment_ms;
        }
        for class in self.classes {
            self.encode(*class as usize);
        }
        self.done
    }

    fn take(&mut self, queue: &mut Queue) {
        for class in self.classes.iter().map(|class| *class as usize) {
            let (frames, bytes) = std::mem::take(&mut self.done[class]);
            // If the queue was closed and opened again, the counts belong to another session.
            queue.frames[class] = queue.frames[class].saturating_sub(frames);
            let bytes = bytes + frames * HEADER_BYTES;
            queue.bytes[class] = queue.bytes[class].saturating_sub(bytes);
            if self.taken[class].is_empty() {
                std::mem::swap(&mut self.taken[class], &mut queue.waiting[class]);
            }
        }
        let more = |class: &Class| !queue.waiting[*class as usize].is_empty();
        let channel = usize::from(self.classes.contains(&Class::Bulk));
        queue.signaled[channel] = self.classes.iter().any(more);
    }

    fn encode(&mut self, class: usize) {
        let mut shared_bytes: usize = self.pieces.iter().map(Bytes::len).sum();
        while shared_bytes + self.out.len() < FLUSH_BYTES || class == Class::Urgent as usize {
            let Some(QueuedFrame { frame, stamp_ms }) = self.taken[class].front() else {
                return;
            };
            if let Some(stamp_ms) = stamp_ms.filter(|it| *it >= self.next_stamp_ms) {
                codec::encode_stamp(&mut self.out, stamp_ms);
                self.next_stamp_ms = stamp_ms + STAMP_EVERY_MS;
            }
            let part = codec::encode_header(&mut self.out, frame, self.offset[class]);
            self.offset[class] = part.end;
            for (buffer, range) in frame.payload.parts(part) {
                if range.len() < SHARED_BYTES {
                    self.out.extend_from_slice(&buffer[range]);
                    continue;
                }
                shared_bytes += self.out.len() + range.len();
                // An empty piece would look like the end of the pending bytes.
                if !self.out.is_empty() {
                    self.pieces.push_back(Bytes::copy_from_slice(&self.out));
                    self.out.clear();
                }
                self.pieces.push_back(buffer.slice(range));
            }
            if self.offset[class] == frame.payload.len() {
                self.offset[class] = 0;
                self.done[class].0 += 1;
                self.done[class].1 += frame.payload.len();
                self.taken[class].pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigurationId, GroupId};

    fn frame(class: Class, len: usize) -> Frame<SplitPayload> {
        Frame {
            class,
            group: GroupId(1),
            configuration: ConfigurationId(1),
            payload: SplitPayload {
                head: vec![0; len].into(),
                body: Bytes::new(),
            },
        }
    }

    fn open() -> Queue {
        let mut queue = Queue::default();
        queue.open(3);
        queue
    }

    #[test]
    fn only_the_first_of_many_frames_wakes_the_links() {
        let (mut queue, limits) = (open(), LinkLimits::default());
        let wakes = |queue: &mut Queue| queue.push(frame(Class::Urgent, 1), None, &limits);
        assert_eq!(wakes(&mut queue), Pushed::Queued { wake: true });
        assert_eq!(wakes(&mut queue), Pushed::Queued { wake: false });
        let queue = Mutex::new(queue);
        let mut outbox = Outbox::new(Slot::Out);
        assert_eq!(outbox.refill(&queue, &Signal::default())[0], (2, 2));
        assert_eq!(wakes(&mut queue.lock()), Pushed::Queued { wake: true });
    }

    #[test]
    fn a_frame_for_another_session_is_not_taken() {
        let (mut queue, limits) = (open(), LinkLimits::default());
        let mut push = |session| queue.push(frame(Class::Urgent, 1), Some(session), &limits);
        assert_eq!(push(2), Pushed::Closed);
        assert_eq!(push(3), Pushed::Queued { wake: true });
    }

    #[test]
    fn a_killed_connection_takes_no_frame_of_the_next_session() {
        let (queue, signal) = (Mutex::new(open()), Signal::default());
        signal.kill();
        let limits = LinkLimits::default();
        queue.lock().push(frame(Class::Ordered, 1), None, &limits);
        let mut outbox = Outbox::new(Slot::Out);
        outbox.refill(&queue, &signal);
        assert!(outbox.pending().is_empty());
        assert_eq!(queue.lock().signaled(), [true, false]);
    }

    #[test]
    fn a_full_queue_closes_and_frees_what_it_held() {
        let (mut queue, mut limits) = (open(), LinkLimits::default());
        limits.ordered_queue_bytes = 1000;
        let pushed = queue.push(frame(Class::Ordered, 900), None, &limits);
        assert!(matches!(pushed, Pushed::Queued { .. }));
        let pushed = queue.push(frame(Class::Ordered, 900), None, &limits);
        assert_eq!(pushed, Pushed::Overflow);
        assert_eq!(queue.len(), (0, 0));
        let pushed = queue.push(frame(Class::Ordered, 1), None, &limits);
        assert_eq!(pushed, Pushed::Closed);
    }

    #[test]
    fn a_split_payload_is_written_like_a_whole_one_and_its_body_is_not_copied() {
        let whole: Bytes = (0..2 * FLUSH_BYTES).map(|at| (at % 251) as u8).collect();
        let written = |seam: usize| {
            let mut frame = frame(Class::Ordered, 0);
            frame.payload = SplitPayload {
                head: whole.slice(..seam),
                body: whole.slice(seam..),
            };
            let (queue, mut outbox) = (Mutex::new(open()), Outbox::new(Slot::Out));
            queue.lock().push(frame, None, &LinkLimits::default());
            let (mut wire, mut shared_bytes) = (Vec::new(), 0);
            loop {
                outbox.refill(&queue, &Signal::default());
                let pending = outbox.pending();
                if pending.is_empty() {
                    break;
                }
                if whole.as_ptr_range().contains(&pending.as_ptr()) {
                    shared_bytes += pending.len();
                }
                wire.extend_from_slice(pending);
                let bytes = pending.len();
                outbox.advance(bytes);
            }
            assert!(shared_bytes >= whole.len() - seam, "seam at {seam}");
            wire
        };
        let expected = written(whole.len());
        for seam in [0, 62, SHARED_BYTES, FLUSH_BYTES, FLUSH_BYTES + 1] {
            assert!(written(seam) == expected, "seam at {seam}");
        }
    }

    #[test]
    fn what_is_encoded_no_longer_counts() {
        let (mut queue, limits) = (open(), LinkLimits::default());
        queue.push(frame(Class::Ordered, 3 * FLUSH_BYTES), None, &limits);
        let queue = Mutex::new(queue);
        let mut outbox = Outbox::new(Slot::Out);
        for _ in 0..3 {
            outbox.refill(&queue, &Signal::default());
            assert_eq!(queue.lock().len().0, 1);
            let bytes = outbox.pending_slices().iter().map(|it| it.len()).sum();
            assert_eq!(bytes, HEADER_BYTES + FLUSH_BYTES);
            outbox.advance(bytes);
        }
        outbox.refill(&queue, &Signal::default());
        assert_eq!(queue.lock().len(), (0, 0));
        assert!(outbox.pending().is_empty());
    }
}
