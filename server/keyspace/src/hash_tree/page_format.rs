//! Leaves in a page.
//!
//! ```text
//! shape   = (number of records in a leaf, varint)*
//! content = (hash u64 | (size << 1 | is long) varint | record)*
//! ```
//!
//! A short record is stored as in its leaf. A long one is `length of key u32 | key | value | expiry`.

use bailiwick_tree::{
    CountedTree, Item, PageBytes, PageNeeds, PageRecord, Pageable, Shared, Summarize,
};

use super::bulky;
use super::leaf::{Leaf, LeafRef};
use super::packed_leaf::{PackedLeaf, Record};
use super::pages::{need_count_below, visit_ranks};
use crate::codec::{Reader, put_varint};
use crate::field_expiry::{self, EXPIRY_BYTES};

/// The hash and the size of a short record take at most this much.
const RECORD_HEAD_BYTES: usize = 10;
/// Covers a leaf's part of the shape, and what a long record adds.
const LEAF_EXTRA_BYTES: usize = 16;

struct StoredRecord<'a> {
    hash: u64,
    is_long: bool,
    bytes: &'a [u8],
}

impl Pageable for LeafRef {
    const PAGE_BYTES: usize = 16 << 10;
    const HAS_LOCAL_SHAPE: bool = true;
    const SUMMARIZE: Option<Summarize<Self>> = Some(bulky::summarize);

    fn stored_bytes(&self) -> usize {
        self.content_bytes() + self.len * RECORD_HEAD_BYTES + LEAF_EXTRA_BYTES
    }

    fn encode(&self, page: &mut PageBytes) {
        put_varint(&mut page.shape, self.len as u64);
        (0..self.len).for_each(|at| put_record(&self.leaf, at, &mut page.content));
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let records = records_of(&page.content)?;
        let (mut shape, mut rest, mut leaves) =
            (Reader::new(&page.shape), &records[..], Vec::new());
        while !shape.is_done() {
            let own = rest.split_off(..shape.length().ok()?)?;
            leaves.push(Self::of(leaf_of(own)?));
        }
        rest.is_empty().then_some(leaves)
    }

    fn amend(&mut self, summary: &[u8]) {
        if let Some((_, expires_at_ms)) = bulky::key_and_expiry(summary)
            && let Leaf::Long(long) = Shared::make_mut(&mut self.leaf)
        {
            long.expires_at_ms = expires_at_ms;
        }
    }

    fn encode_key(key: &u64) -> Vec<u8> {
        key.to_le_bytes().to_vec()
    }

    fn decode_key(bytes: &[u8]) -> Option<u64> {
        bytes.first_chunk().copied().map(u64::from_le_bytes)
    }

    fn copy_content(
        tree: &CountedTree<Self>,
        record: &PageRecord,
        needs: &mut PageNeeds,
    ) -> Option<Vec<u8>> {
        let start = need_count_below(tree, Self::decode_key(&record.key)?, needs)?;
        let (ranks, mut content) = (start..start.checked_add(record.count)?, Vec::new());
        tree.need_ranks(ranks.clone(), needs).then(|| {
            visit_ranks(tree, ranks, &mut |leaf, at| {
                put_record(leaf, at, &mut content);
                true
            });
            bulky::revert_expiry(&mut content, &record.key);
            content
        })
    }

    fn shape_for(content: &[u8], items: usize) -> Option<Vec<u8>> {
        let records = records_of(content)?;
        // Equal hashes stay together, and long records alone. The other cuts are spread evenly.
        let (mut ends, optional): (Vec<_>, Vec<_>) = (1..records.len())
            .filter(|&at| records[at - 1].hash != records[at].hash)
            .partition(|&at| records[at - 1].is_long || records[at].is_long);
        ends.push(records.len());
        let cuts = items
            .checked_sub(ends.len())
            .filter(|cuts| *cuts <= optional.len())?;
        ends.extend((1..=cuts).map(|cut| optional[cut * optional.len() / (cuts + 1)]));
        ends.sort_unstable();
        let (mut shape, mut start) = (Vec::new(), 0);
        for end in ends {
            put_varint(&mut shape, (end - start) as u64);
            start = end;
        }
        Some(shape)
    }
}

fn put_record(leaf: &Leaf, at: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&leaf.hash(at).to_le_bytes());
    if let Some(bytes) = leaf.packed().map(|packed| packed.slice(at)) {
        put_varint(out, (bytes.len() as u64) << 1);
        return out.extend_from_slice(bytes);
    }
    let Record {
        key,
        value,
        expires_at_ms,
    } = leaf.record(at, true);
    let size = size_of::<u32>() + key.len() + value.len() + EXPIRY_BYTES;
    put_varint(out, (size as u64) << 1 | 1);
    out.extend_from_slice(&(key.len() as u32).to_le_bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(value);
    out.extend_from_slice(&field_expiry::encode(expires_at_ms));
}

fn records_of(content: &[u8]) -> Option<Vec<StoredRecord<'_>>> {
    let (mut reader, mut records) = (Reader::new(content), Vec::new());
    while !reader.is_done() {
        let hash = u64::from_le_bytes(reader.array().ok()?);
        let tagged = reader.length().ok()?;
        records.push(StoredRecord {
            hash,
            is_long: tagged & 1 == 1,
            bytes: &content[reader.range(tagged >> 1).ok()?],
        });
    }
    Some(records)
}

fn leaf_of(records: &[StoredRecord<'_>]) -> Option<Leaf> {
    match records {
        [long] if long.is_long => {
            let (key_len, rest) = long.bytes.split_first_chunk()?;
            let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_len) as usize)?;
            let (value, expires_at_ms) =
                field_expiry::is_valid(rest).then(|| field_expiry::split(rest))?;
            let record = Record {
                key,
                value,
                expires_at_ms,
            };
            record.is_long().then(|| Leaf::of(long.hash, record, true))
        }
        _ if records.is_empty() || records.iter().any(|it| it.is_long) => None,
        _ => Some(Leaf::Packed(PackedLeaf::of_slices(
            records.iter().map(|it| (it.hash, it.bytes)),
        ))),
    }
}
