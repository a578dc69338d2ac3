//! The thread that connects the exchange of users with the links and with the root group's state.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bailiwick_cluster::attention::Condition;
use bailiwick_cluster::group::{Host, NodeServices, ROOT_GROUP};
use bailiwick_cluster::node_key::PublicKey;
use bailiwick_cluster::open;
use bailiwick_cluster::service::Service;
use bailiwick_keyspace::codec::Reader;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::user_table::UserTable;

use super::{ClusterUsers, UsersState};

/// Maximum time between two looks at the root group; shorter while clients wait for the start.
const TICK: Duration = Duration::from_millis(100);
const STARTING_TICK: Duration = Duration::from_millis(10);
/// Time before a node passes on a table that it did not make. By then most peers have it from its
/// author, and say so.
const RELAY_DELAY: Duration = Duration::from_millis(200);
/// Time for which a restarted node waits to hear of newer users. After it, those that it knew hold:
/// a region must be able to start while it is cut off.
const START_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum time for which the ring's thread waits until a table is in force.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The receiver of messages about users. Its queue holds a few events for each link and change.
pub struct UserService(mpsc::Sender<UserEvent>);

enum UserEvent {
    Up(Hello),
    Down(NodeId),
    Frames(NodeId, Vec<Frame>),
    /// A table from the ring. The sender is dropped when it is in force.
    Table(UserTable, mpsc::Sender<()>),
}

impl NodeServices for UserService {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    // Sending only fails when the node has ended.
    fn up(&self, hello: &Hello) {
        let _ = self.0.send(UserEvent::Up(*hello));
    }

    fn down(&self, node: NodeId) {
        let _ = self.0.send(UserEvent::Down(node));
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        let _ = self.0.send(UserEvent::Frames(from, frames));
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}

    fn heard(&self, _: NodeId, message: &[u8]) {
        if let Ok(table) = UserTable::take(&mut Reader::new(message)) {
            let (sender, installed) = mpsc::channel();
            let _ = self.0.send(UserEvent::Table(table, sender));
            let _ = installed.recv_timeout(INSTALL_TIMEOUT);
        }
    }
}

impl ClusterUsers {
    /// Returns the receiver for the links, and the body of the thread, which calls `on_ready` once
    /// the node may serve data. Must be called before the node's groups start.
    pub fn service(
        self: Arc<Self>,
        host: &Host,
        on_ready: Box<dyn FnOnce() + Send>,
    ) -> (Arc<UserService>, impl FnOnce() + Send + use<>) {
        let mut state = self.state.lock();
        // A node that has served before would have a copy if it had heard of users.
        let has_served = host.known_groups().iter().any(|group| *group != ROOT_GROUP)
            || open::stored_prefixes(host.data().path()).is_ok_and(|it| !it.is_empty());
        if has_served && !state.cache_is_damaged {
            state.exchange.set_informed();
        }
        state.received_at = None;
        drop(state);
        let (sender, events) = mpsc::channel();
        (Arc::new(UserService(sender)), move || {
            self.run(&events, on_ready)
        })
    }

    fn run(
        self: &Arc<Self>,
        events: &mpsc::Receiver<UserEvent>,
        on_ready: Box<dyn FnOnce() + Send>,
    ) {
        let (started, mut on_ready) = (Instant::now(), Some(on_ready));
        while !self.core.attention.has(Condition::Ended) {
            // A large cluster takes long to start, and a demo has hundreds of these threads.
            let is_mesh = self.core.host().is_none_or(|host| host.links().is_mesh());
            let first = events.recv_timeout(if on_ready.is_some() && is_mesh {
                STARTING_TICK
            } else {
                self.core.pace(TICK)
            });
            let root = self.root_table();
            let mut state = self.state.lock();
            for event in first.into_iter().chain(events.try_iter()) {
                self.handle(&mut state, event);
            }
            if let Some((table, _)) = &root {
                self.install(&mut state, table.clone());
            }
            check_readiness(&mut state, root.map(|(_, is_newest)| is_newest), started);
            self.tick(&mut state);
            let on_ready = on_ready.take_if(|_| state.is_ready);
            drop(state);
            self.state_changed.notify_all();
            on_ready.into_iter().for_each(|on_ready| on_ready());
        }
    }

    fn handle(&self, state: &mut UsersState, event: UserEvent) {
        match event {
            UserEvent::Up(hello) if hello.level >= Level::V6 => state.exchange.link_up(hello.node),
            // No table is made while such a node is linked, and it will never confirm that.
            UserEvent::Up(_) => set_ready(state),
            UserEvent::Table(table, _installed) => self.install(state, table),
            UserEvent::Down(node) => state.exchange.link_down(node),
            UserEvent::Frames(from, frames) => {
                for frame in frames {
                    if let Some(table) = state.exchange.receive(from, &frame.payload) {
                        self.install(state, table);
                    }
                }
            }
        }
    }

    fn tick(self: &Arc<Self>, state: &mut UsersState) {
        if state.cache_is_behind {
            self.save(state);
        }
        if state.is_ready {
            self.start_import(state);
        }
        let relays = state
            .received_at
            .is_none_or(|at| at.elapsed() >= RELAY_DELAY);
        self.send(state, relays);
    }

    /// Returns the table of this node's replica of the root group, if that has any data, and whether
    /// it is certainly the newest. From here a table spreads even if its author has crashed.
    fn root_table(&self) -> Option<(UserTable, bool)> {
        let root = self.core.group_replicas.get(ROOT_GROUP)?;
        if let Some(state) = root.readable(false) {
            return Some((state.users.clone(), true));
        }
        let state = root.state_unless_held()?;
        (state.keyspace.databases() > 0).then(|| (state.users.clone(), false))
    }

    pub(super) fn send(&self, state: &mut UsersState, with_tables: bool) {
        let Some(host) = self.core.host() else {
            return;
        };
        for (to, payload) in state.exchange.take_messages(with_tables) {
            let frame = Service::Users.frame(payload);
            // What a link loses is sent again in its next session.
            host.links().send(to, frame);
        }
    }
}

/// `root_is_newest` is `None` if this node has no data of the root group.
fn check_readiness(state: &mut UsersState, root_is_newest: Option<bool>, started: Instant) {
    state.is_confirmed |= root_is_newest == Some(true) || state.exchange.is_confirmed();
    let has_copy =
        state.exchange.is_informed() || root_is_newest.is_some() && !state.cache_is_damaged;
    let has_waited = has_copy && started.elapsed() >= START_TIMEOUT;
    if !state.is_ready && (state.is_confirmed || has_waited) {
        set_ready(state);
    }
}

fn set_ready(state: &mut UsersState) {
    state.is_ready = true;
    state.exchange.set_informed();
}
