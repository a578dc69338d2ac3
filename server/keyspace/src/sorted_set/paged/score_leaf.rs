//! [`ScoreLeaf`]: a few dozen members in score order, or a long one.
//!
//! ```text
//! leaf = (score f64 | length | member) *
//! ```

use bailiwick_tree::{Item, Shared};

use super::Scored;
use super::score_key::ScoreKey;
use crate::defrag::Mover;
use crate::packed;

/// A leaf is so small that it is searched from its start, and replaced for each change.
pub(super) const LEAF_BYTES: usize = 1024;

#[derive(Clone)]
pub(crate) struct ScoreLeaf {
    key: ScoreKey,
    len: usize,
    pub(super) bytes: Shared<[u8]>,
}

impl ScoreLeaf {
    /// Takes as many members from `rest` as fit into `max_bytes`, but at least one.
    pub(super) fn take(rest: &mut &[u8], max_bytes: usize) -> Option<Self> {
        let all = *rest;
        let key = ScoreKey::of(take_scored(rest)?);
        let (mut len, mut behind) = (1, *rest);
        while take_scored(&mut behind).is_some() && all.len() - behind.len() <= max_bytes {
            (len, *rest) = (len + 1, behind);
        }
        let bytes = Shared::from(&all[..all.len() - rest.len()]);
        Some(Self { key, len, bytes })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Scored<'_>> {
        all_scored(&self.bytes)
    }

    pub(super) fn defragment(&mut self, mover: &mut Mover<'_>) {
        let (from, size) = (self.identity(), size_of::<usize>() + self.bytes.len());
        if mover.is_misplaced(from, size) && self.bytes.is_unique() {
            self.bytes = Shared::from(&self.bytes[..]);
            mover.moved(from, self.identity(), size);
        }
    }
}

impl Item for ScoreLeaf {
    type Key = ScoreKey;
    const BULKY_BYTES: Option<usize> = Some(crate::paging::BULKY_BYTES);

    fn key(&self) -> &ScoreKey {
        &self.key
    }

    fn count(&self) -> usize {
        self.len
    }

    fn content_bytes(&self) -> usize {
        self.bytes.len()
    }

    fn heap_bytes(&self) -> usize {
        self.key.heap_bytes() + size_of::<usize>() + self.bytes.len()
    }

    fn identity(&self) -> usize {
        self.bytes.heap_ptr().addr()
    }
}

/// Appends a member as leaves have it.
pub(crate) fn put_scored(out: &mut Vec<u8>, (member, score): Scored<'_>) {
    out.extend_from_slice(&score.to_le_bytes());
    packed::put(out, member);
}

fn take_scored<'a>(rest: &mut &'a [u8]) -> Option<Scored<'a>> {
    let (score, mut behind) = rest.split_first_chunk()?;
    let member = packed::take(&mut behind)?;
    *rest = behind;
    Some((member, f64::from_le_bytes(*score)))
}

pub(super) fn all_scored(mut bytes: &[u8]) -> impl Iterator<Item = Scored<'_>> {
    std::iter::from_fn(move || take_scored(&mut bytes))
}

/// Returns the bytes of the first `count` members, and those of the others.
pub(super) fn split_scored(bytes: &[u8], count: usize) -> (&[u8], &[u8]) {
    let mut rest = bytes;
    for _ in 0..count {
        take_scored(&mut rest);
    }
    bytes.split_at(bytes.len() - rest.len())
}
