//! The keys of an export that travel in patches.
//!
//! Invariant: the receiver has under each name what the [`PatchSender`] of that name has sent, and
//! a name whose value may differ from that is still to be exported. A rename moves both the sender
//! and the receiver's value, and both names count as changed. So it only chooses the version from
//! which the next pass starts: one that is late or left out costs bytes, but changes no result.

use std::collections::{HashMap, VecDeque};

use bailiwick_authority::record::{ACCESS, PATCH, RENAME, put_key_item};
use bailiwick_ids::Feature;
use bailiwick_keyspace::codec::{put_bytes, put_varint};
use bailiwick_keyspace::{Entry, KeyRename, Keyspace, PatchSender, PatchWriter};
use xxhash_rust::xxh3::xxh3_64;

use super::{Exported, key_hash, put_gone, put_whole};
use crate::state::State;

/// The large keys of an export.
#[derive(Default)]
pub(super) struct LargeKeys {
    /// A value that takes more memory is large; `None` if all travel whole.
    above_bytes: Option<usize>,
    /// By the hash of database and key.
    sent: HashMap<u64, LargeKey>,
    /// Keys that need a pass; that of the first one may have begun.
    waiting: VecDeque<(usize, Box<[u8]>)>,
    /// Bytes sent of each key in the present round.
    round_bytes: HashMap<u64, usize>,
    garbage: Vec<Entry>,
}

struct LargeKey {
    sender: PatchSender,
    database: usize,
    /// The value's [`extent`] when the last patch was sent.
    extent: usize,
}

impl LargeKeys {
    /// Lets a key wait for a pass, if it is large.
    pub(super) fn defer(&mut self, entry: &Entry, database: usize) -> bool {
        let is_large = self.is_large(entry);
        if is_large {
            self.waiting.push_back((database, entry.key().into()));
        }
        is_large
    }

    /// Forgets what was sent of a key; false if it has not travelled in patches.
    pub(super) fn forget(&mut self, database: usize, key: &[u8]) -> bool {
        if self.sent.is_empty() {
            return false;
        }
        self.forget_hashed(key_hash(database, key))
    }

    fn forget_hashed(&mut self, key: u64) -> bool {
        let sent = self.sent.remove(&key);
        sent.map(|it| it.sender.end(&mut self.garbage)).is_some()
    }

    fn is_large(&self, entry: &Entry) -> bool {
        let is_above = |bytes| entry.is_paged() || entry.loaded_bytes() > bytes;
        self.above_bytes.is_some_and(is_above) && PatchSender::is_possible(entry)
    }

    /// What was sent of a key, unless it is better to start from nothing.
    fn base_of(&self, hash: u64, entry: &Entry) -> Option<&LargeKey> {
        self.sent
            .get(&hash)
            .filter(|sent| sent.sender.can_reach(entry) && extent(entry) >= sent.extent / 2)
    }

    /// The hash of the key whose pass may have begun.
    fn first_waiting(&self) -> Option<u64> {
        self.waiting
            .front()
            .map(|(database, key)| key_hash(*database, key))
    }
}

impl Exported {
    /// Creates a ledger for an export in which values of more than `bytes` travel in patches. Only
    /// groups of level 7 accept these.
    #[must_use]
    pub fn with_patches_above(bytes: usize) -> Self {
        let mut exported = Self::default();
        exported.large.above_bytes = Some(bytes);
        exported
    }

    /// The same for an export of single keys, whichever partition has them.
    pub(crate) fn of_visible_keys(patch_above_bytes: usize) -> Self {
        Self {
            is_of_visible_keys: true,
            ..Self::with_patches_above(patch_above_bytes)
        }
    }

    /// Whether an entry travels in patches.
    pub(crate) fn is_large(&self, entry: &Entry) -> bool {
        self.large.is_large(entry)
    }

