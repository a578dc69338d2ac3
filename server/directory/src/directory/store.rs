//! [`Store`]: the signed records that a node believes, and the rules for accepting them.
//!
//! # Which records are believed
//!
//! A record must be signed by its author with the key that is pinned for it, and the author must be
//! *entitled*: for a prefix, a member of the group that owns the parent prefix; for a group, a
//! member of the root group; for the root group itself, a member of the previous configuration. All
//! of this is judged by signed records alone, and ultimately by the first configuration of the root
//! group, the *anchor*, for which the caller vouches. Of two records about the same topic the
//! higher sequence wins. Records with the same sequence but different content prove a lying author,
//! and the same one wins everywhere (the smaller content hash), so that directories still converge.
//!
//! # Authors that are no longer entitled
//!
//! When a parent prefix moves or a member leaves, records that were rightly signed have authors
//! that a new node cannot check. They remain believed here, and are *orphans* until a present
//! member signs them again ([`Store::orphans`]). The digest distinguishes orphans from other
//! records, so that the new signature reaches all nodes.
//!
//! # Dropped prefixes
//!
//! The record of a drop stays, since a node that was away may offer the older record at any time.
//! No operator can remove it, so it counts towards no limit.
//!
//! Not here: unsigned knowledge, readers, and records that must wait
//! ([`PendingRecords`](super::pending_records::PendingRecords)). Invariants: `orphans` holds the
//! topics of the records whose `entitled` is false; `digest` is the sum of all leaf hashes; the
//! root group's `history` rises strictly, and each record is signed by a member of the previous
//! configuration.

mod partial;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bailiwick_authority::authority::is_reclaimed;
use bailiwick_keyspace::{PrefixMap, SlotRange};
use bailiwick_replication::GroupId;
use bytes::Bytes;

use super::digest::DigestTree;
use super::keys::{Introduced, KeyPins};
use super::record::{DirectoryMember, GroupRecord, Record, SignedRecord, Topic};
use super::view::ROOT_GROUP;
use crate::node_key::PublicKey;

pub use partial::{Holdings, Scope};

/// Number of existing prefixes at which new names are refused. Groups have such a limit of their own.
pub const RECORDS_MAX: usize = 1 << 22;
/// Number of calls of [`Store::grow_older`] for which a restored history of the root group can
/// still be replaced.
pub(super) const RESTORED_ROUNDS: u32 = 30;
/// Distinguishes the hash of an orphan from that of an ordinary record.
const ORPHAN: u64 = 0x6a09_e667_f3bc_c909;

/// Reason why a record is not believed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Refusal {
    /// The bytes are not a record of this version.
    Malformed,
    /// The signature is not the author's.
    Signature,
    /// The author's key never arrived.
    UnknownKey,
    /// The author is not entitled.
    Author,
    /// Another key is pinned for the author.
    KeyConflict,
    /// Another record with the same sequence has different content.
    Contradiction,
    /// There is no room.
    Full,
}

impl Refusal {
    /// All reasons, in the order of [`Self::index`].
    pub const ALL: [Self; 7] = [
        Self::Malformed,
        Self::Signature,
        Self::UnknownKey,
        Self::Author,
        Self::KeyConflict,
        Self::Contradiction,
        Self::Full,
    ];

    /// Its position in [`Self::ALL`].
    pub fn index(self) -> usize {
        self as usize
    }

    /// Its name in INFO.
    pub fn name(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Signature => "signature",
            Self::UnknownKey => "unknown_key",
            Self::Author => "author",
            Self::KeyConflict => "key_conflict",
            Self::Contradiction => "contradiction",
            Self::Full => "full",
        }
    }
}

/// The store's verdict on a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is new, or it has the same content as the known one but an entitled author, which that
    /// one lacks.
    Fresh,
    Known,
    Stale,
    /// It is not believed yet; later records may change that.
    Wait(Refusal),
    Refused(Refusal),
}

/// An epoch of a prefix, and its owner at that epoch; `None` if it was dropped.
pub type OwnerClaim = (u64, Option<GroupId>);

/// A believed record.
#[derive(Debug)]
struct Stored {
    /// The record stays encoded, since most are rarely read and would take twice the memory.
    bytes: Box<[u8]>,
    author: DirectoryMember,
    content_hash: u64,
    /// True if its author is entitled at present.
    entitled: bool,
}

