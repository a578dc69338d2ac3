//! Whether the nodes that have answered a look-up or a listing had all its records.
//!
//! The ring closes around lost nodes, so an answer alone proves nothing: all holders of a record may
//! be among the lost. Holders are therefore counted on the ring of *all* nodes of the cluster.
//!
//! A node adds the record of its key to its part of a listing, and the records of the groups that it
//! leads. For these groups, it includes every prefix that they own or have handed out.

use std::collections::BTreeSet;

use bailiwick_directory::directory::Directory;
use bailiwick_directory::directory::record::{Record, SignedRecord};
use bailiwick_ring::{COPIES, Id, Position};
use bytes::Bytes;

/// What is known about the completeness of a listing of prefixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListingCoverage {
    /// The directory has all its records.
    Complete,
    /// All nodes that are still on the ring have answered. Builds of level 7 can prove no more.
    Reachable,
    /// Records may be missing.
    Incomplete,
}

/// The positions of all nodes of the cluster, in ascending order.
#[derive(Default)]
pub(super) struct RecordHolders(Vec<Position>);

impl RecordHolders {
    pub(super) fn new(nodes: impl Iterator<Item = Id>) -> Self {
        let mut positions = Vec::from_iter(nodes.map(Id::position));
        positions.sort_unstable();
        Self(positions)
    }

    /// The positions of the nodes that hold a record while no node is lost.
    pub(super) fn of(&self, record: Position) -> impl Iterator<Item = Position> {
        let (before, after) = self.0.split_at(self.0.partition_point(|it| *it < record));
        after.iter().chain(before).copied().take(COPIES)
    }

    /// Judges the answers to a listing, which the directory has been offered. It is complete if a
    /// holder of every position has answered, or the leader of every group that owns a part of it.
    pub(super) fn judge(
        &self,
        directory: &Directory,
        head: &[u8],
        answers: Vec<Bytes>,
        has_whole_echo: bool,
    ) -> ListingCoverage {
        let (mut nodes, mut groups) = (BTreeSet::new(), BTreeSet::new());
        let lacks = |prefix: &[u8]| directory.with_store(|store| store.claim(prefix).is_none());
        for signed in answers.into_iter().flat_map(SignedRecord::decode) {
            match signed.record() {
                Record::Key(_) => nodes.extend([Id(signed.author().node.0).position()]),
                Record::Group(group) => groups.extend([group.id]),
                // Its author cannot be verified yet.
                Record::Prefix(it) if it.group.is_some() && lacks(&it.prefix) => {
                    return ListingCoverage::Incomplete;
                }
                _ => {}
            }
        }
        let has_holder = |record: &Position| self.of(*record).any(|it| nodes.contains(&it));
        let view = directory.snapshot();
        let mut owners = view.under(head).chain([view.home(head)]);
        if self.0.iter().all(has_holder) || owners.all(|it| groups.contains(&it.1.group)) {
            ListingCoverage::Complete
        } else if has_whole_echo {
            ListingCoverage::Reachable
        } else {
            ListingCoverage::Incomplete
        }
    }
}
