//! Messages between the members of a group, besides those of consensus.
//!
//! Format: a tag byte, then the fields in order, with LEB128 numbers; members are encoded as in a
//! log entry; a final field of bytes takes the rest. The links carry checksums. A malformed message
//! is refused and ends the link, so a kind of message that a level of builds does not know is not
//! sent to it.

use bailiwick_authority::configuration::{put_members, take_members};
use bailiwick_keyspace::ClockOffset;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_tagged};
#[cfg(doc)]
use bailiwick_replication::Level;
use bailiwick_replication::consensus::{Configuration, GroupShape, Member};
use bailiwick_replication::{ConfigurationId, LogIndex};
use bytes::Bytes;

use super::{Change, ChangeGuard};
use crate::group::clock::GuideCheck;
use crate::group::memory::MemoryPressure;

/// A message to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// The members that the sender knows; configuration 0 if it knows nothing yet.
    Introduction {
        configuration: ConfigurationId,
        members: Vec<Member>,
    },
    /// An encoded proposal, for the leader to log.
    Forward { proposal: Bytes },
    /// The leader does not log this proposal, for this reason.
    Refused { sequence: u64, reason: String },
    /// The progress of a node that is to become a member: entries, and bytes of a checkpoint.
    Progress { decided: LogIndex, received: u64 },
    /// Requests a piece of a checkpoint.
    PieceWanted { index: LogIndex, offset: u64 },
    /// A piece of a checkpoint.
    Piece {
        index: LogIndex,
        offset: u64,
        total_bytes: u64,
        bytes: Bytes,
    },
    /// There is no such checkpoint (any more).
    PieceGone { index: LogIndex },
    /// Asks the leader for a change.
    Ask {
        request: u64,
        change: Change,
        guard: Option<ChangeGuard>,
    },
    /// The outcome of a change: an empty text if it is done.
    Answered { request: u64, error: String },
    /// A member's report on itself. Only sent to members of level 6.
    Report(Report),
    /// An operator wants the receiver to lead. Only sent to members of level 6.
    Chosen,
    /// The leader may be silent for this long. Only sent to members of level 6.
    Busy { length_ns: u64 },
    /// What else takes memory on the sender's node. Only sent to members of level 7.
    Pressure(MemoryPressure),
    /// Notes on the keys that were read there. Only sent to members of level 7.
    Reads(Bytes),
    /// Asks for [`Message::Members`]. Only sent to nodes of level 7.
    MembersWanted,
    /// The sender's configuration, and the group's shape if the sender is a member that needs no
    /// node outside it. Only sent to nodes of level 7.
    Members(Configuration, Option<GroupShape>),
}

/// A member's report on itself to the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// Its wall clock, in microseconds since 1970.
    pub(crate) clock_us: i64,
    /// The number of its leadership; 0 if it does not lead.
    pub(crate) leadership: u64,
    /// The highest leadership that it has promised to follow.
    pub(crate) promised: u64,
    /// The group's time as this member keeps it, in microseconds since 1970.
    pub(crate) time_us: i64,
    /// Time for which it has taken part without a break.
    pub(crate) serves_ms: u64,
    /// Its priority as leader.
    pub(crate) priority: u32,
    /// Its wall clock minus its guide. Builds before level 8 ignore this field and the following.
    pub(crate) clock_offset: ClockOffset,
    /// True if its guide is more than an estimate.
    pub(crate) is_aligned: bool,
    /// From a leader that keeps steady time: how the receiver's guide compares with that.
    pub(crate) check: Option<GuideCheck>,
}

impl Report {
    fn put(&self, out: &mut Vec<u8>) {
        let check = match self.check {
            None => 0,
            Some(GuideCheck::Pending) => 1,
            Some(GuideCheck::NotAhead) => 2,
            Some(GuideCheck::Ahead) => 3,
        };
        let fields = [
            self.clock_us as u64,
            self.leadership,
            self.promised,
            self.time_us as u64,
            self.serves_ms,
            u64::from(self.priority),
            self.clock_offset.0 as u64,
            check << 1 | u64::from(self.is_aligned),
        ];
        put_tagged(out, REPORT, &fields);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut report = Self {
            clock_us: reader.varint()? as i64,
            leadership: reader.varint()?,
            promised: reader.varint()?,
            time_us: reader.varint()? as i64,
            serves_ms: reader.varint()?,
            priority: reader.varint()? as u32,
            ..Self::default()
        };
        if !reader.is_done() {
            report.clock_offset = ClockOffset(reader.varint()? as i64);
            let flags = reader.varint()?;
            report.is_aligned = flags & 1 != 0;
            report.check = match flags >> 1 & 3 {
                0 => None,
                1 => Some(GuideCheck::Pending),
                2 => Some(GuideCheck::NotAhead),
                _ => Some(GuideCheck::Ahead),
            };
        }
        Ok(report)
    }
}