    /// Records a large entry as if it had been sent.
    pub(crate) fn assume_large(&mut self, database: usize, entry: &Entry, seed: u64) {
        let bytes = self.large.above_bytes.unwrap_or_default();
        let sent = LargeKey {
            sender: PatchSender::with_base(entry, seed, bytes).expect("a large key can be patched"),
            database,
            extent: extent(entry),
        };
        let hash = key_hash(database, entry.key());
        self.large.sent.insert(hash, sent);
        self.note_hashed(hash, Some(0));
    }

    /// Records that the destination does not have the key with this hash.
    pub(crate) fn retract(&mut self, key: u64) {
        self.large.forget_hashed(key);
        self.note_hashed(key, None);
    }

    /// Appends the items that repeat these renames at the receiver. They must just have been taken
    /// from the keyspace, and save bytes only if their keys have not been exported since.
    pub fn put_renames(&mut self, renames: Vec<KeyRename>, chunk: &mut Vec<u8>) {
        if !self.has_receiver_of_level_8() {
            return;
        }
        for KeyRename { from, to } in renames {
            let Some(mut sent) = self.large.sent.remove(&key_hash(from.0, &from.1)) else {
                continue;
            };
            self.note(from.0, &from.1, None);
            put_gone(to.0, &to.1, chunk, self);
            self.note(to.0, &to.1, Some(0));
            sent.database = to.0;
            self.large.sent.insert(key_hash(to.0, &to.1), sent);
            let start = chunk.len();
            put_key_item(RENAME, from.0, &from.1, chunk);
            put_varint(chunk, to.0 as u64);
            put_bytes(chunk, &to.1);
            self.digest = self.digest.wrapping_add(xxh3_64(&chunk[start..]));
            // A pass that has begun ends at an older version, so it must not use up the turn that
            // the new name gets as a changed key.
            if let Some(first) = self.large.waiting.front_mut().filter(|it| **it == from) {
                *first = to;
            }
        }
    }

    /// Checks an export that has sent all changes.
    ///
    /// # Panics
    /// A large key has not had a whole pass under its present name.
    pub fn assert_complete(&self) {
        for (hash, sent) in &self.large.sent {
            let passed = sent.sender.sent_key().map(|it| key_hash(sent.database, it));
            assert_eq!(passed, Some(*hash), "a large key lacks a pass");
        }
    }

    /// Whether [`State::export_patches`] has something to send. That comes before further keys.
    #[must_use]
    pub fn has_patches(&self) -> bool {
        !self.large.waiting.is_empty()
    }

    /// Begins a round, as far as [`State::expected_patch_bytes`] is concerned.
    pub fn begin_round(&mut self) {
        self.large.round_bytes.clear();
    }

    /// Frees old versions of large values, and reads the pages of the next patch. Both can take
    /// long, so the state must not be locked.
    pub fn work_unlocked(&mut self) {
        let large = &mut self.large;
        large.garbage.clear();
        if let Some(sent) = large.first_waiting().and_then(|it| large.sent.get_mut(&it)) {
            sent.sender.read_ahead();
        }
    }

    /// Whether the next patch continues the first pass over a paged value.
    pub(crate) fn is_in_first_paged_pass(&self) -> bool {
        let sent = self
            .large
            .first_waiting()
            .and_then(|it| self.large.sent.get(&it));
        sent.is_some_and(|it| it.sender.is_in_first_paged_pass())
    }

    /// Stops holding the memory of what has been spilled. The receiver must have the visible keys
    /// as they are now.
    pub(crate) fn share_spills(&mut self, keyspace: &Keyspace) {
        for sent in self.large.sent.values_mut() {
            let database = sent.database;
            sent.sender
                .share_spill(|key| keyspace.entry(database, key), &mut self.large.garbage);
        }
    }
}

