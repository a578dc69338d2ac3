//! Ports for the nodes of a demo.
//!
//! They are chosen outside the range from which the kernel takes ports for outgoing connections, of
//! which a demo makes many. Another process may still take one before the node listens there;
//! `nodes` then starts over.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, TcpListener};

use bailiwick_directory::cluster_file::{Address, Cluster};

/// Lowest port to choose; those below are used for too much else.
const FIRST: u16 = 10_000;
/// The kernel's default for its first outgoing port, used if its range is unknown.
const FIRST_OUTGOING: u16 = 32_768;
/// Number of attempts for each port.
const ATTEMPTS: usize = 100;

/// Returns pairs of free addresses, for clients and for other nodes.
///
/// # Errors
/// There are not enough free ports.
pub(super) fn free_pairs(nodes: usize) -> io::Result<Vec<(Address, Address)>> {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let ports = range_below(&range);
    // All ports are held until the last is chosen, so that no two are the same.
    let mut held: Vec<TcpListener> = Vec::new();
    for _ in 0..2 * nodes * ATTEMPTS {
        if held.len() == 2 * nodes {
            break;
        }
        held.extend(TcpListener::bind((
            Ipv4Addr::LOCALHOST,
            fastrand::u16(ports.clone()),
        )));
    }
    // The kernel's range may cover nearly all ports; then the kernel chooses.
    while held.len() < 2 * nodes {
        held.push(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?);
    }
    let addresses = held.iter().map(TcpListener::local_addr);
    let addresses = addresses.collect::<io::Result<Vec<_>>>()?;
    let pairs = addresses.as_chunks::<2>().0.iter();
    Ok(pairs.map(|pair| (pair[0].into(), pair[1].into())).collect())
}

/// Returns a free port for each node, other than those that the cluster is about to listen on.
///
/// # Errors
/// There are not enough free ports.
pub(super) fn for_http(cluster: &Cluster) -> io::Result<Vec<u16>> {
    let nodes = &cluster.nodes;
    let is_unused = |port: &u16| {
        nodes
            .iter()
            .all(|node| ![node.client.port(), node.peer.port()].contains(port))
    };
    // Of four ports for each node, the cluster can have at most two.
    let pairs = free_pairs(2 * nodes.len())?;
    let free = pairs
        .iter()
        .flat_map(|(one, other)| [one.port(), other.port()]);
    Ok(free.filter(is_unused).take(nodes.len()).collect())
}

/// Returns the ports below the kernel's range, given as `first last`. The result is never empty.
fn range_below(range: &str) -> std::ops::Range<u16> {
    let first = range.split_whitespace().next();
    let first = first.and_then(|first| first.parse().ok());
    FIRST..first.unwrap_or(FIRST_OUTGOING).max(FIRST + 1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_are_below_those_of_outgoing_connections() {
        assert_eq!(range_below("32768\t60999\n"), 10_000..32_768);
        assert_eq!(range_below("20000 60999"), 10_000..20_000);
        assert_eq!(range_below(""), 10_000..32_768);
        assert_eq!(range_below("1024\t65535\n"), 10_000..10_001);
    }

    #[test]
    fn no_port_is_there_twice() {
        let pairs = free_pairs(20).unwrap();
        let ports: BTreeSet<u16> = pairs
            .iter()
            .flat_map(|(client, peer)| [client.port(), peer.port()])
            .collect();
        assert_eq!(ports.len(), 40);
    }
}
