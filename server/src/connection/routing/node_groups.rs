//! [`NodeGroups`]: the groups, as this thread reaches them for a transaction across groups.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::ready;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bailiwick_authority::policy::Policies;
use bailiwick_authority::transactions::{Priority, TransactionId};
use bailiwick_cluster::routing::Routes;
use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf};
use bailiwick_group::client_memory::{MemoryAccount, Reservation};
use bailiwick_group::proposal::{ProposalOutcome, ProposalRequest, Recipient};
use bailiwick_replication::{CausalClock, Feature, GroupId, Level};
use bailiwick_settings::clock;
use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::commands::{
    ANONYMOUS_READER, CommandError, GroupView, Handler, LocalGroups, Outcome, PartCommand,
    Progress, Rehearsal, lookup_logged,
};
use bailiwick_transaction::{
    Census, Distance, GroupAccess, NodeAccess, Optimization, Release, ScriptHints, Turn,
};

use super::ask::prepared;
use super::fan_out::FanOutRequest;
use super::reroute::deadline;
use super::{rehearsals, silent_groups};
use crate::connection::reads::Reads;
use crate::connection::scripts::{confirm_libraries, supply_script};
use crate::node::shared_turns::SharedTurn;
use crate::node::uses;
use crate::worker::Worker;

/// Numbers the attempts of this process, from 1 on.
static ATTEMPTS: AtomicU64 = AtomicU64::new(1);

pub(super) type SentCommand = Pin<Box<dyn Future<Output = ProposalOutcome>>>;

pub(crate) struct NodeGroups {
    pub(super) worker: Rc<Worker>,
    protocol: Protocol,
    pub(super) author: u64,
    users: UserNames,
    pub(super) client: u64,
    recipient: Option<Arc<dyn Recipient>>,
    /// True if the client caches what its scripts read.
    is_tracked: bool,
    /// True if monitors have to see the calls of each script behind that script.
    itemizes_calls: bool,
    deadline: Cell<Instant>,
    /// Time beyond the deadline; see [`GroupAccess::set_extra_time`].
    extra_time: Cell<Duration>,
    pub(super) turn: Turn,
    pub(super) shared_turn: RefCell<Option<SharedTurn>>,
    /// See [`GroupAccess::inherits_releases`].
    pub(super) inherits_releases: bool,
    pub(super) delays_releases: bool,
    /// Counts the replies of groups, from the first one on.
    memory: OnceCell<Arc<MemoryAccount>>,
}

impl NodeGroups {
    /// For the client of this request.
    pub(crate) fn new(worker: &Rc<Worker>, request: &ProposalRequest) -> Self {
        Self {
            worker: worker.clone(),
            protocol: request.protocol,
            author: request.author,
            users: request.users.clone(),
            client: request.client,
            recipient: request.recipient.clone(),
            is_tracked: request.reader > 0,
            itemizes_calls: request.itemizes_calls,
            deadline: Cell::new(deadline(worker)),
            extra_time: Cell::default(),
            turn: Turn::default(),
            shared_turn: RefCell::new(None),
            inherits_releases: false,
            delays_releases: false,
            memory: OnceCell::new(),
        }
    }

    fn last_moment(&self) -> Instant {
        self.deadline.get() + self.extra_time.get()
    }

    /// The priority of a request that arrives now.
    pub(super) fn priority(&self) -> Priority {
        // Wall clocks and steady times can differ by years, which would starve the nodes that are ahead.
        let since_us = match self
            .worker
            .node
            .core
            .upgrade
            .level
            .get()
            .has(Feature::STEADY_TIME)
        {
            true => CausalClock::of_process().latest_ms().saturating_mul(1000),
            // Nodes of older releases use their wall clocks, and all must use the same scale.
            false => clock::now_us(),
        };
        Priority {
            since_us: since_us.unsigned_abs(),
            first: self.next_id(),
        }
    }

