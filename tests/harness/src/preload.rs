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
    compiler.arg(source.with_extension("so")).arg(source);
    let status = compiler.status().context("cannot run cc")?;
    ensure!(status.success(), "cc has failed");
    Ok(directory)
}

/// The words to put before a program's own, so that it has the library and these variables.
pub(crate) fn through(built: &TempDir, variables: impl IntoIterator<Item = String>) -> Vec<String> {
    // The path may have spaces, which LD_PRELOAD does not allow.
    let path = format!("LD_LIBRARY_PATH={}", built.path().display());
    let words = ["env".to_owned(), path, "LD_PRELOAD=preloaded.so".to_owned()];
    words.into_iter().chain(variables).collect()
}
