//! Revisions of keys, which validate reads that take no locks.
//!
//! As in Redis, WATCH ignores some changes that commands can observe: those of consumer groups, of
//! the last ID of a stream, and of the encoding of a value. These *unwatched edits* are counted in
//! slots that are part of the replicated state. Streams are hashed into the slots. Other types
//! share one, because an encoding rarely changes without a write.
//!
//! Invariant: if a key has the same revision twice, on any replicas of its group, it has not changed
//! in between. Keys that share a slot can cause a needless retry.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Keyspace;

/// Number of slots. They take 4 KiB, from the first unwatched edit on.
const EDIT_SLOTS: usize = 1024;

impl Keyspace {
    /// Returns a number that changes whenever the key does.
    #[must_use]
    pub fn revision(&self, database: usize, key: &[u8], now_ms: i64) -> u64 {
        let state = self.watch_state(database, key, now_ms).0;
        if self.unwatched_edits.is_empty() {
            return state;
        }
        match self
            .edit_slot(database, key)
            .map(|it| self.unwatched_edits[it])
        {
            None | Some(0) => state,
            Some(edits) => xxh3_64_with_seed(&edits.to_le_bytes(), state),
        }
    }

    /// Changes the revision of an existing key, but not its state for WATCH.
    pub fn count_unwatched_edit(&mut self, database: usize, key: &[u8]) {
        let Some(slot) = self.edit_slot(database, key) else {
            return;
        };
        self.unwatched_edits.resize(EDIT_SLOTS, 0);
        let edits = &mut self.unwatched_edits[slot];
        if let Some(undo) = &mut self.undo {
            undo.note_unwatched_edits(slot, *edits);
        }
        *edits = edits.wrapping_add(1);
    }

    /// Encodes the counts of unwatched edits; nothing if there were none.
    #[must_use]
    pub fn encode_unwatched_edits(&self) -> Vec<u8> {
        let counts = &self.unwatched_edits;
        match counts.iter().any(|it| *it != 0) {
            true => counts.iter().flat_map(|it| it.to_le_bytes()).collect(),
            false => Vec::new(),
        }
    }

    /// Restores the output of [`Keyspace::encode_unwatched_edits`]; false if it is malformed.
    #[must_use]
    pub fn restore_unwatched_edits(&mut self, bytes: &[u8]) -> bool {
        let (counts, rest) = bytes.as_chunks();
        let is_valid = rest.is_empty() && counts.len() == EDIT_SLOTS;
        if is_valid {
            self.unwatched_edits = counts.iter().copied().map(u32::from_le_bytes).collect();
        }
        is_valid
    }

    fn edit_slot(&self, database: usize, key: &[u8]) -> Option<usize> {
        Some(match self.entry(database, key)?.type_name() {
            "stream" => 1 + (self.hash(key).0 % (EDIT_SLOTS as u64 - 1)) as usize,
            _ => 0,
        })
    }
}
