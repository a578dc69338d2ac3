//! A group's part in transactions across groups: locks, reservations and decisions.
//!
//! This is replicated state. The commands that change it are in `commands::cross_group`, and
//! `docs/internals/transactions.md` has the protocol.
//!
//! *Invariants:*
//!
//! * A key has at most one lock, and a locked key is used by no other request.
//! * A lock on the whole group is its only lock, and counts as one on every key.
//! * The keyspace has only committed values. Those of a prepared attempt wait beside its locks.
//! * An attempt is committed if and only if its decider has logged that. The record stays until
//!   every participant has applied it.
//! * Once a decider has answered that an attempt is not committed, it never commits it.

mod calls;
mod codec;
mod function_holds;
mod ids;
mod loan_clock;
mod lost;
mod messages;
mod rivals;
mod summary;
mod time_floor;
mod write_set;

use std::collections::BTreeMap;

use bailiwick_ids::GroupId;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::key_maps::MapByKey;
use bailiwick_keyspace::slot_range::covers;
use bytes::Bytes;

pub use calls::{
    CallList, CallReply, CallingItem, CallsHead, Key, KeyCall, MANY_KEYS, PartCalls, PartItems,
    SMALL_VALUE_BYTES, TimePin, TryAnswer, TryRequest, VerdictRoom, max_loan_bytes,
};
pub use function_holds::HELD_FUNCTIONS;
pub use ids::{Priority, TransactionId};
pub use loan_clock::LoanClock;
pub use lost::Remnant;
pub use messages::{
    BatchMarks, Loan, MAX_LOAN_BYTES, PartReport, TransactionPart, Verdict, delivery,
};
pub use rivals::{Rival, RivalAnswer, RivalQuestion};
pub use summary::{AttemptList, AttemptState, AttemptSummary, LockCounts, MAX_LISTED_ATTEMPTS};
pub use time_floor::{GroupTime, TimeFloor};
pub use write_set::{DatabaseChange, KeyWrite, PreparedEffects, StageChange, WriteSet};

/// Least time for which a reservation outlasts the attempt that made it. It exceeds two round trips
/// between any regions, within which the next attempt of a small transaction comes.
pub const RESERVED_MS: i64 = 1000;

/// An attempt is *in doubt* when it is this late although leaders try to settle it.
const IN_DOUBT_MS: i64 = 2000;

/// The table of locks keeps room for this many, so that a batch need not grow it.
const KEPT_LOCKS: usize = 4096;

/// The transactions across groups that are under way in a group.
///
/// Invariants: `locks` has exactly the keys of `prepared`; `firm` counts the firm reservations; no
/// record in `committed` is without participants; a part of the whole group is alone in `prepared`.
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    /// Never iterated, since its order differs between replicas.
    locks: MapByKey<Bytes, TransactionId>,
    prepared: BTreeMap<TransactionId, PreparedPart>,
    /// The oldest transaction that waits for each key.
    reservations: BTreeMap<Box<[u8]>, KeyReservation>,
    firm: usize,
    /// The oldest transaction that waits for the whole group, or holds it.
    whole_reservation: Option<KeyReservation>,
    /// Prefixes and ranges whose locks have to end, and until when they get no new ones.
    draining: BTreeMap<Box<[u8]>, i64>,
    committed: BTreeMap<TransactionId, CommitRecord>,
    /// For each node, the attempt up to which none is prepared or committed here any more.
    aborted: BTreeMap<u64, TransactionId>,
    /// Of `prepared` and `committed`. Replicas may differ in it.
    memory_bytes: usize,
    /// Keys that the running command has made available. Empty between commands.
    unlocked: Vec<Bytes>,
    lock_changes: u64,
}

/// An attempt whose keys are locked until its decider's verdict arrives.
#[derive(Clone, Debug)]
pub struct PreparedPart {
    pub priority: Priority,
    pub decider: GroupId,
    /// Log time at which it was prepared.
    pub since_ms: i64,
    /// Log time from which the leader asks the decider.
    pub due_ms: i64,
    pub keys: Vec<Bytes>,
    /// True if all other keys of the group are locked, too.
    pub is_whole_group: bool,
    /// True if its decider was declared lost, so that only the operator's order may commit it.
    pub is_disowned: bool,
    pub writes: WriteSet,
    /// What the writes take beyond the pieces that they share with the keyspace.
    pub memory_bytes: usize,
}

/// An attempt that this group has committed, as its decider or as one of several participants.
#[derive(Clone, Debug)]
pub struct CommitRecord {
    pub decider: GroupId,
    /// Log time at which it was committed here.
    pub since_ms: i64,
    /// Log time from which the leader delivers the verdicts.
    pub due_ms: i64,
    /// The encoded [`Verdict`] of each participant that may not have it yet.
    pub verdicts: BTreeMap<GroupId, Bytes>,
}

