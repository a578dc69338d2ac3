//! Sending published messages to the nodes that want them, also across a break of the link.

use std::cell::LazyCell;
use std::mem;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_replication::link::{Hello, Links};
use bailiwick_replication::{Feature, NodeId};
use bailiwick_runtime::rare;
use bytes::Bytes;

use super::{Exchange, ExchangeState, Peer, WINDOW_BYTES};
use crate::pubsub::interest::Interest;
use crate::pubsub::outbox::Outbox;
use crate::pubsub::summary::hashes_of;
use crate::pubsub::wire::{InterestChange, PeerMessage, SeriesNote};
use crate::pubsub::{Message, SubscriptionTable, wire};

/// Maximum time for which messages wait for a link.
const HELD_FOR: Duration = Duration::from_secs(10);
/// Time for which the interest of an unlinked node is kept.
const INTEREST_KEPT_FOR: Duration = Duration::from_secs(3600);

/// What is known of another node beyond a session.
#[derive(Default)]
pub(super) struct Correspondent {
    /// Its identity in the last session.
    hello: Option<Hello>,
    outbox: Outbox,
    /// The time since which messages have waited for a link.
    held_since: Option<Instant>,
    /// In a mesh, its interest when the link broke, until it announces a new one. Before the first
    /// link, that is all messages.
    pub(super) former: Option<FormerInterest>,
    /// The number of its next message, and the number of those that were delivered here.
    pub(super) next_number: u64,
    delivered: u64,
}

pub(super) struct FormerInterest {
    pub(super) wants: Interest,
    since: Instant,
}

impl Exchange {
    /// Sends a message to the nodes that want it. Returns the number of their receivers.
    pub(in crate::pubsub) fn forward(&self, message: &Message<'_>) -> u64 {
        match self.is_wanted.load(Ordering::Relaxed) {
            true => self.forward_event(message, 0, |_| true),
            false => 0,
        }
    }

    /// The same for an event of these classes, and the nodes for which `is_meant` holds.
    pub(in crate::pubsub) fn forward_event(
        &self,
        message: &Message<'_>,
        classes: u32,
        is_meant: impl Fn(NodeId) -> bool,
    ) -> u64 {
        let Some(links) = self.links.get() else {
            return 0;
        };
        let payload = LazyCell::new(|| wire::publish(message));
        let state = &mut *self.state.lock();
        let limit = state.channel_limit_bytes;
        state.each_recipient(message, classes, |node, outbox, mut peer| {
            if is_meant(node) {
                links.need(node);
                outbox.add(payload.clone(), limit, |it: &Bytes| {
                    peer.as_mut()?.transmit(links, node, it, WINDOW_BYTES)
                });
            }
        })
    }

    /// The number that [`Exchange::forward`] would return.
    pub(in crate::pubsub) fn receivers(&self, message: &Message<'_>) -> u64 {
        self.state.lock().each_recipient(message, 0, |_, _, _| {})
    }

    /// The nodes that want a message of these classes.
    pub(in crate::pubsub) fn recipients(&self, message: &Message<'_>, classes: u32) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        self.state
            .lock()
            .each_recipient(message, classes, |node, _, _| nodes.push(node));
        nodes
    }

    /// The linked nodes that want any message.
    pub(in crate::pubsub) fn audience(&self) -> Vec<NodeId> {
        let state = self.state.lock();
        state
            .peers
            .iter()
            .filter(|(_, it)| it.has_interest())
            .map(|(node, _)| *node)
            .collect()
    }

    /// Whether a node drops repeated messages of a series, as far as is known.
    pub(in crate::pubsub) fn takes_repeats(&self, node: NodeId) -> bool {
        let hello = self
            .state
            .lock()
            .correspondents
            .get(&node)
            .and_then(|it| it.hello);
        hello.is_none_or(|it| it.level.has(Feature::ORDERED_MESSAGES))
    }

    /// Adds a payload to a node's outbox.
    pub(in crate::pubsub) fn enqueue(&self, node: NodeId, payload: Bytes) {
        let state = &mut *self.state.lock();
        if let Some((links, other)) = self.links.get().zip(state.correspondents.get_mut(&node)) {
            links.need(node);
            other
                .outbox
                .add(payload, state.channel_limit_bytes, |it: &Bytes| {
                    state
                        .peers
                        .get_mut(&node)?
                        .transmit(links, node, it, WINDOW_BYTES)
                });
        }
    }

    /// Sends a payload that may be lost, unless it would overtake a message. True if it was sent.
    pub(in crate::pubsub) fn send_behind_messages(&self, node: NodeId, payload: Bytes) -> bool {
        let state = self.state.lock();
        let linked = self.links.get().zip(state.peers.get(&node));
        state.has_sent_all(node)
            && linked.is_some_and(|(links, peer)| {
                peer.has_series && links.send_in(peer.session, node, wire::frame(payload))
            })
    }

