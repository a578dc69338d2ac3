//! [`ReadLog`]: the keys that were read on this replica, for the access clocks of the others.
//!
//! Reads are not in the group's log, but the leader evicts by its own access clocks. So each replica
//! notes the reads that have changed a clock, and the others [merge](Keyspace::merge_reads) them.
//! That is a key at most once a second, or when its frequency rises. None of this is replicated
//! state: notes may be lost.
//!
//! ```text
//! notes = counts frequency u8 | ( database | key | access u32 )*
//! ```

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::codec::{DecodeError, Reader, put_bytes, put_varint};
use crate::{AccessClock, Entry, Keyspace};

/// Number of buffers, so that threads seldom wait for each other.
const SHARDS: usize = 16;
/// A buffer of this size takes no more notes until it is emptied.
const SHARD_MAX_BYTES: usize = 32 << 10;
/// Reads of longer keys are not noted.
const KEY_MAX_BYTES: usize = 8 << 10;

/// Reads that the other replicas have not been told of. Off until it is switched on.
#[derive(Default)]
pub struct ReadLog {
    is_on: AtomicBool,
    shards: Box<[Mutex<Vec<u8>>; SHARDS]>,
}

impl ReadLog {
    /// Begins or ends noting reads.
    pub fn switch(&self, is_on: bool) {
        if self.is_on.load(Ordering::Relaxed) != is_on {
            self.is_on.store(is_on, Ordering::Relaxed);
        }
    }

    /// Notes that a read has changed the entry's access clock.
    #[inline]
    pub fn note(&self, database: usize, entry: &Entry) {
        if self.is_on.load(Ordering::Relaxed) {
            self.append(database, entry);
        }
    }

    /// Takes the notes, which were made under the policy of `clock`; `None` if there are none.
    #[must_use]
    pub fn take(&self, clock: &AccessClock) -> Option<Vec<u8>> {
        let mut notes = vec![u8::from(clock.counts_frequency())];
        for shard in self.shards.iter() {
            notes.append(&mut shard.lock());
        }
        (notes.len() > 1).then_some(notes)
    }

    #[inline(never)]
    fn append(&self, database: usize, entry: &Entry) {
        // The versions of entries are a running count, so they spread evenly.
        let mut shard = self.shards[entry.version() as usize % SHARDS].lock();
        if shard.len() < SHARD_MAX_BYTES && entry.key().len() <= KEY_MAX_BYTES {
            put_varint(&mut shard, database as u64);
            put_bytes(&mut shard, entry.key());
            shard.extend_from_slice(&entry.access().to_le_bytes());
        }
    }
}

impl Keyspace {
    /// Counts the reads that another replica has [taken](ReadLog::take) from its log. They are
    /// ignored if its policy records something else than that of `clock`.
    ///
    /// # Errors
    /// The notes are malformed.
    pub fn merge_reads(&self, notes: &[u8], clock: &AccessClock) -> Result<(), DecodeError> {
        let mut reader = Reader::new(notes);
        if reader.array()? != [u8::from(clock.counts_frequency())] {
            return Ok(());
        }
        self.visit_reads(reader, |_, entry, access| {
            self.clock_for(entry.key(), clock).merge(entry, access);
        })
    }

    /// Counts each note of a read replica as one access, and passes it on to the other members. A
    /// read replica does not know the policy of a key, so its own clocks are ignored.
    ///
    /// # Errors
    /// The notes are malformed.
    pub fn count_reads(&self, notes: &[u8], clock: &AccessClock) -> Result<(), DecodeError> {
        let mut reader = Reader::new(notes);
        let [_counts_frequency] = reader.array()?;
        self.visit_reads(reader, |database, entry, _| {
            if self.clock_for(entry.key(), clock).touch(entry) {
                self.read_log.note(database, entry);
            }
        })
    }

    fn visit_reads(
        &self,
        mut reader: Reader<'_>,
        visit: impl Fn(usize, &Entry, u32),
    ) -> Result<(), DecodeError> {
        while !reader.is_done() {
            let database = usize::try_from(reader.varint()?).unwrap_or(usize::MAX);
            let key = reader.string()?;
            let access = u32::from_le_bytes(reader.array()?);
            if let Some(entry) = self.entry(database, key) {
                visit(database, entry, access);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AccessPolicy, Expiry, NewValue};

    fn replica(keys: u32) -> Keyspace {
        let mut keyspace = Keyspace::new(2, 7);
        for key in 0..keys {
            keyspace.set(1, &key.to_le_bytes(), NewValue::Int(1), Expiry::None, 0);
        }
        keyspace
    }

    fn read(keyspace: &Keyspace, key: u32, clock: &AccessClock) {
        let entry = keyspace.entry(1, &key.to_le_bytes()).unwrap();
        if clock.touch(entry) {
            keyspace.read_log.note(1, entry);
        }
    }

    #[test]
    fn a_read_on_one_replica_counts_on_another() {
        let (here, there) = (replica(3), replica(3));
        let clock = AccessClock::new(AccessPolicy::Recency, 9000, 1);
        read(&here, 0, &clock);
        assert_eq!(here.read_log.take(&clock), None, "it is off");
        here.read_log.switch(true);
        read(&here, 1, &clock);
        let notes = here.read_log.take(&clock).unwrap();
        there.merge_reads(&notes, &clock).unwrap();
        let idle_s = |key: u32| clock.idle_s(there.entry(1, &key.to_le_bytes()).unwrap());
        assert_eq!([0, 1, 2].map(idle_s), [9, 0, 9]);
        read(&here, 1, &clock);
        assert_eq!(here.read_log.take(&clock), None, "once a second");
        let cut = there.merge_reads(&notes[..notes.len() - 1], &clock);
        assert!(cut.is_err());
    }

    #[test]
    fn notes_that_nobody_takes_stay_within_their_limit() {
        let keyspace = replica(100_000);
        let clock = AccessClock::new(AccessPolicy::Recency, 9000, 1);
        keyspace.read_log.switch(true);
        (0..100_000).for_each(|key| read(&keyspace, key, &clock));
        let notes = keyspace.read_log.take(&clock).unwrap();
        assert!(notes.len() <= SHARDS * (SHARD_MAX_BYTES + 16));
    }
}
