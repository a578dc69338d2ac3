//! [`Moment`]: a point in a backup, as people read and write it.

use std::fmt;
use std::time::Duration;

use chrono::DateTime;
use serde::{Deserialize, Serialize};

/// Milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment(pub i64);

impl Moment {
    /// Later than any entry.
    pub const END: Self = Self(i64::MAX);

    /// Parses a time with its zone, a time since 1970, the ID of a feed entry, or a span before `now`
    /// such as `-10m`.
    #[must_use]
    pub fn parse(text: &str, now: Self) -> Option<Self> {
        let text = text.trim();
        if let Some(span) = text.strip_prefix('-').or(text.strip_suffix("ago")) {
            return Some(now.before(parse_span(span)?));
        }
        let is_number = |text: &str| text.parse::<u64>().is_ok();
        let feed_id = (text.split_once('-')).filter(|(ms, at)| is_number(ms) && is_number(at));
        let text = feed_id.map_or(text, |(ms, _)| ms);
        if let Ok(number) = text.trim_start_matches('@').parse::<f64>() {
            return match number {
                1e9..1e10 => Some(Self((number * 1000.0).round() as i64)),
                1e12..1e13 => Some(Self(number as i64)),
                _ => None,
            };
        }
        if let Some(moment) = Self::parse_output_of_date(text) {
            return Some(moment);
        }
        let text = text.to_uppercase().replace("UTC", "Z");
        let text = text.replace('T', " ").replace(',', ".");
        let parse = |format| DateTime::parse_from_str(&text, format).ok();
        let time = parse("%F %T%.f %#z").or_else(|| parse("%F %R %#z"))?;
        Some(Self(time.timestamp_millis()))
    }

    /// Parses what `date` prints in the C and English locales, and with `-R`.
    fn parse_output_of_date(text: &str) -> Option<Self> {
        let words = text.split_whitespace().map(|word| match word {
            "UTC" | "GMT" => "+00:00",
            word => word.trim_end_matches(','),
        });
        let text = Vec::from_iter(words).join(" ");
        let formats = [
            "%a %b %d %T %#z %Y",
            "%a %b %d %I:%M:%S %p %#z %Y",
            "%a %d %b %T %#z %Y",
            "%a %d %b %Y %T %#z",
            "%a %d %b %Y %I:%M:%S %p %#z",
        ];
        // chrono would read the year as the minutes of a zone such as +03.
        let text = with_minutes_of_zone(&text);
        let time = (formats.iter()).find_map(|it| DateTime::parse_from_str(&text, it).ok())?;
        Some(Self(time.timestamp_millis()))
    }

    /// The moment that is earlier by this span.
    #[must_use]
    pub fn before(self, span: Duration) -> Self {
        let span_ms = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        Self(self.0.saturating_sub(span_ms).max(0))
    }

    /// The time from `earlier` to this moment; zero if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0).max(0).unsigned_abs())
    }
}

fn with_minutes_of_zone(text: &str) -> String {
    let words = text.split(' ').map(|word| match word.len() {
        3 if word.starts_with(['+', '-']) => format!("{word}:00"),
        _ => word.to_owned(),
    });
    Vec::from_iter(words).join(" ")
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match DateTime::from_timestamp_millis(self.0) {
            Some(time) => time.format("%F %T%.3fZ").fmt(f),
            None => self.0.fmt(f),
        }
    }
}

/// A value of `--at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryPoint {
    pub wall: Moment,
    /// After a clock error, wall time alone is imprecise or ambiguous.
    pub exact: Option<Moment>,
}

impl RecoveryPoint {
    /// A moment that is ahead of wall time by `lead_ms`.
    #[must_use]
    pub fn new(at: Moment, lead_ms: i64) -> Self {
        Self {
            wall: Moment(at.0 - lead_ms),
            exact: (lead_ms != 0).then_some(at),
        }
    }

