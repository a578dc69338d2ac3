//! Gives a node every kind of file: a quiet group whose only copy is in a rewritten log file, a
//! busy one with two checkpoints, cold values, and an open prefix with snapshot and journal.

use std::ops::Range;
use std::path::Path;

use bailiwick_harness::client::Value;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server, wait_until};

use super::{Which, log_file};

/// Settings with which the keys of `cold:` go to disk, and checkpoints are frequent.
pub const SETTINGS: [&str; 4] = ["--spill-above", "1", "--checkpoint-log-size", "1mb"];
const HOT_PREFIXES: [&str; 3] = ["busy:", "quiet:", "open:"];
const KEYS: usize = 8;

/// The only node of a new cluster.
pub fn founder() -> Launch {
    let launch = Launch::bailiwick().unwrap().at(free_address().unwrap());
    launch.args([
        "--found",
        "test",
        "--peer",
        &free_address().unwrap().to_string(),
    ])
}

pub fn value(key: usize) -> String {
    format!("<{key:06}>").repeat(128)
}

#[track_caller]
pub fn order(client: &mut Lines, line: &str) {
    assert_eq!(client.call(line), "+OK", "{line:.40}");
}

pub fn await_cold_values(client: &mut Lines, count: usize) {
    let are_cold = || {
        client.info("tier", "tier_values").parse::<usize>().unwrap() >= count
            && client.info("tier", "tier_file_bytes") != "0"
    };
    wait_until("the values are on disk", are_cold).unwrap();
}

/// Ages the directory `data` of a node. `members` is empty if it runs alone.
pub fn age(node: &Server, data: &Path, members: &[&str]) {
    let client = &mut node.lines();
    if !members.is_empty() {
        let (nodes, copies) = (members.join(" "), members.len());
        client.await_text(
            &format!("PREFIX CREATE quiet: NODES {nodes} AS quiet"),
            "+OK",
        );
        client.await_text("PREFIX OWNER quiet:", "|quiet|");
        let open = format!("PREFIX CREATE open: OPEN COPIES {copies} READ 1 WRITE {copies}");
        client.await_text(&open, "+OK");
        client.await_text("VERSIONS open:0", "*2|");
    }
    order(client, "PREFIX SET cold: STORE disk");
    write_keys(client, &["cold:"], 0..KEYS);
    await_cold_values(client, KEYS);
    write_keys(client, &HOT_PREFIXES, 0..KEYS / 2);
    let (mut bulk, filler) = (node.connect().unwrap(), "x".repeat(250_000));
    let mut overwrite = |key| assert_eq!(bulk.call(["SET", key, &filler]).unwrap(), Value::ok());
    (0..5).for_each(|_| overwrite("open:filler"));
    let first_file = log_file(data, Which::First);
    wait_until("the first file of the log is purged", || {
        overwrite("busy:filler");
        !first_file.exists()
    })
    .unwrap();
    order(client, "CONFIG SET checkpoint-log-size 1gb");
    client.await_text("INFO persistence", "rdb_bgsave_in_progress:0");
    write_keys(client, &HOT_PREFIXES, KEYS / 2..KEYS);
    // The end of the newest log file, where damage looks like a crash.
    overwrite("busy:filler");
}

fn write_keys(client: &mut Lines, prefixes: &[&str], keys: Range<usize>) {
    for key in keys {
        for prefix in prefixes {
            order(client, &format!("SET {prefix}{key} {}", value(key)));
        }
    }
}

/// Reads all keys, and returns the errors. Any other reply must be the acknowledged value.
pub fn read_errors(node: &Server) -> Vec<String> {
    let (mut client, mut errors) = (node.lines(), Vec::new());
    for key in 0..KEYS {
        for prefix in HOT_PREFIXES.iter().chain(&["cold:"]) {
            match client.call(&format!("GET {prefix}{key}")) {
                error if error.starts_with('-') => errors.push(error),
                reply => assert!(reply.ends_with(&value(key)), "{prefix}{key}: {reply}"),
            }
        }
    }
    errors
}