const INTRODUCTION: u8 = 1;
pub(super) const FORWARD: u8 = 2;
const REFUSED: u8 = 3;
const PROGRESS: u8 = 4;
const PIECE_WANTED: u8 = 5;
const PIECE: u8 = 6;
const PIECE_GONE: u8 = 7;
const ASK: u8 = 8;
const ANSWERED: u8 = 9;
const REPORT: u8 = 10;
const CHOSEN: u8 = 11;
const BUSY: u8 = 12;
const PRESSURE: u8 = 13;
const READS: u8 = 14;
const MEMBERS_WANTED: u8 = 20;
const MEMBERS: u8 = 21;

impl Message {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Introduction {
                configuration,
                members,
            } => {
                put_tagged(&mut out, INTRODUCTION, &[]);
                put_members(&mut out, *configuration, members);
            }
            Self::Forward { proposal } => {
                out.reserve(1 + proposal.len());
                put_tagged(&mut out, FORWARD, &[]);
                out.extend_from_slice(proposal);
            }
            Self::Refused { sequence, reason } => {
                put_tagged(&mut out, REFUSED, &[*sequence]);
                out.extend_from_slice(reason.as_bytes());
            }
            Self::Progress { decided, received } => {
                put_tagged(&mut out, PROGRESS, &[decided.0, *received]);
            }
            Self::PieceWanted { index, offset } => {
                put_tagged(&mut out, PIECE_WANTED, &[index.0, *offset]);
            }
            Self::Piece {
                index,
                offset,
                total_bytes,
                bytes,
            } => {
                out.reserve(32 + bytes.len());
                put_tagged(&mut out, PIECE, &[index.0, *offset, *total_bytes]);
                out.extend_from_slice(bytes);
            }
            Self::PieceGone { index } => put_tagged(&mut out, PIECE_GONE, &[index.0]),
            Self::Ask {
                request,
                change,
                guard,
            } => {
                put_tagged(&mut out, ASK, &[*request]);
                change.put(*guard, &mut out);
            }
            Self::Answered { request, error } => {
                put_tagged(&mut out, ANSWERED, &[*request]);
                out.extend_from_slice(error.as_bytes());
            }
            Self::Report(report) => report.put(&mut out),
            Self::Pressure(it) => {
                // Builds of level 7 ignore all but the lowest four bits.
                let flags = u64::from(it.is_coldest)
                    | u64::from(it.others_can_evict) << 1
                    | u64::from(it.can_spill) << 2
                    | u64::from(it.is_overfull) << 3
                    | u64::from(it.lacks_disk) << 4
                    | it.sharers << 8;
                put_tagged(
                    &mut out,
                    PRESSURE,
                    &[it.limit_bytes, it.others_bytes, flags],
                );
            }
            Self::Reads(notes) => {
                put_tagged(&mut out, READS, &[]);
                out.extend_from_slice(notes);
            }
            Self::MembersWanted => put_tagged(&mut out, MEMBERS_WANTED, &[]),
            Self::Members(configuration, shape) => {
                // A group has at least one database.
                let shape = shape.unwrap_or_default();
                let begins_after = configuration.begins_after.0;
                let fields = [begins_after, shape.databases.into(), shape.hash_seed];
                put_tagged(&mut out, MEMBERS, &fields);
                put_members(&mut out, configuration.id, &configuration.members);
            }
            Self::Chosen => put_tagged(&mut out, CHOSEN, &[]),
            Self::Busy { length_ns } => put_tagged(&mut out, BUSY, &[*length_ns]),
        }
        out.into()
    }

    pub(crate) fn decode(payload: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        let [tag] = reader.array()?;
        let message = match tag {
            INTRODUCTION => {
                let (configuration, members) = take_members(&mut reader)?;
                Self::Introduction {
                    configuration,
                    members,
                }
            }
            FORWARD => Self::Forward {
                proposal: rest(payload, &reader),
            },
            REFUSED => Self::Refused {
                sequence: reader.varint()?,
                reason: String::from_utf8_lossy(&rest(payload, &reader)).into_owned(),
            },
            PROGRESS => Self::Progress {
                decided: LogIndex(reader.varint()?),
                received: reader.varint()?,
            },
            PIECE_WANTED => Self::PieceWanted {
                index: LogIndex(reader.varint()?),
                offset: reader.varint()?,
            },
            PIECE => Self::Piece {
                index: LogIndex(reader.varint()?),
                offset: reader.varint()?,
                total_bytes: reader.varint()?,
                bytes: rest(payload, &reader),
            },
            PIECE_GONE => Self::PieceGone {
                index: LogIndex(reader.varint()?),
            },
            ASK => {
                let request = reader.varint()?;
                let (change, guard) = Change::take(&mut reader)?;
                Self::Ask {
                    request,
                    change,
                    guard,
                }
            }
            ANSWERED => Self::Answered {
                request: reader.varint()?,
                error: String::from_utf8_lossy(&rest(payload, &reader)).into_owned(),
            },
            REPORT => Self::Report(Report::take(&mut reader)?),
            PRESSURE => {
                let (limit_bytes, others_bytes) = (reader.varint()?, reader.varint()?);
                let flags = reader.varint()?;
                Self::Pressure(MemoryPressure {
                    limit_bytes,
                    others_bytes,
                    is_coldest: flags & 1 != 0,
                    others_can_evict: flags & 2 != 0,
                    can_spill: flags & 4 != 0,
                    is_overfull: flags & 8 != 0,
                    lacks_disk: flags & 16 != 0,
                    sharers: flags >> 8,
                })
            }
            READS => Self::Reads(rest(payload, &reader)),
            MEMBERS_WANTED => Self::MembersWanted,
            MEMBERS => {
                let begins_after = LogIndex(reader.varint()?);
                let shape = GroupShape {
                    databases: reader.varint()? as u32,
                    hash_seed: reader.varint()?,
                };
                let (id, members) = take_members(&mut reader)?;
                let configuration = Configuration {
                    id,
                    members,
                    begins_after,
                };
                Self::Members(configuration, (shape.databases > 0).then_some(shape))
            }
            CHOSEN => Self::Chosen,
            BUSY => Self::Busy {
                length_ns: reader.varint()?,
            },
            _ => return Err(DecodeError::Malformed(0)),
        };
        Ok(message)
    }
}

