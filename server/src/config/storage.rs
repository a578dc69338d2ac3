//! Decides whether a node keeps its data only in memory.
//!
//! **Invariant: that is never chosen for a node whose data could be kept, or has been kept.**

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{self, Path};

use bailiwick_replication::DataDir;

use super::{ConfigError, Settings, Storage};

/// Chooses `storage memory` for a redis.conf that keeps nothing and has nowhere to write, and
/// refuses it where it cannot work.
pub(super) fn settle(settings: &mut Settings, is_member: bool) -> Result<(), ConfigError> {
    let (directives, has_log) = (&mut settings.directives, DataDir::exists(&settings.data));
    let keeps_nothing = directives.is_redis_conf
        && directives.appendonly == Some(false)
        && settings.save.is_empty();
    let is_free = !directives.has_storage && !is_member && !has_log;
    if keeps_nothing && is_free && !is_writable(&settings.data) {
        settings.storage = Storage::Memory;
    }
    if settings.storage == Storage::Disk {
        return Ok(());
    }
    directives.ignored.remove("appendonly");
    let fault = if is_member {
        "only a node that runs alone can do without a log; leave it out, or the settings of the \
         cluster"
            .to_owned()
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
