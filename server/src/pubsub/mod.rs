//! Messages that clients send to each other through channels.
//!
//! [`PubSub`] is a node's part. Its [`SubscriptionTable`] has the subscriptions of the node's
//! clients, and its [`Exchange`] knows which other nodes have listeners. A message goes at once
//! into the push queues of the node's own listeners and, over the links, to the nodes that want
//! it. It is not logged: clients that are not connected at that moment do not get it.
//!
//! **Interest.** Each node tells all others the names that it has listeners for, so that a message
//! travels only where it is wanted. A subscription is acknowledged when every linked node knows of
//! it (or after [`HEARD_WITHIN`]), because a client may tell others of its subscription, and they
//! may publish on any node. Sending every message to every node would save that round trip, but
//! each message would have to cross the links to all nodes.
//!
//! **Order.** Messages from one connection arrive in their order, at each listener. Messages of
//! different publishers have no order.
//!
//! **Failures.** Nothing ever waits for a slow listener. A client whose push queue exceeds its
//! limit is disconnected. So are the subscribers of a channel whose messages another node had to
//! drop, because the link was too slow or down for too long (`outbox`).
//!
//! Invariant: a node's subscription table and its announced interest change under one lock, so that
//! others learn of changes in their order.

mod exchange;
mod interest;
mod message;
mod outbox;
mod publishers;
mod relay;
mod series;
mod startup;
mod stems;
mod subscriptions;
mod summary;
mod unconfirmed;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_cluster::overlay::Overlay;
use bailiwick_directory::node_key::PublicKey;
use bailiwick_group::group::NodeServices;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::{NextTurn, Task, Wait, rare};

pub use exchange::{Exchange, SubscriberCounts, SubscriberQuery};
pub use message::{Message, Publication, Push, limit_of};
pub use relay::{GroupRole, SeriesRelay};
pub use series::SeriesId;
pub use subscriptions::{SubscriberCount, SubscriptionKind, SubscriptionTable, Subscriptions};
pub use unconfirmed::UnconfirmedSubscriptions;
pub use wire::TrackingNote;

use crate::clients::Client;
use bailiwick_settings::config::OutputBufferLimits;

/// Maximum time for which a subscription waits until other nodes know of it.
pub const HEARD_WITHIN: Duration = Duration::from_secs(1);
/// Interval at which the end of the node's start is looked for.
pub const STARTUP_POLL: Duration = Duration::from_millis(10);
/// Maximum time for which a shutdown waits for the outboxes, and the interval of its checks.
const DRAINED_WITHIN: Duration = Duration::from_secs(2);
const DRAIN_POLL: Duration = Duration::from_millis(5);

/// The part of the node that handles what the exchange does not. The exchange's thread calls it, so
/// it must not block.
pub trait ExchangeObserver {
    /// Whether a message from another node goes to this node's Redis Cluster clients, too.
    fn is_for_clusters(&self, message: &Message<'_>, reporter: Option<NodeId>) -> bool;
    /// Whether clients take the cluster for one Redis, whose crash would disconnect its subscribers.
    fn shows_standalone(&self) -> bool;
    /// Whether events travel in series, so that other messages are those of clients.
    fn has_series(&self) -> bool;
    /// Whether the node does not serve keys yet.
    fn is_loading(&self) -> bool;
    /// Whether the node still applies entries from before its start.
    fn is_catching_up(&self) -> bool;
    /// Returns the limits for data that waits for clients.
    fn limits(&self) -> OutputBufferLimits;
    /// Returns this node's part in a group.
    fn role(&self, group: GroupId) -> GroupRole;
    /// Handles a note about keys from another node.
    fn hear(&self, from: NodeId, note: TrackingNote);
    /// Handles the end of a link.
    fn down(&self, node: NodeId);
    /// Called after each batch of events, and regularly if there are none.
    fn tick(&self);
    /// Like `tick`, but at most every 50 ms.
    fn review(&self);
    /// Whether a tick would have nothing to do.
    fn is_idle(&self) -> bool;
}

/// The number of subscriptions that match a message.
#[derive(Clone, Copy)]
pub struct Receivers {
    /// Those of this node's clients.
    pub here: u64,
    /// Those that other nodes have announced.
    pub elsewhere: u64,
}

impl Receivers {
    /// The reply to `PUBLISH`.
    #[must_use]
    pub fn count(self, is_cluster_wide: bool) -> i64 {
        let elsewhere = if is_cluster_wide { self.elsewhere } else { 0 };
        self.here.saturating_add(elsewhere) as i64
    }
}

/// A node's part in publishing.
pub struct PubSub {
    subscription_table: SubscriptionTable,
    exchange: Exchange,
    series: relay::SeriesTable,
    startup: startup::PubSubStartup,
    is_foreign: Box<IsForeignChannel>,
}

/// Callback that tells whether another node is the master of a shard channel's slot.
type IsForeignChannel = dyn Fn(&[u8]) -> bool + Send + Sync;

impl NodeServices for PubSub {
    fn admit_key(&self, _: &Hello, _: PublicKey) -> Result<(), PublicKey> {
        Ok(())
    }

