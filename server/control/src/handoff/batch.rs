//! The jobs that move many small prefixes together, each as a [`Convoy`].
//!
//! A listing cannot complete between the freeze of a prefix and its settlement, so a steady stream
//! of overlapping moves would starve it.
//!
//! **Invariant: every batch is followed by a pause for listings.** The pause ends at a multiple of a
//! power of two on the group's clock, so the pauses of different groups overlap without any message.
//! Moves that overlap outside a batch leave a gap before such multiples, too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bailiwick_authority::policy::Within;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::residency;
use bailiwick_cluster::routing::internal_request::{self, Failure};
use bailiwick_group::group::Group;
use bailiwick_keyspace::slot_range::prefix_of;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::{Wait, wait};
use bailiwick_state_machine::commands::level_command;

use super::job::{POLL, TURN, ask, check_disks, may_go_on, send_libraries, send_policies};
use super::step::{Answer, End, Step};
use super::{Convoy, Handoffs, Key, PrefixBatch, clocks, order};

/// Bounds of the interval between the starts of two batches, in milliseconds.
const MIN_PERIOD_MS: u64 = 128;
const MAX_PERIOD_MS: u64 = 4096;
/// Minimum ratio of that interval to the time for which a batch blocks listings.
const PERIOD_FACTOR: u64 = 3;
/// Number of round trips that a remote owner of the parent prefix needs to settle a move.
const SETTLING_ROUND_TRIPS: u32 = 3;
/// Estimated ratio of the time from a freeze to the end of a waiting listing, to the move's set-up.
const SET_UP_FACTOR: u32 = 3;
/// Time for the pauses of a listing and of the parent's owner between their requests.
const POLLING_TIME: Duration = Duration::from_millis(40);
/// Minimum ratio of the interval between two gaps in freezes to their length, up to `MAX_PERIOD_MS`.
const GAP_FACTOR: u64 = 8;
/// Maximum length of such a gap, in milliseconds.
const MAX_GAP_MS: u64 = MAX_PERIOD_MS * 3 / 4;

/// Hands one batch over to the group `to`, and pauses.
pub(super) fn hand_over(
    handoffs: &Handoffs,
    node: &NodeCore,
    group: &Group,
    key: &Key,
    to: GroupId,
) -> Result<End, Failure> {
    let Some(host) = node.host() else {
        return Ok(End::Done);
    };
    let mut batch = select(node, group, to)?;
    if !handoffs.claim(key, &mut batch) {
        return Ok(End::Later);
    }
    // Frozen prefixes need the destination in any case, and their clients are waiting.
    if !batch.is_frozen {
        send_libraries(node, group, to);
        check_disks(node, group, batch.bytes, to)?;
        send_policies(node, group, to)?;
        // The freeze comes first, so the destination must prove that it can log a batch.
        internal_request::run(node, to, &[level_command(Feature::HANDOFF_BATCHES.level())])?;
    }
    let shift = clocks::shift_to(node, group, to)?;
    let started = Instant::now();
    let mut convoy = Convoy::of_batch(group.id(), host.me().node, &batch).with_shift(shift);
    let end = drive(handoffs, group, &mut convoy, |target, command| {
        // The policies may have changed before the freeze.
        if command[0] == b"_ARRIVALS" {
            send_policies(node, group, to)?;
        }
        ask(node, target, command)
    });
    handoffs.release(key, convoy.done);
    if convoy.done > 0 {
        tracing::info!(
            prefixes = convoy.done,
            first = %prefix_of(&batch.prefixes[0]).escape_ascii(),
            group = group.name(),
            to = node.group_name(to),
            ms = started.elapsed().as_millis(),
            "prefixes were handed over"
        );
        pause_for_listings(node, group, &batch, started);
    }
    Ok(end)
}

/// Settles the moves between two groups that this group has decided, until none is left.
pub(super) fn settle(
    handoffs: &Handoffs,
    node: &NodeCore,
    group: &Group,
    from: GroupId,
    to: GroupId,
) -> End {
    let (mut leaving, mut reminded) = (BTreeSet::new(), Instant::now());
    let mut has_progressed = false;
    loop {
        let reminds = reminded.elapsed() > TURN;
        if reminds {
            reminded = Instant::now();
        }
        let mut convoy = Convoy::of_parents(&group.state(), from, to, &leaving, reminds);
        let end = drive(handoffs, group, &mut convoy, |target, command| {
            ask(node, target, command)
        });
        has_progressed |= convoy.done > 0;
        // Moves that are stuck must not keep the later ones from starting and settling.
        if reminds && !std::mem::take(&mut has_progressed) {
            let further = Convoy::of_further_parents(&group.state(), from, to, &leaving);
            for mut convoy in further {
                drive(handoffs, group, &mut convoy, |target, command| {
                    ask(node, target, command)
                });
            }
        }
        leaving = convoy.leaving;
        let goes_on = end == End::Later && !leaving.is_empty() && may_go_on(handoffs, group);
        // Longer questions are asked less often, which limits their CPU time.
        if !goes_on || !wait::pause(POLL * (1 + leaving.len() as u32 / 256)) {
            return end;
        }
    }
}

/// Selects the next batch. It omits prefixes whose rule `WITHIN` excludes the destination, which
/// would reject the whole batch because of them.
fn select(node: &NodeCore, group: &Group, to: GroupId) -> Result<PrefixBatch, Failure> {
    let policies = group.state().authority.policies().clone();
    let violations = BTreeMap::from_iter(Within::all(&policies).filter_map(|rule| {
        let error = residency::check_group(node, &policies, rule.prefix, to).err()?;
        Some((rule.prefix, error))
    }));
    let mut refusal = None;
    let batch = PrefixBatch::select(&group.state(), to, |prefix| {
        let violation = Within::of(&policies, prefix).and_then(|it| violations.get(it.prefix));
        refusal = violation.map(ToString::to_string).or(refusal.take());
        violation.is_none()
    });
    match refusal {
        Some(refusal) if batch.prefixes.is_empty() => Err(Failure::Refused(refusal)),
        _ => Ok(batch),
    }
}

