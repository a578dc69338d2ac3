//! Requests as ranges into the buffer they were read into.
//!
//! Owns the record of where arguments lie, but no argument bytes, so extracting a request from a
//! buffer copies nothing, and a value is copied once, when it is stored. A large argument may
//! instead have a buffer of its own, which whoever stores it can share. It only fails by a panic,
//! for an argument that does not exist or a buffer other than the parsed one: both are mistakes of
//! the calling code, never of a client.

use std::ops::Index;

use bytes::Bytes;

use crate::{LARGE_BYTES, SHARED_MIN_BYTES, copy_large};

/// Room with which a composed request begins, so that its buffers need not grow step by step.
const USUAL_REQUEST_BYTES: usize = 128;
const USUAL_ARGS: usize = 16;

/// Capacity that [`Requests`] keeps over [`Requests::clear`]. One huge request must not pin
/// its megabytes for as long as the connection lives.
const KEPT_RANGES: usize = 16 * 1024;

/// A batch whose arguments are shorter on average is not worth [`Requests::share_long`].
const SHARING_MEAN_BYTES: usize = 512;

/// A half-open byte range in the buffer that was parsed.
///
/// Invariant: `start <= end <= buffer length`, unless it is [shared](ArgRange::shared).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArgRange {
    /// Offset of the first byte.
    pub start: u32,
    /// Offset behind the last byte.
    pub end: u32,
}

impl ArgRange {
    /// Stands for the argument with this index among those that are not in the buffer.
    #[must_use]
    pub fn shared(index: usize) -> ArgRange {
        ArgRange {
            start: u32::MAX,
            end: index as u32,
        }
    }

    /// The index of a [shared](ArgRange::shared) argument.
    #[inline]
    pub(crate) fn shared_index(self) -> Option<usize> {
        (self.start > self.end).then_some(self.end as usize)
    }

    /// Makes a range from offsets that the parser has bounded by `u32::MAX`.
    #[inline]
    pub(crate) fn new(start: usize, end: usize) -> ArgRange {
        debug_assert!(start <= end && end <= u32::MAX as usize, "{start}..{end}");
        ArgRange {
            start: start as u32,
            end: end as u32,
        }
    }
}

/// The arguments of one request: a buffer and ranges into it. Copied freely, it owns nothing.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    buf: &'a [u8],
    ranges: &'a [ArgRange],
    shared: &'a [Bytes],
}

impl<'a> Args<'a> {
    /// Combines ranges with the buffer they point into.
    pub fn new(buf: &'a [u8], ranges: &'a [ArgRange]) -> Args<'a> {
        Args::with_shared(buf, ranges, &[])
    }

    /// The same, where some ranges are [shared](ArgRange::shared).
    #[inline]
    pub fn with_shared(buf: &'a [u8], ranges: &'a [ArgRange], shared: &'a [Bytes]) -> Args<'a> {
        Args {
            buf,
            ranges,
            shared,
        }
    }

    /// The buffer of argument `i`, if it has one of its own, which may be kept.
    #[inline]
    pub fn own_buffer(&self, i: usize) -> Option<&'a Bytes> {
        self.shared(i).filter(|it| it.len() >= LARGE_BYTES)
    }

    /// Argument `i`, if it can be passed on without a copy; see [`SHARED_MIN_BYTES`].
    #[inline]
    pub fn shared(&self, i: usize) -> Option<&'a Bytes> {
        self.shared.get(self.ranges.get(i)?.shared_index()?)
    }

    #[inline]
    fn slice(&self, range: &ArgRange) -> &'a [u8] {
        match self.buf.get(range.start as usize..range.end as usize) {
            Some(arg) => arg,
            None => shared_slice(self.shared, *range),
        }
    }

    /// Number of arguments, the command's name included.
    #[inline]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Whether there is no argument.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Argument `i`, if there are that many.
    #[inline]
    pub fn get(&self, i: usize) -> Option<&'a [u8]> {
        self.ranges.get(i).map(|range| self.slice(range))
    }

    /// Argument `i`.
    ///
    /// # Panics
    /// If there are not that many arguments; commands check their arity first.
    #[inline]
    pub fn arg(&self, i: usize) -> &'a [u8] {
        self.slice(&self.ranges[i])
    }

    /// The arguments in order.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let args = *self;
        self.ranges.iter().map(move |range| args.slice(range))
    }

    /// Like [`Args::iter`], with the `N` bytes of the buffer at which each argument begins, if they
    /// contain it. A copy of a fixed size needs no call.
    #[inline]
    pub fn iter_padded<const N: usize>(
        &self,
    ) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8; N]>)> + use<'a, N> {
        let args = *self;
        self.ranges.iter().map(move |range| {
            let arg = args.slice(range);
            let padded = args
                .buf
                .get(range.start as usize..)
                .and_then(<[u8]>::first_chunk);
            (arg, padded.filter(|_| arg.len() <= N))
        })
    }

    /// The first `end` arguments; all if there are fewer.
    #[inline]
    pub fn before(&self, end: usize) -> Args<'a> {
        Args {
            ranges: self.ranges.get(..end).unwrap_or(self.ranges),
            ..*self
        }
    }

    /// The arguments without the first `first`; empty if there are none left.
    #[inline]
    pub fn from(&self, first: usize) -> Args<'a> {
        Args {
            ranges: self.ranges.get(first..).unwrap_or(&[]),
            ..*self
        }
    }
}

