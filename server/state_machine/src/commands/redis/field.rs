//! A field of BITFIELD: an integer of up to 64 bits at any bit of a string.
//!
//! This module parses encodings and offsets, and defines the range and position of a field. The
//! operations on it, and their treatment of overflow, are in `bitfield`.

use std::ops::Range;

use bailiwick_keyspace::parse_canonical_int;

use super::bit::offset;
use crate::commands::CommandError;

pub(crate) const BAD_ENCODING: CommandError = CommandError::text(
    "ERR Invalid bitfield type. Use something like i16 u8. \
     Note that u64 is not supported but i64 is.",
);

/// Position and type of an integer.
///
/// Invariant: `1 <= bits <= 64`, and `bits <= 63` unless `signed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) signed: bool,
    bits: u32,
    offset: usize,
}

impl Field {
    pub(crate) fn parse(encoding: &[u8], at: &[u8]) -> Result<Self, CommandError> {
        let (signed, digits, bits_max) = match encoding {
            [b'i', digits @ ..] => (true, digits, 64),
            [b'u', digits @ ..] => (false, digits, 63),
            _ => return Err(BAD_ENCODING),
        };
        let bits = parse_canonical_int(digits)
            .filter(|bits| (1..=bits_max).contains(bits))
            .ok_or(BAD_ENCODING)? as u32;
        Ok(Self {
            signed,
            bits,
            offset: offset(at, Some(bits))?,
        })
    }

    /// Returns the minimum length of a string that contains the field.
    pub(crate) fn end_bytes(self) -> usize {
        (self.offset + self.bits as usize).div_ceil(8)
    }

    /// Returns the range of the bytes that contain the field, and the field within these.
    pub(crate) fn isolated(self) -> (Range<usize>, Self) {
        let offset = self.offset % 8;
        (self.offset / 8..self.end_bytes(), Self { offset, ..self })
    }

    pub(crate) fn min(self) -> i128 {
        if self.signed {
            -(1 << (self.bits - 1))
        } else {
            0
        }
    }

    pub(crate) fn max(self) -> i128 {
        if self.signed {
            (1 << (self.bits - 1)) - 1
        } else {
            (1 << self.bits) - 1
        }
    }

    /// Returns the integer whose two's complement is in the low bits of `number`.
    pub(crate) fn wrap(self, number: i128) -> i128 {
        let unused = 128 - self.bits;
        let high = number << unused;
        if self.signed {
            high >> unused
        } else {
            (high as u128 >> unused) as i128
        }
    }

    /// Reads the field. Bits after the end of `bytes` are zero.
    pub(crate) fn read(self, bytes: &[u8]) -> i64 {
        let word = self.window(bytes) >> self.shift();
        // By the invariant every value fits.
        self.wrap(word as i128) as i64
    }

    pub(crate) fn write(self, bytes: &mut [u8], number: i128) {
        let mask = (u128::MAX >> (128 - self.bits)) << self.shift();
        let word = self.window(bytes) & !mask | (number as u128) << self.shift() & mask;
        let place = bytes[self.offset / 8..self.end_bytes()].iter_mut();
        place
            .zip(&word.to_be_bytes())
            .for_each(|(to, from)| *to = *from);
    }

    /// Returns the sixteen bytes in which the field begins; it takes at most nine of them.
    fn window(self, bytes: &[u8]) -> u128 {
        let mut window = [0; 16];
        let from = bytes.get(self.offset / 8..).unwrap_or(&[]);
        window
            .iter_mut()
            .zip(from)
            .for_each(|(to, from)| *to = *from);
        u128::from_be_bytes(window)
    }

    fn shift(self) -> u32 {
        128 - self.bits - (self.offset % 8) as u32
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_field_is_read_as_written_and_its_neighbours_stay(
            before in prop::collection::vec(any::<u8>(), 0..24),
            signed: bool, bits in 1u32..=63, offset in 0usize..100, number: i64,
        ) {
            let field = Field { signed, bits, offset };
            let mut bytes = before.clone();
            bytes.resize(bytes.len().max(field.end_bytes()), 0);
            let number = field.wrap(number.into());
            field.write(&mut bytes, number);
            prop_assert_eq!(i128::from(field.read(&bytes)), number);
            let bit = |bytes: &[u8], at: usize| {
                bytes.get(at / 8).copied().unwrap_or(0) >> (7 - at % 8) & 1
            };
            for at in (0..offset).chain(offset + bits as usize..8 * bytes.len()) {
                prop_assert_eq!(bit(&bytes, at), bit(&before, at));
            }
        }
    }
}
