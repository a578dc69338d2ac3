//! Checks whether the cluster's file still matches the cluster's decisions.
//!
//! The file defines how a cluster starts; afterwards groups and prefixes are in the logs. Editing
//! the file later has no effect on them, and the operator must not believe otherwise. So a node
//! that has started reports once what differs, and which commands would apply it.
//!
//! Not here: settings that take effect by themselves, which are the preferred leaders
//! (`group::member`) and addresses, and the groups and prefixes of a cluster that is being founded
//! (`handoff::bootstrap`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::{Placement, Status};
use bailiwick_authority::policy::{Policies, Policy};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_directory::cluster_file::{Cluster, GroupEntry, PrefixEntry, SpreadRule};
use bailiwick_directory::directory::{ROOT_GROUP, View};
use bailiwick_replication::{Feature, GroupId, NodeId};

use crate::handoff::{bootstrap, order};
use crate::planner;

/// Time for which the directory must not have changed, so that records on their way to this node
/// have arrived.
const CALM: Duration = Duration::from_secs(3);
/// Additional wait of a node that cannot know whether the cluster has been founded.
const FOUNDING: Duration = Duration::from_secs(30);
/// Maximum number of names that are shown; further ones are only counted.
const SHOWN_MAX: usize = 8;

/// A single difference.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Difference {
    /// The statement in the file.
    file: String,
    /// The actual state of the cluster.
    cluster: String,
    /// The command that would apply the file.
    command: String,
}

/// Waits until there is something to compare with, and then compares once.
pub(super) struct Review {
    began: Instant,
    /// The last known generation of the directory, and since when it has been unchanged.
    seen: (u64, Instant),
    is_done: bool,
}

impl Review {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            began: now,
            seen: (0, now),
            is_done: false,
        }
    }

    /// Compares, if it is time to do so.
    pub(super) fn turn(&mut self, node: &NodeCore) {
        let (false, Some(cluster_node)) = (self.is_done, node.cluster_node()) else {
            return;
        };
        // What a partial directory lacks would look like a difference.
        if !cluster_node.host().config().has_file || cluster_node.overlay.is_partial() {
            return;
        }
        let view = cluster_node.directory.snapshot();
        let now = Instant::now();
        if self.seen.0 != view.generation() {
            self.seen = (view.generation(), now);
        }
        let root = view.group(ROOT_GROUP);
        let is_known = root.is_some_and(|root| root.configuration > 0);
        if !is_known || now < self.seen.1 + CALM {
            return;
        }
        let cluster = cluster_node.host().cluster();
        let member = node.group_replicas.get(ROOT_GROUP);
        let is_founded = match member.filter(|group| group.standing().takes_part()) {
            Some(group) => !bootstrap::is_due(node, &group),
            None if founding_may_wait(node, &cluster, &view) => {
                self.began = now;
                false
            }
            None => now >= self.began + FOUNDING,
        };
        if !is_founded {
            return;
        }
        // A root group of an older version has no rules.
        let placement = planner::order::placement(node)
            .or_else(|| (!node.has(Feature::PLANNER)).then(Placement::default));
        let is_settled =
            || !(cluster.prefixes.iter()).any(|it| may_be_moving(node, it, &cluster, &view));
        match placement.filter(|_| is_settled()) {
            Some(placement) => {
                self.is_done = true;
                tell(&cluster, &view, &placement, &node.policies());
            }
            None => self.seen.1 = Instant::now(),
        }
    }
}

/// Whether a group of the file has not begun, and one of its nodes is missing.
fn founding_may_wait(node: &NodeCore, cluster: &Cluster, view: &View) -> bool {
    let Some(host) = node.host().filter(|host| host.links().is_mesh()) else {
        return false;
    };
    let is_missing = |id: &NodeId| *id != host.me().node && host.linked(*id).is_none();
    cluster.groups.iter().skip(1).any(|entry| {
        let has_begun = view
            .group_named(&entry.name)
            .is_some_and(|it| it.configuration > 0);
        !has_begun && entry.nodes.iter().any(is_missing)
    })
}

