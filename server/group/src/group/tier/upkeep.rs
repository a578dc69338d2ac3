//! Gives the space of values back that neither the state nor a checkpoint needs.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_replication::{LogIndex, checkpoint};
use bailiwick_state_machine::state::tier::{CheckpointPin, TierUsage};

use super::{GroupTier, TierFiles};
use crate::group::{Group, Shared};

/// Checkpoints are renewed when they alone keep one part in this many of the values, and this much.
const KEPT_SHARE: u64 = 8;
const KEPT_BYTES: u64 = 4 << 20;
const KEPT_VALUES: u64 = 8192;
/// So is one that has its own copy of values, once the tier has this much.
const COPIED_BYTES: u64 = 64 << 20;
/// And when more has gone to disk since the last than the group has in memory, and this much.
const REPLAYED_BYTES: u64 = 128 << 20;
/// Turns after which there is a sweep even if nothing seems to have changed. A transfer may have ended.
const SWEEP_TURNS: u32 = 10;

/// What the last sweep has seen.
#[derive(Default)]
pub(super) struct Swept {
    released_bytes: u64,
    /// The number of values that only checkpoints keep.
    pinned: u64,
    turns_left: u32,
}

impl GroupTier {
    /// Notes that the checkpoint with this pin has replaced any other at its index.
    pub(in crate::group) fn note_checkpoint(&self, index: LogIndex, pin: &Arc<CheckpointPin>) {
        if let Some(files) = self.files() {
            files
                .pins
                .lock()
                .retain(|it| it.0 != index || Arc::ptr_eq(&it.1, pin));
        }
    }
}

impl Shared {
    /// Runs `remove`, which takes away the directory with the checkpoints and the values.
    pub(in crate::group) fn giving_up_values<T>(&self, remove: impl FnOnce() -> T) -> T {
        let _no_writes = self.tier.as_ref().map(|tier| {
            let stop = tier.values.stop_writes();
            tier.files().into_iter().for_each(TierFiles::close);
            tier.values.note_removed();
            stop
        });
        remove()
    }
}

impl Group {
    pub(super) fn tend_values(&self) {
        let Some((tier, files)) = self.used_tier() else {
            return;
        };
        if files.holds_up_log.load(Ordering::Relaxed) {
            files.refetch();
        }
        let tended = self.sweep_values(tier, files, &mut tier.swept.lock());
        if let Err(error) = tended.and(files.maintain()) {
            tracing::debug!(group = self.name(), %error, "the space of old values was not freed");
        }
    }

    /// Leaves nothing in the files but the values of the state and of the present checkpoints.
    pub(in crate::group) fn purge_values(&self) -> io::Result<()> {
        let Some((tier, files)) = self.used_tier() else {
            return Ok(());
        };
        let (mut swept, _no_writes) = (tier.swept.lock(), tier.values.stop_writes());
        swept.turns_left = 0;
        if self
            .spare_disk_bytes()
            .is_some_and(|it| it < files.disk_bytes())
        {
            return Err(io::Error::other(
                "the disk has no room for a copy of its values",
            ));
        }
        let writing = self.checkpoints.writing.lock();
        drop_old_pins(files)?;
        drop(writing);
        tier.values.sweep(|| true)?;
        files.rewrite(tier.values.stored_ids())
    }

    /// A file of the group's values that was removed, if there is one.
    pub(in crate::group) fn missing_value_file(&self) -> Option<PathBuf> {
        self.used_tier()?.1.missing_file()
    }

    fn used_tier(&self) -> Option<(&GroupTier, &TierFiles)> {
        let tier = self.shared.tier.as_ref().filter(|it| it.values.is_used())?;
        Some((tier, tier.files()?))
    }

    fn sweep_values(
        &self,
        tier: &GroupTier,
        files: &TierFiles,
        swept: &mut Swept,
    ) -> io::Result<()> {
        let (checkpoints, usage) = (&self.checkpoints, tier.values.usage());
        let pins = files.pins.lock().len();
        // A checkpoint that is being written has a pin, and no file yet.
        let has_copies = checkpoints
            .writing
            .try_lock()
            .map(|_writing| drop_old_pins(files))
            .transpose()?;
        if swept.turns_left == 0
            || swept.released_bytes != usage.released_bytes
            || pins != files.pins.lock().len()
        {
            let pinned = tier.values.sweep(|| !checkpoints.is_closed())?;
            *swept = Swept {
                released_bytes: usage.released_bytes,
                pinned,
                turns_left: SWEEP_TURNS,
            };
        }
        swept.turns_left -= 1;
        let is_wasteful = has_copies == Some(true) && usage.bytes > COPIED_BYTES
            || swept.pinned > 0 && pins_too_much(tier, files, swept.pinned);
        if is_wasteful || has_copies.is_some() && self.would_replay_too_much(files, usage) {
            // Without new entries, another checkpoint replaces the newest, and the one before it stays.
            let newest = checkpoints.newest().load(Ordering::Acquire);
            let is_idle = self
                .state_unless_held()
                .is_some_and(|it| it.applied.0 == newest);
            if !(is_idle && self.trim_to_newest_checkpoint()) {
                checkpoints.request_for_others();
            }
        }
        Ok(())
    }

    /// After a crash, the values since the last checkpoint are written again, and those that were edited
    /// are read first. The size of the log says little about that.
    fn would_replay_too_much(&self, files: &TierFiles, usage: TierUsage) -> bool {
        let before = files
            .pins
            .lock()
            .last()
            .map_or(0, |it| it.1.usage.written_bytes);
        usage.written_bytes.saturating_sub(before) > REPLAYED_BYTES.max(self.memory_bytes())
    }
}

/// Whether the checkpoints, which alone keep so many values, should be renewed.
fn pins_too_much(tier: &GroupTier, files: &TierFiles, pinned: u64) -> bool {
    let (usage, oldest) = (
        tier.values.usage(),
        files.pins.lock().first().map(|it| it.1.usage),
    );
    let released_bytes = oldest.map_or(0, |it| {
        usage.released_bytes.saturating_sub(it.released_bytes)
    });
    let kept_bytes = released_bytes.min(files.disk_bytes().saturating_sub(usage.bytes));
    kept_bytes > KEPT_BYTES + usage.bytes / KEPT_SHARE
        || pinned > KEPT_VALUES + usage.values / KEPT_SHARE
        // One that names a damaged value is of no use to other members and backups.
        || files.damage(|id| !tier.values.holds(id)).is_some()
}

/// Drops the pins of checkpoints that are gone, and returns whether any that is left has none. No
/// checkpoint may be written meanwhile.
fn drop_old_pins(files: &TierFiles) -> io::Result<bool> {
    let listed = checkpoint::list(&files.directory).map_err(io::Error::other)?;
    let mut pins = files.pins.lock();
    pins.retain(|pin| listed.iter().any(|it| it.index == pin.0));
    Ok(listed
        .iter()
        .any(|it| pins.iter().all(|pin| pin.0 != it.index)))
}
