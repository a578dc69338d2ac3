//! The table of the commands of t-digests, and those that write.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Entry;
use bailiwick_sketch::{Room, Sketch, TDigest};

use super::access::{self, edit, found, refused};
use super::arguments::{each, ensure, ensure_arity, find_option, float, integer, within};
use super::{MERGED_KEYS, ROW, estimates, info, work};
use crate::commands::flags::{DENYOOM, FAST, LEVEL_7, READONLY, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, Family, Group, Outcome, Pages, Returns, Split,
    WriteContext, key_uses,
};

const DEFAULT_COMPRESSION: u64 = 100;

const BAD_KEYWORD: &str = "ERR T-Digest: wrong keyword";
const OVERFLOW: &str = "ERR T-Digest: overflow detected";
const ESTIMATE_COST: &str = "O((C+N)*log(C)) for compression C and N arguments";

const READING: Family = Family {
    arity: -3,
    flags: READONLY | FAST | LEVEL_7,
    categories: Category::TDigest as u32,
    group: Group::TDigest,
    ..ROW
};
const WRITING: Family = Family {
    flags: WRITE | DENYOOM | LEVEL_7,
    ..READING
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "tdigest.create",
        arity: -2,
        flags: WRITING.flags | FAST,
        summary: "Creates an empty t-digest.",
        syntax: "key [COMPRESSION compression]",
        ..WRITING.write(Change::Any, Returns::Short, Pages::None, create)
    },
    Command {
        name: "tdigest.add",
        complexity: "O(N*log(C)) for compression C and N values, amortized",
        summary: "Adds observations to a t-digest.",
        syntax: "key value [value ...]",
        ..WRITING.write(Change::Any, Returns::Short, Pages::DIGEST_ADDITIONS, add)
    },
    Command {
        name: "tdigest.reset",
        arity: 2,
        flags: WRITING.flags | FAST,
        summary: "Empties a t-digest.",
        syntax: "key",
        ..WRITING.write(Change::Shrinks, Returns::Short, Pages::None, reset)
    },
    Command {
        name: "tdigest.merge",
        arity: -4,
        keys: MERGED_KEYS,
        key_uses: &[key_uses::CHANGE, key_uses::READ],
        complexity: "O(N*C*log(C)) for compression C and N sources",
        summary: "Adds the observations of t-digests to another one.",
        syntax: "destination numkeys source [source ...] [COMPRESSION compression] [OVERRIDE]",
        split: Split::Never,
        ..WRITING.write(Change::Any, Returns::Short, Pages::DIGEST_NODES, merge)
    },
    Command {
        name: "tdigest.min",
        arity: 2,
        summary: "Returns the lowest observation of a t-digest.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, estimates::min)
    },
    Command {
        name: "tdigest.max",
        arity: 2,
        summary: "Returns the highest observation of a t-digest.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, estimates::max)
    },
    Command {
        name: "tdigest.quantile",
        complexity: ESTIMATE_COST,
        summary: "Estimates the values below which fractions of the observations lie.",
        syntax: "key quantile [quantile ...]",
        ..READING.read(Returns::Short, Pages::DIGEST_NODES, estimates::quantile)
    },
    Command {
        name: "tdigest.cdf",
        complexity: ESTIMATE_COST,
        summary: "Estimates the fractions of the observations that lie below values.",
        syntax: "key value [value ...]",
        ..READING.read(Returns::Short, Pages::DIGEST_NODES, estimates::cdf)
    },
    Command {
        name: "tdigest.rank",
        complexity: ESTIMATE_COST,
        summary: "Estimates how many observations lie below values.",
        syntax: "key value [value ...]",
        ..READING.read(
            Returns::Short,
            Pages::DIGEST_NODES,
            estimates::rank::<false>,
        )
    },
    Command {
        name: "tdigest.revrank",
        complexity: ESTIMATE_COST,
        summary: "Estimates how many observations lie above values.",
        syntax: "key value [value ...]",
        ..READING.read(Returns::Short, Pages::DIGEST_NODES, estimates::rank::<true>)
    },
    Command {
        name: "tdigest.byrank",
        complexity: ESTIMATE_COST,
        summary: "Estimates the observations at ranks, counted from the lowest.",
        syntax: "key rank [rank ...]",
        ..READING.read(
            Returns::Short,
            Pages::DIGEST_NODES,
            estimates::by_rank::<false>,
        )
    },
    Command {
        name: "tdigest.byrevrank",
        complexity: ESTIMATE_COST,
        summary: "Estimates the observations at ranks, counted from the highest.",
        syntax: "key rank [rank ...]",
        ..READING.read(
            Returns::Short,
            Pages::DIGEST_NODES,
            estimates::by_rank::<true>,
        )
    },
    Command {
        name: "tdigest.trimmed_mean",
        arity: 4,
        flags: READONLY | LEVEL_7,
        complexity: "O(C*log(C)) for compression C",
        summary: "Estimates the mean of the observations between two quantiles.",
        syntax: "key low_cut_quantile high_cut_quantile",
        ..READING.read(Returns::Short, Pages::DIGEST_NODES, estimates::trimmed_mean)
    },
    Command {
        name: "tdigest.info",
        arity: 2,
        summary: "Describes a t-digest.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, info::t_digest)
    },
];

