//! The thread that keeps the resident memory of the process near the size of its data.
//!
//! * It returns free pages to the system. Otherwise the allocator does that on whichever thread
//!   allocates when it is due, which stalls connections: for 15 ms a second after a million keys
//!   were flushed. Pages that clients would take again at once are left for a while ([`Purges`]).
//! * It defragments. A page holds blocks of one size, so when values change their size, or most keys
//!   are removed, the remaining ones keep many pages. A *pass* walks over all groups twice: first it
//!   counts the blocks of each page ([`Census`]), then it moves those of sparse pages.
//! * While the process is *pressed*, that is well above `maxmemory`, it works harder, and snapshots
//!   go without rests: they keep old values alive. Many connection threads also give up their caches.
//!
//! Not done here: moving the values of open prefixes.

mod census;
mod purges;
mod remainder;
pub(crate) mod thread_caches;

use std::ffi::c_long;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bailiwick_group::group::{Group, Rests};
use bailiwick_keyspace::{DefragCursor, DefragStep};
use bailiwick_runtime::{threads, ticks, wait};
use bailiwick_settings::system;
use libmimalloc_sys::{
    mi_collect, mi_option_page_max_reclaim, mi_option_purge_delay, mi_option_set,
};

use crate::node::Node;
use census::Census;
use purges::{ProcessLoad, Purges};
use remainder::Remainder;
use thread_caches::{CacheReleases, FEW_THREADS};

/// Interval for returning free pages, and for looking at a node whose memory is not short.
const CALM: Duration = Duration::from_secs(1);
/// Interval for looking at a node that uses more than half of `maxmemory`.
const WATCHFUL: Duration = Duration::from_millis(100);
/// Interval for looking at a node with many threads while it grows, since all can allocate at once.
const ALERT: Duration = Duration::from_millis(10);
/// Many threads give up their caches from 1.3 times `maxmemory` and this many bytes.
const CACHED_BYTES: u64 = 112 << 20;
/// Waste below one part in this many of the data is tolerated.
const TOLERATED: u64 = 10;
/// The process is pressed from 1.3 times `maxmemory` and this many bytes.
const PRESSED_BYTES: u64 = 64 << 20;
/// The rest after a step of a pass as a multiple of the step: while the process is pressed, usually,
/// and at most.
const PRESSED_REST: f64 = 0.5;
const USUAL_REST: f64 = 1.5;
const LONGEST_REST: f64 = 24.0;
/// Below this waste, as a share of the data, a pass gives way to clients.
const URGENT_WASTE: f64 = 0.5;
/// A step that took longer has waited for the lock or the processor.
const LONGEST_STEP: Duration = Duration::from_millis(1);
/// The rest after a step that found the keys in use by a checkpoint or a script.
const SHARED_REST: Duration = Duration::from_millis(2);
/// A pass goes on to the next group if it makes no progress for this long.
const SHARED_PATIENCE: Duration = Duration::from_secs(10);

/// The handle of the thread, which runs until the process ends.
pub struct MemoryThread(Arc<OnceLock<Arc<Node>>>);

impl MemoryThread {
    /// Sets up the allocator and starts the thread. Call it before there are other threads.
    ///
    /// # Errors
    /// The system has no room for a thread.
    pub fn start() -> io::Result<Self> {
        tune_allocator();
        let slot = Arc::<OnceLock<Arc<Node>>>::default();
        let node = slot.clone();
        let run = move || Keeper::new(node.wait().clone()).run();
        threads::spawn("memory", run)?;
        Ok(Self(slot))
    }

    /// Gives the thread its node, before that loads its data.
    pub fn watch(&self, node: &Arc<Node>) {
        self.0.get_or_init(|| node.clone());
    }
}

