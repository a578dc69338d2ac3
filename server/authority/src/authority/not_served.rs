//! Errors for keys that the group does not serve.

use std::fmt;

use bailiwick_ids::GroupId;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_keyspace::slot_range::quoted;

use super::Place;

/// Reason why a command was not run: one of its keys is not served here, or its script needs more
/// information. The command had no effect. The client's node waits for a moment, asks another
/// group, or supplies the information; the display form is the error that a client gets if all of
/// that fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotServed {
    /// The prefix is being moved, and will be served in a moment.
    Held { prefix: Vec<u8> },
    /// The prefix is served elsewhere.
    Gone {
        /// The prefix; empty if nothing is known.
        prefix: Vec<u8>,
        /// The group that serves it, if known.
        group: Option<GroupId>,
        /// Epoch at which it does; 0 if nothing is known.
        epoch: u64,
    },
    /// A transaction across groups has locked the key. The empty key also stands for all of a group.
    Locked { key: Vec<u8> },
    /// A script or SORT has met a key of another group after one of this group.
    Scattered { key: Vec<u8> },
    /// It has to wait for an earlier request of its pipeline.
    Postponed,
    /// A script needs the answer of the client's node to this
    /// `Question`.
    Asks {
        /// The encoded question.
        question: Vec<u8>,
    },
}

impl NotServed {
    /// Returns the error for a key at this place, if there is one.
    #[must_use]
    pub fn of(place: Place<'_>) -> Option<Self> {
        match place {
            Place::Here => None,
            Place::Held { prefix } => Some(Self::Held {
                prefix: prefix.to_vec(),
            }),
            Place::Gone {
                prefix,
                group,
                epoch,
            } => Some(Self::Gone {
                prefix: prefix.to_vec(),
                group,
                epoch,
            }),
        }
    }

    /// Returns the prefix concerned; empty if the reason is not a prefix.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        match self {
            Self::Held { prefix } | Self::Gone { prefix, .. } => prefix,
            Self::Locked { .. } | Self::Scattered { .. } | Self::Postponed | Self::Asks { .. } => {
                b""
            }
        }
    }

    /// Whether a transaction is undone if one of its steps meets this. One that may not run across
    /// groups only waits for locks; otherwise its step fails, as below level 7.
    #[must_use]
    pub fn undoes_transaction(&self, is_atomic: bool) -> bool {
        match self {
            Self::Locked { .. } => true,
            Self::Asks { .. } => false,
            _ => is_atomic,
        }
    }

    /// Encodes the reason for another node.
    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Held { prefix } => {
                out.push(HELD);
                put_bytes(out, prefix);
            }
            Self::Gone {
                prefix,
                group,
                epoch,
            } => {
                out.push(GONE);
                put_bytes(out, prefix);
                put_varint(out, group.map_or(0, |group| u64::from(group.0) + 1));
                put_varint(out, *epoch);
            }
            Self::Locked { key } => {
                out.push(HELD);
                put_bytes(out, &[LOCKED, key].concat());
            }
            Self::Scattered { key } => {
                out.push(HELD);
                put_bytes(out, &[SCATTERED, key].concat());
            }
            Self::Postponed => {
                out.push(HELD);
                put_bytes(out, POSTPONED);
            }
            Self::Asks { question } => {
                out.push(ASKS);
                put_bytes(out, question);
            }
        }
    }

    /// Decodes the output of [`NotServed::put`]; rejects anything else.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let [tag] = reader.array()?;
        let bytes = reader.string()?.to_vec();
        let not_served = match tag {
            HELD if bytes.starts_with(LOCKED) => Self::Locked {
                key: bytes[LOCKED.len()..].to_vec(),
            },
            HELD if bytes.starts_with(SCATTERED) => Self::Scattered {
                key: bytes[SCATTERED.len()..].to_vec(),
            },
            HELD if bytes == POSTPONED => Self::Postponed,
            HELD => Self::Held { prefix: bytes },
            GONE => {
                let malformed = DecodeError::Malformed(reader.at());
                let group = match reader.varint()? {
                    0 => None,
                    number => Some(GroupId(u32::try_from(number - 1).map_err(|_| malformed)?)),
                };
                let epoch = reader.varint()?;
                Self::Gone {
                    prefix: bytes,
                    group,
                    epoch,
                }
            }
            ASKS => Self::Asks { question: bytes },
            _ => return Err(DecodeError::Malformed(0)),
        };
        if reader.is_done() {
            Ok(not_served)
        } else {
            Err(DecodeError::Malformed(reader.at()))
        }
    }
}

