//! [`ChunkWindow`]: the chunks of a move that are in flight, and how many bytes they may have.
//!
//! The window grows while answers take about as long as the fastest one, and shrinks when chunks
//! begin to queue. It therefore fills a long link, and does not delay clients on a slow link or at a
//! busy destination.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::{self, SentRequest};
use bailiwick_replication::GroupId;

use super::step::Answer;

/// Size of the first and smallest window.
const MIN_BYTES: usize = 512 << 10;
/// Maximum size of all windows of a node for one destination: 60 MB/s over 200 ms.
const DESTINATION_BYTES: usize = 12 << 20;
/// Maximum size of all windows of a node.
const NODE_BYTES: usize = 64 << 20;
/// Number of request batches in a full window. The proxy keeps 16 in flight to a group, and clients
/// need some of them.
const REQUEST_BATCHES: usize = 12;
/// Time after which the smallest window forgets the fastest answer, in case the route has changed.
const FASTEST_LIFETIME: Duration = Duration::from_secs(5);

/// The chunks of one attempt that have no answer yet.
pub(super) struct ChunkWindow {
    to: GroupId,
    /// Commands that wait to fill a request batch.
    unsent: Vec<Vec<Vec<u8>>>,
    sent: VecDeque<SentChunk>,
    size: WindowSize,
    /// Number of moves that share the request batches for the destination.
    sharers: usize,
}

struct SentChunk {
    request: SentRequest,
    bytes: usize,
    at: Instant,
}

/// Invariant: `bytes >= MIN_BYTES`.
struct WindowSize {
    bytes: usize,
    fastest: Duration,
    fastest_at: Instant,
}

/// The numbers of moves that a node is copying.
#[derive(Clone, Copy)]
pub(super) struct RunningCopies {
    pub(super) to_destination: usize,
    pub(super) total: usize,
}

impl ChunkWindow {
    pub(super) fn new(to: GroupId) -> Self {
        Self {
            to,
            unsent: Vec::new(),
            sent: VecDeque::new(),
            size: WindowSize::new(Instant::now()),
            sharers: 1,
        }
    }

    /// The number of bytes that may be in flight.
    pub(super) fn bytes(&self) -> usize {
        self.size.bytes
    }

    /// Sends a chunk, possibly together with the following ones.
    pub(super) fn push(&mut self, node: &NodeCore, command: Vec<Vec<u8>>) {
        self.unsent.push(command);
        let bytes: usize = self.unsent.iter().flatten().map(Vec::len).sum();
        if bytes >= self.size.bytes * self.sharers / REQUEST_BATCHES {
            self.flush(node);
        }
    }

    /// Sends the chunks that wait for following ones.
    pub(super) fn flush(&mut self, node: &NodeCore) {
        let (commands, at) = (std::mem::take(&mut self.unsent), Instant::now());
        let requests = internal_request::send_all(node, self.to, &commands);
        for (request, command) in requests.into_iter().zip(commands) {
            let bytes = command.iter().map(Vec::len).sum();
            self.sent.push_back(SentChunk { request, bytes, at });
        }
    }

    /// Waits for the oldest answer.
    pub(super) fn pop(&mut self, node: &NodeCore, copies: RunningCopies) -> Option<Answer> {
        if self.sent.is_empty() {
            self.flush(node);
        }
        let chunk = self.sent.pop_front()?;
        let answer = chunk.request.wait();
        self.sharers = copies.to_destination.max(1);
        let limit = (DESTINATION_BYTES / self.sharers).min(NODE_BYTES / copies.total.max(1));
        (self.size).adjust(chunk.bytes, chunk.at.elapsed(), limit, Instant::now());
        Some(answer)
    }

    /// Forgets the chunks whose answers no longer matter.
    pub(super) fn clear(&mut self) {
        self.unsent.clear();
        self.sent.clear();
    }
}

impl WindowSize {
    fn new(now: Instant) -> Self {
        Self {
            bytes: MIN_BYTES,
            fastest: Duration::MAX,
            fastest_at: now,
        }
    }

    /// Within one round trip, the window triples or halves at most.
    fn adjust(&mut self, answered_bytes: usize, delay: Duration, limit: usize, now: Instant) {
        let is_outdated = self.bytes == MIN_BYTES && now > self.fastest_at + FASTEST_LIFETIME;
        if delay < self.fastest || is_outdated {
            (self.fastest, self.fastest_at) = (delay, now);
        }
        let wanted = match delay <= self.fastest * 3 / 2 {
            true => self.bytes + 2 * answered_bytes,
            false => self.bytes.saturating_sub(answered_bytes / 2),
        };
        self.bytes = wanted.min(limit).max(MIN_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: usize = 128 << 10;
    const CHUNKS: usize = 800;

    struct SimulatedCopy {
        mb_per_s: f64,
        largest_window: usize,
        longest_delay: Duration,
    }

    /// Copies about 100 MB over a simulated link.
    fn copy(round_trip_ms: u64, link_mb_per_s: f64) -> SimulatedCopy {
        let start = Instant::now();
        let (mut size, mut in_flight) = (WindowSize::new(start), VecDeque::new());
        let (mut now, mut link_free_at) = (start, start);
        let (mut largest_window, mut longest_delay) = (0, Duration::ZERO);
        for _ in 0..CHUNKS {
            while in_flight.len() * CHUNK < size.bytes {
                let transmission = Duration::from_secs_f64(CHUNK as f64 / link_mb_per_s / 1e6);
                link_free_at = link_free_at.max(now) + transmission;
                in_flight.push_back(now..link_free_at + Duration::from_millis(round_trip_ms));
            }
            let flight = in_flight.pop_front().unwrap();
            now = flight.end;
            size.adjust(CHUNK, now - flight.start, DESTINATION_BYTES, now);
            largest_window = largest_window.max(size.bytes);
            longest_delay = longest_delay.max(now - flight.start);
        }
        SimulatedCopy {
            mb_per_s: (CHUNKS * CHUNK) as f64 / 1e6 / (now - start).as_secs_f64(),
            largest_window,
            longest_delay,
        }
    }

    #[test]
    fn the_window_fills_a_long_link_up_to_its_limit() {
        let copy = copy(200, 125.0);
        assert!(copy.mb_per_s > 35.0, "{}", copy.mb_per_s);
        assert_eq!(copy.largest_window, DESTINATION_BYTES);
    }

    #[test]
    fn chunks_do_not_pile_up_on_a_slow_or_short_link() {
        let slow = copy(200, 2.0);
        assert!(slow.mb_per_s > 1.9, "{}", slow.mb_per_s);
        assert!(slow.longest_delay < Duration::from_millis(1500));
        assert!(copy(1, 125.0).largest_window <= 2 * MIN_BYTES);
    }
}
