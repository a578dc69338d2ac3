//! Look-ups: a question travels from neighbour to neighbour, and the answer takes the same way back.
//!
//! So a look-up needs no link that is not standing. Each step is acknowledged, and is repeated with
//! another neighbour if it is not. If the answer is lost, the node that asked starts over, so a
//! question may arrive more than once.

use super::{Event, PENDING_MAX, Ring};
use crate::message::{Lookup, Message, PATH_MAX};
use crate::position::{Id, Position};

/// Number of times that a look-up is started, and the number of timeouts that each start is given.
const ATTEMPTS: u32 = 5;
const ATTEMPT_TIMEOUTS: u64 = 3;
/// The number of the ring's own look-ups. Nobody waits for them; the node that answers is probed.
const MAINTENANCE: u64 = 0;

/// A look-up of this node without an answer.
#[derive(Debug)]
pub(super) struct PendingLookup {
    lookup: Lookup,
    attempts: u32,
    pub(super) deadline_ms: u64,
}

/// A step without an acknowledgement.
#[derive(Debug)]
pub(super) struct PendingHop {
    lookup: Lookup,
    /// True if the look-up had passed its key when it came to this node.
    had_passed: bool,
    pub(super) to: Id,
    pub(super) deadline_ms: u64,
}

impl Ring {
    /// Sends a question to the first node at or after `key`. Returns the number with which
    /// [`Event::Found`] or [`Event::NotFound`] follows.
    pub fn look_up(&mut self, key: Position, question: Vec<u8>) -> u64 {
        let number = self.next_number();
        self.attempt(self.new_lookup(number, key, question), 1);
        number
    }

    /// Answers the question of [`Event::Asked`].
    pub fn reply(&mut self, mut lookup: Lookup, answer: Vec<u8>) {
        lookup.payload = answer;
        self.pass_back(lookup.path.len().saturating_sub(1), lookup);
    }

    pub(super) fn find_finger(&mut self, start: Position) {
        self.route(self.new_lookup(MAINTENANCE, start, Vec::new()), false);
    }

    pub(super) fn find_own_place(&mut self, contact: Id) {
        let next = self.table.me().position().wrapping_add(1);
        let lookup = self.new_lookup(MAINTENANCE, next, Vec::new());
        let (hop, has_passed) = (MAINTENANCE, false);
        self.messages.push((
            contact,
            Message::Find {
                hop,
                has_passed,
                lookup,
            },
        ));
    }

    /// Handles a look-up that has come to this node.
    pub(super) fn visit(&mut self, mut lookup: Lookup, has_passed: bool) {
        // A node that is still joining would take itself for the holder of everything.
        let is_joining = self.contact.is_some() && self.table.successors().is_empty();
        if lookup.path.len() < PATH_MAX && !is_joining {
            lookup.path.push(self.table.me());
            self.route(lookup, has_passed);
        }
    }

    /// Handles an answer that has come back to index `at` of its path.
    pub(super) fn pass_back(&mut self, at: usize, lookup: Lookup) {
        if lookup.path.get(at) != Some(&self.table.me()) {
            return;
        }
        if let Some(at) = at.checked_sub(1) {
            self.messages
                .push((lookup.path[at], Message::Found { at, lookup }));
        } else if lookup.number == MAINTENANCE {
            self.probe(lookup.path[lookup.path.len() - 1]);
        } else if self.lookups.remove(&lookup.number).is_some() {
            self.events.push(Event::Found(lookup));
        }
    }

    /// Repeats the steps that went to a node that has failed.
    pub(super) fn route_around(&mut self, node: Id) {
        let stuck = self.hops.iter().filter(|(_, hop)| hop.to == node);
        for number in stuck.map(|(number, _)| *number).collect::<Vec<_>>() {
            if let Some(hop) = self.hops.remove(&number) {
                self.route(hop.lookup, hop.had_passed);
            }
        }
    }

    pub(super) fn repeat_lookups(&mut self) {
        let late = self
            .lookups
            .iter()
            .filter(|(_, pending)| pending.deadline_ms <= self.now_ms);
        for number in late.map(|(number, _)| *number).collect::<Vec<_>>() {
            if let Some(pending) = self.lookups.remove(&number) {
                self.attempt(pending.lookup, pending.attempts + 1);
            }
        }
    }

    fn new_lookup(&self, number: u64, key: Position, payload: Vec<u8>) -> Lookup {
        Lookup {
            number,
            key,
            path: vec![self.table.me()],
            payload,
        }
    }

    fn attempt(&mut self, lookup: Lookup, attempts: u32) {
        if attempts > ATTEMPTS || self.lookups.len() >= PENDING_MAX {
            return self.events.push(Event::NotFound(lookup.number));
        }
        let deadline_ms = self.now_ms + ATTEMPT_TIMEOUTS * self.config.timeout_ms;
        let pending = PendingLookup {
            lookup: lookup.clone(),
            attempts,
            deadline_ms,
        };
        self.lookups.insert(lookup.number, pending);
        self.route(lookup, false);
    }

    fn route(&mut self, lookup: Lookup, had_passed: bool) {
        match self.table.next_hop(lookup.key, had_passed) {
            None if lookup.number == MAINTENANCE => self.reply(lookup, Vec::new()),
            None => self.events.push(Event::Asked(lookup)),
            Some((to, has_passed)) => {
                let (hop, deadline_ms) = (self.next_number(), self.now_ms + self.config.timeout_ms);
                if self.hops.len() < PENDING_MAX {
                    let lookup = lookup.clone();
                    self.hops.insert(
                        hop,
                        PendingHop {
                            lookup,
                            had_passed,
                            to,
                            deadline_ms,
                        },
                    );
                }
                self.messages.push((
                    to,
                    Message::Find {
                        hop,
                        has_passed,
                        lookup,
                    },
                ));
            }
        }
    }
}
