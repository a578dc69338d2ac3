//! A node: up to a hundred entries in one block of memory.
//!
//! ```text
//! bytes = name * | entry *
//! entry = length of the rest | flags u8 | ms | seq | value *                    (the node's names)
//!                                     | ms | seq | count | (name, value) *      (names of its own)
//! ```
//!
//! Names and values are encoded like list elements; `ms` and `seq` are relative to the node's first
//! ID. The names of the node are those of its first entry, so that entries with the same names
//! store only their values.
//!
//! **Boundaries.** `XADD MAXLEN ~` removes only whole nodes, so clients can see where a node ends.
//! It ends where it would in Redis under the keyspace's thresholds: [`StreamNode::has_room`] counts
//! the bytes that Redis's format of the node would have, including entries deleted since, which
//! Redis only marks. Here their memory is released.

use super::bytes::{SliceReader, number_bytes, put_number, zigzag};
use super::id::StreamId;
use crate::defrag::Mover;
use crate::layout::{Threshold, Thresholds};
use crate::list::Element;
use crate::list::element;

/// Size that a node may not reach by adding an entry, whatever the threshold is.
const NODE_LIMIT_BYTES: usize = 1 << 30;

/// Size of Redis's overhead for the elements of a node: their total length and number, and an end
/// mark.
const ENVELOPE_BYTES: usize = 7;

/// Flag of entries that have the names of their node.
const SAME_NAMES: u8 = 1;

/// Reason why decoding a node's own bytes cannot fail.
const OWN: &str = "a node holds what it wrote, or what was checked";

/// Names and values, in order.
pub type Pairs<'a> = &'a [(&'a [u8], &'a [u8])];

/// A sequence of entries.
///
/// Invariants: `bytes` contains `live` entries in ascending order of their IDs, all of them from
/// `first` to `last`; `live + deleted` is the number of entries ever added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StreamNode {
    /// ID of the first entry added, deleted or not.
    pub(super) first: StreamId,
    /// ID of the last entry added, deleted or not.
    pub(super) last: StreamId,
    /// Number of entries.
    pub(super) live: u32,
    /// Number of deleted entries.
    pub(super) deleted: u32,
    /// Size of the node in Redis's format.
    pub(super) listpack_bytes: usize,
    /// Number of names.
    names: u32,
    /// End of the names.
    names_end: u32,
    bytes: Vec<u8>,
}

impl StreamNode {
    /// Creates a node with its first entry.
    pub(super) fn new(id: StreamId, pairs: Pairs<'_>) -> Self {
        let mut node = Self {
            first: id,
            last: id,
            live: 0,
            deleted: 0,
            listpack_bytes: ENVELOPE_BYTES + 3 * int_bytes(0) + int_bytes(pairs.len() as i64),
            names: u32::try_from(pairs.len()).expect("a request has fewer arguments"),
            names_end: 0,
            bytes: Vec::new(),
        };
        for (name, _) in pairs {
            node.listpack_bytes += put_element(&mut node.bytes, name);
        }
        node.names_end = u32::try_from(node.bytes.len()).expect("a request is shorter than 4 GiB");
        node.append(id, pairs);
        node
    }

    /// Whether Redis would add an entry whose names and values have `bytes` in total.
    pub(super) fn has_room(&self, bytes: usize, thresholds: &Thresholds) -> bool {
        let max_bytes = match thresholds.get(Threshold::StreamNodeBytes) {
            0 => NODE_LIMIT_BYTES,
            max => usize::try_from(max).map_or(NODE_LIMIT_BYTES, |max| max.min(NODE_LIMIT_BYTES)),
        };
        self.listpack_bytes + bytes < max_bytes
            && self.live + self.deleted < max_entries(thresholds)
    }

