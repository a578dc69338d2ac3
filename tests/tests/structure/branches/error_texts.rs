//! Only `frame::ErrorCode` and `frame::KnownError` interpret the text of an error.

use super::find::{Branch, Form, branches, words};
use super::{Exception, SOURCES, Source, check};

pub(super) const EXCEPTIONS: &[Exception] = &[
    (
        "server/src/status/problems/reachability.rs",
        "The planner's reason comes as text, and only decides whether a problem is shown twice.",
    ),
    (
        "server/state_machine/src/commands/internal/cross_group/joint/source.rs",
        "It compares a reply with the very constant from which it was written.",
    ),
];

/// The module that interprets errors. Its `match` has the codes.
const HOME: &str = "frame/src/error_code";

/// Names of variables and fields that hold an error.
const ERROR_NAMES: [&str; 6] = ["error", "err", "failure", "reason", "refusal", "why"];

#[test]
fn no_branch_is_on_the_text_of_an_error() {
    let codes = codes(&SOURCES);
    let advice = "use `ErrorCode` or `KnownError`, or compare errors as values";
    check(
        &SOURCES,
        EXCEPTIONS,
        |it| offending_lines(it, &codes),
        advice,
    );
}

fn codes(sources: &[Source]) -> Vec<String> {
    let home = sources.iter().filter(|it| it.path.starts_with(HOME));
    let matches = home.flat_map(|it| branches(&it.tokens));
    let texts = matches
        .filter(|it| it.form == Form::Match)
        .flat_map(|it| it.texts);
    texts.collect()
}

fn offending_lines(source: &Source, codes: &[String]) -> Vec<usize> {
    let branches = branches(&source.tokens).into_iter();
    let found = branches.filter(|it| !source.path.starts_with(HOME) && is_on_text(it, codes));
    found.map(|it| it.line).collect()
}

fn is_on_text(branch: &Branch, codes: &[String]) -> bool {
    // Taking off the general beginning, to pass the rest on, decides nothing.
    if branch.form == Form::List || branch.texts == ["ERR "] || branch.texts == ["error: "] {
        return false;
    }
    let (is_search, [left, right]) = (branch.form == Form::Search, &branch.sides);
    let has_code = |text: &String| {
        let first = text.trim_start_matches('-').split(' ').next().unwrap();
        // A word alone may be a command, such as `EXISTS`.
        codes.iter().any(|it| it == first) && (is_search || text != first)
            || is_search && left.contains("repl") && text.starts_with('-') && is_constant(first)
    };
    let is_error = |side: &str| words(side).any(|it| ERROR_NAMES.contains(&it));
    let is_printed = |side: &str| side.contains(".to_string()");
    let is_printed_error = |side: &str| {
        let first = words(side).next().unwrap_or_default();
        is_printed(side) && (is_error(side) || is_constant(first) || first.ends_with("Error"))
    };
    // The names in patterns are only given to the parts of a value.
    let compared = &branch.sides[..if branch.form == Form::Match { 1 } else { 2 }];
    let has_side = |is_meant: &dyn Fn(&str) -> bool| compared.iter().any(|it| is_meant(it));
    let has_letters = |text: &String| text.replace("\\r\\n", "").contains(char::is_alphabetic);
    let has_words = branch.texts.iter().any(has_letters);
    branch.texts.iter().any(has_code)
        || has_side(&is_printed_error)
        || has_side(&is_error) && (has_words || has_side(&is_printed))
        || is_search && is_printed(left) && has_words
        || is_search && is_error(left) && is_constant(right)
}

fn is_constant(word: &str) -> bool {
    word.starts_with(char::is_uppercase) && word.chars().all(|it| it.is_uppercase() || it == '_')
}

#[test]
fn texts_of_errors_are_told_from_other_texts_and_from_values() {
    let codes = codes(&SOURCES);
    let is_found = |code| !offending_lines(&Source::new("a.rs", code), &codes).is_empty();
    for code in [
        r#"reply.starts_with(b"-CLUSTERDOWN")"#,
        r#"reply.starts_with(b"-NEWCODE")"#,
        r#"it.starts_with("NOGROUP")"#,
        r#"text == "ERR not enough memory""#,
        r#"match text { "OOM no room" => 1, _ => 0 }"#,
        r#"unmet.reason.contains("is waited for")"#,
        r#"it.to_string().contains("This port is for TLS")"#,
        r#"let text = error.to_string(); text.ends_with("gone")"#,
        "error.contains(SECRETS_DIFFER)",
        "error.to_string() == other.to_string()",
        "it == TOO_LONG.to_string().as_bytes()",
        "it == JsonError::NoMatch.to_string().as_bytes()",
        "reason == Refusal::Attempt(prefix).to_string()",
    ] {
        assert!(is_found(code), "{code}");
    }
    for code in [
        r#"reply.starts_with(b"-")"#,
        r#"reply.starts_with(b"+OK\r\n")"#,
        r#"word == b"EXISTS""#,
        r#"error.strip_prefix("ERR ")"#,
        r#"out.error("ERR no such key")"#,
        r#"match error { Full => out.error("OOM no room"), _ => {} }"#,
        "error == CommandError::REPLY_TOO_LONG",
        "ErrorCode::of(&error.to_string()) == ErrorCode::Busy",
        "known == Some(&rule.to_string())",
    ] {
        assert!(!is_found(code), "{code}");
    }
}
