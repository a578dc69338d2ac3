//! The commands of Bloom filters.

use bailiwick_frame::{Args, Encoder};
use bailiwick_sketch::{Bloom, BloomOptions, Refusal};

use super::access::{build, create, edit_or_store, found, half_done, limit_error};
use super::work::{self, afford};
use super::{FILTER_EXISTS, NO_FILTER, ROW, bloom_options, chunks, defaults, info};
use crate::commands::flags::{DENYOOM, FAST, LEVEL_7, READONLY, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, Family, Group, Outcome, Pages, ReadContext, Returns,
    WriteContext,
};

const NOT_CREATED: &str = "ERR could not create filter";

const READING: Family = Family {
    flags: READONLY | FAST | LEVEL_7,
    categories: Category::Bloom as u32,
    group: Group::Bloom,
    ..ROW
};
const WRITING: Family = Family {
    flags: WRITE | DENYOOM | LEVEL_7,
    ..READING
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "bf.reserve",
        arity: -4,
        flags: WRITING.flags | FAST,
        summary: "Creates an empty Bloom filter.",
        syntax: "key error_rate capacity [EXPANSION expansion] [NONSCALING]",
        ..WRITING.write(Change::Any, Returns::Short, Pages::None, reserve)
    },
    Command {
        name: "bf.add",
        arity: 3,
        complexity: "O(K) for K hash functions",
        summary: "Adds an item to a Bloom filter, which is created if necessary.",
        syntax: "key item",
        ..WRITING.write(Change::Any, Returns::Short, Pages::ITEMS, add)
    },
    Command {
        name: "bf.madd",
        arity: -3,
        complexity: "O(K*N) for K hash functions and N items",
        summary: "Adds items to a Bloom filter, which is created if necessary.",
        syntax: "key item [item ...]",
        ..WRITING.write(Change::Any, Returns::Short, Pages::ITEMS, madd)
    },
    Command {
        name: "bf.insert",
        arity: -4,
        complexity: "O(K*N) for K hash functions and N items",
        summary: "Adds items to a Bloom filter, with options for creating it.",
        syntax: "key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] [TIGHTENING ratio] [SEED seed] ITEMS item [item ...]",
        ..WRITING.write(Change::Any, Returns::Short, Pages::INSERTED_ITEMS, insert)
    },
    Command {
        name: "bf.exists",
        arity: 3,
        complexity: "O(K) for K hash functions",
        summary: "Tells whether an item may be in a Bloom filter.",
        syntax: "key item",
        ..READING.read(Returns::Short, Pages::TESTED_ITEMS, exists::<false>)
    },
    Command {
        name: "bf.mexists",
        arity: -3,
        complexity: "O(K*N) for K hash functions and N items",
        summary: "Tells for each item whether it may be in a Bloom filter.",
        syntax: "key item [item ...]",
        ..READING.read(Returns::Short, Pages::TESTED_ITEMS, exists::<true>)
    },
    Command {
        name: "bf.card",
        arity: 2,
        summary: "Counts the items that were new to a Bloom filter.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, card)
    },
    Command {
        name: "bf.info",
        arity: -2,
        summary: "Describes a Bloom filter.",
        syntax: "key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]",
        ..READING.read(Returns::Short, Pages::None, info::bloom)
    },
    Command {
        name: "bf.debug",
        arity: 2,
        summary: "Describes the layers of a Bloom filter.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, info::bloom_debug)
    },
    Command {
        name: "bf.scandump",
        arity: 3,
        complexity: "O(N) for a chunk of N bytes",
        summary: "Returns the next chunk of a Bloom filter.",
        syntax: "key iterator",
        ..READING.read(Returns::Part, Pages::FILTER_CHUNK, chunks::scan_bloom)
    },
    Command {
        name: "bf.loadchunk",
        arity: 4,
        complexity: "O(N) for a chunk of N bytes",
        summary: "Stores a chunk from BF.SCANDUMP.",
        syntax: "key iterator data",
        ..WRITING.write(
            Change::Any,
            Returns::Short,
            Pages::FILTER_CHUNK,
            chunks::load_bloom,
        )
    },
];

/// Whether an item was new, or why it was not added.
type Addition = Result<bool, Refusal>;

fn reserve(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, options) = (args.arg(1), bloom_options::of_reserve(ctx, args)?);
    if found::<Bloom>(ctx.peek(key))?.is_some() {
        return Err(FILTER_EXISTS);
    }
    create(ctx, key, NOT_CREATED, |room| Bloom::new(options, room))?;
    out.ok();
    Ok(())
}

fn add(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let options = Some(defaults::bloom(&ctx.keyspace.thresholds));
    let additions = add_all(ctx, args.arg(1), options, args.from(2))?;
    out.boolean(additions[0].map_err(|it| CommandError::text(error_text(it)))?);
    Ok(())
}

fn madd(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let options = Some(defaults::bloom(&ctx.keyspace.thresholds));
    write_additions(&add_all(ctx, args.arg(1), options, args.from(2))?, out);
    Ok(())
}

fn insert(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (options, items) = bloom_options::of_insert(ctx, args)?;
    write_additions(&add_all(ctx, args.arg(1), options, items)?, out);
    Ok(())
}

/// Adds items until the filter is full. An absent one is created if there are `options`.
fn add_all(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    options: Option<BloomOptions>,
    items: Args<'_>,
) -> Result<Vec<Addition>, CommandError> {
    let new = match (found::<Bloom>(ctx.peek(key))?, options) {
        (Some(_), _) => None,
        (None, Some(options)) => Some(build(ctx, NOT_CREATED, |room| Bloom::new(options, room))?),
        (None, None) => return Err(NO_FILTER),
    };
    let filter = new.as_ref().or(found(ctx.peek(key))?);
    afford(ctx.counters, items, filter.map_or(0, work::of_bloom))?;
    let mut additions = Vec::with_capacity(items.len());
    let limit = edit_or_store(ctx, key, new, |filter, room| {
        let mut limit = None;
        for item in items.iter() {
            let addition = filter.add(item, room);
            additions.push(addition);
            limit = addition.err().and_then(limit_error);
            if limit.is_some() || addition == Err(Refusal::Full) {
                break;
            }
        }
        let has_added = additions.contains(&Ok(true));
        (
            if has_added {
                limit.map(half_done)
            } else {
                limit
            },
            has_added,
        )
    })?;
    limit.map_or(Ok(additions), Err)
}

fn write_additions(additions: &[Addition], out: &mut Encoder<'_>) {
    out.array(additions.len());
    for &addition in additions {
        match addition {
            Ok(is_new) => out.boolean(is_new),
            Err(refusal) => out.error(error_text(refusal)),
        }
    }
}

fn error_text(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Full => "ERR non scaling filter is full",
        _ => "ERR problem inserting into filter",
    }
}

fn exists<const IS_LIST: bool>(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    // In Redis, a key of another type holds no items.
    let filter = found::<Bloom>(ctx.get(args.arg(1))).unwrap_or(None);
    afford(ctx.counters, args.from(2), filter.map_or(0, work::of_bloom))?;
    if IS_LIST {
        out.array(args.len() - 2);
    }
    for item in args.iter().skip(2) {
        out.boolean(filter.is_some_and(|it| it.contains(item)));
    }
    Ok(())
}

fn card(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.integer(found(ctx.get(args.arg(1)))?.map_or(0, Bloom::items) as i64);
    Ok(())
}
