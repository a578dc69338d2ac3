//! Storing the keys that another group hands over. `state::handoff` defines the chunks in which
//! they arrive.

use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::codec::DecodeError;
use bailiwick_keyspace::{AccessClock, Entry, Expiry, Keyspace, Layout, Patch, Stamp, Unreadable};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    ACCESS, DISCARD, GONE, PATCH, RENAME, Record, Stop, put_key_item, put_record, record_hash,
    take, take_bytes, take_record, take_varint,
};

/// Effect of a chunk at the destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// Number of keys that were added.
    pub added: u64,
    /// Number of keys that were removed.
    pub removed: u64,
    /// Value to add to the digest.
    pub digest: u64,
}

/// What a chunk may contain, and how its keys are stored.
pub struct ImportRules<'a> {
    /// Defines the values that are allowed.
    pub layout: Layout,
    /// The level whose items about large values are allowed; `None` if all values must be whole.
    pub patches: Option<Level>,
    pub clock: &'a AccessClock,
}

/// Stores a chunk in a staged partition. Stores nothing if any part of it is invalid or not allowed.
pub fn import_chunk(
    keyspace: &mut Keyspace,
    prefix: &[u8],
    chunk: &[u8],
    rules: &ImportRules<'_>,
) -> Result<Imported, DecodeError> {
    Ok(DecodedChunk::new(keyspace, prefix, chunk, rules)?.import(keyspace, rules.clock))
}

/// A valid chunk for a staged partition.
pub struct DecodedChunk<'a> {
    prefix: &'a [u8],
    changes: Vec<Change<'a>>,
}

impl<'a> DecodedChunk<'a> {
    /// Decodes a chunk.
    ///
    /// # Errors
    /// A part of it is invalid or not allowed.
    pub fn new(
        keyspace: &Keyspace,
        prefix: &'a [u8],
        chunk: &'a [u8],
        rules: &ImportRules<'_>,
    ) -> Result<Self, DecodeError> {
        let mut changes = Vec::new();
        let mut rest = chunk;
        while !rest.is_empty() {
            let malformed = DecodeError::Malformed(chunk.len() - rest.len());
            let change =
                take_change(&mut rest, &rules.layout, rules.patches).map_err(|_| malformed)?;
            let is_foreign = |(database, key): (usize, &[u8])| {
                database >= keyspace.databases_with_shadows()
                    || !bailiwick_keyspace::slot_range::covers(prefix, key)
            };
            if is_foreign(change.place())
                || matches!(change, Change::Rename(_, _, to, _) if is_foreign(to))
            {
                return Err(malformed);
            }
            changes.push(change);
        }
        Ok(Self { prefix, changes })
    }

    /// Reads the staged values that it changes. A large value gets many patches, so its pages are
    /// only checked if `is_thorough`. Blocks.
    ///
    /// # Errors
    /// A value or page cannot be read.
    pub fn verify(&self, keyspace: &Keyspace, is_thorough: bool) -> Result<(), Unreadable> {
        self.changes.iter().try_for_each(|change| {
            let (database, key) = change.place();
            match (keyspace.partition_entry(self.prefix, database, key), change) {
                (None, _) | (_, Change::Access(..) | Change::Discard(..)) => Ok(()),
                (Some(entry), Change::Patch(..) | Change::Rename(..)) if !is_thorough => {
                    entry.load()
                }
                (Some(entry), _) => entry.verify(),
            }
        })
    }

    /// Stores it.
    pub fn import(self, keyspace: &mut Keyspace, clock: &AccessClock) -> Imported {
        let Self { prefix, changes } = self;
        let mut imported = Imported::default();
        for change in changes {
            let (database, key) = change.place();
            let is_whole = matches!(change, Change::Set(_) | Change::Gone(..));
            let held = |keyspace: &Keyspace| {
                let entry = keyspace.partition_entry(prefix, database, key)?;
                Some(if is_whole {
                    held_hash(entry, database)
                } else {
                    0
                })
            };
            let before = held(keyspace);
            let clock = keyspace.clock_for(key, clock);
            match change {
                Change::Access(_, _, access) => {
                    if let Some(entry) = keyspace.partition_entry(prefix, database, key) {
                        entry.set_access(clock.adopted(access));
                    }
                }
                Change::Set(record) => {
                    let access = clock.adopted(record.stamp.access);
                    keyspace.stage(prefix, (database, key), record.value, record.expiry, access);
                }
                Change::Gone(..) | Change::Discard(..) => {
                    keyspace.unstage(prefix, database, key);
                }
                Change::Rename(_, _, to, hash) => {
                    if keyspace.stage_rename(prefix, (database, key), to) {
                        imported.digest = imported.digest.wrapping_add(hash);
                    }
                    // The number of keys stays.
                    continue;
                }
                Change::Patch(_, _, patch, hash) => {
                    if keyspace.stage_patch(prefix, (database, key), &patch, clock.fresh()) {
                        imported.digest = imported.digest.wrapping_add(hash);
                    }
                }
            }
            let after = held(keyspace);
            imported.added += u64::from(before.is_none() && after.is_some());
            imported.removed += u64::from(before.is_some() && after.is_none());
            let change = after.unwrap_or(0).wrapping_sub(before.unwrap_or(0));
            imported.digest = imported.digest.wrapping_add(change);
        }
        imported
    }
}

