//! Announcing this node's interest to the linked nodes.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_replication::link::Hello;
use bailiwick_replication::{Feature, NodeId};
use bytes::Bytes;

use super::{Exchange, ExchangeState};
use crate::pubsub::subscriptions::{SubscriptionKind, SubscriptionTable, Tables};
use crate::pubsub::wire::{self, InterestChange};

/// Maximum number of names that a node announces; beyond it, the node asks for all messages.
const NAMES_MAX: usize = 100_000;
/// Maximum total length of these names; beyond it, the node also asks for all messages. Names are
/// announced again over each new link, and clients must not be able to exceed the link's bound.
const NAMES_MAX_BYTES: usize = 16 << 20;
/// Number of names announced in one message.
const NAMES_A_MESSAGE: usize = 1000;
/// Round trip from which a node counts as far.
const FAR: Duration = Duration::from_millis(15);

impl Exchange {
    /// Sets the classes of events that this node wants.
    pub(in crate::pubsub) fn set_classes(&self, classes: u32) {
        let state = &mut *self.state.lock();
        state.classes = classes;
        if self.links.get().is_none() {
            return;
        }
        state.version += 1;
        state.widened = state.version;
        self.note_summary(state);
        let change = InterestChange::Classes(classes);
        self.send_to_all(state, |_| {
            vec![wire::interest(state.version, false, [change])]
        });
    }

    /// Announces that this node has its first listener for a name, or has lost its last. The caller
    /// holds the subscription table's lock.
    pub(in crate::pubsub) fn announce(
        &self,
        tables: &Tables,
        kind: SubscriptionKind,
        name: &[u8],
        is_wanted: bool,
    ) {
        let state = &mut *self.state.lock();
        if is_wanted && tables.len() == 1 && state.stems.patterns().next().is_none() {
            self.period.fetch_add(1, Ordering::Relaxed);
        }
        self.send_change(state, tables, kind, name, is_wanted);
        let has_stem =
            kind == SubscriptionKind::Channel && state.peers.keys().any(|it| self.is_far(*it));
        if is_wanted {
            if !(has_stem && state.stems.note_subscribed(name, Instant::now())) {
                state.widened = state.version;
            }
        } else if has_stem
            && let Some(pattern) = state.stems.note_unsubscribed(name, Instant::now())
        {
            self.send_change(state, tables, SubscriptionKind::Pattern, &pattern, true);
            state.widened = state.version;
        }
    }

    /// Announces a new number of subscribers for a name that other nodes already know.
    pub(in crate::pubsub) fn announce_count(
        &self,
        tables: &Tables,
        kind: SubscriptionKind,
        name: &[u8],
    ) {
        let state = &mut *self.state.lock();
        if !state.wants_all && tables.subscribers(kind, name) > 0 {
            state.version += 1;
            self.send_to_all(state, |counts| {
                vec![wire::interest(
                    state.version,
                    false,
                    [listed(tables, kind, name, counts)],
                )]
            });
        }
    }

    /// Withdraws the patterns of stems that are no longer in use. The channels that they cover
    /// were announced before, so no subscriber misses a message.
    pub(in crate::pubsub) fn review_stems(&self, tables: &Tables) {
        let state = &mut *self.state.lock();
        for pattern in state.stems.take_expired(Instant::now()) {
            self.send_change(state, tables, SubscriptionKind::Pattern, &pattern, false);
        }
    }

    pub(super) fn is_far(&self, node: NodeId) -> bool {
        self.links
            .get()
            .and_then(|it| it.sustained_round_trip(node))
            >= Some(FAR)
    }

    fn send_change(
        &self,
        state: &mut ExchangeState,
        tables: &Tables,
        kind: SubscriptionKind,
        name: &[u8],
        is_added: bool,
    ) {
        state.version += 1;
        if state.distant.own.count(kind, name, is_added) {
            self.note_summary(state);
        }
        let was_all = state.wants_all;
        state.wants_all = wants_all(was_all, tables.len(), tables.bytes());
        if state.peers.is_empty() {
            return;
        }
        // A client's pattern can equal that of a stem.
        let is_wanted = tables.subscribers(kind, name) > 0
            || kind == SubscriptionKind::Pattern && state.stems.has(name);
        self.send_to_all(state, |counts| {
            let change = match (was_all, state.wants_all) {
                (true, true) => None,
                (false, true) => Some(InterestChange::All),
                (true, false) => return everything(tables, state, counts),
                (false, false) if is_wanted => Some(listed(tables, kind, name, counts)),
                (false, false) => Some(InterestChange::Remove(kind, name)),
            };
            vec![wire::interest(state.version, false, change)]
        });
    }

