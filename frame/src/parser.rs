//! The request parser: extracts complete requests from a read buffer.
//!
//! A request is either a *multibulk*, `*<count>` and then that many `$<length>` arguments, or an
//! *inline* line of words. Nearly all traffic is small complete multibulks, so [`fast`] reads those
//! in one pass and gives up at anything unusual. This module then parses the request again, with
//! all rules and errors, and remembers its progress. [`fast`] never decides that a request is bad,
//! so there is only one place where that happens.
//!
//! Owns the progress in the incomplete request: an argument of 512 MB that arrives in pieces is not
//! scanned again with each piece, and a line without an end is searched once. Does not own the
//! buffer, reads nothing and answers nothing.
//!
//! A caller may have large arguments [set aside](Parser::set_aside). Their bytes are then missing
//! from the buffer, and the line end that follows them comes right after their length.
//!
//! Failures: [`ProtocolError`], after which the connection is to be closed. Whether a request is
//! accepted does not depend on how its bytes were split on their way. For that reason one rule is
//! stricter than in Redis, which refuses an overlong line only if its end has not arrived at the
//! time of the check.
//!
//! [`fast`]: crate::fast

use bytes::Bytes;
use memchr::memchr;

use crate::splices::{LARGE_PADDING_BYTES, without_padding};
use crate::{ArgRange, LARGE_BYTES, Limits, ProtocolError, Requests, fast, inline};

/// Capacity for the ranges of an incomplete request that is kept after the request is complete.
const KEPT_RANGES: usize = 1024;
/// The shortest argument on the wire: `$0\r\n\r\n`.
const MIN_ARG_BYTES: usize = 6;
/// The buffer of a large argument begins with this size at most, and grows by this factor. So an
/// announced length alone takes little memory.
const FIRST_LARGE_BYTES: usize = 1 << 20;
const LARGE_GROWTH: usize = 4;
/// Maximum size of a request, as offsets are 32 bits wide.
const MAX_REQUEST_BYTES: usize = u32::MAX as usize;

/// Incremental request parser.
///
/// Invariants, with all offsets counted from the first byte of the request in progress: `scanned >
/// 0` or `missing > 0` only while a request is incomplete; every range in `partial` ends at or
/// before `cursor`; `cursor + scanned` is at most the number of bytes that have arrived, and there
/// is no line end between the two.
#[derive(Default)]
pub struct Parser {
    /// The arguments read so far.
    partial: Vec<ArgRange>,
    /// Number of arguments still to come; 0 if it is not known yet.
    missing: usize,
    /// Start of the next argument's length line.
    cursor: usize,
    /// Number of bytes behind `cursor` that are known not to end the line.
    scanned: usize,
    /// Number of bytes that must have arrived before parsing can make progress: the end of the
    /// argument in progress. At most `wanted`, which also counts arguments that have not begun yet;
    /// waiting for those would delay the refusal of a malformed one.
    worth: usize,
    /// See [`Parser::wanted`].
    wanted: usize,
    /// The argument in progress, if it is large.
    large: Option<LargeArgument>,
    /// The earlier arguments of the request that were set aside, and their size.
    shared: Vec<Bytes>,
    shared_bytes: usize,
}

/// An argument of at least [`LARGE_BYTES`] that has not arrived completely.
struct LargeArgument {
    /// Where it begins in the request.
    from: usize,
    len: usize,
    /// Its first bytes, which are not in the buffer any more, behind [`LARGE_PADDING_BYTES`].
    /// Empty until there is room for some.
    bytes: Vec<u8>,
}

impl LargeArgument {
    fn arrived(&self) -> usize {
        self.bytes.len().saturating_sub(LARGE_PADDING_BYTES)
    }

    fn missing(&self) -> usize {
        self.len - self.arrived()
    }

