//! Modules and public types, functions and constants have doc comments.
//!
//! The lint `missing_docs` is not used because it also demands a comment on every field and
//! variant, where it often could only repeat the name.

use crate::{CRATES, source_folder, sources, without_tests};

/// The words that can follow `pub` in an item that needs a comment.
const KEYWORDS: [&str; 10] = [
    "async", "const", "enum", "fn", "static", "struct", "trait", "type", "union", "unsafe",
];

#[test]
fn modules_and_public_items_are_documented() {
    let crates = CRATES.into_iter().chain([
        "bench",
        "tests/workloads",
        "tests/simulation",
        "tests/harness",
        "tests/open",
    ]);
    let mut missing = Vec::new();
    for file in crates.flat_map(|name| sources(&source_folder(name))) {
        let lines = undocumented(&without_tests(&file));
        missing.extend(
            lines
                .iter()
                .map(|line| format!("{}:{line}", file.display())),
        );
    }
    assert!(
        missing.is_empty(),
        "add a doc comment at:\n{}",
        missing.join("\n")
    );
}

#[test]
fn items_need_comments_and_fields_do_not() {
    let documented = "//! M.\n/// A.\n#[derive(\n    Clone,\n)]\npub struct A {\n    pub b: u8,\n}";
    assert!(undocumented(documented).is_empty());
    assert_eq!(
        undocumented("\n#[inline]\npub fn a() {}\nfn b() {}"),
        [1, 3]
    );
    let method = "//! M.\n/// A.\npub trait A {\n    fn b();\n}\nfn c() {}";
    assert_eq!(undocumented(method), [4]);
}

/// The numbers of the lines that lack a doc comment; 1 for the module itself.
fn undocumented(text: &str) -> Vec<usize> {
    let mut missing = Vec::from_iter((!text.starts_with("//!")).then_some(1));
    let (mut has_comment, mut in_attribute, mut in_trait) = (false, false, false);
    for (number, line) in (1..).zip(text.lines()) {
        in_trait = (in_trait || line.starts_with("pub trait ")) && !line.starts_with('}');
        let line = line.trim_start();
        if line.starts_with("///") || line.starts_with("#[doc") || line.starts_with("$(#[") {
            has_comment = true;
        } else if in_attribute || line.starts_with("#[") {
            in_attribute = !line.ends_with(']');
        } else if !line.starts_with("//") {
            let keyword = line
                .strip_prefix("pub ")
                .and_then(|rest| rest.split(' ').next());
            let is_public = keyword.is_some_and(|keyword| KEYWORDS.contains(&keyword));
            if !has_comment && (is_public || in_trait && line.starts_with("fn ")) {
                missing.push(number);
            }
            has_comment = false;
        }
    }
    missing
}