const HELD: u8 = 0;
const GONE: u8 = 1;
const ASKS: u8 = 2;

/// These reasons travel as held prefixes, so that a node of an earlier build asks again.
const LOCKED: &[u8] = b"\xff\0locked:";
const SCATTERED: &[u8] = b"\xff\0scattered:";
const POSTPONED: &[u8] = b"\xff\0postponed";

/// The error for keys of several groups where they cannot be used together.
pub const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot: they \
    belong to different groups, and cannot run atomically; see ROUTE EXPLAIN";

/// Number of bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 128;

impl fmt::Display for NotServed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = quoted(self.prefix());
        match self {
            Self::Held { .. } => write!(f, "TRYAGAIN Prefix {prefix} is being moved; try again"),
            Self::Gone { .. } => write!(
                f,
                "TRYAGAIN Prefix {prefix} has gone to another group, which was not found in time; \
                 try again"
            ),
            Self::Locked { key } if key.is_empty() => f.write_str(
                "TRYAGAIN Keys are locked by a transaction across groups that has not ended in \
                 time; see CLUSTER TRANSACTIONS. Nothing was done",
            ),
            Self::Locked { key } => write!(
                f,
                "TRYAGAIN Key '{}' is locked by a transaction across groups that has not ended in \
                 time; see CLUSTER TRANSACTIONS. Nothing was done",
                key[..key.len().min(SHOWN_KEY_BYTES)].escape_ascii()
            ),
            Self::Scattered { .. } => f.write_str(CROSSSLOT),
            Self::Postponed => f.write_str(
                "TRYAGAIN An earlier request of the pipeline was not served in time. Nothing was done",
            ),
            Self::Asks { .. } => f.write_str(
                "TRYAGAIN The script asks for what this node knows, and was not run again in time",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_served_survives_the_way_to_another_node() {
        let gone = |group, epoch| NotServed::Gone {
            prefix: b"eu:".to_vec(),
            group,
            epoch,
        };
        let held = NotServed::Held {
            prefix: b"\xff'".to_vec(),
        };
        let asks = NotServed::Asks {
            question: b"\x02\x04INFO".to_vec(),
        };
        let gone_far = gone(Some(GroupId(u32::MAX)), u64::MAX);
        for not_served in [held, gone(None, 0), gone_far, asks, NotServed::Postponed] {
            let mut bytes = Vec::new();
            not_served.put(&mut bytes);
            assert_eq!(NotServed::decode(&bytes), Ok(not_served));
            for len in 0..bytes.len() {
                assert!(NotServed::decode(&bytes[..len]).is_err());
            }
            bytes.push(0);
            assert!(NotServed::decode(&bytes).is_err());
        }
    }

    #[test]
    fn clients_read_what_to_do() {
        let held = NotServed::Held {
            prefix: b"eu:".to_vec(),
        };
        assert_eq!(
            held.to_string(),
            "TRYAGAIN Prefix 'eu:' is being moved; try again"
        );
        let gone = NotServed::Gone {
            prefix: b"eu:".to_vec(),
            group: None,
            epoch: 0,
        };
        assert_eq!(
            gone.to_string(),
            "TRYAGAIN Prefix 'eu:' has gone to another group, which was not found in time; try again"
        );
    }
}
