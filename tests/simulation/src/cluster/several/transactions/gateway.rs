//! [`Gateway`]: all that a task knows of its node, and its way to the groups.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bailiwick_authority::transactions::{Key, Priority, TransactionId};
use bailiwick_cluster::routing::{Routes, internal_request};
use bailiwick_directory::directory::Directory;
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_group::group::Shared;
use bailiwick_group::proposal::{Proposal, ProposalOutcome, ProposalRequest};
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::{
    CommandError, GroupView, LocalGroups, Progress, Rehearsal,
};
use bailiwick_transaction::{
    Census, Distance, Effort, GroupAccess, Lanes, NodeAccess, Optimization, Optimizations,
    RoundWork, ScriptHints, Turn, named_keys,
};

use super::census::census;
use super::rounds::SimulatedRound;
use crate::cluster::Summary;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;

/// What a task does. An error is a violation.
pub(super) type Work = Pin<Box<dyn Future<Output = Result<(), String>>>>;

/// The place for a proposal that has been answered.
pub(super) type Slot = Rc<RefCell<Option<Box<Proposal>>>>;

/// The replicas of a node, at one reading of its clock.
pub(super) struct NodeReplicas {
    pub(super) directory: Arc<Directory>,
    pub(super) replicas: BTreeMap<GroupId, Arc<Shared>>,
    pub(super) clock: u64,
}

impl LocalGroups for NodeReplicas {
    fn home(&self, key: &[u8]) -> Option<GroupId> {
        Routes::new(self.directory.view()).target_of(key).group()
    }

    fn visit(&self, group: GroupId, look: &mut dyn FnMut(GroupView<'_>)) -> bool {
        let Some(shared) = self.replicas.get(&group) else {
            return false;
        };
        let state = shared.state();
        // However far it lags, it must not lead to a wrong result.
        let has_begun = state.keyspace.databases() > 0;
        if has_begun {
            look(state.view(shared.time_ms(&state, self.clock)));
        }
        has_begun
    }
}

/// What the tasks of one start of a node share. The simulation sets the times before it polls one of
/// them, and takes what has gathered afterwards.
pub(super) struct Surroundings {
    pub(super) node: u64,
    pub(super) incarnation: u64,
    pub(super) directory: Arc<Directory>,
    /// That of the node's clients.
    pub(super) protocol: Protocol,
    pub(super) is_lone: bool,
    pub(super) optimizations: Optimizations,
    /// Counts attempts, together with all other nodes.
    pub(super) attempts: Rc<Cell<u64>>,
    pub(super) level: Cell<Level>,
    /// By the number of the group.
    pub(super) distances: RefCell<Vec<Distance>>,
    pub(super) hints: ScriptHints,
    pub(super) lanes: Lanes,
    /// The key that another node has last been found to need.
    pub(super) busy_key: RefCell<Option<Key>>,
    /// Set only while a task is polled, so that it keeps no replica alive.
    pub(super) local: RefCell<Option<NodeReplicas>>,
    pub(super) now: Cell<u64>,
    pub(super) wall_us: Cell<u64>,
    pub(super) gathered: RefCell<Gathered>,
}

/// What a task has begun or seen while it was polled.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) sent: Vec<(Box<Proposal>, Slot)>,
    /// The ends of its pauses. One that has lost a race against answers only causes a needless poll.
    pub(super) wakes_at: Vec<u64>,
    pub(super) spawned: Vec<Work>,
    pub(super) rounds: Vec<SimulatedRound>,
    pub(super) counts: Summary,
    pub(super) efforts: Vec<Effort>,
}

/// A node, on behalf of one request or transaction.
pub(super) struct Gateway {
    pub(super) node: Rc<Surroundings>,
    deadline: Cell<u64>,
    turn: Turn,
}

fn internal_proposal(group: GroupId, words: &[&[u8]]) -> Box<Proposal> {
    let proposal = internal_request::proposal(group, words, Arc::default(), 0);
    proposal.expect("nodes ask for what exists")
}

impl Gateway {
    pub(super) fn new(node: Rc<Surroundings>) -> Self {
        Self {
            deadline: Cell::new(node.now.get() + REQUEST_TIMEOUT_NS),
            node,
            turn: Turn::default(),
        }
    }

    /// Submits a proposal, whether or not its answer is awaited.
    pub(super) fn ask(
        &self,
        proposal: Box<Proposal>,
    ) -> impl Future<Output = Box<Proposal>> + use<> {
        let slot = Slot::default();
        self.node
            .gathered
            .borrow_mut()
            .sent
            .push((proposal, slot.clone()));
        poll_fn(move |_| slot.take().map_or(Poll::Pending, Poll::Ready))
    }

    /// Submits an internal command.
    pub(super) fn order(
        &self,
        group: GroupId,
        words: &[&[u8]],
    ) -> impl Future<Output = Box<Proposal>> + use<> {
        self.ask(internal_proposal(group, words))
    }

    /// A snapshot of the node's directory.
    pub(super) fn known_routes(&self) -> Routes {
        Routes::new(self.node.directory.view())
    }

