//! Intersections, unions and differences of sets, returned or stored.
//!
//! An absent key is an empty set. All keys are looked up before anything is computed, so a key of
//! the wrong type is an error in any position; a key that is replaced by a stored result may have
//! any type.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Elements, Member, Set};

use super::set::{ROW, write_member, write_set};
use crate::commands::flags::{CLAIMS, DENYOOM, READONLY, REPEATABLE, WRITE};
use crate::commands::growth::ELEMENT_BYTES;
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, Family, Keys, Outcome, Pages, ReadContext, Returns, Split,
    WriteContext, is_option, key_uses,
};

const INTERSECTION_COST: &str =
    "O(N*M) where N is the size of the smallest set and M the number of sets";
const TOTAL_COST: &str = "O(N) where N is the number of members in all sets";

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "sinter",
        summary: "Lists the members that all of the sets have.",
        complexity: INTERSECTION_COST,
        tips: &["nondeterministic_output_order"],
        ..READ_ROW.read(Returns::Part, Pages::Intersection, sinter)
    },
    Command {
        name: "sinterstore",
        summary: "Stores the set of members that all of the sets have, and counts them.",
        complexity: INTERSECTION_COST,
        key_uses: &[key_uses::UPDATE, key_uses::READ],
        ..STORE.write(
            Change::Any,
            Returns::Short,
            Pages::Intersection,
            sinterstore,
        )
    },
    Command {
        name: "sintercard",
        arity: -3,
        since: "7.0.0",
        keys: Keys::counted(1),
        complexity: INTERSECTION_COST,
        summary: "Counts the members that all of the sets have, up to a limit.",
        syntax: "numkeys key [key ...] [LIMIT limit]",
        ..READ_ROW.read(Returns::Short, Pages::Intersection, sintercard)
    },
    Command {
        name: "sunion",
        summary: "Lists the members that any of the sets has.",
        complexity: TOTAL_COST,
        tips: &["nondeterministic_output_order"],
        ..READ_ROW.read(Returns::Part, Pages::Union(1), sunion)
    },
    Command {
        name: "sunionstore",
        summary: "Stores the set of members that any of the sets has, and counts them.",
        complexity: TOTAL_COST,
        key_uses: &[key_uses::OVERWRITE, key_uses::READ],
        ..STORE.write(Change::Any, Returns::Short, Pages::Union(2), sunionstore)
    },
    Command {
        name: "sdiff",
        summary: "Lists the members that only the first of the sets has.",
        complexity: TOTAL_COST,
        tips: &["nondeterministic_output_order"],
        ..READ_ROW.read(Returns::Part, Pages::Difference(1), sdiff)
    },
    Command {
        name: "sdiffstore",
        summary: "Stores the set of members that only the first of the sets has, and counts them.",
        complexity: TOTAL_COST,
        key_uses: &[key_uses::OVERWRITE, key_uses::READ],
        ..STORE.write(
            Change::Any,
            Returns::Short,
            Pages::Difference(2),
            sdiffstore,
        )
    },
];

const READ_ROW: Family = Family {
    arity: -2,
    flags: READONLY,
    keys: Keys::ALL,
    syntax: "key [key ...]",
    split: Split::Never,
    ..ROW
};

const STORE: Family = Family {
    arity: -3,
    flags: WRITE | DENYOOM | REPEATABLE | CLAIMS,
    keys: Keys::ALL,
    syntax: "destination key [key ...]",
    split: Split::Never,
    ..ROW
};

