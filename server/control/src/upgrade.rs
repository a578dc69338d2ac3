//! The end of an upgrade: by `CLUSTER UPGRADE FINISH`, or after `upgrade-finish-after`.
//!
//! Any node may finish it, once all nodes have just answered with this build. It raises the
//! [`ClusterLevel`](bailiwick_group::group::ClusterLevel), which floods the cluster. Each group rises with its
//! next entry, and [`level_command`] makes sure that there is one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::{self, Failure};
use bailiwick_cluster::upgrade_notices::FinishTimer;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Feature, Level, LogIndex, NodeId};
use bailiwick_runtime::{NextTurn, Task, Wait, rare, wait};
use bailiwick_state_machine::commands::level_command;

/// Maximum wait for the answers of all nodes: in a mesh, and where links have to be opened first.
const MESH_PATIENCE: Duration = Duration::from_secs(1);
const ON_DEMAND_PATIENCE: Duration = Duration::from_secs(5);
/// Maximum wait for the leaders of groups to learn of the new level.
const SPREAD_PATIENCE: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);
/// Time between two attempts of a leader to raise its groups.
const RAISE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two turns on a node that runs alone.
const ALONE_TICK: Duration = Duration::from_millis(200);
/// Maximum number of nodes that an error names for one reason.
const NAMED_MAX: usize = 16;

/// How far the upgrade of a cluster is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// The level in force.
    pub level: Level,
    /// The nodes that run an older build.
    pub old: Vec<NodeId>,
    /// The nodes of which that is not known.
    pub unreachable: Vec<NodeId>,
    /// Time until it finishes by itself; `None` if it will not as things stand, or has finished.
    pub finishes_in: Option<Duration>,
}

impl UpgradeStatus {
    /// The status according to what the linked nodes have said.
    #[must_use]
    pub fn known_to(node: &NodeCore) -> Self {
        Self::heard_since(node, None)
    }

    /// Asks all nodes. Blocks.
    #[must_use]
    pub fn survey(node: &NodeCore) -> Self {
        let Some(host) = node.host() else {
            return Self::known_to(node);
        };
        let patience = match host.links().is_mesh() {
            true => MESH_PATIENCE,
            false => ON_DEMAND_PATIENCE,
        };
        let (began, mut asked) = (Instant::now(), BTreeSet::new());
        loop {
            let status = Self::heard_since(node, Some(began));
            if status.unreachable.is_empty()
                || began.elapsed() >= patience
                || node.attention.has(Condition::Closing)
            {
                return status;
            }
            for other in status.unreachable {
                host.links().need(other);
                if let Some(hello) = host.linked(other)
                    && asked.insert((other, hello.session))
                {
                    node.upgrade.tell(host, &hello, true);
                }
            }
            wait::pause(POLL);
        }
    }

    fn heard_since(node: &NodeCore, since: Option<Instant>) -> Self {
        let (mut old, mut unreachable) = (Vec::new(), Vec::new());
        let mut timers = vec![node.upgrade.own()];
        if let Some(host) = node.host() {
            let linked = host.all_linked().into_iter().map(|it| (it.node, it));
            let (linked, cluster): (BTreeMap<_, _>, _) = (linked.collect(), host.cluster());
            let all = cluster.nodes.iter().map(|it| it.id);
            for other in all.filter(|it| *it != host.me().node) {
                match linked.get(&other) {
                    Some(hello) if hello.level.is_outdated() => old.push(other),
                    hello => match hello.and_then(|it| node.upgrade.of(it, since)) {
                        Some(timer) => timers.push(timer),
                        None => unreachable.push(other),
                    },
                }
            }
        }
        let level = node.upgrade.level.get();
        let may_finish = level.is_outdated() && old.is_empty() && unreachable.is_empty();
        Self {
            level,
            old,
            unreachable,
            finishes_in: time_left(&timers).filter(|_| may_finish),
        }
    }

    /// Names the nodes that keep the upgrade from being finished.
    fn obstacles(&self) -> Option<String> {
        let reasons = [
            ("on an older version", &self.old),
            ("not reachable", &self.unreachable),
        ];
        let reasons = reasons.into_iter().filter(|(_, nodes)| !nodes.is_empty());
        let reasons = reasons.map(|(reason, nodes)| {
            let named = nodes.iter().take(NAMED_MAX).map(|it| format!("node {it}"));
            let more = if nodes.len() > NAMED_MAX {
                " and more"
            } else {
                ""
            };
            format!("{reason}: {}{more}", Vec::from_iter(named).join(", "))
        });
        Some(Vec::from_iter(reasons).join("; ")).filter(|it| !it.is_empty())
    }
}

/// The longest setting counts, from the latest start of any node.
fn time_left(timers: &[FinishTimer]) -> Option<Duration> {
    let mut settings = timers.iter().map(|it| it.finish_after);
    let longest = settings.try_fold(Duration::ZERO, |longest, it| Some(longest.max(it?)))?;
    Some(longest.saturating_sub(timers.iter().map(|it| it.uptime).min()?))
}

