//! The messages of near reads. Numbers are LEB128, and an absent one is 0 where others are raised by
//! one. They are sent only to nodes of level 7 and above.

use bailiwick_group::proposal::{Freshness, ReadBound};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_tagged};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::state::readers::{CopyChanges, CopyHead};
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
            } => head(
                CONFIRM,
                stream,
                &[*sequence, *announcement, *at_ns, raised(*age_ns)],
            ),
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
