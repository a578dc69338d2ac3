//! The messages that nodes exchange about channels and keys.
//!
//! ```text
//! message  = PUBLISH shard u8 | channel | payload
//!          | INTEREST version | begins u8 | change*   names that the sender has listeners for
//!          | HEARD version | bytes                    how far the sender has handled both
//!          | WATCH group | UNWATCH group | WATCHING group | LOST group
//!          | TOUCHED group | touch*                   see `notifications::watching`
//!          | RESUME number                            of the outbox's next payload; level 8
//!          | MISSED (shard u8 | channel)?             messages were dropped; level 8
//!          | REPEATS series | stamp | stamp | dropped u8   see `pubsub::relay`; all level 8
//!          | LOGGED series | stamp | number | reporter | shard u8 | channel | payload
//!          | PROGRESS series | stamp
//!          | FAREWELL                                 the sender stops, and has sent all; level 8
//! reporter = 0 u8 | 1 u8 node
//! series   = group | events u8
//! stamp    = time | index
//! change   = what u8 | name                           what: kind, +3 if it is removed, 6 for all,
//!                                                     7 for the classes of events, as a number
//!          | what u8 | name | subscribers             what: kind + 9; level 8
//! touch    = what u8 | author? | key                  what: 0 changed, 1 all cleared,
//!                                                     2 handed out, 3 changed by the author;
//!                                                     only 3 has an author
//! author   = node | incarnation | number
//! ```
//!
//! Numbers are LEB128; names and payloads follow their lengths. `begins` is 1 if the changes start
//! from an empty interest, as they do in each session.

use bailiwick_group::group::EntryStamp;
use bailiwick_group::service::Service;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_replication::link::Frame;
use bailiwick_replication::{GroupId, LogIndex, NodeId};
use bailiwick_state_machine::author::Author;
use bailiwick_state_machine::commands::key_change::{ChangeKind, KeyChange};
use bytes::Bytes;

use super::series::{SeriesId, SeriesPlace, SeriesRange};
use super::{Message, SubscriptionKind};

const PUBLISH: u8 = 1;
const INTEREST: u8 = 2;
const HEARD: u8 = 3;
const WATCH: u8 = 4;
const UNWATCH: u8 = 5;
const WATCHING: u8 = 6;
const LOST: u8 = 7;
const TOUCHED: u8 = 8;
const RESUME: u8 = 9;
const MISSED: u8 = 10;
const REPEATS: u8 = 11;
const LOGGED: u8 = 12;
const PROGRESS: u8 = 13;
const FAREWELL: u8 = 14;

/// A received message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PeerMessage<'a> {
    Publish(Message<'a>),
    Interest {
        version: u64,
        begins: bool,
        changes: Vec<InterestChange<'a>>,
    },
    Heard {
        version: u64,
        bytes: u64,
    },
    Note(TrackingNote),
    /// The number of the outbox's next payload, in a new session.
    Resume(u64),
    /// Messages of this channel, or of unknown channels, were dropped. The payload is empty.
    Missed(Option<Message<'a>>),
    Series(SeriesId, SeriesNote<'a>),
    /// The sender shuts down, and has sent all its messages.
    Farewell,
}

/// A message of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoggedMessage<'a> {
    pub(super) place: SeriesPlace,
    /// For an event, the node that reports it to Redis Cluster clients.
    pub(super) reporter: Option<NodeId>,
    pub(super) message: Message<'a>,
}

/// What a leader sends of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeriesNote<'a> {
    /// The messages of this range come next, and then all later ones.
    Repeats(SeriesRange),
    Message(LoggedMessage<'a>),
    /// All wanted messages up to this entry were sent.
    Progress(EntryStamp),
}

/// A note about the keys of a group, for client-side caching.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrackingNote {
    /// The sender wants reports of all writes.
    Watch(GroupId),
    /// The sender no longer wants them.
    Unwatch(GroupId),
    /// The sender reports all writes from now on.
    Watching(GroupId),
    /// The sender does not report writes, or some may have been missed.
    Lost(GroupId),
    /// These keys were written. Of each change, only what matters for copies is transmitted.
    Touched(GroupId, Vec<KeyChange>),
}

