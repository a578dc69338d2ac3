//! The connection of the tools, such as `bailiwick import` and `status`, to a node: requests out,
//! replies back, in pipelines.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use bailiwick_frame::reply::Resp2Frame;
use bailiwick_frame::{ErrorCode, put_request};
use bailiwick_settings::config::{NodeLogin, PASSWORD_VARIABLE};
use bailiwick_settings::tls::{TlsError, client};
use rustls::ClientConnection;
use serde::de::DeserializeOwned;

use crate::redis_client::{CONNECT_TIMEOUT, RedisClient};

/// Port of an address that names none.
const DEFAULT_PORT: u16 = 6379;

/// Host of an address that is only a port.
const THIS_MACHINE: &str = "127.0.0.1";

/// Timeout for each step of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for each step of a connection while there are other addresses to try.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for a reply. A node answers long before that, if only with an error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// Reason why a node cannot be asked.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node cannot be reached, or the connection broke.
    #[error("{address}: {source}")]
    Connection {
        /// Host and port.
        address: String,
        source: io::Error,
    },
    /// None of several nodes can be used.
    #[error("no node answers: {}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; "))]
    NoneOfSeveral(Vec<Self>),
    /// A flag for TLS, or its file, cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The folder's addresses and credentials lead to another cluster.
    #[error("{address} belongs to the cluster {found}, but the folder is that of {expected}")]
    OtherCluster {
        /// Host and port.
        address: String,
        /// The name that the node reports.
        found: String,
        /// The name in the folder.
        expected: String,
    },
    /// The node refuses to continue.
    #[error("{address} answered {doing} with: {reply}")]
    Refused {
        /// Host and port.
        address: String,
        /// The request.
        doing: String,
        /// The node's reply.
        reply: String,
    },
}

impl NodeError {
    /// Whether the node has refused the user, so that a later try would not help.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::Connection { .. } => false,
            Self::NoneOfSeveral(errors) => errors.iter().all(Self::is_refusal),
            Self::Tls(_) | Self::OtherCluster { .. } => true,
            Self::Refused { reply, .. } => {
                matches!(
                    ErrorCode::of(reply),
                    ErrorCode::NoAuth | ErrorCode::NoPerm | ErrorCode::WrongPass
                )
            }
        }
    }
}

/// A connection, whose errors name the node and what would help.
pub struct NodeClient {
    address: String,
    client: RedisClient,
}

/// Encoded requests, to be sent together.
#[derive(Default)]
pub struct Requests {
    bytes: Vec<u8>,
    count: usize,
}

impl Requests {
    /// Appends a request.
    pub fn push(&mut self, words: &[&[u8]]) {
        put_request(&mut self.bytes, words.iter().copied());
        self.count += 1;
    }

    /// The number of requests.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there is no request.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The size of the encoded requests.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.count = 0;
    }
}

impl NodeClient {
    /// Connects like [`Self::open`], and finds out early whether the other side answers as a node
    /// does.
    pub fn log_in(login: &NodeLogin) -> Result<Self, NodeError> {
        let mut node = Self::open(login, REPLY_TIMEOUT)?;
        if login.user.is_none() && login.password.is_none() {
            node.greet("PING", &[b"PING"])?;
        }
        Ok(node)
    }

    /// Connects to `host:port`, `host`, `port` or `[address]:port`, and authenticates if there is a
    /// user or a password. Each reply may take `timeout`. Of several addresses, it takes the first whose
    /// node has loaded its data, or else the first that answers.
    pub fn open(login: &NodeLogin, timeout: Duration) -> Result<Self, NodeError> {
        if !login.address.contains(',') {
            return Self::open_at(login, &login.address, timeout, None);
        }
        let (mut loading, mut errors) = (None, Vec::new());
        for address in login.address.split_terminator(',').map(str::trim) {
            let probed = Self::open_at(login, address, timeout, Some(PROBE_TIMEOUT));
            let probed = probed.and_then(|mut node| {
                // Another user may lack the right to PING, and each denial is an event.
                let reply =
                    node.call(&[login.user.as_ref().map_or("PING", |_| "HELLO").as_bytes()])?;
                node.client
                    .set_read_timeout(timeout)
                    .map_err(|it| node.broken(it))?;
                Ok((node, reply))
            });
            match probed {
                Ok((node, Resp2Frame::Error(reply)))
                    if ErrorCode::of(&reply) == ErrorCode::Loading =>
                {
                    loading.get_or_insert(node);
                }
                Ok((node, _)) => return Ok(node),
                Err(error @ (NodeError::Tls(_) | NodeError::OtherCluster { .. })) => {
                    return Err(error);
                }
                Err(error) => errors.push(error),
            }
        }
        loading.ok_or(NodeError::NoneOfSeveral(errors))
    }

