//! [`RosterService`]: connects a node's roster with its links, its disk and the root group.
//!
//! Its thread carries the exchange, and *searches*: while a link that is wanted stays down, it calls
//! that node and the seeds, because one of the two may have moved, or may not know the other.
//!
//! If the roster cannot be written it is in force all the same, and the node keeps trying. The
//! threads end by themselves soon after the node, and write nothing once it has ended.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_directory::cluster_file::{Address, Cluster};
use bailiwick_directory::node_key::PublicKey;
use bailiwick_frame::KnownError;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::{Host, NodeServices, ROOT_GROUP};
use bailiwick_group::service::Service;
use bailiwick_replication::link::{Frame, Hello, IncomingCall, LinkState};
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::{ChangeSignal, FileWriter, Task, Wait, threads};
use parking_lot::Mutex;

use super::{Roster, RosterExchange, RosterRow, Seed};

/// Maximum time between two looks at the root group and the links.
const TICK: Duration = Duration::from_millis(250);
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of missing nodes that one search calls, and of the addresses of a seed.
const SEARCHED_MAX: usize = 3;
/// Maximum number of calls that are made or answered at once, and of those that wait.
const CALLS_MAX: usize = 64;

/// What the service needs to know of its node.
pub struct RosterConfig {
    /// The cluster as this node's file or flags describe it.
    pub given: Cluster,
    /// Addresses at which to look for the cluster, and the password for those of clients.
    pub seeds: Vec<Address>,
    pub password: Vec<u8>,
    /// True if no node may join, because this one founds another cluster at its next start.
    pub has_memory_shards: bool,
    /// Called when the nodes have changed; with `None` if this one was forgotten.
    pub on_change: Box<dyn Fn(Option<Arc<Cluster>>) + Send + Sync>,
}

/// A node's part in the roster of its cluster.
pub struct RosterService {
    pub(super) host: Arc<Host>,
    pub(super) core: Arc<NodeCore>,
    pub(super) given_rows: Vec<RosterRow>,
    pub(super) config: RosterConfig,
    state: Mutex<RosterState>,
    writer: Arc<FileWriter>,
    /// A copy for threads that must not wait while the roster is written.
    forgotten: Mutex<BTreeSet<NodeId>>,
    /// Holds a few events for each link and change.
    events: Sender<RosterEvent>,
    queued: ChangeSignal,
    /// Each call under way holds a clone.
    calls: Arc<()>,
}

struct RosterState {
    exchange: RosterExchange,
    /// The exchange's count of changes when the roster was last put in force.
    enforced: Option<u64>,
}

type RosterCall = Box<dyn FnOnce(&Arc<RosterService>) + Send>;

enum RosterEvent {
    Up(NodeId),
    Down(NodeId),
    Frames(NodeId, Vec<Frame>),
}

impl RosterService {
    /// Puts a roster in force, and starts the threads.
    pub fn start(
        core: &Arc<NodeCore>,
        host: &Arc<Host>,
        roster: Roster,
        config: RosterConfig,
    ) -> Arc<Self> {
        let ((events, received), (queue, calls)) = (mpsc::channel(), mpsc::sync_channel(CALLS_MAX));
        let service = Arc::new(Self {
            host: host.clone(),
            core: core.clone(),
            given_rows: RosterRow::all_of(&config.given),
            config,
            state: Mutex::new(RosterState {
                exchange: RosterExchange::new(roster),
                enforced: None,
            }),
            writer: FileWriter::new("roster-file"),
            events,
            queued: ChangeSignal::default(),
            forgotten: Mutex::default(),
            calls: Arc::default(),
        });
        service.update(&mut |_| {});
        host.set_call_queue(queue);
        let (exchanging, answering) = (service.clone(), service.clone());
        threads::spawn_early("roster", move || exchanging.run(&received));
        threads::spawn_early("roster-calls", move || answering.answer_calls(&calls));
        service
    }

    /// Whether the cluster has forgotten a node.
    #[must_use]
    pub fn is_forgotten(&self, node: NodeId) -> bool {
        self.forgotten.lock().contains(&node)
    }

    pub(super) fn roster(&self) -> Roster {
        self.state.lock().exchange.roster().clone()
    }

    /// Changes the roster, adds what this node knows best, and puts the result in force.
    pub(super) fn update(&self, change: &mut dyn FnMut(&mut RosterExchange)) {
        let mut state = self.state.lock();
        change(&mut state.exchange);
        let is_used = !state.exchange.roster().rows.is_empty();
        if is_used {
            state.exchange.merge(&self.given_rows);
            let correction = self.correction(state.exchange.roster());
            state.exchange.merge(correction.as_slice());
        }
        for (to, payload) in state.exchange.take_messages() {
            let frame = Service::Roster.frame(payload);
            // What a link loses is found missing in its next session.
            self.host.links().send(to, frame);
        }
        let changes = state.exchange.changes();
        let is_changed = is_used && state.enforced.replace(changes) != Some(changes);
        if is_changed {
            // A node that was forgotten ends when that is in force, and must still know it afterwards.
            self.save(state.exchange.roster().clone());
            self.enforce(state.exchange.roster());
        } else {
            self.writer.retry();
        }
    }

    fn save(&self, roster: Roster) {
        let (core, host) = (self.core.clone(), self.host.clone());
        self.writer
            .write(move || match core.attention.has(Condition::Ended) {
                true => Ok(()),
                false => roster.save(host.data()).map_err(|error| error.to_string()),
            });
    }

