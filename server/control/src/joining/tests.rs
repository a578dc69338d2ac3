//! Tests of the roster and its exchange.

use bailiwick_directory::cluster_file::{Cluster, Listen, NodeEntry};
use bailiwick_directory::node_key::PublicKey;
use bailiwick_replication::NodeId;
use proptest::prelude::*;

use super::*;

fn row(id: u8, port: u16) -> RosterRow {
    RosterRow::joined(&NodeEntry {
        id: NodeId(id.into()),
        region: "eu".to_owned(),
        zone: String::new(),
        listen: Listen::default(),
        client: "[::1]:1".parse().unwrap(),
        cluster: None,
        peer: format!("host:{port}").parse().unwrap(),
        key: Some(PublicKey::new([id; 32])),
    })
}

fn roster(rows: &[RosterRow]) -> Roster {
    let mut roster = Roster::new("shop", "root", vec![NodeId(1)]);
    rows.iter().for_each(|row| drop(roster.merge(row)));
    roster
}

fn rows() -> impl Strategy<Value = Vec<RosterRow>> {
    let parts = (1..4_u8, 1..4_u16, 0..3_u64, any::<[bool; 3]>());
    let one = parts.prop_map(
        |(id, port, version, [is_joined, was_in_root, is_forgotten])| RosterRow {
            version,
            is_joined,
            was_in_root,
            is_forgotten,
            ..row(id, port)
        },
    );
    prop::collection::vec(one, 0..6)
}

proptest! {
    #[test]
    fn a_chain_of_nodes_ends_with_one_roster(parts in [rows(), rows(), rows()]) {
        let mut nodes = parts.clone().map(|rows| RosterExchange::new(roster(&rows)));
        for (node, peer) in [(0, 1), (1, 0), (1, 2), (2, 1)] {
            nodes[node].link_up(NodeId(peer));
        }
        for from in (0..3).cycle().take(30) {
            for (to, message) in nodes[from].take_messages() {
                nodes[to.0 as usize].receive(NodeId(from as u64), &message);
            }
        }
        for node in &mut nodes {
            prop_assert_eq!(node.roster(), &roster(&parts.concat()));
            prop_assert!(node.take_messages().is_empty());
        }
    }

    #[test]
    fn a_roster_reads_back_and_no_damage_panics(rows in rows(), at: usize, byte: u8) {
        let mut bytes = roster(&rows).encode();
        prop_assert_eq!(Roster::decode(&bytes), Some(roster(&rows)));
        let at = at % bytes.len();
        bytes[at] = byte;
        let _ = (Roster::decode(&bytes), Roster::decode(&bytes[..at]));
    }
}

#[test]
fn a_node_changes_its_address_but_nobody_its_key() {
    let mut known = roster(&[row(1, 9)]);
    assert_eq!(known.correction(&row(1, 9)), None);
    let mut moved = known.correction(&row(1, 2)).unwrap();
    assert_eq!(known.merge(&moved).unwrap().entry.peer.port(), 2);
    (moved.version, moved.entry.key) = (7, row(2, 1).entry.key);
    assert_eq!(known.merge(&moved), None);
    assert!(!known.is_of_same_cluster(&roster(&[moved])));
}

#[test]
fn a_file_decides_only_about_the_nodes_that_it_has_numbered() {
    let node = |id| format!("[[node]]\nid={id}\nregion='a'\nclient='c:{id}'\npeer='p:{id}'\n");
    let file = Cluster::parse(&format!(
        "cluster='shop'\n{}",
        [1, 2, 3, 4].map(node).concat()
    ))
    .unwrap();
    let mut rows = [row(2, 9), row(3, 9), row(4, 9), row(5, 9)];
    (rows[0].is_joined, rows[1].is_forgotten) = (false, true);
    let nodes = roster(&rows).apply_to(&file, NodeId(1)).nodes;
    let ports: Vec<_> = nodes.iter().map(|it| (it.id.0, it.peer.port())).collect();
    assert_eq!(ports, [(1, 1), (2, 2), (4, 9), (5, 9)]);
}
