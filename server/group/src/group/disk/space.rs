//! Keeps a node's own files from filling its disk.
//!
//! The log can only be trimmed behind a checkpoint, and a checkpoint needs room itself. So room is
//! made early: space is *short* once less is free than the reserve, a checkpoint of every group, and
//! as much again as the log takes. Then a thread of the node
//!
//! 1. removes each group's previous checkpoint, and trims the log to the newest;
//! 2. if that is not enough, has the groups that keep old log files alive write a checkpoint, one
//!    after the other, and trims the log to these.
//!
//! Files [in memory](bailiwick_replication::DataDir::in_memory) are dear however much is free, so
//! there space is also short once the log is larger than the checkpoints.
//!
//! No other member is asked or waited for: one that needs trimmed entries gets a checkpoint.
//!
//! A checkpoint or RDB file [claims](SpaceClaim) its size before it is written. Writers that find
//! no room meanwhile [wait](RoomWait); they are refused only when there is nothing left to gain.
//!
//! Invariants:
//! * The log leaves free what a claimed file still needs.
//! * Requests leave free what groups have [promised](PromisedSpace) to verdicts of transactions.
//! * Claimed files are written at the same time only if all of them fit.
//! * A claimed file fails before it takes the last free space, which trimming needs.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bailiwick_replication::Wal;
use bailiwick_runtime::{ChangeSignal, ticks, wait};
use parking_lot::{Condvar, Mutex};

use super::background::BackgroundWrites;
use super::presence::FileWatch;
use crate::group::memory::NodeMemory;
use crate::group::{Group, Host};

/// Maximum and minimum time between two looks at the disk.
const LOOK_AT_LEAST: Duration = Duration::from_secs(1);
const LOOK_AT_MOST: Duration = Duration::from_millis(10);
/// Number of bytes of a claimed file between two looks at the disk.
const STEP_BYTES: u64 = 1 << 20;
/// The part of the reserve that no claimed file takes: one in this many, up to a maximum.
const FLOOR_PART: u64 = 8;
const MAX_FLOOR_BYTES: u64 = 8 << 20;
/// Size that a log in memory may reach however little data there is: two of its files.
const MEMORY_LOG_BYTES: u64 = 64 << 20;
/// Space that data from other groups leaves for the writes of clients. A member counts as full up to
/// 4 MB above the reserve, and the log takes its space in steps.
const HEADROOM_BYTES: u64 = 8 << 20;

/// The free space of a node, which all of its groups share.
#[derive(Default)]
pub struct DiskSpace {
    inner: Mutex<DiskSpaceState>,
    changed: Condvar,
    /// Held while room is made.
    making_room: Mutex<()>,
    pub(super) lacks_files: AtomicBool,
    /// The sum of all [`PromisedSpace`].
    promised_bytes: AtomicU64,
    /// Wakes the thread that syncs the log of these groups.
    pub(crate) sync_requests: ChangeSignal,
    /// The writes to this disk that hold up no group.
    pub background: BackgroundWrites,
}

#[derive(Default)]
struct DiskSpaceState {
    groups: Vec<Weak<Group>>,
    memory: Arc<NodeMemory>,
    /// True if the disk is to be looked at soon.
    is_called: bool,
    /// Size of the largest write that has waited for room since the last look began.
    wanted_bytes: Option<u64>,
    /// Number of looks that have begun, and the last one that could do nothing.
    looks: u64,
    vain_look: u64,
    /// Number of claims, and the bytes that they still need.
    claims: usize,
    claimed_bytes: u64,
}