    fn up(&self, hello: &Hello) {
        self.exchange.up(*hello);
    }

    fn down(&self, node: NodeId) {
        self.exchange.down(node);
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        self.exchange.received(from, frames);
    }

    fn called_for(&self, _: NodeId, _: GroupId) {}
}

impl PubSub {
    /// Creates it without subscriptions and links.
    #[must_use]
    pub fn new(is_foreign: Box<IsForeignChannel>) -> Self {
        Self {
            subscription_table: SubscriptionTable::default(),
            exchange: Exchange::default(),
            series: relay::SeriesTable::default(),
            startup: startup::PubSubStartup::default(),
            is_foreign,
        }
    }

    /// Whether a message is of a shard channel that Redis Cluster clients get from another node.
    #[must_use]
    pub fn is_foreign(&self, message: &Message<'_>) -> bool {
        message.is_sharded && (self.is_foreign)(message.channel)
    }

    /// Returns the subscriptions of the node's clients.
    #[must_use]
    pub fn subscription_table(&self) -> &SubscriptionTable {
        &self.subscription_table
    }

    /// Sends a message to all listeners.
    pub fn publish(&self, message: &Message<'_>, limits: &OutputBufferLimits) -> Receivers {
        let table = &self.subscription_table;
        Receivers {
            here: table.deliver(message, limits, || !self.is_foreign(message)) as u64,
            elsewhere: self.exchange.forward(message),
        }
    }

    /// Returns what [`PubSub::publish`] would.
    #[must_use]
    pub fn receivers(&self, message: &Message<'_>) -> Receivers {
        Receivers {
            here: self.subscription_table.receivers(message) as u64,
            elsewhere: self.exchange.receivers(message),
        }
    }

    /// Whether any node has subscribers.
    #[must_use]
    pub fn has_listeners(&self) -> bool {
        self.subscription_table.has_listeners() || self.exchange.is_wanted.load(Ordering::Relaxed)
    }

    /// Like [`SubscriptionTable::listeners`], for this node and the linked ones.
    #[must_use]
    pub fn listeners(&self, channels: &[&[u8]], max: usize) -> (Vec<SubscriberCount>, bool) {
        let (here, is_part_here) = self.subscription_table.listeners(channels, max);
        let (elsewhere, is_part_elsewhere) = self.exchange.listeners(channels, max);
        let mut sums = BTreeMap::new();
        for (kind, name, count) in here.into_iter().chain(elsewhere) {
            *sums.entry((kind, name)).or_default() += count;
        }
        let sums = sums
            .into_iter()
            .map(|((kind, name), sum)| (kind, name, sum));
        (sums.collect(), is_part_here || is_part_elsewhere)
    }

    /// Subscribes a client.
    pub fn subscribe(&self, kind: SubscriptionKind, name: &[u8], client: &Arc<Client>) {
        let mut tables = self.subscription_table.write();
        match tables.add(kind, name, client) {
            true => self.exchange.announce(&tables, kind, name, true),
            false => self.exchange.announce_count(&tables, kind, name),
        }
    }

    /// Waits until other nodes know of the subscriptions so far, for at most [`HEARD_WITHIN`].
    /// `with_counts`, nodes that are not far also have to know the numbers of subscribers.
    pub async fn await_heard(&self, with_counts: bool) {
        if let Some(ack) = self.exchange.heard(with_counts) {
            self.exchange.await_heard(ack).await;
        }
    }

