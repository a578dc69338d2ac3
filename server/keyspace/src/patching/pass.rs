//! [`Pass`]: the comparison of two versions of a value, which may have pages.

use super::{object_of, size_of_value};
use crate::patch::{DiffProgress, END, PatchWriter, Patchable};
use crate::{Entry, Object, PageNeeds, Unreadable};

/// The pages of each version that are read ahead for a patch.
const AHEAD_BYTES: usize = 512 << 10;
/// Those that it reads itself otherwise. A short pass thus ends before the value changes again.
const UNPREPARED_BYTES: usize = 32 << 10;

/// Evaluates an expression with the two objects as their common type.
macro_rules! with_versions {
    ($old:ident, $new:ident, $body:expr) => {
        match ($old, $new) {
            (Object::List($old), Object::List($new)) => $body,
            (Object::Set($old), Object::Set($new)) => $body,
            (Object::Hash($old), Object::Hash($new)) => $body,
            (Object::SortedSet($old), Object::SortedSet($new)) => $body,
            (Object::Stream($old), Object::Stream($new)) => $body,
            (Object::Sketch($old), Object::Sketch($new)) => $body,
            (Object::Json($old), Object::Json($new)) => $body,
            _ => unreachable!("a sender keeps its type"),
        }
    };
}

/// The way from the receiver's version to a newer one.
pub(super) struct Pass {
    pub(super) new: Entry,
    pub(super) progress: DiffProgress,
    /// It is kept until the next read, which overlaps it. So the pages at the cursor stay in
    /// memory: a repair could divide their elements into other leaves.
    ahead: Option<PageNeeds>,
    /// True if `ahead` begins at the present progress.
    is_prepared: bool,
}

impl Pass {
    pub(super) fn to(entry: &Entry) -> Box<Self> {
        Box::new(Self {
            new: entry.detached().into_owned(),
            progress: DiffProgress::default(),
            ahead: None,
            is_prepared: false,
        })
    }

    fn has_pages(&self, old: &Entry) -> bool {
        old.is_paged() || self.new.is_paged()
    }

    pub(super) fn read_ahead(&mut self, old: &Entry) {
        if !self.is_prepared && self.has_pages(old) {
            // The patch that gets to a damaged page reports it.
            let held = self.hold_pages(old, AHEAD_BYTES).ok();
            self.is_prepared = held.is_some();
            self.ahead = held.or(self.ahead.take());
        }
    }

    /// Writes further steps of a collection. Returns true after the last one.
    pub(super) fn write(&mut self, old: &Entry, out: &mut PatchWriter) -> Result<bool, Unreadable> {
        match self.has_pages(old) {
            true => self.write_paged(old, out),
            false => Ok(diff(old, &self.new, &mut self.progress, out)),
        }
    }

    /// Comparing costs little of the budget, so the patch also ends with half of the held pages.
    #[cold]
    fn write_paged(&mut self, old: &Entry, out: &mut PatchWriter) -> Result<bool, Unreadable> {
        let held_bytes = if std::mem::take(&mut self.is_prepared) {
            AHEAD_BYTES
        } else {
            self.ahead = Some(self.hold_pages(old, UNPREPARED_BYTES)?);
            UNPREPARED_BYTES
        };
        let (old, new) = (old.detached(), self.new.detached());
        while !out.briefly(|out| diff(&old, &new, &mut self.progress, out)) {
            if old.page_usage().lent_bytes.max(new.page_usage().lent_bytes) + out.unlent_bytes
                > held_bytes / 2
            {
                out.charge(usize::MAX);
            }
            if out.is_full() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn hold_pages(&self, old: &Entry, bytes: usize) -> Result<PageNeeds, Unreadable> {
        let versions = (self.new.clone(), old.clone());
        let (old, new) = (old.detached(), self.new.detached());
        let (old, new) = (object_of(&old), object_of(&new));
        let mut needs = PageNeeds::reading(usize::MAX);
        needs.repair = Some(Box::new(move |page, cause| {
            let (new, old) = &versions;
            new.repair(page, cause).or_else(|_| old.repair(page, cause))
        }));
        with_versions!(
            old,
            new,
            new.need_diff(old, &self.progress, bytes, &mut needs)
        );
        needs.into_result()
    }
}

fn diff(old: &Entry, new: &Entry, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
    let (old, new) = (object_of(old), object_of(new));
    let is_done = with_versions!(old, new, new.diff(old, progress, out));
    if is_done {
        out.step(END, size_of_value(new), b"", b"");
    }
    is_done
}
