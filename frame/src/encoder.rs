//! Encoding of replies in the connection's protocol version.
//!
//! Owns the wire form of every reply type in RESP2 and RESP3, and how a RESP3 type falls back in
//! RESP2 (a map becomes an array of twice the length, a double a bulk string). Does not check that an
//! aggregate gets as many elements as it announced.
//!
//! **Limits.** A short request can ask for a reply of any length, so an encoder may have a
//! [`Quota`], which it asks before its buffer grows. If that refuses, the encoder is *cut*: it drops
//! what does not fit, and only counts it. The code that writes a reply need not know, and runs to
//! its end. Whoever made the encoder checks [`Encoder::is_cut`], and takes the reply back.

use std::fmt::Display;
use std::io::Write;

use bytes::Bytes;

use crate::{Splices, format_double};

/// The longest header: a type byte, 20 characters of a 64-bit number, the line end.
const MAX_HEADER: usize = 23;
/// Room for the text of a number, with its header.
const MAX_NUMBER: usize = 64;
/// The smallest capacity that is asked for.
const MIN_CAPACITY: usize = 32;
/// Spare capacity that is kept when a cut reply is taken back.
const SPARE_BYTES: usize = 64 << 10;

/// The version of the protocol that a connection speaks, as chosen with HELLO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Version 2, in which every connection starts.
    Resp2,
    /// Version 3.
    Resp3,
}

/// Decides whether a buffer of replies may grow.
pub trait Quota {
    /// Returns the capacity that a buffer of `len` bytes may have, which is at least `needed` and
    /// should be `wanted`; `None` if it may not grow.
    fn grant(&self, len: usize, needed: usize, wanted: usize) -> Option<usize>;
}

/// A fixed limit in bytes.
impl Quota for usize {
    fn grant(&self, _: usize, needed: usize, wanted: usize) -> Option<usize> {
        (needed <= *self).then_some(wanted.min(*self))
    }
}

/// Writes replies to a growing buffer in the connection's protocol version.
pub struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    protocol: Protocol,
    quota: &'a dyn Quota,
    /// Number of bytes that were left out.
    dropped: usize,
    last_cut_bytes: usize,
    splices: Option<&'a mut Splices>,
}

