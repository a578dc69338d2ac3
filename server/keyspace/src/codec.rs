//! Encoding of numbers and byte strings in Bailiwick's formats: fixed-size numbers are
//! little-endian, the others LEB128; byte strings are preceded by their length.
//!
//! [`Reader`] decodes from complete input. It does not allocate, and returns an error at the first
//! invalid byte, whatever the input is.

/// Bytes that no writer of this version produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes were written by an unknown version.
    #[error("format {0} is unknown to this version")]
    Version(u8),
    /// The bytes end too early or are invalid at this position.
    #[error("malformed at byte {0}")]
    Malformed(usize),
}

/// Writes a LEB128 number.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Writes a tag byte followed by these numbers.
pub fn put_tagged(out: &mut Vec<u8>, tag: u8, numbers: &[u64]) {
    out.push(tag);
    for number in numbers {
        put_varint(out, *number);
    }
}

/// Writes bytes preceded by their length.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// A position in bytes.
///
/// Invariant: `at <= bytes.len()`.
#[derive(Clone)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Starts at the first byte.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Returns the number of bytes read.
    #[inline]
    pub fn at(&self) -> usize {
        self.at
    }

    /// Whether all bytes have been read.
    #[inline]
    pub fn is_done(&self) -> bool {
        self.at == self.bytes.len()
    }

    /// Returns all bytes, read or not.
    #[inline]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Skips `len` bytes and returns their range.
    #[inline]
    pub fn range(&mut self, len: usize) -> Result<std::ops::Range<usize>, DecodeError> {
        let end = self.at.checked_add(len);
        let end = end
            .filter(|&end| end <= self.bytes.len())
            .ok_or(DecodeError::Malformed(self.at))?;
        let range = self.at..end;
        self.at = end;
        Ok(range)
    }

    /// Returns a reader for only the next `len` bytes, which this reader skips. Positions remain
    /// relative to the whole.
    pub fn limited(&mut self, len: usize) -> Result<Reader<'a>, DecodeError> {
        let range = self.range(len)?;
        Ok(Reader {
            bytes: &self.bytes[..range.end],
            at: range.start,
        })
    }

    /// Reads a byte string after its length.
    #[inline]
    pub fn string(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.length()?;
        Ok(&self.bytes[self.range(len)?])
    }

    /// The next `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (bytes, _) = self.bytes[self.at..]
            .split_first_chunk::<N>()
            .ok_or(DecodeError::Malformed(self.at))?;
        self.at += N;
        Ok(*bytes)
    }

    /// Reads a LEB128 number that is a length or count.
    #[inline]
    pub fn length(&mut self) -> Result<usize, DecodeError> {
        let at = self.at;
        usize::try_from(self.varint()?).map_err(|_| DecodeError::Malformed(at))
    }

    /// A LEB128 number.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        match self.bytes.get(self.at) {
            Some(&byte @ ..0x80) => {
                self.at += 1;
                Ok(byte.into())
            }
            _ => {
                let (value, at) = long_varint(self.bytes, self.at)?;
                self.at = at;
                Ok(value)
            }
        }
    }
}

/// Returns the LEB128 number at `start`, and its end. It is no method, so that a reader can stay in
/// registers.
fn long_varint(bytes: &[u8], start: usize) -> Result<(u64, usize), DecodeError> {
    let mut value = 0u64;
    for (at, shift) in (start..).zip((0..64).step_by(7)) {
        let byte = *bytes.get(at).ok_or(DecodeError::Malformed(at))?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok((value, at + 1));
        }
    }
    Err(DecodeError::Malformed(start))
}
