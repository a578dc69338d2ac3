//! Commands for keys of any type, and expiries.

use bailiwick_frame::{Args, Encoder};
use bailiwick_state_machine::commands::arguments::TimeUnit::{self, Milliseconds, Seconds};
use bailiwick_state_machine::commands::arguments::{Base, ExpireConditions, expiry_ms};

use super::{Outcome, Row};
use crate::edit::Edit;
use crate::state::Kind;

pub(super) const HANDLERS: &[Row] = &[
    ("del", None, del),
    ("exists", None, exists),
    ("dump", None, super::moves::export),
    ("type", None, type_of),
    ("expire", None, |edit, args, out| {
        expire(edit, args, ("expire", Seconds, Base::Now), out)
    }),
    ("pexpire", None, |edit, args, out| {
        expire(edit, args, ("pexpire", Milliseconds, Base::Now), out)
    }),
    ("expireat", None, |edit, args, out| {
        expire(edit, args, ("expireat", Seconds, |_| Base::Epoch), out)
    }),
    ("pexpireat", None, |edit, args, out| {
        expire(
            edit,
            args,
            ("pexpireat", Milliseconds, |_| Base::Epoch),
            out,
        )
    }),
    ("persist", None, persist),
    ("ttl", None, |edit, _, out| {
        ttl(edit, 1000, edit.visible_ms(), out)
    }),
    ("pttl", None, |edit, _, out| {
        ttl(edit, 1, edit.visible_ms(), out)
    }),
    ("expiretime", None, |edit, _, out| ttl(edit, 1000, 0, out)),
    ("pexpiretime", None, |edit, _, out| ttl(edit, 1, 0, out)),
];

pub(super) fn expire_at(edit: &mut Edit<'_>, at_ms: i64) {
    if at_ms <= edit.now_ms as i64 {
        edit.clear();
    } else {
        edit.set_expiry(at_ms as u64);
    }
}

/// Returns whether the key had an expiry.
pub(super) fn make_persistent(edit: &mut Edit<'_>) -> bool {
    let expires = edit.expires_at_ms().is_some();
    if expires {
        edit.set_expiry(u64::MAX);
    }
    expires
}

fn del(edit: &mut Edit<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    exists(edit, args, out)?;
    edit.clear();
    Ok(())
}

fn exists(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.integer(edit.kind().is_some().into());
    Ok(())
}

fn type_of(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.simple(edit.kind().map_or("none", Kind::name));
    Ok(())
}

fn persist(edit: &mut Edit<'_>, _: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.integer(make_persistent(edit).into());
    Ok(())
}

fn expire(
    edit: &mut Edit<'_>,
    args: Args<'_>,
    (name, unit, base): (&str, TimeUnit, fn(i64) -> Base),
    out: &mut Encoder<'_>,
) -> Outcome {
    let conditions = ExpireConditions::parse(args)?;
    let at_ms = edit.deadline(expiry_ms(args.arg(2), unit, base(edit.visible_ms()), name)?);
    let before = edit.expires_at_ms().map(u64::cast_signed);
    let is_set = edit.kind().is_some() && conditions.allow(before, at_ms);
    if is_set {
        expire_at(edit, at_ms);
    }
    out.integer(is_set.into());
    Ok(())
}

/// Tells the time of the expiry in units of `unit` milliseconds since the visible time `base`.
fn ttl(edit: &Edit<'_>, unit: u64, base: i64, out: &mut Encoder<'_>) -> Outcome {
    out.integer(match (edit.kind(), edit.expires_at_ms()) {
        (None, _) => -2,
        (_, None) => -1,
        (_, Some(at_ms)) => {
            let at_ms = edit.clock_offset.visible(at_ms.cast_signed());
            ((at_ms.saturating_sub(base).max(0).unsigned_abs() + unit / 2) / unit) as i64
        }
    });
    Ok(())
}
