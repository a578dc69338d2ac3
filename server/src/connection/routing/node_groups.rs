//! [`NodeGroups`]: the groups, as this thread reaches them for a transaction across groups.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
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
use bailiwick_cluster::transaction::{Distance, GroupAccess, Release, Releases, ScriptHints};
use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf};
use bailiwick_group::client_memory::{MemoryAccount, Reservation};
use bailiwick_group::proposal::{Proposal, ProposalOutcome, ProposalRequest, Recipient};
use bailiwick_replication::{CausalClock, Feature, GroupId, Level};
use bailiwick_runtime::rare;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{
    ANONYMOUS_READER, GroupView, Handler, LocalGroups, Outcome, PartCommand, Progress, Rehearsal,
    lookup_logged,
};
use tokio::sync::{oneshot, watch};

use super::ask::prepared;
use super::reroute::deadline;
use super::{lane, rehearsals};
use crate::clients::Client;
use crate::connection::reads::Reads;
use crate::connection::scripts::{confirm_libraries, supply_script};
use crate::node::KeyTurn;
use crate::node::lanes::ReleaseWatch;
use crate::node::shared_turns::SharedTurn;
use crate::worker::{ReleaseDelay, Worker};

/// Numbers the attempts of this process, from 1 on.
static ATTEMPTS: AtomicU64 = AtomicU64::new(1);
/// Maximum time for which a command waits for another one with which it can share a log entry.
const LONGEST_DEFERRAL: Duration = Duration::from_millis(20);

thread_local! {
    /// The commands that wait so. A group is listed as long as its timer runs.
    static DEFERRED: RefCell<BTreeMap<GroupId, Vec<DeferredCommand>>> = RefCell::default();
}

struct DeferredCommand {
    words: RequestBuf,
    due: Instant,
    /// Gets the request when it is under way.
    sent: Option<oneshot::Sender<SentCommand>>,
}

type SentCommand = Pin<Box<dyn Future<Output = ProposalOutcome>>>;

pub(super) struct NodeGroups {
    worker: Rc<Worker>,
    protocol: Protocol,
    author: u64,
    client: u64,
    recipient: Option<Arc<dyn Recipient>>,
    /// True if the client caches what its scripts read.
    is_tracked: bool,
    /// See [`GroupAccess::batches_reads`].
    pub(super) batches_reads: bool,
    deadline: Cell<Instant>,
    /// Time beyond the deadline; see [`GroupAccess::set_extra_time`].
    extra_time: Cell<Duration>,
    turn: RefCell<Option<KeyTurn>>,
    /// Keeps the lane of a lone transaction waiting, but not for a lock.
    pub(super) lane_turn: RefCell<Option<oneshot::Sender<()>>>,
    shared_turn: RefCell<Option<SharedTurn>>,
    /// See [`GroupAccess::inherits_releases`].
    inherits_releases: bool,
    memory: Arc<MemoryAccount>,
}

impl NodeGroups {
    /// For the client of this request.
    pub(super) fn new(worker: &Rc<Worker>, request: &ProposalRequest) -> Self {
        Self {
            worker: worker.clone(),
            protocol: request.protocol,
            author: request.author,
            client: request.client,
            recipient: request.recipient.clone(),
            is_tracked: request.reader > 0,
            batches_reads: false,
            deadline: Cell::new(deadline(worker)),
            extra_time: Cell::default(),
            turn: RefCell::new(None),
            lane_turn: RefCell::new(None),
            shared_turn: RefCell::new(None),
            inherits_releases: false,
            memory: worker.node.clients.memory.account(),
        }
    }

    /// Sends the releases of the turn before, and holds this one until its own are due.
    pub(super) fn begin_shared_turn(&mut self, mut turn: SharedTurn) {
        self.inherits_releases = !turn.inherited.is_empty();
        for release in turn.inherited.drain(..) {
            drop(self.send_for_others(release.group, &release.command()));
        }
        self.shared_turn.replace(Some(turn));
    }

    /// Finishes a commit in the background; WAIT of these clients waits for that.
    pub(super) fn release(
        self,
        releases: Releases<<Self as GroupAccess>::Sent>,
        clients: Vec<Arc<Client>>,
    ) -> ReleaseWatch {
        for client in &clients {
            client.unreleased.fetch_add(1, Ordering::Relaxed);
        }
        let delay = self.worker.delay_shutdown();
        let (sender, pending) = watch::channel(Vec::from_iter(releases.participants()));
        let released = ReleaseWatch {
            pending,
            move_sources: releases.move_sources.clone(),
        };
        tokio::task::spawn_local(async move {
            let note_applied = |group| sender.send_modify(|it| it.retain(|it| *it != group));
            releases.finish(&self, note_applied).await;
            for client in clients {
                client.unreleased.fetch_sub(1, Ordering::Relaxed);
            }
            drop(delay);
        });
        released
    }

    /// Lets the releases of a commit wait a moment for the client's next transaction, if that saves entries.
    pub(super) fn delay_releases(&self, proposal: &Proposal) {
        // On a lone node, other requests would rather share a joint commit, which a lock cancels.
        let has_peers = self.worker.node.core.host().is_some_and(|it| !it.is_lone());
        let is_near = |group: &GroupId| self.distance(*group) != Distance::Far;
        if has_peers && proposal.outcome.involved.iter().all(is_near) {
            ReleaseDelay::await_client(&self.worker);
        }
    }