/// Whether a prefix is not where the file wants it, but its move may be under way. The directory
/// shows a move only when it has ended, so the group that decides about the prefix is asked.
fn may_be_moving(node: &NodeCore, entry: &PrefixEntry, cluster: &Cluster, view: &View) -> bool {
    if prefix_differs(entry, cluster, view).is_none() {
        return false;
    }
    let prefix = entry.prefix.as_bytes();
    let parent = order::parent_owner(view, prefix);
    if node.seems_lost(parent) {
        return true;
    }
    let status = match order::run(node, parent, &[b"_STATUS".to_vec(), prefix.to_vec()]) {
        Ok(Reply::Bulk(Some(text))) => Status::parse(&String::from_utf8_lossy(&text)),
        _ => None,
    };
    let listed = view.owner_of_prefix(prefix).map(|owner| owner.group);
    status.is_none_or(|status| {
        (status.delegated).is_some_and(|it| it.moving.is_some() || Some(it.group) != listed)
    })
}

fn tell(cluster: &Cluster, view: &View, placement: &Placement, policies: &Policies) {
    let rules = cluster
        .prefixes
        .iter()
        .filter_map(|entry| policy_differs(entry, policies));
    for found in differences(cluster, view, placement)
        .into_iter()
        .chain(rules)
    {
        tracing::warn!(
            file = found.file,
            cluster = found.cluster,
            command = found.command,
            "the cluster's file differs from what the cluster has decided, which takes precedence; \
             correct the file, or run the command"
        );
    }
    for entry in &cluster.prefixes {
        if order::refuse_pattern(entry.prefix.as_bytes()).is_err() {
            tracing::warn!(
                prefix = entry.prefix,
                "the cluster's file has a pattern for a prefix: it matches keys that begin with \
                 exactly these characters, the star included"
            );
        }
    }
    let others = unnamed(cluster, view);
    if !others.is_empty() {
        let shown: Vec<&str> = others.iter().take(SHOWN_MAX).map(String::as_str).collect();
        tracing::info!(
            count = others.len(),
            prefixes = shown.join(" "),
            "prefixes that are not in the cluster's file stay as they are; PREFIX DROP removes a \
             prefix"
        );
    }
}

/// The differences between the file and the directory.
fn differences(cluster: &Cluster, view: &View, placement: &Placement) -> Vec<Difference> {
    let groups = cluster.groups.iter().enumerate();
    let groups = groups.filter_map(|(at, entry)| group_differs(entry, at == 0, view, placement));
    let prefixes = cluster.prefixes.iter();
    let prefixes = prefixes.filter_map(|entry| prefix_differs(entry, cluster, view));
    let spreads = cluster.prefixes.iter();
    let spreads = spreads.filter_map(|entry| spread_differs(entry, cluster, view, placement));
    groups.chain(prefixes).chain(spreads).collect()
}

fn policy_differs(entry: &PrefixEntry, policies: &Policies) -> Option<Difference> {
    let (wanted, none) = (&entry.policy, Policy::default());
    let known = policies.own(entry.prefix.as_bytes()).unwrap_or(&none);
    let follows = |it: &Policy| it.each.is_some_and(|each| each.follow_seconds.is_some());
    let removals = [
        (
            "WITHIN NO",
            known.within.is_some() && wanted.within.is_none(),
        ),
        (
            "READERS NO",
            known.readers.is_some() && wanted.readers.is_none(),
        ),
        ("EACH NO", known.each.is_some() && wanted.each.is_none()),
        (
            "FOLLOW NO",
            follows(known) && wanted.each.is_some() && !follows(wanted),
        ),
    ];
    let removals = removals
        .into_iter()
        .filter(|it| it.1)
        .map(|it| it.0.to_owned());
    let words = Vec::from_iter(
        (*wanted != none)
            .then(|| wanted.to_string())
            .into_iter()
            .chain(removals),
    );
    let shown = |it: &Policy| match *it == none {
        true => "no rules".to_owned(),
        false => format!("the rules {it}"),
    };
    (wanted != known).then(|| Difference {
        file: format!("prefix '{}' has {}", entry.prefix, shown(wanted)),
        cluster: format!("it has {}", shown(known)),
        command: format!("PREFIX SET {:?} {}", entry.prefix, words.join(" ")),
    })
}

fn spread_differs(
    entry: &PrefixEntry,
    cluster: &Cluster,
    view: &View,
    placement: &Placement,
) -> Option<Difference> {
    let order = placement.spreads.get(entry.prefix.as_bytes());
    let rule = order.and_then(|it| it.rule.parse::<SpreadRule<u32>>().ok());
    let rule = rule.map(|it| it.map(|id| group_name(GroupId(id), cluster, view)));
    let is_same = match (&rule, &entry.spread) {
        (Some(SpreadRule::Groups(known)), Some(SpreadRule::Groups(wanted))) => {
            BTreeSet::from_iter(known) == BTreeSet::from_iter(wanted)
        }
        (known, wanted) => known == wanted,
    };
    let shown = |rule: &Option<SpreadRule<String>>| match rule {
        Some(rule) => format!("spread over {rule}"),
        None => "not spread".to_owned(),
    };
    let wanted = entry
        .spread
        .as_ref()
        .map_or("NO".to_owned(), ToString::to_string);
    (!is_same).then(|| Difference {
        file: format!("prefix '{}' is {}", entry.prefix, shown(&entry.spread)),
        cluster: format!("it is {}", shown(&rule)),
        command: format!("PREFIX SET {:?} SPREAD {wanted}", entry.prefix),
    })
}

