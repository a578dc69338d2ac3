//! One limit of memory for all groups and open prefixes of a node.
//!
//! Only a group's leader can evict its keys or refuse its writes, and the groups of a node have
//! different leaders. So each member works out the [`MemoryPressure`] on its node and reports it
//! (`member::memory`), and the leader keeps the group within the smallest [`Allowance`].
//!
//! **Who evicts.** The node's *coldest* group, whose keys the policy would give up first, keeps a
//! small part of the limit free, in the background. Writers of other groups use that room. If they
//! are faster than that, they evict keys of their own.
//!
//! Invariant: no write that needs memory is logged while the data of a member's node exceeds its
//! limit by more than [`OVERDRAFT`], or at all if nothing else can be evicted. The leader knows the
//! size of other groups as of the member's last report. Entries of feeds that other groups are about
//! to trim do not count, up to [`FEED_CREDIT_BYTES`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bailiwick_keyspace::{AccessClock, DefragCursor, DefragStep, Placement};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::Shortage;
use bailiwick_state_machine::state::State;

use super::clock::boot_ns;
use super::write::eviction::coldness;
use super::write::feed_trimming::{Excess, FeedTrim, FeedTrimmer, TrimmedSize};
use super::{Eviction, Group, Shared, Tuning};

/// The coldest group keeps one part in this many of the limit free.
const HEADROOM: u64 = 50;
/// While other groups make room, the data may exceed the limit by one part in this many.
const OVERDRAFT: u64 = 8;
/// A group leaves eviction to colder ones while it has less than one part in this many.
const SMALL_GROUP: u64 = 64;
/// A member reports again when other groups have changed by one part in this many of its limit.
const CHANGE: u64 = 512;
/// Feeds leave one part in this many of the limit free, because other groups cannot trim them.
const FEED_HEADROOM: u64 = 16;
/// Maximum memory that a group may take before other groups have freed it by trimming their feeds.
const FEED_CREDIT_BYTES: u64 = 16 << 20;

/// The memory of a node's data.
#[derive(Debug, Default)]
pub struct NodeMemory {
    /// The sum over all groups and open prefixes.
    used_bytes: AtomicU64,
    open_bytes: AtomicU64,
    /// The part of the sum that trimming feeds would free.
    trimmable_bytes: AtomicU64,
    /// Number of groups that have a state on this node.
    groups: AtomicU64,
    /// True if memory is short and no group can evict anything.
    is_stuck: AtomicBool,
    /// True if some group can move values to disk.
    pub can_spill: AtomicBool,
    /// True while blocks are being moved.
    pub is_defragmenting: AtomicBool,
    /// Number of blocks that defragmentation has moved.
    pub moved_blocks: AtomicU64,
}

/// A group's part of its node's memory.
#[derive(Debug)]
pub(super) struct GroupMemory {
    node: Arc<NodeMemory>,
    bytes: AtomicU64,
    trimmable_bytes: AtomicU64,
    /// The time before which the feeds are not measured again.
    measured_until_ns: AtomicU64,
    is_coldest: AtomicBool,
    /// True if memory is short and no other group of the node can evict anything.
    is_only_hope: AtomicBool,
    /// The memory of the node's other groups when the leader last looked whether to wait for spilling.
    seen_others_bytes: AtomicU64,
    /// The smallest allowance on the nodes of other members, if this node leads.
    others_target_bytes: AtomicU64,
    others_ceiling_bytes: AtomicU64,
    /// True while another member [is overfull](MemoryPressure::is_overfull).
    pub(super) has_overfull_member: AtomicBool,
    /// True while another member [lacks disk space](MemoryPressure::lacks_disk).
    pub(super) has_member_without_disk: AtomicBool,
    /// The highest number of groups on the node of another member.
    pub(super) others_sharers: AtomicU64,
    pub(super) feeds: FeedTrimmer,
}

/// What else takes memory on a member's node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryPressure {
    /// The node's `maxmemory`; 0 for no limit.
    pub(crate) limit_bytes: u64,
    /// Memory of the node's other groups, and of its open prefixes.
    pub(crate) others_bytes: u64,
    /// True if this group should make room for the others.
    pub(crate) is_coldest: bool,
    /// True if the others may make room for this group.
    pub(crate) others_can_evict: bool,
    /// True if the node makes room by its disk tier. Then its sizes say nothing about the leader's.
    pub(crate) can_spill: bool,
    /// True if it is well above its limit, and cannot. A leader with cold values would not notice.
    pub(crate) is_overfull: bool,
    /// True if it is over its limit, and fails to move values to disk.
    pub(crate) lacks_disk: bool,
    /// Number of groups on the node; 0 from builds below level 8.
    pub(crate) sharers: u64,
}

