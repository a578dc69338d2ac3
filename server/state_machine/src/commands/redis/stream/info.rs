//! XINFO: information about a stream, its groups and their consumers.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Level;
use bailiwick_keyspace::stream::{Consumer, EntryRange, Group, ProducerLimits, Stream};
use bailiwick_keyspace::{ClockOffset, StreamId, Threshold};

use super::pending::delivery_time;
use super::reply::{at_most, write_entries, write_entry, write_id};
use super::{ROW, bad_subcommand, lag, no_group_in};
use crate::commands::flags::READONLY;
use crate::commands::parse::integer;
use crate::commands::{
    Command, CommandError, DEFAULT, Family, Keys, Outcome, Pages, ReadContext, Returns, is_option,
};

/// Default number of entries of each kind shown by FULL.
const DEFAULT_COUNT: u64 = 10;

/// The size of the pages that are read for an exact `radix-tree-nodes`.
const COUNTED_MAX_BYTES: usize = 1 << 20;

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "xinfo",
    group: super::Group::Stream,
    since: "5.0.0",
    summary: "Looks into streams, groups and consumers.",
    ..DEFAULT.container(SUBCOMMANDS)
}];

const SUBCOMMAND: Family = Family {
    flags: READONLY,
    keys: Keys::Range {
        first: 2,
        last: 2,
        step: 1,
    },
    parent: "xinfo",
    ..ROW
};

static SUBCOMMANDS: &[Command] = &[
    Command {
        name: "consumers",
        arity: 4,
        summary: "Describes the consumers of a group.",
        syntax: "key group",
        tips: &["nondeterministic_output"],
        ..SUBCOMMAND.read(Returns::Part, Pages::CONSUMERS, consumers)
    },
    Command {
        name: "groups",
        arity: 3,
        summary: "Describes the groups of a stream.",
        syntax: "key",
        ..SUBCOMMAND.read(Returns::Part, Pages::STREAM_GROUPS, groups)
    },
    SUBCOMMAND.help(ROW.since),
    Command {
        name: "stream",
        arity: -3,
        summary: "Describes a stream, with FULL its entries, groups and consumers too.",
        syntax: "key [FULL [COUNT count]]",
        ..SUBCOMMAND.read(Returns::Part, Pages::STREAM_INFO, stream)
    },
];

/// Returns the stream named in the arguments.
fn find<'c>(ctx: &ReadContext<'c>, args: Args<'_>) -> Result<&'c Stream, CommandError> {
    let stream = ctx.object::<Stream>(args.arg(2))?;
    stream.ok_or(CommandError::NoSuchKey)
}

fn consumers(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let stream = find(ctx, args)?;
    let (key, name) = (args.arg(2), args.arg(3));
    let group = stream.group(name);
    let group = group.ok_or_else(|| no_group_in(key, name))?;
    let since = |time_ms: i64| ctx.now_ms.wrapping_sub(time_ms).max(0);
    out.array(group.consumer_count());
    for consumer in group.consumers() {
        out.map(4);
        out.bulk(b"name");
        out.bulk(consumer.name());
        number("pending", consumer.pending_len() as i64, out);
        number("idle", since(consumer.seen_ms), out);
        number("inactive", consumer.active_ms.map_or(-1, since), out);
    }
    Ok(())
}

fn groups(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let stream = find(ctx, args)?;
    out.array(stream.groups().len());
    for (name, group) in stream.groups() {
        out.map(6);
        out.bulk(b"name");
        out.bulk(name);
        number("consumers", group.consumer_count() as i64, out);
        number("pending", group.pending_len() as i64, out);
        write_progress(stream, group, ctx.level, out);
    }
    Ok(())
}

/// Writes how far a group has read, and how far it lags behind.
fn write_progress(stream: &Stream, group: &Group, level: Level, out: &mut Encoder<'_>) {
    out.bulk(b"last-delivered-id");
    write_id(group.last_id, out);
    out.bulk(b"entries-read");
    write_number_or_null(group.entries_read.map(|read| read as i64), out);
    out.bulk(b"lag");
    write_number_or_null(lag::of(group, &stream.entries(), level), out);
}

fn stream(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let stream = find(ctx, args)?;
    let full = parse_full(args)?;
    let keys = stream.node_count();
    // Replicas differ in their pages, and must agree on what a logged script sees.
    let nodes = match ctx.chance.is_some() || has_few_pages(stream) {
        true => stream.radix_node_count(),
        // Most keys have an end and a path of their own.
        false => 2 * keys,
    };
    let has_producers = stream.producers().is_some() || shows_all_fields(ctx);
    out.map(9 + usize::from(full.is_none()) + 6 * usize::from(has_producers));
    number("length", stream.len() as i64, out);
    number("radix-tree-keys", keys as i64, out);
    number("radix-tree-nodes", nodes as i64, out);
    for (name, id) in [
        ("last-generated-id", stream.last_id()),
        ("max-deleted-entry-id", stream.max_deleted_id()),
    ] {
        out.bulk(name.as_bytes());
        write_id(id, out);
    }
    number("entries-added", stream.entries_added() as i64, out);
    out.bulk(b"recorded-first-entry-id");
    write_id(stream.first_id(), out);
    if has_producers {
        write_producers(ctx, stream, out);
    }
    match full {
        Some(count) => write_full(ctx, stream, count, out),
        None => write_ends(stream, out),
    }
    Ok(())
}

