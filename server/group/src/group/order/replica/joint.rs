//! The *joint commit*: shards of a node without other nodes log their parts of requests as ordinary
//! items, each in an entry of its own, and all these entries share one record of the log.
//!
//! In a *round*, the threads of the shards meet three times: to vote, to write, and before they apply.
//! If the round has central steps, the last voter runs them, which yields the parts.
//!
//! Invariant: only the vote waits for a thread that may be busy elsewhere, and it has a timeout. No
//! thread holds a state while it waits, except in `round_order`, and a panic ends the process.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use bailiwick_replication::GroupId;
use bailiwick_replication::consensus::LogWrite;
use bailiwick_state_machine::commands::JointSteps;
use bailiwick_state_machine::state::State;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::inbox::Event;
use super::round_order::RoundOrder;
use super::round_votes::{RoundRun, RoundTime, RoundVote};
use crate::group::{Group, Shared};
use crate::proposal::{Mailbox, Proposal};

/// Maximum time for which a shard waits for the votes of the others.
const VOTE_TIMEOUT: Duration = Duration::from_millis(20);
/// Maximum further time for which it waits while the last voter runs central steps.
const STEPS_TIMEOUT: Duration = Duration::from_millis(80);
/// Maximum wait of [`Group::await_round`].
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// One joint commit.
#[derive(Default)]
pub struct JointRound {
    shards: usize,
    parts: usize,
    /// Size of all parts, or of the steps.
    pub(super) bytes: usize,
    steps: Option<JointSteps>,
    /// Set if somebody sees the order of items in different shards.
    pub(super) order: Option<Arc<RoundOrder>>,
    /// Set before the round is agreed, if it has steps.
    ran: OnceLock<RoundRun>,
    progress: Mutex<RoundProgress>,
    changed: Condvar,
    mailbox: Arc<Mailbox>,
}

#[derive(Default)]
struct RoundProgress {
    /// The votes for the round.
    votes: Vec<RoundVote>,
    /// True once all shards have voted for it, and its steps have run.
    is_agreed: bool,
    /// Never true together with `is_agreed`.
    is_cancelled: bool,
    writes: Vec<ShardWrite>,
    /// False if a shutdown has given up on the record.
    is_written: Option<bool>,
    /// Counts the calls of [`JointRound::meet`].
    arrivals: usize,
    has_sent_messages: bool,
}

/// What a shard is asked to run in a round.
pub(crate) struct RoundShare {
    pub(super) round: Arc<JointRound>,
    pub(super) parts: Vec<Box<Proposal>>,
}

/// What a shard adds to the record.
pub(super) struct ShardWrite {
    pub(super) group: GroupId,
    pub(super) write: Arc<LogWrite>,
    pub(super) must_sync: bool,
}

/// What other threads see of a group's rounds.
#[derive(Default)]
pub(crate) struct RoundWatch {
    /// Held from before the vote until the entry is applied.
    pub(super) gate: Mutex<()>,
    /// The entry of the last round, set before any shard applies its own.
    pub(super) entry: AtomicU64,
}

impl JointRound {
    /// Hands the parts to their groups, each of which runs them in this order. `None` if one of
    /// them is known not to agree. Rounds that overlap are safe, but may cancel each other.
    ///
    /// With `steps`, there is one part without items for each group, in the order of the groups.
    #[must_use]
    pub fn begin(
        groups: &BTreeMap<GroupId, Arc<Group>>,
        parts: Vec<Box<Proposal>>,
        steps: Option<JointSteps>,
        shows_order: bool,
    ) -> Option<Arc<Self>> {
        let mut shares = BTreeMap::<_, Vec<_>>::new();
        let mut round = Self {
            bytes: steps.as_ref().map_or(0, |it| it.requests.bytes_len()),
            steps,
            ..Self::default()
        };
        for mut part in parts {
            (part.mailbox, part.ticket) = (round.mailbox.clone(), round.parts);
            round.parts += 1;
            round.bytes += part.request.bytes();
            shares.entry(part.request.group()).or_default().push(part);
        }
        round.shards = shares.len();
        round.order = shows_order.then(|| Arc::new(RoundOrder::new(round.shards)));
        let replicas = shares.keys().map(|id| {
            let group = groups.get(id).filter(|it| it.shared.suits_rounds())?;
            group.group_replica()
        });
        let replicas = replicas.collect::<Option<Vec<_>>>()?;
        let round = Arc::new(round);
        for (replica, parts) in replicas.into_iter().zip(shares.into_values()) {
            let round = round.clone();
            replica
                .inbox
                .push(Event::Joint(RoundShare { round, parts }));
        }
        Some(round)
    }

