//! The memory of replies that are *owed*: those of writes, which cannot be made again. A client that
//! misses one has lost what it popped.
//!
//! *Invariant: under a [`ReplyProtection`], a client that is owed a reply is evicted for others only
//! after it has left that reply unread for the whole patience.*
//!
//! Memory is therefore bounded before a write runs, and not afterwards:
//!
//! * A write whose reply is foreseen to be long waits in line until owed replies have room for it
//!   within the limit. No client counts for more than half, so one that stalls holds up nobody.
//! * A reply that turns out longer gets its memory anyway. At two and a half times the limit, or at
//!   the size of the dataset, the limit is *overdrawn*: writes with unforeseen replies wait, too.
//! * The writes that have begun by then may pop all that is in memory, and the *ceiling* has room for
//!   that. Only replies that copy data instead of taking it can reach the ceiling.
//! * Other buffers count only what is owed beyond half of the limit, and always keep the other half.
//!   So both together take one and a half times the limit, apart from unforeseen replies.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{ClientMemory, Holder, MemoryAccount, MemoryLedger, MemoryLimits};

/// Multiple of the patience after which a client is overdue although its reply was never sent.
const UNDER_WAY_PATIENCES: u32 = 3;

/// What the replies of writes may count on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyProtection {
    /// Time that a client has to read its reply.
    pub patience: Duration,
    /// The most that pops can take out of memory at once; at least the limit.
    pub dataset_bytes: usize,
}

/// How far the reply that a client is owed has come.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Debt {
    None,
    /// Its write has not been answered yet.
    UnderWay,
    /// It waits for the client.
    Unread,
}

/// The place of a write among those that wait for room. It is given up when this is dropped.
pub struct PlaceInLine {
    memory: Arc<ClientMemory>,
    number: u64,
}

impl Drop for PlaceInLine {
    fn drop(&mut self) {
        self.memory.ledger.lock().line.remove(&self.number);
    }
}

impl MemoryLimits {
    /// Returns the limit of all owed replies together; `None` if they are not protected.
    #[must_use]
    pub fn ceiling_bytes(&self) -> Option<usize> {
        let dataset_bytes = self.protection?.dataset_bytes;
        let owed_before = self.overdraft_bytes().min(dataset_bytes);
        Some(owed_before.saturating_add(with_spare_capacity(dataset_bytes)))
    }

    fn overdraft_bytes(&self) -> usize {
        (self.total_bytes / 2).saturating_mul(5)
    }
}

/// Returns the capacity to which an owed buffer grows. Doubling would waste the ceiling.
pub(super) fn with_spare_capacity(bytes: usize) -> usize {
    bytes.saturating_add(bytes / 4)
}

impl ClientMemory {
    /// Whether unforeseen replies have taken so much that writes which may cause more have to wait.
    #[must_use]
    #[inline]
    pub fn is_overdrawn(&self) -> bool {
        self.is_overdrawn.load(Ordering::Relaxed)
    }

    /// Whether a client has not received a long reply of its write yet.
    #[must_use]
    pub fn owes(&self) -> bool {
        self.ledger.lock().owed_bytes > 0
    }

    /// Returns a place behind all writes that wait for room.
    #[must_use]
    pub fn line_up(self: &Arc<Self>) -> PlaceInLine {
        let line = &mut self.ledger.lock().line;
        let number = line.last_key_value().map_or(0, |(last, _)| last + 1);
        line.insert(number, 0);
        PlaceInLine {
            memory: self.clone(),
            number,
        }
    }

    /// Must follow each change of what is owed, or of the limits.
    pub(super) fn note_owed(&self, ledger: &MemoryLedger) {
        let is_overdrawn = ledger.is_overdrawn();
        // Every write reads it, so its cache line must stay shared.
        if is_overdrawn != self.is_overdrawn() {
            self.is_overdrawn.store(is_overdrawn, Ordering::Relaxed);
        }
    }
}

impl MemoryLedger {
    /// Returns the sum that buffers other than owed replies compare with the limit.
    pub(super) fn counted_bytes(&self) -> usize {
        match self.limits.protection {
            Some(_) => self.used_bytes - self.owed_bytes + self.borrowed_bytes(),
            None => self.used_bytes,
        }
    }

    /// Returns the part of the limit that owed replies take from other buffers.
    pub(super) fn borrowed_bytes(&self) -> usize {
        let limit = self.limits.total_bytes;
        let borrowed = self.owed_bytes.min(limit).saturating_sub(limit / 2);
        self.limits.protection.map_or(0, |_| borrowed)
    }

    /// Returns what a client holds in other buffers.
    pub(super) fn ordinary_bytes(&self, holder: &Holder) -> usize {
        holder.bytes - self.limits.protection.map_or(0, |_| holder.owed_bytes)
    }

