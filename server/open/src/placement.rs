//! Consistent hashing: which nodes own which keys.
//!
//! The hashes of keys are cut into equal ranges that never change, so that digests survive a change
//! of nodes. A range belongs to the nodes of the tokens that follow it, taken from the regions that
//! have the fewest copies so far.

use std::collections::BTreeMap;

use crate::config::{Config, Member, NodeId, Options};
use crate::key::mix;

/// Higher weights count as this one, which bounds the number of tokens.
const MAX_WEIGHT: u32 = 1000;

pub(crate) struct Placement {
    /// `copies` nodes for each range.
    owners: Vec<NodeId>,
    copies: usize,
    ranges: BTreeMap<NodeId, usize>,
}

impl Placement {
    /// `config` must be clamped.
    pub(crate) fn new(config: &Config, options: &Options) -> Self {
        let members: Vec<&Member> = config.members.iter().filter(|it| it.weight > 0).collect();
        let region_of = |of: &&Member| {
            members
                .iter()
                .take_while(|it| it.region != of.region)
                .count()
        };
        let regions: Vec<usize> = members.iter().map(region_of).collect();
        let mut tokens = Vec::new();
        for (index, member) in members.iter().enumerate() {
            let numbers = 0..tokens_of(member, options);
            tokens.extend(numbers.map(|number| (mix(member.id, number.into()), index)));
        }
        tokens.sort_unstable();
        let (bits, copies) = (4 * options.range_digits, config.copies.min(members.len()));
        let (mut owners, mut chosen) = (Vec::new(), Vec::<usize>::new());
        for range in 0..1u64 << bits {
            let start = tokens.partition_point(|token| token.0 < range << (64 - bits));
            for _ in 0..copies {
                let load = |of: usize| {
                    chosen
                        .iter()
                        .filter(|it| regions[**it] == regions[of])
                        .count()
                };
                let is_free = |index: &usize| !chosen.contains(index);
                let least = (0..members.len()).filter(is_free).map(load).min();
                let walk = tokens[start..].iter().chain(&tokens).map(|token| token.1);
                let next = walk.filter(is_free).find(|it| Some(load(*it)) == least);
                chosen.push(next.expect("there are at least as many members as copies"));
            }
            owners.extend(chosen.drain(..).map(|index| members[index].id));
        }
        let mut ranges = BTreeMap::new();
        owners
            .iter()
            .for_each(|it| *ranges.entry(*it).or_default() += 1);
        Self {
            owners,
            copies,
            ranges,
        }
    }

    pub(crate) fn owners(&self, range: usize) -> &[NodeId] {
        &self.owners[range * self.copies..][..self.copies]
    }

    pub(crate) fn owns(&self, node: NodeId, range: usize) -> bool {
        self.owners(range).contains(&node)
    }

    pub(crate) fn ranges_of(&self, node: NodeId) -> usize {
        self.ranges.get(&node).copied().unwrap_or(0)
    }
}

pub(crate) fn tokens_of(member: &Member, options: &Options) -> u32 {
    member.weight.min(MAX_WEIGHT) * options.tokens
}