    /// Adds an entry, whose ID must be the highest.
    pub(super) fn append(&mut self, id: StreamId, pairs: Pairs<'_>) {
        let same = self.has_names(pairs);
        let ms = id.ms.wrapping_sub(self.first.ms);
        let seq = id.seq.wrapping_sub(self.first.seq) as i64;
        let mut head_bytes = 1 + number_bytes(ms) + number_bytes(zigzag(seq));
        let count = pairs.len() as i64;
        // The flags and the final number of elements; flags are small.
        self.listpack_bytes += int_bytes(0) + int_bytes(ms as i64) + int_bytes(seq);
        if same {
            self.listpack_bytes += int_bytes(count + 3);
        } else {
            head_bytes += number_bytes(count as u64);
            self.listpack_bytes += int_bytes(count) + int_bytes(2 * count + 4);
        }
        let size = |bytes: &[u8]| Element::of(bytes).entry_bytes();
        let entry_bytes = pairs.iter().fold(head_bytes, |sum, (name, value)| {
            sum + size(value) + if same { 0 } else { size(name) }
        });
        let out = &mut self.bytes;
        put_number(out, entry_bytes as u64);
        out.reserve(entry_bytes);
        out.push(if same { SAME_NAMES } else { 0 });
        put_number(out, ms);
        put_number(out, zigzag(seq));
        if !same {
            put_number(out, count as u64);
        }
        for (name, value) in pairs {
            if !same {
                self.listpack_bytes += put_element(out, name);
            }
            self.listpack_bytes += put_element(out, value);
        }
        self.live += 1;
        self.last = id;
    }

    /// Releases the room reserved for further entries.
    pub(super) fn close(&mut self) {
        self.bytes.shrink_to_fit();
    }

    /// Whether [`StreamNode::close`] would release nothing.
    pub(super) fn is_closed(&self) -> bool {
        self.bytes.len() == self.bytes.capacity()
    }