    /// Makes room for `more` bytes, and never for more than are missing.
    fn reserve(&mut self, more: usize) {
        let arrived = self.arrived();
        let capacity = self.bytes.capacity().saturating_sub(LARGE_PADDING_BYTES);
        if capacity - arrived < more {
            let grown = (LARGE_GROWTH * capacity).max(FIRST_LARGE_BYTES);
            let padded = LARGE_PADDING_BYTES + grown.max(arrived + more).min(self.len);
            self.bytes.reserve_exact(padded - self.bytes.len());
            self.bytes.resize(LARGE_PADDING_BYTES + arrived, 0);
        }
    }
}

impl Parser {
    /// Extracts complete requests from `buf` and appends them to `out`, at most `max_requests`.
    /// Returns the number of bytes that complete requests consumed.
    ///
    /// `buf` always starts where the bytes consumed by the last call ended: the caller removes
    /// those from the front and otherwise only appends. The ranges in `out` count from the start of
    /// this call's `buf`, so `out` must be cleared before the bytes are removed. Requests without
    /// arguments (`*0`, `*-1`, blank lines) are consumed and yield nothing. Quoted inline arguments
    /// are unquoted in place, hence `&mut`.
    ///
    /// # Errors
    /// If the next request is malformed. The requests before it are in `out`; the caller answers
    /// them, then sends the error, and then closes the connection.
    pub fn parse(
        &mut self,
        buf: &mut [u8],
        limits: &Limits,
        max_requests: usize,
        out: &mut Requests,
    ) -> Result<usize, ProtocolError> {
        if buf.len() < self.worth {
            return Ok(0);
        }
        let overlong = buf.len() > MAX_REQUEST_BYTES;
        let buf = if overlong {
            &mut buf[..MAX_REQUEST_BYTES]
        } else {
            buf
        };
        let full = out.len().saturating_add(max_requests);
        let mut consumed = 0;
        while consumed < buf.len() && out.len() < full {
            match self.request(buf, consumed, limits, out)? {
                Some(end) => consumed = end,
                None if overlong && consumed == 0 => return Err(ProtocolError::TooBigRequest),
                None => break,
            }
        }
        Ok(consumed)
    }

    /// Moves what has arrived of a large argument out of `buf`, into a buffer of its own. `buf` is
    /// that of the next call of [`Parser::parse`]. Once used, this must precede each such call.
    #[inline]
    pub fn set_aside(&mut self, buf: &mut Vec<u8>) {
        let Some(large) = &mut self.large else {
            return;
        };
        let count = large.missing().min(buf.len() - large.from);
        large.reserve(count);
        let arrived = large.from..large.from + count;
        large.bytes.extend_from_slice(&buf[arrived.clone()]);
        buf.drain(arrived);
        self.worth = large.from + 2 + large.missing();
    }

    /// The buffer to which the next bytes of the stream can be appended, in place of `buf`, as far
    /// as it has capacity. There is one while an argument that was set aside is incomplete.
    #[inline]
    pub fn large_buffer(&mut self, buf: &[u8]) -> Option<&mut Vec<u8>> {
        let large = self.large.as_mut()?;
        if large.missing() == 0 || buf.len() > large.from {
            return None;
        }
        large.reserve(1);
        assert!(large.bytes.capacity() <= LARGE_PADDING_BYTES + large.len);
        Some(&mut large.bytes)
    }

    /// Number of bytes of the request in progress that were set aside.
    #[inline]
    pub fn aside_bytes(&self) -> usize {
        self.shared_bytes + self.large.as_ref().map_or(0, LargeArgument::arrived)
    }

    /// Minimum size of the request in progress, including what is set aside; 0 if unknown. It helps to size the buffer, but a
    /// client announces it without having sent the bytes, so never reserve more than a bounded step
    /// beyond those that have arrived.
    pub fn wanted(&self) -> usize {
        self.wanted
    }

