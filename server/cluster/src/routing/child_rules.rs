//! Which groups may be the home of a child, and how a node's routing follows the rules with `EACH`.

use bailiwick_directory::directory::ChildRule;
use bailiwick_keyspace::PrefixMap;
use bailiwick_replication::GroupId;

use crate::node_core::NodeCore;
use crate::residency;

impl NodeCore {
    /// The region that has a majority of a group's members.
    #[must_use]
    pub fn region_of_group(&self, group: GroupId) -> Option<String> {
        let regions = self.regions_of_members(group);
        let has_majority =
            |it: &&String| 2 * regions.iter().filter(|other| other == it).count() > regions.len();
        regions.iter().find(has_majority).cloned()
    }

    /// The groups in which the users of a region are to have keys that begin like this: those that
    /// are wholly there, or else those with a majority there.
    #[must_use]
    pub fn homes_in(&self, region: &str, prefix: &[u8]) -> Vec<GroupId> {
        let mut groups = Vec::from_iter(self.known_groups());
        groups.retain(|it| {
            self.region_of_group(*it).as_deref() == Some(region)
                && residency::check_group(self, &self.policies(), prefix, *it).is_ok()
                && !self.seems_lost(*it)
                && !self.seems_full(*it)
        });
        let is_whole = |it: &GroupId| self.regions_of_members(*it).iter().all(|it| it == region);
        if groups.iter().any(is_whole) {
            groups.retain(is_whole);
        }
        groups
    }

    /// Brings the rules by which this node looks for children up to date with the policies and groups.
    pub fn refresh_child_rules(&self) {
        let (Some(cluster_node), policies) = (self.cluster_node(), self.policies()) else {
            return;
        };
        let (host, view) = (cluster_node.host(), cluster_node.directory.view());
        let cluster = host.cluster();
        let region = cluster.node(host.me().node).map_or("", |it| &it.region);
        let rules = PrefixMap::from_iter(policies.iter().filter_map(|(prefix, policy)| {
            let delimiter = vec![policy.each.as_ref()?.delimiter];
            let groups = self.homes_in(region, prefix);
            let policies = policies.version();
            Some((
                prefix.to_vec(),
                ChildRule {
                    delimiter,
                    groups,
                    policies,
                },
            ))
        }));
        if !rules.is_empty() || view.children().has_rules() {
            let heard = cluster_node.cluster_members.members_snapshot();
            let lost = view.groups().filter(|group| {
                let alive = group
                    .members
                    .iter()
                    .filter(|it| it.node == host.me().node || heard.is_alive(it.node));
                self.seems_lost(group.id) || 2 * alive.count() <= group.members.len()
            });
            view.children().doubt(lost.map(|it| it.id).collect());
            view.children().set_rules(rules);
            view.children()
                .set_time(bailiwick_group::group::clock::boot_ns() / 1_000_000);
        }
    }

    /// Whether so many members have full disks that a group takes no writes.
    fn seems_full(&self, group: GroupId) -> bool {
        self.cluster_node().is_some_and(|node| {
            let (heard, view) = (
                node.cluster_members.members_snapshot(),
                node.directory.view(),
            );
            let members = view.group(group).map_or(&[][..], |it| &it.members);
            2 * members.iter().filter(|it| heard.is_full(it.node)).count() >= members.len().max(1)
        })
    }

    /// The region of each member; an empty name for one that is not known.
    fn regions_of_members(&self, group: GroupId) -> Vec<String> {
        let Some(cluster_node) = self.cluster_node() else {
            return Vec::new();
        };
        let (cluster, view) = (cluster_node.host().cluster(), cluster_node.directory.view());
        let members = view.group(group).into_iter().flat_map(|it| &it.members);
        let regions = members.map(|it| cluster.node(it.node).map(|it| it.region.clone()));
        regions.map(Option::unwrap_or_default).collect()
    }
}
