//! Threads for work that blocks, on behalf of code that must not.
//!
//! Tokio's own pool ends the process if the system has no room for another thread. Here the work is
//! refused instead, and the spare threads of the pool serve a few callers even then.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::thread_pool::Job;
use crate::{NodeScope, ThreadPool};

/// Maximum number of a node's jobs that run at the same time.
const THREADS_MAX: usize = 4096;
/// Enough for the status, whose command waits for the node's own report.
const SPARES: usize = 2;
/// Maximum time for which work waits for a thread, and the time between two attempts.
const PATIENCE: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(10);

/// No thread was free, and none could be started. The work has not begun.
#[derive(Debug)]
pub struct NoThread;

impl From<NoThread> for io::Error {
    fn from(_: NoThread) -> Self {
        Self::other("the system has no room for another thread")
    }
}

/// The pool of one node.
struct BlockingPool(Arc<ThreadPool>);

impl Default for BlockingPool {
    fn default() -> Self {
        Self(ThreadPool::with_spares("blocking", SPARES))
    }
}

/// Starts the spare threads of this node, while there is room.
pub fn start_spares() {
    NodeScope::part::<BlockingPool>().0.start_spares();
}

/// Runs work on another thread, and returns its result. Work that has begun continues if the future
/// is dropped.
///
/// # Errors
/// It has waited in vain for a thread.
pub async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NoThread> {
    Ok(start(work).await?.await)
}

/// Like [`run`], but returns as soon as the work has a thread.
///
/// # Errors
/// It has waited in vain for one.
pub async fn start<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<impl Future<Output = T>, NoThread> {
    let (sender, result) = oneshot::channel();
    wait_for_thread(Box::new(move || drop(sender.send(work())))).await?;
    Ok(async { result.await.expect("the pool runs each job that it takes") })
}

/// Starts work without a result, for a caller that cannot wait.
///
/// # Errors
/// There is no thread for it now.
pub fn try_start(work: impl FnOnce() + Send + 'static) -> Result<(), NoThread> {
    try_run(Box::new(work)).map_err(|_| NoThread)
}

async fn wait_for_thread(mut job: Job) -> Result<(), NoThread> {
    let deadline = Instant::now() + PATIENCE;
    while let Err(refused) = try_run(job) {
        if Instant::now() >= deadline {
            return Err(NoThread);
        }
        job = refused;
        tokio::time::sleep(RETRY).await;
    }
    Ok(())
}

fn try_run(job: Job) -> Result<(), Job> {
    NodeScope::part::<BlockingPool>()
        .0
        .try_run(job, THREADS_MAX)
}
