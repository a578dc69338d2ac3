//! A bulky record on disk. All but its value stays in memory, as the summary of its page.
//!
//! ```text
//! summary = hash u64 | expiry in the page | key | present expiry
//! ```

use bailiwick_tree::{Item, Items, Span};

use super::leaf::LeafRef;
use super::pages::span_of;
use super::{HashTree, Record};
use crate::field_expiry::{self, EXPIRY_BYTES};
use crate::paging::BULKY_BYTES;

/// A record with a longer key has no summary.
const KEY_MAX_BYTES: usize = 1024;

const KEY_START: usize = size_of::<u64>() + EXPIRY_BYTES;

/// What is known of a hash field without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldHead {
    /// The length of its value.
    pub value_len: usize,
    /// In log time.
    pub expires_at_ms: Option<i64>,
}

impl FieldHead {
    /// Whether the field has expired at `now_ms`.
    #[must_use]
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms < now_ms)
    }
}

impl Record<'_> {
    pub(crate) fn head(self) -> FieldHead {
        FieldHead {
            value_len: self.value.len(),
            expires_at_ms: self.expires_at_ms,
        }
    }
}

pub(super) fn summarize(mut links: Items<'_, LeafRef>) -> Vec<u8> {
    if let Some(link) = links.next()
        && link.content_bytes() > BULKY_BYTES
        && link.leaf.packed().is_none()
        && let record = link.leaf.record(0, true)
        && record.key.len() <= KEY_MAX_BYTES
    {
        let expiry = &field_expiry::encode(record.expires_at_ms)[..];
        return [&link.low.to_le_bytes()[..], expiry, record.key, expiry].concat();
    }
    Vec::new()
}

/// Returns the key and the present expiry, if there is a summary.
pub(super) fn key_and_expiry(summary: &[u8]) -> Option<(&[u8], Option<i64>)> {
    let rest = summary.get(KEY_START..)?;
    field_expiry::is_valid(rest).then(|| field_expiry::split(rest))
}

/// Gives the copy of a page the expiry that the page was written with, if there is a summary.
pub(super) fn revert_expiry(content: &mut [u8], summary: &[u8]) {
    if let Some(written) = summary.get(size_of::<u64>()..KEY_START)
        && let Some(expiry) = content.last_chunk_mut::<EXPIRY_BYTES>()
    {
        expiry.copy_from_slice(written);
    }
}

impl HashTree {
    /// Whether `key` has a bulky record on disk, which is read only for its value.
    #[must_use]
    pub fn has_summary(&self, key: &[u8]) -> bool {
        self.summarized(key).is_some()
    }

    /// Returns the head of the record of `key`.
    #[inline]
    pub(crate) fn head(&self, key: &[u8]) -> Option<FieldHead> {
        match self.summarized(key) {
            Some((_, head)) => Some(head),
            None => self.record(key).map(Record::head),
        }
    }

    /// Returns the index of the leaf and the head of a record that has a summary.
    #[inline]
    pub(super) fn summarized(&self, key: &[u8]) -> Option<(usize, FieldHead)> {
        self.is_paged().then(|| self.find_summary(key))?
    }

    #[cold]
    #[inline(never)]
    fn find_summary(&self, key: &[u8]) -> Option<(usize, FieldHead)> {
        let span = span_of(&self.leaves, self.hash(key)).filter(Span::is_bulky_page)?;
        let (_, expires_at_ms) = key_and_expiry(span.page?.summary()).filter(|it| it.0 == key)?;
        let head = FieldHead {
            value_len: span.content_bytes() - key.len(),
            expires_at_ms,
        };
        Some((span.indexes().start, head))
    }

    /// Changes the expiry in a summary; `None` if the leaf has to be edited instead.
    #[cold]
    pub(super) fn amend_expiry(&mut self, index: usize, at_ms: Option<i64>) -> Option<()> {
        let mut summary = self.leaves.span_at(index)?.page?.summary().to_vec();
        *summary.last_chunk_mut::<EXPIRY_BYTES>()? = field_expiry::encode(at_ms);
        self.leaves.amend(index, summary)
    }
}