/// The place of an array whose length is not known yet; see [`Encoder::deferred_array`].
#[derive(Debug)]
#[must_use = "an array without its header garbles the stream"]
pub struct Deferred {
    at: usize,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder that appends to `out`, without a limit.
    #[inline]
    pub fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> Encoder<'a> {
        Encoder::limited(out, protocol, &usize::MAX)
    }

    /// Creates an encoder that appends to `out`, which grows as far as `quota` allows.
    #[inline]
    pub fn limited(out: &'a mut Vec<u8>, protocol: Protocol, quota: &'a dyn Quota) -> Encoder<'a> {
        Encoder {
            out,
            protocol,
            quota,
            dropped: 0,
            last_cut_bytes: 0,
            splices: None,
        }
    }

    /// Makes [`Encoder::bulk_shared`] put values into `splices` instead of copying them. They count
    /// for the quota, but not for [`Encoder::position`].
    #[inline]
    pub fn splice_into(&mut self, splices: &'a mut Splices) {
        self.splices = Some(splices);
    }

    /// The protocol version in which replies are written.
    #[inline]
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// The length of the buffer, including its earlier content and what was dropped. So it does not
    /// depend on the quota.
    #[inline]
    pub fn position(&self) -> usize {
        self.out.len() + self.dropped
    }

    /// Whether bytes were dropped. The reply that was being written is then garbled, and must be
    /// taken back with [`Encoder::rewind`].
    #[inline]
    pub fn is_cut(&self) -> bool {
        self.dropped > 0
    }

    /// Takes back everything behind a position at which the encoder was not cut.
    pub fn rewind(&mut self, position: usize) {
        let (mut end, is_cut) = (self.position(), self.is_cut());
        self.out.truncate(position);
        if let Some(splices) = &mut self.splices {
            end += splices.bytes();
            splices.truncate(position);
            end -= splices.bytes();
        }
        if is_cut {
            (self.dropped, self.last_cut_bytes) = (0, end - position);
            if self.out.capacity() / 2 > position {
                self.out.shrink_to(position + SPARE_BYTES);
            }
        }
    }

    /// The whole size of the last cut reply that was taken back.
    pub fn last_cut_bytes(&self) -> usize {
        self.last_cut_bytes
    }

    /// The buffer. What is added to it directly passes the quota.
    #[inline]
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        self.out
    }

    /// Bytes that are already encoded.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        if self.has_room(bytes.len()) {
            self.out.extend_from_slice(bytes);
        } else {
            self.dropped += bytes.len();
        }
    }

    /// A simple string, such as `+PONG`. Line ends in it become spaces.
    #[inline]
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text);
    }

    /// `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// An error. The text comes without the leading `-` but with its code, such as
    /// `ERR syntax error`. Line ends in it become spaces.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text);
    }

    /// An integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        match u64::try_from(value) {
            Ok(value) => self.header(b':', value),
            Err(_) => self.long_header(b':', value),
        }
    }

    /// A bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        if !self.has_room(bytes.len() + MAX_HEADER + 2) {
            return self.bulk_in_pieces(bytes);
        }
        self.header(b'$', bytes.len() as u64);
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// A bulk string whose `len` bytes `write` adds with [`Encoder::raw`].
    #[inline]
    pub fn bulk_of_len<R>(&mut self, len: usize, write: impl FnOnce(&mut Self) -> R) -> R {
        self.header(b'$', len as u64);
        let result = write(self);
        self.raw(b"\r\n");
        result
    }

    /// A bulk string of slices that have `len` bytes in all. Room is made for all of them at once.
    pub fn bulk_of_slices<'s>(&mut self, len: usize, slices: impl Iterator<Item = &'s [u8]>) {
        self.has_room(len + MAX_HEADER + 2);
        self.header(b'$', len as u64);
        if self.has_room(len) {
            slices.for_each(|slice| self.out.extend_from_slice(slice));
        } else {
            self.dropped += len;
        }
        self.raw(b"\r\n");
    }

    /// A bulk string that need not be copied. Not for a [deferred](Encoder::deferred_array) array.
    pub fn bulk_shared(&mut self, bytes: &Bytes) {
        let len = self.out.len();
        let needed = len + self.spliced_bytes() + bytes.len() + MAX_HEADER + 2;
        let is_granted = || self.quota.grant(len, needed, needed).is_some();
        if self.splices.is_none() || self.is_cut() || !is_granted() {
            return self.bulk(bytes);
        }
        self.header(b'$', bytes.len() as u64);
        match &mut self.splices {
            Some(splices) if self.dropped == 0 => splices.push(self.out.len(), bytes.clone()),
            _ => self.dropped += bytes.len(),
        }
        self.raw(b"\r\n");
    }

    fn spliced_bytes(&self) -> usize {
        self.splices.as_ref().map_or(0, |splices| splices.bytes())
    }

    /// A bulk string of a number's text, without an intermediate string.
    pub fn bulk_display(&mut self, value: impl Display) {
        self.bulk_with(|out| write!(out, "{value}").expect("writing to a Vec cannot fail"));
    }

    /// Null: `$-1` in RESP2.
    #[inline]
    pub fn null(&mut self) {
        self.either(b"$-1\r\n", b"_\r\n");
    }

    /// The null that stands for an array: `*-1` in RESP2.
    pub fn null_array(&mut self) {
        self.either(b"*-1\r\n", b"_\r\n");
    }

    /// The header of an array; `len` replies are to follow.
    #[inline]
    pub fn array(&mut self, len: usize) {
        self.header(b'*', len as u64);
    }

    /// The header of a map; `pairs` times two replies are to follow.
    pub fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', pairs as u64 * 2),
            Protocol::Resp3 => self.header(b'%', pairs as u64),
        }
    }

    /// The header of a set; `len` replies are to follow.
    pub fn set(&mut self, len: usize) {
        self.aggregate(b'~', len);
    }

    /// The header of a push message; `len` replies are to follow.
    pub fn push(&mut self, len: usize) {
        self.aggregate(b'>', len);
    }

    /// A double, laid out by [`format_double`]; a bulk string in RESP2.
    pub fn double(&mut self, value: f64) {
        match self.protocol {
            Protocol::Resp2 => self.bulk_with(|out| format_double(value, out)),
            Protocol::Resp3 => {
                self.raw(b",");
                self.number_with(|out| format_double(value, out));
                self.raw(b"\r\n");
            }
        }
    }

    /// A truth value; 1 or 0 in RESP2.
    pub fn boolean(&mut self, value: bool) {
        match value {
            true => self.either(b":1\r\n", b"#t\r\n"),
            false => self.either(b":0\r\n", b"#f\r\n"),
        }
    }

    /// An integer beyond 64 bits, in decimal; a bulk string in RESP2.
    pub fn big_number(&mut self, digits: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(digits.as_bytes()),
            Protocol::Resp3 => self.line(b'(', digits),
        }
    }

    /// Text with a three-letter format, such as `txt`; a bulk string in RESP2.
    ///
    /// # Panics
    /// If the format is not three bytes long.
    pub fn verbatim(&mut self, format: &str, text: &[u8]) {
        assert_eq!(
            format.len(),
            3,
            "the format of a verbatim string: {format:?}"
        );
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.header(b'=', text.len() as u64 + 4);
                for part in [format.as_bytes(), b":", text, b"\r\n"] {
                    self.raw(part);
                }
            }
        }
    }

    /// Starts an array whose length is only known at its end. Its replies follow, then
    /// [`Encoder::finish_array`]; such arrays may be nested, and the inner one is finished first.
    /// Finishing moves the bytes written since, so use [`Encoder::array`] if the length is known.
    pub fn deferred_array(&mut self) -> Deferred {
        Deferred { at: self.out.len() }
    }

    /// Inserts the header of an array of `len` replies where the array was started.
    pub fn finish_array(&mut self, started: Deferred, len: usize) {
        self.insert_header(started.at, b'*', len as u64);
    }

    /// Like [`Encoder::finish_array`], for a map.
    pub fn finish_map(&mut self, started: Deferred, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.finish_array(started, pairs * 2),
            Protocol::Resp3 => self.insert_header(started.at, b'%', pairs as u64),
        }
    }

    /// Like [`Encoder::finish_array`], for a set.
    pub fn finish_set(&mut self, started: Deferred, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.finish_array(started, len),
            Protocol::Resp3 => self.insert_header(started.at, b'~', len as u64),
        }
    }

    /// Whether this many bytes fit into the buffer, which grows if it has to and may.
    #[inline]
    fn has_room(&mut self, bytes: usize) -> bool {
        self.out.capacity() - self.out.len() >= bytes || self.grow(bytes)
    }

    #[cold]
    #[inline(never)]
    fn grow(&mut self, bytes: usize) -> bool {
        if self.is_cut() {
            return false;
        }
        let len = self.out.len();
        let needed = len + bytes;
        // The short parts behind a long string must not make the buffer move again.
        let roomy = needed + needed / 256;
        let wanted = roomy.max(2 * self.out.capacity()).max(MIN_CAPACITY);
        let spliced = self.spliced_bytes();
        let granted = self.quota.grant(len, needed + spliced, wanted + spliced);
        // The quota may have granted the room of a value that is about to be spliced.
        let granted = granted.map(|capacity| match self.splices {
            Some(_) => wanted.min(capacity - spliced),
            None => capacity,
        });
        granted.is_some_and(|capacity| self.out.try_reserve_exact(capacity - len).is_ok())
    }

    #[cold]
    fn bulk_in_pieces(&mut self, bytes: &[u8]) {
        self.long_header(b'$', bytes.len());
        self.raw(bytes);
        self.raw(b"\r\n");
    }

    /// A bulk string of the number that `write` appends.
    fn bulk_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let (at, position) = (self.out.len(), self.position());
        self.number_with(write);
        let len = self.position() - position;
        self.raw(b"\r\n");
        self.insert_header(at, b'$', len as u64);
    }

    fn number_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if self.has_room(MAX_NUMBER) {
            return write(self.out);
        }
        let mut text = Vec::new();
        write(&mut text);
        self.raw(&text);
    }

    fn insert_header(&mut self, at: usize, kind: u8, value: u64) {
        let end = self.out.len();
        self.header(kind, value);
        if self.is_cut() {
            return;
        }
        if value < 10 {
            // One call of `memmove`, where a rotation has three.
            let header = [kind, b'0' + value as u8, b'\r', b'\n'];
            self.out.copy_within(at..end, at + header.len());
            self.out[at..][..header.len()].copy_from_slice(&header);
        } else {
            let header = self.out.len() - end;
            self.out[at..].rotate_right(header);
        }
    }

    fn aggregate(&mut self, resp3: u8, len: usize) {
        let kind = match self.protocol {
            Protocol::Resp2 => b'*',
            Protocol::Resp3 => resp3,
        };
        self.header(kind, len as u64);
    }

    #[inline]
    fn either(&mut self, resp2: &[u8], resp3: &[u8]) {
        self.raw(match self.protocol {
            Protocol::Resp2 => resp2,
            Protocol::Resp3 => resp3,
        });
    }

    fn line(&mut self, kind: u8, text: &str) {
        if !self.has_room(text.len() + 3) {
            self.dropped += text.len() + 3;
            return;
        }
        self.out.push(kind);
        let at = self.out.len();
        self.out.extend_from_slice(text.as_bytes());
        for byte in &mut self.out[at..] {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.out.extend_from_slice(b"\r\n");
    }

    /// A type byte, a number, a line end.
    #[inline]
    fn header(&mut self, kind: u8, value: u64) {
        match SMALL.get(value as usize) {
            Some(header) if self.has_room(8) => {
                // Eight bytes are stored whatever the length: one move, no branch. This halves the
                // cost of a reply; unchecked writes on top of it gain next to nothing.
                let len = self.out.len();
                self.out.extend_from_slice(&header.with(kind));
                self.out.truncate(len + header.len());
            }
            _ => self.long_header(kind, value),
        }
    }

    #[inline(never)]
    fn long_header(&mut self, kind: u8, value: impl itoa::Integer) {
        self.raw(&[kind]);
        self.raw(itoa::Buffer::new().format(value).as_bytes());
        self.raw(b"\r\n");
    }
}

