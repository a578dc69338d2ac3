//! `host:port`, the address of a node as people write it.
//!
//! The host is kept as written and resolved when it is needed, since a name may refer to another
//! address later while a node runs. IPv6 addresses are written in brackets. Invalid text is refused
//! with a description of the error.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use bailiwick_replication::net::ListeningPort;

use super::resolver;

/// The address of a node.
///
/// Invariant: `port > 0`; the host is a name of letters, digits, `-`, `_` and `.`, in lower case,
/// or an IP address. It is unspecified, or [`Address::ANY_HOST`], only if [`Address::to_listen_on`]
/// has read it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    host: String,
    port: u16,
}

/// The addresses of a node for clients that use TLS, as far as it has ports for them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsAddresses {
    /// For any client.
    pub client: Option<Address>,
    /// For Redis Cluster clients.
    pub cluster: Option<Address>,
}

impl TlsAddresses {
    /// The address for clients of this kind: a port for all also serves those of Redis Cluster.
    #[must_use]
    pub fn of(&self, is_for_clusters: bool) -> Option<&Address> {
        let cluster = self.cluster.as_ref().filter(|_| is_for_clusters);
        cluster.or(self.client.as_ref())
    }
}

/// Reason why a text is not an address. Displayed to complete "expected host:port, ...".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAddress {
    /// There is no colon.
    #[error("but there is no port")]
    NoPort,
    /// The port is not a number in range.
    #[error("with a port from 1 to 65535")]
    Port,
    /// There is nothing before the colon, or something that is neither a name nor an IP address.
    #[error("with a name or an IP address as host, IPv6 in brackets")]
    Host,
    /// The host is an unspecified address such as 0.0.0.0.
    #[error(
        "with a host that others can connect to, which {0} is not; to listen there, write what \
         others use into announce"
    )]
    Unspecified(IpAddr),
}

impl Address {
    /// The host that stands for all addresses of this machine, of both versions of IP.
    pub const ANY_HOST: &str = "*";

    /// The address of a host, which needs no brackets; `None` if it is no host, or the port is 0.
    #[must_use]
    pub fn of(host: &str, port: u16) -> Option<Self> {
        const HOST_BYTES_MAX: usize = 255;
        let texts = [format!("{host}:{port}"), format!("[{host}]:{port}")];
        texts
            .iter()
            .find_map(|text| text.parse().ok())
            .filter(|_| host.len() <= HOST_BYTES_MAX)
    }

    /// Parses an address of this machine, which may stand for all of them, as in 0.0.0.0 or `*`.
    ///
    /// # Errors
    /// The text is not an address.
    pub fn to_listen_on(text: &str) -> Result<Self, NoAddress> {
        let (host, port) = text.rsplit_once(':').ok_or(NoAddress::NoPort)?;
        let host = match text.parse() {
            Err(NoAddress::Unspecified(ip)) => ip.to_string(),
            Err(NoAddress::Host) if host == Self::ANY_HOST => host.to_owned(),
            read => return read,
        };
        let port = port.parse().ok().filter(|port| *port > 0);
        let port = port.ok_or(NoAddress::Port)?;
        Ok(Self { host, port })
    }

    /// The host as written, in lower case and without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Host and port as Redis writes them for cluster clients, which split at the last colon: an
    /// IPv6 address has no brackets.
    #[must_use]
    pub fn bare(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// The port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The same host with another port, which must not be 0.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        debug_assert!(port > 0, "port 0 is no port");
        Self {
            host: self.host.clone(),
            port,
        }
    }

    /// Resolves the host. Blocks while the system asks its name servers; never for an IP address.
    /// If none answers, returns the last known addresses.
    ///
    /// # Errors
    /// The name is unknown or cannot be resolved.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let ips = resolver::resolve(&self.host)?.into_iter();
        Ok(ips.map(|ip| SocketAddr::new(ip, self.port)).collect())
    }

    /// Resolves a host without which the node cannot start. Waits until a name server answers, and
    /// calls `report` now and then meanwhile. Starts no thread.
    ///
    /// # Errors
    /// The name stays unknown.
    pub fn resolve_at_start(&self, report: fn(&io::Error)) -> io::Result<Vec<IpAddr>> {
        resolver::resolve_at_start(&self.host, report)
    }

    /// Listens on all addresses of the host that this machine has.
    ///
    /// # Errors
    /// The name cannot be resolved, or the address cannot be bound.
    pub fn listen(&self) -> io::Result<ListeningPort> {
        ListeningPort::bind(&resolver::resolve(&self.host)?, self.port)
    }
}

