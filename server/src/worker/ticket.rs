//! Tickets for proposals that a task makes besides the one that its connection owns.

use std::cell::Cell;
use std::rc::Rc;

use bailiwick_group::client_memory::Reservation;
use bailiwick_group::proposal::Proposal;

use super::Worker;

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
}

impl Ticket {
    /// Returns an empty proposal that comes back to this ticket.
    pub fn proposal(&self) -> Box<Proposal> {
        let mut proposal = Proposal::new(self.worker.mailbox.clone(), self.number);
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
