//! What follows from the clocks of other groups: the [`TimeShift`] for keys that are sent there, and
//! the [`TokenFloor`] for a prefix that is reclaimed.

use bailiwick_authority::authority::LEAP;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_group::group::Group;
use bailiwick_keyspace::{ClockOffset, TimeShift};
use bailiwick_replication::{Feature, GroupId};

use super::step::Answer;

/// Maximum number of requests for one measurement.
const MAX_PROBES: usize = 3;
/// A request is repeated if it takes this much longer than two round trips, in milliseconds.
const MAX_DELAY_MS: i64 = 100;
/// Number of tokens that a group can issue per millisecond without overtaking the clock.
const TOKENS_PER_MS: u64 = 1024;
/// A counter that is further ahead of all clocks was raised by a wrong one.
const MAX_TOKEN_LEAD: u64 = 60_000 * TOKENS_PER_MS;
/// Number of tokens that a lost group may have issued beyond such a counter.
const UNSEEN_TOKENS: u64 = 1 << 40;

/// Estimates a fencing token above all that a lost group has issued.
///
/// An earlier reclaim or restore may have raised its counter by any clock, so the latest one counts.
/// If that clock has been corrected since, only the counters of other groups still show it.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokenFloor {
    time_ms: Option<i64>,
    fence: u64,
}

impl TokenFloor {
    /// Includes a steady time, and the visible time that belongs to it.
    pub fn note_time(&mut self, steady_ms: i64, offset: ClockOffset) {
        let later_ms = steady_ms.max(offset.visible(steady_ms));
        self.time_ms = self.time_ms.max(Some(later_ms));
    }

    /// Includes a group's fencing counter.
    pub fn note_fence(&mut self, fence: u64) {
        self.fence = self.fence.max(fence);
    }

    /// Includes a group's answer to `_CLOCK`.
    ///
    /// # Errors
    /// The request has failed, and not because the group's build is too old.
    pub fn note_answer(&mut self, answer: Answer) -> Result<(), Failure> {
        let (steady_ms, offset, fence) = match answer {
            Err(failure) if failure.is_unsupported() => return Ok(()),
            answer => parse(&answer?).ok_or_else(unexpected)?,
        };
        self.note_time(steady_ms, offset);
        self.note_fence(fence);
        Ok(())
    }

    /// Returns the token. With correct clocks it stays close to them, so that a later order gets
    /// above it even if all groups that know it are lost. `own_ms` counts only if no time was noted.
    #[must_use]
    pub fn token(self, own_ms: i64) -> u64 {
        let by_clock = self.time_ms.unwrap_or(own_ms).max(0).unsigned_abs() * TOKENS_PER_MS;
        let is_ahead = self.fence > by_clock + MAX_TOKEN_LEAD;
        by_clock.max(self.fence + if is_ahead { UNSEEN_TOKENS } else { LEAP })
    }
}

/// Measures the shift from a group that this node leads to the group `to`. It is 0 if that group's
/// build cannot report its time.
pub(super) fn shift_to(node: &NodeCore, source: &Group, to: GroupId) -> Result<TimeShift, Failure> {
    // An older node would log an error for each request.
    let has_older_node = node
        .host()
        .is_some_and(|it| !it.all_know(Feature::STEADY_TIME));
    if has_older_node && source.state().level.lacks(Feature::STEADY_TIME) {
        return Ok(TimeShift::ZERO);
    }
    let round_trip_ms = node.round_trip(to).unwrap_or_default().as_millis() as i64;
    let own_clock = || {
        let state = source.state();
        (source.time_ms(&state), state.keyspace.clock_offset)
    };
    let ask = || internal_request::run(node, to, &[b"_CLOCK"]);
    measure(own_clock, ask, round_trip_ms)
}

/// `own_clock` returns the sender's steady time and offset, and `ask` the reply to `_CLOCK`.
pub(super) fn measure(
    own_clock: impl Fn() -> (i64, ClockOffset),
    mut ask: impl FnMut() -> Answer,
    round_trip_ms: i64,
) -> Result<TimeShift, Failure> {
    let (mut shift, mut shortest_ms) = (TimeShift::ZERO, i64::MAX);
    for _ in 0..MAX_PROBES {
        let (asked_ms, _) = own_clock();
        let reply = match ask() {
            Err(failure) if failure.is_unsupported() => break,
            answer => answer?,
        };
        let (answered_ms, own_offset) = own_clock();
        let (their_ms, their_offset, _) = parse(&reply).ok_or_else(unexpected)?;
        if answered_ms - asked_ms < shortest_ms {
            shortest_ms = answered_ms - asked_ms;
            shift = TimeShift::measured(asked_ms..=answered_ms, own_offset, their_ms, their_offset);
        }
        if shortest_ms <= 2 * round_trip_ms + MAX_DELAY_MS {
            break;
        }
    }
    Ok(shift)
}

fn unexpected() -> Failure {
    Failure::Refused("ERR unexpected reply from a group".to_owned())
}

fn parse(reply: &Reply) -> Option<(i64, ClockOffset, u64)> {
    let Reply::Bulk(Some(bytes)) = reply else {
        return None;
    };
    let (time, rest) = std::str::from_utf8(bytes).ok()?.split_once(' ')?;
    let (offset, fence) = rest.split_once(' ')?;
    let offset = ClockOffset(offset.parse().ok()?);
    Some((time.parse().ok()?, offset, fence.parse().ok()?))
}