impl State {
    /// Exports about `max_bytes` of the large keys that the other exports have passed over. The
    /// work is bounded too, so there may be few bytes although more follow.
    pub fn export_patches(
        &self,
        prefix: &[u8],
        max_bytes: usize,
        exported: &mut Exported,
    ) -> Vec<u8> {
        let (mut chunk, mut out) = (Vec::new(), PatchWriter::new(max_bytes));
        out.shift = exported.shift;
        out.may_omit_values = exported.has_receiver_of_level_8();
        while !out.is_full()
            && exported.failure.is_none()
            && let Some((database, key)) = exported.large.waiting.pop_front()
        {
            let start = chunk.len();
            // The key may have changed in any way since it began to wait.
            match self.entry_to_export(prefix, (database, &key), exported) {
                Some(entry) if exported.check(entry.load()).is_none() => {}
                Some(entry) if exported.large.is_large(entry) => {
                    out.charge(key.len());
                    if !self.put_patch((entry, database), &mut out, &mut chunk, exported) {
                        exported.large.waiting.push_front((database, key));
                    }
                    continue;
                }
                Some(entry) => put_whole(entry, database, &mut chunk, exported),
                None => put_gone(database, &key, &mut chunk, exported),
            }
            out.charge(chunk.len() - start);
        }
        chunk
    }

    /// Estimates the bytes of the patches that these changed keys need. A key is expected to need
    /// as many as in the last round, and those by which it has grown or shrunk since. A key that
    /// was not part of that round may need everything.
    #[must_use]
    pub fn expected_patch_bytes(
        &self,
        prefix: &[u8],
        keys: &[(usize, Box<[u8]>)],
        exported: &Exported,
    ) -> usize {
        let large = &exported.large;
        let expected = keys.iter().filter_map(|(database, key)| {
            let entry = self.keyspace.partition_entry(prefix, *database, key);
            let entry = entry.filter(|entry| entry.load().is_ok() && large.is_large(entry))?;
            let (hash, bytes) = (key_hash(*database, key), entry.loaded_bytes());
            let known = large.base_of(hash, entry).zip(large.round_bytes.get(&hash));
            Some(known.map_or(bytes, |(sent, last)| {
                let extent = extent(entry);
                last + extent.abs_diff(sent.extent) * (bytes / extent.max(1)).max(1)
            }))
        });
        expected.sum()
    }

    /// Appends the next patch of a large key; true if it ends a pass.
    fn put_patch(
        &self,
        (entry, database): (&Entry, usize),
        out: &mut PatchWriter,
        chunk: &mut Vec<u8>,
        exported: &mut Exported,
    ) -> bool {
        if self.level.has(Feature::GUARDED_HANDOFFS) {
            exported.check_level(entry);
        }
        let hash = key_hash(database, entry.key());
        if exported.large.base_of(hash, entry).is_none() {
            put_gone(database, entry.key(), chunk, exported);
            exported.note(database, entry.key(), Some(0));
        }
        let large = &mut exported.large;
        let sent = large.sent.entry(hash).or_insert_with(|| {
            let bytes = large.above_bytes.unwrap_or_default();
            let sender = PatchSender::new(entry, self.keyspace.seed(), bytes);
            LargeKey {
                sender: sender.expect("a large key can be patched"),
                database,
                extent: 0,
            }
        });
        sent.extent = extent(entry);
        let next = sent.sender.next_patch(entry, out, &mut large.garbage);
        let Some((patch, is_last)) = exported.check(next) else {
            return false;
        };
        let start = chunk.len();
        put_key_item(PATCH, database, entry.key(), chunk);
        put_bytes(chunk, &patch);
        *exported.large.round_bytes.entry(hash).or_default() += chunk.len() - start;
        exported.digest = exported.digest.wrapping_add(xxh3_64(&chunk[start..]));
        // A reader needs no access clocks.
        if is_last && exported.has_receiver_of_level_8() && !exported.is_of_visible_keys {
            put_key_item(ACCESS, database, entry.key(), chunk);
            chunk.extend_from_slice(&exported.shift.access(entry.access()).to_le_bytes());
        }
        is_last
    }
}

/// A number that grows with a value. Unlike its memory, it does not change when pages are spilled.
fn extent(entry: &Entry) -> usize {
    match entry.value().elements() {
        Some(elements) => elements.least_bytes() + elements.len(),
        None => entry.loaded_bytes(),
    }
}
