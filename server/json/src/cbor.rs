//! Documents in CBOR (RFC 8949) with typed arrays (RFC 8746), as Redis saves them since 8.8.
//!
//! Only what Redis writes is accepted: definite lengths, and arrays in little-endian order.

use crate::limits::{DEPTH_MAX, DOCUMENT_MAX_BYTES};
use crate::number::Number;
use crate::parse::Text;
use crate::precision::{BRAIN_FLOAT_16, FLOAT_16, Precision};
use crate::token::put_string;

/// The major types, in the upper three bits of an item's first byte.
mod major {
    pub(super) const POSITIVE: u8 = 0;
    pub(super) const NEGATIVE: u8 = 1;
    pub(super) const BYTES: u8 = 2;
    pub(super) const TEXT: u8 = 3;
    pub(super) const ARRAY: u8 = 4;
    pub(super) const MAP: u8 = 5;
    pub(super) const TAG: u8 = 6;
    pub(super) const SIMPLE: u8 = 7;
}

const FALSE: u64 = 20;
const TRUE: u64 = 21;
const NULL: u64 = 22;

/// The tags of typed arrays.
mod tag {
    pub(super) const U8: u64 = 64;
    pub(super) const U16: u64 = 69;
    pub(super) const U32: u64 = 70;
    pub(super) const U64: u64 = 71;
    pub(super) const I8: u64 = 72;
    pub(super) const I16: u64 = 77;
    pub(super) const I32: u64 = 78;
    pub(super) const I64: u64 = 79;
    pub(super) const F16: u64 = 84;
    pub(super) const F32: u64 = 85;
    pub(super) const F64: u64 = 86;
    /// Redis's own; the standard has none for this type.
    pub(super) const BF16: u64 = 0x1_0000;
}

impl Text {
    /// Converts one CBOR value; `None` if it is invalid, too deep or too large.
    #[must_use]
    pub fn from_cbor(cbor: &[u8]) -> Option<Self> {
        let mut converter = CborConverter {
            rest: cbor,
            json: Vec::new(),
        };
        converter.value(0)?;
        converter.rest.is_empty().then_some(())?;
        Self::parse(&converter.json).ok()
    }
}

/// The start of an item.
struct CborHead {
    major: u8,
    /// Number of bytes of the argument; 0 if it is part of the first byte.
    width: usize,
    /// A value, a length or a tag.
    argument: u64,
}

struct CborConverter<'a> {
    rest: &'a [u8],
    json: Vec<u8>,
}

impl<'a> CborConverter<'a> {
    fn value(&mut self, depth: usize) -> Option<()> {
        let CborHead {
            major,
            width,
            argument,
        } = self.head()?;
        let len = usize::try_from(argument).unwrap_or(usize::MAX);
        match major {
            major::POSITIVE => self.integer(argument),
            major::NEGATIVE => self.integer(!i64::try_from(argument).ok()?),
            major::SIMPLE => match (width, argument) {
                (0, FALSE) => self.json.extend(b"false"),
                (0, TRUE) => self.json.extend(b"true"),
                (0, NULL) => self.json.extend(b"null"),
                (2, bits) => self.float(FLOAT_16.value(bits as u16)),
                (4, bits) => self.float(f32::from_bits(bits as u32).into()),
                (8, bits) => self.float(f64::from_bits(bits)),
                _ => return None,
            },
            major::TEXT if len <= DOCUMENT_MAX_BYTES => {
                put_string(str::from_utf8(self.bytes(len)?).ok()?, &mut self.json);
            }
            major::TAG => self.typed_array(argument)?,
            major::ARRAY if depth < DEPTH_MAX => {
                self.container(*b"[]", len, |it| it.value(depth + 1))?;
            }
            // The JSON parser refuses names that are not strings.
            major::MAP if depth < DEPTH_MAX => self.container(*b"{}", len, |it| {
                it.value(depth + 1)?;
                it.json.push(b':');
                it.value(depth + 1)
            })?,
            _ => return None,
        }
        Some(())
    }

    fn typed_array(&mut self, tag: u64) -> Option<()> {
        match tag {
            tag::U8 => self.integers(u8::from_le_bytes),
            tag::U16 => self.integers(u16::from_le_bytes),
            tag::U32 => self.integers(u32::from_le_bytes),
            tag::U64 => self.integers(u64::from_le_bytes),
            tag::I8 => self.integers(i8::from_le_bytes),
            tag::I16 => self.integers(i16::from_le_bytes),
            tag::I32 => self.integers(i32::from_le_bytes),
            tag::I64 => self.integers(i64::from_le_bytes),
            tag::F16 => self.floats(Precision::F16, |it| FLOAT_16.value(u16::from_le_bytes(it))),
            tag::BF16 => self.floats(Precision::BF16, |it| {
                BRAIN_FLOAT_16.value(u16::from_le_bytes(it))
            }),
            tag::F32 => self.floats(Precision::F32, f32::from_le_bytes),
            tag::F64 => self.floats(Precision::F64, f64::from_le_bytes),
            _ => None,
        }
    }

