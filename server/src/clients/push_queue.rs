//! The queue of pushes for a client: messages and invalidations, which it receives without a
//! request.
//!
//! Any thread adds to it; the connection's task takes from it, between replies. Adding never waits.
//! Bytes that are being written count as well, so a client that reads nothing cannot exceed its
//! limit. Towards `maxmemory-clients`, a push that many clients share counts with its share.
//!
//! Invariants: `bytes` is what is queued, plus what was taken but not written; `has_pending`
//! changes only under the lock, and holds whenever something is queued.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::{Duration, Instant};

use bailiwick_group::client_memory::{MemoryAccount, Reservation};
use bailiwick_settings::config::BufferLimit;
use bytes::Bytes;
use parking_lot::Mutex;

/// Maximum size of a push queue if the configuration sets no limit.
const MAX_BYTES: usize = 256 << 20;

/// Memory of a push besides its bytes.
const ENTRY_BYTES: usize = 64;

/// The queue of one client.
#[derive(Default)]
pub struct PushQueue {
    has_pending: AtomicBool,
    /// Waker of the connection's task.
    waker: OnceLock<Waker>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Pushes with their weights.
    queue: VecDeque<(Bytes, usize)>,
    bytes: usize,
    /// The sum of the weights, and its memory.
    weight: usize,
    reservation: Reservation,
    /// Number of queued pushes that go before the replies that are being made.
    ahead: Option<usize>,
    /// Time since when the size has exceeded the soft limit.
    soft_since: Option<Instant>,
    /// True if the client was too slow, or has disconnected.
    is_closed: bool,
}

impl PushQueue {
    /// Sets the waker that is called when something is added.
    pub fn set_waker(&self, waker: &Waker) {
        // All wakers of a task are alike, so the first will do.
        self.waker.get_or_init(|| waker.clone());
    }

    /// Makes the queue count in this account.
    pub fn count_in(&mut self, account: Arc<MemoryAccount>) {
        self.inner.get_mut().reservation = Reservation::new(account);
    }

    /// Adds a push. False if the client exceeds its limit: it must then be disconnected, and gets
    /// nothing more.
    #[must_use]
    pub fn push(&self, bytes: Bytes, limit: BufferLimit) -> bool {
        self.push_shared(bytes, 1, limit)
    }

    /// Like [`PushQueue::push`], for bytes that go to this many clients.
    #[must_use]
    pub fn push_shared(&self, bytes: Bytes, receivers: usize, limit: BufferLimit) -> bool {
        let mut inner = self.inner.lock();
        if inner.is_closed {
            return true;
        }
        let weight = ENTRY_BYTES + bytes.len() / receivers;
        inner.bytes += bytes.len();
        inner.weight += weight;
        inner.queue.push_back((bytes, weight));
        if inner.is_over(limit) {
            inner.close();
            return false;
        }
        if !inner.reservation.resize(inner.weight) {
            // The client has been evicted.
            inner.close();
            return true;
        }
        let is_first = !self.has_pending.swap(true, Ordering::Release);
        drop(inner);
        if is_first {
            self.wake_task();
        }
        true
    }

    /// Makes the connection look at the queue, although nothing was added.
    pub fn wake(&self) {
        let inner = self.inner.lock();
        self.has_pending.store(true, Ordering::Release);
        drop(inner);
        self.wake_task();
    }

    /// Wakes the connection's task, so that it checks again what it waits for.
    pub fn wake_task(&self) {
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }

    /// Whether there is something to send.
    #[must_use]
    pub fn has_pending(&self) -> bool {
        self.has_pending.load(Ordering::Acquire)
    }

    /// Moves queued pushes to `out` until that holds `max_bytes`. They still count until
    /// [`PushQueue::note_written`].
    pub fn take(&self, out: &mut Vec<u8>, max_bytes: usize) -> usize {
        self.take_some(&mut self.inner.lock(), usize::MAX, (out, max_bytes))
    }

    /// Notes that what is queued now arose before the replies that are being made, and what comes
    /// later goes behind them. Only the first call for these replies counts.
    pub fn divide(&self) {
        let mut inner = self.inner.lock();
        inner.ahead = inner.ahead.or(Some(inner.queue.len()));
    }

    /// Leaves all pushes behind the replies that are being made.
    pub fn hold_all(&self) {
        self.inner.lock().ahead = Some(0);
    }

    /// Lets the pushes behind the division go before the replies, too.
    pub fn forget_division(&self) {
        self.inner.lock().ahead = None;
    }

