//! [`OpenReplica`]: one open prefix on this node.
//!
//! Connections run their commands under its lock, on their own threads, so a read of a local copy
//! waits for no other thread and for no disk. One thread handles messages and time, and another
//! writes the journal.
//!
//! ```text
//! message = content | tag u64           the tag is a hash of prefix and instance
//! content = a frame of the engine       Service::Open
//!         | question | [report]         Service::OpenReport; without a report it asks for one
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bailiwick_authority::authority::OpenRecord;
use bailiwick_group::group::Host;
use bailiwick_group::group::clock::{boot_ns, clock_ms};
use bailiwick_group::proposal::{Proposal, deliver};
use bailiwick_group::service::Service;
use bailiwick_group::trace::Tracer;
use bailiwick_keyspace::codec::{Reader, put_varint};
use bailiwick_open::{Engine, Failure, Now};
use bailiwick_replication::link::Frame;
use bailiwick_replication::{Feature, Level, NodeId};
use bailiwick_runtime::{Wait, wait};
use bailiwick_state_machine::commands::CommandError;
use parking_lot::{Condvar, Mutex, MutexGuard};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batch;
use super::replica_state::OpenState;
use super::report::OpenReport;

const TICK: Duration = Duration::from_millis(20);
/// More keys than this would push each other out of the cache.
const PREFETCHED_MAX: usize = 1024;
/// Minimum time between two rounds of messages that no client waits for, in nanoseconds.
const GATHER_NS: u64 = 20_000_000;
/// Size of waiting messages from which on further ones are dropped; engines repair what is lost.
const INBOX_MAX_BYTES: usize = 256 << 20;
/// Maximum wait for the reports of linked nodes, and the interval between checks.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const REPORT_POLL: Duration = Duration::from_millis(2);

const ENDED: CommandError = CommandError::text("TRYAGAIN The open prefix was changed meanwhile");

/// News from the links.
pub(crate) enum OpenEvent {
    Link(NodeId, Option<Level>),
    /// A message without its tag.
    Message(NodeId, Frame),
}

/// This node's part in an open prefix.
pub struct OpenReplica {
    pub(crate) tag: u64,
    pub host: Arc<Host>,
    pub state: Mutex<OpenState>,
    /// Signals that there are changes to write, or that the replica is closed.
    pub changed: Condvar,
    /// Events, and the size of their messages.
    inbox: Mutex<(Vec<OpenEvent>, usize)>,
    filled: Condvar,
}

/// The replies to requests that the node itself has made.
#[must_use]
pub struct PendingReplies {
    replies: mpsc::Receiver<Result<Vec<u8>, Failure>>,
    count: usize,
}

impl PendingReplies {
    /// Blocks until all replies have arrived, or an error.
    pub fn wait(self) -> Result<Vec<Vec<u8>>, CommandError> {
        let next = |_| Ok(self.replies.recv().map_err(|_| ENDED)??);
        (0..self.count).map(next).collect()
    }
}

impl OpenReplica {
    /// Creates a replica, without starting its threads.
    pub fn new(
        host: Arc<Host>,
        engine: Engine,
        record: Arc<OpenRecord>,
        tracer: Arc<Tracer>,
    ) -> Self {
        Self {
            tag: xxh3_64_with_seed(&record.prefix, record.instance),
            host,
            state: Mutex::new(OpenState::new(engine, record, tracer)),
            changed: Condvar::new(),
            inbox: Mutex::default(),
            filled: Condvar::new(),
        }
    }

    /// Runs proposals of connections. Answered ones are put into their mailboxes.
    pub(crate) fn submit(&self, proposals: Vec<Box<Proposal>>) {
        let mut state = self.state.lock();
        state.engine.set_time(now());
        let keys = proposals.iter().flat_map(|it| batch::likely_keys(it));
        state.engine.prefetch(&mut keys.take(PREFETCHED_MAX));
        proposals
            .into_iter()
            .for_each(|proposal| state.submit(proposal));
        self.finish_turn(state);
    }

    /// Makes requests as `OpenState::call` does.
    pub fn call(&self, count: usize, ask: &dyn Fn(&mut Engine, usize, u64)) -> PendingReplies {
        let mut state = self.state.lock();
        state.engine.set_time(now());
        let replies = state.call(count, ask);
        state.sent_ns = 0;
        self.finish_turn(state);
        PendingReplies { replies, count }
    }

    /// Returns new reports of those nodes with copies that answer. Blocks.
    pub fn reports(&self) -> BTreeMap<NodeId, OpenReport> {
        let question = boot_ns();
        let wait = Wait::at_most(REPORT_TIMEOUT).every(REPORT_POLL);
        let mut content = Vec::new();
        put_varint(&mut content, question);
        let mut reports = BTreeMap::new();
        let mut asked = Vec::new();
        let members = self.state.lock().engine.config().members.clone();
        for id in members.iter().map(|member| NodeId(member.id)) {
            if id == self.host.me().node {
                reports.insert(id, OpenReport::of(&self.state.lock().engine, id));
            } else if self.send(Service::OpenReport, id, content.clone()) {
                asked.push(id);
            }
        }
        while !asked.is_empty() && wait.again() {
            let state = self.state.lock();
            let new = state
                .reports
                .iter()
                .filter(|(_, (answered, _))| *answered >= question);
            reports.extend(new.map(|(id, (_, report))| (*id, report.clone())));
            asked.retain(|id| !reports.contains_key(id));
        }
        reports
    }

