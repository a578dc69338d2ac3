//! The subscriptions of the node's clients.
//!
//! This is the node's side; each connection has its own in [`Subscriptions`]. Delivery takes the
//! lock for reading, so publishers do not wait for each other.
//!
//! Invariants: a name is in a table as long as it has a subscriber; `names` is the number of names
//! in all tables, and `Tables::bytes` their total length.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bailiwick_replication::NodeId;
use bailiwick_settings::config::OutputBufferLimits;
use bailiwick_state_machine::commands::glob_matches;
use parking_lot::{RwLock, RwLockWriteGuard};

use super::message::{self, Message, Push};
use crate::clients::{Client, ClientFlag};

/// Kind of a subscription's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubscriptionKind {
    /// A channel.
    Channel,
    /// A pattern for channels.
    Pattern,
    /// A shard channel, for SPUBLISH; these are separate from other channels.
    Shard,
}

impl SubscriptionKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];
}

/// A name with subscribers, and their number.
pub type SubscriberCount = (SubscriptionKind, Box<[u8]>, usize);

/// Subscribers by client number.
type Subscribers = BTreeMap<u64, Arc<Client>>;

/// The node's subscriptions.
#[derive(Default)]
pub struct SubscriptionTable {
    tables: RwLock<Tables>,
    /// Number of names, so that publishing without any subscribers takes no lock.
    names: AtomicUsize,
}

/// Subscribers by name.
#[derive(Default)]
pub struct Tables {
    channels: HashMap<Box<[u8]>, Subscribers>,
    patterns: BTreeMap<Box<[u8]>, Subscribers>,
    shard_channels: HashMap<Box<[u8]>, Subscribers>,
    bytes: usize,
}

impl SubscriptionTable {
    /// Delivers a message to this node's subscribers; to Redis Cluster clients only if
    /// `is_for_clusters`, which is asked if there are any. Those that a shard channel's message is
    /// not for are told to leave it. Returns the number of subscriptions that match.
    pub fn deliver(
        &self,
        message: &Message<'_>,
        limits: &OutputBufferLimits,
        is_for_clusters: impl FnOnce() -> bool,
    ) -> usize {
        self.deliver_from(None, message, limits, is_for_clusters)
    }

    /// The same, and notes that the receivers have heard of the node `publisher`.
    pub(super) fn deliver_from(
        &self,
        publisher: Option<NodeId>,
        message: &Message<'_>,
        limits: &OutputBufferLimits,
        is_for_clusters: impl FnOnce() -> bool,
    ) -> usize {
        let note = |client: &Client| {
            if let Some(node) = publisher {
                client.heard_nodes.fetch_or(bit_of(node), Ordering::Relaxed);
            }
        };
        let is_for_clusters = LazyCell::new(is_for_clusters);
        let is_meant = |it: &&Arc<Client>| !it.has(ClientFlag::ClusterPort) || *is_for_clusters;
        if self.names.load(Ordering::Relaxed) == 0 {
            return 0;
        }
        let tables = self.tables.read();
        let mut received = 0;
        if let Some(listeners) = tables.exact(message.kind()).get(message.channel) {
            let mut push =
                Push::new(|out| message::write_message(message, out)).shared_by(listeners.len());
            for client in listeners.values() {
                if is_meant(&client) {
                    note(client);
                    push.send(client, limits);
                } else if message.is_sharded {
                    alert(client);
                }
            }
            received += listeners.len();
        }
        for (pattern, listeners) in tables.matching(message) {
            let mut push = Push::new(|out| message::write_matched(pattern, message, out))
                .shared_by(listeners.len());
            for client in listeners.values().filter(is_meant) {
                note(client);
                push.send(client, limits);
            }
            received += listeners.len();
        }
        received
    }

    /// Disconnects the subscribers that have missed a message of a channel, or of unknown channels.
    pub(super) fn disconnect(&self, missed: Option<&Message<'_>>) {
        let tables = self.tables.read();
        let subscribers: Vec<&Subscribers> = match missed {
            Some(message) => {
                let exact = tables.exact(message.kind()).get(message.channel);
                tables
                    .matching(message)
                    .map(|it| it.1)
                    .chain(exact)
                    .collect()
            }
            None => tables.all_subscribers().collect(),
        };
        Self::disconnect_all(subscribers.into_iter().flatten());
    }

