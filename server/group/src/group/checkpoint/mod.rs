//! Checkpoints (snapshots) of a group: writing them, trimming the log behind them, and recovery.

pub(crate) mod checkpointer;
pub(crate) mod files;
pub(crate) mod offline;
pub(crate) mod purging;
pub(crate) mod recovery;
pub(crate) mod reload;
pub(crate) mod replay_record;
pub(crate) mod restart;
pub(crate) mod rests;
mod scratch_files;
pub(crate) mod store;
pub(crate) mod trimming;