    /// The entries in order.
    pub(super) fn entries(&self) -> NodeEntries<'_> {
        NodeEntries {
            node: self,
            rest: SliceReader::new(&self.bytes[self.names_end as usize..]),
        }
    }

    /// Whether the entry exists.
    pub(super) fn has(&self, id: StreamId) -> bool {
        self.entries().any(|entry| entry.id == id)
    }

    /// Removes the entry with this ID; false if it does not exist.
    pub(super) fn remove(&mut self, id: StreamId) -> bool {
        let mut entries = self.entries();
        let (mut from, mut found) = (entries.rest.rest.len(), None);
        while let Some(entry) = entries.next() {
            let to = entries.rest.rest.len();
            if entry.id == id {
                found = Some(to);
                break;
            }
            from = to;
        }
        let Some(to) = found else { return false };
        let len = self.bytes.len();
        self.drain(len - from..len - to, 1);
        true
    }

    /// Removes entries from the front while `gone` is true for their IDs. Returns their number.
    pub(super) fn remove_front(&mut self, mut gone: impl FnMut(StreamId) -> bool) -> usize {
        let mut entries = self.entries();
        let (mut left, mut count) = (entries.rest.rest.len(), 0);
        while let Some(entry) = entries.next() {
            if !gone(entry.id) {
                break;
            }
            (left, count) = (entries.rest.rest.len(), count + 1);
        }
        let start = self.names_end as usize;
        let end = self.bytes.len() - left;
        self.drain(start..end, count);
        count as usize
    }

    fn drain(&mut self, range: std::ops::Range<usize>, count: u32) {
        self.bytes.drain(range);
        self.live -= count;
        self.deleted += count;
        if self.bytes.len() * 2 < self.bytes.capacity() {
            self.bytes.shrink_to_fit();
        }
    }

    /// Encoded size of the names and the entries.
    pub(super) fn used_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Encoded size of the entries.
    pub(super) fn entry_bytes(&self) -> usize {
        self.bytes.len() - self.names_end as usize
    }

    /// Number of entries at the front that together have at least this encoded size.
    pub(super) fn entries_covering(&self, bytes: usize) -> usize {
        let (mut entries, mut count) = (self.entries(), 0);
        while self.entry_bytes() - entries.rest.rest.len() < bytes && entries.next().is_some() {
            count += 1;
        }
        count
    }

    /// Bytes of memory behind the node's pointer.
    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    fn has_names(&self, pairs: Pairs<'_>) -> bool {
        let mut names = &self.bytes[..self.names_end as usize];
        self.names as usize == pairs.len()
            && pairs.iter().all(|(name, _)| {
                let (held, size) = element::read(names);
                names = &names[size..];
                held == Element::of(name)
            })
    }

    /// Appends the encoding of the node, which [`StreamNode::take`] decodes.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        super::bytes::put_id(out, self.first);
        super::bytes::put_id(out, self.last);
        for number in [self.live, self.deleted, self.names, self.names_end] {
            put_number(out, u64::from(number));
        }
        put_number(out, self.listpack_bytes as u64);
        out.extend_from_slice(&self.bytes);
    }

    /// Decodes a node from all of `piece`; `None` unless [`StreamNode::put`] could have written it.
    pub(super) fn take(piece: &[u8], thresholds: &Thresholds) -> Option<Self> {
        let node = Self::take_unchecked(&mut SliceReader::new(piece), None)?;
        node.is_sound(max_entries(thresholds)).then_some(node)
    }

    /// Decodes a node without looking at its entries. Without `used_bytes`, it has all the rest.
    pub(super) fn take_unchecked(
        reader: &mut SliceReader<'_>,
        used_bytes: Option<usize>,
    ) -> Option<Self> {
        let (first, last) = (reader.id()?, reader.id()?);
        let mut number = || u32::try_from(reader.number()?).ok();
        let (live, deleted, names, names_end) = (number()?, number()?, number()?, number()?);
        let node = Self {
            first,
            last,
            live,
            deleted,
            listpack_bytes: reader.size()?,
            names,
            names_end,
            bytes: reader
                .take(used_bytes.unwrap_or(reader.rest.len()))?
                .to_vec(),
        };
        (names_end as usize <= node.bytes.len()).then_some(node)
    }

    /// Whether the bytes match the numbers.
    fn is_sound(&self, max_entries: u32) -> bool {
        let Some((mut names, mut entries)) = self.bytes.split_at_checked(self.names_end as usize)
        else {
            return false;
        };
        let added = self.live.checked_add(self.deleted);
        let mut is_sound = skip_elements(&mut names, u64::from(self.names)).is_some()
            && names.is_empty()
            && self.first <= self.last
            && added.is_some_and(|added| (1..=max_entries).contains(&added));
        let mut before = None;
        for _ in 0..self.live {
            let id = self.checked_entry(&mut entries);
            is_sound = is_sound
                && id.is_some_and(|id| before < Some(id) && (self.first..=self.last).contains(&id));
            before = id;
        }
        is_sound && entries.is_empty()
    }

    /// Skips an untrusted entry; `None` if it is invalid.
    fn checked_entry(&self, rest: &mut &[u8]) -> Option<StreamId> {
        let mut reader = SliceReader::new(rest);
        let mut entry = SliceReader::new(reader.string()?);
        *rest = reader.rest;
        let flags = entry.take(1)?[0];
        let id = self.id_at(entry.number()?, entry.signed()?);
        let elements = match flags {
            SAME_NAMES => u64::from(self.names),
            0 => entry.number()?.checked_mul(2)?,
            _ => return None,
        };
        skip_elements(&mut entry.rest, elements)?;
        entry.rest.is_empty().then_some(id)
    }

    fn id_at(&self, ms: u64, seq: i64) -> StreamId {
        StreamId {
            ms: self.first.ms.wrapping_add(ms),
            seq: self.first.seq.wrapping_add(seq as u64),
        }
    }

    pub(super) fn defragment(&mut self, mover: &mut Mover<'_>) {
        mover.vec(&mut self.bytes);
    }
}

/// The entries of a node, in order.
#[derive(Clone)]
pub(super) struct NodeEntries<'a> {
    node: &'a StreamNode,
    rest: SliceReader<'a>,
}

impl<'a> Iterator for NodeEntries<'a> {
    type Item = StreamEntry<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<StreamEntry<'a>> {
        if self.rest.rest.is_empty() {
            return None;
        }
        let mut body = SliceReader::new(self.rest.string().expect(OWN));
        let flags = body.take(1).expect(OWN)[0];
        let (ms, seq) = (body.number().expect(OWN), body.signed().expect(OWN));
        let id = self.node.id_at(ms, seq);
        let (names, count) = if flags == SAME_NAMES {
            let names = &self.node.bytes[..self.node.names_end as usize];
            (Some(names), self.node.names as usize)
        } else {
            (None, body.size().expect(OWN))
        };
        Some(StreamEntry {
            id,
            count,
            names,
            rest: body.rest,
        })
    }
}

/// An entry of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamEntry<'a> {
    /// Its ID.
    pub id: StreamId,
    count: usize,
    /// The names, unless they precede the values.
    names: Option<&'a [u8]>,
    rest: &'a [u8],
}

