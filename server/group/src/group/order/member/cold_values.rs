//! Waits for the disk tier without blocking the member, which goes on storing, confirming and
//! forwarding entries.
//!
//! A leader keeps a proposal of another node out of the log until its cold values are in memory, as a
//! connection does for its own client. So other requests pass it. Any member applies decided entries
//! only once their values are in memory, and there is room for their writes.
//!
//! *Invariant: a leader builds no entry while decided ones are held up.* An entry is built from the
//! applied state, which `in_flight` allows to lack only certain effects.

use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;
use std::time::{Duration, Instant};

use bailiwick_replication::LogIndex;
use bailiwick_runtime::rare;
use bailiwick_state_machine::state::tier::NeededValues;
use bytes::Bytes;

use super::Member;
use super::forwarding::Forwarded;
use crate::group::{DiskWait, NodeTier};

/// Size of the values of forwarded proposals beyond which further ones wait to be looked at.
const FORWARDED_BYTES: usize = 16 << 20;
/// A member that lags by more than this waits for its disk in each turn: as long as the excess, and one
/// election period at most. So a majority slows its leader down, and still answers heartbeats.
const LAG_NS: u64 = 100_000_000;
/// Pause before values are read again that could not be.
const RETRY_NS: u64 = 1_000_000_000;
/// Interval at which a leader looks whether enough values have gone to disk.
const LOOK_AGAIN_NS: u64 = 1_000_000;

/// The batch has requests of several clients, so this names no key.
const DAMAGED: &str = "IOERR Nothing was done, because this request or one that was sent with it needs a \
    damaged value. The status names its key";

/// What a member waits for.
pub(super) struct TierWaits {
    /// Brings about another turn.
    waker: Waker,
    spilling: Option<DiskWait>,
    /// The time since which this node, as leader, has lacked memory that spilling can free.
    short_since: Option<u64>,
    /// The values of so many entries from this one on.
    reading: Option<(LogIndex, usize, ValueFetch)>,
    /// Time of the next attempt, if some could not be read.
    retry_at: u64,
    /// Those of entries that this node has proposed.
    proposed: Vec<(LogIndex, NeededValues)>,
    /// While entries are held up: one that is not applied, and the time since which it could be.
    behind: Option<(LogIndex, u64)>,
    /// How long that took for the one before.
    last_lag_ns: u64,
    /// The end of the pause in this turn.
    pauses_until: Option<Instant>,
    pub(super) is_stalled: bool,
    /// True if the next entry is that of a joint commit. It does not wait, since the other shards apply
    /// theirs. Its clients hold the values that they name, and it reads any other itself.
    pub(super) has_round: bool,
}

/// Values that are being read.
pub(super) struct ValueFetch {
    values: NeededValues,
    wait: DiskWait,
}

impl Default for TierWaits {
    fn default() -> Self {
        Self {
            waker: Waker::noop().clone(),
            spilling: None,
            short_since: None,
            reading: None,
            retry_at: 0,
            proposed: Vec::new(),
            behind: None,
            last_lag_ns: 0,
            pauses_until: None,
            is_stalled: false,
            has_round: false,
        }
    }
}

impl TierWaits {
    /// Whether the last turn has left decided entries, or no memory for more.
    pub(super) fn holds_entries(&self) -> bool {
        self.behind.is_some()
    }

    fn lag_ns(&self, now: u64) -> u64 {
        self.behind
            .map_or(0, |(_, at)| now.saturating_sub(at).max(self.last_lag_ns))
    }

    /// Whether the work for the next entries is done.
    fn is_over(&mut self, tier: &NodeTier, longest_ns: u64, now: u64) -> bool {
        let pause = Duration::from_nanos(self.lag_ns(now).saturating_sub(LAG_NS).min(longest_ns));
        let reading = self.reading.iter().map(|it| &it.2.wait);
        self.spilling.iter().chain(reading).all(|wait| {
            if !pause.is_zero() {
                let until = self
                    .pauses_until
                    .get_or_insert_with(|| Instant::now() + pause);
                tier.block_on(wait, until.saturating_duration_since(Instant::now()));
            }
            wait.is_over()
        })
    }
}

