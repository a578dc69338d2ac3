//! The founding of a new group.
//!
//! The cluster's file names the nodes that form a group at first, but members are nodes *with their
//! data directories*, which are in no file. So one node, the lowest of them, decides: when all
//! other nodes of the cluster have introduced themselves as new, it founds the group with the data
//! directories that it heard, and tells them. It decides only once. A node that has lost its data
//! directory since is a stranger to the group, and has to be admitted by `GROUP REPLACE`.
//!
//! A group that was created by another one needs none of this: its first members, including their
//! data directories, are in that group's log, and each of them begins with that. A node that has
//! lost its directory is not the member that was named.
//!
//! Why two groups are never founded: only one node founds. If it loses its own directory, it finds
//! at least one member that knows of the group, or all the others are as new as itself. That is why
//! nodes that the file does not name as members are heard, too: the group may have moved to them.

use std::collections::BTreeMap;

use bailiwick_replication::consensus::{Configuration, Member as MemberId};
use bailiwick_replication::link::Class;
use bailiwick_replication::{ConfigurationId, LogIndex, NodeId};

use super::Member;
use super::message::Message;

/// The first configuration of a group.
pub(super) const FIRST: ConfigurationId = ConfigurationId(1);

/// The conditions that a new node waits for.
pub(super) struct Bootstrap {
    /// The first members according to the cluster's file, in order.
    founders: Vec<NodeId>,
    /// All other nodes of the cluster, members or not.
    others: Vec<NodeId>,
    /// The nodes that introduced themselves as new, with their data directories.
    heard: BTreeMap<NodeId, u64>,
    /// True if the group knows this node with another data directory.
    pub(super) is_stranger: bool,
    /// True if the file names this node as a founder, but the group has gone on without it.
    has_left: bool,
    /// Time of the next report of what the founding waits for; 0 before the first check.
    say_at: u64,
}

/// Time after which a future member reports the nodes that the group waits for, in nanoseconds.
const SAY_AFTER_NS: u64 = 1_000_000_000;
/// Interval for repeating that report, in nanoseconds.
const SAY_AGAIN_NS: u64 = 10_000_000_000;

/// Maximum number of other nodes with which every node makes that report.
const NAMED_BY_ALL_MAX: usize = 15;

impl Bootstrap {
    pub(super) fn new(mut founders: Vec<NodeId>, others: Vec<NodeId>) -> Self {
        founders.sort_unstable();
        Self {
            founders,
            others,
            heard: BTreeMap::new(),
            is_stranger: false,
            has_left: false,
            say_at: 0,
        }
    }

    /// The nodes that a node without a configuration has to hear from.
    pub(super) fn needed_by(&self, own: NodeId) -> &[NodeId] {
        match self.founders.iter().position(|node| *node == own) {
            Some(0) if !self.is_stranger => &self.others,
            Some(_) => &self.founders,
            None => &[],
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.heard.remove(&node);
    }
}

impl Member {
    /// Whether this node has no group to wait for, although the cluster's file names it as a founder.
    pub(crate) fn is_former_founder(&self) -> bool {
        self.bootstrap.has_left
    }

    /// Tells a node what this one knows of the group.
    pub(super) fn introduce(&mut self, to: NodeId) {
        let configuration = self.replica.configuration();
        // Nodes that are no members only need to know about a group that is founded by its nodes.
        let is_member = configuration.members.iter().any(|member| member.node == to);
        if !is_member && self.bootstrap.others.is_empty() {
            return;
        }
        let message = Message::Introduction {
            configuration: configuration.id,
            members: configuration.members,
        };
        self.send(to, Class::Ordered, &message);
    }

