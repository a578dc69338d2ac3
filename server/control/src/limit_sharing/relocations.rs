//! [`RecentRelocations`]: counts keys that move between groups exactly once.
//!
//! The reports of two groups are never from the same instant. So moving keys are in both, if that of
//! their source is older, or else in neither. Each group therefore lists the partitions that it has
//! lately gained or lost, and [`overcount_bytes`] corrects the sum by those that do not pair up.
//! [`KnownDepartures`] and [`KnownSizes`] stand in for a source that ceases to report.
//!
//! Invariant: a relocation is listed with its size only while the other group, if its report has the
//! relocation at all, still lists it.

use std::collections::BTreeMap;

use bailiwick_cluster::limits::REPORT_LIFE_NS;
use bailiwick_cluster::limits::uses::{LimitUses, Resource};
use bailiwick_keyspace::{KeyRelocation, RelocationKind};

/// Maximum age of a report that counts: it may be that old on the board, and then in the answer.
const STALE_NS: u64 = 2 * REPORT_LIFE_NS;
/// Time for which a relocation is listed. The other group may list its half with a size from
/// [`STALE_NS`] later on, does so for that long, and its report may then become that old.
const LISTED_NS: u64 = 3 * STALE_NS;
/// Maximum number of partitions that a group lists for one limit.
const LISTED_MAX: usize = 1 << 16;

/// The last relocation of each partition, for one limit in one group.
#[derive(Default)]
pub(super) struct RecentRelocations(BTreeMap<u32, ListedRelocation>);

struct ListedRelocation {
    is_held: bool,
    /// What the sum may have to be corrected by.
    bytes: u64,
    at_ns: u64,
}

/// The departures that a node has seen in the lists for one limit, by their user.
///
/// An arrival without its departure is taken to be in the source's report as well. But the list of a
/// source also vanishes if that is dropped, restarts or loses its leader.
#[derive(Default)]
pub(super) struct KnownDepartures(BTreeMap<u64, KnownDeparture>);

struct KnownDeparture {
    amount: u64,
    first_seen_ns: u64,
}

/// The last size that a node has seen of each group for one limit.
///
/// A group can lose its keys and be dropped between two reports, so that it never lists their departure.
#[derive(Default)]
pub(super) struct KnownSizes(BTreeMap<u64, KnownSize>);

struct KnownSize {
    bytes: u64,
    last_seen_ns: u64,
}

/// What all groups list for one partition.
#[derive(Default)]
struct PartitionListings {
    holders: usize,
    has_departure: bool,
    arrived_bytes: u64,
    departed_bytes: u64,
}

impl RecentRelocations {
    /// Lists a relocation. With a size of 0, it only keeps its other half from correcting the sum.
    pub(super) fn add(&mut self, relocation: &KeyRelocation, bytes: u64, now_ns: u64) {
        if self.0.len() < LISTED_MAX || self.0.contains_key(&relocation.partition) {
            let listed = ListedRelocation {
                is_held: relocation.kind != RelocationKind::Departed,
                bytes,
                at_ns: now_ns,
            };
            self.0.insert(relocation.partition, listed);
        }
    }

