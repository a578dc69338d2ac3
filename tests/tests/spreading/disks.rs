//! Moves to small disks, and away from full ones.

use bailiwick_harness::cluster::Options;
use bailiwick_harness::server::wait_until;

use super::{
    assert_filled, await_owner, await_owner_at, fill, move_range, order, three_groups,
    three_groups_with,
};

#[test]
fn keys_move_only_to_a_disk_that_holds_their_log_and_their_checkpoint() {
    let cluster = three_groups_with(Options {
        on_small_disk: vec![2],
        ..Options::direct(3)
    });
    let Some(disk) = cluster.disk(2) else {
        eprintln!("NOT CHECKED: small disks, which take the right to mount a file system (root)");
        return;
    };
    order(&cluster, "PREFIX CREATE own: GROUP b");
    order(&cluster, "PREFIX SET s: SPREAD GROUPS root");
    let mut client = cluster.lines(1);
    for key in ["own:large", "s:large", "new:large"] {
        let line = format!("SETRANGE {key} 6000000 x");
        client.await_reply(&line, ":6000001");
    }
    // Each key would fit once above the reserve.
    disk.fill_except((64 + 14) << 20).unwrap();
    let told = "node 2 has no room on its disk";
    for line in [
        "PREFIX MOVE own: GROUP a",
        "PREFIX MOVE s: SLOTS 0-16383 GROUP a",
    ] {
        let reply = client.call(line);
        assert!(
            reply.starts_with(&format!("-ERR {told}")),
            "{line}: {reply}"
        );
    }
    order(&cluster, "PREFIX CREATE new: GROUP a");
    cluster.wait_for_output(1, told).unwrap();
    assert_eq!(client.call("APPEND new:large y"), ":6000002");
    disk.empty().unwrap();
    let has_arrived = || client.call("PREFIX INFO new:").ends_with("handoff|$-1");
    wait_until("the prefix has moved", has_arrived).unwrap();
    assert_eq!(client.call("STRLEN new:large"), ":6000002");
    order(&cluster, "PREFIX MOVE own: GROUP a");
    await_owner(&cluster, "own:large", "a");
}

#[test]
fn keys_leave_a_group_whose_disks_are_full_and_none_go_there() {
    let cluster = three_groups();
    let mut client = cluster.lines(1);
    let await_settled = |prefix: &str| {
        let (mut client, line) = (cluster.lines(1), format!("PREFIX INFO {prefix}"));
        let is_settled = || client.call(&line).contains("handoff|$-1");
        wait_until("the prefix rests", is_settled).unwrap();
    };
    for prefix in ["own:", "s:"] {
        order(&cluster, &format!("PREFIX CREATE {prefix} GROUP a"));
        await_settled(prefix);
    }
    order(&cluster, "PREFIX SET s: SPREAD GROUPS a");
    let keys = ["own:", "s:{1}", "new:"].map(|head| fill(&cluster, head, 100));
    let reply = cluster.lines(2).call("CONFIG SET disk-reserve 1000000gb");
    assert_eq!(reply, "+OK");
    let is_refused = || client.call("SET own:more 1").starts_with("-MISCONF");
    wait_until("the group is full", is_refused).unwrap();

    // The full group is the home of this range, too.
    move_range(&cluster, "s:", "s:{1}", "b");
    order(&cluster, "PREFIX MOVE own: GROUP b");
    await_settled("own:");
    for key in ["own:more", "s:{1}more"] {
        assert_eq!(client.call(&format!("SET {key} 1")), "+OK");
    }

    // The source tells this reason only if the full group has logged the end of the attempt.
    order(&cluster, "PREFIX CREATE new: GROUP a");
    let told = "node 2 has no room on its disk";
    cluster.wait_for_output(1, told).unwrap();
    order(&cluster, "PREFIX SET s: SPREAD GROUPS a");
    order(&cluster, "CLUSTER PLAN RESUME");
    let is_told = || client.call("CLUSTER PLAN").contains("group a are full");
    wait_until("the plan says why it waits", is_told).unwrap();
    keys.iter().for_each(|it| assert_filled(&cluster, 3, it));
}

#[test]
fn a_full_group_redirects_writes_that_reach_it_by_an_outdated_route() {
    let cluster = three_groups();
    order(&cluster, "PREFIX CREATE own: GROUP a");
    await_owner(&cluster, "own:key", "a");
    order(&cluster, "PREFIX CREATE room: GROUP b");
    await_owner(&cluster, "room:", "b");
    let (mut client, mut operator) = (cluster.lines(1), cluster.lines(3));
    operator.await_reply("PREFIX SET room: EACH :", "+OK");
    let children = ["room:1:", "room:2:"];
    // Node 1 remembers the home of a child, and is not told when the child moves.
    for child in children {
        assert_eq!(operator.call(&format!("SET {child}key 0")), "+OK");
        operator.await_reply(&format!("PREFIX MOVE {child} GROUP a"), "+OK");
        await_owner_at(&cluster, 3, &format!("{child}key"), "a");
        assert_eq!(client.call(&format!("INCR {child}key")), ":1");
    }
    let reply = cluster.lines(2).call("CONFIG SET disk-reserve 1000000gb");
    assert_eq!(reply, "+OK");
    let is_refused = || client.call("SET own:key 1").starts_with("-MISCONF");
    wait_until("the group is full", is_refused).unwrap();
    for child in children {
        operator.await_reply(&format!("PREFIX MOVE {child} GROUP b"), "+OK");
        await_owner_at(&cluster, 3, &format!("{child}key"), "b");
    }

    assert_eq!(client.call("INCR room:1:key"), ":2");
    // Both go to the full group together, which still has to refuse its own.
    client.send("INCR own:count\nINCR room:2:key");
    assert!(client.read().starts_with("-MISCONF"));
    assert_eq!(client.read(), ":2");
    assert_eq!(client.call("EXISTS own:count"), ":0");
}