    /// Whether a client is evicted only when it is overdue.
    pub(super) fn protects(&self, holder: &Holder) -> bool {
        self.limits.protection.is_some()
            && (holder.owed_bytes > 0 || !holder.account.has_debt(Debt::None))
    }

    /// Whether so much more may be owed to a client with this limit.
    pub(super) fn may_owe(&self, bytes: usize, limit: usize) -> bool {
        self.owed_bytes + bytes <= self.limits.ceiling_bytes().unwrap_or(0).max(limit)
    }

    /// Marks the largest client that is overdue as evicted, unless another one is still letting go.
    pub(super) fn overdue_victim(&self) -> Option<Arc<MemoryAccount>> {
        let patience = self.limits.protection?.patience;
        let protected = self.holders.values().filter(|it| self.protects(it));
        let is_overdue = |it: &&Holder| match it.account.has_debt(Debt::UnderWay) {
            true => it.since.elapsed() >= UNDER_WAY_PATIENCES * patience,
            false => it.since.elapsed() >= patience,
        };
        let overdue = protected.filter(|it| it.account.is_evictable() && is_overdue(it));
        let largest = &overdue.max_by_key(|it| it.bytes)?.account;
        (!largest.is_evicted.swap(true, Ordering::Relaxed)).then(|| largest.clone())
    }

    /// Returns what the owed replies count for when a write waits for room.
    fn owed_shares(&self) -> usize {
        let holders = self.holders.values();
        let counted = holders.filter(|it| !it.account.is_exempt.load(Ordering::Relaxed));
        counted.map(|it| self.share_of(it.owed_bytes)).sum()
    }

    fn share_of(&self, bytes: usize) -> usize {
        bytes.min(self.limits.total_bytes / 2)
    }

    fn is_overdrawn(&self) -> bool {
        let overdraft_bytes = self.limits.overdraft_bytes();
        self.limits.protection.is_some_and(|protection| {
            self.owed_bytes > protection.dataset_bytes
                || self.owed_bytes > overdraft_bytes && self.owed_shares() > overdraft_bytes
        })
    }

    /// Whether a write may run whose reply is foreseen to have this size; 0 if it is unknown.
    fn admits(&self, place: &PlaceInLine, bytes: usize) -> bool {
        if bytes == 0 {
            return !self.is_overdrawn();
        }
        let limit = self.limits.total_bytes;
        let line = self.line.range(..=place.number);
        let wanted: usize = line.map(|(_, bytes)| self.share_of(*bytes)).sum();
        self.owed_shares() + wanted <= limit && !self.is_overdrawn()
    }
}

impl MemoryAccount {
    #[inline]
    pub(super) fn set_debt(&self, debt: Debt) {
        self.debt.store(debt as u8, Ordering::Relaxed);
    }

    fn has_debt(&self, debt: Debt) -> bool {
        self.debt.load(Ordering::Relaxed) == debt as u8
    }

    /// Starts the time that the client has to read its reply, unless it runs already.
    pub(super) fn note_unread(self: &Arc<Self>) {
        if self.has_debt(Debt::Unread) {
            return;
        }
        let mut ledger = self.memory.ledger.lock();
        if let Some(holder) = ledger.holders.get_mut(&self.key()) {
            holder.since = Instant::now();
        }
        self.set_debt(Debt::Unread);
    }

    /// Counts bytes that it holds as owed from now on.
    pub(super) fn convert_to_owed(self: &Arc<Self>, bytes: usize) {
        let mut ledger = self.memory.ledger.lock();
        ledger.add(self, bytes, true);
        ledger.remove(self, bytes, false);
    }

    /// Counts `bytes` as owed if the write at this place may run. If not, it may evict an overdue
    /// client, so that a later attempt succeeds.
    pub(super) fn admit(self: &Arc<Self>, place: &PlaceInLine, bytes: usize) -> bool {
        let mut ledger = self.memory.ledger.lock();
        ledger.line.insert(place.number, bytes);
        // Clients that wait while they hold owed replies would wait for each other.
        let has_begun = (ledger.holders.get(&self.key())).is_some_and(|it| it.owed_bytes > 0);
        let is_admitted = has_begun
            || self.is_exempt.load(Ordering::Relaxed)
            || ledger.limits.protection.is_none()
            || ledger.admits(place, bytes);
        if !is_admitted {
            let victim = ledger.overdue_victim();
            drop(ledger);
            victim.iter().for_each(|victim| victim.disconnect());
        } else if bytes > 0 {
            ledger.line.insert(place.number, 0);
            ledger.add(self, bytes, true);
            self.memory.note_owed(&ledger);
        }
        is_admitted
    }
}
