//! [`ChildHomes`]: where a node looks for the children of prefixes with `EACH`.
//!
//! The directory has no records of children. A node expects each in a group of its own region, and
//! remembers what groups have told it otherwise in a cache of fixed size. All of it is a guess, which
//! the group that is asked checks.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use bailiwick_authority::authority::child_of;
use bailiwick_keyspace::PrefixMap;
use bailiwick_replication::GroupId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Number of children in the cache, at eight bytes each.
const CACHED_CHILDREN: usize = 1 << 19;
/// Number of places in which a child may be.
const WAYS: usize = 4;
const TICK_MS: u64 = 500;
/// Marks an entry that has a [tick](ChildHomes::set_time) in place of a group: the child had no home.
const HOMELESS: u32 = 1 << 31;

/// How this node treats the keys below a prefix with `EACH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildRule {
    pub delimiter: Vec<u8>,
    /// The groups among which new children are divided. If there is none, the parent's takes them.
    pub groups: Vec<GroupId>,
    /// The version of the policies by which they were chosen.
    pub policies: u64,
}

/// The rules and the cache of a node.
#[derive(Debug, Default)]
pub struct ChildHomes {
    has_rules: AtomicBool,
    rules: ArcSwap<PrefixMap<ChildRule>>,
    /// Half of a child's hash, and its group. It takes no memory before it is used.
    cache: OnceLock<Box<[AtomicU64]>>,
    ticks: AtomicU32,
    /// Groups whose entries do not count, since their children may have been reclaimed.
    doubted: ArcSwap<Vec<GroupId>>,
    /// For each parent whose group is doubted, a group to ask first if the rule names none.
    stand_ins: ArcSwap<PrefixMap<GroupId>>,
}

impl ChildHomes {
    /// Whether any prefix has children.
    #[inline]
    pub fn has_rules(&self) -> bool {
        self.has_rules.load(Relaxed)
    }

    /// Replaces the rules.
    pub fn set_rules(&self, rules: PrefixMap<ChildRule>) {
        let has_rules = !rules.is_empty();
        self.rules.store(Arc::new(rules));
        self.has_rules.store(has_rules, Relaxed);
    }

    /// Has the parent asked again about the children of these groups, which do not answer.
    pub fn doubt(&self, groups: Vec<GroupId>) {
        self.doubted.store(Arc::new(groups));
    }

    /// Whether a group does not seem to answer.
    pub fn is_doubted(&self, group: GroupId) -> bool {
        self.doubted.load().contains(&group)
    }

    /// Names groups that are asked in place of the silent owners of these parents. Their refusal
    /// starts the search for a child.
    pub fn set_stand_ins(&self, stand_ins: PrefixMap<GroupId>) {
        self.stand_ins.store(Arc::new(stand_ins));
    }

    /// Gives the cache another size, before its first use. For simulations.
    pub fn limit_cache(&self, children: usize) {
        self.cache.get_or_init(|| new_cache(children));
    }

    /// Lets time pass. After two ticks, it is forgotten that a child had no home.
    pub fn set_time(&self, now_ms: u64) {
        self.ticks.store((now_ms / TICK_MS) as u32, Relaxed);
    }

    /// The child to which a key belongs.
    pub fn child_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let rules = self.has_rules().then(|| self.rules.load())?;
        let (parent, rule) = rules.longest(key)?;
        child_of(parent, &rule.delimiter, key)
    }

    /// The group in which this node would found a child; the same on all nodes of a region.
    pub fn first_home(&self, child: &[u8]) -> Option<GroupId> {
        self.choice(child).0
    }

    /// Like [`ChildHomes::first_home`], with the version of the policies by which it was chosen.
    pub fn choice(&self, child: &[u8]) -> (Option<GroupId>, u64) {
        let rules = self.rules.load();
        let rule = rules.longest(child).map(|(_, rule)| rule);
        rule.map_or((None, 0), |it| {
            (choose_home(child, &it.groups), it.policies)
        })
    }

    /// The group to ask for a key; `None` for the owner of its prefix in the directory. That one also
    /// answers a request that `only_reads` if the child had no home a moment ago.
    pub fn guess(&self, key: &[u8], only_reads: bool) -> Option<GroupId> {
        let child = self.child_of(key)?;
        let cached = self.cache.get().and_then(|cache| {
            let (tag, places) = places(cache, child);
            let mut entries = places.iter().map(|it| it.load(Relaxed));
            entries.find(|it| it >> 32 == tag).map(|it| it as u32)
        });
        let is_recent = |tick: u32| self.ticks.load(Relaxed).wrapping_sub(tick) & !HOMELESS < 2;
        let home = match cached {
            Some(group) if group & HOMELESS == 0 => Some(GroupId(group))
                .filter(|it| !self.is_doubted(*it))
                .or_else(|| self.first_home(child)),
            Some(tick) if only_reads && is_recent(tick) => None,
            _ => self.first_home(child),
        };
        home.or_else(|| Some(*self.stand_ins.load().longest(child)?.1))
    }

    /// Remembers the home of a child, or that it has none.
    pub fn learn(&self, child: &[u8], home: Option<GroupId>) {
        let (tag, places) = places(self.cache.get_or_init(|| new_cache(CACHED_CHILDREN)), child);
        let find = |tag| places.iter().find(|it| it.load(Relaxed) >> 32 == tag);
        if home.is_some() && home == self.first_home(child) {
            // It is found without an entry.
            return find(tag).into_iter().for_each(|it| it.store(0, Relaxed));
        }
        let ticks = self.ticks.load(Relaxed);
        let victim = &places[(tag as usize ^ ticks as usize) % WAYS];
        let value = home.map_or(HOMELESS | ticks, |it| it.0);
        (find(tag).or_else(|| find(0)).unwrap_or(victim))
            .store(tag << 32 | u64::from(value), Relaxed);
    }
}

/// Picks the group of a child among several. Few children get another one if the groups change.
#[must_use]
pub fn choose_home(child: &[u8], groups: &[GroupId]) -> Option<GroupId> {
    let weight = |group: &GroupId| xxh3_64_with_seed(child, group.0.into());
    groups.iter().copied().max_by_key(weight)
}

fn new_cache(children: usize) -> Box<[AtomicU64]> {
    let entries = 0..children.max(1).next_multiple_of(WAYS);
    entries.map(|_| AtomicU64::new(0)).collect()
}

/// The tag of a child, which is never 0, and its places.
fn places<'c>(cache: &'c [AtomicU64], child: &[u8]) -> (u64, &'c [AtomicU64]) {
    let hash = xxh3_64(child);
    let first = hash as u32 as usize % (cache.len() / WAYS) * WAYS;
    ((hash >> 32).max(1), &cache[first..first + WAYS])
}
