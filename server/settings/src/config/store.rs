//! The settings of a running node: many readers, changed as a whole.

mod cluster_values;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use bailiwick_directory::cluster_file::{Address, Cluster};
use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Thresholds;
use bailiwick_replication::NodeId;
use bailiwick_state_machine::acl::Rules;
use bailiwick_state_machine::commands::CommandError;
use parking_lot::Mutex;

use super::error::ConfigError;
use super::parameter::{Changes, Parameter, Section, all, find};
use super::{Settings, cluster_flags, file, redis_conf, tls};
use crate::open_files;
use cluster_values::ClusterLayer;
pub use cluster_values::{ClusterValues, Deviations};

/// The node's settings and the file they came from.
///
/// Invariant: `version` counts the changes to `current`, and is raised after the swap. A thread
/// that sees version n therefore loads settings at least as new as change n. So it may keep a copy
/// of what it needs, and load again when the version has moved.
#[derive(Debug)]
pub struct Store {
    current: ArcSwap<Settings>,
    version: AtomicU64,
    /// The number of databases in force; 0 if unknown. The settings keep the one that was asked for.
    databases: AtomicUsize,
    /// True while the setting `shards` has no effect.
    pub ignores_shards: AtomicBool,
    /// Thresholds that the node has accepted, and that wait for the groups or for their level.
    pub pending_thresholds: Mutex<BTreeMap<&'static str, i64>>,
    /// The number of shards in force while it has none; otherwise 0.
    shards: AtomicUsize,
    /// Held during a change or a rewrite.
    writer: Mutex<()>,
    file: Option<PathBuf>,
    origin: Mutex<Origin>,
    layer: Mutex<ClusterLayer>,
    cluster: ArcSwapOption<(Arc<Cluster>, NodeId)>,
    cluster_file: Option<PathBuf>,
}

/// The file's settings when it was last read, and the parameters set by flags, which override the
/// file.
#[derive(Debug)]
struct Origin {
    read: Settings,
    flags: Vec<&'static str>,
}

/// Result of reading the file again, as names of parameters.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// Parameters that have a new value.
    pub changed: Vec<&'static str>,
    /// Parameters that can only change with a restart.
    pub at_start: Vec<&'static str>,
    /// Parameters that stay as flags set them.
    pub overruled: Vec<&'static str>,
    /// Parameters that stay as the cluster sets them.
    pub hidden: Vec<&'static str>,
}

impl Store {
    /// Creates a store with these settings, and the file that `CONFIG REWRITE` writes.
    #[must_use]
    pub fn new(settings: Settings, file: Option<PathBuf>) -> Self {
        Self {
            origin: Mutex::new(Origin {
                read: settings.clone(),
                flags: Vec::new(),
            }),
            current: ArcSwap::from_pointee(settings),
            version: AtomicU64::new(0),
            databases: AtomicUsize::new(0),
            pending_thresholds: Mutex::default(),
            ignores_shards: AtomicBool::new(false),
            shards: AtomicUsize::new(0),
            writer: Mutex::new(()),
            layer: Mutex::default(),
            file,
            cluster: ArcSwapOption::empty(),
            cluster_file: None,
        }
    }

    /// Adds the settings that the file alone gives, and the parameters that flags have set.
    #[must_use]
    pub fn read_from(self, read: Settings, flags: Vec<&'static str>) -> Self {
        Self {
            origin: Mutex::new(Origin { read, flags }),
            ..self
        }
    }

    /// Creates the settings of a cluster's node, with its data in `directory`, and changed by
    /// `adjust`.
    ///
    /// # Errors
    /// The node's client address cannot be resolved.
    pub fn for_member(
        cluster: &Cluster,
        node: NodeId,
        directory: PathBuf,
        adjust: impl FnOnce(&mut Settings),
    ) -> Result<Self, ConfigError> {
        let mut settings = Settings {
            data: directory,
            ..Settings::default()
        };
        adjust(&mut settings);
        let entry = cluster
            .node(node)
            .ok_or_else(|| ConfigError::Usage(format!("the cluster has no node {node}")))?;
        cluster_flags::listen(&mut settings, entry, &[])?;
        tls::settle_ports(&mut settings, true)?;
        Ok(Self::new(settings, None).in_cluster(Some((cluster.clone(), node))))
    }

