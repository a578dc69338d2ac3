//! Limits the memory that connection threads keep for themselves.
//!
//! Each thread owns pages of the allocator for every block size that it has used, and keeps buffers
//! and a Lua state: up to about 10 MB, whatever the size of the data. That is fast, so it stays while
//! there is room. When the process approaches its limit, all threads are asked to give it up.

use std::time::{Duration, Instant};

use libmimalloc_sys::{mi_thread_done, mi_thread_init};
use tokio::sync::Notify;

/// Up to this many threads fit into the fixed part of the memory rule.
pub(super) const FEW_THREADS: usize = 4;
/// Growth of the process after which the threads are asked again.
const GROWTH_BYTES: u64 = 32 << 20;
/// Time after which they are asked again in any case.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

static RELEASE: Notify = Notify::const_new();

/// Runs on each connection thread. Whenever memory is short, calls `drop_caches`, and hands the
/// thread's pages back to the allocator, where any thread can fill or free them.
pub async fn release_on_request(drop_caches: impl Fn()) {
    loop {
        RELEASE.notified().await;
        drop_caches();
        // SAFETY: this is not the main thread, and nothing refers to its heap. Its blocks stay valid,
        // as they do when a thread ends.
        unsafe {
            mi_thread_done();
            mi_thread_init();
        }
    }
}

/// Decides when to ask. Memory that is short for another reason must not keep the threads busy.
pub(super) struct CacheReleases {
    asked: Instant,
    /// The lowest resident size since then.
    lowest_bytes: u64,
}

impl CacheReleases {
    pub(super) fn new() -> Self {
        Self {
            asked: Instant::now(),
            lowest_bytes: 0,
        }
    }

    /// Takes a measurement, and asks the threads if that is due.
    pub(super) fn note(&mut self, resident_bytes: u64, tolerated_bytes: u64) {
        self.lowest_bytes = self.lowest_bytes.min(resident_bytes);
        let may_help = resident_bytes > self.lowest_bytes + GROWTH_BYTES
            || self.asked.elapsed() > LONGEST_PAUSE;
        if resident_bytes > tolerated_bytes && may_help {
            (self.asked, self.lowest_bytes) = (Instant::now(), resident_bytes);
            RELEASE.notify_waiters();
        }
    }
}
