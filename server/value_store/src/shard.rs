//! One tree, and when and what it compacts. Only reads are made without the writer's lock.
//!
//! The engine's own way to empty files of values is off: it stops for good at a damaged value, and
//! takes any amount of room. A compaction filter moves the values instead.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};

use lsm_tree::compaction::filter::Context;
use lsm_tree::compaction::{CompactionFilter, Factory, ItemAccessor, PullDown, Verdict};
use lsm_tree::config::{BlockSizePolicy, PinningPolicy};
use lsm_tree::file::{BLOBS_FOLDER, CURRENT_VERSION_FILE, TABLES_FOLDER};
use lsm_tree::merge::Merger;
use lsm_tree::{
    AbstractTree, AnyTree, BlobTree, Cache, Config, DescriptorTable, Guard, KvSeparationOptions,
    SeqNo, SequenceNumberCounter, Slice,
};
use parking_lot::{Mutex, RwLock};

use crate::view::{HEADER_BYTES, Pointer, View};
use crate::{BUFFER_BYTES, IDS_PER_SHARD, MIB, damaged, files, from_engine};

/// There are no snapshots: reads see the newest entry, and compactions keep no other.
pub const NEWEST: SeqNo = SeqNo::MAX;
/// About what an entry takes in the index, and besides its value in the buffer.
const INDEX_BYTES: u64 = 24;
const BUFFER_ENTRY_BYTES: u64 = 128;
/// Calls of `maintain` that leave a shard alone after a step that did not help.
const PAUSE: u32 = 5;

// All stores of the process share these. The page cache holds the index, so the cache is small.
static CACHE: LazyLock<Arc<Cache>> =
    LazyLock::new(|| Arc::new(Cache::with_capacity_bytes(MIB / 4)));
pub static OPEN_FILES_MAX: AtomicUsize = AtomicUsize::new(64);
pub static OPEN_FILES: LazyLock<Arc<DescriptorTable>> =
    LazyLock::new(|| Arc::new(DescriptorTable::new(OPEN_FILES_MAX.load(Relaxed))));

pub struct Shard {
    tree: BlobTree,
    view: RwLock<Arc<View>>,
    sequence: SequenceNumberCounter,
    plan: Arc<Plan>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    buffered: u64,
    room_to_flush: u64,
    /// Bytes of dead values. The engine learns of them only when it merges the index.
    waste: u64,
    /// Removals from before the start may be missing from `waste`.
    waste_unknown: bool,
    pause: u32,
}

impl Shard {
    pub fn open(path: &Path) -> io::Result<Self> {
        files::check_tree(path)?;
        let sequence = SequenceNumberCounter::default();
        let plan = Arc::new(Plan {
            tree: path.to_owned(),
            moves: AssertUnwindSafe::default(),
        });
        // Small values too: in the index, a damaged one would take its neighbours with it.
        let separation = KvSeparationOptions::default()
            .separation_threshold(1)
            .file_target_size(BUFFER_BYTES)
            .age_cutoff(0.0);
        let config = Config::new(path, sequence.clone(), SequenceNumberCounter::default())
            .use_cache(CACHE.clone())
            .use_descriptor_table(Some(OPEN_FILES.clone()))
            .data_block_size_policy(BlockSizePolicy::all(2048))
            .index_block_partitioning_policy(PinningPolicy::all(false))
            .filter_block_partitioning_policy(PinningPolicy::all(false))
            .index_block_pinning_policy(PinningPolicy::all(true))
            .filter_block_pinning_policy(PinningPolicy::all(true))
            .expect_point_read_hits(true)
            .with_compaction_filter_factory(Some(plan.clone()))
            .with_kv_separation(Some(separation));
        let tree = match config.open().map_err(from_engine) {
            Ok(AnyTree::Blob(tree)) => tree,
            // `InvalidInput` comes from seeking to a damaged offset.
            Err(error) if error.kind() != ErrorKind::InvalidInput => return Err(error),
            _ => return Err(damaged(path.display())),
        };
        // The engine has not made the name of its folder for values durable.
        fs::File::open(path)?.sync_all()?;
        sequence.set(
            tree.get_highest_persisted_seqno()
                .map_or(0, |last| last + 1),
        );
        let state = Mutex::new(State {
            waste: tree.stale_blob_bytes(),
            waste_unknown: tree.table_count() > 1,
            ..State::default()
        });
        Ok(Self {
            view: RwLock::new(Arc::new(View::default().next(&tree))),
            tree,
            sequence,
            plan,
            state,
        })
    }