    /// `patience` replaces all timeouts for connecting and reading.
    fn open_at(
        login: &NodeLogin,
        address: &str,
        timeout: Duration,
        patience: Option<Duration>,
    ) -> Result<Self, NodeError> {
        let failed = |source| NodeError::Connection {
            address: address.to_owned(),
            source,
        };
        let (host, port) = split_address(address).map_err(failed)?;
        let session = (login.tls.as_ref()).map(|tls| client::session(tls, host));
        let session = session.transpose()?;
        let connected =
            RedisClient::connect_within((host, port), patience.unwrap_or(CONNECT_TIMEOUT), timeout);
        let mut client = connected.map_err(failed)?;
        if let Some(session) = session {
            encrypt(&mut client, session, patience.unwrap_or(HANDSHAKE_TIMEOUT)).map_err(failed)?;
        }
        client
            .set_read_timeout(patience.unwrap_or(timeout))
            .map_err(failed)?;
        let address = address.to_owned();
        let mut node = Self { address, client };
        node.authenticate(login)?;
        // Another user may lack the right to INFO, and each denial is an event.
        if let Some(expected) = login.cluster.as_ref().filter(|_| login.user.is_none()) {
            node.check_cluster(expected)?;
        }
        Ok(node)
    }

    /// A lost cluster and its successor may share addresses, certificate authority and password.
    fn check_cluster(&mut self, expected: &str) -> Result<(), NodeError> {
        let Resp2Frame::BulkString(info) = self.call(&[b"INFO", b"cluster"])? else {
            return Ok(());
        };
        let info = String::from_utf8_lossy(&info);
        match info.lines().find_map(|it| it.strip_prefix("cluster_name:")) {
            Some(found) if found != expected => Err(NodeError::OtherCluster {
                address: self.address.clone(),
                found: found.to_owned(),
                expected: expected.to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// The address that it is connected to.
    pub fn address(&self) -> &str {
        &self.address
    }

    fn authenticate(&mut self, login: &NodeLogin) -> Result<(), NodeError> {
        match (&login.user, login.password.as_deref()) {
            (None, None) => Ok(()),
            (None, Some(password)) => self.greet("AUTH", &[b"AUTH", password]),
            // A user with `nopass` takes any password.
            (Some(user), password) => {
                let words = [b"AUTH", user.as_bytes(), password.unwrap_or_default()];
                self.greet("AUTH", &words)
            }
        }
    }

    fn greet(&mut self, doing: &str, words: &[&[u8]]) -> Result<(), NodeError> {
        match self.call(words)? {
            Resp2Frame::Error(reply) if ErrorCode::of(&reply) != ErrorCode::NoPerm => {
                Err(self.refused(doing, reply))
            }
            _ => Ok(()),
        }
    }

    /// Sends requests, and leaves `requests` empty. A caller that sends more than fits into the
    /// connection's buffers has to read the replies in between.
    pub fn send(&mut self, requests: &mut Requests) -> Result<(), NodeError> {
        let sent = self.client.write(&requests.bytes);
        requests.clear();
        sent.map_err(|source| self.broken(source))
    }

    /// Returns the next reply.
    pub fn reply(&mut self) -> Result<Resp2Frame, NodeError> {
        self.client.reply().map_err(|source| self.broken(source))
    }

    /// Sends one request, and returns its reply.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<Resp2Frame, NodeError> {
        self.client
            .send(words)
            .map_err(|source| self.broken(source))?;
        self.reply()
    }

    /// Sends one request whose reply does not matter unless it is an error.
    pub fn expect_ok(&mut self, doing: &str, words: &[&[u8]]) -> Result<(), NodeError> {
        match self.call(words)? {
            Resp2Frame::Error(reply) => Err(self.refused(doing, reply)),
            _ => Ok(()),
        }
    }

    /// Sends one request whose reply is a string.
    pub fn expect_bulk(&mut self, doing: &str, words: &[&[u8]]) -> Result<Vec<u8>, NodeError> {
        match self.call(words)? {
            Resp2Frame::BulkString(bytes) => Ok(bytes),
            Resp2Frame::Error(reply) => Err(self.refused(doing, reply)),
            _ => Err(self.refused(doing, "something other than a string")),
        }
    }

    /// Sends one request whose reply is JSON.
    pub fn expect_json<T: DeserializeOwned>(&mut self, words: &[&[u8]]) -> Result<T, NodeError> {
        let doing = String::from_utf8_lossy(&words[..2].join(&b' ')).into_owned();
        let json = self.expect_bulk(&doing, words)?;
        serde_json::from_slice(&json)
            .map_err(|error| self.refused(&doing, format!("unreadable JSON: {error}")))
    }

    /// Returns the error for a request that the node refuses.
    pub fn refused(&self, doing: &str, reply: impl Into<String>) -> NodeError {
        let mut reply = reply.into();
        if matches!(
            ErrorCode::of(&reply),
            ErrorCode::NoAuth | ErrorCode::WrongPass
        ) {
            let advice = "name the user with --user, and put its password into";
            reply = format!("{reply} ({advice} {PASSWORD_VARIABLE})");
        }
        NodeError::Refused {
            address: self.address.clone(),
            doing: doing.to_owned(),
            reply,
        }
    }

    fn broken(&self, source: io::Error) -> NodeError {
        NodeError::Connection {
            address: self.address.clone(),
            source: match source.kind() {
                io::ErrorKind::WouldBlock => {
                    io::Error::new(io::ErrorKind::TimedOut, "the node does not answer")
                }
                _ => client::with_advice(source),
            },
        }
    }
}

fn encrypt(
    client: &mut RedisClient,
    session: ClientConnection,
    timeout: Duration,
) -> io::Result<()> {
    // A plain port of Redis may wait in silence for the rest of what it takes for a command.
    client.set_read_timeout(timeout)?;
    client.encrypt(session).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => client::with_advice(error),
        kind => io::Error::new(kind, "no TLS handshake; --tls needs the node's tls-port"),
    })
}

/// Splits `host:port`, `host`, `port`, `[address]:port` or `[address]` into host and port.
///
/// The system would read a number as a whole IPv4 address, and `10.1` as 10.0.0.1, so a typing
/// error could reach an unknown machine.
pub fn split_address(address: &str) -> io::Result<(&str, u16)> {
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let (host, port) = match address.rsplit_once(':') {
        Some(("", port)) => (THIS_MACHINE, Some(port)),
        None if is_number(address) => (THIS_MACHINE, Some(address)),
        // An IPv6 address without a port has colons, too.
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (address, None),
    };
    let host = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    let port = port.map_or(Ok(DEFAULT_PORT), str::parse);
    let is_host = !host.split('.').all(is_number) || host.parse::<Ipv4Addr>().is_ok();
    match port {
        Ok(port) if port > 0 && is_host => Ok((host, port)),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "expected a host and a port, as in 127.0.0.1:6379, or a port of this machine",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_leave_out_its_port() {
        let split = |address| split_address(address).ok();
        assert_eq!(split("db:7000"), Some(("db", 7000)));
        assert_eq!(split("db"), Some(("db", 6379)));
        assert_eq!(split("[::1]:7000"), Some(("::1", 7000)));
        assert_eq!(split("[::1]"), Some(("::1", 6379)));
        assert_eq!(split("10.0.0.7"), Some(("10.0.0.7", 6379)));
        assert_eq!(split("db:x"), None);
        assert_eq!(split("db:70000"), None);
    }

    #[test]
    fn a_port_alone_is_one_of_this_machine() {
        let split = |address| split_address(address).ok();
        assert_eq!(split("27402"), Some(("127.0.0.1", 27402)));
        assert_eq!(split(":7000"), Some(("127.0.0.1", 7000)));
        for nonsense in ["", ":", "0", "70000", "10.1", "10.1:7000", "7000:7000"] {
            assert_eq!(split(nonsense), None, "{nonsense}");
        }
    }
}
