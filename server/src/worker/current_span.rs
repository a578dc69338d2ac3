//! The span of the requests that a connection's task is running.
//!
//! Requests reach groups on many paths: in a batch, split over groups, blocked, or following a
//! prefix that has moved. All of these end in [`Worker::submit`], which finds the span here.

use std::cell::Cell;

use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::Proposal;
use bailiwick_group::trace::{Span, SpanContext, SpanKind};

use super::Worker;

tokio::task_local! {
    static CURRENT: Cell<Option<SpanContext>>;
}

/// Gives a task a place for its current span.
pub fn scope(task: impl Future<Output = ()>) -> impl Future<Output = ()> {
    CURRENT.scope(Cell::new(None), task)
}

/// Lets a new task continue in the current span of this one.
pub fn inherited<F: Future>(task: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(Cell::new(CURRENT.try_with(Cell::get).ok().flatten()), task)
}

/// Sets the parent of the proposals that this task submits from now on, and returns the former one.
pub fn set(span: Option<SpanContext>) -> Option<SpanContext> {
    // There is no place any more while a task is being dropped.
    CURRENT.try_with(|current| current.replace(span)).ok()?
}

impl Worker {
    /// Begins a span below that of the running requests, if the task is traced.
    pub(crate) fn begin_span(&self, name: &'static str) -> Option<Box<Span>> {
        let parent = self.is_tracing.then(|| CURRENT.try_with(Cell::get))?;
        Some(Box::new(Span::begin(name, Some(parent.ok()??), boot_ns())))
    }

    /// Begins the span of a proposal's way to its group and back, if the task is traced.
    #[inline(never)]
    pub(super) fn trace_proposal(&self, proposal: &mut Proposal) -> Option<Box<Span>> {
        let parent = CURRENT.try_with(Cell::get).ok()??;
        let core = &self.node.core;
        let group = core.group_replicas.get(proposal.request.target);
        let (name, kind) = match group.is_some_and(|group| group.standing().serves()) {
            true => ("group", SpanKind::Internal),
            false => ("proxy", SpanKind::Client),
        };
        let mut span = Span::begin(name, Some(parent), boot_ns());
        span.kind = kind;
        if let Some(id) = proposal.request.target.group() {
            span.add_text("bailiwick.group", core.group_name(id));
        }
        proposal.request.trace = Some(span.context);
        Some(Box::new(span))
    }
}
