//! Libraries that replace functions of the C library in a node.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

/// Builds a library in a new directory below `parent`.
pub(crate) fn build(parent: &str, code: &str) -> Result<TempDir> {
    let directory = TempDir::new_in(parent)?;
    let source = directory.path().join("preloaded.c");
    fs::write(&source, code)?;
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]);
    compiler.arg(directory.path().join(library_name(&directory)));
    compiler.arg(source);
    let status = compiler.status().context("cannot run cc")?;
    ensure!(status.success(), "cc has failed");
    Ok(directory)
}

/// The words to put before a program's own, so that it has the library and these variables. Those
/// of several libraries can follow each other; a call then reaches the first library first.
pub(crate) fn through(built: &TempDir, variables: impl IntoIterator<Item = String>) -> Vec<String> {
    // The path may have spaces, which LD_PRELOAD does not allow.
    let script = r#"export LD_LIBRARY_PATH="$0${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
        export LD_PRELOAD="$LD_PRELOAD $1"; shift; exec "$@""#;
    let (path, name) = (built.path().display().to_string(), library_name(built));
    let mut words = vec!["env".to_owned()];
    words.extend(variables);
    words.extend(["sh", "-c", script, &path, &name].map(str::to_owned));
    words
}

/// A name that no other library of the process has.
fn library_name(built: &TempDir) -> String {
    let unique = built.path().file_name().unwrap_or_default();
    format!("preloaded{}.so", unique.to_string_lossy())
}
