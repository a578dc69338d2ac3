//! Commands that iterate over hashes or sample them: HGETALL, HKEYS, HVALS, HSCAN, HRANDFIELD.
//!
//! Fields are returned in the hash's own order, which clients must not rely on.

use std::collections::BTreeSet;

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::Level;
use bailiwick_keyspace::{Elements, Hash, HashField, HashRef};

use super::flags::READONLY;
use super::hash::ROW;
use super::random::{self, SampleSize};
use super::scan::{self, ScanOptions, Walk};
use super::{Command, CommandError, Handler, Outcome, ReadContext, is_option};
use crate::commands::key_uses;

/// Maximum number of fields up to which iterating over all is faster than looking up each chosen
/// one.
const PASSED_OVER: usize = 1024;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "hgetall",
        arity: 2,
        flags: READONLY,
        complexity: "O(N) where N is the number of fields",
        summary: "Replies with all fields of a hash and their values.",
        syntax: "key",
        handler: Handler::Read(hgetall),
        tips: &["nondeterministic_output_order"],
        key_uses: &[key_uses::READ],
        ..ROW
    },
    Command {
        name: "hkeys",
        arity: 2,
        flags: READONLY,
        complexity: "O(N) where N is the number of fields",
        summary: "Lists all fields of a hash.",
        syntax: "key",
        handler: Handler::Read(hkeys),
        tips: &["nondeterministic_output_order"],
        key_uses: &[key_uses::READ],
        ..ROW
    },
    Command {
        name: "hvals",
        arity: 2,
        flags: READONLY,
        complexity: "O(N) where N is the number of fields",
        summary: "Lists the values of all fields of a hash.",
        syntax: "key",
        handler: Handler::Read(hvals),
        tips: &["nondeterministic_output_order"],
        key_uses: &[key_uses::READ],
        ..ROW
    },
    Command {
        name: "hscan",
        arity: -3,
        flags: READONLY,
        since: "2.8.0",
        complexity: "O(1) for a call, O(N) for a whole iteration over N fields",
        summary: "Lists fields and their values a few at a time, from a cursor to the next.",
        syntax: "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
        handler: Handler::Read(hscan),
        tips: &["nondeterministic_output"],
        key_uses: &[key_uses::READ],
        ..ROW
    },
    Command {
        name: "hrandfield",
        arity: -2,
        flags: READONLY,
        since: "6.2.0",
        complexity: "O(N) where N is the number of fields asked for",
        summary: "Picks fields of a hash at random.",
        syntax: "key [count [WITHVALUES]]",
        handler: Handler::Read(hrandfield),
        tips: &["nondeterministic_output"],
        key_uses: &[key_uses::READ],
        ..ROW
    },
];

fn hgetall(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let Some(hash) = ctx.object::<Hash>(args.arg(1))? else {
        out.map(0);
        return Ok(());
    };
    out.map(hash.live_len(ctx.now_ms));
    hash.visit_live(ctx.now_ms, |field| {
        out.bulk(field.name);
        out.bulk(field.value);
    });
    Ok(())
}

fn hkeys(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, out, |field, _| field)
}

fn hvals(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, out, |_, value| value)
}

fn list(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
    part: for<'a> fn(&'a [u8], &'a [u8]) -> &'a [u8],
) -> Outcome {
    let Some(hash) = ctx.object::<Hash>(args.arg(1))? else {
        out.array(0);
        return Ok(());
    };
    out.array(hash.live_len(ctx.now_ms));
    hash.visit_live(ctx.now_ms, |field| out.bulk(part(field.name, field.value)));
    Ok(())
}

