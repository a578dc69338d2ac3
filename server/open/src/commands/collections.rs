//! What sets, hashes and sorted sets have in common.

use bailiwick_frame::{Args, Encoder, Protocol, format_double};
use bailiwick_state_machine::commands::arguments::{ScanOptions, Walk, integer};
use bailiwick_state_machine::commands::{CommandError, is_option};

use super::{Outcome, strings};
use crate::edit::{Edit, Refusal};
use crate::state::{Kind, Slot};

/// Most elements that one command draws with repetition, and most bytes of its reply.
const MAX_DRAWS: i64 = 1 << 20;
const MAX_DRAWN_BYTES: usize = 512 << 20;
const OUT_OF_RANGE: Refusal = Refusal::new("ERR value is out of range");

pub(super) fn count(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.integer(
        edit.kind()
            .map_or(0, |kind| edit.elements().len(kind) as i64),
    );
    Ok(())
}

pub(super) fn contains(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    for name in args.from(2).iter() {
        out.integer(
            edit.kind()
                .is_some_and(|kind| edit.siblings((kind, name)).exists())
                .into(),
        );
    }
    Ok(())
}

pub(super) fn remove(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (kind, names) = (edit.kind(), args.from(2).iter());
    let removed = names.filter(|name| kind.is_some_and(|kind| edit.remove((kind, name))));
    out.integer(removed.count() as i64);
    Ok(())
}

/// Returns all elements in one step, since the next step could be answered by another copy.
pub(super) fn scan(edit: &Edit<'_>, args: Args<'_>, kind: Kind, out: &mut Encoder<'_>) -> Outcome {
    let cursor = str::from_utf8(args.arg(2))
        .ok()
        .and_then(|it| it.parse::<u64>().ok());
    cursor.ok_or(Refusal::new("ERR invalid cursor"))?;
    let walk = match kind {
        Kind::Hash => Walk::Fields,
        _ => Walk::Elements,
    };
    let options = ScanOptions::parse(args, 3, walk)?;
    let with_values = options.with_values && kind != Kind::Set;
    let found: Vec<_> = edit
        .elements()
        .iter(kind)
        .filter(|it| options.matches(it.0))
        .collect();
    out.array(2);
    out.bulk(b"0");
    out.array(found.len() * (1 + usize::from(with_values)));
    for (name, siblings) in found {
        out.bulk(name);
        if kind == Kind::SortedSet {
            out.bulk(&score_text(siblings.score()));
        } else if with_values {
            strings::get(edit, (kind, name), out)?;
        }
    }
    Ok(())
}

pub(super) fn random(
    edit: &mut Edit<'_>,
    args: Args<'_>,
    kind: Kind,
    out: &mut Encoder<'_>,
) -> Outcome {
    let count = args.get(2).map(integer).transpose()?;
    let with_values = match (args.len(), kind) {
        (..4, _) => false,
        (4, Kind::Hash) if is_option(args, 3, "withvalues") => true,
        (4, Kind::SortedSet) if is_option(args, 3, "withscores") => true,
        _ => return Err(CommandError::Syntax.into()),
    };
    let drawn = draw(edit, edit.elements().len(kind), count.unwrap_or(-1))?;
    let names: Vec<&[u8]> = edit.elements().iter(kind).map(|it| it.0).collect();
    if count.is_some() {
        return put_elements(
            edit,
            kind,
            drawn.iter().map(|at| names[*at]).collect(),
            with_values,
            out,
        );
    }
    match drawn.first() {
        Some(at) => out.bulk(names[*at]),
        None => out.null(),
    }
    Ok(())
}

/// Writes an array of names. With their values, these are pairs in RESP3.
pub(super) fn put_elements(
    edit: &Edit<'_>,
    kind: Kind,
    names: Vec<&[u8]>,
    with_values: bool,
    out: &mut Encoder<'_>,
) -> Outcome {
    let in_pairs = with_values && out.protocol() == Protocol::Resp3;
    let has_repetitions = names.len() > edit.elements().len(kind);
    out.array(names.len() * (1 + usize::from(with_values && !in_pairs)));
    for name in names {
        if in_pairs {
            out.array(2);
        }
        out.bulk(name);
        if with_values {
            put_value(edit, (kind, name), out)?;
        }
        if has_repetitions && out.position() > MAX_DRAWN_BYTES {
            return Err(OUT_OF_RANGE);
        }
    }
    Ok(())
}

/// Writes the value of a field or the score of a member.
pub(super) fn put_value(edit: &Edit<'_>, slot: Slot<'_>, out: &mut Encoder<'_>) -> Outcome {
    if slot.0 != Kind::SortedSet {
        return strings::get(edit, slot, out);
    }
    let siblings = edit.siblings(slot);
    match siblings.score() {
        _ if siblings.0.iter().any(|it| it.is_damaged()) => return Err(Refusal::Damaged),
        Some(score) => out.double(score),
        None => out.null(),
    }
    Ok(())
}

pub(super) fn score_text(score: Option<f64>) -> Vec<u8> {
    let mut text = Vec::new();
    format_double(score.unwrap_or_default(), &mut text);
    text
}

/// Indexes below `len`, which may repeat if `count` is negative.
fn draw(edit: &mut Edit<'_>, len: usize, count: i64) -> Result<Vec<usize>, Refusal> {
    if count < -MAX_DRAWS {
        return Err(OUT_OF_RANGE);
    } else if count < 0 && len > 0 {
        return Ok((count..0).map(|_| edit.draw(len)).collect());
    }
    let mut left: Vec<usize> = (0..len).collect();
    Ok((0..count.min(len as i64))
        .map(|_| left.swap_remove(edit.draw(left.len())))
        .collect())
}
