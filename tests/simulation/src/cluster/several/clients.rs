//! Clients: they ask any node for any key, and the node sends requests to the groups of the keys,
//! as its connections do.
//!
//! A client stays with one node and has one request under way, besides a listing. The results of
//! single requests and of transactions of two keys are recorded in the history. Not checked by it
//! are commands of all kinds on their own keys (`mixed`), which must leave all replicas equal, and
//! keys that are written once, which listings must return.

use bailiwick_authority::authority::Place;
use bailiwick_cluster::routing::retry_policy::RetryPolicy;
use bailiwick_cluster::routing::{Route, Routes, internal_request};
use bailiwick_group::proposal::{Proposal, Target};
use bailiwick_keyspace::WatchState;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::Watched;
use bailiwick_workloads::history::{Begun, Operation};

use super::World;
use super::cluster_node::Delivery;
use super::fan_outs::FanOutRequest;
use super::listings::Listing;
use super::places::{self, HOMES};
use super::waiting::Wait;
use crate::cluster::agenda::Event;
use crate::cluster::case::SimClient;
use crate::cluster::node::{Node, Process};
use crate::cluster::requests::{self, Words};
use crate::cluster::subject::Subject;
use crate::cluster::{MS, mixed, scripts};

/// Minimum number of keys of each home that are written once.
pub(super) const LEAST_STAYS: u32 = 3;

/// Maximum pause of a client between two requests during a rush, in nanoseconds.
const HASTE_NS: u64 = MS;

/// A client.
pub(in crate::cluster) struct Client {
    pub(super) node: u64,
    /// The request under way.
    pub(super) asked: Option<RoutedRequest>,
    pub(super) listing: Option<Listing>,
    /// Counts written values, so that none is repeated.
    pub(super) values: u64,
    /// Counts requests.
    pub(super) asks: u64,
    pub(super) watched: Option<Watch>,
    /// A request about keys of several homes.
    pub(super) spreading: Option<Box<FanOutRequest>>,
    /// The client's wait for keys.
    pub(super) wait: Option<Box<Wait>>,
    /// True if it does nothing but push, take and wait.
    pub(super) is_waiting: bool,
}

/// The state that WATCH saw of a home's counter, and the value read after that.
pub(super) struct Watch {
    pub(super) home: usize,
    pub(super) group: GroupId,
    pub(super) state: WatchState,
    pub(super) number: Option<i64>,
}

/// A request under way.
pub(super) struct RoutedRequest {
    pub(super) since: u64,
    pub(super) serial: u64,
    pub(super) parts: Vec<(Begun, String, Operation)>,
    pub(super) kind: RoutedKind,
    /// The group that was asked last.
    pub(super) group: GroupId,
    /// The policy for following the keys from group to group, and the deadline.
    pub(super) retry_policy: Option<(RetryPolicy, u64)>,
    /// The proposal, while it waits to be submitted again.
    pub(super) waits: Option<Box<Proposal>>,
}

#[derive(Clone, Debug)]
pub(super) enum RoutedKind {
    /// Expects one reply for the only part.
    Single,
    /// Expects one reply that contains one for each part.
    Transaction,
    /// A WATCH of a home's counter.
    Watch(usize),
    /// A read of the watched counter.
    Look,
    /// Sets the watched counter to this number.
    Swap(i64),
    /// The reply is ignored.
    Aside,
    /// Writes of a home's lasting keys.
    Stays(usize),
    /// A push that is recorded in the book.
    Push(usize),
    /// A take that is recorded in the book.
    Take(usize),
    /// A read of this key's remaining elements at the end of the run.
    Remains(String),
}

impl Client {
    pub(super) fn new(node: u64, is_waiting: bool) -> Self {
        Self {
            node,
            asked: None,
            listing: None,
            values: 0,
            asks: 0,
            watched: None,
            spreading: None,
            wait: None,
            is_waiting,
        }
    }

