//! Copies of the node's data for elsewhere.
//!
//! **Backups** in the format of `bailiwick-backup` are made of `streams`, whose snapshots are in
//! `content`. `continuous` uploads them, and `capture` hands one moment of them to a tool.
//!
//! **RDB files** have the keys of this node: in the data directory for scripts made for Redis, and over
//! a connection for replicas and `redis-cli --rdb`. `snapshot` has their content, `saves` decides when
//! one is due and keeps the status, and `file` replaces the previous one. The node does not need the
//! file: it starts from its checkpoints and its log.

pub mod capture;
mod content;
mod continuous;
mod file;
mod key_file;
mod saves;
mod snapshot;
mod streams;
mod unreleased;

pub use continuous::{BackupReport, Backups, StreamReport};
pub use file::is_foreign;
pub use key_file::read_key;
pub use saves::{Saves, Saving, check_open_keys};
pub use snapshot::{Snapshot, at_one_instant, catch_up, own_groups};
pub use streams::undo_moment;
pub use unreleased::UnreleasedWrites;

/// The folder in a data directory that shows that a restore into it is not complete.
pub const RESTORE_FOLDER: &str = "RESTORING";
