//! The thread that connects the exchange of tables with the links and with the root group's state.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bailiwick_authority::cluster_table::ClusterTable;
use bailiwick_cluster::NodeCore;
use bailiwick_control::open;
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::{Host, NodeServices, ROOT_GROUP};
use bailiwick_group::service::Service;
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::{ChangeSignal, NextTurn, Task, Wait, rare};

use super::{CopyState, TableCopy, TableKeeper};

/// Maximum time between two looks at the root group; shorter while clients wait for the start.
const TICK: Duration = Duration::from_millis(100);
const STARTING_TICK: Duration = Duration::from_millis(10);
/// Time before a node passes on a table that it did not make. By then most peers have it from its
/// author, and say so.
const RELAY_DELAY: Duration = Duration::from_millis(200);
/// Time for which a restarted node waits to hear of newer tables. After it, those that it knew hold:
/// a region must be able to start while it is cut off.
const START_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum time for which the ring's thread waits until a table is in force.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The receiver of messages about one table. Its queue holds a few events for each link and change.
struct TableService {
    service: Service,
    queue: mpsc::Sender<(Service, TableEvent)>,
    queued: ChangeSignal,
}

impl TableService {
    fn push(&self, event: TableEvent) {
        // Sending only fails when the node has ended.
        let _ = self.queue.send((self.service, event));
        self.queued.notify();
    }
}

enum TableEvent {
    Up(Hello),
    Down(NodeId),
    Frames(NodeId, Vec<Frame>),
    /// A table from the ring. The sender is dropped when it is in force.
    Table(ClusterTable, mpsc::Sender<()>),
}

impl NodeServices for TableService {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, hello: &Hello) {
        self.push(TableEvent::Up(*hello));
    }

    fn down(&self, node: NodeId) {
        self.push(TableEvent::Down(node));
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        self.push(TableEvent::Frames(from, frames));
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}

    fn heard(&self, _: NodeId, message: &[u8]) {
        if let Ok(table) = ClusterTable::take(&mut Reader::new(message)) {
            let (sender, installed) = mpsc::channel();
            self.push(TableEvent::Table(table, sender));
            let _ = installed.recv_timeout(INSTALL_TIMEOUT);
        }
    }
}

/// Handles the events of one table, given the start of the thread; true if the node is sure of it.
type TableTurn = Box<dyn FnMut(Vec<TableEvent>, Instant) -> bool + Send>;

/// The thread that passes on all tables of a node.
pub struct TableThread {
    core: Arc<NodeCore>,
    queue: mpsc::Sender<(Service, TableEvent)>,
    queued: ChangeSignal,
    events: mpsc::Receiver<(Service, TableEvent)>,
    tables: Vec<(Service, TableTurn)>,
    /// True if the node has a copy of a table that was added, which shows that it has served.
    has_copy: bool,
}

impl TableThread {
    /// Prepares a thread without any tables.
    pub fn new(core: Arc<NodeCore>) -> Self {
        let (queue, events) = mpsc::channel();
        Self {
            core,
            queue,
            queued: ChangeSignal::default(),
            events,
            tables: Vec::new(),
            has_copy: false,
        }
    }

    /// Adds a table, and returns its receiver for the links. Must be called before the node's groups
    /// start.
    pub fn add(
        &mut self,
        keeper: Arc<impl TableKeeper>,
        host: &Host,
    ) -> (Service, Arc<dyn NodeServices>) {
        let (service, mut state) = (keeper.copy().kind.service, keeper.copy().state.lock());
        // A node that has served before would have a copy if it had heard of the table.
        let has_served = self.has_copy
            || host.known_groups().iter().any(|group| *group != ROOT_GROUP)
            || open::stored_prefixes(host.data().path()).is_ok_and(|it| !it.is_empty());
        if has_served && !state.cache_is_damaged {
            state.exchange.set_informed();
        }
        self.has_copy |= state.exchange.table().exists();
        let mut relay = TableRelay {
            version: state.exchange.table().version,
            due_at: Instant::now(),
        };
        drop(state);
        let turn = move |events, started| take_turn(&keeper, events, started, &mut relay);
        self.tables.push((service, Box::new(turn)));
        let (queue, queued) = (self.queue.clone(), self.queued.clone());
        (
            service,
            Arc::new(TableService {
                service,
                queue,
                queued,
            }),
        )
    }

