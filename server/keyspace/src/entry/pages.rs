//! An entry whose value is [paged](crate::paging).

use std::borrow::Cow;
use std::ops::Range;

use bailiwick_tree::{Page, PageNeeds, PageUsage, Unreadable};

use super::Entry;
use crate::slot_range::quoted;
use crate::{NewValue, Object, Paged};

impl Entry {
    /// Returns what its value has in pages, or could move there. Reads nothing, also of a stub.
    #[must_use]
    #[inline]
    pub fn page_usage(&self) -> PageUsage {
        let value = self.resident_object().and_then(Object::paged);
        value.map_or_else(PageUsage::default, Paged::page_usage)
    }

    /// Whether its value has pages.
    #[must_use]
    #[inline]
    pub fn is_paged(&self) -> bool {
        self.page_usage().pages > 0
    }

    /// Whether its value can be used without the disk: it has no pages, and is not cold or has been read.
    #[must_use]
    pub fn is_in_memory(&self) -> bool {
        !self.is_paged() && self.cold_value().is_none_or(|it| it.is_loaded())
    }

    /// Returns an equal entry that holds the pages which are read through it, until it is dropped.
    /// Whoever goes over a value of a snapshot takes one for each step. Constant time.
    #[must_use]
    pub fn detached(&self) -> Cow<'_, Self> {
        match self.resident_object().filter(|_| self.is_paged()) {
            Some(object) => Cow::Owned(self.with_object(object.clone())),
            None => Cow::Borrowed(self),
        }
    }

    /// Reads the pages of some pieces, so that visiting them neither waits nor fails while the
    /// result is held.
    ///
    /// # Errors
    /// A page cannot be read.
    pub fn hold_pieces(&self, pieces: Range<usize>) -> Result<PageNeeds, Unreadable> {
        self.hold_pages(usize::MAX, &mut |needs| {
            if let Some(value) = self.resident_object().and_then(Object::paged) {
                value.need_pieces(pieces.clone(), needs);
            }
        })
    }

    /// Reads the pages of its value that `find` adds, and holds them up to this size. A damaged one
    /// is repaired from another replica. Blocks.
    ///
    /// # Errors
    /// A page cannot be read.
    pub fn hold_pages(
        &self,
        max_bytes: usize,
        find: &mut dyn FnMut(&mut PageNeeds),
    ) -> Result<PageNeeds, Unreadable> {
        let mut needs = PageNeeds::reading(max_bytes);
        if self.is_paged() {
            let entry = self.clone();
            needs.repair = Some(Box::new(move |page, cause| entry.repair(page, cause)));
            find(&mut needs);
        }
        needs.into_result()
    }

    /// Tells the trees of its value their key, by which they have damaged pages repaired.
    #[inline]
    pub(crate) fn name_trees(&self) {
        if Page::are_used()
            && let Some(object) = self.resident_object()
        {
            name_trees_of(object, self.key());
        }
    }

    pub(crate) fn repair(&self, page: &Page, cause: &Unreadable) -> Result<(), Unreadable> {
        let error = cause.with_key(self.key());
        let (mut number, mut is_repaired) = (0, false);
        if let Some(value) = self.resident_object().and_then(Object::paged) {
            value.trees(&mut |tree| {
                is_repaired = is_repaired || tree.repair(page, (self.key(), number), &error);
                number += 1;
            });
        }
        is_repaired.then_some(()).ok_or(error)
    }

    /// Returns its key for a message about damage.
    #[must_use]
    pub fn shown_key(&self) -> String {
        quoted(&self.key()[..self.key().len().min(Unreadable::SHOWN_KEY_BYTES)])
    }

    /// Returns an equal entry without pages. The caller must have memory for all of it. Blocks.
    ///
    /// # Errors
    /// A page cannot be read.
    pub fn without_pages(&self) -> Result<Cow<'_, Self>, Unreadable> {
        let Some(mut object) = self.resident_object().filter(|_| self.is_paged()).cloned() else {
            return Ok(Cow::Borrowed(self));
        };
        if let Some(value) = object.paged_mut() {
            let mut held = self.hold_pages(usize::MAX, &mut |needs| value.need_all(needs))?;
            value.trees_mut(&mut |tree| tree.recall(&mut held));
        }
        Ok(Cow::Owned(self.with_object(object)))
    }

    fn with_object(&self, object: Object) -> Self {
        Self::new(
            self.key(),
            NewValue::Object(object),
            self.expires_at_ms(),
            self.stamp(),
        )
    }
}

#[cold]
fn name_trees_of(object: &Object, key: &[u8]) {
    if let Some(value) = object.paged().filter(|it| it.page_usage().pages > 0)
        && value.note_key(key)
    {
        let mut number = 0;
        value.trees(&mut |tree| {
            tree.set_place(key, number);
            number += 1;
        });
    }
}
