//! Backups, and the ways back.
//!
//! `alone` has a single node, `cluster` prefixes of all kinds and regions, `bank` consistency under
//! faults, and `format` a backup of the first format. `s3` is the server that some of them use.

mod alone;
mod bank;
mod checks;
mod clocks;
mod cluster;
mod copies;
mod format;
mod history;
mod idle;
mod lost_root;
mod members;
mod mistakes;
mod narrow_lines;
mod shape;
mod shutdown;
mod stores;

use std::path::Path;
use std::process::Command;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{self, Directory, Launch, Server, bailiwick_program, wait_until};
use bailiwick_workloads::s3::{self, S3Server};

fn start_s3() -> S3Server {
    S3Server::start(env!("CARGO_TARGET_TMPDIR").as_ref()).unwrap()
}

/// Runs the program, and returns its exit code and all its output.
pub(crate) fn tool(words: &[&str]) -> (i32, String) {
    let mut command = Command::new("env");
    command
        .args(s3::ENVIRONMENT)
        .arg(bailiwick_program().unwrap());
    let output = command.args(words).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().unwrap_or(-1), text)
}

/// Expects this exit code, and this text in the output.
#[track_caller]
pub(crate) fn expect_tool(words: &[&str], code: i32, text: &str) -> String {
    let (found, output) = tool(words);
    assert!(
        found == code && output.contains(text),
        "{words:?} ended with {found}:\n{output}"
    );
    output
}

pub(crate) fn path_in(directory: &Directory, name: &str) -> String {
    directory.path().join(name).to_str().unwrap().to_owned()
}

/// A moment after all that this client has done, and before all that it does next.
pub(crate) fn moment(client: &mut Lines) -> String {
    let reply = client.call("SNAPSHOT MOMENT");
    reply.split_once('|').unwrap().1.to_owned()
}

/// The text in the next quotes after the last occurrence of these words.
#[track_caller]
fn quoted_after(text: &str, words: &str) -> String {
    let rest = text
        .rsplit_once(words)
        .unwrap_or_else(|| panic!("no {words} in:\n{text}"))
        .1;
    rest.split('"').nth(1).unwrap().to_owned()
}

#[track_caller]
pub(crate) fn await_status(client: &mut Lines, status: &str) {
    client.await_text("INFO backup", &format!("backup_status:{status}"));
}

/// Waits until a backup reaches a moment.
#[track_caller]
pub(crate) fn await_moment(backup: &[&str], at: &str) {
    let list = || tool(&[&["backup", "list"], backup].concat()).1;
    let reaches =
        |line: &str| line.starts_with("Restorable") && line.split_once(" to ").unwrap().1 >= at;
    let waited = wait_until("the upload", || {
        std::thread::sleep(std::time::Duration::from_millis(50));
        list().lines().any(reaches)
    });
    assert!(waited.is_ok(), "{at} is not in\n{}", list());
}

/// Restores into a new directory, and starts a node on it.
#[track_caller]
pub(crate) fn restored_node(words: &[&str], code: i32) -> Server {
    let directory = server::directory().unwrap();
    let data = path_in(&directory, "restored");
    expect_tool(
        &[&["restore", "--data", &data], words].concat(),
        code,
        "start it with",
    );
    let users = Some(Path::new(&data).join("users.acl")).filter(|it| it.exists());
    let users = users
        .iter()
        .flat_map(|it| ["--aclfile", it.to_str().unwrap()]);
    Launch::bailiwick_in(&directory)
        .data(Path::new(&data))
        .args(users)
        .start()
        .unwrap()
}
