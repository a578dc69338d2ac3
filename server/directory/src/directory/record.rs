//! The records that flood from node to node: owners of prefixes, members of groups, and keys of
//! nodes, each with its author's signature.
//!
//! # Format
//!
//! A record consists of version, kind, its fields, the author (node and disk) and an ed25519
//! signature over all preceding bytes. The signed text begins with `SIGNED_FOR`, so that a
//! signature is valid for nothing else. Numbers are LEB128 or little-endian, and bytes follow their
//! length. Every field is bounded, so a record is at most [`RECORD_BYTES_MAX`]. Each record has a
//! single encoding: bytes that decode to a record with a different encoding are refused, so that a
//! record cannot be spread in several forms.
//!
//! This module defines the content of records and their encoding. Not here: whether a record is
//! believed ([`Directory`](super::Directory)). Decoding allocates at most the size of its input,
//! and fails at the first invalid byte.

use bailiwick_authority::authority::{OPEN_RECORD_MAX_BYTES, OpenRecord};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_replication::{ConfigurationId, GroupId, NodeId};
use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::cluster_file::GROUP_MEMBERS_MAX;
use crate::node_key::{NodeKey, PublicKey, SIGNATURE_BYTES};

/// The version that is written, and the only one that can be read.
pub const RECORD_VERSION: u8 = 1;
/// Maximum length of a delegated prefix, in bytes.
pub const PREFIX_BYTES_MAX: usize = 1024;
/// Maximum length of a group's name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;
/// Maximum length of a record, in bytes.
pub const RECORD_BYTES_MAX: usize = OPEN_RECORD_MAX_BYTES + 256;

/// Text that precedes the record in the signed bytes.
const SIGNED_FOR: &[u8] = b"bailiwick directory record\n";

/// Placeholder where the author does not matter.
const NOBODY: DirectoryMember = DirectoryMember::LEAST;

const PREFIX: u8 = 1;
const GROUP: u8 = 2;
const KEY: u8 = 3;
const OPEN: u8 = 5;

/// Whether nodes of the first level do not know the kind of an encoded record.
pub(super) fn is_extension(record: &[u8]) -> bool {
    record.get(1).is_none_or(|kind| *kind > KEY)
}

/// A node with its data directory: the members of groups and the owners of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DirectoryMember {
    pub node: NodeId,
    /// The disk id of its data directory.
    pub disk: u64,
}

impl DirectoryMember {
    /// The member that sorts before all others.
    pub(super) const LEAST: Self = Self {
        node: NodeId(0),
        disk: 0,
    };
}

/// The owner of a prefix. Its authors are members of the group that owns the parent prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixRecord {
    /// The prefix, not empty and at most [`PREFIX_BYTES_MAX`].
    pub prefix: Vec<u8>,
    /// Rises with each change of the prefix, even after it was dropped.
    pub epoch: u64,
    /// The owner; `None` if the prefix was dropped, so that its keys belong to the parent.
    pub group: Option<GroupId>,
}

/// The members of a group. Its authors are members of the root group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRecord {
    /// The group.
    pub id: GroupId,
    /// Its name, at most [`NAME_BYTES_MAX`].
    pub name: String,
    /// Rises with each change of the members, and to [`ConfigurationId::DROPPED`] at the end.
    pub configuration: u64,
    /// The members, distinct, at least one and at most [`GROUP_MEMBERS_MAX`].
    pub members: Vec<DirectoryMember>,
    /// The seed of its tables.
    pub hash_seed: u64,
    pub databases: u32,
}

impl GroupRecord {
    /// Whether the group was dropped; the record then names its last members.
    pub fn is_dropped(&self) -> bool {
        self.configuration == u64::from(ConfigurationId::DROPPED.0)
    }
}

/// The content of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The owner of a prefix.
    Prefix(PrefixRecord),
    /// The members of a group.
    Group(GroupRecord),
    /// The author's key, which also signs the record.
    Key(PublicKey),
    /// The state of an open prefix. Its authors are members of the group that owns the prefix.
    Open(Box<OpenRecord>),
}

/// The subject of a record; of two records with the same topic, one is newer. In this order a new
/// node can check the records one after the other: keys, groups (the root first), then prefixes
/// after their parents.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// A node's key.
    Key(DirectoryMember),
    /// A group's members.
    Group(GroupId),
    /// A prefix's owner.
    Prefix(Vec<u8>),
    /// The state of an open prefix.
    Open(Vec<u8>),
}

