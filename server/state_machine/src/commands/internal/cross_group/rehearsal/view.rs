//! Reads a group as it will be once its prepared attempts are committed.

use std::collections::BTreeMap;

use bailiwick_authority::authority::Authority;
use bailiwick_authority::record::put_record_within;
use bailiwick_authority::transactions::{
    Key, LoanClock, Priority, TransactionId, Verdict, WriteSet,
};
use bailiwick_keyspace::{ClockOffset, Entry, Fullness, Keyspace, Stamp, Thresholds};

use crate::commands::Scripts;

/// A value that takes this many times a limit in memory is not encoded to compare it with that.
const MAX_MEMORY_FACTOR: usize = 16;

/// The entries of one key, with their databases.
pub(super) type KeyEntries = Vec<(usize, Entry)>;

/// What a rehearsal reads of a replica.
#[derive(Clone, Copy)]
pub struct GroupView<'a> {
    pub keyspace: &'a Keyspace,
    pub authority: &'a Authority,
    pub scripts: &'a Scripts,
    /// The group's steady time.
    pub now_ms: i64,
}

/// What the commands of a group depend on, beside their keys.
pub(super) struct GroupBasis {
    pub(super) seed: u64,
    pub(super) thresholds: Thresholds,
    pub(super) clock: LoanClock,
    /// By database.
    pub(super) key_counts: Vec<u64>,
    pub(super) fence: u64,
    /// The marks above the keys that were read.
    pub(super) full: BTreeMap<Key, Fullness>,
}

/// Stands for a group that has not answered yet.
pub(super) static UNKNOWN_BASIS: GroupBasis = GroupBasis {
    seed: 0,
    thresholds: Thresholds::DEFAULT,
    clock: LoanClock {
        steady_ms: 0,
        offset: ClockOffset::ZERO,
    },
    key_counts: Vec::new(),
    fence: 0,
    full: BTreeMap::new(),
};

impl GroupBasis {
    pub(super) fn of(view: GroupView<'_>) -> Self {
        let keyspace = view.keyspace;
        Self {
            seed: keyspace.seed(),
            thresholds: keyspace.thresholds,
            clock: LoanClock {
                steady_ms: view.now_ms,
                offset: keyspace.clock_offset,
            },
            key_counts: (0..keyspace.databases())
                .map(|it| keyspace.len_of(it) as u64)
                .collect(),
            fence: keyspace.fence(),
            full: BTreeMap::new(),
        }
    }

    /// An empty keyspace that behaves like the group's.
    pub(super) fn scratch(&self) -> Keyspace {
        let mut scratch = Keyspace::new(self.key_counts.len().max(1), self.seed);
        (scratch.thresholds, scratch.clock_offset) = (self.thresholds, self.clock.offset);
        scratch.raise_fence(self.fence);
        scratch
    }

    /// Gives the decider's scratch what a loan brings beside values.
    pub(super) fn lend_marks(&self, scratch: &mut Keyspace) {
        scratch.raise_fence(self.fence);
        for (prefix, mark) in &self.full {
            scratch.ledger.mark(prefix, Some(*mark));
        }
    }
}

/// The changes that wait behind a group's locks.
#[derive(Default)]
pub(super) struct Overlay {
    /// Encoded verdicts that the group may not have applied yet.
    pub(super) verdicts: Vec<(TransactionId, Vec<u8>)>,
    pub(super) decoded: BTreeMap<TransactionId, Option<WriteSet>>,
    /// For the prepared writes of an attempt and for its verdict: their indexes, sorted by key.
    pub(super) orders: BTreeMap<TransactionId, [Vec<usize>; 2]>,
}

impl Overlay {
    /// Clones the living entries of a key, and adds its marks to `basis`. Parts with the priority `own`
    /// belong to aborted attempts.
    pub(super) fn read(
        &mut self,
        view: GroupView<'_>,
        key: &[u8],
        own: Priority,
        basis: &mut GroupBasis,
    ) -> KeyEntries {
        let (keyspace, ledger) = (view.keyspace, &view.keyspace.ledger);
        let marks = ledger
            .full_above(key)
            .filter_map(|it| Some((Key::from(it), *ledger.full().get(it)?)));
        basis.full.extend(marks);
        let databases = (0..keyspace.databases()).filter(|it| keyspace.len_of(*it) > 0);
        let mut entries = Vec::from_iter(
            databases.filter_map(|it| Some((it, keyspace.get(it, key, view.now_ms)?))),
        );
        let holder = view.authority.transactions.holder_of(key);
        if let Some((id, part)) = holder.filter(|it| it.1.priority != own) {
            self.decode_verdict(id, keyspace.seed());
            let lent = self.decoded.get(&id).and_then(Option::as_ref);
            let orders = self.orders.entry(id).or_default();
            for (set, order) in std::iter::once(&part.writes).chain(lent).zip(orders) {
                if order.len() != set.writes.len() {
                    *order = (0..set.writes.len()).collect();
                    order.sort_by_key(|at| &set.writes[*at].key);
                }
                let first = order.partition_point(|at| *set.writes[*at].key < *key);
                let writes = order[first..].iter().map(|at| &set.writes[*at]);
                basis.fence = basis.fence.max(set.fence);
                for write in writes.take_while(|it| *it.key == *key) {
                    entries.retain(|it| it.0 != write.database);
                    let living = write
                        .entry
                        .as_ref()
                        .filter(|it| !it.is_expired(view.now_ms));
                    entries.extend(living.map(|it| (write.database, it)));
                }
            }
        }
        entries
            .into_iter()
            .map(|(database, it)| (database, it.detached().into_owned()))
            .collect()
    }

    fn decode_verdict(&mut self, id: TransactionId, seed: u64) {
        let Some((_, verdict)) = self.verdicts.iter().find(|it| it.0 == id) else {
            return;
        };
        let decode = || match Verdict::decode(verdict)?.0 {
            Verdict::Commit(changes) => WriteSet::decode(changes, seed, Keyspace::MAX_DATABASES),
            Verdict::Retry { .. } | Verdict::Abort(_) => None,
        };
        self.decoded.entry(id).or_insert_with(decode);
    }
}

/// The size of a key in memory and on disk.
pub(super) fn estimated_bytes(entries: &[(usize, Entry)]) -> usize {
    entries.iter().map(|it| it.1.loaded_bytes()).sum()
}

/// The size of a key in a loan, unless that exceeds `max_bytes`.
pub(super) fn lent_bytes(entries: &[(usize, Entry)], max_bytes: usize) -> Option<usize> {
    if estimated_bytes(entries) / MAX_MEMORY_FACTOR > max_bytes {
        return None;
    }
    let mut records = Vec::new();
    for (database, entry) in entries {
        put_record_within(
            entry,
            (*database, Stamp::default()),
            max_bytes,
            &mut records,
        )?;
    }
    Some(records.len())
}
