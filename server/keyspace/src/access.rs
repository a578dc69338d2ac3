//! The access clock of an entry: when it was last used, or how often.
//!
//! It takes 32 bits per entry, which have one of two meanings. *Recency* (LRU policies, and the
//! default): seconds on the node's clock, for `OBJECT IDLETIME`. *Frequency* (LFU policies):
//! sixteen bits of minutes and eight bits of a logarithmic counter that decays with time, as Redis
//! defines it, for `OBJECT FREQ`. The clock is only used for eviction; it is not part of the
//! replicated state, so nodes may differ in it.

use std::cell::Cell;

use super::Entry;

/// Initial counter of a new key, high enough that the key is not evicted before it can be used.
const LFU_INITIAL: u8 = 5;

/// Frequencies are below this number, and the seconds of all times after July 1970 are above it.
const FREQUENCY_END: u32 = 1 << 24;

/// Redis's defaults, for prefixes that count frequencies on a node that does not.
const USUAL_FREQUENCY: AccessPolicy = AccessPolicy::Frequency {
    log_factor: 10,
    decay_minutes: 1,
};

/// How accesses are recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum AccessPolicy {
    /// Entries record the second of their last access.
    #[default]
    Recency,
    /// Entries record a decaying logarithmic count of accesses.
    Frequency {
        /// Factor by which the number of accesses needed for an increment grows (`lfu-log-factor`).
        log_factor: u32,
        /// Minutes after which the counter loses one (`lfu-decay-time`); 0 for never.
        decay_minutes: u32,
    },
}

/// The node's time and policy while a batch runs.
#[derive(Clone, Debug, Default)]
pub struct AccessClock {
    policy: AccessPolicy,
    now_s: u32,
    random: Cell<u64>,
}

impl AccessClock {
    /// Creates a clock that stands at `now_ms`. `random` seeds the sequence used by the
    /// probabilistic frequency counter and by random choices of reads, so it must differ from batch
    /// to batch.
    #[must_use]
    pub fn new(policy: AccessPolicy, now_ms: i64, random: u64) -> Self {
        // Wraps in 136 years; ages are computed with wrapping arithmetic.
        Self {
            policy,
            now_s: (now_ms / 1000) as u32,
            random: Cell::new(random),
        }
    }

    /// Returns a clock with the same time that records frequencies, or else the last access.
    pub(crate) fn recording(&self, counts_frequency: bool) -> Self {
        let policy = match (counts_frequency, self.policy) {
            (false, _) => AccessPolicy::Recency,
            (true, AccessPolicy::Recency) => USUAL_FREQUENCY,
            (true, own) => own,
        };
        Self {
            policy,
            now_s: self.now_s,
            random: Cell::new(self.random()),
        }
    }

    /// Returns the access field of an entry created now.
    #[must_use]
    #[inline]
    pub fn fresh(&self) -> u32 {
        match self.policy {
            AccessPolicy::Recency => self.now_s,
            AccessPolicy::Frequency { .. } => self.pack(LFU_INITIAL),
        }
    }

    /// Returns the access field of an entry that was last used `idle_s` seconds ago, or has this
    /// frequency, whichever the policy records; that of an entry created now if the value is
    /// missing.
    #[must_use]
    pub fn backdated(&self, idle_s: Option<u32>, frequency: Option<u8>) -> u32 {
        match (self.policy, idle_s, frequency) {
            (AccessPolicy::Recency, Some(idle_s), _) => self.now_s.wrapping_sub(idle_s),
            (AccessPolicy::Frequency { .. }, _, Some(count)) => self.pack(count),
            _ => self.fresh(),
        }
    }

    /// Returns the access field for a key that arrives with this one from another node. The key
    /// counts as new if the field is 0, or was recorded under another kind of policy.
    #[must_use]
    pub fn adopted(&self, access: u32) -> u32 {
        match access != 0 && (access < FREQUENCY_END) == self.counts_frequency() {
            true => access,
            false => self.fresh(),
        }
    }

    /// Records an access; true if that has changed the entry's clock.
    #[inline]
    pub fn touch(&self, entry: &Entry) -> bool {
        entry.set_access(match self.policy {
            AccessPolicy::Recency => self.now_s,
            AccessPolicy::Frequency { log_factor, .. } => {
                self.pack(self.count_up(self.frequency(entry), log_factor))
            }
        })
    }

    /// Takes over the clock that another replica has for the entry, under the same kind of policy,
    /// unless the entry's own shows a later or more frequent use.
    pub fn merge(&self, entry: &Entry, access: u32) {
        let is_hotter = match self.policy {
            AccessPolicy::Recency => access.wrapping_sub(entry.access()) <= u32::MAX / 2,
            AccessPolicy::Frequency { .. } => self.decayed(access) >= self.frequency(entry),
        };
        if is_hotter {
            entry.set_access(access);
        }
    }

