//! [`SharedScope`]: this group's share of a limit, and the keys that have come from or gone to other
//! groups.
//!
//! A share is worked out from the reports of all groups, and is replaced only a few times a second.
//! Keys that change groups in between take their room with them, so the share is *shifted* by their size.
//!
//! Invariant: neither a move nor a recount makes an account exceed its share, or gives a full one room.

use std::collections::VecDeque;

use super::{AccountRule, Ledger};
use crate::KeyHash;

/// Maximum number of relocations that a scope keeps until it is given its next share.
const RELOCATIONS_MAX: usize = 4096;

/// What the keys in other groups leave of a limit.
///
/// Invariant: `feed_room_bytes` is at most `free_bytes` and `fair_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountShare {
    /// What is left now. Above this, feeds are trimmed.
    pub feed_room_bytes: u64,
    /// What is left once they have trimmed and evicted all that they can.
    pub free_bytes: u64,
    /// By how much they exceed the limit even then.
    pub overuse_bytes: u64,
    /// This group's protected bytes and its fair part of the rest. Above this, it evicts.
    pub fair_bytes: u64,
    /// Number of groups that share the limit.
    pub groups: u64,
}

/// The direction of a [`KeyRelocation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelocationKind {
    Departed,
    Arrived,
    /// The keys are served here again, since their move was aborted.
    Returned,
}

/// The keys of one scope in a partition that this group has begun or ceased to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRelocation {
    /// A hash of the partition's name, which is the same in all groups.
    pub partition: u32,
    pub kind: RelocationKind,
    pub bytes: u64,
}

/// The relocations that a share takes into account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareBasis {
    relocations: u64,
    /// The sum of their shifts.
    shift_bytes: i64,
}

/// The scope of a rule without children, which may have keys in several groups. Unlike its account,
/// this also exists while it has none here.
#[derive(Default)]
pub struct SharedScope {
    /// The last share that it was given, `None` for the whole limit, and the basis of that.
    pub given: (Option<AccountShare>, ShareBasis),
    /// All relocations so far.
    pub basis: ShareBasis,
    /// The latest of them.
    relocations: VecDeque<KeyRelocation>,
}

/// A partition that is served now, and whose keys are still being counted.
pub(super) struct PendingArrival {
    slot: usize,
    partition: u32,
    kind: RelocationKind,
}

impl AccountShare {
    /// Returns the share of a group that has a limit to itself.
    #[must_use]
    pub fn whole(limit_bytes: u64) -> Self {
        Self {
            feed_room_bytes: limit_bytes,
            free_bytes: limit_bytes,
            overuse_bytes: 0,
            fair_bytes: limit_bytes,
            groups: 1,
        }
    }

    /// Returns the share after so many bytes have come from other groups.
    fn shifted(self, shift_bytes: i64, limit_bytes: u64) -> Self {
        let shift = |bytes: u64| bytes.saturating_add_signed(shift_bytes);
        let left_bytes =
            i128::from(self.free_bytes) - i128::from(self.overuse_bytes) + i128::from(shift_bytes);
        let free_bytes = left_bytes.clamp(0, limit_bytes.into()) as u64;
        Self {
            feed_room_bytes: shift(self.feed_room_bytes).min(free_bytes),
            free_bytes,
            overuse_bytes: (-left_bytes).max(0) as u64,
            fair_bytes: shift(self.fair_bytes).min(limit_bytes),
            ..self
        }
    }
}

impl SharedScope {
    /// Returns the relocations that an earlier basis lacks, the oldest first.
    pub fn relocations_after(&self, basis: ShareBasis) -> impl Iterator<Item = &KeyRelocation> {
        self.relocations.iter().skip(self.kept_within(basis))
    }

    /// The number of kept relocations that a basis includes.
    fn kept_within(&self, basis: ShareBasis) -> usize {
        let later = self.basis.relocations.saturating_sub(basis.relocations);
        self.relocations.len().saturating_sub(later as usize)
    }

    fn record(&mut self, relocation: KeyRelocation) {
        if self.relocations.len() == RELOCATIONS_MAX {
            self.relocations.pop_front();
        }
        self.relocations.push_back(relocation);
        self.basis.relocations += 1;
    }
}

impl Ledger {
    /// Returns the rules that are not for children, with their prefixes and scopes.
    pub fn shared_scopes(&self) -> impl Iterator<Item = (&[u8], AccountRule, &SharedScope)> {
        let rules = self.rules.iter();
        rules.filter_map(|(prefix, _, rule)| Some((prefix, rule, self.shared.get(prefix)?)))
    }

    /// Returns the size of a scope as other groups are to see it. A pass changes it only when all
    /// keys are counted.
    #[must_use]
    pub fn settled_bytes(&self, name: &[u8]) -> u64 {
        let booked_bytes = self.account(name).map_or(0, |it| it.usage.bytes);
        booked_bytes.saturating_add_signed(self.uncounted.get(name).copied().unwrap_or(0))
    }

