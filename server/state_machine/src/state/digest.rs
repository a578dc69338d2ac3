//! Digests of parts of the state, by which replicas detect that they differ.
//!
//! Every [`DIGEST_EVERY`] entries each replica digests one *slice* of its keyspace: the keys of all
//! databases whose hashes begin with certain bits, and some small tables. Slices take turns, so a
//! difference anywhere is found when its slice comes round. A slice has a few thousand keys however
//! large the keyspace is, which bounds the cost. State that belongs to no key (counts, counters,
//! time, origins, membership) is part of every digest.
//!
//! In a group with many children, the small partitions also take turns, a share at a time.
//!
//! The leader puts its digest into a later entry. A replica that remembers a different digest for
//! the same index has a state that does not follow from the log, and must stop. A replica that no
//! longer remembers that index, or does not yet because it has just loaded a checkpoint, ignores
//! the digest.
//!
//! Key hashes are summed regardless of order, so it does not matter how a table grew. Access times
//! are left out, as they are not part of the replicated state. Of a very long value, or one with
//! many elements, only one stretch is digested, a different one each time.
//!
//! A value under the rule `STORE disk` counts by a byte that its key keeps when it is cold. A replica
//! that would have to read any other value from disk takes no digest of that slice.
//!
//! From level 8, a collection under that rule changes only its *lane*: one of the four lower bytes of
//! a digest. A replica on which it has pages sets that byte to zero, and then it is not compared.
//!
//! No digests are taken at level 5. Its builds can leave expired keys in memory, depending on the
//! history of their tables. The first entry of level 6 removes these on all replicas.

use std::borrow::Cow;
use std::collections::VecDeque;

