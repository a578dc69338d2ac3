//! The fast path of the request parser: small multibulk requests that have arrived completely.
//!
//! Owns no rule and no error. It reads a request of up to 99 arguments straight from the bytes. At
//! the first unexpected byte it undoes its changes and reports nothing, and the parser takes the
//! request from its start. Whatever it accepts, the parser would accept too, with the same result.

use crate::{ArgRange, LARGE_BYTES, Limits, Requests};

/// Returns the arguments of the first request in `buf`, as far as they have arrived. Only a guess
/// for prefetching, as the request may be malformed.
#[inline]
pub fn peek_arguments(buf: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (count, mut at) = length(buf, 0).unwrap_or_default();
    (0..count).map_while(move |_| {
        let (bytes, start) = length(buf, at)?;
        at = start + bytes as usize + 2;
        buf.get(start..at - 2)
    })
}

/// Whether `buf` has the length of a large argument of its first request. Only a guess, too.
#[must_use]
pub fn announces_large_argument(buf: &[u8]) -> bool {
    let (count, mut at) = length(buf, 0).unwrap_or_default();
    let mut lengths = (0..count).map_while(|_| {
        let (bytes, start) = length(buf, at)?;
        at = start + bytes as usize + 2;
        Some(bytes as usize)
    });
    lengths.any(|bytes| bytes >= LARGE_BYTES)
}

/// Appends the multibulk request at `start` to `out` and returns where it ends, if it is
/// complete, well-formed and of ordinary size.
#[inline]
pub(crate) fn multibulk(
    buf: &[u8],
    start: usize,
    limits: &Limits,
    out: &mut Requests,
) -> Option<usize> {
    if buf[start] != b'*' {
        return None;
    }
    let (count, mut at) = length(buf, start)?;
    if !(1..=99).contains(&count)
        || count as usize > limits.max_args
        || !limits.allows_args(count.into())
    {
        return None;
    }
    let first = out.ranges.len();
    out.ranges.reserve(count as usize);
    for _ in 0..count {
        match argument(buf, at, limits) {
            Some(range) => {
                out.ranges.push(range);
                at = range.end as usize + 2;
            }
            None => {
                out.ranges.truncate(first);
                return None;
            }
        }
    }
    out.finish();
    Some(at)
}

#[inline(always)]
fn argument(buf: &[u8], at: usize, limits: &Limits) -> Option<ArgRange> {
    if *buf.get(at)? != b'$' {
        return None;
    }
    let (bytes, data) = length(buf, at)?;
    let end = data + bytes as usize;
    let fits = end + 2 <= buf.len();
    let allowed = bytes as usize <= limits.max_bulk_bytes && limits.allows_bulk(bytes.into());
    (fits && allowed).then(|| ArgRange::new(data, end))
}

/// Reads a number of up to nine digits behind the type byte at `at`, and its line end.
/// Returns the number and the offset behind the line.
#[inline(always)]
pub(crate) fn length(buf: &[u8], at: usize) -> Option<(u32, usize)> {
    let digits = buf.get(at + 1..)?;
    let first = u32::from(digits.first()?.wrapping_sub(b'0'));
    if first > 9 {
        return None;
    }
    let mut number = first;
    let mut n = 1;
    loop {
        let digit = u32::from(digits.get(n)?.wrapping_sub(b'0'));
        if digit > 9 {
            break;
        }
        // A leading zero is malformed, and ten digits may overflow.
        if number == 0 || n == 9 {
            return None;
        }
        number = number * 10 + digit;
        n += 1;
    }
    (digits[n] == b'\r' && digits.len() >= n + 2).then_some((number, at + n + 3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_seen_as_they_arrive_and_only_those_of_the_first_request() {
        let requests = b"*2\r\n$3\r\nGET\r\n$2\r\nk1\r\n*1\r\n$4\r\nPING\r\n";
        for len in 0..=requests.len() {
            let seen: Vec<_> = peek_arguments(&requests[..len]).collect();
            let arrived = usize::from(len >= 11) + usize::from(len >= 19);
            assert_eq!(seen, [&b"GET"[..], b"k1"][..arrived], "{len} bytes");
        }
        assert_eq!(peek_arguments(b"GET k\r\n").count(), 0);
    }

    proptest::proptest! {
        /// Clients are peeked at before they have authenticated.
        #[test]
        fn peeking_stays_within_any_bytes(text in "([*$]?-?[0-9]{0,11}(\r\n|\r)?[a-z]{0,3}){0,8}") {
            let seen: usize = peek_arguments(text.as_bytes()).map(<[u8]>::len).sum();
            proptest::prop_assert!(seen <= text.len());
        }
    }
}
