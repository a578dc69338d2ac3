//! What a store needs if it, or that of another node, holds only some of the prefixes.
//!
//! A record can only be checked with those of the prefixes above it. So they are sent together, and
//! a record is not spare while one below it is kept.

use std::collections::BTreeSet;

use bailiwick_keyspace::PrefixMap;
use bailiwick_replication::GroupId;
use bailiwick_ring::Interval;
use bytes::Bytes;

use super::{OwnerClaim, Store};
use crate::directory::record::{DirectoryMember, PREFIX_BYTES_MAX, Topic};

/// The beginning of the prefixes that determine slots. Cluster clients ask any node for all slots.
const TAGGED: &[u8] = b"{";

/// A set of records that two nodes should both have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those that every node keeps: keys, groups, open prefixes, ranges, and prefixes with a hash tag.
    Common,
    /// The prefixes at these positions of the ring.
    Held(Interval),
}

/// The prefixes of a store, by what they are to its node.
#[derive(Debug, Default)]
pub struct Holdings {
    /// Those that its groups own or have handed out.
    pub own: BTreeSet<Vec<u8>>,
    /// Those that it has no reason to keep.
    pub spare: BTreeSet<Vec<u8>>,
}

impl Store {
    /// The lengths that prefixes are known to have, in ascending order.
    pub fn lengths(&self) -> Vec<usize> {
        self.lengths.iter().copied().collect()
    }

    /// The topics within a scope.
    pub fn topics_in(&self, scope: Scope) -> Vec<Topic> {
        let Scope::Held(interval) = scope else {
            let keys = self.members_with_key.iter().copied().map(Topic::Key);
            let groups = self.groups.keys().copied().map(Topic::Group);
            let tagged = self
                .prefixes
                .under(TAGGED)
                .map(|(prefix, _)| Topic::Prefix(prefix.to_vec()));
            // The record of an open prefix is signed by its owner.
            let owners = self.opened.iter().filter_map(|topic| match topic {
                Topic::Open(prefix) => Some(Topic::Prefix(prefix.clone())),
                _ => None,
            });
            let open = owners.chain(self.opened.iter().cloned());
            let ranges = self.ranges.iter().cloned().map(Topic::Prefix);
            return keys
                .chain(groups)
                .chain(tagged)
                .chain(ranges)
                .chain(open)
                .collect();
        };
        let first = (
            interval.after.wrapping_add(1),
            Topic::Key(DirectoryMember::LEAST),
        );
        let around = self
            .topics
            .range(&first..)
            .chain(self.topics.range(..&first));
        let within =
            around.map_while(|((hash, topic), _)| interval.contains(*hash).then_some(topic));
        within
            .filter(|topic| matches!(topic, Topic::Prefix(_)))
            .cloned()
            .collect()
    }

    /// A sum that is the same for two stores with the same records within a scope.
    pub fn digest_of(&self, scope: Scope) -> u64 {
        let topics = self.topics_in(scope);
        let stored = topics.iter().filter_map(|topic| self.get(topic));
        stored.fold(0, |sum, stored| sum.wrapping_add(stored.leaf_hash()))
    }

    /// The records about these topics and about the prefixes above them, in the order in which they
    /// can be checked.
    pub fn chains(&self, topics: Vec<Topic>) -> Vec<Bytes> {
        let mut all = BTreeSet::new();
        for topic in topics {
            if let Topic::Prefix(prefix) = &topic {
                all.extend(
                    self.above(prefix)
                        .map(|parent| Topic::Prefix(parent.to_vec())),
                );
            }
            all.insert(topic);
        }
        let records = all
            .iter()
            .filter_map(|topic| Some(self.with_history(topic, self.get(topic)?)));
        records
            .flatten()
            .map(|record| record.bytes().clone())
            .collect()
    }

    pub(in crate::directory) fn learn_lengths(&mut self, lengths: &[usize]) {
        self.lengths.extend(
            lengths
                .iter()
                .filter(|length| (1..=PREFIX_BYTES_MAX).contains(length)),
        );
    }

    pub(in crate::directory) fn holdings(
        &self,
        local: &PrefixMap<OwnerClaim>,
        groups: &[GroupId],
        is_kept: &dyn Fn(&[u8]) -> bool,
    ) -> Holdings {
        let mut holdings = Holdings::default();
        holdings
            .own
            .extend(local.iter().map(|(prefix, _)| prefix.to_vec()));
        holdings.own.remove(&b""[..]);
        // In this order, a prefix comes after those above it.
        for (prefix, (_, owner)) in self.prefixes.iter() {
            let parent = self.entitled_group(&Topic::Prefix(prefix.to_vec()));
            if groups.contains(&parent) || owner.is_some_and(|owner| groups.contains(&owner)) {
                holdings.own.insert(prefix.to_vec());
            }
            let is_common = prefix.starts_with(TAGGED)
                || self.ranges.contains(prefix)
                || self.opened.contains(&Topic::Open(prefix.to_vec()));
            if holdings.own.contains(prefix) || is_common || is_kept(prefix) {
                for parent in self.above(prefix) {
                    holdings.spare.remove(parent);
                }
            } else {
                holdings.spare.insert(prefix.to_vec());
            }
        }
        holdings
    }

    pub(in crate::directory) fn evict(&mut self, prefix: &[u8]) {
        let topic = Topic::Prefix(prefix.to_vec());
        self.remove_hash(&topic);
        if let Some((_, Some(_))) = self.prefixes.remove(prefix) {
            self.live_prefixes -= 1;
        }
        self.leapt.remove(prefix);
        self.orphans.remove(&topic);
        self.topics.remove(&(topic.hash(), topic.clone()));
        self.judge_dependents(&topic, true);
    }

    fn above<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let parent = |prefix: &&'a [u8]| Some(self.prefixes.parent(prefix)?.0);
        std::iter::successors(parent(&prefix), parent)
    }
}
