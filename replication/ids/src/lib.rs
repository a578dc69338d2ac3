//! Names of nodes, groups and log entries, and the [`Level`] of a build.
//!
//! The state machine needs these, but nothing else of `bailiwick-replication`, which re-exports them.

#![forbid(unsafe_code)]

mod feature;
mod level;
mod mark;
mod members;
mod numbers;

pub use feature::Feature;
pub use level::Level;
pub use mark::Mark;
pub use members::{Configuration, Member};
pub use numbers::{ConfigurationId, GroupId, LogIndex, NodeId};
