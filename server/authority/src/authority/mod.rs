//! Ownership of prefixes: which ones a group serves, which ones it has delegated, and how they
//! change hands.
//!
//! This is replicated state like the keyspace, and pure like it: every change is a command in the
//! log, so all replicas of a group agree at each index on what the group may serve.
//! [`Authority::place`] tells whether this group serves a key. Everything that runs against the
//! keyspace asks it first, under the same lock or within the same entry, so a group never serves a
//! key that it does not own at that point of its log.
//!
//! **Domains.** A group keeps state about a prefix for two reasons, and both can apply at once: the
//! group *owns* it (it serves its keys, is about to, or has just stopped), or it owns the parent
//! prefix and has *delegated* the prefix to some group, possibly to itself. The longest of these
//! prefixes that a key begins with decides about the key.
//!
//! **Epochs.** The epoch of a prefix rises by one each time it changes hands, is dropped or is
//! created anew, so of two statements about a prefix the one with the higher epoch is newer. All
//! commands of one move carry the same epoch: the one at which the destination will serve, one
//! above that of the source.
//!
//! **A move** involves three groups, which may coincide: the owner of the parent prefix decides it
//! ([`Moving`]), the source leaves ([`Phase`]), the destination arrives ([`Arriving`]). The driver
//! is responsible for the order of steps. Each step here only checks what its own group knows, and
//! a repeated step gets the same answer as the first time. Two rules make a move safe: a
//! destination commits only an attempt that it has not aborted, and a source thaws only after the
//! destination has confirmed the abort. There is one exception, for groups that are lost for good,
//! with an invariant of its own (`reclaim`).
//!
//! **Ranges** of a spread prefix are domains, too, under names of their own (`spread`).
//!
//! **Children** of a prefix with `EACH` are domains as well, of which the directory knows nothing
//! (`family`, `children`).
//!
//! Not done here: storing keys and values (`keyspace`), telling other nodes (`directory`), driving
//! moves.

mod children;
mod codec;
mod cordons;
mod coverage;
mod destination;
mod domain;
mod domain_map;
mod family;
mod feeds;
mod groups;
mod holdings;
mod not_served;
mod open;
mod owner;
mod place;
mod placement;
mod presence;
mod recent;
mod reclaim;
mod records;
mod refusal;
mod reshape;
mod residues;
mod share;
mod source;
mod spread;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_ids::Member;
use bailiwick_ids::{GroupId, LogIndex};

use bailiwick_keyspace::{PrefixMap, RangeMap, SlotRange};

use crate::policy::Policies;
use crate::transactions::Transactions;
pub use children::{Adoption, ChildChange, ChildHome, ChildRecord, ChildTally};
pub use codec::Delegations;
pub use cordons::{GroupUse, UseKind};
pub use coverage::{CopyFence, Coverage, KeySet};
pub use domain::{Arriving, Delegated, Departed, Domain, Moving, Owned, Phase, Staged};
pub use family::{CHILD_EPOCHS, Family, FamilyStage, child_of, is_child_epoch};
pub use holdings::Holdings;
pub use not_served::CROSSSLOT;
pub use not_served::NotServed;
pub use open::{AfterClosing, OPEN_RECORD_MAX_BYTES, OpenRecord, OpenStage};
pub use place::Place;
pub use placement::{Placement, SpreadOrder};
pub use reclaim::{BARRING_ATTEMPT, LEAP, is_reclaimed};
pub use refusal::Refusal;
pub use reshape::{HeldRange, Repartition, Reshape, ReshapeStep};
pub use share::{Head, Share, served_hash};
use spread::RangeRole;
pub use status::Status;

/// The longest prefix that can be delegated, in bytes.
pub const MAX_PREFIX_BYTES: usize = 512;

/// The group that owns the empty prefix from the start and creates all other groups.
const ROOT: GroupId = GroupId(0);

/// The root group's name among groups, whatever a cluster file calls it.
pub const ROOT_NAME: &str = "root";

