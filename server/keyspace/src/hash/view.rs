//! [`HashRef`]: reading a hash.

use super::large::LargeHash;
use super::{Fields, Hash, HashField, small};
use crate::packed::PackedRef;
use crate::{Elements, FieldHead};

/// A hash for reading, be it a [`Hash`](struct@Hash) or embedded in an entry.
#[derive(Clone, Copy, Debug)]
pub struct HashRef<'a>(pub(super) FieldsRef<'a>);

#[derive(Clone, Copy, Debug)]
pub(super) enum FieldsRef<'a> {
    Packed(PackedRef<'a>),
    Expiring(PackedRef<'a>),
    Large(&'a LargeHash),
}

impl Hash {
    /// Returns the hash for reading.
    #[must_use]
    #[inline]
    pub fn view(&self) -> HashRef<'_> {
        HashRef(match &self.0 {
            Fields::Packed(packed) => FieldsRef::Packed(packed.view()),
            Fields::Expiring(packed) => FieldsRef::Expiring(packed.view()),
            Fields::Large(large) => FieldsRef::Large(large),
        })
    }
}

impl<'a> HashRef<'a> {
    /// Reads bytes from [`Hash::packed_mut`].
    #[inline]
    pub(crate) fn from_packed(bytes: &'a [u8]) -> Self {
        Self(FieldsRef::Packed(PackedRef { bytes }))
    }

    /// Returns the value of `field`, expired or not.
    #[must_use]
    pub fn get(self, field: &[u8]) -> Option<&'a [u8]> {
        self.field(field).map(|field| field.value)
    }

    /// Returns a field, expired or not.
    #[must_use]
    pub fn field(self, name: &[u8]) -> Option<HashField<'a>> {
        match self.0 {
            FieldsRef::Packed(packed) => {
                small::get(packed, name).map(|(name, value)| HashField::new(name, value, None))
            }
            FieldsRef::Expiring(packed) => {
                small::get(packed, name).map(|(name, stored)| small::decode(name, stored))
            }
            FieldsRef::Large(large) => large.tree.record(name).map(HashField::of),
        }
    }

    /// Like [`HashRef::field`], but reads no bulky value from disk.
    #[must_use]
    #[inline]
    pub fn head(self, name: &[u8]) -> Option<FieldHead> {
        match self.0 {
            FieldsRef::Large(large) => large.tree.head(name),
            _ => self.field(name).map(|field| field.record().head()),
        }
    }

    /// Calls `visit` with up to `count` fields and their values, starting at number `from`.
    pub fn visit_pairs(self, from: usize, count: usize, mut visit: impl FnMut(&[u8], &[u8])) {
        self.visit_fields(from, count, |field| visit(field.name, field.value));
    }

    /// Calls `visit` with up to `count` fields, starting at number `from`.
    /// Holds one page at a time.
    pub fn visit_fields(self, from: usize, count: usize, mut visit: impl FnMut(HashField<'_>)) {
        let Some(tree) = self.paged_tree() else {
            return self.lend_fields(from, count, visit);
        };
        tree.visit_while(from, count, &mut |record| {
            visit(HashField::of(record));
            true
        });
    }

    /// Like [`HashRef::visit_fields`], but the fields can be kept, and so their pages stay held.
    pub(super) fn lend_fields(self, from: usize, count: usize, visit: impl FnMut(HashField<'a>)) {
        match self.0 {
            FieldsRef::Packed(packed) => small::stored_fields(packed)
                .skip(from)
                .take(count)
                .for_each(visit),
            FieldsRef::Expiring(packed) => small::expiring(packed)
                .skip(from)
                .take(count)
                .for_each(visit),
            FieldsRef::Large(large) => large
                .tree
                .iter_from(from)
                .take(count)
                .map(HashField::of)
                .for_each(visit),
        }
    }

    /// Returns the field with this number, which must be below [`Elements::len`].
    #[must_use]
    pub fn nth(self, number: usize) -> Option<HashField<'a>> {
        let mut found = None;
        self.lend_fields(number, 1, |field| found = Some(field));
        found
    }

    /// Visits about `count` fields from `cursor` on and returns the next cursor, or 0 at the end. A
    /// small hash is visited all at once.
    pub fn scan(self, cursor: u64, count: usize, mut visit: impl FnMut(HashField<'a>)) -> u64 {
        if let FieldsRef::Large(large) = self.0 {
            return large
                .tree
                .scan(cursor, count, |record| visit(HashField::of(record)));
        }
        self.lend_fields(0, usize::MAX, visit);
        0
    }
}

impl PartialEq for HashRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        if let (FieldsRef::Large(one), FieldsRef::Large(other)) = (self.0, other.0) {
            return one.tree == other.tree;
        }
        let pairs = |hash: &Self| {
            let mut pairs = Vec::new();
            hash.visit(0, hash.len(), &mut |part| pairs.push(part.to_vec()));
            pairs
        };
        self.representation() == other.representation() && pairs(self) == pairs(other)
    }
}

impl Eq for HashRef<'_> {}
