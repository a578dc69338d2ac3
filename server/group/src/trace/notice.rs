//! The message that tells another node which requests are traced.
//!
//! ```text
//! notice = kind u8 | group | origin's node | origin's life | sequence | span id | trace id, 16 bytes
//! ```
//!
//! Numbers are LEB128. A notice that cannot be read is ignored, and so are bytes behind it.

use std::num::NonZeroU64;

use bailiwick_keyspace::codec::{Reader, put_tagged};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::Origin;
use bytes::Bytes;

use super::SpanContext;

const READS: u8 = 1;
const WRITES: u8 = 2;

/// Says that a batch of requests, which follows on the same link, contains traced ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceNotice {
    /// The group that executes the batch.
    pub group: GroupId,
    /// True if the batch only reads, and so is not logged.
    pub reads: bool,
    /// The node whose clients sent the requests.
    pub origin: Origin,
    /// That node's number for the batch.
    pub sequence: u64,
    /// The parent of the receiver's spans.
    pub parent: SpanContext,
}

impl TraceNotice {
    /// Returns the payload of a frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        let numbers = [
            self.group.0.into(),
            self.origin.node.into(),
            self.origin.incarnation,
            self.sequence,
            self.parent.span_id.get(),
        ];
        put_tagged(&mut out, if self.reads { READS } else { WRITES }, &numbers);
        out.extend_from_slice(&self.parent.trace_id);
        out.into()
    }

    /// Reads the payload of a frame.
    #[must_use]
    pub fn decode(payload: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(payload);
        let Ok([kind @ (READS | WRITES)]) = reader.array() else {
            return None;
        };
        Some(Self {
            reads: kind == READS,
            group: GroupId(reader.varint().ok()?.try_into().ok()?),
            origin: Origin {
                node: reader.varint().ok()?.try_into().ok()?,
                incarnation: reader.varint().ok()?,
            },
            sequence: reader.varint().ok()?,
            parent: SpanContext {
                span_id: NonZeroU64::new(reader.varint().ok()?)?,
                trace_id: reader.array().ok()?,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_reads_back_only_if_it_is_whole() {
        let notice = TraceNotice {
            group: GroupId(300),
            reads: true,
            origin: Origin {
                node: u32::MAX,
                incarnation: 1 << 50,
            },
            sequence: 9,
            parent: SpanContext {
                trace_id: [7; 16],
                span_id: NonZeroU64::MAX,
            },
        };
        let bytes = notice.encode();
        assert_eq!(TraceNotice::decode(&bytes), Some(notice));
        assert!((0..bytes.len()).all(|end| TraceNotice::decode(&bytes[..end]).is_none()));
    }
}
