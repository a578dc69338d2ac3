//! Combinations of whole sets: ZUNION, ZINTER, ZDIFF, their STORE variants, ZINTERCARD.
//!
//! A plain set counts as a sorted set in which every score is 1. Except for differences, sets are
//! processed by size, the smallest first, as in Redis: with fractions and infinities, the order
//! affects a sum.

use std::borrow::Cow;
use std::collections::btree_map::{BTreeMap, Entry};

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Elements, Member, ObjectRef, Set, SortedSet, SortedSetRef, ValueRef};

use super::combine_options::{Accepted, CombineOptions, keys};
use super::{ROW, write_head, write_member};
use crate::commands::flags::{CLAIMS, DENYOOM, READONLY, WRITE};
use crate::commands::growth::SCORED_BYTES;
use crate::commands::{
    Change, Command, CommandError, EffectRule, Family, Keys, Outcome, Pages, ReadContext, Returns,
    Split, WriteContext, key_uses,
};

const UNION_COST: &str = "O(N)+O(M*log(M)) where N is the size of all sets together and M that of \
                          the result";
const INTER_COST: &str = "O(N*K)+O(M*log(M)) where N is the size of the smallest set, K the number \
                          of sets and M the size of the result";
const DIFF_COST: &str = "O(N*K)+O(M*log(M)) where N is the size of the first set, K the number of \
                         sets and M the size of the result";

const READING: Family = Family {
    arity: -3,
    flags: READONLY,
    keys: Keys::counted(1),
    since: "6.2.0",
    split: Split::Never,
    ..ROW
};
const STORING: Family = Family {
    arity: -4,
    flags: WRITE | DENYOOM | CLAIMS,
    keys: Keys::Counted {
        target: 1,
        count: 2,
    },
    since: "2.0.0",
    split: Split::Never,
    effects: EffectRule::FIRST_VALUE,
    key_uses: &[key_uses::OVERWRITE, key_uses::READ],
    ..ROW
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "zunion",
        complexity: UNION_COST,
        summary: "Lists the members of any of several sorted sets.",
        syntax: "numkeys key [key ...] [WEIGHTS weight [weight ...]] \
                 [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]",
        ..READING.read(Returns::Part, Pages::Union(1), zunion)
    },
    Command {
        name: "zinter",
        complexity: INTER_COST,
        summary: "Lists the members that all of several sorted sets have.",
        syntax: "numkeys key [key ...] [WEIGHTS weight [weight ...]] \
                 [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES]",
        ..READING.read(Returns::Part, Pages::Intersection, zinter)
    },
    Command {
        name: "zdiff",
        complexity: DIFF_COST,
        summary: "Lists the members of a sorted set that no other has.",
        syntax: "numkeys key [key ...] [WITHSCORES]",
        ..READING.read(Returns::Part, Pages::Difference(2), zdiff)
    },
    Command {
        name: "zintercard",
        since: "7.0.0",
        complexity: "O(N*K) where N is the size of the smallest set and K the number of sets",
        summary: "Counts the members that all of several sorted sets have.",
        syntax: "numkeys key [key ...] [LIMIT limit]",
        ..READING.read(Returns::Short, Pages::Intersection, zintercard)
    },
    Command {
        name: "zunionstore",
        complexity: UNION_COST,
        summary: "Stores the members of any of several sorted sets.",
        syntax: "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] \
                 [AGGREGATE <SUM | MIN | MAX | COUNT>]",
        ..STORING.write(Change::Any, Returns::Short, Pages::Union(2), zunionstore)
    },
    Command {
        name: "zinterstore",
        complexity: INTER_COST,
        summary: "Stores the members that all of several sorted sets have.",
        syntax: "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] \
                 [AGGREGATE <SUM | MIN | MAX | COUNT>]",
        ..STORING.write(
            Change::Any,
            Returns::Short,
            Pages::Intersection,
            zinterstore,
        )
    },
    Command {
        name: "zdiffstore",
        since: "6.2.0",
        complexity: DIFF_COST,
        summary: "Stores the members of a sorted set that no other has.",
        syntax: "destination numkeys key [key ...]",
        ..STORING.write(
            Change::Any,
            Returns::Short,
            Pages::Difference(3),
            zdiffstore,
        )
    },
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

/// A result, in no particular order.
type Members<'a> = Vec<(Cow<'a, [u8]>, f64)>;

