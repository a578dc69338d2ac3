//! A connection after its handshake: frames are sent on the connection that this node opened, and
//! received on the one that the peer opened.
//!
//! Owns the reading and writing, and the detection of a silent peer. The side that opened a
//! connection probes it and the other side answers, so both notice when either direction stops: one
//! misses the answers, the other the probes. The end of a connection is reported once; a connection
//! that was dropped from its session ends silently.
//!
//! Frames that arrive before the session is up are kept, and nothing more is read until it is.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_runtime::ticks;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, Sleep, sleep_until};

use super::codec::{self, CodecError, Decoder, Item};
use super::demand::Need;
use super::peer::PeerLink;
use super::secure::Stream;
use super::sender::Sender;
use super::session::{Signal, Slot};
use super::status::{Cause, Ended};
use super::tls;
use super::transit::{self, DelayMeter, ReadProgress};
use super::types::{Class, Frame, LinkEvents, LinkLimits};
use crate::CausalClock;

/// Factor by which the probes of a link that is not busy are slower.
const CALM_FACTOR: u32 = 20;
/// Factor by which the probes of an idle node are slower while heartbeats replace them.
const HEARTBEATS_FACTOR: u32 = 10;
/// Round trips by which the allowed silence grows, so that TCP can retransmit a lost packet.
const GRACE_ROUND_TRIPS: u32 = 3;
/// The round trip to a peer that has not answered a probe yet.
const ASSUMED_ROUND_TRIP: Duration = Duration::from_millis(350);
/// Limit on the additional silence.
const GRACE_MAX: Duration = Duration::from_secs(2);
/// The addition for bulk connections, which congest their path. The others detect a dead peer.
const BULK_GRACE: Duration = Duration::from_secs(10);
/// Received bytes that suggest that an overdue probe is waiting behind data.
const BACKLOG_BYTES: usize = 8 << 10;

/// A connection that has entered its session.
pub(super) struct Connection {
    pub(super) peer: Arc<PeerLink>,
    pub(super) events: Arc<dyn LinkEvents>,
    pub(super) limits: Arc<LinkLimits>,
    pub(super) signal: Arc<Signal>,
    pub(super) slot: Slot,
}

impl Connection {
    /// Runs until the connection ends, and reports the end.
    pub(super) async fn run(self, stream: Stream) {
        let ended = match stream {
            Stream::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                let sender = Sender::new(self.slot, writer);
                ConnectionIo::new(&self, sender).run(reader).await
            }
            Stream::Encrypted(stream) => {
                let (reader, writer) = tokio::io::split(*stream);
                let sender = Sender::new(self.slot, writer);
                ConnectionIo::new(&self, sender).run(reader).await
            }
        };
        if let Some(ended) = ended {
            let has_closed = self.peer.demand.lock().has_closed;
            let ended = if has_closed { unneeded() } else { ended };
            self.peer.lost(&*self.events, &self.signal, &ended);
        }
    }
}

struct ConnectionIo<'a> {
    connection: &'a Connection,
    decoder: Decoder,
    sender: Arc<Mutex<Sender>>,
    frames: Vec<Frame>,
    /// The newest probe whose answer is still to be written. Older ones need none.
    pong: Option<u64>,
    /// The newest probe that was read, and when.
    last_probe: (u64, Instant),
    /// Bytes read since the last answer was written.
    unanswered_bytes: usize,
    /// The number in the last answer that was read.
    last_answer: u64,
    meter: DelayMeter,
    /// The newest delay that is still to be reported to the peer.
    unreported_delay_ms: Option<u64>,
    watch: Watch,
    timer: Pin<Box<Sleep>>,
    start: Instant,
}

