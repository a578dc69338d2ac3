//! Open prefixes on three nodes in three regions: `serving` tests commands and clients, `apart`
//! regions that are cut off and disks, `changes` moves and other nodes, `backups` restores.

mod apart;
mod backups;
mod changes;
mod serving;

use std::time::Duration;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};

/// Pause between repeated requests, so that they leave the nodes time for their work.
const PAUSE: Duration = Duration::from_millis(10);

/// Starts a cluster with one open prefix.
fn start(layout: Layout, prefix: &str, options: &str) -> World {
    let world = World::start(&layout.with("--request-timeout", "20000")).unwrap();
    check(
        &mut world.cluster.lines(1),
        &[(&format!("PREFIX CREATE {prefix} OPEN {options}"), "+OK")],
    );
    everywhere(&world, &format!("PREFIX INFO {prefix}"), "balanced");
    world
}

/// Sends requests as one pipeline, and checks that each reply contains a text.
#[track_caller]
fn check(client: &mut Lines, steps: &[(&str, &str)]) {
    client.send(
        &steps
            .iter()
            .map(|step| step.0)
            .collect::<Vec<_>>()
            .join("\n"),
    );
    for (line, wanted) in steps {
        let reply = client.read() + "|";
        assert!(reply.contains(wanted), "{line}: {reply}");
    }
}

#[track_caller]
fn everywhere(world: &World, line: &str, wanted: &str) {
    for node in world.cluster.nodes() {
        world.cluster.lines(node).await_text(line, wanted);
    }
}

/// Sets this many keys with a prefix.
fn fill(client: &mut Lines, prefix: &str, count: usize, value: &str) {
    let lines: Vec<_> = (0..count)
        .map(|at| format!("SET {prefix}{at} {value}"))
        .collect();
    check(
        client,
        &lines
            .iter()
            .map(|line| (&**line, "+OK"))
            .collect::<Vec<_>>(),
    );
}
