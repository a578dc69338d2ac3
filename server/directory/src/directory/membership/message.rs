//! The gossip messages between two nodes, and their encoding.
//!
//! A message consists of a version, a kind, and its fields; numbers are LEB128 or little-endian,
//! and bytes follow their length. Decoding allocates in proportion to the message, and refuses
//! everything that is not written by this version.

use bailiwick_keyspace::codec::{DecodeError, Reader, put_varint};
use bailiwick_replication::NodeId;
use bytes::Bytes;

use super::NODES_MAX;
use super::facts::NodeFacts;

/// The version that is written, and the only one that can be read.
pub const GOSSIP_VERSION: u8 = 1;
/// Maximum length of a message, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;

const TELL: u8 = 1;
const ANSWER: u8 = 2;

/// A node's incarnation and heartbeat; ordered by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HeartbeatState {
    /// Number of the node's starts.
    pub incarnation: u64,
    /// Number of its gossip rounds in this incarnation.
    pub heartbeat: u64,
}

/// The age of some knowledge about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub node: NodeId,
    pub heartbeat_state: HeartbeatState,
    /// Number of changes of its facts in this incarnation.
    pub version: u64,
}

impl Summary {
    /// The edition of the facts: the higher one of two is newer.
    pub(super) fn edition(&self) -> (u64, u64) {
        (self.heartbeat_state.incarnation, self.version)
    }
}

/// A message.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum GossipMessage {
    /// The newest state that the sender knows of all nodes.
    Tell(Vec<Summary>),
    /// The sender's news for the receiver, and the nodes of which the sender wants news.
    Answer {
        news: Vec<(Summary, NodeFacts)>,
        wanted: Vec<NodeId>,
    },
}

impl GossipMessage {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = vec![GOSSIP_VERSION];
        match self {
            Self::Tell(summaries) => {
                out.push(TELL);
                put_varint(&mut out, summaries.len() as u64);
                summaries
                    .iter()
                    .for_each(|summary| put_summary(&mut out, summary));
            }
            Self::Answer { news, wanted } => {
                out.push(ANSWER);
                put_varint(&mut out, wanted.len() as u64);
                wanted.iter().for_each(|node| put_varint(&mut out, node.0));
                put_varint(&mut out, news.len() as u64);
                for (summary, facts) in news {
                    put_summary(&mut out, summary);
                    facts.encode(&mut out);
                }
            }
        }
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(DecodeError::Malformed(0));
        }
        let mut reader = Reader::new(bytes);
        let [version, kind] = reader.array()?;
        if version != GOSSIP_VERSION {
            return Err(DecodeError::Version(version));
        }
        let message = match kind {
            TELL => Self::Tell(read_list(&mut reader, read_summary)?),
            ANSWER => {
                let wanted = read_list(&mut reader, |reader| Ok(NodeId(reader.varint()?)))?;
                let news = read_list(&mut reader, |reader| {
                    Ok((read_summary(reader)?, NodeFacts::decode(reader)?))
                })?;
                Self::Answer { news, wanted }
            }
            _ => return Err(DecodeError::Malformed(1)),
        };
        if reader.is_done() {
            Ok(message)
        } else {
            Err(DecodeError::Malformed(reader.at()))
        }
    }
}

fn put_summary(out: &mut Vec<u8>, summary: &Summary) {
    let Summary {
        node,
        heartbeat_state,
        version,
    } = summary;
    for number in [
        node.0,
        heartbeat_state.incarnation,
        heartbeat_state.heartbeat,
        *version,
    ] {
        put_varint(out, number);
    }
}

fn read_summary(reader: &mut Reader<'_>) -> Result<Summary, DecodeError> {
    let node = NodeId(reader.varint()?);
    let heartbeat_state = HeartbeatState {
        incarnation: reader.varint()?,
        heartbeat: reader.varint()?,
    };
    Ok(Summary {
        node,
        heartbeat_state,
        version: reader.varint()?,
    })
}

fn read_list<T>(
    reader: &mut Reader<'_>,
    mut read: impl FnMut(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = reader.length()?;
    if count > NODES_MAX {
        return Err(DecodeError::Malformed(reader.at()));
    }
    (0..count).map(|_| read(reader)).collect()
}

#[cfg(test)]
mod tests {
    use bailiwick_replication::GroupId;
    use proptest::prelude::*;

    use super::*;
    use crate::directory::membership::ReplicaFacts;
    use crate::node_key::PublicKey;

    fn summary() -> impl Strategy<Value = Summary> {
        any::<(u64, u64, u64, u64)>().prop_map(|(node, incarnation, heartbeat, version)| Summary {
            node: NodeId(node),
            heartbeat_state: HeartbeatState {
                incarnation,
                heartbeat,
            },
            version,
        })
    }

    fn facts() -> impl Strategy<Value = NodeFacts> {
        let group_replica =
            any::<(u32, Option<u64>)>().prop_map(|(group, leads_since)| ReplicaFacts {
                group: GroupId(group),
                leads_since,
            });
        let fields = (
            [
                "[a-zé]{0,9}",
                ".{0,9}",
                ".{0,9}",
                ".{0,9}",
                "[a-z0-9:]{0,9}",
                "[a-z0-9:]{0,9}",
            ],
            any::<[u8; 32]>(),
            any::<(u64, u64)>(),
        );
        (fields, prop::collection::vec(group_replica, 0..5)).prop_map(|(fields, group_replicas)| {
            let ([region, client, cluster, peer, tls, cluster_tls], key, (disk, directory)) =
                fields;
            NodeFacts {
                zone: "eu-a".to_owned(),
                region,
                client,
                cluster,
                tls,
                cluster_tls,
                sentinel_port: Some(26379),
                peer,
                key: PublicKey::new(key),
                disk,
                is_full: disk % 2 == 1,
                group_replicas,
                directory,
            }
        })
    }

    fn message() -> impl Strategy<Value = GossipMessage> {
        let wanted = prop::collection::vec(any::<u64>().prop_map(NodeId), 0..5);
        let news = prop::collection::vec((summary(), facts()), 0..5);
        prop_oneof![
            prop::collection::vec(summary(), 0..5).prop_map(GossipMessage::Tell),
            (news, wanted).prop_map(|(news, wanted)| GossipMessage::Answer { news, wanted }),
        ]
    }

    proptest! {
        #[test]
        fn messages_read_what_they_write(message in message()) {
            prop_assert_eq!(GossipMessage::decode(&message.encode()), Ok(message));
        }

        #[test]
        fn cut_messages_are_refused(message in message(), cut in any::<prop::sample::Index>()) {
            let bytes = message.encode();
            prop_assert!(GossipMessage::decode(&bytes[..cut.index(bytes.len())]).is_err());
        }

        #[test]
        fn no_bytes_make_the_decoder_panic(
            kind in 0u8..4, bytes in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let _ = GossipMessage::decode(&[&[GOSSIP_VERSION, kind][..], &bytes].concat());
        }
    }
}