/// A change of a node's interest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InterestChange<'a> {
    Add(SubscriptionKind, &'a [u8]),
    /// Like `Add`, with the number of subscribers.
    Count(SubscriptionKind, &'a [u8], u64),
    Remove(SubscriptionKind, &'a [u8]),
    /// Everything, because there are too many names to list.
    All,
    /// The classes of events that the node wants, as in `commands::key_change::class`.
    Classes(u32),
}

pub(super) fn note(note: &TrackingNote) -> Bytes {
    let (tag, group) = match note {
        TrackingNote::Watch(group) => (WATCH, group),
        TrackingNote::Unwatch(group) => (UNWATCH, group),
        TrackingNote::Watching(group) => (WATCHING, group),
        TrackingNote::Lost(group) => (LOST, group),
        TrackingNote::Touched(group, _) => (TOUCHED, group),
    };
    let mut out = vec![tag];
    put_varint(&mut out, u64::from(group.0));
    if let TrackingNote::Touched(_, key_changes) = note {
        for change in key_changes {
            out.push(match change.what {
                ChangeKind::Missed | ChangeKind::Announced => continue,
                ChangeKind::Cleared => 1,
                ChangeKind::HandedOut => 2,
                _ if change.author.number > 0 => 3,
                _ => 0,
            });
            if out.last() == Some(&3) {
                let author = change.author;
                for number in [author.node.into(), author.incarnation, author.number] {
                    put_varint(&mut out, number);
                }
            }
            put_bytes(&mut out, &change.key);
        }
    }
    out.into()
}

pub(super) fn publish(message: &Message<'_>) -> Bytes {
    let bytes = message.channel.len() + message.payload.len();
    let mut out = Vec::with_capacity(bytes + 16);
    out.extend([PUBLISH, u8::from(message.is_sharded)]);
    put_bytes(&mut out, message.channel);
    put_bytes(&mut out, message.payload);
    out.into()
}

pub(super) fn interest<'a>(
    version: u64,
    begins: bool,
    changes: impl IntoIterator<Item = InterestChange<'a>>,
) -> Bytes {
    let mut out = vec![INTEREST];
    put_varint(&mut out, version);
    out.push(u8::from(begins));
    for change in changes {
        let (what, name) = match change {
            InterestChange::Add(kind, name) => (kind as u8, name),
            InterestChange::Remove(kind, name) => (kind as u8 + 3, name),
            InterestChange::Count(kind, name, subscribers) => {
                out.push(kind as u8 + 9);
                put_bytes(&mut out, name);
                put_varint(&mut out, subscribers);
                continue;
            }
            InterestChange::All => (6, &b""[..]),
            InterestChange::Classes(classes) => {
                out.push(7);
                put_bytes(&mut out, &classes.to_le_bytes());
                continue;
            }
        };
        out.push(what);
        put_bytes(&mut out, name);
    }
    out.into()
}

pub(super) fn heard(version: u64, bytes: u64) -> Bytes {
    let mut out = vec![HEARD];
    put_varint(&mut out, version);
    put_varint(&mut out, bytes);
    out.into()
}

pub(super) fn resume(number: u64) -> Bytes {
    let mut out = vec![RESUME];
    put_varint(&mut out, number);
    out.into()
}

pub(super) fn farewell() -> Bytes {
    Bytes::from_static(&[FAREWELL])
}

pub(super) fn missed(message: Option<&Message<'_>>) -> Bytes {
    let mut out = vec![MISSED];
    if let Some(message) = message {
        out.push(u8::from(message.is_sharded));
        put_bytes(&mut out, message.channel);
    }
    out.into()
}

pub(super) fn series(id: SeriesId, note: SeriesNote<'_>) -> Bytes {
    let (tag, stamp) = match note {
        SeriesNote::Repeats(range) => (REPEATS, range.after),
        SeriesNote::Message(logged) => (LOGGED, logged.place.entry),
        SeriesNote::Progress(entry) => (PROGRESS, entry),
    };
    let mut out = vec![tag];
    put_varint(&mut out, id.group.0.into());
    out.push(id.is_events.into());
    put_stamp(&mut out, stamp);
    match note {
        SeriesNote::Repeats(range) => {
            put_stamp(&mut out, range.through);
            out.push(range.has_dropped.into());
        }
        SeriesNote::Message(LoggedMessage {
            place,
            reporter,
            message,
        }) => {
            out.reserve_exact(message.channel.len() + message.payload.len() + 24);
            put_varint(&mut out, place.number);
            out.push(reporter.is_some().into());
            if let Some(node) = reporter {
                put_varint(&mut out, node.0);
            }
            out.push(message.is_sharded.into());
            put_bytes(&mut out, message.channel);
            put_bytes(&mut out, message.payload);
        }
        SeriesNote::Progress(_) => {}
    }
    out.into()
}

fn put_stamp(out: &mut Vec<u8>, stamp: EntryStamp) {
    put_varint(out, stamp.time_ms as u64);
    put_varint(out, stamp.index.0);
}

/// Whether a payload is a [`TrackingNote::Touched`].
pub(super) fn is_touched(payload: &[u8]) -> bool {
    payload.first() == Some(&TOUCHED)
}

/// Wraps a payload in a frame.
pub(super) fn frame(payload: Bytes) -> Frame {
    Service::PubSub.frame(payload)
}

pub(super) fn decode(payload: &[u8]) -> Result<PeerMessage<'_>, DecodeError> {
    let mut reader = Reader::new(payload);
    let [tag] = reader.array()?;
    let said = match tag {
        PUBLISH => PeerMessage::Publish(take_message(&mut reader)?),
        REPEATS..=PROGRESS => take_series(tag, &mut reader)?,
        INTEREST => {
            let version = reader.varint()?;
            let begins = flag(&mut reader)?;
            let mut changes = Vec::new();
            while !reader.is_done() {
                changes.push(change(&mut reader)?);
            }
            PeerMessage::Interest {
                version,
                begins,
                changes,
            }
        }
        HEARD => PeerMessage::Heard {
            version: reader.varint()?,
            bytes: reader.varint()?,
        },
        RESUME => PeerMessage::Resume(reader.varint()?),
        FAREWELL => PeerMessage::Farewell,
        MISSED if reader.is_done() => PeerMessage::Missed(None),
        MISSED => PeerMessage::Missed(Some(Message {
            is_sharded: flag(&mut reader)?,
            channel: reader.string()?,
            payload: b"",
        })),
        WATCH..=TOUCHED => PeerMessage::Note(take_note(tag, &mut reader)?),
        _ => return Err(DecodeError::Malformed(0)),
    };
    if reader.is_done() {
        Ok(said)
    } else {
        Err(DecodeError::Malformed(reader.at()))
    }
}