pub(super) fn existing(entry: Option<&Entry>) -> Result<&TDigest, CommandError> {
    found(entry)?.ok_or(CommandError::text("ERR T-Digest: key does not exist"))
}

fn create(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ensure_arity(args, matches!(args.len(), 2 | 4))?;
    let key = args.arg(1);
    let is_absent = found::<TDigest>(ctx.peek(key))?.is_none();
    ensure(is_absent, "ERR T-Digest: key already exists")?;
    ensure(
        args.len() == 2 || find_option(args, 2, "compression").is_some(),
        BAD_KEYWORD,
    )?;
    let compression = args.get(3).map_or(Ok(DEFAULT_COMPRESSION), compression)?;
    access::create(ctx, key, "ERR T-Digest: allocation failed", |room| {
        TDigest::new(compression, room)
    })?;
    out.ok();
    Ok(())
}

fn add(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    existing(ctx.peek(args.arg(1)))?;
    let values = each(args, |arg| {
        let value = float(arg, "ERR T-Digest: error parsing val parameter")?;
        ensure(
            value.is_finite(),
            "ERR T-Digest: val parameter needs to be a finite number",
        )?;
        Ok(value)
    })?;
    let added = edit(ctx, args.arg(1), |digest: &mut TDigest, _| {
        (values.into_iter().try_for_each(|it| digest.add(it)), true)
    })?;
    added.map_err(|it| refused(it, OVERFLOW))?;
    out.ok();
    Ok(())
}

fn reset(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    existing(ctx.peek(key))?;
    edit(ctx, key, |digest: &mut TDigest, _| (digest.reset(), true))?;
    out.ok();
    Ok(())
}

fn merge(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let count = integer(args.arg(2), "ERR T-Digest: error parsing numkeys")?;
    let count: usize = within(
        count,
        1..,
        "ERR T-Digest: numkeys needs to be a positive integer",
    )?;
    ensure_arity(args, count <= args.len() - 3)?;
    // Only now is it certain that the request has keys.
    let destination = found::<TDigest>(ctx.peek(args.arg(1)))?;
    let (wanted, overrides) = merge_options(args, 3 + count)?;

    let kept = destination.filter(|_| !overrides);
    let mut sources = Vec::from_iter(kept);
    for key in args.iter().skip(3).take(count) {
        sources.push(existing(ctx.get(key))?);
    }
    ctx.counters
        .work
        .set(sources.iter().map(|it| 2 * work::of_t_digest(it)).sum());
    let highest = sources.iter().map(|it| it.compression()).fold(0, u64::max);
    let compression = wanted.unwrap_or(kept.map_or(highest, TDigest::compression));
    let mut room = Room::new(*ctx.growth_left);
    let union =
        TDigest::union(compression, &sources, &mut room).map_err(|it| refused(it, OVERFLOW))?;
    ctx.claim(room.taken_bytes())?;
    // The destination loses its expiry in Redis, too.
    ctx.store(args.arg(1), Sketch::from(union));
    out.ok();
    Ok(())
}

/// Returns the compression, and whether the destination's own observations are dropped.
fn merge_options(args: Args<'_>, from: usize) -> Result<(Option<u64>, bool), CommandError> {
    let overrides = find_option(args, from, "override").is_some();
    let Some(at) = find_option(args, from, "compression") else {
        ensure(overrides || from == args.len(), BAD_KEYWORD)?;
        return Ok((None, overrides));
    };
    ensure_arity(args, at + 1 < args.len())?;
    Ok((Some(compression(args.arg(at + 1))?), overrides))
}

fn compression(arg: &[u8]) -> Result<u64, CommandError> {
    let number = integer(arg, "ERR T-Digest: error parsing compression parameter")?;
    within(
        number,
        1..,
        "ERR T-Digest: compression parameter needs to be a positive integer",
    )
}