fn tune_allocator() {
    /// A delay so long that the purge is never due by itself.
    const NEVER_MS: c_long = 1 << 30;
    /// Pages of one block size that a thread takes back when it frees a block in them. Only its
    /// owner can give up a page, and an idle thread never does.
    const OWNED_PAGES: c_long = 4;
    // SAFETY: plain calls without pointers, which are allowed at any time.
    unsafe {
        mi_option_set(mi_option_purge_delay, NEVER_MS);
        mi_option_set(mi_option_page_max_reclaim, OWNED_PAGES);
    }
}

struct Keeper {
    node: Arc<Node>,
    looked: Instant,
    purged: Instant,
    purges: Purges,
    is_pressed: bool,
    /// `None` if there are few connection threads.
    cache_releases: Option<CacheReleases>,
    resident_bytes: u64,
    /// Last time at which the resident memory had grown.
    grown: Instant,
    used_bytes: u64,
    /// Resident memory beyond the data and the empty process, after the last purge.
    waste_bytes: u64,
    remainder: Remainder,
    /// End of the last pass, or the start of the node.
    passed: Instant,
}

impl Keeper {
    fn new(node: Arc<Node>) -> Self {
        let has_many_threads = node.settings.load().worker_threads() > FEW_THREADS;
        Self {
            node,
            cache_releases: has_many_threads.then(CacheReleases::new),
            resident_bytes: 0,
            grown: Instant::now(),
            looked: Instant::now(),
            purged: Instant::now(),
            purges: Purges::default(),
            is_pressed: false,
            used_bytes: 0,
            waste_bytes: 0,
            remainder: Remainder::default(),
            passed: Instant::now(),
        }
    }

    fn run(mut self) {
        while wait::pause(ticks::until_next(self.interval())) {
            self.look();
            if self.is_due() {
                self.pass();
            }
        }
    }

    /// The time between two looks.
    fn interval(&self) -> Duration {
        let has_limit = self.node.settings.load().maxmemory_bytes > 0;
        match self.cache_releases.is_some() && has_limit {
            true if self.grown.elapsed() < WATCHFUL => ALERT,
            false if !self.is_short() => CALM,
            _ => WATCHFUL,
        }
    }

    /// Whether the node uses more than half of `maxmemory`.
    fn is_short(&self) -> bool {
        let limit = self.node.settings.load().maxmemory_bytes;
        limit > 0 && self.node.used_memory_bytes() > limit / 2
    }

    /// Returns free pages if that is due, and measures the process.
    fn look(&mut self) {
        self.looked = Instant::now();
        let since = self.purged.elapsed();
        if self.is_pressed && since >= WATCHFUL || since >= CALM && !self.puts_off_purge() {
            self.purge();
        }
        let resident = system::resident_bytes();
        let limit = self.node.settings.load().maxmemory_bytes;
        self.is_pressed = limit > 0 && resident.saturating_sub(PRESSED_BYTES) / 13 * 10 > limit;
        Rests::suspend(self.is_pressed);
        if std::mem::replace(&mut self.resident_bytes, resident) < resident {
            self.grown = self.looked;
        }
        if let Some(releases) = self.cache_releases.as_mut().filter(|_| limit > 0) {
            releases.note(
                resident,
                (limit / 10).saturating_mul(13).saturating_add(CACHED_BYTES),
            );
        }
    }

    fn puts_off_purge(&mut self) -> bool {
        let groups = self.node.core.group_replicas.all();
        let usage = ProcessLoad {
            resident_bytes: system::resident_bytes(),
            used_bytes: self.node.used_memory_bytes(),
            accesses: groups.values().map(|it| it.totals().accesses()).sum(),
        };
        self.purges.puts_off(usage, self.purged.elapsed()) && !self.is_short()
    }

    /// Returns free pages, and measures the waste that remains.
    fn purge(&mut self) {
        self.purged = Instant::now();
        let before = system::resident_bytes();
        // SAFETY: the allocator allows this at any time, from any thread.
        unsafe { mi_collect(true) };
        let (resident, used) = (system::resident_bytes(), self.node.used_memory_bytes());
        self.purges.note(before, resident, used);
        self.used_bytes = used;
        self.waste_bytes = resident.saturating_sub(used + self.node.startup_bytes);
        let expects_rounding = !self.is_short();
        self.remainder
            .update(self.waste_bytes, used, expects_rounding);
    }

