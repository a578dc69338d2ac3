//! Membership of the group, as recorded in the log.
//!
//! Defines the record that a SEAL item leaves in the state, and its encoding, which is the same in
//! log entries and checkpoints:
//!
//! ```text
//! configuration = id | member count | member*
//! member        = node | disk u64
//! ```
//!
//! with LEB128 numbers except for the disk. What a configuration *means* (quorums, voting rights)
//! is defined in `replication`; the state only remembers the last one, so that a node that starts
//! from a checkpoint knows its group.

use bailiwick_ids::Member;
use bailiwick_ids::{ConfigurationId, LogIndex, NodeId};

use bailiwick_keyspace::codec::{DecodeError, Reader, put_varint};

/// Maximum number of members of a group. Decoders reject more.
pub const MAX_MEMBERS: usize = 16;

/// The membership started by the last SEAL in the log.
///
/// Invariant: `members.len() <= MAX_MEMBERS`, and `sealed_at <= applied` of the state that holds
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// Its number.
    pub id: ConfigurationId,
    /// Its members, in the order of the SEAL.
    pub members: Vec<Member>,
    /// Index of the SEAL entry, which is the last entry of the previous configuration.
    pub sealed_at: LogIndex,
}

/// Writes an id and members in the format above.
pub fn put_members(out: &mut Vec<u8>, id: ConfigurationId, members: &[Member]) {
    put_varint(out, u64::from(id.0));
    put_member_list(out, members);
}

/// Reads the output of [`put_members`].
pub fn take_members(
    reader: &mut Reader<'_>,
) -> Result<(ConfigurationId, Vec<Member>), DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let id = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
    Ok((ConfigurationId(id), take_member_list(reader)?))
}

/// Writes the count and the members.
pub fn put_member_list(out: &mut Vec<u8>, members: &[Member]) {
    assert!(members.len() <= MAX_MEMBERS, "{} members", members.len());
    put_varint(out, members.len() as u64);
    for member in members {
        put_varint(out, member.node.0);
        out.extend_from_slice(&member.disk.to_le_bytes());
    }
}

/// Reads the output of [`put_member_list`].
pub fn take_member_list(reader: &mut Reader<'_>) -> Result<Vec<Member>, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let count = reader.length()?;
    if count > MAX_MEMBERS {
        return Err(malformed);
    }
    let mut members = Vec::with_capacity(count);
    for _ in 0..count {
        members.push(Member {
            node: NodeId(reader.varint()?),
            disk: u64::from_le_bytes(reader.array()?),
        });
    }
    Ok(members)
}
