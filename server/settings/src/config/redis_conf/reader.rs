//! Applies directives to settings in the order in which they come; the last one wins.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, UdpSocket};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use bailiwick_directory::cluster_file::Address;
use bailiwick_directory::text_file;
use bailiwick_state_machine::acl::Rules;
use bailiwick_state_machine::commands;

use super::{Ignored, include, modules, syntax};
use crate::config::error::report_unresolved;
use crate::config::value::Value as _;
use crate::config::{ConfigError, Invalid, Kind, Parameter, Section, Settings, file, find};

/// Maximum depth of includes.
const DEPTH_MAX: usize = 16;
/// Maximum size of a file; the commented original has a tenth of a megabyte.
const FILE_MAX_BYTES: u64 = 64 << 20;

/// Directives that are no parameters.
const STATEMENTS: &[&str] = &[
    "include",
    "loadmodule",
    "rename-command",
    "sentinel",
    "user",
];

/// Directives that Redis or Valkey read, but leave out of `CONFIG GET *`.
const UNLISTED: &str = "client-default-resp cluster-message-gossip-perc cluster-ping-interval \
    cluster-slot-migration-max-archived-tasks cluster-slot-migration-sync-buffer-drain-timeout \
    debug-context enable-debug-assert events-per-io-thread gopher-enabled io-threads-always-active \
    key-load-delay lazyexpire-nested-arbitrary-keys list-max-ziplist-entries list-max-ziplist-value \
    loading-process-events-interval-bytes lua-enable-deprecated-api lua-enable-insecure-api \
    lua-replicate-commands min-io-threads-avoid-copy-reply min-string-size-avoid-copy-reply \
    min-string-size-avoid-copy-reply-threaded rdb-key-save-delay repl-rdb-channel req-res-logfile \
    use-exit-on-panic watchdog-period";

/// Commands that hardened configurations disable, and that this server may lack anyway. Other
/// unknown names are refused: a misspelled FLUSHALL would stay available.
const FOREIGN_COMMANDS: &str = "commandlog failover hotkeys migrate module pfdebug psync replconf \
    restore-asking sflush trimslots";

/// Whether there is a directive of this name that is not a parameter.
pub(super) fn is_statement(name: &str) -> bool {
    STATEMENTS.contains(&name) || UNLISTED.split(' ').any(|known| known == name)
}

/// Settings to which directives are being applied.
pub(in crate::config) struct DirectiveReader {
    pub(in crate::config) settings: Settings,
    /// The parameters that directives have set.
    pub(in crate::config) subjects: Vec<&'static str>,
    /// True if the node is starting, and so waits for the host names in `bind`.
    pub(in crate::config) is_starting: bool,
    /// The values of the `save` lines so far, which add up.
    save_points: Vec<u8>,
    /// The rules of the `user` lines so far, whose meaning a later directive may change.
    user_lines: BTreeMap<String, Vec<Vec<u8>>>,
    depth: usize,
}

impl DirectiveReader {
    pub(in crate::config) fn new(settings: Settings) -> Self {
        Self {
            settings,
            subjects: Vec::new(),
            save_points: Vec::new(),
            user_lines: BTreeMap::new(),
            is_starting: false,
            depth: 0,
        }
    }