/// The signed records.
#[derive(Debug)]
pub struct Store {
    anchor: GroupRecord,
    keys: KeyPins,
    /// The root group's records, each newer than the previous one.
    history: Vec<SignedRecord>,
    /// Rounds for which earlier members may still introduce the root group, as they may to an empty
    /// store. Nodes that have started without their records can have a history that skips ours.
    restored_rounds: u32,
    topics: BTreeMap<(u64, Topic), Stored>,
    /// The prefixes among the topics, with the claims to them, tombstones included.
    prefixes: PrefixMap<OwnerClaim>,
    /// Number of those that are not dropped.
    live_prefixes: usize,
    /// [`RECORDS_MAX`], except in tests.
    records_max: usize,
    /// The prefixes whose epochs show that they were reclaimed at some time.
    leapt: BTreeSet<Vec<u8>>,
    /// The groups among the topics, with their members.
    groups: BTreeMap<GroupId, Vec<DirectoryMember>>,
    /// The topics of open prefixes.
    opened: BTreeSet<Topic>,
    /// The names of ranges among `prefixes`. Every node keeps these.
    ranges: BTreeSet<Vec<u8>>,
    members_with_key: BTreeSet<DirectoryMember>,
    orphans: BTreeSet<Topic>,
    /// The lengths that prefixes have had, here or on other nodes.
    lengths: BTreeSet<usize>,
    digest: DigestTree,
}

impl Store {
    /// Pins the key of a node unless another one is known.
    pub(super) fn introduce(&mut self, node: DirectoryMember, key: PublicKey) -> Introduced {
        self.keys.introduce(node, key)
    }

    /// Creates a store that trusts `anchor`, a configuration of the root group, and the given keys.
    pub fn new(anchor: GroupRecord, keys: KeyPins) -> Self {
        Self {
            anchor,
            keys,
            history: Vec::new(),
            restored_rounds: 0,
            topics: BTreeMap::new(),
            prefixes: PrefixMap::new(),
            live_prefixes: 0,
            records_max: RECORDS_MAX,
            leapt: BTreeSet::new(),
            groups: BTreeMap::new(),
            opened: BTreeSet::new(),
            ranges: BTreeSet::new(),
            members_with_key: BTreeSet::new(),
            orphans: BTreeSet::new(),
            lengths: BTreeSet::new(),
            digest: DigestTree::default(),
        }
    }

    /// The key that must have signed a record; `None` if it is unknown.
    pub(super) fn key_for(&self, record: &SignedRecord) -> Option<PublicKey> {
        match record.record() {
            Record::Key(key) => Some(*key),
            Record::Prefix(_) | Record::Group(_) | Record::Open(_) => {
                self.keys.get(record.author())
            }
        }
    }

    /// The verdict on a record that can be judged without checking its signature; `None` for
    /// others.
    pub(super) fn judge_early(&self, record: &SignedRecord) -> Option<Verdict> {
        if let Record::Key(key) = record.record() {
            return match self.keys.check(record.author(), *key) {
                Introduced::Conflict(_) => Some(Verdict::Refused(Refusal::KeyConflict)),
                Introduced::Full => Some(Verdict::Refused(Refusal::Full)),
                Introduced::Known if self.get(&record.topic()).is_some() => Some(Verdict::Known),
                Introduced::Known | Introduced::New => None,
            };
        }
        if let Record::Group(group) = record.record()
            && group.id == ROOT_GROUP
            && group.configuration <= self.anchor.configuration
        {
            let same = *group == self.anchor;
            return Some(if same { Verdict::Known } else { Verdict::Stale });
        }
        let Some(stored) = self.get(&record.topic()) else {
            let is_full = self.is_full_for(record.record());
            return is_full.then_some(Verdict::Refused(Refusal::Full));
        };
        self.compare(stored, record)
    }

    /// Whether there is no room for a record about a new topic.
    fn is_full_for(&self, record: &Record) -> bool {
        match record {
            Record::Prefix(it) => it.group.is_some() && self.live_prefixes >= self.records_max,
            Record::Group(_) => self.groups.len() >= self.records_max,
            // `KeyPins` limits keys. A name has one open record at most, which outlasts a drop.
            Record::Key(_) | Record::Open(_) => false,
        }
    }

    /// The verdict on a record with a valid signature.
    pub(super) fn judge(&self, record: &SignedRecord) -> Verdict {
        match self.judge_early(record) {
            Some(verdict) => verdict,
            None if self.is_entitled(&record.topic(), record.author()) => Verdict::Fresh,
            None if self.fork_of_history(record).is_some() => Verdict::Fresh,
            None => Verdict::Wait(Refusal::Author),
        }
    }