fn hscan(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let cursor = scan::parse_cursor(args.arg(2))?;
    let Some(hash) = ctx.object::<Hash>(args.arg(1))? else {
        scan::write_head(0, 0, out);
        return Ok(());
    };
    let walk = if ctx.level >= Level::V6 {
        Walk::Fields
    } else {
        Walk::Elements
    };
    let options = ScanOptions::parse(args, 3, walk)?;
    let mut found = Vec::new();
    let next = hash.scan(cursor, options.count, |field| {
        if options.matches(field.name) && !field.is_expired(ctx.now_ms) {
            found.push(field.name);
            found.extend(options.with_values.then_some(field.value));
        }
    });
    scan::write_head(next, found.len(), out);
    found.into_iter().for_each(|part| out.bulk(part));
    Ok(())
}

fn hrandfield(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.len() == 2 {
        let hash = ctx.object::<Hash>(args.arg(1))?;
        let chosen = hash.and_then(|hash| match hash.expired_len(ctx.now_ms) {
            0 => hash.nth(random::below(ctx.random(), hash.len())),
            _ => chosen_fields(ctx, hash, SampleSize::Repeated(1)).pop(),
        });
        match chosen {
            Some(field) => out.bulk(field.name),
            None => out.null(),
        }
        return Ok(());
    }
    let wanted = SampleSize::parse(args.arg(2))?;
    let with_values = args.len() == 4 && is_option(args, 3, "withvalues");
    if args.len() > 3 && !with_values {
        return Err(CommandError::Syntax);
    }
    let Some(hash) = ctx.object::<Hash>(args.arg(1))? else {
        out.array(0);
        return Ok(());
    };
    match wanted {
        SampleSize::Repeated(count) if count > hash.len() => {
            let mut all = Vec::new();
            hash.visit_live(ctx.now_ms, |field| all.push(field));
            let fields = random::repeated(all, count, || ctx.random());
            write_fields(fields, with_values, out);
        }
        _ => write_fields(
            chosen_fields(ctx, hash, wanted).into_iter(),
            with_values,
            out,
        ),
    }
    Ok(())
}

fn write_fields<'a>(
    pairs: impl ExactSizeIterator<Item = HashField<'a>>,
    with_values: bool,
    out: &mut Encoder<'_>,
) {
    let nested = with_values && out.protocol() == Protocol::Resp3;
    let parts = if with_values && !nested { 2 } else { 1 };
    out.array(parts * pairs.len());
    for field in pairs {
        if nested {
            out.array(2);
        }
        out.bulk(field.name);
        if with_values {
            out.bulk(field.value);
        }
    }
}

fn chosen_fields<'a>(
    ctx: &ReadContext<'_>,
    hash: HashRef<'a>,
    wanted: SampleSize,
) -> Vec<HashField<'a>> {
    let len = hash.live_len(ctx.now_ms);
    let numbers = match wanted {
        SampleSize::Different(count) => random::different(count, len, || ctx.random()),
        SampleSize::Repeated(count) => (0..count)
            .map(|_| random::below(ctx.random(), len))
            .collect(),
    };
    if len > PASSED_OVER && numbers.len() < len / 4 {
        if len < hash.len() {
            return drawn_fields(ctx, hash, wanted);
        }
        return numbers.iter().filter_map(|&at| hash.nth(at)).collect();
    }
    let mut all = Vec::with_capacity(len);
    hash.visit_live(ctx.now_ms, |field| all.push(field));
    numbers.iter().map(|&at| all[at]).collect()
}

/// Chooses a small part of the live fields. Ranks also count expired fields, so a draw that hits
/// one is repeated.
fn drawn_fields<'a>(
    ctx: &ReadContext<'_>,
    hash: HashRef<'a>,
    wanted: SampleSize,
) -> Vec<HashField<'a>> {
    let (SampleSize::Different(count) | SampleSize::Repeated(count)) = wanted;
    let mut seen = BTreeSet::new();
    std::iter::from_fn(|| hash.nth(random::below(ctx.random(), hash.len())))
        .filter(|field| !field.is_expired(ctx.now_ms))
        .filter(|field| matches!(wanted, SampleSize::Repeated(_)) || seen.insert(field.name))
        .take(count)
        .collect()
}
