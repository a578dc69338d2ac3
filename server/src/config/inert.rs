//! Redis parameters that are accepted and have no effect.
//!
//! Clients, configuration tools and test suites read and set them, so refusing them would break
//! users for no gain. The summary of each says why it has no effect. Values are checked like any
//! other, and `CONFIG GET` returns them. A parameter that gets an effect moves from here to the
//! module `table`, and gets a field in [`Settings`].
//!
//! This module has the parameters that relate to something the node does; `inert_rows` has those
//! about features that it lacks.

use super::parameter::{Changes, Parameter, Section};
use super::value::{Invalid, Kind};
use super::{Settings, inert_rows};

pub(super) const INT_MAX: i64 = i32::MAX as i64;
pub(super) const COUNT: Kind = Kind::Integer {
    min: 0,
    max: i64::MAX,
};
pub(super) const SECONDS: Kind = Kind::Integer {
    min: 0,
    max: INT_MAX,
};

const LAZY: &str = "What is large is always released on another thread";
const REPLICAS: &str =
    "Groups replicate by consensus, and replication with Redis has no such option";
const NODE_FORM: &str =
    "A node cannot be part of a Redis Cluster: see --cluster and --cluster-port";

/// The rows.
static INERT: &[Parameter] = &[
    // Reported, but without effect.
    Parameter {
        // Redis lets it be set at any time, so scripts do.
        changes: Changes::AtRunTime,
        ..fixed(
            "appendonly",
            Kind::Switch,
            "yes",
            "Every write goes to the log; --fsync says how",
        )
    },
    fixed("cluster-enabled", Kind::Switch, "no", NODE_FORM),
    at_start(
        "io-threads",
        Kind::Integer { min: 1, max: 128 },
        "1",
        "See --threads",
    ),
    // Persistence.
    inert(
        "rdbcompression",
        Kind::Switch,
        "yes",
        "Checkpoints are not compressed",
    ),
    inert(
        "stop-writes-on-bgsave-error",
        Kind::Switch,
        "yes",
        "A failed checkpoint loses nothing: the log stays",
    ),
    inert(
        "auto-aof-rewrite-percentage",
        SECONDS,
        "100",
        "See --checkpoint-log-size",
    ),
    inert(
        "auto-aof-rewrite-min-size",
        Kind::Memory { min: 0 },
        "67108864",
        "See --checkpoint-log-size",
    ),
    // Background work.
    inert(
        "hz",
        Kind::Integer { min: 1, max: 500 },
        "10",
        "Background work has clocks of its own",
    ),
    inert("dynamic-hz", Kind::Switch, "yes", "See hz"),
    inert(
        "active-expire-effort",
        Kind::Integer { min: 1, max: 10 },
        "1",
        "Expiries are ordered by time, so none is searched for",
    ),
    inert(
        "activerehashing",
        Kind::Switch,
        "yes",
        "Tables grow by segments and never rehash as a whole",
    ),
    inert("lazyfree-lazy-eviction", Kind::Switch, "no", LAZY),
    inert("lazyfree-lazy-expire", Kind::Switch, "no", LAZY),
    inert("lazyfree-lazy-server-del", Kind::Switch, "no", LAZY),
    inert("lazyfree-lazy-user-del", Kind::Switch, "no", LAZY),
    inert("lazyfree-lazy-user-flush", Kind::Switch, "no", LAZY),
    inert(
        "list-compress-depth",
        SECONDS,
        "0",
        "Elements of lists are not compressed",
    ),
    // Replication.
    Parameter {
        aliases: &["slave-serve-stale-data"],
        ..inert("replica-serve-stale-data", Kind::Switch, "yes", REPLICAS)
    },
    Parameter {
        aliases: &["slave-priority"],
        ..inert("replica-priority", SECONDS, "100", REPLICAS)
    },
    Parameter {
        aliases: &["min-slaves-to-write"],
        ..inert("min-replicas-to-write", SECONDS, "0", REPLICAS)
    },
    Parameter {
        aliases: &["min-slaves-max-lag"],
        ..inert("min-replicas-max-lag", SECONDS, "10", REPLICAS)
    },
];

/// Returns all inert parameters.
pub(super) fn rows() -> impl Iterator<Item = &'static Parameter> {
    INERT.iter().chain(inert_rows::ROWS)
}

/// Sets every inert parameter to its default.
pub(super) fn fill(settings: &mut Settings) {
    let defaults = rows().map(|row| (row.name, row.default.to_owned()));
    settings.inert.extend(defaults);
}

/// Describes a parameter that can be set only at the start, and has no effect for this reason.
pub(super) const fn at_start(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    reason: &'static str,
) -> Parameter {
    Parameter {
        changes: Changes::AtStart,
        ..inert(name, kind, default, reason)
    }
}

/// Describes a parameter that can be set at any time, and has no effect for this reason.
pub(super) const fn inert(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    reason: &'static str,
) -> Parameter {
    Parameter {
        name,
        aliases: &[],
        view_of: None,
        section: Section::Inert,
        kind,
        default,
        changes: Changes::AtRunTime,
        summary: reason,
        get: |settings, row| settings.inert[row.name].clone(),
        set: |settings, row, text| keep(settings, row, row.kind.canonical(text)?),
        bytes: None,
    }
}

/// Describes a fixed property of the node. It accepts only its own value, so that a setting cannot
/// mislead anyone.
pub(super) const fn fixed(
    name: &'static str,
    kind: Kind,
    value: &'static str,
    reason: &'static str,
) -> Parameter {
    Parameter {
        changes: Changes::AtStart,
        set: |settings, row, text| {
            let text = row.kind.canonical(text)?;
            if text != row.default {
                return Err(Invalid::Only(row.default));
            }
            keep(settings, row, text)
        },
        ..inert(name, kind, value, reason)
    }
}

fn keep(settings: &mut Settings, row: &Parameter, text: String) -> Result<(), Invalid> {
    settings.inert.insert(row.name, text);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::find;
    use super::*;

    fn set(settings: &mut Settings, name: &str, text: &str) -> Result<String, Invalid> {
        let (row, _) = find(name).expect("a parameter");
        row.apply(settings, text)?;
        Ok(row.value(settings))
    }

    #[test]
    fn an_inert_parameter_gives_back_what_was_set() {
        let mut settings = Settings::default();
        assert_eq!(set(&mut settings, "hz", "50"), Ok("50".to_owned()));
        assert_eq!(
            set(&mut settings, "activerehashing", "YES"),
            Ok("yes".to_owned())
        );
        assert_eq!(
            set(&mut settings, "auto-aof-rewrite-min-size", "1kb"),
            Ok("1024".to_owned())
        );
    }

    #[test]
    fn an_inert_parameter_still_refuses_nonsense() {
        let mut settings = Settings::default();
        let before = settings.clone();
        for (name, text) in [("hz", "abc"), ("hz", "0"), ("activerehashing", "1")] {
            assert!(set(&mut settings, name, text).is_err(), "{name} {text}");
        }
        assert_eq!(settings, before);
    }

    #[test]
    fn a_fact_about_the_node_takes_no_other_value() {
        let mut settings = Settings::default();
        assert!(set(&mut settings, "appendonly", "yes").is_ok());
        let refused = set(&mut settings, "appendonly", "no").unwrap_err();
        assert_eq!(refused.to_string(), "only 'yes' is supported");
        assert!(set(&mut settings, "cluster-enabled", "yes").is_err());
    }
}
