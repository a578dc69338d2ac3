//! [`Ring`]: one node's part in the protocol. Calls go in, messages and events come out.
//!
//! `stabilize` keeps the table right, `lookup` and `broadcast` use it.

mod broadcast;
mod lookup;
mod stabilize;

use std::collections::{BTreeMap, VecDeque};

use crate::message::{Lookup, Message};
use crate::position::Id;
use crate::table::Table;
use broadcast::PendingEcho;
use lookup::{PendingHop, PendingLookup};

/// Maximum number of look-ups, of their steps, and of echoes that a node waits for.
const PENDING_MAX: usize = 4096;

/// Settings of a node. They may differ between nodes.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Number of successors that the node watches and routes over.
    pub successors: usize,
    /// Time between two rounds of stabilisation.
    pub round_ms: u64,
    /// Time after which a node that has not answered counts as failed.
    pub timeout_ms: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            successors: 3,
            round_ms: 2000,
            timeout_ms: 3000,
        }
    }
}

/// Something for the user of a ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A question about a key of this node; [`Ring::reply`] answers it.
    Asked(Lookup),
    /// A look-up of this node has its answer, from the last node of its path.
    Found(Lookup),
    /// The look-up with this number was given up.
    NotFound(u64),
    /// Another node's broadcast. If it has an `echo`, [`Ring::answer`] must be called with that.
    Heard {
        origin: Id,
        echo: Option<u64>,
        payload: Vec<u8>,
    },
    /// The end of [`Ring::gather`], with all answers in a row, in any order.
    Gathered {
        number: u64,
        is_complete: bool,
        answers: Vec<u8>,
    },
    /// A node has not answered, and is not in the table any more.
    Failed(Id),
}

/// One node of a ring. Times are milliseconds since any fixed moment.
///
/// Invariant: no node of `lost` is in the table.
#[derive(Debug)]
pub struct Ring {
    config: Config,
    table: Table,
    /// The table when its changes were last acted on.
    settled: Table,
    now_ms: u64,
    next_round_ms: u64,
    rounds: u64,
    last_number: u64,
    /// The node through which this one joins.
    contact: Option<Id>,
    /// The successor, if it has named this node as its predecessor.
    confirmed_by: Option<Id>,
    /// Probes without an answer, with their deadlines.
    probes: BTreeMap<Id, u64>,
    /// Nodes that have failed, the next one to try again first.
    lost: VecDeque<Id>,
    lookups: BTreeMap<u64, PendingLookup>,
    hops: BTreeMap<u64, PendingHop>,
    echoes: BTreeMap<u64, PendingEcho>,
    messages: Vec<(Id, Message)>,
    events: Vec<Event>,
}

impl Ring {
    /// Creates a node that takes the `known` nodes for the ring until it learns better.
    #[must_use]
    pub fn new(me: Id, config: Config, known: &[Id], now_ms: u64) -> Self {
        Self {
            config,
            table: Table::among(me, config.successors, known),
            settled: Table::among(me, config.successors, &[]),
            now_ms,
            // Nodes that start together do not have their rounds together.
            next_round_ms: now_ms + me.position() % config.round_ms.max(1),
            rounds: 0,
            // Late answers to an earlier run of this node match nothing.
            last_number: now_ms << 12,
            contact: None,
            confirmed_by: None,
            probes: BTreeMap::new(),
            lost: VecDeque::new(),
            lookups: BTreeMap::new(),
            hops: BTreeMap::new(),
            echoes: BTreeMap::new(),
            messages: Vec::new(),
            events: Vec::new(),
        }
    }

    /// The nodes that this one knows.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Handles a message.
    pub fn receive(&mut self, from: Id, message: Message) {
        match message {
            Message::Probe => self.answer_probe(from),
            Message::Lists {
                is_answer,
                predecessors,
                successors,
            } => self.take_lists(from, is_answer, predecessors, successors),
            Message::Find {
                hop,
                has_passed,
                lookup,
            } => {
                self.messages.push((from, Message::Ack { hop }));
                self.visit(lookup, has_passed);
            }
            Message::Ack { hop } => drop(self.hops.remove(&hop)),
            Message::Found { at, lookup } => self.pass_back(at, lookup),
            Message::Broadcast(broadcast) => self.hear(from, broadcast),
            Message::Echo {
                number,
                is_complete,
                answers,
            } => self.take_echo(number, from, is_complete, &answers),
        }
    }

    /// Advances the time. To be called before other methods, and at [`Self::next_tick_ms`].
    pub fn tick(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        let late = self
            .awaited()
            .filter(|(_, deadline_ms)| *deadline_ms <= now_ms);
        for (node, _) in late.collect::<Vec<_>>() {
            self.fail(node);
        }
        self.repeat_lookups();
        self.end_echoes();
        if now_ms >= self.next_round_ms {
            self.next_round_ms = now_ms + self.config.round_ms;
            self.stabilize();
        }
    }

    /// The time at which there is something to do even if no message comes.
    #[must_use]
    pub fn next_tick_ms(&self) -> u64 {
        let answers = self.awaited().map(|(_, deadline_ms)| deadline_ms);
        let lookups = self.lookups.values().map(|pending| pending.deadline_ms);
        let echoes = self.echoes.values().map(|pending| pending.deadline_ms);
        answers
            .chain(lookups)
            .chain(echoes)
            .fold(self.next_round_ms, u64::min)
    }

    /// Takes the messages to be sent, in order.
    pub fn take_messages(&mut self) -> Vec<(Id, Message)> {
        self.settle();
        std::mem::take(&mut self.messages)
    }

    /// Takes the events, in order.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// The nodes that owe an answer, with the deadline of each.
    pub fn awaited(&self) -> impl Iterator<Item = (Id, u64)> {
        let probes = self.probes.iter().map(|(node, at)| (*node, *at));
        probes.chain(self.hops.values().map(|hop| (hop.to, hop.deadline_ms)))
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}
