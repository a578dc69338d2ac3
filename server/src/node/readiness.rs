//! Whether the node can serve clients, and the errors for them while it cannot.
//!
//! **Invariant: a node that says it is ready has loaded, reaches the leader and a majority of each
//! of its groups, and keeps up with them.** `/readyz`, `CLUSTER INFO`, the metric and systemd's
//! status all come from [`Node::readiness`]. PING is weaker: it fails while the node loads and
//! catches up after a start, but not without a majority. Libraries drop connections whose PING
//! fails, and open prefixes and `READONLY` reads would still be served on them.
//!
//! The code of errors is always `LOADING`: libraries know that it is temporary, and try again or let a
//! connection wait. The text gives the reason, since a node that waits for others would wait for
//! ever if nobody started them.

use bailiwick_cluster::routing::topology::Topology;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::Observer as _;
use bailiwick_group::health::Health;
use bailiwick_replication::NodeId;
use bailiwick_replication::link::LinkState;
use bailiwick_state_machine::commands::CommandError;

use super::Node;

/// Maximum number of nodes named in an error; the log names all.
const NAMED: usize = 8;

/// The reasons why a node is not ready. Anybody may ask, so they name nothing of the cluster.
const CLOSING: &str = "ERR the node is shutting down";
const LOADING: &str =
    "LOADING the node is loading its data, or waits for the other nodes of a new cluster";
const NO_LEADER: &str =
    "CLUSTERDOWN a group of this node has no leader within reach; see GROUP LIST and the log";
const STALLED: &str = "MISCONF the disk of the node does not respond; see the log";
/// The reason of a node whose next start would not find all files.
pub(crate) const FILES_GONE: &str = "MISCONF files of the data directory were removed; see the log";
const BEHIND: &str = "LOADING the node is catching up with its group; see GROUP INFO";