fn group_name(id: GroupId, cluster: &Cluster, view: &View) -> String {
    match view.group(id) {
        _ if id == ROOT_GROUP => cluster.root().name.clone(),
        Some(known) => known.name.clone(),
        None => format!("#{}", id.0),
    }
}

fn group_differs(
    entry: &GroupEntry,
    is_root: bool,
    view: &View,
    placement: &Placement,
) -> Option<Difference> {
    let name = &entry.name;
    let file = format!("group '{name}' has nodes {}", list(&entry.nodes));
    let known = match is_root {
        true => view.group(ROOT_GROUP),
        false => view.group_named(name),
    };
    let Some(known) = known else {
        return Some(Difference {
            file,
            cluster: "there is no such group".to_owned(),
            command: match &entry.rule {
                Some(rule) => format!("GROUP CREATE {name} {rule}"),
                None => format!("GROUP CREATE {name} NODES {}", list(&entry.nodes)),
            },
        });
    };
    let rule = placement.rules.get(&known.id);
    if entry.rule.is_some() || rule.is_some() {
        // The members are the planner's business.
        let wanted = entry.rule.as_ref().map(ToString::to_string);
        let shown = |rule: Option<&String>| {
            rule.map_or("no rule".to_owned(), |it| format!("the rule {it}"))
        };
        return (wanted.as_ref() != rule).then(|| Difference {
            file: format!("group '{name}' has {}", shown(wanted.as_ref())),
            cluster: format!("it has {}", shown(rule)),
            command: format!("GROUP SET {name} {}", wanted.as_deref().unwrap_or("MANUAL")),
        });
    }
    let members: BTreeSet<NodeId> = known.members.iter().map(|member| member.node).collect();
    let wanted: BTreeSet<NodeId> = entry.nodes.iter().copied().collect();
    // New members join before old ones leave.
    let joins = wanted.difference(&members);
    let joins = joins.map(|node| format!("GROUP ADD {name} {node}"));
    let leaves = members.difference(&wanted);
    let leaves = leaves.map(|node| format!("GROUP REMOVE {name} {node}"));
    let commands: Vec<String> = joins.chain(leaves).collect();
    (!commands.is_empty()).then(|| Difference {
        file,
        cluster: format!("it has nodes {}", list(&members)),
        command: commands.join("; "),
    })
}

fn prefix_differs(entry: &PrefixEntry, cluster: &Cluster, view: &View) -> Option<Difference> {
    let PrefixEntry { prefix, group, .. } = entry;
    let owner = view.owner_of_prefix(prefix.as_bytes());
    let name = owner.map(|owner| group_name(owner.group, cluster, view));
    if name.as_ref() == Some(group) {
        return None;
    }
    Some(Difference {
        file: format!("prefix '{prefix}' belongs to group '{group}'"),
        command: match &name {
            Some(_) => format!("PREFIX MOVE {prefix} GROUP {group}"),
            None => format!("PREFIX CREATE {prefix} GROUP {group}"),
        },
        cluster: match name {
            Some(name) => format!("it belongs to group '{name}'"),
            None => "there is no such prefix".to_owned(),
        },
    })
}

/// The prefixes that the file does not name, if it names any.
fn unnamed(cluster: &Cluster, view: &View) -> Vec<String> {
    if cluster.prefixes.is_empty() {
        return Vec::new();
    }
    let is_named = |prefix: &[u8]| {
        let mut entries = cluster.prefixes.iter();
        entries.any(|entry| entry.prefix.as_bytes() == prefix)
    };
    let all = view.under(b"").map(|(prefix, _)| prefix);
    let others = all.filter(|prefix| !prefix.is_empty() && !is_named(prefix));
    others
        .map(|prefix| prefix.escape_ascii().to_string())
        .collect()
}

