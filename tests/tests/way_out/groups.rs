//! In a cluster, a replica has all keys or is refused.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::{await_info, replica_of};

#[test]
fn a_replica_of_a_follower_outlives_the_leader() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    let follower = leader % 3 + 1;
    let replica = replica_of(cluster.address(follower).port());
    let mut client = cluster.lines(follower);
    client.run_all(&["INCR n"]);
    client.await_reply("WAIT 3 100", ":3");
    assert_eq!(replica.lines().call("GET n"), "$1|1");
    cluster.kill(leader).unwrap();
    client.await_reply("SET n 2", "+OK");
    replica.lines().await_reply("GET n", "$1|2");
}

#[test]
fn several_groups_share_a_stream_until_keys_leave_the_node() {
    let mut options = Options::direct(2);
    options.group = vec![1];
    options.tables += "\n[[group]]\nname = \"near\"\nnodes = [1]\n\
        [[group]]\nname = \"far\"\nnodes = [2]\n\
        [[prefix]]\nprefix = \"p:\"\ngroup = \"near\"\n";
    let cluster = Cluster::start(&options).unwrap();
    let mut client = cluster.lines(1);
    wait_until("the prefix is served", || {
        client.call("PREFIX OWNER p:").contains("near")
    })
    .unwrap();
    client.await_reply("SET p:old 1", "+OK");
    let replica = replica_of(cluster.address(1).port());
    let mut reader = replica.lines();
    reader.await_reply("GET p:old", "$1|1");
    client.await_reply("FLUSHALL", "+OK");
    assert_eq!(client.call("ROUTE ATOMIC OFF"), "+OK");
    let undone =
        client.call(r#"EVAL "redis.call('incr', 'undone') redis.call('incr', 'p:x')" 1 undone"#);
    assert!(undone.starts_with("-CROSSSLOT"), "{undone}");
    client.run_all(&["SET a 1", "SET p:a 1"]);
    reader.await_reply("EXISTS a p:a", ":2");
    reader.await_reply("DBSIZE", ":2");

    let load = r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() end)""##;
    cluster
        .lines(1)
        .run_all(&["MULTI", load, "SET p:a 2", "EXEC"]);
    wait_until("the replica has the library", || {
        reader.call("FUNCTION LIST") != "*0"
    })
    .unwrap();

    client.await_reply("PREFIX MOVE p: GROUP far", "+OK");
    wait_until("the replica is told why", || {
        replica.output().contains("group 'far'")
    })
    .unwrap();
    await_info(&mut reader, "master_link_status", "down");
    client.run_all(&["CONFIG SET repl-local-keys yes"]);
    reader.await_reply("KEYS *", "*1|$1|a");

    // MIGRATE takes keys from any group.
    let target = super::node();
    let migrate = format!("MIGRATE 127.0.0.1 {} '' 0 60000 KEYS a p:a", target.port());
    assert_eq!(client.call(&migrate), "+OK");
    assert_eq!(target.lines().call("DBSIZE"), ":2");
    assert_eq!(client.call("EXISTS a p:a"), ":0");
    reader.await_reply("DBSIZE", ":0");
}

#[test]
fn a_replica_attaches_during_a_rebalance_and_needs_no_second_snapshot() {
    let mut options = Options::direct(1);
    options.group = vec![1];
    options.tables += "\n[[group]]\nname = \"near\"\nnodes = [1]\n";
    let cluster = Cluster::start(&options).unwrap();
    let mut client = cluster.lines(1);
    client.await_reply("PREFIX CREATE p: GROUP near", "+OK");
    client.await_reply("PREFIX SET s: SPREAD GROUPS root", "+OK");
    let replica = replica_of(cluster.address(1).port());
    for group in ["near", "root"] {
        let order = format!("PREFIX SET s: SPREAD GROUPS {group}");
        client.await_reply(&order, "+OK");
        wait_until("the key has moved", || {
            client.run_all(&["INCR s:n"]);
            let reply = cluster.lines(1).call("PSYNC ? -1");
            assert!(reply.starts_with("+FULLRESYNC"), "{reply}");
            client.call("PREFIX OWNER s:n").contains(group)
        })
        .unwrap();
    }
    for order in [
        "PREFIX CREATE s:below: GROUP near",
        "PREFIX SET s: SPREAD NO",
    ] {
        client.await_reply(order, "+OK");
    }
    client.run_all(&["INCR s:n"]);
    replica
        .lines()
        .await_reply("GET s:n", &client.call("GET s:n"));
    assert_eq!(replica.output().matches("Full resync from").count(), 1);
}
