//! Removal of expired hash fields, and the records of what has expired.
//!
//! Reads hide expired fields. A write first removes those that it names, and the log's `expire`
//! items remove the others in bounded steps. A hash whose fields have all expired counts as an
//! expired key, and goes in one step whatever its size.

use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::{
    AccessClock, Aggregate, Entry, Hash, Keyspace, Object, PageNeeds, Unreadable,
};
use xxhash_rust::xxh3::xxh3_64;

use super::key_change::{ChangeKind, class};
use super::pages::HELD_BYTES;
use super::{Counters, WriteContext};

/// Cost of removing a field, in units of the removal of a key.
const FIELD_COST: usize = 2;
/// Cost of visiting a hash, in the same units.
const HASH_COST: usize = 4;
/// A hash with more fields is freed in the background.
const FREED_FIELDS_MAX: usize = 4096;

/// Returns the number of keys that an `expire` item may remove, which is the lower half of its limit.
pub(crate) fn budget_of(limit: u64) -> usize {
    limit as u32 as usize
}

/// Returns the bits of a limit that spare the fields of a hash. The upper half is a Bloom filter of the
/// hashes that the leader cannot read. So it is empty below level 8.
pub(crate) fn sparing_bits(key: &[u8]) -> u64 {
    let bytes = (xxh3_64(key) as u32).to_le_bytes().into_iter();
    bytes.fold(0, |bits, byte| bits | (1_u64 << (32 + byte % 32)))
}

/// Returns the hashes that [`remove_fields`] may get to, with their databases.
pub(crate) fn due_hashes(keyspace: &Keyspace, now_ms: i64, limit: u64) -> Vec<(usize, Box<[u8]>)> {
    let count = budget_of(limit).div_ceil(HASH_COST);
    keyspace.with_expired_fields(now_ms, count, &|key| sparing_bits(key) & !limit == 0)
}

/// Returns a limit with which [`remove_fields`] gets to no more than this number of hashes.
pub(crate) fn limit_to_hashes(limit: u64, hashes: usize) -> u64 {
    limit - budget_of(limit).saturating_sub(hashes * HASH_COST) as u64
}

/// Returns the most fields that it gets to.
pub(crate) fn max_fields(limit: u64) -> usize {
    budget_of(limit).div_ceil(FIELD_COST)
}

/// Removes expired fields for about as long as the removal of `limit` keys takes. The fields are
/// the same on every replica.
pub(crate) fn remove_fields(
    keyspace: &mut Keyspace,
    counters: &Counters,
    (now_ms, level): (i64, Level),
    limit: u64,
    is_spared: &dyn Fn(&[u8]) -> bool,
) {
    let mut budget = budget_of(limit);
    let (fields, by_writes) = (
        counters.expired_fields.get(),
        counters.expired_by_writes.get(),
    );
    for (database, key) in due_hashes(keyspace, now_ms, limit) {
        if is_spared(&key) {
            continue;
        }
        let mut visited = 0;
        if let Some(entry) = keyspace.remove_if_expired(database, &key, now_ms) {
            note_key(counters, database, &entry, now_ms);
            counters.effects.delete(database, &key);
            // A light hash is freed here, which takes a step for each leaf. A replica that has it
            // on disk must count the same.
            let fields = entry.expired_fields(now_ms);
            if level.has(Feature::COLD_FIELD_EXPIRY) {
                visited = fields.min(FREED_FIELDS_MAX) / 32;
            } else if !entry.is_heavy() {
                visited = fields / 32;
            }
        } else {
            let (entry, max_fields) = (keyspace.entry(database, &key), budget.div_ceil(FIELD_COST));
            let hold = || {
                entry
                    .map(|it| hold_expired(it, now_ms, max_fields))
                    .transpose()
            };
            if let Ok(_held) = counters.damage.check(hold) {
                remove_from(keyspace, counters, database, &key, &mut |hash, gone| {
                    visited = hash.remove_expired(now_ms, max_fields, gone);
                });
            }
        }
        budget = budget.saturating_sub(HASH_COST + visited * FIELD_COST);
        if budget == 0 {
            break;
        }
    }
    Counters::add(
        &counters.expired_fields_active,
        counters.expired_fields.get() - fields,
    );
    // `note_key` takes its caller for a write.
    counters.expired_by_writes.set(by_writes);
}

