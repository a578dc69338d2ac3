//! The exchange with other nodes: each node's interest in channels, and the messages for it.
//!
//! All reports from links are queued and handled by one thread, in order. Only key changes overtake
//! the rest, since replies to tracking clients wait for them.
//!
//! Interest is counted in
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
use std::time::{Duration, Instant};

use bailiwick_keyspace::codec::DecodeError;
use bailiwick_replication::NodeId;
use bailiwick_replication::link::{Frame, Hello, Links};
use bailiwick_runtime::{ChangeSignal, NextTurn};
use bailiwick_settings::config::OutputBufferLimits;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::interest::Interest;
use super::publishers::PublishingNodes;
use super::series::SeriesSource;
use super::stems::ChannelStems;
use super::wire::{self, InterestChange, PeerMessage, SeriesNote};
use super::{ExchangeObserver, PubSub, TrackingNote};
use acks::AwaitedVersions;
pub use counts::{SubscriberCounts, SubscriberQuery};
use distant::Distant;
use forwarding::Correspondent;

/// Maximum number of bytes of messages on their way to a node.
pub const WINDOW_BYTES: u64 = 8 << 20;
/// Interval at which the listener is called if nothing happens.
pub(super) const TICK: Duration = Duration::from_millis(100);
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
    /// Number of times that this node's interest has ceased to be empty.
    period: AtomicU64,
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
    /// The last time at which a peer was lost.
    link_ended_at: Option<Instant>,
    correspondents: BTreeMap<NodeId, Correspondent>,
    publishers: PublishingNodes,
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
    /// It has [`Feature::ORDERED_MESSAGES`](bailiwick_replication::Feature::ORDERED_MESSAGES).
    has_series: bool,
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
    ordered: InboxLane,
    key_changes: InboxLane,
    is_closed: bool,
}

#[derive(Default)]
struct InboxLane {
    events: Vec<LinkEvent>,
    /// True while the thread handles the events that it has taken.
    is_handling: bool,
}

impl InboxLane {
    fn take(&mut self) -> Vec<LinkEvent> {
        self.is_handling = !self.events.is_empty();
        mem::take(&mut self.events)
    }
}

/// A report from the links.
pub(super) enum LinkEvent {
    Up(Hello),
    Down(NodeId),
    Frames(NodeId, Vec<Frame>),
    KeyChanges(NodeId, Bytes),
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

    pub(super) fn period(&self) -> u64 {
        self.period.load(Ordering::Relaxed)
    }

    pub(super) fn wants_events(&self) -> bool {
        self.state.lock().classes != 0
    }

