//! Threads for work that blocks, on behalf of code that must not.
//!
//! Tokio's own pool ends the process if the system has no room for another thread. Here the work
//! runs on the spare threads of the node's common pool then, and is refused if they stay busy.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::ThreadPool;

/// Maximum number of a node's jobs that wait or run at the same time.
const JOBS_MAX: usize = 4096;
/// Maximum time for which work waits for a thread.
const PATIENCE: Duration = Duration::from_secs(1);

/// No thread was free, and none could be started. The work has not begun.
#[derive(Debug)]
pub struct NoThread;

impl From<NoThread> for io::Error {
    fn from(_: NoThread) -> Self {
        Self::other("the system has no room for another thread")
    }
}

/// Starts the spare threads of this node, while there is room.
pub fn start_spares() {
    ThreadPool::common().start_spares();
}

/// Runs work on another thread, and returns its result. The work is done even if the future is
/// dropped.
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
    let ((sender, result), (taken, is_taken)) = (oneshot::channel(), oneshot::channel::<()>());
    // Whoever takes it out decides whether it runs: the thread, or the caller that gives up.
    let offer = Arc::new(Mutex::new(Some(work)));
    let offered = offer.clone();
    try_start(move || {
        let work = offered.lock().take();
        drop(taken);
        if let Some(work) = work {
            drop(sender.send(work()));
        }
    })?;
    if ThreadPool::common().has_backlog()
        && tokio::time::timeout(PATIENCE, is_taken).await.is_err()
        && offer.lock().take().is_some()
    {
        return Err(NoThread);
    }
    Ok(async { result.await.expect("the pool runs each job that it takes") })
}

/// Has work without a result done as soon as there is a thread, for a caller that cannot wait.
///
/// # Errors
/// Too much work waits or runs already.
pub fn try_start(work: impl FnOnce() + Send + 'static) -> Result<(), NoThread> {
    let pool = ThreadPool::common();
    if pool.unfinished() >= JOBS_MAX {
        return Err(NoThread);
    }
    pool.run(work);
    Ok(())
}
