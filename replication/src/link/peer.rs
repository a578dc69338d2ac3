//! One peer: its session, its queue, its counters, and its events.
//!
//! Owns the order of events. State changes happen under the lock, on the links thread alone; the
//! event follows after the lock is released and before any connection acts on the change. A sender
//! can also close a queue, and then requests a cut.

use std::cmp::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::demand::{Demand, Need};
use super::destination::Destination;
use super::duplicates::Duplicates;
use super::handshake::{StampedNode, Verdict};
use super::policy::Protection;
use super::queue::Queue;
use super::round_trips::RoundTripSamples;
use super::session::{Change, Session, Signal, Slot, Stamp};
use super::status::{Cause, Cuts, Ended, LinkState, LinkStatus, Traffic};
use super::transit::Transit;
use super::types::{Frame, Hello, LinkEvents};
use crate::{CausalClock, Feature, NodeId};

/// Minimum time between two reports of why a peer is still unreachable.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// State of the link to one peer.
pub(super) struct PeerLink {
    pub(super) node: NodeId,
    pub(super) queue: Mutex<Queue>,
    pub(super) demand: Mutex<Demand>,
    pub(super) transit: Mutex<Transit>,
    /// Ends the wait before the next attempt to connect.
    pub(super) retry: Notify,
    /// The reasons to dial have changed.
    pub(super) wanted: Notify,
    /// The epoch may have risen.
    session_changed: Notify,
    state: Mutex<State>,
}

struct FailureReport {
    reason: String,
    at: Instant,
}

struct State {
    destination: Arc<Destination>,
    /// The last report since the link was up.
    reported: Option<FailureReport>,
    session: Session,
    duplicates: Duplicates,
    /// The peer's identity in the present or last session.
    hello: Option<Hello>,
    label: LinkState,
    since: Instant,
    up_since: Option<Instant>,
    heartbeat_at: Option<Instant>,
    /// When the last answered probe of the consensus connection was sent.
    confirmed_at: Option<Instant>,
    waiting: bool,
    removed: bool,
    bulk_dialing: bool,
    /// The weakest protection among the connections of the session.
    protection: Protection,
    /// The reason why the peer refuses this node, and why this node refuses the peer.
    refusal: Option<String>,
    own_refusal: Option<String>,
    counters: Counters,
}

#[derive(Default)]
struct Counters {
    sent: [Traffic; 3],
    received: [Traffic; 3],
    connects: u64,
    cuts: Cuts,
    last_error: Option<String>,
    round_trip: Option<Duration>,
    /// Of the consensus connection only, since bulk data delays the probes of the other one.
    samples: RoundTripSamples,
}

impl PeerLink {
    pub(super) fn new(node: NodeId, address: String, epoch: u64) -> PeerLink {
        PeerLink {
            node,
            queue: Mutex::default(),
            demand: Mutex::default(),
            transit: Mutex::default(),
            retry: Notify::new(),
            wanted: Notify::new(),
            session_changed: Notify::new(),
            state: Mutex::new(State {
                destination: Destination::new(address),
                reported: None,
                session: Session::new(epoch),
                duplicates: Duplicates::default(),
                hello: None,
                label: LinkState::Connecting,
                since: Instant::now(),
                up_since: None,
                heartbeat_at: None,
                confirmed_at: None,
                waiting: false,
                removed: false,
                bulk_dialing: false,
                protection: Protection::Plain,
                refusal: None,
                own_refusal: None,
                counters: Counters::default(),
            }),
        }
    }

    pub(super) fn destination(&self) -> Arc<Destination> {
        self.state.lock().destination.clone()
    }

    /// Changes the peer's address, which is used from the next attempt on; false if it is the same.
    pub(super) fn set_address(&self, address: String) -> bool {
        let mut state = self.state.lock();
        let is_new = state.destination.address != address;
        if is_new {
            state.destination = Destination::new(address);
            self.retry_now(&state);
        }
        is_new
    }

    pub(super) fn epoch(&self) -> u64 {
        self.state.lock().session.epoch()
    }

    /// Runs a handshake in which this node has shown `epoch`; `None` as soon as that is over.
    ///
    /// If the handshake went on, the peer would accept a connection that this node then drops. That
    /// raises the peer's epoch and voids the handshake in the other direction, and so on for as
    /// long as the two overlap, which they do between distant nodes.
    pub(super) async fn during_epoch<T>(
        &self,
        epoch: u64,
        handshake: impl Future<Output = T>,
    ) -> Option<T> {
        let mut handshake = std::pin::pin!(handshake);
        while self.epoch() == epoch {
            tokio::select! {
                biased;
                () = self.session_changed.notified() => {}
                outcome = &mut handshake => return Some(outcome),
            }
        }
        None
    }

