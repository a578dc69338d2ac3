//! The memory that the buffers of all clients take together: `maxmemory-clients`.
//!
//! Whoever is about to let a buffer grow for a client first enlarges a [`Reservation`] on the
//! client's [`MemoryAccount`]. Small buffers are not counted, so ordinary requests never come here.
//!
//! *Invariant: memory is counted before it is taken, and until it is freed.* The sum stays within
//! the limit, plus a quarter while evicted clients have not let go yet, plus what clients hold that
//! must not be evicted, plus what `owed` allows.
//!
//! When there is no room, it matters whether the work can be done again:
//!
//! * **A read waits.** Its reply is measured and dropped ([`Reservation::missing`]). The connection
//!   reserves that size as soon as it can ([`Reservation::try_resize`]), and reads again. It evicts
//!   only clients that are slow to take their replies. So many fast clients take turns, and a reply
//!   that can never fit harms nobody else.
//! * **A write waits before it runs,** if its reply is protected. Afterwards the reply is *owed*, and
//!   gets its memory (`owed`).
//! * **Everything else evicts,** as in Redis: the clients that hold the most, which may be the one
//!   that asks.
//!
//! Not here: how a connection waits and ends, and the choice of the limits.

mod owed;
mod reservation;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use owed::{PlaceInLine, ReplyProtection};
pub use reservation::{ReplyQuota, Reservation};

/// Time for which a client must have held memory before it is evicted for a read that waits.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// Limits in bytes; `usize::MAX` is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// For all clients together.
    pub total_bytes: usize,
    /// For all clients together, if one asks that must not be evicted.
    pub exempt_bytes: usize,
    /// For one buffer of replies.
    pub replies_bytes: usize,
    /// `None` if the replies of writes are treated like any other buffer.
    pub protection: Option<ReplyProtection>,
}

impl Default for MemoryLimits {
    fn default() -> Self {
        Self {
            total_bytes: usize::MAX,
            exempt_bytes: usize::MAX,
            replies_bytes: usize::MAX,
            protection: None,
        }
    }
}

/// The accounts of a node's clients.
#[derive(Default)]
pub struct ClientMemory {
    ledger: Mutex<MemoryLedger>,
    /// Number of clients that were evicted to keep the limit on all of them.
    pub evicted: AtomicU64,
    is_overdrawn: AtomicBool,
}

/// Invariant: `used_bytes` and `owed_bytes` are the sums over `holders`, each of which holds
/// something.
#[derive(Default)]
struct MemoryLedger {
    limits: MemoryLimits,
    used_bytes: usize,
    owed_bytes: usize,
    /// The sizes that writes wait for, by the order of their arrival.
    line: BTreeMap<u64, usize>,
    /// By the address of the account, which the entry keeps alive.
    holders: BTreeMap<usize, Holder>,
}

struct Holder {
    account: Arc<MemoryAccount>,
    bytes: usize,
    /// The part of `bytes` that is for the replies of writes.
    owed_bytes: usize,
    since: Instant,
}

/// What one client holds. Without [`MemoryAccount::set_eviction`] it is never evicted, and only
/// finds no room.
#[derive(Default)]
pub struct MemoryAccount {
    memory: Arc<ClientMemory>,
    eviction: OnceLock<Box<dyn Fn() + Send + Sync>>,
    is_exempt: AtomicBool,
    is_evicted: AtomicBool,
    is_abandoned: AtomicBool,
    /// An [`owed::Debt`].
    debt: AtomicU8,
    /// A limit on its replies besides that of the node; 0 for none.
    replies_bytes: AtomicUsize,
}

/// What a request for memory may do if there is no room.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// Nothing, and it leaves half of the limit to the others.
    Modest,
    /// Evict slow clients, so that a later attempt succeeds.
    Waiting,
    /// Evict the largest clients.
    Pressing,
}