    /// Inserts a record that was judged to be fresh.
    pub(super) fn insert(&mut self, record: &SignedRecord) {
        let topic = record.topic();
        self.remove_hash(&topic);
        match record.record() {
            Record::Key(key) => {
                self.keys.introduce(record.author(), *key);
                self.members_with_key.insert(record.author());
            }
            Record::Group(group) => {
                self.groups.insert(group.id, group.members.clone());
                if group.id == ROOT_GROUP {
                    self.keep_history(record);
                }
            }
            Record::Open(_) => {
                self.opened.insert(topic.clone());
            }
            Record::Prefix(prefix) => {
                if is_reclaimed(0, prefix.epoch) {
                    self.leapt.insert(prefix.prefix.clone());
                }
                match SlotRange::parse(&prefix.prefix) {
                    Some(_) => self.ranges.insert(prefix.prefix.clone()),
                    None => self.lengths.insert(prefix.prefix.len()),
                };
                let claim = (prefix.epoch, prefix.group);
                let before = self.prefixes.insert(&prefix.prefix, claim);
                self.live_prefixes += usize::from(prefix.group.is_some());
                self.live_prefixes -= usize::from(matches!(before, Some((_, Some(_)))));
            }
        }
        let content_hash = record.record().content_hash(record.author());
        let stored = Stored {
            bytes: Box::from(&record.bytes()[..]),
            author: record.author(),
            content_hash,
            entitled: true,
        };
        let before = self.topics.insert((topic.hash(), topic.clone()), stored);
        self.orphans.remove(&topic);
        self.add_hash(&topic);
        self.judge_dependents(&topic, before.is_some());
    }

    /// Inserts a record that this node believed before its restart.
    pub(super) fn restore(&mut self, record: &SignedRecord) {
        let topic = record.topic();
        self.restored_rounds = 0;
        self.insert(record);
        if topic != Topic::Group(ROOT_GROUP) {
            self.judge_again(&topic);
        }
        self.restored_rounds = RESTORED_ROUNDS;
    }

    /// Restarts the time for which a restored history can be replaced, unless that is over.
    pub(super) fn await_peers(&mut self) {
        if self.restored_rounds > 0 {
            self.restored_rounds = RESTORED_ROUNDS;
        }
    }

    /// Lets about a second pass.
    pub(super) fn grow_older(&mut self) {
        self.restored_rounds = self.restored_rounds.saturating_sub(1);
    }

    /// The sums with which two stores are compared.
    pub fn digest(&self) -> &DigestTree {
        &self.digest
    }

    /// Number of topics that have a record.
    pub fn len(&self) -> usize {
        self.topics.len()
    }

    /// Whether there is no record.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// The public keys of nodes.
    pub fn keys(&self) -> &KeyPins {
        &self.keys
    }

    /// The believed claim to a prefix.
    pub fn claim(&self, prefix: &[u8]) -> Option<OwnerClaim> {
        self.prefixes.get(prefix).copied()
    }

    /// The claims to the prefixes that were ever reclaimed.
    pub fn reclaimed(&self) -> impl Iterator<Item = (&[u8], OwnerClaim)> {
        self.leapt
            .iter()
            .filter_map(|it| Some((it.as_slice(), self.claim(it)?)))
    }

    /// The record about a topic.
    pub fn record(&self, topic: &Topic) -> Option<SignedRecord> {
        self.get(topic).map(Stored::decode)
    }

    /// The root group's records, the oldest first. Each is signed by a member in the one before.
    pub fn root_history(&self) -> &[SignedRecord] {
        &self.history
    }

    /// Number of records whose author is no longer entitled.
    pub fn orphan_count(&self) -> usize {
        self.orphans.len()
    }

    /// The records that members of these groups should sign again, at most `limit`.
    pub(super) fn orphans(&self, groups: &[GroupId], limit: usize) -> Vec<Record> {
        let entitled = |topic: &Topic| groups.contains(&self.entitled_group(topic));
        let topics = self
            .orphans
            .iter()
            .filter(|topic| entitled(topic))
            .take(limit);
        topics
            .filter_map(|topic| Some(self.record(topic)?.record().clone()))
            .collect()
    }