/// The authority of one group.
///
/// Invariants: no domain is empty; a prefix is not both owned and arriving; a delegated prefix has
/// an owned domain above it with no other domain in between, and is not retired; `frozen`,
/// `unsettled`, `ranges` and `fence` follow from `domains`. Once a prefix was served here at an epoch, that
/// epoch or a later one stays on record, as owned, delegated, departed or retired: a source that is
/// still frozen for that epoch is never told that the move was not committed.
#[derive(Clone, Debug)]
pub struct Authority {
    group: GroupId,
    domains: domain_map::DomainMap,
    /// The prefixes of this group whose children get their homes by first use.
    families: PrefixMap<Family>,
    children: children::ChildRecords,
    /// New owners of prefixes that were served here, or dropped below one that was. Serves as a
    /// hint for nodes that know no better, and tells late sources that a move was committed.
    departed: PrefixMap<Departed>,
    /// Last epochs of dropped delegations.
    retired: BTreeMap<Box<[u8]>, u64>,
    /// Prefixes that were opened while this group owned them.
    opened: BTreeMap<Box<[u8]>, OpenRecord>,
    /// For each prefix of which the group serves ranges, the prefixes directly below it, if any.
    holes: BTreeMap<Box<[u8]>, PrefixMap<()>>,
    reshapes: BTreeMap<Box<[u8]>, Reshape>,
    /// The ranges among `domains` and `departed`, for keys.
    ranges: RangeMap<RangeRole>,
    /// All groups of the cluster. Kept only by the root group.
    groups: BTreeMap<GroupId, GroupRecord>,
    placement: Placement,
    /// The newest policies of the cluster that this group has logged.
    policies: Arc<Policies>,
    /// The prefixes of rules `WITHIN` whose keys may be in old entries, and when that was last noted.
    residues: BTreeMap<Box<[u8]>, u64>,
    /// Stamps of the cordons around groups that are being dropped, or were to be.
    cordons: BTreeMap<GroupId, u64>,
    /// Sum of the hashes of all records, for comparing replicas.
    digest: u64,
    /// Domains that are frozen.
    frozen: BTreeSet<Box<[u8]>>,
    /// The policies under which domains were frozen, if their feeds have changed since. Their streams
    /// get the marks when they are thawed.
    pub frozen_policies: BTreeMap<Box<[u8]>, Arc<Policies>>,
    /// Domains with a move under way.
    unsettled: BTreeSet<Box<[u8]>>,
    /// True once the contents of the cluster file have been created; only in the root group.
    is_founded: bool,
    fence: Fence,
    /// The keys that transactions across groups keep from other requests, and what else they need.
    pub transactions: Transactions,
    /// Counter that rises with each change. Not part of the replicated state.
    changes: u64,
    recent: recent::RecentChanges,
}

/// A group of the cluster, as the root group knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRecord {
    pub name: Box<[u8]>,
    /// Number of the configuration that `members` belong to.
    pub configuration: u32,
    /// Members of its first configuration, by node.
    pub founders: Vec<Member>,
    /// Current members, by node.
    pub members: Vec<Member>,
}

/// Effect of a change of authority on the keys under its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Effect {
    /// Nothing.
    None,
    /// The keys leave the partition of the parent prefix for one of their own.
    Split,
    /// The partition is merged into that of the parent prefix.
    Merge,
    /// An empty, invisible partition is created for the arriving keys; an existing one is dropped.
    Stage,
    /// The arriving partition is dropped.
    Unstage,
    /// The arriving partition is served from now on.
    Admit,
    /// An empty partition is served from now on; an arriving one is dropped.
    Found,
    /// The keys no longer expire and are not evicted.
    Freeze,
    /// The keys expire and are evicted again.
    Thaw,
    /// The partition is dropped.
    Release,
    /// The partition is replaced by an empty, invisible one: its keys are in an open prefix now.
    Vacate,
}

/// Shortcut for checking keys in the common, simple cases.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Fence {
    /// Every key is served.
    All,
    /// Keys with this prefix are served.
    One(Box<[u8]>),
    /// The domains must be searched.
    Domains,
    /// This is no group, but the copy of a reader.
    Copy(Box<CopyFence>),
}

impl Authority {
    /// Returns the initial authority: the root group owns everything, any other group nothing.
    #[must_use]
    pub fn new(group: GroupId) -> Self {
        let mut authority = Self::nothing(group);
        if group == ROOT {
            let owned = Owned {
                epoch: 1,
                phase: Phase::Serving,
            };
            let domain = Domain {
                owned: Some(owned),
                ..Domain::default()
            };
            authority.put(b"", domain);
            let root = GroupRecord {
                name: ROOT_NAME.as_bytes().into(),
                configuration: 0,
                founders: Vec::new(),
                members: Vec::new(),
            };
            authority.set_group(ROOT, root);
        }
        authority
    }

