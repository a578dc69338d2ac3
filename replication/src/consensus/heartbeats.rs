//! The heartbeats that all quiet groups of a node share (`quiet`).
//!
//! Every other tick, a node sends one *beat* to each node that follows it in any quiet group. The
//! beat has a digest of these groups. The other node renews the lease of every quiet group in which
//! it follows the sender, and answers with an *echo*: that its digest is the same, or else the list
//! of its groups. So the messages do not grow with the number of groups.
//!
//! An idle node skips every other beat if its followers are near enough for the leases to last.
//!
//! A quiet replica's [`Lease`] is kept here. Invariants:
//!
//! * An echo covers a group only if its lease was renewed by that beat. The replica takes the lease
//!   back under the same lock, before it acts on anything.
//! * A leader counts an echo only for a time of quiet that the beat or the echo included. Each such
//!   time has its own token, and a length of the lease on which both have agreed.
//!
//! Nothing depends on the order of messages, or on their arrival. A group whose leader or follower
//! is missed is woken, and the election takes its usual course.

mod message;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;
use parking_lot::Mutex;

use super::lease::Lease;
use super::{MessageError, Timing};
use crate::{GroupId, NodeId};
use message::HeartbeatMessage;

/// Election periods after which a follower whose digest keeps differing wakes its groups. It may
/// follow in a group that the other node no longer leads.
const DIFFERING_PERIODS: u64 = 8;

/// Ticks from one beat to the next. Waking up for beats is most of what idle groups cost.
const BEAT_TICKS: u64 = 2;

/// Gets the new end of a quiet leader's lease. It must not block.
pub type LeaseObserver = Arc<dyn Fn(u64) + Send + Sync>;

/// The quiet groups of a node.
pub struct SharedHeartbeats {
    timing: Timing,
    inner: Mutex<QuietGroups>,
}

struct QuietGroups {
    groups: BTreeMap<GroupId, QuietGroup>,
    /// Time of the latest beats.
    sent_at: u64,
    /// True if the turn after these beats is skipped.
    skips_turn: bool,
}

struct QuietGroup {
    token: u64,
    lease: Lease,
    role: Role,
    /// Time of the last beats that did not include it.
    since: u64,
    /// True once it has to wake; it is left out of beats and echoes from then on.
    is_alarmed: bool,
}

/// This node's part in a quiet group.
pub(super) enum Role {
    Leader {
        followers: Vec<Partner>,
        majority: usize,
        observer: Option<LeaseObserver>,
    },
    Follower {
        leader: Partner,
        ballot: Ballot,
        /// Number of beats in a row with another digest than this node's.
        differing_beats: u64,
    },
}

/// The other end of a group's heartbeats.
pub(super) struct Partner {
    node: NodeId,
    /// Its number within the group.
    number: u64,
    /// The group's election period.
    period_ticks: u64,
    /// The length of the grant that a beat renews.
    lease_ns: u64,
    /// Ticks are counted, not time: a node that was paused has missed nobody.
    silent_ticks: u64,
    heard_at: u64,
    /// The time that a follower's last echo took, in nanoseconds.
    round_trip_ns: Option<u64>,
}

impl Partner {
    pub(super) fn new(node: NodeId, number: u64, period_ticks: u64, lease_ns: u64) -> Partner {
        Partner {
            node,
            number,
            period_ticks,
            lease_ns,
            silent_ticks: 0,
            heard_at: 0,
            round_trip_ns: None,
        }
    }

    fn hear(&mut self, now: u64) {
        (self.silent_ticks, self.heard_at) = (0, now);
    }

    /// Counts the ticks of a turn, and of one that was skipped since the partner was heard. True if
    /// it has been silent for more than `limit`.
    fn is_missed_after(&mut self, limit: u64, skipped_at: Option<u64>) -> bool {
        if skipped_at.is_some_and(|at| self.heard_at < at) {
            self.silent_ticks += BEAT_TICKS;
        }
        self.silent_ticks += BEAT_TICKS;
        self.silent_ticks > limit
    }
}