    pub(super) fn is_up(&self) -> bool {
        self.state.lock().session.is_up()
    }

    /// The protection of the session, even if it is not up yet; `None` without any connection.
    pub(super) fn protection(&self) -> Option<Protection> {
        let state = self.state.lock();
        let has = |slot| state.session.get(slot).is_some();
        (has(Slot::In) || has(Slot::Out)).then_some(state.protection)
    }

    /// Whether the peer ran a build without [`Feature::LINK_LEVELS`] when it was last linked.
    pub(super) fn is_outdated(&self) -> bool {
        self.state
            .lock()
            .hello
            .is_some_and(|hello| hello.level.lacks(Feature::LINK_LEVELS))
    }

    /// Changes the reasons for the link, and tells its tasks if that makes a difference.
    pub(super) fn change_demand(&self, change: impl FnOnce(&mut Demand)) {
        let (now, mut demand) = (Instant::now(), self.demand.lock());
        let before = (demand.own(now), demand.theirs);
        change(&mut demand);
        let has_changed = before != (demand.own(now), demand.theirs);
        drop(demand);
        if has_changed {
            self.probe_now();
            self.wanted.notify_one();
        }
    }

    /// Whether there is a reason to dial: this node needs the link, or the peer has dialled.
    pub(super) fn is_wanted(&self) -> bool {
        let own = self.demand.lock().own(Instant::now());
        own != Need::Unneeded || self.state.lock().session.get(Slot::In).is_some()
    }

    /// Whether the link is only to stand, and the peer has not begun to open it.
    pub(super) fn can_wait(&self) -> bool {
        let own = self.demand.lock().own(Instant::now());
        own == Need::Standing && self.state.lock().session.get(Slot::In).is_none()
    }

    /// Waits until there may be a reason to dial.
    pub(super) async fn rest(&self) {
        self.state.lock().label(LinkState::Idle);
        self.set_waiting(true);
        tokio::select! {
            () = self.wanted.notified() => {}
            () = self.retry.notified() => {}
        }
        self.set_waiting(false);
    }

    pub(super) fn is_removed(&self) -> bool {
        self.state.lock().removed
    }

    /// Refuses a stamp whose incarnation is older than that of the last session. The peer reads
    /// the reason with [`newer_incarnation`].
    pub(super) fn check_incarnation(&self, stamp: Stamp) -> Result<(), String> {
        match self.state.lock().session.incarnation_of(stamp.disk) {
            Some(newest) if stamp.incarnation < newest => Err(format!(
                "incarnation {} of node {} is over, {newest} has been seen",
                stamp.incarnation, self.node.0
            )),
            _ => Ok(()),
        }
    }

    /// Decides whether a process may act as this peer, while another one may be linked.
    pub(super) fn judge_process(&self, hello: &Hello) -> Verdict {
        let mut state = self.state.lock();
        let linked = state.hello.filter(|_| state.session.is_up());
        state.duplicates.judge(hello, linked, Instant::now())
    }

    /// Whether a connection in `slot` could enter the session now.
    pub(super) fn is_timely(&self, slot: Slot, stamp: Stamp) -> bool {
        let session = &self.state.lock().session;
        match session.compare(stamp) {
            Ordering::Less => false,
            Ordering::Equal => session.is_up() || !slot.is_bulk(),
            Ordering::Greater => !slot.is_bulk(),
        }
    }

    /// Adds a connection that has completed its handshake. Returns whether it now belongs to the
    /// session.
    pub(super) fn enter(
        &self,
        events: &dyn LinkEvents,
        slot: Slot,
        signal: &Arc<Signal>,
        epoch: u64,
        peer: &StampedNode,
    ) -> bool {
        let mut state = self.state.lock();
        let change = state.session.enter(slot, signal, epoch, peer.stamp());
        self.session_changed.notify_waiters();
        if change.entered {
            state.protection = match state.session.is_up() {
                true => state.protection.min(peer.hello.protection),
                false => peer.hello.protection,
            };
        }
        if change.went_down {
            drop(state);
            self.down(events, "the peer has begun a new session");
            state = self.state.lock();
        }
        if slot == Slot::In && change.entered && !change.went_up {
            self.wanted.notify_one();
            self.retry_now(&state);
        }
        if change.went_up {
            self.up(events, state, peer.hello);
        }
        change.entered
    }

