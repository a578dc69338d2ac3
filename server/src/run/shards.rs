//! The setting `shards`: a node that runs alone founds a cluster of itself, and spreads the empty
//! prefix over that many groups, each of which applies on a core of its own.
//!
//! The cluster's name says that it was founded for this, so no other file has to agree with it. Each
//! start compares the groups and the rule with the setting, so a crash leaves nothing half done.
//!
//! **Invariant: only such a cluster is changed, only while it has one node, and only if the empty
//! prefix has no rule or one that this module could have set.**

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bailiwick_authority::authority::{Placement, SpreadOrder, UseKind};
use bailiwick_cluster::NodeCore;
use bailiwick_control::handoff::ranges::RangeReport;
use bailiwick_control::handoff::{self, DropError, order};
use bailiwick_control::joining::JoinError;
use bailiwick_control::planner;
use bailiwick_directory::cluster_file::{NodeEntry, SpreadRule};
use bailiwick_directory::directory::View;
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::SlotRange;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::{NextTurn, Task};
use bailiwick_state_machine::commands::CommandError;

use super::own_entry::FIRST_NODE;
use crate::node::Node;

/// Time for which failures are not logged, since the groups are still loading.
const PATIENCE: Duration = Duration::from_secs(20);
/// Interval between two looks at the groups.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The name of the cluster that the node with this key founds for its shards.
pub(super) fn cluster_name(key: PublicKey) -> String {
    format!("shards-{}", &key.to_string()[..8])
}

/// Whether this node has founded the cluster of this name for its shards.
pub(super) fn has_founded(own: &NodeEntry, cluster: &str) -> bool {
    own.key.is_some_and(|key| cluster_name(key) == cluster)
}

/// Refuses data that an older version may still have to read.
pub(super) fn check_level(core: &NodeCore) -> Result<(), JoinError> {
    match core.has(Feature::SPREAD_PREFIXES) {
        true => Ok(()),
        false => Err(JoinError::refused(
            "shards: the upgrade of this data directory is not finished; start with shards 1, run \
             CLUSTER UPGRADE FINISH, and start again",
        )),
    }
}

/// Brings the groups in line with the setting, in a thread that ends when they are. Clients work
/// meanwhile.
pub(super) fn arrange(node: &Arc<Node>) -> std::io::Result<()> {
    let (wanted, node) = (node.settings.load().joining.shards, Arc::downgrade(node));
    let until = Instant::now() + PATIENCE;
    Task::new("shards")
        .spawn(move || turn(&node, wanted, until))
        .map(drop)
}

/// How far the groups are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ShardProgress {
    /// Slots are on their way.
    Moving,
    /// Nothing is left that the planner would not do by itself.
    Done,
    /// The groups are the operator's to arrange.
    Ignored,
}

/// Errors before `until` are normal for a start.
fn turn(node: &Weak<Node>, wanted: usize, until: Instant) -> Result<NextTurn, String> {
    let Some(node) = node
        .upgrade()
        .filter(|it| !it.attention.has(Condition::Closing))
    else {
        return Ok(NextTurn::Never);
    };
    let (progress, is_late) = (step(&node.core, wanted), Instant::now() >= until);

    let is_ignored = progress
        .as_ref()
        .map_or(is_late, |it| *it == ShardProgress::Ignored);
    node.settings
        .ignores_shards
        .store(is_ignored && wanted > 1, Ordering::Relaxed);
    match progress {
        Ok(ShardProgress::Done | ShardProgress::Ignored) => Ok(NextTurn::Never),
        Err(error) if is_late => Err(format!("the shards are not as the setting says: {error}")),
        _ => Ok(NextTurn::After(LOOK_EVERY)),
    }
}

