//! Free space on the members' disks, and the writes that are refused for lack of it.
//!
//! Each member tells the others at once when its disk has become full, or has space again. The
//! leader then logs nothing but removals unless a majority, itself included, has space. Removals may
//! use the reserve. A disk on which room is being made (`disk::space`) is not full, only slow.
//!
//! **Replies to clients** while a majority has no space:
//! * `MISCONF` for a write that is not in the log: it was not executed. Without a leader every
//!   member replies this by itself. To be elected, a node needs a majority that can write down its
//!   promise, and a member cannot do that while entries that it could not write are waiting.
//! * *Not served* for a key that has left the group or is about to, so that the request goes on to
//!   its owner. For another node's request, that answer is logged in the reserve.
//! * `UNCERTAIN`, after the timeout, for a write that was proposed before the leader knew. It is in
//!   the logs of the members with space, and is executed when there is space again.
//! * The normal answer for a read, as long as the leader stays. A new leader serves no read before
//!   it has settled the previous one's entries, so until there is space the reply is `CLUSTERDOWN`,
//!   which names the disks.

use bailiwick_replication::consensus::QueueLimits;
use bailiwick_replication::{Feature, LogIndex, NodeId};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::only_removes;

use super::Member;
use crate::group::write::refusal::{Refusals, has_removal};

/// The condition of this node's disk, beside being full.
#[derive(Default)]
pub(super) struct DiskRoom {
    /// True if the waiting proposals would not fit.
    is_too_small: bool,
    /// True while room is made for them.
    pub(super) is_awaited: bool,
    /// True if only removals are logged in this turn.
    pub(super) is_for_removals: bool,
    is_write_stalled: bool,
}

impl Member {
    /// Sets whether this node's disk is too full for ordinary requests.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Sets whether [`Member::waiting_bytes`] would fit onto this node's disk.
    pub fn set_fits(&mut self, fits: bool) {
        self.disk_room.is_too_small = !fits;
    }

    /// Sets whether requests have to wait until room has been made on this node's disk.
    pub fn set_awaits_room(&mut self, awaits_room: bool) {
        self.disk_room.is_awaited = awaits_room;
    }

    /// Whether this node's disk takes the waiting proposals now.
    pub(super) fn has_disk_room(&self) -> bool {
        !self.is_full && !self.disk_room.is_too_small && !self.disk_room.is_awaited
    }

    /// Sets whether the write under way is stalled.
    pub fn set_stalled(&mut self, is_stalled: bool) {
        self.disk_room.is_write_stalled = is_stalled;
        self.publish_stall();
    }

    pub(crate) fn is_write_stalled(&self) -> bool {
        self.disk_room.is_write_stalled
    }

    pub(super) fn publish_stall(&mut self) {
        self.replica
            .set_stalled(self.disk_room.is_write_stalled || self.tier_waits.is_stalled);
    }

    /// Replaces the default limits of the replica.
    pub fn set_limits(&mut self, limits: QueueLimits) {
        self.replica.set_limits(limits);
    }

    /// Whether entries may be written below the disk's reserve: a leader has checked before it
    /// proposed them, and sends only removals to a majority that is full.
    pub fn may_use_reserve(&self) -> bool {
        self.replica.is_leader()
            || self.is_full && !self.replica.is_idle() && self.lacks_room(|_| true)
    }

    /// Estimated size of the requests that wait to be logged, in bytes.
    pub fn waiting_bytes(&self) -> u64 {
        let waiting = self.waiting.iter();
        let own: usize = waiting.map(|(_, proposal)| proposal.request.bytes()).sum();
        let forwarded = self.forwarded.iter();
        let forwarded: usize = forwarded.map(|forwarded| forwarded.proposal.len()).sum();
        (own + forwarded + self.proposal_batches.bytes()) as u64
    }

    /// Refuses writes if too few disks have space; returns true if nothing may be logged. A leader
    /// without space hands over to a member that has some. If there is none, or if the requests are
    /// too large for the remaining space, writes are refused, and reads go on.
    pub(super) fn refuse_if_full(&mut self, now: u64) -> bool {
        let lacks_room = self.lacks_room(|_| true);
        self.disk_room.is_for_removals = false;
        if !self.is_full && !lacks_room && !self.disk_room.is_too_small {
            return self.disk_room.is_awaited;
        }
        if self.is_full
            && !lacks_room
            && let Some(successor) = self.best_successor(now)
        {
            self.replica.transfer(successor, now);
            return true;
        }
        // Members of older builds would not write them.
        let spares_removals = self.next_level().has(Feature::REMOVALS_ON_FULL_DISKS);
        self.refuse_for_want_of_room(spares_removals, now);
        // The genesis uses the reserve too, because members with space can only be added after it.
        let is_idle = self.waiting.is_empty()
            && self.forwarded.is_empty()
            && self.replica.end() != LogIndex::ZERO;
        is_idle || !spares_removals
    }