    /// Sets the cluster and which of its nodes this is.
    #[must_use]
    pub fn in_cluster(self, cluster: Option<(Cluster, NodeId)>) -> Self {
        if let Some((cluster, node)) = cluster {
            self.set_cluster(Arc::new(cluster), node);
        }
        self
    }

    /// Notes that the node has entered a cluster, or that its nodes have changed.
    pub fn set_cluster(&self, cluster: Arc<Cluster>, node: NodeId) {
        self.cluster.store(Some(Arc::new((cluster, node))));
    }

    /// Sets the file from which the cluster was read.
    #[must_use]
    pub fn with_cluster_file(self, cluster_file: Option<PathBuf>) -> Self {
        Self {
            cluster_file,
            ..self
        }
    }

    /// Returns the file from which the cluster was read.
    #[must_use]
    pub fn cluster_file(&self) -> Option<&std::path::Path> {
        self.cluster_file.as_deref()
    }

    /// Returns the cluster and which of its nodes this is; `None` for a node that runs alone.
    #[must_use]
    pub fn cluster(&self) -> Option<(Arc<Cluster>, NodeId)> {
        self.cluster.load().as_deref().cloned()
    }

    /// Returns the current settings, for a short look.
    #[inline]
    pub fn load(&self) -> Guard<Arc<Settings>> {
        self.current.load()
    }

    /// Returns the current settings, to keep.
    #[must_use]
    pub fn load_full(&self) -> Arc<Settings> {
        self.current.load_full()
    }

    /// Calls `act` with the current settings, and holds up changes until it returns. So it cannot
    /// overwrite the effect of a newer `CONFIG SET`.
    pub fn while_unchanged<T>(&self, act: impl FnOnce(&Settings) -> T) -> T {
        let _writer = self.writer.lock();
        act(&self.load_full())
    }

    /// Returns the number of changes so far.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns the file that the node was started with.
    #[must_use]
    pub fn file(&self) -> Option<&std::path::Path> {
        self.file.as_deref()
    }

    /// `CONFIG GET`: writes a map of the parameters that match any of `patterns` (the command's
    /// arguments). `matches` is called with a pattern in lower case and a name.
    pub fn write_get(
        &self,
        patterns: Args<'_>,
        encoder: &mut Encoder<'_>,
        matches: impl Fn(&[u8], &[u8]) -> bool,
    ) {
        let mut settings = in_force(&self.load());
        if let databases @ 1.. = self.databases.load(Ordering::Relaxed) {
            settings.databases = databases;
        }
        if let shards @ 1.. = self.shards.load(Ordering::Relaxed) {
            settings.joining.shards = shards;
        }
        let mut found: Vec<(Vec<u8>, &'static str, &'static Parameter)> = Vec::new();
        let mut add = |shown: &[u8], name: &'static str, row: &'static Parameter| {
            if found.iter().all(|(_, known, _)| *known != name) {
                found.push((shown.to_vec(), name, row));
            }
        };
        for pattern in patterns.iter() {
            if pattern.iter().any(|byte| b"*?[\\".contains(byte)) {
                let pattern = pattern.to_ascii_lowercase();
                for row in all() {
                    let names = row
                        .names()
                        .filter(|name| matches(&pattern, name.as_bytes()));
                    names.for_each(|name| add(name.as_bytes(), name, row));
                }
            } else if let Some((row, name)) = std::str::from_utf8(pattern).ok().and_then(find) {
                // A name without a wildcard is returned as it was spelled.
                add(pattern, name, row);
            }
        }
        encoder.map(found.len());
        for (shown, _, row) in found {
            encoder.bulk(&shown);
            encoder.bulk(&row.value_bytes(&mut settings));
        }
    }

