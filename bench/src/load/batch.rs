//! The bytes of the requests that a connection has in flight, and how much of them is sent.
//!
//! A large value is not copied: it stays in the pool that all connections share, and a vectored
//! write takes it from there.

use std::io::{self, IoSlice, Write};
use std::ops::Range;

/// Below this length, a copy costs less than a slice more in the system call.
const SHARED_BYTES: usize = 2048;

/// The most slices of one write.
const SLICES: usize = 33;

/// Requests in RESP.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// All but the large values.
    pub(crate) bytes: Vec<u8>,
    /// Where in `bytes` a large value belongs, and where in the pool it is; in order.
    shared: Vec<(usize, Range<usize>)>,
    unsent_shared: usize,
    sent: usize,
}

impl Batch {
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.shared.clear();
        self.unsent_shared = 0;
        self.sent = 0;
    }

    /// Appends that part of the pool.
    pub(crate) fn push_value(&mut self, pool: &[u8], value: Range<usize>) {
        if value.len() < SHARED_BYTES {
            self.bytes.extend_from_slice(&pool[value]);
        } else {
            self.shared.push((self.bytes.len(), value));
        }
    }

    /// Copies the large values in, for a cipher that needs all bytes in one place.
    pub(crate) fn gather(&mut self, pool: &[u8]) -> io::Result<()> {
        if !self.shared.is_empty() {
            let mut whole = Vec::new();
            self.send(pool, &mut whole)?;
            self.clear();
            self.bytes = whole;
        }
        Ok(())
    }

    /// Writes what is left, until all is sent or the socket is full.
    pub(crate) fn send(&mut self, pool: &[u8], socket: &mut impl Write) -> io::Result<()> {
        while self.sent < self.bytes.len() {
            match self.write(pool, socket) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(length) => self.advance(length),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn write(&self, pool: &[u8], socket: &mut impl Write) -> io::Result<usize> {
        let shared = &self.shared[self.unsent_shared..];
        if shared.is_empty() {
            return socket.write(&self.bytes[self.sent..]);
        }
        let mut slices = [IoSlice::new(&[]); SLICES];
        let (mut from, mut values) = (self.sent, 0);
        for (pair, (at, value)) in slices.as_chunks_mut::<2>().0.iter_mut().zip(shared) {
            pair[0] = IoSlice::new(&self.bytes[from..*at]);
            pair[1] = IoSlice::new(&pool[value.clone()]);
            (from, values) = (*at, values + 1);
        }
        let until = shared.get(values).map_or(self.bytes.len(), |(at, _)| *at);
        slices[2 * values] = IoSlice::new(&self.bytes[from..until]);
        socket.write_vectored(&slices[..=2 * values])
    }

    fn advance(&mut self, mut length: usize) {
        while let Some((at, value)) = self.shared.get_mut(self.unsent_shared) {
            let before = length.min(*at - self.sent);
            let within = (length - before).min(value.len());
            self.sent += before;
            value.start += within;
            length -= before + within;
            if value.start < value.end {
                return;
            }
            self.unsent_shared += 1;
        }
        self.sent += length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes so many bytes of a write, and is full at every other one.
    struct Narrow {
        width: usize,
        is_full: bool,
        taken: Vec<u8>,
    }

    impl Write for Narrow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.write_vectored(&[IoSlice::new(bytes)])
        }

        fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
            self.is_full = !self.is_full;
            if self.is_full {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let before = self.taken.len();
            let offered = slices.iter().flat_map(|slice| slice.iter());
            self.taken.extend(offered.take(self.width));
            Ok(self.taken.len() - before)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn large_values_are_not_copied_and_arrive_in_place_through_any_socket() {
        let pool: Vec<u8> = (0..2 * SHARED_BYTES).map(|at| (at % 251) as u8).collect();
        for width in [3, SHARED_BYTES, SHARED_BYTES + 4, usize::MAX] {
            let (mut batch, mut expected) = (Batch::default(), Vec::new());
            for start in 0..SLICES {
                let value = start..start + SHARED_BYTES;
                expected.extend([b"head", &pool[value.clone()], b"end"].concat());
                batch.bytes.extend(b"head");
                batch.push_value(&pool, value);
                batch.bytes.extend(b"end");
            }
            assert_eq!(batch.bytes.len(), 7 * SLICES);
            let mut socket = Narrow {
                width,
                is_full: false,
                taken: Vec::new(),
            };
            while batch.sent < batch.bytes.len() {
                batch.send(&pool, &mut socket).unwrap();
            }
            assert!(socket.taken == expected, "width {width}");
        }
    }
}
