//! Copies that may lack what their node has once confirmed.
//!
//! A range that is merely new on a node can count for a read, if enough members answer: what the
//! node lacks is still somewhere else. But a node that was emptied, damaged or set back has taken
//! its confirmations with it, and a write may be left only on the nodes that do not answer.
//!
//! *Invariant: such a copy counts for no read or listing until it is complete again, unless all
//! members answer.* A node without files cannot know what it had, and assumes the worst.

use bailiwick_ids::Feature;

use super::Engine;
use crate::codec::Input;
use crate::config::NodeId;
use crate::injected_bug::Bug;

/// What a node's copy of a range is worth.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// The node does not own the range, or is still taking it over.
    Partial,
    Complete,
    Lost,
}

impl Standing {
    pub(super) fn decode(input: &mut Input<'_>) -> Option<Self> {
        let all = [Self::Partial, Self::Complete, Self::Lost];
        all.get(usize::from(input.byte()?)).copied()
    }
}

impl Engine {
    /// Tells, after [`Engine::restore`], that the node has just become a member, and so has no
    /// files for a good reason.
    pub fn note_new(&mut self) {
        self.has_lost.get_or_insert(false);
        self.record_node();
    }

    /// Tells, after [`Engine::restore`], that a file was missing or too short.
    pub fn note_damage(&mut self) {
        self.counters.damaged += 1;
        self.note_loss();
        self.record_node();
    }

    pub(super) fn note_loss(&mut self) {
        self.has_lost = Some(true);
        self.set_complete(false);
        self.update_report();
    }

    /// Whether the node may lack writes that it has confirmed, until it has fetched them again.
    pub fn may_have_lost(&self) -> bool {
        self.has_lost != Some(false)
    }

    /// The loss is made up for when no member has anything left to take. The node's own ranges are
    /// not enough: others may have moved away meanwhile, without what it should have handed over.
    pub(super) fn review_loss(&mut self) {
        if self.may_have_lost() && self.is_settled() {
            self.has_lost = Some(false);
            self.record_node();
        }
    }

    pub(super) fn standing(&self, range: usize) -> Standing {
        if self.store.ranges[range].is_complete {
            Standing::Complete
        } else if self.may_have_lost() && !Bug::EmptiedNodeCounts.is_on() {
            Standing::Lost
        } else {
            Standing::Partial
        }
    }

    /// `None` if the peer must get no answer, because it would count a lost copy like any other.
    pub(super) fn standing_for(&self, peer: NodeId, range: usize) -> Option<Standing> {
        Some(self.standing(range))
            .filter(|it| *it != Standing::Lost || self.knows(peer, Feature::OPEN_LOST_COPIES))
    }
}
