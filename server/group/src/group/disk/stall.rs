//! Notices a write to the log that does not end.
//!
//! The thread that writes cannot tell, so another one watches, and looks after the clients until the
//! disk responds: for a member, a stand-in takes the turns of the replica's thread (`runtime`); for
//! a node alone, it answers with errors (`commit`).
//!
//! Handing every write to a second thread would do the same, but would cost each commit two
//! wake-ups.
//!
//! Invariant: a stalled write keeps no client waiting for much longer than the request timeout.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bailiwick_runtime::rare;
use parking_lot::{Condvar, Mutex};

/// Interval at which a write is looked at.
pub(crate) const LOOK: Duration = Duration::from_millis(50);
/// Number of looks without any write after which the watching thread sleeps until the next one.
const IDLE_LOOKS: u32 = 20;
/// Time that a working disk may take for each byte, in nanoseconds: 16 MB a second.
const NS_PER_BYTE: u64 = 64;

/// The writes of one group, one at a time.
#[derive(Default)]
pub(crate) struct StallWatch {
    /// Counts beginnings and ends of writes, so it is odd during one.
    edges: AtomicU64,
    /// Size of the last write.
    bytes: AtomicU64,
    /// The value of `edges` during the last write that was found stalled.
    stalled: AtomicU64,
    sleepers: AtomicUsize,
    is_closed: Mutex<bool>,
    woken: Condvar,
}

/// What a watching thread has seen so far.
#[derive(Default)]
pub(crate) struct StallLooks {
    edge: u64,
    /// Number of looks since the edge was first seen.
    count: u32,
}

impl StallWatch {
    /// Runs a write of this size under watch.
    #[inline]
    pub(crate) fn during<T>(&self, bytes: usize, write: impl FnOnce() -> T) -> T {
        self.bytes.store(bytes as u64, Ordering::Relaxed);
        let edge = self.edges.fetch_add(1, Ordering::SeqCst) + 1;
        if self.sleepers.load(Ordering::SeqCst) > 0 {
            drop(self.is_closed.lock());
            self.woken.notify_all();
        }
        let outcome = write();
        self.edges.store(edge + 1, Ordering::Release);
        outcome
    }

    /// Whether the write under way was found stalled.
    #[inline]
    pub(crate) fn is_stalled(&self) -> bool {
        let edge = self.edges.load(Ordering::Acquire);
        edge % 2 == 1 && edge == self.stalled.load(Ordering::Acquire)
    }

    /// To be called every [`LOOK`]. Declares a write stalled that has taken `patience` more than its
    /// size explains; true if it has just done so. Looks are counted, not time: a process that was
    /// paused has no stalled disk.
    pub(crate) fn look(&self, looks: &mut StallLooks, patience: Duration) -> bool {
        let edge = self.edges.load(Ordering::Acquire);
        looks.count = if edge == looks.edge {
            looks.count.saturating_add(1)
        } else {
            0
        };
        looks.edge = edge;
        let work = Duration::from_nanos(self.bytes.load(Ordering::Relaxed) * NS_PER_BYTE);
        edge % 2 == 1
            && LOOK * looks.count >= patience + work
            && self.stalled.swap(edge, Ordering::AcqRel) != edge
    }

    /// Blocks until a write is stalled; false once closed.
    pub(crate) fn await_stall(&self, patience: Duration) -> bool {
        let mut looks = StallLooks::default();
        let mut is_closed = self.is_closed.lock();
        while !*is_closed {
            if self.look(&mut looks, patience) || self.is_stalled() {
                return true;
            }
            let edge = looks.edge;
            if edge.is_multiple_of(2) && looks.count >= IDLE_LOOKS {
                self.sleepers.fetch_add(1, Ordering::SeqCst);
                if self.edges.load(Ordering::SeqCst) == edge {
                    self.woken.wait(&mut is_closed);
                }
                self.sleepers.fetch_sub(1, Ordering::SeqCst);
            } else {
                self.woken.wait_for(&mut is_closed, LOOK);
            }
        }
        false
    }

    /// Ends the watch.
    pub(crate) fn close(&self) {
        *self.is_closed.lock() = true;
        self.woken.notify_all();
    }
}

/// Logs a stall around `look_after`, which returns when it is over.
pub(crate) fn report(group: &str, look_after: impl FnOnce()) {
    rare::mark("disk-stalled");
    tracing::warn!(
        group,
        "the disk is stalled: a write to the log does not finish. Other members serve this node's \
         clients if they can; otherwise writes fail after request-timeout"
    );
    look_after();
    tracing::info!(group, "the disk responds again");
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[test]
    fn a_write_counts_as_stalled_until_it_ends() {
        let watch = StallWatch::default();
        let (end, ended) = mpsc::channel();
        thread::scope(|scope| {
            let writer = scope.spawn(|| watch.during(1, move || ended.recv()));
            assert!(watch.await_stall(LOOK) && watch.is_stalled());
            end.send(()).unwrap();
            writer.join().unwrap().unwrap();
        });
        assert!(!watch.is_stalled());
        assert!(!watch.during(1, || watch.is_stalled()));
        watch.close();
        assert!(!watch.await_stall(LOOK));
    }
}
