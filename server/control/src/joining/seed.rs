//! [`Seed`]: what is found at an address that an operator has named.
//!
//! That may be a peer port, or a port for clients. There the node is asked like any client would,
//! since one that runs alone has no other port. A name stands for all its addresses, which may be
//! those of several nodes, including this one. Everything here blocks, for a bounded time.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_directory::cluster_file::Address;
use bailiwick_frame::{Encoder, ErrorCode, KnownError, Protocol, ReplyRef};
use bailiwick_replication::link::{self, CallError, LinkSecurity};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The reason why a node has not joined.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// An operator has to change something.
    #[error("{0}")]
    Refused(String),
}

impl JoinError {
    /// A refusal for this reason.
    pub fn refused(reason: impl ToString) -> Self {
        Self::Refused(reason.to_string())
    }

    /// Of the errors at two addresses of a name, the one that tells an operator more.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        match self {
            Self::Refused(_) => self,
            Self::Unavailable(_) => other,
        }
    }
}

impl From<io::Error> for JoinError {
    fn from(error: io::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<CallError> for JoinError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Broken(error) => error.into(),
            other => Self::refused(other),
        }
    }
}

impl From<Failure> for JoinError {
    fn from(failure: Failure) -> Self {
        let text = failure.to_string();
        match failure.code() {
            ErrorCode::Generic => Self::refused(text.trim_start_matches("ERR ")),
            ErrorCode::NoAuth | ErrorCode::WrongPass | ErrorCode::NoPerm | ErrorCode::Denied => {
                Self::Refused(format!(
                    "{text} (give both nodes the same requirepass; a peer port, if you name one, asks \
                 for an administrator's password or the cluster's secret)"
                ))
            }
            _ => Self::Unavailable(text),
        }
    }
}

/// A node that was named by one of its addresses.
pub enum Seed {
    /// A node of a cluster, with its peer address.
    Member(Address),
    Alone(LoneNode),
}

/// A connection to a node that runs alone.
pub struct LoneNode {
    stream: TcpStream,
    info: String,
}

impl Seed {
    /// Finds out who is at an address, and prefers a member if there are several nodes. The password
    /// is sent only to a node that asks for one.
    ///
    /// # Errors
    /// No node of this version answers there, or it does not accept this one.
    pub fn at(address: &Address, own: &LinkSecurity, password: &[u8]) -> Result<Self, JoinError> {
        let addresses = address.resolve()?;
        match link::call(&addresses, own, &[]) {
            Err(CallError::ClientPort) => Self::among_client_ports(addresses, own, password),
            other => Ok(other.map(|_| Self::Member(address.clone()))?),
        }
    }

    /// Returns any member, so that a further attempt may find another. Otherwise returns the first
    /// node that runs alone, so that all who join found the same cluster.
    fn among_client_ports(
        addresses: Vec<SocketAddr>,
        own: &LinkSecurity,
        password: &[u8],
    ) -> Result<Self, JoinError> {
        let mut ranked = Vec::from_iter(addresses.into_iter().enumerate());
        fastrand::shuffle(&mut ranked);
        let mut lone_nodes = BTreeMap::new();
        let mut failure = JoinError::from(io::Error::from(io::ErrorKind::NotFound));
        for (rank, address) in ranked {
            match Self::at_client_port(address, own, password) {
                Ok(Self::Alone(node)) => drop(lone_nodes.insert(rank, node)),
                Ok(member) => return Ok(member),
                Err(error) => failure = failure.or(error),
            }
        }
        let first = lone_nodes.into_values().next();
        first.map(Self::Alone).ok_or(failure)
    }