    /// Like [`PushQueue::take`], for the pushes that go before the replies that are being made.
    pub fn take_ahead(&self, out: &mut Vec<u8>, max_bytes: usize) -> usize {
        let mut inner = self.inner.lock();
        let (ahead, queued) = (inner.ahead, inner.queue.len());
        let taken = self.take_some(&mut inner, ahead.unwrap_or(queued), (out, max_bytes));
        inner.ahead = ahead.map(|count| count - (queued - inner.queue.len()));
        taken
    }

    fn take_some(
        &self,
        inner: &mut Inner,
        mut count: usize,
        (out, max_bytes): (&mut Vec<u8>, usize),
    ) -> usize {
        let before = out.len();
        while count > 0
            && out.len() < max_bytes
            && let Some((bytes, weight)) = inner.queue.pop_front()
        {
            out.extend_from_slice(&bytes);
            inner.weight -= weight;
            count -= 1;
        }
        inner.ahead = None;
        inner.reservation.resize(inner.weight);
        self.has_pending
            .store(!inner.queue.is_empty(), Ordering::Release);
        out.len() - before
    }

    /// Notes that this many of the taken bytes have been sent.
    pub fn note_written(&self, bytes: usize) {
        let mut inner = self.inner.lock();
        inner.bytes = inner.bytes.saturating_sub(bytes);
    }

    /// Returns the number of queued pushes, and the number of bytes that count.
    #[must_use]
    pub fn len(&self) -> (usize, usize) {
        let inner = self.inner.lock();
        (inner.queue.len(), inner.bytes)
    }

    /// Whether nothing is queued or being written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == (0, 0)
    }

    /// Whether the client has been above its soft limit for too long.
    #[must_use]
    pub fn is_over(&self, limit: BufferLimit) -> bool {
        self.inner.lock().is_over(limit)
    }

    /// Closes the queue, because the client has disconnected.
    pub fn close(&self) {
        self.inner.lock().close();
    }
}

impl Inner {
    fn is_over(&mut self, limit: BufferLimit) -> bool {
        let waiting = self.bytes as u64;
        let hard = limit.hard_bytes;
        if hard > 0 && waiting > hard || hard == 0 && self.bytes > MAX_BYTES {
            return true;
        }
        if limit.soft_bytes == 0 || waiting <= limit.soft_bytes {
            self.soft_since = None;
            return false;
        }
        let since = *self.soft_since.get_or_insert_with(Instant::now);
        since.elapsed() > Duration::from_secs(u64::from(limit.soft_s))
    }

    fn close(&mut self) {
        self.is_closed = true;
        (self.queue, self.weight) = (VecDeque::new(), 0);
        self.reservation.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HARD_10: BufferLimit = BufferLimit {
        hard_bytes: 10,
        soft_bytes: 0,
        soft_s: 0,
    };

    #[test]
    fn what_is_taken_counts_until_it_is_written() {
        let push_queue = PushQueue::default();
        assert!(push_queue.push(Bytes::from_static(b"123456"), HARD_10));
        let mut out = Vec::new();
        assert_eq!(push_queue.take(&mut out, 100), 6);
        assert!(!push_queue.has_pending());
        assert!(push_queue.push(Bytes::from_static(b"1234"), HARD_10));
        push_queue.note_written(6);
        assert!(push_queue.push(Bytes::from_static(b"123456"), HARD_10));
        assert!(!push_queue.push(Bytes::from_static(b"1"), HARD_10));
        assert_eq!(push_queue.len().0, 0, "an overfull push queue is emptied");
    }

    #[test]
    fn a_push_queue_is_taken_in_steps_and_in_order() {
        let push_queue = PushQueue::default();
        let no_limit = BufferLimit::default();
        for text in [&b"aa"[..], b"bb", b"cc"] {
            assert!(push_queue.push(Bytes::copy_from_slice(text), no_limit));
        }
        let mut out = Vec::new();
        push_queue.take(&mut out, 3);
        assert_eq!(out, b"aabb");
        assert!(push_queue.has_pending());
        push_queue.take(&mut out, 100);
        assert_eq!(out, b"aabbcc");
        assert!(!push_queue.has_pending());
    }

    #[test]
    fn above_the_soft_limit_a_client_has_some_time() {
        let push_queue = PushQueue::default();
        let soft = |soft_s| BufferLimit {
            hard_bytes: 0,
            soft_bytes: 2,
            soft_s,
        };
        assert!(push_queue.push(Bytes::from_static(b"123"), soft(1000)));
        assert!(!push_queue.is_over(soft(1000)));
        assert!(push_queue.is_over(soft(0)));
    }
}