    /// Disconnects the subscribers that have had messages from a node. Clients of the cluster port
    /// stay, as in Redis Cluster.
    pub(super) fn disconnect_hearers_of(&self, node: NodeId) {
        let tables = self.tables.read();
        Self::disconnect_all(tables.all_subscribers().flatten().filter(|(_, client)| {
            client.heard_nodes.load(Ordering::Relaxed) & bit_of(node) != 0
                && !client.has(ClientFlag::ClusterPort)
        }));
    }

    /// Disconnects the subscribers whose names may match keyspace events.
    pub(super) fn disconnect_from_events(&self) {
        const HEAD: &[u8] = b"__key";
        let tables = self.tables.read();
        let channels = tables
            .channels
            .iter()
            .filter(|(name, _)| name.starts_with(HEAD));
        let patterns = tables.patterns.iter().filter(|(name, _)| {
            let literal = name.iter().take_while(|it| !b"*?[\\".contains(it));
            literal.zip(HEAD).all(|(own, wanted)| own == wanted)
        });
        Self::disconnect_all(channels.chain(patterns).flat_map(|it| it.1));
    }

    fn disconnect_all<'a>(subscribers: impl Iterator<Item = (&'a u64, &'a Arc<Client>)>) {
        for client in BTreeMap::from_iter(subscribers).values() {
            tracing::warn!(
                client = %client.address,
                "a subscriber is disconnected: messages for it may have been lost on another node"
            );
            client.push_queue.close();
            client.kill();
        }
    }

    /// Returns the number of deliveries that a message would have.
    #[must_use]
    pub fn receivers(&self, message: &Message<'_>) -> usize {
        let tables = self.tables.read();
        let exact = tables.exact(message.kind()).get(message.channel);
        let matching = tables
            .matching(message)
            .map(|(_, listeners)| listeners.len());
        exact.map_or(0, BTreeMap::len) + matching.sum::<usize>()
    }

    /// Returns the names with subscribers and their numbers, and whether some are left out. If
    /// there are more than `max` names, only those that match one of the channels are returned.
    #[must_use]
    pub fn listeners(&self, channels: &[&[u8]], max: usize) -> (Vec<SubscriberCount>, bool) {
        let tables = self.tables.read();
        let is_part = tables.len() > max;
        let concerns = |kind: SubscriptionKind, name: &[u8]| match kind {
            SubscriptionKind::Pattern => channels.iter().any(|channel| glob_matches(name, channel)),
            SubscriptionKind::Channel | SubscriptionKind::Shard => channels.contains(&name),
        };
        let names = SubscriptionKind::ALL.into_iter().flat_map(|kind| {
            let names = tables.names(kind);
            names.map(move |name| (kind, name))
        });
        let wanted = names.filter(|(kind, name)| !is_part || concerns(*kind, name));
        let counted = wanted.map(|(kind, name)| {
            let count = tables.listeners(kind, name).map_or(0, BTreeMap::len);
            (kind, name.into(), count)
        });
        let mut listeners: Vec<_> = counted.collect();
        listeners.sort_unstable();
        (listeners, is_part)
    }

    /// Returns the names with subscribers, sorted; with a filter only those that match it.
    #[must_use]
    pub fn names(&self, kind: SubscriptionKind, filter: Option<&[u8]>) -> Vec<Box<[u8]>> {
        let fits = |name: &&[u8]| filter.is_none_or(|filter| glob_matches(filter, name));
        let tables = self.tables.read();
        let mut names: Vec<Box<[u8]>> = tables.names(kind).filter(fits).map(Box::from).collect();
        names.sort_unstable();
        names
    }

    /// Tells the cluster clients that listen to such shard channels to look for those that have moved.
    pub fn alert_to_moved(&self, is_moved: impl Fn(&[u8]) -> bool) {
        let tables = self.tables.read();
        let moved = (tables.shard_channels.iter()).filter(|(name, _)| is_moved(name));
        let clients = moved.flat_map(|(_, listeners)| listeners.values());
        clients
            .filter(|it| it.has(ClientFlag::ClusterPort))
            .for_each(|client| alert(client));
    }

    /// Whether any shard channel has a subscriber.
    #[must_use]
    pub fn has_shard_channels(&self) -> bool {
        self.has_listeners() && !self.tables.read().shard_channels.is_empty()
    }

    /// Returns the number of clients that subscribe to a name.
    #[must_use]
    pub fn subscribers(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        self.tables.read().subscribers(kind, name)
    }

    /// Returns the number of names of a kind that have subscribers.
    #[must_use]
    pub fn len(&self, kind: SubscriptionKind) -> usize {
        self.tables.read().names(kind).count()
    }

    /// Whether there are any subscriptions.
    #[must_use]
    pub fn has_listeners(&self) -> bool {
        self.names.load(Ordering::Relaxed) > 0
    }

    pub(super) fn write(&self) -> TablesGuard<'_> {
        TablesGuard {
            tables: self.tables.write(),
            names: &self.names,
        }
    }

    pub(super) fn with_tables<R>(&self, look: impl FnOnce(&Tables) -> R) -> R {
        look(&self.tables.read())
    }
}

