//! [`TierFiles`]: the values of one group in the directory `values` beside its checkpoints.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bailiwick_keyspace::{Entry, PageName, Unreadable};
use bailiwick_replication::{GroupId, LogIndex};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::state::tier::{CheckpointPin, Damage, ValueFiles};
use bailiwick_value_store::ValueStore;
use parking_lot::{Mutex, RwLock};

use super::{NodeTier, READ_TIME_BOUNDS_US};
use crate::group::checkpoint::files::remove_directory;
use crate::group::checkpoint::restart::restart_process;

const VALUES: &str = "values";
/// A copy that is to replace them, which is complete once they have become the old ones.
const NEW_VALUES: &str = "values.new";
const OLD_VALUES: &str = "values.old";
/// An empty file that makes the next start fetch the group from its other members.
const REFETCH: &str = "REFETCH";
/// Number of damaged values that are remembered.
const DAMAGE_MAX: usize = 100;
/// Time that the others get to pass a member that cannot go on, and the interval for looking. They
/// may have to elect a leader first, or to link to a node that has just started.
const REFETCH_PATIENCE: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(100);

pub(in crate::group) struct TierFiles {
    group: GroupId,
    /// That of the checkpoints.
    pub(super) directory: PathBuf,
    node: Arc<NodeTier>,
    /// `None` before the first value.
    store: RwLock<Option<ValueStore>>,
    /// The checkpoints that name values, the oldest first.
    pub(super) pins: Mutex<Vec<(LogIndex, Arc<CheckpointPin>)>>,
    /// By id, until the value is repaired or removed.
    damage: Mutex<BTreeMap<u32, Unreadable>>,
    /// True while a decided entry waits for a value that cannot be had.
    pub(in crate::group) holds_up_log: AtomicBool,
}

/// Whether the group with these checkpoints is to be fetched from its other members.
pub(in crate::group) fn wants_refetch(checkpoints: &Path) -> bool {
    checkpoints.join(REFETCH).exists()
}

impl TierFiles {
    pub(super) fn open(
        group: GroupId,
        directory: PathBuf,
        node: Arc<NodeTier>,
    ) -> io::Result<Self> {
        Ok(Self {
            group,
            store: RwLock::new(open_present(&directory)?),
            directory,
            node,
            pins: Mutex::default(),
            damage: Mutex::default(),
            holds_up_log: AtomicBool::new(false),
        })
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.store.read().as_ref().map_or(0, ValueStore::disk_bytes)
    }

    pub(super) fn missing_file(&self) -> Option<PathBuf> {
        self.store.try_read()?.as_ref()?.missing_file()
    }

    /// The first damage among the values that pass a test.
    pub(super) fn damage(&self, test: impl Fn(u32) -> bool) -> Option<Unreadable> {
        self.damage
            .lock()
            .iter()
            .find(|it| test(*it.0))
            .map(|it| it.1.clone())
    }

    pub(super) fn maintain(&self) -> io::Result<()> {
        self.with_store(ValueStore::maintain)
    }

    /// Lets go of the files, which are about to be removed.
    pub(super) fn close(&self) {
        *self.store.write() = None;
        self.pins.lock().clear();
    }

    /// Replaces the files by new ones with only these values. None may be written or removed meanwhile.
    pub(super) fn rewrite(&self, mut ids: impl Iterator<Item = u32>) -> io::Result<()> {
        let [values, new, old] = [VALUES, NEW_VALUES, OLD_VALUES].map(|it| self.directory.join(it));
        let copied = remove_directory(&new)
            .and_then(|()| ValueStore::open(&new))
            .and_then(|copy| {
                ids.try_for_each(|id| self.get(id)?.map_or(Ok(()), |it| copy.put(id, &it)))?;
                copy.sync()
            });
        copied.inspect_err(|_| drop(remove_directory(&new)))?;
        let mut store = self.store.write();
        *store = None;
        let renamed = sync_directory(&self.directory).and_then(|()| fs::rename(values, old));
        *store = open_present(&self.directory).unwrap_or_else(|error| {
            tracing::error!(%error, "the values on disk cannot be opened again; restarting");
            restart_process()
        });
        renamed
    }

    /// Restarts the node to fetch the whole group again, if a value is damaged and the others can do
    /// without this member. Blocks.
    pub(super) fn refetch(&self) {
        if let Some(error) = self.damage(|_| true)
            && self
                .node
                .others
                .get()
                .is_some_and(|it| it.are_ahead(self.group))
            && File::create(self.directory.join(REFETCH)).is_ok()
        {
            tracing::error!(
                %error,
                "restarting, to fetch the group's data from its other members"
            );
            restart_process();
        }
    }

    fn with_store<T: Default>(
        &self,
        act: impl FnOnce(&ValueStore) -> io::Result<T>,
    ) -> io::Result<T> {
        self.store.read().as_ref().map_or(Ok(T::default()), act)
    }

