//! [`LogTap`]: a copy of the latest entries of a log, for a backup.
//!
//! *Invariant: a writer never waits for the reader of a tap.* A full tap drops what it has, and its
//! reader sees the gap in the indexes.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};

/// Size from which entries are worth an object of their own.
pub const RUN_BYTES: usize = 4 << 20;
/// Size at which a tap is full.
const MAX_BYTES: usize = 4 * RUN_BYTES;

/// Consecutive entries, each as `moment i64 | length u32 | bytes`, little-endian.
#[derive(Clone, Debug, Default)]
pub struct EntryRun {
    indexes: Range<u64>,
    bytes: Vec<u8>,
}

impl EntryRun {
    /// Takes encoded entries, the first of which has this index.
    #[must_use]
    pub fn new(first: u64, bytes: Vec<u8>) -> Self {
        let indexes = first..first + entries_in(&bytes).count() as u64;
        Self { indexes, bytes }
    }

    /// Appends the next entry, which is given in pieces.
    pub fn push(&mut self, moment_ms: i64, pieces: &[impl AsRef<[u8]>]) {
        self.bytes.extend_from_slice(&moment_ms.to_le_bytes());
        self.bytes
            .extend_from_slice(&(size_of_all(pieces) as u32).to_le_bytes());
        pieces
            .iter()
            .for_each(|it| self.bytes.extend_from_slice(it.as_ref()));
        self.indexes.end += 1;
    }

    /// The indexes of its entries.
    #[must_use]
    pub fn indexes(&self) -> Range<u64> {
        self.indexes.clone()
    }

    /// The encoded entries.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn restart(&mut self, first: u64) {
        self.indexes = first..first;
        let used = self.bytes.len().min(RUN_BYTES);
        self.bytes.clear();
        self.bytes.shrink_to(4 * used);
    }
}

/// The moments and bytes of the whole entries in those of an [`EntryRun`].
pub fn entries_in(mut bytes: &[u8]) -> impl Iterator<Item = (i64, &[u8])> {
    std::iter::from_fn(move || {
        let (moment, rest) = bytes.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (entry, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        bytes = rest;
        Some((i64::from_le_bytes(*moment), entry))
    })
}

fn size_of_all(pieces: &[impl AsRef<[u8]>]) -> usize {
    pieces.iter().map(|it| it.as_ref().len()).sum()
}

/// The entries that its reader has not taken yet. It ends when it is dropped.
#[derive(Default)]
pub struct LogTap {
    run: Mutex<EntryRun>,
    filled: Condvar,
}

impl LogTap {
    /// The index of its first entry, or of the next.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.run.lock().indexes.start
    }

    /// Replaces `run` by the tap's entries, and uses its memory for the next.
    pub fn take(&self, run: &mut EntryRun) {
        run.restart(0);
        let mut own = self.run.lock();
        run.indexes = own.indexes.end..own.indexes.end;
        std::mem::swap(&mut *own, run);
    }

    /// Waits until it has [`RUN_BYTES`]; false if the time is over before.
    pub fn wait(&self, until: Instant) -> bool {
        let mut run = self.run.lock();
        self.filled
            .wait_while_until(&mut run, |it| it.bytes.len() < RUN_BYTES, until);
        run.bytes.len() >= RUN_BYTES
    }

    fn push(&self, index: u64, moment_ms: i64, pieces: &[impl AsRef<[u8]>]) {
        let (mut run, bytes) = (self.run.lock(), size_of_all(pieces));
        if bytes > MAX_BYTES {
            return run.restart(index + 1);
        }
        if run.indexes.end != index || run.bytes.len() + bytes > MAX_BYTES {
            run.restart(index);
        }
        run.push(moment_ms, pieces);
        if run.bytes.len() >= RUN_BYTES {
            self.filled.notify_one();
        }
    }
}

/// The taps of one log.
#[derive(Default)]
pub struct LogTaps {
    is_used: AtomicBool,
    taps: Mutex<Vec<Weak<LogTap>>>,
}

impl LogTaps {
    /// Adds a tap. The caller holds the lock under which entries are pushed, and `next` is the next.
    pub fn open(&self, next: u64) -> Arc<LogTap> {
        let (tap, mut taps) = (Arc::<LogTap>::default(), self.taps.lock());
        tap.run.lock().restart(next);
        taps.retain(|it| it.strong_count() > 0);
        taps.push(Arc::downgrade(&tap));
        self.is_used.store(true, Ordering::Relaxed);
        tap
    }

    /// Whether entries have to be pushed.
    #[must_use]
    #[inline]
    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Copies an entry into all taps.
    pub fn push(&self, index: u64, moment_ms: i64, pieces: &[impl AsRef<[u8]>]) {
        let mut taps = self.taps.lock();
        taps.retain(|tap| {
            tap.upgrade()
                .inspect(|it| it.push(index, moment_ms, pieces))
                .is_some()
        });
        self.is_used.store(!taps.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tap_that_overflows_or_misses_entries_shows_the_gap() {
        let (taps, mut run) = (LogTaps::default(), EntryRun::default());
        let tap = taps.open(5);
        taps.push(5, 50, &["a", "b"]);
        tap.take(&mut run);
        assert_eq!(Vec::from_iter(entries_in(run.bytes())), [(50, &b"ab"[..])]);
        (6..8).for_each(|index| taps.push(index, 0, &[vec![0; MAX_BYTES / 2]]));
        assert_eq!(tap.first(), 7);
        taps.push(20, 0, &[""]);
        tap.take(&mut run);
        assert_eq!((run.indexes(), tap.first()), (20..21, 21));
        drop(tap);
        taps.push(21, 0, &[""]);
        assert!(!taps.is_used());
    }
}