impl Index<usize> for Args<'_> {
    type Output = [u8];

    #[inline]
    fn index(&self, i: usize) -> &[u8] {
        self.arg(i)
    }
}

impl std::fmt::Debug for Args<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries(self.iter().map(|arg| arg.escape_ascii().to_string()))
            .finish()
    }
}

#[cold]
#[inline(never)]
fn shared_slice(shared: &[Bytes], range: ArgRange) -> &[u8] {
    &shared[range
        .shared_index()
        .expect("a range lies within its buffer")]
}

/// Requests extracted from one buffer; reused between batches, so that parsing allocates nothing in
/// the steady state.
///
/// Invariant: `ends` never falls, and its last value is at most `ranges.len()`; ranges above it
/// belong to the request that is being parsed.
#[derive(Debug, Default)]
pub struct Requests {
    pub(crate) ranges: Vec<ArgRange>,
    ends: Vec<u32>,
    /// The arguments that are not in the buffer.
    pub(crate) shared: Vec<Bytes>,
    /// See [`Requests::has_inline`].
    pub(crate) has_inline: bool,
}

impl Requests {
    /// Forgets all requests. To be called before the parsed bytes leave the buffer, since
    /// the ranges count from the buffer's start.
    pub fn clear(&mut self) {
        self.ranges.clear();
        self.ends.clear();
        self.shared.clear();
        self.has_inline = false;
        if self.ranges.capacity() > KEPT_RANGES {
            self.ranges.shrink_to(KEPT_RANGES);
        }
        if self.ends.capacity() > KEPT_RANGES {
            self.ends.shrink_to(KEPT_RANGES);
        }
    }

    /// Number of requests.
    #[inline]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there is no request.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The size of the arguments that are not in the buffer.
    #[inline]
    pub fn shared_bytes(&self) -> usize {
        self.shared.iter().map(Bytes::len).sum()
    }

    /// Whether any of them is an inline line of words, as a person types it, or as another
    /// line-based protocol would send it.
    #[inline]
    pub fn has_inline(&self) -> bool {
        self.has_inline
    }

    /// The arguments of request `i`; there is always at least one. `buf` is the buffer as
    /// [`Parser::parse`](crate::Parser::parse) left it.
    ///
    /// # Panics
    /// If there are not that many requests.
    #[inline]
    pub fn args<'a>(&'a self, i: usize, buf: &'a [u8]) -> Args<'a> {
        let start = match i {
            0 => 0,
            _ => self.ends[i - 1] as usize,
        };
        Args {
            buf,
            ranges: &self.ranges[start..self.ends[i] as usize],
            shared: &self.shared,
        }
    }

