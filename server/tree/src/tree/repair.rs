//! Reproducing a damaged page from another replica, whose own pages have other boundaries.
//!
//! *Invariant: a copy has the fingerprint of the page.* So the rest of the two values may differ.

use super::{CountedTree, PageRecord};
use crate::page::{Page, PageBytes, PageNeeds, Pageable, Unreadable};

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

impl<T: Pageable> CountedTree<T> {
    pub(super) fn describe_damage(
        &self,
        page: &Page,
        (key, tree): (&[u8], usize),
        error: &Unreadable,
    ) -> Option<DamagedPage> {
        let mut spans = self.spans(0..self.len());
        let span = spans.find(|it| it.page.map(Page::identity) == Some(page.identity()))?;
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