    /// Handles a connection that has ended by itself.
    pub(super) fn lost(&self, events: &dyn LinkEvents, signal: &Arc<Signal>, ended: &Ended) {
        let mut state = self.state.lock();
        state.counters.note(ended);
        let change = state.session.lose(signal);
        drop(state);
        self.finish(events, &change, &ended.reason);
    }

    /// Ends all connections.
    pub(super) fn cut(&self, events: &dyn LinkEvents, ended: &Ended) {
        let mut state = self.state.lock();
        state.counters.note(ended);
        let went_down = state.session.cut();
        drop(state);
        let change = Change {
            went_down,
            ..Change::default()
        };
        self.finish(events, &change, &ended.reason);
    }

    /// Ends all connections for good.
    pub(super) fn remove(&self, events: &dyn LinkEvents) {
        self.state.lock().removed = true;
        let reason = "the node is no longer a peer";
        self.cut(events, &Ended::new(Cause::Requested, reason));
        self.retry.notify_one();
    }

    /// Notes that an attempt to connect begins.
    pub(super) fn attempt(&self) {
        let mut state = self.state.lock();
        if matches!(state.label, LinkState::Down | LinkState::Idle) {
            state.label(LinkState::Connecting);
        }
    }

    /// Notes whether the link waits before its next attempt.
    pub(super) fn set_waiting(&self, waiting: bool) {
        let mut state = self.state.lock();
        state.waiting = waiting;
        if waiting && state.label == LinkState::Connecting {
            state.label(LinkState::Down);
        }
    }

    /// Notes an attempt that failed before a connection was established.
    pub(super) fn failed(&self, events: &dyn LinkEvents, ended: &Ended) {
        let mut state = self.state.lock();
        state.counters.note(ended);
        if state.label == LinkState::Refused {
            state.label(LinkState::Down);
        }
        let is_due = |last: &FailureReport| {
            last.reason != ended.reason && last.at.elapsed() >= REPORT_INTERVAL
        };
        if state.reported.as_ref().is_none_or(is_due) {
            state.reported = Some(FailureReport {
                reason: ended.reason.clone(),
                at: Instant::now(),
            });
            drop(state);
            events.unreachable(self.node, &ended.reason);
        }
    }

    /// Notes that this node does not admit the peer.
    pub(super) fn refuse(&self, events: &dyn LinkEvents, reason: &str) {
        self.note_refusal(reason);
        let known = self.state.lock().own_refusal.replace(reason.to_owned());
        if known.as_deref() != Some(reason) {
            events.refuses(self.node, reason);
        }
    }

    fn note_refusal(&self, reason: &str) {
        let mut state = self.state.lock();
        state.counters.note(&Ended::new(Cause::Refused, reason));
        if !state.session.is_up() {
            state.label(LinkState::Refused);
        }
    }

    /// Notes that the peer does not admit this node.
    pub(super) fn refused(&self, events: &dyn LinkEvents, reason: &str) {
        self.note_refusal(reason);
        let known = self.state.lock().refusal.replace(reason.to_owned());
        if known.as_deref() != Some(reason) {
            events.refused(self.node, reason);
        }
    }

    /// Time for which the session has been up.
    pub(super) fn uptime(&self) -> Option<Duration> {
        self.state
            .lock()
            .up_since
            .take()
            .map(|since| since.elapsed())
    }

    /// Wakes the connections that have waiting frames. Returns whether a bulk connection has to be
    /// opened.
    pub(super) fn dispatch(&self) -> bool {
        let [consensus, bulk] = self.queue.lock().signaled();
        let mut state = self.state.lock();
        let nudge = |slot| {
            state
                .session
                .get(slot)
                .map(|signal| signal.nudge.notify_one())
        };
        if consensus {
            nudge(Slot::Out);
        }
        let missing = bulk && nudge(Slot::BulkOut).is_none();
        let missing = missing && state.session.is_up() && !state.bulk_dialing;
        state.bulk_dialing |= missing;
        missing
    }

    /// Writes the frames that wait for the consensus connection on this thread. False if that is
    /// left to the links thread.
    pub(super) fn send_directly(&self) -> bool {
        let Some(signal) = self.state.lock().session.get(Slot::Out).cloned() else {
            return false;
        };
        let Some(sender) = signal.sender.get().and_then(Weak::upgrade) else {
            return false;
        };
        let sender = sender.try_lock();
        sender.is_some_and(|mut sender| sender.send_directly(self, &signal))
    }

    pub(super) fn bulk_dialed(&self) {
        self.state.lock().bulk_dialing = false;
    }

