//! The way in from Redis: following a running master, and taking over the files of a stopped one.
//!
//! A `session` speaks PSYNC over a `link`. `snapshot` and `decoder` turn what arrives into batches
//! of commands; `takeover` and `aof` do the same for files. The `feeder` applies each batch exactly
//! once, in the groups that `plan` chooses, and logs the `progress` with it. [`Following`] starts and
//! stops all this, by the rules of `switch`.
//!
//! A command whose result depends on the master's `dialect` leaves `stale_keys`, which `refetch`
//! replaces by the master's `values`. The tool in `compare` checks all keys.
//!
//! Not done here: serving other servers as their master.

mod aof;
mod decoder;
mod dialect;
mod discover;
mod feeder;
mod following;
mod groups;
mod link;
mod master_clock;
mod plan;
mod progress;
mod redis_files;
mod refetch;
mod session;
mod snapshot;
pub mod stale_keys;
mod status;
mod switch;
mod synced;
pub mod takeover;
mod task;
pub mod values;

use std::io;
use std::sync::Arc;

use bailiwick_cluster::NodeCore;
use bailiwick_directory::cluster_file::Address;
use bailiwick_keyspace::codec::DecodeError;
use bailiwick_state_machine::commands::Published;

pub use discover::{check_reachable, masters_of};
pub use following::Following;
pub use progress::Master;
pub use status::{LinkPhase, MasterStatus};
pub use switch::Consent;

use crate::node_client::NodeError;
use crate::rdb_input::SourceError;
use bailiwick_settings::config::Settings;

/// Size at which a batch is sent to the log.
const BATCH_BYTES: usize = 256 << 10;

/// Maximum size of a value, command or transaction, which has to fit into a log entry.
pub const UNIT_MAX_BYTES: usize = 768 << 20;

/// What a Redis Cluster has done if keys of it are missing here, and what helps.
const RESHARDING: &str =
    "slots have moved between masters, or are moving; run 'bailiwick follow' again after the move";

/// What following needs from its node.
pub trait FollowHost: Send + Sync {
    /// The node's groups.
    fn core(&self) -> &NodeCore;
    /// The node's part in following.
    fn following(&self) -> &Following;
    /// The settings in force.
    fn settings(&self) -> Arc<Settings>;
    /// Makes the setting `replicaof` show this master.
    fn show_master(&self, master: Option<Address>);
    /// The port that the master lists for this replica.
    fn port(&self) -> u16;
    /// The id of this process in INFO.
    fn run_id(&self) -> &str;
    /// Delivers messages that were published on the master.
    fn publish(&self, messages: Vec<Published>);
}

/// Reason why following or a takeover does not go on, in words for the operator.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct FollowError(String);

type Result<T> = std::result::Result<T, FollowError>;

fn fail<T>(text: impl Into<String>) -> Result<T> {
    Err(FollowError(text.into()))
}

impl From<io::Error> for FollowError {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

impl From<NodeError> for FollowError {
    fn from(error: NodeError) -> Self {
        Self(error.to_string())
    }
}

impl From<DecodeError> for FollowError {
    fn from(error: DecodeError) -> Self {
        Self(format!("the reply of a group: {error}"))
    }
}

impl From<SourceError> for FollowError {
    fn from(error: SourceError) -> Self {
        Self(match error {
            SourceError::Checksum { file } => {
                format!("{} is damaged: its checksum is wrong", file.display())
            }
            other => other.to_string(),
        })
    }
}
