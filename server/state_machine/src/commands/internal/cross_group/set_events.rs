//! The events of a [`WriteSet`](bailiwick_authority::transactions::WriteSet), as they are encoded.
//!
//! ```text
//! events = event* | (item (event | state | WAITER)*)+
//! event  = (AUTHOR node incarnation number)? kind database key class name
//! item   = ITEM serial 0 | ITEM serial 1 name
//! state  = STATE database key fields
//! ```
//!
//! Only a batch with [items](super::items) has the second form. It belongs to level 9, as do authors.

use std::borrow::Cow;

use bailiwick_authority::transactions::{CallingItem, Key, TransactionId};
use bailiwick_keyspace::codec::{Reader, put_bytes, put_varint};

use crate::author::Author;
use crate::commands::internal::feeds::NewState;
use crate::commands::key_change::{ChangeKind, KeyChange};

/// The changes that steps can make, by their numbers in a write set.
const KINDS: [ChangeKind; 11] = [
    ChangeKind::Changed {
        is_new: false,
        expires: false,
    },
    ChangeKind::Changed {
        is_new: false,
        expires: true,
    },
    ChangeKind::Changed {
        is_new: true,
        expires: false,
    },
    ChangeKind::Changed {
        is_new: true,
        expires: true,
    },
    ChangeKind::Left,
    ChangeKind::Removed,
    ChangeKind::ExpirySet,
    ChangeKind::Persisted,
    ChangeKind::Expired,
    ChangeKind::Missed,
    ChangeKind::Announced,
];

/// These take the place of a kind.
const ITEM: u8 = 64;
const STATE: u8 = 65;
const WAITER: u8 = 66;
const AUTHOR: u8 = 67;

/// One piece of the events.
pub(super) enum EventRecord {
    Event(KeyChange),
    /// The further records belong to the item with this serial and name.
    Item(usize, Option<TransactionId>),
    /// The state in which that item has left a key of this database.
    State((usize, Key), NewState),
    /// The further records belong to a waiter that is served after that item.
    Waiter,
}

/// Whether the events are divided into items.
pub(super) fn has_items(events: &[u8]) -> bool {
    events.first() == Some(&ITEM)
}

/// Decodes the events.
pub(super) fn records(events: &[u8]) -> impl Iterator<Item = EventRecord> {
    let mut reader = Reader::new(events);
    std::iter::from_fn(move || take_event_record(&mut reader))
}

/// The databases of the events. Unlike [`records`], this copies no event.
pub(super) fn databases(events: &[u8]) -> impl Iterator<Item = usize> {
    let mut reader = Reader::new(events);
    std::iter::from_fn(move || skip_record(&mut reader)).flatten()
}

/// Appends an event. Its author is left out if it is the `usual` one.
pub(super) fn put_event(change: &KeyChange, usual: Author, out: &mut Vec<u8>) {
    let Some(kind) = KINDS.iter().position(|it| *it == change.what) else {
        return;
    };
    let (event, author) = (change.event.as_ref(), change.author);
    if author != usual {
        let numbers = [
            AUTHOR.into(),
            author.node.into(),
            author.incarnation,
            author.number,
        ];
        numbers.into_iter().for_each(|it| put_varint(out, it));
    }
    put_varint(out, kind as u64);
    put_varint(out, change.database as u64);
    put_bytes(out, &change.key);
    put_varint(out, event.map_or(0, |it| u64::from(it.0) + 1));
    put_bytes(out, event.map_or("", |it| &it.1).as_bytes());
}

/// Begins the records of an item.
pub(super) fn put_item(item: &CallingItem, out: &mut Vec<u8>) {
    out.push(ITEM);
    put_varint(out, item.serial as u64);
    out.push(item.across.is_some().into());
    if let Some(id) = item.across {
        id.put(out);
    }
}

/// Begins the records of a waiter.
pub(super) fn put_waiter(out: &mut Vec<u8>) {
    out.push(WAITER);
}

/// Appends the state of a key.
pub(super) fn put_state((database, key): &(usize, Key), state: &NewState, out: &mut Vec<u8>) {
    out.push(STATE);
    put_varint(out, *database as u64);
    put_bytes(out, key);
    state.put(out);
}

fn take_event_record(reader: &mut Reader<'_>) -> Option<EventRecord> {
    match u8::try_from(reader.varint().ok()?).ok()? {
        ITEM => take_item(reader),
        STATE => take_state(reader),
        WAITER => Some(EventRecord::Waiter),
        AUTHOR => take_event(take_author(reader)?, reader.length().ok()?, reader),
        kind => take_event(Author::default(), kind.into(), reader),
    }
}

/// Skips a record, and returns its database if it is an event.
fn skip_record(reader: &mut Reader<'_>) -> Option<Option<usize>> {
    match u8::try_from(reader.varint().ok()?) {
        Ok(ITEM) => take_item(reader).map(|_| None),
        Ok(STATE) => take_state(reader).map(|_| None),
        Ok(WAITER) => Some(None),
        Ok(AUTHOR) => take_author(reader).map(|_| None),
        _ => {
            let (database, _key) = (reader.length().ok()?, reader.string().ok()?);
            let (_class, _name) = (reader.varint().ok()?, reader.string().ok()?);
            Some(Some(database))
        }
    }
}

fn take_item(reader: &mut Reader<'_>) -> Option<EventRecord> {
    let (serial, has_name) = (reader.length().ok()?, reader.array().ok()? == [1]);
    let across = has_name.then(|| TransactionId::take(reader));
    Some(EventRecord::Item(serial, across.transpose().ok()?))
}

fn take_state(reader: &mut Reader<'_>) -> Option<EventRecord> {
    let place = (reader.length().ok()?, reader.string().ok()?.into());
    Some(EventRecord::State(place, NewState::take(reader)?))
}

fn take_author(reader: &mut Reader<'_>) -> Option<Author> {
    Some(Author {
        node: reader.varint().ok()?.try_into().ok()?,
        incarnation: reader.varint().ok()?,
        number: reader.varint().ok()?,
    })
}

fn take_event(author: Author, kind: usize, reader: &mut Reader<'_>) -> Option<EventRecord> {
    let (database, key) = (reader.length().ok()?, reader.string().ok()?.into());
    let class = reader.varint().ok()?.checked_sub(1);
    let name = String::from_utf8_lossy(reader.string().ok()?).into_owned();
    Some(EventRecord::Event(KeyChange {
        database,
        key,
        what: *KINDS.get(kind)?,
        event: class
            .and_then(|it| it.try_into().ok())
            .zip(Some(Cow::Owned(name))),
        author,
    }))
}
