//! Hashes: fields and their values.
//!
//! Small hashes are packed, with fields in insertion order, like a `listpack` in Redis; large ones
//! are trees in hash order, for which Redis uses a `hashtable`. A hash becomes large when it grows
//! beyond the keyspace's thresholds ([`Layout`]), and stays so.
//!
//! **Expiry.** A field may have a time of its own. An expired field stays until it is removed, and
//! only the methods that take the time hide it.

mod diff;
mod expiry;
mod expiry_index;
mod field;
mod large;
mod pages;
mod parts;
mod small;
mod view;

pub use field::HashField;
use large::LargeHash;
pub use parts::HashLoader;
pub use view::HashRef;

use super::defrag::Mover;
use super::elements::Elements;
use super::embedded;
use super::layout::{Layout, Threshold};
use super::packed::{self, Packed, TightPacked};

/// A map from fields to values, both byte strings.
#[derive(Clone, Debug)]
pub struct Hash(Fields);

#[derive(Clone, Debug)]
enum Fields {
    /// Fields, each followed by its value.
    Packed(Packed),
    /// The same with expiries, like a `listpackex` in Redis. A second vector here would make
    /// every [`Object`](crate::Object) larger.
    Expiring(TightPacked),
    Large(Box<LargeHash>),
}

impl Default for Hash {
    fn default() -> Self {
        Self::from_packed(embedded::buffer_with(&[]))
    }
}

impl Hash {
    /// Sets the value of `field` and removes its expiry; true if the field is new. `layout` is the
    /// keyspace's.
    #[inline]
    pub fn set(&mut self, field: &[u8], value: &[u8], layout: &Layout) -> bool {
        match &mut self.0 {
            Fields::Large(large) if large.expiries.len() == 0 => large.tree.insert(field, value),
            _ => self.put(HashField::new(field, value, None), layout),
        }
    }

    /// Sets the value and the expiry of a field; true if the field is new.
    pub fn put(&mut self, field: HashField<'_>, layout: &Layout) -> bool {
        if field.name.len().max(field.value.len()) > layout.most(Threshold::HashValue) {
            self.enlarge(layout.seed);
        }
        if field.expires_at_ms.is_some()
            && let Fields::Packed(packed) = &self.0
        {
            let mut expiring = Packed::default();
            small::stored_fields(packed.view())
                .for_each(|field| small::push_expiring(&mut expiring, field));
            self.0 = Fields::Expiring(expiring.into_tight());
        }
        let is_new = match &mut self.0 {
            Fields::Large(large) => return large.put(field.record()),
            Fields::Packed(packed) => small::put(packed, field.name, field.value),
            Fields::Expiring(packed) => {
                packed.edit(|packed| small::put(packed, field.name, &small::encode(field)))
            }
        };
        if self.len() > max_fields(layout) {
            self.enlarge(layout.seed);
        }
        is_new
    }

    /// Prefetches some fields of a large hash.
    pub(crate) fn prefetch<'n>(&self, names: impl Iterator<Item = &'n [u8]>) {
        if let Fields::Large(large) = &self.0 {
            large.tree.prefetch(names);
        }
    }

    /// Sets or removes the expiry of a field, if the field exists.
    pub fn set_expiry(&mut self, name: &[u8], at_ms: Option<i64>, layout: &Layout) {
        if let Fields::Large(large) = &mut self.0 {
            large.set_expiry(name, at_ms);
        } else if let Some(value) = self.view().get(name).map(<[u8]>::to_vec) {
            self.put(HashField::new(name, &value, at_ms), layout);
        }
    }

    /// Makes the hash large if `more_fields` additional fields with values of up to `longest_bytes`
    /// would require it. Redis checks a whole command before it sets the first field.
    #[inline]
    pub fn prepare(&mut self, more_fields: usize, longest_bytes: usize, layout: &Layout) {
        if matches!(self.0, Fields::Large(_)) {
            return;
        }
        if more_fields > max_fields(layout) || longest_bytes > layout.most(Threshold::HashValue) {
            self.enlarge(layout.seed);
        }
    }

    /// Removes a field; false if it does not exist.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        match &mut self.0 {
            Fields::Packed(packed) => small::remove(packed, field),
            Fields::Expiring(packed) => packed.edit(|packed| small::remove(packed, field)),
            Fields::Large(large) => large.remove(field),
        }
    }

    /// Returns the bytes of a small hash without expiries.
    #[inline]
    pub(crate) fn packed_mut(&mut self) -> Option<&mut Vec<u8>> {
        match &mut self.0 {
            Fields::Packed(packed) => Some(&mut packed.bytes),
            Fields::Expiring(_) | Fields::Large(_) => None,
        }
    }

    /// Creates a hash of bytes from [`Hash::packed_mut`].
    #[inline]
    pub(crate) fn from_packed(bytes: Vec<u8>) -> Self {
        Self(Fields::Packed(Packed { bytes }))
    }

    fn enlarge(&mut self, seed: u64) {
        if !matches!(self.0, Fields::Large(_)) {
            let mut large = LargeHash::new(seed);
            self.view().visit_fields(0, usize::MAX, |field| {
                large.put(field.record());
            });
            self.0 = Fields::Large(Box::new(large));
        }
    }

    /// Moves the piece with this number; returns whether there are more.
    pub(crate) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        match &mut self.0 {
            Fields::Packed(packed) => mover.vec(&mut packed.bytes),
            Fields::Expiring(packed) => mover.slice(&mut packed.bytes),
            Fields::Large(large) => return large.tree.defragment(piece, mover),
        }
        false
    }
}

impl PartialEq for Hash {
    fn eq(&self, other: &Self) -> bool {
        self.view() == other.view()
    }
}

impl Eq for Hash {}

/// Returns the maximum number of fields in a small hash.
fn max_fields(layout: &Layout) -> usize {
    let most = layout.most(Threshold::HashEntries);
    most.min(packed::MAX_STRINGS / 2 - 1)
}

#[cfg(test)]
mod tests;
