//! [`Tenures`]: which cluster has uploaded which moments of a stream.
//!
//! Each stream has its own owner, so a copy of a cluster can take some while the original continues
//! the others. Neither may be able to record a fork, so readers compare the streams themselves.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::moment::Moment;

const MAX_TENURES: usize = 4;
/// Each reboot of a node adds a directory, so a tenure has to end at some point.
const MAX_DIRECTORIES: usize = 24;

/// Node numbers with their [directories](crate::layout::UploaderId::directory).
pub type NodeDirectories = BTreeSet<(u64, u64)>;

/// A time in which one cluster has uploaded a stream, or waited to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenure {
    from: Moment,
    until: Moment,
    directories: NodeDirectories,
}

impl Tenure {
    /// Whether the two have run the same node at the same time, without a directory in common. A
    /// node that has rebooted or moved has those of the other nodes in common with its cluster.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        let has_node = |node| other.directories.iter().any(|it| it.0 == node);
        self.from.max(other.from) < self.until.min(other.until)
            && self.directories.is_disjoint(&other.directories)
            && self.directories.iter().any(|it| has_node(it.0))
    }
}

/// The latest tenures of a stream, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenures(Vec<Tenure>);

impl Tenures {
    /// Adds a seal of an upload that has been running since `from`.
    pub(crate) fn add(&mut self, mut from: Moment, until: Moment, directories: NodeDirectories) {
        if let Some(last) = self.0.last_mut()
            && !last.directories.is_disjoint(&directories)
        {
            if last.directories.len() < MAX_DIRECTORIES || directories.is_subset(&last.directories)
            {
                last.directories.extend(directories);
                last.until = until;
                return;
            }
            from = last.until;
        }
        self.0.push(Tenure {
            from,
            until,
            directories,
        });
        if self.0.len() > MAX_TENURES {
            self.0.remove(0);
        }
    }

    /// The moments between two tenures were uploaded in the later one.
    pub(crate) fn at(&self, at: Moment) -> Option<&Tenure> {
        self.0.iter().find(|it| at <= it.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_that_runs_beside_its_copy_is_contradicted() {
        let tenure = |from, directories: &[_]| Tenure {
            from: Moment(from),
            until: Moment(from + 10),
            directories: directories.iter().copied().collect(),
        };
        let original = tenure(0, &[(1, 11), (2, 12)]);
        assert!(original.contradicts(&tenure(5, &[(1, 21), (2, 22)])));
        // All have rebooted, one has, or a node has not heard from the others.
        assert!(!original.contradicts(&tenure(10, &[(1, 21), (2, 22)])));
        assert!(!original.contradicts(&tenure(5, &[(1, 21), (2, 12)])));
        assert!(!original.contradicts(&tenure(5, &[(3, 13)])));
    }

    #[test]
    fn reboots_do_not_grow_a_head_without_limit() {
        let mut all = Tenures::default();
        for boot in 0..200_u32 {
            all.add(
                Moment(0),
                Moment(boot.into()),
                [(1, 1), (2, boot.into())].into(),
            );
        }
        assert_eq!(all.0.len(), MAX_TENURES);
        assert!(
            all.0
                .iter()
                .all(|it| it.directories.len() <= MAX_DIRECTORIES)
        );
    }
}
