//! A hash as a sequence of parts, for checkpoints, digests and handoffs.
//!
//! A field has two parts: its name and its value. In the representations with expiries, every value
//! is followed by the field's expiry, in the same part.

use std::io;
use std::sync::Arc;

use bailiwick_tree::PageStore;

use super::large::LargeHash;
use super::view::{FieldsRef, HashRef};
use super::{Fields, Hash, HashField, max_fields, small};
use crate::packed::{Packed, Parts};
use crate::{Elements, Layout, Loader, Restore, Threshold, field_expiry};

pub(super) const PACKED: u8 = 0;
const LARGE: u8 = 1;
const PACKED_EXPIRING: u8 = 2;
const LARGE_EXPIRING: u8 = 3;

impl Elements for HashRef<'_> {
    #[inline]
    fn len(&self) -> usize {
        match &self.0 {
            FieldsRef::Packed(packed) => packed.len() / 2,
            FieldsRef::Expiring(packed) => packed.len() / 2,
            FieldsRef::Large(large) => large.tree.len(),
        }
    }

    fn encoding(&self) -> &'static str {
        match &self.0 {
            FieldsRef::Packed(_) => "listpack",
            FieldsRef::Expiring(_) => "listpackex",
            FieldsRef::Large(_) => "hashtable",
        }
    }

    fn heap_bytes(&self) -> usize {
        match &self.0 {
            FieldsRef::Packed(packed) => packed.bytes.len(),
            FieldsRef::Expiring(packed) => packed.bytes.len(),
            FieldsRef::Large(large) => {
                size_of::<LargeHash>() + large.tree.heap_bytes() + large.expiries.heap_bytes()
            }
        }
    }

    fn representation(&self) -> u8 {
        match &self.0 {
            FieldsRef::Packed(_) => PACKED,
            FieldsRef::Expiring(_) => PACKED_EXPIRING,
            FieldsRef::Large(large) if large.expiries.len() == 0 => LARGE,
            FieldsRef::Large(_) => LARGE_EXPIRING,
        }
    }

    fn least_bytes(&self) -> usize {
        match &self.0 {
            FieldsRef::Packed(_) | FieldsRef::Expiring(_) => 0,
            FieldsRef::Large(large) => large.tree.content_bytes(),
        }
    }

    fn hash_ordered(&self) -> Option<usize> {
        matches!(self.0, FieldsRef::Large(_)).then_some(2)
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        let has_expiries = self.representation() >= PACKED_EXPIRING;
        self.visit_fields(from, count, |field| {
            visit(field.name);
            match has_expiries {
                true => visit(&small::encode(field)),
                false => visit(field.value),
            }
        });
    }
}

impl Elements for Hash {
    #[inline]
    fn len(&self) -> usize {
        self.view().len()
    }

    fn encoding(&self) -> &'static str {
        self.view().encoding()
    }

    fn heap_bytes(&self) -> usize {
        match &self.0 {
            Fields::Packed(packed) => packed.heap_bytes(),
            _ => self.view().heap_bytes(),
        }
    }

    fn representation(&self) -> u8 {
        self.view().representation()
    }

    fn least_bytes(&self) -> usize {
        self.view().least_bytes()
    }

    fn hash_ordered(&self) -> Option<usize> {
        self.view().hash_ordered()
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        self.view().visit(from, count, visit);
    }
}

impl Restore for Hash {
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        if let Some(mut loader) = HashLoader::new(representation, layout) {
            loader.add(parts)?;
            return loader.finish();
        }
        let mut packed = || {
            Packed::restore(
                parts,
                2,
                max_fields(layout),
                layout.most(Threshold::HashValue),
            )
        };
        Some(Self(match representation {
            PACKED => Fields::Packed(packed()?),
            PACKED_EXPIRING if allows_expiries(layout) => {
                Fields::Expiring(packed().map(Packed::into_tight).filter(|packed| {
                    small::stored_fields(packed.view())
                        .all(|stored| field_expiry::is_valid(stored.value))
                })?)
            }
            _ => return None,
        }))
    }
}

/// A group without `Feature::FIELD_EXPIRY` must refuse what these refuse.
fn allows_expiries(layout: &Layout) -> bool {
    *layout == Layout::of_anything(layout.seed)
}

/// Restores a large hash.
pub struct HashLoader {
    large: LargeHash,
    has_expiries: bool,
}

impl Loader for HashLoader {
    type Value = Hash;

    fn new(representation: u8, layout: &Layout) -> Option<Self> {
        let has_expiries = representation == LARGE_EXPIRING && allows_expiries(layout);
        (representation == LARGE || has_expiries).then(|| Self {
            large: LargeHash::new(layout.seed),
            has_expiries,
        })
    }

    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()> {
        while let Some(name) = parts.next() {
            let stored = parts.next()?;
            let field = match self.has_expiries {
                true => field_expiry::is_valid(stored).then(|| small::decode(name, stored))?,
                false => HashField::new(name, stored, None),
            };
            if !self.large.put(field.record()) {
                return None;
            }
        }
        parts.is_done().then_some(())
    }

    fn heap_bytes(&self) -> usize {
        HashRef(FieldsRef::Large(&self.large)).heap_bytes()
    }

    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        self.large
            .tree
            .tree_mut()
            .spill(usize::MAX, store)
            .map(drop)
    }

    fn finish(self) -> Option<Hash> {
        Some(Hash(Fields::Large(Box::new(self.large))))
    }
}