use bailiwick_authority::configuration::put_members;
use bailiwick_authority::policy::Policies;
use bailiwick_ids::{Feature, LogIndex};
use bailiwick_keyspace::codec::put_varint;
use bailiwick_keyspace::{
    Elements, Entry, ObjectRef, RawString, Sketch, Table, Thresholds, ValueRef,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::State;

/// A digest is taken after every entry whose index is a multiple of this.
pub const DIGEST_EVERY: u64 = 1024;

/// The limit of an EXPIRE item that removes nothing, and asks for a digest after its entry. Builds
/// of level 6 take none, and so neither log nor compare it.
pub const ASK_FOR_DIGEST: u64 = 0;

/// Number of digests that are remembered. The leader's digest must arrive within this many times
/// [`DIGEST_EVERY`] entries to be compared.
pub const REMEMBERED_DIGESTS: usize = 16;

/// Minimum number of keys in a slice, unless the whole keyspace has fewer. A slice has less than
/// about twice as many.
const SLICE_KEYS: usize = 2048;

/// A table with fewer keys belongs to one slice as a whole: finding the keys of a slice in it would
/// mean scanning all of them each time, and there can be very many such tables.
const SMALL_TABLE_KEYS: usize = 128;

/// Maximum number of bytes of a value that are digested at a time.
const STRETCH_BYTES: usize = 8 * 1024;

/// Maximum number of elements of a value that are digested at a time.
const STRETCH_ELEMENTS: usize = 128;

const LANES: [u64; 4] = [0xff, 0xff << 8, 0xff << 16, 0xff << 24];

/// The latest digests of a state.
///
/// Invariants: `latest.len() <= REMEMBERED_DIGESTS`; indexes rise.
#[derive(Debug, Default)]
pub(super) struct Digests {
    latest: VecDeque<(LogIndex, u64)>,
    /// The current entry has asked for one.
    pub(super) is_wanted: bool,
}

impl Digests {
    pub(super) fn last(&self) -> Option<(LogIndex, u64)> {
        self.latest.back().copied()
    }

    /// Returns the digest after the entry at `index`, if it is remembered.
    pub(super) fn at(&self, index: LogIndex) -> Option<u64> {
        let found = self.latest.iter().find(|&&(at, _)| at == index);
        found.map(|&(_, digest)| digest)
    }

    pub(super) fn remember(&mut self, index: LogIndex, digest: u64) {
        if self.latest.len() == REMEMBERED_DIGESTS {
            self.latest.pop_front();
        }
        self.latest.push_back((index, digest));
    }
}

/// Whether two replicas with these digests may have the same state.
pub(super) fn agree(ours: u64, theirs: u64) -> bool {
    let is_blank = |lane: &u64| ours & lane == 0 || theirs & lane == 0;
    let blank: u64 = LANES.into_iter().filter(is_blank).sum();
    (ours ^ theirs) & !blank == 0
}

/// The part of a digest for collections that may have pages.
#[derive(Default)]
struct Collections {
    /// False if they count like other values.
    are_apart: bool,
    /// Deals the lanes anew in each round, so that a paged value does not always hide the same others.
    round: u64,
    sum: u64,
    paged_lanes: u64,
}

impl Collections {
    /// Adds a value under the rule `STORE disk`, and returns what stands for it beside its key.
    fn add(&mut self, database: usize, entry: &Entry) -> u64 {
        if !self.are_apart || entry.type_name() == "string" {
            return fingerprint(entry).into();
        }
        let hash = xxh3_64_with_seed(entry.key(), self.round).wrapping_add(database as u64);
        let lane = LANES[hash as usize % LANES.len()];
        if entry.is_paged() {
            self.paged_lanes |= lane;
        } else if self.paged_lanes & lane == 0 {
            self.sum ^= xxh3_64_with_seed(&[fingerprint(entry)], hash) & lane;
        }
        0
    }
}

/// Returns the digest of the slice whose turn it is at the state's index; `None` if it needs the disk.
pub(super) fn digest(state: &State) -> Option<u64> {
    let policies = state.authority.policies();
    let round = state.applied.0 / DIGEST_EVERY;
    let keyspace = &state.keyspace;
    let mut collections = Collections {
        are_apart: state.level.has(Feature::PAGING),
        round,
        ..Collections::default()
    };
    let keys = if state.authority.has_many_children() {
        let bits = slice_bits(keyspace.visible_partitions()) + 1;
        let [large, small] = keyspace.share(round, bits);
        let mut of = |tables: Vec<(&[u8], usize, &Table)>, round| {
            let keys = tables.iter().map(|(.., table)| table.len()).sum();
            digest_slice(tables, policies, keys, round, &mut collections)
        };
        of(large, round)?.wrapping_add(of(small, round >> bits)?)
    } else {
        let keys = keyspace.len() + keyspace.shadow_len();
        digest_slice(
            keyspace.all_tables(),
            policies,
            keys,
            round,
            &mut collections,
        )?
    };
    let mut frame = Vec::new();
    put_frame(&mut frame, state);
    Some((xxh3_64_with_seed(&frame, keys) ^ collections.sum) & !collections.paged_lanes)
}

/// Sums the hashes of the keys whose turn it is, among tables with about so many `keys` in all.
fn digest_slice<'a>(
    tables: impl IntoIterator<Item = (&'a [u8], usize, &'a Table)>,
    policies: &Policies,
    keys: usize,
    round: u64,
    collections: &mut Collections,
) -> Option<u64> {
    let bits = slice_bits(keys);
    let slice = round & ((1 << bits) - 1);
    let mut sum = 0u64;
    let mut record = Vec::with_capacity(256);
    for (prefix, database, table) in tables {
        let add = |entry: Cow<'_, Entry>| {
            let value = match policies.stores_on_disk(entry.key()) {
                Some(true) => (u8::MAX, collections.add(database, &entry)),
                _ if entry.cold_value().is_some() || entry.is_paged() => return None,
                _ => value_digest(&entry, round),
            };
            record.clear();
            put_entry(&mut record, database, &entry, value);
            sum = sum.wrapping_add(xxh3_64(&record));
            Some(())
        };
        if table.len() >= SMALL_TABLE_KEYS {
            table.iter_slice(slice, bits).try_for_each(add)?;
        } else if is_turn_of(prefix, database, slice, bits) {
            table.iter().try_for_each(add)?;
        }
    }
    Some(sum)
}

/// Whether a small table belongs to a slice.
fn is_turn_of(prefix: &[u8], database: usize, slice: u64, bits: u32) -> bool {
    bits == 0 || xxh3_64_with_seed(prefix, database as u64) >> (64 - bits) == slice
}

/// Returns the base-2 logarithm of the number of slices.
fn slice_bits(keys: usize) -> u32 {
    (keys / SLICE_KEYS).max(1).ilog2()
}

