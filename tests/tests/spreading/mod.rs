//! Prefixes that are spread over groups by hash slot.
//!
//! `changes` begins and ends spreading and changes what is around it, `cluster_file` has it from the
//! start, `commands` uses keys whose ranges move, `topology` is what cluster clients see, `messages`
//! what subscribers get, `recovery` has restarts, backups and lost groups, and `libraries` real
//! clients during a rebalance. `disks` has moves to small disks and away from full ones.

mod changes;
mod cluster_file;
mod commands;
mod disks;
mod libraries;
mod messages;
mod recovery;
mod topology;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bailiwick_harness::client::{Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::in_map;
use bailiwick_harness::server::{DEADLINE, wait_until};
use bailiwick_harness::slots::{HeldSlots, held_slots, holder_of, keys_by_group, slot_of};

/// Between two rounds of a client, which leaves the processor to the nodes.
pub(crate) const PAUSE: Duration = Duration::from_millis(30);

/// Three nodes, each the only member of a group: 1 of root, 2 of `a`, and 3 of `b`. The planner is
/// paused, so ranges move only by hand.
pub(crate) fn three_groups() -> Cluster {
    three_groups_with(Options::direct(3))
}

fn three_groups_with(options: Options) -> Cluster {
    let mut options = options.with("--fsync", "never");
    (options.group, options.redirects) = (vec![1], true);
    let cluster = Cluster::start(&options).unwrap();
    let mut client = cluster.lines(1);
    for order in [
        "GROUP CREATE a NODES 2",
        "GROUP CREATE b NODES 3",
        "CLUSTER PLAN PAUSE",
    ] {
        client.await_reply(order, "+OK");
    }
    cluster
}

/// Four nodes of the region `here`, of which three are the root group.
fn four_nodes() -> Cluster {
    four_nodes_with(Options::direct(4))
}

fn four_nodes_with(options: Options) -> Cluster {
    let mut options = options.with("--fsync", "never");
    (options.group, options.redirects) = (vec![1, 2, 3], true);
    let cluster = Cluster::start(&options).unwrap();
    cluster
        .lines(1)
        .await_reply("GROUP SET root REGIONS here:3", "+OK");
    cluster
}

#[track_caller]
pub(crate) fn order(cluster: &Cluster, line: &str) {
    assert_eq!(cluster.lines(1).call(line), "+OK", "{line}");
}

/// Waits until the ranges of a prefix rest and are as wanted, and returns them.
#[track_caller]
pub(crate) fn await_ranges(
    cluster: &Cluster,
    prefix: &str,
    is_wanted: impl Fn(&[HeldSlots]) -> bool,
) -> Vec<HeldSlots> {
    let (mut client, mut ranges) = (cluster.connect(1).unwrap(), Vec::new());
    // Hundreds of moves take long on a busy machine, so only a standstill is a failure.
    let mut changed = Instant::now();
    loop {
        let now = held_slots(&mut client, prefix).unwrap();
        if is_wanted(&now) && !now.iter().any(|it| it.is_moving) {
            return now;
        }
        let places = |ranges: &[HeldSlots]| {
            Vec::from_iter(ranges.iter().map(|it| (it.slots.clone(), it.group.clone())))
        };
        if places(&now) != places(&ranges) {
            changed = Instant::now();
        }
        ranges = now;
        assert!(
            changed.elapsed() < DEADLINE,
            "{ranges:?}\n{}",
            cluster.lines(1).call("CLUSTER PLAN")
        );
        std::thread::sleep(PAUSE);
    }
}

/// Waits until the planner has given each of so many groups about its share of the slots.
#[track_caller]
pub(crate) fn await_shares(cluster: &Cluster, prefix: &str, groups: usize) -> Vec<HeldSlots> {
    await_ranges(cluster, prefix, |ranges| {
        let mut slots = BTreeMap::<_, usize>::new();
        for range in ranges {
            *slots.entry(&range.group).or_default() += range.slots.len();
        }
        slots.len() == groups
            && slots
                .values()
                .all(|it| (it * groups).abs_diff(16_384) < 1000)
            && has_no_steps(cluster)
    })
}

fn has_no_steps(cluster: &Cluster) -> bool {
    let plan = cluster.connect(1).unwrap().run("CLUSTER PLAN").unwrap();
    in_map(&plan, "steps") == Some(&Value::List(Vec::new()))
}

/// Moves the range of a key, and waits until each node knows of it.
#[track_caller]
pub(crate) fn move_range(cluster: &Cluster, prefix: &str, key: &str, group: &str) {
    order_move(cluster, prefix, key, group);
    await_ranges(cluster, prefix, |it| {
        holder_of(it, slot_of(key)) == Some(group)
    });
    await_owner(cluster, key, group);
}

#[track_caller]
pub(crate) fn order_move(cluster: &Cluster, prefix: &str, key: &str, group: &str) {
    let first = slot_of(key) / 64 * 64;
    let slots = format!("{first}-{}", first + 63);
    order(
        cluster,
        &format!("PREFIX MOVE '{prefix}' SLOTS {slots} GROUP {group}"),
    );
}

#[track_caller]
fn await_owner(cluster: &Cluster, key: &str, group: &str) {
    for node in cluster.nodes() {
        await_owner_at(cluster, node, key, group);
    }
}

#[track_caller]
pub(crate) fn await_owner_at(cluster: &Cluster, node: u32, key: &str, group: &str) {
    let mut client = cluster.connect(node).unwrap();
    let waited = wait_until("the node knows the owner", || {
        let owner = client.call(["PREFIX", "OWNER", key]).unwrap();
        in_map(&owner, "group").is_some_and(|it| it.text() == group)
    });
    assert!(waited.is_ok(), "node {node}: {key} is not in {group}");
}

/// Spreads a prefix with the slots 0-511 in `a` and the next 512 in `b`.
#[track_caller]
fn spread_by_hand(cluster: &Cluster, prefix: &str) {
    order(
        cluster,
        &format!("PREFIX SET '{prefix}' SPREAD GROUPS root a b"),
    );
    for (slots, group) in [("0-511", "a"), ("512-1023", "b")] {
        order(
            cluster,
            &format!("PREFIX MOVE '{prefix}' SLOTS {slots} GROUP {group}"),
        );
    }
    await_ranges(cluster, prefix, |it| keys_by_group(it).len() == 3);
}

/// Sets so many keys, each to its own name, and returns them in order.
fn fill(cluster: &Cluster, head: &str, count: usize) -> Vec<String> {
    let keys = Vec::from_iter((0..count).map(|number| format!("{head}{number:04}")));
    let mut client = cluster.connect(1).unwrap();
    let requests = keys.iter().flat_map(|key| request(["SET", key, key]));
    client.send(&Vec::from_iter(requests)).unwrap();
    for key in &keys {
        assert_eq!(client.read().unwrap(), Value::ok(), "{key}");
    }
    keys
}

#[track_caller]
fn assert_filled(cluster: &Cluster, node: u32, keys: &[String]) {
    let words = ["MGET"].into_iter().chain(keys.iter().map(String::as_str));
    let reply = cluster.connect(node).unwrap().call(words).unwrap();
    let found = Vec::from_iter(reply.list().iter().map(Value::text));
    assert!(found == keys, "through node {node}: {reply:?}");
}
