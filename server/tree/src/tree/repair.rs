//! Reproducing a damaged page from another replica, whose own pages have other boundaries.
//!
//! *Invariant: a copy has the fingerprint of the page.* So the rest of the two values may differ.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{CountedTree, PageRecord, PagedTree, Paging};
use crate::item::Item;
use crate::page::{LoadedPage, Page, PageBytes, PageNeeds, Pageable, Unreadable};

/// How many items an end of a tree may have gained or lost on the replica that is ahead.
const MAX_SHIFT: isize = 64;

/// What other replicas find the content of a page by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageName {
    /// The key of its value.
    pub key: Vec<u8>,
    /// The number of its tree in that value.
    pub tree: usize,
    /// The index of its first item.
    pub from_front: usize,
    /// The number of items from that one on.
    pub from_back: usize,
    /// What the tree knows of it.
    pub record: PageRecord,
}

/// A page that cannot be read.
pub struct DamagedPage {
    /// What to ask other replicas for.
    pub name: PageName,
    /// For clients: it names the key.
    pub error: Unreadable,
    with_shape: fn(Vec<u8>, usize) -> Option<PageBytes>,
}

/// [`PagedTree::repair`], which only trees of pageable items have.
type TreeRepair<T> = fn(&CountedTree<T>, &Page, (&[u8], usize), &Unreadable) -> bool;

/// What lookups and edits need to have a page repaired.
#[derive(Clone)]
pub(super) struct Repairer<T: Item> {
    repair: TreeRepair<T>,
    hints: Arc<Mutex<RepairHints>>,
}

/// The clones of a tree share them. An outdated hint can only make a repair fail.
#[derive(Default)]
struct RepairHints {
    /// The key of the value, and the number of the tree in it.
    place: Option<(Vec<u8>, usize)>,
    may_have_damage: bool,
}

impl<T: Pageable> Default for Repairer<T> {
    fn default() -> Self {
        Self {
            repair: <CountedTree<T> as PagedTree>::repair,
            hints: Arc::default(),
        }
    }
}

impl PageName {
    fn verified(&self, content: Vec<u8>) -> Option<Vec<u8>> {
        let bytes = PageBytes {
            shape: Vec::new(),
            content,
        };
        (bytes.fingerprint() == self.record.locator.fingerprint).then_some(bytes.content)
    }
}

impl DamagedPage {
    /// Returns the page, if this is its content.
    #[must_use]
    pub fn restore(&self, copy: Vec<u8>) -> Option<PageBytes> {
        (self.with_shape)(self.name.verified(copy)?, self.name.record.items)
    }
}

fn with_shape<T: Pageable>(content: Vec<u8>, items: usize) -> Option<PageBytes> {
    let shape = T::shape_for(&content, items)?;
    let page = PageBytes { shape, content };
    (T::decode(&page)?.len() == items).then_some(page)
}

impl<T: Item> CountedTree<T> {
    /// Takes the loan of a span's page, if any, so that lookups in the span cannot fail. False only
    /// within [`catch_damage`](crate::catch_damage). Blocks.
    #[cold]
    pub fn can_read(&self, page: Option<&Page>) -> bool {
        page.is_none_or(|page| page.unless_damaged(|| self.try_lend(page)).is_some())
    }

    pub(super) fn try_lend(&self, page: &Page) -> Result<&LoadedPage, Unreadable> {
        self.expect_paging()
            .loans
            .lend(page, &|| self.load_or_repair(page))
    }

    /// Returns the items of one of its pages. Blocks.
    pub(super) fn load_or_repair(&self, page: &Page) -> Result<Arc<LoadedPage>, Unreadable> {
        page.load().or_else(|cause| {
            let Repairer { repair, hints } = &self.expect_paging().repairer;
            let Some((key, number)) = hints.lock().place.clone() else {
                return Err(cause);
            };
            let error = cause.with_key(&key);
            match repair(self, page, (&key[..], number), &error) {
                true => page.load().map_err(|_| error),
                false => Err(error),
            }
        })
    }

    fn expect_paging(&self) -> &Paging<T> {
        self.paging.as_ref().expect("the tree has pages")
    }
}

impl<T: Pageable> CountedTree<T> {
    pub(super) fn hint_place(&self, key: &[u8], number: usize) {
        if let Some(paging) = &self.paging {
            let place = &mut paging.repairer.hints.lock().place;
            if place
                .as_ref()
                .is_none_or(|it| it.0 != key || it.1 != number)
            {
                *place = Some((key.to_vec(), number));
            }
        }
    }

    pub(super) fn need_failed_pages(&self, needs: &mut PageNeeds) {
        let hints = self.paging.as_ref().map(|it| &it.repairer.hints);
        if let Some(hints) = hints.filter(|it| it.lock().may_have_damage) {
            let pages = self.spans(0..self.len()).filter_map(|it| it.page);
            let failed = Vec::from_iter(pages.filter(|it| it.has_failed()));
            hints.lock().may_have_damage = !failed.is_empty();
            for page in failed {
                needs.add(page);
            }
        }
    }

    pub(super) fn describe_damage(
        &self,
        page: &Page,
        (key, tree): (&[u8], usize),
        error: &Unreadable,
    ) -> Option<DamagedPage> {
        let mut spans = self.spans(0..self.len());
        let span = spans.find(|it| it.page.map(Page::identity) == Some(page.identity()))?;
        self.expect_paging().repairer.hints.lock().may_have_damage = true;
        Some(DamagedPage {
            name: PageName {
                key: key.to_vec(),
                tree,
                from_front: span.indexes().start,
                from_back: self.len() - span.indexes().start,
                record: PageRecord::of(&span, page),
            },
            error: error.clone(),
            with_shape: with_shape::<T>,
        })
    }

    pub(super) fn find_content(&self, name: &PageName) -> Option<Vec<u8>> {
        if T::HAS_LOCAL_SHAPE {
            let needs = &mut PageNeeds::reading(usize::MAX);
            return name.verified(T::copy_content(self, &name.record, needs)?);
        }
        let content_at = |start: usize| {
            let indexes = start..start.checked_add(name.record.items)?;
            let mut held = PageNeeds::reading(usize::MAX);
            (indexes.end <= self.len() && self.need_items(indexes.clone(), &mut held))
                .then_some(())?;
            name.verified(self.encode_items(indexes).content)
        };
        let starts = [name.from_front, self.len().wrapping_sub(name.from_back)];
        let shifts = (0..=MAX_SHIFT).flat_map(|shift| [shift, -shift]).skip(1);
        shifts
            .flat_map(|shift| starts.map(|start| start.wrapping_add_signed(shift)))
            .find_map(content_at)
    }
}
