//! [`Reservation`]: the memory that is counted for one buffer.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_frame::Quota;

use super::owed::{Debt, with_spare_capacity};
use super::{MemoryAccount, PlaceInLine, Urgency};

/// Capacity up to which a buffer of replies grows without being counted.
const FREE_BYTES: usize = 64 << 10;
/// Other buffers are counted in whole steps of this size, so that few changes need the lock.
const STEP_BYTES: usize = 16 << 10;
/// Length beyond which a read does not let its buffer grow, but is measured and made again. Growing
/// copies the buffer, and so takes twice its memory for a moment.
const COPIED_BYTES: usize = 16 << 20;

/// A part of an account, which is given back when this is dropped. Without an account, everything
/// is granted.
#[derive(Default)]
pub struct Reservation {
    account: Option<Arc<MemoryAccount>>,
    bytes: Cell<usize>,
    /// Size of the buffer that a read has found no room for; 0 if none has.
    pub missing: Cell<usize>,
    /// True after a wait for room, so that the next read does not wait again.
    has_waited: Cell<bool>,
    /// True if the buffer has the reply of a write, or is going to.
    is_owed: Cell<bool>,
    /// Position in an owed buffer of the reply that is being written.
    reply_start: Cell<usize>,
}

/// Lets a buffer of replies grow as far as its reservation can.
pub struct ReplyQuota<'a> {
    reservation: &'a Reservation,
    may_wait: bool,
}

impl Reservation {
    /// Creates an empty reservation.
    #[must_use]
    pub fn new(account: Arc<MemoryAccount>) -> Self {
        let mut reservation = Self::default();
        reservation.account = Some(account);
        reservation
    }

    /// Returns the number of reserved bytes.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Whether the client has left or was evicted, and will get no more replies.
    pub(crate) fn is_abandoned(&self) -> bool {
        let account = self.account.as_ref();
        account.is_some_and(|it| it.is_abandoned.load(Ordering::Relaxed) || it.is_evicted())
    }

    /// Returns the quota for the next reply. `is_repeatable` is true for a read that can be made
    /// again later.
    #[must_use]
    #[inline]
    pub fn quota(&self, is_repeatable: bool) -> ReplyQuota<'_> {
        ReplyQuota {
            reservation: self,
            may_wait: is_repeatable && !self.has_waited.get(),
        }
    }

    /// Returns a quota that evicts nobody.
    #[must_use]
    #[inline]
    pub fn patient_quota(&self) -> ReplyQuota<'_> {
        ReplyQuota {
            reservation: self,
            may_wait: true,
        }
    }

    /// Follows the size of a buffer that cannot wait. If there is no room, the client is evicted,
    /// and the result is false.
    #[inline]
    pub fn resize(&self, bytes: usize) -> bool {
        let counted = bytes - bytes % STEP_BYTES;
        counted == self.bytes() || self.set(counted, Urgency::Pressing) || self.give_up(0)
    }

    /// Tries to reserve the room that a read is waiting for.
    pub fn try_resize(&self, bytes: usize) -> bool {
        self.has_waited.set(self.set(bytes, Urgency::Waiting));
        self.has_waited.get()
    }

    /// Makes the buffer one that is owed to its client, until it is released. The next reply begins
    /// at `position`.
    #[inline]
    pub fn owe(&self, position: usize) {
        self.begin_reply(position);
        if !self.is_owed.replace(true)
            && let Some(account) = &self.account
        {
            account.set_debt(Debt::UnderWay);
            if self.bytes() > 0 {
                account.convert_to_owed(self.bytes());
            }
        }
    }

    /// Notes where the next reply begins. In an owed buffer, the limit applies to each reply.
    #[inline]
    pub(crate) fn begin_reply(&self, position: usize) {
        self.reply_start.set(position);
    }

    /// Tries to reserve the room for a write whose reply is foreseen to have this size. With 0, it
    /// only checks that the limit is not overdrawn.
    ///
    /// # Panics
    /// The reservation is not empty.
    pub fn try_admit(&self, place: &PlaceInLine, bytes: usize) -> bool {
        assert_eq!(self.bytes(), 0, "earlier replies are sent first");
        self.owe(0);
        let is_admitted = (self.account.as_ref()).is_none_or(|it| it.admit(place, bytes));
        if is_admitted {
            self.bytes.set(bytes);
        }
        is_admitted
    }

    /// Notes that the buffer is complete with this size, and waits for its client.
    pub fn note_unread(&self, bytes: usize) {
        if let Some(account) = self.account.as_ref().filter(|_| self.is_owed.get()) {
            self.set(bytes.min(self.bytes()), Urgency::Modest);
            account.note_unread();
        }
    }

    /// Grows to this size if other clients do not need the room.
    pub fn grow_if_spare(&self, bytes: usize) -> bool {
        bytes <= self.bytes() || self.set(bytes, Urgency::Modest)
    }

    /// Gives everything back.
    #[inline]
    pub fn release(&self) {
        self.has_waited.set(false);
        if self.bytes() > 0 {
            self.set(0, Urgency::Modest);
        }
        if self.is_owed.replace(false)
            && let Some(account) = &self.account
        {
            account.set_debt(Debt::None);
        }
    }

    #[cold]
    fn set(&self, bytes: usize, urgency: Urgency) -> bool {
        let (before, is_owed) = (self.bytes(), self.is_owed.get());
        match &self.account {
            Some(account) if bytes < before => account.give_back(before - bytes, is_owed),
            Some(account) if bytes > before && !account.take(bytes - before, urgency, is_owed) => {
                return false;
            }
            _ => {}
        }
        self.bytes.set(bytes);
        true
    }

    #[cold]
    fn give_up(&self, bytes: usize) -> bool {
        if let Some(account) = &self.account {
            account.give_up(bytes);
        }
        false
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

impl ReplyQuota<'_> {
    /// Whether a reply that does not fit is to be made again, after a wait for room. If not, its
    /// client has been evicted, or gets an error if it cannot be.
    #[must_use]
    pub fn may_wait(&self) -> bool {
        self.may_wait
    }
}

impl Quota for ReplyQuota<'_> {
    fn grant(&self, len: usize, needed: usize, wanted: usize) -> Option<usize> {
        let reservation = self.reservation;
        let counted = FREE_BYTES.max(reservation.bytes());
        let Some(account) = &reservation.account else {
            return Some(wanted);
        };
        if needed <= counted {
            return Some(wanted.min(counted));
        }
        let limits = account.memory.limits();
        let (limit, start) = (account.max_total(limits), reservation.reply_start.get());
        let is_owed = reservation.is_owed.get() && !self.may_wait && limits.protection.is_some();
        let most = match is_owed {
            true => with_spare_capacity(needed).min(start.saturating_add(limit)),
            // While the buffer is copied, the old one is there, too.
            false => limit.saturating_sub(len),
        };
        let capacity = wanted.min(account.max_replies(limits)).min(most);
        let is_granted = match self.may_wait {
            _ if needed > capacity => false,
            true => len <= COPIED_BYTES && reservation.set(capacity, Urgency::Modest),
            false => reservation.set(capacity, Urgency::Pressing),
        };
        if !is_granted && !self.may_wait {
            reservation.give_up(needed);
        }
        is_granted.then(|| reservation.bytes())
    }
}

/// For replies that are short as a rule, and are counted only when they wait for their client.
impl Quota for MemoryAccount {
    fn grant(&self, _: usize, needed: usize, wanted: usize) -> Option<usize> {
        if needed <= FREE_BYTES || self.could_hold(needed) {
            return Some(wanted);
        }
        self.give_up(needed);
        None
    }
}
