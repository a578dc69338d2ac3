//! Tells from the text of a script whether it may ask its client's node (`answers.rs`).
//!
//! Such a script cannot share an entry with the rest of its pipeline. Queues often have a key or a
//! state named "wait", so places that cannot be the name of a command do not count.

use super::answers::is_question;

/// Whether a script has the name of a question in quotation marks, so that it may call it.
pub(super) fn names_question(text: &[u8]) -> bool {
    // Quotation marks within a string are those of code for `loadstring`.
    let (mut at, mut string_end) = (0, 0);
    while let Some(&byte) = text.get(at) {
        let (before, rest) = text.split_at(at);
        if matches!(byte, b'\'' | b'"') && begins_question(before, rest) {
            return true;
        }
        if at >= string_end {
            if let Some(comment) = rest.strip_prefix(b"--") {
                let line = comment.iter().position(|it| matches!(it, b'\n' | b'\r'));
                at += 2 + long_len(comment).or(line).unwrap_or(comment.len());
                continue;
            }
            string_end = at + long_len(rest).or_else(|| quoted_len(rest)).unwrap_or(0);
        }
        at += 1;
    }
    false
}

/// Whether `rest` begins with a quoted question that is neither compared nor appended to a variable.
fn begins_question(before: &[u8], rest: &[u8]) -> bool {
    let word = rest[1..].iter().take_while(|it| it.is_ascii_alphabetic());
    let end = 1 + word.count();
    if rest.get(end) != Some(&rest[0]) || !is_question(&rest[1..end]) {
        return false;
    }
    let before = before.trim_ascii_end();
    let prefix = before.strip_suffix(b"..").map(<[u8]>::trim_ascii_end);
    let last = prefix.and_then(<[u8]>::last);
    let is_appended = last.is_some_and(|it| it.is_ascii_alphanumeric() || b"_])".contains(it));
    !is_appended && !before.ends_with(b"==") && !before.ends_with(b"~=")
}

/// The length of the string in long brackets with which `text` begins, if it does.
fn long_len(text: &[u8]) -> Option<usize> {
    let signs = text.strip_prefix(b"[")?.iter();
    let level = signs.take_while(|it| **it == b'=').count();
    text.get(level + 1).filter(|it| **it == b'[')?;
    let closing = [b"]", &text[1..=level], b"]"].concat();
    let end = memchr::memmem::find(text, &closing);
    Some(end.map_or(text.len(), |end| end + closing.len()))
}

/// The length of the string in quotation marks with which `text` begins, if it does.
fn quoted_len(text: &[u8]) -> Option<usize> {
    let mark = text.first().filter(|it| matches!(it, b'\'' | b'"'))?;
    let mut at = 1;
    while text.get(at).is_some_and(|byte| byte != mark) {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    Some(at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_comparisons_and_ends_of_keys_name_no_command() {
        for text in [
            "--[[\n KEYS[1] 'wait' key\n]] return 1",
            "--[=[ ]]\n 'wait' ]=] return 1",
            "return 1 -- 'info'",
            "redis.call('llen', prefix .. 'wait', ARGV[1]..\"wait\")",
            "if state == 'wait' or state ~= 'info' then end",
            "--[[",
            "'\\",
        ] {
            assert!(!names_question(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn what_only_looks_like_a_comment_hides_nothing() {
        for text in [
            "-- it's\nredis.call('info')",
            "--[[ x ]] redis.call('info')",
            "--[ x\rredis.call('info')",
            "local s = '--' redis.call('info')",
            "local s = 'a\\'--' redis.call('info')",
            "local s = [[--]] redis.call('info')",
            "loadstring(\"return redis.call('info')\")()",
            "pcall(redis.call, 'info')",
        ] {
            assert!(names_question(text.as_bytes()), "{text}");
        }
    }
}
