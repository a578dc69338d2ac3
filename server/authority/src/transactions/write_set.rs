//! [`WriteSet`]: keys as a transaction leaves them, or as a group lends them to it.
//!
//! ```text
//! write set = fence | events | count change* | mark of a full prefix* | (record | GONE u8 database key)*
//! change    = 0 | 1 database | 2 database database | 3 id fence | 4 id prefix | 5 time floor | 6 promise
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_keyspace::codec::{put_bytes, put_varint};
use bailiwick_keyspace::{ClockOffset, Entry, Expiry, Fullness, Layout, Stamp};

use super::TimeFloor;
use crate::record::{
    GONE, full_mark, put_key_item, put_record_within, take, take_bytes, take_record, take_varint,
};

/// These stand for fields of a [`WriteSet`] among its changes of databases.
const TIME_FLOOR: u64 = 5;
const PROMISE: u64 = 6;

/// The new state of one key.
#[derive(Clone, Debug)]
pub struct KeyWrite {
    pub database: usize,
    pub key: Box<[u8]>,
    /// `None` if the key is removed. An entry of version 0 is no change for WATCH.
    pub entry: Option<Entry>,
}

/// What STAGEBEGIN or STAGECOMMIT does, with the id of the restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StageChange {
    /// With the least value of the fencing counter.
    Begin(u64, u64),
    /// With the prefix that is replaced.
    Commit(u64, Box<[u8]>),
}

impl StageChange {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Begin(id, fence) => [3, *id, *fence].iter().for_each(|it| put_varint(out, *it)),
            Self::Commit(id, prefix) => {
                put_varint(out, 4);
                put_varint(out, *id);
                put_bytes(out, prefix);
            }
        }
    }

    fn take(kind: u64, rest: &mut &[u8]) -> Option<Self> {
        let id = take_varint(rest).ok()?;
        match kind {
            3 => Some(Self::Begin(id, take_varint(rest).ok()?)),
            4 => Some(Self::Commit(id, take_bytes(rest).ok()?.into())),
            _ => None,
        }
    }
}

/// What a command does to whole databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DatabaseChange {
    ClearAll,
    Clear(usize),
    Swap(usize, usize),
    Stage(StageChange),
}

impl DatabaseChange {
    fn put(&self, out: &mut Vec<u8>) {
        let numbers: &[usize] = match *self {
            Self::ClearAll => &[0],
            Self::Clear(database) => &[1, database],
            Self::Swap(first, second) => &[2, first, second],
            Self::Stage(ref change) => return change.put(out),
        };
        numbers.iter().for_each(|it| put_varint(out, *it as u64));
    }

    fn take(kind: u64, rest: &mut &[u8], databases: usize) -> Option<Self> {
        let mut database = || {
            let number = usize::try_from(take_varint(rest).ok()?).ok();
            number.filter(|it| *it < databases)
        };
        match kind {
            0 => Some(Self::ClearAll),
            1 => database().map(Self::Clear),
            2 => Some(Self::Swap(database()?, database()?)),
            _ => StageChange::take(kind, rest).map(Self::Stage),
        }
    }
}

/// Values that are not in the keyspace yet. Large ones share their pieces with the keyspace.
#[derive(Clone, Debug, Default)]
pub struct WriteSet {
    /// No value has a higher fencing token.
    pub fence: u64,
    /// The keyspace events of the writes, encoded. In a loan: its [`LoanClock`](super::LoanClock).
    pub events: Vec<u8>,
    /// These come first: `writes` has the keys as they are afterwards.
    pub databases: Vec<DatabaseChange>,
    pub writes: Vec<KeyWrite>,
    /// In a loan: the prefixes of its keys that are over their `MAXMEMORY`.
    pub full: BTreeMap<Box<[u8]>, Fullness>,
    /// From level 9, in a loan or a verdict: that of the group that sends it.
    pub time_floor: Option<TimeFloor>,
    /// From level 9, in prepared writes: the disk space that is kept for their verdict.
    pub promised_bytes: Option<u64>,
    /// Only on a node with Redis replicas, so neither encoded nor digested.
    pub effects: Option<Box<PreparedEffects>>,
}

