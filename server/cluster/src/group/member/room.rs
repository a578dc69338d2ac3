//! Free space on the members' disks, and the writes that are refused for lack of it.
//!
//! Each member tells the others at once when its disk has become full, or has space again. The
//! leader then logs nothing unless a majority, itself included, can store it.
//!
//! **Replies to clients** while a majority has no space:
//! * `MISCONF` for a write that is not in the log: it was not executed. Without a leader every
//!   member replies this by itself. To be elected, a node needs a majority that can write down its
//!   promise, and a member cannot do that while entries that it could not write are waiting.
//! * `UNCERTAIN`, after the timeout, for a write that was proposed before the leader knew. It is in
//!   the logs of the members with space, and is executed when there is space again.
//! * The normal answer for a read, as long as the leader stays. A new leader serves no read before
//!   it has settled the previous one's entries, so until there is space the reply is `CLUSTERDOWN`,
//!   which names the disks.

use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::CommandError;

use super::Member;
use crate::group::proposal::Proposal;

impl Member {
    /// Sets whether this node's disk is too full for ordinary requests.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Sets whether [`Member::waiting_bytes`] would fit onto this node's disk.
    pub fn set_fits(&mut self, fits: bool) {
        self.fits = fits;
    }

    /// Estimated size of the requests that wait to be logged, in bytes.
    pub fn waiting_bytes(&self) -> u64 {
        let waiting = self.waiting.iter();
        let own: usize = waiting.map(|(_, proposal)| proposal.bytes()).sum();
        let forwarded = self.forwarded.iter();
        let forwarded: usize = forwarded.map(|forwarded| forwarded.proposal.len()).sum();
        (own + forwarded + self.proposal_batches.bytes()) as u64
    }

    /// Refuses writes if too few disks have space; returns true if nothing may be logged. A leader
    /// without space hands over to a member that has some. If there is none, or if the requests are
    /// too large for the remaining space, writes are refused, and reads go on.
    pub(super) fn refuse_if_full(&mut self, now: u64) -> bool {
        let lacks_room = self.lacks_room(|_| true);
        if !self.is_full && !lacks_room && self.fits {
            return false;
        }
        if self.is_full
            && !lacks_room
            && let Some(successor) = self.best_successor(now)
        {
            self.replica.transfer(successor, now);
            return true;
        }
        self.refuse_for_want_of_room(now);
        true
    }

    /// Like [`Member::refuse_if_full`], for a member that knows no leader to ask.
    pub(super) fn refuse_without_leader(&mut self, now: u64) {
        if self.is_held_up_by_disks() {
            self.refuse_for_want_of_room(now);
        }
    }

    /// Whether full disks are a reason why the group does not answer: according to the latest
    /// reports of linked members, enough disks are full.
    pub(super) fn is_held_up_by_disks(&self) -> bool {
        let own = self.replica.member().node;
        let is_heard = |node: NodeId| node == own || self.peers.contains_key(&node);
        self.replica.is_member() && self.lacks_room(is_heard)
    }

    /// Whether so many of the counted members are full that no majority has space.
    fn lacks_room(&self, is_counted: impl Fn(NodeId) -> bool) -> bool {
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

    /// Refuses all writes that are certainly not in the log.
    fn refuse_for_want_of_room(&mut self, now: u64) {
        self.set_reads_apart(now);
        for proposal_batch in self
            .proposal_batches
            .take_if(|_, proposal_batch| proposal_batch.times_sent == 0)
        {
            self.fail_all(proposal_batch.proposals, &disk_full());
        }
        let waiting = std::mem::take(&mut self.waiting);
        let proposals: Vec<Box<Proposal>> =
            waiting.into_iter().map(|(_, proposal)| proposal).collect();
        self.fail_all(proposals, &disk_full());
        for forwarded in std::mem::take(&mut self.forwarded) {
            self.refuse_forwarded(&forwarded.head, &disk_full().to_string());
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
