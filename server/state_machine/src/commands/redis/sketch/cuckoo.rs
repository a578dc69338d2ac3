//! The commands of cuckoo filters.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_keyspace::Entry;
use bailiwick_sketch::{Cuckoo, Stored};

use super::access::{build, create, edit, edit_or_store, found, half_done, limit_error};
use super::arguments::ensure;
use super::work::{self, afford};
use super::{FILTER_EXISTS, NO_FILTER, ROW, chunks, cuckoo_options, defaults, info};
use crate::commands::flags::{DENYOOM, FAST, LEVEL_7, READONLY, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, Family, Group, Outcome, Pages, ReadContext, Returns,
    WriteContext,
};

const NOT_CREATED: &str = "ERR Could not create filter";

const READING: Family = Family {
    arity: 3,
    flags: READONLY | FAST | LEVEL_7,
    categories: Category::Cuckoo as u32,
    group: Group::Cuckoo,
    ..ROW
};
const WRITING: Family = Family {
    flags: WRITE | DENYOOM | LEVEL_7,
    ..READING
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "cf.reserve",
        arity: -3,
        flags: WRITING.flags | FAST,
        summary: "Creates an empty cuckoo filter.",
        syntax: "key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] [EXPANSION expansion]",
        ..WRITING.write(Change::Any, Returns::Short, Pages::None, reserve)
    },
    Command {
        name: "cf.add",
        complexity: "O(T+I) for T tables and I iterations",
        summary: "Adds an item to a cuckoo filter, which is created if necessary.",
        syntax: "key item",
        ..WRITING.write(Change::Any, Returns::Short, Pages::ITEMS, add::<false>)
    },
    Command {
        name: "cf.addnx",
        complexity: "O(T+I) for T tables and I iterations",
        summary: "Adds an item to a cuckoo filter unless it may be there.",
        syntax: "key item",
        ..WRITING.write(Change::Any, Returns::Short, Pages::ITEMS, add::<true>)
    },
    Command {
        name: "cf.insert",
        arity: -4,
        complexity: "O((T+I)*N) for T tables, I iterations and N items",
        summary: "Adds items to a cuckoo filter, with options for creating it.",
        syntax: "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]",
        ..WRITING.write(
            Change::Any,
            Returns::Short,
            Pages::INSERTED_ITEMS,
            insert::<false>,
        )
    },
    Command {
        name: "cf.insertnx",
        arity: -4,
        complexity: "O((T+I)*N) for T tables, I iterations and N items",
        summary: "Adds those items to a cuckoo filter that are certainly not there.",
        syntax: "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]",
        ..WRITING.write(
            Change::Any,
            Returns::Short,
            Pages::INSERTED_ITEMS,
            insert::<true>,
        )
    },
    Command {
        name: "cf.del",
        flags: WRITE | FAST | LEVEL_7,
        complexity: "O(T) for T tables, amortized",
        summary: "Removes an item from a cuckoo filter once.",
        syntax: "key item",
        ..WRITING.write(Change::Shrinks, Returns::Short, Pages::ITEMS, del)
    },
    Command {
        name: "cf.compact",
        arity: 2,
        flags: WRITE | LEVEL_7,
        complexity: "O(T*N) for T tables with N slots in all",
        summary: "Drops the tables that a cuckoo filter can do without.",
        syntax: "key",
        ..WRITING.write(Change::Any, Returns::Short, Pages::CUCKOO_ALL, compact)
    },
    Command {
        name: "cf.exists",
        complexity: "O(T) for T tables",
        summary: "Tells whether an item may be in a cuckoo filter.",
        syntax: "key item",
        ..READING.read(Returns::Short, Pages::TESTED_ITEMS, exists::<false>)
    },
    Command {
        name: "cf.mexists",
        arity: -3,
        complexity: "O(T*N) for T tables and N items",
        summary: "Tells for each item whether it may be in a cuckoo filter.",
        syntax: "key item [item ...]",
        ..READING.read(Returns::Short, Pages::TESTED_ITEMS, exists::<true>)
    },
    Command {
        name: "cf.count",
        complexity: "O(T) for T tables",
        summary: "Tells how often an item is in a cuckoo filter at most.",
        syntax: "key item",
        ..READING.read(Returns::Short, Pages::ITEMS, count)
    },
    Command {
        name: "cf.info",
        arity: 2,
        summary: "Describes a cuckoo filter.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, info::cuckoo)
    },
    Command {
        name: "cf.debug",
        arity: 2,
        summary: "Describes a cuckoo filter in one line.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, info::cuckoo_debug)
    },
    Command {
        name: "cf.scandump",
        complexity: "O(N) for a chunk of N bytes",
        summary: "Returns the next chunk of a cuckoo filter.",
        syntax: "key iterator",
        ..READING.read(Returns::Part, Pages::FILTER_CHUNK, chunks::scan_cuckoo)
    },
    Command {
        name: "cf.loadchunk",
        arity: 4,
        complexity: "O(N) for a chunk of N bytes",
        summary: "Stores a chunk from CF.SCANDUMP.",
        syntax: "key iterator data",
        ..WRITING.write(
            Change::Any,
            Returns::Short,
            Pages::FILTER_CHUNK,
            chunks::load_cuckoo,
        )
    },
];

