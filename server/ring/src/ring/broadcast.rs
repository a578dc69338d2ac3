//! Broadcasts: each node divides its stretch of the ring among its neighbours within it.
//!
//! The stretches never overlap, whatever the tables say, so nobody hears twice. If successors are
//! right, they leave nobody out: n - 1 messages, in O(log n) steps because fingers halve a stretch.
//! A lost message is lost for its whole stretch.
//!
//! A broadcast may ask for an *echo*, which returns along the same tree with the nodes' answers.

use super::{Event, PENDING_MAX, Ring};
use crate::message::{Broadcast, Message, PAYLOAD_BYTES_MAX};
use crate::position::{Id, Interval};

/// An echo that is not complete yet.
#[derive(Debug)]
pub(super) struct PendingEcho {
    /// The node to which it goes, and its number there; `None` at the origin.
    parent: Option<(Id, u64)>,
    missing: Vec<Id>,
    is_complete: bool,
    answers: Vec<u8>,
    pub(super) deadline_ms: u64,
}

impl Ring {
    /// Sends news to all other nodes.
    pub fn broadcast(&mut self, payload: &[u8]) {
        let me = self.table.me();
        self.divide(me, me, 0, payload);
    }

    /// Sends news to all other nodes, and waits for their answers. Returns the number with which
    /// [`Event::Gathered`] follows.
    pub fn gather(&mut self, payload: &[u8]) -> u64 {
        let (me, number) = (self.table.me(), self.next_number());
        let children = self.divide(me, me, number, payload);
        self.expect_echo(number, None, children);
        number
    }

    /// Gives this node's answer to [`Event::Heard`].
    pub fn answer(&mut self, echo: u64, answer: &[u8]) {
        self.take_echo(echo, self.table.me(), true, answer);
    }

    pub(super) fn hear(&mut self, from: Id, news: Broadcast) {
        let echo = (news.echo != 0).then(|| self.next_number());
        let mut missing = self.divide(news.origin, news.limit, echo.unwrap_or(0), &news.payload);
        if let Some(number) = echo {
            missing.push(self.table.me());
            self.expect_echo(number, Some((from, news.echo)), missing);
        }
        self.events.push(Event::Heard {
            origin: news.origin,
            echo,
            payload: news.payload,
        });
    }

    pub(super) fn take_echo(&mut self, number: u64, from: Id, is_complete: bool, answers: &[u8]) {
        if let Some(pending) = self.echoes.get_mut(&number)
            && pending.missing.contains(&from)
        {
            pending.missing.retain(|node| *node != from);
            let fits = pending.answers.len() + answers.len() <= PAYLOAD_BYTES_MAX;
            pending.is_complete &= is_complete && fits;
            if fits {
                pending.answers.extend_from_slice(answers);
            }
            if pending.missing.is_empty() {
                self.end_echo(number);
            }
        }
    }

    /// Stops waiting for the echoes of a node that has failed.
    pub(super) fn miss_echoes(&mut self, node: Id) {
        for number in self.echoes.keys().copied().collect::<Vec<_>>() {
            self.take_echo(number, node, false, &[]);
        }
    }

    /// Ends the echoes whose time is up. Deadlines rise with numbers.
    pub(super) fn end_echoes(&mut self) {
        while let Some((&number, pending)) = self.echoes.first_key_value()
            && pending.deadline_ms <= self.now_ms
        {
            self.end_echo(number);
        }
    }

    /// Passes news on to the neighbours before `limit`, and returns them.
    fn divide(&mut self, origin: Id, limit: Id, echo: u64, payload: &[u8]) -> Vec<Id> {
        let stretch = Interval::between(self.table.me(), limit);
        let mut children = self.table.neighbours();
        children.retain(|node| *node != limit && stretch.contains(node.position()));
        for (index, child) in children.iter().enumerate() {
            let limit = children.get(index + 1).copied().unwrap_or(limit);
            let news = Broadcast {
                origin,
                limit,
                echo,
                payload: payload.to_vec(),
            };
            self.messages.push((*child, Message::Broadcast(news)));
        }
        children
    }

    fn expect_echo(&mut self, number: u64, parent: Option<(Id, u64)>, missing: Vec<Id>) {
        let ends_now = missing.is_empty() || self.echoes.len() >= PENDING_MAX;
        let deadline_ms = self.now_ms + self.config.timeout_ms;
        let pending = PendingEcho {
            parent,
            missing,
            is_complete: true,
            answers: Vec::new(),
            deadline_ms,
        };
        self.echoes.insert(number, pending);
        if ends_now {
            self.end_echo(number);
        }
    }

    fn end_echo(&mut self, number: u64) {
        let Some(pending) = self.echoes.remove(&number) else {
            return;
        };
        let (is_complete, answers) = (
            pending.is_complete && pending.missing.is_empty(),
            pending.answers,
        );
        match pending.parent {
            Some((to, number)) => self.messages.push((
                to,
                Message::Echo {
                    number,
                    is_complete,
                    answers,
                },
            )),
            None => self.events.push(Event::Gathered {
                number,
                is_complete,
                answers,
            }),
        }
    }
}