    pub fn get(&self, id: u32) -> io::Result<Option<Vec<u8>>> {
        let view = self.view.read().clone();
        view.get(id)
    }

    /// Returns by how much the buffer grew.
    pub fn put(&self, id: u32, value: &[u8]) -> u64 {
        let replaced = self.length_of(id).unwrap_or(0);
        self.tree
            .insert(id.to_be_bytes(), value, self.sequence.next());
        self.count(HEADER_BYTES + value.len() as u64, replaced)
    }

    /// Returns by how much the buffer grew.
    pub fn remove(&self, id: u32) -> u64 {
        self.length_of(id).map_or(0, |removed| {
            self.tree.remove(id.to_be_bytes(), self.sequence.next());
            self.count(0, removed)
        })
    }

    /// Reads only the index. If that fails, there may be a value.
    fn length_of(&self, id: u32) -> Option<u32> {
        self.tree
            .size_of(id.to_be_bytes(), NEWEST)
            .unwrap_or(Some(0))
    }

    fn count(&self, added: u64, dead: u32) -> u64 {
        let mut state = self.state.lock();
        state.waste += u64::from(dead);
        state.room_to_flush += added + INDEX_BYTES;
        state.buffered += added + BUFFER_ENTRY_BYTES;
        added + BUFFER_ENTRY_BYTES
    }

    pub fn buffered(&self) -> u64 {
        self.state.lock().buffered
    }

    pub fn room_to_flush(&self) -> u64 {
        self.state.lock().room_to_flush
    }

    pub fn waste(&self) -> u64 {
        self.state.lock().waste
    }

    pub fn disk_bytes(&self) -> u64 {
        let version = self.tree.current_version();
        let values: u64 = version.blob_files.iter().map(|file| file.len()).sum();
        self.tree.disk_space() + values * HEADER_BYTES
    }

    pub fn tick(&self) {
        let mut state = self.state.lock();
        state.pause = state.pause.saturating_sub(1);
    }

    pub fn is_due(&self, waste_percent: u64) -> bool {
        let bytes = self.tree.current_version().blob_files.on_disk_size();
        let state = self.state.lock();
        let wasteful = state.waste > (bytes * waste_percent / 100).max(MIB / 16);
        state.pause == 0 && (wasteful || state.waste_unknown || self.has_too_many_files())
    }

    /// Frequent syncs leave many small files.
    fn has_too_many_files(&self) -> bool {
        self.tree.blob_file_count() as u64 > 32 + self.tree.disk_space() / (BUFFER_BYTES / 2)
    }

    pub fn flush(&self) -> io::Result<()> {
        if self.tree.l0_run_count() >= 8 || self.tree.level_table_count(0) >= Some(32) {
            let merged = self.merge_recent();
            // Writes go on without the merge for a while. But the manifest counts runs in one byte.
            if self.tree.l0_run_count() >= 200 {
                merged?;
            }
        }
        self.finish(self.write_buffers())?;
        let mut state = self.state.lock();
        (state.buffered, state.room_to_flush) = (0, 0);
        Ok(())
    }

    /// Like the engine's own flush, but the new files have durable names before a manifest lists them.
    fn write_buffers(&self) -> lsm_tree::Result<()> {
        let mut buffers = self.view.read().buffers.clone();
        buffers.retain(|buffer| !buffer.is_empty());
        if buffers.is_empty() {
            return Ok(());
        }
        self.tree.rotate_memtable();
        let entries = Merger::new(buffers.iter().map(|buffer| buffer.iter().map(Ok)).collect());
        // The newest entry of a key comes first.
        let mut last_slot = None;
        let newest = entries.flatten().filter(|entry| {
            let slot = slot(&entry.key.user_key);
            last_slot.replace(slot) != Some(slot)
        });
        if let Some((tables, blobs)) = self.tree.flush_to_tables(newest.map(Ok))? {
            files::sync_blob_names(&self.plan.tree)?;
            let ids: Vec<_> = buffers.iter().map(|buffer| buffer.id()).collect();
            self.tree
                .register_tables(&tables, blobs.as_deref(), None, &ids, NEWEST)?;
        }
        Ok(())
    }