    fn at_client_port(
        address: SocketAddr,
        own: &LinkSecurity,
        password: &[u8],
    ) -> Result<Self, JoinError> {
        let mut node = LoneNode::connect(address)?;
        let greeting = node.ask(&[b"PING"])?;
        if (greeting.as_ref()).is_err_and(|it| KnownError::TlsPort.matches(&it.to_string())) {
            return Err(JoinError::refused(
                "that is a port for TLS clients; join through the node's peer port, which INFO shows \
                 as cluster_peer_address, and is usually the client port plus 10000",
            ));
        }
        if greeting
            .as_ref()
            .is_err_and(|it| it.code() == ErrorCode::NoAuth)
            && !password.is_empty()
        {
            node.ask(&[b"AUTH", password])??;
        } else if let Some(denied) = greeting.err().filter(|it| it.code() == ErrorCode::Denied) {
            return Err(denied.into());
        }
        if let Some(peer) = node.peer_address()? {
            return Ok(Self::Member(peer));
        }
        if node.field("bailiwick_version").is_none() {
            return Err(JoinError::refused(
                "that is not a Bailiwick node's port for clients; to copy the data of a Redis, use REPLICAOF",
            ));
        }
        if node.field("cluster_name").is_some() {
            return Err(JoinError::refused(
                "that node runs an earlier version; upgrade its cluster first",
            ));
        }
        // A node that is still starting may be about to become a member.
        node.ask(&[b"DBSIZE"])??;
        // Founding cannot be undone, and would open a peer port that lets anybody in.
        let is_protected = own.secret.is_some() || own.certificates.is_some();
        if is_protected != node.field("cluster_protected").is_some() {
            return Err(JoinError::refused(
                "only one of the two nodes has a cluster secret or certificates; give them to both, \
                 to a node that runs alone with CONFIG SET cluster-secret-file",
            ));
        }
        Ok(Self::Alone(node))
    }

    /// The node's peer address. One that runs alone is made the first member of a cluster.
    ///
    /// # Errors
    /// It refuses that.
    pub fn into_member(self) -> Result<Address, JoinError> {
        let mut node = match self {
            Self::Member(peer) => return Ok(peer),
            Self::Alone(node) => node,
        };
        let founded = node.ask(&[b"CLUSTER", b"FOUND"])?;
        // Somebody else may have been faster.
        node.peer_address()?.ok_or_else(|| match founded {
            Err(failure) => failure.into(),
            Ok(_) => JoinError::refused("that node tells no peer address"),
        })
    }
}

impl LoneNode {
    /// A field of its reply to INFO.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        let mut lines = self.info.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    /// Whether any of its databases has keys.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        self.info.contains(":keys=")
    }

    /// Makes it join the cluster of the node with this peer address.
    ///
    /// # Errors
    /// It does not.
    pub fn invite(mut self, peer: &Address) -> Result<(), JoinError> {
        let port = peer.port().to_string();
        self.ask(&[b"CLUSTER", b"MEET", peer.host().as_bytes(), port.as_bytes()])??;
        Ok(())
    }

    fn connect(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        let info = String::new();
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Self { stream, info })
    }

    fn peer_address(&mut self) -> Result<Option<Address>, JoinError> {
        if let Reply::Bulk(Some(info)) =
            self.ask(&[b"INFO", b"server", b"cluster", b"keyspace"])??
        {
            self.info = String::from_utf8_lossy(&info).into_owned();
        }
        Ok(self
            .field("cluster_peer_address")
            .and_then(|it| it.parse().ok()))
    }

    fn ask(&mut self, words: &[&[u8]]) -> io::Result<Result<Reply, Failure>> {
        let mut bytes = Vec::new();
        let mut request = Encoder::new(&mut bytes, Protocol::Resp2);
        request.array(words.len());
        words.iter().for_each(|word| request.bulk(word));
        self.stream.write_all(&bytes)?;
        bytes.clear();
        while ReplyRef::only(&bytes).is_none() && bytes.len() < REPLY_BYTES_MAX {
            let mut piece = [0; 4096];
            match bailiwick_replication::uninterrupted(|| self.stream.read(&mut piece))? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => bytes.extend_from_slice(&piece[..count]),
            }
        }
        Ok(internal_request::parse(&bytes))
    }
}
