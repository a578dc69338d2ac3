//! [`Gateway`]: all that a task knows of its node, and its way to the groups.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bailiwick_authority::transactions::{Priority, TransactionId};
use bailiwick_cluster::routing::{Routes, internal_request};
use bailiwick_cluster::transaction::{Distance, Effort, GroupAccess, ScriptHints};
use bailiwick_directory::directory::Directory;
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_group::group::Shared;
use bailiwick_group::proposal::{Proposal, ProposalOutcome};
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::{GroupView, LocalGroups, Progress, Rehearsal};

use crate::cluster::Summary;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;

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

/// The simulation sets the times before it polls the task, and takes what has gathered afterwards.
pub(super) struct Gateway {
    pub(super) node: u64,
    pub(super) incarnation: u64,
    pub(super) directory: Arc<Directory>,
    pub(super) level: Level,
    /// That of the task's clients.
    pub(super) protocol: Protocol,
    pub(super) hints: Rc<ScriptHints>,
    /// Set only while the task is polled, so that it keeps no replica alive.
    pub(super) local: RefCell<Option<NodeReplicas>>,
    /// Counts attempts, together with all other tasks.
    pub(super) attempts: Rc<Cell<u64>>,
    /// By the number of the group.
    pub(super) distances: Vec<Distance>,
    pub(super) now: Cell<u64>,
    pub(super) wall_us: Cell<u64>,
    pub(super) deadline: Cell<u64>,
    /// True once the task's client may go on.
    pub(super) has_replied: Cell<bool>,
    pub(super) sent: RefCell<Vec<(Box<Proposal>, Slot)>>,
    /// The ends of the pauses that the task has begun. One that has lost a race against answers only
    /// causes a needless poll.
    pub(super) wakes_at: RefCell<Vec<u64>>,
    pub(super) counts: RefCell<Summary>,
    pub(super) efforts: RefCell<Vec<Effort>>,
}

fn internal_proposal(group: GroupId, words: &[&[u8]]) -> Box<Proposal> {
    let proposal = internal_request::proposal(group, words, Arc::default(), 0);
    proposal.expect("nodes ask for what exists")
}

impl Gateway {
    /// Submits a proposal, whether or not its answer is awaited.
    pub(super) fn ask(
        &self,
        proposal: Box<Proposal>,
    ) -> impl Future<Output = Box<Proposal>> + use<> {
        let slot = Slot::default();
        self.sent.borrow_mut().push((proposal, slot.clone()));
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
        Routes::new(self.directory.view())
    }

    /// Begins the time that a request may take.
    pub(super) fn start_clock(&self) {
        self.deadline.set(self.now.get() + REQUEST_TIMEOUT_NS);
    }

    /// The priority of a request that arrives now.
    pub(super) fn priority(&self) -> Priority {
        Priority {
            since_us: self.wall_us.get(),
            first: self.next_id(),
        }
    }
}

impl GroupAccess for Gateway {
    type Sent = Pin<Box<dyn Future<Output = ProposalOutcome>>>;

    fn send(&self, group: GroupId, words: &RequestBuf) -> Self::Sent {
        let mut proposal = internal_proposal(group, &Vec::from_iter(words.get(0).iter()));
        proposal.request.protocol = self.protocol;
        let asked = self.ask(proposal);
        Box::pin(async move { asked.await.outcome })
    }

    fn level(&self) -> Level {
        self.level
    }

    fn routes(&self) -> Option<Routes> {
        Some(self.known_routes())
    }

    fn hints(&self) -> Option<&ScriptHints> {
        (self.level >= Level::V8).then_some(&*self.hints)
    }

    async fn rehearse(&self, mut rehearsal: Rehearsal) -> (Rehearsal, Progress) {
        let local = self.local.borrow();
        let progress = rehearsal.run(local.as_ref().expect("the task is being polled"), false);
        (rehearsal, progress)
    }

    fn visit_replica(&self, group: GroupId, visit: &mut dyn FnMut(GroupView<'_>)) {
        let local = self.local.borrow();
        local
            .as_ref()
            .expect("the task is being polled")
            .visit(group, visit);
    }

    fn distance(&self, group: GroupId) -> Distance {
        self.distances[group.0 as usize]
    }

    fn next_id(&self) -> TransactionId {
        self.attempts.set(self.attempts.get() + 1);
        TransactionId {
            node: self.node,
            incarnation: self.incarnation,
            number: self.attempts.get(),
        }
    }

    async fn line_up(&self, _: &[&[u8]]) -> Priority {
        self.start_clock();
        self.priority()
    }

    fn is_late(&self) -> bool {
        self.now.get() >= self.deadline.get()
    }

    async fn pause(&self, pause: Duration) {
        let until = self.now.get() + pause.as_nanos() as u64;
        // An earlier pause of no length is over already.
        self.wakes_at.borrow_mut().retain(|at| *at > self.now.get());
        self.wakes_at.borrow_mut().push(until);
        let is_over = || match self.now.get() >= until {
            true => Poll::Ready(()),
            false => Poll::Pending,
        };
        poll_fn(|_| is_over()).await;
    }

    /// The clients send their scripts in full.
    async fn supply_script(&self, _: GroupId, _: &[u8]) {}
}
