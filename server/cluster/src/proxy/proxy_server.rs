//! The serving side of proxying: a thread that executes requests of other nodes' clients.
//!
//! Reads run on this thread if the leader's lease holds; otherwise they go the way of local
//! clients' reads. Writes go to the replica's thread, which answers by itself. Requests for a group
//! in which this node has no group replica are answered with `Elsewhere`. Reads are put off while
//! the link to their node has long answers to send, so that these do not pile up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use bailiwick_keyspace::AccessClock;
use bailiwick_replication::NodeId;
use bailiwick_replication::link::Links;
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::ReadView;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::proxy_handler::{self, ProxyHandler};
use super::read_traces::ReadTraces;
use crate::group::Group;
use crate::group::proxy_message::{ProxyMessage, RequestBatch};
use crate::group_replicas::GroupReplicas;
use crate::proposal::{Mailbox, Proposal};

/// Size from which an answer may keep its link busy.
const LONG_BYTES: usize = 256 << 10;
/// Time after which reads that were put off are looked at again.
const PUT_OFF: Duration = Duration::from_millis(2);
/// Maximum number of request batches that are put off; their nodes repeat further ones.
const MAX_PUT_OFF: usize = 256;

/// The work that waits for the thread.
#[derive(Default)]
pub(super) struct ProxyServer {
    inner: Mutex<ProxyServerState>,
    filled: Condvar,
}

#[derive(Default)]
struct ProxyServerState {
    asked: Vec<(NodeId, ProxyMessage)>,
    /// True if a proposal was put into the mailbox.
    answered: bool,
    closed: bool,
}

impl Wake for ProxyServer {
    fn wake(self: Arc<Self>) {
        self.inner.lock().answered = true;
        self.filled.notify_one();
    }
}

impl ProxyServer {
    pub(super) fn push(&self, from: NodeId, message: ProxyMessage) {
        self.inner.lock().asked.push((from, message));
        self.filled.notify_one();
    }

    pub(super) fn close(&self) {
        self.inner.lock().closed = true;
        self.filled.notify_one();
    }

    /// Runs the thread on node `me`.
    pub(super) fn run(
        self: Arc<Self>,
        me: NodeId,
        group_replicas: &GroupReplicas,
        links: Links,
        traces: &ReadTraces,
    ) {
        let mut service = ProxyLoop {
            me,
            group_replicas,
            links,
            traces,
            mailbox: Arc::default(),
            proxy_handler: ProxyHandler::default(),
            busy_links: BTreeSet::new(),
            put_off: BTreeMap::new(),
        };
        let waker = Waker::from(self.clone());
        let mut answered = Vec::new();
        loop {
            let asked = {
                let mut inner = self.inner.lock();
                while inner.asked.is_empty() && !inner.answered && !inner.closed {
                    if !service.put_off.is_empty() {
                        self.filled.wait_for(&mut inner, PUT_OFF);
                        break;
                    }
                    self.filled.wait(&mut inner);
                }
                if inner.closed {
                    return;
                }
                inner.answered = false;
                std::mem::take(&mut inner.asked)
            };
            for ((from, RequestBatch { group, id, .. }), body) in
                std::mem::take(&mut service.put_off)
            {
                service.serve(from, ProxyMessage::Read { group, id, body });
            }
            for (from, message) in asked {
                service.serve(from, message);
            }
            let mut context = Context::from_waker(&waker);
            while service
                .mailbox
                .poll_take(&mut context, &mut answered)
                .is_ready()
            {
                for mut proposal in answered.drain(..) {
                    service.note_answered(&mut proposal);
                }
            }
        }
    }
}

struct ProxyLoop<'a> {
    me: NodeId,
    group_replicas: &'a GroupReplicas,
    links: Links,
    traces: &'a ReadTraces,
    mailbox: Arc<Mailbox>,
    proxy_handler: ProxyHandler,
    /// Nodes that were sent a long answer, which may still wait for the link.
    busy_links: BTreeSet<NodeId>,
    put_off: BTreeMap<(NodeId, RequestBatch), Bytes>,
}

