//! The first output of a demo: how to connect, and what to try.
//!
//! No line is wider than a terminal, whatever the names of the regions.

use std::fmt::Write as _;
use std::path::Path;

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_settings::config::Regions;

/// Width of the narrowest supported terminal, in columns.
pub(super) const COLUMNS: usize = 80;

/// Returns the greeting of a demo without regions.
pub(super) fn of_group(cluster: &Cluster) -> String {
    let mut text = format!(
        "A cluster of {} nodes, which keep the same data. Connect to any of them:\n\n",
        cluster.nodes.len()
    );
    for node in &cluster.nodes {
        let port = node.client.port();
        let _ = writeln!(text, "  node {}:  redis-cli -p {port}", node.id);
    }
    let port = cluster.nodes[0].client.port();
    let last = cluster.nodes[cluster.nodes.len() - 1].id;
    let group = &cluster.root().name;
    let things = [
        (
            "SET greeting hello".to_owned(),
            "then GET it from another node",
        ),
        (
            "GROUP INFO".to_owned(),
            "who leads, and how far each node is",
        ),
        (
            format!("GROUP TRANSFER {group} {last}"),
            "let another node lead",
        ),
        ("SHUTDOWN".to_owned(), "lose a node: the others go on"),
    ];
    let things = things.map(|(words, what)| (format!("{port} {words}"), what));
    text + "\nThings to try:\n" + &things_to_try(&things)
}

/// Returns the greeting of a demo with many nodes, whose directory is `data`.
pub(super) fn of_ring(cluster: &Cluster, data: &Path) -> String {
    let last = &cluster.nodes[cluster.nodes.len() - 1];
    let things = [
        ("CLUSTER RING", "its neighbours and links"),
        ("PREFIX CREATE shop: NODES 4 5 6", "a new group; all hear"),
        ("SET shop:1 hello", "links open on demand"),
        ("ROUTE EXPLAIN shop:1", "the hops of a look-up"),
        ("SHUTDOWN", "the ring closes again"),
    ];
    let things = things.map(|(words, what)| (format!("{} {words}", last.client.port()), what));
    format!(
        "A ring of {} nodes. Nodes 1, 2 and 3 keep the data, and all answer for it.\n\
         Their ports are in {}\n\n\
         Node {node} and its neighbours:\n\n{}\nThings to try on node {node}:\n{}",
        cluster.nodes.len(),
        super::layout::file_in(data).display(),
        super::ring::draw(cluster, last.id),
        things_to_try(&things),
        node = last.id,
    )
}

/// Returns the greeting of a demo with regions.
pub(super) fn of_regions(cluster: &Cluster, regions: &Regions) -> String {
    let ports = |region: &str| {
        let nodes = cluster.nodes.iter().filter(|node| node.region == region);
        let ports: Vec<u16> = nodes.map(|node| node.client.port()).collect();
        ports
    };
    let mut text = format!(
        "{} regions, {} ms from each other and back. Keys live in the region that they\n\
         are named after, and any node answers for any key. Connect to any node with\n\
         redis-cli -p PORT:\n\n",
        regions.names.len(),
        regions.round_trip.as_millis(),
    );
    for region in &regions.names {
        let ports: Vec<String> = ports(region).iter().map(u16::to_string).collect();
        let _ = writeln!(
            text,
            "  {region}, home of {region}:   ports {}",
            ports.join(" ")
        );
    }
    let name = |at: usize| regions.names[at.min(regions.names.len() - 1)].as_str();
    let (home, away) = (name(0), name(1));
    let port = |region: &str| ports(region)[0];
    let (near, far) = (port(home), port(away));
    let things = [
        (
            format!("{near} SET {home}:greeting hello"),
            "in the home region: no delay",
        ),
        (
            format!("{far} GET {home}:greeting"),
            "from another region: one round trip",
        ),
        (
            format!("{far} ROUTE EXPLAIN {home}:greeting"),
            "who answers, and where",
        ),
        (
            format!("{near} PREFIX MOVE {home}: GROUP {away}"),
            "the keys move; clients only wait a moment",
        ),
        (
            format!("{far} PREFIX INFO {home}:"),
            "where they are, and how far a move is",
        ),
        (
            format!("{near} PREFIX CREATE {home}:shop: GROUP {away}"),
            "a home of their own for some of them",
        ),
        (format!("{near} --scan"), "all keys, wherever they live"),
    ];
    let all: Vec<String> = ports(away).iter().map(u16::to_string).collect();
    text + "\nThings to try:\n"
        + &things_to_try(&things)
        + &of_rules((home, near), (away, far))
        + &format!(
            "\nTo lose a region, shut its nodes down; the others go on, and say what they miss:\n  \
             for p in {}; do redis-cli -p $p SHUTDOWN; done\n",
            all.join(" ")
        )
}

