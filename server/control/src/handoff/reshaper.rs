//! The part of a group's leader in what takes many entries besides a handoff: sorting keys into new
//! partitions, and the steps of a [`Reshape`](bailiwick_authority::authority::Reshape).
//!
//! The state says what comes next, and each step can be repeated. So the next leader simply goes on.

use std::collections::BTreeSet;

use bailiwick_authority::authority::ReshapeStep;
use bailiwick_frame::ErrorCode;
use bailiwick_keyspace::SORT_STEP_KEYS;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::State;

use super::step::{Answer, End, Order, Step, code, failed};

/// Takes steps until there is none, or others have to act first.
#[derive(Debug)]
pub struct Reshaper {
    own: GroupId,
    /// The prefix that is reshaped; `None` to sort.
    prefix: Option<Vec<u8>>,
    sort_keys: usize,
    /// The holders that were told, each with the stamp of the step.
    told: BTreeSet<(GroupId, u64)>,
}

impl Reshaper {
    /// Creates one for a prefix whose home is this group.
    #[must_use]
    pub fn new(own: GroupId, prefix: &[u8]) -> Self {
        Self {
            prefix: Some(prefix.to_vec()),
            ..Self::sorter(own, SORT_STEP_KEYS)
        }
    }

    /// Creates one that sorts so many keys in each entry.
    #[must_use]
    pub fn sorter(own: GroupId, sort_keys: usize) -> Self {
        Self {
            own,
            prefix: None,
            sort_keys,
            told: BTreeSet::new(),
        }
    }

    /// The next step, given the answer to the last request.
    pub fn next(&mut self, state: &State, answer: Option<Answer>) -> Step {
        match answer {
            // What is in the way departs in a moment.
            Some(answer) if code(&answer) == Some(ErrorCode::Phase) => {
                return Step::End(End::Later);
            }
            Some(answer @ Err(_)) => return failed(&answer),
            Some(Ok(_)) | None => {}
        }
        let is_sorting = state.keyspace.is_sorting();
        let Some(prefix) = &self.prefix else {
            return match is_sorting {
                true => Order::new("_SORT", self.sort_keys.to_string().as_bytes()).ask(self.own),
                false => Step::End(End::Done),
            };
        };
        match state.authority.reshape_step(prefix) {
            None => Step::End(End::Done),
            Some(ReshapeStep::Advance) if !is_sorting => {
                // Merging a range walks its keys.
                let ranges = state.authority.held_ranges(prefix);
                let keys = ranges.map(|range| state.keyspace.partition_len(&range.name(prefix)));
                let merged = self.sort_keys / keys.max().unwrap_or(0).max(1);
                Order::new("_RESHAPE", prefix)
                    .number(merged as u64)
                    .ask(self.own)
            }
            Some(ReshapeStep::Advance | ReshapeStep::Wait) => Step::End(End::Later),
            Some(ReshapeStep::Tell {
                parent,
                folds,
                holders,
                stamp,
            }) => {
                let mut holders = holders.into_iter();
                let Some((holder, ranges)) = holders.find(|it| self.told.insert((it.0, stamp)))
                else {
                    return Order::new("_RESHAPED", prefix).number(stamp).ask(self.own);
                };
                let order = Order::new(if folds { "_FOLD" } else { "_CARVE" }, prefix);
                let numbers = ranges
                    .into_iter()
                    .flat_map(|it| [it.0.0.into(), it.1, it.2]);
                numbers.fold(order.bytes(parent), Order::number).ask(holder)
            }
        }
    }
}