    pub(in crate::config) fn read_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let mut file = File::open(path).map_err(|error| unreadable(path, &error))?;
        self.read(&mut file, path)
    }

    /// Applies all lines of `source`; `name` is for messages.
    pub(super) fn read(&mut self, source: &mut dyn Read, name: &Path) -> Result<(), ConfigError> {
        let mut bytes = Vec::new();
        let read = source.take(FILE_MAX_BYTES).read_to_end(&mut bytes);
        if read.map_err(|error| unreadable(name, &error))? as u64 == FILE_MAX_BYTES {
            return Err(unreadable(name, &io::ErrorKind::FileTooLarge.into()));
        }
        let place = |line: usize| format!("{} line {line}: ", name.display());
        let fault = |line, text: &str| ConfigError::Usage(place(line) + text);
        let text = text_file::decode(bytes).map_err(|it| fault(it.line, &it.to_string()))?;
        for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
            let unbalanced = || fault(number, "a quote is not closed, or not followed by a space");
            self.apply(&syntax::split(line).ok_or_else(unbalanced)?, &place(number))?;
        }
        Ok(())
    }

    /// Applies a directive; messages begin with `place`.
    pub(super) fn apply(&mut self, directive: &[Vec<u8>], place: &str) -> Result<(), ConfigError> {
        let Some((name, words)) = directive.split_first() else {
            return Ok(());
        };
        let name = syntax::name_of(name);
        let shown = name.escape_default().to_string();
        let fault = |reason: String| ConfigError::Usage(format!("{place}{shown:.80}: {reason}"));
        let refuse = |reason: &str| Err(reason.to_owned());
        if name == "bind" && self.is_starting {
            let text = syntax::name_of(&words.join(&b' '));
            for host in text.split(' ').filter_map(host_name) {
                let place = format!("{place}bind: ");
                host.resolve_at_start(report_unresolved)
                    .map_err(|source| ConfigError::Unresolved { place, source })?;
            }
        }
        let applied = match (name.as_str(), words) {
            ("include", [pattern]) => return self.include(path_of(pattern), &fault),
            ("include", _) => refuse("expected one path"),
            ("user", [name, rules @ ..]) => self.add_user(name, rules),
            ("user", _) => refuse("expected a name and rules"),
            ("rename-command", [old, new]) => self.rename(old, new),
            ("rename-command", _) => refuse("expected a command, and its new name or \"\""),
            ("loadmodule", [path, arguments @ ..]) => modules::judge(path, arguments)
                .map(|it| self.settings.directives.ignored.extend([it])),
            ("loadmodule", _) => refuse("expected a path"),
            ("sentinel", _) => refuse(
                "a node cannot watch other servers, and groups replace their leaders themselves; \
                 start it with the file of a server, and give it a sentinel-port",
            ),
            _ => self.set(&name, words),
        };
        applied.map_err(fault)
    }

    /// Returns the directory to which paths are relative at this point.
    fn directory(&self) -> &Path {
        let directives = &self.settings.directives;
        let changed = directives.working_directory.as_ref();
        changed.unwrap_or(&directives.started_in)
    }

    fn include(
        &mut self,
        pattern: &Path,
        fault: &dyn Fn(String) -> ConfigError,
    ) -> Result<(), ConfigError> {
        if self.depth == DEPTH_MAX {
            return Err(fault(format!(
                "{DEPTH_MAX} levels deep; does a file include itself?"
            )));
        }
        let failed = |path: &Path, error| fault(unreadable(path, &error).to_string());
        self.depth += 1;
        for path in include::expand(self.directory(), pattern).map_err(|it| failed(pattern, it))? {
            self.read(
                &mut File::open(&path).map_err(|it| failed(&path, it))?,
                &path,
            )?;
        }
        self.depth -= 1;
        Ok(())
    }

    fn add_user(&mut self, name: &[u8], rules: &[Vec<u8>]) -> Result<(), String> {
        let is_name =
            |name: &&str| !name.is_empty() && !name.contains([' ', '\t', '\r', '\n', '\0']);
        let name = str::from_utf8(name).ok().filter(is_name);
        let name = name.ok_or("expected a name in UTF-8 without spaces")?;
        self.user_lines.insert(name.to_owned(), rules.to_vec());
        let rules = Rules::default()
            .changed(self.settings.default_channels.complete(rules, true).iter())
            .map_err(|error| error.to_string())?;
        self.settings
            .directives
            .users
            .insert(name.to_owned(), rules);
        Ok(())
    }

    fn rename(&mut self, old: &[u8], new: &[u8]) -> Result<(), String> {
        let foreign = FOREIGN_COMMANDS
            .split(' ')
            .find(|it| *it == syntax::name_of(old));
        if let Some(name) = foreign.filter(|_| commands::find(old).is_none()) {
            self.ignore(
                name,
                "rename-command: this server has no such command",
                false,
            );
            return Ok(());
        }
        self.settings.directives.renames.rename(old, new)
    }

    fn set(&mut self, name: &str, words: &[Vec<u8>]) -> Result<(), String> {
        let Some((row, _)) = find(name) else {
            if let Some(ignored) = modules::judge_setting(name) {
                self.settings.directives.ignored.extend([ignored]);
                return Ok(());
            }
            let unlisted = UNLISTED.split(' ').find(|known| *known == name);
            let name = unlisted.ok_or_else(|| format!("unknown directive{}", file::hint(name)))?;
            self.ignore(name, "Obsolete, or about the internals of Redis", false);
            return Ok(());
        };
        // The words are not repeated here: they may be a password.
        match words {
            [] if row.name != "save" => return Err("expected a value".to_owned()),
            [first, _, ..] if first == b"=" => {
                return Err("expected no =; a file in TOML is given with --config".to_owned());
            }
            [_, _, ..] if !syntax::is_list(row.name) => {
                let advice = "put quotes around spaces, and comments on lines of their own";
                return Err(format!("expected one value; {advice}"));
            }
            _ => {}
        }
        let value = words.join(&b' ');
        self.subjects.push(row.subject());
        self.set_value(row, &value).map_err(|reason| match reason {
            Invalid::Only(only) => format!("only {only:?} is supported. {}", row.summary),
            _ if str::from_utf8(&value).is_err() => "expected text in UTF-8".to_owned(),
            _ => format!(
                "expected {}, not \"{}\"",
                row.kind.expected(),
                value.escape_ascii()
            ),
        })?;
        if row.name == "acl-pubsub-default" {
            for (name, rules) in self.user_lines.clone() {
                self.add_user(name.as_bytes(), &rules)?;
            }
        }
        Ok(())
    }

    /// Sets a parameter, also to the values that redis-server takes and the table does not.
    fn set_value(&mut self, row: &Parameter, value: &[u8]) -> Result<(), Invalid> {
        let text = syntax::name_of(value);
        self.settings.directives.has_storage |= row.name == "storage";
        let value = match (row.name, text.as_str()) {
            ("appendonly", _) => {
                let is_on = bool::parse(&text, &Kind::Switch)?;
                self.settings.directives.appendonly = Some(is_on);
                self.ignore(row.name, row.summary, !is_on);
                return Ok(());
            }
            ("dbfilename", "")
            | ("log-format", "legacy" | "logfmt")
            | ("tcp-backlog" | "hz", "0") => {
                self.ignore(
                    row.name,
                    "The default is used instead of this value",
                    text != "legacy",
                );
                row.default.into()
            }
            ("hz", _) if text.parse::<u32>().is_ok_and(|hz| hz > 500) => b"500".to_vec(),
            ("tls-protocols", _) if text.split(' ').any(is_old_tls) => {
                self.ignore(row.name, "Versions below TLSv1.2 are never offered", true);
                let rest: Vec<_> = text.split(' ').filter(|it| !is_old_tls(it)).collect();
                rest.join(" ").replace("tls", "TLS").into()
            }
            ("bind", _) => text
                .split(' ')
                .map(resolve)
                .collect::<Vec<_>>()
                .join(" ")
                .into(),
            ("dir", _) if !value.is_empty() && self.settings.directives.is_redis_conf => {
                self.settings.data = self.directory().join(path_of(value)).components().collect();
                self.settings.directives.working_directory = Some(self.settings.data.clone());
                return Ok(());
            }
            ("save", _) => {
                let before: &[u8] = if value.is_empty() {
                    &[]
                } else {
                    &self.save_points
                };
                self.save_points = [before, value].join(&b' ').trim_ascii().to_vec();
                self.save_points.clone()
            }
            _ => value.to_vec(),
        };
        row.apply_bytes(&mut self.settings, &value)?;
        if row.section == Section::Inert {
            self.ignore(
                row.name,
                row.summary,
                row.value(&self.settings) != row.default,
            );
        }
        Ok(())
    }

    fn ignore(&mut self, name: &'static str, reason: &'static str, is_deliberate: bool) {
        let ignored = Ignored {
            reason,
            is_deliberate,
        };
        self.settings.directives.ignored.insert(name, ignored);
    }
}

/// The host name in a word of `bind`, with an arbitrary port.
fn host_name(word: &str) -> Option<Address> {
    let host = word.strip_prefix('-').unwrap_or(word);
    Address::of(host, 1).filter(|_| {
        host != "localhost" && !host.contains(':') && host.contains(char::is_alphabetic)
    })
}

/// Replaces a host name in `bind` by an address of it that this machine has, preferably IPv4. Any
/// other word is left to the parameter.
fn resolve(word: &str) -> String {
    let sign = if word.starts_with('-') { "-" } else { "" };
    let addresses = host_name(word).and_then(|host| host.resolve().ok());
    let ips = addresses.into_iter().flatten().map(|address| address.ip());
    let is_foreign = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_err();
    ips.min_by_key(|ip| (is_foreign(*ip), ip.is_ipv6()))
        .map_or_else(|| word.to_owned(), |ip| format!("{sign}{ip}"))
}

fn is_old_tls(version: &str) -> bool {
    matches!(version, "tlsv1" | "tlsv1.1")
}

fn path_of(word: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(word))
}

fn unreadable(path: &Path, error: &io::Error) -> ConfigError {
    ConfigError::Usage(format!("cannot read {}: {error}", path.display()))
}
