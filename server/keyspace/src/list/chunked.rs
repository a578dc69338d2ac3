//! A long list: a tree of packs.
//!
//! Packs are divided as in Redis's quicklist, because clients can see it: a list that has shrunk to
//! a single small pack is reported, and stored, as one pack again. There is one difference. Where
//! Redis lets a pack exceed the limit (when a large element replaces a small one or is inserted
//! between small ones, or very many tiny ones are pushed at once), the pack is divided here. So no
//! operation moves more bytes than the largest limit, or one element.
//!
//! The limit is an argument, since it may change. Packs that were created under another limit stay
//! as they are until they are changed.
//!
//! Packs are shared between clones of a list, and copied when one of the owners changes them. So
//! writing to a list that a checkpoint holds costs one copy of the pack that changes, and of the
//! path to it.

use std::mem::size_of;
use std::ops::Range;

use bailiwick_tree::{CountedTree, Gap, Item, Shared};

use super::element::{self, Element};
use super::pack::{ENVELOPE_BYTES, Pack};
use super::{End, PackLimit, Side};
use crate::defrag::{Mover, shared_bytes};

/// Number of bytes that Redis adds to the length of a string to be sure that the entry fits.
const ENTRY_OVERHEAD_BYTES: usize = 8;

/// Number of bytes saved by merging two packs.
const MERGED_OVERHEAD_BYTES: usize = 7;

/// A pack with its lengths, so that skipping it does not access its memory.
#[derive(Clone)]
pub(super) struct PackLink {
    pub(super) pack: Shared<Pack>,
    len: u32,
    entry_bytes: u32,
}

impl PackLink {
    pub(super) fn new(pack: Pack) -> Self {
        Self {
            len: pack.len() as u32,
            entry_bytes: pack.entries().len() as u32,
            pack: Shared::new(pack),
        }
    }

    fn len(&self) -> usize {
        self.len as usize
    }

    /// Changes the pack, copying it first if it is shared.
    #[inline]
    fn edit<R>(&mut self, change: impl FnOnce(&mut Pack) -> R) -> R {
        let pack = Shared::make_mut(&mut self.pack);
        let result = change(pack);
        (self.len, self.entry_bytes) = (pack.len() as u32, pack.entries().len() as u32);
        result
    }

    /// Whether Redis would add a string with this number of bytes to this pack.
    fn has_room(&self, bytes: usize, limit: PackLimit) -> bool {
        let bytes = self.pack.listpack_bytes() + bytes + ENTRY_OVERHEAD_BYTES;
        limit.allows(bytes, self.len() + 1)
    }
}

impl Item for PackLink {
    type Key = ();
    const BULKY_BYTES: Option<usize> = Some(crate::paging::BULKY_BYTES);

    fn key(&self) -> &() {
        &()
    }

    fn count(&self) -> usize {
        self.len()
    }

    fn content_bytes(&self) -> usize {
        self.entry_bytes as usize
    }

    fn heap_bytes(&self) -> usize {
        shared_bytes::<Pack>() + self.pack.heap_bytes()
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.pack).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.pack));
    }
}

/// Position of an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ElementPosition {
    /// Index of the pack.
    pub(super) link: usize,
    /// Index of the element within the pack.
    pub(super) offset: usize,
}

/// A sequence of packs.
///
/// Invariants: no pack is empty; each pack has a single element, or at most as many bytes, in
/// Redis's format, as any limit allows.
#[derive(Clone, Default)]
pub(super) struct Chunked {
    pub(super) links: CountedTree<PackLink>,
}

impl Chunked {
    /// Adds a pack at the back, divided if it is too long. An empty one is ignored.
    pub(super) fn push_pack(&mut self, mut pack: Pack, limit: PackLimit) {
        while pack.listpack_bytes() > limit.bytes && pack.len() > 1 {
            let rest = pack.split_off(fitting_len(&pack, limit));
            self.insert_link(self.links.len(), pack);
            pack = rest;
        }
        if pack.len() > 0 {
            self.insert_link(self.links.len(), pack);
        }
    }

