//! [`PageMove`]: what a step of the walk does with a value that has pages, or is to get some.
//!
//! *Invariant: a move is right for whatever value the key has when it is applied.*

use std::io;
use std::sync::Arc;

use bailiwick_keyspace::{
    Entry, Object, PageNeeds, PageStore, SortedSet, SortedSetConversion, TreeSpill,
};

/// A conversion is given up if more members than this have changed when the state is locked.
const LOCKED_CHANGES: usize = 4096;

pub(super) enum PageMove {
    /// The pages that commands have read are released, as after any other move.
    EndLoans,
    /// Items go to disk; each tree has an element.
    Spill(Vec<Option<TreeSpill>>),
    /// The first pages come back.
    Recall {
        held: Option<Box<PageNeeds>>,
        bytes: usize,
    },
    /// A sketch gets the form that can have pages.
    ConvertSketch,
    /// So does a sorted set, which is copied to disk for that.
    ConvertSortedSet {
        newest: SortedSet,
        conversion: Option<Box<SortedSetConversion>>,
    },
}

/// Whether a value has to change its form before it can have pages.
pub(super) fn needs_conversion(value: &Object) -> bool {
    match value {
        Object::SortedSet(set) => set.needs_conversion(),
        Object::Sketch(sketch) => sketch.needs_conversion(),
        _ => false,
    }
}

impl PageMove {
    /// Plans to free about this much memory. Also returns how much it will be.
    pub(super) fn spill(
        entry: &Entry,
        bytes: usize,
        store: &Arc<dyn PageStore>,
    ) -> Option<(Self, usize)> {
        let value = match entry.resident_object()? {
            Object::SortedSet(set) if set.needs_conversion() => {
                let (newest, conversion) = (set.clone(), None);
                return Some((
                    Self::ConvertSortedSet { newest, conversion },
                    entry.memory_bytes(),
                ));
            }
            Object::Sketch(sketch) if sketch.needs_conversion() => {
                return Some((Self::ConvertSketch, 0));
            }
            value => value.paged()?,
        };
        let (hot_bytes, mut spills) = (value.page_usage().hot_bytes.max(1), Vec::new());
        value.trees(&mut |tree| {
            let share = bytes
                .saturating_mul(tree.usage().hot_bytes)
                .div_ceil(hot_bytes);
            spills.push(tree.plan_spill(share, store));
        });
        let freed = spills.iter().flatten().map(|it| it.heap_bytes).sum();
        (freed > 0).then_some((Self::Spill(spills), freed))
    }

    /// Plans to bring back about this much.
    pub(super) fn recall(bytes: usize) -> Self {
        Self::Recall { held: None, bytes }
    }

    /// Gives a conversion the key's present value to catch up with.
    pub(super) fn refresh(&mut self, present: Option<&Entry>) {
        if let Self::ConvertSortedSet { newest, .. } = self
            && let Some(Object::SortedSet(set)) = present.and_then(Entry::resident_object)
        {
            newest.clone_from(set);
        }
    }

    /// Does what is left to do on the disk.
    pub(super) fn use_disk(&mut self, entry: &Entry, store: &Arc<dyn PageStore>) -> io::Result<()> {
        match self {
            Self::EndLoans | Self::ConvertSketch => {}
            Self::Spill(spills) => spills.iter_mut().flatten().try_for_each(TreeSpill::write)?,
            // A page that cannot be read stays on disk, and the files have been told.
            Self::Recall { held, bytes } => {
                let read = entry.hold_pages(*bytes, &mut |needs| {
                    needs.verifiable_bytes = 0;
                    if let Some(value) = entry.resident_object().and_then(Object::paged) {
                        value.need_all(needs);
                    }
                });
                *held = read.ok().map(Box::new);
            }
            Self::ConvertSortedSet { newest, conversion } => match conversion {
                Some(conversion) => {
                    conversion.catch_up(newest, usize::MAX);
                }
                None => *conversion = Some(Box::new(SortedSetConversion::start(newest, store)?)),
            },
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, object: &mut Object) {
        match (&mut *self, &mut *object) {
            (Self::ConvertSketch, Object::Sketch(sketch)) => sketch.convert(),
            (
                Self::ConvertSortedSet {
                    conversion: Some(conversion),
                    ..
                },
                Object::SortedSet(set),
            ) => {
                if conversion.catch_up(set, LOCKED_CHANGES) {
                    *set = conversion.converted();
                }
                return;
            }
            _ => {}
        }
        let Some(value) = object.paged_mut() else {
            return;
        };
        match self {
            Self::Spill(spills) => {
                let mut spills = spills.iter();
                value.trees_mut(&mut |tree| {
                    if let Some(Some(spill)) = spills.next() {
                        tree.apply_spill(spill);
                    }
                });
            }
            Self::Recall { bytes, .. } => {
                let mut needs = PageNeeds::looking(*bytes);
                value.trees_mut(&mut |tree| tree.recall(&mut needs));
            }
            _ => {}
        }
        value.end_loans();
    }
}
