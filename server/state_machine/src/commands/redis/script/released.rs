//! The commands as scripts of earlier levels see them.
//!
//! A script can store the text of an error. So in an entry of such a level, even a command that
//! scripts may not call has to fail exactly as in that release, or the replicas diverge.

use bailiwick_frame::Args;
use bailiwick_ids::{Feature, Level};

use crate::commands::flags::READONLY;
use crate::commands::table::registry::find;
use crate::commands::{Command, DEFAULT, Keys, NodeCommand, is_option};

/// Later commands that are never logged, and therefore lack the flag of a level.
static ADDED: &[&[&str]] = &[
    &["cluster", "found"],
    &["cluster", "ring"],
    &["cluster", "slot-stats"],
    &["group", "recover"],
    &["prefix", "reclaim"],
    &["prefix", "set"],
    &["prefix", "stats"],
    &["psync"],
    &["replconf"],
    &["replicaof"],
    &["sentinel"],
    &["slaveof"],
    &["sync"],
    &["wait"],
    &["waitaof"],
];

/// The same for level 7.
static ADDED_IN_7: &[&[&str]] = &[&["hotkeys"]];

/// Commands that scripts may call only since level 6, as container and name.
static REFUSED_BEFORE: &[(&str, &str)] = &[
    ("object", "freq"),
    ("object", "idletime"),
    ("memory", "usage"),
    ("", "blpop"),
    ("", "brpop"),
    ("", "blmove"),
    ("", "brpoplpush"),
    ("", "bzpopmin"),
    ("", "bzpopmax"),
];

/// Whether scripts of the first level may not call a command that later ones may.
pub(super) fn refuses(command: &Command) -> bool {
    REFUSED_BEFORE.contains(&(command.parent, command.name))
}

/// MIGRATE was a read of one key, which always failed.
pub(super) static MIGRATE: Command = Command {
    name: "migrate",
    flags: READONLY,
    keys: Keys::Range {
        first: 3,
        last: 3,
        step: 1,
    },
    ..DEFAULT.node(NodeCommand::Migrate)
};

/// Whether the released build of this level does not know the command.
pub(super) fn lacks(args: Args<'_>, level: Level) -> bool {
    let is_named = |words: &&[&str]| {
        words.len() <= args.len() && (0..words.len()).all(|at| is_option(args, at, words[at]))
    };
    let has_flag = || {
        args.get(0)
            .and_then(find)
            .is_some_and(|it| it.since() > level)
    };
    level.lacks(Feature::LEVEL_6_COMMANDS) && (has_flag() || ADDED.iter().any(is_named))
        || level.lacks(Feature::LEVEL_7_COMMANDS) && ADDED_IN_7.iter().any(is_named)
}

/// Whether the released build of this level also accepts this number of words for a command.
pub(super) fn takes(command: &Command, words: usize, level: Level) -> bool {
    match (command.parent, command.name) {
        ("cluster", "forget") => words == 3,
        _ if level.has(Feature::SCRIPT_API_8) => true,
        ("", "replicaof" | "slaveof") => words == 3,
        ("group", "replace") => words == 4,
        ("", "readonly") => words == 1,
        _ if level.has(Feature::SCRIPT_API_7_2) => true,
        ("prefix", "create") => words >= 5,
        ("prefix", "drop") => words == 3,
        ("prefix", "move") => words == 5,
        _ => true,
    }
}
