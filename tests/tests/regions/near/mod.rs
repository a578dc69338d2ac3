//! Reads from copies in the client's region: `bounded` with `MAXAGE`, `fresh` under leases, `placing`
//! readers that come and go, and near members.
//!
//! Whether a copy has answered is told by the counters of the client's node, and by cuts.

mod bounded;
mod fresh;
mod placing;

use anyhow::ensure;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;

/// A bound that a busy machine keeps, too.
const LONG_AGE: &str = "READONLY MAXAGE 600000";

/// Starts regions in which eu owns `cat:`, with these rules. The others are so far that a copy lacks a
/// write when that is acknowledged, unless the write waits for it.
fn start(layout: Layout, rules: &str) -> World {
    let world = World::start(&layout.owning("cat:", "eu")).unwrap();
    let reply = lines(&world, "eu").call(&format!("PREFIX SET cat: {rules}"));
    assert_eq!(reply, "+OK");
    world.set_around("eu", Rule::slow(15, 0));
    world
}

/// Makes elections rare on a busy machine. Each costs a lease and a new stream.
fn steady(layout: Layout) -> Layout {
    layout
        .with("--election-period", "500")
        .with("--lease-duration", "500")
}

fn lines(world: &World, region: &str) -> Lines {
    world.cluster.lines(world.node_in(region))
}

/// A connection to a node that has begun with this line.
fn session(world: &World, node: u32, first: &str) -> Lines {
    let mut client = world.cluster.lines(node);
    assert_eq!(client.call(first), "+OK");
    client
}

fn near_reads(client: &mut Lines) -> u64 {
    client.info("readers", "near_reads").parse().unwrap()
}

/// Returns a reply, and whether a copy gave it.
fn read(client: &mut Lines, line: &str) -> (String, bool) {
    let before = near_reads(client);
    (client.call(line), near_reads(client) > before)
}

/// Waits until a copy answers a request like this.
#[track_caller]
fn wait_for_near(world: &World, client: &mut Lines, line: &str, wanted: &str) {
    let waited = world.wait_for(&format!("no copy answers {line} with {wanted}"), || {
        let (reply, is_near) = read(client, line);
        ensure!(is_near && reply == wanted, "{reply}, near: {is_near}");
        Ok(())
    });
    waited.unwrap();
}

/// The reply with a string.
fn bulk(text: impl ToString) -> String {
    let text = text.to_string();
    format!("${}|{text}", text.len())
}

fn token_of(client: &mut Lines) -> String {
    let reply = client.call("ROUTE TOKEN");
    reply.split_once('|').unwrap().1.to_owned()
}
