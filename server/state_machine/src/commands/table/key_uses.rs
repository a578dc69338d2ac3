//! How commands use their keys, as in the flags of `COMMAND INFO`. ACL rules about keys depend on
//! them, too.

use bailiwick_frame::Args;

use crate::commands::{Command, Flag, Keys, is_option};

/// Flags for each key specification. Each specifies one key, except the last.
pub type KeyUses = &'static [&'static [&'static str]];

pub(crate) const READ: &[&str] = &["RO", "access"];
pub(crate) const CHANGE: &[&str] = &["RW", "access", "update"];
/// Cached data inside the value may change.
pub(crate) const CHANGE_CACHE: &[&str] = &["RW", "access"];
pub(crate) const COMBINE: &[&str] = &["RW", "access", "insert"];
pub(crate) const OVERWRITE: &[&str] = &["OW", "update"];
pub(crate) const INSPECT: &[&str] = &["RO"];
pub(crate) const REMOVE: &[&str] = &["RW", "access", "delete"];
pub(crate) const TRIM: &[&str] = &["RW", "delete"];
pub(crate) const DELETE: &[&str] = &["RM", "delete"];
pub(crate) const UPDATE: &[&str] = &["RW", "update"];
pub(crate) const INSERT: &[&str] = &["OW", "insert"];
pub(crate) const EXTEND: &[&str] = &["RW", "insert"];
pub(crate) const SHORTEN: &[&str] = &["RW", "delete"];
/// Routed like a key, but not a key.
pub(crate) const CHANNEL: &[&str] = &["not_key"];
pub(crate) const DEPENDS: &[&str] = &["RW", "access", "update", "variable_flags"];

/// Returns the flags of a command's keys, whatever its options are.
pub(crate) fn of(command: &Command) -> KeyUses {
    match (command.key_uses, command.keys) {
        ([], Keys::None) => &[],
        ([], Keys::Counted { target: 1.., .. }) => &[OVERWRITE, READ],
        ([], _) if command.has(Flag::Readonly) => &[READ],
        ([], _) => &[CHANGE],
        (uses, _) => uses,
    }
}

/// Returns the flags of the keys in a request, if they depend on its options; those of [`of`]
/// otherwise.
pub(crate) fn actual(command: &Command, args: Args<'_>) -> KeyUses {
    command
        .actual_key_uses
        .map_or_else(|| of(command), |it| it(args))
}

pub(crate) fn of_set(args: Args<'_>) -> KeyUses {
    match () {
        () if (3..args.len()).any(|at| is_option(args, at, "get")) => &[CHANGE],
        () if compares(args, 3) => &[UPDATE],
        () => &[OVERWRITE],
    }
}

pub(crate) fn of_delex(args: Args<'_>) -> KeyUses {
    if compares(args, 2) {
        &[TRIM]
    } else {
        &[DELETE]
    }
}

fn compares(args: Args<'_>, from: usize) -> bool {
    let options = ["ifeq", "ifne", "ifdeq", "ifdne"];
    (from..args.len()).any(|at| options.iter().any(|option| is_option(args, at, option)))
}

pub(crate) fn of_bitfield(args: Args<'_>) -> KeyUses {
    let mut at = 2;
    while let Some(operation) = args.get(at) {
        let behind = args.len() - at - 1;
        if operation.eq_ignore_ascii_case(b"get") && behind >= 2 {
            at += 3;
        } else if operation.eq_ignore_ascii_case(b"overflow") && behind >= 1 {
            at += 2;
        } else {
            return &[CHANGE];
        }
    }
    &[READ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::{by_id, count};

    #[test]
    fn a_command_has_key_specifications_exactly_when_it_has_keys() {
        for command in (0..count()).map(by_id) {
            let has_keys = command.keys != Keys::None;
            let has_uses = !of(&command).is_empty();
            assert_eq!(has_keys, has_uses, "{}", command.full_name());
        }
    }
}