    /// Whether it has nothing under way, so that it can change to another node.
    pub(super) fn is_free(&self) -> bool {
        let is_idle = self.asked.is_none() && self.listing.is_none() && self.spreading.is_none();
        is_idle && self.watched.is_none() && self.wait.is_none()
    }
}

impl SimClient for Client {
    fn node(&self) -> u64 {
        self.node
    }

    fn asks_since(&self) -> Option<u64> {
        self.asked.as_ref().map(|asked| asked.since)
    }

    fn disconnect(&mut self) {
        self.asked = None;
        self.listing = None;
        self.watched = None;
        self.spreading = None;
        self.wait = None;
    }
}

impl World {
    /// Makes a client act, if it has no request under way.
    pub(super) fn act(&mut self, client: usize) {
        let node = self.clients[client].node;
        let rush = self.rush_of(client);
        let think_ns = rush.map_or(self.plan.think_ns, |_| HASTE_NS);
        let pause = MS / 10 + self.rng.u64(..think_ns);
        self.agenda.at(self.now + pause, Event::Client(client));
        if !self.faults
            || !self.is_awake(node)
            || self.clients[client].asked.is_some()
            || self.skips_work()
        {
            return;
        }
        if self.clients[client].wait.is_some() {
            // Most clients keep waiting.
            if self.rng.u32(..100) == 0 {
                self.walk_away(client);
            }
            return;
        }
        if self.clients[client].is_waiting {
            return self.handle_elements(client);
        }
        if self.clients[client].listing.is_none() && self.rng.u32(..12) == 0 {
            self.list(client);
        }
        if let Some(watch) = self.clients[client].watched.take() {
            return match watch.number {
                Some(number) => self.swap(client, &watch, number),
                None => self.look_at_watched(client, watch),
            };
        }
        if let Some(group) = rush {
            return self.ask_in_haste(client, group);
        }
        if self.clients[client].spreading.is_none() && self.rng.u32(..10) == 0 {
            self.fan_out(client);
        }
        let home = self.rng.usize(..HOMES.len());
        let may_stay = !self.case.has_stays[home] && !self.plan.flushes;
        match self.rng.u32(..100) {
            0..=15 if may_stay => self.write_stays(client, home),
            0..=9 => self.write_pair(client, home),
            10..=15 => self.read_pair(client, home),
            16..=24 => self.watch(client, home),
            25..=36 => self.aside(client, home),
            37..=46 => self.handle_elements(client),
            _ => self.ask_one(client),
        }
    }

    fn ask_one(&mut self, client: usize) {
        let name = places::draw(&mut self.rng, &self.plan);
        self.ask_something(client, &name);
    }

    /// Asks for a key of a group during a rush, if the group serves one.
    fn ask_in_haste(&mut self, client: usize, group: GroupId) {
        let name = places::draw(&mut self.rng, &self.plan);
        let node = &self.nodes[&self.clients[client].node];
        let routes = node.running.as_ref().and_then(Process::routes);
        if group_of(routes.as_ref(), Subject::of(&name).key) == group {
            self.ask_something(client, &name);
        }
    }

    fn ask_something(&mut self, client: usize, name: &str) {
        let piece = self.piece(client);
        let subject = Subject::of(name);
        let mut operations = if name.contains("count:") {
            vec![Operation::Get, Operation::Increment, Operation::Increment]
        } else {
            let mut operations = subject.operations(piece);
            // Deletions are rare, so that values can grow.
            if self.rng.u32(..4) > 0 {
                operations.pop();
            }
            operations
        };
        let operation = operations.swap_remove(self.rng.usize(..operations.len()));
        self.ask_for(client, name, operation);
    }

    /// Sends one operation.
    pub(super) fn ask_for(&mut self, client: usize, name: &str, operation: Operation) {
        if operation == Operation::Get {
            return self.read(client, name);
        }
        let words = requests::words(name, &operation);
        let proposal = requests::pipeline(&[words], client);
        self.record(
            client,
            vec![(name.to_owned(), operation)],
            RoutedKind::Single,
        );
        self.propose(client, Subject::of(name).key, proposal);
    }