    pub(super) fn expire(&mut self, now_ns: u64) {
        self.0.retain(|_, it| {
            if now_ns >= it.at_ns + STALE_NS {
                it.bytes = 0;
            }
            now_ns < it.at_ns + LISTED_NS
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the group has keys that may still be in the report of another.
    pub(super) fn has_new_arrival(&self) -> bool {
        self.0.values().any(|it| it.is_held && it.bytes > 0)
    }

    /// Adds the list under the number of its group. Without one, it only asks for those of the others.
    pub(super) fn add_uses(&self, uses: &mut LimitUses, name: &[u8], group: Option<u64>) {
        uses.add(Resource::Relocations, name, None);
        for (partition, it) in &self.0 {
            let user = group.map(|group| (u64::from(*partition) << 32) | group);
            let amount = (it.bytes << 1) | u64::from(it.is_held);
            uses.add(Resource::Relocations, name, user.map(|user| (user, amount)));
        }
    }
}

impl KnownDepartures {
    /// Notes the departures in `uses`, and adds those that have vanished before their time.
    pub(super) fn complete(&mut self, uses: &mut LimitUses, name: &[u8], now_ns: u64) {
        let listed = uses.by_user(Resource::Relocations, name);
        for (&user, &amount) in &listed {
            if amount & 1 == 1 {
                self.0.remove(&user);
            } else {
                self.0.entry(user).or_insert(KnownDeparture {
                    amount,
                    first_seen_ns: now_ns,
                });
            }
        }
        // It may have been stale when it was first seen, and must not outlast its arrival.
        self.0.retain(|user, it| {
            listed.contains_key(user) || now_ns < it.first_seen_ns + LISTED_NS - STALE_NS
        });
        for (user, it) in self.0.iter().filter(|it| !listed.contains_key(it.0)) {
            let has_size = now_ns < it.first_seen_ns + STALE_NS;
            let amount = if has_size { it.amount } else { 0 };
            uses.add(Resource::Relocations, name, Some((*user, amount)));
        }
    }
}

impl KnownSizes {
    /// Notes the sizes in `uses`, and returns the sum of those whose groups have lately vanished from it.
    pub(super) fn vanished_bytes(&mut self, uses: &LimitUses, name: &[u8], now_ns: u64) -> u64 {
        // A group that has given away all its keys reports only its list.
        for user in uses.by_user(Resource::Relocations, name).keys() {
            self.0.remove(&(user & u64::from(u32::MAX)));
        }
        let sizes = uses.by_user(Resource::Memory, name);
        for (&group, &bytes) in &sizes {
            let size = KnownSize {
                bytes,
                last_seen_ns: now_ns,
            };
            self.0.insert(group, size);
        }
        self.0
            .retain(|_, it| now_ns < it.last_seen_ns + LISTED_NS - STALE_NS);
        let vanished = self.0.iter().filter(|it| !sizes.contains_key(it.0));
        vanished.map(|it| it.1.bytes).fold(0, u64::saturating_add)
    }
}

/// By how much the sizes that the groups report for a limit exceed its true size; negative if they
/// fall short of it. Arrivals of up to `vanished_bytes` may be from groups that no longer count.
pub(super) fn overcount_bytes(uses: &LimitUses, name: &[u8], vanished_bytes: u64) -> i64 {
    let mut partitions = BTreeMap::<u64, PartitionListings>::new();
    for (user, amount) in uses.by_user(Resource::Relocations, name) {
        let (listings, bytes) = (partitions.entry(user >> 32).or_default(), amount >> 1);
        if amount & 1 == 1 {
            listings.holders += 1;
            listings.arrived_bytes = listings.arrived_bytes.max(bytes);
        } else {
            listings.has_departure = true;
            listings.departed_bytes = listings.departed_bytes.max(bytes);
        }
    }
    let (mut missing_bytes, mut doubled_bytes) = (0_u64, 0_u64);
    for it in partitions.values() {
        match it.holders {
            0 => missing_bytes = missing_bytes.saturating_add(it.departed_bytes),
            1 if it.has_departure => {}
            _ => doubled_bytes = doubled_bytes.saturating_add(it.arrived_bytes),
        }
    }
    let doubled_bytes = doubled_bytes.saturating_sub(vanished_bytes).cast_signed();
    doubled_bytes.saturating_sub_unsigned(missing_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 60;

    /// What each of three groups reports at a time, if a partition moves once a second along a route.
    fn report(route: &[u64], group: u64, now_ns: u64, uses: &mut LimitUses) -> u64 {
        let (mut recent, mut holds) = (RecentRelocations::default(), route[0] == group);
        for (second, pair) in (1..).zip(route.windows(2)) {
            let departure = (pair[0], RelocationKind::Departed, second * 1_000_000_000);
            let arrival = (pair[1], RelocationKind::Arrived, departure.2 + 300_000_000);
            for (at, kind, at_ns) in [departure, arrival] {
                if at == group && at_ns <= now_ns {
                    let relocation = KeyRelocation {
                        partition: 7,
                        kind,
                        bytes: BYTES,
                    };
                    recent.add(&relocation, BYTES, at_ns);
                    holds = kind == RelocationKind::Arrived;
                }
            }
        }
        recent.expire(now_ns);
        recent.add_uses(uses, b"t:", Some(group));
        u64::from(holds) * BYTES
    }

    #[test]
    fn moving_keys_count_once_whichever_reports_are_late() {
        for route in [&[0, 1][..], &[0, 1, 0, 1], &[0, 1, 2, 0]] {
            for now_ms in (600..20_000).step_by(100) {
                for late in 0..8 {
                    let mut uses = LimitUses::default();
                    let sizes = (0..3).map(|group| {
                        let at_ms = now_ms - 600 * ((late >> group) & 1);
                        report(route, group, at_ms * 1_000_000, &mut uses)
                    });
                    let sum = sizes.sum::<u64>().cast_signed();
                    let total = sum - overcount_bytes(&uses, b"t:", 0);
                    assert_eq!(total, BYTES.cast_signed(), "{route:?} {now_ms} {late:03b}");
                }
            }
        }
    }
}