impl Topic {
    /// Determines its place in a [`DigestTree`](super::digest::DigestTree), and its order within a
    /// leaf. It is also its position on the ring.
    pub fn hash(&self) -> u64 {
        match self {
            Self::Key(member) => xxh3_64_with_seed(
                &[member.node.0.to_le_bytes(), member.disk.to_le_bytes()].concat(),
                1,
            ),
            Self::Group(group) => xxh3_64_with_seed(&group.0.to_le_bytes(), 2),
            Self::Prefix(prefix) => xxh3_64_with_seed(prefix, 3),
            Self::Open(prefix) => xxh3_64_with_seed(prefix, 5),
        }
    }
}

/// A record with its author and signature, in encoded form. Clones share the bytes.
///
/// The signature need not be valid: see [`Self::is_signed_by`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedRecord {
    record: Record,
    author: DirectoryMember,
    bytes: Bytes,
}

/// The bytes are not a record as written by this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record is from another version.
    #[error("record version {0}, this version reads {RECORD_VERSION}")]
    Version(u8),
    /// It is too short, too long, or has an invalid field.
    #[error("malformed record")]
    Malformed,
}

impl From<DecodeError> for RecordError {
    fn from(_: DecodeError) -> Self {
        Self::Malformed
    }
}

impl Record {
    /// The subject of the record, given its author.
    pub fn topic(&self, author: DirectoryMember) -> Topic {
        match self {
            Self::Prefix(prefix) => Topic::Prefix(prefix.prefix.clone()),
            Self::Group(group) => Topic::Group(group.id),
            Self::Key(_) => Topic::Key(author),
            Self::Open(open) => Topic::Open(open.prefix.clone()),
        }
    }

    /// The record with the higher sequence is the newer one of two with the same topic.
    pub fn sequence(&self) -> u64 {
        match self {
            Self::Prefix(prefix) => prefix.epoch,
            Self::Group(group) => group.configuration,
            Self::Key(_) => 0,
            Self::Open(open) => open.version,
        }
    }

    /// Whether this replaces another record with the same topic. A group's record also changes,
    /// without a new sequence, when the number of databases is raised.
    pub fn supersedes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Group(own), Self::Group(other)) if own.databases > other.databases => {
                let raised = GroupRecord {
                    databases: own.databases,
                    ..other.clone()
                };
                own.configuration > other.configuration || *own == raised
            }
            _ => self.sequence() > other.sequence(),
        }
    }

    /// Whether all fields are within their bounds.
    pub fn is_valid(&self) -> bool {
        match self {
            Self::Prefix(record) => (1..=PREFIX_BYTES_MAX).contains(&record.prefix.len()),
            Self::Group(record) => {
                let mut members = record.members.clone();
                members.sort_unstable();
                members.dedup();
                record.name.len() <= NAME_BYTES_MAX
                    && (1..=GROUP_MEMBERS_MAX).contains(&record.members.len())
                    && members.len() == record.members.len()
            }
            Self::Key(_) | Self::Open(_) => true,
        }
    }

    /// Signs the record as `author`, with the author's key.
    ///
    /// # Errors
    /// A field is out of bounds.
    pub fn sign(self, author: DirectoryMember, key: &NodeKey) -> Result<SignedRecord, RecordError> {
        if !self.is_valid() {
            return Err(RecordError::Malformed);
        }
        let mut bytes = Vec::with_capacity(128);
        self.encode(author, &mut bytes);
        let signature = key.sign(&signed_text(&bytes));
        bytes.extend_from_slice(&signature);
        Ok(SignedRecord {
            record: self,
            author,
            bytes: bytes.into(),
        })
    }

    /// A hash that equal records share, whoever wrote them, and that in practice differs for
    /// others. All keys of one node have the same hash: nodes that pinned different ones would not
    /// come to agree by exchanging them.
    pub(super) fn content_hash(&self, author: DirectoryMember) -> u64 {
        let mut bytes = Vec::with_capacity(64);
        match self {
            Self::Key(_) => put_member(&mut bytes, author),
            Self::Prefix(_) | Self::Group(_) | Self::Open(_) => self.encode(NOBODY, &mut bytes),
        }
        xxh3_64(&bytes)
    }

    fn encode(&self, author: DirectoryMember, out: &mut Vec<u8>) {
        out.push(RECORD_VERSION);
        match self {
            Self::Prefix(record) => {
                out.push(PREFIX);
                put_bytes(out, &record.prefix);
                put_varint(out, record.epoch);
                put_varint(out, record.group.map_or(0, |group| u64::from(group.0) + 1));
            }
            Self::Group(record) => {
                out.push(GROUP);
                put_varint(out, u64::from(record.id.0));
                put_bytes(out, record.name.as_bytes());
                put_varint(out, record.configuration);
                put_varint(out, record.members.len() as u64);
                record
                    .members
                    .iter()
                    .for_each(|member| put_member(out, *member));
                put_varint(out, record.hash_seed);
                put_varint(out, u64::from(record.databases));
            }
            Self::Open(open) => {
                out.push(OPEN);
                put_bytes(out, &open.encode());
            }
            Self::Key(key) => {
                out.push(KEY);
                out.extend_from_slice(key.bytes());
            }
        }
        put_member(out, author);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let [version, kind] = reader.array()?;
        if version != RECORD_VERSION {
            return Err(RecordError::Version(version));
        }
        match kind {
            PREFIX => {
                let (prefix, epoch) = (reader.string()?.to_vec(), reader.varint()?);
                let group = match reader.varint()? {
                    0 => None,
                    id => Some(GroupId(small(id - 1)?)),
                };
                Ok(Self::Prefix(PrefixRecord {
                    prefix,
                    epoch,
                    group,
                }))
            }
            GROUP => {
                let id = GroupId(small(reader.varint()?)?);
                let name = reader.string()?.to_vec();
                let name = String::from_utf8(name).map_err(|_| RecordError::Malformed)?;
                let configuration = reader.varint()?;
                let count = reader.length()?;
                if count > GROUP_MEMBERS_MAX {
                    return Err(RecordError::Malformed);
                }
                let members = (0..count)
                    .map(|_| read_member(reader))
                    .collect::<Result<_, _>>()?;
                Ok(Self::Group(GroupRecord {
                    id,
                    name,
                    configuration,
                    members,
                    hash_seed: reader.varint()?,
                    databases: small(reader.varint()?)?,
                }))
            }
            OPEN => Ok(Self::Open(OpenRecord::decode(reader.string()?)?.into())),
            KEY => Ok(Self::Key(PublicKey::new(reader.array()?))),
            _ => Err(RecordError::Malformed),
        }
    }
}

