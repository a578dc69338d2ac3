//! CONFIG CLUSTER: settings that any node changes, and all nodes have.

use bailiwick_harness::cluster::{Cluster, Options, field};
use bailiwick_harness::server::{Launch, Server, wait_until};

/// A node that is no member of the root group.
const OUTSIDER: u32 = 4;

fn run(cluster: &Cluster, node: u32, line: &str) -> String {
    cluster.lines(node).call(line)
}

/// The value of the first parameter in a reply.
fn value(reply: &str) -> &str {
    reply.rsplit('|').next().unwrap()
}

#[track_caller]
fn expect_everywhere(cluster: &Cluster, name: &str, wanted: &str) {
    for node in cluster.nodes() {
        let has_it = || value(&run(cluster, node, &format!("CONFIG GET {name}"))) == wanted;
        wait_until(&format!("node {node} has {name} {wanted}"), has_it).unwrap();
    }
}

fn info(cluster: &Cluster, node: u32, name: &str) -> String {
    let info = cluster.connect(node).unwrap().run("INFO cluster").unwrap();
    field(&info.text(), name).unwrap().to_owned()
}

#[test]
fn a_value_reaches_all_nodes_and_holds_after_a_restart_without_a_majority() {
    let mut options = Options::direct(4).with("--slowlog-max-len", "7");
    options.group = vec![1, 2, 3];
    let few_files = ["prlimit", "--nofile=400:400"].map(str::to_owned);
    options.through.insert(OUTSIDER, few_files.to_vec());
    let mut cluster = Cluster::start(&options).unwrap();
    cluster.wait_until_ready(OUTSIDER).unwrap();
    cluster.kill(3).unwrap();
    let line = "CONFIG CLUSTER SET slowlog-max-len 50 appendfsync everysec";
    assert_eq!(run(&cluster, OUTSIDER, line), "+OK");
    cluster.restart(3).unwrap();
    expect_everywhere(&cluster, "slowlog-max-len", "50");
    assert_eq!(
        value(&run(&cluster, 2, "CONFIG CLUSTER GET f*")),
        "interval"
    );

    assert_eq!(run(&cluster, 2, "CONFIG SET fsync never"), "+OK");
    assert_eq!(run(&cluster, 1, "CONFIG CLUSTER SET maxclients 500"), "+OK");
    cluster
        .wait_for_output(OUTSIDER, "cannot apply a setting of the cluster")
        .unwrap();
    assert_eq!(
        info(&cluster, OUTSIDER, "cluster_settings_failed"),
        "max-clients"
    );
    assert_eq!(info(&cluster, 2, "cluster_settings_overridden"), "fsync");
    assert_eq!(
        run(&cluster, 3, "CONFIG CLUSTER UNSET slowlog-max-len timeout"),
        ":1"
    );
    expect_everywhere(&cluster, "slowlog-max-len", "7");

    for node in cluster.nodes() {
        cluster.kill(node).unwrap();
    }
    for node in [OUTSIDER, 2] {
        cluster.spawn(node).unwrap();
        wait_until("it listens", || cluster.connect(node).is_ok()).unwrap();
        assert_eq!(value(&run(&cluster, node, "CONFIG GET fsync")), "interval");
    }
}

#[test]
fn a_node_that_joins_later_has_the_values_before_it_serves() {
    let first = Launch::bailiwick().unwrap().start().unwrap();
    let set = |server: &Server| server.lines().call("CONFIG CLUSTER SET maxmemory 1gb");
    assert!(set(&first).contains("runs alone"));
    assert_eq!(first.lines().call("CONFIG CLUSTER GET *"), "*0");
    assert_eq!(first.lines().call("CLUSTER FOUND"), "+OK");
    assert_eq!(set(&first), "+OK");
    let seed = format!("127.0.0.1:{}", first.port());
    let second = Launch::bailiwick()
        .unwrap()
        .args(["--join", &seed])
        .start()
        .unwrap();
    assert_eq!(
        value(&second.lines().call("CONFIG GET maxmemory")),
        "1073741824"
    );
}

#[test]
fn what_is_refused_changes_nothing() {
    let cluster = Cluster::start(&Options::direct(1)).unwrap();
    let mut client = cluster.lines(1);
    for (words, reason) in [
        ("SET timeout 5 port 7000", "only with a restart"),
        ("SET timeout 5 region eu", "belongs to one node"),
        ("SET tls-cert-file a.pem", "belongs to one node"),
        ("SET requirepass word", "secret"),
        ("SET peer-encryption off", "never be reached"),
        ("SET set-max-intset-entries 5", "CONFIG SET changes it"),
        ("SET timeout 5 maxmemory much", "argument 'maxmemory'"),
        ("SET fsync never appendfsync no", "duplicate"),
        ("SET timeout 5 maxmemory", "syntax error"),
        ("SET colour red", "Unknown option"),
        ("UNSET colour", "Unknown option"),
        ("DROP timeout", "syntax error"),
    ] {
        let reply = client.call(&format!("CONFIG CLUSTER {words}"));
        assert!(
            reply.starts_with("-ERR") && reply.contains(reason),
            "{words}: {reply}"
        );
    }
    assert_eq!(
        client.call("ACL SETUSER viewer on >pw +config -config|set"),
        "+OK"
    );
    assert_eq!(client.call("AUTH viewer pw"), "+OK");
    for line in [
        "CONFIG CLUSTER SET timeout 5",
        "CONFIG CLUSTER UNSET timeout",
    ] {
        assert!(client.call(line).starts_with("-NOPERM"), "{line}");
    }
    assert_eq!(client.call("CONFIG CLUSTER GET *"), "*0");
}
