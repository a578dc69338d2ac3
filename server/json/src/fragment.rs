//! *Fragments*: the chunks of a divided string, so that appending to it copies only the last one.
//!
//! A fragment holds nothing but a part of one string, and is cut between escapes. It needs no mark:
//! any other chunk of its length is one whole token.

use std::ops::{Range, RangeInclusive};

use memchr::memchr;

pub(crate) const FRAGMENT_MIN_BYTES: usize = 6 * 1024 + 1;
/// Two fit into a page.
const FRAGMENT_BYTES: usize = 8160;
pub(crate) const FRAGMENT_SIZES: RangeInclusive<usize> =
    FRAGMENT_MIN_BYTES..=FRAGMENT_BYTES + FRAGMENT_MIN_BYTES;

/// Whether the text of a chunk is a fragment.
#[inline]
pub(crate) fn is_fragment(text: &[u8]) -> bool {
    FRAGMENT_SIZES.contains(&text.len())
        && !(text[0] == b'"' && ends_string(text.strip_suffix(b":").unwrap_or(text)))
}

/// Divides a string, or a last fragment that has grown. A short text stays whole.
pub(crate) fn divide(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let len = match text.len() > *FRAGMENT_SIZES.end() {
            true => escapes(&text[..FRAGMENT_BYTES])
                .find(|it| it.end > FRAGMENT_BYTES)
                .map_or(FRAGMENT_BYTES, |it| it.start),
            false => text.len(),
        };
        text.split_off(..len).filter(|it| !it.is_empty())
    })
}

/// The number of UTF-8 bytes that a fragment stands for. Compact text escapes only single bytes.
pub(crate) fn decoded_len(text: &[u8]) -> usize {
    let quotes = usize::from(text[0] == b'"') + usize::from(ends_string(text));
    text.len() - quotes - escapes(text).map(|it| it.len() - 1).sum::<usize>()
}

/// Whether the last byte is a quote that is not escaped.
fn ends_string(text: &[u8]) -> bool {
    text.strip_suffix(b"\"").is_some_and(|rest| {
        let backslashes = rest.iter().rev().take_while(|it| **it == b'\\');
        backslashes.count().is_multiple_of(2)
    })
}

/// The last one may reach beyond the text.
fn escapes(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let start = end + memchr(b'\\', text.get(end..)?)?;
        end = match text.get(start + 1) {
            Some(b'u') => start + r"\u0000".len(),
            _ => start + r"\n".len(),
        };
        Some(start..end)
    })
}
