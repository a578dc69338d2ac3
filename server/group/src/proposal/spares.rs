//! Emptied proposals and transactions that a thread keeps, so that the next ones allocate nothing.

use std::cell::RefCell;
use std::mem::take;
use std::sync::Arc;

use super::{Item, Mailbox, Proposal, ProposalOutcome, ProposalRequest, Transaction};

const MAX_TRANSACTIONS: usize = 1024;
/// Transactions with more arguments, or more bytes of them, are freed.
const MAX_TRANSACTION_ARGS: usize = 64;
const MAX_TRANSACTION_BYTES: usize = 1024;
const MAX_PROPOSALS: usize = 128;
/// Proposals with more items, or larger buffers, are freed.
const MAX_PROPOSAL_ITEMS: usize = 64;
const MAX_PROPOSAL_BYTES: usize = 8192;

type Spares<T> = RefCell<Vec<Box<T>>>;

thread_local! {
    static TRANSACTIONS: Spares<Transaction> = const { RefCell::new(Vec::new()) };
    static PROPOSALS: Spares<Proposal> = const { RefCell::new(Vec::new()) };
}

impl Transaction {
    /// Returns an empty transaction, if possible a recycled one.
    #[must_use]
    pub fn spare() -> Box<Self> {
        TRANSACTIONS.with_borrow_mut(Vec::pop).unwrap_or_default()
    }

    /// Keeps its memory for [`Transaction::spare`], within limits.
    pub fn recycle(mut self: Box<Self>) {
        if self.arguments.args_len() > MAX_TRANSACTION_ARGS
            || self.arguments.bytes_len() > MAX_TRANSACTION_BYTES
        {
            return;
        }
        (self.multi, self.across) = (None, None);
        self.watched.clear();
        self.steps.clear();
        self.arguments.clear();
        TRANSACTIONS.with_borrow_mut(|spares| {
            if spares.len() < MAX_TRANSACTIONS {
                spares.push(self);
            }
        });
    }
}

impl Proposal {
    /// Like [`Proposal::new`], but returns a recycled proposal if possible.
    #[must_use]
    pub fn spare(mailbox: Arc<Mailbox>, ticket: usize) -> Box<Self> {
        let Some(mut spare) = PROPOSALS.with_borrow_mut(Vec::pop) else {
            return Self::new(mailbox, ticket);
        };
        (spare.mailbox, spare.ticket, spare.read_window) = (mailbox, ticket, 0);
        spare
    }

    /// Keeps its memory for [`Proposal::spare`], within limits.
    pub fn recycle(mut self: Box<Self>) {
        let (request, outcome) = (&mut self.request, &mut self.outcome);
        for item in request.items.drain(..) {
            if let Item::Transaction(transaction) = item {
                transaction.recycle();
            }
        }
        if request.items.capacity() > MAX_PROPOSAL_ITEMS
            || request.buffer.capacity() + outcome.replies.capacity() > MAX_PROPOSAL_BYTES
            || PROPOSALS.with_borrow(Vec::len) >= MAX_PROPOSALS
        {
            return;
        }
        request.buffer.clear();
        request.requests.clear();
        request.serials.clear();
        *request = ProposalRequest {
            buffer: take(&mut request.buffer),
            requests: take(&mut request.requests),
            items: take(&mut request.items),
            serials: take(&mut request.serials),
            ..ProposalRequest::default()
        };
        outcome.ask_again();
        outcome.timings.shrink_to(MAX_PROPOSAL_ITEMS);
        *outcome = ProposalOutcome {
            replies: take(&mut outcome.replies),
            ends: take(&mut outcome.ends),
            timings: take(&mut outcome.timings),
            ..ProposalOutcome::default()
        };
        PROPOSALS.with_borrow_mut(|spares| spares.push(self));
    }
}
