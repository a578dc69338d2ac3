//! Decides whether a node keeps its data only in memory.
//!
//! **Invariant: that is never chosen for a node whose data could be kept, or has been kept.**

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{self, Path};

use bailiwick_directory::cluster_file::NodeEntry;
use bailiwick_replication::DataDir;

use super::{ConfigError, Settings, Storage};

impl Settings {
    /// Whether the node runs alone with `storage memory` and several shards. It has a cluster and a
    /// log in `memory-dir`, but as with one shard, only the RDB file outlasts the process.
    #[must_use]
    pub fn has_memory_shards(&self) -> bool {
        self.storage == Storage::Memory && self.joining.shards > 1
    }
}

/// Chooses `storage memory` for a redis.conf that keeps nothing and has nowhere to write, and
/// refuses it where it cannot work. `entry` is the node in a cluster's file.
pub(super) fn settle(
    settings: &mut Settings,
    is_member: bool,
    entry: Option<&NodeEntry>,
) -> Result<(), ConfigError> {
    // The cluster of a node's own shards has no other node that depends on its log.
    let is_member = is_member && settings.joining.shards == 1;
    let (directives, has_log) = (&mut settings.directives, DataDir::exists(&settings.data));
    let keeps_nothing = directives.is_redis_conf
        && directives.appendonly == Some(false)
        && settings.save.is_empty();
    let is_free = !directives.has_storage && !is_member && !has_log;
    if keeps_nothing && is_free && !is_writable(&settings.data) {
        settings.storage = Storage::Memory;
    }
    if settings.storage != Storage::Memory {
        return Ok(());
    }
    directives.ignored.remove("appendonly");
    let fault = if !settings.joining.found.is_empty() {
        "with --found, each restart would begin a second cluster of the same name; found it on a \
         node with a disk, or use a cluster file"
            .to_owned()
    } else if entry.is_some_and(|entry| entry.key.is_some()) {
        "the node has a new key at each start; remove its key from the cluster's file, and give the \
         cluster a secret or certificates"
            .to_owned()
    } else if has_log && is_member {
        format!(
            "{} has the log of a node, whose data would be missing; name another directory",
            settings.data.display()
        )
    } else if has_log {
        format!(
            "{} has the log of a node, whose data would be missing; name another directory. To \
             take the data along, run SAVE on that node and put its dump.rdb there",
            settings.data.display()
        )
    } else if directives.appendonly == Some(true) {
        "appendonly yes asks for a log; remove one of the two".to_owned()
    } else {
        return Ok(());
    };
    Err(ConfigError::Usage(format!("storage memory: {fault}")))
}

/// Whether this process may create files in a directory, or create the directory.
#[must_use]
pub fn is_writable(directory: &Path) -> bool {
    let directory = path::absolute(directory).unwrap_or_default();
    let nearest = directory.ancestors().find(|it| it.exists());
    let name = nearest.and_then(|it| CString::new(it.as_os_str().as_bytes()).ok());
    // SAFETY: the name ends with a zero and lives during the call.
    name.is_none_or(|name| unsafe { libc::access(name.as_ptr(), libc::W_OK) } == 0)
}
