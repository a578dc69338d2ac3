//! Redis parameters that are accepted and have no effect.
//!
//! Clients, configuration tools and test suites read and set them, so refusing them would break
//! users for no gain. The summary of each says why it has no effect. Values are checked like any
//! other, and `CONFIG GET` returns them. A parameter that gets an effect moves from here to the
//! module `table`, and gets a field in [`Settings`].
//!
//! This module has the parameters that relate to something the node does; `inert_rows` has those
//! about features that it lacks.

use super::parameter::{Parameter, Section, rows};
use super::value::{INT, Invalid, SIZE, SWITCH, range};
use super::{Settings, Storage, inert_rows};

/// The rows.
static INERT: &[Parameter] = rows! {
    inert("Every write goes to the log; --fsync says how") => {
        // Redis lets it be set at any time, so scripts do.
        "appendonly": SWITCH, "yes", AtRunTime {
            get: |settings, _| has_log(settings).to_owned(),
            set: |settings, row, text| match row.kind.canonical(text)? == has_log(settings) {
                true => Ok(()),
                false => Err(Invalid::Only(has_log(settings))),
            },
        };
    }
    inert("A node cannot be part of a Redis Cluster: see --cluster and --cluster-port") => {
        "cluster-enabled": SWITCH, "no", AtStart { set: only_default };
    }
    inert("See --threads") => {
        "io-threads": range(1, 128), "1", AtStart;
    }
    inert("Checkpoints are not compressed") => {
        "rdbcompression": SWITCH, "yes", AtRunTime;
    }
    inert("A failed checkpoint loses nothing: the log stays") => {
        "stop-writes-on-bgsave-error": SWITCH, "yes", AtRunTime;
    }
    inert("See --checkpoint-log-size") => {
        "auto-aof-rewrite-percentage": INT, "100", AtRunTime;
        "auto-aof-rewrite-min-size": SIZE, "67108864", AtRunTime;
    }
    inert("Background work has clocks of its own") => {
        "hz": range(1, 500), "10", AtRunTime;
    }
    inert("See hz") => {
        "dynamic-hz": SWITCH, "yes", AtRunTime;
    }
    inert("Expiries are ordered by time, so none is searched for") => {
        "active-expire-effort": range(1, 10), "1", AtRunTime;
    }
    inert("Tables grow by segments and never rehash as a whole") => {
        "activerehashing": SWITCH, "yes", AtRunTime;
    }
    inert("What is large is always released on another thread") => {
        "lazyfree-lazy-eviction": SWITCH, "no", AtRunTime;
        "lazyfree-lazy-expire": SWITCH, "no", AtRunTime;
        "lazyfree-lazy-server-del": SWITCH, "no", AtRunTime;
        "lazyfree-lazy-user-del": SWITCH, "no", AtRunTime;
        "lazyfree-lazy-user-flush": SWITCH, "no", AtRunTime;
    }
    inert("Elements of lists are not compressed") => {
        "list-compress-depth": INT, "0", AtRunTime;
    }
    inert("Groups replicate by consensus, and replication with Redis has no such option") => {
        "replica-serve-stale-data" or "slave-serve-stale-data": SWITCH, "yes", AtRunTime;
        "replica-priority" or "slave-priority": INT, "100", AtRunTime;
        "min-replicas-to-write" or "min-slaves-to-write": INT, "0", AtRunTime;
        "min-replicas-max-lag" or "min-slaves-max-lag": INT, "10", AtRunTime;
    }
};

/// Returns all inert parameters.
pub(super) fn all_inert() -> impl Iterator<Item = &'static Parameter> {
    INERT.iter().chain(inert_rows::ROWS)
}

/// Sets every inert parameter to its default.
pub(super) fn fill(settings: &mut Settings) {
    let defaults = all_inert().map(|row| (row.name, row.default.to_owned()));
    settings.inert.extend(defaults);
}

/// Returns what the parameters have in common that have no effect for this reason.
pub(super) const fn inert(reason: &'static str) -> Parameter {
    Parameter {
        summary: reason,
        get: |settings, row| settings.inert[row.name].clone(),
        set: |settings, row, text| keep(settings, row, row.kind.canonical(text)?),
        ..Section::Inert.row()
    }
}

/// Sets a fixed property of the node. It accepts only its own value, so that a setting cannot
/// mislead anyone.
pub(super) fn only_default(
    settings: &mut Settings,
    row: &Parameter,
    text: &str,
) -> Result<(), Invalid> {
    let text = row.kind.canonical(text)?;
    if text != row.default {
        return Err(Invalid::Only(row.default));
    }
    keep(settings, row, text)
}

fn has_log(settings: &Settings) -> &'static str {
    match settings.storage {
        Storage::Disk | Storage::Tiered => "yes",
        Storage::Memory => "no",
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
