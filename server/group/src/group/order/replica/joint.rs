//! The *joint commit*: shards of a node without other nodes log their parts of requests as ordinary
//! items, each in an entry of its own, and all these entries share one record of the log.
//!
//! In a *round*, the threads of the shards meet three times: to vote, to write, and before they apply.
//!
//! Invariant: only the vote waits for a thread that may be busy elsewhere, and it has a timeout. No
//! thread holds a state while it waits, and a panic ends the process.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use bailiwick_replication::GroupId;
use bailiwick_replication::consensus::LogWrite;
use bailiwick_state_machine::state::State;
use parking_lot::{Condvar, Mutex};

use super::inbox::Event;
use crate::group::{Group, Shared};
use crate::proposal::{Mailbox, Proposal};

/// Maximum time for which a shard waits for the votes of the others.
const VOTE_TIMEOUT: Duration = Duration::from_millis(20);
/// Maximum wait of [`Group::await_round`].
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// One joint commit.
#[derive(Default)]
pub struct JointRound {
    shards: usize,
    parts: usize,
    /// Size of all parts.
    pub(super) bytes: usize,
    progress: Mutex<RoundProgress>,
    changed: Condvar,
    mailbox: Arc<Mailbox>,
}

#[derive(Default)]
struct RoundProgress {
    votes: usize,
    /// The latest that a shard has offered.
    moment_ms: i64,
    /// Never true if all shards have voted.
    is_cancelled: bool,
    writes: Vec<ShardWrite>,
    /// False if a shutdown has given up on the record.
    is_written: Option<bool>,
    published: usize,
}

/// What a shard is asked to run in a round.
pub(crate) struct RoundShare {
    pub(super) round: Arc<JointRound>,
    pub(super) parts: Vec<Box<Proposal>>,
}

/// The time and the moment of a shard's entry.
#[derive(Clone, Copy)]
pub(crate) struct RoundTime {
    pub(crate) time_ms: i64,
    pub(crate) moment_ms: i64,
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
    #[must_use]
    pub fn begin(
        groups: &BTreeMap<GroupId, Arc<Group>>,
        parts: Vec<Box<Proposal>>,
    ) -> Option<Arc<Self>> {
        let (mut round, mut shares) = (Self::default(), BTreeMap::<_, Vec<_>>::new());
        for mut part in parts {
            (part.mailbox, part.ticket) = (round.mailbox.clone(), round.parts);
            round.parts += 1;
            round.bytes += part.request.bytes();
            shares.entry(part.request.group()).or_default().push(part);
        }
        round.shards = shares.len();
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
            match all.len() == self.parts || self.progress.lock().is_cancelled {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
        all.sort_by_key(|it| it.ticket);
        (all.len() == self.parts).then_some(all)
    }

    /// Ends the round without any effect; false if all shards have voted for it.
    pub fn cancel(&self) -> bool {
        let mut progress = self.progress.lock();
        if progress.votes == self.shards {
            return false;
        }
        progress.is_cancelled = true;
        drop(progress);
        self.changed.notify_all();
        self.mailbox.wake();
        true
    }

    /// Votes, with `None` against the round. Returns the offer with the common moment if all agree.
    pub(super) fn agree(&self, offer: Option<RoundTime>) -> Option<RoundTime> {
        let mut progress = self.progress.lock();
        if let Some(offer) = offer.filter(|_| !progress.is_cancelled) {
            progress.votes += 1;
            progress.moment_ms = progress.moment_ms.max(offer.moment_ms);
            if progress.votes == self.shards {
                self.changed.notify_all();
            }
            let is_open = |it: &mut RoundProgress| it.votes < self.shards && !it.is_cancelled;
            (self.changed).wait_while_for(&mut progress, is_open, VOTE_TIMEOUT);
        }
        drop(progress);
        if self.cancel() {
            return None;
        }
        let moment_ms = self.progress.lock().moment_ms;
        offer.map(|it| RoundTime { moment_ms, ..it })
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

    /// Waits until all shards have told their readers that their entries are decided.
    pub(super) fn await_published(&self) {
        let mut progress = self.progress.lock();
        progress.published += 1;
        if progress.published == self.shards {
            self.changed.notify_all();
        }
        (self.changed).wait_while(&mut progress, |it| it.published < self.shards);
    }
}

impl Shared {
    /// Whether nothing is known to keep the other shards waiting.
    pub(crate) fn suits_rounds(&self) -> bool {
        !self.has_cold_values() && !self.stall.is_stalled() && !self.script_monitor.runs()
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
    use super::*;

    #[test]
    fn a_round_is_cancelled_for_all_shards_or_for_none() {
        let round_of = |shards| JointRound {
            shards,
            ..JointRound::default()
        };
        let offer = Some(RoundTime {
            time_ms: 1,
            moment_ms: 1,
        });
        // The first shard refuses, or gives up waiting for the second.
        for first in [None, offer] {
            let round = round_of(2);
            assert!(round.agree(first).is_none() && round.agree(offer).is_none());
        }
        let round = round_of(1);
        assert!(round.agree(offer).is_some() && !round.cancel());
    }
}
