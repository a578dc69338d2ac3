//! The exchange with other nodes: each node's interest in channels, and the messages for it.
//!
//! All reports from links are queued and handled by one thread, in order. Interest is counted in
//! *versions*: each change of this node's subscription table begins a new one, and other nodes
//! report the version up to which they know it. Messages are counted in bytes. At most
//! [`WINDOW_BYTES`] are on their way to a node, so a stream of messages cannot fill the queue of a
//! link, which consensus needs as well.
//!
//! Invariants, for each peer: `heard <= version`; `received <= sent <= received + WINDOW_BYTES`
//! unless a single message is longer.

mod acks;
mod announcing;
mod distant;

use std::collections::BTreeMap;
use std::mem;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bailiwick_replication::NodeId;
use bailiwick_replication::link::{Frame, Hello, Links};
use bailiwick_runtime::{ChangeSignal, NextTurn};
use bailiwick_settings::config::OutputBufferLimits;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::interest::Interest;
use super::stems::ChannelStems;
use super::subscriptions::SubscriptionTable;
use super::wire::{self, InterestChange, PeerMessage};
use super::{ExchangeObserver, Message, TrackingNote};
pub use acks::SubscriptionAck;
use distant::Distant;

/// Maximum number of bytes of messages on their way to a node.
pub const WINDOW_BYTES: u64 = 8 << 20;
/// Interval at which the listener is called if nothing happens.
const TICK: Duration = Duration::from_millis(100);
/// The same in a large cluster, for a node that has nothing to tend.
const IDLE_TICK: Duration = Duration::from_millis(500);

/// A node's side of the exchange.
#[derive(Default)]
pub struct Exchange {
    links: OnceLock<Links>,
    /// True if another node wants any message.
    is_wanted: AtomicBool,
    /// Classes of events that other nodes want.
    classes_wanted: AtomicU32,
    dropped: AtomicU64,
    state: Mutex<ExchangeState>,
    inbox: Mutex<Inbox>,
    pub(super) arrived: ChangeSignal,
}

#[derive(Default)]
struct ExchangeState {
    /// Version of this node's announced interest.
    version: u64,
    /// The last version that asked for further messages.
    widened: u64,
    stems: ChannelStems,
    /// True if this node has asked for all messages.
    wants_all: bool,
    /// Classes of events that this node wants.
    classes: u32,
    peers: BTreeMap<NodeId, Peer>,
    distant: Distant,
    /// The last version whose broadcast was not echoed in time.
    missed_by_ring: u64,
    /// Callers that wait until every node knows a version.
    waiting: Vec<(u64, oneshot::Sender<()>)>,
}

/// A linked node.
#[derive(Default)]
struct Peer {
    session: u64,
    /// The version of this node's interest that the peer has reported.
    heard: u64,
    /// The last version that it did not report in time.
    missed: u64,
    /// The version of the peer's interest, and the bytes of its messages, that were handled here.
    handled: (u64, u64),
    /// The last value of `handled` that was sent to the peer.
    confirmed: Option<(u64, u64)>,
    wants: Interest,
    /// True once it has announced its whole interest, which ends with the classes of events.
    is_ready: bool,
    sent: u64,
    received: u64,
}

#[derive(Default)]
struct Inbox {
    events: Vec<LinkEvent>,
    is_closed: bool,
}

/// A report from the links.
pub(super) enum LinkEvent {
    Up(Hello),
    Down(NodeId),
    Frames(NodeId, Vec<Frame>),
}

/// Functions for publishers and subscribers.
impl Exchange {
    /// Sends a message to the nodes that want it.
    pub(super) fn forward(&self, message: &Message<'_>) {
        if !self.is_wanted.load(Ordering::Relaxed) {
            return;
        }
        self.send_where(message, |_, _| true);
    }

