//! The internal commands by which prefixes are spread and reshaped, and new partitions get their
//! keys. Each can be repeated.

use std::fmt::Write as _;

use bailiwick_authority::authority::{HeldRange, Repartition, Reshape};
use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Keyspace, SlotRange, Visibility};

use super::authority::{MALFORMED, number};
use super::placement::{PLACING, RULING};
use crate::commands::flags::LEVEL_7;
use crate::commands::{
    Change, Command, CommandError, DEFAULT, EffectRule, Family, Outcome, ReadContext, WriteContext,
};

/// Maximum number of keys that a split looks at in its own step. Larger partitions are sorted by
/// further entries. Replicas have to agree on it.
const SPLIT_AT_ONCE_KEYS: usize = 64;

/// The steps that only divide or merge the tables of a group.
const RESHAPING: Family = Family {
    effects: EffectRule::None,
    ..PLACING
};

pub(crate) static COMMANDS: &[Command] = &[
    // For the home: prefix -> OK.
    RESHAPING.step("_spread", 2, Change::Removes, spread),
    RESHAPING.step("_gather", 2, Change::Removes, gather),
    // For the home: prefix ranges -> OK. At most so many ranges are merged.
    RESHAPING.step("_reshape", 3, Change::Removes, advance),
    // For a holder: prefix parent (range epoch first-epoch)... -> OK.
    RESHAPING.step("_carve", -6, Change::Removes, carve),
    RESHAPING.step("_fold", -6, Change::Removes, fold),
    // For the home: prefix stamp -> OK.
    RESHAPING.step("_reshaped", 3, Change::Removes, finish),
    // keys -> OK. Looks at so many keys of the partitions that were split.
    RULING.step("_sort", 2, Change::Removes, sort),
    // prefix -> lines: `sorting`, `reshaping what`, `held range keys bytes`, `delegated range group [to]`.
    DEFAULT.with(LEVEL_7).query("_ranges", 2, ranges),
];

fn spread(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let changes = ctx.authority.spread(args.arg(1))?;
    repartition(ctx, changes, out)
}

fn gather(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.authority.gather(args.arg(1))?;
    repartition(ctx, Vec::new(), out)
}

fn advance(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let changes = ctx
        .authority
        .advance(args.arg(1), number(args, 2)?, ctx.level)?;
    repartition(ctx, changes, out)
}

fn carve(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let prefixes = (args.arg(2), args.arg(1));
    let changes = ctx.authority.carve(prefixes, &held_ranges(args)?)?;
    repartition(ctx, changes, out)
}

fn fold(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let prefixes = (args.arg(2), args.arg(1));
    let changes = ctx.authority.fold(prefixes, &held_ranges(args)?)?;
    repartition(ctx, changes, out)
}

fn finish(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let changes = ctx
        .authority
        .finish_reshape(args.arg(1), number(args, 2)?)?;
    repartition(ctx, changes, out)
}

fn sort(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.keyspace.sort(number(args, 1)?);
    out.ok();
    Ok(())
}

fn held_ranges(args: Args<'_>) -> Result<Vec<HeldRange>, CommandError> {
    if !args.len().is_multiple_of(3) {
        return Err(MALFORMED);
    }
    let held = |at| {
        let epochs = (number(args, at + 1)?, number(args, at + 2)?);
        Ok((SlotRange(number(args, at)?), epochs.0, epochs.1))
    };
    (3..args.len()).step_by(3).map(held).collect()
}

fn repartition(
    ctx: &mut WriteContext<'_>,
    changes: Vec<Repartition>,
    out: &mut Encoder<'_>,
) -> Outcome {
    ctx.authority.note_change();
    let mut splits = Vec::new();
    for change in changes {
        match change {
            Repartition::Split(name, source) => splits.push((name, source)),
            Repartition::Merge(name, into) => ctx.keyspace.merge_partition_into(&name, &into),
            Repartition::Add(name) => {
                drop_staged(ctx.keyspace, &name);
                ctx.keyspace.add_partition(&name, Visibility::Served);
                ctx.keyspace.note_arrival(&name);
            }
            Repartition::Remove(name) => ctx.keyspace.drop_partition(&name),
        }
    }
    split(ctx, &splits);
    ctx.note_changes(1);
    out.ok();
    Ok(())
}

/// Gives prefixes or ranges partitions of their own, without walking a large table.
pub(crate) fn split(ctx: &mut WriteContext<'_>, splits: &[(Vec<u8>, Vec<u8>)]) {
    for (name, _) in splits {
        drop_staged(ctx.keyspace, name);
    }
    ctx.keyspace.split_partitions(splits, SPLIT_AT_ONCE_KEYS);
}

/// Drops what is left of an unfinished attempt to move a prefix here.
pub(crate) fn drop_staged(keyspace: &mut Keyspace, name: &[u8]) {
    if keyspace.has_partition(name) {
        keyspace.drop_partition(name);
    }
}

fn ranges(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (prefix, mut text) = (args.arg(1), String::new());
    let mut is_sorting = ctx.keyspace.is_being_sorted(prefix);
    for range in ctx.authority.held_ranges(prefix) {
        let name = range.name(prefix);
        is_sorting |= ctx.keyspace.is_being_sorted(&name);
        let (keys, bytes) = (
            ctx.keyspace.partition_len(&name),
            ctx.keyspace.partition_bytes(&name),
        );
        let _ = writeln!(text, "held {} {keys} {bytes}", range.0);
    }
    for (range, delegated) in ctx.authority.ranges_of(prefix) {
        let to = delegated.moving.map(|it| format!(" {}", it.to));
        let (group, to) = (delegated.group, to.unwrap_or_default());
        let _ = writeln!(text, "delegated {} {group}{to}", range.0);
    }
    let mut reshapes = ctx.authority.reshapes();
    match reshapes.find(|(reshaped, _)| *reshaped == prefix) {
        Some((_, Reshape::Gather)) => text.push_str("reshaping gathering\n"),
        Some((_, Reshape::Carve(_))) => text.push_str("reshaping creating\n"),
        Some((_, Reshape::Dissolve | Reshape::Fold)) => text.push_str("reshaping dropping\n"),
        None => {}
    }
    text.extend(is_sorting.then_some("sorting\n"));
    out.bulk(text.as_bytes());
    Ok(())
}
