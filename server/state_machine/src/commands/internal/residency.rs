//! The internal commands that serve the rule `WITHIN`.

use bailiwick_frame::{Args, Encoder};

use super::authority::number;
use crate::commands::flags::{INTERNAL, KEEPS_KEYS, READONLY, WRITE};
use crate::commands::{
    Change, Command, CommandError, DEFAULT, Flag, Outcome, Pages, ReadContext, Returns,
    WriteContext,
};

pub(crate) static COMMANDS: &[Command] = &[
    // error -> that error: it stands in the log for a request that must not be there.
    Command {
        name: "_refused",
        arity: 2,
        flags: INTERNAL | READONLY | Flag::Level7 as u64,
        ..DEFAULT.read(Returns::Part, Pages::None, refused)
    },
    // prefix stamp -> OK. All members have purged their files of this residue.
    Command {
        name: "_purged",
        arity: 3,
        flags: INTERNAL | WRITE | Flag::Level7 as u64 | KEEPS_KEYS,
        ..DEFAULT.write(Change::Any, Returns::Short, Pages::None, purged)
    },
];

fn refused(_: &ReadContext<'_>, args: Args<'_>, _: &mut Encoder<'_>) -> Outcome {
    Err(CommandError::composed(
        String::from_utf8_lossy(args.arg(1)).into_owned(),
    ))
}

fn purged(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.authority.forget_residue(args.arg(1), number(args, 2)?);
    out.ok();
    Ok(())
}