impl<'a> ConnectionIo<'a> {
    fn new(connection: &'a Connection, sender: Sender) -> ConnectionIo<'a> {
        let sender = Arc::new(Mutex::new(sender));
        let shared = &connection.signal.sender;
        shared.get_or_init(|| Arc::downgrade(&sender));
        let now = Instant::now();
        let mut watch = Watch::new(now, &connection.limits);
        if !connection.peer.demand.lock().is_meshed {
            watch = watch.calm();
        }
        ConnectionIo {
            connection,
            decoder: Decoder::new(connection.limits.max_message_bytes),
            sender,
            frames: Vec::new(),
            pong: None,
            last_probe: (Need::Busy.stamp(0), now),
            timer: Box::pin(sleep_until(watch.next_tick(now))),
            unanswered_bytes: 0,
            last_answer: Need::Busy.stamp(0),
            meter: DelayMeter::default(),
            unreported_delay_ms: None,
            watch,
            start: now,
        }
    }

    /// `None` if the connection was dropped from its session.
    async fn run(&mut self, mut reader: impl AsyncRead + Unpin) -> Option<Ended> {
        let signal = &self.connection.signal;
        loop {
            if signal.is_killed() {
                return None;
            }
            self.hand_over();
            let may_write = self.refill();
            let is_joining = self.decoder.is_joining();
            let may_read = self.frames.is_empty() && !is_joining;
            tokio::select! {
                () = signal.nudge.notified() => {}
                () = signal.review.notified() => self.probe(Instant::now()),
                () = &mut self.timer => {
                    if let Some(ended) = self.tick(Instant::now()) {
                        return Some(ended);
                    }
                }
                written = poll_fn(|cx| self.sender.lock().poll_write(cx)), if may_write => {
                    if let Err(error) = written {
                        return Some(Ended::new(Cause::Closed, error));
                    }
                }
                () = tokio::task::yield_now(), if is_joining => {
                    if let Err(ended) = self.take_in() {
                        return Some(ended);
                    }
                }
                read = reader.read_buf(self.decoder.buffer()), if may_read => {
                    let ended = match read {
                        Ok(0) => Err(Ended::new(Cause::Closed, "the peer closed the connection")),
                        Ok(bytes) => {
                            self.unanswered_bytes = self.unanswered_bytes.saturating_add(bytes);
                            self.take_in()
                        }
                        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                            Err(Ended::new(Cause::Closed, "the peer closed the connection"))
                        }
                        Err(error) => Err(unreadable(&error)),
                    };
                    if let Err(ended) = ended {
                        return Some(ended);
                    }
                }
            }
        }
    }

    fn hand_over(&mut self) {
        if !self.frames.is_empty() && self.connection.signal.is_up() {
            self.connection
                .peer
                .deliver(&*self.connection.events, &mut self.frames);
        }
    }

    /// Returns whether there is something to write.
    fn refill(&mut self) -> bool {
        let mut sender = self.sender.lock();
        let uses_stamps = || self.connection.peer.queue.lock().uses_stamps;
        let has_room = sender.outbox.pending().is_empty();
        if let Some(number) = self.pong.take_if(|_| has_room) {
            self.unanswered_bytes = 0;
            codec::encode_pong(sender.outbox.control(), number);
            if uses_stamps() {
                codec::encode_stamp(sender.outbox.control(), transit::now_ms());
            }
        }
        if let Some(delay_ms) = self.unreported_delay_ms.take_if(|_| has_room)
            && uses_stamps()
        {
            codec::encode_delay(sender.outbox.control(), delay_ms);
        }
        sender.refill(&self.connection.peer, &self.connection.signal);
        !sender.is_idle()
    }

    fn tick(&mut self, now: Instant) -> Option<Ended> {
        let round_trip = self.connection.peer.sustained_round_trip();
        self.watch.grace = match self.connection.slot.is_bulk() {
            true => BULK_GRACE,
            false => GRACE_MAX.min(GRACE_ROUND_TRIPS * round_trip.unwrap_or(ASSUMED_ROUND_TRIP)),
        };
        if let Some(silence) = self.watch.tick(now) {
            let reason = format!("nothing arrived for {} ms", silence.as_millis());
            return Some(Ended::new(Cause::Timeout, reason));
        }
        if !self.connection.signal.is_up() && !self.connection.peer.is_wanted() {
            return Some(unneeded());
        }
        if self.heartbeats_replace_probe(now) {
            self.watch.arrived(now);
        } else if self.connection.slot.is_out() {
            self.probe(now);
        }
        self.timer.as_mut().reset(self.watch.next_tick(now));
        // Newer probes wait behind a long message, and the peer must not take that for silence.
        let (number, read_at) = self.last_probe;
        let is_receiving = self.decoder.is_joining() || self.unanswered_bytes >= BACKLOG_BYTES;
        if is_receiving
            && !self.connection.slot.is_out()
            && now > read_at + 3 * self.watch.ping_interval / 2
        {
            self.pong = Some(number);
        }
        None
    }

