//! Ranges of sorted sets: by rank, by score and by name.

use std::ops::{Bound, RangeBounds};

use bailiwick_frame::{Args, Encoder};
use bailiwick_state_machine::commands::arguments::By::{self, Lex, Rank, Score};
use bailiwick_state_machine::commands::arguments::{RangeOptions, RangeSyntax, integer};

use super::collections::put_elements;
use super::sorted_sets::float;
use super::{Outcome, Row};
use crate::edit::{Edit, Refusal};
use crate::state::Kind::SortedSet;

#[rustfmt::skip]
pub(super) const HANDLERS: &[Row] = &[
    ("zrange", None, |edit, args, out| list(edit, args, None, out)),
    ("zrevrange", None, |edit, args, out| list(edit, args, Some((Rank, true)), out)),
    ("zrangebyscore", None, |edit, args, out| list(edit, args, Some((Score, false)), out)),
    ("zrevrangebyscore", None, |edit, args, out| list(edit, args, Some((Score, true)), out)),
    ("zrangebylex", None, |edit, args, out| list(edit, args, Some((Lex, false)), out)),
    ("zrevrangebylex", None, |edit, args, out| list(edit, args, Some((Lex, true)), out)),
    ("zcount", None, |edit, args, out| count(edit, args, Score, out)),
    ("zlexcount", None, |edit, args, out| count(edit, args, Lex, out)),
    ("zremrangebyrank", None, |edit, args, out| remove(edit, args, Rank, out)),
    ("zremrangebyscore", None, |edit, args, out| remove(edit, args, Score, out)),
    ("zremrangebylex", None, |edit, args, out| remove(edit, args, Lex, out)),
];

/// The kind of a range and whether it is reversed, if the name of the command fixes them.
type Form = Option<(By, bool)>;

fn list(edit: &Edit<'_>, args: Args<'_>, form: Form, out: &mut Encoder<'_>) -> Outcome {
    let (members, with_scores) = select(edit, args, form)?;
    put_elements(edit, SortedSet, members, with_scores, out)
}

fn count(edit: &Edit<'_>, args: Args<'_>, by: By, out: &mut Encoder<'_>) -> Outcome {
    out.integer(select(edit, args, Some((by, false)))?.0.len() as i64);
    Ok(())
}

fn remove(edit: &mut Edit<'_>, args: Args<'_>, by: By, out: &mut Encoder<'_>) -> Outcome {
    let (members, _) = select(edit, args, Some((by, false)))?;
    let members: Vec<Vec<u8>> = members.into_iter().map(<[u8]>::to_vec).collect();
    for member in &members {
        edit.remove((SortedSet, member));
    }
    out.integer(members.len() as i64);
    Ok(())
}

/// Returns the members in a range, and whether their scores are asked for.
fn select<'a>(
    edit: &'a Edit<'_>,
    args: Args<'_>,
    form: Form,
) -> Result<(Vec<&'a [u8]>, bool), Refusal> {
    let (by, reverse) = form.unzip();
    let syntax = RangeSyntax {
        first: 2,
        by,
        reverse,
        stores: false,
    };
    let query = RangeOptions::parse(args, syntax)?;
    let (min, max) = if query.reverse {
        (args.arg(3), args.arg(2))
    } else {
        (args.arg(2), args.arg(3))
    };
    let (mut scores, mut names) = (
        (f64::NEG_INFINITY, f64::INFINITY),
        (Bound::Unbounded, Bound::Unbounded),
    );
    // A negative offset selects nothing, and a negative count everything.
    let (mut skip, mut take) = (query.offset as usize, query.limit as usize);
    match query.by {
        Rank => {
            let len = edit.elements().len(SortedSet) as i64;
            let index = |arg| integer(arg).map(|at| if at < 0 { at + len } else { at });
            let (start, end) = (
                index(args.arg(2))?.clamp(0, len),
                index(args.arg(3))?.clamp(-1, len),
            );
            (skip, take) = (start as usize, (end + 1 - start).max(0) as usize);
        }
        Score => match (
            score_bound(min, f64::next_up)?,
            score_bound(max, f64::next_down)?,
        ) {
            (Some(min), Some(max)) => scores = (min, max),
            _ => take = 0,
        },
        Lex => {
            names = (name_bound(min)?, name_bound(max)?);
            if min == b"+" || max == b"-" {
                take = 0;
            }
        }
    }
    edit.expect(SortedSet)?;
    let members = edit.elements().scored(scores.0, scores.1).map(|it| it.0);
    let members = members.filter(|name| RangeBounds::<[u8]>::contains(&names, *name));
    let members = match query.reverse {
        true => members.rev().skip(skip).take(take).collect(),
        false => members.skip(skip).take(take).collect(),
    };
    Ok((members, query.with_scores))
}

/// The outermost score that a bound includes, if there is one.
fn score_bound(arg: &[u8], inward: fn(f64) -> f64) -> Result<Option<f64>, Refusal> {
    let bound = match arg.strip_prefix(b"(") {
        Some(number) => float(number).map(|it| Some(inward(it)).filter(|next| *next != it)),
        None => float(arg).map(Some),
    };
    bound.or(Err(Refusal::new("ERR min or max is not a float")))
}

fn name_bound(arg: &[u8]) -> Result<Bound<&[u8]>, Refusal> {
    match arg {
        b"-" | b"+" => Ok(Bound::Unbounded),
        [b'[', name @ ..] => Ok(Bound::Included(name)),
        [b'(', name @ ..] => Ok(Bound::Excluded(name)),
        _ => Err(Refusal::new("ERR min or max not valid string range item")),
    }
}