impl Member {
    /// Sets what is woken when the tier has done something for this member.
    pub fn set_waker(&mut self, waker: Waker) {
        self.tier_waits.waker = waker;
    }

    /// Takes the next decided entries, or none if they have to wait. Their values stay in memory until
    /// [`Member::release_values`].
    pub(super) fn take_applicable(&mut self, max_bytes: usize, now: u64) -> (LogIndex, Vec<Bytes>) {
        if self.tier_waits.has_round
            || self.tier_waits.spilling.is_none()
                && !self.shared.has_cold_values()
                && !self.tier_waits.holds_entries()
        {
            return self.replica.take_decided(max_bytes);
        }
        let first = self.replica.applied().next();
        // A checkpoint has taken their place.
        self.tier_waits.reading.take_if(|it| it.0 != first);
        let is_pending = first <= self.replica.decided();
        // A turn applies twice, and a leader is slowed by building nothing.
        let pause_ns = if self.replica.is_leader() {
            0
        } else {
            self.options.resend_after_ns / 8
        };
        while is_pending
            && now >= self.tier_waits.retry_at
            && self
                .tier_waits
                .is_over(&self.shared.hooks.tier, pause_ns, now)
        {
            let (_, mut entries) = self.replica.peek_decided(max_bytes);
            if entries.is_empty() {
                break;
            }
            if self.tier_waits.reading.is_none() {
                let (mut values, state, mut count) =
                    (NeededValues::default(), self.shared.state.read(), 0);
                while count < entries.len() && !values.is_full() {
                    values.add_entry(&state.keyspace, &entries[count]);
                    count += 1;
                }
                self.tier_waits.reading = Some((first, count, self.start_fetch(values)));
            }
            if let Some((_, count, fetch)) = &self.tier_waits.reading
                && fetch.wait.is_over()
            {
                entries.truncate(*count);
                let lacks_values = fetch.values.first_missing().is_some();
                if self.waits_for_repair(lacks_values, now) {
                    break;
                }
                self.replica.take_peeked(entries.len());
                return (first, entries);
            }
        }
        // A leader would refuse writes for memory that is about to be free.
        self.tier_waits.spilling.take_if(|it| it.is_over());
        self.note_lag(is_pending || self.tier_waits.spilling.is_some(), now);
        if !is_pending {
            self.note_missing_values(false);
        }
        if self.tier_waits.is_stalled {
            rare::mark("tier-stalled");
            let held = std::mem::take(&mut self.forwarded);
            self.forwarded = self.refuse_overdue(held, now);
        }
        (first, Vec::new())
    }

    /// Follows the application of entries.
    pub(super) fn release_values(&mut self) {
        let (waits, applied) = (&mut self.tier_waits, self.replica.applied());
        (waits.reading, waits.has_round) = (None, false);
        waits.proposed.retain(|it| it.0 > applied);
        waits.spilling = self.shared.start_relief(&waits.waker);
    }

    /// Whether the next entry has to wait until the node has moved values to disk. It does not wait
    /// for long, since a disk that does not respond must not hold up deletions.
    pub(super) fn waits_for_spilling(&mut self, now: u64) -> bool {
        if !self.shared.needs_spilling() {
            self.tier_waits.short_since = None;
            return false;
        }
        let waits = now < *self.tier_waits.short_since.get_or_insert(now) + self.disk_patience_ns();
        if waits {
            self.gap_ends_at = Some(now + LOOK_AGAIN_NS);
        }
        waits
    }