    pub fn missing_file(&self) -> Option<PathBuf> {
        let view = self.view.read().clone();
        let fixed = [CURRENT_VERSION_FILE, BLOBS_FOLDER, TABLES_FOLDER]
            .map(|name| self.plan.tree.join(name));
        let mut paths = view.paths().chain(fixed.iter().map(PathBuf::as_path));
        let missing = paths.find(|path| matches!(path.try_exists(), Ok(false)));
        missing
            .map(Path::to_owned)
            .or_else(|| self.missing_manifest())
    }

    fn missing_manifest(&self) -> Option<PathBuf> {
        let current = || files::current_manifest(&self.plan.tree).ok().map(|it| it.0);
        let number = current()?;
        let path = self.plan.tree.join(format!("v{number}"));
        // The engine deletes a manifest after it has switched to a newer one.
        (matches!(path.try_exists(), Ok(false)) && current() == Some(number)).then_some(path)
    }

    /// Empties the files with the most waste, as far as `room` allows. The buffer must be empty.
    pub fn reclaim(&self, room: u64) -> io::Result<()> {
        self.state.lock().pause = PAUSE;
        let before = (self.waste(), self.tree.blob_file_count());
        self.check_index(usize::MAX)?;
        *self.plan.moves.lock() = self.choose_values_to_move(room)?;
        let merged = self.tree.major_compact(64 * MIB, NEWEST);
        *self.plan.moves.lock() = Vec::new();
        self.finish(merged)?;
        files::sync_blob_names(&self.plan.tree)?;
        // The engine deletes an emptied file only in the next merge. This one has no other work.
        self.merge_recent()?;
        let mut state = self.state.lock();
        state.waste = self.tree.stale_blob_bytes();
        state.waste_unknown = false;
        if state.waste != before.0 || state.waste == 0 || self.tree.blob_file_count() < before.1 {
            state.pause = 0;
        }
        Ok(())
    }

    fn choose_values_to_move(&self, room: u64) -> io::Result<Vec<bool>> {
        // The low half of a file's number will do: a mix-up would only move more values.
        let mut file_of_slot = Vec::new();
        let mut live_bytes = BTreeMap::<u64, u64>::new();
        let mut index_bytes = 0;
        for entry in self.tree.index.iter(NEWEST, None) {
            let (key, pointer) = entry.into_inner().map_err(from_engine)?;
            if !pointer.is_empty() {
                let Pointer { file, bytes, .. } = Pointer::decode(&pointer)?;
                *live_bytes.entry(file).or_default() += bytes;
                file_of_slot.resize(slot(&key) + 1, file as u32);
                index_bytes += INDEX_BYTES;
            }
        }

        let join_small = self.has_too_many_files();
        let mut candidates = Vec::new();
        for file in self.tree.current_version().blob_files.iter() {
            let live = live_bytes.get(&file.id()).copied().unwrap_or(0);
            let size = fs::metadata(file.path()).map_or(0, |metadata| metadata.len());
            let live_percent = live * 100 / size.max(1);
            if live_percent < 90 || (join_small && size < BUFFER_BYTES / 2) {
                candidates.push((live_percent, live, file.id() as u32));
            }
        }
        candidates.sort_unstable();

        let room = room.saturating_sub(index_bytes) / 4 * 3;
        let enough = (self.tree.disk_space() / 12).clamp(BUFFER_BYTES, 128 * MIB);
        let (mut chosen, mut moved) = (BTreeSet::new(), 0);
        for (_, live, file) in candidates {
            if moved < enough && moved + live <= room {
                moved += live;
                chosen.insert(file);
            }
        }
        Ok(file_of_slot
            .iter()
            .map(|file| chosen.contains(file))
            .collect())
    }

