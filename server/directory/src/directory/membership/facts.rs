//! [`NodeFacts`]: a node's facts about itself, and their encoding.

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_replication::GroupId;

use crate::node_key::PublicKey;

/// Maximum length of a region or address, in bytes.
const TEXT_BYTES_MAX: usize = 1024;
/// Maximum number of group replicas of a node.
const GROUP_REPLICAS_MAX: usize = 1 << 14;

/// Marks of the addresses for TLS, which follow the client's address in the same text. A field of
/// their own would make the message unreadable for nodes of earlier builds. These show the text as
/// it is, and pass it on unchanged.
const TLS: &str = " tls=";
const CLUSTER_TLS: &str = " cluster-tls=";
/// Mark of the Sentinel port. It comes before those, whose addresses earlier builds have to read.
const SENTINEL: &str = " sentinel=";
/// Mark of the zone, which follows the address for other nodes in the same way.
const ZONE: &str = " zone=";
/// Mark of a full disk, which comes last in that text.
const DISK_FULL: &str = " disk=full";

/// A node's group replica, as a member of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaFacts {
    pub group: GroupId,
    /// The number of the node's leadership; `None` if it follows. If two nodes claim to lead, the
    /// one with the higher number does.
    pub leads_since: Option<u64>,
}

/// A node's facts about itself. When they are sent, texts longer than 1,024 bytes and more than
/// 16,384 group replicas are cut off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    pub region: String,
    /// Empty if it has none.
    pub zone: String,
    /// Address for clients, as `host:port`.
    pub client: String,
    /// Address for Redis Cluster clients; empty if it has no port for them.
    pub cluster: String,
    /// Address for clients that use TLS; empty if it has no port for them.
    pub tls: String,
    /// Address for Redis Cluster clients that use TLS; empty if it has no port for them.
    pub cluster_tls: String,
    /// Port for clients of Sentinel.
    pub sentinel_port: Option<u16>,
    /// Address for other nodes.
    pub peer: String,
    /// The key with which it signs.
    pub key: PublicKey,
    /// The disk id of its data directory.
    pub disk: u64,
    /// True while it takes no writes but removals.
    pub is_full: bool,
    /// The groups in which it has a group replica.
    pub group_replicas: Vec<ReplicaFacts>,
    /// The root of its directory's digest tree.
    pub directory: u64,
}

impl NodeFacts {
    /// Approximate size in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        let texts = [&self.region, &self.client, &self.cluster, &self.peer];
        let marked = [&self.tls, &self.cluster_tls, &self.zone];
        let texts: usize = texts.iter().chain(&marked).map(|text| text.len()).sum();
        96 + texts + 10 * self.group_replicas.len()
    }

    /// Whether anything has changed other than the directory's digest, which changes with every
    /// record.
    pub(super) fn differs_in_itself(&self, before: &Self) -> bool {
        let alike = Self {
            directory: self.directory,
            ..before.clone()
        };
        *self != alike
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut client = self.client.clone();
        if let Some(port) = self.sentinel_port {
            client += &format!("{SENTINEL}{port}");
        }
        for (mark, address) in [(TLS, &self.tls), (CLUSTER_TLS, &self.cluster_tls)] {
            if !address.is_empty() {
                client = client + mark + address;
            }
        }
        let mut peer = self.peer.clone();
        if !self.zone.is_empty() {
            peer = peer + ZONE + &self.zone;
        }
        if self.is_full {
            peer += DISK_FULL;
        }
        for text in [&self.region, &client, &self.cluster, &peer] {
            put_text(out, text);
        }
        out.extend_from_slice(self.key.bytes());
        out.extend_from_slice(&self.disk.to_le_bytes());
        let group_replicas =
            &self.group_replicas[..self.group_replicas.len().min(GROUP_REPLICAS_MAX)];
        put_varint(out, group_replicas.len() as u64);
        for group_replica in group_replicas {
            let leads = u64::from(group_replica.leads_since.is_some());
            put_varint(out, u64::from(group_replica.group.0) << 1 | leads);
            if let Some(leadership) = group_replica.leads_since {
                put_varint(out, leadership);
            }
        }
        out.extend_from_slice(&self.directory.to_le_bytes());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (region, client) = (read_text(reader)?, read_text(reader)?);
        let (client, cluster_tls) = split(client, CLUSTER_TLS);
        let (client, tls) = split(client, TLS);
        let (client, sentinel_port) = split(client, SENTINEL);
        let (cluster, peer) = (read_text(reader)?, read_text(reader)?);
        let is_full = peer.ends_with(DISK_FULL);
        let (peer, zone) = split(split(peer, DISK_FULL).0, ZONE);
        let (key, disk) = (
            PublicKey::new(reader.array()?),
            u64::from_le_bytes(reader.array()?),
        );
        let count = reader.length()?;
        if count > GROUP_REPLICAS_MAX {
            return Err(DecodeError::Malformed(reader.at()));
        }
        let group_replicas = (0..count)
            .map(|_| read_group_replica(reader))
            .collect::<Result<_, _>>()?;
        let directory = u64::from_le_bytes(reader.array()?);
        Ok(Self {
            region,
            zone,
            client,
            cluster,
            tls,
            cluster_tls,
            sentinel_port: sentinel_port.parse().ok(),
            peer,
            key,
            disk,
            is_full,
            group_replicas,
            directory,
        })
    }
}

/// Splits what follows a mark from a text.
fn split(mut text: String, mark: &str) -> (String, String) {
    let Some(at) = text.rfind(mark) else {
        return (text, String::new());
    };
    let rest = text[at + mark.len()..].to_owned();
    text.truncate(at);
    (text, rest)
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    let is_end = |end: &usize| text.is_char_boundary(*end);
    let end = (0..=text.len().min(TEXT_BYTES_MAX))
        .rev()
        .find(is_end)
        .unwrap_or(0);
    put_bytes(out, &text.as_bytes()[..end]);
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    let (at, text) = (reader.at(), reader.string()?);
    let text = std::str::from_utf8(text)
        .ok()
        .filter(|text| text.len() <= TEXT_BYTES_MAX);
    text.map(str::to_owned).ok_or(DecodeError::Malformed(at))
}

fn read_group_replica(reader: &mut Reader<'_>) -> Result<ReplicaFacts, DecodeError> {
    let (at, number) = (reader.at(), reader.varint()?);
    let group = u32::try_from(number >> 1).map_err(|_| DecodeError::Malformed(at))?;
    let leads_since = (number & 1 == 1).then(|| reader.varint()).transpose()?;
    Ok(ReplicaFacts {
        group: GroupId(group),
        leads_since,
    })
}
