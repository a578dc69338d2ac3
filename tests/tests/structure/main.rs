//! Rules for the source code that the compiler does not check.
//!
//! The checks read the sources as text, and rely on the layout that `cargo fmt` gives them.

#![allow(
    clippy::unwrap_used,
    reason = "a test that fails by panicking fails as it should"
)]

mod branches;
mod circles;
mod crates;
mod docs;
mod links;
mod marks;
mod methods;
mod names;
mod settings;
mod tokens;
mod troubleshooting;
mod versions;

use std::fs;
use std::path::{Path, PathBuf};

/// The crates of the product.
const CRATES: [&str; 23] = [
    "frame",
    "replication/ids",
    "replication/runtime",
    "replication",
    "server/tree",
    "server/json",
    "server/sketch",
    "server/keyspace",
    "server/authority",
    "server/lua",
    "server/state_machine",
    "server/open",
    "server/ring",
    "server/backup",
    "server/directory",
    "server/group",
    "server/cluster",
    "server/transaction",
    "server/control",
    "server/settings",
    "server/services",
    "server/tools",
    "server",
];

/// The folder with the sources of a crate.
fn source_folder(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    root.join(name).join("src")
}

/// The source files in a folder, without tests.
fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path()).filter(|path| {
        let name = path.file_stem().unwrap().to_string_lossy();
        !name.ends_with("tests") && !["testing", "simulation", "recorded"].contains(&&*name)
    });
    let inner = |path: PathBuf| match path.is_dir() {
        true => sources(&path),
        false => vec![path],
    };
    let is_rust = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "rs");
    paths.flat_map(inner).filter(is_rust).collect()
}

/// The content of a file without tests.
fn without_tests(file: &Path) -> String {
    let mut text = fs::read_to_string(file).unwrap();
    text.truncate(text.find("mod tests {\n").unwrap_or(text.len()));
    text
}

/// The content of a file without comments and tests.
fn code(file: &Path) -> String {
    let text = without_tests(file);
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join("\n")
}