/// Visits members that are computed from sets, until the visitor returns false. `None` is an absent
/// set.
type SetOperation = fn(&[Option<&Set>], &mut dyn FnMut(Member<'_>) -> bool);

fn sinter(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    reply(ctx, args, out, intersect)
}

fn sunion(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (sets, layout) = (read_sets(ctx, args.iter().skip(1))?, ctx.keyspace.layout());
    if sets.iter().flatten().any(|set| set.paged_tree().is_some()) {
        let (started, mut len) = (out.deferred_array(), 0);
        let sets = Vec::from_iter(sets.into_iter().flatten());
        Set::visit_union(&sets, &layout, &mut |member| {
            out.bulk(member);
            len += 1;
        });
        out.finish_set(started, len);
        return Ok(());
    }
    let mut union = Set::default();
    unite(&sets, &mut |member| {
        union.add(member, &layout);
        true
    });
    write_set(&union, out);
    Ok(())
}

fn sdiff(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    reply(ctx, args, out, subtract)
}

fn reply(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
    operation: SetOperation,
) -> Outcome {
    let sets = read_sets(ctx, args.iter().skip(1))?;
    let (started, mut len) = (out.deferred_array(), 0);
    operation(&sets, &mut |member| {
        write_member(member, out);
        len += 1;
        true
    });
    out.finish_set(started, len);
    Ok(())
}

fn sintercard(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (keys, limit) = parse_counted(args)?;
    let sets = read_sets(ctx, args.iter().skip(2).take(keys))?;
    let mut count = 0;
    intersect(&sets, &mut |_| {
        count += 1;
        limit == 0 || count < limit
    });
    out.integer(count);
    Ok(())
}

/// Parses the number of keys of SINTERCARD and its limit, 0 for none.
fn parse_counted(args: Args<'_>) -> Result<(usize, i64), CommandError> {
    const NO_KEYS: CommandError = CommandError::text("ERR numkeys should be greater than 0");
    const TOO_MANY: CommandError =
        CommandError::text("ERR Number of keys can't be greater than number of args");
    const NEGATIVE: CommandError = CommandError::text("ERR LIMIT can't be negative");
    let count = integer(args.arg(1)).ok().filter(|&count| count > 0);
    let count = usize::try_from(count.ok_or(NO_KEYS)?).unwrap_or(usize::MAX);
    if count > args.len() - 2 {
        return Err(TOO_MANY);
    }
    let mut limit = 0;
    let mut at = 2 + count;
    while at < args.len() {
        if !is_option(args, at, "limit") || at + 1 == args.len() {
            return Err(CommandError::Syntax);
        }
        let number = integer(args.arg(at + 1)).ok().filter(|&limit| limit >= 0);
        limit = number.ok_or(NEGATIVE)?;
        at += 2;
    }
    Ok((count, limit))
}

fn sinterstore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    store(ctx, args, out, intersect)
}

fn sunionstore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    store(ctx, args, out, unite)
}

fn sdiffstore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    store(ctx, args, out, subtract)
}

fn store(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    out: &mut Encoder<'_>,
    operation: SetOperation,
) -> Outcome {
    let layout = ctx.layout();
    let (mut result, mut tally) = (Set::default(), ctx.tally());
    {
        let reader = ctx.reader();
        let sets = read_sets(&reader, args.iter().skip(2))?;
        operation(&sets, &mut |member| {
            let len = match member {
                Member::Bytes(bytes) => bytes.len(),
                Member::Int(_) => 0,
            };
            !result.add(member, &layout) || tally.add(len + ELEMENT_BYTES)
        });
    }
    ctx.claim(tally.bytes)?;
    out.integer(result.len() as i64);
    ctx.store(args.arg(1), result);
    Ok(())
}

fn read_sets<'a, 'k>(
    ctx: &ReadContext<'a>,
    keys: impl Iterator<Item = &'k [u8]>,
) -> Result<Vec<Option<&'a Set>>, CommandError> {
    keys.map(|key| ctx.object::<Set>(key)).collect()
}

/// Visits the members that all sets have, until `visit` returns false.
fn intersect(sets: &[Option<&Set>], visit: &mut dyn FnMut(Member<'_>) -> bool) {
    let sets: Option<Vec<&Set>> = sets.iter().copied().collect();
    let Some(mut sets) = sets else { return };
    // Starts with few candidates, and with the sets that exclude most of them.
    sets.sort_by_key(|set| set.len());
    let Some((smallest, others)) = sets.split_first() else {
        return;
    };
    smallest.visit_while(0, smallest.len(), |member| {
        !others.iter().all(|set| set.contains(member)) || visit(member)
    });
}

/// Visits the members of all sets, possibly more than once.
fn unite(sets: &[Option<&Set>], visit: &mut dyn FnMut(Member<'_>) -> bool) {
    for set in sets.iter().flatten() {
        if !set.visit_while(0, set.len(), &mut *visit) {
            return;
        }
    }
}

/// Visits the members of the first set that no other set has.
fn subtract(sets: &[Option<&Set>], visit: &mut dyn FnMut(Member<'_>) -> bool) {
    if let [Some(first), others @ ..] = sets {
        first.visit_while(0, first.len(), |member| {
            others.iter().flatten().any(|set| set.contains(member)) || visit(member)
        });
    }
}
