//! One ordered, durable log per group, and checkpoint files. Knows nothing of Redis.
//!
//! Contents:
//! - [`DataDir`]: the exclusive lock of a node's directory, its identity and incarnation.
//! - [`Wal`]: the node's write-ahead log; every group's entries share one file and one sync.
//! - [`checkpoint`]: files with a group's whole state at one log index.
//! - [`durable`]: replacing a file so that a crash never leaves half of it.
//! - [`consensus`]: the replica of a group of a cluster, over omnipaxos, without I/O.
//! - [`link`]: the connections between nodes.
//! - [`steady_clock`]: the wall clock without its steps.
//! - [`Level`]: which logs, checkpoints and messages of other builds a build understands;
//!   [`Version`]: its name for operators.
//!
//! Use: a caller proposes to a replica, writes the result of `ready()` with [`Wal::append`] or
//! [`Wal::write_log`], tells the replica that it is persisted, and applies the entries that are
//! then decided. Now and then it writes a checkpoint and compacts the log up to it. At a start it
//! loads the newest valid checkpoint and replays the log behind it.
//!
//! Failures: a full disk refuses the append and changes nothing ([`WalError::Full`]); a write or
//! sync whose outcome is unknown stops the log for good ([`WalError::Fatal`]); a torn tail is cut
//! and reported ([`Recovery`]); damage anywhere else refuses the start and names file and offset
//! ([`Error`]).
//!
//! The meaning of entries is up to the caller. Only [`link`] uses sockets, and [`consensus`] reads
//! no clock.

#![cfg_attr(test, allow(clippy::disallowed_methods))]
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

mod causal_clock;
pub mod checkpoint;
pub mod consensus;
mod data_dir;
pub mod durable;
mod error;
mod identity;
pub mod injected_io_bug;
pub mod link;
mod log_file_name;
mod log_manifest;
pub mod log_tap;
mod memory_dir;
pub mod net;
mod place;
pub mod spare;
pub mod steady_clock;
mod sys;
mod version;
mod wal;

pub use bailiwick_ids::{ConfigurationId, Feature, GroupId, Level, LogIndex, NodeId};
pub use causal_clock::CausalClock;
pub use checkpoint::{CheckpointHeader, CheckpointReader, CheckpointWriter, MAX_BLOCK_BYTES};
pub use data_dir::DataDir;
pub use error::{Error, WalError};
pub use identity::{ClusterId, Identity, Membership};
pub use memory_dir::remove_memory_dirs;
pub use sys::{forget_cached, uninterrupted};
pub use version::Version;
pub use wal::{
    CutTail, DEFAULT_RESERVE_BYTES, LogRebuild, MAX_APPEND_BYTES, Recovery, SyncTimes, Visit, Wal,
    WalOptions, WalSource,
};
