//! A stream's trees and frame, and the pages of its nodes.
//!
//! ```text
//! content = (length of the node's names and entries | node) *
//! ```
//!
//! A page has no shape, because nodes are the same on all replicas.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_tree::{PageBytes, PageNeeds, PageUsage, Pageable, PagedTree, Summarize};

use super::bytes::{SliceReader, put_number};
use super::log::NodeLink;
use super::node::StreamNode;
use super::part::{StreamPart, part_of_fields};
use super::{Body, Producers, ProducersHead, Stream, StreamId};
use crate::{Layout, Paged, Parts};

/// The usual size of a node's IDs and counters.
const NODE_HEAD_BYTES: usize = 40;

impl Pageable for NodeLink {
    const PAGE_BYTES: usize = 64 << 10;
    const SUMMARIZE: Option<Summarize<Self>> = Some(super::bulky::summarize);

    fn stored_bytes(&self) -> usize {
        NODE_HEAD_BYTES + self.node.used_bytes()
    }

    fn encode(&self, page: &mut PageBytes) {
        put_number(&mut page.content, self.node.used_bytes() as u64);
        self.node.put(&mut page.content);
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let (mut reader, mut links) = (SliceReader::new(&page.content), Vec::new());
        while !reader.rest.is_empty() {
            let bytes = reader.size()?;
            links.push(Self::new(StreamNode::take_unchecked(
                &mut reader,
                Some(bytes),
            )?));
        }
        links.shrink_to_fit();
        Some(links)
    }

    fn encode_key(key: &StreamId) -> Vec<u8> {
        key.to_bytes().to_vec()
    }

    fn decode_key(bytes: &[u8]) -> Option<StreamId> {
        bytes.first_chunk().copied().map(StreamId::from_bytes)
    }
}

part_of_fields!(Body: last_id, max_deleted_id, entries_added, totals; log, groups, producers);

impl Paged for Stream {
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        visit(&self.body.log.links);
        self.body.producers.iter().for_each(|it| it.trees(visit));
        self.body.groups.iter().for_each(|it| it.trees(visit));
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        visit(&mut self.body.log.links);
        self.body
            .producers
            .iter_mut()
            .for_each(|it| it.trees_mut(visit));
        self.body
            .groups
            .iter_mut()
            .for_each(|it| it.trees_mut(visit));
    }

    /// Otherwise each command would visit the trees of all large groups and consumers.
    fn note_key(&self, key: &[u8]) -> bool {
        let hash = xxhash_rust::xxh3::xxh3_64(key);
        let known = self.body.groups.as_ref().map(|it| &it.known_key);
        known.is_none_or(|it| it.get_or_init(Arc::default).swap(hash, Relaxed) != hash)
    }

    fn page_usage(&self) -> PageUsage {
        let mut usage = self.body.log.links.usage();
        usage += self.producers().map(Producers::usage).unwrap_or_default();
        usage += self
            .body
            .groups
            .as_ref()
            .map(|it| it.usage())
            .unwrap_or_default();
        usage
    }

    /// The other trees take no loans.
    fn end_loans(&mut self) {
        self.body.log.links.end_loans();
        self.body
            .groups
            .iter_mut()
            .for_each(|it| it.links.end_loans());
    }

    fn visit_frame(&self, visit: &mut dyn FnMut(&[u8])) {
        let mut frame = self.body.encoded();
        if let Some(producers) = self.producers() {
            producers.head.put(&mut frame);
            producers.name_bytes.put_part(&mut frame);
        }
        visit(&frame);
    }

    fn from_frame(parts: &mut Parts<'_>, _: &Layout) -> Option<Self> {
        let mut frame = SliceReader::new(parts.next()?);
        let mut body = Box::new(Body::take_part(&mut frame)?);
        body.groups = (body.totals.parts > 0).then(Box::default);
        if !frame.rest.is_empty() {
            let producers = body.producers.get_or_insert_default();
            (producers.head, producers.name_bytes) =
                (ProducersHead::take(&mut frame)?, frame.size()?);
        }
        frame.rest.is_empty().then_some(Self { body })
    }

    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        self.need_written(pieces, needs);
    }
}
