//! Strings and counters.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Expiry, parse_canonical_int};
use bailiwick_state_machine::commands::arguments::TimeUnit::{self, Milliseconds, Seconds};
use bailiwick_state_machine::commands::arguments::{
    Base, SetOptions, Setter, integer, positive_expiry_ms, time_option,
};
use bailiwick_state_machine::commands::{CommandError, is_option};

use super::keys::{expire_at, make_persistent};
use super::{Outcome, Row, unsupported, versions};
use crate::edit::{Edit, Refusal};
use crate::state::{Kind, Slot, Value, WHOLE};

const STRING: Option<Kind> = Some(Kind::String);

pub(super) const HANDLERS: &[Row] = &[
    ("getdel", STRING, getdel),
    ("set", None, set),
    ("get", STRING, |edit, _, out| get(edit, WHOLE, out)),
    ("incr", STRING, |edit, _, out| add(edit, WHOLE, 1, out)),
    ("decr", STRING, |edit, _, out| add(edit, WHOLE, -1, out)),
    ("incrby", None, incrby),
    ("decrby", None, decrby),
    ("setex", None, |edit, args, out| {
        setex(edit, args, "setex", Seconds, out)
    }),
    ("psetex", None, |edit, args, out| {
        setex(edit, args, "psetex", Milliseconds, out)
    }),
    ("getset", STRING, getset),
    ("getex", STRING, getex),
    ("strlen", STRING, |edit, _, out| length(edit, WHOLE, out)),
    ("getrange", STRING, getrange),
    ("substr", STRING, getrange),
];

pub(super) fn get(edit: &Edit<'_>, slot: Slot<'_>, out: &mut Encoder<'_>) -> Outcome {
    match edit.value(slot)? {
        Some(value) => out.bulk(&value),
        None => out.null(),
    }
    Ok(())
}

pub(super) fn length(edit: &Edit<'_>, slot: Slot<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.integer(edit.value(slot)?.map_or(0, |it| it.len() as i64));
    Ok(())
}

pub(super) fn add(
    edit: &mut Edit<'_>,
    slot: Slot<'_>,
    amount: i64,
    out: &mut Encoder<'_>,
) -> Outcome {
    edit.expect(slot.0)?;
    let before = edit
        .value(slot)?
        .map_or(Some(0), |it| parse_canonical_int(&it));
    let before = before.ok_or(match slot.0 {
        Kind::Hash => Refusal::new("ERR hash value is not an integer"),
        _ => CommandError::NotInteger.into(),
    })?;
    let after = before.checked_add(amount);
    out.integer(after.ok_or(CommandError::Overflow)?);
    edit.increment(slot, amount, i64::checked_add);
    Ok(())
}

fn set(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let mut context = None;
    let options = SetOptions::parse_with(args, 3, Setter::Set, |word, rest| {
        match &*word.to_ascii_lowercase() {
            b"context" => context = Some(rest.next().ok_or(CommandError::Syntax)?),
            b"nx" | b"ifeq" | b"fence" => {
                return Err(unsupported::error(&[b"SET ", word].concat()));
            }
            b"ifne" | b"ifdeq" | b"ifdne" => return Err(CommandError::Syntax),
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    let expiry = match options.expiry(edit.visible_ms(), "set")? {
        Expiry::At(at_ms) => Some(edit.deadline(at_ms) as u64),
        Expiry::Keep => edit.expires_at_ms(),
        Expiry::None => None,
    };
    // XX is the only condition that is left.
    if options.condition.is_some() && edit.kind().is_none() {
        out.null();
        return Ok(());
    }
    if options.get {
        edit.expect(Kind::String)?;
        get(edit, WHOLE, out)?;
    } else {
        out.ok();
    }
    match context {
        Some(context) => versions::remove_seen(edit, context)?,
        None => edit.clear(),
    }
    edit.write(WHOLE, Value::of(args.arg(2)));
    if let Some(at_ms) = expiry {
        edit.set_expiry(at_ms);
    }
    Ok(())
}

fn incrby(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    add(edit, WHOLE, integer(args.arg(2))?, out)
}

fn decrby(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let amount = integer(args.arg(2))?.checked_neg();
    add(
        edit,
        WHOLE,
        amount.ok_or(Refusal::new("ERR decrement would overflow"))?,
        out,
    )
}

fn setex(
    edit: &mut Edit<'_>,
    args: Args<'_>,
    name: &str,
    unit: TimeUnit,
    out: &mut Encoder<'_>,
) -> Outcome {
    let at_ms = positive_expiry_ms(args.arg(2), unit, Base::Now(edit.now_ms as i64), name)?;
    edit.clear();
    edit.assign(WHOLE, args.arg(3));
    edit.set_expiry(at_ms as u64);
    out.ok();
    Ok(())
}

fn getset(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    get(edit, WHOLE, out)?;
    edit.clear();
    edit.assign(WHOLE, args.arg(2));
    Ok(())
}

fn getdel(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    get(edit, WHOLE, out)?;
    edit.remove(WHOLE);
    Ok(())
}

fn getex(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    get(edit, WHOLE, out)?;
    let time = time_option(args.get(2).unwrap_or_default(), edit.visible_ms());
    match (args.len(), time) {
        (2, _) => {}
        (3, _) if is_option(args, 2, "persist") => _ = make_persistent(edit),
        (4, Some(_)) if edit.kind().is_none() => {}
        (4, Some((unit, base))) => {
            let at_ms = edit.deadline(positive_expiry_ms(args.arg(3), unit, base, "getex")?);
            expire_at(edit, at_ms);
        }
        _ => return Err(CommandError::Syntax.into()),
    }
    Ok(())
}

fn getrange(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (start, end) = (integer(args.arg(2))?, integer(args.arg(3))?);
    let value = edit.value(WHOLE)?.unwrap_or_default();
    let index = |at: i64| if at < 0 { (at + value.len() as i64).max(0) } else { at } as usize;
    let part = value.get(index(start)..value.len().min(index(end) + 1));
    out.bulk(
        part.filter(|_| start >= 0 || start <= end)
            .unwrap_or_default(),
    );
    Ok(())
}
