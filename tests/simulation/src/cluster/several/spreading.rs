//! Operators who spread prefixes, move the ranges that have keys, and gather them again.

use bailiwick_directory::directory::View;
use bailiwick_keyspace::SlotRange;

use super::World;
use super::places::{HOMES, PREFIXES};

/// One in so many orders that may move all ranges of a prefix is given; each takes as long as a
/// dozen runs without.
const ALL_RANGES_ONE_IN: u32 = 40;

impl World {
    pub(super) fn order_spreading(&mut self, node: u64) {
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let view = process.services.cluster_node.directory().snapshot();
        let key = HOMES[self.rng.usize(..HOMES.len())].as_bytes();
        let any = PREFIXES.get(self.rng.usize(..=PREFIXES.len()));
        let (mut prefix, to) = (view.home(key).0, self.any_group().0.to_string());
        let command = match self.rng.u32(..8) {
            0 => vec![b"_GATHER".to_vec(), prefix.to_vec()],
            1 => {
                prefix = any.map_or(b"", |it| it.as_bytes());
                vec![b"_SPREAD".to_vec(), prefix.to_vec()]
            }
            _ if view.is_spread(prefix) => {
                vec![
                    b"_MOVE".to_vec(),
                    SlotRange::of_key(key).name(prefix),
                    to.into(),
                ]
            }
            _ => vec![b"_SPREAD".to_vec(), prefix.to_vec()],
        };
        if !self.is_too_much_work(&view, &command) {
            self.tell(|| format!("node {node}: {}", command.join(&b' ').escape_ascii()));
            self.order_prefix(node, view.home(prefix).1.group, command, 0);
        }
    }

    /// Whether to leave out an order after which most ranges of a prefix would change their group.
    pub(super) fn is_too_much_work(&mut self, view: &View, command: &[Vec<u8>]) -> bool {
        let prefix = &command[1][..];
        let most_in = |prefix: &[u8]| Some(view.ranges_of(prefix).next()?.1.group);
        let (home, parent) = (view.home(prefix).1.group, view.parent_of(prefix));
        let of_parent = parent.and_then(|(parent, _)| most_in(parent));
        let moves_all = match (&command[0][..], parent) {
            (b"_GATHER", _) => most_in(prefix).is_some_and(|it| it != home),
            (b"_DELEGATE", _) => {
                of_parent.is_some_and(|it| it.0.to_string().as_bytes() != command[2])
            }
            (b"_DROP", Some((_, parent))) if of_parent.or(most_in(prefix)).is_some() => {
                most_in(prefix).unwrap_or(parent.group) != of_parent.unwrap_or(parent.group)
            }
            _ => false,
        };
        moves_all && self.rng.u32(..ALL_RANGES_ONE_IN) > 0
    }

    pub(super) fn count_spreading(&mut self, command: &[Vec<u8>]) {
        match &command[0][..] {
            b"_COMMIT" if SlotRange::parse(&command[1]).is_some() => self.counts.range_commits += 1,
            b"_CARVE" => self.counts.carves += 1,
            b"_FOLD" => self.counts.folds += 1,
            b"_SORT" => self.counts.sorts += 1,
            _ => {}
        }
    }
}
