//! The span `read`: from the arrival of another node's traced reads until they are answered.

use std::collections::VecDeque;
use std::sync::Arc;

use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::group::proxy_message::ProxyMessage;
use bailiwick_group::trace::{Span, SpanKind, TraceNotice, Tracer};
use bailiwick_replication::NodeId;
use parking_lot::Mutex;

/// Maximum number of pending spans. The oldest gives way, since its reads may have been lost.
const MAX_PENDING: usize = 1024;

/// Pending spans, each with the asking node and its number for the request batch.
pub(super) struct ReadTraces {
    tracer: Arc<Tracer>,
    pending: Mutex<VecDeque<((NodeId, u64), Span)>>,
}

impl ReadTraces {
    pub(super) fn new(tracer: Arc<Tracer>) -> Self {
        Self {
            tracer,
            pending: Mutex::default(),
        }
    }

    pub(super) fn begin(&self, from: NodeId, notice: &TraceNotice) {
        if !self.tracer.is_on() {
            return;
        }
        let mut span = Span::begin("read", Some(notice.parent), boot_ns());
        span.kind = SpanKind::Server;
        let mut pending = self.pending.lock();
        if pending.len() == MAX_PENDING {
            pending.pop_front();
        }
        pending.push_back(((from, notice.sequence), span));
    }

    /// Ends the spans of the reads that a message answers.
    pub(super) fn note_answer(&self, to: NodeId, message: &ProxyMessage) {
        let (batch, error) = match message {
            ProxyMessage::Done { request_batch, .. } => (request_batch, None),
            ProxyMessage::Elsewhere { request_batch, .. }
            | ProxyMessage::Refused { request_batch, .. } => {
                (request_batch, Some("not served by this node"))
            }
            _ => return,
        };
        if !self.tracer.is_on() || !batch.reads {
            return;
        }
        let mut pending = self.pending.lock();
        while let Some(at) = pending.iter().position(|(of, _)| *of == (to, batch.id))
            && let Some((_, mut span)) = pending.remove(at)
        {
            span.error = error.map(str::to_owned);
            self.tracer.finish(span, boot_ns());
        }
    }
}
