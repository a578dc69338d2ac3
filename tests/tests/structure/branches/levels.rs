//! Only the table of features knows what a level has.

use super::find::{Branch, Form, branches, words};
use super::{Exception, SOURCES, Source, check};
use crate::tokens::{Kind, Token};

pub(super) const EXCEPTIONS: &[Exception] = &[];

/// The crate with the levels and their features.
const HOME: &str = "replication/ids/";
/// Lower numbers are levels of something else, such as a tree.
const FIRST_LEVEL: u8 = 5;

#[test]
fn no_level_is_compared_bare() {
    let advice = "ask `Level::has` for a `Feature`, or `Level::is_outdated`";
    check(&SOURCES, EXCEPTIONS, offending_lines, advice);
}

fn offending_lines(source: &Source) -> Vec<usize> {
    if source.path.starts_with(HOME) {
        return Vec::new();
    }
    let compared = branches(&source.tokens).into_iter().filter(is_bare);
    let mut lines = numbered_levels(&source.tokens);
    lines.extend(compared.map(|it| it.line));
    lines
}

/// The lines with `Level::V8` or `Level(8)`.
fn numbered_levels(tokens: &[Token]) -> Vec<usize> {
    let is_numbered = |token: &Token, prefix| token.word().is_some_and(|it| is_level(it, prefix));
    let of = |(at, token): (usize, &Token)| match (&token.kind, &tokens[at + 1..]) {
        (Kind::Group(_, inner), _) => numbered_levels(inner),
        (_, [_, name, ..]) if token.is("Level") && is_numbered(name, "V") => vec![token.line],
        (_, [next, ..]) if token.is("Level") => match next.inside('(') {
            Some([number]) if is_numbered(number, "") => vec![token.line],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    };
    tokens.iter().enumerate().flat_map(of).collect()
}

fn is_level(word: &str, prefix: &str) -> bool {
    let number = word.strip_prefix(prefix).and_then(|it| it.parse().ok());
    number.is_some_and(|it: u8| it >= FIRST_LEVEL)
}

fn is_bare(branch: &Branch) -> bool {
    let is_fixed = |side: &String| {
        side.contains("Level::CURRENT")
            || side.contains("Level::FIRST")
            || side.contains("Feature::") && side.contains(".level()")
            || words(side).any(|it| is_level(it, "Level"))
    };
    let is_of_level = |side: &String| {
        let mut names = words(side).filter(|it| *it != "0");
        names.next_back().is_some_and(|it| it.ends_with("level"))
    };
    let has_number = |side: &String| words(side).any(|it| is_level(it, ""));
    let sides = &branch.sides;
    branch.form != Form::Search
        && (sides.iter().any(is_fixed)
            || sides.iter().any(is_of_level) && sides.iter().any(has_number))
}

#[test]
fn bare_levels_are_told_from_features() {
    let is_found = |code| !offending_lines(&Source::new("server/src/a.rs", code)).is_empty();
    for code in [
        "if level >= Level::V8 {}",
        "send(Level::V7)",
        "const OLD: Level = Level(6);",
        "state.level < Level::CURRENT",
        "watch.raised_to == Some(Level::CURRENT)",
        "since > Level::FIRST",
        "hello.level.0 >= 7",
        "8 <= host.lowest_level().0",
        "it.level >= Some(Feature::PAGING.level().0)",
        "let needed = Feature::PAGING.level(); level < needed",
        "match level.0 { 5 | 6 => old(), _ => new() }",
        "link >= Link::Level8",
    ] {
        assert!(is_found(code), "{code}");
    }
    for code in [
        "level.has(Feature::PAGING) == expected",
        "state.level < head.level",
        "parse(args, Level::CURRENT) == expected",
        "levels.min().unwrap_or(Level::CURRENT)",
        "Level(byte)",
        "node.level == 0",
        "// level >= Level::V8",
    ] {
        assert!(!is_found(code), "{code}");
    }
}