    /// `CONFIG SET` with the pairs in `args`: all of them or none. Returns the parameters that were
    /// set, so that the caller can act on the changes.
    ///
    /// # Errors
    /// A name that is unknown, repeated or cannot change at run time, or an invalid value.
    pub fn set(&self, args: Args<'_>) -> Result<Vec<&'static Parameter>, CommandError> {
        self.set_after(args, |_, _| Ok(()))
    }

    /// Like [`Store::set`], with a last step before the new settings are in force. It gets them and
    /// the changed parameters, and can refuse them with the name of one and a reason.
    ///
    /// # Errors
    /// As [`Store::set`], or the last step refuses.
    pub fn set_after(
        &self,
        args: Args<'_>,
        last: impl FnOnce(&Settings, &[&'static Parameter]) -> Result<(), (&'static str, String)>,
    ) -> Result<Vec<&'static Parameter>, CommandError> {
        let _writer = self.writer.lock();
        let (settings, changes) = self.changed_by(args)?;
        if let Some((_, name, _)) = changes.iter().find(|(row, ..)| row.name == "max-clients") {
            make_room_for_clients(&settings).map_err(|reason| failed(name, &reason))?;
        }
        let rows: Vec<_> = changes.into_iter().map(|(row, _, _)| row).collect();
        last(&settings, &rows).map_err(|(name, reason)| failed(name, &reason))?;
        settings.log_ignored_among(&rows.iter().map(|row| row.name).collect::<Vec<_>>());
        self.layer.lock().override_here(&rows);
        self.current.store(Arc::new(settings));
        self.version.fetch_add(1, Ordering::Release);
        Ok(rows)
    }

    /// Checks the pairs in `args`, and changes nothing.
    ///
    /// # Errors
    /// As [`Store::set`].
    pub fn check(&self, args: Args<'_>) -> Result<(), CommandError> {
        self.changed_by(args).map(drop)
    }

    fn changed_by<'a>(&self, args: Args<'a>) -> Result<(Settings, Vec<Change<'a>>), CommandError> {
        let mut settings = Settings::clone(&self.load());
        let changes = changes(args, &settings)?;
        for (row, name, value) in &changes {
            if self.is_fixed_by_cluster(row) && !is_so(row, value, &settings) {
                return Err(failed(
                    name,
                    "in a cluster, this changes only with a restart",
                ));
            }
            set_value(row, value, &mut settings).map_err(|reason| failed(name, &reason))?;
        }
        Ok((settings, changes))
    }

    /// Reads the file again and applies the parameters that have changed in it since it was last
    /// read, as far as they can change while the node runs. A value from `CONFIG SET` stays unless
    /// the file has changed that parameter. Without a file nothing changes.
    ///
    /// # Errors
    /// The file cannot be read, or something in it is wrong, or `check` refuses the new settings;
    /// nothing changes then.
    pub fn reload(
        &self,
        check: impl FnOnce(&Settings) -> Result<(), String>,
    ) -> Result<Reloaded, ConfigError> {
        let mut reloaded = Reloaded::default();
        let Some(path) = &self.file else {
            return Ok(reloaded);
        };
        let mut read = Settings::default();
        match &self.load().directives {
            directives if directives.is_redis_conf => {
                read = redis_conf::read_again(path, directives)?
            }
            _ => file::read(path, &mut read)?,
        }
        let _writer = self.writer.lock();
        let mut origin = self.origin.lock();
        let mut layer = self.layer.lock().clone();
        let mut settings = Settings::clone(&self.load());
        for row in all().filter(|row| row.view_of.is_none()) {
            let wanted = row.value_bytes(&mut read);
            let hidden = layer.hidden_value(row);
            let own = hidden.as_deref().cloned();
            if wanted == row.value_bytes(&mut origin.read)
                || wanted == own.unwrap_or_else(|| row.value_bytes(&mut settings))
            {
                continue;
            }
            let list = if origin.flags.contains(&row.name) {
                &mut reloaded.overruled
            } else if row.changes == Changes::AtStart || self.is_fixed_by_cluster(row) {
                &mut reloaded.at_start
            } else if let Some(reason) = read.backup.ambiguity(row.name) {
                return Err(ConfigError::Usage(format!("{}: {reason}", row.name)));
            } else if let Some(own) = hidden {
                *own = wanted;
                &mut reloaded.hidden
            } else {
                row.apply_bytes(&mut settings, &wanted)
                    .expect("a parameter takes what it shows, as the tests check");
                &mut reloaded.changed
            };
            list.push(row.name);
        }
        check(&settings).map_err(ConfigError::Usage)?;
        reloaded
            .at_start
            .extend(origin.read.directives.changed_in(&read.directives));
        origin.read = read;
        *self.layer.lock() = layer;
        self.current.store(Arc::new(settings));
        self.version.fetch_add(1, Ordering::Release);
        Ok(reloaded)
    }

