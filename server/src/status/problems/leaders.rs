//! Advice on members that are not handed the lead, because they keep losing it.

use std::collections::BTreeMap;

use crate::status::snapshot::ClusterStatus;
use crate::status::text::list;

/// Returns a sentence for each such node. One that is unreachable is a problem already.
pub(super) fn advice(status: &ClusterStatus) -> Vec<String> {
    let mut groups_by_node = BTreeMap::<u64, Vec<&String>>::new();
    for group in status.groups.iter().filter_map(|it| status.report_on(it)) {
        for (id, member) in &group.members {
            if member.unreliable && !member.absent {
                groups_by_node.entry(*id).or_default().push(&group.name);
            }
        }
    }
    let advise = |(id, groups): (u64, Vec<&String>)| {
        let noun = if groups.len() == 1 { "group" } else { "groups" };
        format!(
            "Node {id} keeps losing the lead or falling silent, so the lead of {noun} {} is not \
             handed back to it for now. Check its network, disk and load.",
            list(&groups)
        )
    };
    groups_by_node.into_iter().map(advise).collect()
}