/// One key of a chunk, for moves to and from open prefixes.
pub struct MovedKey {
    pub database: usize,
    pub key: Vec<u8>,
    /// `None` if the key is not there any more.
    pub entry: Option<Entry>,
}

impl MovedKey {
    /// Decodes a chunk of a keyspace with this seed; `None` if it is malformed.
    #[must_use]
    pub fn all_of(mut chunk: &[u8], seed: u64) -> Option<Vec<Self>> {
        let (layout, mut keys) = (Layout::of_anything(seed), Vec::new());
        while !chunk.is_empty() {
            let change = take_change(&mut chunk, &layout, None).ok()?;
            let (database, key) = change.place();
            let entry = match change {
                Change::Set(record) => {
                    let at_ms = match record.expiry {
                        Expiry::At(at_ms) => Some(at_ms),
                        _ => None,
                    };
                    Some(Entry::new(key, record.value, at_ms, record.stamp))
                }
                Change::Gone(..) => None,
                _ => return None,
            };
            keys.push(Self {
                database,
                key: key.to_vec(),
                entry,
            });
        }
        Some(keys)
    }

    /// Appends the key to a chunk.
    pub fn put(&self, chunk: &mut Vec<u8>) {
        if let Some(entry) = &self.entry {
            return put_record(entry, self.database, Stamp::default(), chunk);
        }
        put_key_item(GONE, self.database, &self.key, chunk);
    }
}

enum Change<'a> {
    Set(Record<'a>),
    Gone(usize, &'a [u8]),
    Discard(usize, &'a [u8]),
    Access(usize, &'a [u8], u32),
    /// With the hash of the item.
    Patch(usize, &'a [u8], Patch<'a>, u64),
    /// With the new database and key, and the hash of the item.
    Rename(usize, &'a [u8], (usize, &'a [u8]), u64),
}

impl<'a> Change<'a> {
    fn place(&self) -> (usize, &'a [u8]) {
        match self {
            Self::Set(record) => (record.database, record.key),
            Self::Gone(database, key)
            | Self::Discard(database, key)
            | Self::Access(database, key, _)
            | Self::Rename(database, key, ..)
            | Self::Patch(database, key, ..) => (*database, key),
        }
    }
}

fn take_change<'a>(
    rest: &mut &'a [u8],
    layout: &Layout,
    patches: Option<Level>,
) -> Result<Change<'a>, Stop> {
    let start = *rest;
    match rest.first() {
        Some(&GONE) => {}
        Some(&(PATCH | DISCARD)) if patches.is_some_and(|it| it.has(Feature::HANDOFF_PATCHES)) => {}
        Some(&(ACCESS | RENAME)) if patches.is_some_and(|it| it.has(Feature::GUARDED_HANDOFFS)) => {
        }
        _ => return take_record(rest, layout).map(Change::Set),
    }
    let [item] = take(rest)?;
    let (database, key) = take_place(rest)?;
    let hash_up_to = |rest: &[u8]| xxh3_64(&start[..start.len() - rest.len()]);
    Ok(match item {
        GONE => Change::Gone(database, key),
        ACCESS => Change::Access(database, key, u32::from_le_bytes(take(rest)?)),
        DISCARD => Change::Discard(database, key),
        RENAME => Change::Rename(database, key, take_place(rest)?, hash_up_to(rest)),
        _ => {
            let patch = Patch::decode(take_bytes(rest)?).ok_or(Stop::Malformed)?;
            Change::Patch(database, key, patch, hash_up_to(rest))
        }
    })
}

fn take_place<'a>(rest: &mut &'a [u8]) -> Result<(usize, &'a [u8]), Stop> {
    let database = usize::try_from(take_varint(rest)?).map_err(|_| Stop::Malformed)?;
    Ok((database, take_bytes(rest)?))
}

fn held_hash(entry: &Entry, database: usize) -> u64 {
    let mut record = Vec::with_capacity(128);
    put_record(entry, database, Stamp::default(), &mut record);
    record_hash(entry, database, &record)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn arbitrary_chunks_never_panic(chunk in proptest::collection::vec(any::<u8>(), 0..80)) {
            let mut keyspace = Keyspace::without_partitions(2, 1);
            keyspace.add_partition(b"", bailiwick_keyspace::Visibility::Staged);
            let rules = ImportRules {
                layout: Layout::of_anything(0),
                patches: Some(Level::CURRENT),
                clock: &AccessClock::default(),
            };
            let _ = import_chunk(&mut keyspace, b"", &chunk, &rules);
        }
    }
}
