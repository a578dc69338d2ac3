//! Sorts the values of a file into those that can be restored and those that are left out.
//!
//! Values of unknown modules cannot be understood. The arrays of Redis 8.8 do not exist
//! here either, and are reported in the same way.

use std::borrow::Cow;

use super::input::{Input, Malformed};
use super::{expiring_hash, kind, module};
use crate::Layout;

/// What becomes of a value from a file.
#[derive(Debug, PartialEq, Eq)]
pub enum Converted<'a> {
    /// A value of this type, which [`put_footer`](super::put_footer) completes to a dump.
    Whole(u8, Cow<'a, [u8]>),
    /// Nothing, because all fields of the hash have expired.
    Expired,
    /// Nothing, because the value is of this type of a module and cannot be read, or is an `array`.
    OfModule(String),
}

/// Decides about a value. `now_ms` is the Unix time by which fields have expired.
///
/// # Errors
/// Fails if the value does not match its type.
pub fn keep(kind: u8, value: &[u8], now_ms: i64) -> Result<Converted<'_>, Malformed> {
    let (mut input, whole) = (Input::new(value), Converted::Whole(kind, value.into()));
    let kept = match kind {
        // One of a known type may be in a later format, or beyond the limits here.
        kind::MODULE_2 if module::take_value(&mut Input::new(value)).is_ok() => Ok(whole),
        kind::MODULE_2 => input
            .length()
            .map(|id| Converted::OfModule(module::name_of(id))),
        kind::ARRAY => Ok(Converted::OfModule("array".to_owned())),
        kind::HASH_EXPIRING_PREVIEW..=kind::HASH_LISTPACK_EXPIRING | kind::HASH_OF_VALKEY => {
            let hash = expiring_hash::take(kind, &mut input, &Layout::new(0));
            hash.map(|hash| match hash.view().is_expired(now_ms) {
                true => Converted::Expired,
                false => whole,
            })
        }
        _ => Ok(whole),
    };
    kept.map_err(|_| Malformed)
}

#[cfg(test)]
mod tests {
    use super::super::put_length;
    use super::*;

    const NOW_MS: i64 = 1_000;

    #[test]
    fn a_hash_whose_fields_have_all_expired_is_gone() {
        let (kind, value) = (kind::HASH_EXPIRING_PREVIEW, b"\x01\x05\x01f\x01v");
        assert_eq!(keep(kind, value, 6), Ok(Converted::Expired));
        assert_eq!(
            keep(kind, value, 5),
            Ok(Converted::Whole(kind, value.into()))
        );
        assert_eq!(keep(kind, &value[..5], 5), Err(Malformed));
    }

    #[test]
    fn a_value_of_a_module_is_known_by_its_type() {
        // Name of RedisJSON's values, in a version that is not read.
        let id = b"ReJSON-RL".iter().fold(0u64, |id, letter| {
            let letters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
            let number = letters.iter().position(|known| known == letter).unwrap();
            id << 6 | number as u64
        });
        let mut value = Vec::new();
        put_length(id << 10 | 5, &mut value);
        let kept = keep(kind::MODULE_2, &value, NOW_MS);
        assert_eq!(kept, Ok(Converted::OfModule("ReJSON-RL".to_owned())));
    }
}
