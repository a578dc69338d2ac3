//! [`Asking`]: the reads of this node's clients that a copy in its region is asked for.
//!
//! Invariant: each proposal is answered by the copy, or goes to its group with nothing answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Proposal, deliver};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::state::decode_replies;
use parking_lot::Mutex;

use super::NearCounts;
use super::reader::MAX_WAIT_NS;
use super::surroundings::Surroundings;
use crate::proxy::distribute;

/// Time after which a copy that has not answered is given up, and for which it is not asked then.
const PATIENCE_NS: u64 = MAX_WAIT_NS + 100_000_000;
const AVOIDED_NS: u64 = 3_000_000_000;
/// Interval at which the leader is asked for a reader that is in use, and for one that is not known.
const KNOWN_NS: u64 = 2_000_000_000;
const UNKNOWN_NS: u64 = 250_000_000;

/// The readers of this region, and the proposals that they have. There is one of these for each client
/// that waits.
pub(super) struct Asking {
    around: Arc<Surroundings>,
    pub(super) counts: NearCounts,
    state: Mutex<AskingState>,
}

#[derive(Default)]
struct AskingState {
    last_id: u64,
    /// By the node that was asked, and a number; with the deadline.
    pending: BTreeMap<(NodeId, u64), (Box<Proposal>, u64)>,
    locations: BTreeMap<GroupId, ReaderLocation>,
    avoided_until_ns: BTreeMap<NodeId, u64>,
}

#[derive(Default)]
struct ReaderLocation {
    reader: Option<NodeId>,
    asks_at_ns: u64,
}

impl Asking {
    pub(super) fn new(around: Arc<Surroundings>) -> Self {
        // A late answer to an earlier run of this node must fit no read of this one.
        let state = AskingState {
            last_id: around.cluster_node.host().incarnation() << 32,
            ..AskingState::default()
        };
        Self {
            around,
            counts: NearCounts::default(),
            state: Mutex::new(state),
        }
    }

    /// The reader of a group in this region, as far as is known.
    pub(super) fn reader_of(&self, group: GroupId) -> Option<NodeId> {
        let (mut state, now_ns) = (self.state.lock(), boot_ns());
        let location = state.locations.entry(group).or_default();
        let (reader, is_due) = (location.reader, now_ns >= location.asks_at_ns);
        if is_due {
            location.asks_at_ns = now_ns + reader.map_or(UNKNOWN_NS, |_| KNOWN_NS);
            drop(state);
            self.around.locate(group);
        }
        reader
    }

    /// Whether a node has let a read go unanswered a moment ago.
    pub(super) fn avoids(&self, node: NodeId) -> bool {
        self.state.lock().avoided_until_ns.contains_key(&node)
    }

    pub(super) fn note_reader(&self, group: GroupId, reader: Option<NodeId>) {
        let mut state = self.state.lock();
        state.locations.entry(group).or_default().reader = reader;
    }

    /// Keeps a proposal until a node answers, and returns the number of the question.
    pub(super) fn expect(&self, node: NodeId, proposal: Box<Proposal>) -> u64 {
        let mut state = self.state.lock();
        state.last_id = state.last_id.wrapping_add(1);
        let (id, deadline_ns) = (state.last_id, boot_ns() + PATIENCE_NS);
        state.pending.insert((node, id), (proposal, deadline_ns));
        id
    }

    /// Handles an answer, which may have no outcomes.
    pub(super) fn note_answer(&self, question: (NodeId, u64), position: u64, outcomes: &[u8]) {
        let pending = self.state.lock().pending.remove(&question);
        if let Some((proposal, _)) = pending {
            self.finish(proposal, position, outcomes);
        }
    }

    /// Gives a proposal the outcomes of its first items, if the others can be asked for again.
    pub(super) fn finish(&self, mut proposal: Box<Proposal>, position: u64, outcomes: &[u8]) {
        let (request, count) = (
            &proposal.request,
            decode_replies(outcomes).map_or(0, |it| it.len()),
        );
        let is_enough = count >= request.repeatable_from.clamp(1, request.items.len());
        if !is_enough || distribute(outcomes, std::slice::from_mut(&mut proposal), true).is_err() {
            return self.send_home(proposal);
        }
        let answered = proposal.outcome.answered;
        proposal.hand_back(answered);
        proposal.outcome.position = Some(position);
        (self.counts.answered).fetch_add(answered as u64, Ordering::Relaxed);
        deliver(&mut vec![proposal]);
    }

    /// Sends what a node was asked for to the groups.
    pub(super) fn link_down(&self, node: NodeId) {
        self.withdraw(|asked, _| asked == node);
    }

    /// The same for all that has waited too long.
    pub(super) fn give_up(&self, now_ns: u64) {
        let silent = self.withdraw(|_, deadline_ns| now_ns >= deadline_ns);
        let avoided = &mut self.state.lock().avoided_until_ns;
        avoided.retain(|_, until_ns| now_ns < *until_ns);
        avoided.extend(silent.into_iter().map(|node| (node, now_ns + AVOIDED_NS)));
    }

    /// Returns the nodes that were asked.
    fn withdraw(&self, is_meant: impl Fn(NodeId, u64) -> bool) -> Vec<NodeId> {
        let state = self.state.lock();
        let pending = state.pending.iter();
        let meant = pending.filter(|((node, _), (_, deadline_ns))| is_meant(*node, *deadline_ns));
        let meant = Vec::from_iter(meant.map(|(question, _)| *question));
        drop(state);
        (meant.iter()).for_each(|question| self.note_answer(*question, 0, b""));
        meant.into_iter().map(|(node, _)| node).collect()
    }

    fn send_home(&self, proposal: Box<Proposal>) {
        let count = proposal.request.items.len() as u64;
        self.counts.sent_home.fetch_add(count, Ordering::Relaxed);
        self.around.send_home(proposal);
    }
}