fn rest(payload: &Bytes, reader: &Reader<'_>) -> Bytes {
    payload.slice(reader.at()..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bailiwick_replication::NodeId;
    use proptest::prelude::*;

    #[test]
    fn every_message_reads_back_as_it_was_written() {
        let bytes = Bytes::from_static(b"some bytes");
        let (index, offset) = (LogIndex(1 << 40), 77);
        let member = |node| Member {
            node: NodeId(node),
            disk: u64::MAX - node,
        };
        let configuration = Configuration {
            id: ConfigurationId(4),
            members: vec![member(2)],
            begins_after: index,
        };
        let shape = GroupShape {
            databases: 16,
            hash_seed: u64::MAX,
        };
        let messages = [
            Message::MembersWanted,
            Message::Members(configuration.clone(), None),
            Message::Members(configuration, Some(shape)),
            Message::Introduction {
                configuration: ConfigurationId(3),
                members: vec![member(1), member(300)],
            },
            Message::Forward {
                proposal: bytes.clone(),
            },
            Message::Refused {
                sequence: 9,
                reason: "no".to_owned(),
            },
            Message::Progress {
                decided: index,
                received: 3,
            },
            Message::PieceWanted { index, offset },
            Message::Piece {
                index,
                offset,
                total_bytes: 1 << 50,
                bytes,
            },
            Message::PieceGone { index },
            Message::Ask {
                request: 5,
                change: Change::Replace(NodeId(7)),
                guard: None,
            },
            Message::Answered {
                request: 5,
                error: "no".to_owned(),
            },
            Message::Report(Report {
                clock_us: 1 << 50,
                leadership: 1 << 33,
                promised: 1 << 34,
                time_us: -1,
                serves_ms: 5,
                priority: 3,
                clock_offset: ClockOffset(-9000),
                is_aligned: true,
                check: Some(GuideCheck::NotAhead),
            }),
            Message::Pressure(MemoryPressure {
                limit_bytes: 1 << 40,
                others_bytes: 9,
                is_coldest: false,
                others_can_evict: true,
                can_spill: false,
                is_overfull: true,
                lacks_disk: true,
                sharers: 300,
            }),
            Message::Reads(Bytes::from_static(b"notes")),
            Message::Chosen,
            Message::Busy { length_ns: 1 << 35 },
        ];
        for message in messages {
            assert_eq!(Message::decode(&message.encode()), Ok(message));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = Message::decode(&Bytes::from(bytes));
        }
    }
}
