//! The messages between two nodes of a ring, and their encoding.
//!
//! A message is its kind and its fields in order. All numbers are LEB128; lists and payloads follow
//! their length. Decoding allocates at most in proportion to the message.

use bailiwick_keyspace::codec::{Reader, put_bytes, put_tagged, put_varint};

use crate::position::{Id, Position};
use crate::table::LIST_LENGTH;

/// Maximum size of the answers that a broadcast gathers.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 20;
/// Maximum number of nodes on the path of a look-up.
pub(crate) const PATH_MAX: usize = 96;

/// A question on its way to the holder of a key, or the answer on its way back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// Its number at the node that asks.
    pub number: u64,
    pub key: Position,
    /// The nodes that it has visited, beginning with the one that asks.
    pub path: Vec<Id>,
    pub payload: Vec<u8>,
}

/// News for the receiver, and for all nodes between it and `limit`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broadcast {
    pub origin: Id,
    /// The first node that somebody else tells.
    pub limit: Id,
    /// The number under which the sender expects an echo; 0 for none.
    pub echo: u64,
    pub payload: Vec<u8>,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Introduces the sender, and asks for the receiver's lists.
    Probe,
    /// The sender's lists: the answer to a probe, or news of a change.
    Lists {
        is_answer: bool,
        predecessors: Vec<Id>,
        successors: Vec<Id>,
    },
    /// A step of a look-up, to be acknowledged with `hop`.
    Find {
        hop: u64,
        has_passed: bool,
        lookup: Lookup,
    },
    Ack {
        hop: u64,
    },
    /// An answer; the receiver is at index `at` of its path.
    Found {
        at: usize,
        lookup: Lookup,
    },
    Broadcast(Broadcast),
    /// The answers of the nodes that heard a broadcast through the sender.
    Echo {
        number: u64,
        is_complete: bool,
        answers: Vec<u8>,
    },
}

impl Message {
    /// The bytes of the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        match self {
            Self::Probe => put_tagged(out, 1, &[]),
            Self::Lists {
                is_answer,
                predecessors,
                successors,
            } => {
                put_tagged(out, 2, &[u64::from(*is_answer)]);
                put_ids(out, predecessors);
                put_ids(out, successors);
            }
            Self::Find {
                hop,
                has_passed,
                lookup,
            } => {
                put_tagged(out, 3, &[*hop, u64::from(*has_passed)]);
                put_lookup(out, lookup);
            }
            Self::Ack { hop } => put_tagged(out, 4, &[*hop]),
            Self::Found { at, lookup } => {
                put_tagged(out, 5, &[*at as u64]);
                put_lookup(out, lookup);
            }
            Self::Broadcast(news) => {
                put_tagged(out, 6, &[news.origin.0, news.limit.0, news.echo]);
                put_bytes(out, &news.payload);
            }
            Self::Echo {
                number,
                is_complete,
                answers,
            } => {
                put_tagged(out, 7, &[*number, u64::from(*is_complete)]);
                put_bytes(out, answers);
            }
        }
        bytes
    }

    /// The message in these bytes; `None` if they are none.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let input = &mut Reader::new(bytes);
        let message = match input.varint().ok()? {
            1 => Self::Probe,
            2 => Self::Lists {
                is_answer: input.varint().ok()? != 0,
                predecessors: ids(input, LIST_LENGTH)?,
                successors: ids(input, LIST_LENGTH)?,
            },
            3 => Self::Find {
                hop: input.varint().ok()?,
                has_passed: input.varint().ok()? != 0,
                lookup: lookup(input)?,
            },
            4 => Self::Ack {
                hop: input.varint().ok()?,
            },
            5 => Self::Found {
                at: length(input, PATH_MAX)?,
                lookup: lookup(input)?,
            },
            6 => Self::Broadcast(Broadcast {
                origin: Id(input.varint().ok()?),
                limit: Id(input.varint().ok()?),
                echo: input.varint().ok()?,
                payload: payload(input)?,
            }),
            7 => Self::Echo {
                number: input.varint().ok()?,
                is_complete: input.varint().ok()? != 0,
                answers: payload(input)?,
            },
            _ => return None,
        };
        input.is_done().then_some(message)
    }
}

fn put_ids(out: &mut Vec<u8>, ids: &[Id]) {
    put_varint(out, ids.len() as u64);
    ids.iter().for_each(|id| put_varint(out, id.0));
}

fn put_lookup(out: &mut Vec<u8>, lookup: &Lookup) {
    put_varint(out, lookup.number);
    put_varint(out, lookup.key);
    put_ids(out, &lookup.path);
    put_bytes(out, &lookup.payload);
}

fn length(input: &mut Reader<'_>, most: usize) -> Option<usize> {
    input.length().ok().filter(|length| *length <= most)
}

fn ids(input: &mut Reader<'_>, most: usize) -> Option<Vec<Id>> {
    (0..length(input, most)?)
        .map(|_| input.varint().ok().map(Id))
        .collect()
}

fn payload(input: &mut Reader<'_>) -> Option<Vec<u8>> {
    let bytes = input.string().ok()?;
    (bytes.len() <= PAYLOAD_BYTES_MAX).then(|| bytes.to_vec())
}

fn lookup(input: &mut Reader<'_>) -> Option<Lookup> {
    Some(Lookup {
        number: input.varint().ok()?,
        key: input.varint().ok()?,
        path: ids(input, PATH_MAX)?,
        payload: payload(input)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_come_back_whole_or_not_at_all() {
        let (ids, bytes) = (|| vec![Id(1), Id(300)], || b"news".to_vec());
        let lookup = || Lookup {
            number: 7,
            key: u64::MAX,
            path: ids(),
            payload: bytes(),
        };
        for message in [
            Message::Probe,
            Message::Lists {
                is_answer: true,
                predecessors: ids(),
                successors: Vec::new(),
            },
            Message::Find {
                hop: 128,
                has_passed: true,
                lookup: lookup(),
            },
            Message::Ack { hop: 5 },
            Message::Found {
                at: 1,
                lookup: lookup(),
            },
            Message::Broadcast(Broadcast {
                origin: Id(1),
                limit: Id(2),
                echo: 3,
                payload: bytes(),
            }),
            Message::Echo {
                number: 3,
                is_complete: false,
                answers: bytes(),
            },
        ] {
            let mut encoded = message.encode();
            assert!((0..encoded.len()).all(|end| Message::decode(&encoded[..end]).is_none()));
            assert_eq!(Message::decode(&encoded), Some(message));
            encoded.push(0);
            assert_eq!(Message::decode(&encoded), None);
        }
    }
}