    /// `encode` is told whether the receivers understand counts.
    fn send_to_all(&self, state: &ExchangeState, encode: impl Fn(bool) -> Vec<Bytes>) {
        let Some(links) = self.links.get() else {
            return;
        };
        let mut encoded = [None, None];
        for (node, peer) in &state.peers {
            let counts = peer.has_series;
            for payload in encoded[usize::from(counts)].get_or_insert_with(|| encode(counts)) {
                links.send_in(peer.session, *node, wire::frame(payload.clone()));
            }
        }
    }

    /// Announces this node's whole interest to a newly linked node.
    pub(super) fn greet(&self, hello: &Hello, subscription_table: &SubscriptionTable) {
        subscription_table.with_tables(|tables| {
            let mut state = self.state.lock();
            let mut payloads = match state.wants_all {
                true => vec![wire::interest(state.version, true, [InterestChange::All])],
                false => everything(tables, &state, hello.level.has(Feature::ORDERED_MESSAGES)),
            };
            let classes = InterestChange::Classes(state.classes);
            payloads.push(wire::interest(state.version, false, [classes]));
            self.resume(&mut state, hello);
            if let Some(links) = self.links.get() {
                for payload in payloads {
                    links.send_in(hello.session, hello.node, wire::frame(payload));
                }
            }
        });
    }
}

/// Whether a node with this many names, of this total length, asks for all messages. Once it does,
/// it continues until it has far fewer, since announcing all of them is costly.
fn wants_all(was_all: bool, names: usize, bytes: usize) -> bool {
    let (names_max, bytes_max) = match was_all {
        true => (NAMES_MAX / 2, NAMES_MAX_BYTES / 2),
        false => (NAMES_MAX, NAMES_MAX_BYTES),
    };
    names > names_max || bytes > bytes_max
}

/// The announcement of a name, with its number of subscribers if the receiver understands `counts`.
fn listed<'a>(
    tables: &Tables,
    kind: SubscriptionKind,
    name: &'a [u8],
    counts: bool,
) -> InterestChange<'a> {
    match counts {
        true => InterestChange::Count(kind, name, tables.subscribers(kind, name) as u64),
        false => InterestChange::Add(kind, name),
    }
}

/// Returns the node's whole interest, in messages of bounded size.
fn everything(tables: &Tables, state: &ExchangeState, counts: bool) -> Vec<Bytes> {
    let names = SubscriptionKind::ALL.into_iter().flat_map(|kind| {
        tables
            .names(kind)
            .map(move |name| listed(tables, kind, name, counts))
    });
    let stems = state
        .stems
        .patterns()
        .map(|it| listed(tables, SubscriptionKind::Pattern, it, counts));
    let changes: Vec<InterestChange<'_>> = names.chain(stems).collect();
    // The first message resets the interest, and the last one completes the version.
    let mut payloads = vec![wire::interest(0, true, [])];
    for chunk in changes.chunks(NAMES_A_MESSAGE) {
        payloads.push(wire::interest(0, false, chunk.iter().copied()));
    }
    payloads.push(wire::interest(state.version, false, []));
    payloads
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::clients::Client;

    #[test]
    fn a_node_with_names_too_long_to_announce_asks_for_all_messages_until_they_are_gone() {
        let client = Client::new(1, String::new(), String::new(), 0, 0);
        let (client, subscription_table, exchange) = (
            Arc::new(client),
            SubscriptionTable::default(),
            Exchange::default(),
        );
        let name = |n: usize| [n.to_string().as_bytes(), &vec![b'x'; 1 << 20]].concat();
        let asks_for_all = || exchange.state.lock().wants_all;
        for n in 0..16 {
            assert!(!asks_for_all(), "with {n} names");
            assert!(
                subscription_table
                    .write()
                    .add(SubscriptionKind::Channel, &name(n), &client)
            );
            subscription_table.with_tables(|tables| {
                exchange.announce(tables, SubscriptionKind::Channel, &name(n), true)
            });
        }
        for n in 0..16 {
            assert_eq!(asks_for_all(), n < 9, "without {n} names");
            assert!(subscription_table.write().remove(
                SubscriptionKind::Channel,
                &name(n),
                client.id
            ));
            subscription_table.with_tables(|tables| {
                exchange.announce(tables, SubscriptionKind::Channel, &name(n), false)
            });
        }
        assert_eq!(subscription_table.with_tables(Tables::bytes), 0);
    }
}
