//! Keeps a group that leaves transactions unanswered out of the lanes, until it answers again.

use std::rc::Rc;
use std::time::Duration;

use bailiwick_frame::{ErrorCode, ErrorRetry, RequestBuf};
use bailiwick_group::proposal::{ProposalOutcome, ProposalRequest};
use bailiwick_replication::GroupId;
use bailiwick_transaction::GroupAccess;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::node_groups::{NodeGroups, SentCommand};
use crate::worker::Worker;

/// Time after which a group that has not answered a lone transaction is silent.
const LONE_SILENCE: Duration = Duration::from_secs(1);
/// Pause between the requests to a silent group.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Waits for a group's answer to a lone transaction, and notes if it is late.
pub(super) async fn await_answer(
    worker: Rc<Worker>,
    group: GroupId,
    mut sent: SentCommand,
) -> ProposalOutcome {
    if let Ok(outcome) = timeout(LONE_SILENCE, &mut sent).await {
        return outcome;
    }
    note(&worker, group);
    sent.await
}

pub(super) fn note(worker: &Rc<Worker>, group: GroupId) {
    if worker.node.silent_groups.write().insert(group) {
        spawn_local(probe(worker.clone(), group));
    }
}

/// Lets a group into batches again when it answers a write, even with a refusal such as a full disk.
async fn probe(worker: Rc<Worker>, group: GroupId) {
    let groups = NodeGroups::new(&worker, &ProposalRequest::default());
    let empty_write = RequestBuf::of([&b"_FORGET"[..]]);
    while !worker.node.core.is_dropped(group)
        && ErrorCode::of_reply(&groups.send(group, &empty_write).await.replies)
            .is_some_and(|it| it.retry() == ErrorRetry::Soon)
    {
        sleep(PROBE_PAUSE).await;
    }
    worker.node.silent_groups.write().remove(&group);
}