    /// Heartbeats keep the incoming connections of both nodes from falling silent. If a direction
    /// fails, the node at its end closes the session as soon as it would with probes.
    fn heartbeats_replace_probe(&self, now: Instant) -> bool {
        let (peer, interval) = (&self.connection.peer, self.connection.limits.ping_interval);
        let oldest_probe = now.into_std().checked_sub(HEARTBEATS_FACTOR * interval);
        self.connection.slot == Slot::Out
            && ticks::is_idle()
            && peer
                .last_heartbeat()
                .is_some_and(|at| at.elapsed() < 3 * interval / 4)
            && oldest_probe.is_some_and(|at| peer.has_answered_since(at))
    }

    fn probe(&mut self, now: Instant) {
        let need = self.need(now);
        self.set_pace(need);
        // The number is the time of sending, so the answer alone yields the round trip time.
        let number = need.stamp((now - self.start).as_micros() as u64);
        codec::encode_ping(self.sender.lock().outbox.control(), number);
    }

    /// What the next probe tells the peer.
    fn need(&self, now: Instant) -> Need {
        let Connection {
            peer, slot, signal, ..
        } = self.connection;
        let mut demand = peer.demand.lock();
        if !signal.is_up() || signal.is_killed() {
            return if demand.is_meshed {
                Need::Busy
            } else {
                Need::Standing
            };
        }
        if *slot == Slot::Out && (demand.is_sealed || demand.should_close(now.into_std())) {
            demand.is_sealed = true;
            demand.has_closed = peer.queue.lock().seal();
            return if demand.has_closed {
                Need::Closing
            } else {
                Need::Busy
            };
        }
        demand.own(now.into_std())
    }

    /// Sends or expects probes as often as this need asks for.
    fn set_pace(&mut self, need: Need) {
        let is_calm = matches!(need, Need::Standing | Need::Unneeded);
        if is_calm != self.watch.is_calm {
            let watch = Watch::new(Instant::now(), &self.connection.limits);
            self.watch = if is_calm { watch.calm() } else { watch };
            self.timer
                .as_mut()
                .reset(self.watch.next_tick(Instant::now()));
        }
    }

    fn take_probe(&mut self, number: u64) -> Result<(), Ended> {
        let (peer, (need, _)) = (&self.connection.peer, Need::of_probe(number));
        self.pong = Some(number);
        self.last_probe = (number, Instant::now());
        self.set_pace(need);
        let signal = &self.connection.signal;
        if self.connection.slot == Slot::In && signal.is_up() && !signal.is_killed() {
            peer.change_demand(|demand| demand.theirs = need);
        }
        self.end_if_drained()
    }

    fn end_if_drained(&self) -> Result<(), Ended> {
        let demand = self.connection.peer.demand.lock();
        match demand.is_drained && demand.theirs == Need::Closing {
            true => Err(unneeded()),
            false => Ok(()),
        }
    }

    /// Decodes all bytes that have been read. Frames before a malformed one are delivered.
    fn take_in(&mut self) -> Result<(), Ended> {
        self.watch.arrived(Instant::now());
        let result = loop {
            match self.decoder.next() {
                Ok(Some(item)) => {
                    if let Err(ended) = self.sort(item) {
                        break Err(ended);
                    }
                }
                Ok(None) => break Ok(()),
                Err(error) => break Err(fault(&error)),
            }
        };
        self.measure_delay();
        self.hand_over();
        result
    }

    fn measure_delay(&mut self) {
        let progress = ReadProgress {
            has_ended_message: self.frames.iter().any(|it| it.class != Class::Urgent),
            is_within_message: self.decoder.is_within_message(),
        };
        let now_ms = transit::now_ms();
        if let Some(delay_ms) = self.meter.note_read(progress, now_ms) {
            let peer = &self.connection.peer;
            peer.transit.lock().incoming.note(delay_ms, now_ms);
            self.unreported_delay_ms = Some(delay_ms);
        }
    }

