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
            "Largest cluster in which all nodes link with each other; in a larger cluster a node \
             links with its groups and its neighbours on the ring";
        ring.successors "ring-successors": range(1, LIST_LENGTH as _), "3", AtStart,
            "Number of next nodes on the ring to which this node keeps links open";
        ring.link_idle_ms "link-idle-timeout": range(1000, 86_400_000), "10000", AtStart,
            "Milliseconds without use after which a link that was opened on demand is closed";
        ring.directory "directory": DirectoryMode::WORDS.kind(), "full", AtStart,
            "Owners of prefixes that this node knows: full (all), partial (only the owners it \
             needs; it looks up others on the ring)";
    }
};
