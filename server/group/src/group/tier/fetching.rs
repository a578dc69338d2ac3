//! Reads cold values and pages before they are needed, many at once, and without a lock of the state.

use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, Waker};
use std::time::Duration;

use bailiwick_keyspace::{Page, Unreadable};
use bailiwick_runtime::{Task, rare, task};
use bailiwick_state_machine::commands::{CommandError, damage_refusal};
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::tier::{DiskRead, NeededValues};
use parking_lot::MutexGuard;

use super::NodeTier;
use super::disk_wait::{DiskJob, DiskWait};
use crate::group::{Group, Shared};

/// Maximum number of reads that the disk has at a time.
const READERS_MAX: usize = 32;
/// Pages that nobody waits for get no further thread beyond this number.
const AHEAD_READERS_MAX: usize = 4;
/// Maximum number of those pages in the queue.
const AHEAD_MAX: usize = 256;

/// The values that wait for a thread. Each client and batch has one [`NeededValues`] at a time here.
#[derive(Default)]
pub(super) struct ReadQueue {
    waiting: VecDeque<(DiskRead, DiskJob)>,
    /// Pages for the cache, which are read when nothing else waits.
    ahead: VecDeque<Page>,
    /// Their identities, until they have been read.
    expected: BTreeSet<usize>,
    readers: usize,
    /// True while one of them has been called, and has not come yet.
    is_calling: bool,
}

impl NodeTier {
    /// The reply to a request whose values were not read in time.
    pub const TIMEOUT: &str =
        "IOERR The disk with the values of this request does not respond. Nothing was done";

    /// Starts some reads, each of which keeps its outcome.
    pub fn fetch(
        self: &Arc<Self>,
        reads: impl Iterator<Item = DiskRead>,
        waker: &Waker,
    ) -> DiskWait {
        let (wait, mut queue) = (DiskWait::new(waker), self.reads.lock());
        // With a stalled disk, no thread comes for them.
        if queue.readers == READERS_MAX && queue.waiting.len() == queue.waiting.capacity() {
            queue.waiting.retain(|it| !it.1.is_abandoned());
        }
        queue.waiting.extend(reads.map(|it| (it, wait.add_job())));
        self.call_reader(queue);
        wait
    }

    /// Makes the reads that have not ended, while the thread does other work.
    pub async fn fetch_unread(self: &Arc<Self>, needed: &NeededValues) {
        let mut wait = None;
        poll_fn(|context| {
            let wait = wait.get_or_insert_with(|| self.fetch(needed.unread(), context.waker()));
            if wait.is_over() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Like [`NodeTier::fetch`], and blocks until then.
    pub(in crate::group) fn fetch_now(
        self: &Arc<Self>,
        reads: impl Iterator<Item = impl Into<DiskRead>>,
    ) {
        let mut reads = reads.map(Into::<DiskRead>::into);
        if let Some(first) = reads.next() {
            let others = self.fetch(reads, Waker::noop());
            first.run();
            others.block(Duration::MAX);
        }
    }

    /// Has the pages loaded that later commands will probably need.
    pub fn load_ahead(self: &Arc<Self>, needed: &NeededValues) {
        if needed.ahead().is_empty() || !self.has_threads {
            return;
        }
        let mut queue = self.reads.lock();
        for page in needed.ahead() {
            if queue.ahead.len() < AHEAD_MAX && queue.expected.insert(page.identity()) {
                queue.ahead.push_back(page.clone());
            }
        }
        self.call_reader(queue);
    }

    /// Blocks until a wait is over, or for this long.
    pub(in crate::group) fn block_on(&self, wait: &DiskWait, longest: Duration) {
        if self.has_threads {
            wait.block(longest);
        }
    }

    /// Whether any reads have yet to begin.
    #[must_use]
    pub fn has_waiting_reads(&self) -> bool {
        !self.reads.lock().waiting.is_empty()
    }

    /// Makes those on this thread, for a tier [without threads](NodeTier::without_threads).
    pub fn read_here(self: &Arc<Self>) {
        self.reads.lock().readers += 1;
        self.read_waiting();
    }

    /// Counts what clients' requests have found in memory.
    pub fn count_request(&self, needed: &NeededValues) {
        let misses = needed.unread().count() as u64;
        self.counters.hits.fetch_add(needed.hits, Relaxed);
        self.counters.misses.fetch_add(misses, Relaxed);
    }

    /// The reply to a request that needs a value which cannot be read, or not in time.
    #[must_use]
    pub fn refusal(error: Option<&Unreadable>) -> CommandError {
        error.map_or_else(|| CommandError::text(Self::TIMEOUT), damage_refusal)
    }

    /// Threads are called one by one, each by the one before. Waking one takes longer than several reads
    /// from the page cache, so those need few.
    fn call_reader(self: &Arc<Self>, mut queue: MutexGuard<'_, ReadQueue>) {
        let is_wanted = !queue.waiting.is_empty() && queue.readers < READERS_MAX
            || !queue.ahead.is_empty() && queue.readers < AHEAD_READERS_MAX;
        if self.has_threads && !queue.is_calling && is_wanted {
            queue.is_calling = true;
            queue.readers += 1;
            drop(queue);
            let this = self.clone();
            self.threads.run(move || this.read_waiting());
        }
    }

    fn read_waiting(self: &Arc<Self>) {
        let _attempt = Task::shared("tier-read").begin();
        let mut queue = self.reads.lock();
        queue.is_calling = false;
        loop {
            task::note_progress();
            if let Some((read, job)) = queue.waiting.pop_front() {
                self.call_reader(queue);
                rare::delay("tier-read");
                job.run(move || read.run());
                queue = self.reads.lock();
            } else if let Some(page) = queue.ahead.pop_front() {
                self.call_reader(queue);
                let identity = page.identity();
                // The request that needs it meets a failure again.
                drop((page.load(), page));
                queue = self.reads.lock();
                queue.expected.remove(&identity);
            } else {
                break;
            }
        }
        queue.readers -= 1;
    }
}

impl Shared {
    #[inline]
    pub(in crate::group) fn has_cold_values(&self) -> bool {
        self.tier.as_ref().is_some_and(|it| it.values.is_used())
    }
}

impl Group {
    /// Reads what an expiry with at most this limit needs, and returns that with the limit to use;
    /// `None` while a script holds the state. Makes both limits spare the hashes that are damaged.
    pub async fn fetch_expiring(&self, limit: &mut u64) -> Option<(NeededValues, u64)> {
        loop {
            let (mut needed, mut sparing_bits) = (NeededValues::default(), Vec::new());
            let mut bounded = *limit;
            if self.has_cold_values() {
                let state = self.state_unless_held()?;
                if !state.upstream.is_following() {
                    let now_ms = self.time_ms(&state);
                    bounded = NeededValues::bound_expiry(&state.keyspace, now_ms, *limit);
                    sparing_bits = needed.add_expiry(&state.keyspace, now_ms, bounded);
                }
            }
            if !needed.is_empty() {
                self.node_tier().fetch_unread(&needed).await;
            }
            match needed.first_missing() {
                Some((at, _)) => *limit |= sparing_bits[at],
                None => return Some((needed, bounded)),
            }
        }
    }

    /// Reads the values that `find` names, for a thread that serves no clients. Blocks.
    pub fn read_ahead(&self, find: impl FnOnce(&State) -> NeededValues) -> NeededValues {
        if !self.has_cold_values() {
            return NeededValues::default();
        }
        let needed = find(&self.state());
        self.node_tier().fetch_now(needed.unread());
        needed
    }
}
