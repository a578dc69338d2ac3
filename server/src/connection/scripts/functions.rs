//! Keeps `FCALL` from running the libraries that a group had before it was unreachable.
//!
//! A change of libraries does not wait for such a group, and the root group's leader supplies it only
//! some time after its return. So after an interruption, the first call in each group compares its
//! libraries with the root group's. **The call runs even if the root group does not answer.**

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::{fan_out, libraries};
use bailiwick_frame::ErrorCode;
use bailiwick_group::group::{Continuity, ROOT_GROUP};
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::{CommandError, Outcome, lookup};
use tokio::sync::OnceCell;

use super::{PATIENCE, Round};
use crate::clients::ClientFlag;
use crate::connection::Connection;
use crate::connection::routing::join::all;
use crate::node::Node;

/// Number of requests to each of the two groups in a comparison that replaces the libraries.
const ROUND_TRIPS: u32 = 4;
const LINK_POLL: Duration = Duration::from_millis(10);

/// The comparisons of one thread since the node's last interruption.
#[derive(Default)]
struct Comparisons {
    interruptions: u64,
    /// A cell is set when the comparison has ended. Connections that need the same one share it.
    of_groups: BTreeMap<GroupId, Rc<Comparison>>,
}

/// What else a batch has, besides a call in a group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BatchShape {
    SingleCall,
    /// A pipeline or transaction whose keys are all in that group.
    OneGroup,
    /// Requests that must not wait for that group.
    Mixed,
}

/// A comparison has not ended, although the root group answers.
#[derive(Clone, Copy)]
struct GroupIsSilent;

type Comparison = OnceCell<Result<(), GroupIsSilent>>;

thread_local! {
    static COMPARISONS: RefCell<Comparisons> = RefCell::default();
}

impl Connection {
    /// Gives the groups in which the batch calls functions the root group's libraries, as far as both
    /// can be reached. An error is the reply to the batch's only request.
    pub(super) async fn supply_libraries(&mut self) -> Outcome {
        let groups = self.groups_with_doubtful_libraries();
        if groups.is_empty() {
            return Ok(());
        }
        let node = &self.guard.worker.node;
        let supplied = all(groups
            .iter()
            .map(|&group| supply(node, group, self.batch_shape(group))))
        .await;
        let mut outcomes = groups.into_iter().zip(supplied);
        let refusal = outcomes.find_map(|(group, it)| self.refusal_of_call(group, it.err()?));
        refusal.map_or(Ok(()), Err)
    }

    /// Returns the reply to the batch's only call after a group has failed, with the prefix that the
    /// call's own error would name. `None` if the call may not need that group.
    fn refusal_of_call(&self, group: GroupId, error: CommandError) -> Option<CommandError> {
        let core = &self.guard.worker.node.core;
        let (routes, args) = (core.routes()?, self.proposal.as_ref()?.request.args(0));
        let command = lookup(args).ok()?;
        let keys = Vec::from_iter(command.keys.indexes(args).map(|at| args.arg(at)));
        let may_use_reader = command.name == "fcall_ro"
            && self.session.client.reads.lock().max_age_ms.is_some()
            && is_lost_elsewhere(core, group);
        if may_use_reader || keys.iter().any(|it| routes.target_of(it).group().is_none()) {
            return None;
        }
        if keys.is_empty() {
            return Some(error);
        }
        // The keys may have moved during the wait.
        let key = keys.into_iter().find(|it| routes.group_of(it) == group)?;
        let view = routes.view();
        let prefix = view.children().child_of(key).unwrap_or(view.owner(key).0);
        let name = format!("Group '{}'", core.group_name(group));
        let owner = format!("{name}, which owns prefix '{}',", prefix.escape_ascii());
        Some(CommandError::composed(
            error.to_string().replacen(&name, &owner, 1),
        ))
    }

    fn batch_shape(&self, group: GroupId) -> BatchShape {
        let routes = self.guard.worker.node.core.routes();
        let (Some(routes), Some(proposal), None) = (routes, &self.proposal, &self.session.queued)
        else {
            return BatchShape::Mixed;
        };
        let stays_in_group = |request| {
            let args = proposal.request.args(request);
            lookup(args).is_ok_and(|command| {
                let mut keys = command.keys.indexes(args);
                keys.all(|at| routes.group_of(args.arg(at)) == group)
            })
        };
        match proposal.request.requests.len() {
            1 => BatchShape::SingleCall,
            count if (0..count).all(stays_in_group) => BatchShape::OneGroup,
            _ => BatchShape::Mixed,
        }
    }

    /// The groups in which the batch may call a function, and which may have missed a change.
    fn groups_with_doubtful_libraries(&self) -> BTreeSet<GroupId> {
        let (core, mut groups) = (&self.guard.worker.node.core, BTreeSet::new());
        let has_peers = core.host().is_some_and(|it| it.cluster().nodes.len() > 1);
        let routes = core
            .routes()
            .filter(|_| has_peers && self.session.is_authenticated);
        let (Some(routes), Some(proposal)) = (routes, &self.proposal) else {
            return groups;
        };
        for request in 0..proposal.request.requests.len() {
            let args = proposal.request.args(request);
            let Some(command) = lookup(args).ok().filter(|it| it.name.starts_with("fcall")) else {
                continue;
            };
            // Such a call accepts old data, and may not need the group at all.
            let accepts_copy =
                command.name == "fcall_ro" && self.session.client.has(ClientFlag::Readonly);
            if accepts_copy || self.session.user.denies(command, args).is_some() {
                continue;
            }
            let mut keys = command.keys.indexes(args).map(|at| args.arg(at));
            groups.insert(routes.group_of(keys.next().unwrap_or_default()));
            groups.extend(keys.map(|key| routes.group_of(key)));
        }
        groups.remove(&ROOT_GROUP);
        groups
            .retain(|group| !comparison_of(core, *group).initialized() || core.seems_lost(*group));
        groups
    }
}

