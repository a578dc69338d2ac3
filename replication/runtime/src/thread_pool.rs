//! Threads that are shared by tasks which mostly have nothing to do.
//!
//! Invariant: no job waits for another one, as long as the system has room for threads. A job may
//! therefore block for as long as it likes. The number of threads is bounded by that of the tasks,
//! each of which has one job at a time.
//!
//! Pools keep *spare* threads, so that work goes on if other processes use up the system's limit on
//! threads. A pool that gets no new thread borrows one from the node's *common* pool. It borrows
//! only one, and for one job at a time, so that no kind of work takes them all.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::threads::{self, IDLE_FOR};
use crate::{NodeScope, Task};

/// Two for the status, whose command waits for the node's own report, and two that long work such
/// as a checkpoint or a move may borrow meanwhile.
const COMMON_SPARES: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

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
    /// When a job last found no thread.
    refused_at: Option<Instant>,
    /// Whether it has a thread of the common pool, or waits for one.
    is_borrowing: bool,
}

/// The pool of a node that lends threads to the others.
struct CommonPool(Arc<ThreadPool>);

impl Default for CommonPool {
    fn default() -> Self {
        Self(ThreadPool::with_spares("blocking", COMMON_SPARES))
    }
}

#[derive(Default)]
struct NamedPools(Mutex<BTreeMap<&'static str, Arc<ThreadPool>>>);

/// The pools of a node that have jobs for which no thread could be started.
#[derive(Default)]
struct UnstaffedPools(Mutex<Vec<Arc<ThreadPool>>>);

impl ThreadPool {
    /// Creates a pool without threads, which keeps one as a spare once it has had work.
    #[must_use]
    pub fn new(name: &'static str) -> Arc<Self> {
        Self::with_spares(name, 1)
    }

    /// The node's pool of this name, for occasional work. It keeps no spare.
    #[must_use]
    pub fn named(name: &'static str) -> Arc<Self> {
        let pools = NodeScope::part::<NamedPools>();
        let mut pools = pools.0.lock();
        let create = || Self::with_spares(name, 0);
        pools.entry(name).or_insert_with(create).clone()
    }

    pub(crate) fn common() -> Arc<Self> {
        NodeScope::part::<CommonPool>().0.clone()
    }

    fn with_spares(name: &'static str, spares: usize) -> Arc<Self> {
        Arc::new(Self {
            name,
            spares,
            inner: Mutex::default(),
            drained: Condvar::new(),
        })
    }

    /// Runs a job on an idle thread, a new one or a borrowed one, or else when one is free.
    pub fn run(self: &Arc<Self>, job: impl FnOnce() + Send + 'static) {
        let mut inner = self.inner.lock();
        inner.jobs.push_back(Box::new(job));
        inner.unfinished += 1;
        self.staff(inner);
    }

    /// Whether a job has found no thread lately. Jobs should then not keep theirs while they wait.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.inner.lock().is_short()
    }

    /// Whether jobs wait for want of a thread. One that could go on for long should then make way.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        let inner = self.inner.lock();
        !inner.jobs.is_empty() && inner.is_short()
    }

    /// Number of jobs that wait or run.
    pub(crate) fn unfinished(&self) -> usize {
        self.inner.lock().unfinished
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
        inner.refused_at = Some(Instant::now());
        inner.unstaffed += 1;
        if inner.unstaffed == 1 {
            let pools = NodeScope::part::<UnstaffedPools>();
            pools.0.lock().push(self.clone());
        }
        self.borrow_thread(inner);
    }

    /// Has the common pool run the next job, if there is one and no thread is borrowed yet.
    fn borrow_thread(self: &Arc<Self>, mut inner: MutexGuard<'_, PoolState>) {
        let common = Self::common();
        if inner.is_borrowing || inner.jobs.is_empty() || Arc::ptr_eq(self, &common) {
            return;
        }
        inner.is_borrowing = true;
        drop(inner);
        let pool = self.clone();
        common.run(move || {
            let mut inner = pool.inner.lock();
            pool.run_next(&mut inner);
            inner.is_borrowing = false;
            pool.borrow_thread(inner);
        });
    }

    /// Returns false if no job waits.
    fn run_next(&self, inner: &mut MutexGuard<'_, PoolState>) -> bool {
        let Some(job) = inner.jobs.pop_front() else {
            return false;
        };
        MutexGuard::unlocked(inner, job);
        inner.unfinished -= 1;
        if inner.unfinished == 0 {
            self.drained.notify_all();
        }
        true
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
            while self.run_next(&mut inner) {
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

impl PoolState {
    fn is_short(&self) -> bool {
        self.refused_at.is_some_and(|at| at.elapsed() < IDLE_FOR)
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
