//! The internal commands that serve the rule `WITHIN`.

use bailiwick_frame::{Args, Encoder};

use super::authority::number;
use crate::commands::flags::{KEEPS_KEYS, LEVEL_7};
use crate::commands::{Change, Command, CommandError, DEFAULT, Outcome, ReadContext, WriteContext};

pub(crate) static COMMANDS: &[Command] = &[
    // error -> that error: it stands in the log for a request that must not be there.
    DEFAULT.with(LEVEL_7).query("_refused", 2, refused),
    // prefix stamp -> OK. All members have purged their files of this residue.
    DEFAULT
        .with(LEVEL_7 | KEEPS_KEYS)
        .step("_purged", 3, Change::Any, purged),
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