    /// Returns the waste that is worth a pass.
    fn worthwhile_bytes(&self) -> u64 {
        let least = self.node.settings.load().active_defrag_ignore_bytes;
        least.max(self.node.used_memory_bytes() / TOLERATED)
    }

    fn is_due(&self) -> bool {
        let known = self.remainder.bytes_after(self.passed.elapsed());
        let enough = known.saturating_add(self.worthwhile_bytes());
        self.node.settings.load().activedefrag && self.waste_bytes > enough
    }

    fn pass(&mut self) {
        let node = self.node.clone();
        let groups: Vec<_> = node.core.group_replicas.all().values().cloned().collect();
        let mut census = Census::default();
        groups.iter().for_each(|it| self.walk(it, &mut census));
        // Waste may also be buffers, or the rounding of blocks.
        let is_worthwhile = census.free_bytes() > self.worthwhile_bytes() / 2;
        if is_worthwhile {
            let memory = node.core.group_replicas.memory();
            memory.is_defragmenting.store(true, Ordering::Relaxed);
            census.begin_moving();
            groups.iter().for_each(|it| self.walk(it, &mut census));
            memory
                .moved_blocks
                .fetch_add(census.moved_blocks(), Ordering::Relaxed);
            memory.is_defragmenting.store(false, Ordering::Relaxed);
        }
        let before = self.waste_bytes;
        self.purge();
        self.look();
        let has_helped = is_worthwhile && self.waste_bytes + self.worthwhile_bytes() / 8 < before;
        self.remainder.note_pass(self.waste_bytes, has_helped);
        self.passed = Instant::now();
    }

    fn walk(&mut self, group: &Group, census: &mut Census) {
        let (mut cursor, mut progress) = (DefragCursor::default(), Instant::now());
        let (mut accesses, mut busy_until) = (group.totals().accesses(), progress);
        while self.node.settings.load().activedefrag {
            let began = Instant::now();
            let rest = match group.defragment(&mut cursor, census) {
                DefragStep::Done => return,
                DefragStep::Shared if progress.elapsed() > SHARED_PATIENCE => return,
                DefragStep::Shared => SHARED_REST,
                DefragStep::More => {
                    progress = Instant::now();
                    let before = std::mem::replace(&mut accesses, group.totals().accesses());
                    if accesses != before {
                        busy_until = progress + CALM;
                    }
                    let factor = match (self.is_pressed, progress >= busy_until) {
                        (true, _) => PRESSED_REST,
                        (false, true) => USUAL_REST,
                        (false, false) => rest_beside_clients(self.waste_bytes, self.used_bytes),
                    };
                    began.elapsed().min(LONGEST_STEP).mul_f64(factor)
                }
            };
            wait::throttle(rest);
            if self.looked.elapsed() >= self.interval().min(WATCHFUL) {
                self.look();
            }
        }
    }
}

/// The rest as a multiple of the step, while clients use the group. A pass costs as much whatever
/// it gains, and after each checkpoint under load there is a little to gain again.
fn rest_beside_clients(waste_bytes: u64, used_bytes: u64) -> f64 {
    let leisure = URGENT_WASTE * used_bytes as f64 / waste_bytes.max(1) as f64;
    (USUAL_REST * leisure * leisure).clamp(USUAL_REST, LONGEST_REST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_gives_way_to_clients_while_little_is_wasted() {
        let rests = [0, 100, 250, 500, 9000].map(|waste| rest_beside_clients(waste, 1000));
        assert_eq!(rests, [24.0, 24.0, 6.0, 1.5, 1.5]);
        assert_eq!(rest_beside_clients(0, 0), USUAL_REST);
    }
}