    /// Runs until the node has ended, and calls `on_ready` once it may serve data.
    pub fn run(mut self, on_ready: impl FnOnce()) {
        let (started, mut on_ready) = (Instant::now(), Some(on_ready));
        Task::new("cluster-tables").run(&Wait::unlimited().on(&self.queued), &mut || {
            let mut events = Vec::from_iter(self.events.try_iter());
            rare::delay("cluster-tables-turn");
            let mut is_ready = true;
            for (service, turn) in &mut self.tables {
                let own = events.extract_if(.., |(of, _)| of == service);
                is_ready &= turn(own.map(|(_, event)| event).collect(), started);
            }
            if let Some(on_ready) = on_ready.take_if(|_| is_ready) {
                on_ready();
            }
            // A large cluster takes long to start, and a demo has hundreds of these threads.
            let is_mesh = self.core.host().is_none_or(|host| host.links().is_mesh());
            Ok(match on_ready.is_some() && is_mesh {
                true => NextTurn::After(STARTING_TICK),
                false => self.core.pace(TICK),
            })
        });
    }
}

/// The time from which a version is passed on.
struct TableRelay {
    version: u64,
    due_at: Instant,
}

impl TableRelay {
    fn is_due(&mut self, version: u64) -> bool {
        if std::mem::replace(&mut self.version, version) != version {
            self.due_at = Instant::now() + RELAY_DELAY;
        }
        Instant::now() >= self.due_at
    }
}

fn take_turn(
    keeper: &Arc<impl TableKeeper>,
    events: Vec<TableEvent>,
    started: Instant,
    relay: &mut TableRelay,
) -> bool {
    let copy = keeper.copy();
    let root = copy.root_table();
    let mut state = copy.state.lock();
    for event in events {
        handle(&**keeper, &mut state, event);
    }
    if let Some((table, _)) = &root {
        state.exchange.note_seen(table.version);
        keeper.install(&mut state, table.clone());
    }
    check_readiness(&mut state, root.map(|(_, is_newest)| is_newest), started);
    copy.writer.retry();
    if state.is_ready {
        keeper.tick(&mut state);
    }
    let relays = relay.is_due(state.exchange.table().version);
    copy.send(&mut state, relays);
    copy.state_changed.notify_all();
    state.is_ready
}

fn handle<K: TableKeeper>(keeper: &K, state: &mut CopyState<K::Local>, event: TableEvent) {
    let feature = keeper.copy().kind.feature;
    match event {
        TableEvent::Up(hello) if hello.level.has(feature) => state.exchange.link_up(hello.node),
        // No table is made while such a node is linked, and it will never confirm that.
        TableEvent::Up(_) => set_ready(state),
        TableEvent::Table(table, _installed) => {
            state.exchange.note_seen(table.version);
            keeper.install(state, table);
        }
        TableEvent::Down(node) => state.exchange.link_down(node),
        TableEvent::Frames(from, frames) => {
            for frame in frames {
                if let Some(table) = state.exchange.receive(from, &frame.payload) {
                    keeper.install(state, table);
                }
            }
        }
    }
}

impl<L> TableCopy<L> {
    /// Returns the table of this node's replica of the root group, if that has any data, and whether
    /// it is certainly the newest. From here a table spreads even if its author has crashed.
    fn root_table(&self) -> Option<(ClusterTable, bool)> {
        let (root, of_root) = (self.core.group_replicas.get(ROOT_GROUP)?, self.kind.of_root);
        if let Some(state) = root.readable(false) {
            return Some((of_root(&state).clone(), true));
        }
        let state = root.state_unless_held()?;
        (state.keyspace.databases() > 0).then(|| (of_root(&state).clone(), false))
    }
}

/// `root_is_newest` is `None` if this node has no data of the root group.
fn check_readiness<L>(state: &mut CopyState<L>, root_is_newest: Option<bool>, started: Instant) {
    state.is_confirmed |= root_is_newest == Some(true) || state.exchange.is_confirmed();
    let has_copy =
        state.exchange.is_informed() || root_is_newest.is_some() && !state.cache_is_damaged;
    let has_waited = has_copy && started.elapsed() >= START_TIMEOUT;
    if !state.is_ready && (state.is_confirmed || has_waited) {
        set_ready(state);
    }
}

fn set_ready<L>(state: &mut CopyState<L>) {
    state.is_ready = true;
    state.exchange.set_informed();
}