    fn integers<const N: usize, T: itoa::Integer>(&mut self, read: fn([u8; N]) -> T) -> Option<()> {
        self.cells(|it, cell| it.integer(read(cell)))
    }

    fn floats<const N: usize, T: Into<f64>>(
        &mut self,
        precision: Precision,
        read: fn([u8; N]) -> T,
    ) -> Option<()> {
        self.cells(|it, cell| it.float(precision.shortest(read(cell).into())))
    }

    /// Converts a byte string to an array with one element for each `N` bytes.
    fn cells<const N: usize>(&mut self, put: impl Fn(&mut Self, [u8; N])) -> Option<()> {
        let head = self.head().filter(|it| it.major == major::BYTES)?;
        let len = usize::try_from(head.argument)
            .ok()
            .filter(|it| it.is_multiple_of(N))?;
        self.container(*b"[]", len / N, |it| {
            let cell = it.bytes(N)?.try_into().ok()?;
            put(it, cell);
            Some(())
        })
    }

    fn container(
        &mut self,
        [opening, closing]: [u8; 2],
        len: usize,
        mut element: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.json.push(opening);
        for _ in 0..len {
            (self.json.len() <= DOCUMENT_MAX_BYTES).then_some(())?;
            element(self)?;
            self.json.push(b',');
        }
        self.json.pop_if(|last| *last == b',');
        self.json.push(closing);
        Some(())
    }

    fn integer(&mut self, number: impl itoa::Integer) {
        self.json.extend(itoa::Buffer::new().format(number).bytes());
    }

    fn float(&mut self, number: f64) {
        match number.is_finite() {
            true => Number::Float(number).put(&mut self.json),
            false => self.json.extend(b"null"),
        }
    }

    fn head(&mut self) -> Option<CborHead> {
        let first = self.bytes(1)?[0];
        let (width, inline): (usize, u8) = match first & 0x1f {
            small @ ..24 => (0, small),
            code @ 24..28 => (1 << (code - 24), 0),
            _ => return None,
        };
        let argument = self
            .bytes(width)?
            .iter()
            .fold(u64::from(inline), |sum, &byte| sum << 8 | u64::from(byte));
        Some(CborHead {
            major: first >> 5,
            width,
            argument,
        })
    }

    fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(hex: &str) -> Option<String> {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let cbor = Vec::from_iter((0..hex.len()).step_by(2).map(byte));
        Text::from_cbor(&cbor).map(|it| String::from_utf8(it.bytes).unwrap())
    }

    #[test]
    fn every_type_is_converted_and_no_prefix_of_it() {
        for (hex, json) in [
            ("a2617a83f4f5f66122a0", r#"{"z":[false,true,null],"\"":{}}"#),
            ("8400201901f462c3a9", r#"[0,-1,500,"é"]"#),
            ("1bffffffffffffffff", "18446744073709551615"),
            ("3b7fffffffffffffff", "-9223372036854775808"),
            ("83f94000fa3e99999af97e00", "[2.0,0.30000001192092896,null]"),
            ("82d8404201ffd8484201ff", "[[1,255],[1,-1]]"),
            ("82d84542feffd84d42feff", "[[65534],[-2]]"),
            ("82d84644feffffffd84e44feffffff", "[[4294967294],[-2]]"),
            ("d84748feffffffffffffff", "[18446744073709551614]"),
            ("d84f48feffffffffffffff", "[-2]"),
            ("d85446cd3400beff7b", "[0.3,-1.5,65504.0]"),
            ("da00010000449a3e803f", "[0.3,1.0]"),
            ("d855449a99993e", "[0.3]"),
            ("d856489a9999999999b93f", "[0.1]"),
            ("d85640", "[]"),
            ("d8544601000080007c", "[6e-8,-0.0,null]"),
        ] {
            assert_eq!(converted(hex).as_deref(), Some(json));
            for len in (0..hex.len()).step_by(2) {
                assert_eq!(converted(&hex[..len]), None, "{json}");
            }
        }
    }

    #[test]
    fn what_is_not_a_document_is_refused() {
        let deep = "81".repeat(100_000) + "00";
        for hex in [
            "0000",
            "a10101",
            "4100",
            "61ff",
            "c101",
            "d84d4101",
            "9bffffffffffffffff",
            "3bffffffffffffffff",
            &deep,
        ] {
            assert_eq!(converted(hex), None, "{hex:.20}");
        }
    }
}