fn list<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(ToString::to_string).collect();
    nodes.join(" ")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bailiwick_authority::authority::SpreadOrder;

    use super::*;
    use bailiwick_directory::directory::Directory;
    use bailiwick_directory::directory::keys::KeyPins;
    use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord};

    fn cluster(rest: &str) -> Cluster {
        let mut text = "cluster = \"shop\"\n".to_owned();
        for id in 1..=4 {
            text += &format!(
                "[[node]]\nid = {id}\nregion = \"eu\"\nclient = \"h:{id}\"\npeer = \"h:{id}0\"\n"
            );
        }
        Cluster::parse(&(text + rest)).expect("a file")
    }

    /// Nodes 1 to 3 are the root group, which has handed out `eu:`.
    fn view(prefix: &[u8], owner: u32) -> Arc<View> {
        let member = |node| DirectoryMember {
            node: NodeId(node),
            disk: node,
        };
        let root = GroupRecord {
            id: ROOT_GROUP,
            name: "root".to_owned(),
            configuration: 4,
            members: [1, 2, 3].map(member).to_vec(),
            hash_seed: 0,
            databases: 1,
        };
        let directory = Directory::new(root, KeyPins::new());
        directory.learn_prefix(prefix, 2, Some(GroupId(owner)));
        directory.snapshot()
    }

    const ROOT: &str = "[[group]]\nname = \"root\"\nnodes = [1, 2, 3]\n";

    fn commands(file: &str, view: &View) -> Vec<String> {
        let found = differences(&cluster(file), view, &Placement::default()).into_iter();
        found.map(|difference| difference.command).collect()
    }

    #[test]
    fn rules_that_differ_are_named_with_the_command_that_applies_the_file() {
        use bailiwick_authority::policy::PolicyChange;
        let change = |text: &str| {
            let words = Vec::from_iter(text.split(' ').map(str::as_bytes));
            PolicyChange::parse(&words, &|it| it == b"eu" || it == b"us").unwrap()
        };
        let entry = PrefixEntry {
            prefix: "a:".to_owned(),
            group: "root".to_owned(),
            spread: None,
            policy: change("WITHIN eu").apply(Policy::default()).unwrap(),
        };
        let known = |text| Policies::default().with(b"a:", &change(text)).unwrap();
        assert_eq!(policy_differs(&entry, &known("WITHIN eu")), None);
        let found = policy_differs(&entry, &known("READERS us")).unwrap();
        assert_eq!(found.command, r#"PREFIX SET "a:" WITHIN eu READERS NO"#);
    }

    #[test]
    fn a_file_that_says_what_is_so_is_passed_over() {
        let file = format!("{ROOT}[[prefix]]\nprefix = \"eu:\"\ngroup = \"root\"\n");
        assert_eq!(commands(&file, &view(b"eu:", 0)), [""; 0]);
        assert_eq!(unnamed(&cluster(&file), &view(b"eu:", 0)), [""; 0]);
        assert_eq!(unnamed(&cluster(&file), &view(b"us:", 0)), ["us:"]);
        // A file without prefixes leaves them to commands.
        assert_eq!(unnamed(&cluster(ROOT), &view(b"us:", 0)), [""; 0]);
    }

    #[test]
    fn the_rule_of_a_spread_prefix_is_compared() {
        let file = format!("{ROOT}[[prefix]]\nprefix = \"\"\nspread = [\"root\"]\n");
        let view = view(b"eu:", 0);
        assert_eq!(
            commands(&file, &view),
            ["PREFIX SET \"\" SPREAD GROUPS root"]
        );
        let order = SpreadOrder {
            rule: "GROUPS 0".to_owned(),
            ..SpreadOrder::default()
        };
        let placement = Placement {
            spreads: [(Vec::new(), order)].into(),
            ..Placement::default()
        };
        assert_eq!(differences(&cluster(&file), &view, &placement), []);
    }

    #[test]
    fn each_difference_comes_with_the_command_that_ends_it() {
        let file = "[[group]]\nname = \"root\"\nnodes = [1, 3, 4]\n\
                    [[group]]\nname = \"us\"\nnodes = [4, 2]\n\
                    [[prefix]]\nprefix = \"eu:\"\ngroup = \"us\"\n\
                    [[prefix]]\nprefix = \"us:\"\ngroup = \"us\"\n";
        let expected = [
            "GROUP ADD root 4; GROUP REMOVE root 2",
            "GROUP CREATE us NODES 4 2",
            "PREFIX MOVE eu: GROUP us",
            "PREFIX CREATE us: GROUP us",
        ];
        assert_eq!(commands(file, &view(b"eu:", 0)), expected);
    }
}
