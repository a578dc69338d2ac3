//! The layout of a demo's cluster, and the addresses by which its nodes know each other.
//!
//! This module chooses ports, group members and prefixes. It fails if there are no free ports, or
//! the directory cannot be used.
//!
//! **Regions.** Each region has a group of all its nodes, which owns the keys that begin with the
//! region's name and a colon. The root group owns all other keys and decides about prefixes. It has
//! one node in each region, so that the loss of a single region does not keep the others from
//! creating and moving prefixes. The price is that every access to the root group's keys costs a
//! round trip between regions, as does each decision about a prefix; the display shows that cost
//! for the remaining keys.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bailiwick_authority::policy::Policy;
use bailiwick_directory::cluster_file::{
    Address, Cluster, DEFAULT_GROUP, GroupEntry, Listen, NodeEntry, PrefixEntry,
};
use bailiwick_replication::NodeId;
use bailiwick_settings::config::{ConfigError, DemoShape, Regions};

use super::relay::{Relay, RelayTarget};

/// Returns the cluster that lives in this directory, if there is one.
///
/// # Errors
/// Its file cannot be used.
pub(super) fn cluster_in(data: &Path) -> Result<Option<Cluster>, ConfigError> {
    let path = file_in(data);
    let cluster = path.exists().then(|| Cluster::load(&path));
    Ok(cluster.transpose()?)
}

/// Creates a cluster of this shape in the directory. Each node gets a pair of addresses: for
/// clients, and for other nodes.
///
/// # Errors
/// The directory cannot be used, or holds a node without its cluster.
pub(super) fn settle(
    data: &Path,
    shape: &DemoShape,
    addresses: Vec<(Address, Address)>,
) -> io::Result<Cluster> {
    let cluster = cluster_of(shape, addresses);
    // Node directories without a cluster file are somebody's data, which [`clear`] must not remove.
    let mut directories = cluster.nodes.iter().map(|node| directory_of(data, node.id));
    if let Some(found) = directories.find(|directory| directory.exists()) {
        let text = format!(
            "{} is of a cluster whose cluster.toml is gone; choose another directory",
            found.display()
        );
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
    }
    fs::write(file_in(data), cluster.to_toml())?;
    Ok(cluster)
}

/// Returns the cluster of this shape at these addresses.
pub(super) fn cluster_of(shape: &DemoShape, addresses: Vec<(Address, Address)>) -> Cluster {
    match shape {
        DemoShape::Group(_) => one_group(addresses),
        DemoShape::Ring(_) => Cluster {
            groups: vec![group(DEFAULT_GROUP, [1, 2, 3].map(NodeId).to_vec())],
            ..one_group(addresses)
        },
        DemoShape::Regions(regions) => with_regions(regions, addresses),
    }
}

/// Checks that a cluster found in the directory has the requested shape.
///
/// # Errors
/// It has another shape.
pub(super) fn check(data: &Path, cluster: &Cluster, shape: &DemoShape) -> io::Result<()> {
    let nodes = cluster.nodes.iter();
    let addresses = nodes.map(|node| (node.client.clone(), node.peer.clone()));
    let has_size = cluster.nodes.len() == nodes_of(shape);
    if has_size && cluster_of(shape, addresses.collect()) == *cluster {
        return Ok(());
    }
    let mut regions: Vec<&str> = Vec::new();
    for node in &cluster.nodes {
        if !regions.contains(&&*node.region) {
            regions.push(&node.region);
        }
    }
    let nodes = cluster.nodes.len();
    let flags = match cluster.prefixes.is_empty() {
        true => format!("--nodes {nodes}"),
        false => format!(
            "--regions {} --nodes-per-region {}",
            regions.join(","),
            nodes / regions.len()
        ),
    };
    let text = format!(
        "{} holds another demo; go on with that one by {flags}, or choose another directory",
        data.display()
    );
    Err(io::Error::new(io::ErrorKind::AlreadyExists, text))
}

