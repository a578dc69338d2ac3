//! Tickets for proposals that a task makes besides the one that its connection owns.

use std::cell::Cell;
use std::mem;
use std::rc::Rc;

use bailiwick_group::client_memory::Reservation;
use bailiwick_group::proposal::{Proposal, ProposalOutcome, ProposalRequest};

use super::Worker;

/// Maximum number of proposals that are kept for reuse, and the size of the buffers of each.
const SPARE_PROPOSALS: usize = 64;
const SPARE_BYTES: usize = 4096;

/// A place to wait for a proposal. It is given back when it is dropped, even while a proposal is
/// under way.
pub struct Ticket {
    worker: Rc<Worker>,
    number: usize,
    under_way: Cell<bool>,
}

impl Worker {
    /// Returns a ticket for one proposal at a time.
    pub fn ticket(self: &Rc<Self>) -> Ticket {
        Ticket {
            worker: self.clone(),
            number: self.slots.take(),
            under_way: Cell::new(false),
        }
    }

    /// Keeps the memory of a ticket's answered proposal for another one.
    pub fn recycle(&self, mut proposal: Box<Proposal>) {
        let mut spare = self.spare_proposals.borrow_mut();
        let (request, outcome) = (&mut proposal.request, &mut proposal.outcome);
        let bytes = request.buffer.capacity() + outcome.replies.capacity();
        if spare.len() >= SPARE_PROPOSALS || bytes > SPARE_BYTES {
            return;
        }
        request.requests.clear();
        *request = ProposalRequest {
            buffer: emptied(&mut request.buffer),
            requests: mem::take(&mut request.requests),
            items: emptied(&mut request.items),
            ..ProposalRequest::default()
        };
        *outcome = ProposalOutcome {
            replies: emptied(&mut outcome.replies),
            timings: emptied(&mut outcome.timings),
            ..ProposalOutcome::default()
        };
        proposal.read_window = 0;
        spare.push(proposal);
    }
}

fn emptied<T>(vector: &mut Vec<T>) -> Vec<T> {
    vector.clear();
    mem::take(vector)
}

impl Ticket {
    /// Returns an empty proposal that comes back to this ticket.
    pub fn proposal(&self) -> Box<Proposal> {
        let spare = self.worker.spare_proposals.borrow_mut().pop();
        let mut proposal = spare.unwrap_or_else(|| Proposal::new(self.worker.mailbox.clone(), 0));
        proposal.ticket = self.number;
        proposal.outcome.room = Reservation::new(self.worker.node.clients.memory.account());
        proposal
    }

    /// Submits a proposal of this ticket and waits until it is answered.
    pub async fn submit(&self, proposal: Box<Proposal>) -> Box<Proposal> {
        debug_assert_eq!(proposal.ticket, self.number);
        self.under_way.set(true);
        let proposal = self.worker.submit(proposal).await;
        self.under_way.set(false);
        proposal
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.worker.retire(self.number, self.under_way.get());
    }
}