impl SignedRecord {
    /// Decodes a record; the signature is not checked.
    ///
    /// # Errors
    /// The bytes are not a record, or not in its canonical encoding.
    pub fn decode(bytes: Bytes) -> Result<Self, RecordError> {
        if bytes.len() > RECORD_BYTES_MAX {
            return Err(RecordError::Malformed);
        }
        let mut reader = Reader::new(&bytes);
        let record = Record::decode(&mut reader)?;
        let author = read_member(&mut reader)?;
        let text_len = reader.at();
        let mut again = Vec::with_capacity(text_len);
        record.encode(author, &mut again);
        let is_whole = bytes.len() == text_len + SIGNATURE_BYTES;
        if !is_whole || again != bytes[..text_len] || !record.is_valid() {
            return Err(RecordError::Malformed);
        }
        Ok(Self {
            record,
            author,
            // A record may be kept for long, and a slice would keep the whole read buffer of a link.
            bytes: Vec::from(bytes).into_boxed_slice().into(),
        })
    }

    /// The content.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The author, according to the record itself.
    pub fn author(&self) -> DirectoryMember {
        self.author
    }

    /// The subject.
    pub fn topic(&self) -> Topic {
        self.record.topic(self.author)
    }

    /// The encoded bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Whether the signature was made with this key.
    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        let text_len = self.bytes.len() - SIGNATURE_BYTES;
        let (text, signature) = self.bytes.split_at(text_len);
        let signature = signature
            .try_into()
            .expect("a decoded record ends with a signature");
        key.verifies(&signed_text(text), signature)
    }
}

fn signed_text(record: &[u8]) -> Vec<u8> {
    [SIGNED_FOR, record].concat()
}

fn put_member(out: &mut Vec<u8>, member: DirectoryMember) {
    put_varint(out, member.node.0);
    out.extend_from_slice(&member.disk.to_le_bytes());
}

fn read_member(reader: &mut Reader<'_>) -> Result<DirectoryMember, RecordError> {
    let node = NodeId(reader.varint()?);
    Ok(DirectoryMember {
        node,
        disk: u64::from_le_bytes(reader.array()?),
    })
}

fn small(number: u64) -> Result<u32, RecordError> {
    u32::try_from(number).map_err(|_| RecordError::Malformed)
}

#[cfg(test)]
mod tests;
