//! The tools that bring data in and out: `bailiwick import`, `export`, `follow`, `compare`, `backup`
//! and `restore`; and `init` and `rotate`, which keep the files of a cluster.
//!
//! The others are clients of a running node over an ordinary connection. An import splits an RDB file into
//! its keys and sends each as a RESTORE, so a cluster is no special case, and every value passes the
//! checks of that command. An export restores a snapshot (`capture`, `instant`), or reads any server
//! that speaks Redis's protocol key by key (`export`). Only if there is no running node left, it reads
//! the data directory of a stopped one.
//!
//! Failures stop the run with an error. A key that the node refuses does not: it is counted,
//! and the first ones are reported with their place in the file. The exit code distinguishes all
//! this from a run without losses.
//!
//! There are no parallel connections, since a single one saturates a node's log with pipelines.

#![forbid(unsafe_code)]

mod backup_tool;
mod capture;
mod compare;
mod export;
mod export_file;
mod follow;
mod from_data;
mod import;
mod init;
mod instant;
mod key_history;
mod progress;
mod reading;
mod restore;
mod scanning;

use anyhow::Result;
use bailiwick_runtime::threads;
use bailiwick_settings::config::{BackupArgs, ExportArgs, ImportArgs, RestoreArgs};

pub use compare::compare;
pub use follow::follow;
pub use init::{init, rotate};

/// Result of a run that was completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    /// Everything was transferred.
    Whole,
    /// Something was left out; the first losses have been reported, and all are counted.
    Partial,
}

/// Imports a file and reports on standard error.
///
/// # Errors
/// A file, a backup or the node fails.
pub fn import(args: &ImportArgs) -> Result<Completion> {
    import::run(args)
}

/// Exports to a file and reports on standard error.
///
/// # Errors
/// A file, a backup or the node fails. The file is then unchanged.
pub fn export(args: &ExportArgs) -> Result<Completion> {
    with_stack_for_scripts(|| export::run(args))
}

/// Lists, verifies or takes a backup.
///
/// # Errors
/// A file, a backup or the node fails.
pub fn backup(args: &BackupArgs) -> Result<Completion> {
    with_stack_for_scripts(|| backup_tool::run(args))
}

/// Restores a moment and reports on standard error.
///
/// # Errors
/// A file, a backup or the node fails.
pub fn restore(args: &RestoreArgs) -> Result<Completion> {
    with_stack_for_scripts(|| restore::run(args))
}

/// Replaying a log runs its scripts.
fn with_stack_for_scripts(run: impl FnOnce() -> Result<Completion> + Send) -> Result<Completion> {
    std::thread::scope(|scope| {
        let thread = threads::spawn_scoped(scope, "tool", run)?;
        thread.join().expect("a panic ends the process")
    })
}

/// Formats an error with its causes, leaving out those that its own text already has.
#[must_use]
pub fn describe(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Quotes a word for a shell, if it needs that.
fn shell_word(word: impl AsRef<[u8]>) -> String {
    let word = word.as_ref();
    let is_plain = |it: &u8| it.is_ascii_alphanumeric() || b"/:._-=,".contains(it);
    match str::from_utf8(word) {
        Ok(text) if !word.is_empty() && word.iter().all(is_plain) => text.to_owned(),
        Ok(text) if !text.contains(char::is_control) => {
            format!("'{}'", text.replace('\'', "'\\''"))
        }
        _ => format!("$'{}'", word.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_gets_back_each_word() {
        let words = [&b"user:1"[..], b"", b"it's", b"k:\xff'", b"a\nb"];
        let quoted = ["user:1", "''", r"'it'\''s'", r"$'k:\xff\''", r"$'a\nb'"];
        assert_eq!(words.map(shell_word), quoted);
    }
}
