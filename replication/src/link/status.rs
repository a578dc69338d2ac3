//! The status of each link, for operators.
//!
//! Owns the counters, and the causes for which connections end. Nothing here can fail.

use std::time::{Duration, Instant};

use crate::{Level, NodeId, Version};

use super::policy::Protection;
use super::types::Class;

/// The state of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// A connection is being opened, or only one direction stands so far.
    Connecting,
    /// Both directions stand.
    Up,
    /// One of the two nodes does not admit the other; attempts continue.
    Refused,
    /// The last attempt failed or the link was lost; the next attempt is pending.
    Down,
    /// Neither node needs the link.
    Idle,
}

/// The cause for which a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Closed,
    Timeout,
    Malformed,
    Oversized,
    Overflow,
    Refused,
    Requested,
}

/// The end of a connection: its cause and a description.
#[derive(Clone, Debug)]
pub(super) struct Ended {
    pub(super) cause: Cause,
    pub(super) reason: String,
}

impl Ended {
    pub(super) fn new(cause: Cause, reason: impl ToString) -> Ended {
        let reason = reason.to_string();
        Ended { cause, reason }
    }
}

/// Number of ended connections, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cuts {
    /// The peer or the network closed it.
    pub closed: u64,
    /// Nothing arrived for too long.
    pub timeout: u64,
    /// The received bytes were no frame, or had a wrong checksum.
    pub malformed: u64,
    /// A frame or message was too long.
    pub oversized: u64,
    /// A send queue was full.
    pub overflow: u64,
    /// One side did not admit the other in the handshake.
    pub refused: u64,
    /// This node requested it.
    pub requested: u64,
}

impl Cuts {
    pub(super) fn count(&mut self, cause: Cause) {
        let counter = match cause {
            Cause::Closed => &mut self.closed,
            Cause::Timeout => &mut self.timeout,
            Cause::Malformed => &mut self.malformed,
            Cause::Oversized => &mut self.oversized,
            Cause::Overflow => &mut self.overflow,
            Cause::Refused => &mut self.refused,
            Cause::Requested => &mut self.requested,
        };
        *counter += 1;
    }
}

/// A number of frames and their payload bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Number of frames.
    pub frames: u64,
    /// Total size of their payloads.
    pub bytes: u64,
}

impl Traffic {
    pub(super) fn add(&mut self, frames: usize, bytes: usize) {
        self.frames += frames as u64;
        self.bytes += bytes as u64;
    }
}

/// The present state of one link. Counters start with the links thread.
#[derive(Clone, Debug)]
pub struct LinkStatus {
    /// The peer.
    pub node: NodeId,
    /// The address that is connected to.
    pub address: String,
    /// Why that address cannot be reached, if the link is still up at a previous one.
    pub address_error: Option<String>,
    /// Its state.
    pub state: LinkState,
    /// Time at which it entered this state.
    pub since: Instant,
    /// The weakest protection in the present session; plain if there is no session.
    pub protection: Protection,
    /// The peer's incarnation, as last seen.
    pub incarnation: Option<u64>,
    /// Version and level of the peer's build, as last seen.
    pub build: Option<(Version, Level)>,
    /// Frames handed to the network, for each of [`Class::ALL`].
    pub sent: [Traffic; Class::ALL.len()],
    /// Frames delivered, for each of [`Class::ALL`].
    pub received: [Traffic; Class::ALL.len()],
    /// Number of frames not yet handed to the network.
    pub queued_frames: usize,
    /// Size of these frames.
    pub queued_bytes: usize,
    /// Number of times that the link came up.
    pub connects: u64,
    /// Number of connections that ended or were refused.
    pub cuts: Cuts,
    /// Description of the last failure.
    pub last_error: Option<String>,
    /// Time from the last probe to its answer.
    pub round_trip: Option<Duration>,
}

impl LinkStatus {
    /// Whether the link is up, and all of its connections are encrypted.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.protection != Protection::Plain
    }
}
