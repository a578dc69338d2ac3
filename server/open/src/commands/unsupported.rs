//! Why open prefixes lack a command.

use bailiwick_state_machine::commands::CommandError;

/// The error for a command that has no handler.
pub(super) fn error(name: &[u8]) -> CommandError {
    let name = name[..name.len().min(64)]
        .to_ascii_uppercase()
        .escape_ascii()
        .to_string();
    CommandError::composed(format!(
        "ERR {name} is not available in an open prefix: {}. Use a strong prefix for this key",
        reason(&name)
    ))
}

fn reason(name: &str) -> &'static str {
    let begins = |starts: &[&str]| starts.iter().any(|it| name.starts_with(it));
    let has = |parts: &[&str]| parts.iter().any(|it| name.contains(it));
    if begins(&["EVAL", "FCALL", "WATCH", "MULTI", "EXEC"]) {
        "scripts and transactions need one order of all writes"
    } else if begins(&["JSON."]) {
        "changes to parts of a document do not merge"
    } else if begins(&["BF.", "CF.", "CMS.", "TOPK.", "TDIGEST."]) {
        "filters and sketches that were written apart do not merge"
    } else if name == "RESTORE" {
        "it works only outside MULTI"
    } else if name.ends_with("NX") || has(&["IFEQ", "FENCE", "LOCK", "DELEX"]) {
        "its condition could hold on two nodes at once"
    } else if name != "LCS" && begins(&["L", "RP", "BL", "BR", "X"]) {
        "lists and streams need one order of all writes"
    } else if has(&["POP"]) {
        "two nodes could hand out the same element"
    } else if has(&[
        "STORE", "MOVE", "RENAME", "COPY", "UNION", "INTER", "DIFF", "LCS",
    ]) {
        "its keys have different owners, and cannot be used in one step"
    } else if has(&["FLOAT"]) {
        "only whole numbers add up exactly"
    } else if has(&["BIT", "SETRANGE", "APPEND", "PF"]) {
        "changes to parts of a string do not merge"
    } else {
        "it has no rule for values that were written apart"
    }
}
