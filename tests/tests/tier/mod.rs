//! More data than memory: `alone` has a single node, `cluster` members and moves, `pages` large
//! collections, `expiring_fields` hashes with lifetimes, and `failed_writes`, `repair` and `stalled`
//! their failing disks.

mod alone;
mod cluster;
mod expiring_fields;
mod failed_writes;
mod pages;
mod repair;
mod stalled;

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::wait_until;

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

/// Starts nodes that keep no value of `a:` in memory.
fn all_cold(options: Options) -> Cluster {
    let cluster = Cluster::start(&options.steady().with("--spill-above", "1")).unwrap();
    accepts(&mut cluster.lines(1), &["PREFIX SET a: STORE disk"]);
    cluster
}

/// Waits until a node has so many values only in its files.
fn await_files(client: &mut Lines, values: u64) {
    wait_until("the values", || figure(client, "tier_values") == values).unwrap();
    await_flush(client);
}

/// Waits until the cold values of a node are in no cache or buffer.
fn await_flush(client: &mut Lines) {
    wait_until("their memory", || figure(client, "tier_cached_bytes") == 0).unwrap();
    wait_until("their files", || {
        figure(client, "tier_file_bytes") > figure(client, "tier_value_bytes")
    })
    .unwrap();
}

/// Node 1 leads afterwards.
fn fill_root(cluster: &Cluster) {
    let client = &mut cluster.lines(1);
    wait_until("the leader", || {
        client.call("GROUP TRANSFER root 1") == "+OK"
    })
    .unwrap();
    fill(client, 0..10);
    cluster
        .nodes()
        .for_each(|it| await_files(&mut cluster.lines(it), 10));
}

/// Moves `a:` to a new group of node 3.
pub(crate) fn order_move(client: &mut Lines) {
    accepts(client, &["GROUP CREATE other NODES 3"]);
    wait_until("the order", || {
        client.call("PREFIX CREATE a: GROUP other") == "+OK"
    })
    .unwrap();
}

pub(crate) fn await_move(client: &mut Lines) {
    wait_until("the move", || {
        client.call("PREFIX OWNER a:").contains("other")
    })
    .unwrap();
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

/// Finds the value of a key in the files of a data directory.
fn places_of(data: &Path, key: u32) -> Vec<(PathBuf, usize)> {
    let wanted = format!("<{key:06}>");
    let mut files = files_under(&data.join("checkpoint"));
    files.retain(|it| it.iter().any(|it| it == "blobs"));
    let places = files.into_iter().filter_map(|path| {
        let bytes = fs::read(&path).ok()?;
        let at = bytes
            .windows(wanted.len())
            .position(|it| it == wanted.as_bytes())?;
        Some((path, at))
    });
    places.collect()
}

/// Changes a byte in the value of a key, in a data directory.
fn damage(data: &Path, key: u32) {
    let places = places_of(data, key);
    assert!(!places.is_empty(), "key {key} is not on disk");
    for (path, at) in places {
        let file = fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&[0], at as u64).unwrap();
    }
}
