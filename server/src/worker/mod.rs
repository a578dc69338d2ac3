//! A runtime thread: a single-threaded tokio runtime and the state that its connections share.
//!
//! A connection stays on one thread, so nothing it owns is locked or shared.
//!
//! **Batching of writes.** A connection that has writes puts its proposal into `pending` and waits.
//! The thread's committer task runs after all connections that were ready at the same moment, and
//! submits their proposals as one batch. So one log entry, and one sync, serves all of them.
//! System calls on sockets are batched in a similar way (`socket_batch`). With many patient
//! clients, the thread sleeps for a moment to let more of them become ready (`linger`).

pub(crate) mod abandoned_waiters;
mod blocking_lanes;
mod buffer_pool;
pub mod current_span;
pub mod linger;
mod record_expiry;
mod slots;
mod socket_batch;
pub(crate) mod stream;
mod ticket;
pub(crate) mod tls_stream;
mod upkeep;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bailiwick_group::attention::Condition;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Mailbox, Proposal, Recipient};
use bailiwick_runtime::{threads, ticks};
use bailiwick_state_machine::commands::release_lua_states;
use tokio::runtime::LocalOptions;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub use abandoned_waiters::AbandonedWaiters;
use blocking_lanes::BlockingLanes;
pub use buffer_pool::BufferPool;
use slots::Slots;
pub use socket_batch::{Socket, SocketBatch, SocketEvent};
pub use stream::{READ_BYTES, Stream};
pub use ticket::Ticket;
pub use tls_stream::TlsStream;

use crate::clients::{Client, ClientFlag, hangups};
use crate::memory::thread_caches;
use crate::node::events::HealthWatch;
use crate::node::stats::WorkerStats;
use crate::node::{Node, Shutdown};
use crate::pubsub::limit_of;
use bailiwick_settings::clock;

/// Interval at which a thread checks for idle clients.
const HOUSEKEEPING: Duration = Duration::from_secs(1);
/// Interval at which a node with subscribers to shard channels looks whether slots have moved.
const REVIEW_SLOTS_EVERY: Duration = Duration::from_millis(50);
/// Interval at which the counters behind `instantaneous_ops_per_sec` are sampled.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
/// Interval at which changes of health are recorded, and figures are renewed.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// Time for which a shutdown waits until clients have received their replies. Those of writes get
/// `request-timeout`, if that is longer.
const DRAIN: Duration = Duration::from_secs(5);

/// The state that the connections of a thread share.
pub struct Worker {
    pub node: Arc<Node>,
    /// The thread's counters.
    pub stats: Arc<WorkerStats>,
    /// True if the node exports spans.
    pub is_tracing: bool,
    mailbox: Arc<Mailbox>,
    slots: Slots,
    /// Empty proposals for tickets.
    spare_proposals: RefCell<Vec<Box<Proposal>>>,
    pending: RefCell<Vec<Box<Proposal>>>,
    /// Time at which the first timed one of the pending proposals came; 0 if there is none.
    pending_since_ns: Cell<u64>,
    /// Time at which the last answers came.
    answered_ns: Cell<u64>,
    committer: RefCell<Option<Waker>>,
    pub sockets: SocketBatch,
    pub read_buffers: BufferPool,
    pub reply_buffers: BufferPool,
    clients: RefCell<BTreeMap<u64, Arc<Client>>>,
    /// Has one more reference for each task that a shutdown waits for.
    awaited: Rc<()>,
    /// Waiters that connections have left behind.
    pub abandoned_waiters: AbandonedWaiters,
    blocking_lanes: BlockingLanes,
    /// Whether scripts may ask the node for something, by their SHA-1, as far as this thread has
    /// checked. Entries stay valid because a digest always stands for the same script.
    pub asking_scripts: RefCell<BTreeMap<Box<[u8]>, bool>>,
}

