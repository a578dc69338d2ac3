//! Settings of the continuous backup.

use std::time::Duration;

use bailiwick_backup::moment::parse_span;
use bailiwick_backup::target::{Target, list_text};

use super::parameter::{Parameter, Section, rows};
use super::value::{Invalid, Kind, TEXT, Value};

/// The settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupSettings {
    /// Empty for no backup.
    pub targets: Vec<Target>,
    /// Empty for no encryption.
    pub key_file: String,
    pub keep: Duration,
    pub interval: Duration,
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
            "Directory or s3://bucket/path to which all data goes continuously; empty for none";
        backup.keep "backup-keep": SPAN, "7d", AtRunTime,
            "How far back the backup reaches; what is older is removed";
        backup.key_file "backup-key-file": TEXT, "", AtRunTime,
            "File with the key that encrypts the backup; empty for none. Keep a copy elsewhere";
        backup.interval "backup-interval": SPAN, "1s", AtRunTime,
            "Time between two uploads of new writes";
    }
};
