//! [`MasterStatus`]: what INFO and ROLE show of a master.

use std::time::Instant;

use bailiwick_directory::cluster_file::Address;

use super::Master;

/// State of the link to a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkPhase {
    Connecting,
    /// A snapshot is being received or loaded.
    Sync,
    Connected,
}

/// A master, as its session sees it.
#[derive(Clone, Debug)]
pub struct MasterStatus {
    pub address: Address,
    pub phase: LinkPhase,
    /// Time of the last bytes of the stream, if there were any.
    pub heard_at: Option<Instant>,
    /// Empty before the first snapshot.
    pub replication_id: String,
    /// Offset up to which the stream is in the log.
    pub offset: u64,
    /// Bytes of the snapshot that have arrived.
    pub sync_read_bytes: u64,
    /// Size of the snapshot, if the master has announced it.
    pub sync_total_bytes: Option<u64>,
    /// Number of commands that failed here.
    pub failed: u64,
    /// Number of values in the snapshot that were left out or rounded.
    pub skipped: u64,
    /// Number of keys that have to be fetched again.
    pub stale: usize,
    /// True once the master has sent something that cannot be followed.
    pub is_abandoned: bool,
    /// The current obstacle, or else the first failed command or skipped value; may be empty.
    pub error: String,
}

impl LinkPhase {
    /// The word that ROLE has for it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Sync => "sync",
            Self::Connected => "connected",
        }
    }
}

impl MasterStatus {
    pub(super) fn of(master: &Master) -> Self {
        let mut status = Self {
            address: master.addresses[0].clone(),
            phase: LinkPhase::Connecting,
            heard_at: None,
            replication_id: String::new(),
            offset: 0,
            sync_read_bytes: 0,
            sync_total_bytes: None,
            failed: 0,
            skipped: 0,
            stale: master.stale.iter().len(),
            is_abandoned: false,
            error: String::new(),
        };
        status.note_logged(master);
        status
    }

    pub(super) fn note_logged(&mut self, master: &Master) {
        self.offset = master.position.as_ref().map_or(0, |it| it.offset);
        if let Some(position) = &master.position {
            self.replication_id.clone_from(&position.replication_id);
        }
        (self.failed, self.skipped) = (master.failed, master.skipped);
        self.error.clone_from(&master.first_failure);
    }

    /// Records an obstacle, and logs it unless it is the same as before.
    pub(super) fn note_obstacle(&mut self, error: &str) {
        if self.error != error {
            tracing::warn!(master = %self.address, error, "following is stalled; retrying");
            error.clone_into(&mut self.error);
        }
    }
}
