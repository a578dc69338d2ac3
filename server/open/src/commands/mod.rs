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
pub(crate) use split::Split;
pub(crate) use versions::DELEX;

pub(crate) type Outcome = Result<(), Refusal>;
type Handler = fn(&mut Edit<'_>, Args<'_>, &mut Encoder<'_>) -> Outcome;

/// The name of a command, the type that its key must have, and its handler.
type Row = (&'static str, Option<Kind>, Handler);

/// A command for one key.
pub(crate) struct Command {
    pub name: &'static str,
    pub is_write: bool,
    kind: Option<Kind>,
    handler: Handler,
}

impl Command {
    const fn new((name, kind, handler): Row, is_write: bool) -> Self {
        Self {
            name,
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

static HANDLERS: [&[Row]; 7] = [
    strings::HANDLERS,
    keys::HANDLERS,
    sets::HANDLERS,
    hashes::HANDLERS,
    sorted_sets::HANDLERS,
    ranges::HANDLERS,
    versions::HANDLERS,
];

/// What open prefixes have for a row of the command table.
#[derive(Default)]
struct Support {
    single: Option<Command>,
    split: Option<&'static Split>,
    is_dump: bool,
    is_restore: bool,
    needs_context: bool,
}

/// By [`CommandRef::id`].
static SUPPORT: LazyLock<Vec<Support>> = LazyLock::new(|| {
    let find = |name: &str| table::find(name.as_bytes()).expect("the table has every command");
    let mut all = Vec::from_iter((0..table::count()).map(|_| Support::default()));
    for row in HANDLERS.into_iter().flatten() {
        let known = find(row.0);
        all[known.id()].single = Some(Command::new(*row, known.is_write()));
    }
    for split in split::COMMANDS {
        all[find(split.name).id()].split = Some(split);
    }
    all[find("dump").id()].is_dump = true;
    all[find("restore").id()].is_restore = true;
    all[find(DELEX).id()].needs_context = true;
    all
});

/// The names of all commands that open prefixes have, in lower case. Some come twice.
pub fn command_names() -> impl Iterator<Item = &'static str> {
    let single = HANDLERS.into_iter().flatten().map(|row| row.0);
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
        _ if support.needs_context && !has_context() => Err(unsupported::error(args.arg(0))),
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