impl MemoryPressure {
    /// Whether the difference is not worth a report.
    pub(super) fn is_like(self, other: Self) -> bool {
        let others_bytes = other.others_bytes;
        self.others_bytes.abs_diff(others_bytes) <= other.limit_bytes / CHANGE
            && Self {
                others_bytes,
                ..self
            } == other
    }
}

/// The memory that a group may take. Invariant: `target_bytes <= ceiling_bytes`, unless that is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// Above this, keys are evicted.
    pub target_bytes: u64,
    /// Above this, writes that need memory are refused.
    pub ceiling_bytes: u64,
}

impl Allowance {
    /// What is left for keys if so much is taken by something else.
    pub(super) fn less(self, bytes: u64) -> Self {
        Self {
            target_bytes: self.target_bytes.saturating_sub(bytes),
            ceiling_bytes: self.ceiling_bytes.saturating_sub(bytes),
        }
    }

    pub(super) fn more(self, bytes: u64) -> Self {
        Self {
            target_bytes: self.target_bytes.saturating_add(bytes),
            ceiling_bytes: self.ceiling_bytes.saturating_add(bytes),
        }
    }

    /// Like [`more`](Self::more), but a group that may not grow at all stays so.
    pub(super) fn with_credit(self, bytes: u64) -> Self {
        match self.ceiling_bytes < self.target_bytes {
            true => self,
            false => self.more(bytes),
        }
    }

    pub(super) const UNLIMITED: Self = Self {
        target_bytes: u64::MAX,
        ceiling_bytes: u64::MAX,
    };

    /// Returns the allowance on a member's node under the leader's settings. The leader's limit
    /// applies, unless the member has a higher one.
    pub(super) fn under(tuning: &Tuning, pressure: MemoryPressure) -> Self {
        if tuning.max_memory_bytes == 0 || pressure.can_spill {
            return Self::UNLIMITED;
        }
        let limit = match pressure.limit_bytes {
            0 => u64::MAX,
            own => own.max(tuning.max_memory_bytes),
        };
        let others = pressure.others_bytes;
        let room = limit.saturating_sub(others);
        let overdraft = match tuning.eviction != Eviction::None && pressure.others_can_evict {
            true => (limit / OVERDRAFT).min(others),
            false => 0,
        };
        let ceiling_bytes = limit.saturating_add(overdraft).saturating_sub(others);
        let target_bytes = match pressure.is_coldest {
            true => room.saturating_sub((limit / HEADROOM).min(others)),
            false => room.max(ceiling_bytes.min(limit / SMALL_GROUP)),
        };
        Self {
            target_bytes,
            ceiling_bytes,
        }
    }

    pub(super) fn min(self, other: Self) -> Self {
        Self {
            target_bytes: self.target_bytes.min(other.target_bytes),
            ceiling_bytes: self.ceiling_bytes.min(other.ceiling_bytes),
        }
    }
}

impl NodeMemory {
    /// Returns the memory that counts against `maxmemory`.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Notes the memory of all open prefixes, and returns whether they must refuse to grow. They
    /// evict nothing, but groups make room for them.
    pub fn note_open_prefixes(&self, bytes: u64, tuning: &Tuning) -> bool {
        self.replace(&self.open_bytes, bytes);
        let pressure = MemoryPressure {
            limit_bytes: tuning.max_memory_bytes,
            others_bytes: self.used_bytes().saturating_sub(bytes),
            is_coldest: false,
            others_can_evict: !self.is_stuck.load(Ordering::Relaxed),
            ..MemoryPressure::default()
        };
        let ceiling_bytes = Allowance::under(tuning, pressure).ceiling_bytes;
        bytes >= ceiling_bytes
    }