    fn correction(&self, roster: &Roster) -> Option<RosterRow> {
        let id = self.host.me().node;
        let mut own = self
            .given_rows
            .iter()
            .find(|row| row.entry.id == id)?
            .clone();
        let known = roster.row(id)?;
        if known.is_joined && known.entry.key != Some(self.host.key().public()) {
            // A file has given this node the number of another one.
            return None;
        }
        let root = self.core.group_replicas.get(ROOT_GROUP);
        own.was_in_root = root.is_some_and(|root| root.standing().takes_part());
        roster.correction(&own)
    }

    fn enforce(&self, roster: &Roster) {
        let (own, given) = (self.host.me().node, &self.config.given);
        let forgotten = roster.rows().filter(|row| row.is_forgotten);
        *self.forgotten.lock() = forgotten.map(|row| row.entry.id).collect();
        let unlisted = roster
            .rows()
            .filter(|row| given.node(row.entry.id).is_none());
        let names = unlisted.map(|row| (row.entry.id, row.certificate_name.clone()));
        self.host.links().set_certificate_names(names.collect());
        let cluster = Arc::new(roster.apply_to(given, own));
        (self.config.on_change)((!roster.is_forgotten(own)).then(|| cluster.clone()));
        self.host.set_cluster(cluster);
    }

    fn run(self: &Arc<Self>, events: &Receiver<RosterEvent>) {
        let mut search_at = Instant::now() + TICK;
        Task::new("roster").run(&Wait::unlimited().on(&self.queued), &mut || {
            let forgotten = self.forgotten_by_root();
            self.update(&mut |exchange| {
                for event in events.try_iter() {
                    event.deliver(exchange);
                }
                if !forgotten.is_empty() {
                    exchange.merge(&self.given_rows);
                    forgotten.iter().for_each(|node| exchange.forget(*node));
                }
            });
            if Instant::now() >= search_at {
                search_at = Instant::now() + SEARCH_INTERVAL;
                self.search();
            }
            Ok(self.core.pace(TICK))
        });
    }

    /// From here the decision spreads even if the node that asked for it has crashed.
    fn forgotten_by_root(&self) -> Vec<NodeId> {
        let root = self.core.group_replicas.get(ROOT_GROUP);
        let state = root.as_ref().and_then(|root| root.state_unless_held());
        let numbers = state.iter().flat_map(|state| state.nodes.forgotten());
        numbers.copied().map(NodeId).collect()
    }

    fn search(self: &Arc<Self>) {
        let is_used = self.state.lock().enforced.is_some();
        let mut missing = self.host.link_status();
        missing.retain(|link| match link.state {
            // A node of a file may have been forgotten before it ever had a roster.
            LinkState::Refused => {
                is_used
                    || link
                        .last_error
                        .iter()
                        .any(|it| KnownError::NotAPeer.matches(it))
            }
            state => is_used && matches!(state, LinkState::Connecting | LinkState::Down),
        });
        // Searches that wait for a name server must leave room for the calls of other nodes.
        if missing.is_empty() || Arc::strong_count(&self.calls) > CALLS_MAX / 2 {
            return;
        }
        fastrand::shuffle(&mut missing);
        let peers = missing
            .iter()
            .filter_map(|link| link.address.parse::<Address>().ok());
        // The status of the link tells the operator why a node is not reached.
        for peer in peers.take(SEARCHED_MAX) {
            self.spawn_call(Box::new(move |this| drop(this.compare_with(&peer))));
        }
        if let Some(seed) = fastrand::choice(&self.config.seeds).cloned() {
            self.spawn_call(Box::new(move |this| this.search_at(&seed)));
        }
    }

    /// Calls some addresses of a seed, each by itself: the first to answer would be this node's own.
    fn search_at(self: &Arc<Self>, seed: &Address) {
        let mut addresses = seed.resolve().unwrap_or_default();
        fastrand::shuffle(&mut addresses);
        for address in addresses.into_iter().take(SEARCHED_MAX) {
            self.spawn_call(Box::new(move |this| {
                if let Ok(Seed::Member(peer)) =
                    Seed::at(&address.into(), &this.security(), &this.config.password)
                {
                    drop(this.compare_with(&peer));
                }
            }));
        }
    }

    fn answer_calls(self: &Arc<Self>, calls: &Receiver<IncomingCall>) {
        while !self.has_ended() {
            match calls.recv_timeout(SEARCH_INTERVAL) {
                Ok(call) => self.spawn_call(Box::new(move |this| {
                    let reply = this.answer(&call.request);
                    call.reply(reply);
                })),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Gives a call a thread, since it may wait for a majority that the next call restores. Without
    /// room it is dropped, and made again later.
    fn spawn_call(self: &Arc<Self>, call: RosterCall) {
        if Arc::strong_count(&self.calls) <= CALLS_MAX {
            let (this, counted) = (self.clone(), self.calls.clone());
            let _ = threads::spawn("roster-call", move || {
                call(&this);
                drop(counted);
            });
        }
    }

    fn push(&self, event: RosterEvent) {
        // Sending only fails when the node has ended.
        let _ = self.events.send(event);
        self.queued.notify();
    }

    fn has_ended(&self) -> bool {
        self.core.attention.has(Condition::Ended)
    }
}

impl RosterEvent {
    fn deliver(self, exchange: &mut RosterExchange) {
        match self {
            Self::Up(node) => exchange.link_up(node),
            Self::Down(node) => exchange.link_down(node),
            Self::Frames(from, frames) => {
                frames
                    .iter()
                    .for_each(|frame| exchange.receive(from, &frame.payload));
            }
        }
    }
}

// Sending only fails when the node has ended.
impl NodeServices for RosterService {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, hello: &Hello) {
        if hello.level.has(Feature::JOINING) {
            self.push(RosterEvent::Up(hello.node));
        }
    }

    fn down(&self, node: NodeId) {
        self.push(RosterEvent::Down(node));
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        self.push(RosterEvent::Frames(from, frames));
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}
