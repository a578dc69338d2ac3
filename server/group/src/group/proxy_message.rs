//! The messages by which nodes execute requests for each other.
//!
//! ```text
//! message  = READ  group id section*          read-only requests
//!          | WRITE group id proposal          a proposal for the group's log
//!          | DONE  group id leader outcome*   the outcomes, one per request
//!          | DONE_AT group id leader applied outcome*   the same, to nodes of level 7
//!          | ELSEWHERE group id leader        not taken; ask the leader, or another member
//!          | REFUSED group id text            not executed, for this reason
//!          | WOKEN count (incarnation number)*  the receiver's waiters with replies to fetch
//!          | ROLL_CALL group round count (incarnation number)*  all its waiters; from level 8
//!          | ABSENT group round count (incarnation number)*     those whose clients have left
//! section  = protocol u8 | database | count | bytes of RESP | RESP   from level 8, 128 is added to
//!                                              the protocol to ask for the keys that scripts read
//! outcome  = status u8 | length | bytes
//! ```
//!
//! Numbers are LEB128; a leader is a node's number, 0 for unknown. The sections are requests as
//! clients send them, so the receiver splits them with the same parser and copies nothing. A
//! malformed message is refused as a whole. If a READ asks for more than a message holds, DONE has
//! the first outcomes only, and the asker sends the other requests again, as another READ.

use crate::service::Service;
use bailiwick_frame::Protocol;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_tagged, put_varint};
use bailiwick_replication::link::Frame;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::waiters::WaiterId;
use bytes::Bytes;

/// A message between an asking node and a serving one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxyMessage {
    /// Read-only requests, in sections.
    Read {
        /// The group to execute them.
        group: GroupId,
        /// The asker's number of this request batch; reads and writes are numbered separately.
        id: u64,
        /// The sections.
        body: Bytes,
    },
    /// A proposal for the group's log; its sequence is the request batch's number.
    Write {
        /// The group to execute it.
        group: GroupId,
        /// The proposal.
        body: Bytes,
    },
    /// The outcomes of a request batch.
    Done {
        request_batch: RequestBatch,
        /// The leader of the group.
        leader: Option<NodeId>,
        /// An entry behind which the outcomes show nothing; not for nodes below level 7.
        applied: Option<u64>,
        /// The outcomes.
        body: Bytes,
    },
    /// The request batch was not taken.
    Elsewhere {
        request_batch: RequestBatch,
        /// The node that might take it.
        leader: Option<NodeId>,
    },
    /// The request batch is not executed, and will not be.
    Refused {
        request_batch: RequestBatch,
        /// The error for the clients.
        reason: String,
    },
    /// Requests that wait for keys may have replies to fetch.
    Woken {
        /// Incarnations and numbers of the receiving node's waiters.
        waiters: Vec<(u64, u64)>,
    },
    /// A leader asks which of the receiver's waiters have lost their clients.
    RollCall(Roll),
    /// The answer.
    Absent(Roll),
}

/// Waiters of one node in one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roll {
    pub group: GroupId,
    /// Tells the leader's roll calls apart.
    pub round: u64,
    /// Their incarnations and numbers.
    pub waiters: Vec<(u64, u64)>,
}

impl Roll {
    /// Keeps the waiters, which are those of `node`, for which `is_kept` holds.
    pub fn retain(&mut self, node: u32, is_kept: impl Fn(WaiterId) -> bool) {
        self.waiters.retain(|&(incarnation, number)| {
            is_kept(WaiterId {
                node,
                incarnation,
                number,
            })
        });
    }

    fn put(&self, out: &mut Vec<u8>, tag: u8) {
        put_tagged(out, tag, &[u64::from(self.group.0), self.round]);
        put_waiters(out, &self.waiters);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            group: group(reader)?,
            round: reader.varint()?,
            waiters: waiters(reader)?,
        })
    }
}

/// Identifies a request from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestBatch {
    /// The group that is to execute it.
    pub group: GroupId,
    /// True if it only reads.
    pub reads: bool,
    /// Its number.
    pub id: u64,
}

const READ: u8 = 1;
const WRITE: u8 = 2;
const DONE: u8 = 3;
const ELSEWHERE: u8 = 4;
const REFUSED: u8 = 5;
const WOKEN: u8 = 6;
const DONE_AT: u8 = 7;
const ROLL_CALL: u8 = 8;
const ABSENT: u8 = 9;

/// The bit of a section's first byte that stands for [`Section::is_tracked`].
const TRACKED: u8 = 0x80;

