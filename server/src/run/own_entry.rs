//! The entry that a node without a cluster file makes for itself: its peer port, and the addresses
//! that it tells others.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use bailiwick_control::joining::JoinError;
use bailiwick_directory::cluster_file::{Address, DEFAULT_REGION, Listen, NodeEntry};
use bailiwick_directory::node_key::PublicKey;
use bailiwick_replication::NodeId;
use bailiwick_settings::config::Settings;

use crate::node::Addresses;

/// The number of the node that founds a cluster, and of any other until it has its own.
pub(super) const FIRST_NODE: NodeId = NodeId(1);
/// Distance of the peer port from the port for clients, as of the bus in Redis Cluster.
const PEER_PORT_OFFSET: u16 = 10_000;
/// Any free port that only this machine can reach.
const ANY_LOCAL_PORT: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0),
    SocketAddr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), 0),
];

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
    pub(super) fn listen(&self, key: PublicKey) -> Result<(TcpListener, NodeEntry), JoinError> {
        let given = &self.settings.joining;
        let clients = self
            .listening
            .clients
            .iter()
            .chain(&self.listening.tls_clients);
        let client = *clients
            .min_by_key(|address| address.ip().is_loopback())
            .ok_or_else(|| {
                JoinError::refused("a node of a cluster needs a TCP port for clients")
            })?;
        let listener = match given.peer() {
            Some(peer) => peer.listen(),
            None if self.is_private => TcpListener::bind(ANY_LOCAL_PORT.as_slice()),
            None => TcpListener::bind(self.default_peers(client).as_slice()),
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
        let client = match given.advertised(client.port()) {
            Some(advertised) => advertised,
            None if client.ip().is_unspecified() => peer.with_port(client.port()),
            None => client.into(),
        };
        tracing::info!(%peer, "other nodes reach this one here; --peer and --advertise change that");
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

    /// The addresses to try for the peer port. It stays on this machine like the port for clients,
    /// unless others are known to be elsewhere.
    fn default_peers(&self, client: SocketAddr) -> Vec<SocketAddr> {
        let ip = match self.settings.joining.advertised(1).as_ref().map(first_ip) {
            _ if !client.ip().is_loopback() => client.ip(),
            Some(Some(ip)) if ip.is_loopback() => ip,
            Some(ip) => any_like(ip.unwrap_or(client.ip())),
            None => self.outward_ip().unwrap_or(client.ip()),
        };
        let is_any_port = self.settings.port == 0 && !self.listening.clients.is_empty();
        let before = self
            .before
            .filter(|it| is_any_port || it.client.port() == client.port());
        let usual = client
            .port()
            .checked_add(PEER_PORT_OFFSET)
            .filter(|_| !is_any_port);
        let ports = [before.map(|it| it.peer.port()), usual, Some(0)];
        ports
            .into_iter()
            .flatten()
            .map(|port| SocketAddr::new(ip, port))
            .collect()
    }

    /// The address of a node that listens on all that its machine has.
    fn guess_host(&self, port: u16) -> Address {
        let of_machine = || {
            let name = fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
            first_ip(&Address::of(name.trim(), port)?).filter(|ip| !ip.is_loopback())
        };
        let ip = self.outward_ip().or_else(of_machine).unwrap_or_else(|| {
            tracing::warn!("nodes on other machines cannot reach this one without --advertise");
            Ipv4Addr::LOCALHOST.into()
        });
        SocketAddr::new(ip, port).into()
    }

    /// This machine's address on the route to the others, unless they are all on this machine.
    fn outward_ip(&self) -> Option<IpAddr> {
        let mut others = self.others.iter().filter_map(first_ip);
        let other = others.find(|ip| !ip.is_loopback())?;
        // This only looks up the route; nothing is sent.
        let socket = UdpSocket::bind((any_like(other), 0)).ok()?;
        socket.connect((other, 1)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }
}

fn first_ip(address: &Address) -> Option<IpAddr> {
    Some(address.resolve().ok()?.first()?.ip())
}

fn any_like(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}
