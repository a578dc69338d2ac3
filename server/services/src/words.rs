//! Arguments of commands as text for people.

/// Quotes a word if it is empty, or has anything but visible characters.
#[must_use]
pub fn shown_word(word: &[u8]) -> String {
    let Ok(text) = str::from_utf8(word) else {
        return format!("\"{}\"", word.escape_ascii());
    };
    let quoted = format!("{text:?}");
    match quoted.len() > text.len() + 2 || text.contains(' ') || text.is_empty() {
        true => quoted,
        false => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_words_are_left_as_they_are() {
        let words = ["käse:1".as_bytes(), b"", b"a b", b"\x1b[2J", b"\xff"];
        let shown = ["käse:1", r#""""#, r#""a b""#, r#""\u{1b}[2J""#, r#""\xff""#];
        assert_eq!(words.map(shown_word), shown);
    }
}
