//! [`Roster`]: all nodes that a cluster has or had, with their addresses. No I/O.
//!
//! Invariants: rosters that have merged the same rows are equal, in whatever order; a forgotten node
//! stays forgotten; a node that has joined keeps its key; `rows.len() <= ROWS_MAX`.

use std::collections::BTreeMap;

use bailiwick_directory::cluster_file::{Cluster, GroupEntry, Listen, NodeEntry};
use bailiwick_directory::node_key::PublicKey;
use bailiwick_replication::NodeId;
use bailiwick_state_machine::node_numbers::JOINED_MAX;

/// Maximum number of rows: those who joined, and as many from a file.
const ROWS_MAX: usize = 2 * JOINED_MAX;

/// The nodes of a cluster. It has no rows as long as the cluster's file says everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    /// The cluster's name.
    pub name: String,
    /// The root group's name and first members.
    pub root: GroupEntry,
    pub(super) rows: BTreeMap<NodeId, RosterRow>,
}

/// One node of a roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterRow {
    /// Its number, region, key, and the addresses that others use.
    pub entry: NodeEntry,
    /// The name for which its certificate must be valid, if links use certificates.
    pub certificate_name: String,
    /// Raised by the node when it changes the above; 0 if they come from a file.
    pub version: u64,
    /// True if it has its number from the root group rather than from a file.
    pub is_joined: bool,
    /// True once it has been a member of the root group, whose records it may then have signed.
    pub was_in_root: bool,
    pub is_forgotten: bool,
    /// True if it is forgotten, and its data directory is known to have no data; from level 8 on.
    pub is_erased: bool,
}

impl RosterRow {
    /// The row of a node as a file describes it.
    #[must_use]
    pub fn listed(entry: &NodeEntry) -> Self {
        Self {
            entry: NodeEntry {
                listen: Listen::default(),
                zone: String::new(),
                ..entry.clone()
            },
            certificate_name: entry.peer.host().to_owned(),
            version: 0,
            is_joined: false,
            was_in_root: false,
            is_forgotten: false,
            is_erased: false,
        }
    }

    /// The first row of a node that has joined.
    #[must_use]
    pub fn joined(entry: &NodeEntry) -> Self {
        Self {
            is_joined: true,
            ..Self::listed(entry)
        }
    }

    /// The rows of all nodes of a file.
    pub(super) fn all_of(cluster: &Cluster) -> Vec<Self> {
        let mut rows: Vec<Self> = cluster.nodes.iter().map(Self::listed).collect();
        let certificates = cluster.peer_tls.iter().flat_map(|tls| &tls.nodes);
        for (row, certificate) in rows.iter_mut().zip(certificates) {
            if let Some(name) = &certificate.name {
                row.certificate_name.clone_from(name);
            }
        }
        rows
    }

    /// Whether two nodes have joined under this number, which then belong to two clusters.
    fn contradicts(&self, other: &Self) -> bool {
        self.is_joined && other.is_joined && self.entry.key != other.entry.key
    }

    fn merged(&self, other: &Self) -> Self {
        let rank = |row: &&Self| (row.is_joined, row.version, row.description());
        Self {
            was_in_root: self.was_in_root || other.was_in_root,
            is_forgotten: self.is_forgotten || other.is_forgotten,
            is_erased: self.is_erased || other.is_erased,
            ..std::cmp::max_by_key(self, other, rank).clone()
        }
    }
}

impl Roster {
    /// A roster without rows, for a cluster whose root group began with these nodes.
    #[must_use]
    pub fn new(name: &str, root_name: &str, founders: Vec<NodeId>) -> Self {
        Self {
            name: name.to_owned(),
            root: GroupEntry {
                name: root_name.to_owned(),
                nodes: founders,
                priority: Vec::new(),
                rule: None,
            },
            rows: BTreeMap::new(),
        }
    }

    /// The row of a node.
    #[must_use]
    pub fn row(&self, node: NodeId) -> Option<&RosterRow> {
        self.rows.get(&node)
    }

    /// All rows, by number.
    pub fn rows(&self) -> impl Iterator<Item = &RosterRow> {
        self.rows.values()
    }

    /// The row of the node that has joined with this key.
    #[must_use]
    pub fn row_with(&self, key: PublicKey) -> Option<&RosterRow> {
        self.rows()
            .find(|row| row.is_joined && row.entry.key == Some(key))
    }

    /// Whether the cluster has forgotten a node.
    #[must_use]
    pub fn is_forgotten(&self, node: NodeId) -> bool {
        self.row(node).is_some_and(|row| row.is_forgotten)
    }

    /// Takes in what is new in a row. Returns the result if anything was.
    pub fn merge(&mut self, row: &RosterRow) -> Option<RosterRow> {
        let merged = match self.row(row.entry.id) {
            Some(known) if known == row || known.contradicts(row) => return None,
            Some(known) => Some(known.merged(row)).filter(|merged| merged != known)?,
            None if self.rows.len() >= ROWS_MAX => return None,
            None => row.clone(),
        };
        self.rows.insert(row.entry.id, merged.clone());
        Some(merged)
    }

    /// The row with which a node replaces what is known about it; `None` if that is right.
    #[must_use]
    pub fn correction(&self, own: &RosterRow) -> Option<RosterRow> {
        let known = self.row(own.entry.id)?;
        let mut row = RosterRow {
            version: known.version,
            is_joined: known.is_joined,
            was_in_root: known.was_in_root || own.was_in_root,
            is_forgotten: known.is_forgotten,
            is_erased: known.is_erased,
            ..own.clone()
        };
        if known.is_joined {
            row.entry.key = known.entry.key;
        }
        if row.description() != known.description() {
            row.version = row.version.saturating_add(1);
        }
        (row != *known).then_some(row)
    }

    /// Whether both describe the same cluster, and not two that were founded under one name.
    #[must_use]
    pub fn is_of_same_cluster(&self, other: &Self) -> bool {
        let differs = |row: &RosterRow| {
            other
                .row(row.entry.id)
                .is_some_and(|it| it.contradicts(row))
        };
        self.name == other.name && !self.rows().any(differs)
    }

    /// The nodes whose word on the root group counts while the directory is empty, beside its first
    /// members. These may be gone for good when all nodes start again.
    #[must_use]
    pub fn later_root_members(&self) -> Vec<NodeId> {
        let members = self.rows().filter(|row| row.was_in_root);
        members.map(|row| row.entry.id).collect()
    }

    /// The cluster as node `own` sees it, whose file or flags describe `given`. A file keeps its say
    /// about the nodes that it has numbered: it may name addresses that only this machine uses.
    #[must_use]
    pub fn apply_to(&self, given: &Cluster, own: NodeId) -> Cluster {
        let is_overruled = |id| {
            id != own
                && self
                    .row(id)
                    .is_some_and(|row| row.is_joined || row.is_forgotten)
        };
        let mut cluster = given.clone();
        cluster.nodes.retain(|node| !is_overruled(node.id));
        for row in self.rows().filter(|row| !row.is_forgotten) {
            if is_overruled(row.entry.id) || given.node(row.entry.id).is_none() {
                cluster.nodes.push(row.entry.clone());
            }
        }
        cluster
    }
}