    /// Returns the seconds since the last access, in whole minutes if frequencies are recorded.
    #[must_use]
    pub fn idle_s(&self, entry: &Entry) -> u32 {
        if self.counts_frequency() {
            return 60 * self.idle_minutes(entry.access());
        }
        // If the clock was set back, the age must not become a century.
        let age_s = self.now_s.wrapping_sub(entry.access());
        if age_s > u32::MAX / 2 { 0 } else { age_s }
    }

    /// Returns the access count after decay. If none is recorded, it is that of a key used once.
    #[must_use]
    pub fn frequency(&self, entry: &Entry) -> u8 {
        match self.policy {
            AccessPolicy::Frequency { .. } => self.decayed(entry.access()),
            AccessPolicy::Recency => {
                u32::from(LFU_INITIAL).saturating_sub(self.idle_s(entry) / 60) as u8
            }
        }
    }

    /// Whether frequencies are recorded.
    #[must_use]
    pub fn counts_frequency(&self) -> bool {
        matches!(self.policy, AccessPolicy::Frequency { .. })
    }

    /// Returns the next number of the node's own random sequence, which is for reads only, as it is
    /// not part of the replicated state. All bits of even the first number depend on all bits of
    /// the seed.
    #[must_use]
    pub fn random(&self) -> u64 {
        let state = self.random.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.random.set(state);
        // The finalizer of SplitMix64.
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn decayed(&self, access: u32) -> u8 {
        let AccessPolicy::Frequency { decay_minutes, .. } = self.policy else {
            return 0;
        };
        let minutes = self.idle_minutes(access);
        let periods = minutes.checked_div(decay_minutes).unwrap_or(0);
        (access as u8).saturating_sub(periods.min(255) as u8)
    }

    fn idle_minutes(&self, access: u32) -> u32 {
        let minutes = (self.now_minutes().wrapping_sub(access >> 8)) & 0xffff;
        // Another thread or replica may be in the next minute already.
        if minutes == 0xffff { 0 } else { minutes }
    }

    fn now_minutes(&self) -> u32 {
        (self.now_s / 60) & 0xffff
    }

    fn pack(&self, count: u8) -> u32 {
        self.now_minutes() << 8 | u32::from(count)
    }

    fn count_up(&self, count: u8, log_factor: u32) -> u8 {
        let above = u32::from(count.saturating_sub(LFU_INITIAL));
        let odds = u64::from(above) * u64::from(log_factor) + 1;
        if self.random().is_multiple_of(odds) {
            count.saturating_add(1)
        } else {
            count
        }
    }
}

/// Converts an access field to a clock that is `shift_ms` ahead, rounded to the field's unit.
pub(crate) fn shifted_access(access: u32, shift_ms: i64) -> u32 {
    let units = |unit_ms: i64| shift_ms.saturating_add(unit_ms / 2).div_euclid(unit_ms) as u32;
    match access {
        0 => 0,
        1..FREQUENCY_END => access.wrapping_add(units(60_000) << 8) % FREQUENCY_END,
        _ => access.wrapping_add(units(1000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NewValue, Stamp};

    #[test]
    fn the_clock_of_another_replica_only_makes_a_key_hotter() {
        let frequency = AccessPolicy::Frequency {
            log_factor: 10,
            decay_minutes: 1,
        };
        for policy in [AccessPolicy::Recency, frequency] {
            let clock = AccessClock::new(policy, 600_000, 1);
            // The other replica's time is a little ahead, in the next minute.
            let ahead = AccessClock::new(policy, 660_000, 1);
            let (cold, hot) = (
                clock.backdated(Some(50), Some(5)),
                ahead.backdated(Some(0), Some(9)),
            );
            for (own, other) in [(cold, hot), (hot, cold)] {
                let stamp = Stamp {
                    version: 0,
                    access: own,
                };
                let entry = Entry::new(b"key", NewValue::Int(1), None, stamp);
                clock.merge(&entry, other);
                assert_eq!(entry.access(), hot, "{policy:?}");
            }
        }
    }

    #[test]
    fn the_first_number_is_random_even_if_seeds_are_neighbours() {
        let mut times = [0u32; 3];
        for seed in 0..3000 {
            let clock = AccessClock::new(AccessPolicy::default(), 0, seed);
            times[((u128::from(clock.random()) * 3) >> 64) as usize] += 1;
        }
        assert!(
            times.iter().all(|times| (850..1150).contains(times)),
            "{times:?}"
        );
    }
}
