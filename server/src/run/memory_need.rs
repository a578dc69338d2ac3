//! Warns a node whose log is in memory that it may outgrow its container or machine.
//!
//! Files on a tmpfs count against the limit of the process that writes them, and cannot be dropped
//! like cached ones. The figures are those of the manual.

use bailiwick_replication::DataDir;
use bailiwick_settings::config::Settings;
use bailiwick_settings::system;

const MB: u64 = 1 << 20;

/// Logs how much memory the node needs, if that is more than it can have.
pub(super) fn check(settings: &Settings, data: &DataDir) {
    let tmpfs = system::tmpfs_bytes(data.path());
    let Some(tmpfs_bytes) = tmpfs.filter(|_| settings.maxmemory_bytes > 0) else {
        return;
    };
    let maxmemory_mb = settings.maxmemory_bytes.div_ceil(MB);
    let process_mb = maxmemory_mb * 3 / 2 + 256;
    let (place, files_mb) = match data.is_in_memory() {
        true => ("memory-dir", maxmemory_mb * 3 + 200),
        // The node takes it for a disk, and keeps more checkpoints and a longer log.
        false => {
            let log_mb = (maxmemory_mb * 4).max(256);
            ("the data directory", maxmemory_mb * 4 + log_mb * 2)
        }
    };
    let needed_mb = process_mb + files_mb.min(tmpfs_bytes / MB);
    let usable_mb = system::usable_memory_bytes() / MB;
    if needed_mb > usable_mb {
        tracing::warn!(
            "this node needs {needed_mb} MB of memory, because the files in {place} count too, but \
             it can have only {usable_mb} MB and may be killed; raise that limit, lower maxmemory, \
             or keep the log on a disk"
        );
    }
}
