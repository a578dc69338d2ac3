//! The source's side of catching up (`catch_up`): decided entries, in steps.
//!
//! A near node gets one step for each request. A far one names a window, and each of its requests
//! confirms a step and makes room for further ones.
//!
//! Invariant: the unconfirmed steps, without the last, are smaller than the window.

use std::collections::VecDeque;

use bytes::Bytes;

use super::catch_up::STEP_BYTES;
use super::message::Message;
use super::{MAX_WINDOW_BYTES, Replica};
use crate::link::Class;
use crate::{Feature, LogIndex, NodeId};

/// Ticks that a step's size is given to arrive, before steps are sent again.
const TICKS_PER_STEP: u64 = 3;
/// Steps of this total size are not repeated while they may be on their way.
const SLOW_BYTES: usize = STEP_BYTES / 8;
/// Maximum number of steps that one request releases. Reading them holds up the group.
const STEPS_PER_REQUEST: usize = 4;

/// The steps that a node was sent and has not confirmed.
#[derive(Default)]
pub(super) struct StepsInFlight {
    /// The entry before the first step.
    behind: LogIndex,
    steps: VecDeque<SentStep>,
    /// The tick from which they count as lost, unless the link is congested.
    expires_at: u64,
}

#[derive(Clone, Copy)]
struct SentStep {
    end: LogIndex,
    bytes: usize,
    /// True if it reached the decided index. The node stops there, and would drop further steps.
    is_last: bool,
}

impl StepsInFlight {
    fn bytes(&self) -> usize {
        self.steps.iter().map(|step| step.bytes).sum()
    }

    /// Removes the steps up to `behind`, or all if none ends there.
    fn confirm(&mut self, behind: LogIndex) {
        self.behind = behind;
        while self
            .steps
            .pop_front()
            .is_some_and(|step| step.end != behind)
        {}
    }

    /// The entry behind which the next step begins, if there is room for one.
    fn next_within(&self, window_bytes: usize) -> Option<LogIndex> {
        let Some(newest) = self.steps.back() else {
            return Some(self.behind);
        };
        (!newest.is_last && self.bytes() < window_bytes).then_some(newest.end)
    }
}

impl Replica {
    /// Answers another node's request for entries.
    pub(super) fn serve(&mut self, to: NodeId, behind: LogIndex, window_bytes: Option<u64>) {
        let limit = self.fetch_limits.get(&to).copied();
        if limit == Some(LogIndex::ZERO) {
            return;
        }
        let (mut decided, trimmed) = {
            let log = self.log.lock();
            // This node's own log begins anew.
            if log.decided() < log.meta.configuration.begins_after.0 {
                return;
            }
            (LogIndex(log.decided()), log.trimmed())
        };
        decided = decided.min(limit.unwrap_or(decided));
        if self.is_solo() {
            // It may still replace the others.
            decided = decided.min(LogIndex(self.applied));
        }
        if behind.0 < trimmed {
            let index = self.status.checkpoint.max(LogIndex(trimmed));
            let origin = self
                .origin(to, index.0)
                .filter(|_| self.knows(to, Feature::FETCH_ORIGINS));
            self.push(
                to,
                Class::Bulk,
                &Message::CheckpointNeeded { index, origin },
            );
            return;
        }
        // A request that confirms a step shows that the later ones are not lost, however late it is.
        let mut in_flight = self
            .steps_in_flight
            .remove(&to)
            .filter(|it| {
                it.behind != behind || self.ticks < it.expires_at + self.allowance_ticks(to)
            })
            .unwrap_or_default();
        if in_flight.behind == behind && in_flight.bytes() >= SLOW_BYTES {
            // The answer may take longer than the other side waits, and copies would only
            // delay it. An answer to another question shows that this node is still there.
            self.send_step(to, Class::Ordered, decided, decided);
        } else {
            in_flight.confirm(behind);
            let window_bytes = window_bytes.unwrap_or(0).min(MAX_WINDOW_BYTES as u64) as usize;
            for _ in 0..STEPS_PER_REQUEST {
                let Some(next) = in_flight.next_within(window_bytes) else {
                    break;
                };
                in_flight
                    .steps
                    .push_back(self.send_step(to, Class::Bulk, next, decided));
            }
            // The window stands for the round trip, which this node knows only of members.
            let steps = ((in_flight.bytes() + window_bytes) / STEP_BYTES) as u64;
            in_flight.expires_at = self.ticks + self.retry_ticks() + steps * TICKS_PER_STEP;
        }
        self.steps_in_flight.insert(to, in_flight);
    }

    fn send_step(
        &mut self,
        to: NodeId,
        class: Class,
        behind: LogIndex,
        mut decided: LogIndex,
    ) -> SentStep {
        let mut entries = if behind < decided {
            self.log.lock().read_step(behind.0..decided.0, STEP_BYTES)
        } else {
            Vec::new()
        };
        // A node that is no member does not hold the group's level down, and could not read on.
        if let Some(readable) = entries.iter().position(|it| self.is_too_new(it, to)) {
            entries.truncate(readable);
            decided = LogIndex(behind.0 + readable as u64);
        }
        let end = LogIndex(behind.0 + entries.len() as u64);
        let bytes = entries.iter().map(Bytes::len).sum();
        let message = Message::Entries {
            behind,
            decided,
            entries,
            origin: self.origin(to, behind.0),
        };
        self.push(to, class, &message);
        SentStep {
            end,
            bytes,
            is_last: end >= decided,
        }
    }
}
