//! Runs rehearsals on this node's replicas.

use std::sync::Arc;
use std::time::Instant;

use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{GroupView, LocalGroups, Progress, Rehearsal};
use tokio::sync::oneshot;

use crate::node::Node;

/// Runs a rehearsal on the thread for slow ones, unless that is busy until the deadline.
pub(super) async fn run_slow(
    node: &Arc<Node>,
    mut rehearsal: Rehearsal,
    deadline: Instant,
) -> (Rehearsal, Progress) {
    let turn = tokio::time::timeout_at(deadline.into(), node.slow_rehearsals.lock());
    let Ok(thread) = turn.await else {
        return (rehearsal, Progress::GiveUp);
    };
    let (local, (sender, ended)) = (node.clone(), oneshot::channel());
    thread.run(move || {
        let progress = rehearsal.run(&*local, false);
        drop(sender.send((rehearsal, progress)));
    });
    ended.await.expect("the pool runs every job")
}

impl LocalGroups for Node {
    fn home(&self, key: &[u8]) -> Option<GroupId> {
        let routes = self.core.routes();
        routes.map_or(Some(ROOT_GROUP), |it| it.target_of(key).group())
    }

    fn visit(&self, group: GroupId, look: &mut dyn FnMut(GroupView<'_>)) -> bool {
        if let Some(replica) = self.core.group_replicas.get(group)
            && replica.standing().serves()
            && let Some(state) = replica.state_unless_held()
        {
            look(state.view(replica.time_ms(&state)));
            return true;
        }
        false
    }
}
