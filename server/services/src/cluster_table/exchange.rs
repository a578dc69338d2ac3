//! [`TableExchange`]: how nodes pass on the newest version of a table. It has no I/O and no clock.
//!
//! A node tells its peers which version it has, when a link comes up and after each change. Whoever
//! has a newer one sends it. So a table reaches every node that is linked to any other that has it,
//! and an idle cluster sends nothing.
//!
//! ```text
//! message = kind u8 | version | content
//! ```
//!
//! While there is no table, a status carries the node's *offer*, from which the first table is
//! made: its own users. Unknown kinds are ignored.

use std::collections::BTreeMap;

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::NodeId;
use bytes::Bytes;

/// The status of a node that has yet to learn whether there is a table.
const NEW_STATUS: u8 = 1;
/// The status of any other node.
const STATUS: u8 = 2;
const TABLE: u8 = 3;
/// Precedes a table that the sender had missed, since the receiver may have been cut off with it.
const MISSED: u8 = 4;

/// A node's table, and what it knows of those of its peers.
///
/// Invariant: the version of `table` never falls.
#[derive(Default)]
pub struct TableExchange {
    table: ClusterTable,
    offer: Bytes,
    /// False on a new node: that it has no table does not mean that the cluster has none.
    is_informed: bool,
    /// The latest version that is known to have been made while this node was out of touch.
    missed_version: u64,
    peers: BTreeMap<NodeId, PeerTable>,
}

/// The state of one session with a peer.
#[derive(Default)]
struct PeerTable {
    status: Option<ClusterTable>,
    is_informed: bool,
    has_our_status: bool,
    sent_version: u64,
}

impl PeerTable {
    fn version(&self) -> Option<u64> {
        self.status.as_ref().map(|status| status.version)
    }
}

impl TableExchange {
    /// The newest table that this node has.
    pub fn table(&self) -> &ClusterTable {
        &self.table
    }

    /// Takes a table that is newer than the present one.
    pub fn set_table(&mut self, table: ClusterTable) {
        assert!(table.version > self.table.version, "tables only get newer");
        self.table = table;
        self.set_informed();
    }

    pub(crate) fn set_offer(&mut self, offer: Bytes) {
        self.offer = offer;
        self.announce();
    }

    /// Notes the root group's version, which can arrive before the first status on a new link.
    pub(crate) fn note_conflict(&mut self, version: u64) {
        if self.peers.is_empty() || !self.has_spread(0) {
            self.note_missed(version);
        }
    }

    /// Notes a version from this node's replica of the root group or from the ring. Both can be
    /// faster than the first status after an outage.
    pub(crate) fn note_seen(&mut self, version: u64) {
        if !self.peers.is_empty() && self.peers.values().all(|peer| peer.status.is_none()) {
            self.note_missed(version);
        }
    }

    /// Whether a version was made while this node was out of touch.
    pub(crate) fn has_missed(&self, version: u64) -> bool {
        version <= self.missed_version
    }

    pub(crate) fn is_informed(&self) -> bool {
        self.is_informed
    }

    pub(crate) fn set_informed(&mut self) {
        self.is_informed = true;
        self.announce();
    }

    pub(crate) fn link_up(&mut self, node: NodeId) {
        self.peers.insert(node, PeerTable::default());
    }

