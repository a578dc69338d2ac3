//! Sets.

use bailiwick_frame::{Args, Encoder};

use super::collections::{contains, count, random, remove, scan};
use super::{Outcome, Row};
use crate::edit::Edit;
use crate::state::Kind::Set;

pub(super) const HANDLERS: &[Row] = &[
    ("srem", Some(Set), remove),
    ("sadd", Some(Set), sadd),
    ("smembers", Some(Set), smembers),
    ("sismember", Some(Set), contains),
    ("smismember", Some(Set), smismember),
    ("scard", Some(Set), count),
    ("srandmember", Some(Set), |edit, args, out| {
        random(edit, args, Set, out)
    }),
    ("sscan", Some(Set), |edit, args, out| {
        scan(edit, args, Set, out)
    }),
];

fn sadd(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let before = edit.elements().len(Set);
    // A member that is there gets a new dot too, so that it survives a removal elsewhere.
    for member in args.from(2).iter() {
        edit.assign((Set, member), b"");
    }
    out.integer((edit.elements().len(Set) - before) as i64);
    Ok(())
}

fn smembers(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.set(edit.elements().len(Set));
    edit.elements().iter(Set).for_each(|it| out.bulk(it.0));
    Ok(())
}

fn smismember(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.array(args.len() - 2);
    contains(edit, args, out)
}
