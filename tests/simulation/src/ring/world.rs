//! [`World`]: nodes, the messages between them, and the truth that they are compared with.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_ring::{Config, Event, Id, Message, Position, Ring, Table};

/// Time that a message takes.
const LATENCY_MS: u64 = 50;

/// The end of a look-up.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    pub key: Position,
    pub holder: Id,
    pub hops: usize,
    /// True if the holder was the first living node at or after the key when it answered.
    pub is_right: bool,
}

enum Happening {
    Tick,
    Message(Id, Message),
    LinkClosed(Id),
}

/// A simulated ring. Nodes are numbered from 1 in the order in which they come, as in a cluster.
pub struct World {
    pub random: fastrand::Rng,
    /// Messages from the first node of a pair to the second are lost.
    pub cuts: BTreeSet<(Id, Id)>,
    /// Messages between these nodes and the others are lost.
    pub island: BTreeSet<Id>,
    pub answers: Vec<Answer>,
    /// The nodes that have heard a broadcast, and when.
    pub heard: Vec<(Id, u64)>,
    /// For each echo, whether it was complete, and the number of answers.
    pub gathered: Vec<(bool, usize)>,
    /// Number of all messages so far, and of those of broadcasts.
    pub messages: u64,
    pub broadcast_messages: u64,
    config: Config,
    now_ms: u64,
    /// Each node with the time of its next tick; `None` if it is gone.
    nodes: Vec<Option<(Ring, u64)>>,
    /// The nodes that have joined and are not gone.
    living: BTreeMap<Position, Id>,
    agenda: BTreeMap<u64, Vec<(Id, Happening)>>,
}

impl World {
    /// Creates a ring of one node.
    #[must_use]
    pub fn new(config: Config, seed: u64) -> Self {
        Self {
            random: fastrand::Rng::with_seed(seed),
            cuts: BTreeSet::new(),
            island: BTreeSet::new(),
            answers: Vec::new(),
            heard: Vec::new(),
            gathered: Vec::new(),
            messages: 0,
            broadcast_messages: 0,
            config,
            now_ms: 0,
            nodes: vec![None, Some((Ring::new(Id(1), config, &[], 0), 0))],
            living: BTreeMap::from([(Id(1).position(), Id(1))]),
            agenda: BTreeMap::new(),
        }
    }

    /// Has nodes join, at most doubling their number at once, and gives the ring time to settle.
    pub fn grow_to(&mut self, nodes: usize) {
        while self.nodes.len() <= nodes {
            let count = self.nodes.len() - 1;
            (0..count.min(nodes - count)).for_each(|_| self.join());
            self.run(2 * self.config.round_ms);
        }
        self.run(4 * self.config.round_ms);
    }

    /// Starts a node that knows one other.
    pub fn join(&mut self) {
        let (id, contact) = (Id(self.nodes.len() as u64), self.any());
        self.nodes
            .push(Some((Ring::new(id, self.config, &[], self.now_ms), 0)));
        self.act(id, |ring| ring.join(contact));
    }

    /// Ends a node without a sign.
    pub fn crash(&mut self, id: Id) {
        self.nodes[id.0 as usize] = None;
        self.living.remove(&id.position());
    }

    /// Ends a node in order: its neighbours see their links close.
    pub fn leave(&mut self, id: Id) {
        for neighbour in self.table(id).neighbours() {
            self.plan(
                self.now_ms + LATENCY_MS,
                neighbour,
                Happening::LinkClosed(id),
            );
        }
        self.crash(id);
    }

    /// The simulated time.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// The living nodes, in the order of the ring.
    #[must_use]
    pub fn living(&self) -> Vec<Id> {
        self.living.values().copied().collect()
    }

    /// A random living node.
    pub fn any(&mut self) -> Id {
        loop {
            let id = Id(self.random.u64(1..self.nodes.len() as u64));
            if self.living.contains_key(&id.position()) {
                return id;
            }
        }
    }

    /// The living nodes from a position on.
    pub fn successors(&self, key: Position) -> impl Iterator<Item = Id> {
        self.living
            .range(key..)
            .chain(self.living.range(..key))
            .map(|(_, id)| *id)
    }

    /// The table of a living node.
    #[must_use]
    pub fn table(&self, id: Id) -> &Table {
        self.nodes[id.0 as usize]
            .as_ref()
            .expect("the node lives")
            .0
            .table()
    }

    /// Whether every node has the right successor.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.living.iter().all(|(position, id)| {
            self.table(*id).successors().first().copied() == self.successors(*position).nth(1)
        })
    }

    /// Lets time pass.
    pub fn run(&mut self, duration_ms: u64) {
        let end_ms = self.now_ms + duration_ms;
        while let Some(next) = self
            .agenda
            .first_entry()
            .filter(|next| *next.key() <= end_ms)
        {
            self.now_ms = *next.key();
            for (id, happening) in next.remove() {
                self.act(id, |ring| match happening {
                    Happening::Tick => {}
                    Happening::Message(from, message) => ring.receive(from, message),
                    Happening::LinkClosed(node) => ring.fail(node),
                });
            }
        }
        self.now_ms = end_ms;
    }

    /// Has a node do something, if it is not gone.
    pub fn act(&mut self, id: Id, action: impl FnOnce(&mut Ring)) {
        let Some((mut ring, mut tick_ms)) = self.nodes[id.0 as usize].take() else {
            return;
        };
        let was_alone = ring.table().successors().is_empty();
        ring.tick(self.now_ms);
        action(&mut ring);
        if was_alone && !ring.table().successors().is_empty() {
            self.living.insert(id.position(), id);
        }
        self.take_events(&mut ring);
        for (to, message) in ring.take_messages() {
            self.send(id, to, message);
        }
        if tick_ms <= self.now_ms || ring.next_tick_ms() < tick_ms {
            tick_ms = ring.next_tick_ms();
            self.plan(tick_ms, id, Happening::Tick);
        }
        self.nodes[id.0 as usize] = Some((ring, tick_ms));
    }

    fn take_events(&mut self, ring: &mut Ring) {
        let id = ring.table().me();
        for event in ring.take_events() {
            match event {
                Event::Asked(lookup) => {
                    let is_right = self.successors(lookup.key).next() == Some(id);
                    ring.reply(lookup, vec![u8::from(is_right)]);
                    self.take_events(ring);
                }
                Event::Found(lookup) => self.answers.push(Answer {
                    key: lookup.key,
                    holder: lookup.path[lookup.path.len() - 1],
                    hops: lookup.path.len() - 1,
                    is_right: lookup.payload == [1],
                }),
                Event::Heard { echo, .. } => {
                    self.heard.push((id, self.now_ms));
                    echo.into_iter().for_each(|echo| ring.answer(echo, &[1]));
                }
                Event::Gathered {
                    is_complete,
                    answers,
                    ..
                } => self.gathered.push((is_complete, answers.len())),
                Event::NotFound(_) | Event::Failed(_) => {}
            }
        }
    }

    fn send(&mut self, from: Id, to: Id, message: Message) {
        self.messages += 1;
        self.broadcast_messages += u64::from(matches!(message, Message::Broadcast(_)));
        let is_divided = self.island.contains(&from) != self.island.contains(&to);
        if !is_divided && !self.cuts.contains(&(from, to)) {
            self.plan(
                self.now_ms + LATENCY_MS,
                to,
                Happening::Message(from, message),
            );
        }
    }

    fn plan(&mut self, at_ms: u64, id: Id, happening: Happening) {
        self.agenda.entry(at_ms).or_default().push((id, happening));
    }
}