    /// Sends a message about an event of these classes to the nodes that want it and for which
    /// `is_meant` holds.
    pub(super) fn forward_event(
        &self,
        message: &Message<'_>,
        classes: u32,
        is_meant: impl Fn(NodeId) -> bool,
    ) {
        self.send_where(message, |node, wanted| {
            wanted & classes == classes && is_meant(node)
        });
    }

    fn send_where(&self, message: &Message<'_>, is_meant: impl Fn(NodeId, u32) -> bool) {
        let Some(links) = self.links.get() else {
            return;
        };
        let mut encoded: Option<Bytes> = None;
        let state = &mut *self.state.lock();
        self.hold_for_unlinked(state, message, &is_meant);
        for (node, peer) in &mut state.peers {
            let has_summary = state.distant.summaries.contains_key(node);
            let is_held = has_summary && !peer.is_ready;
            if is_held || !peer.wants.has(message) || !is_meant(*node, peer.wants.classes) {
                continue;
            }
            let payload = encoded.get_or_insert_with(|| wire::publish(message));
            if !peer.has_room(payload.len() as u64) {
                self.note_dropped(*node);
                continue;
            }
            links.need(*node);
            // Messages under way are lost when the link breaks. But it may only be closing as idle.
            if !links.send_in(peer.session, *node, wire::frame(payload.clone())) && has_summary {
                self.hold(&mut state.distant, *node, payload);
            }
        }
    }

    /// Sends a note to a node; false if the node is too far behind to receive key changes.
    pub(super) fn send_note(&self, to: NodeId, note: &TrackingNote) -> bool {
        let Some(links) = self.links.get() else {
            return false;
        };
        let payload = wire::note(note);
        let mut state = self.state.lock();
        let Some(peer) = state.peers.get_mut(&to) else {
            return false;
        };
        let is_counted = matches!(note, TrackingNote::Touched(..));
        if is_counted && !peer.has_room(payload.len() as u64) {
            return false;
        }
        links.send_in(peer.session, to, wire::frame(payload))
    }

    /// Returns the classes of events that any other node wants.
    pub(super) fn classes_wanted(&self) -> u32 {
        self.classes_wanted.load(Ordering::Relaxed)
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    fn note_dropped(&self, node: NodeId) {
        if self
            .dropped
            .fetch_add(1, Ordering::Relaxed)
            .is_power_of_two()
        {
            tracing::warn!(
                peer = node.0,
                "published messages are dropped: the link is too slow"
            );
        }
    }
}

/// Functions for the links.
impl Exchange {
    pub(super) fn connect(&self, links: Links) {
        // The links are set only once.
        let _ = self.links.set(links);
    }

    pub(super) fn up(&self, hello: Hello) {
        self.push(LinkEvent::Up(hello));
    }

    pub(super) fn down(&self, node: NodeId) {
        self.push(LinkEvent::Down(node));
    }

    pub(super) fn received(&self, from: NodeId, frames: Vec<Frame>) {
        self.push(LinkEvent::Frames(from, frames));
    }

    fn push(&self, event: LinkEvent) {
        self.inbox.lock().events.push(event);
        self.arrived.notify();
    }

    pub(super) fn close(&self) {
        self.inbox.lock().is_closed = true;
        self.arrived.notify();
    }
}

/// Functions for the thread of the exchange.
impl Exchange {
    /// When the listener is to be called if nothing arrives.
    pub(super) fn next_turn(&self, is_idle: bool) -> NextTurn {
        match self.uses_ring() {
            true if is_idle => NextTurn::After(IDLE_TICK),
            true => NextTurn::After(TICK),
            false => NextTurn::Tick(TICK),
        }
    }

    /// Takes the events that have arrived; `None` after the exchange was closed.
    pub(super) fn take_events(&self) -> Option<Vec<LinkEvent>> {
        let mut inbox = self.inbox.lock();
        (!inbox.is_closed).then(|| mem::take(&mut inbox.events))
    }