    /// Waits until the invalidations that have arrived from other nodes are in the clients' queues.
    pub async fn catch_up(&self) {
        self.exchange.catch_up(false).await;
    }

    /// The same for messages, too.
    pub async fn catch_up_with_messages(&self) {
        self.exchange.catch_up(true).await;
    }

    /// Has the observer's tick run soon.
    pub fn wake(&self) {
        self.exchange.arrived.notify();
    }

    /// Removes a subscription.
    pub fn unsubscribe(&self, kind: SubscriptionKind, name: &[u8], client: u64) {
        let mut tables = self.subscription_table.write();
        if tables.remove(kind, name, client) {
            self.exchange.announce(&tables, kind, name, false);
        } else {
            self.exchange.announce_count(&tables, kind, name);
        }
    }

    /// Removes all subscriptions of a client.
    pub fn leave(&self, subscriptions: &mut Subscriptions, client: u64) {
        for (kind, name) in subscriptions.take_all() {
            self.unsubscribe(kind, &name, client);
        }
    }

    /// Has the ring carry this node's interest to nodes without a link to it.
    pub fn join_ring(self: &Arc<Self>, overlay: &Arc<Overlay>) {
        self.exchange.set_overlay(Arc::downgrade(overlay));
        overlay.set_interest(self.clone());
    }

    /// Handles incoming data from other nodes, until [`PubSub::close`]. It needs a thread of its
    /// own, because the links' thread has no time to deliver a message to thousands of clients.
    pub fn run(&self, listener: &dyn ExchangeObserver) {
        let wait = Wait::unlimited()
            .on(&self.exchange.arrived)
            .despite_shutdown();
        let mut reviewed = Instant::now();
        Task::new("pubsub").run(&wait, &mut || {
            let Some(events) = self.exchange.take_events() else {
                return Ok(NextTurn::Never);
            };
            rare::delay("pubsub-events-taken");
            self.exchange.handle_key_changes(self, listener);
            for event in events {
                self.exchange.handle(event, self, listener);
            }
            self.exchange.note_events_handled();
            self.exchange
                .review_held(listener.limits().pubsub.hard_bytes);
            self.subscription_table
                .with_tables(|tables| self.exchange.review_stems(tables));
            if reviewed.elapsed() >= exchange::TICK / 2 {
                reviewed = Instant::now();
                self.review_series(listener);
                self.exchange.review_publishers(&self.subscription_table);
                listener.review();
            }
            listener.tick();
            self.review_startup(listener);
            Ok(match self.is_starting() {
                true => NextTurn::After(STARTUP_POLL),
                false => self.exchange.next_turn(listener.is_idle()),
            })
        });
    }

    /// Sets the classes of events that this node wants from groups of which it is not a member.
    pub fn set_classes(&self, classes: u32) {
        self.exchange.set_classes(classes);
    }

    /// Returns the classes of events that any other node wants.
    #[must_use]
    pub fn classes_wanted(&self) -> u32 {
        self.exchange.classes_wanted()
    }

    /// Sends the message about an event of these classes to the nodes that want it and for which
    /// `is_meant` holds.
    pub fn forward_event(
        &self,
        message: &Message<'_>,
        classes: u32,
        is_meant: impl Fn(NodeId) -> bool,
    ) {
        self.exchange.forward_event(message, classes, is_meant);
    }

    /// Sends a note about keys to a node; false if the node does not get it.
    pub fn send_note(&self, to: NodeId, note: &TrackingNote) -> bool {
        self.exchange.send_note(to, note)
    }

    /// Hands the links what waits for other nodes, before a shutdown.
    pub fn drain(&self, listener: &dyn ExchangeObserver) {
        let wait = Wait::at_most(DRAINED_WITHIN)
            .every(DRAIN_POLL)
            .despite_shutdown();
        while !self.exchange.is_drained() && wait.again() {}
        self.review_series(listener);
        self.exchange.say_farewell();
    }

    /// Returns the size of the messages that other nodes have yet to confirm, summed over the nodes.
    #[must_use]
    pub fn backlog_bytes(&self) -> u64 {
        self.exchange.backlog_bytes()
    }

    /// Ends [`PubSub::run`].
    pub fn close(&self) {
        self.exchange.close();
    }

    /// Returns the number of messages that were dropped because a node was too far behind.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.exchange.dropped()
    }
}
