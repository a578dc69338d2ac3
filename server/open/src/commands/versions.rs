//! `VERSIONS`, and the contexts that clients bring back with `SET` and `DELEX`.
//!
//! Such a context is hexadecimal: the dots seen, the totals of the increments seen, and a hash that
//! ties them to the key. The same dots mean other writes in another key.

use std::borrow::Cow;
use std::cmp::Reverse;

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::KeyHash;
use crc32c::crc32c;

use super::collections::score_text;
use super::{Outcome, Row};
use crate::codec::{Input, put_bytes};
use crate::context::{Context, Dot};
use crate::edit::{Edit, Refusal};
use crate::state::{Kind, Slot, Tally, Version, WHOLE};

const INVALID: Refusal =
    Refusal::new("ERR invalid context; use the one that VERSIONS returns for this key");

pub(super) const HANDLERS: &[Row] = &[("versions", None, versions)];
/// Open prefixes have this command only in the form `DELEX key CONTEXT context`.
pub(super) const REMOVALS: &[Row] = &[("delex", None, delex)];

pub(super) fn remove_seen(edit: &mut Edit<'_>, text: &[u8]) -> Outcome {
    let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair.get(..2)?).ok()?, 16).ok();
    let bytes: Vec<u8> = text
        .chunks(2)
        .map(byte)
        .collect::<Option<_>>()
        .ok_or(INVALID)?;
    let checked = bytes
        .split_last_chunk()
        .filter(|(content, sum)| checksum(edit, content) == **sum);
    let input = &mut Input(checked.ok_or(INVALID)?.0);
    let context = Context::decode(input)
        .filter(|it| !edit.is_ahead(it))
        .ok_or(INVALID)?;
    let tallies = input.repeated(|it| {
        Some((
            (Kind::numbered(it.byte()?)?, it.bytes()?),
            Tally::decode(it)?,
        ))
    });
    edit.remove_seen(context, tallies.ok_or(INVALID)?);
    Ok(())
}

/// Replies with the number of deleted keys, so with 0 if an unseen version remains.
fn delex(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (existed, expiry) = (edit.kind().is_some(), edit.expires_at_ms());
    remove_seen(edit, args.arg(3))?;
    // The context covers the expiry too, but what remains must not live forever.
    if let Some(at_ms) = expiry
        && edit.kind().is_some()
        && edit.expires_at_ms().is_none()
    {
        edit.set_expiry(at_ms);
    }
    out.integer((existed && edit.kind().is_none()).into());
    Ok(())
}

fn versions(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if edit.state().versions().any(|it| it.1.is_damaged()) {
        return Err(Refusal::Damaged);
    }
    let rows = rows(edit);
    out.array(2);
    out.array(rows.len());
    for ((kind, name), version, value) in rows {
        out.array(if kind == Kind::String { 4 } else { 6 });
        out.bulk(&value);
        out.integer((version.time_us / 1000) as i64);
        out.integer(version.node as i64);
        out.bulk(format!("{:08x}", crc32c(&value)).as_bytes());
        if kind != Kind::String {
            out.bulk(kind.name().as_bytes());
            out.bulk(name);
        }
    }
    out.bulk(&context(edit));
    Ok(())
}

/// All values, the newest first.
fn rows<'a>(edit: &'a Edit<'_>) -> Vec<(Slot<'a>, &'a Version, Cow<'a, [u8]>)> {
    let mut rows: Vec<_> = edit
        .siblings(WHOLE)
        .values()
        .map(|it| (WHOLE, it.0, it.1))
        .collect();
    for kind in [Kind::Hash, Kind::Set, Kind::SortedSet] {
        for (name, siblings) in edit.elements().iter(kind) {
            let slot = (kind, name);
            let newest = siblings.values().map(|it| it.0).max_by_key(|it| it.time_us);
            match kind {
                Kind::Hash => rows.extend(siblings.values().map(|it| (slot, it.0, it.1))),
                Kind::Set => rows.extend(newest.map(|it| (slot, it, name.into()))),
                _ => rows.extend(newest.map(|it| (slot, it, score_text(siblings.score()).into()))),
            }
        }
    }
    rows.sort_unstable_by_key(|row| Reverse((row.1.time_us, row.1.dot)));
    rows
}

fn context(edit: &Edit<'_>) -> Vec<u8> {
    let (state, mut bytes) = (edit.state(), Vec::new());
    let removals: Vec<Dot> = state.dots_where(&|_, it| it.is_removal());
    state.context.without(removals).encode(&mut bytes);
    for (slot, version) in state.versions() {
        if let Some(tally) = version.tally().filter(|_| state.get(slot).counts(version)) {
            bytes.push(slot.0 as u8);
            put_bytes(&mut bytes, slot.1);
            tally.encode(&mut bytes);
        }
    }
    bytes.extend(checksum(edit, &bytes));
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .map(|digit| b"0123456789abcdef"[usize::from(digit)])
        .collect()
}

fn checksum(edit: &Edit<'_>, content: &[u8]) -> [u8; 4] {
    let seed = edit.key().position ^ u64::from(edit.key().db);
    (KeyHash::of(content, seed).0 as u32).to_le_bytes()
}
