//! The values that a cluster sets for all of its nodes, as a layer over a node's own settings.
//!
//! A value of the cluster hides that of the file and the flags. `CONFIG SET` on a node overrides it
//! there, until the cluster sets it again or the node restarts: an operator may need that in order
//! to repair the root group.
//!
//! ```text
//! content = (name | value | revision)*
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bailiwick_frame::Args;
use bailiwick_keyspace::codec::{Reader, put_bytes, put_varint};
use bailiwick_state_machine::commands::{CommandError, glob_matches};
use bytes::Bytes;

use super::{Store, failed, make_room_for_clients, unknown};
use crate::config::{Changes, Parameter, Section, Settings, find, is_secret};

/// Maximum size of one value. Each change carries all of them.
const VALUE_BYTES_MAX: usize = 16 << 10;

/// The values of a cluster, by the names of their parameters. A later build may have set names that
/// this one does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterValues(BTreeMap<String, ClusterValue>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct ClusterValue {
    text: String,
    /// Differs each time that it is set, even to the same text. It is the time of the request in
    /// microseconds; earlier releases use the previous version of the table.
    revision: u64,
}

/// The values of the cluster that are not in force on a node.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Deviations {
    /// Those that it cannot apply.
    pub failed: Vec<String>,
    /// Those that `CONFIG SET` has replaced there.
    pub overridden: Vec<String>,
}

/// What the cluster's values do to the settings of a node.
///
/// Invariant: the keys of `hidden` are the parameters that have the cluster's value.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterLayer {
    values: ClusterValues,
    /// The node's own values of these parameters.
    hidden: BTreeMap<String, Vec<u8>>,
    failed: BTreeSet<String>,
}

impl ClusterValues {
    /// Whether a cluster can have this value of a parameter, which otherwise belongs to one node.
    #[must_use]
    pub fn can_have(name: &[u8], value: &[u8]) -> bool {
        parameter(name).is_some_and(|(row, _)| {
            why_not_for_cluster(row).is_none() && !is_share_of_machine(row, value)
        })
    }

