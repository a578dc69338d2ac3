//! [`Leases`]: what a leader has promised to the readers of its group, without I/O.
//!
//! A reader that holds a lease answers reads of `FRESH` keys without asking anybody. So the leader
//! *announces* a proposal that may change such keys, and logs it only when every holder has confirmed
//! that, or its lease has ended. A write that is in no log can be shown by nobody, so followers,
//! transactions and later leaders need not know of readers.
//!
//! Invariants:
//!
//! * Every lease is granted together with all open announcements. So an announcement waits only for
//!   the leases that were granted before it.
//! * An announcement stays open until its entry is applied, or it is certain not to be logged.
//! * A lease ends [`LEASE_NS`] after a moment at which its leader was known to lead. So a new leader
//!   waits that long for those of its predecessors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::Thread;

use arc_swap::ArcSwapOption;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{LogIndex, NodeId};
use bailiwick_state_machine::state::Origin;
use bailiwick_state_machine::state::readers::Footprint;
use parking_lot::Mutex;

/// Length of a lease in nanoseconds. It has to outlast a round trip between any two regions.
pub const LEASE_NS: u64 = 2_000_000_000;

/// Node, incarnation and sequence of a proposal.
type ProposalName = (u32, u64, u64);

/// The leases of one leadership. Times are those of the leader's monotonic clock.
#[derive(Debug, Default)]
pub struct Leases {
    /// `None` while this node does not lead.
    leadership: Option<u64>,
    inherited_until_ns: u64,
    last_announcement: u64,
    /// At most one for each proposal that waits for the log or is in flight.
    announcements: BTreeMap<ProposalName, Announcement>,
    holders: BTreeMap<NodeId, LeaseHolder>,
}

#[derive(Debug)]
struct Announcement {
    number: u64,
    footprint: Footprint,
    /// The holders that have to confirm it, with the ends of their leases.
    awaited: Vec<(NodeId, u64)>,
    entry: Option<LogIndex>,
    /// True if its proposal has asked since the last [`Leases::sweep`].
    has_asked: bool,
}

#[derive(Debug, Default)]
struct LeaseHolder {
    until_ns: u64,
    /// The same for the last lease that was about `FRESH` keys. Others only hold up moves.
    fresh_until_ns: u64,
    /// The last announcement that it knows of.
    confirmed: u64,
}

impl Leases {
    /// Notes whether this node leads, and in which leadership. Call it before that is published.
    pub fn note_leadership(&mut self, leadership: Option<u64>, now_ns: u64) {
        if self.leadership != leadership {
            let is_forgotten = injected_bug::is_on(InjectedBug::LeasesNotInherited);
            *self = Self {
                leadership,
                inherited_until_ns: if is_forgotten { 0 } else { now_ns + LEASE_NS },
                ..Self::default()
            };
        }
    }

    /// The leadership that it belongs to.
    #[must_use]
    pub fn leadership(&self) -> Option<u64> {
        self.leadership
    }

    /// Whether a proposal may be logged now. If it has a footprint, the first call announces it.
    pub fn admits(
        &mut self,
        (origin, sequence): (Origin, u64),
        footprint: impl FnOnce() -> Option<Footprint>,
        now_ns: u64,
    ) -> bool {
        let name = (origin.node, origin.incarnation, sequence);
        if !self.announcements.contains_key(&name) {
            let Some(footprint) = footprint() else {
                return true;
            };
            self.announce(name, footprint, now_ns);
        }
        let announcement = self.announcements.get_mut(&name).expect("it was made");
        announcement.has_asked = true;
        let is_settled = |(node, until_ns): &(NodeId, u64)| {
            now_ns >= *until_ns
                || self.holders[node].confirmed >= announcement.number
                || injected_bug::is_on(InjectedBug::AnnouncementNotAwaited)
        };
        now_ns >= self.inherited_until_ns && announcement.awaited.iter().all(is_settled)
    }

    /// Notes the entry of a proposal that was admitted.
    pub fn note_logged(&mut self, (origin, sequence): (Origin, u64), entry: LogIndex) {
        let name = (origin.node, origin.incarnation, sequence);
        if injected_bug::is_on(InjectedBug::AnnouncementEndsEarly) {
            self.announcements.remove(&name);
        }
        if let Some(announcement) = self.announcements.get_mut(&name) {
            announcement.entry = Some(entry);
        }
    }