    /// Whether a parameter took effect when the node entered its cluster, and is not read again.
    fn is_fixed_by_cluster(&self, row: &Parameter) -> bool {
        row.section == Section::Joining
            && !row.name.starts_with("peer-tls")
            && self.cluster().is_some()
    }

    /// Notes the master that is followed, so that it is shown and rewritten.
    pub fn note_master(&self, master: Option<Address>) {
        let _writer = self.writer.lock();
        let mut settings = Settings::clone(&self.load());
        settings.follow.master = master;
        self.current.store(Arc::new(settings));
    }

    /// Notes the number of databases that is in force, so that it is shown.
    pub fn note_databases(&self, databases: usize) {
        self.databases.fetch_max(databases, Ordering::Relaxed);
    }

    /// Notes the number of shards to show in place of the setting, if any.
    pub fn note_shards(&self, shards: Option<usize>) {
        self.shards.store(shards.unwrap_or(0), Ordering::Relaxed);
    }

    /// Whether a parameter was given as a flag, or differs from its default.
    #[must_use]
    pub fn is_chosen(&self, name: &'static str) -> bool {
        self.origin.lock().flags.contains(&name)
            || find(name).is_some_and(|(row, _)| row.value(&self.load()) != row.default)
    }

    /// Notes the thresholds that are in force, so that they are shown.
    pub fn note_thresholds(&self, thresholds: Thresholds) {
        if self.load().encodings.thresholds == thresholds {
            return;
        }
        let _writer = self.writer.lock();
        let mut settings = Settings::clone(&self.load());
        settings.encodings.thresholds = thresholds;
        self.current.store(Arc::new(settings));
    }

    /// Returns the thresholds that a `CONFIG SET` with the pairs in `args` sets.
    ///
    /// # Errors
    /// As [`Store::set`].
    pub fn thresholds_in(&self, args: Args<'_>) -> Result<Vec<(&'static str, i64)>, CommandError> {
        let mut settings = Settings::clone(&self.load());
        let changes = changes(args, &settings)?;
        let is_threshold = |row: &Parameter| row.section == Section::Encodings;
        if !changes.iter().any(|(row, _, _)| is_threshold(row)) {
            return Ok(Vec::new());
        }
        for (row, name, value) in &changes {
            if Thresholds::is_extended(row.name) {
                let checked = row.kind.canonical(&String::from_utf8_lossy(value));
                checked.map_err(|reason| failed(name, &reason.to_string()))?;
            }
            set_value(row, value, &mut settings).map_err(|reason| failed(name, &reason))?;
        }
        let all = settings.encodings.thresholds.iter();
        let is_set = |name| changes.iter().any(|(row, _, _)| row.name == name);
        Ok(all.filter(|(name, _)| is_set(*name)).collect())
    }