/// Is called for each member of a result, and tells whether to keep it. Sets on disk can have a
/// result that does not fit into memory.
type Keeps<'a> = &'a mut dyn FnMut(&[u8]) -> bool;

fn zunion(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, Operation::Union, "zunion", out)
}

fn zinter(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, Operation::Intersection, "zinter", out)
}

fn zdiff(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    list(ctx, args, Operation::Difference, "zdiff", out)
}

fn list(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    operation: Operation,
    command: &str,
    out: &mut Encoder<'_>,
) -> Outcome {
    let accepted = Accepted {
        scoring: operation != Operation::Difference,
        with_scores: true,
        limit: false,
    };
    let (sources, options) = InputSet::find_all(ctx, args, 1, command, accepted)?;
    let result = sorted(combine(sources, operation, &options, &mut |_| true));
    write_head(result.len(), options.with_scores, out);
    for (member, score) in &result {
        write_member((&member[..], *score), options.with_scores, out);
    }
    Ok(())
}

fn zintercard(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let accepted = Accepted {
        scoring: false,
        with_scores: false,
        limit: true,
    };
    let (sources, options) = InputSet::find_all(ctx, args, 1, "zintercard", accepted)?;
    let mut count = 0;
    combine(sources, Operation::Intersection, &options, &mut |_| {
        count += 1;
        false
    });
    out.integer(count);
    Ok(())
}

fn zunionstore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    store(ctx, args, Operation::Union, "zunionstore", out)
}

fn zinterstore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    store(ctx, args, Operation::Intersection, "zinterstore", out)
}

fn zdiffstore(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    store(ctx, args, Operation::Difference, "zdiffstore", out)
}

fn store(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    operation: Operation,
    command: &str,
    out: &mut Encoder<'_>,
) -> Outcome {
    let accepted = Accepted {
        scoring: operation != Operation::Difference,
        with_scores: false,
        limit: false,
    };
    let reader = ctx.reader();
    let (sources, options) = InputSet::find_all(&reader, args, 2, command, accepted)?;
    let mut tally = ctx.tally();
    let mut fits = |member: &[u8]| tally.add(member.len() + SCORED_BYTES);
    let result = sorted(combine(sources, operation, &options, &mut fits));
    let longest = result.iter().map(|(member, _)| member.len()).max();
    let (len, layout) = (result.len(), ctx.layout());
    if !tally.has_room() {
        return Err(CommandError::NoRoom);
    }
    let mut stored = SortedSet::expecting(len, longest.unwrap_or(0), &layout);
    for (member, score) in result {
        stored.set(&member, score, &layout);
    }
    ctx.claim(tally.bytes)?;
    ctx.store(args.arg(1), stored);
    out.integer(len as i64);
    Ok(())
}

