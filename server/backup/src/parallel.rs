//! Overlaps jobs that mostly wait for a target.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use bailiwick_runtime::threads;
use parking_lot::Mutex;

use crate::error::Error;

/// Runs a job for each item on at most `lanes` threads, including this one. The results keep their
/// order, and no job begins after one has failed.
pub(crate) fn map<T: Sync, R: Send>(
    items: &[T],
    lanes: usize,
    job: impl Fn(&T) -> Result<R, Error> + Sync,
) -> Result<Vec<R>, Error> {
    let (next, results) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let work = || loop {
        let index = next.fetch_add(1, Ordering::Relaxed);
        let Some(item) = items.get(index) else {
            return;
        };
        let result = job(item);
        if result.is_err() {
            next.store(items.len(), Ordering::Relaxed);
        }
        results.lock().insert(index, result);
    };
    thread::scope(|scope| {
        for _ in 1..lanes.min(items.len()) {
            // Without this thread, the others do its work.
            let _ = threads::spawn_scoped(scope, "backup-lane", work);
        }
        work();
    });
    results.into_inner().into_values().collect()
}
