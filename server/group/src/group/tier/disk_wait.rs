//! [`DiskWait`]: work of the tier's threads that a client, a member or a move waits for.

use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Some reads, or a round of spilling. Reads that have not begun when it is dropped are left out.
pub struct DiskWait(Arc<Countdown>);

/// One of the jobs of a [`DiskWait`].
pub(super) struct DiskJob(Weak<Countdown>);

struct Countdown {
    left: Mutex<usize>,
    ended: Condvar,
    waker: Waker,
}

impl DiskWait {
    /// `waker` is woken after the last job.
    pub(super) fn new(waker: &Waker) -> Self {
        Self(Arc::new(Countdown {
            left: Mutex::new(0),
            ended: Condvar::new(),
            waker: waker.clone(),
        }))
    }

    /// All jobs have to be added before the first begins.
    pub(super) fn add_job(&self) -> DiskJob {
        *self.0.left.lock() += 1;
        DiskJob(Arc::downgrade(&self.0))
    }

    /// Whether all its jobs are done.
    #[must_use]
    pub fn is_over(&self) -> bool {
        *self.0.left.lock() == 0
    }

    /// Blocks until then, or for this long.
    pub(in crate::group) fn block(&self, longest: Duration) {
        self.0
            .ended
            .wait_while_for(&mut self.0.left.lock(), |left| *left > 0, longest);
    }
}

impl DiskJob {
    pub(super) fn is_abandoned(&self) -> bool {
        self.0.strong_count() == 0
    }

    pub(super) fn run(self, work: impl FnOnce()) {
        let Some(countdown) = self.0.upgrade() else {
            return;
        };
        work();
        let mut left = countdown.left.lock();
        *left -= 1;
        if *left == 0 {
            drop(left);
            countdown.ended.notify_all();
            countdown.waker.wake_by_ref();
        }
    }
}