/// Writes the state that belongs to no key.
fn put_frame(out: &mut Vec<u8>, state: &State) {
    out.extend_from_slice(&state.applied.0.to_le_bytes());
    out.extend_from_slice(&state.time_ms.to_le_bytes());
    out.extend_from_slice(&state.keyspace.seed().to_le_bytes());
    put_varint(out, state.keyspace.databases() as u64);
    for database in 0..state.keyspace.databases() {
        put_varint(out, state.keyspace.len_of(database) as u64);
        put_varint(out, state.keyspace.expiring_len_of(database) as u64);
    }
    out.extend_from_slice(&state.authority.digest().to_le_bytes());
    out.extend_from_slice(&state.scripts.digest().to_le_bytes());
    let (version, creations) = state.keyspace.watch_counters();
    out.extend_from_slice(&version.to_le_bytes());
    out.extend_from_slice(&state.keyspace.fence().to_le_bytes());
    for slot in creations {
        out.extend_from_slice(&slot.to_le_bytes());
    }
    out.extend(state.keyspace.encode_swaps());
    if state.keyspace.stage_id() > 0 {
        put_varint(out, state.keyspace.stage_id());
        put_varint(out, state.keyspace.shadow_len() as u64);
    }
    state.origins.put(out);
    // Without waiters, digests are the same as in versions that did not have waiters.
    if !state.waiters.is_empty() {
        state.waiters.put(out);
    }
    // The same goes for thresholds, as long as they have their default values.
    if state.keyspace.thresholds != Thresholds::DEFAULT {
        let thresholds = state.keyspace.thresholds.in_use();
        thresholds.for_each(|(_, value)| out.extend_from_slice(&value.to_le_bytes()));
    }
    if state.keyspace.clock_offset.0 != 0 {
        out.extend_from_slice(&state.keyspace.clock_offset.0.to_le_bytes());
    }
    if !state.authority.transactions.is_empty() {
        out.extend(state.authority.transactions.encode_for_digest());
    }
    if !state.nodes.is_empty() {
        out.extend(state.nodes.encode());
    }
    if state.upstream.exists() {
        put_varint(out, state.upstream.receipt.sequence);
    }
    if state.users.exists() {
        put_varint(out, state.users.version);
    }
    if state.settings.exists() {
        put_varint(out, state.settings.version);
    }
    if let Some(configuration) = &state.configuration {
        put_members(out, configuration.id, &configuration.members);
        put_varint(out, configuration.sealed_at.0);
    }
}

fn put_entry(out: &mut Vec<u8>, database: usize, entry: &Entry, (kind, value): (u8, u64)) {
    put_varint(out, database as u64);
    out.extend_from_slice(&entry.version().to_le_bytes());
    let expires_at_ms = entry.expires_at_ms();
    out.push(u8::from(expires_at_ms.is_some()));
    out.extend_from_slice(&expires_at_ms.unwrap_or(0).to_le_bytes());
    put_varint(out, entry.key().len() as u64);
    out.extend_from_slice(entry.key());
    out.push(kind);
    out.extend_from_slice(&value.to_le_bytes());
}

/// One byte that depends on the value, and is known also if that is on disk.
pub(super) fn fingerprint(entry: &Entry) -> u8 {
    if let Some(cold) = entry.cold_value() {
        return cold.locator().fingerprint;
    }
    let (kind, value) = value_digest(entry, 0);
    xxh3_64_with_seed(&[kind], value) as u8
}

fn value_digest(entry: &Entry, round: u64) -> (u8, u64) {
    match entry.value() {
        ValueRef::Int(number) => (0, number as u64),
        ValueRef::String(bytes) => (1, string(bytes, round)),
        ValueRef::Object(ObjectRef::String(bytes)) => (2, raw_string(bytes, round)),
        ValueRef::Object(ObjectRef::Fenced(fenced)) => (16, string(&fenced.value, fenced.token)),
        ValueRef::Object(ObjectRef::List(list)) => (3, elements(list, round)),
        ValueRef::Object(ObjectRef::Set(set)) => (4, elements(set, round)),
        ValueRef::Object(ObjectRef::Hash(hash)) => (5, elements(&hash, round)),
        ValueRef::Object(ObjectRef::SortedSet(set)) => (6, elements(&set, round)),
        ValueRef::Object(ObjectRef::Stream(stream)) => (7, elements(stream, round)),
        ValueRef::Object(ObjectRef::Sketch(value)) => (8, sketch(value, round)),
        ValueRef::Object(ObjectRef::Json(value)) => (9, elements(&value, round)),
    }
}

fn string(bytes: &[u8], round: u64) -> u64 {
    raw_string(RawString::Flat(bytes), round)
}

#[inline]
fn raw_string(bytes: RawString<'_>, round: u64) -> u64 {
    let start = stretch_of(bytes.len(), STRETCH_BYTES, round);
    let stretch = bytes.window(start..start + STRETCH_BYTES);
    xxh3_64_with_seed(&stretch, bytes.len() as u64)
}

