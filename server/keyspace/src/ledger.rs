//! [`Ledger`]: the memory of the keys under each prefix that has a limit.
//!
//! Such a prefix need not have a partition of its own, so its keys are booked one by one
//! (`databases::booking`). Sizes differ between replicas, so **only the marks of full prefixes are
//! replicated state**: the leader sets them by its own accounts, through the log.

pub(crate) mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

use crate::{KeyHash, PrefixMap, Scope, Scopes};
use sharing::{AccountShare, PendingArrival, SharedScope};

/// Estimated memory of a [`Holding`] with its account, and of each hash in it.
const HOLDING_BYTES: usize = 512;
const HASH_BYTES: usize = 16;

/// A full scope is overdrawn once it has grown by half of its share, and by at least this much.
const OVERDRAFT_BYTES_MIN: u64 = 64 << 10;

/// The mark of a scope that is over its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fullness {
    /// Only scripts that also remove data from the scope may add to it.
    Full,
    /// The scope has kept growing while it was full, so these scripts are refused as well.
    Overdrawn,
}

/// What a keyspace has to know of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountRule {
    pub limit_bytes: u64,
    /// True if it may have keys to evict or feeds to trim.
    pub can_make_room: bool,
    /// What the access clocks of the keys record; `None` for the same as those of other keys.
    pub counts_frequency: Option<bool>,
}

/// Figures of an account, or of all accounts of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccountUsage {
    pub keys: u64,
    pub bytes: u64,
    pub evicted_keys: u64,
}

/// The keys of one scope in this group. There is at least one.
#[derive(Default)]
pub struct Account {
    pub usage: AccountUsage,
    /// `None` if the whole limit is for this group.
    pub share: Option<AccountShare>,
    /// Its size when it was marked as full, or was last counted.
    full_at_bytes: u64,
    /// By slot of the partition, and database.
    pub(crate) holdings: BTreeMap<(usize, usize), Box<Holding>>,
}

/// The keys of an account in one table.
#[derive(Default)]
pub(crate) struct Holding {
    pub(crate) keys: u64,
    bytes: u64,
    /// For finding them among the others; empty if the table can have no others.
    pub(crate) hashes: BTreeSet<KeyHash>,
}

/// The change of one key.
#[derive(Clone, Copy)]
pub(crate) struct Booking<'a> {
    pub(crate) table: (usize, usize),
    /// The bytes with which all keys of the table begin.
    pub(crate) head: &'a [u8],
    pub(crate) hash: KeyHash,
    /// Before and after; 0 for an absent key.
    pub(crate) bytes: (u64, u64),
    /// True if a pass has reached the key, which has not changed.
    pub(crate) is_from_pass: bool,
}

/// The accounts of a keyspace. It has no more of them than keys under each rule.
///
/// Invariant: a key is booked under a rule if its partition is served, unless a pass over that
/// partition for that rule has yet to reach it. So an account is never too high.
#[derive(Default)]
pub struct Ledger {
    pub(crate) rules: Scopes<AccountRule>,
    /// The version of the policies from which the rules are.
    pub(crate) version: u64,
    /// The rules that decide what access clocks record.
    pub(crate) clocks: Scopes<bool>,
    /// The position of each pass, by slot of the partition and prefix of the rule.
    pub(crate) passes: BTreeMap<usize, BTreeMap<Box<[u8]>, u64>>,
    accounts: BTreeMap<Box<[u8]>, Account>,
    /// By prefix of the rule.
    totals: BTreeMap<Box<[u8]>, AccountUsage>,
    full: PrefixMap<Fullness>,
    /// The scopes that may have to evict, or whose mark may be wrong.
    due: BTreeSet<Box<[u8]>>,
    /// By prefix of the rule.
    shared: BTreeMap<Box<[u8]>, SharedScope>,
    /// For those of them that the present passes concern, the bytes that were taken out of the account
    /// to be counted again, less those that have been booked since.
    uncounted: BTreeMap<Box<[u8]>, i64>,
    arrivals: Vec<PendingArrival>,
    pub(crate) memory_bytes: usize,
    /// What the commands of the present log entry have claimed for each scope.
    pub claimed: BTreeMap<Box<[u8]>, u64>,
}

