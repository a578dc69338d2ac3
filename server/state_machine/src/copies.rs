//! Number of members that have the log on disk up to some entry, as far as this node knows.
//!
//! This is not part of the replicated state: each node has what the others told it last, and no
//! entry of the log may depend on it. It is kept beside the state so that commands that read the
//! state can use it (`_COPIES` for `WAIT`, `_ISMEMBER` for `CLUSTER FORGET`).
//!
//! Applied entries are on the disks of a majority, whatever the members have reported, so nobody
//! has to wait for reports about those.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use bailiwick_authority::configuration::MAX_MEMBERS;
use bailiwick_ids::Configuration;
use bailiwick_ids::{ConfigurationId, LogIndex, NodeId};

/// Progress of each member, shared by the replica's thread, which writes it, and all readers of the
/// state.
#[derive(Debug, Default)]
pub struct Copies {
    members: AtomicU64,
    /// Last entry that each member has on disk.
    durable: [AtomicU64; MAX_MEMBERS],
    /// The members themselves, as of the configuration with that number.
    nodes: ArcSwap<Vec<NodeId>>,
    configuration: AtomicU32,
}

impl Copies {
    /// Records the last entry that each member has on disk.
    pub fn note(&self, durable: impl IntoIterator<Item = LogIndex>) {
        let mut members = 0;
        for (held, index) in self.durable.iter().zip(durable) {
            held.store(index.0, Ordering::Relaxed);
            members += 1;
        }
        self.members.store(members, Ordering::Release);
    }

    /// Records the configuration with this number, which is only fetched if it is new.
    pub fn note_members(&self, id: ConfigurationId, fetch: impl FnOnce() -> Configuration) {
        if self.configuration.load(Ordering::Relaxed) != id.0 {
            let nodes = fetch().members.into_iter().map(|member| member.node);
            self.nodes.store(Arc::new(nodes.collect()));
            self.configuration.store(id.0, Ordering::Relaxed);
        }
    }

    /// Whether a node is one of the members.
    #[must_use]
    pub fn has_member(&self, node: NodeId) -> bool {
        self.nodes.load().contains(&node)
    }

    /// The nodes of all members.
    #[must_use]
    pub fn members(&self) -> Vec<NodeId> {
        self.nodes.load().to_vec()
    }

    /// Returns the number of members other than the one that a client counts as its own.
    #[must_use]
    pub fn others(&self) -> usize {
        (self.members.load(Ordering::Acquire) as usize).saturating_sub(1)
    }

    /// Returns how many of these have an applied entry on disk.
    #[must_use]
    pub fn others_with(&self, index: LogIndex) -> usize {
        let members = self.members.load(Ordering::Acquire) as usize;
        let told = self.durable[..members].iter();
        let told = told.filter(|durable| durable.load(Ordering::Relaxed) >= index.0);
        told.count().max(majority(members)).saturating_sub(1)
    }
}

/// Returns the size of a majority.
#[must_use]
pub fn majority(members: usize) -> usize {
    if members == 0 { 0 } else { members / 2 + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_has_what_is_applied_and_the_rest_says_so() {
        let copies = Copies::default();
        assert_eq!((copies.others(), copies.others_with(LogIndex(3))), (0, 0));
        copies.note([LogIndex(7)]);
        assert_eq!((copies.others(), copies.others_with(LogIndex(7))), (0, 0));
        copies.note([7, 0, 0].map(LogIndex));
        assert_eq!((copies.others(), copies.others_with(LogIndex(7))), (2, 1));
        copies.note([7, 6, 9].map(LogIndex));
        assert_eq!(copies.others_with(LogIndex(7)), 1);
        assert_eq!(copies.others_with(LogIndex(6)), 2);
    }
}