/// Nodes may share a bit of [`Client::heard_nodes`], which at worst disconnects a subscriber too many.
fn bit_of(node: NodeId) -> u64 {
    1 << (node.0 % u64::from(u64::BITS))
}

/// Has a client's connection look for its shard channels that have moved.
fn alert(client: &Client) {
    client.has_moved_channels.store(true, Ordering::Relaxed);
    client.push_queue.wake();
}

/// The tables during a change.
pub(super) struct TablesGuard<'a> {
    tables: RwLockWriteGuard<'a, Tables>,
    names: &'a AtomicUsize,
}

impl std::ops::Deref for TablesGuard<'_> {
    type Target = Tables;

    fn deref(&self) -> &Tables {
        &self.tables
    }
}

impl TablesGuard<'_> {
    /// Adds a subscriber; true if it is the first for this name.
    pub(super) fn add(
        &mut self,
        kind: SubscriptionKind,
        name: &[u8],
        client: &Arc<Client>,
    ) -> bool {
        let tables = &mut *self.tables;
        if let Some(listeners) = tables.listeners_mut(kind, name) {
            listeners.insert(client.id, client.clone());
            return false;
        }
        let listeners = BTreeMap::from([(client.id, client.clone())]);
        match kind {
            SubscriptionKind::Channel => tables.channels.insert(name.into(), listeners),
            SubscriptionKind::Pattern => tables.patterns.insert(name.into(), listeners),
            SubscriptionKind::Shard => tables.shard_channels.insert(name.into(), listeners),
        };
        tables.bytes += name.len();
        self.names.fetch_add(1, Ordering::Relaxed);
        true
    }

    /// Removes a subscriber; true if it was the last for this name.
    pub(super) fn remove(&mut self, kind: SubscriptionKind, name: &[u8], client: u64) -> bool {
        let tables = &mut *self.tables;
        let Some(listeners) = tables.listeners_mut(kind, name) else {
            return false;
        };
        let was_there = listeners.remove(&client).is_some();
        let is_last = was_there && listeners.is_empty();
        if is_last {
            match kind {
                SubscriptionKind::Channel => tables.channels.remove(name),
                SubscriptionKind::Pattern => tables.patterns.remove(name),
                SubscriptionKind::Shard => tables.shard_channels.remove(name),
            };
            tables.bytes -= name.len();
            self.names.fetch_sub(1, Ordering::Relaxed);
        }
        is_last
    }
}

impl Tables {
    fn all_subscribers(&self) -> impl Iterator<Item = &Subscribers> {
        let exact = self.channels.values().chain(self.shard_channels.values());
        exact.chain(self.patterns.values())
    }