    pub(super) fn handle(
        &self,
        event: LinkEvent,
        subscription_table: &SubscriptionTable,
        listener: &dyn ExchangeObserver,
    ) {
        match event {
            LinkEvent::Up(hello) => self.greet(&hello, subscription_table),
            LinkEvent::Down(node) => {
                let mut state = self.state.lock();
                state.peers.remove(&node);
                self.note_interest(&state);
                self.release(&mut state);
                drop(state);
                listener.down(node);
            }
            LinkEvent::Frames(from, frames) => {
                let limits = listener.limits();
                for frame in &frames {
                    if let Err(error) = self.take(
                        from,
                        &frame.payload,
                        (subscription_table, &limits),
                        listener,
                    ) {
                        tracing::error!(peer = from.0, %error, "malformed message; closing the link");
                        self.links.get().inspect(|links| links.cut(from));
                        return;
                    }
                }
                self.confirm(from);
            }
        }
    }

    fn take(
        &self,
        from: NodeId,
        payload: &Bytes,
        (subscription_table, limits): (&SubscriptionTable, &OutputBufferLimits),
        listener: &dyn ExchangeObserver,
    ) -> Result<(), bailiwick_keyspace::codec::DecodeError> {
        match wire::decode(payload)? {
            PeerMessage::Publish(message) => {
                subscription_table.deliver(&message, limits, || listener.is_for_clusters(&message));
                self.note_handled(from, payload);
            }
            PeerMessage::Note(note) => {
                let is_counted = matches!(note, TrackingNote::Touched(..));
                listener.hear(from, note);
                if is_counted {
                    self.note_handled(from, payload);
                }
            }
            PeerMessage::Interest {
                version,
                begins,
                changes,
            } => {
                let mut state = self.state.lock();
                if let Some(peer) = state.peers.get_mut(&from) {
                    peer.handled.0 = version;
                    peer.is_ready |= matches!(changes[..], [InterestChange::Classes(_)]);
                    if begins {
                        peer.wants.begin();
                    }
                    changes
                        .into_iter()
                        .for_each(|change| peer.wants.change(change));
                }
                self.send_held(&mut state, from);
                self.note_interest(&state);
            }
            PeerMessage::Heard { version, bytes } => {
                let mut state = self.state.lock();
                if let Some(peer) = state.peers.get_mut(&from) {
                    peer.heard = version;
                    peer.received = bytes.min(peer.sent);
                }
                self.release(&mut state);
            }
        }
        Ok(())
    }

    fn note_handled(&self, from: NodeId, payload: &Bytes) {
        if let Some(peer) = self.state.lock().peers.get_mut(&from) {
            peer.handled.1 += payload.len() as u64;
        }
    }

    /// Reports to a node how far its messages have been handled, if that has changed.
    fn confirm(&self, to: NodeId) {
        let mut state = self.state.lock();
        let Some(peer) = state.peers.get_mut(&to) else {
            return;
        };
        let (version, bytes) = peer.handled;
        if peer.confirmed == Some(peer.handled) {
            return;
        }
        peer.confirmed = Some(peer.handled);
        if let Some(links) = self.links.get() {
            links.send_in(peer.session, to, wire::frame(wire::heard(version, bytes)));
        }
    }

    fn note_interest(&self, state: &ExchangeState) {
        let is_wanted = state.peers.values().any(|peer| !peer.wants.is_empty());
        let summaries = &state.distant.summaries;
        self.is_wanted
            .store(is_wanted || !summaries.is_empty(), Ordering::Relaxed);
        let wanted = state.peers.values();
        let wanted = wanted.fold(0, |classes, peer| classes | peer.wants.classes);
        let wanted = summaries
            .values()
            .fold(wanted, |classes, it| classes | it.classes);
        self.classes_wanted.store(wanted, Ordering::Relaxed);
    }
}

impl Peer {
    /// Whether this many bytes may be sent; if so, counts them as sent.
    fn has_room(&mut self, bytes: u64) -> bool {
        let under_way = self.sent - self.received;
        if under_way > 0 && under_way + bytes > WINDOW_BYTES {
            return false;
        }
        self.sent += bytes;
        true
    }
}
