//! The messages of near reads. Numbers are LEB128, and an absent one is 0 where others are raised by
//! one. [`NearMessage::level`] says which nodes may get them.

use bailiwick_group::proposal::{Freshness, ReadBound};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_tagged};
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_state_machine::state::readers::{CopyChanges, CopyHead, KeyChecksums};
use bytes::Bytes;

const START: u8 = 1;
const UPDATE: u8 = 2;
const STOP: u8 = 3;
const CONFIRM: u8 = 4;
const DECLINE: u8 = 5;
const LOCATE: u8 = 6;
const LOCATED: u8 = 7;
const READ: u8 = 8;
const ANSWER: u8 = 9;
const RESIGN: u8 = 10;
const ACCESSED: u8 = 11;
const COMPARE: u8 = 12;
const MISSING: u8 = 13;
const FIND_COPY: u8 = 14;
const HAS_COPY: u8 = 15;

/// Identifies a stream from a leader to a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamId {
    pub group: GroupId,
    pub leadership: u64,
    pub number: u64,
}

/// A message between a leader, a reader, and a node with clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NearMessage {
    /// The receiver is to be a reader, with an empty copy. This has the sequence 0.
    Start { stream: StreamId, head: CopyHead },
    Update {
        stream: StreamId,
        sequence: u64,
        /// The last announcement that the changes take into account.
        announcement: u64,
        /// A time of the reader's clock. The copy then has all writes that were acknowledged before it,
        /// and a lease from it on.
        as_of_ns: Option<u64>,
        changes: Box<CopyChanges>,
    },
    /// Precedes the updates for a reader that has a previous copy.
    Compare {
        stream: StreamId,
        sequence: u64,
        checksums: KeyChecksums,
    },
    /// Answers a comparison with the keys that the reader could not reuse.
    Missing {
        stream: StreamId,
        sequence: u64,
        key_hashes: Vec<u64>,
        age_ns: Option<u64>,
    },
    /// Asks whether the receiver has a complete copy, and would therefore be the better reader.
    FindCopy { group: GroupId },
    /// The answer, if it has one.
    HasCopy { group: GroupId },
    /// The receiver is no reader any more.
    Stop { stream: StreamId },
    /// The reader has applied a start or an update.
    Confirm {
        stream: StreamId,
        sequence: u64,
        announcement: u64,
        /// The reader's clock.
        at_ns: u64,
        age_ns: Option<u64>,
        /// Encoded as an optional last byte, which leaders of level 7 ignore.
        has_previous_copy: bool,
    },
    /// The sender has no copy of this stream.
    Decline {
        stream: StreamId,
        lacks_memory: bool,
    },
    /// The sender is stopping. It has no copy of any stream, and takes none.
    Resign { stream: StreamId },
    /// Tells a leader of level 8 which keys were read in a copy, so that they count as used.
    Accessed { group: GroupId, notes: Bytes },
    /// Asks a leader for the reader in the sender's region.
    Locate { group: GroupId },
    /// `None` if the receiver's region is not to have one.
    Located {
        group: GroupId,
        reader: Option<NodeId>,
    },
    Read {
        group: GroupId,
        id: u64,
        /// True if the receiver is asked as a member.
        of_member: bool,
        bound: ReadBound,
        /// The requests, encoded like proxied ones for the log.
        proposal: Bytes,
    },
    Answer {
        id: u64,
        /// The connection's position afterwards.
        position: u64,
        /// Those of the first requests; none if the group has to be asked.
        outcomes: Bytes,
    },
}