fn take_message<'a>(reader: &mut Reader<'a>) -> Result<Message<'a>, DecodeError> {
    Ok(Message {
        is_sharded: flag(reader)?,
        channel: reader.string()?,
        payload: reader.string()?,
    })
}

fn take_series<'a>(tag: u8, reader: &mut Reader<'a>) -> Result<PeerMessage<'a>, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let group = GroupId(u32::try_from(reader.varint()?).map_err(|_| malformed)?);
    let (is_events, entry) = (flag(reader)?, take_stamp(reader)?);
    let note = match tag {
        REPEATS => SeriesNote::Repeats(SeriesRange {
            after: entry,
            through: take_stamp(reader)?,
            has_dropped: flag(reader)?,
        }),
        LOGGED => {
            let number = reader.varint()?;
            SeriesNote::Message(LoggedMessage {
                place: SeriesPlace { entry, number },
                reporter: flag(reader)?
                    .then(|| reader.varint().map(NodeId))
                    .transpose()?,
                message: take_message(reader)?,
            })
        }
        _ => SeriesNote::Progress(entry),
    };
    Ok(PeerMessage::Series(SeriesId { group, is_events }, note))
}

fn take_stamp(reader: &mut Reader<'_>) -> Result<EntryStamp, DecodeError> {
    Ok(EntryStamp {
        time_ms: reader.varint()? as i64,
        index: LogIndex(reader.varint()?),
    })
}

fn take_note(tag: u8, reader: &mut Reader<'_>) -> Result<TrackingNote, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let group = u32::try_from(reader.varint()?).map_err(|_| malformed)?;
    let group = GroupId(group);
    Ok(match tag {
        WATCH => TrackingNote::Watch(group),
        UNWATCH => TrackingNote::Unwatch(group),
        WATCHING => TrackingNote::Watching(group),
        LOST => TrackingNote::Lost(group),
        _ => {
            let mut key_changes = Vec::new();
            while !reader.is_done() {
                key_changes.push(take_key_change(reader)?);
            }
            TrackingNote::Touched(group, key_changes)
        }
    })
}