    /// Runs a read on this thread, if this node's copy of the group may answer it.
    fn read_here(&self, group: GroupId, args: Args<'_>) -> Option<ProposalOutcome> {
        let command = lookup_logged(args).ok()?;
        let group_replicas = self.worker.node.core.group_replicas.all();
        if !matches!(command.handler, Handler::Read(_)) || !group_replicas.contains_key(&group) {
            return None;
        }
        let memory = self
            .memory
            .get_or_init(|| self.worker.node.clients.memory.account());
        let mut outcome = ProposalOutcome {
            room: Reservation::new(memory.clone()),
            ..ProposalOutcome::default()
        };
        let mut reads = Reads::new(&self.worker, &group_replicas, None);
        let quota = outcome.room.patient_quota();
        let out = &mut Encoder::limited(&mut outcome.replies, self.protocol, &quota);
        let ran = reads
            .handler(group, (0, command, args))
            .and_then(|handler| reads.run((command, handler), 0, args, None, out));
        reads.finish();
        (ran == Some(Ok(())) && !out.is_cut()).then_some(outcome)
    }
}

impl GroupAccess for NodeGroups {
    type Sent = SentCommand;

    fn send(&self, group: GroupId, words: &RequestBuf) -> Self::Sent {
        if let Some(outcome) = self.read_here(group, words.get(0)) {
            return Box::pin(ready(outcome));
        }
        let (ticket, mut proposal) = prepared(&self.worker, words.get(0), 0, self.protocol);
        if !proposal.request.is_read_only() {
            self.send_deferred(group);
        }
        proposal.request.target = group.into();
        (proposal.request.author, proposal.request.client) = (self.author, self.client);
        proposal.request.users.clone_from(&self.users);
        if self.is_tracked && proposal.request.runs_script {
            // The decider must not register the keys: other groups announce the changes of borrowed ones.
            proposal.request.reader = ANONYMOUS_READER;
        }
        proposal.request.itemizes_calls = self.itemizes_calls && proposal.request.runs_script;
        // Only the decision takes anything, and locks have to be released in any case.
        let decisions = [PartCommand::Decide, PartCommand::DecideRemoval].map(PartCommand::name);
        if decisions.contains(&words.get(0).arg(0)) {
            proposal.request.recipient.clone_from(&self.recipient);
        }
        let mut sent = Box::pin(async move {
            let mut answered = ticket.submit(proposal).await;
            answered.fail_if_blank();
            answered.outcome
        });
        // The first poll submits it.
        match sent.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(outcome) => Box::pin(ready(outcome)),
            Poll::Pending if self.turn.holds_lane() => Box::pin(silent_groups::await_answer(
                self.worker.clone(),
                group,
                sent,
            )),
            Poll::Pending => sent,
        }
    }

    fn send_later(&self, group: GroupId, words: &RequestBuf) {
        self.defer(group, RequestBuf::of(words.get(0).iter()), None);
    }

    fn send_releases(&self, releases: Vec<Release>) -> Vec<Self::Sent> {
        // A release tells its group who has made the changes, and only this node knows.
        match self
            .shared_turn
            .take()
            .filter(|it| self.author == 0 && it.may_pass_on(&releases))
        {
            Some(turn) => self.pass_on(turn, releases),
            None if self.delays_releases && self.author == 0 => self.defer_releases(&releases),
            None => releases
                .into_iter()
                .map(|it| self.send(it.group, &it.command()))
                .collect(),
        }
    }

    fn inherits_releases(&self) -> bool {
        self.inherits_releases
    }

    fn note_busy(&self, key: &[u8]) {
        self.worker.node.shared_turns.note_busy(key);
    }

    fn level(&self) -> Level {
        self.worker.node.core.lasting_level()
    }

    fn routes(&self) -> Option<Routes> {
        self.worker.node.core.routes()
    }

    fn policies(&self) -> Option<Arc<Policies>> {
        let policies = self.worker.node.core.policies();
        (!policies.is_empty()).then(|| policies.clone())
    }

    fn hints(&self) -> &ScriptHints {
        &self.worker.node.script_hints
    }

    fn uses(&self, optimization: Optimization) -> bool {
        uses(optimization)
    }

    async fn take_census(
        &self,
        request: &ProposalRequest,
        has_flushed: &Cell<bool>,
    ) -> Result<Census, CommandError> {
        let mut asking = FanOutRequest::for_census(&self.worker, request);
        asking.deadline = self.deadline.get();
        super::census::take(&asking, request, has_flushed).await
    }

    async fn rehearse(&self, mut rehearsal: Rehearsal) -> (Rehearsal, Progress) {
        let node = &self.worker.node;
        let progress = rehearsal.run(&**node, true);
        match progress {
            Progress::Done(_) => {}
            Progress::Slow if rehearsal.may_be_slow() => {
                self.turn.leave_lane();
                return rehearsals::run_slow((node, self), rehearsal, self.last_moment()).await;
            }
            // With local groups, nothing else lets other clients in before the next run.
            _ => tokio::task::yield_now().await,
        }
        (rehearsal, progress)
    }

    fn visit_replica(&self, group: GroupId, visit: &mut dyn FnMut(GroupView<'_>)) {
        self.worker.node.visit(group, visit);
    }

    async fn await_lock_change(&self, group: GroupId, limit: Duration) {
        self.turn.note_delay();
        match self.worker.node.core.group_replicas.get(group) {
            Some(replica) => drop(tokio::time::timeout(limit, replica.locks_changed()).await),
            None => tokio::time::sleep(limit).await,
        }
    }

    fn name_in_errors(&self, group: GroupId) -> Option<String> {
        let core = &self.worker.node.core;
        (core.host()?.cluster().nodes.len() > 1).then(|| core.group_name(group))
    }

    fn spare_memory_bytes(&self) -> Option<usize> {
        let replicas = &self.worker.node.core.group_replicas;
        let (limit, used) = (
            replicas.tuning().max_memory_bytes,
            replicas.memory().used_bytes(),
        );
        // A node may take half as much again as its limit for work in progress.
        (limit > 0).then(|| limit.saturating_add(limit / 2).saturating_sub(used) as usize)
    }

    fn distance(&self, group: GroupId) -> Distance {
        let core = &self.worker.node.core;
        match core
            .group_replicas
            .get(group)
            .is_some_and(|it| it.standing().leads())
        {
            _ if !core.is_in_region(group) => Distance::Far,
            true => Distance::Here,
            false => Distance::Near,
        }
    }

    fn seems_lost(&self, group: GroupId) -> bool {
        let node = &self.worker.node;
        node.core.seems_lost(group) || node.silent_groups.read().contains(&group)
    }

    fn feeds_jointly(&self) -> bool {
        self.is_lone() && self.worker.node.core.has(Feature::ITEMIZED_CALLS)
    }

    fn shows_order(&self) -> bool {
        let node = &self.worker.node;
        let has_subscribers = || {
            node.pubsub.has_listeners() && !node.settings.load().notify_keyspace_events.is_empty()
        };
        self.is_lone() && (self.has_redis_replica() || has_subscribers())
    }

    fn has_unreleased(&self) -> bool {
        let client = self.worker.client(self.client);
        client.is_some_and(|it| it.unreleased.load(Ordering::Relaxed) > 0)
    }

    fn next_id(&self) -> TransactionId {
        let host = self.worker.node.core.host();
        TransactionId {
            node: host.map_or(0, |it| it.me().node.0),
            incarnation: host.map_or(0, |it| it.incarnation()),
            number: ATTEMPTS.fetch_add(1, Ordering::Relaxed),
        }
    }

    async fn line_up(&self, keys: &[&[u8]]) -> Priority {
        let priority = self.priority();
        self.turn.line_up(self, keys).await;
        self.deadline.set(deadline(&self.worker));
        priority
    }

    fn end_turn(&self) {
        self.turn.end();
    }

    fn set_extra_time(&self, extra_time: Duration) {
        self.extra_time.set(extra_time);
    }

    fn is_late(&self) -> bool {
        Instant::now() >= self.last_moment()
            || self.recipient.as_ref().is_some_and(|it| it.has_left())
    }

    async fn pause(&self, pause: Duration) {
        self.turn.note_delay();
        tokio::time::sleep(pause).await;
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn supply_script(&self, group: GroupId, name: &[u8]) {
        supply_script(&self.worker, group, name).await;
    }

    async fn confirm_libraries(&self, group: GroupId) -> Outcome {
        confirm_libraries(&self.worker.node, group).await
    }
}