/// Reads what the removal of up to `max_fields` expired fields needs. Blocks.
fn hold_expired(entry: &Entry, now_ms: i64, max_fields: usize) -> Result<PageNeeds, Unreadable> {
    entry.load()?;
    entry.hold_pages(HELD_BYTES, &mut |needs| {
        if let (Some(hash), Some(value)) = (
            entry.as_hash(),
            entry.resident_object().and_then(Object::paged),
        ) {
            hash.need_expired(now_ms, max_fields, needs);
            let count = hash.expired_len(now_ms).min(max_fields);
            value.trees(&mut |tree| tree.need_next_ends(count, needs));
        }
    })
}

/// Records the removal of an entry that had expired, by its own time or with its last field.
#[cold]
pub(super) fn note_key(counters: &Counters, database: usize, entry: &Entry, now_ms: i64) {
    let what = if entry.is_key_expired(now_ms) {
        Counters::add(&counters.expired, 1);
        Counters::add(&counters.expired_by_writes, 1);
        ChangeKind::Expired
    } else {
        note_fields(
            counters,
            database,
            entry.key(),
            entry.expired_fields(now_ms),
        );
        ChangeKind::Removed
    };
    counters.key_changes.note(database, entry.key(), what);
}

impl WriteContext<'_> {
    /// Removes those of the named fields that have expired. Every command that writes to fields
    /// calls this first, so that it need not look at their times.
    pub(super) fn drop_expired_fields<'n>(
        &mut self,
        key: &[u8],
        mut names: impl Iterator<Item = &'n [u8]>,
    ) {
        let (database, now_ms) = (self.database, self.now_ms);
        if !self.keyspace.may_have_expired_fields(database, key, now_ms) || self.peek(key).is_none()
        {
            return;
        }
        remove_from(
            self.keyspace,
            self.counters,
            database,
            key,
            &mut |hash, gone| {
                for name in &mut names {
                    let is_expired = hash
                        .view()
                        .look_up(|hash| hash.head(name).is_some_and(|it| it.is_expired(now_ms)));
                    if is_expired {
                        hash.remove(name);
                        gone(name);
                    }
                }
            },
        );
    }
}

/// Removes expired fields from a hash, and passes their names to its second argument.
type FieldRemoval<'a> = dyn FnMut(&mut Hash, &mut dyn FnMut(&[u8])) + 'a;

/// Runs `remove` on a hash that has not expired as a whole, and so keeps at least one field.
fn remove_from(
    keyspace: &mut Keyspace,
    counters: &Counters,
    database: usize,
    key: &[u8],
    remove: &mut FieldRemoval<'_>,
) {
    let access = keyspace.entry(database, key).map_or(0, Entry::access);
    let mut count = 0;
    keyspace.edit(
        database,
        key,
        &AccessClock::default(),
        |object| Hash::of(object).is_some(),
        |object| {
            let hash = Hash::of_mut(object).expect("the type was just looked at");
            remove(hash, &mut |name| {
                counters.effects.push(database, &[b"HDEL", key, name]);
                count += 1;
            });
            ((), count > 0)
        },
    );
    // Expiry is not an access, and must not affect eviction.
    if let Some(entry) = keyspace.entry(database, key) {
        entry.set_access(access);
    }
    if count > 0 {
        note_fields(counters, database, key, count);
    }
}

fn note_fields(counters: &Counters, database: usize, key: &[u8], count: usize) {
    Counters::add(&counters.expired_fields, count as u64);
    let (is_new, expires) = (false, false);
    counters
        .key_changes
        .note(database, key, ChangeKind::Changed { is_new, expires });
    counters
        .key_changes
        .name_last(key, (class::HASH, "hexpired"));
}