    /// Memory that the parser holds for the request in progress, in bytes.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        self.partial.len() * size_of::<ArgRange>() + self.aside_bytes()
    }

    /// Parses the request at `start`. Returns its end, or `None` if it is incomplete.
    #[inline]
    fn request(
        &mut self,
        buf: &mut [u8],
        start: usize,
        limits: &Limits,
        out: &mut Requests,
    ) -> Result<Option<usize>, ProtocolError> {
        if self.missing == 0 {
            if let Some(end) = fast::multibulk(buf, start, limits, out) {
                self.scanned = 0;
                return Ok(Some(end));
            }
            if buf[start] != b'*' {
                return self.inline(buf, start, limits, out);
            }
        }
        self.multibulk(buf, start, limits, out)
    }

    #[cold]
    #[inline(never)]
    fn inline(
        &mut self,
        buf: &mut [u8],
        start: usize,
        limits: &Limits,
        out: &mut Requests,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(newline) = self.find(b'\n', buf, start, limits, ProtocolError::TooBigInline)?
        else {
            return Ok(None);
        };
        let carriage_return = newline > start && buf[newline - 1] == b'\r';
        let first = out.ranges.len();
        let split = inline::split(
            buf,
            start,
            newline - usize::from(carriage_return),
            &mut out.ranges,
        );
        if split.is_err() {
            out.ranges.truncate(first);
        }
        split?;
        if out.ranges.len() > first {
            out.has_inline = true;
            out.finish();
        }
        Ok(Some(newline + 1))
    }

    /// Parses a multibulk request with all rules, from its start or from where the last call
    /// stopped.
    #[inline(never)]
    fn multibulk(
        &mut self,
        buf: &[u8],
        start: usize,
        limits: &Limits,
        out: &mut Requests,
    ) -> Result<Option<usize>, ProtocolError> {
        if self.missing == 0 {
            match self.count(buf, start, limits)? {
                None => return Ok(None),
                Some((0, next)) => return Ok(Some(next)),
                Some((count, next)) => {
                    self.missing = count;
                    self.cursor = next - start;
                }
            }
        }
        while self.missing > 0 {
            let Some((range, end)) = self.argument(buf, start, limits)? else {
                return Ok(None);
            };
            self.partial.push(range);
            self.missing -= 1;
            self.cursor = end + 2;
        }
        let end = start + self.cursor;
        self.complete(start, out);
        Ok(Some(end))
    }

    /// Parses the line `*<count>` at `start`. Returns the number of arguments and the offset of the
    /// first.
    fn count(
        &mut self,
        buf: &[u8],
        start: usize,
        limits: &Limits,
    ) -> Result<Option<(usize, usize)>, ProtocolError> {
        let too_big = ProtocolError::TooBigMultibulkCount;
        let Some(end) = self.line(buf, start, limits, too_big)? else {
            return Ok(None);
        };
        let count = decimal(&buf[start + 1..end])
            .filter(|&count| count <= i64::try_from(limits.max_args).unwrap_or(i64::MAX))
            .ok_or(ProtocolError::InvalidMultibulkLength)?;
        if !limits.allows_args(count) {
            return Err(ProtocolError::UnauthenticatedMultibulkLength);
        }
        Ok(Some((count.max(0) as usize, end + 2)))
    }

    /// Parses the argument at `cursor`. Returns it as a range relative to the request, and its
    /// end in the buffer, if it is complete.
    fn argument(
        &mut self,
        buf: &[u8],
        start: usize,
        limits: &Limits,
    ) -> Result<Option<(ArgRange, usize)>, ProtocolError> {
        if let Some(large) = self.large.take_if(|it| it.arrived() > 0) {
            assert!(large.missing() == 0, "an argument is partly set aside");
            self.shared_bytes += large.len;
            self.shared.push(without_padding(large.bytes));
            return Ok(Some((ArgRange::shared(self.shared.len() - 1), large.from)));
        }
        self.large = None;
        let at = start + self.cursor;
        let (bytes, data) = match fast::length(buf, at) {
            Some((bytes, data)) if buf[at] == b'$' => {
                // An earlier search may have stopped within this line.
                self.scanned = 0;
                (i64::from(bytes), data)
            }
            _ => match self.length(buf, at, limits)? {
                Some(length) => length,
                None => return Ok(None),
            },
        };
        if bytes < 0 || bytes as u64 > limits.max_bulk_bytes as u64 {
            return Err(ProtocolError::InvalidBulkLength);
        }
        if !limits.allows_bulk(bytes) {
            return Err(ProtocolError::UnauthenticatedBulkLength);
        }
        let from = data - start;
        let to = from.saturating_add(bytes as usize);
        let least = to
            .saturating_add(2)
            .saturating_add(self.shared_bytes)
            .saturating_add((self.missing - 1) * MIN_ARG_BYTES);
        if least > MAX_REQUEST_BYTES {
            return Err(ProtocolError::TooBigRequest);
        }
        if buf.len() - start < to + 2 {
            self.worth = to + 2;
            self.wanted = least;
            self.large = (to - from >= LARGE_BYTES).then(|| LargeArgument {
                from,
                len: to - from,
                bytes: Vec::new(),
            });
            return Ok(None);
        }
        Ok(Some((ArgRange::new(from, to), to)))
    }

    /// Parses the line `$<length>` at `at`. Returns the length and the offset of the bytes.
    #[cold]
    fn length(
        &mut self,
        buf: &[u8],
        at: usize,
        limits: &Limits,
    ) -> Result<Option<(i64, usize)>, ProtocolError> {
        let too_big = ProtocolError::TooBigBulkCount;
        let Some(end) = self.line(buf, at, limits, too_big)? else {
            return Ok(None);
        };
        if buf[at] != b'$' {
            return Err(ProtocolError::ExpectedBulk(buf[at]));
        }
        let bytes = decimal(&buf[at + 1..end]).ok_or(ProtocolError::InvalidBulkLength)?;
        Ok(Some((bytes, end + 2)))
    }

    /// Adds the finished request to `out` and resets the parser.
    fn complete(&mut self, start: usize, out: &mut Requests) {
        let moved = |r: &ArgRange| match r.shared_index() {
            Some(index) => ArgRange::shared(out.shared.len() + index),
            None => ArgRange::new(start + r.start as usize, start + r.end as usize),
        };
        out.ranges.extend(self.partial.iter().map(moved));
        out.shared.append(&mut self.shared);
        self.shared_bytes = 0;
        out.finish();
        self.partial.clear();
        self.partial.shrink_to(KEPT_RANGES);
        self.cursor = 0;
        self.scanned = 0;
        self.worth = 0;
        self.wanted = 0;
    }

    /// Offset of the carriage return that ends the line at `at`, if the byte behind it has arrived,
    /// too. As in Redis, that may be any byte.
    fn line(
        &mut self,
        buf: &[u8],
        at: usize,
        limits: &Limits,
        too_big: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let Some(end) = self.find(b'\r', buf, at, limits, too_big)? else {
            return Ok(None);
        };
        if end + 2 > buf.len() {
            self.scanned = end - at;
            return Ok(None);
        }
        Ok(Some(end))
    }

    /// Searches for the byte that ends the line at `at`, from where the last search stopped.
    fn find(
        &mut self,
        terminator: u8,
        buf: &[u8],
        at: usize,
        limits: &Limits,
        too_big: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        // The terminator may lie right behind the longest line.
        let horizon = at
            .saturating_add(limits.max_inline_bytes)
            .saturating_add(1)
            .min(buf.len());
        let from = (at + self.scanned).min(horizon);
        self.worth = 0;
        self.wanted = 0;
        match memchr(terminator, &buf[from..horizon]) {
            Some(found) => {
                self.scanned = 0;
                Ok(Some(from + found))
            }
            None if horizon - at > limits.max_inline_bytes => Err(too_big),
            None => {
                self.scanned = horizon - at;
                Ok(None)
            }
        }
    }
}

/// A decimal number as Redis writes and reads it: no plus sign, no leading zero, no space.
fn decimal(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    digits.iter().try_fold(0i64, |n, &byte| {
        let digit = i64::from(byte.wrapping_sub(b'0'));
        let n = n.checked_mul(10).filter(|_| digit <= 9)?;
        if negative {
            n.checked_sub(digit)
        } else {
            n.checked_add(digit)
        }
    })
}

#[cfg(test)]
mod tests;
