//! Hashes with expiring fields, which Redis and Valkey serialize differently.
//!
//! ```text
//! Redis, large = earliest i64 | count | ( time - earliest + 1, or 0 | name | value )*
//! Redis, small = earliest i64 | listpack of ( name | value | time, or 0 )*
//! Valkey       = count | ( name | value | time i64, or -1 )*
//! ```
//!
//! Previews of Redis 7.4 have no earliest time. Redis chooses the encoding when it loads the large
//! form, so the small one is never written.

use super::input::{Input, Stop};
use super::listpack::elements;
use super::output::put_length;
use super::sink::Sink;
use super::{FIELD_EXPIRY_VERSION, VALKEY_VERSION, kind};
use crate::list::Element;
use crate::{FIELD_EXPIRY_MAX_MS, Hash, HashField, HashRef, Layout};

/// Parses a hash of one of these types. Fields that have expired are included.
pub(super) fn take(kind: u8, input: &mut Input<'_>, layout: &Layout) -> Result<Hash, Stop> {
    let mut hash = Hash::default();
    let mut add = |name: &[u8], value: &[u8], at_ms: Option<i64>| {
        // Valkey allows times beyond Redis's limit, which will not come either.
        let field = HashField::new(
            name,
            value,
            at_ms.map(|at_ms| at_ms.clamp(1, FIELD_EXPIRY_MAX_MS)),
        );
        let is_valid = at_ms.is_none_or(|at_ms| at_ms >= 0) && hash.put(field, layout);
        is_valid.then_some(()).ok_or(Stop::Malformed)
    };
    let earliest_ms = match kind {
        kind::HASH_EXPIRING | kind::HASH_LISTPACK_EXPIRING => i64::from_le_bytes(input.take()?),
        _ => 1,
    };
    match kind {
        kind::HASH_OF_VALKEY => {
            for _ in 0..input.count(10)? {
                let (name, value) = (input.string()?, input.string()?);
                let at_ms = i64::from_le_bytes(input.take()?);
                add(&name, &value, (at_ms != -1).then_some(at_ms))?;
            }
        }
        kind::HASH_EXPIRING | kind::HASH_EXPIRING_PREVIEW => {
            for _ in 0..input.count(3)? {
                let after_ms = input.length()?.checked_sub(1);
                let at_ms = after_ms.map(|after_ms| earliest_ms.saturating_add_unsigned(after_ms));
                add(&input.string()?, &input.string()?, at_ms)?;
            }
        }
        _ => {
            for parts in elements(&input.string()?, input.edition)?.chunks(3) {
                let &[name, value, Element::Int(at_ms)] = parts else {
                    return Err(Stop::Malformed);
                };
                add(
                    &name.to_vec(),
                    &value.to_vec(),
                    (at_ms != 0).then_some(at_ms),
                )?;
            }
        }
    }
    Ok(hash)
}

/// Writes a type and the fields that have not expired at `now_ms`, as this version has them.
pub(super) fn put(hash: HashRef<'_>, version: u16, now_ms: i64, out: &mut impl Sink) {
    let kind = match version {
        VALKEY_VERSION.. => kind::HASH_EXPIRING_PREVIEW,
        FIELD_EXPIRY_VERSION.. => kind::HASH_EXPIRING,
        _ => kind::HASH,
    };
    out.kind(kind);
    let earliest_ms = hash.next_expiry_ms().unwrap_or(1);
    if kind == kind::HASH_EXPIRING {
        out.buffer().extend_from_slice(&earliest_ms.to_le_bytes());
    }
    put_length(hash.live_len(now_ms) as u64, out.buffer());
    hash.visit_live(now_ms, |field| {
        if kind == kind::HASH_EXPIRING {
            put_length(
                field
                    .expires_at_ms
                    .map_or(0, |at_ms| at_ms - earliest_ms + 1) as u64,
                out.buffer(),
            );
        }
        out.string(field.name);
        out.string(field.value);
        if version >= VALKEY_VERSION {
            out.buffer()
                .extend_from_slice(&field.expires_at_ms.unwrap_or(-1).to_le_bytes());
        }
    });
}
