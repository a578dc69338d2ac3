//! The bounded queue between the threads that log and the one that writes.
//!
//! While the output is fast, a thread waits for its line. So the line precedes the reply to a client,
//! and survives any crash. **Invariant: a blocked output delays a thread once, by [`LINE_WAIT`].**
//! Nobody waits again before the queue is empty, nor while the output is slow.
//!
//! A full queue drops its oldest lines, because the newest explain why a process ends.

use std::collections::VecDeque;
use std::io::Write;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// Maximum size of the waiting lines, unless there is only one.
const QUEUE_BYTES: usize = 1 << 20;
/// Maximum size of a write of several lines. A pipe does not mix it with those of other processes.
const BATCH_BYTES: usize = 4096;
/// Maximum time for which a thread waits for its line.
const LINE_WAIT: Duration = Duration::from_millis(50);
/// The output is slow if writing takes more than one part in this many of the time...
const SLOW_SHARE: u32 = 20;
/// ...over about this period.
const SLOW_PERIOD: Duration = Duration::from_secs(4);
/// Maximum wait at the end of the process for all lines, and then again for the last ones.
const FLUSH_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct LineQueue {
    state: Mutex<QueueState>,
    filled: Condvar,
    written: Condvar,
}

/// Invariant: `finished + lines.len() <= pushed`, and `bytes` is the size of `lines`.
#[derive(Default)]
struct QueueState {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    pushed: u64,
    /// All lines up to this number are written or dropped.
    finished: u64,
    dropped: u64,
    /// True if nobody is to wait until the queue is empty.
    is_stalled: bool,
    is_slow: bool,
}

impl LineQueue {
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        state.lines.push_back(line.to_vec());
        state.bytes += line.len();
        state.pushed += 1;
        state.trim(QUEUE_BYTES);
        self.filled.notify_one();
        if !state.is_stalled && !state.is_slow && !self.await_written(&mut state, LINE_WAIT) {
            state.is_stalled = true;
        }
    }

    /// Waits for the lines so far. If that takes too long, skips to the last ones.
    pub(super) fn flush(&self) {
        let mut state = self.state.lock();
        if !self.await_written(&mut state, FLUSH_WAIT) {
            state.trim(BATCH_BYTES);
            self.await_written(&mut state, FLUSH_WAIT);
        }
    }

    pub(super) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    /// Writes the lines, for as long as the process runs.
    pub(super) fn write_to(&self, mut output: impl Write) {
        // Each write moves `rested_at` ahead by a multiple of its duration.
        let (mut rested_at, mut reported) = (Instant::now(), 0);
        let mut state = self.state.lock();
        loop {
            while state.lines.is_empty() {
                state.is_stalled = false;
                self.filled.wait(&mut state);
            }
            let batch = state.take_batch();
            let last = state.pushed - state.lines.len() as u64;
            let began = Instant::now();
            let result = MutexGuard::unlocked(&mut state, || output.write_all(&batch.concat()));
            let now = Instant::now();
            rested_at =
                (rested_at.max(began) + SLOW_SHARE * (now - began)).min(now + 2 * SLOW_PERIOD);
            state.is_slow = rested_at > now + SLOW_PERIOD;
            state.finished = last;
            self.written.notify_all();
            if result.is_err() {
                state.dropped += batch.len() as u64;
            } else if state.dropped > reported && state.bytes < QUEUE_BYTES / 2 {
                let lines = state.dropped - std::mem::replace(&mut reported, state.dropped);
                // This thread must not wait for its own line.
                state.is_stalled = true;
                MutexGuard::unlocked(&mut state, || {
                    tracing::warn!(
                        lines,
                        "log lines were dropped because the output did not accept them"
                    );
                });
            }
        }
    }

    fn await_written(&self, state: &mut MutexGuard<'_, QueueState>, timeout: Duration) -> bool {
        let last = state.pushed;
        self.written
            .wait_while_for(state, |state| state.finished < last, timeout);
        state.finished >= last
    }
}

impl QueueState {
    fn pop(&mut self) -> Option<Vec<u8>> {
        self.lines
            .pop_front()
            .inspect(|line| self.bytes -= line.len())
    }

    fn trim(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes && self.lines.len() > 1 {
            self.pop();
            self.dropped += 1;
        }
    }

    fn take_batch(&mut self) -> Vec<Vec<u8>> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(next) = self.lines.front()
            && (batch.is_empty() || bytes + next.len() <= BATCH_BYTES)
        {
            bytes += next.len();
            batch.extend(self.pop());
        }
        batch
    }
}
