//! Sampling, and the spans of a connection.
//!
//! The requests of a pipeline run, wait and are answered together, so they are sampled together and
//! share one span. It lasts from when they are parsed until their replies are sent. A new
//! `traceparent` in the middle of a pipeline ends the span, and the rest is sampled anew.

use std::ops::Range;
use std::sync::Arc;

use bailiwick_frame::{Args, Protocol, reply};
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::Proposal;
use bailiwick_group::trace::{Span, SpanContext, SpanKind, Tracer};
use bailiwick_state_machine::commands::{CommandRef, Handler, NodeCommand, lookup};

use super::Observers;
use crate::connection::caller::Caller;
use crate::worker::current_span;

/// Maximum length of an error's code in a span.
const MAX_CODE_BYTES: usize = 32;

/// The span of the running requests. It is recorded when dropped, so also if the client leaves.
pub(crate) struct PipelineTrace {
    tracer: Arc<Tracer>,
    /// `None` only during the drop.
    span: Option<Span>,
    /// Positions of the requests in their pipeline.
    requests: Range<usize>,
    /// Start of their replies among those that are not sent yet.
    replies_at: usize,
}

impl PipelineTrace {
    /// Begins the span of sending these replies.
    #[cold]
    pub(crate) fn begin_reply(&mut self, replies: &[u8], protocol: Protocol) -> Option<Box<Span>> {
        self.note_errors(replies, protocol);
        let mut reply = self.span.as_ref()?.child("reply", boot_ns());
        reply.add_number("bailiwick.reply.bytes", replies.len() as u64);
        Some(Box::new(reply))
    }

    /// Records the code of the first error. Its text may contain keys.
    fn note_errors(&mut self, replies: &[u8], protocol: Protocol) {
        let start = std::mem::take(&mut self.replies_at);
        let mut rest = replies.get(start..).unwrap_or_default();
        while !rest.starts_with(b"-") {
            let Some(bytes) = reply::extent_at_any_depth(rest, protocol) else {
                return;
            };
            rest = &rest[bytes..];
        }
        let word = rest[1..]
            .iter()
            .take(MAX_CODE_BYTES)
            .map(|it| char::from(*it));
        let code: String = word.take_while(char::is_ascii_uppercase).collect();
        if let Some(span) = self.span.as_mut().filter(|span| span.error.is_none()) {
            span.add_text("db.response.status_code", code.clone());
            span.error = Some(code);
        }
    }
}

impl Drop for PipelineTrace {
    fn drop(&mut self) {
        current_span::set(None);
        let Some(mut span) = self.span.take().filter(|_| !self.requests.is_empty()) else {
            return;
        };
        span.add_text("db.operation.name", span.name.clone());
        if self.requests.len() > 1 {
            span.add_number("db.operation.batch.size", self.requests.len() as u64);
        }
        self.tracer.finish(span, boot_ns());
    }
}

impl Observers {
    /// Decides whether the requests from `first` on are traced. The client's decision comes first.
    #[inline]
    pub(crate) fn sample(
        &mut self,
        caller: &Caller,
        proposal: &Proposal,
        first: usize,
        ratio: f64,
    ) {
        if caller.worker.is_tracing {
            let parent = *caller.client.traceparent.lock();
            if parent.map_or_else(|| fastrand::f64() < ratio, |parent| parent.is_sampled) {
                self.begin_trace(caller, proposal, first, parent.map(|parent| parent.context));
            }
        }
    }

    /// Ends the span before the request at `at`, which has set the `traceparent`.
    pub(crate) fn resample(&mut self, caller: &Caller, proposal: &Proposal, at: usize) {
        if let Some(mut trace) = self.trace.take() {
            trace.requests.end = at;
            trace.note_errors(&proposal.outcome.replies, caller.session.protocol);
            if let Some(span) = &mut trace.span {
                span.name = name_of(proposal, trace.requests.clone()).into();
            }
        }
        let ratio = caller.node.settings.load().trace_sample_ratio;
        self.sample(caller, proposal, at + 1, ratio.0);
    }

    #[cold]
    fn begin_trace(
        &mut self,
        caller: &Caller,
        proposal: &Proposal,
        first: usize,
        parent: Option<SpanContext>,
    ) {
        let requests = first..proposal.request.requests.len();
        if requests.is_empty() {
            return;
        }
        let mut span = Span::begin("", parent, boot_ns());
        span.name = name_of(proposal, requests.clone()).into();
        span.kind = SpanKind::Server;
        span.add_text("db.system.name", "redis");
        span.add_text("db.namespace", caller.session.database.to_string());
        span.add_text("bailiwick.client", caller.client.address.clone());
        current_span::set(Some(span.context));
        self.trace = Some(Box::new(PipelineTrace {
            tracer: caller.node.core.tracer().clone(),
            span: Some(span),
            requests,
            replies_at: proposal.outcome.replies.len(),
        }));
    }
}

/// Whether a request is `CLIENT SETINFO traceparent`.
pub(crate) fn sets_traceparent(command: CommandRef, args: Args<'_>) -> bool {
    matches!(command.handler, Handler::Node(NodeCommand::ClientSetinfo))
        && args.arg(2).eq_ignore_ascii_case(b"traceparent")
}

/// Names requests `GET`, `PIPELINE GET` or, if they differ, `PIPELINE`. Names come from the command
/// table, because an unknown word of a client may be a secret.
fn name_of(proposal: &Proposal, requests: Range<usize>) -> String {
    let is_pipeline = requests.len() > 1;
    let mut commands = requests.map(|at| lookup(proposal.request.args(at)).ok());
    let first = commands.next().flatten();
    let common =
        first.filter(|first| commands.all(|it| it.is_some_and(|it| it.id() == first.id())));
    let name = common.map(|command| command.full_name().replace('|', " ").to_ascii_uppercase());
    match (name, is_pipeline) {
        (Some(name), false) => name,
        (Some(name), true) => format!("PIPELINE {name}"),
        (None, false) => "UNKNOWN".to_owned(),
        (None, true) => "PIPELINE".to_owned(),
    }
}
