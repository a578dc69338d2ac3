//! Messages that a leader holds back for a moment, so that they share a packet, a wake-up and a sync.
//!
//! * A **Decide** leaves with the next message to the same member, or after [`RIDE_NS`].
//! * While entries follow each other quickly, they go at once only to the members that make up the
//!   fastest majority (*thrifty* replication). The others are **spare**: they get several entries
//!   together, after [`SPARE_NS`] at the latest. That entry goes to all members, and the first to
//!   accept it are the next majority.
//!
//! No member is spare while its own clients wait for the log. An entry that is not decided within
//! [`HEDGE_NS`] goes to all members, so a slow or dead one delays a single entry, by that much.
//!
//! A leader with many clients, whose entries take long to be decided, is short of CPU time or of syncs
//! and gains most from this. So all these times then *stretch* with the time that its entries take.
//!
//! Invariant: ordered messages to a member leave in the order in which they were made. To
//! consensus, holding them is therefore the same as a slower network.

use super::{Outgoing, Replica};
use crate::NodeId;

/// Time that a Decide waits for another message to travel with.
const RIDE_NS: u64 = 1_000_000;
/// Maximum time that an entry waits for others on its way to a spare member. Longer in tests, whose
/// simulated network is slow.
pub(super) const SPARE_NS: u64 = if cfg!(test) { 40_000_000 } else { 5_000_000 };
/// Time after which an entry that is not decided goes to the spare members, too.
pub(super) const HEDGE_NS: u64 = SPARE_NS / 5;
/// Maximum factor by which these three times stretch.
pub(super) const MAX_STRETCH: u64 = 4;
/// The weight of the last entry in the usual time to a decision is one part in this many.
const SMOOTHING_PARTS: u64 = 8;
/// From this many held bytes on, a sync is cheap beside writing them.
const SPARE_BYTES: usize = 128 << 10;
/// Ticks for which a member that waits for the log is sent everything at once.
const HURRY_TICKS: u64 = 8;

/// A leader's choice of the members that get entries at once.
#[derive(Debug, Default)]
pub(super) struct Thrift {
    is_off: bool,
    has_many_clients: bool,
    /// The newest entry, and the time at which it was sent.
    newest: (u64, u64),
    /// The last entry that went to all members.
    raced: u64,
    /// The members that accepted it first, as many as the leader needs for a majority.
    fastest: Vec<NodeId>,
    held_entries: u64,
    /// The last entry whose decision was timed, and the moving average of such times.
    timed: u64,
    decision_ns: u64,
    /// The factor of the times for the newest entry; 0 before the first.
    stretch: u64,
}

impl Thrift {
    fn stretched(&self, time_ns: u64) -> u64 {
        time_ns * self.stretch.max(1)
    }
}

/// The messages that wait for one member.
#[derive(Debug, Default)]
pub(crate) struct HeldMessages {
    messages: Vec<Outgoing>,
    /// Time at which they leave.
    until: u64,
    /// Size of the entries among them.
    entry_bytes: usize,
    /// Ticks until which entries, and Decides, are not held.
    entries_from: u64,
    decides_from: u64,
}

impl HeldMessages {
    /// Moves the messages to the end of `out`.
    pub(super) fn release(&mut self, out: &mut Vec<Outgoing>) {
        out.append(&mut self.messages);
        self.entry_bytes = 0;
    }

    fn has_entries(&self) -> bool {
        self.entry_bytes > 0
    }
}

impl Replica {
    /// Sets whether members may be spare; otherwise each entry goes to all of them at once.
    pub fn set_thrifty(&mut self, is_thrifty: bool) {
        self.thrift.is_off = !is_thrifty;
    }

    /// Sets whether many clients share the entries. A few of them would notice a follower's lag, and
    /// leave CPU time to spare.
    pub fn set_many_clients(&mut self, has_many_clients: bool) {
        self.thrift.has_many_clients = has_many_clients;
    }

    /// Tells a member of entries and decisions at once for a while, as it waits for them.
    pub fn hurry(&mut self, node: NodeId) {
        self.peers.entry(node).or_default().held.decides_from = self.ticks + HURRY_TICKS;
        self.hurry_entries(node);
    }

    /// Keeps all members from being spare for a while, as a client waits for their copies.
    pub fn hurry_copies(&mut self) {
        for node in self.others() {
            self.hurry_entries(node);
        }
    }

    /// Number of times that an entry was held for a spare member.
    pub fn held_entries(&self) -> u64 {
        self.thrift.held_entries
    }

    /// Time at which [`Replica::ready`] is to be called again if nothing happens before, because
    /// messages are held.
    pub fn holds_until(&self) -> Option<u64> {
        let held = self.peers.values().map(|peer| &peer.held);
        let held = held.filter(|held| !held.messages.is_empty());
        let until = held.map(|held| held.until).min()?;
        Some(self.hedge_at().map_or(until, |at| at.min(until)))
    }

