//! Settings of the continuous backup.
//!
//! An ambiguous value is refused when it is set on a running node. At the start it only gets a
//! warning, since an upgrade must not stop a node that has one.

#[cfg(test)]
mod tests;

use std::time::Duration;

use bailiwick_backup::moment::parse_span;
use bailiwick_backup::target::{Target, list_text};

use super::parameter::{Parameter, Section, rows};
use super::value::{Invalid, Kind, SWITCH, TEXT, Value};

/// The settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupSettings {
    /// Empty for no backup.
    pub targets: Vec<Target>,
    /// Empty for no encryption.
    pub key_file: String,
    pub keep: Duration,
    /// Whether `keep` was written with an `M` that may mean months.
    pub is_keep_ambiguous: bool,
    pub interval: Duration,
    /// Whether `restore --to` needs `--replace`.
    pub restore_protection: bool,
}

impl BackupSettings {
    /// Says why the value of a parameter may not mean what was intended.
    pub(super) fn ambiguity(&self, name: &str) -> Option<String> {
        match name {
            "backup-to" => self.targets.iter().find_map(Target::ambiguity),
            "backup-keep" if self.is_keep_ambiguous => Some(format!(
                "M is ambiguous, and reads as minutes, which removes all that is older than {}; \
                 write min or months, as in 6months",
                self.keep.show()
            )),
            _ => None,
        }
    }

    /// Warns of ambiguous values among the parameters that are meant.
    pub fn log_ambiguous(&self, is_meant: impl Fn(&str) -> bool) {
        for row in BACKUP.iter().filter(|row| is_meant(row.name)) {
            if let Some(reason) = self.ambiguity(row.name) {
                tracing::warn!("{}: {reason}", row.name);
            }
        }
    }
}

/// Whether a span has the unit `M`, other than after days or hours or before seconds.
pub(super) fn may_mean_months(span: &str) -> bool {
    let units = span.split(|it: char| !it.is_alphabetic());
    let units = Vec::from_iter(units.filter(|it| !it.is_empty()));
    units.iter().position(|it| *it == "M").is_some_and(|at| {
        !units[..at]
            .iter()
            .any(|it| it.starts_with(['d', 'D', 'h', 'H']))
            && units
                .get(at + 1)
                .is_none_or(|it| !it.starts_with(['s', 'S']))
    })
}

const TARGETS: Kind = Kind::Text {
    placeholder: "TARGET",
    expected: "directories or s3://bucket/path[?endpoint=URL&region=NAME], separated by commas, \
               each optionally after region=",
};

const SPAN: Kind = Kind::Text {
    placeholder: "TIME",
    expected: "a time of at least 100ms with its unit, such as 30s, 12h or 7d",
};

impl Value for Vec<Target> {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        Target::parse_list(text).map_err(|why| Invalid::Other(why.into()))
    }

    fn show(&self) -> String {
        list_text(self)
    }
}

impl Value for Duration {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        const CENTURY_MS: u128 = 100 * 366 * 86_400_000;
        let span = parse_span(text).filter(|it| (100..CENTURY_MS).contains(&it.as_millis()));
        span.ok_or(Invalid::Fixed(
            "argument must be a time of at least 100ms with its unit, such as 30s, 12h or 7d",
        ))
    }

    fn show(&self) -> String {
        let (ms, units) = (
            self.as_millis(),
            [
                (86_400_000, "d"),
                (3_600_000, "h"),
                (60_000, "m"),
                (1000, "s"),
            ],
        );
        let (size, unit) = units
            .into_iter()
            .find(|it| ms % it.0 == 0)
            .unwrap_or((1, "ms"));
        format!("{}{unit}", ms / size)
    }
}

/// The rows.
pub(super) static BACKUP: &[Parameter] = rows! {
    Section::Backup.row() => {
        backup.targets "backup-to": TARGETS, "", AtRunTime,
            "Directory or s3://bucket/path to which all data is backed up continuously; empty for \
             none";
        backup.keep "backup-keep": SPAN, "7d", AtRunTime,
            "Retention period of the backup; older data is removed" {
                set: |settings, row, text| {
                    settings.backup.keep = Value::parse(text, &row.kind)?;
                    settings.backup.is_keep_ambiguous = may_mean_months(text);
                    Ok(())
                },
            };
        backup.key_file "backup-key-file": TEXT, "", AtRunTime,
            "File with the key that encrypts the backup; empty for none. Keep a copy elsewhere";
        backup.interval "backup-interval": SPAN, "1s", AtRunTime,
            "Time between two uploads of new writes";
        backup.restore_protection "restore-protection": SWITCH, "no", AtRunTime,
            "Whether bailiwick restore --to this node is refused without --replace";
    }
};