    fn sort(&mut self, item: Item) -> Result<(), Ended> {
        let (slot, peer) = (self.connection.slot, &self.connection.peer);
        match item {
            Item::Message(frame)
                if !slot.is_out() && slot.is_bulk() == (frame.class == Class::Bulk) =>
            {
                self.frames.push(frame);
            }
            Item::Clock(moment_ms) if !slot.is_out() => CausalClock::of_process().hear(moment_ms),
            Item::Stamp(time_ms) if slot.is_out() => {
                peer.transit.lock().note_clock(time_ms, transit::now_ms());
            }
            Item::Stamp(time_ms) => {
                let local_ms = peer
                    .transit
                    .lock()
                    .local_time_ms(time_ms, transit::now_ms());
                self.meter.note_stamp(local_ms);
            }
            Item::Delay(delay_ms) if slot.is_out() => {
                peer.transit
                    .lock()
                    .outgoing
                    .note(delay_ms, transit::now_ms());
            }
            Item::Ping(number) if !slot.is_out() => self.take_probe(number)?,
            // A repeated answer is a sign of life, but measures no round trip.
            Item::Pong(number) if slot.is_out() && number == self.last_answer => {}
            Item::Pong(number) if slot.is_out() => {
                self.last_answer = number;
                let (need, micros) = Need::of_probe(number);
                if need == Need::Closing && !self.connection.signal.is_killed() {
                    self.connection.peer.demand.lock().is_drained = true;
                    return self.end_if_drained();
                }
                let sent = Duration::from_micros(micros).min(self.start.elapsed());
                self.connection
                    .peer
                    .note_answer(slot, (self.start + sent).into_std());
            }
            _ => {
                let reason = "a frame that does not belong on this connection";
                return Err(Ended::new(Cause::Malformed, reason));
            }
        }
        Ok(())
    }
}

fn unneeded() -> Ended {
    Ended::new(Cause::Requested, "neither node needs the link")
}

fn unreadable(error: &io::Error) -> Ended {
    match tls::describe(error) {
        Some(reason) => Ended::new(Cause::Malformed, reason),
        None => Ended::new(Cause::Closed, error),
    }
}

fn fault(error: &CodecError) -> Ended {
    let cause = match error {
        CodecError::Oversized { .. } => Cause::Oversized,
        CodecError::Malformed(_) => Cause::Malformed,
    };
    Ended::new(cause, error)
}

/// Distinguishes a silent peer from a stall of this node itself. The time is an argument.
struct Watch {
    arrived: Instant,
    ticked: Instant,
    ping_interval: Duration,
    dead_after: Duration,
    /// Silence that is allowed in addition to `dead_after`.
    grace: Duration,
    is_calm: bool,
}

impl Watch {
    fn new(now: Instant, limits: &LinkLimits) -> Watch {
        Watch {
            arrived: now,
            ticked: now,
            ping_interval: limits.ping_interval,
            dead_after: limits.dead_after,
            grace: Duration::ZERO,
            is_calm: false,
        }
    }

    fn calm(self) -> Watch {
        Watch {
            ping_interval: CALM_FACTOR * self.ping_interval,
            dead_after: CALM_FACTOR * self.dead_after,
            is_calm: true,
            ..self
        }
    }

    /// The time of the next probe, which all connections share, or the end of the silence allowed.
    fn next_tick(&self, now: Instant) -> Instant {
        (now + ticks::until_next(self.ping_interval))
            .min(self.arrived + self.dead_after + self.grace)
    }

    fn arrived(&mut self, now: Instant) {
        self.arrived = now;
    }

    /// Returns how long the peer has been silent, if that is too long. After a late tick the
    /// silence counts from now: this thread did not run, so it cannot know what would have arrived.
    fn tick(&mut self, now: Instant) -> Option<Duration> {
        if now - self.ticked > 2 * self.ping_interval {
            self.arrived = now;
        }
        self.ticked = now;
        let silence = now.saturating_duration_since(self.arrived);
        (silence >= self.dead_after + self.grace).then_some(silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_silent_peer_is_given_up_in_under_a_second() {
        let start = Instant::now();
        let mut watch = Watch::new(start, &LinkLimits::default());
        let dead = (1..).find(|n| watch.tick(start + ms(100 * n)).is_some());
        assert_eq!(dead, Some(9));
    }

    #[test]
    fn a_stall_of_this_node_is_not_blamed_on_the_peer() {
        let start = Instant::now();
        let mut watch = Watch::new(start, &LinkLimits::default());
        assert_eq!(watch.tick(start + ms(5000)), None);
        let dead = (1..).find(|n| watch.tick(start + ms(5000 + 100 * n)).is_some());
        assert_eq!(dead, Some(9));
    }

    #[test]
    fn probes_go_out_at_their_interval() {
        let start = Instant::now();
        let watch = Watch::new(start, &LinkLimits::default());
        assert!((ms(50)..ms(250)).contains(&(watch.next_tick(start) - start)));
        assert_eq!(watch.next_tick(start + ms(890)), start + ms(900));
    }
}
