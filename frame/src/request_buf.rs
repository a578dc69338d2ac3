//! Requests that are composed by this program, or copied out of a read buffer.

use crate::{Args, Requests};

/// Requests with their bytes.
#[derive(Debug, Default)]
pub struct RequestBuf {
    bytes: Vec<u8>,
    requests: Requests,
}

impl RequestBuf {
    /// One request of these arguments, the command's name first.
    pub fn of<'a>(args: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut requests = Self::default();
        requests.push(args);
        requests
    }

    /// Adds a request; returns its index.
    ///
    /// # Panics
    /// If the arguments reach 4 GiB, which the caller has to prevent.
    pub fn push<'a>(&mut self, args: impl IntoIterator<Item = &'a [u8]>) -> usize {
        self.requests.push(&mut self.bytes, args);
        self.requests.len() - 1
    }

    /// Forgets all requests, and keeps the memory for others.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.requests.clear();
    }

    /// Number of requests.
    #[must_use]
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether there is no request.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Number of arguments of all requests.
    #[must_use]
    pub fn args_len(&self) -> usize {
        self.requests.ranges.len()
    }

    /// Bytes of the arguments of all requests.
    #[must_use]
    #[inline]
    pub fn bytes_len(&self) -> usize {
        self.bytes.len()
    }

    /// The arguments of request `index`.
    #[must_use]
    #[inline]
    pub fn get(&self, index: usize) -> Args<'_> {
        self.requests.args(index, &self.bytes)
    }
}

/// Writes a request as a client would send it.
pub fn put_request<'a>(out: &mut Vec<u8>, args: impl ExactSizeIterator<Item = &'a [u8]>) {
    let mut number = itoa::Buffer::new();
    let mut head = |out: &mut Vec<u8>, sigil: u8, length: usize| {
        out.push(sigil);
        out.extend_from_slice(number.format(length).as_bytes());
        out.extend_from_slice(b"\r\n");
    };
    head(out, b'*', args.len());
    for arg in args {
        head(out, b'$', arg.len());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_found_again() {
        let mut requests = RequestBuf::of([&b"GET"[..], b"k"]);
        assert_eq!(requests.push([&b"PING"[..]]), 1);
        let words = |index| requests.get(index).iter().collect::<Vec<_>>();
        assert_eq!(words(0), [&b"GET"[..], b"k"]);
        assert_eq!(words(1), [b"PING"]);
        assert_eq!(
            (requests.len(), requests.args_len(), requests.bytes_len()),
            (2, 3, 8)
        );
    }

    #[test]
    fn a_request_is_written_as_clients_do() {
        let mut out = Vec::new();
        put_request(&mut out, [&b"SET"[..], b"k", b""].into_iter());
        assert_eq!(out, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n");
    }
}
