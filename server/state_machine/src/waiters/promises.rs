//! The replies that prepared transactions have made for waiters.
//!
//! *Invariant: a waiter that is promised an element stays until the verdict,* because the transaction may
//! be committed with that element taken. All its keys are locked meanwhile, so nothing else serves it.

use bailiwick_authority::transactions::TransactionId;
use bailiwick_keyspace::Awaited;
use bytes::Bytes;

use super::{WaiterId, Waiters};

/// What a waiter gets if a transaction commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Promise {
    pub(super) transaction: TransactionId,
    pub(super) reply: Bytes,
    /// True if the wait ends even if the transaction is aborted.
    pub(super) is_leaving: bool,
}

impl Waiters {
    /// Keeps a reply for a waiter until the transaction is [settled](Self::settle).
    pub(crate) fn promise(&mut self, id: WaiterId, transaction: TransactionId, reply: Bytes) {
        let promise = Promise {
            transaction,
            reply,
            is_leaving: false,
        };
        let before = self.promises.insert(id, promise);
        assert!(
            before.is_none() && self.waiting.contains_key(&id),
            "{id:?} is served twice"
        );
    }

    /// Keeps or withdraws the promises of a transaction.
    pub(crate) fn settle(&mut self, id: TransactionId, is_committed: bool, awaited: &mut Awaited) {
        let own = self.promises.extract_if(.., |_, it| it.transaction == id);
        for (waiter, promise) in Vec::from_iter(own) {
            if is_committed {
                self.finish(waiter, promise.reply, awaited);
            } else if promise.is_leaving {
                self.dismiss(waiter, awaited);
            }
        }
    }

    /// Whether a waiter has been ended, and only stays for a verdict.
    #[must_use]
    pub fn is_leaving(&self, id: WaiterId) -> bool {
        self.promises.get(&id).is_some_and(|it| it.is_leaving)
    }

    /// The transactions that have made promises, possibly more than once.
    pub(crate) fn promisers(&self) -> impl Iterator<Item = TransactionId> {
        self.promises.values().map(|it| it.transaction)
    }

    /// Leaves the end of a waiter to the verdict that it awaits. False if it may end now.
    pub(super) fn postpone_end(&mut self, id: WaiterId) -> bool {
        if self.get(id).is_some_and(|it| it.only_reads()) {
            self.promises.remove(&id);
        }
        let promise = self.promises.get_mut(&id);
        promise.map(|it| it.is_leaving = true).is_some()
    }
}
