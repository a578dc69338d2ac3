//! Compares the reply that a page shows with what was printed.
//!
//! They must be equal, except that `...` stands for omitted text, and a placeholder for one value
//! of its kind. All white space counts as one space, because versions of redis-cli break nested
//! maps differently. A reply that is not shown may be anything, but an error must always be shown.

use std::collections::BTreeMap;

/// The last value of each placeholder, for which it stands in later commands.
pub(super) type Values = BTreeMap<&'static str, String>;

const PLACEHOLDERS: [&str; 6] = [
    "<number>",
    "<time>",
    "<id>",
    "<role>",
    "<context>",
    "<token>",
];

fn is_part_of(placeholder: &str, char: char) -> bool {
    match placeholder {
        "<id>" => char.is_ascii_digit() || char == '-',
        "<role>" => char.is_ascii_lowercase(),
        "<context>" => char.is_ascii_hexdigit(),
        "<token>" => char.is_ascii_alphanumeric() || ".-~".contains(char),
        _ => char.is_ascii_digit(),
    }
}

/// Returns the values of the placeholders if the replies agree.
pub(super) fn compare(shown: &str, printed: &str) -> Option<Values> {
    if shown.matches("(error)").count() != printed.matches("(error)").count() {
        return None;
    }
    if shown.is_empty() {
        return Some(Values::new());
    }
    let spaced = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    fit(&spaced(shown), &spaced(printed))
}

fn fit(mut shown: &str, mut printed: &str) -> Option<Values> {
    let mut values = Values::new();
    while let Some(next) = shown.chars().next() {
        if let Some(rest) = shown.strip_prefix("...") {
            values.extend((0..=printed.len()).find_map(|at| fit(rest, printed.get(at..)?))?);
            return Some(values);
        }
        if let Some(name) = PLACEHOLDERS.into_iter().find(|&it| shown.starts_with(it)) {
            let rest = printed.trim_start_matches(|char: char| is_part_of(name, char));
            let value = printed.strip_suffix(rest).filter(|it| !it.is_empty())?;
            values.insert(name, value.to_owned());
            (shown, printed) = (&shown[name.len()..], rest);
        } else {
            (shown, printed) = (shown.strip_prefix(next)?, printed.strip_prefix(next)?);
        }
    }
    printed.is_empty().then_some(values)
}

#[test]
fn only_marked_parts_of_a_reply_may_vary() {
    let values = compare("1) ...\n3) \"<id>\"", "1) a\n2) b\n 3) \"17-0\"\n").unwrap();
    assert_eq!(values["<id>"], "17-0");
    for (shown, printed) in [
        ("(integer) 1", "(integer) 10"),
        ("1) a\n2) b", "1) a"),
        ("<number>", "(nil)"),
        ("\"<id>\"", "\"\""),
        ("... b", "a c"),
        ("...", "1) (error) ERR"),
        ("", "(error) ERR"),
    ] {
        assert_eq!(compare(shown, printed), None, "{shown}");
    }
}
