//! More data than memory: `alone` has a single node, and `cluster` members, moves and damage.

mod alone;
mod cluster;

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bailiwick_harness::lines::Lines;

/// With their values, they take four times [`MAXMEMORY`].
const KEYS: u32 = 4000;
const MAXMEMORY: &str = "2mb";

fn value(key: u32) -> String {
    format!("<{key:06}>").repeat(256)
}

/// Sends a request for each key, in pipelines, and checks the replies.
#[track_caller]
fn each(client: &mut Lines, keys: Range<u32>, request: impl Fn(u32) -> (String, String)) {
    for batch in Vec::from_iter(keys.map(request)).chunks(100) {
        client.send(&Vec::from_iter(batch.iter().map(|it| &*it.0)).join("\n"));
        for (line, reply) in batch {
            assert_eq!(client.read(), *reply, "{line:.30}");
        }
    }
}

#[track_caller]
fn fill(client: &mut Lines, keys: Range<u32>) {
    each(client, keys, |key| {
        (format!("SET a:{key} {}", value(key)), "+OK".to_owned())
    });
}

#[track_caller]
fn check(client: &mut Lines, keys: Range<u32>) {
    each(client, keys, |key| {
        (format!("GET a:{key}"), format!("$2048|{}", value(key)))
    });
}

#[track_caller]
fn accepts(client: &mut Lines, lines: &[&str]) {
    for line in lines {
        assert_eq!(client.call(line), "+OK", "{line}");
    }
}

fn figure(client: &mut Lines, name: &str) -> u64 {
    client.info("tier", name).parse().unwrap()
}

fn files_under(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|it| files_under(&it.path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// Changes a byte in the value of a key, in the data directory of a stopped node.
fn damage(data: &Path, key: u32) {
    let (wanted, mut found) = (format!("<{key:06}>"), 0);
    for path in files_under(&data.join("checkpoint/group-0/values")) {
        let mut bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes
            .windows(wanted.len())
            .position(|it| it == wanted.as_bytes())
        {
            (bytes[at], found) = (0, found + 1);
            fs::write(path, bytes).unwrap();
        }
    }
    assert!(found > 0, "key {key} is not on disk");
}