    /// Ends the announcements whose entries are applied, and those whose proposals were given up: they
    /// are in no entry, and have not asked since the last call.
    pub fn sweep(&mut self, applied: LogIndex) {
        self.announcements.retain(|_, it| {
            let has_asked = std::mem::take(&mut it.has_asked);
            it.entry.map_or(has_asked, |entry| entry > applied)
        });
    }

    /// Whether any announcement is open.
    #[must_use]
    pub fn has_announcements(&self) -> bool {
        !self.announcements.is_empty()
    }

    /// Whether a proposal may be waiting for a confirmation.
    #[must_use]
    pub fn holds_back(&self) -> bool {
        self.announcements.values().any(|it| it.entry.is_none())
    }

    /// The number of the last announcement.
    #[must_use]
    pub fn last_announcement(&self) -> u64 {
        self.last_announcement
    }

    /// What may change after the entry at `applied`.
    pub fn footprints(&self, applied: LogIndex) -> impl Iterator<Item = &Footprint> {
        let open = self.announcements.values();
        let open = open.filter(move |it| it.entry.is_none_or(|entry| entry > applied));
        open.map(|it| &it.footprint)
    }

    /// Grants a lease that begins no later than `from_ns`. Its message has to carry the
    /// [`Leases::footprints`] of this moment.
    pub fn grant(&mut self, node: NodeId, from_ns: u64, is_fresh: bool) {
        let holder = self.holders.entry(node).or_default();
        holder.until_ns = holder.until_ns.max(from_ns + LEASE_NS);
        if is_fresh {
            holder.fresh_until_ns = holder.until_ns;
        }
    }

    /// Notes that a reader knows of the announcements up to this one.
    pub fn confirm(&mut self, node: NodeId, announcement: u64) {
        if let Some(holder) = self.holders.get_mut(&node) {
            holder.confirmed = holder.confirmed.max(announcement);
        }
    }

    /// Ends the lease of a reader that has said that it answers nothing any more.
    pub fn revoke(&mut self, node: NodeId) {
        self.holders.remove(&node);
        for announcement in self.announcements.values_mut() {
            announcement.awaited.retain(|(holder, _)| *holder != node);
        }
    }

    fn announce(&mut self, name: ProposalName, footprint: Footprint, now_ns: u64) {
        let until_ns = |holder: &LeaseHolder| match footprint.has_move {
            true => holder.until_ns,
            false => holder.fresh_until_ns,
        };
        let leases = self.holders.iter().map(|(node, it)| (*node, until_ns(it)));
        self.last_announcement += 1;
        let announcement = Announcement {
            number: self.last_announcement,
            awaited: leases.filter(|(_, until_ns)| *until_ns > now_ns).collect(),
            footprint,
            entry: None,
            has_asked: true,
        };
        self.announcements.insert(name, announcement);
    }
}

/// What a group shares with the thread that feeds its readers. Whoever needs the group's state as well
/// locks that first.
#[derive(Debug, Default)]
pub struct ReaderPort {
    pub leases: Mutex<Leases>,
    /// Set while the group has readers.
    feeder: ArcSwapOption<Thread>,
    /// The last entry that this node has applied, even if it has given up its state since.
    applied: AtomicU64,
}

impl ReaderPort {
    /// Sets the thread that is woken by entries and announcements.
    pub fn set_feeder(&self, feeder: Option<Thread>) {
        self.feeder.store(feeder.map(Arc::new));
    }

    /// No client has seen a later entry in this node's state.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Call it while holding the lock of the state.
    pub(super) fn note_applied(&self, applied: LogIndex) {
        self.applied.fetch_max(applied.0, Ordering::AcqRel);
        self.wake();
    }

    pub(super) fn wake(&self) {
        if let Some(feeder) = &*self.feeder.load() {
            feeder.unpark();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_for_no_lease_that_was_revoked_but_for_the_next() {
        let (mut leases, reader, now_ns) = (Leases::default(), NodeId(4), 2 * LEASE_NS);
        let origin = Origin {
            node: 1,
            incarnation: 1,
        };
        let admits = |leases: &mut Leases, sequence| {
            leases.admits((origin, sequence), || Some(Footprint::default()), now_ns)
        };
        leases.note_leadership(Some(1), 0);
        leases.grant(reader, now_ns, true);
        assert!(!admits(&mut leases, 1));
        leases.revoke(reader);
        assert!(admits(&mut leases, 1));
        assert!(admits(&mut leases, 2));
        leases.grant(reader, now_ns, true);
        assert!(!admits(&mut leases, 3));
    }
}
