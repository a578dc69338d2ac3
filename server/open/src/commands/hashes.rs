//! Hashes. Each field merges like a string.

use bailiwick_frame::{Args, Encoder};
use bailiwick_state_machine::commands::arguments::integer;
use bailiwick_state_machine::commands::{CommandError, is_option};

use super::collections::{contains, count, random, remove, scan};
use super::strings::{add, get, length};
use super::{Outcome, Row};
use crate::edit::Edit;
use crate::state::Kind::Hash;

pub(super) const HANDLERS: &[Row] = &[
    ("hdel", Some(Hash), remove),
    ("hset", None, hset),
    ("hmset", None, hset),
    ("hincrby", None, |edit, args, out| {
        add(edit, (Hash, args.arg(2)), integer(args.arg(3))?, out)
    }),
    ("hget", Some(Hash), |edit, args, out| {
        get(edit, (Hash, args.arg(2)), out)
    }),
    ("hstrlen", Some(Hash), |edit, args, out| {
        length(edit, (Hash, args.arg(2)), out)
    }),
    ("hmget", Some(Hash), hmget),
    ("hgetall", Some(Hash), hgetall),
    ("hkeys", Some(Hash), hkeys),
    ("hvals", Some(Hash), hvals),
    ("hlen", Some(Hash), count),
    ("hexists", Some(Hash), contains),
    ("hrandfield", Some(Hash), |edit, args, out| {
        random(edit, args, Hash, out)
    }),
    ("hscan", Some(Hash), |edit, args, out| {
        scan(edit, args, Hash, out)
    }),
];

fn hset(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let is_hmset = is_option(args, 0, "hmset");
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::arity(if is_hmset { "hmset" } else { "hset" }).into());
    }
    edit.expect(Hash)?;
    let before = edit.elements().len(Hash);
    for at in (2..args.len()).step_by(2) {
        edit.assign((Hash, args.arg(at)), args.arg(at + 1));
    }
    if is_hmset {
        out.ok();
    } else {
        out.integer((edit.elements().len(Hash) - before) as i64);
    }
    Ok(())
}

fn hmget(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.array(args.len() - 2);
    args.from(2)
        .iter()
        .try_for_each(|field| get(edit, (Hash, field), out))
}

fn hgetall(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.map(edit.elements().len(Hash));
    edit.elements().iter(Hash).try_for_each(|(field, _)| {
        out.bulk(field);
        get(edit, (Hash, field), out)
    })
}

fn hkeys(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.array(edit.elements().len(Hash));
    edit.elements().iter(Hash).for_each(|it| out.bulk(it.0));
    Ok(())
}

fn hvals(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.array(edit.elements().len(Hash));
    edit.elements()
        .iter(Hash)
        .try_for_each(|it| get(edit, (Hash, it.0), out))
}