impl ProxyLoop<'_> {
    fn serve(&mut self, from: NodeId, message: ProxyMessage) {
        match message {
            ProxyMessage::Read { group, id, body } => {
                let request_batch = RequestBatch {
                    group,
                    reads: true,
                    id,
                };
                let group_replica = self.group_replicas.get(group);
                match group_replica.filter(|group_replica| group_replica.standing().serves()) {
                    Some(group) => self.read(from, request_batch, &group, &body),
                    None => self.send(from, &elsewhere(request_batch)),
                }
            }
            ProxyMessage::Write { group, body } => {
                let group_replica = self.group_replicas.get(group);
                let is_taken =
                    group_replica.is_some_and(|group| group.execute_for(from, body.clone()));
                if !is_taken
                    && let Ok(head) = bailiwick_state_machine::state::decode_proposal_head(&body)
                {
                    let request_batch = RequestBatch {
                        group,
                        reads: false,
                        id: head.sequence,
                    };
                    self.send(from, &elsewhere(request_batch));
                }
            }
            ProxyMessage::Done { .. }
            | ProxyMessage::Elsewhere { .. }
            | ProxyMessage::Refused { .. }
            | ProxyMessage::Woken { .. } => {}
        }
    }

    fn read(&mut self, from: NodeId, request_batch: RequestBatch, group: &Group, body: &Bytes) {
        if self.proxy_handler.serves(from, request_batch) {
            // The request was repeated because it takes long.
            return;
        }
        let limits = group.tuning().reply_limits;
        if self.busy_links.contains(&from) {
            let queued = self.links.status_of(from).map_or(0, |it| it.queued_bytes);
            if queued > proxy_handler::answer_bytes(limits) {
                if self.put_off.len() < MAX_PUT_OFF {
                    self.put_off.insert((from, request_batch), body.clone());
                }
                return;
            }
            self.busy_links.remove(&from);
        }
        let mut proposals = match proxy_handler::unpack(body) {
            Ok(proposals) => proposals,
            Err(error) => {
                tracing::error!(peer = from.0, error, "malformed request from another node");
                let reason = format!("ERR the request was not understood: {error}");
                return self.send(
                    from,
                    &ProxyMessage::Refused {
                        request_batch,
                        reason,
                    },
                );
            }
        };
        let mut outcomes = Vec::new();
        if read_now(self.group_replicas, group, &proposals, &mut outcomes) {
            let done = self.done(group, request_batch, outcomes);
            return self.send(from, &done);
        }
        self.proxy_handler
            .defer((from, request_batch), &mut proposals, &self.mailbox, limits);
        group.submit(&mut proposals);
    }

    fn note_answered(&mut self, proposal: &mut Proposal) {
        let Some(served) = self.proxy_handler.note_answered(proposal) else {
            return;
        };
        // A node that had no room, or has left the group meanwhile, has not answered it.
        let group_replica = self.group_replicas.get(served.request_batch.group);
        let group_replica = group_replica.filter(|_| !served.outcomes.is_empty());
        let message = match group_replica.filter(|group_replica| group_replica.standing().serves())
        {
            Some(group) => self.done(&group, served.request_batch, served.outcomes),
            None => elsewhere(served.request_batch),
        };
        self.send(served.to, &message);
    }

    fn done(&self, group: &Group, request_batch: RequestBatch, outcomes: Vec<u8>) -> ProxyMessage {
        let standing = group.standing();
        ProxyMessage::Done {
            request_batch,
            leader: if standing.leads() {
                Some(self.me)
            } else {
                standing.leader()
            },
            body: outcomes.into(),
        }
    }

    fn send(&mut self, to: NodeId, message: &ProxyMessage) {
        self.traces.note_answer(to, message);
        // A message that is lost with the link is asked for again.
        let frame = message.frame();
        if frame.payload.len() >= LONG_BYTES {
            self.busy_links.insert(to);
        }
        self.links.send(to, frame);
    }
}

fn elsewhere(request_batch: RequestBatch) -> ProxyMessage {
    ProxyMessage::Elsewhere {
        request_batch,
        leader: None,
    }
}

/// Runs the reads if this node's state is known to be the latest and none of them is a long script;
/// returns false if they were not run.
fn read_now(
    group_replicas: &GroupReplicas,
    group: &Group,
    proposals: &[Box<Proposal>],
    outcomes: &mut Vec<u8>,
) -> bool {
    let Some(state) = group.readable(false) else {
        return false;
    };
    let now_ms = group.time_ms(&state);
    let counters = Counters::default();
    counters.calls.prepare(group_replicas.wants_calls());
    let clock = AccessClock::new(group.tuning().access, now_ms, fastrand::u64(..));
    let limits = group.tuning().reply_limits;
    let view = ReadView {
        state: &state,
        now_ms,
        clock: &clock,
        counters: &counters,
        entry_level: None,
    };
    let is_done = proxy_handler::read(&view, proposals, limits, outcomes);
    drop(state);
    if !is_done {
        // A script takes long, and others wait for this thread.
        outcomes.clear();
        return false;
    }
    if let Some(called) = counters.calls.take() {
        group_replicas.observer.called(group.id(), &called);
    }
    group.totals().add(&counters);
    true
}