    /// Finds the coldest of the node's groups, if memory is getting short.
    pub(crate) fn rank<'a>(
        &self,
        groups: impl Iterator<Item = &'a Group>,
        tuning: &Tuning,
        is_lost: &dyn Fn(GroupId) -> bool,
    ) {
        let groups: Vec<&Group> = groups.collect();
        let (limit, used) = (tuning.max_memory_bytes, self.used_bytes());
        groups.iter().for_each(|it| it.measure_feeds(limit));
        let is_short = limit > 0 && used > limit - 2 * (limit / HEADROOM);
        let rank = |group: &&Group| Some((group.coldness()?, group.memory_bytes()));
        let ranks: Vec<_> = groups
            .iter()
            .map(|it| (is_short && !is_lost(it.id())).then(|| rank(it))?)
            .collect();
        let coldest = (0..ranks.len()).max_by_key(|at| ranks[*at]);
        let able = ranks.iter().flatten().count();
        self.is_stuck
            .store(is_short && able == 0, Ordering::Relaxed);
        for (at, group) in groups.iter().enumerate() {
            let (memory, is_able) = (&group.shared.memory, ranks[at].is_some());
            let is_coldest = is_able && coldest == Some(at);
            memory.is_coldest.store(is_coldest, Ordering::Relaxed);
            let is_only_hope = is_short && able == usize::from(is_able);
            memory.is_only_hope.store(is_only_hope, Ordering::Relaxed);
        }
    }

    /// Changes one of the parts of the sum.
    #[inline]
    fn replace(&self, part: &AtomicU64, bytes: u64) {
        if part.load(Ordering::Relaxed) != bytes {
            let before = part.swap(bytes, Ordering::Relaxed);
            self.used_bytes
                .fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl GroupMemory {
    pub(super) fn new(node: Arc<NodeMemory>, bytes: usize) -> Self {
        node.groups.fetch_add(1, Ordering::Relaxed);
        let memory = Self {
            node,
            bytes: AtomicU64::new(0),
            trimmable_bytes: AtomicU64::new(0),
            measured_until_ns: AtomicU64::new(0),
            is_coldest: AtomicBool::new(false),
            is_only_hope: AtomicBool::new(false),
            seen_others_bytes: AtomicU64::new(u64::MAX),
            others_target_bytes: AtomicU64::new(u64::MAX),
            others_ceiling_bytes: AtomicU64::new(u64::MAX),
            has_overfull_member: AtomicBool::new(false),
            has_member_without_disk: AtomicBool::new(false),
            others_sharers: AtomicU64::new(0),
            feeds: FeedTrimmer::default(),
        };
        memory.note(bytes);
        memory
    }

    /// Notes the size of the keyspace. Call it while holding the state's write lock.
    #[inline]
    pub(super) fn note(&self, bytes: usize) {
        if let trimmable @ 1.. = self.trimmable_bytes.load(Ordering::Relaxed) {
            let freed = self
                .bytes
                .load(Ordering::Relaxed)
                .saturating_sub(bytes as u64);
            self.note_trimmable(trimmable.saturating_sub(freed));
        }
        self.node.replace(&self.bytes, bytes as u64);
    }

    fn note_trimmable(&self, bytes: u64) {
        let before = self.trimmable_bytes.swap(bytes, Ordering::Relaxed);
        self.node
            .trimmable_bytes
            .fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Returns the memory that the node's other groups will free by trimming their feeds.
    #[inline]
    pub(super) fn feed_credit(&self) -> u64 {
        let all = self.node.trimmable_bytes.load(Ordering::Relaxed);
        all.saturating_sub(self.trimmable_bytes.load(Ordering::Relaxed))
            .min(FEED_CREDIT_BYTES)
    }

    /// Returns the number of groups that share the node's memory, this one included.
    pub(super) fn sharers(&self) -> u64 {
        self.node.groups.load(Ordering::Relaxed)
    }

    /// Returns the highest number of groups that share the memory of any member.
    pub(super) fn most_sharers(&self) -> u64 {
        self.sharers()
            .max(self.others_sharers.load(Ordering::Relaxed))
    }

    /// Returns the pressure on this node.
    pub(super) fn pressure(&self, tuning: &Tuning) -> MemoryPressure {
        let own_bytes = self.bytes.load(Ordering::Relaxed);
        MemoryPressure {
            limit_bytes: tuning.max_memory_bytes,
            others_bytes: self.node.used_bytes().saturating_sub(own_bytes),
            is_coldest: self.is_coldest.load(Ordering::Relaxed),
            others_can_evict: !self.is_only_hope.load(Ordering::Relaxed),
            sharers: self.sharers(),
            ..MemoryPressure::default()
        }
    }

    /// Notes the present size of the node's other groups, for [`GroupMemory::seen_allowance`].
    pub(super) fn look_at_others(&self, tuning: &Tuning) {
        self.seen_others_bytes
            .store(self.pressure(tuning).others_bytes, Ordering::Relaxed);
    }

    /// Returns the memory of the node's data if the other groups were as at the last look.
    pub(super) fn seen_bytes(&self) -> u64 {
        let others_bytes = self.seen_others_bytes.load(Ordering::Relaxed);
        others_bytes.saturating_add(self.bytes.load(Ordering::Relaxed))
    }

    /// Returns the smallest allowance if the node's other groups had not grown since the last look.
    pub(super) fn seen_allowance(&self, tuning: &Tuning) -> Allowance {
        let mut pressure = self.pressure(tuning);
        let seen_bytes = self.seen_others_bytes.load(Ordering::Relaxed);
        pressure.others_bytes = pressure.others_bytes.min(seen_bytes);
        self.allowance_under(tuning, pressure)
    }

    /// Whether the group has more data than it should.
    pub(super) fn is_over(&self, allowance: Allowance) -> bool {
        self.bytes.load(Ordering::Relaxed) > allowance.target_bytes
    }

    /// Notes the smallest allowance on the nodes of the other members.
    pub(super) fn note_others(&self, allowance: Allowance) {
        self.others_target_bytes
            .store(allowance.target_bytes, Ordering::Relaxed);
        self.others_ceiling_bytes
            .store(allowance.ceiling_bytes, Ordering::Relaxed);
    }

    /// Returns the smallest allowance that this node knows of.
    #[inline]
    pub(super) fn allowance(&self, tuning: &Tuning) -> Allowance {
        if tuning.max_memory_bytes == 0 {
            return Allowance::UNLIMITED;
        }
        self.allowance_under(tuning, self.pressure(tuning))
    }

    #[inline]
    fn allowance_under(&self, tuning: &Tuning, pressure: MemoryPressure) -> Allowance {
        Allowance::under(tuning, pressure).min(Allowance {
            target_bytes: self.others_target_bytes.load(Ordering::Relaxed),
            ceiling_bytes: self.others_ceiling_bytes.load(Ordering::Relaxed),
        })
    }
}

impl Drop for GroupMemory {
    fn drop(&mut self) {
        self.note(0);
        self.node.groups.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    /// Returns the reason why memory is short, if it is.
    #[cold]
    pub(super) fn shortage(&self) -> Shortage {
        let lacks_disk = self.pressure(&self.tuning()).lacks_disk
            || self.memory.has_member_without_disk.load(Ordering::Relaxed);
        match lacks_disk {
            true => Shortage::TierDisk,
            false => Shortage::Memory,
        }
    }

    /// Returns the trims with which the group's feeds make room under `maxmemory`.
    #[inline]
    pub(super) fn feeds_to_trim(&self, state: &State, now_ms: i64) -> Vec<FeedTrim> {
        if !state.authority.policies().has_feeds() {
            return Vec::new();
        }
        let tuning = self.tuning();
        let (limit, target) = (
            tuning.max_memory_bytes,
            self.allowance(&tuning).target_bytes,
        );
        let headroom = match self.hooks.memory.can_spill.load(Ordering::Relaxed) {
            true => 0,
            false => limit / FEED_HEADROOM,
        };
        let excess = Excess {
            scope: None,
            bytes: (state.memory_bytes() as u64 + headroom).saturating_sub(target),
            share_bytes: target.max(limit / self.memory.most_sharers()),
        };
        self.memory.feeds.plan(state, excess, &[], now_ms)
    }
}

impl Group {
    /// Returns the memory of the group's keys and values on this node.
    #[must_use]
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        self.shared.memory.bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory that the group may take under these settings, if this node leads it.
    #[must_use]
    #[inline]
    pub fn allowance(&self, tuning: &Tuning) -> Allowance {
        self.shared
            .allowance(tuning)
            .with_credit(self.shared.memory.feed_credit())
    }

    /// Whether this node leads the group, and finds a key that the policy would evict.
    #[must_use]
    pub fn can_evict(&self) -> bool {
        self.standing().leads() && self.has_victims()
    }

    /// Whether it finds a key that the policy would evict.
    #[must_use]
    pub fn has_victims(&self) -> bool {
        self.coldness().is_some()
    }

    /// Runs one step of a walk over the keyspace's memory. It does not wait for a script.
    pub fn defragment(
        &self,
        cursor: &mut DefragCursor,
        placement: &mut dyn Placement,
    ) -> DefragStep {
        let Some(mut state) = self.shared.state.try_write() else {
            return DefragStep::Shared;
        };
        let step = state.keyspace.defragment(cursor, placement);
        self.shared.memory.note(state.memory_bytes());
        step
    }

    /// Returns the reason why writes are refused while the group is over its allowance.
    #[must_use]
    pub fn shortage(&self) -> Shortage {
        self.shared.shortage()
    }

    /// Notes what trimming its feeds would free under `maxmemory`. Only a leader can order that.
    fn measure_feeds(&self, limit_bytes: u64) {
        let (memory, standing, now_ns) = (&self.shared.memory, self.standing(), boot_ns());
        if limit_bytes == 0
            || !standing.takes_part()
            || !(standing.leads() || standing.leader().is_some())
        {
            return memory.note_trimmable(0);
        }
        let is_due = now_ns >= memory.measured_until_ns.load(Ordering::Relaxed);
        let Some(state) = is_due.then(|| self.state_unless_held()).flatten() else {
            return;
        };
        let bytes = self.memory_bytes();
        let trimmed = TrimmedSize::of_scope(&state, None, bytes, limit_bytes, now_ns);
        memory.note_trimmable(trimmed.map_or(0, |it| bytes - it.bytes));
        memory
            .measured_until_ns
            .store(trimmed.map_or(0, |it| it.valid_until_ns), Ordering::Relaxed);
    }

    /// Returns how readily the policy gives up keys of this group; `None` if none can be evicted.
    fn coldness(&self) -> Option<u64> {
        let standing = self.standing();
        if !standing.takes_part() || !(standing.leads() || standing.leader().is_some()) {
            return None;
        }
        let (state, tuning) = (self.state_unless_held()?, self.tuning());
        let clock = AccessClock::new(tuning.access, self.time_ms(&state), fastrand::u64(..));
        coldness(&state, &tuning, &clock).filter(|_| !state.upstream.is_following())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 6400;

    fn allowance(eviction: Eviction, pressure: MemoryPressure) -> (u64, u64) {
        let tuning = Tuning {
            max_memory_bytes: LIMIT,
            eviction,
            ..Tuning::default()
        };
        let allowance = Allowance::under(&tuning, pressure);
        (allowance.target_bytes, allowance.ceiling_bytes)
    }

    fn beside(others_bytes: u64, is_coldest: bool) -> MemoryPressure {
        MemoryPressure {
            limit_bytes: LIMIT,
            others_bytes,
            is_coldest,
            others_can_evict: true,
            ..MemoryPressure::default()
        }
    }

    #[test]
    fn the_only_group_of_a_node_has_exactly_the_limit() {
        for is_coldest in [false, true] {
            let alone = allowance(Eviction::NearestExpiry, beside(0, is_coldest));
            assert_eq!(alone, (LIMIT, LIMIT));
        }
    }

    #[test]
    fn without_eviction_a_group_has_what_the_others_leave() {
        assert_eq!(allowance(Eviction::None, beside(6000, false)), (400, 400));
        assert_eq!(allowance(Eviction::None, beside(7000, false)), (0, 0));
    }

    #[test]
    fn the_coldest_group_makes_room_and_a_new_one_is_not_refused_meanwhile() {
        let policy = Eviction::NearestExpiry;
        assert_eq!(allowance(policy, beside(1000, true)), (5400 - 128, 6200));
        assert_eq!(allowance(policy, beside(LIMIT, false)), (100, 800));
        assert_eq!(allowance(policy, beside(LIMIT + 800, false)), (0, 0));
        let stuck = MemoryPressure {
            others_can_evict: false,
            ..beside(LIMIT, false)
        };
        assert_eq!(allowance(policy, stuck), (0, 0));
    }

    #[test]
    fn a_member_has_the_limit_of_the_leader_unless_its_own_is_higher() {
        let ceiling = |limit_bytes| {
            let pressure = MemoryPressure {
                limit_bytes,
                ..beside(6000, false)
            };
            allowance(Eviction::None, pressure).1
        };
        assert_eq!([1, 7000, 0].map(ceiling), [400, 1000, u64::MAX - 6000]);
    }

    #[test]
    fn the_node_adds_up_its_groups_and_open_prefixes() {
        let node = Arc::<NodeMemory>::default();
        let tuning = Tuning {
            max_memory_bytes: 1000,
            ..Tuning::default()
        };
        let first = GroupMemory::new(node.clone(), 500);
        let second = GroupMemory::new(node.clone(), 300);
        assert!(!node.note_open_prefixes(100, &tuning));
        assert_eq!(first.allowance(&tuning).ceiling_bytes, 600);
        second.note(450);
        assert!(node.note_open_prefixes(100, &tuning));
        drop(first);
        assert_eq!(node.used_bytes(), 550);
    }
}
