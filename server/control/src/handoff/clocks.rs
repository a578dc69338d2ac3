//! Measures the [`TimeShift`] for keys that are sent to another group.

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_group::group::Group;
use bailiwick_keyspace::{ClockOffset, TimeShift};
use bailiwick_replication::{GroupId, Level};

use super::step::Answer;

/// Maximum number of requests for one measurement.
const MAX_PROBES: usize = 3;
/// A request is repeated if it takes this much longer than two round trips, in milliseconds.
const MAX_DELAY_MS: i64 = 100;

/// Measures the shift from a group that this node leads to the group `to`. It is 0 if that group's
/// build cannot report its time.
pub(super) fn shift_to(node: &NodeCore, source: &Group, to: GroupId) -> Result<TimeShift, Failure> {
    // An older node would log an error for each request.
    let has_older_node = node.host().is_some_and(|it| it.lowest_level() < Level::V8);
    if has_older_node && source.state().level < Level::V8 {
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
        let (their_ms, their_offset) = parse(&reply)
            .ok_or_else(|| Failure::Refused("ERR unexpected reply from a group".to_owned()))?;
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

fn parse(reply: &Reply) -> Option<(i64, ClockOffset)> {
    let Reply::Bulk(Some(bytes)) = reply else {
        return None;
    };
    let (time, offset) = std::str::from_utf8(bytes).ok()?.split_once(' ')?;
    Some((time.parse().ok()?, ClockOffset(offset.parse().ok()?)))
}
