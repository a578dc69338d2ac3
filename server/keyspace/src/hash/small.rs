//! The representations of a small hash: names and values in turn. Once a field has had an expiry,
//! every value ends with one.

use super::HashField;
use crate::packed::{Packed, PackedRef};
use crate::{embedded, field_expiry};

/// Returns the fields of a hash without expiries.
pub(super) fn stored_fields(packed: PackedRef<'_>) -> impl Iterator<Item = HashField<'_>> {
    let mut parts = packed.iter();
    std::iter::from_fn(move || Some(HashField::new(parts.next()?, parts.next()?, None)))
}

/// Returns the fields of a hash with expiries.
pub(super) fn expiring(packed: PackedRef<'_>) -> impl Iterator<Item = HashField<'_>> {
    stored_fields(packed).map(|stored| decode(stored.name, stored.value))
}

/// Returns a field's value, followed by its expiry.
pub(super) fn encode(field: HashField<'_>) -> Vec<u8> {
    [field.value, &field_expiry::encode(field.expires_at_ms)].concat()
}

/// Reverses [`encode`].
pub(super) fn decode<'a>(name: &'a [u8], stored: &'a [u8]) -> HashField<'a> {
    let (value, expires_at_ms) = field_expiry::split(stored);
    HashField::new(name, value, expires_at_ms)
}

/// Appends a field to a hash with expiries.
pub(super) fn push_expiring(packed: &mut Packed, field: HashField<'_>) {
    packed.push(field.name);
    packed.push(&encode(field));
}

/// Returns a name and what is stored under it.
pub(super) fn get<'a>(packed: PackedRef<'a>, name: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let place = packed.find(name, 2)?;
    Some((packed.at(place), packed.at(packed.behind(place))))
}

/// Stores bytes under a name; true if the name is new.
pub(super) fn put(packed: &mut Packed, name: &[u8], stored: &[u8]) -> bool {
    let found = packed.view().find(name, 2);
    match found {
        Some(place) => packed.replace(packed.view().behind(place), stored),
        None => {
            packed.push(name);
            packed.push(stored);
        }
    }
    embedded::shrink(&mut packed.bytes);
    found.is_none()
}

/// Removes a name and what is stored under it; false if it does not exist.
pub(super) fn remove(packed: &mut Packed, name: &[u8]) -> bool {
    let Some(place) = packed.view().find(name, 2) else {
        return false;
    };
    packed.remove(place, 2);
    embedded::shrink(&mut packed.bytes);
    true
}
