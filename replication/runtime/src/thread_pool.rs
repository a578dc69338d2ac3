//! Threads that are shared by tasks which mostly have nothing to do.
//!
//! Invariant: no job waits for another one, as long as the system has room for threads. A job may
//! therefore block for as long as it likes. The number of threads is bounded by that of the tasks,
//! each of which has one job at a time.
//!
//! A pool keeps *spare* threads when it has nothing to do, so that its work goes on if other
//! processes use up the system's limit on threads meanwhile.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::threads::{self, IDLE_FOR};
use crate::{NodeScope, Task};

pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// Threads of one name, which come and go with their jobs.
pub struct ThreadPool {
    name: &'static str,
    spares: usize,
    inner: Mutex<PoolState>,
    drained: Condvar,
}

#[derive(Default)]
struct PoolState {
    jobs: VecDeque<Job>,
    /// The last one is woken first, so that surplus threads end.
    idle: Vec<Thread>,
    /// Number of jobs that wait or run.
    unfinished: usize,
    /// Number of jobs for which no thread could be started.
    unstaffed: usize,
}

/// The pools of a node that have jobs for which no thread could be started.
#[derive(Default)]
struct UnstaffedPools(Mutex<Vec<Arc<ThreadPool>>>);

impl ThreadPool {
    /// Creates a pool without threads, which keeps one as a spare once it has had work.
    #[must_use]
    pub fn new(name: &'static str) -> Arc<Self> {
        Self::with_spares(name, 1)
    }

    pub(crate) fn with_spares(name: &'static str, spares: usize) -> Arc<Self> {
        Arc::new(Self {
            name,
            spares,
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

    /// Runs a job at once, or hands it back if that would take more than `threads_max` threads, or
    /// one for which the system has no room.
    pub(crate) fn try_run(self: &Arc<Self>, job: Job, threads_max: usize) -> Result<(), Job> {
        let mut inner = self.inner.lock();
        match inner.idle.pop() {
            Some(idle) => idle.unpark(),
            None if inner.unfinished < threads_max && self.start_thread() => {}
            None => return Err(job),
        }
        inner.jobs.push_back(job);
        inner.unfinished += 1;
        Ok(())
    }

    /// Starts the spare threads before there is work.
    pub(crate) fn start_spares(self: &Arc<Self>) {
        for _ in 0..self.spares {
            self.start_thread();
        }
    }

    /// Tries again to start the threads that the system had no room for, in all pools of this node.
    pub fn retry_all() {
        let pools = std::mem::take(&mut *NodeScope::part::<UnstaffedPools>().0.lock());
        for pool in pools {
            let mut inner = pool.inner.lock();
            let waiting = std::mem::take(&mut inner.unstaffed).min(inner.jobs.len());
            drop(inner);
            (0..waiting).for_each(|_| pool.staff(pool.inner.lock()));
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
        if self.start_thread() {
            return;
        }
        let mut inner = self.inner.lock();
        inner.unstaffed += 1;
        if inner.unstaffed == 1 {
            let pools = NodeScope::part::<UnstaffedPools>();
            pools.0.lock().push(self.clone());
        }
    }

    /// Returns false if the system has no room.
    fn start_thread(self: &Arc<Self>) -> bool {
        let (pool, task) = (self.clone(), Task::shared("thread-pool"));
        let Err(error) = threads::spawn(self.name, move || pool.work()) else {
            task.succeed();
            return true;
        };
        if task.fail(&format_args!("cannot start a thread: {error}")) {
            tracing::error!(thread = self.name, %error, "cannot start a thread; work is delayed");
        }
        false
    }

    fn work(self: &Arc<Self>) {
        let own = thread::current();
        let mut inner = self.inner.lock();
        let (mut ends_at, mut has_worked) = (Instant::now() + IDLE_FOR, false);
        loop {
            while let Some(job) = inner.jobs.pop_front() {
                MutexGuard::unlocked(&mut inner, job);
                inner.unfinished -= 1;
                if inner.unfinished == 0 {
                    self.drained.notify_all();
                }
                (ends_at, has_worked) = (Instant::now() + IDLE_FOR, true);
            }
            if Instant::now() >= ends_at {
                // Only the end of a thread releases the memory that it has cached, so one that has
                // worked leaves the wait to a new one.
                if !self.lacks_spare(&inner) || has_worked && self.start_thread() {
                    return;
                }
                ends_at = Instant::now() + IDLE_FOR;
            }
            let left = ends_at.saturating_duration_since(Instant::now());
            inner.idle.push(own.clone());
            MutexGuard::unlocked(&mut inner, || thread::park_timeout(left));
            inner.idle.retain(|it| it.id() != own.id());
        }
    }

    fn lacks_spare(self: &Arc<Self>, inner: &PoolState) -> bool {
        let is_in_use = Arc::strong_count(self) > 1 && !NodeScope::current().has_ended();
        is_in_use && inner.idle.len() < self.spares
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