    /// Waits for the answered parts, in their order. `None` if the round was cancelled.
    pub async fn answers(&self) -> Option<Vec<Box<Proposal>>> {
        let (mut all, mut arrived) = (Vec::with_capacity(self.parts), Vec::new());
        poll_fn(|context| {
            while self.mailbox.poll_take(context, &mut arrived).is_ready() {
                all.append(&mut arrived);
            }
            let progress = self.progress.lock();
            // A client's next message must not overtake those of its script.
            let owes_messages = self.has_messages()
                && progress.is_written == Some(true)
                && !progress.has_sent_messages;
            match all.len() == self.parts && !owes_messages || progress.is_cancelled {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
        all.sort_by_key(|it| it.ticket);
        (all.len() == self.parts).then_some(all)
    }

    /// The result of its steps, if it has any. It counts only if the round is not cancelled.
    #[must_use]
    pub fn run(&self) -> Option<&RoundRun> {
        self.ran.get()
    }

    /// Ends the round without any effect; false if it is agreed.
    pub fn cancel(&self) -> bool {
        let mut progress = self.progress.lock();
        if progress.is_agreed {
            return false;
        }
        progress.is_cancelled = true;
        drop(progress);
        self.changed.notify_all();
        self.mailbox.wake();
        true
    }

    /// Votes, with `None` against the round. If all agree, returns the time of its entry with the common
    /// moment. The last voter calls `run_steps` if there are any, with the votes in the order of their
    /// groups.
    pub(super) fn agree(
        &self,
        vote: Option<RoundVote>,
        run_steps: impl FnOnce(&JointSteps, &[RoundVote]) -> Option<RoundRun>,
    ) -> Option<RoundTime> {
        let (mut progress, group) = (self.progress.lock(), vote.as_ref().map(|it| it.group));
        if let Some(vote) = vote.filter(|_| !progress.is_cancelled) {
            progress.votes.push(vote);
            match progress.votes.len() == self.shards {
                true => self.close_vote(&mut progress, run_steps),
                false => self.await_votes(&mut progress),
            }
        }
        if !progress.is_agreed {
            // Under the same lock, or the round could still be agreed without this shard.
            progress.is_cancelled = true;
            drop(progress);
            self.cancel();
            return None;
        }
        RoundVote::agreed_time(&progress.votes, group?)
    }

    fn close_vote(
        &self,
        progress: &mut MutexGuard<'_, RoundProgress>,
        run_steps: impl FnOnce(&JointSteps, &[RoundVote]) -> Option<RoundRun>,
    ) {
        if let Some(steps) = &self.steps {
            if RoundVote::align_times(&mut progress.votes).is_none() {
                return;
            }
            let mut votes = progress.votes.clone();
            votes.sort_unstable_by_key(|it| it.group);
            let Some(run) = MutexGuard::unlocked(progress, || run_steps(steps, &votes)) else {
                return;
            };
            self.ran.get_or_init(|| run);
        }
        // A shard that has given up may have changed while the steps ran.
        progress.is_agreed = !progress.is_cancelled;
        self.changed.notify_all();
    }

    fn await_votes(&self, progress: &mut MutexGuard<'_, RoundProgress>) {
        let is_open = |it: &mut RoundProgress| !it.is_agreed && !it.is_cancelled;
        (self.changed).wait_while_for(progress, is_open, VOTE_TIMEOUT);
        if progress.votes.len() == self.shards {
            (self.changed).wait_while_for(progress, is_open, STEPS_TIMEOUT);
        }
    }

    /// Adds a shard's write. The last shard calls `write_all`, and all return its result.
    pub(super) fn write(
        &self,
        own: ShardWrite,
        write_all: impl FnOnce(&[ShardWrite]) -> bool,
    ) -> bool {
        let mut progress = self.progress.lock();
        progress.writes.push(own);
        if progress.writes.len() < self.shards {
            (self.changed).wait_while(&mut progress, |it| it.is_written.is_none());
            return progress.is_written == Some(true);
        }
        let writes = mem::take(&mut progress.writes);
        drop(progress);
        let is_written = write_all(&writes);
        self.progress.lock().is_written = Some(is_written);
        self.changed.notify_all();
        is_written
    }

    /// Waits until all shards have called this as often.
    pub(super) fn meet(&self) {
        let mut progress = self.progress.lock();
        progress.arrivals += 1;
        let complete = progress.arrivals.next_multiple_of(self.shards);
        if progress.arrivals == complete {
            self.changed.notify_all();
        }
        (self.changed).wait_while(&mut progress, |it| it.arrivals < complete);
    }

    pub(super) fn has_messages(&self) -> bool {
        self.run().is_some_and(|it| it.has_messages)
    }

    /// Lets the clients have their replies.
    pub(super) fn note_messages_sent(&self) {
        self.progress.lock().has_sent_messages = true;
        self.mailbox.wake();
    }
}

impl Shared {
    /// Whether nothing is known to keep the other shards waiting.
    pub(crate) fn suits_rounds(&self) -> bool {
        !self.stall.is_stalled() && !self.script_monitor.runs()
    }
}

impl Group {
    /// Whether its state lacks a joint commit that another group may show. Whoever reads several
    /// groups at one instant has to ask this once it holds all their states.
    #[must_use]
    pub fn lacks_round(&self, state: &State) -> bool {
        state.applied.0 < self.shared.rounds.entry.load(Ordering::SeqCst)
    }

    /// Blocks until the joint commit under way, if any, is over here; false if that takes too long.
    #[must_use]
    pub fn await_round(&self) -> bool {
        let gate = &self.shared.rounds.gate;
        gate.try_lock_for(ROUND_TIMEOUT).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use bailiwick_frame::{Protocol, RequestBuf};
    use bailiwick_state_machine::commands::JointResult;

    use super::*;

    fn vote(moment_ms: i64) -> RoundVote {
        RoundVote {
            group: GroupId(1),
            shared: Weak::new(),
            time: RoundTime {
                time_ms: 1,
                offset_ms: 0,
                moment_ms,
            },
        }
    }

    fn round_of(shards: usize) -> JointRound {
        JointRound {
            shards,
            ..JointRound::default()
        }
    }

    #[test]
    fn a_round_is_cancelled_for_all_shards_or_for_none() {
        // The first shard refuses, or gives up waiting for the second.
        for first in [None, Some(vote(1))] {
            let round = round_of(2);
            assert!(round.agree(first, |_, _| None).is_none());
            assert!(round.agree(Some(vote(1)), |_, _| None).is_none());
        }
        let round = round_of(1);
        assert_eq!(
            round.agree(Some(vote(7)), |_, _| None).unwrap().moment_ms,
            7
        );
        assert!(!round.cancel());
    }

    #[test]
    fn shards_with_different_offsets_get_one_unix_time() {
        let at = |time_ms, offset_ms| {
            let mut vote = vote(time_ms);
            (vote.time.time_ms, vote.time.offset_ms) = (time_ms, offset_ms);
            vote
        };
        let mut votes = [at(5000, 0), at(1003, 4000)];
        assert!(RoundVote::align_times(&mut votes).is_some());
        let times = votes.map(|it| (it.time.time_ms, it.time.moment_ms));
        assert_eq!(times, [(5003, 5003), (1003, 1003)]);
        assert!(RoundVote::align_times(&mut [at(5000, 0), at(1000, 0)]).is_none());
    }

    #[test]
    fn steps_do_not_count_if_their_round_was_cancelled_while_they_ran() {
        for is_cancelled in [false, true] {
            let round = JointRound {
                steps: Some(JointSteps {
                    protocol: Protocol::Resp2,
                    requests: RequestBuf::default(),
                    steps: Vec::new(),
                    needs_items: false,
                    itemizes_calls: false,
                    lists_reads: false,
                }),
                ..round_of(1)
            };
            let agreed = round.agree(Some(vote(1)), |_, _| {
                assert!(!is_cancelled || round.cancel());
                let result = JointResult::default();
                Some(RoundRun {
                    result,
                    nanos: 0,
                    has_messages: false,
                })
            });
            assert_eq!(agreed.is_none(), is_cancelled);
        }
    }
}