    /// Whether no message waits for a linked node.
    pub(in crate::pubsub) fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.peers.keys().all(|node| state.has_sent_all(*node))
    }

    pub(in crate::pubsub) fn backlog_bytes(&self) -> u64 {
        let state = self.state.lock();
        state
            .correspondents
            .values()
            .map(|it| it.outbox.backlog_bytes())
            .sum()
    }

    /// Keeps all messages for the nodes of a mesh until they have announced their interest.
    pub(in crate::pubsub) fn assume_interest(&self, nodes: &[NodeId]) {
        let state = &mut *self.state.lock();
        for node in nodes.iter().filter(|_| !self.uses_ring()) {
            let mut wants = Interest::default();
            wants.change(InterestChange::All);
            state.correspondents.entry(*node).or_default().former = Some(FormerInterest {
                wants,
                since: Instant::now(),
            });
        }
        self.note_interest(state);
    }

    /// The number of these nodes that have announced their interest, over a link or the ring.
    pub(in crate::pubsub) fn count_met(&self, nodes: &[NodeId]) -> usize {
        let state = self.state.lock();
        let is_met = |node: &&NodeId| match state.peers.get(node) {
            Some(peer) => peer.is_ready,
            None => self.uses_ring() && state.correspondents.contains_key(node),
        };
        nodes.iter().filter(is_met).count()
    }

    /// Continues the stream of messages to a newly linked node.
    pub(super) fn resume(&self, state: &mut ExchangeState, hello: &Hello) {
        let other = state.correspondents.entry(hello.node).or_default();
        let process = |it: &Hello| (it.disk, it.incarnation);
        let is_new_process = other.hello.is_some_and(|it| process(&it) != process(hello));
        if self.uses_ring() && !is_new_process {
            // Watching it further would reopen an idle link forever.
            state.publishers.forget(hello.node);
        }
        state.publishers.note_linked(hello.node, is_new_process);
        if is_new_process {
            // On a ring, the waiting messages may be for subscribers of the new process.
            let earlier = mem::take(other);
            if self.uses_ring() {
                other.outbox = earlier.outbox;
                other.outbox.restart();
            }
        }
        if other.hello.is_none() && other.former.is_some() {
            // Its interest in these messages was only assumed.
            other.outbox.dropped = 0;
        }
        (other.hello, other.held_since) = (Some(*hello), None);
        let mut peer = Peer {
            session: hello.session,
            has_series: hello.level.has(Feature::ORDERED_MESSAGES),
            ..Peer::default()
        };
        match self.links.get().filter(|_| peer.has_series) {
            Some(links) => {
                peer.sent = other.outbox.resume(|payload| {
                    links.send_in(hello.session, hello.node, wire::frame(payload));
                });
            }
            // An earlier build would deliver repeated messages twice.
            None => other.outbox.confirm(u64::MAX),
        }
        state.peers.insert(hello.node, peer);
        self.send_waiting(state, hello.node);
    }

    /// Ends the session with a node.
    pub(super) fn suspend(&self, state: &mut ExchangeState, node: NodeId) {
        let peer = state.peers.remove(&node);
        state.publishers.note_unlinked(node, Instant::now());
        if let Some(peer) = peer.filter(|it| it.has_interest() && !self.uses_ring()) {
            state.correspondents.entry(node).or_default().former = Some(FormerInterest {
                wants: peer.wants,
                since: Instant::now(),
            });
        }
    }

    /// Sends the waiting messages for which the window has room.
    pub(super) fn send_waiting(&self, state: &mut ExchangeState, node: NodeId) {
        let linked = self.links.get().zip(state.peers.get_mut(&node));
        let (Some((links, peer)), Some(other)) = (linked, state.correspondents.get_mut(&node))
        else {
            return;
        };
        other.outbox.confirm(peer.received);
        other.outbox.drain(peer.has_series, |it: &Bytes| {
            peer.transmit(links, node, it, WINDOW_BYTES)
        });
        // Messages for a process that has ended had no subscribers left, and are not counted.
        if let messages @ 1.. = mem::take(&mut other.outbox.dropped) {
            self.dropped.fetch_add(messages, Ordering::Relaxed);
            tracing::warn!(
                peer = node.0,
                messages,
                "published messages are dropped: the link is too slow or was down"
            );
        }
    }

    /// Counts a numbered message of another node. False if it has been delivered before.
    pub(super) fn admit(&self, from: NodeId, payload: &Bytes) -> bool {
        let state = &mut *self.state.lock();
        state.note_handled(from, payload);
        let other = state.correspondents.entry(from).or_default();
        let is_new = other.next_number >= other.delivered;
        if !is_new {
            rare::mark("pubsub-duplicate-dropped");
        }
        other.next_number = other.next_number.saturating_add(1);
        other.delivered = other.delivered.max(other.next_number);
        is_new
    }

    /// Notes that subscribers here get a message that only its node had.
    pub(super) fn note_publisher(&self, node: NodeId) {
        let mut state = self.state.lock();
        // An earlier build says no farewell, so each restart would look like a crash.
        if state.peers.get(&node).is_some_and(|it| it.has_series) {
            state.publishers.note_message(node);
        }
    }

    /// Disconnects the subscribers of [lost nodes](crate::pubsub::publishers).
    pub(in crate::pubsub) fn review_publishers(&self, table: &SubscriptionTable) {
        let mut state = self.state.lock();
        let lost = state.publishers.take_lost(HELD_FOR, Instant::now());
        for node in state.publishers.unlinked() {
            self.links.get().inspect(|links| links.need(node));
        }
        drop(state);
        lost.into_iter()
            .for_each(|node| table.disconnect_hearers_of(node));
    }

    /// Tells the nodes for which no message waits that the shutdown loses none.
    pub(in crate::pubsub) fn say_farewell(&self) {
        let nodes = Vec::from_iter(self.state.lock().peers.keys().copied());
        for node in nodes {
            self.send_behind_messages(node, wire::farewell());
        }
    }

    /// Keeps asking for the links that messages wait for, and drops those that have waited too long.
    pub(in crate::pubsub) fn review_held(&self, channel_limit_bytes: u64) {
        let state = &mut *self.state.lock();
        state.channel_limit_bytes = channel_limit_bytes;
        let others = state.correspondents.iter_mut();
        for (node, other) in others.filter(|(node, _)| !state.peers.contains_key(node)) {
            if other
                .former
                .take_if(|it| it.since.elapsed() > INTEREST_KEPT_FOR)
                .is_some()
            {
                other.outbox.add_notice(wire::missed(None));
            }
            if other.hello.is_none()
                && let Some(assumed) = &other.former
            {
                if self.uses_ring() {
                    // Summaries take its place.
                    other.former = None;
                } else if assumed.since.elapsed() > HELD_FOR {
                    other.outbox.give_up();
                }
            }
            if !other.outbox.has_messages() {
                other.held_since = None;
            } else if other.held_since.get_or_insert_with(Instant::now).elapsed() < HELD_FOR {
                self.links.get().inspect(|links| links.need(*node));
            } else {
                other.outbox.give_up();
                other.held_since = None;
            }
        }
    }
}