    /// Reads a key: on the node itself if it may, otherwise through the group.
    pub(super) fn read(&mut self, client: usize, name: &str) {
        self.read_as(client, name, RoutedKind::Single);
    }

    fn read_as(&mut self, client: usize, name: &str, kind: RoutedKind) {
        let key = Subject::of(name).key;
        let parts = vec![(name.to_owned(), Operation::Get)];
        if let Some(bytes) = self.read_here(self.clients[client].node, name, key) {
            self.counts.reads_under_lease += 1;
            self.record(client, parts, kind);
            return self.take_reply(client, &bytes);
        }
        let words = requests::words(name, &Operation::Get);
        let proposal = requests::pipeline(&[words], client);
        self.record(client, parts, kind);
        self.propose(client, key, proposal);
    }

    /// The reply of a node that is a member of the key's group and knows that its state is current.
    fn read_here(&mut self, node: u64, name: &str, key: &str) -> Option<Vec<u8>> {
        let node = &self.nodes[&node];
        let process = node.running.as_ref()?;
        let group = group_of(process.routes().as_ref(), key);
        let group_replica = process.group_replicas.get(&group)?;
        let clock = node.clocks.clock(self.now);
        let state = group_replica.shared.linearizable(|| clock)?;
        if state.authority.place(key.as_bytes()) != Place::Here {
            return None;
        }
        let bytes = requests::get(&state, name, group_replica.shared.time_ms(&state, clock));
        drop(state);
        self.check_reader(group, key);
        Some(bytes)
    }

    fn write_pair(&mut self, client: usize, home: usize) {
        let piece = self.piece(client);
        let parts = places::pair(HOMES[home]).map(|key| (key, Operation::Set(piece.clone())));
        self.transact(client, parts.to_vec(), Vec::new(), RoutedKind::Transaction);
    }

    fn read_pair(&mut self, client: usize, home: usize) {
        let parts = places::pair(HOMES[home]).map(|key| (key, Operation::Get));
        self.transact(client, parts.to_vec(), Vec::new(), RoutedKind::Transaction);
    }

    fn transact(
        &mut self,
        client: usize,
        parts: Vec<(String, Operation)>,
        watched: Vec<Watched>,
        kind: RoutedKind,
    ) {
        let words = parts
            .iter()
            .map(|(key, operation)| requests::words(key, operation));
        let words: Vec<Words> = words.collect();
        let proposal = requests::transaction(&words, watched, client);
        let key = parts[0].0.clone();
        self.record(client, parts, kind);
        self.propose(client, &key, proposal);
    }

    fn watch(&mut self, client: usize, home: usize) {
        let key = places::counter(HOMES[home]);
        let Some(process) = &self.nodes[&self.clients[client].node].running else {
            return;
        };
        let mail = process.services.mail.clients.clone();
        let words = [&b"_WATCH"[..], key.as_bytes()];
        let proposal = internal_request::proposal(GroupId(0), &words, mail, client);
        self.record(client, Vec::new(), RoutedKind::Watch(home));
        self.propose(client, &key, proposal.expect("the command exists"));
    }

    fn look_at_watched(&mut self, client: usize, watch: Watch) {
        let name = places::counter(HOMES[watch.home]);
        self.clients[client].watched = Some(watch);
        self.read_as(client, &name, RoutedKind::Look);
    }

    /// Sets a watched counter by MULTI, SET and EXEC, as a connection does.
    fn swap(&mut self, client: usize, watch: &Watch, number: i64) {
        let key = places::counter(HOMES[watch.home]);
        let Some(process) = &self.nodes[&self.clients[client].node].running else {
            return;
        };
        let state = if group_of(process.routes().as_ref(), &key) == watch.group {
            watch.state
        } else {
            WatchState::CHANGED
        };
        let next = number + 1;
        let words: Words = vec![
            b"SET".to_vec(),
            key.clone().into_bytes(),
            next.to_string().into(),
        ];
        let watched = Watched {
            database: 0,
            key: key.clone().into_bytes(),
            state,
        };
        let proposal = requests::transaction(&[words], vec![watched], client);
        let parts = vec![(key.clone(), Operation::Increment)];
        self.record(client, parts, RoutedKind::Swap(next));
        self.propose(client, &key, proposal);
    }