    /// Returns the content of the cluster's table.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (name, value) in &self.0 {
            put_bytes(&mut out, name.as_bytes());
            put_bytes(&mut out, value.text.as_bytes());
            put_varint(&mut out, value.revision);
        }
        out.into()
    }

    /// Reverses [`ClusterValues::encode`]; `None` for any other bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut reader, mut values) = (Reader::new(bytes), BTreeMap::new());
        while !reader.is_done() {
            let mut take = || String::from_utf8(reader.string().ok()?.to_vec()).ok();
            let (name, text) = (take()?, take()?);
            let revision = reader.varint().ok()?;
            values.insert(name, ClusterValue { text, revision });
        }
        Some(Self(values))
    }

    /// Sets the pairs in `args`, if a node with these settings could apply them all.
    ///
    /// # Errors
    /// As for `CONFIG SET`, or a parameter is not for a whole cluster.
    pub fn set(
        &mut self,
        args: Args<'_>,
        settings: &Settings,
        revision: u64,
    ) -> Result<(), CommandError> {
        if !args.len().is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        let (mut settings, mut given) = (settings.clone(), BTreeMap::new());
        for at in (0..args.len()).step_by(2) {
            let (row, name) = parameter(args.arg(at)).ok_or_else(|| unknown(args.arg(at)))?;
            apply(row, args.arg(at + 1), &mut settings).map_err(|it| failed(name, &it))?;
            if is_share_of_machine(row, args.arg(at + 1)) {
                let reason = "a percentage depends on the machine; set it on each node";
                return Err(failed(name, reason));
            }
            let stored = self.0.get(row.name).map(|it| it.text.as_bytes());
            if stored != Some(args.arg(at + 1))
                && let Some(reason) = settings.backup.ambiguity(row.name)
            {
                return Err(failed(name, &reason));
            }
            let (subject, _) = find(row.subject()).expect("a view shows a parameter");
            let text = subject.value(&settings);
            if text.len() > VALUE_BYTES_MAX {
                return Err(failed(
                    name,
                    "a value of the cluster may take 16 KiB at most",
                ));
            }
            let value = ClusterValue { text, revision };
            if given.insert(subject.name.to_owned(), value).is_some() {
                return Err(failed(name, "duplicate parameter"));
            }
        }
        self.0.extend(given);
        Ok(())
    }

    /// Removes the values of these parameters, and returns how many had one.
    ///
    /// # Errors
    /// A name is unknown.
    pub fn unset(&mut self, names: Args<'_>) -> Result<usize, CommandError> {
        let before = self.0.len();
        for name in names.iter() {
            let row = parameter(name).map(|(row, _)| row);
            let spelled = String::from_utf8_lossy(name).to_ascii_lowercase();
            let removed = self.0.remove(row.map_or(&*spelled, |row| row.subject()));
            if removed.is_none() && row.is_none() {
                return Err(unknown(name));
            }
        }
        Ok(before - self.0.len())
    }

    /// Returns the names and values that match any of the patterns.
    #[must_use]
    pub fn matching(&self, patterns: Args<'_>) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for pattern in patterns.iter() {
            let lower = pattern.to_ascii_lowercase();
            let matches = |(name, _): &(&String, _)| glob_matches(&lower, name.as_bytes());
            let matching = self.0.iter().filter(matches);
            found.extend(matching.map(|(name, value)| (name.clone(), value.text.clone())));
            if let Some((row, name)) = parameter(pattern) {
                found.extend(self.shown_by(row).map(|text| (name.to_owned(), text)));
            }
        }
        found
    }

    /// Returns the revision of a parameter's value, if the cluster has one.
    #[must_use]
    pub fn revision(&self, name: &str) -> Option<u64> {
        self.0.get(name).map(|it| it.revision)
    }

    /// Returns the revision of a request at this time. It is above all others, whatever their clocks were.
    #[must_use]
    pub fn next_revision(&self, now_us: i64) -> u64 {
        let following = self.0.values().map(|it| it.revision.saturating_add(1));
        following.fold(now_us.unsigned_abs(), u64::max)
    }

    /// Returns a value in the words of a parameter, which may be a view of another.
    fn shown_by(&self, row: &Parameter) -> Option<String> {
        let text = &self.0.get(row.subject())?.text;
        let Some((subject, _)) = row.view_of.and_then(find) else {
            return Some(text.to_owned());
        };
        let mut settings = Settings::default();
        subject.apply(&mut settings, text).ok()?;
        Some(row.value(&settings))
    }
}

impl fmt::Display for ClusterValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self
            .0
            .iter()
            .map(|(name, it)| format!("{name} {}", it.text));
        f.write_str(&pairs.collect::<Vec<_>>().join(", "))
    }
}

impl ClusterLayer {
    /// Notes that `CONFIG SET` has made the values of these parameters the node's own.
    pub(super) fn override_here(&mut self, rows: &[&Parameter]) {
        for row in rows {
            self.hidden.remove(row.subject());
        }
    }

    /// Returns the node's own value of a parameter, if the cluster's is in force.
    pub(super) fn hidden_value(&mut self, row: &Parameter) -> Option<&mut Vec<u8>> {
        self.hidden.get_mut(row.name)
    }

    /// Returns the settings without the cluster's values.
    pub(super) fn own_settings(&self, settings: &Settings) -> Settings {
        let mut settings = settings.clone();
        for (name, own) in &self.hidden {
            restore(name, own, &mut settings);
        }
        settings
    }

    /// Puts the cluster's value of a parameter in force, over the node's own.
    fn cover(&mut self, name: &str, text: &str, settings: &mut Settings) -> Result<(), String> {
        let (row, _) = find(name).ok_or("this version has no such setting")?;
        let mut changed = settings.clone();
        apply(row, text.as_bytes(), &mut changed)?;
        changed.backup.log_ambiguous(|it| it == name);
        self.hidden
            .insert(name.to_owned(), row.value_bytes(settings));
        *settings = changed;
        Ok(())
    }
}

