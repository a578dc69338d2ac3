//! The internal commands that serve the rule `WITHIN`.

use bailiwick_frame::{Args, Encoder};

use super::authority::number;
use super::flags::{INTERNAL, READONLY, WRITE};
use super::{Command, CommandError, DEFAULT, Flag, Handler, Outcome, ReadContext, WriteContext};

pub(super) static COMMANDS: &[Command] = &[
    // error -> that error: it stands in the log for a request that must not be there.
    Command {
        name: "_refused",
        arity: 2,
        flags: INTERNAL | READONLY | Flag::Level7 as u32,
        handler: Handler::Read(refused),
        ..DEFAULT
    },
    // prefix stamp -> OK. All members have purged their files of this residue.
    Command {
        name: "_purged",
        arity: 3,
        flags: INTERNAL | WRITE | Flag::Level7 as u32,
        handler: Handler::Write(purged),
        ..DEFAULT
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
