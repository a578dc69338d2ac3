//! The settings of large clusters.

use bailiwick_group::group::DirectoryMode;
use bailiwick_ring::LIST_LENGTH;

use super::parameter::{Parameter, Section, rows};
use super::value::range;
use super::words::Word;

/// The rows, in the order of `--help`.
pub(super) static RING: &[Parameter] = rows! {
    Section::Replication.row() => {
        ring.mesh_nodes "mesh-nodes": range(0, 4096), "16", AtStart,
            "Most nodes of a cluster in which all link with each other; in a larger one a node \
             links with its groups and its neighbours on the ring";
        ring.successors "ring-successors": range(1, LIST_LENGTH as _), "3", AtStart,
            "Next nodes on the ring to which this one has standing links";
        ring.link_idle_ms "link-idle-timeout": range(1000, 86_400_000), "10000", AtStart,
            "Milliseconds without use after which a link that was opened on demand is closed";
        ring.directory "directory": DirectoryMode::WORDS.kind(), "full", AtStart,
            "Owners of prefixes that this node knows: full (all), partial (those that concern it; \
             it asks the ring for others)";
    }
};