impl Store {
    /// Puts the cluster's values in force, as far as they have changed. Returns those that this
    /// node cannot apply, with the reason; it has its own for them. `kept` names a parameter that
    /// `CONFIG SET` has changed here since, and that stays as it is.
    pub fn set_cluster_values(
        &self,
        values: ClusterValues,
        kept: Option<&str>,
    ) -> Vec<(String, String)> {
        let _writer = self.writer.lock();
        let (mut layer, mut settings) = (self.layer.lock(), Settings::clone(&self.load()));
        let before = std::mem::take(&mut layer.values);
        let names: BTreeSet<&String> = before.0.keys().chain(values.0.keys()).collect();
        let mut failures = Vec::new();
        for name in names {
            let value = values.0.get(name);
            if value == before.0.get(name) || kept == Some(name) {
                continue;
            }
            layer.failed.remove(name);
            if let Some(own) = layer.hidden.remove(name) {
                restore(name, &own, &mut settings);
            }
            if let Some(Err(reason)) = value.map(|it| layer.cover(name, &it.text, &mut settings)) {
                layer.failed.insert(name.clone());
                failures.push((name.clone(), reason));
            }
        }
        layer.values = values;
        self.current.store(Arc::new(settings));
        self.version.fetch_add(1, Ordering::Release);
        failures
    }

    /// Returns the cluster's values, as this node knows them.
    #[must_use]
    pub fn cluster_values(&self) -> ClusterValues {
        self.layer.lock().values.clone()
    }

    /// Returns the cluster's values that are not in force on this node.
    #[must_use]
    pub fn deviations(&self) -> Deviations {
        let layer = self.layer.lock();
        let names = layer.values.0.keys();
        let names = names.filter(|name| !layer.hidden.contains_key(*name));
        let (failed, overridden) = names.cloned().partition(|it| layer.failed.contains(it));
        Deviations { failed, overridden }
    }
}

fn parameter(name: &[u8]) -> Option<(&'static Parameter, &'static str)> {
    std::str::from_utf8(name).ok().and_then(find)
}

/// Sets a value of the cluster. After an error the settings must not be used.
fn apply(row: &Parameter, value: &[u8], settings: &mut Settings) -> Result<(), String> {
    if let Some(reason) = why_not_for_cluster(row) {
        return Err(reason.to_owned());
    }
    row.apply_bytes(settings, value)
        .map_err(|reason| reason.to_string())?;
    match row.name {
        "max-clients" => make_room_for_clients(settings),
        _ => Ok(()),
    }
}

fn restore(name: &str, own: &[u8], settings: &mut Settings) {
    let (row, _) = find(name).expect("only parameters are hidden");
    row.apply_bytes(settings, own)
        .expect("a parameter takes what it shows, as the tests check");
}

fn is_share_of_machine(row: &Parameter, value: &[u8]) -> bool {
    row.name == "maxmemory" && value.ends_with(b"%")
}