#[derive(Clone, Copy, Debug)]
struct KeyReservation {
    priority: Priority,
    until_ms: i64,
    is_firm: bool,
    /// True if it is firm, but an older transaction has used the key. Only from level 8.
    is_overtaken: bool,
}

impl PreparedPart {
    /// Whether its decider does not answer.
    #[must_use]
    pub fn is_in_doubt(&self, now_ms: i64) -> bool {
        now_ms >= self.due_ms.saturating_add(IN_DOUBT_MS)
    }

    /// A key that it has locked and that is meant. The empty key stands for the whole group.
    pub fn find_key(&self, is_meant: impl Fn(&[u8]) -> bool) -> Option<&[u8]> {
        match self.is_whole_group {
            true => Some(b""),
            false => self.keys.iter().map(|key| &**key).find(|key| is_meant(key)),
        }
    }
}

impl CommitRecord {
    /// The [`delivery`] for a participant that may not have its verdict yet.
    #[must_use]
    pub fn delivery(&self, group: GroupId) -> Option<Vec<u8>> {
        let all = self.verdicts.iter().map(|(to, verdict)| (*to, &**verdict));
        Some(delivery((group, self.verdicts.get(&group)?), all))
    }

    fn memory_bytes(&self) -> usize {
        self.verdicts.values().map(Bytes::len).sum()
    }
}

impl Transactions {
    /// The memory of prepared writes and of verdicts.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The disk space that is kept for the verdicts of prepared attempts.
    #[must_use]
    pub fn promised_bytes(&self) -> u64 {
        self.prepared
            .values()
            .filter_map(|it| it.writes.promised_bytes)
            .sum()
    }

    fn count_memory(&self) -> usize {
        let parts = self.prepared.values().map(|it| it.memory_bytes);
        let records = self.committed.values().map(CommitRecord::memory_bytes);
        parts.chain(records).sum()
    }

    /// Whether any key is kept from ordinary requests.
    #[must_use]
    #[inline]
    pub fn has_locks(&self) -> bool {
        self.prepared.len() | self.firm != 0 || self.is_whole_group_held()
    }

    /// Whether the whole group is firmly reserved.
    #[must_use]
    #[inline]
    pub fn is_whole_group_held(&self) -> bool {
        self.whole_reservation.as_ref().is_some_and(|it| it.is_firm)
    }

    /// Whether an attempt has locked the whole group.
    #[must_use]
    pub fn is_whole_group_locked(&self) -> bool {
        let first = self.prepared.first_key_value();
        first.is_some_and(|(_, part)| part.is_whole_group)
    }

    /// Whether ordinary requests have to wait for this key, in whichever database.
    #[must_use]
    pub fn is_locked(&self, key: &[u8]) -> bool {
        let is_firm = || self.reservations.get(key).is_some_and(|it| it.is_firm);
        self.locks.contains_key(key)
            || self.firm > 0 && is_firm()
            || self.is_whole_group_locked()
            || self.is_whole_group_held()
    }

    /// Whether the key is locked by an attempt that its coordinator should have ended by now.
    #[must_use]
    pub fn is_overdue(&self, key: &[u8], now_ms: i64) -> bool {
        let holder = match self.is_whole_group_locked() {
            true => self.prepared.values().next(),
            false => self.locks.get(key).and_then(|id| self.prepared.get(id)),
        };
        holder.is_some_and(|it| it.due_ms <= now_ms)
    }

    /// A count that rises whenever a key is locked or becomes available. Replicas may differ in it.
    #[must_use]
    #[inline]
    pub fn lock_changes(&self) -> u64 {
        self.lock_changes
    }

    /// The attempt that has locked a key by its name.
    #[must_use]
    pub fn holder_of(&self, key: &[u8]) -> Option<(TransactionId, &PreparedPart)> {
        let id = self.locks.get(key)?;
        Some((*id, self.prepared.get(id)?))
    }

    /// The attempts that hold locks.
    pub fn prepared(&self) -> impl Iterator<Item = (TransactionId, &PreparedPart)> {
        self.prepared.iter().map(|(id, part)| (*id, part))
    }

    /// The commits that a participant may not know of.
    pub fn committed(&self) -> impl Iterator<Item = (TransactionId, &CommitRecord)> {
        self.committed.iter().map(|(id, record)| (*id, record))
    }

    /// Whether a firm reservation is over, and waits for an entry that ends it.
    #[must_use]
    pub fn has_lapsed(&self, now_ms: i64) -> bool {
        let is_over = |it: &KeyReservation| it.is_firm && it.until_ms <= now_ms;
        self.firm > 0 && self.reservations.values().any(is_over)
            || self.whole_reservation.as_ref().is_some_and(is_over)
    }