impl NearMessage {
    /// What a node needs to read it.
    #[must_use]
    pub fn feature(&self) -> Feature {
        match self {
            Self::Accessed { .. }
            | Self::Compare { .. }
            | Self::Missing { .. }
            | Self::FindCopy { .. }
            | Self::HasCopy { .. } => Feature::READER_CHECKSUMS,
            _ => Feature::READ_REPLICAS,
        }
    }

    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(64);
        let out = &mut bytes;
        let raised = |number: Option<u64>| number.map_or(0, |it| it.saturating_add(1));
        let mut head = |tag, stream: &StreamId, numbers: &[u64]| {
            let id = [stream.group.0.into(), stream.leadership, stream.number];
            put_tagged(out, tag, &[&id, numbers].concat());
        };
        match self {
            Self::Start { stream, head: copy } => {
                head(START, stream, &[]);
                copy.put(out);
            }
            Self::Update {
                stream,
                sequence,
                announcement,
                as_of_ns,
                changes,
            } => {
                head(
                    UPDATE,
                    stream,
                    &[*sequence, *announcement, raised(*as_of_ns)],
                );
                changes.put(out);
            }
            Self::Stop { stream } => head(STOP, stream, &[]),
            Self::Confirm {
                stream,
                sequence,
                announcement,
                at_ns,
                age_ns,
                has_previous_copy,
            } => {
                head(
                    CONFIRM,
                    stream,
                    &[*sequence, *announcement, *at_ns, raised(*age_ns)],
                );
                out.extend(has_previous_copy.then_some(1));
            }
            Self::Compare {
                stream,
                sequence,
                checksums,
            } => {
                head(COMPARE, stream, &[*sequence]);
                out.extend_from_slice(&checksums.0);
            }
            Self::Missing {
                stream,
                sequence,
                key_hashes,
                age_ns,
            } => {
                let numbers = [*sequence, raised(*age_ns), key_hashes.len() as u64];
                head(MISSING, stream, &[&numbers, &key_hashes[..]].concat());
            }
            Self::FindCopy { group } => put_tagged(out, FIND_COPY, &[group.0.into()]),
            Self::HasCopy { group } => put_tagged(out, HAS_COPY, &[group.0.into()]),
            Self::Decline {
                stream,
                lacks_memory,
            } => head(DECLINE, stream, &[u64::from(*lacks_memory)]),
            Self::Resign { stream } => head(RESIGN, stream, &[]),
            Self::Accessed { group, notes } => {
                put_tagged(out, ACCESSED, &[group.0.into()]);
                out.extend_from_slice(notes);
            }
            Self::Locate { group } => put_tagged(out, LOCATE, &[group.0.into()]),
            Self::Located { group, reader } => {
                put_tagged(
                    out,
                    LOCATED,
                    &[group.0.into(), raised(reader.map(|it| it.0))],
                );
            }
            Self::Read {
                group,
                id,
                of_member,
                bound,
                proposal,
            } => {
                let freshness = match bound.freshness {
                    Freshness::Latest => 0,
                    Freshness::Any => 1,
                    Freshness::MaxAge(age_ms) => u64::from(age_ms) + 2,
                };
                let whom = [group.0.into(), *id, u64::from(*of_member)];
                let bound = [freshness, bound.position, bound.since_token_ns];
                put_tagged(out, READ, &[whom, bound].concat());
                out.extend_from_slice(proposal);
            }
            Self::Answer {
                id,
                position,
                outcomes,
            } => {
                put_tagged(out, ANSWER, &[*id, *position]);
                out.extend_from_slice(outcomes);
            }
        }
        bytes.into()
    }

    /// Reads what [`NearMessage::encode`] wrote.
    ///
    /// # Errors
    /// It is malformed.
    pub fn decode(payload: &Bytes) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(payload);
        let [tag] = reader.array()?;
        Ok(match tag {
            START => Self::Start {
                stream: take_stream(reader)?,
                head: CopyHead::take(reader)?,
            },
            UPDATE => Self::Update {
                stream: take_stream(reader)?,
                sequence: reader.varint()?,
                announcement: reader.varint()?,
                as_of_ns: reader.varint()?.checked_sub(1),
                changes: Box::new(CopyChanges::take(reader, payload)?),
            },
            STOP => Self::Stop {
                stream: take_stream(reader)?,
            },
            CONFIRM => Self::Confirm {
                stream: take_stream(reader)?,
                sequence: reader.varint()?,
                announcement: reader.varint()?,
                at_ns: reader.varint()?,
                age_ns: reader.varint()?.checked_sub(1),
                has_previous_copy: !reader.is_done() && reader.varint()? != 0,
            },
            COMPARE => Self::Compare {
                stream: take_stream(reader)?,
                sequence: reader.varint()?,
                checksums: KeyChecksums(payload.slice(reader.at()..)),
            },
            MISSING => Self::Missing {
                stream: take_stream(reader)?,
                sequence: reader.varint()?,
                age_ns: reader.varint()?.checked_sub(1),
                key_hashes: (0..reader.length()?)
                    .map(|_| reader.varint())
                    .collect::<Result<_, _>>()?,
            },
            FIND_COPY => Self::FindCopy {
                group: GroupId(take_u32(reader)?),
            },
            HAS_COPY => Self::HasCopy {
                group: GroupId(take_u32(reader)?),
            },
            DECLINE => Self::Decline {
                stream: take_stream(reader)?,
                lacks_memory: reader.varint()? != 0,
            },
            RESIGN => Self::Resign {
                stream: take_stream(reader)?,
            },
            ACCESSED => Self::Accessed {
                group: GroupId(take_u32(reader)?),
                notes: payload.slice(reader.at()..),
            },
            LOCATE => Self::Locate {
                group: GroupId(take_u32(reader)?),
            },
            LOCATED => Self::Located {
                group: GroupId(take_u32(reader)?),
                reader: reader.varint()?.checked_sub(1).map(NodeId),
            },
            READ => Self::Read {
                group: GroupId(take_u32(reader)?),
                id: reader.varint()?,
                of_member: reader.varint()? != 0,
                bound: take_bound(reader)?,
                proposal: payload.slice(reader.at()..),
            },
            ANSWER => Self::Answer {
                id: reader.varint()?,
                position: reader.varint()?,
                outcomes: payload.slice(reader.at()..),
            },
            _ => return Err(DecodeError::Malformed(0)),
        })
    }
}

fn take_u32(reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    u32::try_from(reader.varint()?).map_err(|_| malformed)
}

fn take_stream(reader: &mut Reader<'_>) -> Result<StreamId, DecodeError> {
    Ok(StreamId {
        group: GroupId(take_u32(reader)?),
        leadership: reader.varint()?,
        number: reader.varint()?,
    })
}

fn take_bound(reader: &mut Reader<'_>) -> Result<ReadBound, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    Ok(ReadBound {
        freshness: match reader.varint()? {
            0 => Freshness::Latest,
            1 => Freshness::Any,
            raised => Freshness::MaxAge(u32::try_from(raised - 2).map_err(|_| malformed)?),
        },
        position: reader.varint()?,
        since_token_ns: reader.varint()?,
    })
}
