//! Names and sizes for people. Prefixes are chosen by users, so their bytes must not be able to
//! control a terminal or reorder the text around them.

use std::fmt::{Display, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Maximum number of names in a sentence.
const NAMED_MAX: usize = 5;

/// Whether a character has no glyph of its own: controls, marks of direction, and the like.
pub(crate) fn is_hidden(char: char) -> bool {
    !matches!(char, '\\' | '\'' | '"') && char.escape_debug().len() > 1
}

/// Returns bytes as text, with `\xff` for what is hidden or not UTF-8.
pub(crate) fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    let escape = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            write!(text, "\\x{byte:02x}").expect("writing to a String does not fail");
        }
    };
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match is_hidden(char) {
                true => escape(&mut text, char.encode_utf8(&mut [0; 4]).as_bytes()),
                false => text.push(char),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text
}

/// Returns a prefix in a form that JSON can carry.
pub(crate) fn prefix_id(prefix: &[u8]) -> String {
    STANDARD.encode(prefix)
}

/// Returns a name that no other prefix has: backslashes are doubled.
pub(super) fn prefix_name(prefix: &[u8]) -> String {
    let parts = prefix.split(|byte| *byte == b'\\').map(printable);
    parts.collect::<Vec<_>>().join("\\\\")
}

/// Formats a size as the console does.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let power = (bytes.max(1).ilog2() as usize / 10).min(UNITS.len() - 1);
    let value = bytes as f64 / (1u64 << (10 * power)) as f64;
    let decimals = usize::from(power > 0 && value < 10.0);
    format!("{value:.decimals$} {}", UNITS[power])
}

/// Joins the first names, and counts the others.
pub(crate) fn list(names: &[impl Display]) -> String {
    let first = names.iter().take(NAMED_MAX).map(ToString::to_string);
    let first = first.collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_visible_characters_stay() {
        for (prefix, name) in [
            ("café:東京 'a\"".as_bytes(), "café:東京 'a\""),
            (b"\x1b[2J\n\x7f", r"\x1b[2J\x0a\x7f"),
            ("\u{9b}\u{202e}".as_bytes(), r"\xc2\x9b\xe2\x80\xae"),
            (b"\xff\\xff", r"\xff\\xff"),
        ] {
            assert_eq!(prefix_name(prefix), name);
            assert_eq!(printable(name.as_bytes()), name);
        }
    }

    #[test]
    fn sizes_have_two_or_more_digits() {
        let sizes = [0, 1023, 1536, 20 << 20, 3 << 50].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "1.5 KiB", "20 MiB", "3072 TiB"]);
    }
}