    /// Takes out the forwarded proposals whose values are not in memory yet, and refuses those whose
    /// values cannot be had.
    pub(super) fn take_unfetched(&mut self, now: u64) -> Vec<Forwarded> {
        let mut unfetched = Vec::new();
        if !self.shared.has_cold_values() {
            return unfetched;
        }
        let fetches = self.forwarded.iter().flat_map(|it| &it.fetch);
        let mut bytes: usize = fetches.map(|it| it.values.bytes()).sum();
        for mut forwarded in std::mem::take(&mut self.forwarded) {
            if forwarded.fetch.is_none() {
                let mut values = NeededValues::default();
                values.add_proposal(&self.shared.state.read().keyspace, &forwarded.proposal);
                if bytes < FORWARDED_BYTES || values.unread().next().is_none() {
                    bytes += values.bytes();
                    forwarded.fetch = Some(Box::new(self.start_fetch(values)));
                }
            }
            match &forwarded.fetch {
                Some(it) if it.wait.is_over() => match it.values.first_missing() {
                    Some(_) => self.refuse_forwarded(&forwarded.head, DAMAGED),
                    None => self.forwarded.push(forwarded),
                },
                _ => unfetched.push(forwarded),
            }
        }
        self.refuse_overdue(unfetched, now)
    }

    /// Refuses those of some proposals that have waited too long for the disk, and returns the others.
    fn refuse_overdue(&mut self, mut held: Vec<Forwarded>, now: u64) -> Vec<Forwarded> {
        let patience_ns = self.disk_patience_ns();
        for late in held.extract_if(.., |it| {
            now > *it.held_since.get_or_insert(now) + patience_ns
        }) {
            self.refuse_forwarded(&late.head, NodeTier::TIMEOUT);
        }
        held
    }

    /// Removes the first forwarded proposals, which go into the next entry, and keeps their values.
    pub(super) fn drain_forwarded(&mut self, count: usize) {
        for fetch in self.forwarded.drain(..count).filter_map(|it| it.fetch) {
            self.tier_waits
                .proposed
                .push((self.replica.end().next(), fetch.values));
        }
    }

    fn start_fetch(&self, values: NeededValues) -> ValueFetch {
        let tier = &self.shared.hooks.tier;
        let wait = tier.fetch(values.unread(), &self.tier_waits.waker);
        tier.load_ahead(&values);
        ValueFetch { values, wait }
    }

    /// Leaves the clients time to be served by another member.
    fn disk_patience_ns(&self) -> u64 {
        self.options.request_timeout_ns / 2
    }

    fn note_lag(&mut self, is_held_up: bool, now: u64) {
        let (patience_ns, waits) = (self.disk_patience_ns(), &mut self.tier_waits);
        waits.pauses_until = None;
        if is_held_up {
            self.replica.shed_unapplied();
            if let Some((_, at)) = waits.behind.take_if(|it| it.0 <= self.replica.applied()) {
                waits.last_lag_ns = now.saturating_sub(at);
            }
            let awaited = self.replica.decided().max(self.replica.applied().next());
            waits.behind.get_or_insert((awaited, now));
        } else if waits.behind.take().is_some() {
            waits.last_lag_ns = 0;
            // A leader has built no entry in this turn.
            waits.waker.wake_by_ref();
        }
        let is_stalled = waits.lag_ns(now) > patience_ns;
        if std::mem::replace(&mut waits.is_stalled, is_stalled) != is_stalled {
            let group = self.shared.name();
            match is_stalled {
                true => tracing::warn!(
                    group,
                    "the disk tier cannot keep up; other members take over"
                ),
                false => tracing::info!(group, "the disk tier has caught up"),
            }
            self.publish_stall();
        }
    }

    /// Has entries wait whose values cannot be had, if the group can go on without this member: it still
    /// votes, while applying them would stop the node. The tier fetches the group when that is safe.
    fn waits_for_repair(&mut self, lacks_values: bool, now: u64) -> bool {
        let waits = lacks_values && self.shared.copies.others() >= 2;
        self.note_missing_values(waits);
        if waits {
            // The stubs keep their failures until nothing holds them.
            (self.tier_waits.reading, self.tier_waits.retry_at) = (None, now + RETRY_NS);
        }
        waits
    }

    fn note_missing_values(&self, are_missing: bool) {
        if let Some(files) = self.shared.tier.as_ref().and_then(|it| it.files()) {
            files.holds_up_log.store(are_missing, Relaxed);
        }
    }
}