/// Runs a thread until the node shuts down, which ends the tasks that `accept` has started first.
/// The first worker also removes expired keys.
pub fn run(
    node: Arc<Node>,
    is_first: bool,
    accept: impl FnOnce(&Rc<Worker>) -> Vec<JoinHandle<()>>,
) {
    run_until(node, async |worker| {
        tokio::task::spawn_local(socket_batch::run(worker.clone()));
        tokio::task::spawn_local(disconnect_idle(worker.clone()));
        tokio::task::spawn_local(release_caches(worker.clone()));
        if is_first {
            tokio::task::spawn_local(upkeep::run(worker.clone()));
            tokio::task::spawn_local(record_expiry::run(worker.clone()));
            tokio::task::spawn_local(tend_replicas_and_saves(worker.clone()));
            tokio::task::spawn_local(review_shard_channels(worker.clone()));
            tokio::task::spawn_local(sample_rates(worker.clone()));
            tokio::task::spawn_local(review_node(worker.clone()));
        }
        let accepting = accept(&worker);
        wait_for_shutdown(&worker).await;
        for task in accepting {
            task.abort();
        }
        drain(&worker).await;
    });
}

/// Expires and evicts keys during a step of the shutdown. The workers have ended by then, but this
/// node may still lead groups for the clients of other nodes.
pub fn keep_up_during(node: &Arc<Node>, step: impl FnOnce()) {
    let (running, ended) = oneshot::channel::<()>();
    let keep_up = || {
        run_until(node.clone(), async |worker| {
            tokio::task::spawn_local(upkeep::run(worker));
            // Nothing is sent: the wait ends when the sender is dropped.
            let _ = ended.await;
        });
    };
    std::thread::scope(|scope| {
        // Without room for a thread, the next leader catches up.
        let _ = threads::spawn_scoped(scope, "worker-upkeep", keep_up);
        step();
        drop(running);
    });
}

/// Makes this thread a worker until `main` ends.
fn run_until(node: Arc<Node>, main: impl AsyncFnOnce(Rc<Worker>)) {
    let worker = Rc::new(Worker::new(node));
    let stats = worker.stats.clone();
    let seen_requests = AtomicU64::new(0);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .on_thread_park(move || {
            let requests = stats.processed.load(Ordering::Relaxed);
            if seen_requests.swap(requests, Ordering::Relaxed) != requests {
                ticks::note_activity();
            }
            linger::before_waiting(&stats);
        })
        .build_local(LocalOptions::default())
        .expect("the system has room for an event queue at the start");
    runtime.block_on(async move {
        tokio::task::spawn_local(run_committer(worker.clone()));
        main(worker).await;
    });
}

impl Worker {
    fn new(node: Arc<Node>) -> Self {
        let stats = Arc::new(WorkerStats::default());
        node.add_worker(stats.clone());
        Self {
            is_tracing: node.core.tracer().is_on(),
            node,
            stats,
            mailbox: Arc::default(),
            slots: Slots::default(),
            spare_proposals: RefCell::default(),
            pending: RefCell::default(),
            pending_since_ns: Cell::new(0),
            answered_ns: Cell::new(0),
            committer: RefCell::default(),
            sockets: SocketBatch::default(),
            read_buffers: BufferPool::of_at_least(READ_BYTES),
            reply_buffers: BufferPool::default(),
            clients: RefCell::default(),
            awaited: Rc::default(),
            abandoned_waiters: AbandonedWaiters::default(),
            blocking_lanes: BlockingLanes::default(),
            asking_scripts: RefCell::default(),
        }
    }

    /// Returns an empty proposal, with a ticket that must be given back by [`Worker::retire`].
    pub fn new_proposal(&self) -> Box<Proposal> {
        Proposal::new(self.mailbox.clone(), self.slots.take())
    }

    /// Gives a proposal's ticket back, even while the proposal is under way.
    pub fn retire(&self, ticket: usize, under_way: bool) {
        self.slots.give_back(ticket, under_way);
    }

    /// The time from which the wait counts for a proposal that is submitted next. All of a batch
    /// share one reading of the clock.
    pub fn batch_began_ns(&self) -> u64 {
        if self.pending_since_ns.get() == 0 {
            self.pending_since_ns.set(boot_ns());
        }
        self.pending_since_ns.get()
    }