/// Whether counting the nodes of the radix tree, which reads all pages, is cheap.
pub(crate) fn has_few_pages(stream: &Stream) -> bool {
    stream.entry_tree().usage().disk_bytes <= COUNTED_MAX_BYTES
}

/// Older clients fail on fields that they do not know, so by default a stream has those of Redis 8.6
/// and 8.8 only if it uses their features.
fn shows_all_fields(ctx: &ReadContext<'_>) -> bool {
    ctx.keyspace.thresholds.get(Threshold::StreamInfoFields) != 0
}

fn write_producers(ctx: &ReadContext<'_>, stream: &Stream, out: &mut Encoder<'_>) {
    let head = stream.producers().map(|it| it.head);
    let limits = head.map_or(ProducerLimits::of(&ctx.keyspace.thresholds), |it| it.limits);
    let tracked = stream.producers().map(|it| it.tracked(ctx.now_ms));
    let (head, (producers, records)) = head.zip(tracked).unwrap_or_default();
    number("idmp-duration", limits.duration_s as i64, out);
    number("idmp-maxsize", limits.max_records as i64, out);
    number("pids-tracked", producers as i64, out);
    number("iids-tracked", records as i64, out);
    number("iids-added", head.added as i64, out);
    number("iids-duplicates", head.duplicates as i64, out);
}

/// Parses the number of entries shown by FULL, 0 for all; `None` without FULL.
pub(crate) fn parse_full(args: Args<'_>) -> Result<Option<u64>, CommandError> {
    let is_known = match args.len() {
        3 => return Ok(None),
        4 => is_option(args, 3, "full"),
        6 => is_option(args, 3, "full") && is_option(args, 4, "count"),
        _ => false,
    };
    if !is_known {
        return Err(bad_subcommand("XINFO", args.arg(1)));
    }
    match args.get(5) {
        None => Ok(Some(DEFAULT_COUNT)),
        Some(arg) => {
            let count = u64::try_from(integer(arg)?);
            Ok(Some(count.unwrap_or(DEFAULT_COUNT)))
        }
    }
}

fn write_ends(stream: &Stream, out: &mut Encoder<'_>) {
    number("groups", stream.groups().len() as i64, out);
    for (name, id) in [
        ("first-entry", stream.first_id()),
        ("last-entry", stream.top_id()),
    ] {
        out.bulk(name.as_bytes());
        if !stream.entries().visit_one(id, |it| write_entry(it, out)) {
            out.null();
        }
    }
}

fn write_full(ctx: &ReadContext<'_>, stream: &Stream, count: u64, out: &mut Encoder<'_>) {
    let offset = ctx.keyspace.clock_offset;
    out.bulk(b"entries");
    write_entries(stream, EntryRange::ALL, count, out);
    out.bulk(b"groups");
    out.array(stream.groups().len());
    for (name, group) in stream.groups() {
        let has_unowned = group.unowned_len() > 0 || shows_all_fields(ctx);
        out.map(7 + usize::from(has_unowned));
        out.bulk(b"name");
        out.bulk(name);
        write_progress(stream, group, ctx.level, out);
        number("pel-count", group.pending_len() as i64, out);
        if has_unowned {
            number("nacked-count", group.unowned_len() as i64, out);
        }
        out.bulk(b"pending");
        out.array(group.pending_len().min(at_most(count)));
        for (id, pending) in group.pending_from(StreamId::MIN).take(at_most(count)) {
            out.array(4);
            write_id(id, out);
            out.bulk(&group.owner(pending).unwrap_or_default());
            out.integer(delivery_time(pending, offset));
            out.integer(pending.deliveries as i64);
        }
        out.bulk(b"consumers");
        out.array(group.consumer_count());
        for consumer in group.consumers() {
            write_consumer(group, &consumer, count, offset, out);
        }
    }
}

fn write_consumer(
    group: &Group,
    consumer: &Consumer,
    count: u64,
    offset: ClockOffset,
    out: &mut Encoder<'_>,
) {
    out.map(5);
    out.bulk(b"name");
    out.bulk(consumer.name());
    number("seen-time", offset.visible(consumer.seen_ms), out);
    let active_ms = consumer.active_ms.map_or(-1, |it| offset.visible(it));
    number("active-time", active_ms, out);
    number("pel-count", consumer.pending_len() as i64, out);
    out.bulk(b"pending");
    out.array(consumer.pending_len().min(at_most(count)));
    let ids = consumer.pending_ids(StreamId::MIN).take(at_most(count));
    for (id, pending) in ids.filter_map(|id| Some((id, group.pending(id)?))) {
        out.array(3);
        write_id(id, out);
        out.integer(delivery_time(pending, offset));
        out.integer(pending.deliveries as i64);
    }
}

fn number(name: &str, value: i64, out: &mut Encoder<'_>) {
    out.bulk(name.as_bytes());
    out.integer(value);
}

fn write_number_or_null(value: Option<i64>, out: &mut Encoder<'_>) {
    match value {
        Some(value) => out.integer(value),
        None => out.null(),
    }
}