impl<'a> StreamEntry<'a> {
    /// Returns the number of name-value pairs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there are no pairs; XADD creates no such entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Names and values in order.
    pub fn pairs(self) -> impl Iterator<Item = (Element<'a>, Element<'a>)> {
        let (mut names, mut rest) = (self.names, self.rest);
        (0..self.count).map(move |_| {
            let name = next_element(names.as_mut().unwrap_or(&mut rest));
            (name, next_element(&mut rest))
        })
    }
}

fn next_element<'a>(rest: &mut &'a [u8]) -> Element<'a> {
    let (element, size) = element::read(rest);
    *rest = &rest[size..];
    element
}

fn skip_elements(rest: &mut &[u8], count: u64) -> Option<()> {
    for _ in 0..count {
        let (_, size) = element::checked(rest)?;
        *rest = &rest[size..];
    }
    Some(())
}

/// Appends an element and returns its length.
fn put_element(out: &mut Vec<u8>, bytes: &[u8]) -> usize {
    let start = out.len();
    Element::of(bytes).append_entry(out);
    out.len() - start
}

/// Returns the length of a number in Redis's format.
fn int_bytes(number: i64) -> usize {
    Element::Int(number).entry_bytes()
}

/// Returns the maximum number of entries ever added to a node.
fn max_entries(thresholds: &Thresholds) -> u32 {
    match thresholds.get(Threshold::StreamNodeEntries) {
        0 => u32::MAX,
        max => u32::try_from(max).unwrap_or(u32::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(ms: u64, seq: u64) -> StreamId {
        StreamId { ms, seq }
    }

    fn show(node: &StreamNode) -> String {
        let show = |entry: StreamEntry<'_>| {
            let pairs = entry.pairs().map(|(name, value)| {
                let text = |element: Element<'_>| String::from_utf8(element.to_vec()).unwrap();
                format!(" {}={}", text(name), text(value))
            });
            format!("{}{}", entry.id, pairs.collect::<String>())
        };
        node.entries().map(show).collect::<Vec<_>>().join(", ")
    }

    fn node() -> StreamNode {
        let mut node = StreamNode::new(id(10, 5), &[(b"a", b"1"), (b"b", b"x")]);
        node.append(id(10, 6), &[(b"a", b"2"), (b"b", b"y")]);
        node.append(id(11, 0), &[(b"a", b"3"), (b"c", b"z")]);
        node.append(id(u64::MAX, 0), &[(b"a", b"-4")]);
        node
    }

    #[test]
    fn entries_keep_names_values_and_order() {
        let mut node = node();
        assert_eq!(
            show(&node),
            "10-5 a=1 b=x, 10-6 a=2 b=y, 11-0 a=3 c=z, 18446744073709551615-0 a=-4"
        );
        assert!(node.remove(id(10, 6)) && !node.remove(id(10, 6)) && node.has(id(11, 0)));
        assert_eq!(node.remove_front(|at| at < id(11, 0)), 1);
        assert_eq!(show(&node), "11-0 a=3 c=z, 18446744073709551615-0 a=-4");
        assert_eq!((node.live, node.deleted), (2, 2));
        assert_eq!(node.remove_front(|_| true), 2);
        assert_eq!(show(&node), "");
    }

    #[test]
    fn a_node_is_as_long_as_redis_counts_it() {
        // As measured by DEBUG on a real server: envelope 7, master entry 2+2+2+3+3+2, entry
        // 2+2+2+2+3+2.
        let node = StreamNode::new(id(10, 5), &[(b"a", b"1"), (b"b", b"x")]);
        assert_eq!(node.listpack_bytes, 7 + 14 + 13);
    }

    #[test]
    fn what_was_put_is_taken_and_nothing_else() {
        let mut node = node();
        assert!(node.remove(id(10, 5)));
        let mut piece = Vec::new();
        node.put(&mut piece);
        assert_eq!(StreamNode::take(&piece, &Thresholds::DEFAULT), Some(node));
        for at in 0..piece.len() {
            assert_eq!(StreamNode::take(&piece[..at], &Thresholds::DEFAULT), None);
            let mut damaged = piece.clone();
            damaged[at] ^= 0x41;
            // Any accepted node must be readable.
            if let Some(node) = StreamNode::take(&damaged, &Thresholds::DEFAULT) {
                node.entries()
                    .for_each(|entry| entry.pairs().for_each(drop));
            }
        }
    }
}