fn drive(
    handoffs: &Handoffs,
    group: &Group,
    convoy: &mut Convoy,
    ask: impl Fn(GroupId, &[Vec<u8>]) -> Answer,
) -> End {
    let next = |answer| match may_go_on(handoffs, group) {
        true => convoy.next(&group.state(), answer),
        false => Step::End(End::Later),
    };
    answer_each(next, ask)
}

/// Takes the steps of a convoy, with one request at a time.
pub(super) fn answer_each(
    mut next: impl FnMut(Option<Answer>) -> Step,
    ask: impl Fn(GroupId, &[Vec<u8>]) -> Answer,
) -> End {
    let mut answer = None;
    loop {
        match next(answer.take()) {
            Step::Ask { group, command } | Step::Send { group, command } => {
                answer = Some(ask(group, &command));
            }
            Step::Await => unreachable!("every request has been answered"),
            Step::End(end) => return end,
        }
    }
}

fn pause_for_listings(node: &NodeCore, group: &Group, batch: &PrefixBatch, started: Instant) {
    let is_settling = || {
        let state = group.state();
        let mut domains = (batch.prefixes.iter()).filter_map(|it| state.authority.domain(it));
        domains.any(|it| {
            let has_departed = it.owned.is_none();
            has_departed && it.delegated.is_some_and(|it| it.group == group.id())
        })
    };
    let wait = Wait::at_most(TURN).every(POLL);
    while is_settling() && wait.again() {}
    let blocked = started.elapsed() + settling_time(node, group, &batch.prefixes[0]);
    let now_ms = visible_ms(group);
    let next_ms = next_start_ms(now_ms, blocked.as_millis() as u64);
    // Only a shutdown ends the pause early.
    let _ = wait::pause(Duration::from_millis(next_ms - now_ms));
}

/// Keeps a single move from freezing during a gap for listings, if the group has other moves. Its
/// set-up, an entry in the log of each group, tells how slow these are. Returns true if it has paused.
pub(super) fn pause_before_freeze(
    node: &NodeCore,
    group: &Group,
    prefix: &[u8],
    set_up_time: Duration,
) -> bool {
    if group.state().authority.unsettled().nth(1).is_none() {
        return false;
    }
    let gap = SET_UP_FACTOR * set_up_time + settling_time(node, group, prefix) + POLLING_TIME;
    let now_ms = visible_ms(group);
    let next_ms = next_freeze_ms(now_ms, gap.as_millis() as u64);
    next_ms > now_ms && wait::pause(Duration::from_millis(next_ms - now_ms))
}

/// The time by which groups align their pauses. Their steady times may differ permanently.
fn visible_ms(group: &Group) -> u64 {
    let state = group.state();
    let offset = state.keyspace.clock_offset;
    offset.visible(group.time_ms(&state)).unsigned_abs()
}

/// Estimates how long another group takes to settle a move, which is not visible here.
fn settling_time(node: &NodeCore, group: &Group, prefix: &[u8]) -> Duration {
    let parent = (node.cluster_node())
        .map(|it| order::parent_owner(&it.directory.view(), prefix))
        .filter(|it| *it != group.id());
    SETTLING_ROUND_TRIPS
        * parent
            .and_then(|it| node.round_trip(it))
            .unwrap_or_default()
}

/// The earliest time outside the gap with which each period ends.
fn next_freeze_ms(now_ms: u64, gap_ms: u64) -> u64 {
    let period_ms = (GAP_FACTOR * gap_ms).clamp(MIN_PERIOD_MS, MAX_PERIOD_MS);
    let end_ms = now_ms.next_multiple_of(period_ms.next_power_of_two());
    match end_ms - now_ms < gap_ms.min(MAX_GAP_MS) {
        true => end_ms,
        false => now_ms,
    }
}

/// The earliest start of the batch after one that has blocked listings for this long.
fn next_start_ms(now_ms: u64, blocked_ms: u64) -> u64 {
    let period_ms = (PERIOD_FACTOR * blocked_ms).clamp(MIN_PERIOD_MS, MAX_PERIOD_MS);
    (now_ms + blocked_ms.min(period_ms / PERIOD_FACTOR))
        .next_multiple_of(period_ms.next_power_of_two())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_of_similar_length_start_together_after_a_pause() {
        assert_eq!(next_start_ms(1030, 5), 1152);
        assert_eq!(next_start_ms(1100, 40), 1152);
        assert_eq!(next_start_ms(1150, 40), 1280);
        assert_eq!(next_start_ms(1030, 500), 2048);
        assert_eq!(next_start_ms(1030, 60_000), MAX_PERIOD_MS);
    }

    #[test]
    fn single_moves_of_any_speed_leave_a_common_gap_and_have_time_to_freeze() {
        for (gap_ms, free_percent) in [(40, 87), (300, 87), (2000, 50), (60_000, 25)] {
            let free = (0..MAX_PERIOD_MS).filter(|it| next_freeze_ms(*it, gap_ms) == *it);
            let free = Vec::from_iter(free);
            assert!(free.len() as u64 * 100 >= MAX_PERIOD_MS * free_percent);
            assert_eq!(free.last(), Some(&(MAX_PERIOD_MS - gap_ms.min(MAX_GAP_MS))));
            assert_eq!(next_freeze_ms(MAX_PERIOD_MS - 1, gap_ms), MAX_PERIOD_MS);
        }
    }
}
