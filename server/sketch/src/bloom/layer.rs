//! The size of one layer of a Bloom filter, and the bits of an item in it.

use super::valkey;
use crate::room::{MAX_BYTES, Refusal, require};

#[expect(
    clippy::approx_constant,
    reason = "Redis checks dumps with these digits"
)]
const LN_2: f64 = 0.693_147_180_559_945;
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

/// What the smallest error rate needs.
const MAX_HASHES: u32 = 1075;
/// More than fit into any layer, and few enough to be summed.
const MAX_ITEMS: u64 = 1 << 48;

/// A plain Bloom filter without its bits.
#[derive(Clone, Copy, Debug)]
pub struct Layer {
    pub capacity: u64,
    pub items: u64,
    pub error_rate: f64,
    pub bits: u64,
    /// Number of bits that an item sets.
    pub hashes: u32,
    pub(super) bits_per_item: f64,
    /// Unless it is 0, only the first `2^exponent` bits are used.
    pub(super) exponent: u8,
}

impl Layer {
    pub(super) fn new(mut capacity: u64, error_rate: f64, is_exact: bool) -> Result<Self, Refusal> {
        require(capacity > 0 && error_rate > 0.0 && error_rate < 1.0)?;
        let bits_per_item = -libm::log(error_rate) / LN_2_SQUARED;
        let needed = capacity as f64 * bits_per_item;
        if needed / 8.0 > MAX_BYTES as f64 {
            return Err(Refusal::TooLarge);
        }
        let (mut bits, mut exponent) = ((needed as u64).max(1), 0);
        if !is_exact {
            exponent = bits.ilog2() as u8 + 1;
            bits = 1 << exponent;
            let spare = (bits as f64 - needed).floor() / bits_per_item;
            capacity = capacity.saturating_add(spare as u64);
        }
        Ok(Self {
            capacity,
            items: 0,
            error_rate,
            bits: bits.next_multiple_of(64),
            hashes: best_hashes(bits_per_item),
            bits_per_item,
            exponent,
        })
    }

    pub(super) fn is_valid(&self, is_valkey: bool) -> bool {
        self.error_rate > 0.0
            && self.error_rate < 1.0
            && self.bits.is_multiple_of(8)
            && self.bits.checked_ilog2() >= Some(self.exponent.into())
            && (1..=MAX_HASHES).contains(&self.hashes)
            && match is_valkey {
                true => self.exponent == 0 && self.capacity > 0,
                false => self.hashes == best_hashes(self.bits_per_item),
            }
            && self.capacity.max(self.items) <= MAX_ITEMS
    }

    /// Returns byte and mask of each bit of an item, by double hashing.
    pub(super) fn positions(
        &self,
        [start, step]: [u64; 2],
        is_valkey: bool,
    ) -> impl Iterator<Item = (usize, u8)> {
        let used = match self.exponent {
            0 => self.bits,
            exponent => 1 << exponent,
        };
        (0..u64::from(self.hashes)).map(move |nth| {
            let hash = match is_valkey {
                true => valkey::nth_hash([start, step], nth),
                false => start.wrapping_add(step.wrapping_mul(nth)),
            };
            let bit = hash % used;
            ((bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

fn best_hashes(bits_per_item: f64) -> u32 {
    (LN_2 * bits_per_item).ceil() as u32
}
