//! The levels from which commands are known, and the internal command that raises a group's level.

use bailiwick_frame::{Args, Encoder};
use bailiwick_replication::Level;

use super::categories::is_module_category;
use super::registry::find;
use super::{Command, CommandError, CommandRef, DEFAULT, Flag, Handler, Outcome, WriteContext};

/// What an operator is told when something is refused because of the level.
pub const FINISH_UPGRADE: &str = "upgrade all nodes, and run CLUSTER UPGRADE FINISH";

pub(super) static COMMANDS: &[Command] = &[
    // -> OK. It does nothing, but is logged only in an entry of this build's level.
    Command {
        name: "_level",
        arity: 1,
        flags: Flag::Internal as u32 | Flag::Write as u32 | Flag::Level7 as u32,
        handler: Handler::Write(level),
        ..DEFAULT
    },
];

fn level(_: &mut WriteContext<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.ok();
    Ok(())
}

/// Refuses a command within another's arguments, which no leader has examined, if members of this level
/// would.
pub(super) fn known_at(level: Level, command: CommandRef) -> Result<CommandRef, CommandError> {
    match command.since() <= level {
        true => Ok(command),
        false => Err(CommandError::composed(format!(
            "ERR not all members may know this command; {FINISH_UPGRADE}"
        ))),
    }
}

/// Whether builds of this level do not know a command or its subcommand. Subcommands have the flag
/// of a level from level 7 on.
pub(super) fn is_newer(name: &[u8], subcommand: Option<&[u8]>, level: Level) -> bool {
    let is_named =
        |it: &&Command| subcommand.is_some_and(|sub| sub.eq_ignore_ascii_case(it.name.as_bytes()));
    level < Level::CURRENT
        && find(name).is_some_and(|command| {
            let named = command.subcommands.iter().find(is_named);
            let since = named.map(Command::since).filter(|it| *it >= Level::V7);
            level < since.unwrap_or(Level::V5).max(command.since())
        })
}

/// Whether these rules of a user name a command or category that builds of this level cannot parse.
#[must_use]
pub fn names_new_command(rules: &[u8], level: Level) -> bool {
    let mut names = rules
        .split(|byte| b" ()".contains(byte))
        .filter_map(|rule| rule.strip_prefix(b"+").or(rule.strip_prefix(b"-")));
    level < Level::CURRENT
        && names.any(|name| {
            if let Some(category) = name.strip_prefix(b"@") {
                // Builds of level 6 accept and drop these.
                return level < Level::V6 && is_module_category(category);
            }
            let mut words = name.split(|byte| *byte == b'|');
            is_newer(words.next().unwrap_or_default(), words.next(), level)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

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
