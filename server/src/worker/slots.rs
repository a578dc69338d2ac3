//! Slots in which a thread's connections wait for their answered proposals.

use std::cell::RefCell;
use std::task::{Context, Poll, Waker};

use bailiwick_group::proposal::Proposal;

#[derive(Default)]
struct Slot {
    answered: Option<Box<Proposal>>,
    waker: Option<Waker>,
    /// True if the owner ended while its proposal was under way.
    abandoned: bool,
}

/// The slots of a thread, one for each connection, named by its ticket.
#[derive(Default)]
pub struct Slots {
    slots: RefCell<Vec<Slot>>,
    free: RefCell<Vec<usize>>,
}

impl Slots {
    /// Returns a ticket for a new connection.
    pub fn take(&self) -> usize {
        if let Some(ticket) = self.free.borrow_mut().pop() {
            return ticket;
        }
        let mut slots = self.slots.borrow_mut();
        slots.push(Slot::default());
        slots.len() - 1
    }

    /// Gives a ticket back. If its proposal is still under way, the ticket becomes free when that
    /// arrives.
    pub fn give_back(&self, ticket: usize, under_way: bool) {
        let slot = &mut self.slots.borrow_mut()[ticket];
        let arrived = slot.answered.is_some();
        *slot = Slot::default();
        if under_way && !arrived {
            slot.abandoned = true;
        } else {
            self.free.borrow_mut().push(ticket);
        }
    }

    /// Puts an answered proposal into the slot of its owner.
    pub fn answer(&self, proposal: Box<Proposal>) {
        let ticket = proposal.ticket;
        let slot = &mut self.slots.borrow_mut()[ticket];
        if slot.abandoned {
            slot.abandoned = false;
            self.free.borrow_mut().push(ticket);
            return;
        }
        slot.answered = Some(proposal);
        if let Some(waker) = &slot.waker {
            waker.wake_by_ref();
        }
    }

    /// Takes the answered proposal of `ticket`, or waits for it.
    pub fn poll(&self, ticket: usize, context: &mut Context<'_>) -> Poll<Box<Proposal>> {
        let slot = &mut self.slots.borrow_mut()[ticket];
        match slot.answered.take() {
            Some(proposal) => Poll::Ready(proposal),
            None => {
                // The waker stays, so that its task's next proposal need not clone one.
                let waker = context.waker();
                slot.waker
                    .get_or_insert_with(|| waker.clone())
                    .clone_from(waker);
                Poll::Pending
            }
        }
    }
}
