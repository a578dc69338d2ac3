//! Random selection of members: ZRANDMEMBER.
//!
//! The command changes nothing, so it uses the node's own random sequence.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Elements, SortedSet};

use super::{ROW, write_head, write_ranks};
use crate::commands::flags::READONLY;
use crate::commands::random::{self, SampleSize};
use crate::commands::{Command, CommandError, Outcome, Pages, ReadContext, Returns, is_option};

const OUT_OF_RANGE: CommandError = CommandError::text("ERR value is out of range");

pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "zrandmember",
    arity: -2,
    flags: READONLY,
    since: "6.2.0",
    complexity: "O(N*log(M)) where N is the number of members returned and M the size of the set",
    summary: "Replies with members chosen at random.",
    syntax: "key [count [WITHSCORES]]",
    tips: &["nondeterministic_output"],
    ..ROW.read(Returns::Part, Pages::ZSET_SAMPLE, zrandmember)
}];

fn zrandmember(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.len() == 2 {
        match ctx.object::<SortedSet>(args.arg(1))? {
            Some(set) => {
                let rank = random::below(ctx.random(), set.len());
                write_ranks(set, rank..rank + 1, false, false, out);
            }
            None => out.null(),
        }
        return Ok(());
    }
    let wanted = SampleSize::parse(args.arg(2))?;
    let with_scores = match args.len() {
        3 => false,
        4 if is_option(args, 3, "withscores") => true,
        _ => return Err(CommandError::Syntax),
    };
    // The total number of members and scores must not overflow.
    if with_scores
        && matches!(wanted, SampleSize::Different(count) if count > i64::MAX as usize / 2)
    {
        return Err(OUT_OF_RANGE);
    }
    let Some(set) = ctx.object::<SortedSet>(args.arg(1))? else {
        out.array(0);
        return Ok(());
    };
    write_head(wanted.of(set.len()), with_scores, out);
    for rank in wanted.draw(set.len(), || ctx.random()) {
        write_ranks(set, rank..rank + 1, false, with_scores, out);
    }
    Ok(())
}
