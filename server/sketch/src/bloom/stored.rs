//! The formats of a Bloom filter. Its header is the first chunk of `BF.SCANDUMP`.

use super::{Bloom, BloomOptions, FilledLayer, Layer, VALKEY, ValkeyOptions};
use crate::format::{Fields, PartSink, PartSource, Stored, load_array, narrow, words};
use crate::pages::Pages;
use crate::room::{Refusal, Room, require};

/// The first encodings with these fields.
const BITS_SINCE: u16 = 1;
const FLAGS_SINCE: u16 = 2;
const EXPANSION_SINCE: u16 = 4;

/// Offset of the flags in a header.
const FLAGS_AT: usize = 12;

impl Bloom {
    /// Whether a header claims to be that of a filter of Valkey.
    #[must_use]
    pub fn is_valkey_header(header: &[u8]) -> bool {
        let flags = Fields(header.get(FLAGS_AT..).unwrap_or_default()).u32();
        flags.is_ok_and(|flags| flags & VALKEY != 0)
    }
}

impl Stored for Bloom {
    fn header(&self) -> Vec<u8> {
        let mut out = words(&[self.items()]);
        for field in [self.layers.len() as u32, self.flags, self.expansion] {
            out.extend(field.to_le_bytes());
        }
        if let Some(valkey) = &self.valkey {
            valkey.put(&mut out);
        }
        for layer in self.layers() {
            out.extend(words(&[layer.bits / 8, layer.bits, layer.items]));
            out.extend(layer.error_rate.to_le_bytes());
            out.extend(layer.bits_per_item.to_le_bytes());
            out.extend(layer.hashes.to_le_bytes());
            out.extend(layer.capacity.to_le_bytes());
            out.push(layer.exponent);
        }
        out
    }

    fn from_header(header: &[u8], room: &mut Room) -> Result<Self, Refusal> {
        let mut fields = Fields(header);
        let (items, layers) = (fields.u64()?, fields.u32()?);
        let (flags, expansion) = (fields.u32()?, fields.u32()?);
        let mut bloom = match flags & VALKEY {
            0 => Self::without_layers(flags, expansion)?,
            _ => Self::valkey_without_layers(expansion, ValkeyOptions::take(&mut fields)?)?,
        };
        for _ in 0..layers {
            let bytes = fields.u64()?;
            let layer = Layer {
                bits: fields.u64()?,
                items: fields.u64()?,
                error_rate: fields.f64()?,
                bits_per_item: fields.f64()?,
                hashes: fields.u32()?,
                capacity: fields.u64()?,
                exponent: u8::from_le_bytes(fields.take()?),
            };
            require(bytes == layer.bits / 8)?;
            bloom.push(layer, room)?;
        }
        fields.end()?;
        require(layers > 0 && items == bloom.items())?;
        Ok(bloom)
    }

    #[inline]
    fn array_count(&self) -> usize {
        self.layers.len()
    }

    #[inline]
    fn array(&self, number: usize) -> &Pages {
        &self.layers.at(number).array
    }

    fn edit_array<R>(&mut self, number: usize, change: impl FnOnce(&mut Pages) -> R) -> R {
        self.layers.edit(number, |it| change(&mut it.array))
    }

    fn save(&self, out: &mut dyn PartSink) {
        if let Some(valkey) = &self.valkey {
            return self.save_valkey(valkey, out);
        }
        out.unsigned(self.items());
        out.unsigned(self.layers.len() as u64);
        out.unsigned(self.flags.into());
        out.unsigned(self.expansion.into());
        for FilledLayer { layer, array } in self.layers.iter() {
            out.unsigned(layer.capacity);
            out.double(layer.error_rate);
            out.unsigned(layer.hashes.into());
            out.double(layer.bits_per_item);
            out.unsigned(layer.bits);
            out.unsigned(layer.exponent.into());
            out.array(array);
            out.unsigned(layer.items);
        }
    }

    fn load(version: u16, parts: &mut dyn PartSource) -> Result<Self, Refusal> {
        let (items, layers) = (parts.unsigned()?, narrow::<usize>(parts.unsigned()?)?);
        let flags = match version {
            FLAGS_SINCE.. => narrow(parts.unsigned()?)?,
            _ => 0,
        };
        let expansion = match version {
            EXPANSION_SINCE.. => narrow(parts.unsigned()?)?,
            _ => BloomOptions::default().expansion,
        };
        let mut bloom = Self::without_layers(flags, expansion)?;
        for number in 0..layers {
            bloom.push(load_layer(version, parts)?, &mut Room::unlimited())?;
            bloom.layers.edit(number, |FilledLayer { layer, array }| {
                load_array(array, parts)?;
                layer.items = parts.unsigned()?;
                require(layer.is_valid(false))
            })?;
        }
        require(layers > 0 && items == bloom.items())?;
        Ok(bloom)
    }
}

/// Reads the parts in front of a layer's bits.
fn load_layer(version: u16, parts: &mut dyn PartSource) -> Result<Layer, Refusal> {
    let (capacity, error_rate) = (parts.unsigned()?, parts.double()?);
    let (hashes, bits_per_item) = (narrow(parts.unsigned()?)?, parts.double()?);
    let (bits, exponent) = match version {
        BITS_SINCE.. => (parts.unsigned()?, narrow(parts.unsigned()?)?),
        _ => ((capacity as f64 * bits_per_item) as u64, 0),
    };
    Ok(Layer {
        capacity,
        items: 0,
        error_rate,
        bits,
        hashes,
        bits_per_item,
        exponent,
    })
}
