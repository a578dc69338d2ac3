//! Divides the events and effects of an entry among its items.
//!
//! The shards of a joint commit apply their entries at the same time. Subscribers and Redis replicas get
//! the output of all of them, sorted by the *serials* of the items: their places in the round.

use std::cell::{Cell, RefCell};

use super::Counters;
use super::effects::EntryEffects;
use super::key_change::KeyChange;

/// What an item has to tell subscribers and Redis replicas.
#[derive(Debug)]
pub struct ItemOutput {
    pub serial: usize,
    pub key_changes: Vec<KeyChange>,
    pub effects: EntryEffects,
}

/// Collects the output of items. It does nothing unless it is on.
#[derive(Debug, Default)]
pub struct ItemOutputs {
    /// That of the running item; `None` while it is off.
    serial: Cell<Option<usize>>,
    ended: RefCell<Vec<ItemOutput>>,
}

impl ItemOutputs {
    /// The serial of what precedes the items of a round in their entry, such as evictions.
    pub const BEFORE: usize = 0;
    /// That of the requests that share the entry behind them.
    pub const BEHIND: usize = usize::MAX;

    /// Starts collecting.
    pub fn switch_on(&self) {
        self.serial.set(Some(Self::BEFORE));
    }

    /// Whether it collects.
    #[must_use]
    #[inline]
    pub fn is_on(&self) -> bool {
        self.serial.get().is_some()
    }

    /// Stops collecting, and returns the output in the order of the entry.
    #[must_use]
    pub fn take(&self) -> Vec<ItemOutput> {
        self.serial.set(None);
        self.ended.take()
    }
}

impl Counters {
    /// Ends the output of the last item, whose feeds must have their entries. Serials do not decrease,
    /// so sorting keeps the order of each shard.
    #[cold]
    pub fn begin_item(&self, next_serial: usize) {
        let Some(serial) = self.items.serial.get() else {
            return;
        };
        self.items.serial.set(Some(serial.max(next_serial)));
        let (key_changes, effects) = (self.key_changes.take(), self.effects.cut());
        if !key_changes.is_empty() || !effects.is_empty() {
            self.items.ended.borrow_mut().push(ItemOutput {
                serial,
                key_changes,
                effects,
            });
        }
    }
}
