//! The exchange with other nodes: each node's interest in channels, and the messages for it.
//!
//! All reports from links are queued and handled by one thread, in order. Interest is counted in
//! *versions*: each change of this node's subscription table begins a new one, and other nodes
//! report the version up to which they know it. Messages are counted in bytes. At most
//! [`WINDOW_BYTES`] are on their way to a node, so a stream of messages cannot fill the queue of a
//! link, which consensus needs as well. Further messages wait in an outbox.
//!
//! Invariants, for each peer: `heard <= version`; `received <= sent <= received + 2 * WINDOW_BYTES`
//! unless a single message is longer.

mod acks;
mod announcing;
mod counts;
mod distant;
mod forwarding;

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
use super::{ExchangeObserver, TrackingNote};
use acks::AwaitedVersions;
pub use counts::{SubscriberCounts, SubscriberQuery};
use distant::Distant;
use forwarding::Correspondent;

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
    pub(super) is_wanted: AtomicBool,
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
    correspondents: BTreeMap<NodeId, Correspondent>,
    /// The hard limit of a subscriber's output buffer.
    channel_limit_bytes: u64,
    distant: Distant,
    /// The last version whose broadcast was not echoed in time.
    missed_by_ring: u64,
    /// Callers that wait until every node knows a version.
    waiting: Vec<(AwaitedVersions, oneshot::Sender<()>)>,
}

/// A linked node.
#[derive(Default)]
struct Peer {
    session: u64,
    has_level_8: bool,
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
    /// True while the thread handles the events that it has taken.
    is_handling: bool,
    is_closed: bool,
}

/// A report from the links.
pub(super) enum LinkEvent {
    Up(Hello),
    Down(NodeId),
    Frames(NodeId, Vec<Frame>),
    /// A connection waits for the events before this one.
    Barrier(oneshot::Sender<()>),
}

/// Functions for publishers and subscribers.
impl Exchange {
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
        match note {
            // A burst of messages must not cost the clients there their caches.
            TrackingNote::Touched(..) => peer
                .transmit(links, to, &payload, 2 * WINDOW_BYTES)
                .is_some(),
            _ => links.send_in(peer.session, to, wire::frame(payload)),
        }
    }

    /// Returns the classes of events that any other node wants.
    pub(super) fn classes_wanted(&self) -> u32 {
        self.classes_wanted.load(Ordering::Relaxed)
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits until everything that has arrived from other nodes is in the clients' queues.
    pub(super) async fn catch_up(&self) {
        let handled = {
            let mut inbox = self.inbox.lock();
            if inbox.is_closed || inbox.events.is_empty() && !inbox.is_handling {
                return;
            }
            let (sender, handled) = oneshot::channel();
            inbox.events.push(LinkEvent::Barrier(sender));
            handled
        };
        self.arrived.notify();
        // The sender is dropped, never used.
        let _ = handled.await;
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
        *self.inbox.lock() = Inbox {
            is_closed: true,
            ..Inbox::default()
        };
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
        inbox.is_handling = !inbox.events.is_empty();
        (!inbox.is_closed).then(|| mem::take(&mut inbox.events))
    }

    pub(super) fn note_events_handled(&self) {
        self.inbox.lock().is_handling = false;
    }

    pub(super) fn handle(
        &self,
        event: LinkEvent,
        subscription_table: &SubscriptionTable,
        listener: &dyn ExchangeObserver,
    ) {
        match event {
            LinkEvent::Up(hello) => self.greet(&hello, subscription_table),
            LinkEvent::Barrier(sender) => drop(sender),
            LinkEvent::Down(node) => {
                let mut state = self.state.lock();
                self.suspend(&mut state, node);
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
            PeerMessage::Publish(_) | PeerMessage::Missed(_) if !self.admit(from, payload) => {}
            PeerMessage::Publish(message) => {
                subscription_table.deliver(&message, limits, || listener.is_for_clusters(&message));
            }
            PeerMessage::Missed(message) => subscription_table.disconnect(message.as_ref()),
            PeerMessage::Resume(number) => {
                self.state
                    .lock()
                    .correspondents
                    .entry(from)
                    .or_default()
                    .next_number = number;
            }
            PeerMessage::Note(note) => {
                let is_counted = matches!(note, TrackingNote::Touched(..));
                listener.hear(from, note);
                if is_counted {
                    self.state.lock().note_handled(from, payload);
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
                    if version > 0 {
                        peer.wants.complete();
                    }
                    if peer.is_ready {
                        state.correspondents.entry(from).or_default().former = None;
                    }
                }
                self.note_interest(&state);
            }
            PeerMessage::Heard { version, bytes } => {
                let mut state = self.state.lock();
                if let Some(peer) = state.peers.get_mut(&from) {
                    peer.heard = version;
                    peer.received = bytes.min(peer.sent);
                }
                self.send_waiting(&mut state, from);
                self.release(&mut state);
            }
        }
        Ok(())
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
        let former = state
            .correspondents
            .values()
            .filter_map(|it| Some(&it.former.as_ref()?.wants));
        let interests = state.peers.values().map(|peer| &peer.wants).chain(former);
        let is_wanted = interests.clone().any(|wants| !wants.is_empty());
        let summaries = &state.distant.summaries;
        self.is_wanted
            .store(is_wanted || !summaries.is_empty(), Ordering::Relaxed);
        let wanted = interests.fold(0, |classes, wants| classes | wants.classes);
        let wanted = summaries
            .values()
            .fold(wanted, |classes, it| classes | it.classes);
        self.classes_wanted.store(wanted, Ordering::Relaxed);
    }
}

impl ExchangeState {
    fn note_handled(&mut self, from: NodeId, payload: &Bytes) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.handled.1 += payload.len() as u64;
        }
    }
}
