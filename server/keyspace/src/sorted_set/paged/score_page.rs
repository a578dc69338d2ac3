//! Leaves in score order on disk. The content of a page is their bytes, and the shape their sizes.

use bailiwick_tree::{CountedTree, PageBytes, PageNeeds, PageRecord, Pageable, Shared};

use super::score_key::ScoreKey;
use super::score_leaf::{ScoreLeaf, all_scored, put_scored, split_scored};
use super::{ScoreTree, order};
use crate::codec::put_varint;
use crate::packed;

impl Pageable for ScoreLeaf {
    const PAGE_BYTES: usize = 16 << 10;
    const HAS_LOCAL_SHAPE: bool = true;

    fn encode(&self, page: &mut PageBytes) {
        put_varint(&mut page.shape, self.bytes.len() as u64);
        page.content.extend_from_slice(&self.bytes);
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let (mut shape, mut content) = (&page.shape[..], &page.content[..]);
        let mut leaves = Vec::new();
        while !shape.is_empty() {
            leaves.push(Self::take(&mut content, packed::take_len(&mut shape)?)?);
        }
        leaves.shrink_to_fit();
        content.is_empty().then_some(leaves)
    }

    fn encode_key(key: &ScoreKey) -> Vec<u8> {
        [&key.score.to_le_bytes()[..], &key.name[..]].concat()
    }

    fn decode_key(bytes: &[u8]) -> Option<ScoreKey> {
        let (score, name) = bytes.split_first_chunk()?;
        let (score, name) = (f64::from_le_bytes(*score), Shared::from(name));
        (!score.is_nan()).then_some(ScoreKey { score, name })
    }

    fn key_heap_bytes(key: &ScoreKey) -> usize {
        key.heap_bytes()
    }

    fn copy_content(
        tree: &CountedTree<Self>,
        record: &PageRecord,
        needs: &mut PageNeeds,
    ) -> Option<Vec<u8>> {
        let key = Self::decode_key(&record.key)?;
        let scores = ScoreTree {
            leaves: tree.clone(),
        };
        let mut start = scores.search(&|it| order(it, key.lowest()).is_lt(), Some(needs))?;
        // Only the hash tells long members with the same prefix apart.
        loop {
            scores.may_read(start, Some(needs))?;
            match ScoreKey::of(scores.at(start)) {
                found if found == key => break,
                found if found.lowest() == key.lowest() => start += 1,
                _ => return None,
            }
        }
        let (end, mut content) = (start.checked_add(record.count)?, Vec::new());
        (end <= tree.count() && tree.need_ranks(start..end, needs)).then_some(())?;
        (start..end).for_each(|rank| put_scored(&mut content, scores.at(rank)));
        Some(content)
    }

    fn shape_for(mut content: &[u8], items: usize) -> Option<Vec<u8>> {
        let (count, mut shape) = (all_scored(content).count(), Vec::new());
        (1..=count).contains(&items).then_some(())?;
        for item in 0..items {
            let (leaf, rest) = split_scored(content, (count + item) / items);
            put_varint(&mut shape, leaf.len() as u64);
            content = rest;
        }
        Some(shape)
    }
}
