//! [`Holders`]: who needs each value on disk.
//!
//! *Invariant: an id is given out again only after its value was removed, and that only while nothing
//! in memory retains it and no pin has it.*

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};

use bailiwick_keyspace::{Locator, PageLocator};
use parking_lot::Mutex;

/// The count of an id without a value.
const FREE: u8 = u8::MAX;
/// The highest count. Copies of a paged value can be any number of holders.
const COUNT_MAX: u8 = FREE - 1;
/// Ids are added, and examined, this many at a time.
const STEP_IDS: usize = 4096;

/// The values that something in memory retains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierUsage {
    pub values: u64,
    /// How many of them are pages.
    pub pages: u64,
    pub bytes: u64,
    /// The size of all that were given up since the start.
    pub released_bytes: u64,
    /// The same for those that were written, each of which counts as a kilobyte at least.
    pub written_bytes: u64,
}

/// Keeps the values that a checkpoint names, until it is dropped.
pub struct CheckpointPin {
    /// All ids below it are kept.
    floor: u32,
    bits: Mutex<Vec<u64>>,
    /// That at the time when it was made.
    pub usage: TierUsage,
}

pub(super) struct Holders {
    /// The number of holders, by id.
    counts: Vec<u8>,
    /// The holders beyond the highest count.
    surplus: BTreeMap<u32, u64>,
    /// No id below it is free.
    first_free: usize,
    pins: Vec<Weak<CheckpointPin>>,
    pub(super) usage: TierUsage,
}

/// A whole value or a page.
#[derive(Clone, Copy)]
pub(super) struct Held {
    id: u32,
    bytes: u32,
    is_page: bool,
}

impl From<Locator> for Held {
    fn from(Locator { id, bytes, .. }: Locator) -> Self {
        Self {
            id,
            bytes,
            is_page: false,
        }
    }
}

impl From<PageLocator> for Held {
    fn from(PageLocator { id, bytes, .. }: PageLocator) -> Self {
        Self {
            id,
            bytes,
            is_page: true,
        }
    }
}

impl CheckpointPin {
    /// The caller must retain it meanwhile.
    pub(in crate::state) fn add_page(&self, page: PageLocator) {
        self.add([page].into_iter());
    }

    /// The caller must retain them meanwhile.
    pub(super) fn add(&self, values: impl Iterator<Item: Into<Held>>) {
        let mut bits = self.bits.lock();
        for Held { id, .. } in values.map(Into::into) {
            let word = id as usize / 64;
            if word >= bits.len() {
                bits.resize(word + 1, 0);
            }
            bits[word] |= 1 << (id % 64);
        }
    }

    /// Whether the checkpoint names no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.floor == 0 && self.bits.lock().is_empty()
    }
}

impl Holders {
    /// All ids below `end` may have values.
    pub(super) fn with_leftovers(end: u32) -> Self {
        let counts = vec![0; end.max(1) as usize];
        Self {
            first_free: counts.len(),
            counts,
            pins: Vec::new(),
            surplus: BTreeMap::new(),
            usage: TierUsage::default(),
        }
    }

    pub(super) fn end(&self) -> u32 {
        self.counts.len() as u32
    }

    /// Retains the lowest free id for a new value or page.
    pub(super) fn take_id(&mut self, bytes: u32, is_page: bool) -> io::Result<u32> {
        let len = self.counts.len();
        let skipped = self.counts[self.first_free..]
            .iter()
            .position(|it| *it == FREE);
        self.first_free = skipped.map_or(len, |it| self.first_free + it);
        if skipped.is_none() {
            u32::try_from(len + STEP_IDS)
                .map_err(|_| io::Error::other("a group has room for 2^32 values on disk"))?;
            if len + STEP_IDS > self.counts.capacity() {
                self.counts.reserve_exact(STEP_IDS + len / 8);
            }
            self.counts.resize(len + STEP_IDS, FREE);
        }
        let id = self.first_free as u32;
        self.retain(Held { id, bytes, is_page });
        Ok(id)
    }

    pub(super) fn retain(&mut self, value: Held) {
        match &mut self.counts[value.id as usize] {
            count @ (0 | &mut FREE) => {
                if *count == FREE {
                    self.usage.written_bytes += u64::from(value.bytes.max(1024));
                }
                *count = 1;
                self.usage.values += 1;
                self.usage.pages += u64::from(value.is_page);
                self.usage.bytes += u64::from(value.bytes);
            }
            &mut COUNT_MAX => *self.surplus.entry(value.id).or_default() += 1,
            count => *count += 1,
        }
    }

    pub(super) fn release(&mut self, value: Held) {
        let count = &mut self.counts[value.id as usize];
        assert!(
            !matches!(*count, 0 | FREE),
            "value {} has no holder",
            value.id
        );
        match self.surplus.remove(&value.id) {
            None => *count -= 1,
            Some(1) => {}
            Some(more) => _ = self.surplus.insert(value.id, more - 1),
        }
        if *count == 0 {
            self.usage.values -= 1;
            self.usage.pages -= u64::from(value.is_page);
            self.usage.bytes -= u64::from(value.bytes);
            self.usage.released_bytes += u64::from(value.bytes);
        }
    }

    pub(super) fn pin(&mut self, keeps_all: bool) -> Arc<CheckpointPin> {
        let floor = if keeps_all && self.end() > 1 {
            self.end()
        } else {
            0
        };
        let pin = Arc::new(CheckpointPin {
            floor,
            bits: Mutex::default(),
            usage: self.usage,
        });
        self.pins.retain(|it| it.strong_count() > 0);
        self.pins.push(Arc::downgrade(&pin));
        pin
    }

    /// Examines the next ids. Returns those that can be removed, and counts those that only pins keep.
    pub(super) fn unneeded(&self, from: &mut u32, pinned: &mut u64) -> Vec<u32> {
        let ids = *from..from.saturating_add(STEP_IDS as u32).min(self.end());
        *from = ids.end;
        let mut ids = Vec::from_iter(ids.filter(|id| self.counts[*id as usize] == 0));
        let unheld = ids.len();
        for pin in self.pins.iter().filter_map(Weak::upgrade) {
            let bits = pin.bits.lock();
            let has = |id: u32| {
                bits.get(id as usize / 64)
                    .is_some_and(|it| it >> (id % 64) & 1 == 1)
            };
            ids.retain(|id| *id >= pin.floor && !has(*id));
        }
        *pinned += (unheld - ids.len()) as u64;
        ids
    }

    pub(super) fn free(&mut self, id: u32) {
        let count = std::mem::replace(&mut self.counts[id as usize], FREE);
        assert_eq!(count, 0, "value {id} was removed while it was needed");
        self.first_free = self.first_free.min(id as usize);
    }

    pub(super) fn is_held(&self, id: u32) -> bool {
        !matches!(self.counts[id as usize], 0 | FREE)
    }

    pub(super) fn is_free(&self, id: u32) -> bool {
        self.counts[id as usize] == FREE
    }
}