    /// Sets the share of a scope, which was worked out on this basis; `None` for the whole limit.
    pub fn set_share(&mut self, name: &[u8], basis: ShareBasis, share: Option<AccountShare>) {
        if let Some(scope) = self.shared.get_mut(name) {
            scope.given = (share, basis);
            scope.relocations.drain(..scope.kept_within(basis));
            scope.relocations.shrink_to_fit();
            self.refresh_share(name);
        }
    }

    /// Whether other groups alone exceed a limit, so that it is full even without keys here.
    #[must_use]
    pub fn is_full_elsewhere(&self, name: &[u8]) -> bool {
        self.present_share(name)
            .is_some_and(|it| it.overuse_bytes > 0)
    }

    /// Gives the whole limit to the scopes without keys, since other groups are flushed as well.
    pub(crate) fn note_flush(&mut self) {
        let names = self
            .shared
            .keys()
            .filter(|it| !self.accounts.contains_key(*it));
        for name in Vec::from_iter(names.cloned()) {
            if let Some(scope) = self.shared.get_mut(&name) {
                scope.given = (None, scope.basis);
            }
            self.review(&name);
        }
    }

    /// Notes bytes that a pass will book again, or if they are negative, that it has booked.
    pub(crate) fn note_uncounted(&mut self, name: &[u8], bytes: i64) {
        match self.uncounted.get_mut(name) {
            Some(uncounted) => *uncounted += bytes,
            None if self.shared.contains_key(name) => {
                self.uncounted.insert(name.into(), bytes);
            }
            None => {}
        }
    }

    /// Notes what was taken out of each account because a partition is no longer served.
    pub(crate) fn note_departure(&mut self, partition: &[u8], dropped: Vec<(Box<[u8]>, u64)>) {
        let partition = partition_id(partition);
        self.arrivals.retain(|it| it.partition != partition);
        for (name, bytes) in dropped {
            let Some(scope) = self.shared.get_mut(&name) else {
                continue;
            };
            scope.record(KeyRelocation {
                partition,
                kind: RelocationKind::Departed,
                bytes,
            });
            // Otherwise the keys may be a cache, which makes room wherever it is.
            if self.full.get(&name).is_some() {
                scope.basis.shift_bytes -= bytes.cast_signed();
                self.refresh_share(&name);
            }
        }
    }

    /// Notes that the passes over a partition book keys which were not served here.
    pub(crate) fn note_arrival(&mut self, partition: &[u8], slot: usize, kind: RelocationKind) {
        if self.passes.contains_key(&slot) {
            self.arrivals.push(PendingArrival {
                slot,
                partition: partition_id(partition),
                kind,
            });
        }
    }

    /// Notes that the keys of one partition are now in another.
    pub(crate) fn note_merge(&mut self, slot: usize, into: usize) {
        let merged = self.arrivals.iter_mut().filter(|it| it.slot == slot);
        merged.for_each(|it| it.slot = into);
    }

    /// Follows each step of the passes. After the last, what the accounts have gained has arrived.
    pub(crate) fn settle_passes(&mut self) {
        let names = Vec::from_iter(self.uncounted.keys().cloned());
        if self.passes.is_empty() {
            let arrivals = std::mem::take(&mut self.arrivals);
            for (name, uncounted) in std::mem::take(&mut self.uncounted) {
                self.record_arrivals(&name, &arrivals, uncounted.min(0).unsigned_abs());
            }
        }
        names.iter().for_each(|name| self.refresh_share(name));
    }

    /// Returns the share for the account of a scope; `None` for the whole limit.
    pub(super) fn present_share(&self, name: &[u8]) -> Option<AccountShare> {
        let scope = self.shared.get(name)?;
        let (share, basis) = scope.given;
        let arriving_bytes = self.uncounted.get(name).map_or(0, |it| (-it).max(0));
        let shift_bytes = scope.basis.shift_bytes - basis.shift_bytes + arriving_bytes;
        let limit_bytes = self.rules.named(name)?.rule.limit_bytes;
        let share = share.or((shift_bytes < 0).then(|| AccountShare::whole(limit_bytes)))?;
        Some(share.shifted(shift_bytes, limit_bytes))
    }

    pub(super) fn refresh_share(&mut self, name: &[u8]) {
        let share = self.present_share(name);
        if let Some(account) = self.accounts.get_mut(name) {
            account.share = share;
        }
        self.review(name);
    }