    /// Tells the operator why there is no group yet.
    pub(super) fn say_whom_it_waits_for(&mut self, now: u64) {
        let bootstrap = &mut self.bootstrap;
        let waits = !bootstrap.founders.is_empty() && !bootstrap.is_stranger;
        if !waits || now < bootstrap.say_at || self.replica.configuration_id().0 > 0 {
            return;
        }
        if bootstrap.say_at == 0 {
            bootstrap.say_at = now + SAY_AFTER_NS;
            return;
        }
        bootstrap.say_at = now + SAY_AGAIN_NS;
        // Only the node that founds is sure to have links to all.
        let is_first = bootstrap.founders[0] == self.replica.member().node;
        if !is_first && bootstrap.others.len() > NAMED_BY_ALL_MAX {
            return;
        }
        // The founders are among them.
        let is_missing = |node: &&NodeId| !bootstrap.heard.contains_key(node);
        let missing = bootstrap.others.iter().filter(is_missing);
        let missing: Vec<String> = missing.map(ToString::to_string).collect();
        if missing.is_empty() {
            return;
        }
        tracing::warn!(
            group = self.shared.name(),
            missing = missing.join(" "),
            "waiting for other nodes: a new group needs all nodes of the cluster once, so that none \
             of them can know of an older group"
        );
    }

    /// Handles the introduction of another node.
    pub(super) fn note_introduction(
        &mut self,
        from: NodeId,
        id: ConfigurationId,
        members: Vec<MemberId>,
    ) {
        if self.replica.configuration_id().0 > 0 {
            return;
        }
        let own = self.replica.member();
        let Some(peer) = self.peers.get(&from) else {
            return;
        };
        if id.0 == 0 {
            self.bootstrap.heard.insert(from, peer.disk);
            return self.found();
        }
        self.bootstrap.heard.clear();
        if members.contains(&own) {
            if id == FIRST {
                self.adopt_first(members);
            }
            // Later configurations come with the log.
            return;
        }
        let is_known = members.iter().any(|member| member.node == own.node);
        if !is_known && id > FIRST && !self.options.founders.is_empty() {
            // It has lost its data directory since it left, and is now like any other node.
            self.options.founders.clear();
            self.bootstrap.founders.clear();
            self.bootstrap.has_left = true;
        }
        if is_known && !self.bootstrap.is_stranger {
            self.bootstrap.is_stranger = true;
            self.shared.standing.set_stranger();
            tracing::error!(
                group = self.shared.name(),
                node = own.node.0,
                "the data directory is new, but the group knows this node with a different \
                 directory, so it may have forgotten what it promised and does not take part. \
                 Either start it with its previous directory, or add it as a new member: GROUP \
                 REPLACE {} {}, on any other member. A group with a rule does that automatically",
                self.shared.name(),
                own.node
            );
        }
    }

    /// Enters the first configuration if it is known from the start.
    pub(super) fn begin(&mut self) {
        let members = std::mem::take(&mut self.options.first_members);
        let is_new = self.replica.configuration_id().0 == 0;
        if is_new && members.contains(&self.replica.member()) {
            self.adopt_first(members);
        }
        self.found();
    }

    /// Founds the group if this node is responsible for it, and all conditions are met.
    pub(super) fn found(&mut self) {
        let own = self.replica.member();
        let Bootstrap {
            founders,
            others,
            heard,
            ..
        } = &self.bootstrap;
        if self.replica.configuration_id().0 > 0 || founders.first() != Some(&own.node) {
            return;
        }
        if !others.iter().all(|node| heard.contains_key(node)) {
            return;
        }
        let member = |node: &NodeId| {
            if *node == own.node {
                return Some(own);
            }
            let disk = *heard.get(node)?;
            Some(MemberId { node: *node, disk })
        };
        let Some(members) = founders.iter().map(member).collect::<Option<Vec<_>>>() else {
            return;
        };
        tracing::info!(
            group = self.shared.name(),
            members = members.len(),
            "all nodes are present and new; founding the group"
        );
        self.adopt_first(members);
    }

    fn adopt_first(&mut self, members: Vec<MemberId>) {
        let first = Configuration {
            id: FIRST,
            members,
            begins_after: LogIndex::ZERO,
        };
        // The node may have fetched entries before it was introduced; they are decided and stay.
        let applied = self.replica.applied();
        self.replica.begin_configuration(first, applied);
        let nodes: Vec<NodeId> = self.peers.keys().copied().collect();
        for node in nodes {
            self.introduce(node);
        }
    }
}