fn elements(value: &dyn Elements, round: u64) -> u64 {
    let mut sum = value.len() as u64 ^ u64::from(value.representation()) << 56;
    let start = stretch_of(value.len(), STRETCH_ELEMENTS, round);
    value.visit(start, STRETCH_ELEMENTS, &mut |part| {
        sum = xxh3_64_with_seed(&string(part, round).to_le_bytes(), sum);
    });
    sum
}

/// Digests the header and one element, since these are whole pages.
fn sketch(value: &Sketch, round: u64) -> u64 {
    let mut sum = xxh3_64_with_seed(&value.header(), value.representation().into());
    value.visit(stretch_of(value.len(), 1, round), 1, &mut |page| {
        sum = xxh3_64_with_seed(page, sum);
    });
    sum
}

/// Returns the start of the stretch whose turn it is, in a value of length `len`.
fn stretch_of(len: usize, stretch: usize, round: u64) -> usize {
    let stretches = len.div_ceil(stretch).max(1) as u64;
    // Rounds that digest the same slice are a power of two apart; hashing the round makes sure that
    // every stretch gets its turn.
    (xxh3_64(&round.to_le_bytes()) % stretches) as usize * stretch
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::ScriptInput;
    use crate::state::EntryHead;
    use crate::state::testing::restored;
    use crate::state::{Member, execute_single};
    use bailiwick_frame::Protocol;
    use bailiwick_ids::ConfigurationId;
    use bailiwick_ids::Level;
    use bailiwick_ids::NodeId;
    use bailiwick_keyspace::{Expiry, Keyspace, NewValue, Stamp};
    use proptest::prelude::*;

    const SEED: u64 = 5;

    fn state(index: u64) -> State {
        let mut state = State::empty();
        state.keyspace = Keyspace::new(3, SEED);
        state.applied = LogIndex(index);
        state.time_ms = 1_700_000_000_000;
        state
    }

    fn put(state: &mut State, number: usize, value: &[u8], version: u32) {
        let key = format!("key:{number}");
        let expiry = match number % 5 {
            0 => Expiry::At(number as i64),
            _ => Expiry::None,
        };
        let stamp = Stamp { version, access: 0 };
        let value = NewValue::String(value);
        state
            .keyspace
            .restore(number % 3, key.as_bytes(), value, expiry, stamp)
            .then_some(())
            .expect("a partition");
    }

    #[test]
    fn equal_states_have_equal_digests_however_their_tables_grew() {
        for (keys, index) in [(0, 1024), (10, 2048), (9000, 3 << 10), (20_000, 77 << 10)] {
            let (mut up, mut down) = (state(index), state(index));
            // Adding three times as many keys made one table deeper than the other ever was.
            for number in 0..keys * 3 {
                put(&mut up, number, b"value", number as u32);
            }
            for number in keys..keys * 3 {
                let key = format!("key:{number}");
                up.keyspace.remove(number % 3, key.as_bytes());
            }
            for number in (0..keys).rev() {
                put(&mut down, number, b"value", number as u32);
            }
            assert_eq!(digest(&up), digest(&down), "{keys} keys");
            assert_eq!(digest(&restored(&up)), digest(&up), "{keys} keys");
        }
    }

    #[test]
    fn an_expired_key_that_a_released_build_has_left_is_in_no_digest() {
        let apply = |state: &mut State, round: u64, level| {
            let index = LogIndex(round * DIGEST_EVERY);
            state.applied = LogIndex(index.0 - 1);
            let head = EntryHead {
                level,
                time_ms: state.time_ms + 10,
                seed: 0,
            };
            let _ = execute_single(state, head, ScriptInput::NONE, Protocol::Resp2, |_| {});
            state.last_digest()
        };
        let (mut clean, mut littered) = (state(0), state(0));
        put(&mut littered, 5, b"expires at 5 ms", 0);
        assert_eq!(apply(&mut clean, 1, Level::V5), None);
        assert_eq!(apply(&mut littered, 1, Level::V5), None);
        assert_eq!(littered.keyspace.len(), 1);
        let expected = apply(&mut clean, 2, Level::CURRENT).unwrap();
        assert_eq!(apply(&mut littered, 2, Level::CURRENT), Some(expected));
    }

    #[test]
    fn slices_divide_the_keyspace_and_stay_small() {
        let mut state = state(0);
        for number in 0..50_000 {
            put(&mut state, number, b"v", 0);
        }
        let bits = slice_bits(50_000);
        assert_eq!(bits, 4);
        let mut total = 0;
        for slice in 0..1 << bits {
            let tables = state.keyspace.all_tables();
            let keys: usize = tables
                .map(|(_, _, table)| table.iter_slice(slice, bits).count())
                .sum();
            assert!((SLICE_KEYS..3 * SLICE_KEYS).contains(&keys), "{keys}");
            total += keys;
        }
        assert_eq!(total, 50_000);
        assert_eq!(
            [0, 1, 2047, 2048, 4095, 4096, 1 << 20].map(slice_bits),
            [0, 0, 0, 0, 0, 1, 9]
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]
        #[test]
        fn any_changed_key_of_the_slice_changes_the_digest(
            keys in 1..6000usize,
            chosen in any::<proptest::sample::Index>(),
            change in 0..5,
        ) {
            let chosen = chosen.index(keys);
            let key = format!("key:{chosen}");
            let mut left = state(0);
            for number in 0..keys {
                put(&mut left, number, b"value", 7);
            }
            let mut right = restored(&left);
            let bits = slice_bits(keys);
            let hash = left.keyspace.hash(key.as_bytes()).0;
            let slice = if bits == 0 { 0 } else { hash >> (64 - bits) };
            left.applied = LogIndex(slice * DIGEST_EVERY);
            right.applied = left.applied;
            prop_assert_eq!(digest(&left), digest(&right));
            let stamp = Stamp { version: 7, access: 0 };
            let (old, new) = (NewValue::String(b"value"), NewValue::String(b"vaLue"));
            let database = chosen % 3;
            let keyspace = &mut right.keyspace;
            match change {
                0 => prop_assert!(
                    keyspace.restore(database, key.as_bytes(), new, Expiry::Keep, stamp)
                ),
                1 => put(&mut right, chosen, b"value", 8),
                2 => prop_assert!(
                    keyspace.restore(database, key.as_bytes(), old, Expiry::At(-9), stamp)
                ),
                3 => drop(keyspace.remove(database, key.as_bytes())),
                _ => {
                    let entry = keyspace.remove(database, key.as_bytes()).expect("it is there");
                    let other = (database + 1) % 3;
                    prop_assert!(keyspace.restore(other, entry.key(), old, Expiry::Keep, stamp));
                }
            }
            prop_assert_ne!(digest(&left), digest(&right));
        }
    }

    #[test]
    fn what_belongs_to_no_key_is_in_every_digest() {
        let origin = crate::state::Origin {
            node: 1,
            incarnation: 1,
        };
        let plain = digest(&state(1024));
        let changes: [fn(&mut State); 8] = [
            |state| state.users.version += 1,
            |state| state.settings.version += 1,
            |state| state.time_ms += 1,
            |state| state.applied.0 += 1,
            |state| assert!(!state.keyspace.set_expiry(0, b"absent", None)),
            |state| state.keyspace.forget_absences(),
            |state| assert!(state.keyspace.thresholds.set("list-max-listpack-size", 3)),
            |state| {
                state.configuration = Some(bailiwick_authority::configuration::Configuration {
                    id: ConfigurationId(1),
                    members: vec![Member {
                        node: NodeId(1),
                        disk: 2,
                    }],
                    sealed_at: LogIndex(3),
                });
            },
        ];
        for change in changes {
            let mut state = state(1024);
            change(&mut state);
            assert_ne!(digest(&state), plain);
        }
        let mut admitted = state(1024);
        let _ = admitted.origins.admit(origin, 1, 0);
        assert_ne!(digest(&admitted), plain);
    }

    #[test]
    fn every_stretch_of_a_long_value_gets_its_turn() {
        let mut values = vec![vec![0; 5 * STRETCH_BYTES + 1]; 6];
        for (at, value) in values.iter_mut().enumerate() {
            value[at * STRETCH_BYTES] = 1;
        }
        let plain = vec![0; 5 * STRETCH_BYTES + 1];
        for (at, value) in values.iter().enumerate() {
            let found = (0..256).any(|round| string(value, round * 8) != string(&plain, round * 8));
            assert!(found, "stretch {at}");
        }
        assert_ne!(string(&plain, 1), string(&plain[1..], 1));
    }

    #[test]
    fn only_the_latest_digests_are_remembered() {
        let mut digests = Digests::default();
        assert_eq!(digests.last(), None);
        for number in 1..=20 {
            digests.remember(LogIndex(number * DIGEST_EVERY), number);
        }
        assert_eq!(digests.last(), Some((LogIndex(20 * DIGEST_EVERY), 20)));
        assert_eq!(digests.at(LogIndex(4 * DIGEST_EVERY)), None);
        assert_eq!(digests.at(LogIndex(5 * DIGEST_EVERY)), Some(5));
        assert_eq!(digests.at(LogIndex(5 * DIGEST_EVERY + 1)), None);
    }
}
