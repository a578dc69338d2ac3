//! The tokens of compact text: a bracket, a comma, a scalar, or a name with its colon.
//!
//! A string has one spelling, with only the escapes that JSON demands. So equal strings have equal
//! bytes, and are compared without decoding them.

use std::borrow::Cow;

/// The length of the first token; 0 only for an empty text.
#[inline]
pub(crate) fn first_len(text: &[u8]) -> usize {
    match text.first() {
        None => 0,
        Some(b'"') => {
            let end = string_end(text, 1);
            end + usize::from(text.get(end) == Some(&b':'))
        }
        Some(b'[' | b']' | b'{' | b'}' | b',') => 1,
        Some(_) => {
            let end = text.iter().position(|it| matches!(it, b',' | b']' | b'}'));
            end.unwrap_or(text.len())
        }
    }
}

/// The offset behind the quote that ends the string around `at`.
#[inline]
fn string_end(text: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    // Most strings are too short for a call of `memchr` to pay.
    while let Some(word) = text.get(at..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        let marks = |byte: u8| {
            let other = word ^ (ONES * u64::from(byte));
            other.wrapping_sub(ONES) & !other & (ONES << 7)
        };
        let found = marks(b'"') | marks(b'\\');
        if found == 0 {
            at += 8;
            continue;
        }
        at += found.trailing_zeros() as usize / 8;
        if text[at] == b'"' {
            return at + 1;
        }
        at += 2;
    }
    while let Some(byte) = text.get(at) {
        at += 1 + usize::from(*byte == b'\\');
        if *byte == b'"' {
            break;
        }
    }
    at.min(text.len())
}

/// All tokens with their offsets.
#[inline]
pub(crate) fn all(text: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let start = end;
        end += first_len(&text[start..]);
        (end > start).then(|| (start, &text[start..end]))
    })
}

/// What is between the quotes, if the token is a name.
#[inline]
pub(crate) fn as_name(token: &[u8]) -> Option<&[u8]> {
    match token {
        [b'"', name @ .., b'"', b':'] => Some(name),
        _ => None,
    }
}

/// The token of a name that is spelled like this.
pub(crate) fn name(escaped: &[u8]) -> Vec<u8> {
    [b"\"", escaped, b"\":"].concat()
}

/// Appends a string with its quotes.
pub fn put_string(string: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(&escape(string));
    out.push(b'"');
}

/// The spelling of a string, without quotes.
pub(crate) fn escape(string: &str) -> Cow<'_, [u8]> {
    let is_special = |byte| matches!(byte, ..b' ' | b'"' | b'\\');
    // Without an early exit, the compiler looks at many bytes at once.
    if !string.bytes().fold(false, |any, it| any | is_special(it)) {
        return Cow::Borrowed(string.as_bytes());
    }
    let mut quoted = serde_json::to_vec(string).expect("memory takes any string");
    quoted.pop();
    quoted.remove(0);
    Cow::Owned(quoted)
}

/// The UTF-8 bytes of a string or a name.
pub(crate) fn decode(token: &[u8]) -> Cow<'_, [u8]> {
    match token.strip_suffix(b":").unwrap_or(token) {
        [_, plain @ .., _] if memchr::memchr(b'\\', plain).is_none() => Cow::Borrowed(plain),
        quoted => {
            let decoded: String = serde_json::from_slice(quoted).unwrap_or_default();
            Cow::Owned(decoded.into_bytes())
        }
    }
}
