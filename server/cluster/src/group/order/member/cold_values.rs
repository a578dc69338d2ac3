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
use bailiwick_state_machine::state::tier::NeededValues;
use bytes::Bytes;

use super::Member;
use super::forwarding::Forwarded;
use crate::group::{DiskWait, NodeTier};

/// Size of the values of forwarded proposals beyond which further ones wait to be looked at.
const FORWARDED_BYTES: usize = 16 << 20;
/// A member that lags by this much waits for its disk in each turn, but no longer than that. So a leader
/// cannot outrun a majority.
const LAG_NS: u64 = 100_000_000;
const LAG_PAUSE: Duration = Duration::from_millis(10);

/// The batch has requests of several clients, so this names no key.
const DAMAGED: &str = "IOERR Nothing was done, because this request or one that was sent with it needs a \
    damaged value. The status names its key";

/// What a member waits for.
pub(super) struct TierWaits {
    /// Brings about another turn.
    waker: Waker,
    spilling: Option<DiskWait>,
    /// The values of so many entries from this one on.
    reading: Option<(LogIndex, usize, ValueFetch)>,
    /// Those of entries that this node has proposed.
    proposed: Vec<(LogIndex, NeededValues)>,
    /// While entries are held up: one that is not applied, and a time at which it was decided.
    behind: Option<(LogIndex, u64)>,
    /// How long that took for the one before.
    last_lag_ns: u64,
    /// The end of the pause in this turn.
    pauses_until: Option<Instant>,
    pub(super) is_stalled: bool,
}

/// Values that are being read.
pub(super) struct ValueFetch {
    values: NeededValues,
    wait: DiskWait,
    began_at: u64,
}

impl Default for TierWaits {
    fn default() -> Self {
        Self {
            waker: Waker::noop().clone(),
            spilling: None,
            reading: None,
            proposed: Vec::new(),
            behind: None,
            last_lag_ns: 0,
            pauses_until: None,
            is_stalled: false,
        }
    }
}

impl TierWaits {
    /// Whether the last turn has left decided entries.
    pub(super) fn holds_entries(&self) -> bool {
        self.behind.is_some()
    }

    fn lag_ns(&self, now: u64) -> u64 {
        self.behind
            .map_or(0, |(_, at)| now.saturating_sub(at).max(self.last_lag_ns))
    }

    /// Whether the work for the next entries is done.
    fn is_over(&mut self, tier: &NodeTier, now: u64) -> bool {
        let lags = self.lag_ns(now) > LAG_NS;
        let reading = self.reading.iter().map(|it| &it.2.wait);
        self.spilling.iter().chain(reading).all(|wait| {
            if lags {
                let until = self
                    .pauses_until
                    .get_or_insert_with(|| Instant::now() + LAG_PAUSE);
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
        if self.tier_waits.spilling.is_none()
            && !self.shared.has_cold_values()
            && !self.tier_waits.holds_entries()
        {
            return self.replica.take_decided(max_bytes);
        }
        let first = self.replica.applied().next();
        // A checkpoint has taken their place.
        self.tier_waits.reading.take_if(|it| it.0 != first);
        let is_pending = first <= self.replica.decided();
        while is_pending && self.tier_waits.is_over(&self.shared.hooks.tier, now) {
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
                self.tier_waits.reading = Some((first, count, self.start_fetch(values, now)));
            }
            if let Some((_, count, fetch)) = &self.tier_waits.reading
                && fetch.wait.is_over()
            {
                entries.truncate(*count);
                self.replica.take_peeked(entries.len());
                return (first, entries);
            }
        }
        self.note_lag(is_pending, now);
        self.note_if_dispensable();
        (first, Vec::new())
    }

    /// Follows the application of entries.
    pub(super) fn release_values(&mut self) {
        let (waits, applied) = (&mut self.tier_waits, self.replica.applied());
        waits.reading = None;
        waits.proposed.retain(|it| it.0 > applied);
        waits.spilling = self.shared.start_relief(&waits.waker);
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
                    forwarded.fetch = Some(Box::new(self.start_fetch(values, now)));
                }
            }
            match &forwarded.fetch {
                Some(it) if it.wait.is_over() => match it.values.first_missing() {
                    Some(_) => self.refuse_forwarded(&forwarded.head, DAMAGED),
                    None => self.forwarded.push(forwarded),
                },
                Some(it) if now > it.began_at + self.disk_patience_ns() => {
                    self.refuse_forwarded(&forwarded.head, NodeTier::TIMEOUT);
                }
                _ => unfetched.push(forwarded),
            }
        }
        unfetched
    }

    /// Removes the first forwarded proposals, which go into the next entry, and keeps their values.
    pub(super) fn drain_forwarded(&mut self, count: usize) {
        for fetch in self.forwarded.drain(..count).filter_map(|it| it.fetch) {
            self.tier_waits
                .proposed
                .push((self.replica.end().next(), fetch.values));
        }
    }

    fn start_fetch(&self, values: NeededValues, now: u64) -> ValueFetch {
        let wait = self
            .shared
            .hooks
            .tier
            .fetch(values.unread(), &self.tier_waits.waker);
        ValueFetch {
            values,
            wait,
            began_at: now,
        }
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
            waits.behind.get_or_insert((self.replica.decided(), now));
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
                    "the disk tier does not keep up; other members take over"
                ),
                false => tracing::info!(group, "the disk tier has caught up"),
            }
            self.publish_stall();
        }
    }

    /// Tells the tier whether the group would keep a majority if this member gave up its data.
    fn note_if_dispensable(&self) {
        let Some(files) = self.shared.tier.as_ref().and_then(|it| it.files()) else {
            return;
        };
        let members = self.replica.configuration().members;
        let takes_part = |node| {
            self.peers.contains_key(&node)
                && self.replica.status_of(node).is_some_and(|it| !it.0.is_idle)
        };
        let others = members.iter().filter(|it| takes_part(it.node)).count();
        let is_dispensable =
            others >= 2 && others + 1 == members.len() && self.replica.leader().is_some();
        files.can_refetch.store(is_dispensable, Relaxed);
    }
}
