//! Commands on single members and scores: ZSCORE, ZMSCORE, ZCARD, ZRANK, ZREVRANK, ZSCAN.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Elements, Scored, SortedSet};

use super::{ROW, write_score};
use crate::commands::flags::{FAST, READONLY};
use crate::commands::scan::{self, ScanOptions, Walk};
use crate::commands::{
    Command, CommandError, Outcome, Pages, ReadContext, Returns, is_option, key_uses,
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "zscore",
        arity: 3,
        flags: READONLY | FAST,
        since: "1.2.0",
        summary: "Replies with the score of a member.",
        syntax: "key member",
        ..ROW.read(Returns::Short, Pages::SCORES, zscore)
    },
    Command {
        name: "zmscore",
        arity: -3,
        flags: READONLY | FAST,
        since: "6.2.0",
        complexity: "O(N) where N is the number of members asked for",
        summary: "Replies with the scores of several members.",
        syntax: "key member [member ...]",
        ..ROW.read(Returns::Short, Pages::SCORES, zmscore)
    },
    Command {
        name: "zcard",
        arity: 2,
        flags: READONLY | FAST,
        since: "1.2.0",
        summary: "Counts the members of a sorted set.",
        syntax: "key",
        key_uses: &[key_uses::INSPECT],
        ..ROW.read(Returns::Short, Pages::None, zcard)
    },
    Command {
        name: "zrank",
        arity: -3,
        flags: READONLY | FAST,
        since: "2.0.0",
        complexity: "O(log(N)) where N is the size of the sorted set",
        summary: "Tells how many members have a lower place than a member.",
        syntax: "key member [WITHSCORE]",
        ..ROW.read(Returns::Short, Pages::RANK, zrank)
    },
    Command {
        name: "zrevrank",
        arity: -3,
        flags: READONLY | FAST,
        since: "2.0.0",
        complexity: "O(log(N)) where N is the size of the sorted set",
        summary: "Tells how many members have a higher place than a member.",
        syntax: "key member [WITHSCORE]",
        ..ROW.read(Returns::Short, Pages::RANK, zrevrank)
    },
    Command {
        name: "zscan",
        arity: -3,
        flags: READONLY,
        since: "2.8.0",
        complexity: "O(1) for a call, O(N) for a whole iteration over N members",
        summary: "Lists members and scores a few at a time, from a cursor to the next.",
        syntax: "key cursor [MATCH pattern] [COUNT count] [NOSCORES]",
        tips: &["nondeterministic_output"],
        ..ROW.read(Returns::Part, Pages::ZSET_SCAN, zscan)
    },
];

fn zscore(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let set = ctx.object::<SortedSet>(args.arg(1))?;
    write_score(set.and_then(|set| set.score(args.arg(2))), out);
    Ok(())
}

fn zmscore(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let set = ctx.object::<SortedSet>(args.arg(1))?;
    out.array(args.len() - 2);
    for member in args.iter().skip(2) {
        write_score(set.and_then(|set| set.score(member)), out);
    }
    Ok(())
}

fn zcard(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let set = ctx.object::<SortedSet>(args.arg(1))?;
    out.integer(set.map_or(0, |set| set.len()) as i64);
    Ok(())
}

fn zrank(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    write_rank(ctx, args, "zrank", |rank, _| rank, out)
}

fn zrevrank(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    write_rank(ctx, args, "zrevrank", |rank, len| len - 1 - rank, out)
}

fn write_rank(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    command: &str,
    count: fn(usize, usize) -> usize,
    out: &mut Encoder<'_>,
) -> Outcome {
    let with_score = match args.len() {
        3 => false,
        4 if is_option(args, 3, "withscore") => true,
        4 => return Err(CommandError::Syntax),
        _ => return Err(CommandError::arity(command)),
    };
    let (set, member) = (ctx.object::<SortedSet>(args.arg(1))?, args.arg(2));
    let found = set.and_then(|set| Some((set, set.score(member)?)));
    match found {
        Some((set, score)) => {
            if with_score {
                out.array(2);
            }
            out.integer(count(set.rank((member, score)), set.len()) as i64);
            if with_score {
                out.double(score);
            }
        }
        None if with_score => out.null_array(),
        None => out.null(),
    }
    Ok(())
}

fn zscan(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let cursor = scan::parse_cursor(args.arg(2))?;
    let Some(set) = ctx.object::<SortedSet>(args.arg(1))? else {
        // Redis parses the options only if the key exists.
        scan::write_head(0, 0, out);
        return Ok(());
    };
    let walk = match ctx.level.has(Feature::REDIS_8_REPLIES) {
        true => Walk::Members,
        false => Walk::Elements,
    };
    let options = ScanOptions::parse(args, 3, walk)?;
    let (width, mut text) = (1 + usize::from(options.with_values), Vec::new());
    let mut write = |(member, score): Scored<'_>, out: &mut Encoder<'_>| {
        out.bulk(member);
        if options.with_values {
            // Written as a string, even where scores are otherwise doubles.
            text.clear();
            bailiwick_frame::format_double(score, &mut text);
            out.bulk(&text);
        }
    };
    if let Some(pages) = set.pages() {
        let (ranks, next) = pages.members().scan_ranks(cursor, options.count);
        scan::write_uncounted(next, out, |out| {
            let mut len = 0;
            pages.visit_members(ranks, &mut |member| {
                if options.matches(member.0) {
                    write(member, out);
                    len += width;
                }
            });
            len
        });
        return Ok(());
    }
    let mut found: Vec<Scored<'_>> = Vec::new();
    let visit = |(member, score)| {
        if options.matches(member) {
            found.push((member, score));
        }
    };
    let next = match ctx.level.has(Feature::PAGING) {
        true => set.scan_exact(cursor, options.count, visit),
        false => set.scan(cursor, options.count, visit),
    };
    scan::write_head(next, width * found.len(), out);
    found.into_iter().for_each(|member| write(member, out));
    Ok(())
}
