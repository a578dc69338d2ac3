//! The spans of traced requests.
//!
//! A node of level 8 gets a `Traced` message directly before each message of a traced request.
//! Traces are best effort: retransmitted writes have no spans, nor does anything beyond the limits.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU64;

use bailiwick_frame::ReplyRef;

use super::Engine;
use super::requests::Origin;
use crate::key::mix;
use crate::trace::{SpanEvent, TraceContext, TracedStep};

/// Maximum number of traced requests, and of spans that wait for the disk.
const MAX_PENDING: usize = 1024;
/// Maximum number of keys with spans in one pipeline.
const MAX_KEYS: usize = 16;

#[derive(Default)]
pub(super) struct Traces {
    /// The parent for the commands or the message that the engine is being given.
    parent: Option<TraceContext>,
    keys_left: usize,
    requests: BTreeMap<Origin, RequestTrace>,
    /// In the order of the journal.
    unpersisted: VecDeque<UnpersistedSpan>,
    events: Vec<SpanEvent>,
}

struct RequestTrace {
    parent: TraceContext,
    /// `None` until the request has a coordinator.
    span: Option<TraceContext>,
}

struct UnpersistedSpan {
    position: u64,
    span: TraceContext,
}

impl Traces {
    /// Traces a new request, if it has a parent.
    #[inline]
    pub(super) fn admit(&mut self, origin: Origin) {
        if let Some(parent) = self.parent
            && self.keys_left > 0
            && self.requests.len() < MAX_PENDING
            && !matches!(origin, Origin::Listing(..))
        {
            self.keys_left -= 1;
            self.requests
                .entry(origin)
                .or_insert(RequestTrace { parent, span: None });
        }
    }

    #[inline]
    pub(super) fn span_of(&self, origin: Origin) -> Option<TraceContext> {
        self.requests.get(&origin)?.span
    }

    #[inline]
    pub(super) fn note_reply(&mut self, origin: Origin, reply: &[u8]) {
        if !self.requests.is_empty()
            && let Some(span) = self.requests.remove(&origin).and_then(|it| it.span)
        {
            // The rest of an error can contain the key.
            let code = ReplyRef::error(reply).and_then(|it| it.split(|byte| *byte == b' ').next());
            self.end(
                span,
                code.map(|it| String::from_utf8_lossy(it).into_owned()),
            );
        }
    }

    pub(super) fn note_persisted(&mut self, position: u64) {
        while self
            .unpersisted
            .front()
            .is_some_and(|it| it.position <= position)
            && let Some(persisted) = self.unpersisted.pop_front()
        {
            self.end(persisted.span, None);
        }
    }

    fn end(&mut self, span: TraceContext, error_code: Option<String>) {
        self.events.push(SpanEvent::End {
            id: span.span_id,
            error_code,
        });
    }
}

impl Engine {
    /// Sets the parent span of the commands that are submitted next.
    pub fn set_trace(&mut self, parent: Option<TraceContext>) {
        (self.traces.parent, self.traces.keys_left) = (parent, MAX_KEYS);
    }

    /// Takes out the events of spans, in order.
    pub fn drain_spans(&mut self) -> impl Iterator<Item = SpanEvent> {
        self.traces.events.drain(..)
    }

    /// Begins the next step of a request, if that is traced.
    #[inline]
    pub(super) fn trace_request(
        &mut self,
        origin: Origin,
        step: TracedStep,
    ) -> Option<TraceContext> {
        let span = self.begin_span(self.traces.requests.get(&origin)?.parent, step);
        if let Some(abandoned) = self.traces.requests.get_mut(&origin)?.span.replace(span) {
            self.traces.end(abandoned, Some("TRYAGAIN".to_owned()));
        }
        Some(span)
    }

    /// Records a read for a coordinator, if its message is traced.
    pub(super) fn trace_read(&mut self) {
        if let Some(parent) = self.traces.parent {
            let span = self.begin_span(parent, TracedStep::Read);
            self.traces.end(span, None);
        }
    }

    /// Records a write for a coordinator, if its message is traced.
    pub(super) fn trace_copy(&mut self, is_stored: bool) {
        let Some(parent) = self.traces.parent else {
            return;
        };
        if !is_stored {
            let span = self.begin_span(parent, TracedStep::Copy);
            self.traces.end(span, Some("TRYAGAIN".to_owned()));
        } else if let Some(span) = self.trace_until_persisted(parent, TracedStep::Copy) {
            self.trace_until_persisted(span, TracedStep::Persist);
        }
    }

    /// Begins a span that ends when the present journal is on disk.
    pub(super) fn trace_until_persisted(
        &mut self,
        parent: TraceContext,
        step: TracedStep,
    ) -> Option<TraceContext> {
        if self.traces.unpersisted.len() >= MAX_PENDING {
            return None;
        }
        let (span, position) = (self.begin_span(parent, step), self.journal.position);
        self.traces
            .unpersisted
            .push_back(UnpersistedSpan { position, span });
        self.traces.note_persisted(self.journal.persisted);
        Some(span)
    }

    #[cold]
    fn begin_span(&mut self, parent: TraceContext, step: TracedStep) -> TraceContext {
        let id = NonZeroU64::MIN.saturating_add(mix(self.options.actor, self.new_id()));
        self.traces
            .events
            .push(SpanEvent::Begin { id, parent, step });
        TraceContext {
            span_id: id,
            ..parent
        }
    }
}