    /// Removes and returns the only pack, if there is exactly one and it has shrunk enough.
    pub(super) fn take_only_pack(&mut self, limit: PackLimit) -> Option<Pack> {
        if self.packs() != 1
            || !limit.allows_shrunk(self.entry_bytes() + ENVELOPE_BYTES, self.len())
        {
            return None;
        }
        Some(Shared::unwrap_or_clone(self.links.remove(0).pack))
    }

    /// Number of elements.
    pub(super) fn len(&self) -> usize {
        self.links.count()
    }

    /// Returns the size in heap memory in bytes, including the tree itself. Constant time.
    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Self>() + self.links.heap_bytes()
    }

    /// Length of all entries.
    pub(super) fn entry_bytes(&self) -> usize {
        self.links.content_bytes()
    }

    /// The ranges of packs that two versions do not share.
    pub(super) fn gaps(&self, old: &Self) -> Vec<Gap> {
        self.links.gaps(&old.links)
    }

    /// Number of packs.
    pub(super) fn packs(&self) -> usize {
        self.links.len()
    }

    /// A pack by its number.
    pub(super) fn pack(&self, link: usize) -> Option<&Pack> {
        self.links.get(link).map(|link| &*link.lend().pack)
    }

    /// Returns the pack and the position of the element at `index`, which must exist.
    #[inline]
    pub(super) fn locate(&self, index: usize) -> (&Pack, ElementPosition) {
        let (held, offset) = self.links.seek(index).expect("callers count the elements");
        let link = held.spot().index;
        (&*held.lend().pack, ElementPosition { link, offset })
    }

    /// Adds an element at one end.
    pub(super) fn push(&mut self, end: End, bytes: &[u8], limit: PackLimit) {
        let element = Element::of(bytes);
        let packs = self.links.len();
        // An end on disk is bulky, and so has no room.
        let (held, outer, behind) = match end {
            End::Front => (self.links.first_in_memory(), 0, 0),
            End::Back => (self.links.last_in_memory(), packs.wrapping_sub(1), packs),
        };
        match held {
            Some(link) if link.has_room(bytes.len(), limit) => {
                self.edit(outer, |pack| pack.push(end, element));
            }
            _ => self.insert_link(behind, single(element)),
        }
    }

    /// Inserts an element next to the one at `place`, in the pack where Redis would find room for
    /// it.
    pub(super) fn insert(
        &mut self,
        place: ElementPosition,
        side: Side,
        bytes: &[u8],
        limit: PackLimit,
    ) {
        let element = Element::of(bytes);
        let ElementPosition { link, offset } = place;
        let held = self.link(link);
        let (split, is_outer) = match side {
            Side::Before => (offset, offset == 0),
            Side::After => (offset + 1, offset + 1 == held.len()),
        };
        if held.has_room(bytes.len(), limit) {
            self.edit(link, |pack| pack.insert(split, element));
            return;
        }
        if is_outer {
            return self.insert_between(link, side, (element, bytes.len()), limit);
        }
        let right = self.edit(link, |pack| pack.split_off(split));
        self.insert_link(link + 1, right);
        let (center, part, end) = match side {
            Side::Before => (link + 1, link, End::Back),
            Side::After => (link, link + 1, End::Front),
        };
        if !self.link(part).has_room(bytes.len(), limit) {
            return self.insert_link(link + 1, single(element));
        }
        self.edit(part, |pack| pack.push(end, element));
        self.merge_around(center, limit);
    }

    /// Replaces an element.
    pub(super) fn set(&mut self, index: usize, bytes: &[u8], limit: PackLimit) {
        let element = Element::of(bytes);
        if let Some(span) = self.links.bulky_page_of_rank(index) {
            return self.replace_link(span.indexes().start, single(element));
        }
        let ElementPosition { link, offset } = self.locate(index).1;
        let held = self.link(link);
        // An edit would first copy the old element, which may be huge.
        if held.len() == 1 {
            return self.links.edit(link, |held| {
                if held.pack.is_unique() {
                    held.edit(|pack| pack.replace(0, element));
                } else {
                    *held = PackLink::new(single(element));
                }
            });
        }
        let before = held.pack.listpack_bytes();
        let size = before - held.pack.get(offset).entry_bytes() + element.entry_bytes();
        if size <= limit.bytes.max(before) {
            self.edit(link, |pack| pack.replace(offset, element));
            return;
        }
        // The element gets a pack of its own, between the elements before and after it.
        let right = self.edit(link, |pack| {
            let right = pack.split_off(offset + 1);
            pack.remove(offset, 1);
            right
        });
        if right.len() > 0 {
            self.insert_link(link + 1, right);
        }
        self.insert_link(link + 1, single(element));
        if self.link(link).len == 0 {
            self.remove_link(link);
        }
    }

    /// Removes `count` elements from `start` on, which must exist.
    pub(super) fn remove(&mut self, start: usize, count: usize) {
        if count == 0 {
            return;
        }
        let (mut link, offset, len) = self.links.place_of(start).expect("the element exists");
        let first = (len - offset).min(count);
        let mut left = count;
        if first < len {
            self.edit(link, |pack| pack.remove(offset, first));
            left -= first;
            link += 1;
        }
        if left == 0 {
            return;
        }
        let (kept, left) = match self.links.place_of(start + left) {
            Some((link, offset, _)) => (link, offset),
            None => (self.links.len(), 0),
        };
        match kept - link {
            0 => {}
            1 => self.remove_link(link),
            _ => self.links.remove_range(link..kept),
        }
        if left > 0 {
            self.edit(link, |pack| pack.remove(0, left));
        }
    }

    /// Removes up to `limit` elements equal to `element`, starting at one end. Returns their
    /// number.
    pub(super) fn remove_equal(&mut self, element: Element<'_>, from: End, limit: usize) -> usize {
        let before = self.len();
        let mut at = match from {
            End::Front => 0,
            End::Back => self.links.len(),
        };
        loop {
            let left = limit - (before - self.len());
            let link = match from {
                End::Front => at,
                End::Back => at.wrapping_sub(1),
            };
            if left == 0 || link >= self.links.len() {
                return before - self.len();
            }
            self.links.limit_loans();
            let held = self.link(link);
            let found = equal_entries(&held.pack, element, from, left);
            let is_gone = found.len() == held.len();
            match (is_gone, found.is_empty()) {
                (true, _) => self.remove_link(link),
                (false, true) => {}
                (false, false) => self.edit(link, |pack| pack.remove_ranges(&found)),
            }
            at = match from {
                End::Front => link + usize::from(!is_gone),
                End::Back => link,
            };
        }
    }

    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        self.links.check_invariants();
        for link in self.links.range(0..self.links.len()) {
            link.pack.check_invariants();
            assert_eq!(link.len(), link.pack.len());
            assert!(link.len > 0, "an empty pack");
            let size = link.pack.listpack_bytes();
            let most = super::PACK_SIZES[super::PACK_SIZES.len() - 1];
            assert!(size <= most || link.len == 1, "{size} bytes");
            assert_eq!(link.content_bytes(), link.pack.entries().len());
        }
    }

    fn link(&self, at: usize) -> &PackLink {
        self.links.get(at).expect("callers count the packs").lend()
    }

    /// Inserts at the outer edge of a full pack: into the next pack beyond, or into a new one.
    fn insert_between(
        &mut self,
        link: usize,
        side: Side,
        (element, bytes): (Element<'_>, usize),
        limit: PackLimit,
    ) {
        let (neighbour, end, between) = match side {
            Side::Before => (link.checked_sub(1), End::Back, link),
            Side::After => (Some(link + 1), End::Front, link + 1),
        };
        let held = neighbour.and_then(|neighbour| self.links.get(neighbour));
        match (neighbour, held) {
            (Some(neighbour), Some(held)) if held.has_room(bytes, limit) => {
                self.edit(neighbour, |pack| pack.push(end, element));
            }
            _ => self.insert_link(between, single(element)),
        }
    }

    /// Merges small packs around one that has been divided: the two before it, the two after it,
    /// then the pack itself with its neighbours.
    fn merge_around(&mut self, center: usize, limit: PackLimit) {
        let mut center = center;
        if center >= 2 && self.merge(center - 2, limit) {
            center -= 1;
        }
        self.merge(center + 1, limit);
        if center >= 1 && self.merge(center - 1, limit) {
            center -= 1;
        }
        self.merge(center, limit);
    }

    /// Merges a pack with the next one if it exists and both fit into one. Returns whether they
    /// did.
    fn merge(&mut self, link: usize, limit: PackLimit) -> bool {
        let (Some(one), Some(next)) = (self.links.get(link), self.links.get(link + 1)) else {
            return false;
        };
        let size = one.pack.listpack_bytes() + next.pack.listpack_bytes() - MERGED_OVERHEAD_BYTES;
        if !limit.allows(size, one.len() + next.len()) {
            return false;
        }
        let next = next.pack.clone();
        self.remove_link(link + 1);
        self.edit(link, |pack| pack.append(&next));
        true
    }

    #[inline]
    fn edit<R>(&mut self, link: usize, change: impl FnOnce(&mut Pack) -> R) -> R {
        self.links.edit(link, |held| held.edit(change))
    }

    pub(super) fn insert_link(&mut self, at: usize, pack: Pack) {
        self.links.insert(at, PackLink::new(pack));
    }

    pub(super) fn replace_link(&mut self, at: usize, pack: Pack) {
        self.links.replace(at, PackLink::new(pack));
    }

    pub(super) fn remove_link(&mut self, at: usize) {
        self.links.discard(at);
    }

    /// Moves the pack with this number; returns whether there are more.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        let link = self.links.unshared_mut(piece);
        if let Some(pack) = link.and_then(|link| mover.shared(&mut link.pack)) {
            pack.defragment(mover);
        }
        piece + 1 < self.links.len()
    }
}