    /// Adds a request whose arguments are copied to the end of `buf`, the buffer of all others.
    ///
    /// # Panics
    /// If the buffer would reach 4 GiB.
    pub fn push<'a>(&mut self, buf: &mut Vec<u8>, args: impl IntoIterator<Item = &'a [u8]>) {
        if buf.capacity() == 0 {
            buf.reserve(USUAL_REQUEST_BYTES);
            self.ranges.reserve(USUAL_ARGS);
        }
        for arg in args {
            let start = buf.len();
            buf.extend_from_slice(arg);
            assert!(u32::try_from(buf.len()).is_ok(), "requests of 4 GiB");
            self.ranges.push(ArgRange::new(start, buf.len()));
        }
        self.finish();
    }

    /// Makes the long arguments shared ones, if they take most of `buf`, which must hold nothing
    /// but these requests. `buf` is then replaced by one with the other arguments, and returned.
    #[inline]
    pub fn share_long(&mut self, buf: &mut Vec<u8>) -> Option<Bytes> {
        if buf.len() / SHARING_MEAN_BYTES < self.ranges.len() || !self.shared.is_empty() {
            return None;
        }
        let lens = self.ranges.iter().map(|it| (it.end - it.start) as usize);
        let short_bytes: usize = lens.filter(|len| *len < SHARED_MIN_BYTES).sum();
        (short_bytes < buf.len() / 4).then(|| self.replace_buffer(buf, short_bytes))
    }

    fn replace_buffer(&mut self, buf: &mut Vec<u8>, short_bytes: usize) -> Bytes {
        let whole = Bytes::from(std::mem::replace(buf, Vec::with_capacity(short_bytes)));
        for range in &mut self.ranges {
            let arg = &whole[range.start as usize..range.end as usize];
            if arg.len() < SHARED_MIN_BYTES {
                *range = ArgRange::new(buf.len(), buf.len() + arg.len());
                buf.extend_from_slice(arg);
            } else {
                *range = ArgRange::shared(self.shared.len());
                self.shared.push(match arg.len() {
                    ..LARGE_BYTES => whole.slice_ref(arg),
                    _ => copy_large(arg),
                });
            }
        }
        whole
    }

    /// Makes one request of the ranges added since the last one.
    #[inline]
    pub(crate) fn finish(&mut self) {
        // A range stands for at least one byte of a buffer below 4 GiB.
        self.ends.push(self.ranges.len() as u32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn abc() -> (&'static [u8], Vec<ArgRange>) {
        (
            b"a-bb-ccc",
            vec![
                ArgRange::new(0, 1),
                ArgRange::new(2, 4),
                ArgRange::new(5, 8),
            ],
        )
    }

    #[test]
    fn arguments_are_slices_of_the_buffer() {
        let (buf, ranges) = abc();
        let args = Args::new(buf, &ranges);
        assert_eq!(args.len(), 3);
        assert_eq!(&args[1], b"bb");
        assert_eq!(args.arg(2), b"ccc");
        assert_eq!(args.get(3), None);
        assert_eq!(args.iter().len(), 3);
        assert_eq!(args.iter().collect::<Vec<_>>(), [&b"a"[..], b"bb", b"ccc"]);
        assert_eq!(size_of::<Args<'_>>(), 48);
    }

    #[test]
    fn dropping_more_than_all_arguments_leaves_none() {
        let (buf, ranges) = abc();
        let args = Args::new(buf, &ranges);
        assert_eq!(args.from(2).arg(0), b"ccc");
        assert!(args.from(3).is_empty());
        assert!(args.from(9).is_empty());
    }

    #[test]
    fn arguments_that_may_be_kept_do_not_pin_the_read_buffer() {
        let lens = [3, SHARED_MIN_BYTES, SHARED_MIN_BYTES - 1, LARGE_BYTES];
        let words = lens.map(|len| vec![(len % 251) as u8; len]);
        let (mut requests, mut buf) = (Requests::default(), Vec::new());
        requests.push(&mut buf, words.iter().map(Vec::as_slice));
        let whole = requests.share_long(&mut buf).unwrap();
        assert_eq!(buf.len(), lens[0] + lens[2]);
        let args = requests.args(0, &buf);
        assert!(args.iter().eq(words.iter().map(Vec::as_slice)));
        let kept = [1, 3].map(|at| args.own_buffer(at).cloned());
        requests.clear();
        assert!(whole.is_unique() && kept[1].is_some());
    }

    #[test]
    fn a_huge_batch_does_not_pin_its_memory() {
        let mut requests = Requests::default();
        for i in 0..100_000 {
            requests.ranges.push(ArgRange::new(i, i + 1));
            requests.finish();
        }
        requests.clear();
        assert!(requests.ranges.capacity() <= KEPT_RANGES);
        assert!(requests.ends.capacity() <= KEPT_RANGES);
    }
}