impl Account {
    /// Returns this group's share of a limit.
    #[must_use]
    pub fn share_of(&self, limit_bytes: u64) -> AccountShare {
        self.share.unwrap_or(AccountShare::whole(limit_bytes))
    }

    /// Returns the mark that fits an account that is already marked, and is still over its limit.
    ///
    /// The overdraft counts from the size at which it became full. Otherwise, a queue whose limit was
    /// lowered could not be drained.
    #[must_use]
    pub fn fullness(&self, limit_bytes: u64) -> Fullness {
        let share = self.share_of(limit_bytes);
        let grown = self
            .usage
            .bytes
            .saturating_sub(self.full_at_bytes.max(share.free_bytes));
        match grown > (share.fair_bytes / 2).max(OVERDRAFT_BYTES_MIN) {
            true => Fullness::Overdrawn,
            false => Fullness::Full,
        }
    }
}

impl Ledger {
    /// Returns the version that its rules were given with.
    #[must_use]
    #[inline]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the account of a scope, if it has keys.
    #[must_use]
    pub fn account(&self, name: &[u8]) -> Option<&Account> {
        self.accounts.get(name)
    }

    /// Returns the figures of the rule with this prefix, or else of the child with this name.
    #[must_use]
    pub fn usage(&self, name: &[u8]) -> AccountUsage {
        let of_child = || Some(self.account(name)?.usage);
        self.totals
            .get(name)
            .copied()
            .or_else(of_child)
            .unwrap_or_default()
    }

    /// Whether some keys have yet to be booked.
    #[must_use]
    #[inline]
    pub fn is_counting(&self) -> bool {
        !self.passes.is_empty() || !self.uncounted.is_empty()
    }

    /// Whether a rule goes by the use of keys.
    #[must_use]
    #[inline]
    pub fn has_clocks(&self) -> bool {
        !self.clocks.is_empty()
    }

    /// Returns the scopes that must not grow.
    #[must_use]
    #[inline]
    pub fn full(&self) -> &PrefixMap<Fullness> {
        &self.full
    }