    /// Keeps a member from being spare for a while.
    pub(super) fn hurry_entries(&mut self, node: NodeId) {
        let held = &mut self.peers.entry(node).or_default().held;
        held.entries_from = self.ticks + HURRY_TICKS;
        held.release(&mut self.out);
    }

    /// Decides whether an entry that was proposed since the last call goes to all members.
    pub(super) fn plan_entry(&mut self, now: u64) {
        if self.epoch.is_none() {
            return;
        }
        self.time_decision(now);
        let (end, (last, sent_at)) = (self.log.lock().end(), self.thrift.newest);
        if end == last {
            return;
        }
        self.thrift.newest = (end, now);
        let gap = now.saturating_sub(sent_at);
        // Held entries leave with this one if the next would come too late for them.
        let is_due = self.peers.values().map(|peer| &peer.held).any(|held| {
            held.has_entries() && (now + gap >= held.until || held.entry_bytes >= SPARE_BYTES)
        });
        let stretch = self.stretch_under_load();
        let is_busy = gap < stretch * SPARE_NS / 2;
        self.thrift.stretch = if is_busy { stretch } else { 1 };
        if self.thrift.is_off || !is_busy || is_due || self.sealing.is_some() {
            self.race();
        }
    }

    /// The factor with which the hedge comes after most decisions. Distance is no sign of load.
    fn stretch_under_load(&self) -> u64 {
        let thrift = &self.thrift;
        if thrift.is_off || !thrift.has_many_clients || self.far_round_trip_ns().is_some() {
            return 1;
        }
        let hedges = (2 * thrift.decision_ns).div_ceil(HEDGE_NS);
        hedges.clamp(1, MAX_STRETCH)
    }

    /// Times the newest entry, if it has just been decided.
    fn time_decision(&mut self, now: u64) {
        let ((index, sent_at), thrift) = (self.thrift.newest, &mut self.thrift);
        if thrift.timed != index && self.log.lock().decided() >= index {
            let sample = now.saturating_sub(sent_at).min(MAX_STRETCH * HEDGE_NS);
            thrift.timed = index;
            thrift.decision_ns =
                (sample + (SMOOTHING_PARTS - 1) * thrift.decision_ns) / SMOOTHING_PARTS;
        }
    }

    /// Holds an entry if its member is spare, and returns it otherwise.
    pub(super) fn hold_entry(&mut self, message: Outgoing, now: u64) -> Option<Outgoing> {
        let fastest = &self.thrift.fastest;
        let is_needed = fastest.len() + 1 < self.majority() || fastest.contains(&message.to);
        let held = &mut self.peers.entry(message.to).or_default().held;
        if is_needed || self.ticks < held.entries_from || message.payload.len() >= SPARE_BYTES {
            return Some(message);
        }
        if !held.has_entries() {
            held.until = now + self.thrift.stretched(SPARE_NS);
        }
        self.thrift.held_entries += 1;
        held.entry_bytes += message.payload.len();
        held.messages.push(message);
        None
    }

    /// Holds a Decide unless its member waits for it, and returns it otherwise.
    pub(super) fn hold_decide(&mut self, message: Outgoing, now: u64) -> Option<Outgoing> {
        let held = &mut self.peers.entry(message.to).or_default().held;
        if self.ticks < held.decides_from {
            return Some(message);
        }
        if held.messages.is_empty() {
            held.until = now + self.thrift.stretched(RIDE_NS);
        }
        held.messages.push(message);
        None
    }

    /// Notes that a member has accepted this leader's log up to `index`.
    pub(super) fn note_accepted(&mut self, from: NodeId, index: u64) {
        let (needed, fastest) = (self.majority() - 1, &mut self.thrift.fastest);
        if index >= self.thrift.raced && fastest.len() < needed && !fastest.contains(&from) {
            fastest.push(from);
        }
    }

    /// Lets the messages leave whose time has come.
    pub(super) fn release_due(&mut self, now: u64) {
        if self.hedge_at().is_some_and(|at| now >= at) {
            self.race();
        }
        for peer in self.peers.values_mut() {
            if now >= peer.held.until {
                peer.held.release(&mut self.out);
            }
        }
    }

    /// Time at which the spare members are needed after all, unless the newest entry is decided.
    fn hedge_at(&self) -> Option<u64> {
        let (index, sent_at) = self.thrift.newest;
        let has_spares = self.peers.values().any(|peer| peer.held.has_entries());
        let hedge_at = sent_at + self.thrift.stretched(HEDGE_NS);
        (has_spares && self.log.lock().decided() < index).then_some(hedge_at)
    }

    /// Sends the newest entry to all members, to see which of them are the fastest.
    fn race(&mut self) {
        self.thrift.raced = self.thrift.newest.0;
        self.thrift.fastest.clear();
        for peer in self.peers.values_mut() {
            peer.held.release(&mut self.out);
        }
    }
}
