//! Configuration in the form of redis-server: a `redis.conf`, standard input, and flags that are
//! further lines of that file.
//!
//! A directive is looked up in the table of parameters, so every setting is a directive without
//! further ado. This module adds what the table cannot express: includes, users, renamed commands,
//! repeated lines, and the defaults that a `redis.conf` relies on.
//!
//! **Invariant: no directive is dropped silently.** It takes effect, or is noted in
//! [`Directives::ignored`] for the log, or stops the start with its file, line and reason.

mod command_line;
mod include;
mod modules;
mod reader;
mod renames;
mod rewrite;
mod syntax;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bailiwick_state_machine::acl::Rules;

pub(super) use command_line::CommandLine;
pub(super) use reader::DirectiveReader;
pub use renames::{Renamed, Renames};
pub(super) use rewrite::rewrite;

use super::parameter::all;
use super::{ConfigError, Section, Settings, find};

/// Defaults of redis-server that differ from ours, and on which its files rely.
const DEFAULTS: &[(&str, &str)] = &[
    ("bind", "* -::*"),
    ("rdb", "yes"),
    ("save", "3600 1 300 100 60 10000"),
];

/// What directives say beyond the table of parameters. It does not change while the node runs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Directives {
    /// True if the node was started like redis-server.
    pub is_redis_conf: bool,
    /// Whether Redis keeps an append-only file with this configuration, if that is known.
    pub appendonly: Option<bool>,
    /// True if there is a directive `storage`.
    pub has_storage: bool,
    /// The directory of `dir`, to which other paths are relative.
    pub working_directory: Option<PathBuf>,
    /// The users of `user` lines.
    pub users: BTreeMap<String, Rules>,
    /// The names of `rename-command` lines.
    pub renames: Renames,
    /// Directives that were given and have no effect, by name.
    pub ignored: BTreeMap<&'static str, Ignored>,
    /// The working directory at the start, to which the first `dir` is relative.
    started_in: PathBuf,
    in_cluster: bool,
}

/// A directive without effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ignored {
    pub reason: &'static str,
    /// True if it asks for something else than the default, so that somebody may rely on it.
    pub is_deliberate: bool,
}

/// Returns the settings of an empty `redis.conf`.
pub(super) fn defaults(started_in: &Path, in_cluster: bool) -> Settings {
    let mut settings = Settings {
        data: started_in.to_owned(),
        directives: Directives {
            is_redis_conf: true,
            appendonly: Some(false),
            started_in: started_in.to_owned(),
            in_cluster,
            ..Directives::default()
        },
        ..Settings::default()
    };
    // The cluster's file says where its nodes listen.
    for (name, value) in DEFAULTS.iter().filter(|it| !(in_cluster && it.0 == "bind")) {
        if let Some((row, _)) = find(name) {
            row.apply(&mut settings, value)
                .expect("a default is a value, as the tests check");
        }
    }
    settings
}

/// Returns the settings that the file of a running node gives now.
pub(super) fn read_again(path: &Path, running: &Directives) -> Result<Settings, ConfigError> {
    let mut reader = running.reader();
    reader.read_file(path)?;
    Ok(reader.settings)
}

/// Refuses directives that contradict each other.
pub(super) fn check(settings: &Settings) -> Result<(), ConfigError> {
    let listens =
        settings.has_plain_port() || settings.tls.is_on() || !settings.unixsocket.is_empty();
    let fault = if !settings.aclfile.is_empty() && !settings.directives.users.is_empty() {
        "user: users cannot be both here and in an aclfile; move these lines into that file"
    } else if !listens {
        "port 0: the node would not listen anywhere; set port, tls-port or unixsocket"
    } else {
        return Ok(());
    };
    Err(ConfigError::Usage(fault.to_owned()))
}

impl Settings {
    /// Logs what was given at the start and has no effect, whichever way it came.
    pub fn log_ignored(&self) {
        let mut ignored = self.without_effect(|_| true);
        ignored.extend(&self.directives.ignored);
        log(&ignored);
    }

    /// Logs those of the parameters that have just been set that have no effect.
    pub fn log_ignored_among(&self, names: &[&str]) {
        log(&self.without_effect(|name| names.contains(&name)));
    }

    /// Returns the inert parameters that do not have their defaults.
    fn without_effect(&self, is_meant: impl Fn(&str) -> bool) -> BTreeMap<&'static str, Ignored> {
        let inert = all().filter(|row| row.section == Section::Inert && is_meant(row.name));
        let deliberate = |reason| Ignored {
            reason,
            is_deliberate: true,
        };
        inert
            // With `storage memory`, that one is not the default, and is in effect.
            .filter(|row| row.value(self) != row.default && row.name != "appendonly")
            .map(|row| (row.name, deliberate(row.summary)))
            .collect()
    }
}

/// Logs a line for each reason.
fn log(ignored: &BTreeMap<&'static str, Ignored>) {
    let mut by_reason: BTreeMap<Ignored, Vec<&str>> = BTreeMap::new();
    for (name, ignored) in ignored {
        by_reason.entry(*ignored).or_default().push(name);
    }
    for (ignored, names) in by_reason {
        let (directives, reason) = (names.join(" "), ignored.reason);
        if ignored.is_deliberate {
            tracing::warn!(directives, reason, "accepted without effect");
        } else {
            tracing::info!(directives, reason, "accepted without effect");
        }
    }
}

impl Directives {
    /// Returns the names of the directives that differ in `other`.
    pub(super) fn changed_in(&self, other: &Self) -> impl Iterator<Item = &'static str> + use<> {
        let users = (self.users != other.users).then_some("user");
        let renames = (self.renames != other.renames).then_some("rename-command");
        users.into_iter().chain(renames)
    }

    /// Returns a path of the command line in a form whose meaning `dir` does not change.
    pub(super) fn before_dir(&self, path: &Path) -> PathBuf {
        self.started_in.join(path)
    }

    /// Returns a reader that begins like the one that read these directives.
    fn reader(&self) -> DirectiveReader {
        DirectiveReader::new(defaults(&self.started_in, self.in_cluster))
    }
}