/// What is to be done after a tick.
#[derive(Debug)]
pub struct Beats {
    /// Messages for the [`SharedHeartbeats`] of other nodes.
    pub messages: Vec<(NodeId, Bytes)>,
    /// Groups whose replicas need a tick, at which they wake.
    pub alarmed: Vec<GroupId>,
    /// The time until the next turn, in nanoseconds.
    pub pause_ns: u64,
}

impl SharedHeartbeats {
    /// Creates them for a node that starts now.
    pub fn new(timing: Timing, now: u64) -> SharedHeartbeats {
        let inner = Mutex::new(QuietGroups {
            groups: BTreeMap::new(),
            sent_at: now,
            skips_turn: false,
        });
        SharedHeartbeats { timing, inner }
    }

    /// Takes a turn. The next one is due after [`Beats::pause_ns`].
    pub fn tick(&self, now: u64, is_idle: bool) -> Beats {
        let interval_ns = BEAT_TICKS * self.timing.tick_ns;
        // Half of the remaining lease is left for jitter.
        let lease_outlasts_skip = |follower: &Partner| {
            let left_ns = self
                .timing
                .lease_end(0, follower.lease_ns)
                .saturating_sub(2 * interval_ns);
            follower.round_trip_ns.is_some_and(|it| it < left_ns / 2)
        };
        let mut inner = self.inner.lock();
        // An echo names its beat by the time.
        if now <= inner.sent_at {
            return Beats {
                messages: Vec::new(),
                alarmed: Vec::new(),
                pause_ns: interval_ns,
            };
        }
        // The caller may shorten a pause to align it with other ticks.
        let has_skipped = inner.skips_turn && now - inner.sent_at > 3 * interval_ns / 2;
        let skipped_at = has_skipped.then_some(inner.sent_at + interval_ns);
        let mut skips_turn = is_idle;
        inner.sent_at = now;
        let (mut digests, mut alarmed) = (BTreeMap::<NodeId, u64>::new(), Vec::new());
        for (id, group) in &mut inner.groups {
            match &mut group.role {
                Role::Follower { leader, .. } => {
                    let period = leader.period_ticks;
                    group.is_alarmed |= leader.is_missed_after(period + 1, skipped_at);
                    skips_turn &= leader.silent_ticks + BEAT_TICKS <= period + 1;
                }
                Role::Leader { followers, .. } => {
                    // The first echo takes a round trip, which may be nearly a period.
                    for follower in &mut *followers {
                        skips_turn &= follower.silent_ticks == 0 && lease_outlasts_skip(follower);
                        group.is_alarmed |=
                            follower.is_missed_after(2 * follower.period_ticks, skipped_at);
                    }
                    for follower in followers.iter().filter(|_| !group.is_alarmed) {
                        *digests.entry(follower.node).or_default() ^= digest(*id, group.token);
                    }
                }
            }
            alarmed.extend(group.is_alarmed.then_some(*id));
        }
        inner.skips_turn = skips_turn;
        let beat = |(node, digest)| {
            (
                node,
                HeartbeatMessage::Beat {
                    sent_at: now,
                    digest,
                }
                .encode(),
            )
        };
        Beats {
            messages: digests.into_iter().map(beat).collect(),
            alarmed,
            pause_ns: if skips_turn {
                2 * interval_ns
            } else {
                interval_ns
            },
        }
    }

    /// Handles a message of another node, and returns the answer.
    pub fn receive(
        &self,
        from: NodeId,
        payload: &[u8],
        now: u64,
    ) -> Result<Option<Bytes>, MessageError> {
        Ok(match HeartbeatMessage::decode(payload)? {
            HeartbeatMessage::Beat { sent_at, digest } => {
                let groups = self.grant(from, digest, now);
                Some(HeartbeatMessage::Echo { sent_at, groups }.encode())
            }
            HeartbeatMessage::Echo { sent_at, groups } => {
                self.take_grants(from, sent_at, groups.as_deref(), now);
                None
            }
        })
    }

