//! Threads that are shared by tasks which mostly have nothing to do.
//!
//! Invariant: no job waits for another one, as long as the system has room for threads. A job may
//! therefore block for as long as it likes. The number of threads is bounded by that of the tasks,
//! each of which has one job at a time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::threads::IDLE_FOR;

type Job = Box<dyn FnOnce() + Send>;

/// Threads of one name, which come and go with their jobs.
pub struct ThreadPool {
    name: &'static str,
    inner: Mutex<PoolState>,
    drained: Condvar,
}

#[derive(Default)]
struct PoolState {
    jobs: VecDeque<Job>,
    /// The last one is woken first, so that spare threads end.
    idle: Vec<Thread>,
    /// Number of jobs that wait or run.
    unfinished: usize,
    /// Number of jobs for which no thread could be started.
    unstaffed: usize,
}

impl ThreadPool {
    /// Creates a pool without threads.
    #[must_use]
    pub fn new(name: &'static str) -> Arc<Self> {
        Arc::new(Self {
            name,
            inner: Mutex::default(),
            drained: Condvar::new(),
        })
    }

    /// Runs a job on an idle thread, or on a new one.
    pub fn run(self: &Arc<Self>, job: impl FnOnce() + Send + 'static) {
        let mut inner = self.inner.lock();
        inner.jobs.push_back(Box::new(job));
        inner.unfinished += 1;
        self.staff(inner);
    }

    /// Tries again to start a thread that the system had no room for.
    pub fn retry(self: &Arc<Self>) {
        let mut inner = self.inner.lock();
        inner.unstaffed = inner.unstaffed.min(inner.jobs.len());
        if inner.unstaffed > 0 {
            inner.unstaffed -= 1;
            self.staff(inner);
        }
    }

    /// Waits until all jobs are done; false if they are not by then.
    pub fn drain(&self, until: Instant) -> bool {
        let mut inner = self.inner.lock();
        self.drained
            .wait_while_until(&mut inner, |it| it.unfinished > 0, until);
        inner.unfinished == 0
    }

    fn staff(self: &Arc<Self>, mut inner: MutexGuard<'_, PoolState>) {
        let idle = inner.idle.pop();
        drop(inner);
        if let Some(idle) = idle {
            return idle.unpark();
        }
        let pool = self.clone();
        if let Err(error) = crate::Task::shared("thread-pool")
            .record(crate::threads::spawn(self.name, move || pool.work()))
        {
            tracing::error!(thread = self.name, %error, "cannot start a thread; its work is delayed");
            self.inner.lock().unstaffed += 1;
        }
    }

    fn work(&self) {
        let own = thread::current();
        let mut inner = self.inner.lock();
        let mut ends_at = Instant::now() + IDLE_FOR;
        loop {
            while let Some(job) = inner.jobs.pop_front() {
                MutexGuard::unlocked(&mut inner, job);
                inner.unfinished -= 1;
                if inner.unfinished == 0 {
                    self.drained.notify_all();
                }
                ends_at = Instant::now() + IDLE_FOR;
            }
            let Some(left) = ends_at.checked_duration_since(Instant::now()) else {
                return;
            };
            inner.idle.push(own.clone());
            MutexGuard::unlocked(&mut inner, || thread::park_timeout(left));
            inner.idle.retain(|it| it.id() != own.id());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};
    use std::time::Duration;

    use super::*;

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[test]
    fn jobs_that_block_hold_up_no_others() {
        let (pool, all) = (ThreadPool::new("test"), Arc::new(Barrier::new(9)));
        for _ in 0..8 {
            let all = all.clone();
            pool.run(move || {
                all.wait();
            });
        }
        assert!(!pool.drain(Instant::now()));
        all.wait();
        assert!(pool.drain(soon()));
    }

    #[test]
    fn jobs_that_follow_each_other_share_a_thread() {
        let (pool, (ran, threads)) = (ThreadPool::new("test"), mpsc::channel());
        for _ in 0..2 {
            let ran = ran.clone();
            pool.run(move || ran.send(thread::current().id()).unwrap());
            assert!(pool.drain(soon()));
        }
        assert_eq!(threads.recv(), threads.recv());
    }
}