    /// Merges what was flushed since the last `reclaim`, so that a read has few tables to ask.
    fn merge_recent(&self) -> io::Result<()> {
        self.check_index(2)?;
        self.finish(self.tree.compact(Arc::new(PullDown(0, 1)), NEWEST))
    }

    /// A merge panics on damage in a table's list of value files, which has no checksum of its own.
    /// It reads the lists of the tables that it leaves alone too.
    fn check_index(&self, levels: usize) -> io::Result<()> {
        let version = self.tree.current_version();
        for (depth, level) in version.iter_levels().enumerate() {
            for table in level.iter().flat_map(|run| run.iter()) {
                if depth < levels {
                    files::check_sum(&table.path, table.checksum().into_u128())?;
                } else if let Some(list) = &table.regions.linked_blob_files {
                    files::check_list_length(&table.path, *list.offset(), list.size())?;
                }
            }
        }
        Ok(())
    }

    /// Must follow every flush and merge.
    fn finish(&self, result: lsm_tree::Result<()>) -> io::Result<()> {
        // Dropping the old view deletes files, so it must outlive the lock.
        let old = self.view.read().clone();
        let new = Arc::new(old.next(&self.tree));
        *self.view.write() = new;
        result.map_err(|error| {
            let _ = self.remove_unfinished_files();
            from_engine(error)
        })
    }

    /// The engine leaves the files of failed work until the next start, which keeps a disk full.
    fn remove_unfinished_files(&self) -> io::Result<()> {
        let path = &self.tree.tree_config().path;
        let version = self.tree.current_version();
        if files::current_manifest(path)?.0 != version.id() {
            // The work failed so late that a restart would need its files.
            return Ok(());
        }
        let last_table = version.iter_tables().map(|table| table.id()).max();
        let last_blob = version.blob_files.iter().map(|file| file.id()).max();
        for (folder, last) in [(TABLES_FOLDER, last_table), (BLOBS_FOLDER, last_blob)] {
            for (number, file) in files::numbered(&path.join(folder))? {
                if Some(number) > last {
                    self.close_files(number);
                    fs::remove_file(file)?;
                }
            }
        }
        Ok(())
    }

    /// A deleted file keeps its space while it is open.
    fn close_files(&self, number: u64) {
        let id = (self.tree.id(), number).into();
        OPEN_FILES.remove_for_table(&id);
        OPEN_FILES.remove_for_blob_file(&id);
    }
}

impl Drop for Shard {
    fn drop(&mut self) {
        let version = self.tree.current_version();
        let tables = version.iter_tables().map(|table| table.id());
        for number in tables.chain(version.blob_files.iter().map(|file| file.id())) {
            self.close_files(number);
        }
    }
}

/// The position of an id in its shard.
fn slot(key: &[u8]) -> usize {
    (key.try_into().map_or(0, u32::from_be_bytes) % IDS_PER_SHARD) as usize
}

/// The work of the next merge.
struct Plan {
    tree: PathBuf,
    /// For each slot, whether its value is moved to a new file.
    moves: AssertUnwindSafe<Mutex<Vec<bool>>>,
}

impl Factory for Plan {
    fn name(&self) -> &str {
        "move values"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Mover {
            tree: self.tree.clone(),
            moves: std::mem::take(&mut self.moves.lock()),
        })
    }
}

struct Mover {
    tree: PathBuf,
    moves: Vec<bool>,
}

impl CompactionFilter for Mover {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        if self.moves.get(slot(item.key())) != Some(&true) {
            return Ok(Verdict::Keep);
        }
        Ok(match item.value().map_err(from_engine) {
            Ok(value) => Verdict::ReplaceValue(value),
            // An empty value stands for a damaged one, so that its file can go.
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                Verdict::ReplaceValue(Slice::empty())
            }
            // It may be readable another time.
            Err(_) => Verdict::Keep,
        })
    }

    /// The engine calls this when the new files exist, and before its manifest lists them.
    fn finish(self: Box<Self>) {
        if !self.moves.is_empty() {
            // The engine takes no error here. `reclaim` syncs again, and reports a failure.
            let _ = files::sync_blob_names(&self.tree);
        }
    }
}