impl Node {
    /// Says whether clients should be sent to this node.
    ///
    /// # Errors
    /// The reason why not: a code and a sentence.
    pub fn readiness(&self) -> Result<(), &'static str> {
        if self.attention.has(Condition::Closing) {
            Err(CLOSING)
        } else if self.attention.has(Condition::Loading) {
            Err(LOADING)
        } else if self.core.group_replicas.is_disk_stalled() {
            Err(STALLED)
        } else if self
            .core
            .group()
            .is_some_and(|group| group.disk_space().lacks_files())
        {
            Err(FILES_GONE)
        } else if self.topology().is_some_and(|all| !has_leaders(&all)) {
            Err(NO_LEADER)
        } else if self.has_group(|health| !health.keeps_up) {
            Err(BEHIND)
        } else {
            Ok(())
        }
    }

    /// Fails while the node, after its start, is getting what its groups have decided without it.
    /// It never fails after a success, since clients would drop connections that they are using.
    ///
    /// # Errors
    /// The error for PING.
    pub fn check_started(&self) -> Result<(), CommandError> {
        let may_answer = |link: &LinkState| !matches!(link, LinkState::Down | LinkState::Refused);
        // A node that finds nobody has nothing to wait for.
        let has_company = || {
            let links = self.core.host().map(|host| host.link_status());
            let mut links = links.iter().flatten();
            links.any(|link| may_answer(&link.state))
        };
        match self.notifications.health().has_started(has_company) {
            true => Ok(()),
            false => Err(CommandError::text(BEHIND)),
        }
    }

    /// Whether this node reaches the majority of none of its groups; if it has none, of no group at
    /// all. The rest of the cluster may then be going on without it.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        if self.core.host().is_none_or(|host| host.is_lone()) {
            return false;
        }
        let groups = self.core.group_replicas.all();
        let own = || groups.values().filter(|it| it.standing().takes_part());
        if own().next().is_some() {
            return own().all(|group| self.core.round_trip(group.id()).is_none());
        }
        self.topology()
            .is_some_and(|all| !all.groups.values().any(|it| all.reaches_majority(it)))
    }

    /// Whether this node can stop without taking the majority from a group that has another member
    /// missing or behind.
    #[must_use]
    pub fn may_stop(&self) -> bool {
        !self.has_group(|health| health.is_needed)
    }

    /// Whether this node is a member of a replicated group in which its health is like that.
    fn has_group(&self, is_meant: impl Fn(&Health) -> bool) -> bool {
        self.notifications.health().any(is_meant)
    }

    /// Returns the reason why commands that need data cannot run yet.
    #[must_use]
    pub fn why_not_ready(&self) -> CommandError {
        let has_cluster = self.core.place().is_some();
        if !has_cluster && !self.settings.load().joining.seeds().is_empty() {
            return CommandError::text(
                "LOADING This node waits to join its cluster; its log says why",
            );
        }
        let Some((group, group_replica)) = self
            .core
            .group()
            .and_then(|group| Some((group, group.group_replica()?)))
        else {
            return CommandError::Loading;
        };
        if group.databases().is_none_or(|databases| databases > 0) {
            // It has its data, and opens in a moment.
            return CommandError::Loading;
        }
        let own = group_replica.node();
        if group.standing().is_stranger() {
            return CommandError::composed(format!(
                "LOADING Node {own} has a new data directory, but its group knows it with another \
                 one. Start it with that one, or let it in on another node: GROUP REPLACE {} {own}",
                group_replica.group_name()
            ));
        }
        let host = group_replica.host();
        if !host.config().has_file || !host.cluster().root().nodes.contains(&own) {
            return CommandError::composed(format!(
                "LOADING Node {own} waits for a link to its cluster; see CLUSTER LINKS, also on the \
                 other nodes, which must be able to connect to its advertised peer address"
            ));
        }
        let missing = self.missing_nodes();
        CommandError::composed(if missing.is_empty() {
            format!("LOADING Node {own} waits for the other nodes to begin the cluster with it")
        } else {
            format!(
                "LOADING Node {own} waits for {}: a new cluster begins when all of its nodes have \
                 met once",
                named(&missing)
            )
        })
    }

    /// Returns the nodes of the cluster that cannot be reached.
    #[must_use]
    pub fn missing_nodes(&self) -> Vec<NodeId> {
        let Some(host) = self.core.host() else {
            return Vec::new();
        };
        let cluster = host.cluster();
        let connected = self.connected();
        let ids = cluster.nodes.iter().map(|node| node.id);
        ids.filter(|id| *id != host.me().node && !connected.contains(id))
            .collect()
    }
}

/// Whether all groups of this node have a leader; for a node without groups, whether any has. The
/// loss of a distant region must not take all other nodes out of service.
fn has_leaders(topology: &Topology) -> bool {
    let is_led = |group| topology.working_leader(group).is_some();
    let groups = || topology.groups.values();
    let mut own = groups().filter(|group| group.members.contains(&topology.me));
    own.all(is_led) && groups().any(is_led)
}

/// Formats nodes as `node 2`, `nodes 2 and 3`, or `nodes 1, 2 and 5 more`.
pub(crate) fn named(nodes: &[NodeId]) -> String {
    let shown = nodes.iter().take(NAMED).map(ToString::to_string);
    let mut shown: Vec<String> = shown.collect();
    if nodes.len() > NAMED {
        shown.push(format!("{} more", nodes.len() - NAMED));
    }
    match shown.split_last() {
        None => "other nodes".to_owned(),
        Some((only, [])) => format!("node {only}"),
        Some((last, others)) => format!("nodes {} and {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_nodes_are_named_as_far_as_they_are_few() {
        let named = |ids: std::ops::Range<u64>| named(&ids.map(NodeId).collect::<Vec<_>>());
        assert_eq!(named(2..3), "node 2");
        assert_eq!(named(2..4), "nodes 2 and 3");
        assert_eq!(named(1..4), "nodes 1, 2 and 3");
        assert_eq!(named(1..12), "nodes 1, 2, 3, 4, 5, 6, 7, 8 and 3 more");
    }
}
