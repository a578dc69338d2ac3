//! Spans of traced requests, from where they are recorded to the queue of the exporter.
//!
//! A connection decides whether its requests are traced, and their proposals carry the
//! [`SpanContext`]. The log and the requests between nodes do not: a node that passes traced
//! requests on sends a [`TraceNotice`] ahead of them. The parts without I/O only say which batch a
//! context belongs to; the threads around them read the clock.
//!
//! Traces are best effort, and nothing waits for them. Spans that find the queue full are dropped
//! and counted. Not here: sampling and OTLP, which are in the crate that serves clients.

mod context;
mod notice;
mod span;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

pub use context::{SpanContext, Traceparent};
pub use notice::TraceNotice;
pub use span::{AttributeValue, Span, SpanKind};

/// Maximum number of spans that wait for the exporter.
const MAX_QUEUED: usize = 8192;
/// Number of spans at which the exporter is woken before its time.
const BATCH_SPANS: usize = 1024;

/// The finished spans of a node.
#[derive(Default)]
pub struct Tracer {
    is_on: AtomicBool,
    queue: Mutex<Vec<Span>>,
    filled: Condvar,
    /// Number of spans that the collector has accepted.
    pub exported: AtomicU64,
    /// Number of spans that found the queue full, or could not be delivered.
    pub dropped: AtomicU64,
}

impl Tracer {
    /// Whether the node has an exporter.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Begins or ends tracing, and wakes the exporter.
    pub fn set_on(&self, is_on: bool) {
        let _queue = self.queue.lock();
        self.is_on.store(is_on, Ordering::Relaxed);
        self.filled.notify_one();
    }

    /// Ends a span at this time, and queues it.
    pub fn finish(&self, mut span: Span, end_ns: u64) {
        span.end_ns = end_ns;
        let mut queue = self.queue.lock();
        if queue.len() == MAX_QUEUED {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queue.push(span);
        if queue.len() == BATCH_SPANS {
            self.filled.notify_one();
        }
    }

    /// Waits at most `timeout` for a full batch, and takes all spans. `None` once tracing has ended
    /// and nothing is left.
    pub fn take(&self, timeout: Duration) -> Option<Vec<Span>> {
        let mut queue = self.queue.lock();
        if self.is_on() && queue.len() < BATCH_SPANS {
            self.filled.wait_for(&mut queue, timeout);
        }
        (self.is_on() || !queue.is_empty()).then(|| std::mem::take(&mut *queue))
    }
}
