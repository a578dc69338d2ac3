//! [`Service`]: the kinds of messages between nodes that concern no group.

use bailiwick_replication::link::{Class, Frame};
use bailiwick_replication::{ConfigurationId, GroupId};
use bytes::Bytes;

/// The group number in the frames of services. No group has it.
pub const NODE_SERVICES: GroupId = GroupId(u32::MAX);

/// A service of a node. Its frames have its number where those of a group have the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Requests for groups of other nodes, and their replies.
    Proxy = 1,
    /// Records of the directory.
    Directory = 2,
    PubSub = 3,
    Gossip = 4,
    Users = 5,
    /// Notices of traced requests.
    Trace = 6,
    /// Reports for the console.
    Status = 7,
    /// Messages between the engines of open prefixes.
    Open = 8,
    OpenReport = 9,
    Roster = 10,
    Ring = 11,
    /// Notes between neighbours on the ring.
    Neighbour = 12,
    /// Tells a node that a run of it with a higher incarnation is known.
    Incarnation = 16,
    /// The heartbeats that quiet groups share.
    Heartbeat = 17,
    /// The settings of the cluster.
    Settings = 20,
    /// Requests of operators and of the planner for a certain node.
    Remote = 24,
    /// Questions and answers for SLOWLOG and HOTKEYS.
    Diagnostics = 27,
    /// The level of the cluster, and when its upgrade finishes.
    Upgrade = 29,
    /// The policies of prefixes.
    Policies = 40,
    /// Streams to readers, and reads from copies.
    Near = 44,
    /// Turns at busy keys.
    Turns = 45,
}

impl Service {
    /// Returns the service of a frame of [`NODE_SERVICES`]; `None` for one of a newer version.
    #[must_use]
    pub fn of(frame: &Frame) -> Option<Self> {
        Some(match frame.configuration.0 {
            1 => Self::Proxy,
            2 => Self::Directory,
            3 => Self::PubSub,
            4 => Self::Gossip,
            5 => Self::Users,
            6 => Self::Trace,
            7 => Self::Status,
            8 => Self::Open,
            9 => Self::OpenReport,
            10 => Self::Roster,
            11 => Self::Ring,
            12 => Self::Neighbour,
            16 => Self::Incarnation,
            17 => Self::Heartbeat,
            20 => Self::Settings,
            24 => Self::Remote,
            27 => Self::Diagnostics,
            29 => Self::Upgrade,
            40 => Self::Policies,
            44 => Self::Near,
            45 => Self::Turns,
            _ => return None,
        })
    }

    /// Returns its number, as the links know it.
    #[must_use]
    pub fn id(self) -> ConfigurationId {
        ConfigurationId(self as u32)
    }

    /// Returns a frame for this service on another node.
    #[must_use]
    pub fn frame(self, payload: Bytes) -> Frame {
        Frame {
            class: match self {
                Self::Heartbeat => Class::Urgent,
                _ => Class::Ordered,
            },
            group: NODE_SERVICES,
            configuration: self.id(),
            payload,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_read_as_the_service_that_made_it() {
        let mut frame = Service::Proxy.frame(Bytes::new());
        for number in 0..32 {
            frame.configuration = ConfigurationId(number);
            frame.class = if number == 17 {
                Class::Urgent
            } else {
                Class::Ordered
            };
            let again = Service::of(&frame).map(|service| service.frame(Bytes::new()));
            let is_known = matches!(number, 1..=12 | 16 | 17 | 20 | 24 | 27 | 29);
            assert_eq!(again.as_ref(), is_known.then_some(&frame));
        }
    }
}