/// A call waits for its group, and runs as soon as that returns. So the batch waits here instead,
/// unless that would hold up requests for other groups.
async fn supply(node: &Arc<Node>, group: GroupId, shape: BatchShape) -> Outcome {
    let core = &node.core;
    let wait = match shape {
        BatchShape::SingleCall | BatchShape::OneGroup => {
            Duration::from_millis(node.settings.load().request_timeout_ms) + PATIENCE
        }
        BatchShape::Mixed if core.seems_lost(group) => return Ok(()),
        BatchShape::Mixed => PATIENCE + 2 * core.round_trip(group).unwrap_or_default(),
    };
    let deadline = Instant::now() + wait;
    while let Some((_, reply)) = probe(core, group).next(deadline).await {
        if let Some(error) = fan_out::error_of(&reply) {
            // The group could return while the call is under way, so that runs only if it may yet be
            // sent to another group.
            let may_be_rerouted =
                core.is_dropped(group) || core.may_lack_records() && is_lost_elsewhere(core, group);
            let is_final = shape == BatchShape::SingleCall
                && !may_be_rerouted
                && ErrorCode::of_reply(&reply) == Some(ErrorCode::ClusterDown);
            return if is_final { Err(error) } else { Ok(()) };
        }
        if share_comparison(node, group).await.is_ok() || shape == BatchShape::Mixed {
            return Ok(());
        }
        tokio::time::sleep(LINK_POLL).await;
        if Instant::now() >= deadline {
            break;
        }
    }
    match shape {
        BatchShape::SingleCall => Err(CommandError::composed(format!(
            "CLUSTERDOWN Group '{}' has not confirmed its functions in time. Nothing was done",
            core.group_name(group)
        ))),
        _ => Ok(()),
    }
}

/// Whether a group seems lost, and this node is no member of it.
fn is_lost_elsewhere(core: &NodeCore, group: GroupId) -> bool {
    let replica = core.group_replicas.get(group);
    core.seems_lost(group) && !replica.is_some_and(|it| it.standing().takes_part())
}

/// Asks a group something that it answers whatever keys it serves.
fn probe(core: &NodeCore, group: GroupId) -> Round {
    Round::begin(core, &BTreeSet::from([group]), &[b"SCRIPT", b"EXISTS", b""])
}

/// Runs or joins the comparison of a group. One that has not ended is forgotten, to be repeated.
async fn share_comparison(node: &Arc<Node>, group: GroupId) -> Result<(), GroupIsSilent> {
    let comparison = comparison_of(&node.core, group);
    let run = async || {
        let outcome = compare(node.clone(), group).await;
        if outcome.is_err() {
            COMPARISONS.with_borrow_mut(|all| all.of_groups.remove(&group));
        }
        outcome
    };
    *comparison.get_or_init(run).await
}

fn comparison_of(core: &NodeCore, group: GroupId) -> Rc<Comparison> {
    let interruptions = continuity(core).map_or(0, Continuity::interruptions);
    COMPARISONS.with_borrow_mut(|all| {
        if std::mem::replace(&mut all.interruptions, interruptions) != interruptions {
            all.of_groups.clear();
        }
        all.of_groups.entry(group).or_default().clone()
    })
}

fn continuity(core: &NodeCore) -> Option<&Continuity> {
    core.host()?.continuity()
}

/// Gives a group the root group's libraries, unless the root group does not answer.
async fn compare(node: Arc<Node>, group: GroupId) -> Result<(), GroupIsSilent> {
    let relinking = || continuity(&node.core).map_or(Duration::ZERO, Continuity::time_to_relink);
    while node.core.seems_lost(ROOT_GROUP) && !relinking().is_zero() {
        tokio::time::sleep(LINK_POLL).await;
    }
    let Some(to_root) = node.core.round_trip(ROOT_GROUP) else {
        return Ok(());
    };
    let to_group = node.core.round_trip(group).unwrap_or_default();
    let deadline = Instant::now() + relinking() + PATIENCE + ROUND_TRIPS * (to_root + to_group);
    // A failed copy does not say which of the two groups has not answered.
    let mut root_probe = probe(&node.core, ROOT_GROUP);
    let has_ended = tokio::task::spawn_blocking(move || {
        // Earlier builds and a followed master send each change to all groups themselves.
        if node.core.lasting_level() >= Level::V7
            && !node.following.is_active(&(node.clone() as _))
            && let Err(failure) = libraries::copy_to(&node.core, group)
        {
            tracing::debug!(%group, %failure, "the root group's leader will compare the functions");
            // A refusal, as for a full disk, would be repeated.
            return !matches!(
                failure.code(),
                ErrorCode::ClusterDown | ErrorCode::Uncertain
            );
        }
        true
    });
    // After the timeout, the copy continues without the call.
    if let Ok(Ok(true)) = tokio::time::timeout_at(deadline.into(), has_ended).await {
        return Ok(());
    }
    match root_probe.next(deadline).await {
        Some((_, reply)) if fan_out::error_of(&reply).is_none() => Err(GroupIsSilent),
        _ => Ok(()),
    }
}