/// An input set.
#[derive(Clone, Copy)]
pub(crate) enum InputSet<'a> {
    Absent,
    Unscored(&'a Set),
    Sorted(SortedSetRef<'a>),
}

impl<'a> InputSet<'a> {
    /// Finds the sets of a request and parses its options. The number of keys is the argument at
    /// `count`.
    fn find_all(
        ctx: &ReadContext<'a>,
        args: Args<'_>,
        count: usize,
        command: &str,
        accepted: Accepted,
    ) -> Result<(Vec<Self>, CombineOptions), CommandError> {
        let keys = keys(args, count, command)?;
        let sources = keys.clone().map(|at| Self::of(ctx.get(args.arg(at))));
        let sources: Vec<Self> = sources.collect::<Result<_, _>>()?;
        let options = CombineOptions::parse(args, keys.end, keys.len(), accepted, ctx.level)?;
        Ok((sources, options))
    }

    pub(crate) fn of(entry: Option<&'a bailiwick_keyspace::Entry>) -> Result<Self, CommandError> {
        match entry.map(|entry| entry.value()) {
            None => Ok(Self::Absent),
            Some(ValueRef::Object(ObjectRef::SortedSet(set))) => Ok(Self::Sorted(set)),
            Some(ValueRef::Object(ObjectRef::Set(set))) => Ok(Self::Unscored(set)),
            Some(_) => Err(CommandError::WrongType),
        }
    }

    pub(crate) fn len(self) -> usize {
        match self {
            Self::Absent => 0,
            Self::Unscored(set) => set.len(),
            Self::Sorted(set) => set.len(),
        }
    }

    pub(crate) fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Self::Absent => None,
            Self::Unscored(set) => set.contains(Member::Bytes(member)).then_some(1.0),
            Self::Sorted(set) => set.score(member),
        }
    }

    /// Calls `visit` with the members in any order, until it returns false. Those in pages are copied.
    pub(crate) fn visit(self, mut visit: impl FnMut(Cow<'a, [u8]>, f64) -> bool) {
        fn bytes(member: Member<'_>) -> Cow<'_, [u8]> {
            match member {
                Member::Bytes(bytes) => Cow::Borrowed(bytes),
                Member::Int(number) => Cow::Owned(number.to_string().into_bytes()),
            }
        }
        match self {
            Self::Absent => {}
            Self::Unscored(set) if set.paged_tree().is_some() => {
                set.visit_while(0, set.len(), |it| {
                    visit(Cow::Owned(bytes(it).into_owned()), 1.0)
                });
            }
            Self::Unscored(set) => _ = set.iter_from(0).all(|it| visit(bytes(it), 1.0)),
            Self::Sorted(set) => set.visit_unordered(visit),
        }
    }
}

fn combine<'a>(
    sources: Vec<InputSet<'a>>,
    operation: Operation,
    options: &CombineOptions,
    keeps: Keeps<'_>,
) -> Members<'a> {
    let mut weighted: Vec<_> = sources
        .into_iter()
        .zip(options.weights.iter().copied())
        .collect();
    if operation != Operation::Difference {
        weighted.sort_by_key(|(source, _)| source.len());
    }
    match operation {
        Operation::Union => union(&weighted, options, keeps),
        Operation::Intersection => intersection(&weighted, options, keeps),
        Operation::Difference => difference(&weighted, keeps),
    }
}

fn union<'a>(
    sources: &[(InputSet<'a>, f64)],
    options: &CombineOptions,
    keeps: Keeps<'_>,
) -> Members<'a> {
    let mut scores: BTreeMap<Cow<'a, [u8]>, f64> = BTreeMap::new();
    for &(source, weight) in sources {
        source.visit(|member, score| {
            let next = first_score(weight, options.aggregate.input(score));
            match scores.entry(member) {
                Entry::Occupied(mut total) => {
                    *total.get_mut() = options.aggregate.add(*total.get(), next)
                }
                Entry::Vacant(place) if keeps(place.key()) => _ = place.insert(next),
                Entry::Vacant(_) => return false,
            }
            true
        });
    }
    scores.into_iter().collect()
}

fn intersection<'a>(
    sources: &[(InputSet<'a>, f64)],
    options: &CombineOptions,
    keeps: Keeps<'_>,
) -> Members<'a> {
    let Some((&(first, weight), others)) = sources.split_first() else {
        return Vec::new();
    };
    let in_all = |member: &[u8], score: f64| {
        let mut total = first_score(weight, options.aggregate.input(score));
        for (other, weight) in others {
            let next = options.aggregate.input(other.score(member)?) * weight;
            total = options.aggregate.add(total, next);
        }
        Some(total)
    };
    let (mut members, mut left) = (Vec::new(), options.limit);
    first.visit(|member, score| {
        if let Some(total) = in_all(&member, score) {
            left -= 1;
            if keeps(&member) {
                members.push((member, total));
            }
        }
        left > 0
    });
    members
}

fn difference<'a>(sources: &[(InputSet<'a>, f64)], keeps: Keeps<'_>) -> Members<'a> {
    let Some(((first, _), others)) = sources.split_first() else {
        return Vec::new();
    };
    let mut members = Vec::new();
    let in_none = |member: &[u8]| {
        others
            .iter()
            .all(|(other, _)| other.score(member).is_none())
    };
    first.visit(|member, score| {
        if in_none(&member) && keeps(&member) {
            members.push((member, score));
        }
        true
    });
    members
}

/// Multiplies a score by its weight; returns 0 if the result is not a number.
fn first_score(weight: f64, score: f64) -> f64 {
    let product = weight * score;
    if product.is_nan() { 0.0 } else { product }
}

/// Sorts members in the order of sorted sets.
fn sorted(mut members: Members<'_>) -> Members<'_> {
    members.sort_unstable_by(|one, other| {
        let by_score = one
            .1
            .partial_cmp(&other.1)
            .expect("NaN never leaves a combination");
        by_score.then_with(|| one.0.cmp(&other.0))
    });
    members
}

#[cfg(test)]
mod tests;