    fn write(&self, id: u32, value: &[u8]) -> io::Result<()> {
        if self.node.room_bytes.fetch_sub(value.len() as i64, Relaxed) < value.len() as i64 {
            let text = "the disk has only the room that the log and the checkpoints need";
            return Err(io::Error::new(ErrorKind::StorageFull, text));
        }
        if self.store.read().is_none() {
            self.create()?;
        }
        self.with_store(|it| it.put(id, value))
    }

    /// Several threads may write their first pages at once.
    fn create(&self) -> io::Result<()> {
        let mut store = self.store.write();
        if store.is_none() {
            let created = ValueStore::open(&self.directory.join(VALUES))?;
            self.directory
                .ancestors()
                .take(3)
                .filter(|it| it.is_dir())
                .try_for_each(sync_directory)?;
            *store = Some(created);
            self.node.is_used.store(true, Relaxed);
        }
        Ok(())
    }
}

impl ValueFiles for TierFiles {
    fn put(&self, id: u32, value: &[u8]) -> io::Result<()> {
        let (written, counters) = (self.write(id, value), &self.node.counters);
        let failure = written.as_ref().err().map(io::Error::to_string);
        if let (None, Err(error)) = (
            std::mem::replace(&mut *self.node.failure.lock(), failure),
            &written,
        ) {
            tracing::warn!(%error, "values cannot go to disk, so maxmemory applies as without a disk tier");
        }
        written?;
        counters.writes.fetch_add(1, Relaxed);
        counters
            .written_bytes
            .fetch_add(value.len() as u64, Relaxed);
        Ok(())
    }

    fn get(&self, id: u32) -> io::Result<Option<Vec<u8>>> {
        self.with_store(|store| {
            let (began, counters) = (Instant::now(), &self.node.counters);
            let value = store.get(id);
            let us = began.elapsed().as_micros() as u64;
            counters.read_times[READ_TIME_BOUNDS_US.partition_point(|it| *it < us)]
                .fetch_add(1, Relaxed);
            counters.read_us.fetch_add(us, Relaxed);
            value
        })
    }

    fn remove(&self, id: u32) -> io::Result<()> {
        self.damage.lock().remove(&id);
        self.with_store(|it| it.remove(id))
    }

    fn sync(&self) -> io::Result<()> {
        self.with_store(ValueStore::sync)
    }

    fn fetch_copy(&self, stub: &Entry) -> Option<Vec<u8>> {
        self.node.others.get()?.copy(self.group, stub)
    }

    fn fetch_page(&self, name: &PageName) -> Option<Vec<u8>> {
        self.node.others.get()?.copy_page(self.group, name)
    }

    fn note_damage(&self, damage: &Damage) {
        let Damage {
            id,
            error,
            cause,
            is_repaired,
        } = damage;
        let (counters, mut known) = (&self.node.counters, self.damage.lock());
        let count = counters.damaged.fetch_add(1, Relaxed) + 1;
        if *is_repaired {
            counters.repaired.fetch_add(1, Relaxed);
            known.remove(id);
        } else {
            if known.len() == DAMAGE_MAX {
                known.pop_first();
            }
            // That of a page may name its key by now.
            known.entry(*id).or_insert_with(|| error.clone());
        }
        if count < DAMAGE_MAX as u64 || count.is_power_of_two() {
            tracing::error!(%error, %cause, is_repaired, "a value on disk is damaged; check the disk");
        }
    }

    fn note_page_repair(&self, id: u32, failure: Option<&Unreadable>) {
        let mut known = self.damage.lock();
        let Some(error) = failure else {
            let was_damaged = known.remove(&id).is_some();
            self.node
                .counters
                .repaired
                .fetch_add(was_damaged.into(), Relaxed);
            return;
        };
        if let Some(unnamed) = known.get_mut(&id).filter(|it| **it != *error) {
            tracing::error!(
                %error,
                "a damaged page cannot be repaired. Check the disk. If other members have the group, \
                 create the file {} and restart; otherwise delete or restore the key",
                self.directory.join(REFETCH).display()
            );
            *unnamed = error.clone();
        }
    }

    fn give_up(&self, error: &Unreadable) -> ! {
        let wait = Wait::at_most(REFETCH_PATIENCE).every(LOOK_AGAIN);
        while self.node.others.get().is_some() && wait.again() {
            self.refetch();
        }
        tracing::error!(
            %error,
            "stopping, because a command cannot continue without this value. Check the disk. If \
             other members have the group, create the file {} and start again; otherwise keep \
             clients away, start again until the node runs or names an entry for --skip-entries, \
             and delete or restore the key",
            self.directory.join(REFETCH).display()
        );
        std::process::exit(1)
    }
}

/// Opens the values if there are any, after ending a rewrite that was under way.
fn open_present(directory: &Path) -> io::Result<Option<ValueStore>> {
    let [values, new, old] = [VALUES, NEW_VALUES, OLD_VALUES].map(|it| directory.join(it));
    if old.exists() && !values.exists() {
        fs::rename(&new, &values).and_then(|()| sync_directory(directory))?;
    }
    remove_directory(&old).and(remove_directory(&new))?;
    values
        .try_exists()?
        .then(|| ValueStore::open(&values))
        .transpose()
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