fn take_key_change(reader: &mut Reader<'_>) -> Result<KeyChange, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    let [what] = reader.array()?;
    let mut author = Author::default();
    if what == 3 {
        author = Author {
            node: u32::try_from(reader.varint()?).map_err(|_| malformed)?,
            incarnation: reader.varint()?,
            number: reader.varint()?,
        };
    }
    let what = match what {
        0 | 3 => ChangeKind::Changed {
            is_new: false,
            expires: false,
        },
        1 => ChangeKind::Cleared,
        2 => ChangeKind::HandedOut,
        _ => return Err(malformed),
    };
    Ok(KeyChange {
        database: 0,
        key: reader.string()?.into(),
        what,
        event: None,
        author,
    })
}

fn flag(reader: &mut Reader<'_>) -> Result<bool, DecodeError> {
    let at = reader.at();
    match reader.array()? {
        [0] => Ok(false),
        [1] => Ok(true),
        _ => Err(DecodeError::Malformed(at)),
    }
}

fn change<'a>(reader: &mut Reader<'a>) -> Result<InterestChange<'a>, DecodeError> {
    let at = reader.at();
    let [what] = reader.array()?;
    let name = reader.string()?;
    let kind = SubscriptionKind::ALL.get(usize::from(what % 3));
    match (what, kind) {
        (0..3, Some(kind)) => Ok(InterestChange::Add(*kind, name)),
        (3..6, Some(kind)) => Ok(InterestChange::Remove(*kind, name)),
        (9..12, Some(kind)) => Ok(InterestChange::Count(*kind, name, reader.varint()?)),
        (6, _) => Ok(InterestChange::All),
        (7, _) => {
            let classes = name.try_into().map_err(|_| DecodeError::Malformed(at))?;
            Ok(InterestChange::Classes(u32::from_le_bytes(classes)))
        }
        _ => Err(DecodeError::Malformed(at)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_message_reads_back_as_it_was_written() {
        let message = Message {
            is_sharded: true,
            channel: b"channel",
            payload: b"",
        };
        assert_eq!(
            decode(&publish(&message)),
            Ok(PeerMessage::Publish(message))
        );
        assert_eq!(decode(&resume(300)), Ok(PeerMessage::Resume(300)));
        for channel in [None, Some(message)] {
            assert_eq!(
                decode(&missed(channel.as_ref())),
                Ok(PeerMessage::Missed(channel))
            );
        }
        let changes = vec![
            InterestChange::Count(SubscriptionKind::Shard, b"s", 300),
            InterestChange::Add(SubscriptionKind::Pattern, b"a*"),
            InterestChange::Remove(SubscriptionKind::Shard, b""),
            InterestChange::All,
            InterestChange::Classes(1 << 13),
        ];
        let bytes = interest(1 << 40, true, changes.iter().copied());
        let said = PeerMessage::Interest {
            version: 1 << 40,
            begins: true,
            changes,
        };
        assert_eq!(decode(&bytes), Ok(said));
        let said = PeerMessage::Heard {
            version: 3,
            bytes: 300,
        };
        assert_eq!(decode(&heard(3, 300)), Ok(said));
        let change = |what, author| KeyChange {
            database: 0,
            key: Box::from(&b"key"[..]),
            what,
            event: None,
            author,
        };
        let (nobody, changed) = (
            Author::default(),
            ChangeKind::Changed {
                is_new: false,
                expires: false,
            },
        );
        let somebody = Author {
            node: 7,
            incarnation: 1 << 40,
            number: 300,
        };
        let group = GroupId(70_000);
        for said in [
            TrackingNote::Watch(group),
            TrackingNote::Unwatch(group),
            TrackingNote::Watching(group),
            TrackingNote::Lost(group),
            TrackingNote::Touched(
                group,
                vec![
                    change(ChangeKind::HandedOut, nobody),
                    change(ChangeKind::Cleared, nobody),
                    change(changed, nobody),
                    change(changed, somebody),
                ],
            ),
        ] {
            assert_eq!(decode(&note(&said)), Ok(PeerMessage::Note(said)));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = decode(&bytes);
        }
    }
}
