//! Keeps the dependencies of this package complete; its `Cargo.toml` says why.

use std::collections::BTreeSet;
use std::process::Command;

/// Each third-party package that a selection builds, with its features.
fn dependencies(selection: &str) -> BTreeSet<String> {
    let tree = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--frozen",
            "--prefix=none",
            "--format={p} {f}",
            selection,
        ])
        .output()
        .expect("Cargo runs this test");
    assert!(tree.status.success(), "{tree:?}");
    let text = String::from_utf8_lossy(&tree.stdout);
    let lines = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with("bailiwick"));
    lines
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

#[test]
fn this_package_selects_the_features_of_the_whole_workspace() {
    let missing = &dependencies("--workspace") - &dependencies("--package=bailiwick-features");
    assert!(missing.is_empty(), "add these to Cargo.toml: {missing:#?}");
}
