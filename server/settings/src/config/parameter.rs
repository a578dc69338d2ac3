//! The description of a parameter: one row drives its flag, its key in the file, `CONFIG GET` and
//! `CONFIG SET`, and its lines in `--help`.

use std::os::unix::ffi::OsStrExt as _;
use std::sync::LazyLock;

use super::value::{Invalid, Kind};
use super::{Settings, encodings, follow, http, inert, joining, process, table, tls};

/// Parameters, and the other names that Valkey has for them.
const VALKEY_NAMES: &[(&str, &str)] = &[
    ("masterauth", "primaryauth"),
    ("masteruser", "primaryuser"),
    (
        "slowlog-log-slower-than",
        "commandlog-execution-slower-than",
    ),
    ("slowlog-max-len", "commandlog-slow-execution-max-len"),
];

/// Names of the parameters whose values are secret.
const SECRET_PARAMETERS: &[&[u8]] = &[
    b"requirepass",
    b"masterauth",
    b"masteruser",
    b"primaryauth",
    b"primaryuser",
    b"sentinel-password",
    b"tls-key-file-pass",
    b"tls-client-key-file-pass",
];

/// Reads a parameter's value out of the settings, as `CONFIG GET` shows it.
pub type Get = fn(&Settings, &Parameter) -> String;
/// Sets a parameter from its text; leaves the settings unchanged if it refuses.
pub type Set = fn(&mut Settings, &Parameter, &str) -> Result<(), Invalid>;

/// Returns the field that holds a parameter's bytes.
pub type Place = fn(&mut Settings) -> &mut Vec<u8>;

/// One row of the parameter table.
///
/// Invariants (a test checks each row): names and aliases are unique, in lower case, and without
/// `_` except where Redis has one; `default` is what `get` returns for default settings; `set`
/// accepts what `get` returns.
#[derive(Debug)]
pub struct Parameter {
    /// Flag without its dashes, key in the file, and name for `CONFIG`.
    pub name: &'static str,
    /// Other names, for compatibility with Redis; they take the same values.
    pub aliases: &'static [&'static str],
    /// Name of another parameter that this row shows in Redis's words, if it is such a view. A view
    /// can be set and read like any other row, but is not listed in `--help`.
    pub view_of: Option<&'static str>,
    /// Its group in `--help`.
    pub section: Section,
    /// Type and bounds of its value.
    pub kind: Kind,
    /// Default value, as `get` shows it.
    pub default: &'static str,
    /// When it can be changed.
    pub changes: Changes,
    /// Effect of the parameter; for an inert one, the reason why it has none.
    pub summary: &'static str,
    /// See [`Get`].
    pub get: Get,
    /// See [`Set`].
    pub set: Set,
    /// Set if clients may send any bytes as the value; a file or a flag holds text.
    pub bytes: Option<Place>,
}

/// Builds rows of the table, in groups that start from the same [`Parameter`]. A row is
///
/// ```text
/// field "name" or "alias": kind, "default", changes, "summary" { other fields of the row };
/// ```
///
/// where `field` is the path in [`Settings`] of a [`Value`](super::value::Value). A row may leave
/// out the field and the summary, if its group or the braces provide for them.
macro_rules! rows {
    ($($common:expr => {$(
        $($($field:ident).+)? $name:literal $(or $alias:literal)*:
        $kind:expr, $default:literal, $changes:ident $(, $summary:literal)?
        $({ $($key:ident: $value:expr),* $(,)? })?;
    )*})*) => {
        &[$($(Parameter { $($($key: $value,)*)? ..Parameter {
            name: $name,
            aliases: &[$($alias),*],
            kind: $kind,
            default: $default,
            changes: $crate::config::Changes::$changes,
            $(summary: $summary,)?
            $(
                get: |settings, _| $crate::config::value::Value::show(&settings.$($field).+),
                set: |settings, row, text| {
                    settings.$($field).+ = $crate::config::value::Value::parse(text, &row.kind)?;
                    Ok(())
                },
            )?
            ..$common
        }},)*)*]
    };
}
pub(super) use rows;

/// When a parameter may be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// While the node runs.
    AtRunTime,
    /// Only by a restart.
    AtStart,
}

/// A group of parameters in `--help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Network,
    Security,
    Tls,
    Http,
    Joining,
    Data,
    Backup,
    Migration,
    Replication,
    Memory,
    Encodings,
    Limits,
    Process,
    Sentinel,
    Logging,
    Monitoring,
    /// Parameters without effect; see the module `inert`. `--help` only lists their names.
    Inert,
}

impl Section {
    /// Returns a blank row of this section.
    pub(super) const fn row(self) -> Parameter {
        Parameter {
            name: "",
            aliases: &[],
            view_of: None,
            section: self,
            kind: Kind::Switch,
            default: "",
            changes: Changes::AtRunTime,
            summary: "",
            get: |_, _| String::new(),
            set: |_, _, _| Ok(()),
            bytes: None,
        }
    }

    /// The heading in `--help`.
    #[must_use]
    pub fn heading(self) -> &'static str {
        match self {
            Self::Network => "Network",
            Self::Security => "Security",
            Self::Tls => "Clients that use TLS",
            Self::Http => "HTTP",
            Self::Joining => "A cluster without a file",
            Self::Data => "Data and durability",
            Self::Backup => "Continuous backup",
            Self::Migration => "Moving from Redis",
            Self::Replication => "Replication",
            Self::Memory => "Memory",
            Self::Encodings => "Encodings of values, the same in all groups",
            Self::Limits => "Limits on clients",
            Self::Sentinel => "Clients of Redis Sentinel",
            Self::Process => "Init systems",
            Self::Logging => "Logging",
            Self::Monitoring => "Slow log, latency and traces",
            Self::Inert => "Accepted for compatibility, without effect",
        }
    }
}