    /// Parses its unedited display form, or what [`Moment::parse`] takes.
    #[must_use]
    pub fn parse(text: &str, now: Moment) -> Option<Self> {
        let Some((wall, suffix)) = text.trim().split_once('@').filter(|it| !it.0.is_empty()) else {
            return Moment::parse(text, now).map(|wall| Self { wall, exact: None });
        };
        let (exact, check) = suffix.split_once('-')?;
        let (wall, exact) = (Moment::parse(wall, now)?, Moment(exact.parse().ok()?));
        (check == check_digits(wall, exact)).then_some(Self {
            wall,
            exact: Some(exact),
        })
    }

    /// The point that is earlier by this span.
    #[must_use]
    pub fn before(self, span: Duration) -> Self {
        Self {
            wall: self.wall.before(span),
            exact: self.exact.map(|it| it.before(span)),
        }
    }
}

impl fmt::Display for RecoveryPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.wall)?;
        self.exact.map_or(Ok(()), |it| {
            write!(f, "@{}-{}", it.0, check_digits(self.wall, it))
        })
    }
}

/// Reveals an edit of the time, which would have no effect. The backup cannot reveal it, because
/// any node's clock may have given that time.
fn check_digits(wall: Moment, exact: Moment) -> String {
    const PRIME: i64 = 9973;
    format!("{:04}", exact.0.wrapping_sub(wall.0).rem_euclid(PRIME))
}

/// Parses a span such as `90s`, `1h30m` or `7d`. `M` means minutes, too.
#[must_use]
pub fn parse_span(text: &str) -> Option<Duration> {
    humantime::parse_duration(&text.trim().to_lowercase()).ok()
}

/// Formats a span in its two largest units.
#[must_use]
pub fn rough_span(span: Duration) -> String {
    let text = humantime::format_duration(Duration::from_secs(span.as_secs())).to_string();
    Vec::from_iter(text.split(' ').take(2)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_point_is_refused() {
        let text = "2026-12-26 09:14:03.417Z@1798280043417-9720";
        assert!(RecoveryPoint::parse(text, Moment(0)).is_some());
        for (old, new) in [
            (":14", ":13"),
            (".417", ""),
            ("80043", "80042"),
            ("-9720", ""),
        ] {
            assert_eq!(
                RecoveryPoint::parse(&text.replace(old, new), Moment(0)),
                None,
                "{old}"
            );
        }
    }

    #[test]
    fn a_moment_is_read_as_people_and_logs_write_it() {
        let moment = Moment(1_798_276_440_000);
        let now = Moment(moment.0 + 600_000);
        for text in [
            &moment.to_string(),
            "2026-12-26 09:14:00Z",
            "2026-12-26t09:14:00.000417z",
            "2026-12-26 09:14 UTC",
            " 2026-12-26T10:14:00+01:00\r\n",
            "2026-12-26 04:14:00,0 -0500",
            "1798276440",
            "1798276440000",
            "1798276440000-17",
            "Sat Dec 26 09:14:00 UTC 2026",
            "Sat Dec 26 12:14:00 +03 2026",
            "Sat Dec 26 02:44:00 PM +0530 2026",
            "Sat 26 Dec 09:14:00 GMT 2026",
            "Sat 26 Dec 2026 09:14:00 AM UTC",
            "Sat, 26 Dec 2026 04:14:00 -0500",
            "-10m",
            "-10M",
            "10 minutes ago",
        ] {
            assert_eq!(Moment::parse(text, now), Some(moment), "{text}");
        }
        for point in [0, -5000].map(|lead_ms| RecoveryPoint::new(moment, lead_ms)) {
            assert_eq!(RecoveryPoint::parse(&point.to_string(), now), Some(point));
        }
        for text in [
            "",
            "2026-12-26 09:14:00",
            "-10",
            "10m",
            "20261226",
            "nan",
            "2026-12",
            "Sat Dec 26 09:14:00 CST 2026",
        ] {
            assert_eq!(Moment::parse(text, now), None, "{text}");
        }
    }
}