    pub(crate) fn link_down(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// Handles a message, and returns the table that it carries, if any.
    pub(crate) fn receive(&mut self, from: NodeId, message: &[u8]) -> Option<ClusterTable> {
        let (&kind, rest) = message.split_first()?;
        let table = ClusterTable::take(&mut Reader::new(rest)).ok()?;
        // A peer that has our status before it has sent its own begins with the table.
        let is_first = (self.peers.get(&from)).is_some_and(|peer| peer.status.is_none());
        if kind == MISSED || is_first && matches!(kind, NEW_STATUS | STATUS | TABLE) {
            self.note_missed(table.version);
        }
        if let (NEW_STATUS | STATUS, Some(peer)) = (kind, self.peers.get_mut(&from)) {
            // A node that is starting drops messages, so its first status is answered.
            peer.has_our_status &= peer.status.is_some();
            peer.is_informed = kind == STATUS;
            peer.status = Some(table);
            return None;
        }
        (kind == TABLE).then_some(table)
    }

    /// Returns the messages that are due. Tables are only sent if `with_tables`.
    pub(crate) fn take_messages(&mut self, with_tables: bool) -> Vec<(NodeId, Bytes)> {
        let (version, mut table) = (self.table.version, None);
        let status = ClusterTable {
            version,
            content: if version == 0 {
                self.offer.clone()
            } else {
                Bytes::new()
            },
        };
        let kind = if self.is_informed { STATUS } else { NEW_STATUS };
        let was_missed = self.has_missed(version);
        let mut messages = Vec::new();
        for (&node, peer) in &mut self.peers {
            let is_behind = peer.version().is_some_and(|has| has < version);
            if with_tables && is_behind && peer.sent_version < version {
                peer.sent_version = version;
                messages.extend(was_missed.then(|| (node, encode(MISSED, &status))));
                let table = table.get_or_insert_with(|| encode(TABLE, &self.table));
                messages.push((node, table.clone()));
            }
            if !std::mem::replace(&mut peer.has_our_status, true) {
                messages.push((node, encode(kind, &status)));
            }
        }
        messages
    }

    /// Whether an informed peer has reported, and no peer is known to have a newer table.
    pub(crate) fn is_confirmed(&self) -> bool {
        let is_ahead = |peer: &PeerTable| peer.version() > Some(self.table.version);
        self.peers.values().any(|peer| peer.is_informed) && !self.peers.values().any(is_ahead)
    }

    /// Whether all linked peers have this version or a later one.
    pub(crate) fn has_spread(&self, version: u64) -> bool {
        self.peers
            .values()
            .all(|peer| peer.version() >= Some(version))
    }

    /// Returns the offers of the peers that have no table, and then that of this node.
    pub(crate) fn offers(&self) -> impl Iterator<Item = &Bytes> {
        let statuses = self.peers.values().filter_map(|peer| peer.status.as_ref());
        statuses.map(|status| &status.content).chain([&self.offer])
    }

    fn note_missed(&mut self, version: u64) {
        if version > self.table.version {
            self.missed_version = self.missed_version.max(version);
        }
    }

    fn announce(&mut self) {
        for peer in self.peers.values_mut() {
            peer.has_our_status = false;
        }
    }
}

fn encode(kind: u8, table: &ClusterTable) -> Bytes {
    let mut out = vec![kind];
    table.put(&mut out);
    out.into()
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const NODES: usize = 5;

    #[derive(Default)]
    struct Mesh {
        nodes: [TableExchange; NODES],
        in_flight: VecDeque<(usize, usize, Bytes)>,
    }

    impl Mesh {
        fn cut(&mut self, a: usize, b: usize) {
            self.in_flight
                .retain(|&(from, to, _)| (from, to) != (a, b) && (from, to) != (b, a));
            self.nodes[a].link_down(NodeId(b as u64));
            self.nodes[b].link_down(NodeId(a as u64));
        }

        fn link(&mut self, a: usize, b: usize) {
            self.cut(a, b);
            self.nodes[a].link_up(NodeId(b as u64));
            // The other end is still starting, and drops the first status.
            self.send(a);
            self.in_flight.retain(|&(from, to, _)| (from, to) != (a, b));
            self.nodes[b].link_up(NodeId(a as u64));
        }

        fn send(&mut self, from: usize) {
            let messages = self.nodes[from].take_messages(true).into_iter();
            self.in_flight
                .extend(messages.map(|(to, message)| (from, to.0 as usize, message)));
        }

        /// Delivers one message; false if the mesh is silent.
        fn step(&mut self) -> bool {
            (0..NODES).for_each(|node| self.send(node));
            let Some((from, to, message)) = self.in_flight.pop_front() else {
                return false;
            };
            let node = &mut self.nodes[to];
            let table = node.receive(NodeId(from as u64), &message);
            if let Some(table) = table.filter(|table| table.version > node.table().version) {
                node.set_table(table);
            }
            true
        }

        fn settle(&mut self) {
            assert!(
                (0..10_000).any(|_| !self.step()),
                "the mesh never falls silent"
            );
        }
    }

    fn table(version: u64) -> ClusterTable {
        ClusterTable {
            version,
            content: version.to_string().into(),
        }
    }

    #[test]
    fn the_newest_table_reaches_all_over_any_chain_of_links() {
        for seed in 0..500 {
            let (mut random, mut mesh, mut version) =
                (fastrand::Rng::with_seed(seed), Mesh::default(), 1);
            mesh.nodes[0].set_table(table(version));
            for _ in 0..200 {
                let a = random.usize(..NODES);
                let b = (a + random.usize(1..NODES)) % NODES;
                match random.u8(..12) {
                    0 => mesh.link(a, b),
                    1 => mesh.cut(a, b),
                    2 => {
                        version += 1;
                        mesh.nodes[a].set_table(table(version));
                    }
                    _ => _ = mesh.step(),
                }
            }
            (1..NODES).for_each(|node| mesh.link(node - 1, node));
            mesh.settle();
            for node in &mesh.nodes {
                assert_eq!(*node.table(), table(version), "seed {seed}");
                assert!(
                    node.has_spread(version) && node.is_confirmed(),
                    "seed {seed}"
                );
            }
        }
    }

    #[test]
    fn new_nodes_do_not_confirm_each_other() {
        let mut mesh = Mesh::default();
        mesh.link(0, 1);
        mesh.settle();
        assert!(!mesh.nodes[0].is_confirmed());
        mesh.nodes[1].set_informed();
        mesh.settle();
        assert!(mesh.nodes[0].is_confirmed());
    }

    #[test]
    fn a_version_that_overtakes_the_first_status_counts_as_missed() {
        let ways: [fn(&mut TableExchange); 3] = [
            |exchange| exchange.note_conflict(7),
            |exchange| exchange.note_seen(7),
            |exchange| _ = exchange.receive(NodeId(2), &encode(TABLE, &table(7))),
        ];
        for (way, arrive) in ways.into_iter().enumerate() {
            for has_status in [false, true] {
                let mut exchange = TableExchange::default();
                exchange.link_up(NodeId(2));
                if has_status {
                    exchange.receive(NodeId(2), &encode(STATUS, &ClusterTable::default()));
                }
                arrive(&mut exchange);
                assert_eq!(exchange.has_missed(7), !has_status, "way {way}");
            }
        }
    }

    #[test]
    fn a_missed_version_stays_so_when_an_earlier_one_arrives_first() {
        let mut exchange = TableExchange::default();
        exchange.link_up(NodeId(2));
        exchange.receive(NodeId(2), &encode(STATUS, &table(9)));
        exchange.set_table(table(8));
        assert!(exchange.has_missed(9) && !exchange.has_missed(10));
    }

    #[test]
    fn nodes_that_were_cut_off_together_have_both_missed_a_version() {
        let mut mesh = Mesh::default();
        mesh.link(1, 2);
        mesh.settle();
        mesh.nodes[0].set_table(table(7));
        mesh.link(0, 1);
        mesh.settle();
        mesh.nodes[0].set_table(table(8));
        mesh.settle();
        for node in &mesh.nodes[1..=2] {
            assert!(node.has_missed(7) && !node.has_missed(8));
        }
    }
}