    /// Divides the gain of a scope among the partitions that have arrived.
    fn record_arrivals(&mut self, name: &[u8], arrivals: &[PendingArrival], mut gain_bytes: u64) {
        let (Some(account), Some(scope)) = (self.accounts.get(name), self.shared.get_mut(name))
        else {
            return;
        };
        for arrival in arrivals {
            let tables = (arrival.slot, 0)..=(arrival.slot, usize::MAX);
            let held_bytes: u64 = account.holdings.range(tables).map(|it| it.1.bytes).sum();
            if held_bytes == 0 {
                continue;
            }
            // After a merge, the partition also has keys that were here before.
            let bytes = held_bytes.min(gain_bytes);
            gain_bytes -= bytes;
            scope.basis.shift_bytes += bytes.cast_signed();
            scope.record(KeyRelocation {
                partition: arrival.partition,
                kind: arrival.kind,
                bytes,
            });
        }
    }
}

/// A collision only miscounts two partitions while both of them move.
fn partition_id(name: &[u8]) -> u32 {
    KeyHash::of(name, 0).0 as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Expiry, Fullness, Keyspace, NewValue, Visibility};

    const LIMIT_BYTES: u64 = 100_000;

    /// A keyspace with a limit on `t:`, and some keys of it.
    fn limited() -> Keyspace {
        let (mut keyspace, value) = (Keyspace::new(1, 7), [b'x'; 500]);
        let rule = AccountRule {
            limit_bytes: LIMIT_BYTES,
            can_make_room: false,
            counts_frequency: None,
        };
        keyspace.set_account_rules(1, [(&b"t:"[..], None, rule)].into_iter().collect());
        keyspace.add_partition(b"t:a:", Visibility::Served);
        keyspace.add_partition(b"t:b:", Visibility::Staged);
        for number in 0..20 {
            let value = || NewValue::String(&value);
            for prefix in ["t:", "t:a:"] {
                let key = format!("{prefix}{number}");
                keyspace.set(0, key.as_bytes(), value(), Expiry::None, 0);
            }
            let key = format!("t:b:{number}");
            keyspace.stage(b"t:b:", (0, key.as_bytes()), value(), Expiry::None, 0);
        }
        keyspace
    }

    /// Gives a share on the present basis that exceeds the account by this much.
    fn leave_room(keyspace: &mut Keyspace, room_bytes: i64) {
        let ledger = &mut keyspace.ledger;
        let bytes = ledger.settled_bytes(b"t:").cast_signed() + room_bytes;
        let share = AccountShare {
            overuse_bytes: bytes.min(0).unsigned_abs(),
            ..AccountShare::whole(bytes.max(0).unsigned_abs())
        };
        ledger.set_share(b"t:", ledger.shared[&b"t:"[..]].basis, Some(share));
    }

    fn room_bytes(keyspace: &Keyspace) -> i64 {
        let account = keyspace.ledger.account(b"t:").unwrap();
        account.share_of(LIMIT_BYTES).free_bytes.cast_signed() - account.usage.bytes.cast_signed()
    }

    fn new_relocations(keyspace: &Keyspace) -> Vec<(RelocationKind, u64)> {
        let scope = &keyspace.ledger.shared[&b"t:"[..]];
        let relocations = scope.relocations_after(scope.given.1);
        relocations.map(|it| (it.kind, it.bytes)).collect()
    }

    #[test]
    fn keys_that_arrive_bring_their_room_and_are_reported_once_all_are_counted() {
        for (room, is_merged) in [(100, false), (100, true), (-25_000, false)] {
            let mut keyspace = limited();
            let before = keyspace.ledger.settled_bytes(b"t:");
            leave_room(&mut keyspace, room);
            keyspace.show_partition(b"t:b:", Visibility::Served);
            keyspace.count_keys(5);
            if is_merged {
                keyspace.merge_partition(b"t:b:");
            }
            while keyspace.ledger.is_counting() {
                assert_eq!(keyspace.ledger.settled_bytes(b"t:"), before);
                assert!(room_bytes(&keyspace) >= room);
                keyspace.count_keys(5);
            }
            let gain = keyspace.ledger.settled_bytes(b"t:") - before;
            assert!(gain > 10_000);
            assert_eq!(
                new_relocations(&keyspace),
                [(RelocationKind::Arrived, gain)]
            );
            assert_eq!(room_bytes(&keyspace), room);
        }
    }

    #[test]
    fn keys_that_leave_a_full_scope_take_their_room_with_them() {
        let mut keyspace = limited();
        let before = keyspace.ledger.settled_bytes(b"t:");
        leave_room(&mut keyspace, -100);
        keyspace.ledger.mark(b"t:", Some(Fullness::Full));
        keyspace.show_partition(b"t:a:", Visibility::Frozen);
        assert_eq!(room_bytes(&keyspace), -100);
        let bytes = before - keyspace.ledger.settled_bytes(b"t:");
        keyspace.show_partition(b"t:a:", Visibility::Served);
        keyspace.count_keys(usize::MAX);
        assert_eq!(room_bytes(&keyspace), -100);
        assert_eq!(
            new_relocations(&keyspace),
            [RelocationKind::Departed, RelocationKind::Returned].map(|it| (it, bytes))
        );
    }
}
