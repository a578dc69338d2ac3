//! A scalable Bloom filter: layers of bits, of which only the last takes new items.
//!
//! Each layer has half the error rate of the one before, so their sum stays below twice the first.
//! Valkey's filters may have another ratio.

mod layer;
mod stored;
mod valkey;

use bailiwick_tree::{Item, PageNeeds};

pub use layer::Layer;
pub use valkey::ValkeyOptions;

use crate::format::Stored;
use crate::murmur::{FACTOR_64, hash32, hash64};
use crate::pages::Pages;
use crate::room::{Refusal, Room, require};
use crate::row::Row;

/// Sizes are not rounded up to powers of two. Only old dumps lack this flag and the next.
const EXACT_SIZES: u32 = 1;
const WIDE_HASHES: u32 = 4;
const FIXED: u32 = 8;
/// Our own flag: the header has [`ValkeyOptions`].
const VALKEY: u32 = 1 << 31;

const NARROW_SEED: u32 = 0x9747_b28c;

/// Halving an error rate more often gives zero.
const MAX_LAYERS: usize = 1075;

/// The parameters of a new [`Bloom`].
#[derive(Clone, Copy, Debug)]
pub struct BloomOptions {
    pub capacity: u64,
    pub error_rate: f64,
    /// Ratio of the capacities of two successive layers.
    pub expansion: u32,
    /// False if the filter never gets a second layer.
    pub scales: bool,
    /// Selects Valkey's kind of filter.
    pub valkey: Option<ValkeyOptions>,
}

impl Default for BloomOptions {
    fn default() -> Self {
        Self {
            capacity: 100,
            error_rate: 0.01,
            expansion: 2,
            scales: true,
            valkey: None,
        }
    }
}

/// A layer and its bits.
#[derive(Clone, Debug)]
pub(crate) struct FilledLayer {
    layer: Layer,
    array: Pages,
}

impl Item for FilledLayer {
    type Key = ();
    const IS_ARRAY: bool = true;

    #[inline]
    fn key(&self) -> &() {
        &()
    }

    /// Memory is counted by the lengths of arrays.
    #[inline]
    fn heap_bytes(&self) -> usize {
        0
    }

