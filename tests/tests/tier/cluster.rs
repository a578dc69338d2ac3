//! Members with values on disk.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::{
    KEYS, MAXMEMORY, accepts, await_files, await_move, check, each, figure, fill, order_move, value,
};

pub(super) fn start(flag: &str, size: &str) -> Cluster {
    let options = Options::direct(3).steady().with(flag, size);
    let cluster = Cluster::start(&options.with("--request-timeout", "30000")).unwrap();
    accepts(&mut cluster.lines(1), &["PREFIX SET a: STORE disk"]);
    cluster
}

/// Returns when the other nodes have stopped keeping their logs for node 3, which is down.
pub(super) fn trim_without_node_3(cluster: &Cluster) {
    let decided: u64 = cluster.group_info(1, "decided").unwrap();
    // A longer log than this is trimmed at once, without waiting for a member that was just heard.
    let small_log = "CONFIG SET checkpoint-log-size 1mb";
    for node in [1, 2] {
        accepts(
            &mut cluster.lines(node),
            &[small_log, "SET b 0", "SAVE", "SET b 1", "SAVE"],
        );
    }
    let has_trimmed = |node| cluster.group_info(node, "trimmed") >= Some(decided);
    wait_until("the logs are trimmed", || has_trimmed(1) && has_trimmed(2)).unwrap();
}

