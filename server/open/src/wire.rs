//! Frames between nodes: a header, any number of messages, and a CRC-32C.
//!
//! A message is its type, the number of the exchange that it belongs to, and a body. The module of
//! the engine that sends a type also reads its body.

use std::collections::BTreeMap;

use bailiwick_ids::{Feature, Level};

use crc32c::crc32c;

use crate::codec::{Input, put_bytes, put_fixed, put_numbers, put_varint};
use crate::config::NodeId;
use crate::trace::TraceContext;

const FORMAT: u8 = 1;
/// A frame is closed when it has reached this size.
pub(crate) const FRAME_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Heartbeat,
    /// A request for the receiver to coordinate.
    Forward,
    Reply,
    /// Keys with deltas. Answered unless its number is 0.
    Merge,
    /// The same, but synced in any case, because the sender may drop its copy.
    Transfer,
    Stored,
    /// Asks for what the sender lacks of a key.
    Read,
    Copy,
    /// Asks for the children of branches of the digest tree.
    Compare,
    Digests,
    /// Asks for what the sender lacks of the keys in some branches.
    Fetch,
    Repair,
    /// Asks for the keys of ranges, or their number.
    List,
    Listed,
    /// The steps of forgetting removals.
    Watch,
    Watching,
    Fence,
    Fenced,
    Forget,
    /// This and the following are only for nodes of level 7.
    AskClock,
    Clock,
    /// Another message, behind marks in the logs of removals of its large keys.
    Marked,
    /// From level 8: the parent span of the next message. The number is its id, the body the trace.
    Traced,
}

impl Message {
    const ALL: [Self; 23] = [
        Self::Heartbeat,
        Self::Forward,
        Self::Reply,
        Self::Merge,
        Self::Transfer,
        Self::Stored,
        Self::Read,
        Self::Copy,
        Self::Compare,
        Self::Digests,
        Self::Fetch,
        Self::Repair,
        Self::List,
        Self::Listed,
        Self::Watch,
        Self::Watching,
        Self::Fence,
        Self::Fenced,
        Self::Forget,
        Self::AskClock,
        Self::Clock,
        Self::Marked,
        Self::Traced,
    ];

    pub(crate) fn numbered(number: usize) -> Option<Self> {
        Self::ALL.get(number).copied()
    }

    pub(crate) fn decode<'a>(input: &mut Input<'a>) -> Option<(Self, u64, Input<'a>)> {
        Some((
            Self::numbered(input.size()?)?,
            input.number()?,
            Input(input.bytes()?),
        ))
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Header {
    pub actor: u64,
    /// Rises with every frame of the actor.
    pub sequence: u64,
    pub epoch: u64,
    /// Rises whenever the sender votes on forgetting.
    pub generation: u64,
    /// The generation that the receiver is known to have reached.
    pub fence: u64,
}

impl Header {
    /// Checks a frame, and returns its header and messages.
    pub(crate) fn open(frame: &[u8]) -> Option<(Self, Input<'_>)> {
        let (content, crc) = frame.split_last_chunk()?;
        let mut input = Input(content.strip_prefix(&[FORMAT])?);
        let header = Self {
            actor: input.fixed()?,
            sequence: input.number()?,
            epoch: input.number()?,
            generation: input.number()?,
            fence: input.number()?,
        };
        (crc32c(content) == u32::from_le_bytes(*crc)).then_some((header, input))
    }
}

/// Gathers messages into frames.
#[derive(Default)]
pub(crate) struct Outbox {
    /// For the next frame. Call `close_all` when changing it.
    pub header: Header,
    /// For each node, the lowest generation whose versions are accepted.
    pub fences: BTreeMap<NodeId, u64>,
    pub closed: Vec<(NodeId, Vec<u8>)>,
    /// The level of each node, as of its last link.
    pub levels: BTreeMap<NodeId, Level>,
    /// The span that the next messages belong to.
    pub trace: Option<TraceContext>,
    /// The buffers keep their capacity from frame to frame.
    open: BTreeMap<NodeId, Vec<u8>>,
}

impl Outbox {
    pub(crate) fn send(&mut self, to: NodeId, message: Message, id: u64, body: &[u8]) {
        let frame = self.open.entry(to).or_default();
        if frame.is_empty() {
            self.header.sequence += 1;
            let (header, fence) = (self.header, self.fences.get(&to).copied().unwrap_or(0));
            frame.push(FORMAT);
            put_fixed(frame, header.actor);
            put_numbers(
                frame,
                &[header.sequence, header.epoch, header.generation, fence],
            );
        }
        if let Some(trace) = self.trace
            && self
                .levels
                .get(&to)
                .is_some_and(|it| it.has(Feature::OPEN_TRACES))
        {
            frame.push(Message::Traced as u8);
            put_varint(frame, trace.span_id.get());
            put_bytes(frame, &trace.trace_id);
        }
        frame.push(message as u8);
        put_varint(frame, id);
        put_bytes(frame, body);
        if frame.len() >= FRAME_BYTES {
            self.closed.push((to, close(frame)));
        }
    }

    pub(crate) fn close_all(&mut self) {
        for (to, frame) in self.open.iter_mut().filter(|it| !it.1.is_empty()) {
            self.closed.push((*to, close(frame)));
        }
    }
}

fn close(frame: &mut Vec<u8>) -> Vec<u8> {
    let crc = crc32c(frame);
    frame.extend_from_slice(&crc.to_le_bytes());
    if frame.len() >= FRAME_BYTES {
        return std::mem::take(frame);
    }
    let closed = frame.clone();
    frame.clear();
    closed
}