/// Returns the ranges of up to `limit` entries of a pack that equal `element`, searched from one
/// end. The ranges are in ascending order.
pub(super) fn equal_entries(
    pack: &Pack,
    element: Element<'_>,
    from: End,
    limit: usize,
) -> Vec<Range<usize>> {
    let entries = pack.entries();
    let mut found = Vec::new();
    match from {
        End::Front => {
            let mut at = 0;
            while at < entries.len() && found.len() < limit {
                let (held, size) = element::read(&entries[at..]);
                if held == element {
                    found.push(at..at + size);
                }
                at += size;
            }
        }
        End::Back => {
            let mut end = entries.len();
            while end > 0 && found.len() < limit {
                let at = end - element::last_entry_bytes(&entries[..end]);
                if element::read(&entries[at..]).0 == element {
                    found.push(at..end);
                }
                end = at;
            }
            found.reverse();
        }
    }
    found
}

fn single(element: Element<'_>) -> Pack {
    let mut pack = Pack::default();
    pack.push(End::Back, element);
    pack
}

/// Returns the number of elements at the front that fit into one pack; at least one.
fn fitting_len(pack: &Pack, limit: PackLimit) -> usize {
    let entries = pack.entries();
    let room = limit.bytes - (pack.listpack_bytes() - entries.len());
    let (mut at, mut len) = (0, 0);
    loop {
        at += element::read(&entries[at..]).1;
        if at > room {
            return len.max(1);
        }
        len += 1;
    }
}