    /// Begins the time that a request may take.
    pub(super) fn start_clock(&self) {
        self.deadline.set(self.node.now.get() + REQUEST_TIMEOUT_NS);
    }

    /// The priority of a request that arrives now.
    pub(super) fn priority(&self) -> Priority {
        Priority {
            since_us: self.node.wall_us.get(),
            first: self.next_id(),
        }
    }
}

impl GroupAccess for Gateway {
    type Sent = Pin<Box<dyn Future<Output = ProposalOutcome>>>;

    fn send(&self, group: GroupId, words: &RequestBuf) -> Self::Sent {
        let mut proposal = internal_proposal(group, &Vec::from_iter(words.get(0).iter()));
        proposal.request.protocol = self.node.protocol;
        let asked = self.ask(proposal);
        Box::pin(async move { asked.await.outcome })
    }

    fn level(&self) -> Level {
        self.node.level.get()
    }

    fn routes(&self) -> Option<Routes> {
        Some(self.known_routes())
    }

    fn hints(&self) -> &ScriptHints {
        &self.node.hints
    }

    fn uses(&self, optimization: Optimization) -> bool {
        self.node.optimizations.has(optimization)
    }

    fn note_busy(&self, key: &[u8]) {
        self.node.busy_key.replace(Some(key.into()));
    }

    async fn take_census(
        &self,
        _: &ProposalRequest,
        _: &Cell<bool>,
    ) -> Result<Census, CommandError> {
        census(self).await
    }

    async fn rehearse(&self, mut rehearsal: Rehearsal) -> (Rehearsal, Progress) {
        let local = self.node.local.borrow();
        let progress = rehearsal.run(local.as_ref().expect("the task is being polled"), false);
        (rehearsal, progress)
    }

    fn visit_replica(&self, group: GroupId, visit: &mut dyn FnMut(GroupView<'_>)) {
        let local = self.node.local.borrow();
        local
            .as_ref()
            .expect("the task is being polled")
            .visit(group, visit);
    }

    fn distance(&self, group: GroupId) -> Distance {
        self.node.distances.borrow()[group.0 as usize]
    }

    fn next_id(&self) -> TransactionId {
        self.node.attempts.set(self.node.attempts.get() + 1);
        TransactionId {
            node: self.node.node,
            incarnation: self.node.incarnation,
            number: self.node.attempts.get(),
        }
    }

    async fn line_up(&self, keys: &[&[u8]]) -> Priority {
        let priority = self.priority();
        self.turn.line_up(self, keys).await;
        self.start_clock();
        priority
    }

    fn end_turn(&self) {
        self.turn.end();
    }

    fn is_late(&self) -> bool {
        self.node.now.get() >= self.deadline.get()
    }

    async fn pause(&self, pause: Duration) {
        self.turn.note_delay();
        self.sleep(pause).await;
    }

    async fn sleep(&self, duration: Duration) {
        let until = self.node.now.get() + duration.as_nanos() as u64;
        // The wait for a slow round moves to another task, which then has to be woken instead.
        let mut sleeper = None::<Waker>;
        poll_fn(|context| {
            if self.node.now.get() >= until {
                return Poll::Ready(());
            }
            let waker = context.waker();
            if sleeper.as_ref().is_none_or(|it| it.data() != waker.data()) {
                self.node.gathered.borrow_mut().wakes_at.push(until);
                sleeper = Some(waker.clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// The clients send their scripts in full.
    async fn supply_script(&self, _: GroupId, _: &[u8]) {}
}

impl NodeAccess for Gateway {
    type Round = SimulatedRound;
    type SharedTurn = ();

    fn for_request(&self, _: &ProposalRequest) -> Self {
        Self::new(self.node.clone())
    }

    fn lanes(&self) -> &Lanes {
        &self.node.lanes
    }

    fn turn(&self) -> &Turn {
        &self.turn
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.node
            .gathered
            .borrow_mut()
            .spawned
            .push(Box::pin(async {
                task.await;
                Ok(())
            }));
    }

    async fn yield_now(&self) {
        self.sleep(Duration::from_micros(50)).await;
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.node.now.get())
    }

    fn is_lone(&self) -> bool {
        self.node.is_lone
    }

    fn begin_round(&self, work: RoundWork) -> Option<SimulatedRound> {
        let round = SimulatedRound::new(Self::new(self.node.clone()), work);
        self.node.gathered.borrow_mut().rounds.push(round.clone());
        Some(round)
    }

    fn busy_keys(&self, request: &ProposalRequest) -> Vec<Key> {
        let busy = self.node.busy_key.borrow().clone();
        Vec::from_iter(busy.filter(|key| named_keys(request).contains(&&**key)))
    }

    fn count_batch(&self, _: Effort, proposals: &[Box<Proposal>]) {
        let counts = &mut self.node.gathered.borrow_mut().counts;
        counts.batches += u64::from(proposals.iter().any(|it| it.outcome.answered > 0));
        for proposal in proposals {
            counts.returned_items +=
                (proposal.request.items.len() - proposal.outcome.answered) as u64;
        }
    }

    /// The simulation counts them by their kind.
    fn count_round(&self) {}
}
