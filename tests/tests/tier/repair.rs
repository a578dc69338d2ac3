//! Damaged values in a cluster.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::{
    accepts, all_cold, await_files, await_move, check, damage, figure, fill, order_move, value,
};

const REFETCHED: &str = "previous data of the group was kept";

fn start() -> Cluster {
    all_cold(Options::direct(3).with("--request-timeout", "30000"))
}

#[test]
fn a_damaged_value_comes_from_the_member_that_has_it_whole() {
    let mut cluster = start();
    fill(&mut cluster.lines(1), 0..4);
    accepts(
        &mut cluster.lines(1),
        &["SELECT 1", &format!("SET a:1 {}", value(99))],
    );
    for node in [1, 3] {
        await_files(&mut cluster.lines(node), 5);
        accepts(&mut cluster.lines(node), &["SAVE"]);
        for key in [1, 2, 99] {
            damage(cluster.launch(node).data_path(), key);
        }
    }
    let client = &mut cluster.lines(3);
    assert_eq!(
        client.call("EVAL_RO 'return #redis.call(ARGV[1], ARGV[2])' 0 GET a:2"),
        ":2048"
    );
    check(client, 0..4);
    accepts(client, &["SELECT 1"]);
    assert_eq!(client.call("GET a:1"), format!("$2048|{}", value(99)));
    assert_eq!(figure(client, "tier_repairs"), 3);
    accepts(client, &["SET later 1", "SAVE"]);
    cluster.kill(3).unwrap();
    cluster.restart(3).unwrap();
    check(&mut cluster.lines(3), 0..4);
    assert_eq!(figure(&mut cluster.lines(3), "tier_damaged_reads"), 0);
    assert!(!cluster.output(3).contains(REFETCHED));
}

#[test]
fn a_member_fetches_the_group_again_if_the_others_have_changed_the_value() {
    let mut cluster = start();
    fill(&mut cluster.lines(1), 0..4);
    await_files(&mut cluster.lines(3), 4);
    accepts(&mut cluster.lines(3), &["SAVE"]);
    cluster.kill(3).unwrap();
    damage(cluster.launch(3).data_path(), 1);
    assert_eq!(cluster.lines(1).call("APPEND a:1 x"), ":2049");
    assert_eq!(cluster.lines(2).call("STRLEN a:1"), ":2049");
    cluster.spawn(3).unwrap();
    cluster.wait_for_output(3, REFETCHED).unwrap();
    cluster.wait_for_agreement().unwrap();
    assert_eq!(
        cluster.lines(3).call("GET a:1"),
        format!("$2049|{}x", value(1))
    );
}

#[test]
fn a_member_that_lacks_a_value_keeps_its_data_and_its_vote_while_another_is_down() {
    let mut cluster = start();
    let client = &mut cluster.lines(1);
    wait_until("the leader", || {
        client.call("GROUP TRANSFER root 1") == "+OK"
    })
    .unwrap();
    fill(client, 0..4);
    await_files(&mut cluster.lines(3), 4);
    cluster.kill(2).unwrap();
    damage(cluster.launch(3).data_path(), 1);
    assert_eq!(client.call("APPEND a:1 x"), ":2049");
    cluster.wait_for_output(3, "is damaged").unwrap();
    assert_eq!(client.call("APPEND a:1 x"), ":2050");
    assert!(!cluster.output(3).contains("restarting"));
    cluster.restart(2).unwrap();
    cluster.wait_for_agreement().unwrap();
    assert_eq!(cluster.lines(3).call("STRLEN a:1"), ":2050");
}

#[test]
fn each_member_gets_its_damaged_stream_from_the_others() {
    let cluster = start();
    let client = &mut cluster.lines(1);
    for node in cluster.nodes() {
        assert_eq!(
            client.call(&format!("XADD a:{node} 1-1 field {}", value(node))),
            "$3|1-1"
        );
    }
    for node in cluster.nodes() {
        await_files(&mut cluster.lines(node), 3);
        damage(cluster.launch(node).data_path(), node);
    }
    for node in cluster.nodes() {
        let client = &mut cluster.lines(node);
        assert!(
            client
                .call(&format!("XRANGE a:{node} - +"))
                .ends_with(&value(node))
        );
        assert_eq!(figure(client, "tier_repairs"), 1);
    }
}

#[test]
fn a_value_without_a_copy_fails_only_the_requests_and_moves_that_need_it() {
    let cluster = start();
    let client = &mut cluster.lines(1);
    order_move(client);
    await_move(client);
    fill(client, 0..3);
    await_files(&mut cluster.lines(3), 3);
    damage(cluster.launch(3).data_path(), 1);
    client.send("STRLEN a:0\nSTRLEN a:1\nSTRLEN a:2");
    let [before, error, after] = [(); 3].map(|()| client.read());
    assert_eq!([before, after], [":2048"; 2]);
    assert!(
        error.starts_with("-IOERR") && error.contains("a:1") && !error.contains('/'),
        "{error}"
    );
    for node in [1, 3] {
        for line in ["APPEND a:1 x", "MGET b a:1", "RENAME a:1 b"] {
            let reply = cluster.lines(node).call(line);
            assert!(reply.starts_with("-IOERR"), "{line} on {node}: {reply}");
        }
    }
    accepts(client, &["PREFIX MOVE a: GROUP root"]);
    cluster
        .wait_for_output(3, "the status names its key")
        .unwrap();
    fill(client, 1..2);
    wait_until("the move", || {
        client.call("PREFIX OWNER a:").contains("root")
    })
    .unwrap();
    check(client, 0..3);
    wait_until("the status", || {
        !client.call("CLUSTER STATUS").contains("is damaged")
    })
    .unwrap();
}