    fn identity(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

/// A set that may hold items which were never added.
///
/// Invariant: `1 <= layers.len() <= MAX_LAYERS`.
#[derive(Clone, Debug)]
pub struct Bloom {
    flags: u32,
    expansion: u32,
    valkey: Option<Box<ValkeyOptions>>,
    layers: Row<FilledLayer>,
}

impl Bloom {
    /// Creates an empty filter.
    pub fn new(options: BloomOptions, room: &mut Room) -> Result<Self, Refusal> {
        if let Some(valkey) = options.valkey {
            return Self::new_valkey(options, valkey, room);
        }
        let (fixed, error_rate) = match options.scales && options.expansion > 0 {
            true => (0, options.error_rate / 2.0),
            false => (FIXED, options.error_rate),
        };
        let mut bloom = Self::without_layers(EXACT_SIZES | WIDE_HASHES | fixed, options.expansion)?;
        bloom.grow(options.capacity, error_rate, room)?;
        Ok(bloom)
    }

    /// Whether the item may have been added.
    #[must_use]
    pub fn contains(&self, item: &[u8]) -> bool {
        self.has_bits(self.hashes(item))
    }

    /// Adds an item. Nothing has changed unless the result is true.
    pub fn add(&mut self, item: &[u8], room: &mut Room) -> Result<bool, Refusal> {
        let hashes = self.hashes(item);
        if self.has_bits(hashes) {
            return Ok(false);
        }
        let newest = self.layers.at(self.layers.len() - 1).layer;
        if newest.items >= newest.capacity {
            let expansion = self.expansion().ok_or(Refusal::Full)?;
            let capacity = newest.capacity.saturating_mul(expansion.into());
            let tightening = self.valkey.as_ref().map_or(0.5, |it| it.tightening);
            self.grow(capacity, newest.error_rate * tightening, room)?;
        }
        let (last, is_valkey) = (self.layers.len() - 1, self.is_valkey());
        self.layers.edit(last, |FilledLayer { layer, array }| {
            for (at, mask) in layer.positions(hashes, is_valkey) {
                let [byte] = array.cell(at);
                if byte & mask == 0 {
                    array.set_cell(at, [byte | mask]);
                }
            }
            layer.items += 1;
        });
        Ok(true)
    }

    /// Adds the pages that looking for an item reads, or adding it.
    pub fn need_item(&self, item: &[u8], is_added: bool, needs: &mut PageNeeds) {
        let hashes = self.hashes(item);
        for (age, FilledLayer { layer, array }) in self.layers.iter().rev().enumerate() {
            let is_written = is_added && age == 0;
            let has_all_bits = layer.positions(hashes, self.is_valkey()).all(|(at, mask)| {
                let is_held = array.need_cell::<1>(at, needs);
                is_written || (is_held && array.cell::<1>(at)[0] & mask != 0)
            });
            if has_all_bits && !is_written {
                break;
            }
        }
    }

    /// Returns the layers, the oldest first.
    #[inline]
    pub fn layers(&self) -> impl ExactSizeIterator<Item = &Layer> {
        self.layers.iter().map(|it| &it.layer)
    }

    /// Returns the number of additions that have set a bit.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.layers().map(|layer| layer.items).sum()
    }

    /// Returns the number of items that fit without a further layer.
    #[must_use]
    pub fn capacity(&self) -> u64 {
        self.layers().map(|layer| layer.capacity).sum()
    }

    /// Returns [`BloomOptions::expansion`] if the filter scales.
    #[must_use]
    pub fn expansion(&self) -> Option<u32> {
        (self.flags & FIXED == 0).then_some(self.expansion)
    }

    /// Returns the width of the hash function.
    #[must_use]
    pub fn hash_bits(&self) -> u32 {
        if self.flags & WIDE_HASHES == 0 {
            32
        } else {
            64
        }
    }

    fn without_layers(flags: u32, expansion: u32) -> Result<Self, Refusal> {
        require(flags & !(EXACT_SIZES | WIDE_HASHES | FIXED) == 0)?;
        Ok(Self {
            flags,
            expansion,
            valkey: None,
            layers: Row::default(),
        })
    }

    fn grow(&mut self, capacity: u64, error_rate: f64, room: &mut Room) -> Result<(), Refusal> {
        let layer = match self.is_valkey() {
            true => valkey::new_layer(capacity, error_rate)?,
            false => Layer::new(capacity, error_rate, self.flags & EXACT_SIZES != 0)?,
        };
        self.push(layer, room)
    }

    fn push(&mut self, layer: Layer, room: &mut Room) -> Result<(), Refusal> {
        require(layer.is_valid(self.is_valkey()) && self.layers.len() < MAX_LAYERS)?;
        let bytes = room.take(self.array_bytes(), layer.bits / 8)?;
        let array = Pages::zeroed_beside(bytes, self.layers.iter().next().map(|it| &it.array));
        self.layers.push(FilledLayer { layer, array });
        Ok(())
    }

    fn hashes(&self, item: &[u8]) -> [u64; 2] {
        if let Some(valkey) = &self.valkey {
            return valkey.hashes(item);
        }
        if self.flags & WIDE_HASHES == 0 {
            let first = hash32(item, NARROW_SEED);
            return [first, hash32(item, first)].map(u64::from);
        }
        let first = hash64(item, FACTOR_64);
        [first, hash64(item, first)]
    }

    fn has_bits(&self, hashes: [u64; 2]) -> bool {
        // The newest layer is the largest.
        let mut layers = self.layers.iter().rev();
        layers.any(|FilledLayer { layer, array }| {
            let mut positions = layer.positions(hashes, self.is_valkey());
            positions.all(|(at, mask)| array.cell::<1>(at)[0] & mask != 0)
        })
    }
}