    /// Delivers frames to the receiver of the events, and counts them.
    pub(super) fn deliver(&self, events: &dyn LinkEvents, frames: &mut Vec<Frame>) {
        let mut state = self.state.lock();
        for frame in frames.iter() {
            state.counters.received[frame.class as usize].add(1, frame.payload.len());
        }
        drop(state);
        events.received(self.node, frames);
        frames.clear();
    }

    pub(super) fn count_sent(&self, sent: [(usize, usize); 3]) {
        if sent.iter().any(|(frames, _)| *frames > 0) {
            let mut state = self.state.lock();
            for (counter, (frames, bytes)) in state.counters.sent.iter_mut().zip(sent) {
                counter.add(frames, bytes);
            }
        }
    }

    /// Notes the answer to a probe.
    pub(super) fn note_answer(&self, slot: Slot, probed_at: Instant) {
        let mut state = self.state.lock();
        state.duplicates.note_alive(probed_at);
        if slot == Slot::Out {
            state.confirmed_at = Some(probed_at);
            state.counters.round_trip = Some(probed_at.elapsed());
            state.counters.samples.add(probed_at, Instant::now());
        }
    }

    pub(super) fn sustained_round_trip(&self) -> Option<Duration> {
        self.state.lock().counters.samples.sustained()
    }

    pub(super) fn has_answered_since(&self, time: Instant) -> bool {
        self.state.lock().confirmed_at >= Some(time)
    }

    pub(super) fn note_heartbeat(&self) {
        self.state.lock().heartbeat_at = Some(Instant::now());
    }

    pub(super) fn last_heartbeat(&self) -> Option<Instant> {
        self.state.lock().heartbeat_at
    }

    pub(super) fn status(&self) -> LinkStatus {
        let (queued_frames, queued_bytes) = self.queue.lock().len();
        let state = self.state.lock();
        let counters = &state.counters;
        LinkStatus {
            node: self.node,
            address: state.destination.address.clone(),
            address_error: state.destination.check_error(),
            state: state.label,
            since: state.since,
            protection: match state.session.is_up() {
                true => state.protection,
                false => Protection::Plain,
            },
            incarnation: state.hello.map(|hello| hello.incarnation),
            build: state.hello.map(|hello| (hello.version, hello.level)),
            sent: counters.sent,
            received: counters.received,
            queued_frames,
            queued_bytes,
            connects: counters.connects,
            cuts: counters.cuts,
            last_error: counters.last_error.clone(),
            round_trip: counters.round_trip,
        }
    }

    fn up(
        &self,
        events: &dyn LinkEvents,
        mut state: parking_lot::MutexGuard<'_, State>,
        hello: Hello,
    ) {
        state.counters.connects += 1;
        (state.refusal, state.own_refusal) = (None, None);
        state.reported = None;
        state.label(LinkState::Up);
        state.up_since = Some(state.since);
        let session = state.counters.connects;
        let hello = Hello {
            session,
            protection: state.protection,
            ..hello
        };
        state.hello = Some(hello);
        drop(state);
        let mut queue = self.queue.lock();
        queue.open(session);
        queue.clock = (hello.level.has(Feature::CAUSAL_CLOCK)).then(CausalClock::of_process);
        queue.uses_stamps = hello.level.has(Feature::LINK_STAMPS);
        drop(queue);
        events.up(self.node, &hello);
        self.state.lock().session.go();
        if !self.demand.lock().is_meshed {
            self.probe_now();
        }
    }

    pub(super) fn probe_now(&self) {
        if let Some(signal) = self.state.lock().session.get(Slot::Out) {
            signal.review.notify_one();
        }
    }

    fn down(&self, events: &dyn LinkEvents, reason: &str) {
        self.queue.lock().close();
        self.state.lock().label(LinkState::Connecting);
        self.demand.lock().end_session();
        *self.transit.lock() = Transit::default();
        events.down(self.node, reason);
    }

    fn finish(&self, events: &dyn LinkEvents, change: &Change, reason: &str) {
        self.session_changed.notify_waiters();
        if change.went_down {
            self.down(events, reason);
        }
    }

    fn retry_now(&self, state: &State) {
        if state.waiting {
            self.retry.notify_one();
        }
    }
}

impl State {
    fn label(&mut self, label: LinkState) {
        if self.label != label {
            self.label = label;
            self.since = Instant::now();
        }
    }
}

impl Counters {
    fn note(&mut self, ended: &Ended) {
        self.cuts.count(ended.cause);
        self.last_error = Some(ended.reason.clone());
    }
}
