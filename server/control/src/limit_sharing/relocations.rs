//! [`RecentRelocations`]: counts keys that move between groups exactly once.
//!
//! The reports of two groups are never from the same instant. So moving keys are in both, if that of
//! their source is older, or else in neither. Each group therefore lists the partitions that it has
//! lately gained or lost, and [`overcount_bytes`] corrects the sum by those that do not pair up.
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

/// By how much the sizes that the groups report for a limit exceed its true size; negative if they
/// fall short of it.
pub(super) fn overcount_bytes(uses: &LimitUses, name: &[u8]) -> i64 {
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
    let overcounts = partitions.values().map(|it| match it.holders {
        0 => -it.departed_bytes.cast_signed(),
        1 if it.has_departure => 0,
        _ => it.arrived_bytes.cast_signed(),
    });
    overcounts.fold(0, i64::saturating_add)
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
                    let total = sum - overcount_bytes(&uses, b"t:");
                    assert_eq!(total, BYTES.cast_signed(), "{route:?} {now_ms} {late:03b}");
                }
            }
        }
    }
}