    /// Waits until the values of keys that begin with `head` and have expired are removed, which
    /// takes all nodes of the prefix. False if that is not done by `until`.
    pub(crate) fn await_expired(&self, head: &[u8], until: Instant) -> bool {
        let wait = Wait::until(until).every(REPORT_POLL);
        let (at_ms, mut range) = (self.state.lock().engine.unix_ms(), 0);
        loop {
            let is_kept = self.state.lock().engine.keeps_expired(range, head, at_ms);
            match is_kept {
                None => return true,
                Some(false) => range += 1,
                Some(true) if !wait.again() => return false,
                Some(true) => {}
            }
        }
    }

    /// Has a snapshot written, and waits for it; false if it has failed.
    pub(crate) fn purge(&self) -> bool {
        let mut state = self.state.lock();
        let mut members = state.engine.config().members.iter();
        if !members.any(|member| member.id == self.host.me().node.0) {
            return true;
        }
        state.snapshots_wanted += 1;
        let wanted = state.snapshots_wanted;
        self.changed.notify_one();
        // A snapshot that fails takes the requests back.
        while (state.snapshots_done + 1..=state.snapshots_wanted).contains(&wanted)
            && !state.is_closed
            && self.host.has_room()
            && MutexGuard::unlocked(&mut state, || wait::pause(REPORT_POLL))
        {}
        state.snapshots_done >= wanted
    }

    /// Queues an event, without waiting for the engine.
    pub(crate) fn push(&self, event: OpenEvent) {
        let (events, bytes) = &mut *self.inbox.lock();
        if let OpenEvent::Message(_, frame) = &event {
            if *bytes > INBOX_MAX_BYTES {
                return;
            }
            *bytes += frame.payload.len();
        }
        events.push(event);
        self.filled.notify_one();
    }

    /// Handles events and time until the replica is closed.
    pub fn run(&self) {
        let mut next_tick = Instant::now();
        loop {
            let mut inbox = self.inbox.lock();
            if inbox.0.is_empty() {
                self.filled.wait_until(&mut inbox, next_tick);
            }
            let (events, _) = std::mem::take(&mut *inbox);
            drop(inbox);
            let mut state = self.state.lock();
            // Requests that other nodes have forwarded are still answered: they are never sent twice.
            if state.is_closed && events.is_empty() && self.inbox.lock().0.is_empty() {
                return;
            }
            for event in events {
                self.handle(&mut state, event);
                // Clients do not wait for a whole burst of repairs.
                MutexGuard::bump(&mut state);
            }
            if Instant::now() >= next_tick {
                let allowance_ms = self.allowance_ms(&state.engine);
                state.engine.set_allowance(allowance_ms);
                state.engine.tick(now());
                state.sent_ns = 0;
                next_tick = Instant::now() + TICK;
            }
            self.finish_turn(state);
        }
    }

    /// Passes on everything that the engine has produced.
    pub fn finish_turn(&self, mut state: MutexGuard<'_, OpenState>) {
        let mut answered = state.collect();
        let now_ns = boot_ns();
        if state.is_closed
            || now_ns >= state.sent_ns + GATHER_NS
            || !self.is_self_sufficient(&state.engine)
        {
            let OpenState {
                engine, sent_ns, ..
            } = &mut *state;
            engine.drain_frames(&mut |to, content| {
                *sent_ns = now_ns;
                self.send(Service::Open, NodeId(to), content);
            });
        }
        let has_unwritten = state.has_unwritten();
        drop(state);
        if has_unwritten {
            self.changed.notify_one();
        }
        deliver(&mut answered);
    }

    /// The longest allowance of a link to a node with copies.
    fn allowance_ms(&self, engine: &Engine) -> u64 {
        let members = engine.config().members.iter();
        let allowances = members.map(|it| self.host.links().allowance(NodeId(it.id)));
        allowances.max().unwrap_or_default().as_millis() as u64
    }

    /// Whether every node of the cluster answers its clients alone, so that messages can wait.
    fn is_self_sufficient(&self, engine: &Engine) -> bool {
        let config = engine.config();
        config.read == 1 && config.write == 1 && config.copies >= self.host.cluster().nodes.len()
    }

    fn handle(&self, state: &mut OpenState, event: OpenEvent) {
        state.engine.set_time(now());
        match event {
            OpenEvent::Link(node, link) => state.engine.set_link(node.0, link),
            OpenEvent::Message(from, frame) if frame.configuration == Service::Open.id() => {
                state.engine.receive(from.0, &frame.payload)
            }
            OpenEvent::Message(from, frame) => {
                let mut reader = Reader::new(&frame.payload);
                let Ok(question) = reader.varint() else {
                    return;
                };
                if reader.is_done() {
                    let mut content = frame.payload.to_vec();
                    OpenReport::of(&state.engine, self.host.me().node).put(&mut content);
                    self.send(Service::OpenReport, from, content);
                } else if let Some(report) = OpenReport::take(&mut reader) {
                    state.reports.insert(from, (question, report));
                }
            }
        }
    }

    fn send(&self, service: Service, to: NodeId, mut content: Vec<u8>) -> bool {
        content.extend(self.tag.to_le_bytes());
        let frame = service.frame(content.into());
        let understands = self.host.knows(to, Feature::OPEN_PREFIXES);
        understands && self.host.links().send(to, frame)
    }
}

/// Reads the node's clocks.
pub fn now() -> Now {
    Now {
        unix_ms: clock_ms().max(0).unsigned_abs(),
        steady_ms: boot_ns() / 1_000_000,
    }
}
