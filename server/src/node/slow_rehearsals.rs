//! [`SlowRehearsals`]: the threads for rehearsals that take long, or wait for other nodes.

use std::sync::Arc;

use bailiwick_runtime::ThreadPool;
use bailiwick_state_machine::commands::Rehearsal;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Maximum number of rehearsals that wait for keys at a time.
const MAX_WAITING: usize = 16;

pub(crate) struct SlowRehearsals {
    pub(crate) threads: Arc<ThreadPool>,
    /// Those that only compute use one core between them.
    computing: Semaphore,
    /// The others have turns of their own, so that a slow group delays nobody else.
    waiting: Semaphore,
}

impl SlowRehearsals {
    pub(super) fn new() -> Self {
        Self {
            threads: ThreadPool::new("rehearsal"),
            computing: Semaphore::new(1),
            waiting: Semaphore::new(MAX_WAITING),
        }
    }

    /// Waits until a rehearsal may have a thread.
    pub(crate) async fn turn(&self, rehearsal: &Rehearsal) -> SemaphorePermit<'_> {
        let turns = match rehearsal.waits_for_keys() {
            true => &self.waiting,
            false => &self.computing,
        };
        turns.acquire().await.expect("it is never closed")
    }
}
