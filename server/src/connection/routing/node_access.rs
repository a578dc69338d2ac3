//! The threads, lanes and shards of this node, as transactions across groups use them.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use bailiwick_authority::transactions::Key;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::JointRound;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Proposal, ProposalRequest};
use bailiwick_replication::GroupId;
use bailiwick_transaction::{
    Effort, Lanes, NodeAccess, Report, RoundWork, Submitter, Turn, named_keys,
};

use super::node_groups::NodeGroups;
use super::silent_groups;
use crate::clients::Client;
use crate::connection::measure::across::note_across;
use crate::node::shared_turns::SharedTurn;
use crate::worker::current_span;

impl Submitter for Client {
    fn unreleased(&self) -> &AtomicU32 {
        &self.unreleased
    }
}

impl NodeAccess for NodeGroups {
    type Round = Arc<JointRound>;
    type SharedTurn = SharedTurn;

    fn for_request(&self, request: &ProposalRequest) -> Self {
        Self::new(&self.worker, request)
    }

    fn lanes(&self) -> &Lanes {
        &self.worker.node.lanes
    }

    fn turn(&self) -> &Turn {
        &self.turn
    }

    fn submitter(&self) -> Option<Arc<dyn Submitter>> {
        Some(self.worker.client(self.client)?)
    }

    fn reply_room(&self) -> Reservation {
        let (client, all) = (
            self.worker.client(self.client),
            &self.worker.node.clients.memory,
        );
        Reservation::new(client.map_or_else(|| all.account(), |it| it.memory.clone()))
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let (delay, task) = (self.worker.delay_shutdown(), Box::pin(task));
        tokio::task::spawn_local(current_span::inherited(async move {
            task.await;
            drop(delay);
        }));
    }

    async fn yield_now(&self) {
        tokio::task::yield_now().await;
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(boot_ns())
    }

    fn is_lone(&self) -> bool {
        self.worker.node.core.host().is_some_and(|it| it.is_lone())
    }

    fn has_redis_replica(&self) -> bool {
        self.worker.node.replicas.feed().is_some()
    }

    fn begin_round(&self, work: RoundWork) -> Option<Self::Round> {
        let groups = self.worker.node.core.group_replicas.all();
        JointRound::begin(&groups, work.parts, work.steps, work.shows_order)
    }

    fn busy_keys(&self, request: &ProposalRequest) -> Vec<Key> {
        let busy = self
            .worker
            .node
            .shared_turns
            .busy_among(|| named_keys(request));
        busy.into_iter().map(Key::from).collect()
    }

    async fn take_shared_turn(&self, keys: &[Key]) -> Option<SharedTurn> {
        self.worker.node.shared_turns.take(keys).await
    }

    fn begin_shared_turn(&mut self, mut turn: SharedTurn) {
        self.worker.stats.transactions.add_shared_turn();
        self.inherits_releases = !turn.inherited.is_empty();
        for release in turn.inherited.drain(..) {
            drop(self.send_for_others(release.group, &release.command()));
        }
        self.shared_turn.replace(Some(turn));
    }

    fn delay_releases(&mut self) {
        self.delays_releases = true;
    }

    fn send_delayed(&self) {
        self.send_deferred_releases();
    }

    fn note_silent(&self, group: GroupId) {
        silent_groups::note(&self.worker, group);
    }

    fn count_batch(&self, effort: Effort, proposals: &[Box<Proposal>]) {
        self.worker.stats.transactions.add_batch(effort, proposals);
    }

    fn count_unclaimed(&self, proposal: &Proposal, report: &Report) {
        note_across(&self.worker, proposal, report, None);
    }

    fn count_round(&self) {
        self.worker.stats.transactions.add_joint_commit();
    }
}
