//! Keeps requests that wait for idle queues out of the log (`group::standby`).
//!
//! Only a connection whose last wait ran out lets the next one stand by. On a busy queue that would
//! save nothing, and each push would have to wait for the entry of its consumer.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::routing::blocked_request::BlockedRequest;
use bailiwick_frame::{ErrorCode, RequestBuf};
use bailiwick_group::group::Group;
use bailiwick_group::group::standby::{StandbyPlace, Summoned};
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::CommandRef;

use crate::connection::routing::ask::ask_group;
use crate::worker::Worker;

/// Maximum time for which a write waits for summoned requests. Their connections may be stuck in
/// sending to their clients.
const SUMMONS_TIMEOUT: Duration = Duration::from_secs(1);

/// A request that stands by, or is on its way from there into the log.
pub(super) struct StandingBy {
    pub(super) place: StandbyPlace,
    /// Declared after the place, so that it is dropped after it.
    group: CheckOnDrop,
}

/// Passes on to other requests what a summoned one has left.
struct CheckOnDrop(Arc<Group>);

impl StandingBy {
    /// Lets a request stand by if it finds nothing. The group must have [caught up](catch_up).
    pub(super) fn begin(
        group: Arc<Group>,
        (database, command): (usize, CommandRef),
        request: &BlockedRequest,
    ) -> Option<Self> {
        let state = group.state_unless_held()?;
        let (at, words) = ((database, group.time_ms(&state)), request.request());
        let place = (group.standby()).add(&state, at, (command, words), request.wakeup())?;
        drop(state);
        let group = CheckOnDrop(group);
        Some(Self { place, group })
    }

    /// Whether this node still sees the changes of the keys.
    pub(super) fn is_looked_after(&self) -> bool {
        self.group.0.standing().serves()
    }
}

impl Drop for CheckOnDrop {
    fn drop(&mut self) {
        if let Some(state) = self.0.state_unless_held() {
            self.0.standby().check(&state);
        }
    }
}

/// Waits until this node has applied everything that was acknowledged before; false if it cannot.
/// The error is the reply for a group that is unavailable, which must not be waited for twice.
pub(super) async fn catch_up(worker: &Rc<Worker>, group: &Group) -> Result<bool, Vec<u8>> {
    if group.readable(false).is_some() {
        return Ok(true);
    }
    if !group.standing().serves() || !group.has(Feature::LEVEL_6_COMMANDS) || group.lacks_keys() {
        return Ok(false);
    }
    // Any read would do. This one has no keys, so it shows in no statistics.
    let read = RequestBuf::of([&b"_COPIES"[..]]);
    let answered = ask_group(worker, group.id(), &read).await;
    let reply = &answered.outcome.replies;
    if ErrorCode::of_reply(reply) == Some(ErrorCode::ClusterDown) {
        return Err(reply.clone());
    }
    Ok(answered.outcome.ran_here && !reply.starts_with(b"-"))
}

/// Summons the requests that stand by for the keys of a proposal's writes. They must be in the log
/// before it, so that it serves them as it serves any waiter: see [`await_summoned`].
#[inline]
pub(in crate::connection) fn summon(
    worker: &Worker,
    request: &ProposalRequest,
) -> Option<Summoned> {
    let groups = worker.node.core.group_replicas.all();
    let standby = groups.get(&request.target.group()?)?.standby();
    let summoned = standby.is_in_use().then(|| standby.summon_for(request));
    summoned.filter(|summoned| !summoned.is_empty())
}

/// Like [`summon`], for the groups besides the target in which a batched proposal may write.
pub(in crate::connection) fn summon_in_other_groups(
    worker: &Worker,
    request: &ProposalRequest,
) -> Vec<Summoned> {
    let groups = worker.node.core.group_replicas.all();
    (groups.values())
        .filter(|it| it.standby().is_in_use() && request.target.group() != Some(it.id()))
        .map(|it| it.standby().summon_for(request))
        .filter(|summoned| !summoned.is_empty())
        .collect()
}

/// Waits until summoned requests are in the log.
pub(in crate::connection) async fn await_summoned(summoned: Summoned) {
    // A request that is late is served after the write, if something is left.
    let _ = tokio::time::timeout(SUMMONS_TIMEOUT, summoned.arrived()).await;
}
