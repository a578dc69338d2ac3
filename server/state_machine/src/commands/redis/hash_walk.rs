//! Commands that iterate over hashes or sample them: HGETALL, HKEYS, HVALS, HSCAN, HRANDFIELD.
//!
//! Fields are returned in the hash's own order, which clients must not rely on.

use std::collections::BTreeSet;

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Elements, Hash, HashField, HashRef};

use super::hash::ROW;
use crate::commands::flags::{READONLY, WALKS};
use crate::commands::random::{self, SampleSize};
use crate::commands::scan::{self, ScanOptions, Walk};
use crate::commands::{
    Command, CommandError, Family, Outcome, Pages, ReadContext, Returns, is_option,
};

/// Maximum number of fields up to which iterating over all is faster than looking up each chosen
/// one.
const PASSED_OVER: usize = 1024;

/// Replies with something of each field.
const ALL_FIELDS: Family = Family {
    arity: 2,
    flags: READONLY | WALKS,
    complexity: "O(N) where N is the number of fields",
    syntax: "key",
    tips: &["nondeterministic_output_order"],
    ..ROW
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "hgetall",
        summary: "Replies with all fields of a hash and their values.",
        ..ALL_FIELDS.read(Returns::All, Pages::HASH_ALL, hgetall)
    },
    Command {
        name: "hkeys",
        summary: "Lists all fields of a hash.",
        ..ALL_FIELDS.read(Returns::Part, Pages::HASH_ALL, hkeys)
    },
    Command {
        name: "hvals",
        summary: "Lists the values of all fields of a hash.",
        ..ALL_FIELDS.read(Returns::Whole, Pages::HASH_ALL, hvals)
    },
    Command {
        name: "hscan",
        arity: -3,
        flags: READONLY,
        since: "2.8.0",
        complexity: "O(1) for a call, O(N) for a whole iteration over N fields",
        summary: "Lists fields and their values a few at a time, from a cursor to the next.",
        syntax: "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
        tips: &["nondeterministic_output"],
        ..ROW.read(Returns::Part, Pages::HASH_SCAN, hscan)
    },
    Command {
        name: "hrandfield",
        arity: -2,
        flags: READONLY,
        since: "6.2.0",
        complexity: "O(N) where N is the number of fields asked for",
        summary: "Picks fields of a hash at random.",
        syntax: "key [count [WITHVALUES]]",
        tips: &["nondeterministic_output"],
        ..ROW.read(Returns::Part, Pages::HASH_SAMPLE, hrandfield)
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
    let walk = if ctx.level.has(Feature::FIELD_EXPIRY) {
        Walk::Fields
    } else {
        Walk::Elements
    };
    let options = ScanOptions::parse(args, 3, walk)?;
    let is_wanted =
        |field: HashField<'_>| options.matches(field.name) && !field.is_expired(ctx.now_ms);
    if let Some(tree) = hash.paged_tree() {
        let (ranks, next) = tree.scan_ranks(cursor, options.count);
        scan::write_uncounted(next, out, |out| {
            let mut len = 0;
            hash.visit_fields(ranks.start, ranks.len(), |field| {
                if is_wanted(field) {
                    out.bulk(field.name);
                    if options.with_values {
                        out.bulk(field.value);
                    }
                    len += 1 + usize::from(options.with_values);
                }
            });
            len
        });
        return Ok(());
    }
    let mut found = Vec::new();
    let next = hash.scan(cursor, options.count, |field| {
        if is_wanted(field) {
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
            _ if hash.paged_tree().is_some() => {
                hash.nth(chosen_ranks(ctx, hash, SampleSize::Repeated(1)).next()?)
            }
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
    let nested = with_values && out.protocol() == Protocol::Resp3;
    let parts = if with_values && !nested { 2 } else { 1 };
    out.array(parts * wanted.of(hash.live_len(ctx.now_ms)));
    let mut write = |field: HashField<'_>| {
        if nested {
            out.array(2);
        }
        out.bulk(field.name);
        if with_values {
            out.bulk(field.value);
        }
    };
    match wanted {
        _ if hash.paged_tree().is_some() => {
            chosen_ranks(ctx, hash, wanted).for_each(|rank| hash.visit_fields(rank, 1, &mut write));
        }
        SampleSize::Repeated(count) if count > hash.len() => {
            random::repeated(hash.live_fields(ctx.now_ms), count, || ctx.random()).for_each(write);
        }
        _ => chosen_fields(ctx, hash, wanted).into_iter().for_each(write),
    }
    Ok(())
}

fn chosen_fields<'a>(
    ctx: &ReadContext<'_>,
    hash: HashRef<'a>,
    wanted: SampleSize,
) -> Vec<HashField<'a>> {
    let len = hash.live_len(ctx.now_ms);
    let mut numbers = match wanted {
        SampleSize::Different(count) => random::different(count, len, || ctx.random()),
        SampleSize::Repeated(count) => (0..count)
            .map(|_| random::below(ctx.random(), len))
            .collect(),
    };
    if is_small_part(numbers.len(), len) {
        if len < hash.len() {
            numbers = drawn_ranks(ctx, hash, wanted).collect();
        }
        return numbers.iter().filter_map(|&at| hash.nth(at)).collect();
    }
    let all = hash.live_fields(ctx.now_ms);
    numbers.iter().map(|&at| all[at]).collect()
}

/// Returns the ranks of [`chosen_fields`] without holding their pages. Both use the random numbers
/// alike, since a script must get the same fields on every replica.
#[cold]
fn chosen_ranks<'a>(
    ctx: &'a ReadContext<'_>,
    hash: HashRef<'a>,
    wanted: SampleSize,
) -> Box<dyn Iterator<Item = usize> + 'a> {
    let len = hash.live_len(ctx.now_ms);
    let numbers = wanted.draw(len, move || ctx.random());
    if len == hash.len() {
        return numbers;
    }
    if is_small_part(wanted.of(len), len) {
        numbers.for_each(drop);
        return Box::new(drawn_ranks(ctx, hash, wanted));
    }
    // For each expired field, the number of live ones before it.
    let (mut expired, mut live) = (Vec::new(), 0usize);
    hash.visit_fields(0, hash.len(), |field| match field.is_expired(ctx.now_ms) {
        true => expired.push(live),
        false => live += 1,
    });
    Box::new(numbers.map(move |at| at + expired.partition_point(|&before| before <= at)))
}

fn is_small_part(count: usize, len: usize) -> bool {
    len > PASSED_OVER && count < len / 4
}

/// Chooses a small part of the live fields. Ranks also count expired fields, so a draw that hits
/// one is repeated.
fn drawn_ranks(
    ctx: &ReadContext<'_>,
    hash: HashRef<'_>,
    wanted: SampleSize,
) -> impl Iterator<Item = usize> {
    let mut seen = BTreeSet::new();
    std::iter::repeat_with(move || random::below(ctx.random(), hash.len()))
        .filter(move |&at| {
            // A field is missing only after damage, and the draws must end then, too.
            hash.look_up(|hash| hash.nth(at).is_none_or(|it| !it.is_expired(ctx.now_ms)))
        })
        .filter(move |&at| matches!(wanted, SampleSize::Repeated(_)) || seen.insert(at))
        .take(wanted.of(hash.len()))
}
