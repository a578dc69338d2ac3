//! The top-level modules of each crate use each other without circles.
//!
//! Reads the paths in the source files that begin with `crate::`, or with as many `super::` as lead
//! to the root of the crate. Tests are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::{CRATES, code, source_folder, sources};

/// Modules that need each other, which count as one here. The crate's `lib.rs` has the reasons.
const EXCEPTIONS: [(&str, &[&str]); 3] = [
    // A node may be a page, which is read into the slots of a node, and repaired from a tree.
    ("server/tree", &["node", "page", "tree"]),
    // An object may hold a table of entries, and an entry may hold an object.
    (
        "server/keyspace",
        &[
            "access",
            "cold",
            "entry",
            "segment",
            "sorted_set",
            "table",
            "value",
        ],
    ),
    // Rules of users name commands, and one command runs a script under such rules.
    ("server/state_machine", &["acl", "commands"]),
];

/// The modules that each module uses, with a file that does so.
type Uses = BTreeMap<String, BTreeMap<String, PathBuf>>;

#[test]
fn modules_use_each_other_without_circles() {
    let circle_in = |name: &&str| {
        let exception = EXCEPTIONS.iter().find(|(of, _)| of == name);
        let joined = exception.map_or(&[][..], |(_, modules)| modules);
        circle(uses(&source_folder(name), joined))
    };
    // The modules of Lua all use the running script, which holds their state.
    let layered = CRATES.iter().filter(|name| **name != "server/lua");
    let circles: Vec<String> = layered.filter_map(circle_in).collect();
    assert!(circles.is_empty(), "\n{}", circles.join("\n"));
}

#[test]
fn a_circle_is_found_and_shown() {
    let uses = |pairs: &[(&str, &str)]| {
        let mut uses = Uses::new();
        for (from, to) in pairs {
            let used = uses.entry((*from).to_owned()).or_default();
            used.insert((*to).to_owned(), PathBuf::from(from));
        }
        uses
    };
    assert_eq!(circle(uses(&[("a", "b"), ("a", "c"), ("b", "c")])), None);
    assert_eq!(
        circle(uses(&[("a", "b"), ("b", "c"), ("c", "b"), ("c", "d")])).as_deref(),
        Some("b -> c (b), c -> b (c)")
    );
    assert_eq!(
        names_at("{self, one::{two, three}, four as five}; six"),
        ["self", "one", "four"]
    );
    assert_eq!(names_at("one::two"), ["one"]);
}

/// Finds a circle.
fn circle(mut uses: Uses) -> Option<String> {
    // A module that uses no others is in no circle, and neither is one that uses only such modules.
    loop {
        let left: BTreeSet<String> = uses.keys().cloned().collect();
        uses.values_mut()
            .for_each(|used| used.retain(|module, _| left.contains(module)));
        uses.retain(|_, used| !used.is_empty());
        if uses.len() == left.len() {
            break;
        }
    }
    let mut chain = vec![uses.keys().next()?];
    loop {
        let (next, _) = uses[*chain.last()?].first_key_value()?;
        if let Some(at) = chain.iter().position(|module| *module == next) {
            chain.drain(..at);
            chain.push(next);
            break;
        }
        chain.push(next);
    }
    let steps = chain.windows(2).map(|step| {
        let file = uses[step[0]][step[1]].display();
        format!("{} -> {} ({file})", step[0], step[1])
    });
    Some(steps.collect::<Vec<_>>().join(", "))
}

/// Reads the sources of a crate. The modules in `joined` count as one.
fn uses(src: &Path, joined: &[&str]) -> Uses {
    let library = fs::read_to_string(src.join("lib.rs")).unwrap();
    let exports = library.split("pub use ").skip(1);
    let exports = exports.filter_map(|path| path.split_once("::"));
    // Names at the root of the crate, with their modules.
    let exports: BTreeMap<&str, &str> = exports
        .flat_map(|(module, names)| names_at(names).into_iter().map(move |name| (name, module)))
        .collect();
    let module_of = |name: &str| {
        let is_module = src.join(name).is_dir() || src.join(format!("{name}.rs")).is_file();
        let module = if is_module { name } else { exports.get(name)? };
        Some(match joined.contains(&module) {
            true => joined.join("+"),
            false => module.to_owned(),
        })
    };
    let mut uses = Uses::new();
    for file in sources(src) {
        let inner = file.strip_prefix(src).unwrap().with_extension("");
        let mut place: Vec<&str> = inner.iter().filter_map(|part| part.to_str()).collect();
        place.retain(|part| !["mod", "lib", "main"].contains(part));
        let Some(own) = place.first().and_then(|module| module_of(module)) else {
            continue;
        };
        let code = code(&file);
        for root in ["crate::", &"super::".repeat(place.len())] {
            let paths = code.match_indices(root).filter(|(at, _)| {
                let before = code[..*at].chars().next_back();
                before.is_none_or(|before| !before.is_alphanumeric() && !"_:".contains(before))
            });
            let names = paths.flat_map(|(at, _)| names_at(&code[at + root.len()..]));
            for used in names.filter_map(module_of).filter(|used| *used != own) {
                let used_by_own = uses.entry(own.clone()).or_default();
                used_by_own.insert(used, inner.clone());
            }
        }
    }
    uses
}

/// The names with which the paths of a `use` declaration continue at this point.
fn names_at(text: &str) -> Vec<&str> {
    let is_name = |char: char| char.is_alphanumeric() || char == '_';
    let end = |text: &str| text.find(|char| !is_name(char)).unwrap_or(text.len());
    if !text.starts_with('{') {
        return vec![&text[..end(text)]];
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for (at, char) in text.char_indices() {
        match char {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            break;
        }
        if depth == 1 && "{,".contains(char) {
            let rest = text[at + 1..].trim_start();
            names.push(&rest[..end(rest)]);
        }
    }
    names
}
