//! The levels from which commands are known, and the internal commands that raise a group's level.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::{Feature, Level};

use super::categories::is_module_category;
use super::flags::{KEEPS_KEYS, LEVEL_7, LEVEL_8, LEVEL_9};
use super::registry::find;
use crate::commands::{
    Change, Command, CommandError, CommandRef, DEFAULT, Family, Outcome, WriteContext,
};

/// What an operator is told when something is refused because of the level.
pub const FINISH_UPGRADE: &str = "upgrade all nodes, and run CLUSTER UPGRADE FINISH";

const PROOF: Family = DEFAULT.with(KEEPS_KEYS);

pub(crate) static COMMANDS: &[Command] = &[
    // -> OK. It does nothing, but is logged only in an entry of level 7 or above.
    PROOF.with(LEVEL_7).step("_level", 1, Change::Any, level),
    // -> OK. The same for level 8.
    PROOF.with(LEVEL_8).step("_level8", 1, Change::Any, level),
    // -> OK. The same for level 9.
    PROOF.with(LEVEL_9).step("_level9", 1, Change::Any, level),
];

/// The internal command that succeeds only in an entry of at least this level, which is 7 or above.
#[must_use]
pub fn level_command(level: Level) -> &'static [u8] {
    match level {
        _ if level.has(Feature::LEVEL_9_COMMANDS) => b"_LEVEL9",
        level if level.has(Feature::LEVEL_8_COMMANDS) => b"_LEVEL8",
        _ => b"_LEVEL",
    }
}

fn level(_: &mut WriteContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.ok();
    Ok(())
}

/// Refuses a command within another's arguments, which no leader has examined, if members of this level
/// would.
pub(crate) fn known_at(level: Level, command: CommandRef) -> Result<CommandRef, CommandError> {
    match command.since() <= level {
        true => Ok(command),
        false => Err(CommandError::composed(format!(
            "ERR not all members may know this command; {FINISH_UPGRADE}"
        ))),
    }
}

/// Whether builds of this level do not know a command or its subcommand. Subcommands have the flag
/// of a level from level 7 on.
pub(crate) fn is_newer(name: &[u8], subcommand: Option<&[u8]>, level: Level) -> bool {
    let is_named =
        |it: &&Command| subcommand.is_some_and(|sub| sub.eq_ignore_ascii_case(it.name.as_bytes()));
    level.is_outdated()
        && find(name).is_some_and(|command| {
            let named = command.subcommands.iter().find(is_named);
            let since = named
                .map(Command::since)
                .filter(|it| it.has(Feature::LEVEL_7_COMMANDS));
            level < since.unwrap_or(Level::FIRST).max(command.since())
        })
}

/// Whether these rules of a user name a command or category that builds of this level cannot parse.
#[must_use]
pub fn names_new_command(rules: &[u8], level: Level) -> bool {
    let mut names = rules
        .split(|byte| b" ()".contains(byte))
        .filter_map(|rule| rule.strip_prefix(b"+").or(rule.strip_prefix(b"-")));
    level.is_outdated()
        && names.any(|name| {
            if let Some(category) = name.strip_prefix(b"@") {
                // Builds of level 6 accept and drop these.
                return level.lacks(Feature::LEVEL_6_COMMANDS) && is_module_category(category);
            }
            // Builds from level 6 on accept and drop these names.
            let dropped = ["xnack", "xcfgset", "xidmprecord"];
            if dropped
                .iter()
                .any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
            {
                return level.lacks(Feature::LEVEL_6_COMMANDS);
            }
            let mut words = name.split(|byte| *byte == b'|');
            is_newer(words.next().unwrap_or_default(), words.next(), level)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_level_has_a_command_that_proves_it() {
        for level in (Level::V7.0..=Level::CURRENT.0).map(Level) {
            let name = level_command(level).to_ascii_lowercase();
            let command = COMMANDS.iter().find(|it| it.name.as_bytes() == name);
            assert_eq!(command.map(Command::since), Some(level));
        }
    }

    #[test]
    fn rules_are_as_new_as_the_commands_and_subcommands_that_they_name() {
        for (rules, first) in [
            ("on ~* +@all -cluster +cluster|info", Level::V5),
            ("+get (~a* +delex)", Level::V6),
            ("+@read (~a* -@JSON)", Level::V6),
            ("+@all -CLUSTER|Upgrade", Level::V7),
        ] {
            for level in [Level::V5, Level::V6, Level::V7] {
                let is_new = names_new_command(rules.as_bytes(), level);
                assert_eq!(is_new, level < first, "{rules} at level {level}");
            }
        }
    }
}