impl DiskSpace {
    /// Makes room for an RDB file of all groups, which will replace one of `old_bytes`, and claims
    /// it. Blocks, perhaps for some checkpoints. `None` if there is no group.
    pub fn claim_for_snapshot(&self, old_bytes: u64) -> Option<SpaceClaim<'_>> {
        let groups = self.groups();
        let wal = groups.first()?.wal();
        let bytes = checkpoint_bytes(&groups);
        // Afterwards there must still be room for checkpoints.
        let growth = bytes.saturating_sub(old_bytes);
        self.make_room(&groups, growth);
        let needed = wal.reserve_bytes().saturating_add(bytes + growth);
        let has_both = wal.free_bytes().is_some_and(|free| free >= needed);
        Some(self.claim(wal, if has_both { bytes + growth } else { bytes }))
    }

    /// Claims space for a file of about this size. Blocks while others leave too little.
    pub(crate) fn claim(&self, wal: &Arc<Wal>, bytes: u64) -> SpaceClaim<'_> {
        loop {
            let free = wal.free_bytes().unwrap_or(u64::MAX);
            let mut inner = self.inner.lock();
            // As much again is left to the log.
            let needed = 2 * (inner.claimed_bytes + bytes);
            if inner.claims > 0 && free < wal.reserve_bytes().saturating_add(needed) {
                self.changed.wait_for(&mut inner, LOOK_AT_LEAST);
                continue;
            }
            // Writers do not wait for a file that will probably fail.
            let left_bytes = if bytes <= free { bytes } else { 0 };
            inner.claims += 1;
            inner.set_claimed(wal, |claimed| claimed + left_bytes);
            return SpaceClaim {
                space: self,
                wal: wal.clone(),
                left_bytes,
                unchecked_bytes: 0,
            };
        }
    }

    /// Adds a group; true if it is the first, whose node then has to start [`DiskSpace::run`].
    pub(crate) fn add(&self, group: &Arc<Group>) -> bool {
        let mut inner = self.inner.lock();
        inner.groups.retain(|group| group.strong_count() > 0);
        inner.groups.push(Arc::downgrade(group));
        inner.memory = group.shared.hooks.memory.clone();
        inner.groups.len() == 1
    }

    /// Asks for a look at the disk.
    pub(crate) fn call(&self) {
        self.inner.lock().is_called = true;
        self.changed.notify_all();
    }

    /// Whether a writer waits for room.
    pub(crate) fn is_awaited(&self) -> bool {
        self.inner.lock().wanted_bytes.is_some()
    }

    /// Whether room is being made, which ends with the removal of the log's unneeded files.
    pub(crate) fn is_making_room(&self) -> bool {
        self.making_room.is_locked()
    }

    /// The thread that makes room and looks for missing files, until `first` is closed.
    pub(crate) fn run(&self, first: &Group) {
        let mut files = FileWatch::new();
        while !first.checkpoints.wait_closed(LOOK_AT_MOST) {
            files.look(self, first);
            let mut inner = self.inner.lock();
            if !inner.is_called {
                self.changed
                    .wait_for(&mut inner, ticks::until_next(LOOK_AT_LEAST));
            }
            inner.is_called = false;
            inner.looks += 1;
            let (wanted_bytes, had_claims) = (inner.wanted_bytes.take(), inner.claims > 0);
            drop(inner);
            let has_gained = self.make_room(&self.groups(), wanted_bytes.unwrap_or(0));
            let mut inner = self.inner.lock();
            if !has_gained && !had_claims && inner.claims == 0 {
                inner.vain_look = inner.looks;
            }
        }
    }

    /// All groups of the node.
    pub(crate) fn groups(&self) -> Vec<Arc<Group>> {
        let inner = self.inner.lock();
        inner.groups.iter().filter_map(Weak::upgrade).collect()
    }

    /// Frees what can be freed if space is short, or would be with `extra_bytes` less. Returns
    /// whether anything was done.
    fn make_room(&self, groups: &[Arc<Group>], extra_bytes: u64) -> bool {
        let Some(first) = groups.first() else {
            return false;
        };
        let wal = first.wal();
        let is_short = || {
            let (checkpoints, log) = (checkpoint_bytes(groups), wal.size_bytes());
            let needed = wal
                .reserve_bytes()
                .saturating_add(checkpoints + log + extra_bytes);
            first.data().is_in_memory() && log > checkpoints.max(MEMORY_LOG_BYTES)
                || wal.free_bytes().is_some_and(|free| free < needed)
        };
        if !is_short() {
            return false;
        }
        let making_room = self.making_room.lock();
        let mut has_gained = false;
        for group in groups {
            has_gained |= group.trim_to_newest_checkpoint();
        }
        if has_gained {
            first.purge_log();
        }
        let mut has_checkpoints = false;
        if is_short() {
            for group in groups.iter().filter(|it| it.gains_by_checkpoint()) {
                has_checkpoints |= group.checkpoint_for_room();
            }
        }
        drop(making_room);
        // Once for all groups: each time, the log copies entries of those that it still waits for.
        if has_checkpoints {
            first.purge_log();
        }
        for group in groups {
            group.checkpoints.resume_purge();
        }
        has_gained || has_checkpoints
    }
}

impl DiskSpaceState {
    fn set_claimed(&mut self, wal: &Wal, change: impl FnOnce(u64) -> u64) {
        self.claimed_bytes = change(self.claimed_bytes);
        wal.set_claimed(match self.claimed_bytes {
            0 => 0,
            // The log may be a little late in noticing.
            bytes => bytes + 2 * floor_bytes(wal),
        });
    }
}

impl Host {
    /// Free space above the disk's reserve, in bytes.
    #[must_use]
    pub fn spare_disk_bytes(&self) -> u64 {
        let free = self.wal.free_bytes().unwrap_or(u64::MAX);
        free.saturating_sub(self.wal.reserve_bytes())
    }

    /// The space that is missing for this node's `groups` to take in so much data; 0 if it fits. The
    /// data is logged, and the log is trimmed only once new checkpoints stand beside the old ones.
    #[must_use]
    pub fn missing_disk_bytes(&self, groups: &[Arc<Group>], bytes: u64) -> u64 {
        let kept =
            (self.wal.reserve_bytes()).saturating_add(HEADROOM_BYTES + checkpoint_bytes(groups));
        let needed = kept.saturating_add(bytes.saturating_mul(2));
        needed.saturating_sub(self.wal.free_bytes().unwrap_or(u64::MAX))
    }
}