/// Finishes the upgrade, and waits until the groups have risen. Blocks.
///
/// # Errors
/// A node is old or does not answer, and nothing has changed; or the root group has not risen yet.
/// The text is an error for the client.
pub fn finish(node: &NodeCore) -> Result<(), String> {
    if node.upgrade.level.is_held() {
        if let Some(obstacles) = UpgradeStatus::survey(node).obstacles() {
            return Err(format!("ERR the upgrade cannot be finished; {obstacles}"));
        }
        raise_cluster(node);
    }
    raise_groups(node).map_err(|failure| {
        format!(
            "TRYAGAIN the upgrade cannot be taken back any more, but group '{}' does not have the \
             new level yet: {failure}",
            node.root_name()
        )
    })
}

fn raise_cluster(node: &NodeCore) {
    rare::mark("upgrade-finished");
    tracing::info!(
        level = Level::CURRENT.0,
        "the upgrade is finished; no node can return to the older version"
    );
    node.upgrade.level.raise(Level::CURRENT);
    rare::delay("upgrade-level-raised");
    if let Some(host) = node.host() {
        node.upgrade.spread(host);
    }
}

/// Only the failure of the root group counts. Other groups may be lost for good, or else are raised
/// by their leaders.
fn raise_groups(node: &NodeCore) -> Result<(), Failure> {
    let (until, mut outcome) = (Instant::now() + SPREAD_PATIENCE, Ok(()));
    let mut groups = node.known_groups();
    groups.retain(|group| *group == ROOT_GROUP || !node.seems_lost(*group));
    let command = level_command(Level::CURRENT);
    while !groups.is_empty() {
        let send = |group| (group, internal_request::send(node, group, &[command]));
        for (group, sent) in Vec::from_iter(std::mem::take(&mut groups).into_iter().map(send)) {
            match sent.wait() {
                Err(failure) if failure.is_unsupported() && Instant::now() < until => {
                    groups.insert(group);
                }
                Err(failure) if group == ROOT_GROUP => outcome = Err(failure),
                _ => {}
            }
        }
        wait::throttle(POLL);
    }
    outcome
}

/// Finishes the upgrade when its time has come, and raises the idle groups that this node leads.
#[derive(Default)]
pub(crate) struct UpgradeWatch {
    surveyed: Option<Instant>,
    raised: Option<Instant>,
    /// The cluster's level at that time.
    raised_to: Option<Level>,
}

impl UpgradeWatch {
    /// May block.
    pub(crate) fn turn(&mut self, node: &NodeCore) {
        if node.upgrade.level.is_held() && self.seems_due(node) {
            self.surveyed = Some(Instant::now());
            if UpgradeStatus::survey(node).finishes_in == Some(Duration::ZERO) {
                raise_cluster(node);
            }
        }
        // Below level 7, no command can ask for an entry of a certain level.
        let level = node.upgrade.level.get();
        let is_recent = self.raised.is_some_and(|it| it.elapsed() < RAISE_INTERVAL);
        if level.lacks(Feature::UPGRADE_NOTICES) || is_recent && self.raised_to == Some(level) {
            return;
        }
        self.raised = Some(Instant::now());
        self.raised_to = Some(level);
        for group in Vec::from_iter(node.group_replicas.all().values().cloned()) {
            let is_behind = group.standing().leads()
                && (group.state_unless_held())
                    .is_some_and(|it| it.applied > LogIndex::ZERO && it.level < level);
            if is_behind {
                // A later turn sees whether it has helped.
                drop(internal_request::send(
                    node,
                    group.id(),
                    &[level_command(level)],
                ));
            }
        }
    }

    fn seems_due(&self, node: &NodeCore) -> bool {
        let root = node.group_replicas.get(ROOT_GROUP);
        let own = node.upgrade.own();
        let Some(after) = own.finish_after.filter(|after| own.uptime >= *after) else {
            return false;
        };
        if !root.is_some_and(|root| root.standing().leads()) {
            return false;
        }
        if node.host().is_none_or(|host| host.links().is_mesh()) {
            return UpgradeStatus::known_to(node).finishes_in == Some(Duration::ZERO);
        }
        // Only a survey can tell, and it opens a link to every node.
        let pause = (after / 10).max(2 * ON_DEMAND_PATIENCE);
        self.surveyed.is_none_or(|it| it.elapsed() >= pause)
    }
}

/// Watches over a node that runs alone on the data of an older build. In a cluster, the reporter
/// does.
pub fn watch_alone(node: &Arc<NodeCore>) {
    if !node.upgrade.level.is_held() {
        return;
    }
    let core = node.clone();
    let mut watch = UpgradeWatch::default();
    let thread = Task::new("upgrade").spawn_early(Wait::unlimited(), move || {
        if watch.raised_to.is_some_and(|it| !it.is_outdated())
            || core.place().is_some()
            || core.attention.has(Condition::Closing)
        {
            return Ok(NextTurn::Never);
        }
        watch.turn(&core);
        Ok(NextTurn::After(ALONE_TICK))
    });
    node.group_replicas.keep(vec![thread]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_setting_counts_from_the_latest_start() {
        let left = |nodes: &[(u64, Option<u64>)]| {
            let timers = nodes.iter().map(|(uptime, after)| FinishTimer {
                uptime: Duration::from_secs(*uptime),
                finish_after: after.map(Duration::from_secs),
            });
            time_left(&Vec::from_iter(timers)).map(|it| it.as_secs())
        };
        assert_eq!(left(&[(500, Some(100)), (30, Some(10))]), Some(70));
        assert_eq!(left(&[(500, Some(100)), (300, Some(10))]), Some(0));
        assert_eq!(left(&[(500, Some(100)), (300, None)]), None);
    }
}
