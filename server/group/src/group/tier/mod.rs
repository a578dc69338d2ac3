//! The disk tier of a node's groups: files, threads and figures. `docs/internals/tiering.md` has the
//! design; what moves when is decided in `state_machine::state::tier`.

mod disk_wait;
mod fetching;
mod files;
mod spilling;
mod stream;
mod upkeep;
mod whole_content;

use std::any::Any;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use bailiwick_keyspace::{Entry, PageName, SegmentCursor};
use bailiwick_replication::{GroupId, LogIndex, NodeId, checkpoint};
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::tier::{CheckpointPin, Tier};
use parking_lot::Mutex;

use super::{Group, RecoverError};
use bailiwick_runtime::ThreadPool;
pub use bailiwick_value_store::limit_open_files as limit_value_files;
pub use disk_wait::DiskWait;
use fetching::ReadQueue;
pub(super) use files::{TierFiles, wants_refetch};
pub(super) use stream::CheckpointStream;
pub use whole_content::WholeContent;

/// The upper bounds of [`TierCounters::read_times`], in microseconds. The last bucket has none.
pub const READ_TIME_BOUNDS_US: [u64; 10] = [
    25, 50, 100, 250, 500, 1000, 2500, 10_000, 100_000, 1_000_000,
];

/// What a member with a damaged value asks the others of its group. The calls block, and may come from
/// the member's own thread, or from one that holds the lock of the state.
pub trait OtherMembers: Send + Sync {
    /// Gets the value of a stub.
    fn copy(&self, group: GroupId, stub: &Entry) -> Option<Vec<u8>>;

    /// Gets the content of a page.
    fn copy_page(&self, group: GroupId, name: &PageName) -> Option<Vec<u8>>;

    /// Whether they are at least two, and this member is the last by its applied entries and then by its
    /// number. That cannot hold for two at once, nor before one that has given up its data votes again.
    fn are_ahead(&self, group: GroupId) -> bool;
}

/// What the tiers of a node share.
pub struct NodeTier {
    pub counters: TierCounters,
    stub_bytes: Arc<AtomicI64>,
    /// True once any group has had a value on disk.
    is_used: AtomicBool,
    /// What may be written before the disk is looked at again.
    room_bytes: AtomicI64,
    /// Why the last value could not be written, until one is.
    failure: Mutex<Option<String>>,
    reads: Mutex<ReadQueue>,
    threads: Arc<ThreadPool>,
    has_threads: bool,
    others: OnceLock<Box<dyn OtherMembers>>,
    is_spilling: AtomicBool,
    is_tending: AtomicBool,
}

/// Totals since the start.
#[derive(Default)]
pub struct TierCounters {
    /// Values that requests have found in memory, and those that they had to wait for.
    pub hits: AtomicU64,
    pub misses: AtomicU64,
    /// Reads of values by their duration, and the sum of those.
    pub read_times: [AtomicU64; READ_TIME_BOUNDS_US.len() + 1],
    pub read_us: AtomicU64,
    pub writes: AtomicU64,
    pub written_bytes: AtomicU64,
    /// Reads that have found a value damaged, and those of them for which another member had a copy.
    pub damaged: AtomicU64,
    pub repaired: AtomicU64,
}

/// What a group has on this node's disk.
#[derive(Clone, Debug, Default)]
pub struct TierFigures {
    /// Values and pages that are in use, and their size. Some are in memory, too.
    pub values: u64,
    pub bytes: u64,
    /// The pages among them.
    pub pages: u64,
    /// The size of the files.
    pub file_bytes: u64,
    /// One of the damaged values that are known.
    pub damage: Option<String>,
}

/// The tier of one group.
pub(super) struct GroupTier {
    pub(super) values: Arc<Tier>,
    /// [`State::may_spill`] after the last entry.
    may_spill: AtomicBool,
    /// It has nothing to spill unless the node's data has grown beyond this.
    exhausted_bytes: AtomicU64,
    /// The version of the rules, whether there was room, and the period for pages, at the last step.
    seen: Mutex<(u64, bool, Option<i64>)>,
    /// Held while values are removed.
    swept: Mutex<upkeep::Swept>,
}

impl Default for NodeTier {
    fn default() -> Self {
        Self {
            counters: TierCounters::default(),
            stub_bytes: Arc::default(),
            is_used: AtomicBool::new(false),
            room_bytes: i64::MAX.into(),
            failure: Mutex::default(),
            reads: Mutex::default(),
            threads: ThreadPool::new("tier"),
            has_threads: true,
            others: OnceLock::new(),
            is_spilling: AtomicBool::new(false),
            is_tending: AtomicBool::new(false),
        }
    }
}

impl NodeTier {
    /// For a simulator, which decides when values are [read](NodeTier::read_here).
    #[must_use]
    pub fn without_threads() -> Self {
        Self {
            has_threads: false,
            ..Self::default()
        }
    }

    /// Sets where damaged values are fetched from. Only the first call has an effect.
    pub fn repair_from(&self, source: Box<dyn OtherMembers>) {
        self.others.get_or_init(|| source);
    }