/// The space that a group keeps for the verdicts of its prepared transactions.
pub(crate) struct PromisedSpace {
    space: Arc<DiskSpace>,
    bytes: AtomicU64,
}

impl PromisedSpace {
    pub(crate) fn new(space: Arc<DiskSpace>, bytes: u64) -> Self {
        space.promised_bytes.fetch_add(bytes, Ordering::Relaxed);
        Self {
            space,
            bytes: bytes.into(),
        }
    }

    #[inline]
    pub(crate) fn set(&self, bytes: u64) {
        if self.bytes.load(Ordering::Relaxed) != bytes {
            let change = bytes.wrapping_sub(self.bytes.swap(bytes, Ordering::Relaxed));
            self.space
                .promised_bytes
                .fetch_add(change, Ordering::Relaxed);
        }
    }

    /// That of all groups on the disk.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.space.promised_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for PromisedSpace {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The right to write a large file.
pub struct SpaceClaim<'a> {
    space: &'a DiskSpace,
    wal: Arc<Wal>,
    left_bytes: u64,
    unchecked_bytes: u64,
}

impl SpaceClaim<'_> {
    /// Counts bytes that are about to be written.
    ///
    /// # Errors
    /// The disk is too full for them; the file must be removed.
    pub fn spend(&mut self, bytes: usize) -> io::Result<()> {
        self.unchecked_bytes += bytes as u64;
        if self.unchecked_bytes < STEP_BYTES {
            return Ok(());
        }
        let spent = std::mem::take(&mut self.unchecked_bytes).min(self.left_bytes);
        self.left_bytes -= spent;
        let mut inner = self.space.inner.lock();
        inner.set_claimed(&self.wal, |claimed| claimed - spent);
        drop(inner);
        match self.wal.free_bytes() {
            Some(free) if free < floor_bytes(&self.wal) + bytes as u64 => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!("only {free} bytes are left on the disk; make room there"),
            )),
            _ => Ok(()),
        }
    }
}

impl Drop for SpaceClaim<'_> {
    fn drop(&mut self) {
        let mut inner = self.space.inner.lock();
        inner.claims -= 1;
        inner.set_claimed(&self.wal, |claimed| claimed - self.left_bytes);
        drop(inner);
        self.space.call();
    }
}

/// The wait of a writer that has found no room in the log.
#[derive(Default)]
pub(crate) enum RoomWait {
    #[default]
    None,
    Since(WaitStart),
    /// Nothing more can be gained, but the last look may have come after the last attempt.
    LastTry(WaitStart),
    /// It is over until the writer has found room, or much of the data was deleted.
    GivenUp(WaitStart),
}

/// The situation in which a wait began.
#[derive(Clone, Copy)]
pub(crate) struct WaitStart {
    time: Instant,
    /// Number of looks at the disk so far.
    looks: u64,
    /// Memory of the node's keys.
    data_bytes: u64,
}

impl RoomWait {
    /// Asks for room for a write; false if the writer should refuse it rather than try again.
    pub(crate) fn goes_on(&mut self, space: &DiskSpace, bytes: u64, timeout: Duration) -> bool {
        let mut inner = space.inner.lock();
        let now = WaitStart {
            time: Instant::now(),
            looks: inner.looks,
            data_bytes: inner.memory.used_bytes(),
        };
        *self = match *self {
            _ if inner.groups.is_empty() => Self::GivenUp(now),
            Self::None => Self::Since(now),
            Self::Since(start) if now.time - start.time >= timeout => Self::GivenUp(start),
            Self::Since(start) if inner.vain_look > start.looks => Self::LastTry(start),
            Self::Since(start) => Self::Since(start),
            Self::LastTry(start) | Self::GivenUp(start) => {
                match has_shrunk(start.data_bytes, now.data_bytes) {
                    true => Self::Since(now),
                    false => Self::GivenUp(start),
                }
            }
        };
        if let Self::Since(..) = self {
            inner.wanted_bytes = inner.wanted_bytes.max(Some(bytes));
            drop(inner);
            space.call();
        }
        !matches!(self, Self::GivenUp(_))
    }

    pub(crate) fn is_under_way(&self) -> bool {
        matches!(self, Self::Since(..) | Self::LastTry(_))
    }

    /// Sleeps between two attempts.
    pub(crate) fn pause() {
        wait::throttle(LOOK_AT_MOST);
    }
}

/// Whether enough data was deleted to retry at once what has failed for lack of space.
pub(crate) fn has_shrunk(before_bytes: u64, now_bytes: u64) -> bool {
    before_bytes.saturating_sub(now_bytes) > (before_bytes / 4).max(STEP_BYTES)
}

/// The expected size of new checkpoints of these groups.
fn checkpoint_bytes(groups: &[Arc<Group>]) -> u64 {
    groups.iter().map(|it| it.next_checkpoint_bytes()).sum()
}

fn floor_bytes(wal: &Wal) -> u64 {
    (wal.reserve_bytes() / FLOOR_PART).min(MAX_FLOOR_BYTES)
}