impl ClientMemory {
    /// Changes the limits, and evicts clients if they are exceeded.
    pub fn set_limits(&self, limits: MemoryLimits) {
        let mut ledger = self.ledger.lock();
        ledger.limits = limits;
        self.note_owed(&ledger);
        let victims = ledger.victims(0, |_| true).0;
        drop(ledger);
        victims.iter().for_each(|victim| victim.disconnect());
    }

    /// Returns the limits in force.
    #[must_use]
    pub fn limits(&self) -> MemoryLimits {
        self.ledger.lock().limits
    }

    /// Returns the number of bytes that are reserved.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.ledger.lock().used_bytes
    }

    /// Opens an account.
    #[must_use]
    pub fn account(self: &Arc<Self>) -> Arc<MemoryAccount> {
        Arc::new(MemoryAccount {
            memory: self.clone(),
            eviction: OnceLock::new(),
            is_exempt: AtomicBool::new(false),
            is_evicted: AtomicBool::new(false),
            is_abandoned: AtomicBool::new(false),
            debt: AtomicU8::default(),
            replies_bytes: AtomicUsize::new(0),
        })
    }
}

impl MemoryLedger {
    /// Marks clients as evicted, the largest first, until `bytes` more will fit when they are gone.
    /// Also returns whether that is reached.
    fn victims(
        &self,
        bytes: usize,
        may_go: impl Fn(&Holder) -> bool,
    ) -> (Vec<Arc<MemoryAccount>>, bool) {
        let staying = self.holders.values().filter(|it| !it.account.is_evicted());
        let held = staying.clone().map(|it| self.ordinary_bytes(it));
        let mut left = bytes + held.sum::<usize>() + self.borrowed_bytes();
        let candidates =
            staying.filter(|it| it.account.is_evictable() && !self.protects(it) && may_go(it));
        let mut candidates: Vec<_> = candidates.collect();
        candidates.sort_unstable_by_key(|it| it.bytes);
        let mut victims = Vec::new();
        while left > self.limits.total_bytes
            && let Some(largest) = candidates.pop()
        {
            left -= largest.bytes;
            if !largest.account.is_evicted.swap(true, Ordering::Relaxed) {
                victims.push(largest.account.clone());
            }
        }
        let fits = left <= self.limits.total_bytes;
        if !fits {
            victims.extend(self.overdue_victim());
        }
        (victims, fits)
    }

    fn add(&mut self, account: &Arc<MemoryAccount>, bytes: usize, is_owed: bool) {
        let owed_bytes = if is_owed { bytes } else { 0 };
        self.used_bytes += bytes;
        self.owed_bytes += owed_bytes;
        let holder = self.holders.entry(account.key()).or_insert_with(|| Holder {
            account: account.clone(),
            bytes: 0,
            owed_bytes: 0,
            since: Instant::now(),
        });
        holder.bytes += bytes;
        holder.owed_bytes += owed_bytes;
    }

    fn remove(&mut self, account: &Arc<MemoryAccount>, bytes: usize, is_owed: bool) {
        let owed_bytes = if is_owed { bytes } else { 0 };
        self.used_bytes -= bytes;
        self.owed_bytes -= owed_bytes;
        let holder = self.holders.get_mut(&account.key());
        let holder = holder.expect("what is given back was taken");
        holder.bytes -= bytes;
        holder.owed_bytes -= owed_bytes;
        if holder.bytes == 0 {
            self.holders.remove(&account.key());
        }
    }
}

impl MemoryAccount {
    /// Sets the function that disconnects the client. Any thread may call it, under locks of its
    /// own, so it must neither block nor take any.
    pub fn set_eviction(&self, disconnect: impl Fn() + Send + Sync + 'static) {
        // A connection starts once.
        let _ = self.eviction.set(Box::new(disconnect));
    }