    /// Waits until the key changes that have arrived are handled; `with_messages`, everything.
    pub(super) async fn catch_up(&self, with_messages: bool) {
        let handled = {
            let inbox = &mut *self.inbox.lock();
            let lane = if with_messages {
                &mut inbox.ordered
            } else {
                &mut inbox.key_changes
            };
            if inbox.is_closed || lane.events.is_empty() && !lane.is_handling {
                return;
            }
            let (sender, handled) = oneshot::channel();
            lane.events.push(LinkEvent::Barrier(sender));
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
        for frame in frames.iter().filter(|it| wire::is_touched(&it.payload)) {
            let event = LinkEvent::KeyChanges(from, frame.payload.clone());
            self.inbox.lock().key_changes.events.push(event);
        }
        self.push(LinkEvent::Frames(from, frames));
    }

    fn push(&self, event: LinkEvent) {
        self.inbox.lock().ordered.events.push(event);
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
        (!inbox.is_closed).then(|| inbox.ordered.take())
    }

    pub(super) fn note_events_handled(&self) {
        self.inbox.lock().ordered.is_handling = false;
    }

    pub(super) fn handle_key_changes(&self, pubsub: &PubSub, listener: &dyn ExchangeObserver) {
        let events = self.inbox.lock().key_changes.take();
        if !events.is_empty() {
            events
                .into_iter()
                .for_each(|it| self.handle(it, pubsub, listener));
            self.inbox.lock().key_changes.is_handling = false;
        }
    }

    fn cut(&self, node: NodeId, error: &DecodeError) {
        tracing::error!(peer = node.0, %error, "malformed message; closing the link");
        self.links.get().inspect(|links| links.cut(node));
    }

    pub(super) fn handle(
        &self,
        event: LinkEvent,
        pubsub: &PubSub,
        listener: &dyn ExchangeObserver,
    ) {
        match event {
            LinkEvent::Up(hello) => {
                self.greet(&hello, pubsub.subscription_table());
                // A message of a new process must not follow a gap.
                self.review_publishers(pubsub.subscription_table());
            }
            LinkEvent::KeyChanges(from, payload) => match wire::decode(&payload) {
                Ok(PeerMessage::Note(note)) => listener.hear(from, note),
                Ok(_) => unreachable!("it has the tag of a note"),
                Err(error) => self.cut(from, &error),
            },
            LinkEvent::Barrier(sender) => drop(sender),
            LinkEvent::Down(node) => {
                let mut state = self.state.lock();
                state.link_ended_at = Some(Instant::now());
                self.suspend(&mut state, node);
                self.note_interest(&state);
                self.release(&mut state);
                drop(state);
                pubsub.each_series(listener, |it| it.note_unlinked(node));
                listener.down(node);
            }
            LinkEvent::Frames(from, frames) => {
                let limits = listener.limits();
                for frame in &frames {
                    self.handle_key_changes(pubsub, listener);
                    if let Err(error) = self.take(from, &frame.payload, (pubsub, &limits), listener)
                    {
                        return self.cut(from, &error);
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
        (pubsub, limits): (&PubSub, &OutputBufferLimits),
        listener: &dyn ExchangeObserver,
    ) -> Result<(), DecodeError> {
        if wire::is_touched(payload) {
            // It was handled ahead, but bytes are confirmed in order.
            self.state.lock().note_handled(from, payload);
            return Ok(());
        }
        let subscription_table = pubsub.subscription_table();
        match wire::decode(payload)? {
            PeerMessage::Publish(_) | PeerMessage::Missed(_) if !self.admit(from, payload) => {}
            PeerMessage::Publish(message) => {
                let publisher = listener.shows_standalone().then_some(from);
                publisher.inspect(|node| self.note_publisher(*node));
                subscription_table.deliver_from(publisher, &message, limits, || {
                    match listener.has_series() {
                        true => !pubsub.is_foreign(&message),
                        false => listener.is_for_clusters(&message, None),
                    }
                });
            }
            PeerMessage::Farewell => self.state.lock().publishers.forget(from),
            PeerMessage::Missed(message) => subscription_table.disconnect(message.as_ref()),
            PeerMessage::Resume(number) => {
                self.state
                    .lock()
                    .correspondents
                    .entry(from)
                    .or_default()
                    .next_number = number;
            }
            PeerMessage::Note(note) => listener.hear(from, note),
            PeerMessage::Series(id, note) => {
                if matches!(note, SeriesNote::Progress(_)) || self.admit(from, payload) {
                    pubsub.with_series(id, listener, |it| {
                        it.receive(SeriesSource::Peer(from), note)
                    });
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
                let has_interest = state.peers.get(&from).is_some_and(Peer::has_interest);
                drop(state);
                pubsub.each_series(listener, |it| it.note_interest(from, has_interest));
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

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use bailiwick_replication::GroupId;

    use super::*;

    #[test]
    fn a_tracking_client_waits_for_key_changes_but_not_for_messages() {
        let exchange = Exchange::default();
        let waits = |with_messages| {
            pin!(exchange.catch_up(with_messages))
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        };
        exchange.received(NodeId(2), vec![wire::frame(wire::missed(None))]);
        assert!(waits(true) && !waits(false));
        let note = wire::note(&TrackingNote::Touched(GroupId(1), Vec::new()));
        exchange.received(NodeId(2), vec![wire::frame(note)]);
        assert!(waits(false));
    }
}