    /// Opens the values beside the checkpoints in a directory. Files are made with the first value.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn open(
        self: &Arc<Self>,
        group: GroupId,
        checkpoints: PathBuf,
        takes_all_keys: bool,
    ) -> Result<Arc<Tier>, RecoverError> {
        let refusal = |source| RecoverError::Values {
            path: checkpoints.clone(),
            source,
        };
        let files =
            Arc::new(TierFiles::open(group, checkpoints.clone(), self.clone()).map_err(refusal)?);
        let tier =
            Tier::open(files.clone(), takes_all_keys, self.stub_bytes.clone()).map_err(refusal)?;
        if tier.is_used() {
            self.is_used.store(true, Relaxed);
            let listed = checkpoint::list(&checkpoints)?;
            files
                .pins
                .lock()
                .extend(listed.iter().map(|it| (it.index, tier.pin(true))));
        }
        Ok(tier)
    }

    /// Whether any value may be on disk.
    #[must_use]
    #[inline]
    pub fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    /// The memory of values and pages that were read and are in no table, which `used_memory` leaves out.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.stub_bytes.load(Relaxed).max(0).unsigned_abs()
    }

    /// Why values cannot go to disk.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}

impl GroupTier {
    pub(super) fn of(state: &State) -> Option<Self> {
        Some(Self {
            values: state.tier.clone()?,
            may_spill: state.may_spill().into(),
            exhausted_bytes: AtomicU64::new(0),
            seen: Mutex::default(),
            swept: Mutex::default(),
        })
    }

    #[inline]
    fn is_active(&self) -> bool {
        self.may_spill.load(Relaxed) || self.values.is_used()
    }

    /// `None` in a simulator.
    pub(super) fn files(&self) -> Option<&TierFiles> {
        (self.values.files() as &dyn Any).downcast_ref()
    }

    /// Returns the pin of a checkpoint that is about to be written.
    pub(super) fn pin_checkpoint(&self, index: LogIndex) -> Option<Arc<CheckpointPin>> {
        let pin = self.values.is_used().then(|| self.values.pin(false))?;
        self.files()?.pins.lock().push((index, pin.clone()));
        Some(pin)
    }

    /// The pins of the checkpoint at an index; none unless it names values. They are taken before the
    /// file is opened, and again afterwards, since it may be replaced in between.
    pub(super) fn pins_of(&self, index: LogIndex) -> Vec<Arc<CheckpointPin>> {
        let pins = self
            .files()
            .map(|it| it.pins.lock().clone())
            .into_iter()
            .flatten();
        pins.filter(|it| it.0 == index).map(|it| it.1).collect()
    }
}

impl Group {
    /// `None` on a node that runs alone.
    pub fn own_node(&self) -> Option<NodeId> {
        Some(self.replica.get()?.host().me().node)
    }

    /// The other members, and whether there is a link to each. Needs neither the state nor the member's
    /// thread.
    pub fn other_members(&self) -> Vec<(NodeId, bool)> {
        let Some(host) = self.replica.get().map(|it| it.host()) else {
            return Vec::new();
        };
        let others = self
            .shared
            .copies
            .members()
            .into_iter()
            .filter(|it| *it != host.me().node);
        others.map(|it| (it, host.linked(it).is_some())).collect()
    }

    /// What the tiers of this node share.
    #[must_use]
    #[inline]
    pub fn node_tier(&self) -> &Arc<NodeTier> {
        &self.shared.hooks.tier
    }

    /// Whether any of its values may be on disk.
    #[must_use]
    #[inline]
    pub fn has_cold_values(&self) -> bool {
        self.shared.has_cold_values()
    }

    /// The number and size of its keys with a prefix that are in memory, and of those that are only on
    /// disk. A key with pages counts as one of the latter, and adds to both sizes. It walks all keys, a
    /// few at a time, and blocks.
    #[must_use]
    pub fn tiers_under(&self, prefix: &[u8]) -> [u64; 4] {
        let (mut cursor, mut sums) = (SegmentCursor::default(), [0; 4]);
        while let Some(segment) = self.state().keyspace.next_segment(&mut cursor) {
            let hot = segment.resident().filter(|it| it.key().starts_with(prefix));
            let cold = segment
                .cold_keys()
                .into_iter()
                .flat_map(|it| it.locators_under(prefix));
            let hot = hot.map(|it| (it.memory_bytes() as u64, it.page_usage().disk_bytes as u64));
            for (memory_bytes, disk_bytes) in hot.chain(cold.map(|it| (0, it.bytes.into()))) {
                sums[0] += u64::from(disk_bytes == 0);
                sums[1] += memory_bytes;
                sums[2] += u64::from(disk_bytes > 0);
                sums[3] += disk_bytes;
            }
        }
        sums
    }

    /// `None` unless it has values on disk, or may get some.
    #[must_use]
    pub fn tier_figures(&self) -> Option<TierFigures> {
        let tier = self.shared.tier.as_ref().filter(|it| it.is_active())?;
        let (usage, files) = (tier.values.usage(), tier.files()?);
        Some(TierFigures {
            values: usage.values,
            bytes: usage.bytes,
            pages: usage.pages,
            file_bytes: files.disk_bytes(),
            damage: files
                .damage(|id| tier.values.holds(id))
                .map(|it| it.to_string()),
        })
    }
}