/// Removes a cluster that is not running, with all its data.
///
/// # Errors
/// The directory cannot be used.
pub(super) fn clear(data: &Path, cluster: &Cluster) -> io::Result<()> {
    for node in &cluster.nodes {
        match fs::remove_dir_all(directory_of(data, node.id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    fs::remove_file(file_in(data))
}

/// Returns the data directory of a node.
pub(super) fn directory_of(data: &Path, node: NodeId) -> PathBuf {
    data.join(format!("node-{node}"))
}

/// Returns the cluster's file.
pub(super) fn file_in(data: &Path) -> PathBuf {
    data.join("cluster.toml")
}

/// Returns the number of nodes of a demo with this shape.
pub(super) fn nodes_of(shape: &DemoShape) -> usize {
    match shape {
        DemoShape::Group(nodes) | DemoShape::Ring(nodes) => *nodes as usize,
        DemoShape::Regions(regions) => regions.names.len() * regions.nodes_each as usize,
    }
}

/// Starts a relay between the regions of a cluster.
///
/// # Errors
/// It cannot be started.
pub(super) fn relay(cluster: &Cluster, round_trip: Duration) -> io::Result<Relay> {
    let target = |node: &NodeEntry| {
        let peer = node.peer.resolve()?;
        Ok(RelayTarget {
            node: node.id,
            region: node.region.clone(),
            peer: *peer.first().ok_or(io::ErrorKind::NotFound)?,
        })
    };
    let targets: Vec<RelayTarget> = cluster
        .nodes
        .iter()
        .map(target)
        .collect::<io::Result<_>>()?;
    Relay::start(&targets, round_trip)
}

/// Returns the cluster as nodes of one region see it: the nodes of other regions are behind the
/// relay.
pub(super) fn seen_from(cluster: &Cluster, region: &str, relay: &Relay) -> Cluster {
    let mut view = cluster.clone();
    for node in &mut view.nodes {
        if let Some(address) = relay.address(region, node.id) {
            node.peer = address.into();
        }
    }
    view
}

fn one_group(addresses: Vec<(Address, Address)>) -> Cluster {
    let ids: Vec<NodeId> = (1..=addresses.len() as u64).map(NodeId).collect();
    let nodes = ids.iter().zip(addresses);
    Cluster {
        name: "demo".to_owned(),
        secret: None,
        peer_tls: None,
        nodes: nodes.map(|(id, pair)| node(*id, "local", pair)).collect(),
        groups: vec![group(DEFAULT_GROUP, ids)],
        prefixes: Vec::new(),
    }
}

fn with_regions(regions: &Regions, addresses: Vec<(Address, Address)>) -> Cluster {
    let each = regions.nodes_each as usize;
    let ids: Vec<NodeId> = (1..=addresses.len() as u64).map(NodeId).collect();
    let places = regions
        .names
        .iter()
        .flat_map(|name| std::iter::repeat_n(name, each));
    let nodes = ids.iter().zip(places).zip(addresses);
    let homes = regions.names.iter().zip(ids.chunks_exact(each));
    let mut groups = vec![root_of(&ids, each)];
    groups.extend(homes.map(|(name, members)| group(name, members.to_vec())));
    let prefix = |name: &String| PrefixEntry {
        prefix: format!("{name}:"),
        group: name.clone(),
        spread: None,
        policy: Policy::default(),
    };
    Cluster {
        name: "demo".to_owned(),
        secret: None,
        peer_tls: None,
        nodes: nodes
            .map(|((id, region), pair)| node(*id, region, pair))
            .collect(),
        groups,
        prefixes: regions.names.iter().map(prefix).collect(),
    }
}

/// Returns a root group of the first node of each region. If their number is even, one more node
/// joins: an even number of members survives no more losses than the odd number below it.
fn root_of(ids: &[NodeId], each: usize) -> GroupEntry {
    let mut members: Vec<NodeId> = ids.iter().copied().step_by(each).collect();
    if members.len().is_multiple_of(2) && each > 1 {
        members.insert(1, ids[1]);
    }
    GroupEntry {
        priority: vec![ids[0]],
        ..group(DEFAULT_GROUP, members)
    }
}

fn group(name: &str, nodes: Vec<NodeId>) -> GroupEntry {
    GroupEntry {
        name: name.to_owned(),
        nodes,
        priority: Vec::new(),
        rule: None,
    }
}

fn node(id: NodeId, region: &str, (client, peer): (Address, Address)) -> NodeEntry {
    NodeEntry {
        id,
        region: region.to_owned(),
        zone: String::new(),
        listen: Listen::default(),
        client,
        cluster: None,
        peer,
        key: None,
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn addresses(count: u16) -> Vec<(Address, Address)> {
        let address = |port: u16| Address::from(SocketAddr::from(([127, 0, 0, 1], port)));
        let pairs = 0..count;
        pairs
            .map(|n| (address(7000 + n), address(8000 + n)))
            .collect()
    }

    fn regions(names: &[&str], nodes_each: u32) -> Regions {
        Regions {
            names: names.iter().map(ToString::to_string).collect(),
            nodes_each,
            round_trip: Duration::from_millis(80),
        }
    }

    fn members(cluster: &Cluster, group: &str) -> Vec<u64> {
        let nodes = &cluster.group(group).unwrap().nodes;
        nodes.iter().map(|node| node.0).collect()
    }

    #[test]
    fn each_region_owns_its_name_and_the_root_group_is_in_all_of_them() {
        let cluster = with_regions(&regions(&["eu", "us", "ap"], 3), addresses(9));
        assert_eq!(members(&cluster, "us"), [4, 5, 6]);
        assert_eq!(members(&cluster, "root"), [1, 4, 7]);
        assert_eq!(cluster.root().name, "root");
        assert_eq!(cluster.node(NodeId(6)).unwrap().region, "us");
        let prefixes = cluster.prefixes.iter();
        let prefixes: Vec<_> = prefixes
            .map(|entry| (&*entry.prefix, &*entry.group))
            .collect();
        assert_eq!(prefixes, [("eu:", "eu"), ("us:", "us"), ("ap:", "ap")]);
        assert_eq!(Cluster::parse(&cluster.to_toml()).unwrap(), cluster);
    }

    #[test]
    fn the_root_group_has_an_odd_number_of_members_where_it_can() {
        let roots = [
            (&["a", "b"][..], 3, &[1, 2, 4][..]),
            (&["a", "b"], 1, &[1, 2]),
        ];
        for (names, each, expected) in roots {
            let count = names.len() as u16 * each as u16;
            let cluster = with_regions(&regions(names, each), addresses(count));
            assert_eq!(members(&cluster, "root"), expected);
        }
    }

    #[test]
    fn a_region_sees_its_own_nodes_as_they_are_and_others_behind_the_relay() {
        let cluster = with_regions(&regions(&["eu", "us"], 2), addresses(4));
        let relay = relay(&cluster, Duration::ZERO).unwrap();
        let view = seen_from(&cluster, "us", &relay);
        let is_same = |id: u64| {
            let (node, seen) = (cluster.node(NodeId(id)), view.node(NodeId(id)));
            assert_eq!(node.unwrap().client, seen.unwrap().client);
            node.unwrap().peer == seen.unwrap().peer
        };
        assert_eq!([1, 2, 3, 4].map(is_same), [false, false, true, true]);
    }

    #[test]
    fn a_directory_goes_on_with_its_own_demo_and_says_which_that_is() {
        let data = Path::new("d");
        let regions = DemoShape::Regions(regions(&["eu", "us"], 2));
        let (group, four) = (DemoShape::Group(3), DemoShape::Group(4));
        let with_regions = cluster_of(&regions, addresses(4));
        let told = |cluster, shape| check(data, cluster, shape).map_err(|error| error.to_string());
        assert_eq!(told(&with_regions, &regions), Ok(()));
        let flags = "--regions eu,us --nodes-per-region 2";
        let expected = format!(
            "d holds another demo; go on with that one by {flags}, or choose another directory"
        );
        assert_eq!(told(&with_regions, &four), Err(expected));
        let plain = cluster_of(&group, addresses(3));
        assert_eq!(told(&plain, &group), Ok(()));
        assert!(told(&plain, &regions).unwrap_err().contains("--nodes 3,"));
    }
}
