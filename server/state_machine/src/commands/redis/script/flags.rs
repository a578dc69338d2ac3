//! The shebang line of scripts and libraries.

use std::borrow::Cow;

use bailiwick_ids::{Feature, Level};
use bailiwick_lua::flags::{ALLOW_OOM, BAD_NAME, NO_WRITES, bit_of, checked_name};

use crate::commands::CommandError;

/// Checks whether a script or function with these flags may run while memory is short. Without
/// flags, its commands are checked instead.
///
/// # Errors
/// It may not.
pub(super) fn check_memory(flags: Option<u32>, is_short: bool) -> Result<(), CommandError> {
    match flags {
        Some(flags) if is_short && flags & (NO_WRITES | ALLOW_OOM) == 0 => Err(CommandError::text(
            "OOM allow-oom flag is not set on the script, can not run it when used memory > \
             'maxmemory'",
        )),
        _ => Ok(()),
    }
}

/// A text split into shebang and body. The body keeps the line break, so that line numbers stay
/// correct.
pub(super) struct ScriptParts<'a> {
    pub(super) words: Vec<&'a [u8]>,
    pub(super) body: &'a [u8],
}

/// Takes the first line off a text that begins with `#!`; `None` if it has no second one.
fn split(text: &[u8]) -> Option<ScriptParts<'_>> {
    let end = text.iter().position(|byte| *byte == b'\n')?;
    let (line, body) = text.split_at(end);
    let words = line.split(u8::is_ascii_whitespace);
    Some(ScriptParts {
        words: words.filter(|word| !word.is_empty()).collect(),
        body,
    })
}

/// Returns the body of a script and its flags; `None` if it declares none.
pub(super) fn of_script(text: &[u8], level: Level) -> Result<(&[u8], Option<u32>), CommandError> {
    if !text.starts_with(b"#!") {
        return Ok((text, None));
    }
    let invalid = CommandError::text("ERR Invalid script shebang");
    let split = split(text).ok_or_else(|| invalid.clone())?;
    let (engine, options) = split.words.split_first().ok_or(invalid)?;
    if *engine != b"#!lua" {
        let engine = lossy(engine);
        let text = format!("ERR Unexpected engine in script shebang: {engine}");
        return Err(CommandError::composed(text));
    }
    let mut flags = 0;
    for option in options {
        let Some(names) = option.strip_prefix(b"flags=") else {
            let text = format!("ERR Unknown lua shebang option: {}", lossy(option));
            return Err(CommandError::composed(text));
        };
        if names.is_empty() && level.has(Feature::SCRIPT_API_7_2) {
            continue;
        }
        for name in names.split(|byte| *byte == b',') {
            flags |= bit_of(name, level).ok_or_else(|| {
                let text = format!("ERR Unexpected flag in script shebang: {}", lossy(name));
                CommandError::composed(text)
            })?;
        }
    }
    Ok((split.body, Some(flags)))
}

/// Returns the body and the name of a library.
pub(super) fn of_library(code: &[u8]) -> Result<(&[u8], String), CommandError> {
    if !code.starts_with(b"#!") {
        return Err(CommandError::text("ERR Missing library metadata"));
    }
    let invalid = CommandError::text("ERR Invalid library metadata");
    let split = split(code).ok_or_else(|| invalid.clone())?;
    let (engine, options) = split.words.split_first().ok_or(invalid)?;
    let mut name = None;
    for option in options {
        let Some(given) = option.strip_prefix(b"name=") else {
            let text = format!("ERR Invalid metadata value given: {}", lossy(option));
            return Err(CommandError::composed(text));
        };
        if name.replace(unquoted(given)).is_some() {
            let text = "ERR Invalid metadata value, name argument was given multiple times";
            return Err(CommandError::text(text));
        }
    }
    let name = name.ok_or(CommandError::text("ERR Library name was not given"))?;
    let name = checked_name(name).ok_or(CommandError::text(BAD_NAME))?;
    if !engine[2..].eq_ignore_ascii_case(b"lua") {
        let text = format!("ERR Engine '{}' not found", lossy(&engine[2..]));
        return Err(CommandError::composed(text));
    }
    Ok((split.body, name))
}

/// Removes the quotation marks around a word, if there are any.
fn unquoted(word: &[u8]) -> &[u8] {
    match word {
        [b'"', inner @ .., b'"'] | [b'\'', inner @ .., b'\''] => inner,
        _ => word,
    }
}

fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}