    /// Returns the number of names.
    pub(super) fn len(&self) -> usize {
        self.channels.len() + self.patterns.len() + self.shard_channels.len()
    }

    /// Returns the total length of all names.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the names of a kind.
    pub(super) fn names(&self, kind: SubscriptionKind) -> Box<dyn Iterator<Item = &[u8]> + '_> {
        match kind {
            SubscriptionKind::Channel => Box::new(self.channels.keys().map(|name| &**name)),
            SubscriptionKind::Pattern => Box::new(self.patterns.keys().map(|name| &**name)),
            SubscriptionKind::Shard => Box::new(self.shard_channels.keys().map(|name| &**name)),
        }
    }

    /// Returns the table for a kind of channel; patterns have their own.
    fn exact(&self, kind: SubscriptionKind) -> &HashMap<Box<[u8]>, Subscribers> {
        match kind {
            SubscriptionKind::Shard => &self.shard_channels,
            SubscriptionKind::Channel | SubscriptionKind::Pattern => &self.channels,
        }
    }

    fn matching<'a>(
        &'a self,
        message: &'a Message<'_>,
    ) -> impl Iterator<Item = (&'a [u8], &'a Subscribers)> {
        let patterns = self.patterns.iter().filter(|_| !message.is_sharded);
        patterns
            .filter(|(pattern, _)| glob_matches(pattern, message.channel))
            .map(|(pattern, listeners)| (&**pattern, listeners))
    }

    /// Returns the number of clients that subscribe to a name.
    pub(super) fn subscribers(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        self.listeners(kind, name).map_or(0, BTreeMap::len)
    }

    fn listeners(&self, kind: SubscriptionKind, name: &[u8]) -> Option<&Subscribers> {
        match kind {
            SubscriptionKind::Channel => self.channels.get(name),
            SubscriptionKind::Pattern => self.patterns.get(name),
            SubscriptionKind::Shard => self.shard_channels.get(name),
        }
    }

    fn listeners_mut(&mut self, kind: SubscriptionKind, name: &[u8]) -> Option<&mut Subscribers> {
        match kind {
            SubscriptionKind::Channel => self.channels.get_mut(name),
            SubscriptionKind::Pattern => self.patterns.get_mut(name),
            SubscriptionKind::Shard => self.shard_channels.get_mut(name),
        }
    }
}

/// The subscriptions of one connection.
#[derive(Default)]
pub struct Subscriptions {
    names: [BTreeSet<Box<[u8]>>; 3],
}

impl Subscriptions {
    /// Adds a name; false if it was already there.
    pub fn add(&mut self, kind: SubscriptionKind, name: &[u8]) -> bool {
        self.names[kind as usize].insert(name.into())
    }

    /// Removes a name; false if it was not there.
    pub fn remove(&mut self, kind: SubscriptionKind, name: &[u8]) -> bool {
        self.names[kind as usize].remove(name)
    }

    /// Returns the names of a kind.
    #[must_use]
    pub fn names(&self, kind: SubscriptionKind) -> Vec<Box<[u8]>> {
        self.names[kind as usize].iter().cloned().collect()
    }

    /// Returns the count in replies to commands that subscribe or unsubscribe names of this kind.
    /// Shard channels are counted separately.
    #[must_use]
    pub fn count(&self, kind: SubscriptionKind) -> usize {
        let len = |kind: SubscriptionKind| self.names[kind as usize].len();
        match kind {
            SubscriptionKind::Channel | SubscriptionKind::Pattern => {
                len(SubscriptionKind::Channel) + len(SubscriptionKind::Pattern)
            }
            SubscriptionKind::Shard => len(SubscriptionKind::Shard),
        }
    }

