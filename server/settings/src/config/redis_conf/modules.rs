//! The directives for the modules that come with Redis 8. Its packages load all of them, so those that
//! are missing here do not prevent a start.

use super::{Ignored, syntax};

const BUILT_IN: Ignored = Ignored {
    reason: "The commands of this module are built in",
    is_deliberate: false,
};
const WITH_ARGUMENTS: Ignored = Ignored {
    reason: "The commands of this module are built in, and its arguments are ignored; filters take the bf-* and cf-* settings",
    is_deliberate: true,
};
const MISSING: Ignored = Ignored {
    reason: "Search and time series are not available: their commands fail, and their data is left out",
    is_deliberate: true,
};

/// A part of the file's name, the directive in the log, and what becomes of it.
const KNOWN: [(&str, &str, Ignored); 4] = [
    ("json", "loadmodule(json)", BUILT_IN),
    ("bloom", "loadmodule(bloom)", BUILT_IN),
    ("search", "loadmodule(search)", MISSING),
    ("timeseries", "loadmodule(timeseries)", MISSING),
];

/// Returns what to log about a `loadmodule`, or why it is refused.
pub(super) fn judge(path: &[u8], arguments: &[Vec<u8>]) -> Result<(&'static str, Ignored), String> {
    let path = syntax::name_of(path);
    let file = path.rsplit('/').next().unwrap_or_default();
    match KNOWN.into_iter().find(|it| file.contains(it.0)) {
        Some((_, name, BUILT_IN)) if !arguments.is_empty() => Ok((name, WITH_ARGUMENTS)),
        Some((_, name, ignored)) => Ok((name, ignored)),
        None => Err(
            "modules cannot be loaded, so its commands and keys would be missing; remove the \
                     directive if you do not use them"
                .to_owned(),
        ),
    }
}

/// Returns what to log about a setting, if it belongs to a missing module.
pub(super) fn judge_setting(name: &str) -> Option<(&'static str, Ignored)> {
    match name.split_once('-')?.0 {
        "search" => Some(("search-*", MISSING)),
        "ts" => Some(("ts-*", MISSING)),
        _ => None,
    }
}
