//! Single members of sorted sets. A score is the newest one assigned, plus all increments.

use bailiwick_frame::{Args, Encoder};
use bailiwick_state_machine::commands::arguments::ZaddOptions;
use bailiwick_state_machine::commands::{CommandError, is_option};

use super::collections::{count, put_value, random, remove, scan};
use super::{Outcome, Row};
use crate::edit::{Edit, Refusal};
use crate::state::Kind::{self, SortedSet};

pub(super) const ZSET: Option<Kind> = Some(SortedSet);
const NOT_A_NUMBER: Refusal = Refusal::new("ERR resulting score is not a number (NaN)");

pub(super) const HANDLERS: &[Row] = &[
    ("zrem", ZSET, remove),
    ("zadd", None, zadd),
    ("zincrby", None, zincrby),
    ("zscore", ZSET, zscore),
    ("zmscore", ZSET, zmscore),
    ("zcard", ZSET, count),
    ("zrank", ZSET, zrank),
    ("zrevrank", ZSET, zrank),
    ("zrandmember", ZSET, |edit, args, out| {
        random(edit, args, SortedSet, out)
    }),
    ("zscan", ZSET, |edit, args, out| {
        scan(edit, args, SortedSet, out)
    }),
];

/// Unlike a group, an open prefix takes no hexadecimal scores, and rounds tiny ones to zero.
pub(super) fn float(arg: &[u8]) -> Result<f64, CommandError> {
    let number = str::from_utf8(arg).ok().and_then(|text| text.parse().ok());
    let is_valid =
        |it: &f64| it.is_finite() || it.is_infinite() && !arg.iter().any(u8::is_ascii_digit);
    number.filter(is_valid).ok_or(CommandError::NotFloat)
}

fn zadd(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (options, first) = ZaddOptions::parse(args)?;
    let pair = |at| float(args.arg(at)).map(|score| (score, args.arg(at + 1)));
    let pairs: Vec<_> = (first..args.len())
        .step_by(2)
        .map(pair)
        .collect::<Result<_, _>>()?;
    edit.expect(SortedSet)?;
    let mut counted = 0;
    for (number, member) in pairs {
        let before = edit.siblings((SortedSet, member)).score();
        let Some(after) = options.decide(before, number)? else {
            continue;
        };
        if options.increment {
            return increment(edit, member, number, out);
        }
        // Adding zero turns -0 into 0.
        edit.assign((SortedSet, member), &(after + 0.0).to_le_bytes());
        counted += i64::from(before.is_none_or(|it| options.count_changed && it != after));
    }
    match options.increment {
        true => out.null(),
        false => out.integer(counted),
    }
    Ok(())
}

fn zincrby(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let amount = float(args.arg(2))?;
    edit.expect(SortedSet)?;
    increment(edit, args.arg(3), amount, out)
}

fn increment(edit: &mut Edit<'_>, member: &[u8], amount: f64, out: &mut Encoder<'_>) -> Outcome {
    let slot = (SortedSet, member);
    let after = edit.siblings(slot).score().unwrap_or(0.0) + amount;
    if after.is_nan() {
        return Err(NOT_A_NUMBER);
    } else if after.is_infinite() {
        edit.assign(slot, &after.to_le_bytes());
    } else {
        edit.increment(slot, amount.to_bits() as i64, |total, amount| {
            let sum = f64::from_bits(total as u64) + f64::from_bits(amount as u64);
            sum.is_finite().then_some(sum.to_bits() as i64)
        });
    }
    out.double(edit.siblings(slot).score().unwrap_or(after));
    Ok(())
}

fn zscore(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    args.from(2)
        .iter()
        .try_for_each(|member| put_value(edit, (SortedSet, member), out))
}

fn zmscore(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.array(args.len() - 2);
    zscore(edit, args, out)
}

fn zrank(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let with_score = args.len() > 3;
    if !(3..args.len()).all(|at| is_option(args, at, "withscore")) {
        return Err(CommandError::Syntax.into());
    }
    let Some(score) = edit.siblings((SortedSet, args.arg(2))).score() else {
        if with_score {
            out.null_array()
        } else {
            out.null()
        }
        return Ok(());
    };
    let members = edit.elements().scored(f64::NEG_INFINITY, f64::INFINITY);
    let is_other = |it: &(&[u8], f64)| it.0 != args.arg(2);
    if with_score {
        out.array(2);
    }
    out.integer(match is_option(args, 0, "zrank") {
        true => members.take_while(is_other).count() as i64,
        false => members.rev().take_while(is_other).count() as i64,
    });
    if with_score {
        out.double(score);
    }
    Ok(())
}