    /// The records of a leaf of the digest; for the root group, its whole history, the oldest
    /// first.
    pub fn in_leaf(&self, leaf: u16) -> impl Iterator<Item = SignedRecord> {
        let first = (u64::from(leaf) << 48, Topic::Key(DirectoryMember::LEAST));
        let rest = self.topics.range(first..);
        let rest = rest.take_while(move |((hash, _), _)| DigestTree::leaf_of(*hash) == leaf);
        rest.flat_map(|((_, topic), stored)| self.with_history(topic, stored))
    }

    /// The records that follow a topic, or all, in the order in which a new node can check them.
    pub fn after(&self, topic: Option<&Topic>) -> impl Iterator<Item = SignedRecord> {
        let (mut keys, mut groups) = (Bound::Unbounded, Bound::Unbounded);
        let (mut has_keys, mut has_groups) = (true, true);
        let mut prefixes: &[u8] = b"";
        match topic {
            Some(Topic::Key(member)) => keys = Bound::Excluded(*member),
            Some(Topic::Group(group)) => (has_keys, groups) = (false, Bound::Excluded(*group)),
            Some(Topic::Prefix(prefix)) => {
                (has_keys, has_groups, prefixes) = (false, false, prefix);
            }
            Some(Topic::Open(_)) => (has_keys, has_groups) = (false, false),
            None => {}
        }
        let has_prefixes = !matches!(topic, Some(Topic::Open(_)));
        let opened = self.opened.range((
            topic.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        ));
        let start = prefixes.to_vec();
        let keys = self
            .members_with_key
            .range((keys, Bound::Unbounded))
            .filter(move |_| has_keys);
        let groups = self
            .groups
            .range((groups, Bound::Unbounded))
            .filter(move |_| has_groups);
        let prefixes = self
            .prefixes
            .iter_from(prefixes)
            .filter(move |(p, _)| has_prefixes && **p != *start);
        let topics = keys
            .map(|member| Topic::Key(*member))
            .chain(groups.map(|(group, _)| Topic::Group(*group)))
            .chain(prefixes.map(|(prefix, _)| Topic::Prefix(prefix.to_vec())))
            .chain(opened.cloned());
        topics.flat_map(|topic| {
            let stored = self
                .get(&topic)
                .expect("the index names topics that have records");
            self.with_history(&topic, stored)
        })
    }

    /// The records of prefixes that are longer than this one and begin with it, including dropped
    /// ones.
    pub fn prefixes_under(&self, prefix: &[u8]) -> impl Iterator<Item = SignedRecord> {
        let longer = self.prefixes.under(prefix);
        let longer = longer.filter(move |(below, _)| below.len() > prefix.len());
        longer.filter_map(|(below, _)| self.record(&Topic::Prefix(below.to_vec())))
    }

    fn with_history(&self, topic: &Topic, stored: &Stored) -> Vec<SignedRecord> {
        if *topic == Topic::Group(ROOT_GROUP) {
            self.history.clone()
        } else {
            vec![stored.decode()]
        }
    }

    fn get(&self, topic: &Topic) -> Option<&Stored> {
        self.topics.get(&(topic.hash(), topic.clone()))
    }

    /// The verdict from comparing a record with the stored one; `None` if it would win.
    fn compare(&self, stored: &Stored, record: &SignedRecord) -> Option<Verdict> {
        let known = stored.decode();
        let (there, here) = (known.record(), record.record());
        match here.sequence().cmp(&there.sequence()) {
            std::cmp::Ordering::Less => Some(Verdict::Stale),
            std::cmp::Ordering::Greater => None,
            std::cmp::Ordering::Equal if here == there => {
                let no_better = stored.entitled || record.author() == stored.author;
                no_better.then_some(Verdict::Known)
            }
            std::cmp::Ordering::Equal if here.supersedes(there) => None,
            std::cmp::Ordering::Equal if there.supersedes(here) => Some(Verdict::Stale),
            std::cmp::Ordering::Equal => {
                let wins = here.content_hash(record.author()) < stored.content_hash;
                (!wins).then_some(Verdict::Refused(Refusal::Contradiction))
            }
        }
    }

    /// The length of the part of a restored history that a record of the root group continues.
    fn fork_of_history(&self, record: &SignedRecord) -> Option<usize> {
        if self.restored_rounds == 0 || record.topic() != Topic::Group(ROOT_GROUP) {
            return None;
        }
        let author = record.author();
        let names_author = |kept: &SignedRecord| matches!(kept.record(), Record::Group(root) if root.members.contains(&author));
        match self.history.iter().rposition(names_author) {
            Some(index) => Some(index + 1),
            None => self.is_anchored(author).then_some(0),
        }
    }