    fn last_moment(&self) -> Instant {
        self.deadline.get() + self.extra_time.get()
    }

    fn note_delay(&self) {
        ReleaseDelay::note_contention(&self.worker);
        self.turn.borrow().iter().for_each(KeyTurn::note_stuck);
        self.lane_turn.take();
    }

    /// Sends a command of another transaction, whose changes must not count as those of this client.
    fn send_for_others(&self, group: GroupId, words: &RequestBuf) -> SentCommand {
        match self.author {
            0 => self.send(group, words),
            _ => Self::new(&self.worker, &ProposalRequest::default()).send(group, words),
        }
    }

    fn send_deferred(&self, group: GroupId) {
        let deferred = DEFERRED.with_borrow_mut(|it| it.get_mut(&group).map(std::mem::take));
        for command in deferred.unwrap_or_default() {
            let sent = self.send_for_others(group, &command.words);
            drop(command.sent.map(|it| it.send(sent)));
        }
    }

    /// Lets a command wait for this thread's next write to its group.
    fn defer(&self, group: GroupId, words: RequestBuf, sent: Option<oneshot::Sender<SentCommand>>) {
        if !DEFERRED.with_borrow(|it| it.contains_key(&group)) {
            let groups = Self::new(&self.worker, &ProposalRequest::default());
            let delay = self.worker.delay_shutdown();
            tokio::task::spawn_local(async move {
                let next_due = || DEFERRED.with_borrow(|it| Some(it.get(&group)?.first()?.due));
                while let Some(due) = next_due().filter(|it| *it > Instant::now()) {
                    tokio::time::sleep_until(due.into()).await;
                }
                groups.send_deferred(group);
                DEFERRED.with_borrow_mut(|it| it.remove(&group));
                drop(delay);
            });
        }
        let command = DeferredCommand {
            words,
            due: Instant::now() + LONGEST_DEFERRAL,
            sent,
        };
        DEFERRED.with_borrow_mut(|it| it.entry(group).or_default().push(command));
    }

    /// Leaves releases to the next turn. Their copies from here wait for other writes, unless no turn follows.
    fn pass_on(&self, mut turn: SharedTurn, releases: Vec<Release>) -> Vec<SentCommand> {
        let deferred = releases.iter().map(|release| -> SentCommand {
            let (sender, sent) = oneshot::channel();
            self.defer(release.group, release.command(), Some(sender));
            Box::pin(async move {
                match sent.await {
                    Ok(sent) => sent.await,
                    Err(_) => ProposalOutcome::default(),
                }
            })
        });
        let (deferred, participants) = (
            deferred.collect(),
            Vec::from_iter(releases.iter().map(|it| it.group)),
        );
        rare::mark("releases-passed-on");
        turn.end(releases);
        let groups = Self::new(&self.worker, &ProposalRequest::default());
        tokio::task::spawn_local(async move {
            if tokio::time::timeout(LONGEST_DEFERRAL, turn.unclaimed())
                .await
                .is_ok()
            {
                participants
                    .into_iter()
                    .for_each(|it| groups.send_deferred(it));
            }
        });
        deferred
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
        let mut outcome = ProposalOutcome {
            room: Reservation::new(self.memory.clone()),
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
        if self.is_tracked && proposal.request.runs_script {
            // The decider must not register the keys: other groups announce the changes of borrowed ones.
            proposal.request.reader = ANONYMOUS_READER;
        }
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
            Poll::Pending if self.lane_turn.borrow().is_some() => {
                Box::pin(lane::await_answer(self.worker.clone(), group, sent))
            }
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

    fn hints(&self) -> Option<&ScriptHints> {
        let node = &self.worker.node;
        (node.core.has(Feature::TRANSACTION_CALLS)).then_some(&node.script_hints)
    }

    async fn rehearse(&self, mut rehearsal: Rehearsal) -> (Rehearsal, Progress) {
        let node = &self.worker.node;
        let progress = rehearsal.run(&**node, true);
        match progress {
            Progress::Done(_) => {}
            Progress::Slow if rehearsal.may_be_slow() => {
                self.lane_turn.take();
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
        self.note_delay();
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
        node.core.seems_lost(group) || node.lanes.silent.read().contains(&group)
    }

    fn batches_reads(&self) -> bool {
        self.batches_reads
    }

    fn feeds_jointly(&self) -> bool {
        let core = &self.worker.node.core;
        core.host().is_some_and(|it| it.is_lone()) && core.has(Feature::ITEMIZED_CALLS)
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
        let mut turn = self.worker.node.key_turns.line_up(keys);
        let priority = self.priority();
        if turn.is_stuck() {
            self.lane_turn.take();
        }
        turn.wait().await;
        self.turn.replace(Some(turn));
        self.deadline.set(deadline(&self.worker));
        priority
    }

    fn end_turn(&self) {
        self.turn.take();
        self.lane_turn.take();
    }

    fn set_extra_time(&self, extra_time: Duration) {
        self.extra_time.set(extra_time);
    }

    fn is_late(&self) -> bool {
        Instant::now() >= self.last_moment()
            || self.recipient.as_ref().is_some_and(|it| it.has_left())
    }

    async fn pause(&self, pause: Duration) {
        self.note_delay();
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
