//! Decoding of messages. The bytes come from the network, so every length is checked before it is
//! used.

use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::Message as Crate;
use omnipaxos::messages::ballot_leader_election::{
    BLEMessage, HeartbeatMsg, HeartbeatReply, HeartbeatRequest,
};
use omnipaxos::messages::sequence_paxos::{
    AcceptDecide, AcceptSync, Accepted, Decide, NotAccepted, PaxosMessage, PaxosMsg, Prepare,
    PrepareReq, Promise,
};
use omnipaxos::storage::SnapshotType;
use omnipaxos::util::{LogSync, SequenceNumber};

use super::*;
use crate::consensus::entry::{LogSlot, Prefix};

impl Message {
    /// Decodes a message; `members` are the crate's numbers of the sender and of the receiver.
    pub(crate) fn decode(bytes: &Bytes, members: [u64; 2]) -> Result<Message, MessageError> {
        let mut reader = MessageReader { bytes, at: 0 };
        let mut kind = reader.u8()?;
        let mut marks = Marks::default();
        let mut origin = None;
        match kind {
            MARKED => {
                marks.own = reader.mark()?;
                marks.index = reader.u64()?;
                marks.theirs = reader.mark()?;
                marks.lineage = reader.ballot()?;
                kind = reader.kind_of(&[PREPARE, PROMISE])?;
            }
            ENTRIES_OF => {
                origin = Some(Origin {
                    round: reader.ballot()?,
                    mark: reader.mark()?,
                });
                kind = reader.kind_of(&[ENTRIES, CHECKPOINT_NEEDED])?;
            }
            _ => {}
        }
        let message = match kind {
            HELLO => Message::Hello {
                session: reader.u64()?,
                echo: reader.u64()?,
            },
            LEASE_REQUEST => Message::LeaseRequest(LeaseTerms {
                ballot: reader.ballot()?,
                sent_at: reader.u64()?,
                length_ns: reader.optional()?,
            }),
            LEASE_GRANT => Message::LeaseGrant(LeaseTerms {
                ballot: reader.ballot()?,
                sent_at: reader.u64()?,
                length_ns: reader.optional()?,
            }),
            LEASE_RELEASE => {
                let ballot = reader.ballot()?;
                reader.u64()?;
                Message::LeaseRelease { ballot }
            }
            CONFIRM_REQUEST => Message::ConfirmRequest {
                ballot: reader.ballot()?,
                round: reader.u64()?,
            },
            CONFIRM => Message::Confirm {
                ballot: reader.ballot()?,
                round: reader.u64()?,
            },
            READ_REQUEST => Message::ReadRequest {
                token: reader.u64()?,
            },
            READ_REPLY => Message::ReadReply {
                token: reader.u64()?,
                index: LogIndex(reader.u64()?),
            },
            LEAD => Message::Lead {
                above: reader.u64()? as u32,
            },
            BEHIND => Message::Behind {
                decided: LogIndex(reader.u64()?),
            },
            FETCH => Message::Fetch {
                behind: LogIndex(reader.u64()?),
                window_bytes: reader.optional()?,
            },
            ENTRIES => Message::Entries {
                behind: LogIndex(reader.u64()?),
                decided: LogIndex(reader.u64()?),
                entries: reader.entries()?,
                origin,
            },
            CHECKPOINT_NEEDED => Message::CheckpointNeeded {
                index: LogIndex(reader.u64()?),
                origin,
            },
            QUIET => {
                let (ballot, sent_at, end) = (reader.ballot()?, reader.u64()?, reader.u64()?);
                Message::Quiet {
                    terms: LeaseTerms {
                        ballot,
                        sent_at,
                        length_ns: reader.optional()?,
                    },
                    end: LogIndex(end),
                }
            }
            WAKE => Message::Wake,
            SEALED => Message::Sealed,
            STATUS => Message::Status(Status {
                applied: LogIndex(reader.u64()?),
                decided: LogIndex(reader.u64()?),
                durable: LogIndex(reader.u64()?),
                checkpoint: LogIndex(reader.u64()?),
                is_full: reader.u8()? != 0,
                is_idle: reader.u8()? != 0,
            }),
            KNOWN => Message::Known {
                promise: reader.ballot()?,
                decided: LogIndex(reader.u64()?),
            },
            CONTRADICTED => Message::Contradicted {
                round: reader.ballot()?,
                index: LogIndex(reader.u64()?),
                mark: reader.mark()?,
            },
            ASK_TAIL => Message::AskTail {
                behind: LogIndex(reader.u64()?),
            },
            TAIL => Message::Tail(Tail {
                round: reader.ballot()?,
                behind: LogIndex(reader.u64()?),
                mark: reader.mark()?,
                decided: LogIndex(reader.u64()?),
                end: LogIndex(reader.u64()?),
                end_mark: reader.mark()?,
                entries: reader.entries()?,
            }),
            APPLICATION => {
                reader.at = bytes.len();
                Message::Application(bytes.slice(1..))
            }
            _ => {
                let [from_session, to_session] = [reader.u64()?, reader.u64()?];
                let message = reader.consensus(kind, members)?;
                Message::Consensus {
                    from_session,
                    to_session,
                    message: Box::new(message),
                    marks,
                }
            }
        };
        if reader.at == bytes.len() {
            Ok(message)
        } else {
            Err(MessageError(reader.at))
        }
    }
}

struct MessageReader<'a> {
    bytes: &'a Bytes,
    at: usize,
}