    /// The time at which this thread last got answers.
    pub fn answered_ns(&self) -> u64 {
        self.answered_ns.get()
    }

    /// Submits a proposal and waits until it is answered.
    pub async fn submit(&self, mut proposal: Box<Proposal>) -> Box<Proposal> {
        // Its items are new; the answers to the previous ones have been taken.
        proposal.outcome.answered = 0;
        let ticket = proposal.ticket;
        let span = match self.is_tracing {
            true => self.trace_proposal(&mut proposal),
            false => None,
        };
        self.pending.borrow_mut().push(proposal);
        self.wake_committer();
        let mut proposal = poll_fn(|context| self.slots.poll(ticket, context)).await;
        if let Some(span) = span {
            proposal.request.trace = None;
            self.node.core.tracer().finish(*span, boot_ns());
        }
        if !proposal.outcome.unserved.is_empty() {
            self.node.core.correct_directory(&proposal);
        }
        if std::mem::take(&mut proposal.outcome.is_uncertain) {
            self.node
                .notifications
                .tracking
                .doubt(proposal.request.author);
        }
        proposal
    }

    /// Has the pending proposals submitted after the tasks that are ready.
    #[inline]
    fn wake_committer(&self) {
        if let Some(waker) = self.committer.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Adds a connection of this thread.
    pub fn add_client(&self, client: Arc<Client>) {
        self.clients.borrow_mut().insert(client.id, client);
    }

    /// Removes a connection that has ended.
    pub fn remove_client(&self, id: u64) {
        self.clients.borrow_mut().remove(&id);
    }

    /// Returns a client of this thread.
    pub(crate) fn client(&self, id: u64) -> Option<Arc<Client>> {
        self.clients.borrow().get(&id).cloned()
    }

    /// Returns a client of this thread, if it runs a blocking command that takes elements.
    pub(crate) fn recipient(&self, id: u64) -> Option<Arc<dyn Recipient>> {
        Some(self.client(id).filter(|it| it.is_taking())?)
    }

    /// Makes a shutdown wait, as for a busy client, until the result is dropped.
    #[must_use]
    pub fn delay_shutdown(&self) -> Rc<()> {
        self.awaited.clone()
    }

    /// Ends the connections that wait for a request and for which `ends` holds. This runs on their
    /// own thread, so none of them is in the middle of anything.
    fn end_waiting(&self, ends: impl Fn(&Client) -> bool) {
        let waiting: Vec<_> = self
            .clients
            .borrow()
            .values()
            .filter(|client| !client.busy.load(Ordering::Relaxed) && ends(client))
            .cloned()
            .collect();
        waiting.iter().for_each(|client| client.kill());
    }

    fn poll_committer(
        &self,
        context: &mut Context<'_>,
        batch: &mut Vec<Box<Proposal>>,
        answered: &mut Vec<Box<Proposal>>,
    ) -> Poll<()> {
        loop {
            mem::swap(&mut *self.pending.borrow_mut(), batch);
            let submitted = !batch.is_empty();
            if submitted {
                self.pending_since_ns.set(0);
                self.node.core.submit(batch);
            }
            let arrived = self.mailbox.poll_take(context, answered).is_ready();
            if arrived {
                self.answered_ns.set(boot_ns());
            }
            for proposal in answered.drain(..) {
                self.slots.answer(proposal);
            }
            if !submitted && !arrived {
                *self.committer.borrow_mut() = Some(context.waker().clone());
                return Poll::Pending;
            }
        }
    }
}

async fn run_committer(worker: Rc<Worker>) {
    let (mut batch, mut answered) = (Vec::new(), Vec::new());
    poll_fn(|context| worker.poll_committer(context, &mut batch, &mut answered)).await;
}

async fn sample_rates(worker: Rc<Worker>) {
    loop {
        ticks::next(SAMPLE_EVERY).await;
        worker.node.sample_rates();
    }
}

async fn review_node(worker: Rc<Worker>) {
    let mut health = HealthWatch::default();
    loop {
        ticks::next(REVIEW_EVERY).await;
        worker.node.review(&mut health);
    }
}

async fn tend_replicas_and_saves(worker: Rc<Worker>) {
    let (node, started_ms) = (&worker.node, clock::monotonic_ms());
    loop {
        tokio::time::sleep(ticks::until_next(HOUSEKEEPING)).await;
        let settings = node.settings.load_full();
        node.count_new_masters();
        node.replicas.tick(&node.core, &settings);
        node.saves.start_if_due(&node.core, settings, started_ms);
    }
}

/// Has cluster clients leave the shard channels that have another master. They miss messages until
/// they have subscribed there, so this does not wait for one.
async fn review_shard_channels(worker: Rc<Worker>) {
    let (node, table) = (&worker.node, worker.node.pubsub.subscription_table());
    let (mut known, mut reviewed_at) = (None, tokio::time::Instant::now());
    loop {
        let pause = known.as_ref().map_or(HOUSEKEEPING, |_| REVIEW_SLOTS_EVERY);
        tokio::time::sleep(ticks::until_next(pause)).await;
        let foreign = table.has_shard_channels().then(|| node.foreign_slots());
        let foreign = foreign.flatten();
        // There may be many channels. Without a change, only a new subscription can be misplaced.
        if foreign.is_some() && (foreign != known || reviewed_at.elapsed() >= HOUSEKEEPING) {
            table.alert_to_moved(|channel| node.is_foreign_channel(channel));
            reviewed_at = tokio::time::Instant::now();
        }
        known = foreign;
    }
}

async fn release_caches(worker: Rc<Worker>) {
    thread_caches::release_on_request(|| {
        worker.read_buffers.clear();
        worker.reply_buffers.clear();
        worker.spare_proposals.borrow_mut().clear();
        release_lua_states();
    })
    .await;
}

async fn disconnect_idle(worker: Rc<Worker>) {
    loop {
        tokio::time::sleep(ticks::until_next(HOUSEKEEPING)).await;
        let timeout_s = worker.node.settings.load().timeout_s;
        if timeout_s > 0 {
            let since_ms = clock::monotonic_ms() - i64::from(timeout_s) * 1000;
            worker.end_waiting(|client| {
                let active_ms = client.active_ms.load(Ordering::Relaxed);
                let listens = client.has(ClientFlag::Monitor) || client.has(ClientFlag::Pubsub);
                active_ms < since_ms && !listens
            });
        }
        disconnect_slow(&worker);
        hangups::disconnect_broken(worker.clients.borrow().values());
    }
}

/// Disconnects clients that have exceeded their soft limit for too long. Another push would notice
/// that, but there may be none.
fn disconnect_slow(worker: &Worker) {
    let limits = worker.node.settings.load().client_output_buffer_limit;
    let clients: Vec<_> = worker.clients.borrow().values().cloned().collect();
    for client in clients {
        if client.push_queue.is_over(limit_of(&client, &limits)) {
            tracing::warn!(client = %client.address, "a client is disconnected: it reads its messages too slowly");
            client.kill();
        }
    }
}

async fn wait_for_shutdown(worker: &Worker) {
    let mut orders = worker.node.shutdown_orders();
    // An error means that the node is gone, which is as good as an order to shut down.
    let _ = orders.wait_for(|order| *order != Shutdown::No).await;
}

/// Lets connections finish their current batch, after which they notice [`Condition::Closing`].
/// Connections that wait for a request are ended here.
async fn drain(worker: &Worker) {
    debug_assert!(worker.node.attention.has(Condition::Closing));
    // Blocked clients end their waits themselves.
    for client in worker.clients.borrow().values() {
        client.push_queue.wake_task();
    }
    let (began, memory) = (tokio::time::Instant::now(), &worker.node.clients.memory);
    let is_busy = || !worker.clients.borrow().is_empty() || Rc::strong_count(&worker.awaited) > 1;
    let patience = Duration::from_millis(worker.node.settings.load().request_timeout_ms);
    while is_busy() && began.elapsed() < DRAIN || memory.owes() && began.elapsed() < patience {
        worker.end_waiting(|_| true);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    if is_busy() && memory.owes() {
        tracing::warn!("the shutdown drops replies of writes that their clients have not read");
    }
}
