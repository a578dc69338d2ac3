//! Public types of the links: peers, limits, frames, and events.
//!
//! Owns plain data and the trait of the events. Nothing here does any work or can fail.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::call::IncomingCall;
use super::certificates::Certificates;
use super::gate::Gate;
use super::key::KEY_BYTES;
use super::policy::{PeerEncryption, Protection};
use super::secrets::SharedSecrets;
use crate::{ClusterId, ConfigurationId, GroupId, Level, NodeId, Version};

/// Everything a node needs to link up with its peers.
#[derive(Clone, Debug)]
pub struct LinkConfig {
    /// The cluster; nodes of another one are refused.
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// The random number of this node's data directory: an emptied one is a different member.
    pub disk: u64,
    /// Number of this start of the node; it rises with each start.
    pub incarnation: u64,
    /// The address that peers connect to.
    pub listen: SocketAddr,
    /// The other nodes. An entry for this node is ignored.
    pub peers: Vec<Peer>,
    /// Limits on memory and time.
    pub limits: LinkLimits,
    /// How connections are protected.
    pub security: LinkSecurity,
}

/// Encryption of the links. Connections are encrypted if both nodes can.
#[derive(Clone)]
pub struct LinkSecurity {
    /// The secret half of this node's Ed25519 key.
    pub key: [u8; KEY_BYTES],
    /// The cluster's secret, which both nodes must have.
    pub secret: Option<SharedSecrets>,
    /// Whether links are encrypted.
    pub encryption: PeerEncryption,
    /// The operator's certificates, if there are any.
    pub certificates: Option<Arc<Certificates>>,
    /// What is asked for where there is neither a secret nor a certificate.
    pub gate: Gate,
}

impl fmt::Debug for LinkSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LinkSecurity")
            .field("has_secret", &self.secret.is_some())
            .field("encryption", &self.encryption)
            .field("certificates", &self.certificates)
            .finish_non_exhaustive()
    }
}

/// Another node, and the address of its listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The node.
    pub node: NodeId,
    /// `host:port`, resolved in the background at each attempt to connect.
    pub address: String,
}

/// The identity that a node sends in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The cluster it belongs to.
    pub cluster: ClusterId,
    /// Its number.
    pub node: NodeId,
    /// The random number of its data directory.
    pub disk: u64,
    /// Number of its present start.
    pub incarnation: u64,
    /// The level of its build.
    pub level: Level,
    /// The version of its build.
    pub version: Version,
    /// The protection of the connection; in [`LinkEvents::up`], the weakest in the session.
    pub protection: Protection,
    /// In [`LinkEvents::up`], the number of the session that begins, which only the receiving side
    /// counts, for [`Links::send_in`](super::Links::send_in); 0 in [`LinkEvents::admit`].
    pub session: u64,
}

/// The class of a frame. Frames of one class arrive in the order in which they were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Class {
    /// Small and urgent frames: heartbeats, leases, read confirmations. They overtake frames of
    /// [`Class::Ordered`], even between the fragments of a big one.
    Urgent,
    /// The messages of the replicated log.
    Ordered,
    /// Big transfers that may wait; they have a connection of their own.
    Bulk,
}

impl Class {
    /// All classes, in the order of the status counters.
    pub const ALL: [Class; 3] = [Class::Urgent, Class::Ordered, Class::Bulk];
}

/// A message of one configuration of one group to the same configuration on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame<P = Bytes> {
    /// Its class.
    pub class: Class,
    /// The group.
    pub group: GroupId,
    /// The group's configuration.
    pub configuration: ConfigurationId,
    /// The content, opaque to the links. In a received frame it may be a slice of a read buffer, so
    /// copy it if it is kept for long.
    pub payload: P,
}

/// Limits of the links. The defaults suit one machine as well as distant regions.
#[derive(Clone, Debug)]
pub struct LinkLimits {
    /// The longest payload, sent or received.
    pub max_message_bytes: usize,
    /// Maximum size of the frames that wait for one peer in [`Class::Urgent`], headers included.
    pub urgent_queue_bytes: usize,
    /// Maximum size of the frames that wait for one peer in [`Class::Ordered`], headers included.
    pub ordered_queue_bytes: usize,
    /// Maximum size of the frames that wait for one peer in [`Class::Bulk`], headers included.
    /// All groups share it, and each may have a whole window of a transfer waiting.
    pub bulk_queue_bytes: usize,
    /// Maximum time for opening a connection, without name resolution.
    pub connect_timeout: Duration,
    /// Maximum wait for the other side's first message in a handshake.
    pub greeting_timeout: Duration,
    /// Time between two probes of a connection.
    pub ping_interval: Duration,
    /// Time without received bytes after which a connection to a near peer is given up.
    pub dead_after: Duration,
    /// Wait before the first attempt to reconnect; it is doubled at each further one.
    pub backoff_min: Duration,
    /// The longest wait between attempts.
    pub backoff_max: Duration,
    /// Maximum number of incoming connections in the handshake; beyond it the oldest is closed.
    pub max_handshakes: usize,
    /// Maximum number of nodes, including this one, that all link with each other.
    pub mesh_nodes: usize,
    /// Time for which a link stays after it was last needed.
    pub idle_after: Duration,
}