impl Parameter {
    /// Returns the name and the aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        let (name, aliases) = (self.name, self.aliases);
        let newer = VALKEY_NAMES
            .iter()
            .filter(move |it| it.0 == name && !aliases.contains(&it.1));
        std::iter::once(name)
            .chain(aliases.iter().copied())
            .chain(newer.map(|it| it.1))
    }

    /// Returns the name of the underlying parameter: its own, or the one that it is a view of.
    #[must_use]
    pub fn subject(&self) -> &'static str {
        self.view_of.unwrap_or(self.name)
    }

    /// Returns the value in `settings`.
    #[must_use]
    pub fn value(&self, settings: &Settings) -> String {
        (self.get)(settings, self)
    }

    /// Returns the value in `settings`, as clients receive it.
    #[must_use]
    pub fn value_bytes(&self, settings: &mut Settings) -> Vec<u8> {
        match self.bytes {
            Some(place) => place(settings).clone(),
            // A path may have any bytes, too.
            None if self.subject() == "data" => settings.data.as_os_str().as_bytes().to_vec(),
            None => self.value(settings).into_bytes(),
        }
    }

    /// Sets the value in `settings` to the bytes that a client sent.
    ///
    /// # Errors
    /// The value is invalid for this parameter; `settings` are unchanged.
    pub fn apply_bytes(&self, settings: &mut Settings, value: &[u8]) -> Result<(), Invalid> {
        if let Some(place) = self.bytes {
            *place(settings) = value.to_vec();
            return Ok(());
        }
        let text = std::str::from_utf8(value);
        let text = text.map_err(|_| Invalid::Other("argument must be valid UTF-8".into()))?;
        self.apply(settings, text)
    }

    /// Sets the value in `settings`.
    ///
    /// # Errors
    /// The text is invalid for this parameter; `settings` are unchanged.
    pub fn apply(&self, settings: &mut Settings, text: &str) -> Result<(), Invalid> {
        let converted = super::units::convert(self.name, text)?;
        (self.set)(settings, self, converted.as_deref().unwrap_or(text))
    }
}

/// Returns every parameter. One that has an effect hides an inert one of the same name.
pub fn all() -> impl Iterator<Item = &'static Parameter> {
    static ROWS: LazyLock<Vec<&Parameter>> = LazyLock::new(|| {
        let working = declared().filter(|row| row.section != Section::Inert);
        let names: Vec<_> = working.flat_map(Parameter::names).collect();
        let is_shown =
            |row: &&Parameter| row.section != Section::Inert || !names.contains(&row.name);
        declared().filter(is_shown).collect()
    });
    ROWS.iter().copied()
}

/// Whether this is the name of a parameter whose value is secret.
#[must_use]
pub fn is_secret(name: &[u8]) -> bool {
    SECRET_PARAMETERS
        .iter()
        .any(|it| it.eq_ignore_ascii_case(name))
}

fn declared() -> impl Iterator<Item = &'static Parameter> {
    table::WORKING
        .iter()
        .chain(process::PROCESS)
        .chain(super::backup::BACKUP)
        .chain(super::sentinel::SENTINEL)
        .chain(tls::TLS)
        .chain(follow::FOLLOW)
        .chain(http::HTTP)
        .chain(joining::JOINING)
        .chain(super::ring::RING)
        .chain(encodings::ENCODINGS)
        .chain(inert::all_inert())
}

/// Finds the parameter with this name or alias, in any case. Also returns the name as the table
/// spells it.
#[must_use]
pub fn find(name: &str) -> Option<(&'static Parameter, &'static str)> {
    all().find_map(|parameter| {
        let spelled = parameter
            .names()
            .find(|known| known.eq_ignore_ascii_case(name))?;
        Some((parameter, spelled))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_row_keeps_the_invariants_of_the_table() {
        let defaults = Settings::default();
        let mut seen = HashSet::new();
        for row in all() {
            for name in row.names() {
                assert!(seen.insert(name), "{name} is given twice");
                let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
                let is_list_of_processors = name.ends_with("_cpulist");
                assert!(
                    name.bytes().all(is_plain) || is_list_of_processors,
                    "{name}"
                );
            }
            let shown = row.value(&defaults);
            assert_eq!(shown, row.default, "the default of {}", row.name);
            let mut copy = defaults.clone();
            row.apply(&mut copy, &shown)
                .unwrap_or_else(|e| panic!("{}: {e}", row.name));
            assert_eq!(
                copy, defaults,
                "{} does not take back what it shows",
                row.name
            );
            assert!(
                !row.summary.is_empty(),
                "{} says nothing of itself",
                row.name
            );
        }
    }

    #[test]
    fn a_view_shows_a_parameter_that_exists_and_is_none_itself() {
        for row in all() {
            if let Some(name) = row.view_of {
                let (subject, _) = find(name).expect("the parameter behind the view");
                assert!(subject.view_of.is_none(), "{}", row.name);
                assert_eq!(subject.changes, row.changes, "{}", row.name);
            }
        }
    }

    #[test]
    fn names_are_found_in_any_case_and_by_alias() {
        let (row, spelled) = find("MaxClients").expect("an alias");
        assert_eq!((row.name, spelled), ("max-clients", "maxclients"));
        assert!(find("nonsense").is_none());
    }
}
