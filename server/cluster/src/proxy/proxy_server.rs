//! The serving side of proxying: a few threads that execute requests of other nodes' clients.
//!
//! Reads run on these threads if the leader's lease holds; otherwise they go the way of local
//! clients' reads. Writes go to the replica's thread, which answers by itself. Requests for a group
//! in which this node has no group replica are answered with `Elsewhere`.
//!
//! So that long answers do not pile up, reads are put off while the link to their node has such
//! answers to send. *Invariant: one thread at a time makes a reply that is longer than an answer
//! should be.* Reads that need one meanwhile are put off, too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use bailiwick_group::group::proxy_message::{ProxyMessage, RequestBatch};
use bailiwick_group::group::{Group, Host};
use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_group::proposal::{Item, Mailbox, Proposal};
use bailiwick_keyspace::AccessClock;
use bailiwick_replication::link::Links;
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::{
    ReadView, ReplyLimits, RequestPlace, TimedCommand, as_sent, decode_proposal_head, may_be_slow,
};
use bytes::Bytes;
use parking_lot::Mutex;

use super::cold_reads::{BatchValues, ColdReads};
use super::proxy_handler::{self, ProxyHandler};
use super::read_traces::ReadTraces;
use super::work_queue::{ProxyWork, WorkQueue};

/// Size from which an answer may keep its link busy.
const LONG_BYTES: usize = 256 << 10;
/// Time after which reads that were put off are looked at again.
const PUT_OFF: Duration = Duration::from_millis(2);
/// Maximum number of request batches that are put off; their nodes repeat further ones.
const MAX_PUT_OFF: usize = 256;

/// Returns the number of threads: one for each core, within bounds. Each may hold an answer, and
/// with two, a slow read does not hold up all others.
pub(super) fn thread_count() -> usize {
    std::thread::available_parallelism().map_or(2, |cores| cores.get().clamp(2, 4))
}

/// What the threads share.
pub(super) struct ProxyServer {
    host: Arc<Host>,
    group_replicas: Arc<GroupReplicas>,
    links: Links,
    traces: Arc<ReadTraces>,
    queue: Arc<WorkQueue>,
    mailbox: Arc<Mailbox>,
    proxy_handler: Mutex<ProxyHandler>,
    /// Nodes that were sent a long answer, which may still wait for the link.
    busy_links: Mutex<BTreeSet<NodeId>>,
    put_off: Mutex<BTreeMap<(NodeId, RequestBatch), Bytes>>,
    cold_reads: ColdReads,
    /// Held from the making of a long reply until its link has it.
    long_reply: Mutex<()>,
}

impl ProxyServer {
    pub(super) fn new(
        host: Arc<Host>,
        group_replicas: Arc<GroupReplicas>,
        traces: Arc<ReadTraces>,
        queue: Arc<WorkQueue>,
    ) -> Self {
        Self {
            links: host.links().clone(),
            host,
            group_replicas,
            traces,
            queue,
            mailbox: Arc::default(),
            proxy_handler: Mutex::default(),
            busy_links: Mutex::default(),
            put_off: Mutex::default(),
            cold_reads: ColdReads::default(),
            long_reply: Mutex::default(),
        }
    }

    /// Runs one of the threads.
    pub(super) fn run(&self) {
        // From now on the mailbox wakes a thread.
        self.collect_answers();
        while let Some(work) = self.queue.take() {
            match work {
                ProxyWork::Writes(writes) => {
                    for (from, group, body) in writes {
                        self.write(from, group, &body);
                    }
                    self.queue.end_writes();
                }
                ProxyWork::Answers => self.collect_answers(),
                ProxyWork::Reads(from, request_batch, body) => {
                    self.serve(from, request_batch, body)
                }
                ProxyWork::PutOff => {
                    let put_off = std::mem::take(&mut *self.put_off.lock());
                    for ((from, request_batch), body) in put_off {
                        self.serve(from, request_batch, body);
                    }
                }
            }
        }
    }

    fn write(&self, from: NodeId, group: GroupId, body: &Bytes) {
        let group_replica = self.group_replicas.get(group);
        let is_taken = group_replica.is_some_and(|group| group.execute_for(from, body.clone()));
        if !is_taken && let Ok(head) = decode_proposal_head(body) {
            let request_batch = RequestBatch {
                group,
                reads: false,
                id: head.sequence,
            };
            self.send(from, &elsewhere(request_batch));
        }
    }

