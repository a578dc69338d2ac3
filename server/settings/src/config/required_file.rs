//! The note by which a node that `bailiwick init` has set up refuses to start without a
//! configuration file.
//!
//! Such a node keeps its data beside that file, so a command that leaves the file out still finds the
//! data. The node would then serve the keys of its cluster without TLS or a password.
//!
//! *Invariant: the note has a path if and only if the last start had such a file.* Version 0.3.0
//! leaves no note, so without one, a file of `init` beside the data counts instead.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::{fs, io};

use bailiwick_replication::DataDir;

use super::error::ConfigError;
use super::{Settings, Store};

const NOTE: &str = "CONFIGURATION";
/// The name and the first words that version 0.3.0 gives the file beside the directory `data`.
const INIT_FILE: &str = "bailiwick.toml";
const INIT_HEAD: &[u8] = b"# The node of ";

impl Store {
    /// Notes in the data directory whether the next start needs a configuration file.
    ///
    /// # Errors
    /// The note cannot be written.
    pub fn note_required_file(&self, data: &DataDir) -> io::Result<()> {
        let text = match self.file().filter(|_| is_like_init(&self.load())) {
            Some(file) => [file.as_os_str().as_bytes(), b"\n"].concat(),
            None => {
                let Some(file) = required_file(data.path()) else {
                    return Ok(());
                };
                tracing::warn!(
                    file,
                    "this node last ran with another configuration; check its TLS and its password"
                );
                Vec::new()
            }
        };
        if fs::read(data.path().join(NOTE)).is_ok_and(|it| it == text) {
            return Ok(());
        }
        data.replace(NOTE, &text).map_err(io::Error::other)
    }
}

/// Refuses a start without a configuration file if the data directory needs one.
pub(super) fn check(settings: &Settings) -> Result<(), ConfigError> {
    let Some(file) = required_file(&settings.data) else {
        return Ok(());
    };
    Err(ConfigError::Usage(format!(
        "this node last ran with --config {file}, and would lose its TLS or its password without \
         that; give a configuration file, or to start it with flags only, run: truncate -s 0 {}",
        settings.data.join(NOTE).display()
    )))
}

/// Returns the path of the file that the node with this data directory needs, for messages.
fn required_file(data: &Path) -> Option<String> {
    let path = match fs::read(data.join(NOTE)) {
        Ok(note) => String::from_utf8_lossy(&note).trim_end().to_owned(),
        Err(_) => {
            let data = data.canonicalize().ok().filter(|it| it.ends_with("data"))?;
            let file = data.with_file_name(INIT_FILE);
            let is_of_init = fs::read(&file).ok()?.starts_with(INIT_HEAD);
            is_of_init.then(|| file.display().to_string())?
        }
    };
    Some(path).filter(|it| !it.is_empty())
}

/// Whether a protected member of a cluster has all of its files in one folder. No key marks the files
/// of `init`, because every version has to be able to read them.
fn is_like_init(settings: &Settings) -> bool {
    let keys = &settings.file_keys;
    let is_member = keys.cluster_file().is_some() || !settings.joining.seeds().is_empty();
    let has_users = !settings.requirepass.is_empty() || !settings.aclfile.is_empty();
    keys.is_self_contained() && is_member && (settings.tls.is_on() || has_users)
}