/// Returns the commands that show the rules of prefixes, given two regions with a port of each.
fn of_rules((home, near): (&str, u16), (away, far): (&str, u16)) -> String {
    if home == away {
        return String::new();
    }
    let things = [
        (
            format!("{near} PREFIX SET {home}:flags: READERS {away} FRESH"),
            "a copy there, which is never stale",
        ),
        (format!("{far} GET {home}:flags:sale"), "no delay any more"),
        (
            format!("{near} PREFIX SET room: EACH : FOLLOW 10"),
            "each room lives where it is used",
        ),
        (
            format!("{far} -r 200 -i 0.1 INCR room:7:visits"),
            "slow once; then try it from elsewhere",
        ),
        (
            format!("{far} PREFIX OWNER room:7:visits"),
            "where the room is now",
        ),
        (
            format!("{far} PREFIX SET {away}: WITHIN {away}"),
            "never on a disk elsewhere",
        ),
        (
            format!("{far} PREFIX CHECK {away}:"),
            "which nodes have its bytes, or may have",
        ),
    ];
    "\nData where its users are:\n".to_owned() + &things_to_try(&things)
}

/// Formats redis-cli arguments and their effects: side by side if there is room, otherwise one
/// below the other.
fn things_to_try(things: &[(String, &str)]) -> String {
    const BEFORE: &str = "  redis-cli -p ";
    const GAP: usize = 3;
    let width = things.iter().map(|(words, _)| words.len()).max();
    let width = width.unwrap_or(0);
    let longest = things.iter().map(|(_, what)| what.len()).max();
    let fits = BEFORE.len() + width + GAP + longest.unwrap_or(0) <= COLUMNS;
    let mut text = String::new();
    for (words, what) in things {
        let _ = if fits {
            writeln!(text, "{BEFORE}{words:<width$}   {what}")
        } else {
            writeln!(text, "{BEFORE}{words}\n      {what}")
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use bailiwick_directory::cluster_file::Address;

    use super::*;
    use crate::demo::layout;
    use bailiwick_settings::config::DemoShape;

    fn cluster(shape: &DemoShape) -> Cluster {
        let address = |port: u16| Address::from(SocketAddr::from(([127, 0, 0, 1], port)));
        let nodes = 0..layout::nodes_of(shape) as u16;
        let pairs = nodes.map(|node| (address(30_000 + node), address(40_000 + node)));
        layout::cluster_of(shape, pairs.collect())
    }

    fn assert_narrow(text: &str) {
        for line in text.lines() {
            assert!(line.len() <= COLUMNS, "{} columns: {line}", line.len());
        }
    }

    #[test]
    fn no_line_is_wider_than_a_terminal() {
        assert_narrow(&of_group(&cluster(&DemoShape::Group(7))));
        for names in [
            &["eu"][..],
            &["eu", "us", "ap"],
            &["frankfurt-1", "virginia-2"],
        ] {
            let regions = Regions {
                names: names.iter().map(ToString::to_string).collect(),
                nodes_each: 3,
                round_trip: Duration::from_millis(500),
            };
            let cluster = cluster(&DemoShape::Regions(regions.clone()));
            assert_narrow(&of_regions(&cluster, &regions));
        }
    }
}