#[test]
fn a_member_that_is_far_behind_gets_the_values_as_a_stream() {
    let mut cluster = start("--maxmemory", MAXMEMORY);
    cluster.terminate(3).unwrap();
    fill(&mut cluster.lines(1), 0..KEYS);
    trim_without_node_3(&cluster);
    cluster.restart(3).unwrap();
    cluster
        .wait_for_output(3, "installed a checkpoint")
        .unwrap();
    cluster.wait_for_agreement().unwrap();
    let client = &mut cluster.lines(3);
    assert!(figure(client, "tier_values") > u64::from(KEYS) / 2);
    each(client, 0..500, |key| {
        (format!("SETRANGE a:{key} 0 <"), ":2048".to_owned())
    });
    check(client, 0..KEYS);
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn cold_values_move_to_another_group_and_are_read_through_other_nodes() {
    let cluster = start("--maxmemory", MAXMEMORY);
    let client = &mut cluster.lines(1);
    fill(client, 0..KEYS);
    order_move(client);
    wait_until("the move", || figure(client, "tier_values") == 0).unwrap();
    check(client, 0..KEYS);
    accepts(client, &["RENAME a:7 b"]);
    assert_eq!(client.call("GET b"), format!("$2048|{}", value(7)));
}

#[test]
fn a_large_value_that_goes_to_disk_between_its_patches_arrives_whole() {
    let cluster = start("--spill-above", "1");
    let client = &mut cluster.lines(1);
    each(client, 0..1000, |at| {
        (
            format!("RPUSH a:list {}", value(at)),
            format!(":{}", at + 1),
        )
    });
    order_move(client);
    await_move(client);
    assert_eq!(
        client.call("LINDEX a:list 999"),
        format!("$2048|{}", value(999))
    );
    accepts(
        client,
        &["ACL SETUSER tenant on nopass ~a:* +@all", "AUTH tenant x"],
    );
    assert!(
        client
            .call("PREFIX SET a:own: STORE memory")
            .starts_with("-NOPERM")
    );
}

#[test]
fn the_size_of_a_prefix_includes_its_cold_values() {
    let cluster = start("--spill-above", "1");
    let client = &mut cluster.lines(3);
    order_move(client);
    await_move(client);
    fill(client, 0..200);
    await_files(client, 200);
    wait_until("its size in the status", || {
        let status = client.call("CLUSTER STATUS");
        let mut sizes = status.split(r#""keys":200,"bytes":"#).skip(1);
        sizes.any(|it| it.split([',', '}']).next().unwrap().parse::<u64>().unwrap() > 200 * 2048)
    })
    .unwrap();
}

#[test]
fn members_with_different_groups_in_memory_refuse_no_writes() {
    let cluster = start("--maxmemory", "8mb");
    let client = &mut cluster.lines(1);
    accepts(client, &["PREFIX SET b: STORE disk"]);
    order_move(client);
    await_move(client);
    wait_until("the leader", || {
        client.call("GROUP TRANSFER root 1") == "+OK"
    })
    .unwrap();
    // In the end the root group has all memory of node 1, and the other group most of node 3.
    for prefix in ["b", "a", "a:again", "b:again"] {
        each(client, 0..400, |key| {
            (
                format!("SETRANGE {prefix}:{key} 19999 x"),
                ":20000".to_owned(),
            )
        });
    }
}

#[test]
fn a_leader_waits_for_spilling_while_another_group_of_its_node_catches_up() {
    let options = Options::direct(3).steady().with("--maxmemory", "8mb");
    let cluster = Cluster::start(&options.with("--request-timeout", "60000")).unwrap();
    let client = &mut cluster.lines(1);
    accepts(client, &["PREFIX SET b: STORE disk"]);
    order_move(client);
    await_move(client);
    wait_until("the leader", || {
        client.call("GROUP TRANSFER root 1") == "+OK"
    })
    .unwrap();
    let write = |key: &str, mb: u32| format!("SETRANGE {key} {} x", mb * 1_000_000 - 1);
    // This exceeds the slack, and cannot go to disk.
    assert_eq!(client.call(&write("a:hot", 5)), ":5000000");
    // The root group takes twice the memory of node 3 at once.
    client.send(&Vec::from_iter((0..16).map(|it| write(&format!("b:{it}"), 1))).join("\n"));
    let (other, third) = (&mut cluster.lines(2), &mut cluster.lines(3));
    wait_until("the values of node 3", || {
        assert_eq!(other.call("SET a:small x"), "+OK");
        figure(third, "tier_values") >= 12
    })
    .unwrap();
    (0..16).for_each(|_| assert_eq!(client.read(), ":1000000"));
}

#[test]
fn a_member_without_room_for_values_stays_within_its_memory_and_gets_no_child() {
    let options = Options {
        on_small_disk: vec![3],
        disk_mb: 64,
        ..Options::direct(3)
    };
    let options = options
        .steady()
        .with("--disk-reserve", "2mb")
        .with("--request-timeout", "30000");
    let cluster = Cluster::start(&options.with("--maxmemory", MAXMEMORY)).unwrap();
    let Some(disk) = cluster.disk(3) else {
        return eprintln!(
            "NOT CHECKED: a small disk, which takes the right to mount a file system (root)"
        );
    };
    let client = &mut cluster.lines(1);
    wait_until("the leader", || {
        client.call("GROUP TRANSFER root 1") == "+OK"
    })
    .unwrap();
    accepts(client, &["PREFIX SET a: EACH : STORE disk"]);
    disk.fill_except(18 << 20).unwrap();
    let write = |key: u32| format!("SETRANGE a:1:{key} 49999 x");
    let mut replies = (0..200).map(|key| cluster.lines(3).call(&write(key)));
    let refusal = replies.find(|it| it.starts_with('-')).unwrap();
    assert!(refusal.starts_with("-OOM"), "{refusal}");
    assert!(refusal.contains("disk is full"), "{refusal}");
    wait_until("the status blames the disk", || {
        let status = client.call("CLUSTER STATUS");
        status.contains("Node 3 cannot move values to disk") && !status.contains("its maxmemory")
    })
    .unwrap();
    disk.empty().unwrap();
    for key in 0..200 {
        wait_until("room", || client.call(&write(key)) == ":50000").unwrap();
    }
    accepts(client, &["GROUP CREATE other NODES 3"]);
    disk.fill_except(18 << 20).unwrap();
    wait_until("the refusal", || {
        let reply = client.call("PREFIX MOVE a:1: GROUP other");
        assert_ne!(reply, "+OK");
        reply.contains("node 3 has no room")
    })
    .unwrap();
}