impl ProxyMessage {
    /// The message as a frame.
    #[must_use]
    pub fn frame(&self) -> Frame {
        Service::Proxy.frame(self.encode())
    }

    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(32 + self.body_bytes());
        match self {
            Self::Read { group, id, body } => {
                put_tagged(&mut out, READ, &[u64::from(group.0), *id]);
                out.extend_from_slice(body);
            }
            Self::Write { group, body } => {
                put_tagged(&mut out, WRITE, &[u64::from(group.0)]);
                out.extend_from_slice(body);
            }
            Self::Done {
                request_batch,
                leader,
                applied,
                body,
            } => {
                request_batch.put(&mut out, applied.map_or(DONE, |_| DONE_AT));
                put_varint(&mut out, leader.map_or(0, |node| node.0));
                applied.iter().for_each(|it| put_varint(&mut out, *it));
                out.extend_from_slice(body);
            }
            Self::Elsewhere {
                request_batch,
                leader,
            } => {
                request_batch.put(&mut out, ELSEWHERE);
                put_varint(&mut out, leader.map_or(0, |node| node.0));
            }
            Self::Refused {
                request_batch,
                reason,
            } => {
                request_batch.put(&mut out, REFUSED);
                out.extend_from_slice(reason.as_bytes());
            }
            Self::Woken { waiters } => {
                out.push(WOKEN);
                put_waiters(&mut out, waiters);
            }
            Self::RollCall(roll) => roll.put(&mut out, ROLL_CALL),
            Self::Absent(roll) => roll.put(&mut out, ABSENT),
        }
        out.into()
    }

    fn body_bytes(&self) -> usize {
        match self {
            Self::Read { body, .. } | Self::Write { body, .. } | Self::Done { body, .. } => {
                body.len()
            }
            Self::Elsewhere { .. } => 0,
            Self::Refused { reason, .. } => reason.len(),
            Self::Woken { waiters } => waiters.len() * 10,
            Self::RollCall(roll) | Self::Absent(roll) => roll.waiters.len() * 10,
        }
    }

    /// Reads a frame's payload.
    ///
    /// # Errors
    /// It is not a valid message of this protocol.
    pub fn decode(payload: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        let [tag] = reader.array()?;
        let message = match tag {
            READ => Self::Read {
                group: group(&mut reader)?,
                id: reader.varint()?,
                body: payload.slice(reader.at()..),
            },
            WRITE => Self::Write {
                group: group(&mut reader)?,
                body: payload.slice(reader.at()..),
            },
            DONE | DONE_AT => Self::Done {
                request_batch: RequestBatch::take(&mut reader)?,
                leader: node(&mut reader)?,
                applied: (tag == DONE_AT).then(|| reader.varint()).transpose()?,
                body: payload.slice(reader.at()..),
            },
            ELSEWHERE => Self::Elsewhere {
                request_batch: RequestBatch::take(&mut reader)?,
                leader: node(&mut reader)?,
            },
            REFUSED => Self::Refused {
                request_batch: RequestBatch::take(&mut reader)?,
                reason: String::from_utf8_lossy(&payload[reader.at()..]).into_owned(),
            },
            WOKEN => Self::Woken {
                waiters: waiters(&mut reader)?,
            },
            ROLL_CALL => Self::RollCall(Roll::take(&mut reader)?),
            ABSENT => Self::Absent(Roll::take(&mut reader)?),
            _ => return Err(DecodeError::Malformed(0)),
        };
        Ok(message)
    }
}

impl RequestBatch {
    fn put(self, out: &mut Vec<u8>, tag: u8) {
        let kind = u64::from(self.reads);
        put_tagged(out, tag, &[u64::from(self.group.0), kind, self.id]);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let group = group(reader)?;
        let malformed = DecodeError::Malformed(reader.at());
        let reads = match reader.varint()? {
            0 => false,
            1 => true,
            _ => return Err(malformed),
        };
        let id = reader.varint()?;
        Ok(Self { group, reads, id })
    }
}

/// Requests of one client, as a part of a [`ProxyMessage::Read`].
pub struct Section {
    /// The protocol version of the replies.
    pub protocol: Protocol,
    /// True if the outcomes are to have the keys that scripts read.
    pub is_tracked: bool,
    /// The client's database.
    pub database: usize,
    /// The number of requests.
    pub count: usize,
    /// The requests.
    pub resp: Bytes,
}

