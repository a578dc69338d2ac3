//! `client-view standalone`.

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, wait_until};

use super::three_nodes;
use crate::backup::tool;
use crate::spreading::{order, three_groups};

const DISABLED: &str = "-ERR This instance has cluster support disabled";
const NOTICE: &str = "client-view is member";
const GET_CLASSES: &str = "CONFIG GET notify-keyspace-events";

fn classes(letters: &str) -> String {
    format!("*2|$22|notify-keyspace-events|${}|{letters}", letters.len())
}

#[test]
fn each_plain_port_is_a_master_without_cluster_replicas_or_sentinel() {
    let cluster = three_nodes("member");
    order(&cluster, "CONFIG CLUSTER SET client-view standalone");
    for node in cluster.nodes() {
        cluster.wait_for_output(node, NOTICE).unwrap();
        let mut client = cluster.lines(node);
        client.await_reply("ASKING", DISABLED);
        for what in [
            "INFO",
            "NODES",
            "SLOTS",
            "SHARDS",
            "MYID",
            "SLOT-STATS SLOTSRANGE 0 1",
        ] {
            let line = format!("CLUSTER {what}");
            assert_eq!(client.call(&line), DISABLED);
            assert!(
                cluster
                    .redirecting_lines(node)
                    .call(&line)
                    .starts_with(['$', '*'])
            );
        }
        assert_eq!(
            client.call("SENTINEL MASTERS"),
            "-ERR unknown command 'SENTINEL', with client-view standalone; see sentinel-port"
        );
        assert_eq!(client.info("replication", "role"), "master");
        assert_eq!(client.info("replication", "connected_slaves"), "0");
        let role = client.call("ROLE");
        assert!(
            role.starts_with("*3|$6|master|") && role.ends_with("|*0"),
            "{role}"
        );
        assert!(
            client
                .call("HELLO")
                .contains("|standalone|$4|role|$6|master|")
        );
        assert_eq!(client.call("CLUSTER KEYSLOT foo"), ":12182");
        assert!(client.call("CLUSTER STATUS").contains("groups"));
        // A real Sentinel can only fail over to members that it is told of.
        client.call("CLIENT SETNAME sentinel-1-cmd");
        wait_until("Sentinel sees the members", || {
            client.info("replication", "connected_slaves") == "2"
        })
        .unwrap();
    }
}

#[test]
fn a_node_that_follows_redis_is_a_replica() {
    let launch = Launch::unsynced().unwrap();
    let server = launch
        .args(["--client-view", "standalone"])
        .start()
        .unwrap();
    let (mut client, silent) = (
        server.lines(),
        std::net::TcpListener::bind(free_address().unwrap()).unwrap(),
    );
    let port = silent.local_addr().unwrap().port();
    assert_eq!(client.call(&format!("REPLICAOF 127.0.0.1 {port}")), "+OK");
    wait_until("it follows", || {
        client.info("replication", "role") == "slave"
    })
    .unwrap();
    assert!(client.call("ROLE").starts_with("*5|$5|slave|"));
    assert!(client.call("HELLO").contains("|role|$7|replica|"));
    assert!(!server.output().contains(NOTICE));
}

#[test]
fn event_classes_take_effect_without_the_root_group_and_then_spread() {
    let mut cluster = three_groups();
    let (mut client, mut other) = (cluster.lines(2), cluster.lines(3));
    assert_eq!(client.call("CONFIG SET client-view standalone"), "+OK");
    cluster.terminate(1).unwrap();
    for letters in ["gK", "gE", "gxE"] {
        let line = format!("CONFIG SET timeout 900 notify-keyspace-events {letters}");
        assert_eq!(client.call(&line), "+OK");
        assert_eq!(client.call(GET_CLASSES), classes(letters));
    }
    cluster.restart(1).unwrap();
    wait_until("it has spread", || {
        assert_eq!(client.call(GET_CLASSES), classes("gxE"));
        other.call(GET_CLASSES) == classes("gxE")
    })
    .unwrap();
    assert_eq!(other.call("CONFIG CLUSTER GET *"), classes("gxE"));
    client.await_reply("CONFIG CLUSTER GET *", &classes("gxE"));
    order(&cluster, "CONFIG CLUSTER SET notify-keyspace-events lK");
    client.await_reply(GET_CLASSES, &classes("lK"));
}

#[test]
fn the_later_event_classes_win_whichever_reach_the_root_group_first() {
    let mut cluster = three_groups();
    order(&cluster, "CONFIG CLUSTER SET client-view standalone");
    for (slow, fast, letters) in [(2, 3, ["gK", "lK"]), (3, 2, ["gE", "lE"])] {
        let values = "CONFIG CLUSTER GET notify*";
        for node in [2, 3] {
            cluster.lines(node).await_reply("ASKING", DISABLED);
        }
        cluster.kill(1).unwrap();
        for (node, letters) in (2..).zip(letters) {
            let line = format!("CONFIG SET notify-keyspace-events {letters}");
            assert_eq!(cluster.lines(node).call(&line), "+OK");
        }
        cluster.stop(slow).unwrap();
        cluster.restart(1).unwrap();
        cluster
            .lines(1)
            .await_reply(values, &classes(letters[fast - 2]));
        cluster.cont(slow).unwrap();
        for node in [2, 3, 1] {
            cluster
                .lines(node)
                .await_reply(GET_CLASSES, &classes(letters[1]));
        }
    }
}

#[test]
fn a_joining_node_takes_the_view_of_its_cluster_and_another_view_is_only_advised_against() {
    let start = |flags: [&str; 2]| {
        let launch = Launch::unsynced().unwrap().at(free_address().unwrap());
        launch.args(flags).start().unwrap()
    };
    let founder = start(["--found", "shop"]);
    let mut client = founder.lines();
    client.await_reply("CONFIG CLUSTER SET client-view standalone", "+OK");
    let address = format!("127.0.0.1:{}", founder.port());
    let joiner = start(["--join", &address]);
    wait_until("it is ready", || {
        joiner.output().contains("ready for commands")
    })
    .unwrap();
    assert!(!joiner.output().contains(NOTICE));
    assert!(!client.call("CLUSTER STATUS").contains("client-view"));

    assert_eq!(joiner.lines().call("CONFIG SET client-view member"), "+OK");
    wait_until("the status has advice", || {
        let (code, screen) = tool(&["status", "--from", &address]);
        code == 0 && screen.contains("advice   Nodes differ in client-view: it is member on 2,")
    })
    .unwrap();
}

#[test]
fn the_id_of_a_client_names_nobody_on_another_node() {
    let cluster = three_nodes("standalone");
    let id = cluster.lines(2).call("CLIENT ID").replace(':', "");
    assert_eq!(id.parse::<u64>().unwrap() / 100_000_000_000, 1);
    let refusal = cluster
        .lines(1)
        .call(&format!("CLIENT TRACKING ON REDIRECT {id}"));
    assert!(refusal.contains("does not exist"), "{refusal}");
}
