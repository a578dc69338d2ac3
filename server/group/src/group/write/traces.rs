//! The spans of a write on one node: `log`, from its arrival until it is applied, with the parts
//! `sync` and `apply`.
//!
//! The log knows nothing of traces. A replica's thread recognises a traced proposal by its origin
//! and sequence, in the entries that it writes and in the state. It looks only while a trace is
//! pending.

use std::ops::Range;
use std::sync::Arc;

use bailiwick_replication::{Feature, NodeId};
use bailiwick_state_machine::state::{PROXIED, proposals_of};
use bytes::Bytes;

use crate::group::clock::boot_ns;
use crate::group::order::replica::inbox::Event;
use crate::group::{Host, Shared};
use crate::proposal::Proposal;
use crate::service::Service;
use crate::trace::{Span, SpanKind, TraceNotice, Tracer};

/// Maximum number of pending traces of a replica. Further writes get no spans here.
const MAX_PENDING: usize = 1024;

/// Times at which an entry went through the steps of the log.
#[derive(Default)]
pub(crate) struct EntryTimes {
    /// The write to the log, and whether it included a sync.
    pub(crate) written: Option<(Range<u64>, bool)>,
    pub(crate) applied: Option<Range<u64>>,
}

impl EntryTimes {
    /// Records the spans of the traced proposals in an entry of a node without a cluster.
    #[cold]
    pub(crate) fn record_all(&self, shared: &Shared, proposals: &[Box<Proposal>], start_ns: u64) {
        let Some(tracer) = shared.tracer() else {
            return;
        };
        for proposal in proposals.iter().filter(|it| it.request.trace.is_some()) {
            self.record(tracer, Span::begin("log", proposal.request.trace, start_ns));
        }
    }

    fn record(&self, tracer: &Tracer, mut log: Span) {
        if let Some((time, is_synced)) = &self.written {
            let name = if *is_synced { "sync" } else { "append" };
            tracer.finish(log.child(name, time.start), time.end);
        }
        match &self.applied {
            Some(time) => tracer.finish(log.child("apply", time.start), time.end),
            None => log.error = Some("not applied on this node in time".to_owned()),
        }
        tracer.finish(log, boot_ns());
    }
}

/// A traced proposal that is not both written and applied yet.
struct WriteTrace {
    /// Identifies the proposal, and names `log` as the parent.
    notice: TraceNotice,
    log: Span,
    /// True if it is this node that sends the proposal to the leader.
    forwards: bool,
    /// The leader that was told of it last.
    told: Option<NodeId>,
    /// True once an entry has contained it.
    is_logged: bool,
    times: EntryTimes,
}

/// The pending traces of a replica's thread.
pub(crate) struct WriteTraces {
    host: Arc<Host>,
    shared: Arc<Shared>,
    pending: Vec<WriteTrace>,
}

impl WriteTraces {
    pub(crate) fn new(host: Arc<Host>, shared: Arc<Shared>) -> Self {
        Self {
            host,
            shared,
            pending: Vec::new(),
        }
    }

    /// Opens the trace of a proposal that comes from another node, or else from a local client.
    pub(crate) fn begin(&mut self, mut notice: TraceNotice, from: Option<NodeId>, now: u64) {
        if self.shared.tracer().is_none() || self.pending.len() == MAX_PENDING {
            return;
        }
        // A batch that is sent again comes with its notices again.
        let is_same = |pending: &WriteTrace| pending.log.parent_id == Some(notice.parent.span_id);
        if self.pending.iter().any(is_same) || is_applied(&self.shared, &notice) {
            return;
        }
        let mut log = Span::begin("log", Some(notice.parent), now);
        if from.is_some() {
            log.kind = SpanKind::Server;
        }
        notice.parent = log.context;
        self.pending.push(WriteTrace {
            notice,
            log,
            forwards: from.is_none_or(|from| notice.origin.node == from.0 as u32 | PROXIED),
            told: None,
            is_logged: false,
            times: EntryTimes::default(),
        });
    }

    /// Tells the leader of traced proposals. Must be called before they are sent.
    pub(crate) fn tell_leader(&mut self) {
        for pending in self.pending.iter_mut().filter(|pending| pending.forwards) {
            if let Some(leader) = self.shared.standing.leader()
                && pending.told.replace(leader) != Some(leader)
                && leader != self.host.me().node
            {
                self.host.send_trace_notice(leader, &pending.notice);
            }
        }
    }

    /// Notes the entries that the next write contains.
    pub(crate) fn note_entries(&mut self, entries: &[Bytes]) {
        for pending in self.pending.iter_mut().filter(|pending| !pending.is_logged) {
            let wanted = (pending.notice.origin, pending.notice.sequence);
            let mut heads = entries.iter().flat_map(|entry| proposals_of(entry));
            pending.is_logged = heads.any(|head| (head.origin, head.sequence) == wanted);
        }
    }

    /// Reads the clock, if a trace may need it.
    pub(crate) fn now(&self) -> u64 {
        if self.pending.is_empty() {
            0
        } else {
            boot_ns()
        }
    }

    /// Notes that the write has just ended.
    pub(crate) fn note_written(&mut self, start_ns: u64, is_synced: bool) {
        let now = self.now();
        for pending in self.pending.iter_mut().filter(|pending| pending.is_logged) {
            pending
                .times
                .written
                .get_or_insert((start_ns..now, is_synced));
        }
    }

    /// Notes that decided entries have just been applied, and records the traces that are over.
    pub(crate) fn note_applied(&mut self, start_ns: u64) {
        let Some(tracer) = self.shared.tracer() else {
            return;
        };
        let (now, timeout_ns) = (
            self.now(),
            self.host.config.request_timeout.as_nanos() as u64,
        );
        let is_over = |pending: &mut WriteTrace| {
            if pending.is_logged && is_applied(&self.shared, &pending.notice) {
                pending.times.applied.get_or_insert(start_ns..now);
            }
            let is_complete = pending.times.written.is_some() && pending.times.applied.is_some();
            is_complete || now > pending.log.start_ns + timeout_ns
        };
        for pending in self.pending.extract_if(.., is_over) {
            pending.times.record(tracer, pending.log);
        }
    }
}

fn is_applied(shared: &Shared, notice: &TraceNotice) -> bool {
    shared
        .state()
        .origins
        .contains(notice.origin, notice.sequence)
}

impl Host {
    /// Sends a notice ahead of the requests that it concerns, unless the node is too old for it.
    pub fn send_trace_notice(&self, to: NodeId, notice: &TraceNotice) {
        if let Some(hello) = self
            .linked(to)
            .filter(|it| it.level.has(Feature::TRACE_NOTICES))
        {
            let frame = Service::Trace.frame(notice.encode());
            self.links.send_in(hello.session, to, frame);
        }
    }

    /// Hands a notice about writes to their group.
    pub fn trace_writes(&self, from: NodeId, notice: TraceNotice) {
        self.router.push(notice.group, Event::Traced(from, notice));
    }
}
