//! The commands whose names begin with `_`, by which nodes run their protocols through the log. Each
//! module has its rows in `COMMANDS`.

pub(crate) mod authority;
pub(crate) mod authority_reads;
pub(crate) mod block;
pub(crate) mod children;
pub(crate) mod cluster_tables;
pub(crate) mod cross_group;
pub(crate) mod dropping;
pub(crate) mod feeds;
pub(crate) mod follow;
pub(crate) mod limits;
pub(crate) mod nodes;
pub(crate) mod open;
pub(crate) mod placement;
pub(crate) mod residency;
pub(crate) mod share;
pub(crate) mod spread;
pub(crate) mod steps;
pub(crate) mod supplied;
pub(crate) mod thresholds;