impl ExchangeState {
    fn has_sent_all(&self, node: NodeId) -> bool {
        self.correspondents
            .get(&node)
            .is_none_or(|it| it.outbox.has_sent_all())
    }

    /// Visits the nodes that may want a message, and returns the number of their receivers.
    fn each_recipient(
        &mut self,
        message: &Message<'_>,
        classes: u32,
        mut visit: impl FnMut(NodeId, &mut Outbox, Option<&mut Peer>),
    ) -> u64 {
        let hashes = LazyCell::new(|| hashes_of(message));
        let has_classes = |wanted: u32| wanted & classes == classes;
        let receivers_of = |wants: &Interest| {
            wants
                .receivers(message)
                .filter(|_| has_classes(wants.classes))
        };
        let mut total: u64 = 0;
        for (node, other) in &mut self.correspondents {
            let peer = self.peers.get_mut(node);
            let mut receivers = peer.as_ref().and_then(|it| receivers_of(&it.wants));
            if receivers.is_none() && !peer.as_ref().is_some_and(|it| it.is_ready) {
                receivers = match (self.distant.summaries.get(node), &other.former) {
                    (Some(summary), _) => {
                        (has_classes(summary.classes) && summary.has_any(&hashes)).then_some(1)
                    }
                    // The node has probably failed, so its subscribers do not count.
                    (None, Some(former)) => receivers_of(&former.wants).map(|_| 0),
                    (None, None) => None,
                };
            }
            if let Some(receivers) = receivers {
                total = total.saturating_add(receivers);
                visit(*node, &mut other.outbox, peer);
            }
        }
        total
    }
}

impl Peer {
    pub(super) fn has_interest(&self) -> bool {
        self.is_ready && !self.wants.is_empty()
    }

    /// Sends a payload if the window has room for it. Returns the offset of its end.
    pub(super) fn transmit(
        &mut self,
        links: &Links,
        node: NodeId,
        payload: &Bytes,
        window: u64,
    ) -> Option<u64> {
        let payload = match (!self.has_series).then(|| wire::decode(payload)) {
            Some(Ok(PeerMessage::Series(_, SeriesNote::Message(it)))) => wire::publish(&it.message),
            Some(Ok(PeerMessage::Series(..))) => return Some(self.sent),
            _ => payload.clone(),
        };
        let (in_flight, bytes) = (self.sent - self.received, payload.len() as u64);
        let has_room = in_flight == 0 || in_flight + bytes <= window;
        (has_room && links.send_in(self.session, node, wire::frame(payload))).then(|| {
            self.sent += bytes;
            self.sent
        })
    }
}
