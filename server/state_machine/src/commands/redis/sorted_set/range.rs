//! Commands on ranges by rank, score and member: the ZRANGE family, ZRANGESTORE, ZCOUNT, ZLEXCOUNT.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{SortedSet, SortedSetRef};

use super::bounds::{LexRange, ScoreRange};
use super::range_query::{By, RangeQuery, RangeSyntax};
use super::{ROW, write_head, write_ranks};
use crate::commands::flags::{CLAIMS, DENYOOM, FAST, READONLY, WRITE};
use crate::commands::growth::SCORED_BYTES;
use crate::commands::{
    Change, Command, EffectRule, Family, Keys, Outcome, Pages, ReadContext, Returns, Split,
    WriteContext, key_uses,
};

const LOG_N_M: &str =
    "O(log(N)+M) where N is the size of the sorted set and M the number of members returned";
const LOG_N: &str = "O(log(N)) where N is the size of the sorted set";

const RANGE: Family = Family {
    arity: -4,
    flags: READONLY,
    complexity: LOG_N_M,
    ..ROW
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "zrange",
        since: "1.2.0",
        summary: "Lists the members in a range of ranks, scores or members.",
        syntax: "key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
        ..RANGE.read(Returns::Part, Pages::ZSET_RANGE, zrange)
    },
    Command {
        name: "zrangebylex",
        since: "2.8.9",
        summary: "Lists the members between two members, where all scores are equal.",
        syntax: "key min max [LIMIT offset count]",
        ..RANGE.read(Returns::Part, Pages::BY_LEX, zrangebylex)
    },
    Command {
        name: "zrangebyscore",
        since: "1.0.5",
        summary: "Lists the members between two scores.",
        syntax: "key min max [WITHSCORES] [LIMIT offset count]",
        ..RANGE.read(Returns::Part, Pages::BY_SCORE, zrangebyscore)
    },
    Command {
        name: "zrevrange",
        since: "1.2.0",
        summary: "Lists the members in a range of ranks, which count from the highest score.",
        syntax: "key start stop [WITHSCORES]",
        ..RANGE.read(Returns::Part, Pages::BY_RANK_DOWN, zrevrange)
    },
    Command {
        name: "zrevrangebylex",
        since: "2.8.9",
        summary: "Lists the members between two members backwards, where all scores are equal.",
        syntax: "key max min [LIMIT offset count]",
        ..RANGE.read(Returns::Part, Pages::BY_LEX_DOWN, zrevrangebylex)
    },
    Command {
        name: "zrevrangebyscore",
        since: "2.2.0",
        summary: "Lists the members between two scores, the highest first.",
        syntax: "key max min [WITHSCORES] [LIMIT offset count]",
        ..RANGE.read(Returns::Part, Pages::BY_SCORE_DOWN, zrevrangebyscore)
    },
    Command {
        name: "zrangestore",
        arity: -5,
        flags: WRITE | DENYOOM | CLAIMS,
        keys: Keys::Range {
            first: 1,
            last: 2,
            step: 1,
        },
        since: "6.2.0",
        summary: "Stores the members in a range of ranks, scores or members.",
        syntax: "dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]",
        key_uses: &[key_uses::OVERWRITE, key_uses::READ],
        effects: EffectRule::FIRST_VALUE,
        split: Split::Never,
        ..RANGE.write(
            Change::Any,
            Returns::Short,
            Pages::STORED_RANGE,
            zrangestore,
        )
    },
    Command {
        name: "zcount",
        arity: 4,
        flags: READONLY | FAST,
        since: "2.0.0",
        complexity: LOG_N,
        summary: "Counts the members between two scores.",
        syntax: "key min max",
        ..ROW.read(Returns::Short, Pages::SCORE_BOUNDS, zcount)
    },
    Command {
        name: "zlexcount",
        arity: 4,
        flags: READONLY | FAST,
        since: "2.8.9",
        complexity: LOG_N,
        summary: "Counts the members between two members, where all scores are equal.",
        syntax: "key min max",
        ..ROW.read(Returns::Short, Pages::LEX_BOUNDS, zlexcount)
    },
];

fn zrange(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, None, None, out)
}

fn zrangebylex(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, Some(By::Lex), Some(false), out)
}

fn zrangebyscore(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, Some(By::Score), Some(false), out)
}

fn zrevrange(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, Some(By::Rank), Some(true), out)
}

fn zrevrangebylex(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, Some(By::Lex), Some(true), out)
}

fn zrevrangebyscore(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, Some(By::Score), Some(true), out)
}

fn list(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    by: Option<By>,
    reverse: Option<bool>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let form = RangeSyntax {
        first: 2,
        by,
        reverse,
        stores: false,
    };
    let query = RangeQuery::parse(args, form)?;
    match ctx.object::<SortedSet>(args.arg(1))? {
        Some(set) => {
            let (ranks, options) = (query.ranks(set, ctx.level), &query.options);
            write_head(ranks.len(), options.with_scores, out);
            write_ranks(set, ranks, options.reverse, options.with_scores, out);
        }
        None => out.array(0),
    }
    Ok(())
}

fn zrangestore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let form = RangeSyntax {
        first: 3,
        by: None,
        reverse: None,
        stores: true,
    };
    let query = RangeQuery::parse(args, form)?;
    let (layout, mut stored, mut len) = (ctx.layout(), SortedSet::default(), 0);
    let mut tally = ctx.tally();
    if let Some(set) = ctx.object::<SortedSet>(args.arg(2))? {
        let ranks = query.ranks(set, ctx.level);
        len = ranks.len();
        stored.expect(len, &layout);
        set.visit_ranks(ranks, query.options.reverse, |(member, score)| {
            if tally.add(member.len() + SCORED_BYTES) {
                stored.set(member, score, &layout);
            }
            tally.has_room()
        });
    }
    ctx.claim(tally.bytes)?;
    ctx.store(args.arg(1), stored);
    out.integer(len as i64);
    Ok(())
}

fn zcount(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let range = ScoreRange::parse(args.arg(2), args.arg(3))?;
    write_count(ctx, args, |set| range.ranks(set).len(), out)
}

fn zlexcount(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let range = LexRange::parse(args.arg(2), args.arg(3))?;
    write_count(ctx, args, |set| range.ranks(set, ctx.level).len(), out)
}

fn write_count(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    count: impl Fn(SortedSetRef<'_>) -> usize,
    out: &mut Encoder<'_>,
) -> Outcome {
    let set = ctx.object::<SortedSet>(args.arg(1));
    out.integer(set?.map_or(0, count) as i64);
    Ok(())
}
