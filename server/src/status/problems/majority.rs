//! Which nodes may stop, and what to do about a group that has lost its majority.

use super::{copies_left, member, name_of, nodes_named};
use crate::status::snapshot::{ClusterStatus, GroupStatus};
use crate::status::text::list;

/// Maximum number of explanations. A lost region gives the same one for many groups.
const EXPLANATIONS_MAX: usize = 3;

/// Fills in `may_stop` and `needed_by` of all nodes that are up.
pub(super) fn note_who_may_stop(status: &mut ClusterStatus) {
    // The nodes of the first release write no reports, without which nothing is certain.
    if status.nodes.iter().all(|it| it.report.is_none()) {
        return;
    }
    for at in 0..status.nodes.len() {
        if status.nodes[at].connected {
            let needed_by = needed_by(status, status.nodes[at].id);
            let node = &mut status.nodes[at];
            (node.may_stop, node.needed_by) = (Some(needed_by.is_empty()), needed_by);
        }
    }
}

/// Whether a node has shown that it is there, and is not about to stop.
fn stays(status: &ClusterStatus, id: u64) -> bool {
    let node = status.find_node(id).filter(|it| it.connected);
    let report = node.and_then(|it| it.report.as_ref());
    report.is_some_and(|it| !it.intends_to_stop)
}

fn needed_by(status: &ClusterStatus, id: u64) -> Vec<String> {
    let needs_it = |group: &&GroupStatus| {
        let is_sound = |other: &&u64| {
            let report = member(status, group, **other);
            **other != id
                && stays(status, **other)
                && !group.without_data.contains(other)
                && report.is_none_or(|it| !it.absent && !it.catching_up && !it.disk_full)
        };
        // A group without a leader may be about to elect one, or to be recovered from this member.
        group.members.contains(&id)
            && !group.without_data.contains(&id)
            && group.members.iter().filter(is_sound).count() <= group.members.len() / 2
    };
    let groups = status.groups.iter().filter(needs_it);
    let prefixes = status.prefixes.iter().filter(|prefix| {
        prefix.served_open().is_some_and(|open| {
            let left = copies_left(status, open, |other| other != id && stays(status, other));
            open.nodes.contains(&id) && left < open.read.max(open.write)
        })
    });
    let groups = groups.map(|it| format!("group {}", it.name));
    groups
        .chain(prefixes.map(|it| format!("open prefix {}", name_of(it))))
        .collect()
}

/// Says why groups have no majority, and names a command that changes nothing.
pub(super) fn explanations(status: &ClusterStatus) -> Vec<String> {
    let lost = status.groups.iter().filter(|it| it.leader.is_none());
    let explained = lost.filter_map(|group| explanation(status, group));
    explained.take(EXPLANATIONS_MAX).collect()
}

fn explanation(status: &ClusterStatus, group: &GroupStatus) -> Option<String> {
    let (mut left, away): (Vec<u64>, Vec<u64>) = group
        .members
        .iter()
        .partition(|id| status.is_connected(**id));
    let emptied = Vec::from_iter(left.extract_if(.., |id| group.without_data.contains(id)));
    let (name, needed) = (&group.name, group.members.len() / 2 + 1);
    if left.len() >= needed {
        return None;
    }
    let causes = [
        (away, "unreachable"),
        (emptied, "running without the group's data"),
    ];
    let causes = causes.iter().filter(|it| !it.0.is_empty());
    let causes = causes.map(|(ids, cause)| format!("{}: {cause}", nodes_named(ids)));
    let remedy = match left.is_empty() {
        true => {
            "restore the keys; bailiwick backup list shows the moments that a backup has".to_owned()
        }
        false => format!(
            "run GROUP RECOVER {name}, which changes nothing, and shows what would be kept on {}",
            nodes_named(&left)
        ),
    };
    Some(format!(
        "Group {name} needs {needed} of its members {}, and has {} ({}). It resumes when enough of them \
         run with their own disks. If these are lost for good, {remedy}.",
        list(&group.members),
        left.len(),
        Vec::from_iter(causes).join("; "),
    ))
}
