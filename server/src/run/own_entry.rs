//! The entry that a node without a cluster file makes for itself: its peer port, and the addresses
//! that it tells others.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::{fs, io};

use bailiwick_control::joining::JoinError;
use bailiwick_directory::cluster_file::{Address, DEFAULT_REGION, Listen, NodeEntry, Port};
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::HostConfig;
use bailiwick_replication::NodeId;
use bailiwick_replication::net::ListeningPort;
use bailiwick_settings::config::Settings;

use crate::node::Addresses;

/// The number of the node that founds a cluster, and of any other until it has its own.
pub(super) const FIRST_NODE: NodeId = NodeId(1);
/// Distance of the peer port from the port for clients, as of the bus in Redis Cluster.
const PEER_PORT_OFFSET: u16 = 10_000;
/// Attempts with a port of the system's choice, which may be free on the first address only.
const ANY_PORT_ATTEMPTS: usize = 4;

/// Waits until the host on which a starting node listens for other nodes can be resolved.
pub(super) fn await_peer_name(settings: &Settings, of_file: Option<&HostConfig>) -> io::Result<()> {
    let peer = match of_file.and_then(|host| host.cluster.node(host.node)) {
        Some(own) => Some(own.peer_listener().clone()),
        None => settings.joining.peer().filter(|_| settings.joining.is_on()),
    };
    if let Some(peer) = peer {
        peer.resolve_at_start(|error| tracing::warn!(%error, "waiting for the name server"))?;
    }
    Ok(())
}

/// What a node knows when it chooses its addresses.
pub(super) struct Surroundings<'a> {
    pub(super) settings: &'a Settings,
    pub(super) listening: &'a Addresses,
    /// Addresses of machines that have to reach it.
    pub(super) others: Vec<Address>,
    /// Its entry before a restart.
    pub(super) before: Option<&'a NodeEntry>,
    /// True if the cluster is only there for the node's shards, so that nobody has to reach it.
    pub(super) is_private: bool,
}

