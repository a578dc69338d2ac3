//! Blocking commands on sorted sets: BZPOPMIN, BZPOPMAX and BZMPOP.
//!
//! Each command does at once the same as the one without the B, if it can. If not, it waits if it
//! may (`commands/block`), and otherwise returns null.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::SortedSet;

use super::ROW;
use super::remove::{End, SortedSetMultiPop};
use crate::commands::flags::{BLOCKING, FAST, MOVABLEKEYS, WRITE};
use crate::commands::internal::block::{nothing_there, seconds};
use crate::commands::{
    Change, Command, EffectRule, Family, Keys, Outcome, Pages, Returns, Split, Timeout,
    WriteContext, key_uses,
};
use crate::waiters::{AwaitedType, Awaits};

const POP: Family = Family {
    arity: -3,
    flags: WRITE | BLOCKING | FAST,
    keys: Keys::Range {
        first: 1,
        last: -2,
        step: 1,
    },
    since: "5.0.0",
    complexity: "O(log(N)) where N is the size of the sorted set",
    syntax: "key [key ...] timeout",
    timeout: Timeout::Last,
    split: Split::Sources,
    effects: EffectRule::UNBLOCKED_POP,
    ..ROW
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "bzpopmin",
        summary: "Removes the member with the lowest score from the first sorted set that is there, \
                  and waits for one if there is none.",
        key_uses: &[key_uses::REMOVE],
        ..POP.write(Change::Shrinks, Returns::Popped, Pages::LOWEST, bzpopmin)
    },
    Command {
        name: "bzpopmax",
        summary: "Removes the member with the highest score from the first sorted set that is \
                  there, and waits for one if there is none.",
        key_uses: &[key_uses::REMOVE],
        ..POP.write(Change::Shrinks, Returns::Popped, Pages::HIGHEST, bzpopmax)
    },
    Command {
        name: "bzmpop",
        arity: -5,
        flags: WRITE | BLOCKING | MOVABLEKEYS,
        keys: Keys::counted(2),
        since: "7.0.0",
        complexity: "O(K)+O(M*log(N)) where K is the number of keys, N the size of the sorted set \
                     and M the number of members removed",
        summary: "Removes the lowest or highest members of the first sorted set that is there, and \
                  waits for one if there is none.",
        syntax: "timeout numkeys key [key ...] <MIN | MAX> [COUNT count]",
        timeout: Timeout::First,
        key_uses: &[key_uses::REMOVE],
        effects: EffectRule::UNBLOCKED_MULTI_POP,
        split: Split::Sources,
        ..ROW.write(
            Change::Shrinks,
            Returns::Popped,
            Pages::ZSET_BLOCKING_MULTI_POP,
            bzmpop,
        )
    },
];

fn bzpopmin(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pop(ctx, args, End::Lowest, out)
}

fn bzpopmax(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pop(ctx, args, End::Highest, out)
}

fn pop(ctx: &mut WriteContext<'_>, args: Args<'_>, end: End, out: &mut Encoder<'_>) -> Outcome {
    let last = args.len() - 1;
    seconds(args.arg(last), ctx.now_ms)?;
    let keys = args.iter().take(last).skip(1);
    for key in keys.clone() {
        let popped = ctx.edit(key, |set: &mut SortedSet| {
            let ranks = end.ranks(set.view(), 1);
            out.array(3);
            out.bulk(key);
            for (member, score) in set.view().walk(ranks.clone(), end == End::Highest) {
                out.bulk(member);
                out.double(score);
            }
            set.remove_ranks(ranks);
            ((), 1)
        })?;
        if popped.is_some() {
            return Ok(());
        }
    }
    nothing_there(ctx.may_wait, || for_sets(keys), || out.null_array())
}

fn bzmpop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let pop = SortedSetMultiPop::parse(args, 2)?;
    seconds(args.arg(1), ctx.now_ms)?;
    if pop.run(ctx, out)? {
        return Ok(());
    }
    nothing_there(ctx.may_wait, || for_sets(pop.keys()), || out.null_array())
}

pub(crate) fn for_sets<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Awaits {
    Awaits {
        kind: AwaitedType::SortedSet,
        or_absent: false,
        keys: keys.map(Box::from).collect(),
        request: None,
    }
}