/// The requests with which a Redis replica makes the changes of a [`WriteSet`].
#[derive(Clone, Debug)]
pub struct PreparedEffects {
    /// In Redis's protocol.
    pub bytes: Vec<u8>,
    pub requests: usize,
    /// The database that they begin in, and the one that they end in.
    pub databases: Option<(usize, usize)>,
    /// The keys whose changes they leave out.
    pub sent_as_values: BTreeSet<Box<[u8]>>,
    /// Afterwards, a key or field that they rely on may be gone in a replica.
    pub valid_until_ms: i64,
    /// The offset with which their times were converted.
    pub clock_offset: ClockOffset,
}

impl WriteSet {
    /// The memory of its values and events, including pieces that they share.
    pub fn memory_bytes(&self) -> usize {
        let entries = self.writes.iter().filter_map(|it| it.entry.as_ref());
        self.events.len() + entries.map(Entry::memory_bytes).sum::<usize>()
    }

    /// Encodes it; `None` if that would take more than `max_bytes`, on every replica alike.
    pub fn encode(&self, max_bytes: usize) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        put_varint(&mut out, self.fence);
        put_bytes(&mut out, &self.events);
        let numbers = [
            (TIME_FLOOR, self.time_floor.map(|it| it.0.cast_unsigned())),
            (PROMISE, self.promised_bytes),
        ];
        let numbers = numbers
            .iter()
            .filter_map(|(kind, it)| Some([*kind, (*it)?]));
        put_varint(
            &mut out,
            (self.databases.len() + numbers.clone().count()) as u64,
        );
        self.databases.iter().for_each(|it| it.put(&mut out));
        numbers.flatten().for_each(|it| put_varint(&mut out, it));
        for (prefix, mark) in &self.full {
            full_mark::put(prefix, *mark, &mut out);
        }
        for write in &self.writes {
            match &write.entry {
                None => put_key_item(GONE, write.database, &write.key, &mut out),
                Some(entry) => {
                    let stamp = Stamp {
                        version: u32::from(entry.version() != 0),
                        access: 0,
                    };
                    put_record_within(entry, (write.database, stamp), max_bytes, &mut out)?;
                }
            }
        }
        (out.len() <= max_bytes).then_some(out)
    }

    /// Decodes it for a keyspace with this hash seed and number of databases.
    pub fn decode(mut bytes: &[u8], seed: u64, databases: usize) -> Option<Self> {
        let (rest, layout) = (&mut bytes, Layout::of_anything(seed));
        let mut set = Self {
            fence: take_varint(rest).ok()?,
            events: take_bytes(rest).ok()?.to_vec(),
            ..Self::default()
        };
        for _ in 0..take_varint(rest).ok()? {
            match take_varint(rest).ok()? {
                TIME_FLOOR => {
                    set.time_floor = Some(TimeFloor(take_varint(rest).ok()?.cast_signed()))
                }
                PROMISE => set.promised_bytes = Some(take_varint(rest).ok()?),
                kind => set
                    .databases
                    .push(DatabaseChange::take(kind, rest, databases)?),
            }
        }
        while let Some((prefix, mark)) = full_mark::take(rest).ok()? {
            set.full.insert(prefix.into(), mark);
        }
        while let Some(&tag) = rest.first() {
            let (database, key, entry) = if tag == GONE {
                let [_] = take(rest).ok()?;
                let database = usize::try_from(take_varint(rest).ok()?).ok()?;
                (database, take_bytes(rest).ok()?, None)
            } else {
                let record = take_record(rest, &layout).ok()?;
                let expires_at_ms = match record.expiry {
                    Expiry::At(at_ms) => Some(at_ms),
                    Expiry::None | Expiry::Keep => None,
                };
                let entry = Entry::new(record.key, record.value, expires_at_ms, record.stamp);
                (record.database, record.key, Some(entry))
            };
            if database >= databases {
                return None;
            }
            set.writes.push(KeyWrite {
                database,
                key: key.into(),
                entry,
            });
        }
        Some(set)
    }
}