impl Surroundings<'_> {
    /// Opens the peer port, and describes the node.
    pub(super) fn listen(&self, key: PublicKey) -> Result<(ListeningPort, NodeEntry), JoinError> {
        let given = &self.settings.joining;
        let kind = match self.listening.clients.is_empty() {
            true => Port::Tls,
            false => Port::Plain,
        };
        let clients = self.listening.of(kind);
        let client = *clients
            .iter()
            .min_by_key(|address| address.ip().is_loopback())
            .ok_or_else(|| {
                JoinError::refused("a node of a cluster needs a TCP port for clients")
            })?;
        let client_port = given.advertised_port(kind).unwrap_or(client.port());
        let listener = match given.peer() {
            Some(peer) => peer.listen(),
            None if self.is_private => ListeningPort::bind(&[Ipv4Addr::LOCALHOST.into()], 0)
                .or_else(|_| ListeningPort::bind(&[Ipv6Addr::LOCALHOST.into()], 0)),
            None => {
                let mut ips = self.main_peer_ips(client.ip());
                ips.extend(clients.iter().map(SocketAddr::ip));
                let mut bound = Err(io::Error::other("advertise-peer-port needs a fixed port"));
                for port in self.peer_ports(client.port(), client_port) {
                    bound = bound.or_else(|_| ListeningPort::bind(&ips, port));
                }
                bound
            }
        };
        let listener = listener.map_err(|error| {
            let place = given
                .peer()
                .map_or_else(String::new, |it| format!(" on {it}"));
            JoinError::Refused(format!(
                "cannot listen for other nodes{place}: {error}; see --peer"
            ))
        })?;
        let bound = listener.local_addr()?;
        let peer = match given.advertised(bound.port()) {
            Some(advertised) => advertised,
            None if bound.ip().is_unspecified() => self.guess_host(bound.port()),
            None => given.peer().unwrap_or_else(|| bound.into()),
        };
        let peer = peer.with_port(given.advertised_peer_port().unwrap_or(peer.port()));
        let client = match given.advertised(client_port) {
            Some(advertised) => advertised,
            None if client.ip().is_unspecified() => peer.with_port(client_port),
            None => SocketAddr::new(client.ip(), client_port).into(),
        };
        tracing::info!(%peer, "other nodes reach this node at this address; --peer and --advertise change that");
        let region = Some(given.region.as_str()).filter(|region| !region.is_empty());
        let entry = NodeEntry {
            id: FIRST_NODE,
            region: region.unwrap_or(DEFAULT_REGION).to_owned(),
            zone: given.zone.clone(),
            listen: Listen::default(),
            client,
            cluster: None,
            peer,
            key: Some(key),
        };
        Ok((listener, entry))
    }

    /// The addresses on which other nodes are expected. The peer port stays on this machine like
    /// the port for clients, unless others are known to be elsewhere.
    fn main_peer_ips(&self, client: IpAddr) -> Vec<IpAddr> {
        if !client.is_loopback() {
            return vec![client];
        }
        let local = |ip: IpAddr| if ip.is_loopback() { ip } else { any_like(ip) };
        match self.settings.joining.advertised(1).map(|it| it.resolve()) {
            Some(Ok(found)) => found.iter().map(|it| local(it.ip())).collect(),
            Some(Err(_)) => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
            None => vec![self.outward_ip().unwrap_or(client)],
        }
    }

    /// The numbers to try for the peer port, given those of the port for clients.
    fn peer_ports(&self, listening: u16, advertised: u16) -> Vec<u16> {
        let is_any_port = self.settings.port == 0 && !self.listening.clients.is_empty();
        let usual = listening
            .checked_add(PEER_PORT_OFFSET)
            .filter(|_| !is_any_port);
        if self.settings.joining.advertised_peer_port().is_some() {
            // The published port is forwarded to this one, so no other would be reached.
            return Vec::from_iter(usual);
        }
        let before = self
            .before
            .filter(|it| is_any_port || it.client.port() == advertised);
        let before = before.map(|it| it.peer.port());
        before
            .into_iter()
            .chain(usual)
            .chain([0; ANY_PORT_ATTEMPTS])
            .collect()
    }

    /// The address of a node that listens on all that its machine has.
    fn guess_host(&self, port: u16) -> Address {
        let of_machine = || {
            let name = fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
            let addresses = Address::of(name.trim(), port)?.resolve().ok()?;
            addresses
                .iter()
                .map(SocketAddr::ip)
                .find(|ip| !ip.is_loopback())
        };
        let ip = self.outward_ip().or_else(of_machine).unwrap_or_else(|| {
            tracing::warn!("nodes on other machines cannot reach this node without --advertise");
            Ipv4Addr::LOCALHOST.into()
        });
        SocketAddr::new(ip, port).into()
    }

    /// This machine's address on the route to the others, unless they are all on this machine.
    fn outward_ip(&self) -> Option<IpAddr> {
        let (mut has_failed, mut has_name_server) = (false, true);
        for other in &self.others {
            // Each further name would take the resolver's whole timeout.
            if !has_name_server && other.host().parse::<IpAddr>().is_err() {
                continue;
            }
            let found = other.resolve().inspect_err(|error| {
                has_failed = true;
                has_name_server = error.kind() == io::ErrorKind::NotFound;
            });
            let ips = found.into_iter().flatten().map(|it| it.ip());
            if let Some(own) = ips.filter(|ip| !ip.is_loopback()).find_map(source_ip) {
                return Some(own);
            }
        }
        // Without their addresses, the node keeps its own if the machine still has it.
        let before: IpAddr = self.before?.peer.host().parse().ok()?;
        (has_failed && UdpSocket::bind((before, 0)).is_ok()).then_some(before)
    }
}

/// This machine's address on the route to another one. Nothing is sent.
fn source_ip(other: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((any_like(other), 0)).ok()?;
    socket.connect((other, 1)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn any_like(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}
