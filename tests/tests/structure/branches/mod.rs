//! Code does not branch on the name of a command, the number of a level, or the text of an error.
//!
//! Each of these has one place that interprets it, so that a new command, level or error needs no
//! search through the product. The checks know no types, and go by the names in the code.

mod command_names;
mod error_texts;
mod find;
mod levels;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use crate::tokens::{self, Token};
use crate::{CRATES, source_folder, sources, without_tests};

/// A file that may break a rule, and why.
type Exception = (&'static str, &'static str);

const MAX_EXCEPTIONS: usize = 60;

#[test]
fn exceptions_are_few_and_have_reasons() {
    let lists = [
        command_names::EXCEPTIONS,
        levels::EXCEPTIONS,
        error_texts::EXCEPTIONS,
    ];
    assert!(lists.concat().len() <= MAX_EXCEPTIONS);
    for list in lists {
        let explained = list.iter().filter(|(_, reason)| !reason.is_empty());
        let paths = BTreeSet::from_iter(explained.map(|(path, _)| path));
        assert_eq!(paths.len(), list.len(), "each file once, with a reason");
    }
}

/// A source file of the product, without its tests.
struct Source {
    /// From the top of the repository.
    path: String,
    text: String,
    tokens: Vec<Token>,
}

static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(Source::all);

impl Source {
    fn new(path: &str, text: &str) -> Self {
        Self {
            path: path.to_owned(),
            text: text.to_owned(),
            tokens: tokens::parse(text),
        }
    }

    fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for name in CRATES {
            let folder = source_folder(name);
            for file in sources(&folder) {
                let path = format!(
                    "{name}/src/{}",
                    file.strip_prefix(&folder).unwrap().display()
                );
                all.push(Self::new(&path, &without_tests(&file)));
            }
        }
        all
    }
}

/// Fails unless the exceptions are exactly the files in which `offending_lines` finds something.
fn check(
    sources: &[Source],
    exceptions: &[Exception],
    offending_lines: impl Fn(&Source) -> Vec<usize>,
    advice: &str,
) {
    let faults = faults(sources, exceptions, offending_lines);
    assert!(faults.is_empty(), "{advice}:\n{}", faults.join("\n"));
}

fn faults(
    sources: &[Source],
    exceptions: &[Exception],
    offending_lines: impl Fn(&Source) -> Vec<usize>,
) -> Vec<String> {
    let mut unused = BTreeSet::from_iter(exceptions.iter().map(|(path, _)| *path));
    let mut faults = Vec::new();
    for source in sources {
        let lines = BTreeSet::from_iter(offending_lines(source));
        if !lines.is_empty() && !unused.remove(&*source.path) {
            faults.extend(lines.into_iter().map(|line| {
                let text = source.text.lines().nth(line - 1).unwrap();
                format!("{}:{line}: {}", source.path, text.trim())
            }));
        }
    }
    faults.extend(unused.iter().map(|it| format!("{it} needs no exception")));
    faults
}

#[test]
fn an_exception_covers_its_file_and_must_be_needed() {
    let sources = [("a", "bad"), ("b", "bad"), ("c", "")].map(|it| Source::new(it.0, it.1));
    let lines = |source: &Source| source.tokens.iter().map(|it| it.line).collect();
    assert_eq!(
        faults(&sources, &[("a", "why"), ("c", "why")], lines),
        ["b:1: bad", "c needs no exception"]
    );
}
