//! What the votes of a round decide: the times of its entries, and what its central steps come to.
//!
//! Nothing here waits for a thread, so the simulator runs it, too.

use std::sync::Weak;
use std::time::Instant;

use bailiwick_authority::transactions::Key;
use bailiwick_keyspace::AccessClock;
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{Counters, JointResult, JointSteps, WaitingShard};

use crate::group::Shared;

/// Maximum amount by which a shard advances its time to that of the others.
const MAX_ALIGNMENT_MS: i64 = 100;

/// A shard's vote for a round.
#[derive(Clone)]
pub struct RoundVote {
    pub group: GroupId,
    pub shared: Weak<Shared>,
    pub time: RoundTime,
}

/// What the central steps of a round have come to.
pub struct RoundRun {
    /// Its shares are in the order of the groups.
    pub result: JointResult,
    /// The time that they have taken.
    pub nanos: u64,
    /// True if their scripts have published something.
    pub(super) has_messages: bool,
}

/// The time and the earliest moment that a shard offers for its entry.
#[derive(Clone, Copy)]
pub struct RoundTime {
    pub(crate) time_ms: i64,
    /// The Unix time minus `time_ms`.
    pub(crate) offset_ms: i64,
    pub(crate) moment_ms: i64,
}

/// What the entry of a shard has to respect.
#[derive(Clone, Copy)]
pub(crate) struct RoundEntry<'a> {
    pub(crate) time_ms: i64,
    pub(crate) moment_ms: i64,
    /// The keys that it must not evict, since steps have already used their values; sorted.
    pub(crate) spared: &'a [Key],
}

impl RoundVote {
    /// Gives all votes the latest Unix time, so that a script has only one. `None` if they are far apart.
    pub fn align_times(votes: &mut [Self]) -> Option<()> {
        let unix_times = votes.iter().map(|it| it.time.time_ms + it.time.offset_ms);
        let (earliest_ms, latest_ms) = (unix_times.clone().min()?, unix_times.max()?);
        (latest_ms - earliest_ms <= MAX_ALIGNMENT_MS).then(|| {
            for Self { time, .. } in votes {
                time.time_ms = latest_ms - time.offset_ms;
                time.moment_ms = time.moment_ms.max(time.time_ms);
            }
        })
    }

    /// The time of a shard's entry, with the moment that all have in common.
    #[must_use]
    pub fn agreed_time(votes: &[Self], group: GroupId) -> Option<RoundTime> {
        Some(RoundTime {
            moment_ms: votes.iter().map(|it| it.time.moment_ms).max()?,
            ..votes.iter().find(|it| it.group == group)?.time
        })
    }
}

impl RoundRun {
    /// Runs central steps on the states of the shards, which wait meanwhile. Their votes are aligned,
    /// and in the order of the groups. Also returns the messages and statistics of the scripts.
    #[must_use]
    pub fn of(
        steps: &JointSteps,
        votes: &[RoundVote],
        own: &Shared,
        seed: u64,
    ) -> Option<(Self, Counters)> {
        let (access, counters) = (own.tuning().access, own.counters());
        let all = votes.iter().map(|it| it.shared.upgrade());
        let all = all.collect::<Option<Vec<_>>>()?;
        let states = Vec::from_iter(all.iter().map(|it| it.state.read()));
        let mut rng = fastrand::Rng::with_seed(seed);
        let shards = states.iter().zip(votes).map(|(state, vote)| WaitingShard {
            view: state.view(vote.time.time_ms),
            level: state.level,
            waiters: &state.waiters,
            clock: AccessClock::new(access, vote.time.time_ms, rng.u64(..)),
        });
        let began = Instant::now();
        let result = steps.run(&Vec::from_iter(shards), &own.script_input(), &counters)?;
        let run = Self {
            result,
            nanos: began.elapsed().as_nanos() as u64,
            has_messages: !counters.published.borrow().is_empty(),
        };
        Some((run, counters))
    }
}
