//! The Bloom filters of Valkey. They differ from Redis's in hash function, sizes and format, and bits
//! cannot be converted, so such a filter stays what it is.
//!
//! ```text
//! value  = layers | expansion | error rate | tightening | is seed random | layer*
//! layer  = capacity | [last only: items] | bitmap
//! bitmap = 1 u8 | bytes u64 | hashes u32 | seed | bits
//! ```

use std::f64::consts::LN_2;
use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::{Bloom, BloomOptions, FIXED, FilledLayer, Layer, VALKEY, WIDE_HASHES};
use crate::format::{Fields, PartSink, PartSource, Stored, narrow};
use crate::room::{MAX_BYTES, Refusal, Room, require};

const BITMAP_VERSION: u8 = 1;
/// The largest prime of 64 bits.
const MODULUS: u64 = u64::MAX - 58;

/// The seed of filters that Valkey does not mark as randomly seeded.
const BUILT_IN_SEED: [u8; 32] = [
    0x59, 0x0f, 0xf5, 0x22, 0xea, 0x78, 0x11, 0xda, 0xa7, 0x14, 0xd8, 0x09, 0x3b, 0x3e, 0x7b, 0xd9,
    0x1d, 0x89, 0x8a, 0x73, 0x3e, 0x98, 0x88, 0x87, 0x30, 0x7f, 0x97, 0xcd, 0x28, 0x07, 0x33, 0x83,
];

/// The parameters that only Valkey's filters have.
#[derive(Clone, Copy, Debug)]
pub struct ValkeyOptions {
    /// Ratio of the error rates of two successive layers.
    pub tightening: f64,
    /// The keys of two hash functions.
    pub seed: [u8; 32],
}

impl Default for ValkeyOptions {
    fn default() -> Self {
        Self {
            tightening: 0.5,
            seed: BUILT_IN_SEED,
        }
    }
}

impl ValkeyOptions {
    pub(super) fn hashes(&self, item: &[u8]) -> [u64; 2] {
        let (keys, _) = self.seed.as_chunks::<16>();
        std::array::from_fn(|nth| {
            let mut hasher = SipHasher13::new_with_key(&keys[nth]);
            hasher.write(&(item.len() as u64).to_le_bytes());
            hasher.write(item);
            hasher.finish()
        })
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.tightening.to_le_bytes());
        out.extend(self.seed);
    }

    pub(super) fn take(fields: &mut Fields<'_>) -> Result<Self, Refusal> {
        Ok(Self {
            tightening: fields.f64()?,
            seed: fields.take()?,
        })
    }
}

/// Derives the hash for one bit of an item.
pub(super) fn nth_hash([first, second]: [u64; 2], nth: u64) -> u64 {
    match nth {
        0 => first,
        1 => second,
        _ => first.wrapping_add(second.wrapping_mul(nth)) % MODULUS,
    }
}

/// Returns an empty layer of the size that Valkey chooses.
pub(super) fn new_layer(capacity: u64, error_rate: f64) -> Result<Layer, Refusal> {
    require(capacity > 0 && error_rate > f64::MIN_POSITIVE && error_rate < 1.0)?;
    let bytes = (capacity as f64 * -libm::log(error_rate) / (8.0 * (LN_2 * LN_2))).ceil();
    if bytes > MAX_BYTES as f64 {
        return Err(Refusal::TooLarge);
    }
    let bits_per_item = 8.0 * bytes / capacity as f64;
    let hashes = ((bits_per_item * LN_2).round() as u32).max(1);
    Ok(Layer {
        capacity,
        items: 0,
        error_rate,
        bits: 8 * bytes as u64,
        hashes,
        bits_per_item,
        exponent: 0,
    })
}

impl Bloom {
    /// Valkey's name of the type.
    pub const VALKEY_NAME: &'static str = "bloomfltr";
    pub(crate) const VALKEY_VERSION: u16 = 1;

    /// Whether this is a filter of Valkey.
    #[must_use]
    pub fn is_valkey(&self) -> bool {
        self.valkey.is_some()
    }

    pub(super) fn new_valkey(
        options: BloomOptions,
        valkey: ValkeyOptions,
        room: &mut Room,
    ) -> Result<Self, Refusal> {
        let expansion = if options.scales { options.expansion } else { 0 };
        let mut bloom = Self::valkey_without_layers(expansion, valkey)?;
        bloom.grow(options.capacity, options.error_rate, room)?;
        Ok(bloom)
    }

    pub(super) fn valkey_without_layers(
        expansion: u32,
        valkey: ValkeyOptions,
    ) -> Result<Self, Refusal> {
        require(valkey.tightening > 0.0 && valkey.tightening < 1.0)?;
        let fixed = if expansion == 0 { FIXED } else { 0 };
        let mut bloom = Self::without_layers(WIDE_HASHES | fixed, expansion)?;
        bloom.flags |= VALKEY;
        bloom.valkey = Some(Box::new(valkey));
        Ok(bloom)
    }

    pub(super) fn save_valkey(&self, valkey: &ValkeyOptions, out: &mut dyn PartSink) {
        out.unsigned(self.layers.len() as u64);
        out.unsigned(self.expansion.into());
        out.double(self.layers.at(0).layer.error_rate);
        out.double(valkey.tightening);
        out.unsigned((valkey.seed != BUILT_IN_SEED).into());
        for (number, FilledLayer { layer, array }) in self.layers.iter().enumerate() {
            out.unsigned(layer.capacity);
            if number + 1 == self.layers.len() {
                out.unsigned(layer.items);
            }
            let mut head = vec![BITMAP_VERSION];
            head.extend((layer.bits / 8).to_le_bytes());
            head.extend(layer.hashes.to_le_bytes());
            head.extend(valkey.seed);
            out.prefixed_array(&head, array);
        }
    }

    pub(crate) fn load_valkey(parts: &mut dyn PartSource) -> Result<Self, Refusal> {
        let (layers, expansion) = (
            narrow::<usize>(parts.unsigned()?)?,
            narrow(parts.unsigned()?)?,
        );
        require(layers > 0)?;
        let (mut error_rate, tightening) = (parts.double()?, parts.double()?);
        let _is_seed_random = parts.unsigned()?;
        let mut valkey = ValkeyOptions {
            tightening,
            seed: BUILT_IN_SEED,
        };
        let mut bloom = Self::valkey_without_layers(expansion, valkey)?;
        for number in 0..layers {
            let capacity = parts.unsigned()?;
            let items = if number + 1 == layers {
                parts.unsigned()?
            } else {
                capacity
            };
            let bitmap = parts.string()?;
            let mut fields = Fields(&bitmap);
            require(capacity > 0 && fields.take()? == [BITMAP_VERSION])?;
            let (bytes, hashes, seed) = (fields.u64()?, fields.u32()?, fields.take()?);
            require(bytes == fields.0.len() as u64 && (number == 0 || seed == valkey.seed))?;
            valkey.seed = seed;
            let bits = 8 * bytes;
            let bits_per_item = bits as f64 / capacity as f64;
            let layer = Layer {
                capacity,
                items,
                error_rate,
                bits,
                hashes,
                bits_per_item,
                exponent: 0,
            };
            bloom.push(layer, &mut Room::unlimited())?;
            bloom.edit_array(number, |array| array.write(0, fields.0));
            error_rate *= tightening;
        }
        bloom.valkey = Some(Box::new(valkey));
        Ok(bloom)
    }
}