impl Default for LinkLimits {
    fn default() -> LinkLimits {
        LinkLimits {
            max_message_bytes: 1200 << 20,
            urgent_queue_bytes: 1 << 20,
            ordered_queue_bytes: 1536 << 20,
            bulk_queue_bytes: 1536 << 20,
            connect_timeout: Duration::from_secs(2),
            greeting_timeout: Duration::from_secs(2),
            ping_interval: Duration::from_millis(200),
            dead_after: Duration::from_millis(900),
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_millis(300),
            max_handshakes: 64,
            mesh_nodes: usize::MAX,
            idle_after: Duration::from_secs(10),
        }
    }
}

impl LinkLimits {
    pub(super) fn queue_bytes(&self, class: Class) -> usize {
        match class {
            Class::Urgent => self.urgent_queue_bytes,
            Class::Ordered => self.ordered_queue_bytes,
            Class::Bulk => self.bulk_queue_bytes,
        }
    }
}

/// Receives the events of the links. All calls come from the links thread, one at a time, and must
/// not block.
///
/// The calls for each peer are: `up`, any number of `received`, `down`, `up`, and so on. Frames
/// received between an `up` and the next `down` were sent by the peer within the same session, that
/// is between its own corresponding `up` and `down`, and are a prefix of those it sent in each
/// class.
pub trait LinkEvents: Send + Sync + 'static {
    /// Decides whether to admit a node. Cluster, node number and the age of the incarnation have
    /// been checked before. Both the connecting and the answering node are checked, each by the
    /// other side.
    ///
    /// # Errors
    /// The reason for the refusal; the peer is told and shows it in the status of its link.
    fn admit(&self, hello: &Hello) -> Result<(), String>;

    /// Decides whether a key that a node has proved to own is the node's. Called for each encrypted
    /// connection, after [`admit`](Self::admit).
    ///
    /// # Errors
    /// The reason for the refusal, as for `admit`.
    fn admit_key(&self, hello: &Hello, key: &[u8; KEY_BYTES]) -> Result<(), String>;

    /// Decides about a node that has not passed the [`Gate`], in place of
    /// [`admit_key`](Self::admit_key). `key` is the one that it has proved to own, unless the
    /// connection is plain. With `is_dialed`, it has answered at the address of that peer.
    ///
    /// # Errors
    /// The reason for the refusal, as for `admit`.
    fn admit_unproved(
        &self,
        hello: &Hello,
        _key: Option<&[u8; KEY_BYTES]>,
        _is_dialed: bool,
    ) -> Result<(), String> {
        Err(format!("node {} has proved no password", hello.node))
    }

    /// Called with the request of a node that has proved the cluster's secret, if there is one.
    fn called(&self, call: IncomingCall) {
        drop(call);
    }

    /// Called when a peer's host name cannot be resolved; not again before a lookup has succeeded.
    fn unresolved(&self, _peer: NodeId, _reason: &str) {}

    /// Called when connecting to a peer fails: once per outage, and now and then with a new reason.
    fn unreachable(&self, _peer: NodeId, _reason: &str) {}

    /// Called when both directions to a peer stand, and a session with it begins.
    fn up(&self, peer: NodeId, hello: &Hello);

    /// Called when a session is over. A prefix of the frames sent in it has been delivered, each
    /// once; the rest is lost.
    fn down(&self, peer: NodeId, reason: &str);

    /// Called with complete frames, in order: all that one read yielded. Frames left in `frames`
    /// are dropped.
    fn received(&self, from: NodeId, frames: &mut Vec<Frame>);

    /// Called when this node does not admit the peer, as [`refused`](Self::refused) is for the reverse.
    fn refuses(&self, peer: NodeId, reason: &str);

    /// Called when the peer does not admit this node, with its reason. Called again only when the
    /// reason changes or the link was up in between; attempts continue.
    fn refused(&self, peer: NodeId, reason: &str);
}