    /// The attempts that have locked a key of this prefix or range.
    pub fn prepared_under(&self, name: &[u8]) -> impl Iterator<Item = &PreparedPart> {
        let parts = self.prepared.values();
        parts.filter(move |part| part.find_key(|key| covers(name, key)).is_some())
    }

    /// Returns whether a prefix or range has no locks. If it has, it gets no new ones for a while,
    /// unless waiting is of no use.
    pub fn drain(&mut self, name: &[u8], now_ms: i64) -> bool {
        let is_stuck = self.prepared_under(name).map(|it| it.is_in_doubt(now_ms));
        let is_stuck = is_stuck.max();
        if is_stuck == Some(false) {
            self.draining.insert(name.into(), now_ms + RESERVED_MS);
        } else {
            self.draining.remove(name);
        }
        is_stuck.is_none()
    }

    /// Ends the reservations whose time is over.
    pub fn lapse(&mut self, now_ms: i64) {
        self.draining.retain(|_, until_ms| *until_ms > now_ms);
        self.cancel_if(|it| it.until_ms <= now_ms);
    }

    /// Ends the reservations of a transaction.
    pub fn withdraw(&mut self, priority: Priority) {
        self.cancel_if(|it| it.priority == priority);
    }

    fn cancel_if(&mut self, is_meant: impl Fn(&KeyReservation) -> bool) {
        let whole = self.whole_reservation.take_if(|it| is_meant(it));
        self.lock_changes += u64::from(whole.is_some_and(|it| it.is_firm));
        self.reservations.retain(|key, it| {
            if it.is_firm && is_meant(it) {
                self.firm -= 1;
                self.lock_changes += 1;
                self.unlocked.push(Bytes::copy_from_slice(key));
            }
            !is_meant(it)
        });
    }