    /// `CONFIG REWRITE`. Does disk I/O, so it must not run on a thread that serves connections.
    /// `users` go into a `redis.conf`, unless a cluster or an `aclfile` keeps them. Of the thresholds
    /// of encodings, only these `thresholds` are written; the others stay as the file has them.
    ///
    /// # Errors
    /// There is no file, or it cannot be written.
    pub fn rewrite(
        &self,
        users: &BTreeMap<String, Rules>,
        thresholds: &BTreeMap<&str, i64>,
    ) -> Result<(), CommandError> {
        let Some(path) = &self.file else {
            return Err(CommandError::text(
                "ERR The server is running without a config file",
            ));
        };
        let _writer = self.writer.lock();
        // A value of the cluster would outlast its UNSET in the file.
        let mut settings = self.layer.lock().own_settings(&self.load());
        let mut untouched = Vec::new();
        for (name, _) in Thresholds::DEFAULT.iter() {
            match thresholds.get(name) {
                Some(&value) => {
                    let is_known = settings.encodings.thresholds.set(name, value);
                    debug_assert!(is_known);
                }
                None => untouched.push(name),
            }
        }
        let is_toml = !settings.directives.is_redis_conf;
        // A node of a cluster listens where the cluster's file says, also when that changes.
        let is_elsewhere: &[&str] = match self.cluster_file() {
            Some(_) => &["port", "bind", "cluster-port"],
            None => &[],
        };
        let users = (self.cluster().is_none() && settings.aclfile.is_empty()).then_some(users);
        let written = match is_toml {
            true => file::rewrite(path, &settings, is_elsewhere, &untouched),
            false => {
                redis_conf::rewrite(path, &settings, users, &[is_elsewhere, &untouched].concat())
            }
        };
        written
            .map_err(|error| CommandError::composed(format!("ERR Rewriting config file: {error}")))
    }
}

/// A parameter, the name under which it was given, and its new value.
type Change<'a> = (&'static Parameter, &'static str, &'a [u8]);

/// Looks up the pairs of a `CONFIG SET`; reports the first fault from the left.
fn changes<'a>(args: Args<'a>, settings: &Settings) -> Result<Vec<Change<'a>>, CommandError> {
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    let mut changes: Vec<Change<'_>> = Vec::new();
    for place in (0..args.len()).step_by(2) {
        let spelled = args.arg(place);
        let Some((row, name)) = std::str::from_utf8(spelled).ok().and_then(find) else {
            return Err(unknown(spelled));
        };
        if changes.iter().any(|(_, known, _)| *known == name) {
            return Err(failed(name, "duplicate parameter"));
        }
        let value = args.arg(place + 1);
        if row.changes == Changes::AtStart && !is_so(row, value, settings) {
            return Err(failed(name, "can't set immutable config"));
        }
        changes.push((row, name, value));
    }
    Ok(changes)
}

/// Applies a value of `CONFIG SET`. What `CONFIG GET` shows is accepted even if it is ambiguous.
fn set_value(row: &Parameter, value: &[u8], settings: &mut Settings) -> Result<(), String> {
    let is_new = row.value_bytes(settings) != value;
    row.apply_bytes(settings, value)
        .map_err(|reason| reason.to_string())?;
    let ambiguity = settings.backup.ambiguity(row.name);
    ambiguity.filter(|_| is_new).map_or(Ok(()), Err)
}

/// The settings as `CONFIG GET` shows them; a file keeps what was asked for.
fn in_force(settings: &Settings) -> Settings {
    let mut settings = settings.clone();
    settings.max_clients = open_files::max_clients(settings.max_clients);
    // Clients may run in another directory, or on another machine.
    if let Ok(data) = std::path::absolute(&settings.data) {
        settings.data = data;
    }
    settings
}

/// Whether a parameter already has this value, or is shown with it. Setting it again, as scripts do
/// that run twice, is not a change.
fn is_so(row: &Parameter, value: &[u8], settings: &Settings) -> bool {
    let mut copy = settings.clone();
    let applied = row.apply_bytes(&mut copy, value).is_ok();
    let wanted = row.value(&copy);
    applied && (wanted == row.value(settings) || wanted == row.value(&in_force(settings)))
}

/// Raises the limit on open files for `max-clients`, or says why that is not possible.
fn make_room_for_clients(settings: &Settings) -> Result<(), String> {
    match open_files::make_room(settings.max_clients) {
        room if room < settings.max_clients => Err(format!(
            "the system's limit on open files leaves room for {room} clients; raise it (ulimit -n, \
             or LimitNOFILE= of the service) and start again"
        )),
        _ => Ok(()),
    }
}

fn unknown(name: &[u8]) -> CommandError {
    CommandError::composed(format!(
        "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
        String::from_utf8_lossy(name)
    ))
}

fn failed(name: &str, reason: &str) -> CommandError {
    CommandError::composed(format!(
        "ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"
    ))
}

#[cfg(test)]
mod tests;
