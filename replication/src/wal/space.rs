//! The reserve: free space that appends leave alone.
//!
//! Owns the decision whether an append may start. A disk that runs full in the middle of a write is
//! survivable, but checkpoints, compaction and the rest of the machine need room as well. So
//! appends stop earlier, at a known point, and continue as soon as there is room again. A check
//! costs a system call, so it is done once per `CHECK_BYTES` or `CHECK_MS`, and at every append
//! while room is scarce. If the check fails, the append goes on: the write itself will show
//! whether there is room.
//!
//! A large file that is being written may need more than the reserve. Its rest is *claimed*, and
//! appends leave the larger of the two amounts alone.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::{WalError, sys};

/// The *margin*: number of appended bytes after which the disk is checked again, or a sixteenth of
/// the reserve if that is less.
const CHECK_BYTES: u64 = 4 << 20;
/// Time after which the disk is checked again.
const CHECK_MS: u64 = 100;

/// Watches the free space of one file system.
#[derive(Debug)]
pub(crate) struct Space {
    dir: PathBuf,
    state: Mutex<SpaceState>,
}

#[derive(Debug)]
struct SpaceState {
    reserve_bytes: u64,
    claimed_bytes: u64,
    unchecked_bytes: u64,
    checked_at: Option<Instant>,
    /// True if the last check was refused, or has found less than the margin above the reserve.
    is_scarce: bool,
}

impl SpaceState {
    fn kept_bytes(&self) -> u64 {
        self.reserve_bytes.max(self.claimed_bytes)
    }

    fn margin(&self) -> u64 {
        CHECK_BYTES.min(self.kept_bytes() / 16)
    }
}

impl Space {
    /// Keeps `reserve_bytes` free on the file system of `dir`; 0 switches the check off.
    pub(crate) fn new(dir: &Path, reserve_bytes: u64) -> Space {
        Space {
            dir: dir.to_owned(),
            state: Mutex::new(SpaceState {
                reserve_bytes,
                claimed_bytes: 0,
                unchecked_bytes: 0,
                checked_at: None,
                is_scarce: false,
            }),
        }
    }

    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.state.lock().reserve_bytes
    }

    pub(crate) fn set_reserve(&self, bytes: u64) {
        let mut state = self.state.lock();
        (state.reserve_bytes, state.checked_at) = (bytes, None);
    }

    pub(crate) fn set_claimed(&self, bytes: u64) {
        let mut state = self.state.lock();
        (state.claimed_bytes, state.checked_at) = (bytes, None);
    }

    /// Checks whether `bytes` more may be appended now; if so, they are counted as appended.
    pub(crate) fn admit(&self, bytes: u64) -> Result<(), WalError> {
        let mut state = self.state.lock();
        state.unchecked_bytes = state.unchecked_bytes.saturating_add(bytes);
        let unchecked = state.unchecked_bytes;
        self.check(&mut state, unchecked, bytes)
    }

    /// Like [`Space::admit`], for an append that may follow: nothing is counted.
    pub(crate) fn would_admit(&self, bytes: u64) -> Result<(), WalError> {
        let mut state = self.state.lock();
        let unchecked = state.unchecked_bytes.saturating_add(bytes);
        self.check(&mut state, unchecked, bytes)
    }

    /// Checks whether the margin is free above the reserve. It is not if an append of that size, or
    /// a smaller one, has just been refused.
    pub(crate) fn has_margin(&self) -> Result<(), WalError> {
        let mut state = self.state.lock();
        let (unchecked, margin) = (state.unchecked_bytes, state.margin());
        self.check(&mut state, unchecked, margin)
    }

    /// Checks the disk if the time or `unchecked` bytes make it necessary. `bytes` are needed above
    /// the reserve.
    fn check(&self, state: &mut SpaceState, unchecked: u64, bytes: u64) -> Result<(), WalError> {
        let (kept, margin) = (state.kept_bytes(), state.margin());
        if kept == 0 {
            return Ok(());
        }
        let fresh = state
            .checked_at
            .is_some_and(|at| at.elapsed() < Duration::from_millis(CHECK_MS));
        if fresh && !state.is_scarce && unchecked < margin {
            return Ok(());
        }
        let Ok(free) = sys::free_bytes(&self.dir) else {
            return Ok(());
        };
        state.is_scarce = free < kept.saturating_add(bytes.max(margin));
        state.checked_at = Some(Instant::now());
        state.unchecked_bytes = 0;
        if free < kept.saturating_add(bytes) {
            let reason = format!(
                "{free} bytes are free in {}, {bytes} are needed above the reserve of {kept}",
                self.dir.display()
            );
            return Err(WalError::Full { reason });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserve_that_is_never_met_refuses_every_append() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::new(dir.path(), u64::MAX);
        for _ in 0..3 {
            assert!(matches!(space.admit(1), Err(WalError::Full { .. })));
        }
    }

    #[test]
    fn asking_for_room_counts_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::new(dir.path(), 1 << 10);
        space.admit(1).unwrap();
        let before = space.state.lock().unchecked_bytes;
        space.would_admit(1).unwrap();
        assert!(space.state.lock().unchecked_bytes <= before);
        assert!(space.would_admit(u64::MAX).is_err());
        space.admit(1).unwrap();
    }

    #[test]
    fn a_new_reserve_or_claim_counts_from_the_next_append() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::new(dir.path(), 1 << 10);
        for set in [Space::set_reserve, Space::set_claimed] {
            space.admit(1).unwrap();
            set(&space, u64::MAX);
            assert!(space.admit(1).is_err());
            set(&space, 1 << 10);
        }
    }

    #[test]
    fn a_reserve_of_zero_is_off() {
        let space = Space::new(Path::new("/nowhere"), 0);
        assert!(space.admit(u64::MAX).is_ok());
    }
}