    fn aside(&mut self, client: usize, home: usize) {
        let words = mixed::command(&mut self.rng, HOMES[home]);
        self.counts.scripts += u64::from(scripts::is_script(&words));
        let proposal = requests::pipeline(&[words], client);
        self.record(client, Vec::new(), RoutedKind::Aside);
        self.propose(client, &format!("{}mixed:", HOMES[home]), proposal);
    }

    fn write_stays(&mut self, client: usize, home: usize) {
        let mut words: Words = vec![b"MSET".to_vec()];
        for key in self.stays_of(home) {
            words.push(key);
            words.push(b"here".to_vec());
        }
        let proposal = requests::pipeline(&[words], client);
        self.record(client, Vec::new(), RoutedKind::Stays(home));
        self.propose(client, &places::lasting(HOMES[home], 0), proposal);
    }

    pub(super) fn stays_of(&self, home: usize) -> Vec<Vec<u8>> {
        let keys = (0..self.plan.ballast + LEAST_STAYS).map(|n| places::lasting(HOMES[home], n));
        keys.map(String::into_bytes).collect()
    }

    pub(super) fn piece(&mut self, client: usize) -> Vec<u8> {
        let values = &mut self.clients[client].values;
        *values += 1;
        format!("{client:02}-{values:05};").into_bytes()
    }

    pub(super) fn record(
        &mut self,
        client: usize,
        parts: Vec<(String, Operation)>,
        kind: RoutedKind,
    ) {
        let now = self.now;
        let parts = parts.into_iter().map(|(name, operation)| {
            let begun = self
                .history
                .begin(client as u32, &name, operation.clone(), now);
            (begun, name, operation)
        });
        let parts = parts.collect();
        let client = &mut self.clients[client];
        client.asks += 1;
        client.asked = Some(RoutedRequest {
            since: now,
            serial: client.asks,
            parts,
            kind,
            group: GroupId(0),
            retry_policy: None,
            waits: None,
        });
        self.counts.operations += 1;
    }

    /// Submits a request to the group of its key, according to the client's node.
    pub(super) fn propose(&mut self, client: usize, key: &str, mut proposal: Box<Proposal>) {
        let node = self.clients[client].node;
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        proposal.request.target = group_of(process.routes().as_ref(), key).into();
        proposal.mailbox = process.services.mail.clients.clone();
        if let Some(asked) = &mut self.clients[client].asked {
            asked.group = proposal.request.group();
        }
        self.submit(node, proposal);
    }

    /// Submits a proposal to its group: to the group replica on this node, or to the request
    /// sender.
    pub(super) fn submit(&mut self, node: u64, proposal: Box<Proposal>) {
        let running = self.nodes.get_mut(&node);
        let Some(process) = running.and_then(Node::process_mut) else {
            return;
        };
        let group = proposal.request.group();
        let group_replica = process.group_replicas.get_mut(&group);
        match group_replica.filter(|group_replica| group_replica.shared.standing().takes_part()) {
            Some(group_replica) => {
                group_replica.proposals.push(proposal);
                self.wake(node, group, 200);
            }
            None => self.deliver_to_cluster_node(node, Delivery::Proposal(proposal)),
        }
    }
}

/// The group to which a node sends requests for a key.
pub(super) fn group_of(routes: Option<&Routes>, key: &str) -> GroupId {
    match routes.map(|routes| routes.of_keys([key.as_bytes()])) {
        Some(Route::To(Target::Group(group))) => group,
        _ => GroupId(0),
    }
}
