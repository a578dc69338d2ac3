//! A payload on its way out, in two buffers, so that an entry is sent from the log's own memory.

use std::ops::Range;

use bytes::Bytes;

use super::types::Frame;

/// The bytes of `head`, then those of `body`. The wire does not show where they meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitPayload {
    pub(crate) head: Bytes,
    pub(crate) body: Bytes,
}

impl SplitPayload {
    /// A copy in one piece, as the receiver gets it.
    #[must_use]
    pub fn joined(&self) -> Bytes {
        [&self.head[..], &self.body[..]].concat().into()
    }

    pub(crate) fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Each buffer, with its share of a range of the whole.
    pub(super) fn parts(&self, range: Range<usize>) -> [(&Bytes, Range<usize>); 2] {
        let seam = self.head.len();
        let in_head = range.start.min(seam)..range.end.min(seam);
        let in_body = range.start.saturating_sub(seam)..range.end.saturating_sub(seam);
        [(&self.head, in_head), (&self.body, in_body)]
    }
}

impl From<Frame> for Frame<SplitPayload> {
    fn from(frame: Frame) -> Self {
        Self {
            class: frame.class,
            group: frame.group,
            configuration: frame.configuration,
            payload: SplitPayload {
                head: frame.payload,
                body: Bytes::new(),
            },
        }
    }
}