    /// Returns the group whose authority this is.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns a counter that rises with each change.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Records a change made by the log.
    pub fn note_change(&mut self) {
        self.changes += 1;
    }

    /// Records that the authority was installed from a checkpoint at this index.
    pub fn note_installed(&mut self, index: LogIndex) {
        self.changes = index.0 << 20;
        self.recent = recent::RecentChanges::beginning_at(self.changes);
    }

    /// Returns the newest policies of the cluster that this group has logged.
    #[must_use]
    #[inline]
    pub fn policies(&self) -> &Arc<Policies> {
        &self.policies
    }

    /// Returns the state of exactly this prefix.
    #[must_use]
    pub fn domain(&self, prefix: &[u8]) -> Option<&Domain> {
        self.domains.get(prefix)
    }

    /// Returns all prefixes with recorded state, in byte order, except that children come last.
    pub fn domains(&self) -> impl Iterator<Item = (&[u8], &Domain)> {
        self.domains.under(b"")
    }

    /// Like [`Authority::domains`], without children: those of which the directory has records.
    pub fn published_domains(&self) -> impl Iterator<Item = (&[u8], &Domain)> {
        self.domains.ordinary.iter()
    }

    /// Returns one of the [`Authority::published_domains`].
    #[must_use]
    pub fn published_domain(&self, prefix: &[u8]) -> Option<&Domain> {
        self.domains.ordinary.get(prefix)
    }

    /// Returns the number of those, and of the dropped delegations.
    #[must_use]
    pub fn published_count(&self) -> usize {
        self.domains.ordinary.len() + self.retired.len()
    }

    /// Returns the epoch of one of the [`Authority::retired`] delegations.
    #[must_use]
    pub fn retired_epoch(&self, prefix: &[u8]) -> Option<u64> {
        self.retired.get(prefix).copied()
    }

    /// Returns the prefixes that the group serves, frozen ones included.
    pub fn owned(&self) -> impl Iterator<Item = (&[u8], &Owned)> {
        let domains = self.domains();
        domains.filter_map(|(prefix, domain)| Some((prefix, domain.owned.as_ref()?)))
    }

    /// Returns the prefixes that the group has delegated.
    pub fn delegated(&self) -> impl Iterator<Item = (&[u8], &Delegated)> {
        let domains = self.domains();
        domains.filter_map(|(prefix, domain)| Some((prefix, domain.delegated.as_ref()?)))
    }

    /// Returns the dropped delegations, each with an epoch above all that it ever had.
    pub fn retired(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.retired
            .iter()
            .map(|(prefix, &epoch)| (&**prefix, epoch))
    }

    /// Returns the prefixes that are leaving the group or whose delegation is changing hands, in
    /// byte order.
    pub fn unsettled(&self) -> impl Iterator<Item = (&[u8], &Domain)> {
        let found = self.unsettled.iter();
        found.filter_map(|prefix| Some((&**prefix, self.domains.get(prefix)?)))
    }