    /// Renews the leases of a node; returns its groups unless they have this digest.
    fn grant(&self, to: NodeId, expected: u64, now: u64) -> Option<Vec<(GroupId, u64)>> {
        let mut inner = self.inner.lock();
        let follows = |group: &QuietGroup| {
            !group.is_alarmed
                && matches!(&group.role, Role::Follower { leader, .. } if leader.node == to)
        };
        let followed = inner.groups.iter().filter(|(_, group)| follows(group));
        let followed = followed.map(|(id, group)| (*id, group.token));
        let own = followed
            .clone()
            .fold(0, |all, (id, token)| all ^ digest(id, token));
        let list = (own != expected).then(|| followed.collect());
        for group in inner.groups.values_mut().filter(|group| follows(group)) {
            if let Role::Follower {
                leader,
                ballot,
                differing_beats,
            } = &mut group.role
            {
                group.lease.grant(*ballot, now + leader.lease_ns);
                leader.hear(now);
                *differing_beats = if own == expected {
                    0
                } else {
                    *differing_beats + 1
                };
                group.is_alarmed =
                    *differing_beats * BEAT_TICKS > DIFFERING_PERIODS * leader.period_ticks;
            }
        }
        list
    }

    /// Counts an echo for the groups that it lists in ascending order, or for all of its beat.
    fn take_grants(&self, from: NodeId, sent_at: u64, listed: Option<&[(GroupId, u64)]>, now: u64) {
        let mut inner = self.inner.lock();
        if sent_at > inner.sent_at {
            return;
        }
        for (id, group) in &mut inner.groups {
            let is_covered = !group.is_alarmed
                && sent_at > group.since
                && listed.is_none_or(|it| it.binary_search(&(*id, group.token)).is_ok());
            if is_covered
                && let Role::Leader {
                    followers,
                    majority,
                    observer,
                } = &mut group.role
                && let Some(follower) = followers.iter_mut().find(|it| it.node == from)
            {
                follower.hear(now);
                follower.round_trip_ns = Some(now.saturating_sub(sent_at));
                group.lease.receive(
                    follower.number,
                    self.timing.lease_end(sent_at, follower.lease_ns),
                );
                if let Some(observer) = observer {
                    observer(group.lease.until(*majority));
                }
            }
        }
    }

    /// Takes over the lease of a group that falls quiet.
    pub(super) fn enter(&self, id: GroupId, token: u64, role: Role, lease: Lease) {
        let mut inner = self.inner.lock();
        let group = QuietGroup {
            token,
            lease,
            role,
            since: inner.sent_at,
            is_alarmed: false,
        };
        let earlier = inner.groups.insert(id, group);
        assert!(earlier.is_none(), "group {id} is quiet already");
    }

    /// Gives the lease back to a group that wakes.
    pub(super) fn leave(&self, id: GroupId) -> Option<Lease> {
        self.inner
            .lock()
            .groups
            .remove(&id)
            .map(|group| group.lease)
    }

    pub(super) fn is_alarmed(&self, id: GroupId) -> bool {
        self.inner
            .lock()
            .groups
            .get(&id)
            .is_some_and(|group| group.is_alarmed)
    }

    /// [`Lease::until`] of a quiet group.
    pub(super) fn lease_until(&self, id: GroupId, majority: usize) -> u64 {
        self.inner
            .lock()
            .groups
            .get(&id)
            .map_or(0, |group| group.lease.until(majority))
    }
}

/// A group's part of a digest. It is part of the format of messages.
fn digest(id: GroupId, token: u64) -> u64 {
    let mix = |number: u64| {
        let number = (number ^ number >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let number = (number ^ number >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        number ^ number >> 32
    };
    mix(mix(token) ^ mix(u64::from(id.0) + 1).rotate_left(17))
}