    fn serve(&self, from: NodeId, request_batch: RequestBatch, body: Bytes) {
        let name = (from, request_batch);
        let fetched = self.cold_reads.take(name);
        let group_replica = self.group_replicas.get(request_batch.group);
        let Some(group) = group_replica.filter(|it| it.standing().serves()) else {
            return self.send(from, &elsewhere(request_batch));
        };
        if self.proxy_handler.lock().serves(from, request_batch) {
            // The request was repeated because it takes long.
            return;
        }
        let limits = group.tuning().reply_limits;
        if self.is_busy(from, limits) {
            return self.put_off(from, request_batch, body);
        }
        let mut proposals = match proxy_handler::unpack(&body) {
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
        let mut fetched = fetched.or_else(|| BatchValues::find(&group, &proposals));
        if let Some(needed) = fetched.take_if(|it| it.has_unread()) {
            return self
                .cold_reads
                .start((name, &body), needed, (group.node_tier(), &self.queue));
        }
        if let Some(refusal) = fetched.as_ref().and_then(|it| it.cut(&mut proposals)) {
            return self.send(from, &self.done(&group, name, refusal));
        }
        let (mut outcomes, mut turn, mut is_held_up) = (Vec::new(), None, false);
        let may_be_long = || {
            turn = self.long_reply.try_lock();
            is_held_up = turn.is_none() || self.is_busy(from, limits);
            !is_held_up
        };
        if read_now(
            &self.group_replicas,
            &group,
            (&proposals, proxy_handler::first_place(from, request_batch)),
            may_be_long,
            &mut outcomes,
        ) {
            return match is_held_up {
                true => self.put_off(from, request_batch, body),
                false => self.send(from, &self.done(&group, (from, request_batch), outcomes)),
            };
        }
        drop(turn);
        let times_all = self.group_replicas.observer.profiler().times_all();
        for asked in proposals.iter_mut().map(|proposal| &mut proposal.request) {
            asked.times_each = times_all
                || asked.items.iter().any(|item| match item {
                    Item::Command {
                        request, command, ..
                    } => may_be_slow(command, asked.args(*request)),
                    _ => false,
                });
        }
        let mut proxy_handler = self.proxy_handler.lock();
        // Another thread may have taken a repetition meanwhile.
        if !proxy_handler.serves(from, request_batch) {
            proxy_handler.defer((from, request_batch), &mut proposals, &self.mailbox, limits);
            drop(proxy_handler);
            group.submit(&mut proposals);
        }
    }

    /// Whether the link to a node has enough to send.
    fn is_busy(&self, node: NodeId, limits: ReplyLimits) -> bool {
        let mut busy_links = self.busy_links.lock();
        if !busy_links.contains(&node) {
            return false;
        }
        let queued = self.links.backlog_bytes(node);
        let is_busy = queued > proxy_handler::answer_bytes(limits);
        if !is_busy {
            busy_links.remove(&node);
        }
        is_busy
    }

    fn put_off(&self, from: NodeId, request_batch: RequestBatch, body: Bytes) {
        let mut put_off = self.put_off.lock();
        if put_off.len() < MAX_PUT_OFF {
            put_off.insert((from, request_batch), body);
        }
        self.queue.look_at(Instant::now() + PUT_OFF);
    }

    fn collect_answers(&self) {
        let waker = Waker::from(self.queue.clone());
        let (mut context, mut answered) = (Context::from_waker(&waker), Vec::new());
        while (self.mailbox.poll_take(&mut context, &mut answered)).is_ready() {
            for mut proposal in answered.drain(..) {
                self.note_answered(&mut proposal);
            }
        }
    }

    /// Reports the times of reads that the group has answered.
    fn report_times(&self, proposal: &Proposal) {
        let Some(first) = self.proxy_handler.lock().place_of(proposal) else {
            return;
        };
        let (profiler, ends) = (
            self.group_replicas.observer.profiler(),
            &proposal.outcome.ends,
        );
        for timing in &proposal.outcome.timings {
            // A read that was handed back has no end.
            if let Some(at) = timing.request.filter(|at| *at < ends.len())
                && let Some((command, args)) = as_sent(timing.command, proposal.request.args(at))
            {
                let timed = TimedCommand {
                    command,
                    args,
                    place: RequestPlace {
                        request: first.request + at,
                        ..first
                    },
                    nanos: timing.nanos,
                    reply_bytes: ends[at] - at.checked_sub(1).map_or(0, |before| ends[before]),
                };
                profiler.report(proposal.request.group(), true, timed);
            }
        }
    }

    fn note_answered(&self, proposal: &mut Proposal) {
        if proposal.request.times_each {
            self.report_times(proposal);
        }
        let Some(served) = self.proxy_handler.lock().note_answered(proposal) else {
            return;
        };
        // A node that had no room, or has left the group meanwhile, has not answered it.
        let group_replica = self.group_replicas.get(served.request_batch.group);
        let group_replica = group_replica.filter(|_| !served.outcomes.is_empty());
        let message = match group_replica.filter(|group_replica| group_replica.standing().serves())
        {
            Some(group) => self.done(&group, (served.to, served.request_batch), served.outcomes),
            None => elsewhere(served.request_batch),
        };
        self.send(served.to, &message);
    }

    fn done(
        &self,
        group: &Group,
        (to, request_batch): (NodeId, RequestBatch),
        outcomes: Vec<u8>,
    ) -> ProxyMessage {
        let is_new = self.host.knows(to, Feature::READ_REPLICAS);
        let standing = group.standing();
        ProxyMessage::Done {
            request_batch,
            leader: if standing.leads() {
                Some(self.host.me().node)
            } else {
                standing.leader()
            },
            applied: is_new.then(|| group.last_applied()),
            body: outcomes.into(),
        }
    }

    fn send(&self, to: NodeId, message: &ProxyMessage) {
        self.traces.note_answer(to, message);
        // A message that is lost with the link is asked for again.
        let frame = message.frame();
        let is_long = frame.payload.len() >= LONG_BYTES;
        self.links.send(to, frame);
        // Not earlier, or another thread could find the link idle and take the mark away.
        if is_long {
            self.busy_links.lock().insert(to);
        }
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
    (proposals, first): (&[Box<Proposal>], RequestPlace),
    may_be_long: impl FnMut() -> bool,
    outcomes: &mut Vec<u8>,
) -> bool {
    let Some(state) = group.readable(false) else {
        return false;
    };
    let now_ms = group.time_ms(&state);
    if proposals
        .iter()
        .any(|it| it.request.meets(state.fresh_expiry(now_ms)))
    {
        return false;
    }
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
    let profiler = group_replicas.observer.profiler();
    let report = |timed: TimedCommand<'_>| profiler.report(group.id(), true, timed);
    let timing = Some((profiler.stopwatch(&report), first));
    let is_done = proxy_handler::read(&view, proposals, limits, may_be_long, timing, outcomes);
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
