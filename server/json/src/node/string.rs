//! Reading strings, which may be divided into [fragments](crate::fragment).

use std::borrow::Cow;
use std::ops::Range;

use super::Node;
use crate::document::DocumentRef;
use crate::fragment::FRAGMENT_SIZES;
use crate::rope::Rope;
use crate::token;
use crate::work::{STEP, Work};

/// What the summaries tell about a string in fragments.
pub(crate) struct DividedString<'a> {
    rope: &'a Rope,
    chunks: Range<usize>,
    pub(crate) span: Range<usize>,
    pub(crate) decoded_bytes: usize,
}

impl<'a> Node<'a> {
    /// The UTF-8 bytes of a string.
    #[must_use]
    pub fn string(self) -> Cow<'a, [u8]> {
        match self.divided() {
            Some(string) => string.decode(self.work).into(),
            None => self.decode(self.token()),
        }
    }

    /// The length of [`Node::string`].
    #[must_use]
    pub fn string_len(self) -> usize {
        self.divided()
            .map_or_else(|| self.string().len(), |it| it.decoded_bytes)
    }

    #[inline]
    pub(crate) fn divided(self) -> Option<DividedString<'a>> {
        match self.document {
            DocumentRef::Large(rope) if FRAGMENT_SIZES.contains(&self.rest.len()) => {
                DividedString::at(rope, self.offset(), self.work)
            }
            _ => None,
        }
    }
}

impl<'a> DividedString<'a> {
    #[cold]
    fn at(rope: &'a Rope, offset: usize, work: &Work) -> Option<Self> {
        let (link, _) = rope.link_at(offset);
        if link.outline().decoded_bytes == 0 {
            return None;
        }
        let (first, mut span, mut decoded_bytes) = (link.spot().index, offset..offset, 0);
        // Between two strings, there is at least the chunk of a comma.
        let end = rope.pass_outlines(first, |chunk| {
            let is_fragment = chunk.decoded_bytes > 0;
            if is_fragment {
                span.end += chunk.text_bytes;
                decoded_bytes += chunk.decoded_bytes;
            }
            is_fragment
        });
        work.count(STEP + 2 * (end - first));
        Some(Self {
            rope,
            chunks: first..end,
            span,
            decoded_bytes,
        })
    }

    /// Empty in a probe that lacks a page of it.
    #[cold]
    fn decode(self, work: &Work) -> Vec<u8> {
        if !work.may_read(self.rope.tree(), self.span.clone()) {
            return Vec::new();
        }
        work.count(self.span.len());
        let mut text = Vec::with_capacity(self.span.len());
        self.rope
            .visit_chunks(self.chunks, &mut |it| text.extend_from_slice(it));
        token::decode(&text).into_owned()
    }
}