/// Does what can be done now.
fn step(core: &NodeCore, wanted: usize) -> Result<ShardProgress, CommandError> {
    let cluster_node = order::cluster_node(core)?;
    if cluster_node.host().cluster().nodes.len() > 1 {
        if wanted > 1 {
            let reason = "other nodes have joined this one; see PREFIX SET with SPREAD";
            tracing::warn!(reason, "the setting shards has no effect");
        }
        return Ok(ShardProgress::Ignored);
    }
    // This waits for the root group, so that its rules are not those of an old checkpoint.
    let existing = order::existing_groups(core).map_err(|it| order::explain(core, &it))?;
    let home = RangeReport::ask(core, ROOT_GROUP, b"").map_err(|it| order::explain(core, &it))?;
    let placement = planner::order::placement(core).ok_or(CommandError::Loading)?;
    let view = cluster_node.directory.snapshot();
    // After a start, the directory may show the groups of an earlier part of the root group's log.
    if !view.groups().map(|it| it.id).eq(existing.iter().copied()) {
        return Err(CommandError::Loading);
    }
    let shards = view
        .groups()
        .filter_map(|it| Some((number_of(&it.name)?, it.id)));
    let shards = BTreeMap::from_iter(shards);
    let rule = placement.spreads.get(&b""[..]);
    let named = rule.map(groups_of);
    let present = match &named {
        None => 1,
        Some(groups) if is_first_of(&shards, groups, &existing) => groups.len(),
        Some(_) => {
            tracing::warn!(
                "the setting shards has no effect, because the empty prefix is spread by a rule of \
                 the operator; to undo that, run PREFIX SET \"\" SPREAD NO and restart"
            );
            return Ok(ShardProgress::Ignored);
        }
    };
    // A crash may have come between the ranges and their rule.
    let is_stray = rule.is_none() && !home.delegated.is_empty() && home.reshaping.is_none();
    let names_dropped = named.iter().flatten().any(|id| !existing.contains(id));
    if present != wanted || is_stray || names_dropped {
        set_rule(core, wanted)?;
        tracing::info!(
            before = present,
            shards = wanted,
            "the slots are redistributed"
        );
        return Ok(ShardProgress::Moving);
    }
    let kept = if wanted > 1 { wanted } else { 0 };
    let mut is_done = true;
    for (number, id) in shards.range(kept + 1..) {
        is_done &= drop_shard(core, &view, &placement, *number, *id);
    }
    Ok(match is_done {
        true => ShardProgress::Done,
        false => ShardProgress::Moving,
    })
}

fn name_of(number: usize) -> String {
    format!("shard-{number}")
}

fn number_of(name: &str) -> Option<usize> {
    let number = name.strip_prefix("shard-")?.parse().ok();
    number.filter(|number| *number > 0 && name_of(*number) == name)
}

/// The groups that a rule names.
fn groups_of(order: &SpreadOrder) -> Vec<GroupId> {
    match order.rule.parse::<SpreadRule<u32>>() {
        Ok(SpreadRule::Groups(groups)) => groups.into_iter().map(GroupId).collect(),
        _ => Vec::new(),
    }
}

/// Whether the groups are `shard-1`, `shard-2` and so on. A dropped group may have been any of them.
fn is_first_of(
    shards: &BTreeMap<usize, GroupId>,
    groups: &[GroupId],
    existing: &BTreeSet<GroupId>,
) -> bool {
    let fits =
        |(id, number): (&GroupId, usize)| shards.get(&number) == Some(id) || !existing.contains(id);
    groups.len() > 1 && groups.iter().zip(1..).all(fits)
}

fn set_rule(core: &NodeCore, wanted: usize) -> Result<(), CommandError> {
    if wanted == 1 {
        return planner::order::set_spread(core, b"", None);
    }
    let names = Vec::from_iter((1..=wanted).map(name_of));
    for name in &names {
        if order::group_named(core, name.as_bytes()).is_err() {
            order::create_group(core, name, &[FIRST_NODE], None)?;
        }
    }
    planner::order::set_spread(core, b"", Some(SpreadRule::Groups(names)))
}

/// Drops a group that is too many. Returns false if that has to be tried again.
fn drop_shard(
    core: &NodeCore,
    view: &View,
    placement: &Placement,
    number: usize,
    id: GroupId,
) -> bool {
    if view.ranges_of(b"").any(|(_, owner)| owner.group == id) {
        return false;
    }
    let (name, mut rules) = (name_of(number), placement.spreads.values());
    if !rules.any(|rule| groups_of(rule).contains(&id)) {
        let dropped = handoff::drop_group(
            &mut |groups, command| order::ask_groups(core, groups, command),
            name.as_bytes(),
        );
        let is_own = |name: &[u8]| SlotRange::parse(name).is_some_and(|it| it.0.is_empty());
        match dropped {
            Ok(_) | Err(DropError::Unknown) => return true,
            Err(DropError::InUse(used))
                if used.kind != UseKind::Decides && !is_own(&used.prefix) => {}
            Err(_) => return false,
        }
    }
    tracing::info!(
        group = name,
        "a former shard stays, since a prefix uses it; move or drop its prefixes (PREFIX LIST), and restart"
    );
    true
}
