//! Text files written by people, in whatever encoding their editor used.
//!
//! The formats of this program's files are defined on UTF-8. Editors put a byte-order mark in
//! front, or save "Unicode" as UTF-16; a file is decoded if it marks its encoding or can be nothing
//! else. A file in another encoding is refused with the line in which that shows, because the
//! encoding cannot be determined. Lines may end in `\n`, in `\r\n`, which is left to the reader of
//! the text, or in `\r`.

use std::io;
use std::path::Path;

/// Reason why a file cannot be read as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}; save the file as UTF-8")]
pub struct NotText {
    /// Line number, counted from 1.
    pub line: usize,
    /// Evidence that it is not text.
    pub reason: String,
}

/// Returns the bytes of a file as UTF-8 if it marks its encoding; otherwise as they are, without a
/// mark.
///
/// # Errors
/// The file is in UTF-16 and damaged.
pub fn decode(bytes: Vec<u8>) -> Result<Vec<u8>, NotText> {
    let big = |pair: &[u8; 2]| u16::from_be_bytes(*pair);
    let little = |pair: &[u8; 2]| u16::from_le_bytes(*pair);
    let mut text = match &*bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => rest.to_vec(),
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, little)?,
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, big)?,
        // Text contains no zero characters.
        [first, 0, ..] if *first != 0 => from_utf16(&bytes, little)?,
        [0, second, ..] if *second != 0 => from_utf16(&bytes, big)?,
        _ => bytes,
    };
    // Lines that all end in `\r`, as on old Macs, would be read as one line, which a leading
    // comment would hide.
    if !text.contains(&b'\n') {
        let ends = text.iter_mut().filter(|byte| **byte == b'\r');
        ends.for_each(|byte| *byte = b'\n');
    }
    Ok(text)
}

/// The text of a file.
///
/// # Errors
/// It cannot be read.
pub fn read(path: &Path) -> io::Result<Result<String, NotText>> {
    let text = decode(std::fs::read(path)?);
    Ok(text.and_then(to_text))
}

/// Text in UTF-8.
///
/// # Errors
/// The text is in another encoding; the error says where that shows.
pub fn to_text(bytes: Vec<u8>) -> Result<String, NotText> {
    String::from_utf8(bytes).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        let bytes = error.as_bytes();
        NotText {
            line: line_of(&bytes[..at]),
            reason: format!("byte 0x{:02x} is not in UTF-8", bytes[at]),
        }
    })
}

fn from_utf16(bytes: &[u8], unit: impl Fn(&[u8; 2]) -> u16) -> Result<Vec<u8>, NotText> {
    let (pairs, rest) = bytes.as_chunks();
    let units = pairs.iter().map(unit);
    let mut text = String::new();
    for decoded in char::decode_utf16(units) {
        match decoded {
            Ok(letter) => text.push(letter),
            Err(_) => return Err(damaged(&text)),
        }
    }
    if rest.is_empty() {
        Ok(text.into_bytes())
    } else {
        Err(damaged(&text))
    }
}

fn damaged(text: &str) -> NotText {
    NotText {
        line: line_of(text.as_bytes()),
        reason: "the text is in UTF-16 and damaged".to_owned(),
    }
}

/// Number of the line that follows these bytes.
fn line_of(before: &[u8]) -> usize {
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}

/// Describes a syntax error of a TOML file in one line, with advice for common mistakes.
#[must_use]
pub fn toml_fault(error: &toml_edit::TomlError, text: &str) -> String {
    let message = error.message().replace('\n', ", ");
    let before = text.get(..error.span().map_or(0, |span| span.start));
    let start = before
        .and_then(|before| before.rfind('\n'))
        .map_or(0, |at| at + 1);
    let line = text[start..]
        .lines()
        .next()
        .unwrap_or_default()
        .trim_ascii();
    let is_bare = |value: &str| {
        let value = value.trim();
        !value.starts_with(['"', '\'', '[', '{'])
            && !value.contains('#')
            && value.parse::<toml_edit::Value>().is_err()
    };
    let advice = match line.split_once('=') {
        _ if line.contains('\u{a0}') => "the line has a non-breaking space; replace it",
        Some((_, value)) if is_bare(value) => "text needs quotes, as in name = \"value\"",
        None if line.starts_with(char::is_alphabetic) => {
            "the file is TOML: name = \"value\"; a redis.conf is given as the first argument"
        }
        _ => return message,
    };
    format!("{message} ({advice})")
}

/// Splits the text of a secret or key into the one in use, and those that are only accepted. Each of
/// the latter begins a line with the word `accept`. A line break alone separates nothing, since
/// `openssl rand -base64` wraps its output.
#[must_use]
pub fn split_keys(text: &str) -> (&str, Vec<&str>) {
    const MARKER: &str = "accept";
    let (mut keys, mut key_start, mut line_start) = (Vec::new(), 0, 0);
    for line in text.split_inclusive('\n') {
        let first_word = line.split_whitespace().next().unwrap_or_default();
        if first_word
            .trim_end_matches(':')
            .eq_ignore_ascii_case(MARKER)
        {
            keys.push(&text[key_start..line_start]);
            key_start = line_start + line.len() - line.trim_start().len() + first_word.len();
        }
        line_start += line.len();
    }
    keys.push(&text[key_start..]);
    (keys.remove(0), keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_mistakes_in_toml_get_advice() {
        for (text, advice) in [
            ("a = 1\nb = no", "needs quotes"),
            ("port 6379", "is TOML"),
            ("a\u{a0}= 1", "non-breaking"),
        ] {
            let error = text.parse::<toml_edit::DocumentMut>().unwrap_err();
            assert!(toml_fault(&error, text).contains(advice), "{text}");
        }
    }

    const TEXT: &str = "a = \"\u{e4}\"\r\nb = \"\u{1f600}\"\n";

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn what_editors_save_is_one_text() {
        let marked = format!("\u{feff}{TEXT}");
        for saved in [
            TEXT.into(),
            marked.clone().into(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(TEXT, u16::to_le_bytes),
            utf16(TEXT, u16::to_be_bytes),
        ] {
            assert_eq!(decode(saved).unwrap(), TEXT.as_bytes());
        }
        assert_eq!(decode(b"# a\rb\r".to_vec()).unwrap(), b"# a\nb\n");
    }

    #[test]
    fn another_encoding_is_named_with_its_line() {
        let error = to_text(b"a\nb\n\xe4".to_vec()).unwrap_err();
        assert_eq!(error.line, 3);
        assert_eq!(
            error.to_string(),
            "byte 0xe4 is not in UTF-8; save the file as UTF-8"
        );
        let mut cut = utf16("a\nbc", u16::to_le_bytes);
        cut.pop();
        assert_eq!(decode(cut).unwrap_err().line, 2);
    }
}
