//! What became of a proposal.

use std::collections::BTreeSet;
use std::ops::Range;

use bailiwick_authority::authority::NotServed;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::acl::Reason;
use bailiwick_state_machine::commands::{CommandError, CommandRef};

use super::ProposalRequest;
use crate::client_memory::Reservation;

/// The replies to a proposal, and what its connection has to know beside them.
#[derive(Default)]
pub struct ProposalOutcome {
    /// Replies are appended here, in order.
    pub replies: Vec<u8>,
    /// The memory of `replies`.
    pub room: Reservation,
    /// Number of items that have been answered, counted from the first.
    ///
    /// Invariant: each answered item has exactly one reply for its client; items for which no
    /// client waits have none. A proposal is returned only when all items are answered
    /// ([`Proposal::check_answered`](super::Proposal::check_answered)).
    pub answered: usize,
    /// The first request that was handed back. Its item and the following ones have been removed.
    pub handed_back: Option<usize>,
    /// End of each item's reply within the replies, if the request wants them.
    pub ends: Vec<usize>,
    /// Items that were not run because the group does not serve their keys, in order.
    pub unserved: Vec<Unserved>,
    /// Writes behind such an item that were refused without being logged, in order.
    pub refused: Vec<usize>,
    /// True if a transaction in it was not run.
    pub is_discarded: bool,
    /// True if parts of it may have been executed, or may yet be, although its client gets an
    /// error.
    pub is_uncertain: bool,
    /// True if this node ran it, and so knows what its scripts have read.
    pub ran_here: bool,
    /// The keys that scripts have read, if the request has a `reader`. `None` if they are unknown.
    pub script_reads: Option<BTreeSet<Box<[u8]>>>,
    /// If another node or a reader has answered: an entry behind which the replies show nothing.
    pub position: Option<u64>,
    /// The groups of its keys, if it ran as a transaction across groups.
    pub involved: Vec<GroupId>,
    /// The calls that its scripts were denied, if this node ran it, each behind the index of its item.
    /// That is 0 unless the request itemizes calls. The part of a transaction counts its steps instead.
    pub denied: Vec<(usize, (Reason, Vec<u8>))>,
    /// If it does: the calls that the connection has to show to monitors, in order.
    pub calls: Vec<ItemCall>,
    /// Commands that were refused or failed, for statistics.
    pub failures: Vec<(CommandRef, CommandError)>,
    /// Time taken by the commands, for statistics.
    pub timings: Vec<Timing>,
    /// If it ran across groups, where commands are not timed one by one: their average time on this node.
    pub step_nanos: u64,
}

/// An item that had no effect because the group does not serve all of its keys.
pub struct Unserved {
    /// Index into the proposal's items.
    pub item: usize,
    /// Position in the replies of the error that the client gets if no other group runs the item,
    /// with the confirmations before it.
    pub reply: Range<usize>,
    /// The key, and where it may be.
    pub not_served: NotServed,
}

/// A command that a script has called.
pub struct ItemCall {
    /// Index into the proposal's items.
    pub item: usize,
    pub database: usize,
    pub words: Vec<Box<[u8]>>,
}

/// Consecutive calls of one command.
pub struct Timing {
    pub command: CommandRef,
    pub calls: u64,
    /// Total time of the calls.
    pub nanos: u64,
    /// One of the requests; `None` for commands in a transaction.
    pub request: Option<usize>,
}

impl ProposalOutcome {
    /// The time that this node has taken to execute it.
    #[must_use]
    pub fn run_nanos(&self) -> u64 {
        self.timings.iter().map(|it| it.nanos).sum()
    }

    /// Begins the list of `script_reads` before the first item is answered, if there is a reader.
    #[inline]
    pub fn begin_script_reads(&mut self, request: &ProposalRequest) {
        if request.reader > 0 && self.answered == 0 {
            self.script_reads = Some(BTreeSet::new());
        }
    }

    /// Clears the results, so that the same can be asked of another group.
    pub fn ask_again(&mut self) {
        self.answered = 0;
        self.replies.clear();
        self.ends.clear();
        self.failures.clear();
        self.unserved.clear();
        self.refused.clear();
        self.is_discarded = false;
        self.ran_here = false;
        self.denied.clear();
        self.timings.clear();
    }
}