    /// Notes that the client has left, so that its queued requests can be dropped.
    pub fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }

    /// `CLIENT NO-EVICT`.
    pub fn set_exempt(&self, is_exempt: bool) {
        self.is_exempt.store(is_exempt, Ordering::Relaxed);
    }

    /// Limits the client's replies further than those of others.
    pub fn limit_replies(&self, bytes: usize) {
        self.replies_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether the client is being disconnected. Its buffers may be incomplete, and must not be
    /// sent.
    #[must_use]
    #[inline]
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Relaxed)
    }

    /// Whether a buffer of replies could have this size if no other client held anything.
    #[must_use]
    pub fn could_hold(&self, bytes: usize) -> bool {
        let limits = self.memory.limits();
        bytes <= self.max_replies(limits) && bytes <= self.max_total(limits)
    }

    /// Disconnects the client, because it needs a buffer of this size and does not get it.
    pub fn give_up(&self, bytes: usize) {
        let Some(disconnect) = self.eviction.get() else {
            return;
        };
        if self.is_evicted.swap(true, Ordering::Relaxed) {
            return;
        }
        if bytes <= self.max_replies(self.memory.limits()) {
            return self.disconnect();
        }
        // As in Redis, exceeding the limit on replies does not count as an eviction.
        disconnect();
    }

    fn disconnect(&self) {
        self.memory.evicted.fetch_add(1, Ordering::Relaxed);
        if let Some(disconnect) = self.eviction.get() {
            disconnect();
        }
    }

    fn is_evictable(&self) -> bool {
        self.eviction.get().is_some() && !self.is_exempt.load(Ordering::Relaxed)
    }

    fn max_replies(&self, limits: MemoryLimits) -> usize {
        match self.replies_bytes.load(Ordering::Relaxed) {
            0 => limits.replies_bytes,
            own => own.min(limits.replies_bytes),
        }
    }

    fn max_total(&self, limits: MemoryLimits) -> usize {
        match self.is_exempt.load(Ordering::Relaxed) {
            true => limits.exempt_bytes,
            false => limits.total_bytes,
        }
    }

    fn key(self: &Arc<Self>) -> usize {
        Arc::as_ptr(self).addr()
    }

    /// Counts `bytes` more, if there is room or it can be made.
    fn take(self: &Arc<Self>, bytes: usize, urgency: Urgency, is_owed: bool) -> bool {
        if self.is_evicted() {
            return false;
        }
        let mut ledger = self.memory.ledger.lock();
        let (limit, sum) = (
            self.max_total(ledger.limits),
            ledger.counted_bytes() + bytes,
        );
        let holder = ledger.holders.get(&self.key());
        let own = bytes + holder.map_or(0, |it| ledger.ordinary_bytes(it));
        let is_other = |holder: &Holder| !Arc::ptr_eq(&holder.account, self);
        let (victims, is_granted) = match urgency {
            Urgency::Modest => (Vec::new(), ledger.used_bytes + bytes <= limit / 2),
            Urgency::Pressing if is_owed && ledger.limits.protection.is_some() => {
                (Vec::new(), ledger.may_owe(bytes, limit))
            }
            _ if sum <= limit || own > limit => (Vec::new(), sum <= limit),
            Urgency::Waiting => {
                let is_slow = |it: &Holder| is_other(it) && it.since.elapsed() >= SLOW_AFTER;
                (ledger.victims(bytes, is_slow).0, false)
            }
            Urgency::Pressing => {
                let (victims, fits) = ledger.victims(bytes, |it| is_other(it) && it.bytes >= own);
                (victims, fits && sum - limit <= limit / 4)
            }
        };
        if is_granted {
            ledger.add(self, bytes, is_owed);
            self.memory.note_owed(&ledger);
        }
        drop(ledger);
        victims.iter().for_each(|victim| victim.disconnect());
        is_granted
    }

    fn give_back(self: &Arc<Self>, bytes: usize, is_owed: bool) {
        let mut ledger = self.memory.ledger.lock();
        ledger.remove(self, bytes, is_owed);
        self.memory.note_owed(&ledger);
    }
}
