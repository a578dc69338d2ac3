//! A stream's nodes in pages. Its head, groups and producers are the frame.
//!
//! ```text
//! content = (length of the node's names and entries | node) *
//! ```
//!
//! A page has no shape, because nodes are the same on all replicas.

use std::ops::Range;

use bailiwick_tree::{PageBytes, PageNeeds, Pageable, PagedTree};

use super::bytes::{SliceReader, put_number};
use super::log::{Log, NodeLink};
use super::node::StreamNode;
use super::{REPRESENTATION, Stream, StreamId};
use crate::{Layout, Paged, Parts, Restore};

/// The usual size of a node's IDs and counters.
const NODE_HEAD_BYTES: usize = 40;

impl Pageable for NodeLink {
    const PAGE_BYTES: usize = 64 << 10;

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
        bytes.try_into().ok().map(StreamId::from_bytes)
    }
}

impl Paged for Stream {
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        visit(&self.body.log.links);
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        visit(&mut self.body.log.links);
    }

    fn visit_frame(&self, visit: &mut dyn FnMut(&[u8])) {
        let mut frame = self.clone();
        frame.body.log = Log::default();
        frame.write_pieces(0, usize::MAX, visit);
    }

    fn from_frame(parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        Self::restore(REPRESENTATION, parts, layout).filter(|it| it.node_count() == 0)
    }

    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        // The first piece is the head.
        let nodes = pieces.start.saturating_sub(1)..pieces.end.saturating_sub(1);
        self.body.log.links.need_items(nodes, needs);
    }
}
