//! What an engine reports about traced requests. Its caller adds the times and exports the spans.

use std::num::NonZeroU64;

use crate::config::NodeId;

/// Identifies a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    pub trace_id: [u8; 16],
    pub span_id: NonZeroU64,
}

/// What a span covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TracedStep {
    /// The wait for the reply of this coordinator.
    Forward(NodeId),
    /// A command on its coordinator, including both quorums.
    Coordinate { is_forwarded: bool },
    /// A read of this node's copy for a coordinator.
    Read,
    /// A write of this node's copy for a coordinator.
    Copy,
    /// The wait for the journal.
    Persist,
}

/// The start or the end of a span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpanEvent {
    Begin {
        id: NonZeroU64,
        parent: TraceContext,
        step: TracedStep,
    },
    End {
        id: NonZeroU64,
        error_code: Option<String>,
    },
}
