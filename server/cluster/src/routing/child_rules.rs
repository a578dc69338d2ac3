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
        if policies.iter().all(|it| it.1.each.is_none()) && !view.children().has_rules() {
            return;
        }
        let lost = Vec::from_iter(
            view.groups()
                .map(|it| it.id)
                .filter(|it| self.seems_down(*it)),
        );
        let mut stand_ins = PrefixMap::new();
        let rules = PrefixMap::from_iter(policies.iter().filter_map(|(prefix, policy)| {
            let delimiter = vec![policy.each.as_ref()?.delimiter];
            let mut groups = self.homes_in(region, prefix);
            if lost.contains(&view.home(prefix).1.group) {
                groups.retain(|it| !lost.contains(it));
                let may_stand_in = |it: &GroupId| {
                    !lost.contains(it)
                        && residency::check_group(self, &policies, prefix, *it).is_ok()
                };
                if let Some(group) = self.known_groups().into_iter().find(may_stand_in) {
                    stand_ins.insert(prefix, group);
                }
            }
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
        let children = view.children();
        children.doubt(lost);
        children.set_stand_ins(stand_ins);
        children.set_rules(rules);
        children.set_time(bailiwick_group::group::clock::boot_ns() / 1_000_000);
    }

    /// Like [`NodeCore::seems_lost`], but also true unless a majority is known to be alive, which works
    /// where links are opened on demand.
    #[must_use]
    pub fn seems_down(&self, group: GroupId) -> bool {
        self.cluster_node().is_some_and(|node| {
            let (heard, view) = (
                node.cluster_members.members_snapshot(),
                node.directory.view(),
            );
            let (me, members) = (
                node.host().me().node,
                view.group(group).map_or(&[][..], |it| &it.members),
            );
            let alive = members
                .iter()
                .filter(|it| it.node == me || heard.is_alive(it.node));
            self.seems_lost(group) || 2 * alive.count() <= members.len()
        })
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
