//! [`Splices`]: large values that belong into a buffer, and are not copied there.

use std::ops::Range;

use bytes::{Buf as _, Bytes};

/// From this size on, a value has a buffer of its own, which is shared on its way. Below it, a copy
/// is cheaper than the system call that sharing takes.
pub const LARGE_BYTES: usize = 32 << 10;

/// From this size on, an argument may be shared. Below [`LARGE_BYTES`], it is a part of a read
/// buffer, so whoever keeps it has to copy it.
pub const SHARED_MIN_BYTES: usize = 4 << 10;

/// Unused bytes before a large value in its buffer.
///
/// The kernel copies with `rep movsb`, which takes four times as long on AMD's Zen 3 if, within
/// their pages, the destination is 1 to 31 bytes ahead of the source. Large blocks and the kernel's
/// buffers both begin at a page, so the head of a reply would put each value there. This is longer
/// than that head, and shorter than what precedes a value in a request.
pub const LARGE_PADDING_BYTES: usize = 16;

/// Copies a large value into a buffer of its own.
#[must_use]
pub fn copy_large(value: &[u8]) -> Bytes {
    without_padding([&[0; LARGE_PADDING_BYTES], value].concat())
}

/// The value in a buffer that begins with the padding.
pub(crate) fn without_padding(buffer: Vec<u8>) -> Bytes {
    let mut value = Bytes::from(buffer);
    value.advance(LARGE_PADDING_BYTES);
    value
}

/// Values with the positions in a buffer at which they are left out.
///
/// Invariant: the positions rise strictly.
#[derive(Debug, Default)]
pub struct Splices {
    positions: Vec<usize>,
    values: Vec<Bytes>,
    bytes: usize,
}

impl Splices {
    /// Creates an empty list.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            positions: Vec::new(),
            values: Vec::new(),
            bytes: 0,
        }
    }

    /// Adds a value behind all others.
    pub fn push(&mut self, position: usize, value: Bytes) {
        assert!(self.positions.last().is_none_or(|last| *last < position));
        self.bytes += value.len();
        self.positions.push(position);
        self.values.push(value);
    }

    /// Removes the values behind a position.
    pub fn truncate(&mut self, position: usize) {
        while self.positions.pop_if(|last| *last > position).is_some() {
            self.bytes -= self.values.pop().map_or(0, |value| value.len());
        }
    }

    /// Whether there is no value.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The size of all values.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The values, in order.
    #[must_use]
    #[inline]
    pub fn values(&self) -> &[Bytes] {
        &self.values
    }

    /// The index of the value at a position.
    #[must_use]
    pub fn index_at(&self, position: usize) -> Option<usize> {
        self.positions.binary_search(&position).ok()
    }

    /// How many of the `len` bytes behind a position are in the buffer. They must not end within a
    /// value.
    #[must_use]
    pub fn unspliced_len(&self, position: usize, mut len: usize) -> usize {
        let first = self.positions.partition_point(|it| *it <= position);
        for (at, value) in self.positions.iter().zip(&self.values).skip(first) {
            if at - position >= len {
                break;
            }
            len -= value.len();
        }
        len
    }

    /// The parts of a buffer of `len` bytes, each with the value that follows it.
    pub fn parts(&self, len: usize) -> impl Iterator<Item = (Range<usize>, Option<&Bytes>)> {
        let starts = std::iter::once(0).chain(self.positions.iter().copied());
        let ends = self.positions.iter().copied().chain([len]);
        let parts = starts.zip(ends).enumerate();
        parts.map(|(index, (start, end))| (start..end, self.values.get(index)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_lies_behind_the_padding_of_its_buffer() {
        let value: Vec<u8> = (0..=u8::MAX).cycle().take(LARGE_BYTES).collect();
        let copy = copy_large(&value);
        assert_eq!(copy, value);
        assert_eq!(
            Vec::from(copy).capacity(),
            LARGE_PADDING_BYTES + LARGE_BYTES
        );
    }

    #[test]
    fn buffer_and_values_make_the_whole() {
        let (buffer, mut splices) = (b"a=;b=", Splices::new());
        splices.push(2, Bytes::from_static(b"one"));
        splices.push(5, Bytes::from_static(b"three"));
        let whole = |splices: &Splices| {
            let parts = splices.parts(buffer.len());
            let parts =
                parts.map(|(part, value)| [&buffer[part], value.map_or(&[], |it| it)].concat());
            parts.collect::<Vec<_>>().concat()
        };
        assert_eq!(whole(&splices), b"a=one;b=three");
        assert_eq!((splices.index_at(5), splices.index_at(4)), (Some(1), None));
        let lens = [(0, 2), (0, 5), (0, 13), (2, 3), (2, 8)];
        assert_eq!(
            lens.map(|(at, len)| splices.unspliced_len(at, len)),
            [2, 2, 5, 3, 3]
        );
        splices.truncate(2);
        assert_eq!(
            (whole(&splices), splices.bytes()),
            (b"a=one;b=".to_vec(), 3)
        );
    }
}
