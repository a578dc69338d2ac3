//! The version rises with each change of a level or a format, and the manual's table says so.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bailiwick_replication::{Level, Version};

use crate::{CRATES, code, source_folder, sources};

const PAGE: &str = "../docs/reference/versions.md";

/// Each version with the formats that it writes, in the order of the table's rows.
///
/// A line never changes. For another level or format, raise the version in `Cargo.toml`, and add a
/// line here and a column to the table.
const WRITTEN: [(&str, &str); 5] = [
    ("0.1.0", "5 5 5 1 1 2 1 1 1 1 1 1"),
    ("0.1.0", "6 6 6 1 2 2 1 1 1 1 1 1 1 1 1 1 1 1 1"),
    ("0.2.0", "7 7 7 1 3 2 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1"),
    ("0.3.0", "8 8 8 1 4 2 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1"),
    ("0.4.0", "9 9 9 1 4 2 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1"),
];

/// The rows of the table behind the level, with the module and the name of their constants.
const CONSTANTS: [(&str, &str); 23] = [
    ("log entries", "entry::ENTRY_VERSION"),
    ("checkpoint content", "checkpoint::CONTENT_VERSION"),
    ("checkpoint files", "checkpoint::FORMAT_VERSION"),
    ("consensus record of a group", "meta::VERSION"),
    ("`IDENTITY`", "identity::IDENTITY_VERSION"),
    ("`INCARNATION`", "identity::INCARNATION_VERSION"),
    ("`LOGFILES`", "log_manifest::FORMAT"),
    ("`DIRECTORY`", "saved::HEAD"),
    ("`clocks`", "file::VERSION"),
    ("`NODEKEY`", "node_key::FILE_HEAD"),
    (
        "`USERS`, and from level 7 `SETTINGS` and `POLICIES`",
        "cache::FORMAT",
    ),
    ("`ROSTER`", "codec::FORMAT"),
    ("progress of following Redis", "progress::VERSION"),
    ("open prefixes: settings", "settings::FORMAT"),
    (
        "open prefixes: `RECORD`, `DATABASES`",
        "record_file::FORMAT",
    ),
    ("open prefixes: `MANIFEST`", "manifest::FORMAT"),
    ("open prefixes: messages", "wire::FORMAT"),
    ("handshake and frames between nodes", "handshake::VERSION"),
    ("calls on the peer port", "call::MAGIC"),
    ("records of the directory", "record::RECORD_VERSION"),
    ("distribution of these records", "message::FLOOD_VERSION"),
    ("gossip", "message::GOSSIP_VERSION"),
    ("backups", "object::FORMAT_VERSION"),
];

#[test]
fn no_version_changes_its_formats() {
    let table = table();
    let (versions, rows) = table.split_first().unwrap();
    let column = |at: usize| {
        let cells = rows.iter().filter(|row| row[at] != "-");
        let written: Vec<&str> = cells.map(|row| written(&row[at])).collect();
        (versions[at].clone(), written.join(" "))
    };
    let columns: Vec<_> = (1..versions.len()).map(column).collect();
    assert_eq!(
        columns,
        WRITTEN.map(|(version, formats)| (version.to_owned(), formats.to_owned()))
    );
    // The first two have the same version.
    let later = WRITTEN[1..].iter().map(|it| Version::parse(it.0).unwrap());
    assert!(later.is_sorted_by(|a, b| a < b), "raise the version");
    assert_eq!(versions.last().unwrap(), env!("CARGO_PKG_VERSION"));
}

#[test]
fn the_table_has_the_level_and_the_formats_of_this_build() {
    let table = table();
    let cells = table[1..]
        .iter()
        .map(|row| (row[0].clone(), written(row.last().unwrap()).to_owned()));
    let mut actual = BTreeMap::from([("level".to_owned(), Level::CURRENT.to_string())]);
    for (constant, value) in constants() {
        let row = CONSTANTS.iter().find(|it| it.1 == constant).map(|it| it.0);
        let before = actual.insert(row.unwrap_or(&constant).to_owned(), value);
        assert_eq!(before, None, "two constants are called {constant}");
    }
    assert_eq!(
        actual,
        cells.collect(),
        "raise the version, and add its column to {PAGE}"
    );
}

/// The cells of the page's last table, by row.
fn table() -> Vec<Vec<String>> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE)).unwrap();
    let lines = page[page.rfind("\n| |").unwrap() + 1..].lines();
    let rows = lines
        .take_while(|line| line.starts_with('|'))
        .filter(|line| !line.starts_with("|-"));
    let cells = |row: &str| {
        row[1..]
            .split_terminator('|')
            .map(|cell| cell.trim().to_owned())
            .collect()
    };
    rows.map(cells).collect()
}

/// The format that is written, of those in a cell such as `1 to 7`.
fn written(cell: &str) -> &str {
    cell.rsplit(' ').next().unwrap()
}

/// The constants of the product that number a format of its own, with their values.
fn constants() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for file in CRATES.iter().flat_map(|name| sources(&source_folder(name))) {
        let path = file.to_str().unwrap();
        // These formats are Redis's or Valkey's.
        if path.contains("keyspace/src/rdb/")
            || path.ends_with("/valkey.rs")
            || path.ends_with("/payload.rs")
        {
            continue;
        }
        let module = path.trim_end_matches("/mod.rs").trim_end_matches(".rs");
        let module = module.rsplit('/').next().unwrap();
        for (name, kind, value) in code(&file).lines().filter_map(constant) {
            let name = format!("{module}::{name}");
            let is_numbered =
                kind.starts_with('u') && (name.ends_with("VERSION") || name.ends_with("FORMAT"));
            if value.starts_with("Level::CURRENT") && is_numbered {
                found.push((name, Level::CURRENT.to_string()));
            } else if is_numbered || CONSTANTS.iter().any(|it| it.1 == name) {
                found.push((name, value.matches(char::is_numeric).collect()));
            }
        }
    }
    found
}

/// Name, type and value of the constant that a line defines.
fn constant(line: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = line.split_once("const ")?.1.split_once(": ")?;
    let (kind, value) = rest.split_once(" = ")?;
    Some((name, kind, value))
}
