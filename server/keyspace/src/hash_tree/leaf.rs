//! A leaf of a hash tree: a few dozen short records, or a long one.

use bailiwick_tree::{Item, Shared};

use super::interpolation::Fraction;
use super::packed_leaf::{PackedLeaf, Record};
use crate::defrag::Mover;

/// Records ordered by (hash, key).
#[derive(Clone)]
pub(super) enum Leaf {
    Packed(PackedLeaf),
    Long(LongRecord),
}

/// A record that neither a neighbour nor a new expiry causes to be copied.
#[derive(Clone)]
pub(super) struct LongRecord {
    hash: u64,
    key_len: usize,
    /// The key, then the value.
    bytes: Shared<Vec<u8>>,
    pub(super) expires_at_ms: Option<i64>,
}

impl LongRecord {
    fn record(&self) -> Record<'_> {
        let (key, value) = self.bytes.split_at(self.key_len);
        Record {
            key,
            value,
            expires_at_ms: self.expires_at_ms,
        }
    }
}

impl Default for Leaf {
    fn default() -> Self {
        Self::Packed(PackedLeaf::default())
    }
}

impl Leaf {
    /// Creates a leaf with one record.
    pub(super) fn of(hash: u64, record: Record<'_>, with_values: bool) -> Self {
        if !record.is_long() {
            return Self::Packed(PackedLeaf::of(hash, record, with_values));
        }
        Self::Long(LongRecord {
            hash,
            key_len: record.key.len(),
            bytes: Shared::new([record.key, record.value].concat()),
            expires_at_ms: record.expires_at_ms,
        })
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.packed().map_or(1, PackedLeaf::len)
    }

    #[inline]
    pub(super) fn hash(&self, at: usize) -> u64 {
        match self {
            Self::Packed(packed) => packed.hash(at),
            Self::Long(long) => long.hash,
        }
    }

    #[inline]
    pub(super) fn record(&self, at: usize, with_values: bool) -> Record<'_> {
        match self {
            Self::Packed(packed) => packed.record(at, with_values),
            Self::Long(long) => long.record(),
        }
    }

    /// Returns the position of `key`, or the one where it would be inserted.
    #[inline]
    pub(super) fn find(
        &self,
        hash: u64,
        guess: Fraction,
        key: &[u8],
        with_values: bool,
    ) -> Result<usize, usize> {
        match self {
            Self::Packed(packed) => packed.find(hash, guess, key, with_values),
            Self::Long(long) => [(long.hash, long.record().key)].binary_search(&(hash, key)),
        }
    }

    /// Returns the first record whose hash is not below `hash`.
    pub(super) fn first_from(&self, hash: u64) -> usize {
        match self {
            Self::Packed(packed) => packed.first_from(hash),
            Self::Long(long) => usize::from(long.hash < hash),
        }
    }

    #[inline]
    pub(super) fn packed(&self) -> Option<&PackedLeaf> {
        match self {
            Self::Packed(packed) => Some(packed),
            Self::Long(_) => None,
        }
    }

    /// Replaces the only record with one that has the same key.
    pub(super) fn replace_only(&mut self, record: Record<'_>, with_values: bool) {
        if let Self::Long(long) = self
            && let Some(bytes) = Shared::get_mut(&mut long.bytes)
            && bytes.len() == long.key_len + record.value.len()
        {
            bytes[long.key_len..].copy_from_slice(record.value);
            long.expires_at_ms = record.expires_at_ms;
            return;
        }
        *self = Self::of(self.hash(0), record, with_values);
    }

    pub(super) fn defragment(&mut self, mover: &mut Mover<'_>) {
        match self {
            Self::Packed(packed) => packed.defragment(mover),
            Self::Long(long) => {
                if let Some(bytes) = mover.shared(&mut long.bytes) {
                    mover.vec(bytes);
                }
            }
        }
    }
}

/// A leaf that is not empty, with the data needed to search for it.
#[derive(Clone)]
pub(super) struct LeafRef {
    /// Hash of the first record.
    pub(super) low: u64,
    pub(super) len: usize,
    pub(super) leaf: Shared<Leaf>,
}

impl LeafRef {
    pub(super) fn of(leaf: Leaf) -> Self {
        Self {
            low: leaf.hash(0),
            len: leaf.len(),
            leaf: Shared::new(leaf),
        }
    }

    /// Changes a packed leaf from the record at `from` on, after copying it if it is shared.
    #[inline]
    pub(super) fn change<R>(
        &mut self,
        from: usize,
        change: impl FnOnce(&mut PackedLeaf) -> R,
    ) -> R {
        let Leaf::Packed(packed) = Shared::make_mut(&mut self.leaf) else {
            unreachable!("a long record is replaced as a whole");
        };
        let result = change(packed);
        self.len = packed.len();
        // Reading the first hash after every change would miss the cache.
        if from == 0 {
            self.low = packed.hash(0);
        }
        result
    }
}

impl Item for LeafRef {
    type Key = u64;
    const BULKY_BYTES: Option<usize> = Some(crate::paging::BULKY_BYTES);

    #[inline]
    fn key(&self) -> &u64 {
        &self.low
    }

    #[inline]
    fn count(&self) -> usize {
        self.len
    }

    #[inline]
    fn content_bytes(&self) -> usize {
        match &*self.leaf {
            Leaf::Packed(packed) => packed.content_bytes(),
            Leaf::Long(long) => long.bytes.len(),
        }
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        let behind = match &*self.leaf {
            Leaf::Packed(packed) => packed.heap_bytes(),
            Leaf::Long(long) => size_of::<usize>() + size_of::<Vec<u8>>() + long.bytes.capacity(),
        };
        size_of::<usize>() + size_of::<Leaf>() + behind
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.leaf).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.leaf));
    }
}