fn why_not_for_cluster(row: &Parameter) -> Option<&'static str> {
    let is_own = row.section == Section::Joining
        || row.name.starts_with("tls-")
        || row.name == "backup-key-file"
        || row.name == "sentinel-announce";
    Some(if is_secret(row.name.as_bytes()) {
        "it is a secret, which would be in the log in clear; set it on each node, or use ACL SETUSER \
         for the passwords of users"
    } else if row.changes == Changes::AtStart {
        "it changes only with a restart; give it to each node as a flag or in its file"
    } else if is_own {
        "it belongs to one node, like its addresses and certificates; set it there"
    } else if row.name == "peer-encryption" {
        "a node that misses the change could never be reached again; set it on each node"
    } else if row.section == Section::Encodings {
        "CONFIG SET changes it for the whole cluster already"
    } else if row.section == Section::Inert {
        "it has no effect"
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bailiwick_frame::RequestBuf;

    use super::*;
    use crate::config::{Startup, all, load};

    fn words(line: &str) -> RequestBuf {
        RequestBuf::of(line.split(' ').map(str::as_bytes))
    }

    /// Changes the cluster's values, and passes them through their encoding.
    fn edit(store: &Store, change: impl FnOnce(&mut ClusterValues)) -> Vec<(String, String)> {
        let mut values = store.cluster_values();
        change(&mut values);
        store.set_cluster_values(ClusterValues::decode(&values.encode()).unwrap(), None)
    }

    fn set(store: &Store, line: &str) {
        let (settings, revision) = (store.load(), store.version());
        let failures = edit(store, |it| {
            it.set(words(line).get(0), &settings, revision).unwrap()
        });
        assert_eq!(failures, []);
    }

    fn unset(store: &Store, name: &str) {
        edit(store, |it| {
            assert_eq!(it.unset(words(name).get(0)).unwrap(), 1)
        });
    }

    #[test]
    fn a_node_overrides_a_value_until_the_cluster_sets_it_again() {
        let store = Store::new(Settings::default(), None);
        set(&store, "timeout 5");
        store.set(words("timeout 6").get(0)).unwrap();
        set(&store, "maxmemory 1gb");
        assert_eq!(store.load().timeout_s, 6);
        assert_eq!(store.deviations().overridden, ["timeout"]);
        set(&store, "timeout 5");
        assert_eq!(store.load().timeout_s, 5);
        assert_eq!(store.deviations(), Deviations::default());
        unset(&store, "timeout");
        assert_eq!(store.load().timeout_s, 6);
    }

    #[test]
    fn the_file_is_read_and_written_beneath_the_values_of_the_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("b.toml");
        fs::write(
            &path,
            "timeout = 1
",
        )
        .unwrap();
        let line = ["bailiwick", "--config", path.to_str().unwrap()];
        let Ok(Startup::Run(store)) = load(line.map(Into::into)) else {
            panic!("the file is valid");
        };
        set(&store, "timeout 5 maxmemory 1gb");
        fs::write(
            &path,
            "timeout = 2
",
        )
        .unwrap();
        assert_eq!(store.reload(|_| Ok(())).unwrap().hidden, ["timeout"]);
        store.rewrite(&BTreeMap::new(), &BTreeMap::new()).unwrap();
        let file = fs::read_to_string(&path).unwrap();
        assert!(
            file.contains("timeout = 2") && !file.contains("maxmemory"),
            "{file}"
        );
        assert_eq!(store.load().timeout_s, 5);
        unset(&store, "timeout");
        assert_eq!(store.load().timeout_s, 2);
    }

    #[test]
    fn other_names_of_a_parameter_mean_the_same_value() {
        let store = Store::new(Settings::default(), None);
        set(&store, "AppendFsync everysec lua-time-limit 9");
        let shown = store
            .cluster_values()
            .matching(words("F* appendfsync port").get(0));
        let shown: Vec<_> = shown
            .iter()
            .map(|(name, it)| format!("{name} {it}"))
            .collect();
        assert_eq!(shown, ["appendfsync everysec", "fsync interval"]);
        unset(&store, "fsync");
        unset(&store, "busy-reply-threshold");
        assert_eq!(*store.load_full(), Settings::default());
    }

    #[test]
    fn what_a_later_build_has_set_is_reported_and_can_be_removed() {
        let store = Store::new(Settings::default(), None);
        set(&store, "timeout 5");
        let failures = edit(&store, |values| {
            for name in ["later", "timeout"] {
                let (text, revision) = ("word".to_owned(), 9);
                values
                    .0
                    .insert(name.to_owned(), ClusterValue { text, revision });
            }
        });
        assert_eq!((failures.len(), store.load().timeout_s), (2, 0));
        assert_eq!(store.deviations().failed, ["later", "timeout"]);
        unset(&store, "later");
        assert_eq!(store.deviations().failed, ["timeout"]);
    }

    #[test]
    fn no_secret_and_no_path_is_a_value_of_the_cluster() {
        for row in all().filter(|row| why_not_for_cluster(row).is_none()) {
            let is_suspect = |word| ["pass", "password", "file", "dir"].contains(&word);
            assert!(
                row.bytes.is_none() && !row.name.split('-').any(is_suspect),
                "{}",
                row.name
            );
        }
    }
}
