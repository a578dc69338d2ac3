//! [`OpenSpans`]: turns the span events of an engine into timed spans for the exporter.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use bailiwick_group::group::Fsync;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::trace::{Span, SpanContext, SpanKind, Tracer};
use bailiwick_open::{Engine, SpanEvent, TraceContext, TracedStep};

/// The unfinished spans of one engine, which limits their number.
pub(super) struct OpenSpans {
    tracer: Arc<Tracer>,
    unfinished: BTreeMap<NonZeroU64, Span>,
}

impl OpenSpans {
    pub(super) fn new(tracer: Arc<Tracer>) -> Self {
        Self {
            tracer,
            unfinished: BTreeMap::new(),
        }
    }

    /// Takes the events of the engine's last turn.
    pub(super) fn collect(&mut self, engine: &mut Engine, fsync: Fsync) {
        // One time for the whole turn, so that no span ends after its parent by accident.
        let mut turn_ns = None;
        for event in engine.drain_spans().filter(|_| self.tracer.is_on()) {
            let now_ns = *turn_ns.get_or_insert_with(boot_ns);
            match event {
                SpanEvent::Begin { id, parent, step } => {
                    let mut span = begin(step, parent, fsync, now_ns);
                    span.context.span_id = id;
                    self.unfinished.insert(id, span);
                }
                SpanEvent::End { id, error_code } => {
                    if let Some(mut span) = self.unfinished.remove(&id) {
                        span.error = error_code;
                        self.tracer.finish(span, now_ns);
                    }
                }
            }
        }
    }
}

/// Converts a context to the type of the engine, whose crate is below that of the tracer.
pub(super) fn for_engine(SpanContext { trace_id, span_id }: SpanContext) -> TraceContext {
    TraceContext { trace_id, span_id }
}

fn begin(step: TracedStep, parent: TraceContext, fsync: Fsync, now_ns: u64) -> Span {
    let (name, kind) = match step {
        TracedStep::Forward(_) => ("forward", SpanKind::Client),
        TracedStep::Coordinate { is_forwarded: true } => ("coordinate", SpanKind::Server),
        TracedStep::Coordinate { .. } => ("coordinate", SpanKind::Internal),
        TracedStep::Read => ("read", SpanKind::Server),
        TracedStep::Copy => ("copy", SpanKind::Server),
        TracedStep::Persist if fsync == Fsync::Always => ("sync", SpanKind::Internal),
        TracedStep::Persist => ("append", SpanKind::Internal),
    };
    let TraceContext { trace_id, span_id } = parent;
    let mut span = Span::begin(name, Some(SpanContext { trace_id, span_id }), now_ns);
    span.kind = kind;
    if let TracedStep::Forward(node) = step {
        span.add_number("bailiwick.coordinator", node);
    }
    span
}