    /// Like [`Member::refuse_if_full`], for a follower. The leader could only refuse a proposal
    /// batch as a whole, with the removals in it.
    pub(super) fn refuse_as_follower(&mut self, has_leader: bool, now: u64) {
        self.disk_room.is_for_removals = false;
        if self.is_held_up_by_disks() {
            self.refuse_for_want_of_room(has_leader, now);
        }
    }

    /// Adds the writes for which there is no room to the refusals of a new proposal batch.
    pub(super) fn add_disk_refusals(&self, refusals: &mut Refusals) {
        if self.disk_room.is_for_removals {
            (refusals.writes, refusals.spares_removals) = (Some(disk_full()), true);
        }
    }

    /// Whether full disks are a reason why the group does not answer: according to the latest
    /// reports of linked members, enough disks are full.
    pub(super) fn is_held_up_by_disks(&self) -> bool {
        let own = self.replica.member().node;
        let is_heard = |node: NodeId| node == own || self.peers.contains_key(&node);
        self.replica.is_member() && self.lacks_room(is_heard)
    }

    /// Whether this node is linked to a majority, but to none without a full disk.
    pub(super) fn lacks_writable_majority(&self) -> bool {
        if !self.is_full && !self.replica.has_full_peer() {
            return false;
        }
        let (configuration, own) = (self.replica.configuration(), self.replica.member().node);
        let can_write = |node: &NodeId| match self.replica.status_of(*node) {
            _ if *node == own => !self.is_full,
            status => self.peers.contains_key(node) && status.is_none_or(|(it, _)| !it.is_full),
        };
        let nodes = configuration.members.iter().map(|it| it.node);
        self.sees_majority() && nodes.filter(can_write).count() < configuration.majority()
    }

    /// Whether so many of the counted members are full that no majority has space.
    fn lacks_room(&self, is_counted: impl Fn(NodeId) -> bool) -> bool {
        if !self.is_full && !self.replica.has_full_peer() {
            return false;
        }
        let members = self.replica.configuration().members;
        let own = self.replica.member().node;
        let is_full = |node: NodeId| match self.replica.status_of(node) {
            _ if node == own => self.is_full,
            Some((status, _)) => status.is_full,
            // A silent member has not reported a full disk.
            None => false,
        };
        let nodes = members.iter().map(|member| member.node);
        let full = nodes.filter(|node| is_counted(*node) && is_full(*node));
        members.len() - full.count() <= members.len() / 2
    }

    /// Refuses the writes that are certainly not in the log.
    fn refuse_for_want_of_room(&mut self, spares_removals: bool, now: u64) {
        self.disk_room.is_for_removals = spares_removals;
        self.set_reads_apart(now);
        for proposal_batch in self
            .proposal_batches
            .take_if(|_, proposal_batch| proposal_batch.times_sent == 0)
        {
            self.fail_all(proposal_batch.proposals, &disk_full());
        }
        for (deadline, proposal) in std::mem::take(&mut self.waiting) {
            if spares_removals && has_removal(&proposal) {
                self.waiting.push_back((deadline, proposal));
            } else if let Some(proposal) = self.turn_away_if_unserved(proposal) {
                self.fail_all(vec![proposal], &disk_full());
            }
        }
        for forwarded in std::mem::take(&mut self.forwarded) {
            let is_logged = spares_removals
                && (only_removes(&forwarded.proposal) || self.has_unserved_item(&forwarded));
            match is_logged {
                true => self.forwarded.push(forwarded),
                false => self.refuse_forwarded(&forwarded.head, &disk_full().to_string()),
            }
        }
    }
}

/// The error for refused writes.
pub(super) fn disk_full() -> CommandError {
    CommandError::text(
        "MISCONF Writes are refused because the disks of too many members of the group are full, \
         or reject writes for a reason given in the members' logs. Make room there; nothing needs \
         to be restarted.",
    )
}
