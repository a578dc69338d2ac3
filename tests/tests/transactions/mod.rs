//! Transactions across groups.
//!
//! `commands` has what clients can do, `conflicts` many of them at once, and `failures` nodes and
//! links that break in the middle.

mod advice;
mod batched_scripts;
mod batches;
mod blocking;
mod bounds;
mod busy_keys;
mod commands;
mod conflicts;
mod failures;
mod flush;
mod joint_scripts;
mod large_scripts;
mod loading;
mod many_keys;
mod observed_pipelines;
mod observers;
mod operating;
mod order;
mod power_cuts;
mod shards;
mod staging;
mod waiters;

pub(crate) use shards::key_of_each_shard;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};

/// The layout of [`three_regions`].
fn layout() -> Layout {
    let mut layout = Layout::three(1).with("--fsync", "never");
    layout.root = vec![1];
    layout
}

/// The nodes 1, 2 and 3, each the only member of a group: `eu`, `us` and `ap`, which own `eu:`, `us:`
/// and `ap:`. Node 1 is also the root group. Their links go through a relay.
fn three_regions() -> World {
    World::start(&layout()).unwrap()
}

/// Sends each request, and compares its reply.
#[track_caller]
fn expect_all(client: &mut Lines, pairs: &[(&str, &str)]) {
    for (request, reply) in pairs {
        assert_eq!(client.call(request), *reply, "{request}");
    }
}

/// Runs commands between MULTI and EXEC, and returns the reply of EXEC.
#[track_caller]
fn exec(client: &mut Lines, commands: &[&str]) -> String {
    client.send(&format!("MULTI\n{}\nEXEC", commands.join("\n")));
    assert_eq!(client.read(), "+OK");
    for command in commands {
        assert_eq!(client.read(), "+QUEUED", "{command}");
    }
    client.read()
}