    /// Returns a key that a transaction may not use now, or not lock.
    pub fn conflict<'k>(
        &self,
        mut keys: impl Iterator<Item = &'k [u8]>,
        priority: Priority,
        takes_locks: bool,
    ) -> Option<&'k [u8]> {
        let is_older = |it: &KeyReservation| it.priority < priority;
        let is_closed = self.is_whole_group_locked()
            || (takes_locks || self.is_whole_group_held())
                && self.whole_reservation.as_ref().is_some_and(is_older);
        keys.find(|key| {
            is_closed
                || self.locks.contains_key(*key)
                    && (takes_locks || !injected_bug::is_on(InjectedBug::DeciderIgnoresLocks))
                || self.reservations.get(*key).is_some_and(is_older)
                || takes_locks && self.draining.keys().any(|name| covers(name, key))
        })
    }

    /// Like [`Transactions::conflict`], for all keys of the group.
    pub fn conflicts_with_any(&self, priority: Priority, takes_locks: bool) -> bool {
        let mut reservations = self.reservations.values().chain(&self.whole_reservation);
        !self.prepared.is_empty()
            || reservations.any(|it| it.priority < priority)
            || takes_locks && !self.draining.is_empty()
    }

    /// Keeps younger transactions from taking any lock, so that the present ones are the last.
    pub fn reserve_whole_group(&mut self, priority: Priority, is_firm: bool, until_ms: i64) {
        let present = self.whole_reservation;
        if present.is_none_or(|it| priority <= it.priority) {
            let is_firm =
                is_firm || present.is_some_and(|it| it.priority == priority && it.is_firm);
            self.lock_changes += u64::from(is_firm != self.is_whole_group_held());
            self.whole_reservation = Some(KeyReservation {
                priority,
                until_ms,
                is_firm,
                is_overtaken: false,
            });
        }
    }

    /// Keeps younger transactions away from these keys.
    pub fn reserve<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k [u8]>,
        priority: Priority,
        is_firm: bool,
        until_ms: i64,
    ) {
        for key in keys {
            let present = self.reservations.get(key);
            if present.is_some_and(|it| it.priority < priority) {
                continue;
            }
            let is_firm =
                is_firm || present.is_some_and(|it| it.priority == priority && it.is_firm);
            let reservation = KeyReservation {
                priority,
                until_ms,
                is_firm,
                is_overtaken: false,
            };
            let replaced = self.reservations.insert(key.into(), reservation);
            self.firm += usize::from(is_firm);
            self.lock_changes += u64::from(is_firm);
            if replaced.is_some_and(|it| it.is_firm) {
                self.firm -= 1;
                self.lock_changes += 1;
                self.unlocked
                    .extend((!is_firm).then(|| Bytes::copy_from_slice(key)));
            }
        }
    }

    /// Notes that a transaction uses these keys, although younger ones may hold them. Only from level 8.
    pub fn overtake<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>, priority: Priority) {
        if self.firm == 0 {
            return;
        }
        for key in keys {
            if let Some(present) = self.reservations.get_mut(key) {
                present.is_overtaken |= present.is_firm && present.priority != priority;
            }
        }
    }

    /// Whether no other request has used a key since this transaction last reserved it.
    #[must_use]
    pub fn is_hold_intact(&self, key: &[u8], priority: Priority) -> bool {
        let present = self.reservations.get(key);
        present.is_some_and(|it| it.priority == priority && it.is_firm && !it.is_overtaken)
    }

    /// Whether this attempt holds locks.
    pub fn is_prepared(&self, id: TransactionId) -> bool {
        self.prepared.contains_key(&id)
    }

    /// Locks the keys of an attempt, which have no [conflict](Transactions::conflict).
    pub fn lock(&mut self, id: TransactionId, part: PreparedPart) {
        self.withdraw(part.priority);
        assert!(
            self.prepared.is_empty() || !part.is_whole_group,
            "the whole group is locked beside a key"
        );
        self.locks.reserve(part.keys.len());
        for key in &part.keys {
            let other = self.locks.insert(key.clone(), id);
            assert!(other.is_none_or(|it| it == id), "a key is locked twice");
        }
        self.memory_bytes += part.memory_bytes;
        self.prepared.insert(id, part);
        self.lock_changes += 1;
    }

    /// Ends the locks of an attempt, if it has any.
    pub fn unlock(&mut self, id: TransactionId) -> Option<PreparedPart> {
        let part = self.prepared.remove(&id)?;
        self.memory_bytes -= part.memory_bytes;
        for key in &part.keys {
            self.unlocked
                .extend(self.locks.remove_entry(key).map(|it| it.0));
        }
        if self.locks.is_empty() {
            self.locks.shrink_to(KEPT_LOCKS);
        }
        self.lock_changes += 1;
        Some(part)
    }

    /// Returns the keys that have become available, whose waiters have to look at them again.
    pub fn take_unlocked(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.unlocked)
    }

    /// Whether this group may still prepare or commit an attempt.
    pub fn may_commit(&self, id: TransactionId) -> bool {
        self.aborted.get(&id.node).is_none_or(|last| *last < id)
            || injected_bug::is_on(InjectedBug::CommittedAfterAbort)
    }

    /// Keeps the verdicts of a committed attempt.
    pub fn commit(&mut self, id: TransactionId, record: CommitRecord) {
        if !record.verdicts.is_empty() {
            self.memory_bytes += record.memory_bytes();
            let replaced = self.committed.insert(id, record);
            self.memory_bytes -= replaced.map_or(0, |it| it.memory_bytes());
        }
    }

    /// Returns the delivery for a participant if the attempt is committed, and else makes sure that it
    /// never is.
    pub fn resolve(&mut self, id: TransactionId, group: GroupId) -> Option<Vec<u8>> {
        if !self.committed.contains_key(&id) {
            self.bar(id);
        }
        self.committed.get(&id)?.delivery(group)
    }

    /// Refuses an attempt from now on. That also hits the earlier attempts of its node, which are then
    /// made again; in return there is nothing to clean up.
    fn bar(&mut self, id: TransactionId) {
        let last = self.aborted.entry(id.node).or_insert(id);
        *last = id.max(*last);
    }

    /// Drops the verdict for a participant that has applied it.
    pub fn forget(&mut self, id: TransactionId, group: GroupId) {
        let Some(record) = self.committed.get_mut(&id) else {
            return;
        };
        self.memory_bytes -= record.verdicts.remove(&group).map_or(0, |it| it.len());
        if record.verdicts.is_empty() || injected_bug::is_on(InjectedBug::CommitForgottenEarly) {
            self.memory_bytes -= record.memory_bytes();
            self.committed.remove(&id);
        }
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    pub fn check_invariants(&self) {
        let locks = self.prepared().flat_map(|(id, part)| {
            let keys = part.keys.iter();
            keys.map(move |key| (key.clone(), id))
        });
        assert_eq!(self.locks, locks.collect());
        assert!(self.prepared.len() <= 1 || self.prepared().all(|it| !it.1.is_whole_group));
        let firm = self.reservations.values().filter(|it| it.is_firm);
        assert_eq!(self.firm, firm.count());
        assert!(self.committed.values().all(|it| !it.verdicts.is_empty()));
        assert_eq!(self.memory_bytes, self.count_memory());
        assert!(self.unlocked.is_empty());
    }
}
