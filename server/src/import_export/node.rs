//! A connection to a node: requests out, replies back, in pipelines.

use std::io;
use std::net::Ipv4Addr;
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use bailiwick_frame::put_request;
use bailiwick_frame::reply::Resp2Frame;
use rustls::ClientConnection;

use super::Error;
use crate::config::TlsArgs;
use crate::redis_client::RedisClient;
use crate::tls::client;

/// Port of an address that names none.
const DEFAULT_PORT: u16 = 6379;

/// Host of an address that is only a port.
const THIS_MACHINE: &str = "127.0.0.1";

/// Timeout for each step of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a reply. A node answers long before that, if only with an error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// Environment variable with the password, as for redis-cli.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// A connection, whose errors name the node and what would help.
pub(super) struct NodeClient {
    address: String,
    client: RedisClient,
}

/// Encoded requests, to be sent together.
#[derive(Default)]
pub(super) struct Requests {
    bytes: Vec<u8>,
    count: usize,
}

impl Requests {
    pub(super) fn push(&mut self, words: &[&[u8]]) {
        put_request(&mut self.bytes, words.iter().copied());
        self.count += 1;
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.count = 0;
    }
}

impl NodeClient {
    /// Connects to `host:port`, `host`, `port` or `[address]:port`, and authenticates if there is a
    /// user, or a password in the environment.
    pub(super) fn connect(
        address: &str,
        user: Option<&str>,
        tls: Option<&TlsArgs>,
    ) -> Result<Self, Error> {
        let failed = |source| Error::Connection {
            address: address.to_owned(),
            source,
        };
        let (host, port) = split_address(address).map_err(failed)?;
        let session = tls.map(|tls| client::session(tls, host)).transpose()?;
        let mut client = RedisClient::connect((host, port), REPLY_TIMEOUT).map_err(failed)?;
        if let Some(session) = session {
            encrypt(&mut client, session).map_err(failed)?;
        }
        let address = address.to_owned();
        let mut node = Self { address, client };
        node.authenticate(user)?;
        Ok(node)
    }

    fn authenticate(&mut self, user: Option<&str>) -> Result<(), Error> {
        let password = std::env::var_os(PASSWORD_VARIABLE);
        let (doing, reply) = match (user, password.as_ref().map(|it| it.as_bytes())) {
            // This finds out early whether the other side answers as a node does.
            (None, None) => ("PING", self.call(&[b"PING"])?),
            (None, Some(password)) => ("AUTH", self.call(&[b"AUTH", password])?),
            // A user with `nopass` takes any password.
            (Some(user), password) => {
                let words = [b"AUTH", user.as_bytes(), password.unwrap_or_default()];
                ("AUTH", self.call(&words)?)
            }
        };
        match reply {
            Resp2Frame::Error(reply) if reply.starts_with("NOPERM") => Ok(()),
            Resp2Frame::Error(reply)
                if reply.starts_with("NOAUTH") || reply.starts_with("WRONGPASS") =>
            {
                let advice = "name the user with --user, and put its password into";
                Err(self.refused(doing, format!("{reply} ({advice} {PASSWORD_VARIABLE})")))
            }
            Resp2Frame::Error(reply) => Err(self.refused(doing, reply)),
            _ => Ok(()),
        }
    }

    /// Sends requests, and leaves `requests` empty. A caller that sends more than fits into the
    /// connection's buffers has to read the replies in between.
    pub(super) fn send(&mut self, requests: &mut Requests) -> Result<(), Error> {
        let sent = self.client.write(&requests.bytes);
        requests.clear();
        sent.map_err(|source| self.broken(source))
    }

    /// Returns the next reply.
    pub(super) fn reply(&mut self) -> Result<Resp2Frame, Error> {
        self.client.reply().map_err(|source| self.broken(source))
    }

    /// Sends one request, and returns its reply.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<Resp2Frame, Error> {
        self.client
            .send(words)
            .map_err(|source| self.broken(source))?;
        self.reply()
    }

    /// Sends one request whose reply does not matter unless it is an error.
    pub(super) fn expect_ok(&mut self, doing: &str, words: &[&[u8]]) -> Result<(), Error> {
        match self.call(words)? {
            Resp2Frame::Error(reply) => Err(self.refused(doing, reply)),
            _ => Ok(()),
        }
    }

    /// Returns the error for a request that the node refuses.
    pub(super) fn refused(&self, doing: &str, reply: impl Into<String>) -> Error {
        Error::Refused {
            address: self.address.clone(),
            doing: doing.to_owned(),
            reply: reply.into(),
        }
    }

    fn broken(&self, source: io::Error) -> Error {
        Error::Connection {
            address: self.address.clone(),
            source: client::with_advice(source),
        }
    }
}

fn encrypt(client: &mut RedisClient, session: ClientConnection) -> io::Result<()> {
    // A plain port of Redis may wait in silence for the rest of what it takes for a command.
    client.set_read_timeout(HANDSHAKE_TIMEOUT)?;
    client
        .encrypt(session)
        .map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => client::with_advice(error),
            kind => io::Error::new(kind, "no TLS handshake; --tls needs the node's tls-port"),
        })?;
    client.set_read_timeout(REPLY_TIMEOUT)
}

/// Splits `host:port`, `host`, `port`, `[address]:port` or `[address]` into host and port.
///
/// The system would read a number as a whole IPv4 address, and `10.1` as 10.0.0.1, so a typing
/// error could reach an unknown machine.
pub(super) fn split_address(address: &str) -> io::Result<(&str, u16)> {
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