impl Section {
    /// Appends the section to `out`.
    pub fn put(&self, out: &mut Vec<u8>) {
        let flags = if self.is_tracked { TRACKED } else { 0 };
        out.push(match self.protocol {
            Protocol::Resp2 => 2 | flags,
            Protocol::Resp3 => 3 | flags,
        });
        put_varint(out, self.database as u64);
        put_varint(out, self.count as u64);
        put_varint(out, self.resp.len() as u64);
        out.extend_from_slice(&self.resp);
    }

    /// Parses the sections of a body.
    ///
    /// # Errors
    /// The body is malformed.
    pub fn all(body: &Bytes) -> Result<Vec<Self>, DecodeError> {
        let mut reader = Reader::new(body);
        let mut sections = Vec::new();
        while reader.at() < body.len() {
            let malformed = DecodeError::Malformed(reader.at());
            let [first] = reader.array()?;
            let protocol = match first & !TRACKED {
                2 => Protocol::Resp2,
                3 => Protocol::Resp3,
                _ => return Err(malformed),
            };
            let database = usize::try_from(reader.varint()?).map_err(|_| malformed)?;
            let count = usize::try_from(reader.varint()?).map_err(|_| malformed)?;
            let length = reader.length()?;
            let resp = body.slice(reader.range(length)?);
            sections.push(Self {
                protocol,
                is_tracked: first & TRACKED != 0,
                database,
                count,
                resp,
            });
        }
        Ok(sections)
    }
}

fn group(reader: &mut Reader<'_>) -> Result<GroupId, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let number = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
    Ok(GroupId(number))
}

fn node(reader: &mut Reader<'_>) -> Result<Option<NodeId>, DecodeError> {
    let number = reader.varint()?;
    Ok((number > 0).then_some(NodeId(number)))
}

fn put_waiters(out: &mut Vec<u8>, waiters: &[(u64, u64)]) {
    put_varint(out, waiters.len() as u64);
    for (incarnation, number) in waiters {
        put_varint(out, *incarnation);
        put_varint(out, *number);
    }
}

fn waiters(reader: &mut Reader<'_>) -> Result<Vec<(u64, u64)>, DecodeError> {
    let mut waiters = Vec::new();
    for _ in 0..reader.length()? {
        waiters.push((reader.varint()?, reader.varint()?));
    }
    Ok(waiters)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_message_reads_back_as_it_was_written() {
        let body = Bytes::from_static(b"a body");
        let request_batch = RequestBatch {
            group: GroupId(7),
            reads: true,
            id: 1 << 40,
        };
        let roll = Roll {
            group: GroupId(7),
            round: 1 << 60,
            waiters: vec![(3, 300)],
        };
        let messages = [
            ProxyMessage::RollCall(roll.clone()),
            ProxyMessage::Absent(roll),
            ProxyMessage::Read {
                group: GroupId(300),
                id: 5,
                body: body.clone(),
            },
            ProxyMessage::Write {
                group: GroupId(0),
                body: body.clone(),
            },
            ProxyMessage::Done {
                request_batch,
                leader: Some(NodeId(3)),
                applied: None,
                body: body.clone(),
            },
            ProxyMessage::Done {
                request_batch,
                leader: None,
                applied: Some(300),
                body,
            },
            ProxyMessage::Elsewhere {
                request_batch,
                leader: None,
            },
            ProxyMessage::Refused {
                request_batch,
                reason: "no".to_owned(),
            },
            ProxyMessage::Woken {
                waiters: vec![(1 << 50, 1), (3, 300)],
            },
        ];
        for message in messages {
            assert_eq!(ProxyMessage::decode(&message.encode()), Ok(message));
        }
    }

    #[test]
    fn sections_read_back_as_they_were_written() {
        let mut out = Vec::new();
        for (protocol, resp) in [(Protocol::Resp2, "one"), (Protocol::Resp3, "")] {
            let section = Section {
                protocol,
                is_tracked: resp.is_empty(),
                database: 15,
                count: 1,
                resp: Bytes::from_static(resp.as_bytes()),
            };
            section.put(&mut out);
        }
        let read = Section::all(&out.into()).unwrap();
        assert_eq!(read.len(), 2);
        assert_eq!((&read[0].resp[..], read[0].database), (&b"one"[..], 15));
        assert_eq!(read[1].protocol, Protocol::Resp3);
        assert!(!read[0].is_tracked && read[1].is_tracked);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let bytes = Bytes::from(bytes);
            let _ = ProxyMessage::decode(&bytes);
            let _ = Section::all(&bytes);
        }
    }
}