/// Number of headers that are rendered in advance: all of up to three digits. Of the 8 KiB, only
/// the few lengths that a workload uses take room in the first-level cache.
const SMALL_HEADERS: usize = 1000;

/// The headers of small numbers, which are nearly all: replies, lengths, counts.
static SMALL: [SmallHeader; SMALL_HEADERS] = {
    let mut headers = [SmallHeader(0); SMALL_HEADERS];
    let mut value = 0;
    while value < SMALL_HEADERS {
        headers[value] = SmallHeader::render(value as u64);
        value += 1;
    }
    headers
};

/// Header of a number below 1000, as a little-endian word: byte 0 is free for the type, then come
/// digits and line end, and byte 7 holds the length.
#[derive(Clone, Copy)]
struct SmallHeader(u64);

impl SmallHeader {
    const fn render(value: u64) -> SmallHeader {
        let line_end = 0x0a0d;
        let ones = value % 10 + 0x30;
        let tens = value / 10 % 10 + 0x30;
        let hundreds = value / 100 + 0x30;
        let (digits, n) = match value {
            0..10 => (ones, 1),
            10..100 => (tens | ones << 8, 2),
            _ => (hundreds | tens << 8 | ones << 16, 3),
        };
        SmallHeader(digits << 8 | line_end << (8 + 8 * n) | (n + 3) << 56)
    }

    #[inline]
    fn with(self, kind: u8) -> [u8; 8] {
        (self.0 | u64::from(kind)).to_le_bytes()
    }

    #[inline]
    fn len(self) -> usize {
        (self.0 >> 56) as usize
    }
}

#[cfg(test)]
mod tests;
