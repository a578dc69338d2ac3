//! Where the bytes of a prefix are, by a search of the nodes' files.
//!
//! `purging` tests `PREFIX CHECK` and `PREFIX PURGE`, `rule` what `WITHIN` refuses, and `faults` that
//! it holds whatever happens. `erasing` has the places that a purge cannot reach, and `refusals` the
//! commands that must change nothing.

mod erasing;
mod faults;
mod purging;
mod refusals;
mod rule;

use std::fs;
use std::path::{Path, PathBuf};

use bailiwick_harness::client::Value;
use bailiwick_harness::regions::{Layout, World, in_map};

/// The regions eu and us with this many nodes each.
fn two_regions(nodes_each: u32) -> Layout {
    Layout {
        regions: ["eu", "us"].map(str::to_owned).to_vec(),
        ..Layout::three(nodes_each).with("--fsync", "never")
    }
}

/// The files below a directory that contain a text.
pub(crate) fn files_with(directory: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // A running node may remove a file at any time.
    for path in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = path.path();
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).contains(text) {
            found.push(path);
        }
    }
    found
}

/// The nodes that have a text in their files or in their output.
fn nodes_with(world: &World, text: &str) -> Vec<u32> {
    let has = |node: &u32| {
        !files_with(world.cluster.launch(*node).data_path(), text).is_empty()
            || world.cluster.output(*node).contains(text)
    };
    world.cluster.nodes().filter(has).collect()
}

/// Sends each line to a node, and expects OK.
#[track_caller]
fn order(world: &World, node: u32, lines: &[&str]) {
    let mut client = world.cluster.lines(node);
    for line in lines {
        assert_eq!(client.call(line), "+OK", "{line}");
    }
}

/// Expects an error with this text in it.
#[track_caller]
fn refused(world: &World, node: u32, line: &str, text: &str) {
    let reply = world.cluster.lines(node).call(line);
    assert!(
        reply.starts_with('-') && reply.contains(text),
        "{line}: {reply}"
    );
}

fn check(world: &World, node: u32, prefix: &str) -> Value {
    let mut client = world.cluster.connect(node).unwrap();
    client.call(["PREFIX", "CHECK", prefix]).unwrap()
}

/// The nodes in the reply of `PREFIX CHECK`, as `1:keys 2:leftovers`.
fn holders(world: &World, node: u32, prefix: &str) -> String {
    let reply = check(world, node, prefix);
    let nodes = in_map(&reply, "nodes").unwrap_or_else(|| panic!("{reply:?}"));
    let shown = nodes.list().iter().map(|it| {
        let node = in_map(it, "node").and_then(Value::as_integer).unwrap();
        format!("{node}:{}", in_map(it, "holds").unwrap().text())
    });
    Vec::from_iter(shown).join(" ")
}

/// Whether the rule of a prefix holds, according to `PREFIX CHECK`.
fn state(world: &World, prefix: &str) -> String {
    in_map(&check(world, 1, prefix), "state").unwrap().text()
}

/// Starts two regions, of which only the first may have `eu:`.
fn confined(layout: &Layout) -> World {
    let world = World::start(layout).unwrap();
    order(&world, 1, &["PREFIX SET eu: WITHIN eu"]);
    world
}

/// Moves a prefix, and waits until it has arrived.
#[track_caller]
fn relocate(world: &World, prefix: &str, group: &str) {
    order(world, 1, &[&format!("PREFIX MOVE {prefix} GROUP {group}")]);
    world.wait_for_owner(prefix, group).unwrap();
    world.wait_until_settled(1, prefix).unwrap();
}