impl From<SocketAddr> for Address {
    /// The address must have a port and a host that others can connect to.
    fn from(address: SocketAddr) -> Self {
        Self {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }
}

impl FromStr for Address {
    type Err = NoAddress;

    fn from_str(text: &str) -> Result<Self, NoAddress> {
        let (host, port) = text.rsplit_once(':').ok_or(NoAddress::NoPort)?;
        let host = parse_host(host)?;
        // The standard library accepts a sign as part of a number.
        let is_digits = port.bytes().all(|byte| byte.is_ascii_digit());
        let number = if is_digits { port.parse().ok() } else { None };
        match number {
            Some(port) if port > 0 => Ok(Self { host, port }),
            _ => Err(NoAddress::Port),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

fn parse_host(host: &str) -> Result<String, NoAddress> {
    let ip = match host.strip_prefix('[') {
        Some(rest) => {
            let ip = rest.strip_suffix(']').ok_or(NoAddress::Host)?;
            Some(IpAddr::V6(
                ip.parse::<Ipv6Addr>().map_err(|_| NoAddress::Host)?,
            ))
        }
        None => host.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
    };
    match ip {
        Some(ip) if ip.is_unspecified() => Err(NoAddress::Unspecified(ip)),
        Some(ip) => Ok(ip.to_string()),
        None if is_name(host) => Ok(host.to_ascii_lowercase()),
        None => Err(NoAddress::Host),
    }
}

/// Whether this could be a host name. A name of only digits and dots is a mistyped IP address.
fn is_name(host: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    host.bytes().all(fits) && host.bytes().any(|byte| byte.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_clients_read_addresses_without_brackets() {
        for (text, bare) in [("[::1]:7001", "::1:7001"), ("db-1:7001", "db-1:7001")] {
            let address: Address = text.parse().expect("an address");
            assert_eq!(
                (address.to_string(), address.bare()),
                (text.to_owned(), bare.to_owned())
            );
        }
    }

    #[test]
    fn names_and_ip_addresses_with_a_port_are_addresses() {
        let shown = [
            ("localhost:7000", "localhost:7000"),
            ("Node-1.Example.com:1", "node-1.example.com:1"),
            ("10.0.0.1:65535", "10.0.0.1:65535"),
            ("[::1]:6379", "[::1]:6379"),
            ("[2001:DB8:0:0::1]:6379", "[2001:db8::1]:6379"),
        ];
        for (text, expected) in shown {
            let address: Address = text.parse().unwrap();
            assert_eq!(address.to_string(), expected);
            assert_eq!(expected.parse(), Ok(address));
        }
    }

    #[test]
    fn other_text_is_no_address() {
        let reasons = [
            ("", NoAddress::NoPort),
            ("localhost", NoAddress::NoPort),
            ("localhost:", NoAddress::Port),
            ("localhost:0", NoAddress::Port),
            ("localhost:+1", NoAddress::Port),
            ("localhost:65536", NoAddress::Port),
            ("localhost:http", NoAddress::Port),
            (":7000", NoAddress::Host),
            ("a b:7000", NoAddress::Host),
            ("*:7000", NoAddress::Host),
            ("::1:7000", NoAddress::Host),
            ("[::1:7000", NoAddress::Host),
            ("[10.0.0.1]:7000", NoAddress::Host),
            ("10.0.0.256:7000", NoAddress::Host),
            (
                "0.0.0.0:7000",
                NoAddress::Unspecified(Ipv4Addr::UNSPECIFIED.into()),
            ),
            (
                "[::]:7000",
                NoAddress::Unspecified(Ipv6Addr::UNSPECIFIED.into()),
            ),
        ];
        for (text, reason) in reasons {
            assert_eq!(text.parse::<Address>(), Err(reason), "{text}");
        }
    }

    #[test]
    fn all_addresses_of_a_machine_can_be_listened_on() {
        for text in [
            "0.0.0.0:6379",
            "[::]:6379",
            "*:6379",
            "10.0.0.1:1",
            "localhost:2",
        ] {
            let address = Address::to_listen_on(text).unwrap();
            assert_eq!(address.to_string(), text);
            assert!(!address.resolve().unwrap().is_empty());
        }
        for text in ["0.0.0.0:0", "0.0.0.0:x", "0.0.0.0", "*:0", "*"] {
            assert!(Address::to_listen_on(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_ip_address_resolves_to_itself() {
        let address: Address = "[::1]:7000".parse().unwrap();
        let expected: SocketAddr = "[::1]:7000".parse().unwrap();
        assert_eq!(address.resolve().unwrap(), [expected]);
        assert_eq!(Address::from(expected), address);
    }
}