impl MessageReader<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], MessageError> {
        let (bytes, _) = self.bytes[self.at..]
            .split_first_chunk::<N>()
            .ok_or(MessageError(self.at))?;
        self.at += N;
        Ok(*bytes)
    }

    fn u8(&mut self) -> Result<u8, MessageError> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    /// Reads the kind of the message that follows, which has to be one of these.
    fn kind_of(&mut self, kinds: &[u8]) -> Result<u8, MessageError> {
        let kind = self.u8()?;
        match kinds.contains(&kind) {
            true => Ok(kind),
            false => Err(MessageError(self.at - 1)),
        }
    }

    fn mark(&mut self) -> Result<Mark, MessageError> {
        Ok(Mark::from_number(self.u64()?))
    }

    fn u32(&mut self) -> Result<u32, MessageError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    /// Reads a number with which a message may end.
    fn optional(&mut self) -> Result<Option<u64>, MessageError> {
        (self.at < self.bytes.len()).then(|| self.u64()).transpose()
    }

    fn u64(&mut self) -> Result<u64, MessageError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    fn index(&mut self) -> Result<usize, MessageError> {
        let at = self.at;
        usize::try_from(self.u64()?).map_err(|_| MessageError(at))
    }

    fn ballot(&mut self) -> Result<Ballot, MessageError> {
        Ok(Ballot {
            config_id: self.u32()?,
            n: self.u32()?,
            priority: self.u32()?,
            pid: u64::from(self.u8()?),
        })
    }

    fn sequence(&mut self) -> Result<SequenceNumber, MessageError> {
        Ok(SequenceNumber {
            session: self.u64()?,
            counter: self.u64()?,
        })
    }

    fn entry(&mut self) -> Result<Bytes, MessageError> {
        let len = self.u32()? as usize;
        let end = self.at.checked_add(len).ok_or(MessageError(self.at))?;
        if end > self.bytes.len() {
            return Err(MessageError(self.at));
        }
        let entry = self.bytes.slice(self.at..end);
        self.at = end;
        Ok(entry)
    }

    fn entries(&mut self) -> Result<Vec<Bytes>, MessageError> {
        let count = self.u32()? as usize;
        // An entry takes at least four bytes: a false count reserves no memory.
        let mut entries = Vec::with_capacity(count.min(self.bytes.len() / 4));
        for _ in 0..count {
            entries.push(self.entry()?);
        }
        Ok(entries)
    }

    fn slots(&mut self) -> Result<Vec<LogSlot>, MessageError> {
        Ok(self.entries()?.into_iter().map(LogSlot).collect())
    }

    fn log_sync(&mut self) -> Result<LogSync<LogSlot>, MessageError> {
        let tag = self.u8()?;
        let decided_snapshot = match tag {
            0 => None,
            1 | 2 => {
                let prefix = Prefix {
                    known: self.u64()?,
                    tail: self.slots()?,
                };
                Some(match tag {
                    1 => SnapshotType::Complete(prefix),
                    _ => SnapshotType::Delta(prefix),
                })
            }
            _ => return Err(MessageError(self.at - 1)),
        };
        Ok(LogSync {
            decided_snapshot,
            sync_idx: self.index()?,
            suffix: self.slots()?,
            stopsign: None,
        })
    }

    fn consensus(
        &mut self,
        kind: u8,
        [from, to]: [u64; 2],
    ) -> Result<Crate<LogSlot>, MessageError> {
        if let HEARTBEAT_REQUEST | HEARTBEAT_REPLY = kind {
            let round = self.u32()?;
            let msg = if kind == HEARTBEAT_REQUEST {
                HeartbeatMsg::Request(HeartbeatRequest { round })
            } else {
                HeartbeatMsg::Reply(HeartbeatReply {
                    round,
                    ballot: self.ballot()?,
                    leader: self.ballot()?,
                    happy: self.u8()? != 0,
                })
            };
            return Ok(Crate::BLE(BLEMessage { from, to, msg }));
        }
        let n = self.ballot()?;
        let msg = match kind {
            PREPARE_REQUEST => PaxosMsg::PrepareReq(PrepareReq { n }),
            PREPARE => PaxosMsg::Prepare(Prepare {
                n,
                n_accepted: self.ballot()?,
                decided_idx: self.index()?,
                accepted_idx: self.index()?,
            }),
            PROMISE => PaxosMsg::Promise(Promise {
                n,
                n_accepted: self.ballot()?,
                decided_idx: self.index()?,
                accepted_idx: self.index()?,
                log_sync: if self.u8()? == 0 {
                    None
                } else {
                    Some(self.log_sync()?)
                },
            }),
            ACCEPT_SYNC => PaxosMsg::AcceptSync(AcceptSync {
                n,
                seq_num: self.sequence()?,
                decided_idx: self.index()?,
                log_sync: self.log_sync()?,
            }),
            ACCEPT_DECIDE => PaxosMsg::AcceptDecide(AcceptDecide {
                n,
                seq_num: self.sequence()?,
                decided_idx: self.index()?,
                entries: self.slots()?,
            }),
            ACCEPTED => PaxosMsg::Accepted(Accepted {
                n,
                accepted_idx: self.index()?,
            }),
            NOT_ACCEPTED => PaxosMsg::NotAccepted(NotAccepted { n }),
            DECIDE => PaxosMsg::Decide(Decide {
                n,
                seq_num: self.sequence()?,
                decided_idx: self.index()?,
            }),
            _ => return Err(MessageError(0)),
        };
        Ok(Crate::SequencePaxos(PaxosMessage { from, to, msg }))
    }
}
