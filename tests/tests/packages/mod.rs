//! What is in `server/packaging`, and the node's reports to systemd.

mod chart;
mod debian;
mod entry_point;
mod health;
mod manuals;
mod notify;
mod pgo;
mod scaling;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the path of a file in `server/packaging`.
fn packaging(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../server/packaging")
        .join(name)
}

/// Runs a command that has to succeed, and returns its standard output.
fn run(command: &mut Command) -> String {
    let output = command.output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let [text, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{command:?}:\n{text}\n{errors}");
    text.into_owned()
}

/// Whether a command succeeds; if not, says what is left out.
fn can_check(what: &str, probe: &mut Command) -> bool {
    let can = probe.output().is_ok_and(|output| output.status.success());
    if !can {
        // Unlike `eprintln!`, this is shown for a test that passes.
        let line = format!("NOT CHECKED: {what}, since {probe:?} fails\n");
        std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
    can
}
