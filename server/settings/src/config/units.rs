//! Units that a parameter accepts besides its own: `10m` for a number of seconds, or `50%` for
//! `maxmemory`. Such a value is converted when it is set, so `CONFIG GET`, other nodes and older
//! versions only see a number.

use std::time::Duration;

use bailiwick_authority::policy::parse_duration_in;

use super::value::Invalid;
use crate::system;

/// A unit of time, and the parameters that count in it.
struct TimeUnit {
    name: &'static str,
    length: Duration,
    parameters: &'static [&'static str],
}

const TIME_UNITS: [TimeUnit; 4] = [
    TimeUnit {
        name: "minutes",
        length: Duration::from_secs(60),
        parameters: &["lfu-decay-time"],
    },
    TimeUnit {
        name: "seconds",
        length: Duration::from_secs(1),
        parameters: &[
            "http-timeout",
            "repl-backlog-ttl",
            "repl-ping-replica-period",
            "repl-timeout",
            "replace-after",
            "stream-idmp-duration",
            "tcp-keepalive",
            "timeout",
            "tls-auto-reload-interval",
            "tls-session-cache-timeout",
            "upgrade-finish-after",
        ],
    },
    TimeUnit {
        name: "milliseconds",
        length: Duration::from_millis(1),
        parameters: &[
            "busy-reply-threshold",
            "election-period",
            "latency-monitor-threshold",
            "lease-duration",
            "link-idle-timeout",
            "request-timeout",
        ],
    },
    TimeUnit {
        name: "microseconds",
        length: Duration::from_micros(1),
        parameters: &["slowlog-log-slower-than"],
    },
];

/// Converts a value to the parameter's own unit; `None` if it has no other unit.
///
/// # Errors
/// The value cannot be expressed in that unit.
pub(super) fn convert(parameter: &str, text: &str) -> Result<Option<String>, Invalid> {
    if parameter == "maxmemory"
        && let Some(percent) = text.strip_suffix('%')
    {
        let percent = percent.trim_end().parse::<u64>().ok();
        let percent = percent.filter(|it| (1..=100).contains(it));
        let bytes = system::usable_memory_bytes() / 100 * percent.ok_or(Invalid::Memory)?;
        return Ok(Some(bytes.to_string()));
    }
    let Some(unit) = time_unit(parameter) else {
        return Ok(None);
    };
    let fractional = || format!("argument must be a whole number of {}", unit.name);
    let count = parse_duration_in(text, unit.length);
    let count = count.map(|it| it.ok_or_else(|| Invalid::Other(fractional().into())));
    Ok(count.transpose()?.map(|it| it.to_string()))
}

/// The unit of a parameter that is a duration, in the plural.
pub(super) fn time_unit_name(parameter: &str) -> Option<&'static str> {
    time_unit(parameter).map(|it| it.name)
}

fn time_unit(parameter: &str) -> Option<&'static TimeUnit> {
    (TIME_UNITS.iter()).find(|it| it.parameters.contains(&parameter))
}

#[cfg(test)]
mod tests {
    use crate::config::{Kind, Section, Settings, all, find};

    use super::*;

    fn shown_after(name: &str, text: &str) -> Result<String, String> {
        let (row, mut settings) = (find(name).unwrap().0, Settings::default());
        let applied = row.apply(&mut settings, text);
        applied.map_err(|it| it.to_string())?;
        Ok(row.value(&settings))
    }

    #[test]
    fn each_duration_has_the_unit_that_its_help_names() {
        let is_count = |row: &&crate::config::Parameter| {
            row.section != Section::Inert && matches!(row.kind, Kind::Integer { .. })
        };
        for row in all().filter(is_count) {
            let first_word = row.summary.split(' ').next().unwrap().to_lowercase();
            if first_word.ends_with("seconds") || first_word == "minutes" {
                assert_eq!(time_unit_name(row.name), Some(&*first_word), "{}", row.name);
            }
        }
        for name in TIME_UNITS.iter().flat_map(|it| it.parameters) {
            assert_eq!(find(name).unwrap().0.name, *name);
        }
    }

    #[test]
    fn a_converted_value_is_checked_like_any_other() {
        assert_eq!(shown_after("replace-after", "10m").unwrap(), "600");
        assert_eq!(shown_after("lua-time-limit", "2s").unwrap(), "2000");
        for (name, text, reason) in [
            ("replace-after", "1s", "between 5 and"),
            ("timeout", "1500ms", "a whole number of seconds"),
            ("port", "10m", "into an integer"),
            ("maxmemory", "0%", "a memory value"),
            ("maxmemory", "101%", "a memory value"),
        ] {
            let refusal = shown_after(name, text).unwrap_err();
            assert!(refusal.contains(reason), "{name} {text}: {refusal}");
        }
        let half: u64 = shown_after("maxmemory", "50%").unwrap().parse().unwrap();
        assert!((system::usable_memory_bytes() / 2).abs_diff(half) < 100);
    }
}