    /// Returns those of them in which a key is, the longest first.
    pub fn full_above<'k>(&self, key: &'k [u8]) -> impl Iterator<Item = &'k [u8]> {
        std::iter::successors(self.full.longest(key), |it| self.full.parent(it.0)).map(|it| it.0)
    }

    /// Returns the number of full scopes with keys that have this name, or the rule with this prefix.
    #[must_use]
    pub fn count_full(&self, name: &[u8]) -> u64 {
        let scopes = self
            .full
            .under(name)
            .filter(|it| self.accounts.contains_key(it.0))
            .filter_map(|it| self.rules.named(it.0));
        scopes
            .filter(|it| it.name == name || it.prefix == name)
            .count() as u64
    }

    /// Sets or removes the mark of a full scope.
    pub fn mark(&mut self, name: &[u8], mark: Option<Fullness>) {
        let before = match mark {
            Some(mark) => self.full.insert(name, mark),
            None => self.full.remove(name),
        };
        if let Some(account) = self.accounts.get_mut(name).filter(|_| before.is_none()) {
            account.full_at_bytes = account.usage.bytes;
        }
        self.review(name);
    }

    /// Gives a ledger without rules the marks of another one.
    pub fn copy_marks(&mut self, from: &Self) {
        self.full = from.full.clone();
    }

    /// Adds to a scratch ledger the rules of another one about the access clocks of these keys.
    pub fn copy_clocks<'k>(&mut self, from: &Self, keys: impl Iterator<Item = &'k [u8]>) {
        let scopes = keys.filter_map(|key| from.clocks.of(key).next());
        self.clocks
            .extend(scopes.map(|it| (it.prefix, None, it.rule)));
    }

    /// Whether a leader has to look at any scope.
    #[must_use]
    #[inline]
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Returns those scopes, in a circle that ends with `last`.
    pub fn due_after(&self, last: &[u8]) -> impl Iterator<Item = &[u8]> + use<'_> {
        let later = self.due.range::<[u8], _>((Excluded(last), Unbounded));
        later
            .chain(self.due.range::<[u8], _>((Unbounded, Included(last))))
            .map(|it| &**it)
    }

    /// Counts the eviction of a key.
    pub fn note_evicted(&mut self, key: &[u8]) {
        for scope in self.rules.of(key) {
            let own = self.accounts.get_mut(scope.name).map(|it| &mut it.usage);
            for usage in own.into_iter().chain(self.totals.get_mut(scope.prefix)) {
                usage.evicted_keys += 1;
            }
        }
    }

    /// Replaces the rules, and returns the prefixes of those whose keys have to be counted.
    pub(crate) fn set_rules(&mut self, rules: Scopes<AccountRule>) -> BTreeSet<Box<[u8]>> {
        let is_new = |prefix, delimiter| self.rules.get(prefix).is_none_or(|it| it.0 != delimiter);
        let added = rules.iter().filter(|it| is_new(it.0, it.1)).map(|it| it.0);
        // A child that loses its own rule falls under that of its parent.
        let heirs = self.rules.iter().filter_map(|it| rules.named(it.0));
        let heirs = heirs.filter(|it| it.name != it.prefix).map(|it| it.prefix);
        let new = BTreeSet::from_iter(added.chain(heirs).map(Box::<[u8]>::from));
        let mut names = Vec::from_iter(self.accounts.keys().cloned());
        for name in &names {
            if rules.named(name).is_none_or(|it| new.contains(it.prefix)) {
                self.drop_holdings(name, (0, 0), (usize::MAX, usize::MAX));
            }
        }
        let mut before = std::mem::take(&mut self.shared);
        for (prefix, _, rule) in rules.iter().filter(|it| it.1.is_none()) {
            let mut scope = before.remove(prefix).unwrap_or_default();
            if self.rules.get(prefix) != Some((None, rule)) {
                scope.given = (None, scope.basis);
            }
            self.shared.insert(prefix.into(), scope);
        }
        self.uncounted
            .retain(|name, _| self.shared.contains_key(name));
        let total = |prefix: &[u8]| self.totals.get(prefix).copied().unwrap_or_default();
        self.totals = rules.iter().map(|it| (it.0.into(), total(it.0))).collect();
        self.clocks = rules
            .iter()
            .filter_map(|it| Some((it.0, None, it.2.counts_frequency?)))
            .collect();
        self.rules = rules;
        names.extend(self.full.iter().map(|it| it.0.into()));
        names.iter().for_each(|name| self.refresh_share(name));
        new
    }

    /// Books the change of a key in one of its scopes.
    pub(crate) fn book(&mut self, scope: Scope<'_, AccountRule>, booking: Booking<'_>) {
        let (before, after) = booking.bytes;
        let change = |keys: &mut u64, bytes: &mut u64| {
            *keys = (*keys + u64::from(after > 0)).saturating_sub(u64::from(before > 0));
            *bytes = (*bytes + after).saturating_sub(before);
        };
        if let Some(total) = self.totals.get_mut(scope.prefix) {
            change(&mut total.keys, &mut total.bytes);
        }
        if booking.is_from_pass {
            self.note_uncounted(scope.name, -after.cast_signed());
        }
        let account = match self.accounts.get_mut(scope.name) {
            Some(account) => account,
            None => {
                let account = Account {
                    share: self.present_share(scope.name),
                    ..Account::default()
                };
                self.accounts.entry(scope.name.into()).or_insert(account)
            }
        };
        let is_over =
            |it: &Account| it.usage.bytes > it.share_of(scope.rule.limit_bytes).feed_room_bytes;
        let was_over = is_over(account);
        change(&mut account.usage.keys, &mut account.usage.bytes);
        if booking.is_from_pass {
            account.full_at_bytes = account.usage.bytes;
        }
        let holding = account.holdings.entry(booking.table).or_insert_with(|| {
            self.memory_bytes += HOLDING_BYTES;
            Box::default()
        });
        change(&mut holding.keys, &mut holding.bytes);
        if after == 0 && holding.hashes.remove(&booking.hash) {
            self.memory_bytes -= HASH_BYTES;
        } else if before == 0
            && !booking.head.starts_with(scope.name)
            && holding.hashes.insert(booking.hash)
        {
            self.memory_bytes += HASH_BYTES;
        }
        if holding.keys == 0 {
            self.drop_holdings(scope.name, booking.table, booking.table);
        } else if was_over || is_over(account) {
            self.review(scope.name);
        }
    }

    /// Takes the tables from `first` to `last`, whose keys begin with `head`, out of all accounts.
    /// Returns the scopes that have lost keys, with the size of these.
    pub(crate) fn drop_tables(
        &mut self,
        head: &[u8],
        first: (usize, usize),
        last: (usize, usize),
    ) -> Vec<(Box<[u8]>, u64)> {
        let below = self.accounts.range::<[u8], _>((Excluded(head), Unbounded));
        let below = below.take_while(|it| it.0.starts_with(head));
        let below = below.filter(|it| it.1.holdings.range(first..=last).next().is_some());
        let above = self.rules.of(head).map(|it| it.name.into());
        let mut dropped = Vec::new();
        for name in Vec::from_iter(below.map(|it| it.0.clone()).chain(above)) {
            let bytes = self.drop_holdings(&name, first, last);
            dropped.extend((bytes > 0).then_some((name, bytes)));
        }
        dropped
    }

    /// Returns the size of their keys.
    fn drop_holdings(&mut self, name: &[u8], first: (usize, usize), last: (usize, usize)) -> u64 {
        let Some(account) = self.accounts.get_mut(name) else {
            return 0;
        };
        let mut dropped_bytes = 0;
        let mut total = self
            .rules
            .named(name)
            .and_then(|it| self.totals.get_mut(it.prefix));
        while let Some((&table, holding)) = account.holdings.range(first..=last).next() {
            for usage in total.as_deref_mut().into_iter().chain([&mut account.usage]) {
                usage.keys = usage.keys.saturating_sub(holding.keys);
                usage.bytes = usage.bytes.saturating_sub(holding.bytes);
            }
            self.memory_bytes -= HOLDING_BYTES + HASH_BYTES * holding.hashes.len();
            dropped_bytes += holding.bytes;
            account.holdings.remove(&table);
        }
        if account.holdings.is_empty() {
            self.accounts.remove(name);
        }
        self.review(name);
        dropped_bytes
    }

    /// Lists a scope as due, or takes it off the list.
    fn review(&mut self, name: &[u8]) {
        let both = self
            .rules
            .named(name)
            .map(|it| it.rule)
            .zip(self.account(name));
        let over =
            both.filter(|(rule, it)| it.usage.bytes > it.share_of(rule.limit_bytes).free_bytes);
        let fitting = match both {
            Some(_) => over.map(|(rule, account)| account.fullness(rule.limit_bytes)),
            None => self.is_full_elsewhere(name).then_some(Fullness::Full),
        };
        let makes_room = both.is_some_and(|(rule, it)| {
            rule.can_make_room && it.usage.bytes > it.share_of(rule.limit_bytes).feed_room_bytes
        });
        if fitting.as_ref() != self.full.get(name) || makes_room {
            if !self.due.contains(name) {
                self.due.insert(name.into());
            }
        } else {
            self.due.remove(name);
        }
    }
}
