//! The commands of open prefixes, with Redis's replies.
//!
//! Names, arities and whether a command writes come from the command table of the state machine.
//! A handler works on one key. It checks everything before its first change, so that an error
//! means that nothing was done. Commands with several keys are split into such commands.

mod collections;
mod hashes;
mod keys;
mod moves;
mod ranges;
mod sets;
mod sorted_sets;
mod split;
mod strings;
mod unsupported;
mod versions;

use std::sync::LazyLock;

use bailiwick_frame::{Args, Encoder};
use bailiwick_state_machine::commands::{self as table, CommandError, CommandRef};

use crate::edit::{Edit, Refusal};
use crate::state::Kind;
pub(crate) use moves::{EXPORT, IMPORT, RESTORE, resolve};
pub(crate) use split::{Access, Split};

pub(crate) type Outcome = Result<(), Refusal>;
type Handler = fn(&mut Edit<'_>, Args<'_>, &mut Encoder<'_>) -> Outcome;

/// The name of a command, the type that its key must have, and its handler.
type Row = (&'static str, Option<Kind>, Handler);

/// A command for one key.
pub(crate) struct Command {
    pub name: &'static str,
    pub role: Role,
    pub is_write: bool,
    kind: Option<Kind>,
    handler: Handler,
}

/// How the engine treats a command, apart from running it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    Ordinary,
    /// It is the way to make room, so it runs when other writes are refused.
    Removal,
    /// A removal of the versions that the client has seen.
    ContextRemoval,
    /// It moves a key into the prefix, and needs all owners.
    Import,
    /// It reads a key for a move or a backup.
    Export,
}

impl Command {
    const fn new((name, kind, handler): Row, role: Role, is_write: bool) -> Self {
        Self {
            name,
            role,
            is_write,
            kind,
            handler,
        }
    }

    pub(crate) fn run(
        &self,
        edit: &mut Edit<'_>,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        if let Some(kind) = self.kind {
            edit.expect(kind)?;
        }
        (self.handler)(edit, args, out)
    }
}

/// How a request is executed.
pub(crate) enum Plan {
    Single(&'static Command),
    Split(&'static Split),
    /// The coordinator exports the key, and this node turns it into the format of Redis.
    Dump(&'static Command),
    /// This node decodes the format of Redis, and the coordinator imports the key.
    Restore,
}

static ROWS: [(Role, &[Row]); 8] = [
    (Role::Ordinary, strings::HANDLERS),
    (Role::Ordinary, keys::HANDLERS),
    (Role::Ordinary, sets::HANDLERS),
    (Role::Ordinary, hashes::HANDLERS),
    (Role::Ordinary, sorted_sets::HANDLERS),
    (Role::Ordinary, ranges::HANDLERS),
    (Role::Ordinary, versions::HANDLERS),
    (Role::ContextRemoval, versions::REMOVALS),
];

/// What open prefixes have for a row of the command table.
#[derive(Default)]
struct Support {
    single: Option<Command>,
    split: Option<&'static Split>,
    is_dump: bool,
    is_restore: bool,
}

/// By [`CommandRef::id`].
static SUPPORT: LazyLock<Vec<Support>> = LazyLock::new(|| {
    let find = |name: &str| table::find(name.as_bytes()).expect("the table has every command");
    let mut all = Vec::from_iter((0..table::count()).map(|_| Support::default()));
    for (role, rows) in ROWS {
        for row in rows {
            let known = find(row.0);
            let is_removal = role == Role::Ordinary && known.only_removes();
            let role = if is_removal { Role::Removal } else { role };
            all[known.id()].single = Some(Command::new(*row, role, known.is_write()));
        }
    }
    for split in split::COMMANDS {
        all[find(split.name).id()].split = Some(split);
    }
    all[find("dump").id()].is_dump = true;
    all[find("restore").id()].is_restore = true;
    all
});

/// The names of all commands that open prefixes have, in lower case. Some come twice.
pub fn command_names() -> impl Iterator<Item = &'static str> {
    let single = ROWS.into_iter().flat_map(|it| it.1).map(|row| row.0);
    single.chain(split::COMMANDS.iter().map(|it| it.name))
}

/// Returns the error for a command that open prefixes do not take as a step of a transaction.
pub fn check_step(command: CommandRef, args: Args<'_>) -> Result<(), CommandError> {
    match plan(command, args)? {
        Plan::Restore => Err(unsupported::error(args.arg(0))),
        _ => Ok(()),
    }
}

/// The arity of `command` must have been checked.
pub(crate) fn plan(command: CommandRef, args: Args<'_>) -> Result<Plan, CommandError> {
    let support = &SUPPORT[command.id()];
    let has_context = || args.len() == 4 && table::is_option(args, 2, "context");
    match (&support.single, support.split) {
        (Some(single), _) if single.role == Role::ContextRemoval && !has_context() => {
            Err(unsupported::error(args.arg(0)))
        }
        (Some(single), _) if support.is_dump => Ok(Plan::Dump(single)),
        (Some(single), split) if split.is_none() || args.len() == 2 => Ok(Plan::Single(single)),
        (_, Some(split)) if (args.len() - 1).is_multiple_of(split.step) => Ok(Plan::Split(split)),
        (_, Some(_)) => Err(CommandError::arity(command.name)),
        _ if support.is_restore => Ok(Plan::Restore),
        _ => Err(unsupported::error(args.arg(0))),
    }
}

/// The command of a request that a node has made, which may be one that clients cannot send.
pub(crate) fn internal(args: Args<'_>) -> Option<&'static Command> {
    args.get(1)?;
    moves::command(args).or_else(|| match plan(table::lookup(args).ok()?, args) {
        Ok(Plan::Single(command) | Plan::Dump(command)) => Some(command),
        _ => None,
    })
}