/// What became of an item, with its number in replies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CuckooAddition {
    Added = 1,
    Present = 0,
    Full = -1,
}

fn reserve(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let defaults = defaults::cuckoo(&ctx.keyspace.thresholds);
    let (key, (capacity, options)) = (args.arg(1), cuckoo_options::of_reserve(args, defaults)?);
    if found::<Cuckoo>(ctx.peek(key))?.is_some() {
        return Err(FILTER_EXISTS);
    }
    create(ctx, key, NOT_CREATED, |room| {
        Cuckoo::new(capacity, options, room)
    })?;
    out.ok();
    Ok(())
}

fn add<const ONLY_NEW: bool>(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let capacity = defaults::cuckoo(&ctx.keyspace.thresholds).capacity;
    let addition = add_all::<ONLY_NEW>(ctx, args.arg(1), Some(capacity), args.from(2))?[0];
    ensure(addition != CuckooAddition::Full, "Filter is full")?;
    out.boolean(addition == CuckooAddition::Added);
    Ok(())
}

fn insert<const ONLY_NEW: bool>(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (capacity, items) =
        cuckoo_options::of_insert(args, defaults::cuckoo(&ctx.keyspace.thresholds))?;
    let additions = add_all::<ONLY_NEW>(ctx, args.arg(1), capacity, items)?;
    out.array(additions.len());
    for addition in additions {
        match out.protocol() {
            Protocol::Resp3 if !ONLY_NEW => out.boolean(addition == CuckooAddition::Added),
            _ => out.integer(addition as i64),
        }
    }
    Ok(())
}

/// Adds items. An absent filter is created if there is a `capacity`.
fn add_all<const ONLY_NEW: bool>(
    ctx: &mut WriteContext<'_>,
    key: &[u8],
    capacity: Option<u32>,
    items: Args<'_>,
) -> Result<Vec<CuckooAddition>, CommandError> {
    let defaults = defaults::cuckoo(&ctx.keyspace.thresholds);
    let new = match (found::<Cuckoo>(ctx.peek(key))?, capacity) {
        (Some(filter), _) if filter.array_count() < defaults.max_tables => None,
        (Some(_), _) => return Err(CommandError::text("Maximum expansions reached")),
        (None, Some(capacity)) => Some(build(ctx, NOT_CREATED, |room| {
            Cuckoo::new(capacity, defaults.options, room)
        })?),
        (None, None) => return Err(NO_FILTER),
    };
    let filter = new.as_ref().or(filter_of(ctx.peek(key)));
    afford(
        ctx.counters,
        items,
        filter.map_or(0, |it| work::of_cuckoo_addition(it, items.len())),
    )?;
    edit_or_store(ctx, key, new, |filter, room| {
        let before = filter.items();
        let add = |item| {
            if ONLY_NEW && filter.contains(item) {
                return Ok(CuckooAddition::Present);
            }
            match filter.add(item, room) {
                Ok(()) => Ok(CuckooAddition::Added),
                Err(refusal) => limit_error(refusal).map_or(Ok(CuckooAddition::Full), Err),
            }
        };
        let additions: Result<_, _> = items.iter().map(add).collect();
        match filter.items() == before {
            true => (additions, false),
            false => (additions.map_err(half_done), true),
        }
    })?
}

fn del(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ensure(filter_of(ctx.peek(args.arg(1))).is_some(), "Not found")?;
    out.boolean(edit(ctx, args.arg(1), |filter: &mut Cuckoo, _| {
        let is_removed = filter.remove(args.arg(2));
        (is_removed, is_removed)
    })?);
    Ok(())
}

fn compact(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    ensure(
        filter_of(ctx.peek(key)).is_some(),
        "Cuckoo filter was not found",
    )?;
    let counters = ctx.counters;
    edit(ctx, key, |filter: &mut Cuckoo, _| {
        counters
            .work
            .set(filter.array_bytes() as u64 * filter.array_count() as u64);
        (filter.compact(true), true)
    })?;
    out.ok();
    Ok(())
}

fn exists<const IS_LIST: bool>(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let filter = filter_of(ctx.get(args.arg(1)));
    afford(
        ctx.counters,
        args.from(2),
        filter.map_or(0, work::of_cuckoo),
    )?;
    if IS_LIST {
        out.array(args.len() - 2);
    }
    for item in args.iter().skip(2) {
        out.boolean(filter.is_some_and(|it| it.contains(item)));
    }
    Ok(())
}

fn count(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let filter = filter_of(ctx.get(args.arg(1)));
    out.integer(filter.map_or(0, |it| it.count(args.arg(2))) as i64);
    Ok(())
}

/// For the commands to which Redis shows a key of another type as absent.
fn filter_of(entry: Option<&Entry>) -> Option<&Cuckoo> {
    found(entry).unwrap_or(None)
}
