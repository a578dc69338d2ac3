//! The part of the group that owns the parent prefix: it sees to it that a transfer decided by its
//! log takes place, and records its completion.
//!
//! It asks the destination whether it serves, and until it does, tells the source to leave until
//! the source confirms that. Everything in between is up to those two. The next leader of this
//! group starts over from what its log says.

use bailiwick_authority::authority::{Delegated, Moving};
use bailiwick_cluster::routing::internal_request::Reply;
use bailiwick_frame::ErrorCode;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::State;

use super::reclaim::unfinished_reclaim;
use super::step::{Answer, End, Order, Step, code, failed};

/// One check of a delegation that is changing hands. It ends with [`End::Later`] while the
/// destination does not serve yet.
#[derive(Debug)]
pub struct Parent {
    own: GroupId,
    prefix: Vec<u8>,
    /// True if the source has confirmed that it leaves.
    leaves: bool,
    stage: ParentStage,
}

/// The last request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParentStage {
    /// None yet.
    Look,
    /// Asked the destination at which epoch it serves.
    Owns,
    /// Told the source to leave.
    Leave,
    /// Asked this group's own log to record the completion.
    Settle,
}

impl Parent {
    /// Creates a check for a prefix that this group has delegated. If `leaves` is set, the source
    /// has confirmed that it leaves, and need not be told again.
    #[must_use]
    pub fn new(own: GroupId, prefix: &[u8], leaves: bool) -> Self {
        Self {
            own,
            prefix: prefix.to_vec(),
            leaves,
            stage: ParentStage::Look,
        }
    }

    /// Whether the source has confirmed that it leaves.
    #[must_use]
    pub fn source_leaves(&self) -> bool {
        self.leaves
    }

    /// The next step, given the answer to the last request.
    pub fn next(&mut self, state: &State, answer: Option<Answer>) -> Step {
        let Some((delegated, moving)) = self.moving(state) else {
            return Step::End(End::Done);
        };
        match (self.stage, answer) {
            // This comes first, because a source may not remember what it has handed over.
            (ParentStage::Look, _) => {
                self.stage = ParentStage::Owns;
                Order::new("_OWNS", &self.prefix).ask(moving.to)
            }
            (_, None) => Step::End(End::Later),
            (ParentStage::Owns, Some(Ok(Reply::Integer(epoch)))) => {
                if u64::try_from(epoch).is_ok_and(|epoch| epoch >= moving.epoch) {
                    self.stage = ParentStage::Settle;
                    let order = Order::new("_SETTLE", &self.prefix);
                    order.number(moving.epoch).group(moving.to).ask(self.own)
                } else if delegated.is_being_reclaimed() {
                    Step::End(End::Failed(unfinished_reclaim(&self.prefix)))
                } else if self.leaves {
                    Step::End(End::Later)
                } else {
                    self.stage = ParentStage::Leave;
                    let order = Order::new("_LEAVE", &self.prefix);
                    order
                        .number(moving.epoch)
                        .group(moving.to)
                        .ask(delegated.group)
                }
            }
            (ParentStage::Leave, Some(Ok(_))) => {
                self.leaves = true;
                Step::End(End::Later)
            }
            (ParentStage::Settle, Some(Ok(_))) => Step::End(End::Done),
            // The source has released it meanwhile; or the source is this group, and has not
            // released it yet.
            (ParentStage::Leave, Some(answer)) if code(&answer) == Some(ErrorCode::Stray) => {
                Step::End(End::Later)
            }
            (ParentStage::Settle, Some(answer)) if code(&answer) == Some(ErrorCode::Phase) => {
                Step::End(End::Later)
            }
            (_, Some(answer)) => failed(&answer),
        }
    }

    fn moving(&self, state: &State) -> Option<(Delegated, Moving)> {
        let delegated: Delegated = state.authority.domain(&self.prefix)?.delegated?;
        Some((delegated, delegated.moving?))
    }
}
