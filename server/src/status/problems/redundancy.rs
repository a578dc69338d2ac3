//! Groups that the failure of one node would stop, although the cluster has nodes for more copies.

use super::{Problem, Severity, groups_have};
use crate::status::snapshot::{ClusterStatus, GroupStatus, NodeStatus};

/// The smallest group that survives the failure of any one member.
const TOLERANT_MEMBERS: usize = 3;

pub(super) fn problems(status: &ClusterStatus) -> Vec<Problem> {
    let risks = [
        (1, "only one member, so losing one node loses data"),
        (2, "only two members, so losing one node stops requests"),
    ];
    let notice = |(members, risk): (usize, &str)| {
        let small = status
            .groups
            .iter()
            .filter(|it| it.members.len() == members);
        let small = Vec::from_iter(small);
        let (fixed, remedy) = small
            .iter()
            .find_map(|it| Some((it, remedy(status, it)?)))?;
        let which = match small.len() {
            1 => String::new(),
            _ => format!(" to each; for {}", fixed.name),
        };
        let groups = groups_have(&small);
        Some(Severity::Notice.says(format!("{groups} {risk}. Add members{which}: {remedy}")))
    };
    risks.into_iter().filter_map(notice).collect()
}

/// The commands that give a group more members; `None` if it is down, or no other node is up.
fn remedy(status: &ClusterStatus, group: &GroupStatus) -> Option<String> {
    let (members, mut spare): (Vec<&NodeStatus>, Vec<_>) =
        (status.nodes.iter()).partition(|node| group.members.contains(&node.id));
    let home = &members.first()?.region;
    let draining = || status.plan.iter().flat_map(|plan| &plan.draining);
    spare.retain(|node| node.connected && !draining().any(|drain| drain.node == node.id));
    // Members in other regions make every write slower.
    spare.sort_by_key(|node| node.region != *home);
    spare.truncate(TOLERANT_MEMBERS - group.members.len());
    if spare.is_empty() || group.leader.is_none() {
        return None;
    }
    let name = &group.name;
    if group.rule.as_ref().is_none_or(String::is_empty) {
        let commands = spare.iter().map(|it| format!("GROUP ADD {name} {}", it.id));
        return Some(Vec::from_iter(commands).join("; "));
    }
    // The planner would remove members that the rule does not ask for.
    let mut regions = Vec::from_iter(members.iter().chain(&spare).map(|node| &node.region));
    regions.sort_unstable();
    let counts =
        (regions.chunk_by(|a, b| a == b)).map(|same| format!("{}:{}", same[0], same.len()));
    let counts = Vec::from_iter(counts).join(" ");
    Some(format!("GROUP SET {name} REGIONS {counts} LEADER {home}"))
}