    /// Whether there are no subscriptions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.names.iter().all(BTreeSet::is_empty)
    }

    /// Updates the counts that lists of clients show.
    pub fn show(&self, client: &Client) {
        for (names, shown) in self.names.iter().zip(&client.subscriptions) {
            shown.store(names.len() as u32, Ordering::Relaxed);
        }
        client.set(ClientFlag::Pubsub, !self.is_empty());
    }

    pub(super) fn take_all(&mut self) -> Vec<(SubscriptionKind, Box<[u8]>)> {
        let all = SubscriptionKind::ALL.into_iter().zip(&mut self.names);
        all.flat_map(|(kind, names)| {
            let names = std::mem::take(names);
            names.into_iter().map(move |name| (kind, name))
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(id: u64) -> Arc<Client> {
        Arc::new(Client::new(id, String::new(), String::new(), 0, 0))
    }

    fn to<'a>(channel: &'a [u8]) -> Message<'a> {
        Message {
            is_sharded: false,
            channel,
            payload: b"hello",
        }
    }

    fn taken(client: &Client) -> String {
        let mut out = Vec::new();
        client.push_queue.take(&mut out, usize::MAX);
        out.escape_ascii().to_string()
    }

    #[test]
    fn a_message_reaches_each_subscription_that_matches() {
        let (table, one, two) = (SubscriptionTable::default(), client(1), client(2));
        two.protocol.store(3, Ordering::Relaxed);
        let limits = OutputBufferLimits::default();
        assert!(table.write().add(SubscriptionKind::Channel, b"news", &one));
        assert!(!table.write().add(SubscriptionKind::Channel, b"news", &two));
        assert!(table.write().add(SubscriptionKind::Pattern, b"n*", &two));
        assert_eq!(table.receivers(&to(b"news")), 3);
        assert_eq!(table.deliver(&to(b"news"), &limits, || true), 3);
        assert_eq!(
            taken(&one),
            r"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n"
        );
        assert_eq!(
            taken(&two),
            r">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n>4\r\n$8\r\npmessage\r\n$2\r\nn*\r\n$4\r\nnews\r\n$5\r\nhello\r\n"
        );
    }

    #[test]
    fn shard_channels_stand_apart() {
        let (table, one) = (SubscriptionTable::default(), client(1));
        let limits = OutputBufferLimits::default();
        table.write().add(SubscriptionKind::Pattern, b"*", &one);
        table.write().add(SubscriptionKind::Channel, b"x", &one);
        let sharded = Message {
            is_sharded: true,
            ..to(b"x")
        };
        assert_eq!(table.deliver(&sharded, &limits, || true), 0);
        table.write().add(SubscriptionKind::Shard, b"x", &one);
        assert_eq!(table.deliver(&sharded, &limits, || true), 1);
        assert!(taken(&one).contains("smessage"));
    }

    #[test]
    fn away_from_its_master_a_shard_channel_alerts_cluster_clients_and_serves_others() {
        let (table, plain, cluster) = (SubscriptionTable::default(), client(1), client(2));
        cluster.set(ClientFlag::ClusterPort, true);
        for client in [&plain, &cluster] {
            table.write().add(SubscriptionKind::Shard, b"x", client);
        }
        let sharded = Message {
            is_sharded: true,
            ..to(b"x")
        };
        table.deliver(&sharded, &OutputBufferLimits::default(), || false);
        assert!(taken(&plain).contains("smessage"));
        assert_eq!(taken(&cluster), "");
        let alerted = [plain, cluster].map(|it| it.has_moved_channels.load(Ordering::Relaxed));
        assert_eq!(alerted, [false, true]);
    }

    #[test]
    fn a_name_goes_with_its_last_subscriber() {
        let (table, one, two) = (SubscriptionTable::default(), client(1), client(2));
        for client in [&one, &two] {
            table.write().add(SubscriptionKind::Pattern, b"p", client);
        }
        assert_eq!(table.subscribers(SubscriptionKind::Pattern, b"p"), 2);
        assert!(!table.write().remove(SubscriptionKind::Pattern, b"p", 1));
        assert!(
            !table.write().remove(SubscriptionKind::Pattern, b"p", 1),
            "twice"
        );
        assert!(table.write().remove(SubscriptionKind::Pattern, b"p", 2));
        assert_eq!(table.len(SubscriptionKind::Pattern), 0);
        assert!(!table.has_listeners());
    }
}
