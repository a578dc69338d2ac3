//! The display of a demo with many nodes: a drawing of the ring, and a line about its state.

use std::f64::consts::TAU;
use std::io;
use std::sync::Arc;

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_replication::NodeId;
use bailiwick_replication::link::LinkState;
use bailiwick_ring::{Config, Id, Table};
use bailiwick_settings::open_files;

use crate::node::Node;

/// Radius of the drawing, in lines. A line is as high as two columns are wide.
const RADIUS: usize = 8;
/// Open files that a node needs: two for each link, and some for its threads and its log.
const FILES_A_NODE: u64 = 80;

/// Refuses a number of nodes for which the process may not open enough files.
pub(super) fn check_open_files(nodes: u32) -> io::Result<()> {
    let wanted = FILES_A_NODE * u64::from(nodes);
    match open_files::raise(wanted) {
        limit if limit < wanted => Err(io::Error::other(format!(
            "{nodes} nodes need {wanted} open files, but the system allows {limit}; raise that \
             limit (ulimit -n), or start fewer nodes"
        ))),
        _ => Ok(()),
    }
}

/// Draws the nodes as dots, with one of them at the top. Its neighbours are named beside their line.
pub(super) fn draw(cluster: &Cluster, node: NodeId) -> String {
    let ids: Vec<Id> = cluster.nodes.iter().map(|node| Id(node.id.0)).collect();
    let me = Id(node.0);
    let neighbours = Table::among(me, Config::default().successors, &ids).neighbours();
    let mut lines = vec![vec![' '; 4 * RADIUS + 3]; 2 * RADIUS + 1];
    for (ids, mark) in [(&ids[..], '.'), (&neighbours, 'o'), (&[me], '@')] {
        for id in ids {
            let (sin, cos) = (TAU * me.distance_to(*id) as f64 / u64::MAX as f64).sin_cos();
            let line = &mut lines[(RADIUS as f64 * (1.0 - cos)).round() as usize];
            line[(2.0 * RADIUS as f64 * (1.0 + sin)).round() as usize] = mark;
            if mark == 'o' {
                line.extend(format!(" {}", id.0).chars());
            }
        }
    }
    let text = |line: Vec<char>| {
        format!("    {}", String::from_iter(line))
            .trim_end()
            .to_owned()
            + "\n"
    };
    lines.into_iter().map(text).collect()
}

/// Formats the status line. The ring is closed if each running node has the next one as its
/// successor, and knows who runs.
pub(super) fn line(running: &[&Arc<Node>], nodes: usize) -> String {
    let mut up: Vec<_> = running
        .iter()
        .filter_map(|node| node.core.cluster_node())
        .collect();
    up.sort_by_key(|node| Id(node.host().me().node.0).position());
    let (mut is_closed, mut links) = (true, Vec::new());
    for (node, next) in up.iter().zip(up.iter().cycle().skip(1)) {
        let next = Id(next.host().me().node.0);
        is_closed &= node.overlay.table().successors().first() == Some(&next)
            && node.cluster_members.on_ring().len() == up.len();
        let status = node.host().link_status();
        links.push(status.iter().filter(|it| it.state == LinkState::Up).count());
    }
    format!(
        "{} of {nodes} nodes up, the ring is {}, links a node: {} to {}",
        up.len(),
        if is_closed { "closed" } else { "forming" },
        links.iter().min().unwrap_or(&0),
        links.iter().max().unwrap_or(&0),
    )
}
