//! The internal commands with which operators see attempts, and end those of a lost group.

use bailiwick_frame::{Args, Encoder};

use super::{PART, apply_verdict, id_at};
use crate::commands::flags::{INTERNAL, KEEPS_KEYS, LEVEL_7, READONLY};
use crate::commands::internal::authority::group_at;
use crate::commands::{
    Change, Command, Family, Keys, Outcome, Pages, ReadContext, Returns, WriteContext,
};

const ROW: Family = Family {
    keys: Keys::None,
    ..PART
};

pub(crate) static COMMANDS: &[Command] = &[
    // [OF decider..] -> an `AttemptList`: of all attempts, or of the locks that these groups have left.
    Command {
        name: "_attempts",
        arity: -1,
        flags: READONLY | INTERNAL | LEVEL_7,
        ..ROW.read(Returns::Part, Pages::None, attempts)
    },
    // id.. -> a `Remnant` for each, as a byte.
    Command {
        name: "_disown",
        arity: -2,
        flags: ROW.flags | KEEPS_KEYS,
        ..ROW.write(Change::Removes, Returns::Short, Pages::None, disown)
    },
    // id verdict -> OK. Like `_RELEASE`, also for an attempt that is disowned.
    Command {
        name: "_conclude",
        arity: 3,
        flags: ROW.flags | KEEPS_KEYS,
        ..ROW.write(Change::Removes, Returns::Short, Pages::None, apply_verdict)
    },
    // group -> OK. Drops the verdicts for it.
    Command {
        name: "_writeoff",
        arity: 2,
        flags: ROW.flags | KEEPS_KEYS,
        ..ROW.write(Change::Removes, Returns::Short, Pages::None, write_off)
    },
];

fn attempts(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let deciders = (2..args.len()).map(|at| group_at(args, at));
    let deciders = deciders.collect::<Result<Vec<_>, _>>()?;
    let deciders = (args.len() > 1).then_some(&deciders[..]);
    let list = ctx.authority.transactions.list(deciders, ctx.now_ms);
    out.bulk(&list.encode());
    Ok(())
}

fn disown(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let ids = (1..args.len()).map(|at| id_at(args, at));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    let transactions = &mut ctx.authority.transactions;
    let remnants = ids.into_iter().map(|id| transactions.disown(id) as u8);
    out.bulk(&remnants.collect::<Vec<_>>());
    Ok(())
}

fn write_off(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.authority.transactions.write_off(group_at(args, 1)?);
    out.ok();
    Ok(())
}
