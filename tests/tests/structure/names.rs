//! A search for a name finds one meaning: no two types of a crate have the same name, and words
//! that invite a second meaning stay in their modules.

use std::collections::BTreeMap;

use crate::{CRATES, code, source_folder, sources};

#[test]
fn no_type_name_is_defined_twice_in_a_crate() {
    let mut duplicates = Vec::new();
    for name in CRATES {
        let mut defined_in = BTreeMap::new();
        for file in sources(&source_folder(name)) {
            for name in code(&file).lines().filter_map(defined_type) {
                // One file may define a type once for each platform.
                if let Some(other) = defined_in.insert(name.to_owned(), file.clone())
                    && other != file
                {
                    duplicates.push(format!("{name}: {}, {}", other.display(), file.display()));
                }
            }
        }
    }
    assert!(
        duplicates.is_empty(),
        "rename one type of each pair:\n{}",
        duplicates.join("\n")
    );
}

#[test]
fn names_that_many_crates_use_have_one_definition() {
    let files = CRATES
        .into_iter()
        .flat_map(|name| sources(&source_folder(name)));
    let all = Vec::from_iter(files.map(|file| code(&file))).join("\n");
    let defined = Vec::from_iter(all.lines().filter_map(defined_type));
    for name in [
        "Backoff",
        "ErrorCode",
        "Feed",
        "Mark",
        "Survey",
        "Task",
        "Wait",
    ] {
        assert_eq!(
            defined.iter().filter(|it| **it == name).count(),
            1,
            "definitions of {name}"
        );
    }
}

/// Words, and parts of the paths of the only files that may define names with them.
const RESERVED: [(&str, &[&str]); 4] = [
    // Following a Redis master, and the followers of consensus.
    (
        "follow",
        &[
            "follow",
            "upstream",
            "server/tools",
            "config/",
            "src/run",
            "sentinel",
            "consensus/",
        ],
    ),
    // Without TLS.
    ("plain", &["link/", "tls", "config/settings"]),
    // Handing over the lead; and what the setting `open-transfer-rate` limits.
    ("transfer", &["consensus/", "server/open/"]),
    // Chord.
    (
        "ring",
        &["/ring", "demo", "pubsub/", "group/host", "cluster_node/"],
    ),
];

#[test]
fn reserved_words_stay_in_their_modules() {
    let mut strays = Vec::new();
    for name in CRATES {
        let folder = source_folder(name);
        for file in sources(&folder) {
            let inner = file.strip_prefix(&folder).unwrap().display();
            let (path, code) = (format!("{name}/src/{inner}"), code(&file));
            for (word, homes) in RESERVED {
                let is_home = homes.iter().any(|home| path.contains(home));
                let found = defined_names(&code).filter(|name| !is_home && has_word(name, word));
                strays.extend(found.map(|name| format!("{path}: {name}")));
            }
        }
    }
    assert!(strays.is_empty(), "rename:\n{}", strays.join("\n"));
}

/// The names of the functions, types and constants that some code defines.
fn defined_names(code: &str) -> impl Iterator<Item = &str> {
    let behind = |keyword| code.split(keyword).skip(1);
    let names = behind("fn ").chain(behind("const "));
    let names = names.filter_map(|rest| rest.split(['(', '<', ':', ' ']).next());
    names.chain(code.lines().filter_map(defined_type))
}

/// Whether a name in any case has this word as a part, also with an ending.
fn has_word(name: &str, word: &str) -> bool {
    let is_camel_case = name.contains(char::is_lowercase);
    let mut snake_case = String::new();
    for char in name.chars() {
        snake_case.extend((is_camel_case && char.is_uppercase()).then_some('_'));
        snake_case.push(char.to_ascii_lowercase());
    }
    let mut endings = snake_case
        .split('_')
        .filter_map(|part| part.strip_prefix(word));
    endings.any(|ending| ["", "s", "ed", "ing"].contains(&ending))
}

#[test]
fn words_are_found_in_names() {
    let code = "pub struct KeyRing;\nconst RINGS: u8 = 0;\nfn to_string() {}\nfn ring_all<T>() {}";
    let found = defined_names(code).filter(|name| has_word(name, "ring"));
    assert_eq!(Vec::from_iter(found), ["ring_all", "RINGS", "KeyRing"]);
}

#[test]
fn definitions_of_types_are_recognized() {
    for line in [
        "struct A;",
        "pub(in crate::b) enum A<T> {",
        "pub unsafe trait A: Send {",
        "pub type A = u8;",
        "    struct A(u8);",
    ] {
        assert_eq!(defined_type(line), Some("A"), "{line}");
    }
    for line in ["    type Item = u8;", "impl A {", "    union of sets", ""] {
        assert_eq!(defined_type(line), None, "{line}");
    }
}

/// The name of the type whose definition begins in this line. Associated types do not count.
fn defined_type(line: &str) -> Option<&str> {
    let is_qualifier =
        |word: &&str| ["pub", "pub(in", "unsafe"].contains(word) || word.ends_with(')');
    let mut words = line.split_whitespace().skip_while(is_qualifier);
    let is_definition = match words.next()? {
        "struct" | "enum" | "trait" | "union" => true,
        "type" => !line.starts_with(' '),
        _ => false,
    };
    let name = words.next()?.split(['<', '(', ':', ';']).next()?;
    (is_definition && name.starts_with(char::is_uppercase)).then_some(name)
}
