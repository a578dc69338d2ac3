//! The note by which a node that `bailiwick init` has set up refuses to start without a
//! configuration file.
//!
//! Such a node keeps its data beside that file, so a command that leaves the file out still finds the
//! data. The node would then serve the keys of its cluster without TLS or a password.
//!
//! *Invariant: the note exists if and only if the last start had such a file.* It holds that file's
//! path, which only serves the error message.

use std::os::unix::ffi::OsStrExt as _;
use std::{fs, io};

use bailiwick_replication::DataDir;

use super::error::ConfigError;
use super::{Settings, Store};

const NOTE: &str = "CONFIGURATION";

impl Store {
    /// Notes in the data directory whether the next start needs a configuration file.
    ///
    /// # Errors
    /// The note cannot be written or removed.
    pub fn note_required_file(&self, data: &DataDir) -> io::Result<()> {
        let note = data.path().join(NOTE);
        let required = self.file().filter(|_| is_like_init(&self.load()));
        let wanted = required.map(|file| [file.as_os_str().as_bytes(), b"\n"].concat());
        match wanted {
            _ if wanted == fs::read(&note).ok() => Ok(()),
            Some(text) => data.replace(NOTE, &text).map_err(io::Error::other),
            None => fs::remove_file(note),
        }
    }
}

/// Refuses a start without a configuration file if the data directory has the note.
pub(super) fn check(settings: &Settings) -> Result<(), ConfigError> {
    let note = settings.data.join(NOTE);
    if !note.exists() {
        return Ok(());
    }
    let file = fs::read(&note).unwrap_or_default();
    Err(ConfigError::Usage(format!(
        "this node last ran with --config {}, and would lose its TLS or its password without that; \
         give a configuration file, or remove {} to start it with flags only",
        String::from_utf8_lossy(&file).trim_end(),
        note.display()
    )))
}

/// Whether a protected member of a cluster has all of its files in one folder. No key marks the files
/// of `init`, because every version has to be able to read them.
fn is_like_init(settings: &Settings) -> bool {
    let keys = &settings.file_keys;
    let is_member = keys.cluster_file().is_some() || !settings.joining.seeds().is_empty();
    let has_users = !settings.requirepass.is_empty() || !settings.aclfile.is_empty();
    keys.is_self_contained() && is_member && (settings.tls.is_on() || has_users)
}