    /// Whether the contents of the cluster file have been created, after which the file has no
    /// effect.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        self.is_founded
    }

    /// Returns the new owner of a prefix that was served here.
    #[must_use]
    pub fn departed(&self, prefix: &[u8]) -> Option<Departed> {
        self.children
            .departed
            .get(prefix)
            .or_else(|| self.departed.get(prefix))
            .copied()
    }

    /// Like [`Authority::departed`], for a step at this epoch: a name may have been both a child and another prefix.
    fn departed_like(&self, prefix: &[u8], epoch: u64) -> Option<Departed> {
        match is_child_epoch(epoch) {
            true => self.children.departed.get(prefix).copied(),
            false => self.departed.get(prefix).copied(),
        }
    }

    /// Returns the groups that exist, by id; none unless this is the root group.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, &GroupRecord)> {
        self.groups_ever().filter(|(_, it)| !it.is_dropped())
    }

    /// Like [`Authority::groups`], with those that were dropped.
    pub fn groups_ever(&self) -> impl Iterator<Item = (GroupId, &GroupRecord)> {
        self.groups.iter().map(|(&id, record)| (id, record))
    }

    /// Whether the group serves every possible key, so that no key needs checking.
    #[must_use]
    #[inline]
    pub fn serves_all(&self) -> bool {
        self.fence == Fence::All && !self.transactions.has_locks()
    }

    /// Returns a frozen prefix, if there is one. While there is, commands about all keys of the
    /// group cannot run.
    #[must_use]
    pub fn frozen(&self) -> Option<&[u8]> {
        self.frozen.first().map(|prefix| &**prefix)
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    pub fn check_invariants(&self) {
        let mut frozen = BTreeSet::new();
        let mut unsettled = BTreeSet::new();
        for (prefix, domain) in self.domains() {
            let shown = prefix.escape_ascii();
            assert!(!domain.is_empty(), "{shown}");
            assert!(
                domain.owned.is_none() || domain.arriving.is_none(),
                "{shown}"
            );
            if domain.delegated.is_some() {
                let above = self.governing_parent(prefix);
                let is_owned = above.is_some_and(|(_, above)| above.owned.is_some());
                assert!(is_owned, "the parent of {shown} is not owned");
                assert!(
                    domain.is_child() || !self.retired.contains_key(prefix),
                    "{shown} is retired"
                );
            }
            if self.is_frozen(prefix, domain) {
                frozen.insert(prefix.into());
            }
            if domain.is_unsettled() {
                unsettled.insert(prefix.into());
            }
        }
        for prefix in self.spread_prefixes() {
            let count = self.ranges_of(prefix).count();
            let is_whole = count == 0 || count == bailiwick_keyspace::slot_range::RANGES;
            assert!(is_whole || self.reshapes.contains_key(prefix));
        }
        for prefix in self.holes.keys() {
            assert!(self.held_ranges(prefix).next().is_some());
        }
        let mut counted = children::ChildRecords::default();
        self.domains()
            .for_each(|(_, domain)| counted.count(domain, 1));
        assert_eq!(self.children.tallies, counted.tallies);
        assert_eq!(self.children.served, counted.served);
        for (prefix, _) in self.families() {
            assert!(self.domain_or_empty(prefix).owned.is_some());
        }
        self.transactions.check_invariants();
        assert_eq!(self.frozen, frozen);
        assert_eq!(self.unsettled, unsettled);
        assert_eq!(self.fence, self.present_fence());
    }

    fn nothing(group: GroupId) -> Self {
        Self {
            group,
            domains: domain_map::DomainMap::default(),
            families: PrefixMap::new(),
            children: children::ChildRecords::default(),
            departed: PrefixMap::new(),
            retired: BTreeMap::new(),
            opened: BTreeMap::new(),
            holes: BTreeMap::new(),
            reshapes: BTreeMap::new(),
            ranges: RangeMap::default(),
            groups: BTreeMap::new(),
            placement: Placement::default(),
            policies: Arc::default(),
            residues: BTreeMap::new(),
            cordons: BTreeMap::new(),
            digest: 0,
            frozen: BTreeSet::new(),
            frozen_policies: BTreeMap::new(),
            unsettled: BTreeSet::new(),
            is_founded: false,
            fence: Fence::Domains,
            transactions: Transactions::default(),
            changes: 0,
            recent: recent::RecentChanges::default(),
        }
    }

    fn is_frozen(&self, prefix: &[u8], domain: &Domain) -> bool {
        domain.owned.is_some_and(|owned| owned.is_frozen())
            || self.open_stage(prefix) == OpenStage::Frozen
    }

    fn present_fence(&self) -> Fence {
        let mut domains = self.domains();
        let only = match (domains.next(), domains.next()) {
            (Some((prefix, domain)), None) => domain.owned.map(|owned| (prefix, owned)),
            _ => None,
        };
        let only = only.filter(|(name, _)| SlotRange::parse(name).is_none());
        match only.filter(|(prefix, _)| self.open_stage(prefix) == OpenStage::Closed) {
            Some((prefix, owned)) if !owned.is_frozen() && prefix.is_empty() => Fence::All,
            Some((prefix, owned)) if !owned.is_frozen() => Fence::One(prefix.into()),
            _ => Fence::Domains,
        }
    }
}