    fn is_anchored(&self, member: DirectoryMember) -> bool {
        // The cluster's file names nodes, not their data directories.
        let mut anchors = self.anchor.members.iter();
        anchors.any(|it| it.node == member.node && [0, member.disk].contains(&it.disk))
    }

    fn keep_history(&mut self, record: &SignedRecord) {
        if let Some(length) = self.fork_of_history(record) {
            self.history.truncate(length);
        }
        self.restored_rounds = 0;
        // A record with more databases may be signed by a member that only the previous one introduces.
        let is_newer = |kept: &SignedRecord| record.record().supersedes(kept.record());
        if self.history.last().is_none_or(is_newer) {
            self.history.push(record.clone());
        } else if let Some(last) = self.history.last_mut() {
            *last = record.clone();
        }
    }

    fn is_entitled(&self, topic: &Topic, author: DirectoryMember) -> bool {
        matches!(topic, Topic::Key(_)) || self.is_member(self.entitled_group(topic), author)
    }

    /// The group whose members may sign records about a topic.
    pub(super) fn entitled_group(&self, topic: &Topic) -> GroupId {
        let nearest = match topic {
            Topic::Prefix(prefix) => self.prefixes.parent(prefix),
            Topic::Open(prefix) => self.prefixes.longest(prefix),
            _ => return ROOT_GROUP,
        };
        let parents = std::iter::successors(nearest, |(parent, _)| self.prefixes.parent(parent));
        // A dropped prefix cannot be a parent.
        let mut owners = parents.filter_map(|(_, (_, group))| *group);
        owners.next().unwrap_or(ROOT_GROUP)
    }

    /// Whether the signed records name this member for a group.
    pub fn is_member(&self, group: GroupId, member: DirectoryMember) -> bool {
        match self.groups.get(&group) {
            Some(members) => members.contains(&member),
            None => group == ROOT_GROUP && self.is_anchored(member),
        }
    }

    /// Updates which authors are entitled after a record about `topic` arrived. The root group's
    /// own record was judged by the previous configuration, for good.
    fn judge_dependents(&mut self, topic: &Topic, is_replaced: bool) {
        let dependents: Vec<Topic> = match topic {
            Topic::Key(_) | Topic::Open(_) => Vec::new(),
            Topic::Prefix(prefix) => {
                let below = self.prefixes.under(prefix).filter(|(p, _)| **p != **prefix);
                below
                    .map(|(prefix, _)| Topic::Prefix(prefix.to_vec()))
                    .chain(self.opened.iter().cloned())
                    .collect()
            }
            // An unknown group had no members, so its record can only help orphans.
            Topic::Group(group) if !is_replaced && *group != ROOT_GROUP => {
                self.orphans.iter().cloned().collect()
            }
            Topic::Group(_) => self.topics.keys().map(|(_, topic)| topic.clone()).collect(),
        };
        for dependent in dependents {
            if dependent != Topic::Group(ROOT_GROUP) {
                self.judge_again(&dependent);
            }
        }
    }

    fn judge_again(&mut self, topic: &Topic) {
        let Some(stored) = self.get(topic) else {
            return;
        };
        let entitled = self.is_entitled(topic, stored.author);
        if entitled == stored.entitled {
            return;
        }
        self.remove_hash(topic);
        let key = (topic.hash(), topic.clone());
        self.topics
            .get_mut(&key)
            .expect("it was just there")
            .entitled = entitled;
        self.add_hash(topic);
        if entitled {
            self.orphans.remove(topic);
        } else {
            self.orphans.insert(topic.clone());
        }
    }

    fn add_hash(&mut self, topic: &Topic) {
        if let Some(hash) = self.get(topic).map(Stored::leaf_hash) {
            self.digest.add(DigestTree::leaf_of(topic.hash()), hash);
        }
    }

    fn remove_hash(&mut self, topic: &Topic) {
        if let Some(hash) = self.get(topic).map(Stored::leaf_hash) {
            self.digest
                .add(DigestTree::leaf_of(topic.hash()), hash.wrapping_neg());
        }
    }
}

impl Stored {
    fn decode(&self) -> SignedRecord {
        SignedRecord::decode(Bytes::copy_from_slice(&self.bytes)).expect("it was decoded before")
    }

    fn leaf_hash(&self) -> u64 {
        self.content_hash ^ if self.entitled { 0 } else { ORPHAN }
    }
}
