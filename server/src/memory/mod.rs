//! The thread that keeps the resident memory of the process near the size of its data.
//!
//! * It returns free pages to the system. Otherwise the allocator does that on whichever thread
//!   allocates when it is due, which stalls connections: for 15 ms a second after a million keys
//!   were flushed.
//! * It defragments. A page holds blocks of one size, so when values change their size, or most keys
//!   are removed, the remaining ones keep many pages. A *pass* walks over all groups twice: first it
//!   counts the blocks of each page ([`Census`]), then it moves those of sparse pages.
//! * While the process is *pressed*, that is well above `maxmemory`, it works harder, and snapshots
//!   go without rests: they keep old values alive.
//!
//! Not done here: moving the values of open prefixes.

mod census;

use std::ffi::c_long;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use bailiwick_cluster::group::{Group, Rests};
use bailiwick_keyspace::{DefragCursor, DefragStep};
use libmimalloc_sys::{mi_collect, mi_option_set, mi_option_t};

use crate::node::{Node, system};
use census::Census;

/// Interval for returning free pages, and for looking at a node whose memory is not short.
const CALM: Duration = Duration::from_secs(1);
/// Interval for looking at a node that uses more than half of `maxmemory`.
const WATCHFUL: Duration = Duration::from_millis(100);
/// After a pass that found little to move, the next one waits for more waste, or for this long.
const RECOUNT: Duration = Duration::from_secs(60);
/// Waste below one part in this many of the data is tolerated.
const TOLERATED: u64 = 10;
/// The process is pressed from 1.3 times `maxmemory` and this many bytes.
const PRESSED_BYTES: u64 = 64 << 20;
/// The rest after a step of a pass as a multiple of the step, unless the process is pressed.
const REST_FACTOR: u32 = 3;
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
        thread::Builder::new().name("memory".into()).spawn(run)?;
        Ok(Self(slot))
    }

    /// Gives the thread its node, before that loads its data.
    pub fn watch(&self, node: &Arc<Node>) {
        self.0.get_or_init(|| node.clone());
    }
}

fn tune_allocator() {
    // The crate has no names for these options.
    const PURGE_DELAY_MS: mi_option_t = 15;
    const PAGE_MAX_RECLAIM: mi_option_t = 41;
    /// A delay so long that the purge is never due by itself.
    const NEVER_MS: c_long = 1 << 30;
    /// Pages of one block size that a thread takes back when it frees a block in them. Only its
    /// owner can give up a page, and an idle thread never does.
    const OWNED_PAGES: c_long = 4;
    // SAFETY: plain calls without pointers, which are allowed at any time.
    unsafe {
        mi_option_set(PURGE_DELAY_MS, NEVER_MS);
        mi_option_set(PAGE_MAX_RECLAIM, OWNED_PAGES);
        // The first touch of a huge page clears two megabytes, which causes stalls of milliseconds
        // when many segments are copied at once. Reads do not measurably gain from huge pages.
        libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0);
    }
}

struct Keeper {
    node: Arc<Node>,
    looked: Instant,
    purged: Instant,
    is_pressed: bool,
    /// Resident memory beyond the data and the empty process.
    waste_bytes: u64,
    /// The waste that the last pass could not remove, and its end.
    remainder: Option<(u64, Instant)>,
}

impl Keeper {
    fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            looked: Instant::now(),
            purged: Instant::now(),
            is_pressed: false,
            waste_bytes: 0,
            remainder: None,
        }
    }

    fn run(mut self) {
        loop {
            let limit = self.node.settings.load().maxmemory_bytes;
            let is_short = limit > 0 && self.node.used_memory_bytes() > limit / 2;
            thread::sleep(if is_short { WATCHFUL } else { CALM });
            self.look();
            if self.is_due() {
                self.pass();
            }
        }
    }

    /// Returns free pages if that is due, and measures the process.
    fn look(&mut self) {
        self.looked = Instant::now();
        if self.is_pressed || self.purged.elapsed() >= CALM {
            self.purge();
        }
        let (resident, used) = (system::resident_bytes(), self.node.used_memory_bytes());
        let limit = self.node.settings.load().maxmemory_bytes;
        self.is_pressed = limit > 0 && resident.saturating_sub(PRESSED_BYTES) / 13 * 10 > limit;
        Rests::suspend(self.is_pressed);
        self.waste_bytes = resident.saturating_sub(used + self.node.startup_bytes);
        if let Some((remainder, _)) = &mut self.remainder {
            *remainder = self.waste_bytes.min(*remainder);
        }
    }

    fn purge(&mut self) {
        self.purged = Instant::now();
        // SAFETY: the allocator allows this at any time, from any thread.
        unsafe { mi_collect(true) };
    }

    /// Returns the waste that is worth a pass.
    fn worthwhile_bytes(&self) -> u64 {
        let least = self.node.settings.load().active_defrag_ignore_bytes;
        least.max(self.node.used_memory_bytes() / TOLERATED)
    }

    fn is_due(&self) -> bool {
        let recent = self.remainder.filter(|(_, at)| at.elapsed() < RECOUNT);
        let known = recent.map_or(0, |(bytes, _)| bytes);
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
        self.remainder = (!has_helped).then(|| (self.waste_bytes, Instant::now()));
    }

    fn walk(&mut self, group: &Group, census: &mut Census) {
        let (mut cursor, mut progress) = (DefragCursor::default(), Instant::now());
        while self.node.settings.load().activedefrag {
            let began = Instant::now();
            let rest = match group.defragment(&mut cursor, census) {
                DefragStep::Done => return,
                DefragStep::Shared if progress.elapsed() > SHARED_PATIENCE => return,
                DefragStep::Shared => SHARED_REST,
                DefragStep::More => {
                    progress = Instant::now();
                    let factor = if self.is_pressed { 1 } else { REST_FACTOR };
                    // A step that took longer has waited for the lock or the processor.
                    (began.elapsed() * factor / 2).min(SHARED_REST)
                }
            };
            thread::sleep(rest);
            if self.looked.elapsed() >= WATCHFUL {
                self.look();
            }
        }
    }
}
