//! `maxmemory` is one limit for each node, whichever groups it is in and wherever they are led, and
//! eviction knows of reads through any node.

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::leader_and_others;

const LIMIT: u64 = 2 << 20;
const VALUE: [u8; 1000] = [b'v'; 1000];

/// Node 1 is in the groups `a` and `b`, which nodes 2 and 3 lead. They are in no other.
fn shared_by_two_groups(policy: &str) -> Cluster {
    let mut options = limited(3, policy);
    options.group = vec![1];
    for (name, leader) in [("a", 2), ("b", 3)] {
        options.tables += &format!(
            "[[group]]\nname = \"{name}\"\nnodes = [1, {leader}]\n\
             [[prefix]]\nprefix = \"{name}:\"\ngroup = \"{name}\"\n"
        );
    }
    let cluster = Cluster::start(&options).unwrap();
    for (name, leader) in [("a", 2), ("b", 3)] {
        let mut client = cluster.lines(leader);
        wait_until("the group has its prefix and its leader", || {
            let info = client.call(&format!("PREFIX INFO {name}:"));
            info.contains(&format!("group|$1|{name}|"))
                && info.contains("handoff|$-1")
                && client.call(&format!("GROUP TRANSFER {name} {leader}")) == "+OK"
        })
        .unwrap();
    }
    cluster
}

fn limited(nodes: u32, policy: &str) -> Options {
    Options::direct(nodes)
        .with("--fsync", "never")
        .with("--maxmemory", &LIMIT.to_string())
        .with("--maxmemory-policy", policy)
}

/// Sends a command for each of these keys in one pipeline, and returns the replies.
fn for_keys(
    client: &mut Client,
    command: &str,
    stem: &str,
    numbers: impl IntoIterator<Item = usize>,
) -> Vec<Value> {
    let value = (command == "SET").then_some(&VALUE[..]);
    let requests = numbers.into_iter().map(|number| {
        let key = format!("{stem}{number}");
        request(
            [command.as_bytes(), key.as_bytes()]
                .into_iter()
                .chain(value),
        )
    });
    let requests: Vec<_> = requests.collect();
    client.send(&requests.concat()).unwrap();
    requests.iter().map(|_| client.read().unwrap()).collect()
}

fn figure(cluster: &Cluster, node: u32, section: &str, name: &str) -> u64 {
    cluster.lines(node).info(section, name).parse().unwrap()
}

#[test]
fn a_group_refuses_writes_when_the_node_of_a_follower_is_full() {
    let _core = bailiwick_harness::cores::take();
    let cluster = shared_by_two_groups("noeviction");
    let mut client = cluster.connect(3).unwrap();
    let stored = for_keys(&mut client, "SET", "a:", 0..1800);
    assert!(stored.iter().all(|reply| *reply == Value::ok()));
    // Node 3 has room for 2,000 keys, but node 1 does not.
    let mut keys = 1800;
    loop {
        let replies = for_keys(&mut client, "SET", "b:", keys..keys + 25);
        keys += replies.iter().filter(|it| **it == Value::ok()).count();
        assert!(keys < 3000, "node 1 holds more than its limit");
        if let Some(refusal) = replies.iter().find(|it| **it != Value::ok()) {
            assert!(matches!(refusal, Value::Error(text) if text.starts_with("OOM ")));
            break;
        }
    }
    wait_until("node 1 has applied all", || {
        let counts = cluster.lines(1).info("keyspace", "db0");
        counts.starts_with(&format!("keys={keys},"))
    })
    .unwrap();
    assert!(figure(&cluster, 1, "memory", "used_memory") > LIMIT * 9 / 10);

    for_keys(&mut client, "DEL", "a:", 0..1800);
    wait_until("there is room again", || {
        client.run("SET b:again 1").unwrap() == Value::ok()
    })
    .unwrap();
}

#[test]
fn an_idle_group_gives_up_its_cold_keys_for_a_busy_one() {
    let _core = bailiwick_harness::cores::take();
    let cluster = shared_by_two_groups("allkeys-lfu");
    let mut client = cluster.connect(3).unwrap();
    for_keys(&mut client, "SET", "a:", 0..1900);
    // The keys of b are read, and those of a are not.
    wait_until("b has taken a good part of the memory", || {
        let values = for_keys(&mut client, "GET", "b:", 0..600);
        let missing = (0..600).filter(|number| values[*number] == Value::Null);
        let stored = for_keys(&mut client, "SET", "b:", missing.take(30));
        assert!(stored.iter().all(|it| *it == Value::ok()), "{stored:?}");
        stored.is_empty()
    })
    .unwrap();
    wait_until("node 1 is within its limit", || {
        figure(&cluster, 1, "memory", "used_memory") <= LIMIT
    })
    .unwrap();
    assert!(figure(&cluster, 1, "stats", "evicted_keys") > 400);
}

#[test]
fn open_prefixes_share_the_limit_and_are_counted() {
    let _core = bailiwick_harness::cores::take();
    let cluster = Cluster::start(&limited(1, "noeviction")).unwrap();
    let (mut client, mut lines) = (cluster.connect(1).unwrap(), cluster.lines(1));
    assert_eq!(lines.call("PREFIX CREATE o: OPEN"), "+OK");
    wait_until("the prefix is open", || {
        lines.call("PREFIX INFO o:").contains("balanced")
    })
    .unwrap();
    for_keys(&mut client, "SET", "strong:", 0..1500);
    for_keys(&mut client, "SET", "o:", 0..700);
    for stem in ["strong:", "o:"] {
        let mut numbers = 1500..;
        let is_refused = || {
            let replies = for_keys(&mut client, "SET", stem, numbers.next());
            replies[0].text().starts_with("OOM ")
        };
        wait_until("the node is full", is_refused).unwrap();
    }
    let keys = lines.call("DBSIZE");
    let counts = lines.info("keyspace", "db0");
    assert!(
        counts.starts_with(&format!("keys={},", &keys[1..])),
        "{counts}"
    );
}

#[test]
fn reads_through_any_node_count_on_every_member() {
    let mut options = limited(4, "allkeys-lfu").with("--lfu-log-factor", "0");
    options.group = vec![1, 2, 3];
    let cluster = Cluster::start(&options.steady().with("--lfu-decay-time", "0")).unwrap();
    leader_and_others(&cluster);
    for reader in cluster.nodes() {
        let mut client = cluster.lines(reader);
        assert_eq!(client.call(&format!("SET key{reader} v")), "+OK");
        // A member ignores the reads of a key that it does not have yet.
        for member in cluster.group() {
            let frequency = cluster
                .lines(member)
                .call(&format!("OBJECT FREQ key{reader}"));
            assert_eq!(frequency, ":5");
        }
        for _ in 0..20 {
            assert_eq!(client.call(&format!("GET key{reader}")), "$1|v");
        }
        for member in cluster.group() {
            let mut client = cluster.lines(member);
            wait_until("the member knows of the reads", || {
                client.call(&format!("OBJECT FREQ key{reader}")) == ":25"
            })
            .unwrap();
        }
    }
}

#[test]
fn short_commands_in_one_pipeline_stay_near_the_limit_through_any_node() {
    let mut options = limited(3, "noeviction");
    options.group = vec![1, 2];
    let cluster = Cluster::start(&options).unwrap();
    for node in 1..=3 {
        let mut client = cluster.connect(node).unwrap();
        let grow = |number| request(["SETRANGE", &format!("k{number}"), "20000000", "x"]);
        client
            .send(&(0..25).flat_map(grow).collect::<Vec<_>>())
            .unwrap();
        let replies: Vec<_> = (0..25).map(|_| client.read().unwrap()).collect();
        assert_eq!(replies[0].as_integer(), Some(20_000_001));
        let is_refusal = |reply: &Value| format!("{reply:?}").contains("OOM command not allowed");
        assert!(replies[1..].iter().all(is_refusal), "{replies:?}");
        for member in [1, 2] {
            assert_eq!(cluster.lines(member).call("DBSIZE"), ":1");
        }
        assert_eq!(client.run("DEL k0").unwrap().as_integer(), Some(1));
    }
}

#[test]
fn groups_of_one_node_share_the_memory_for_short_commands() {
    let mut options = limited(1, "noeviction");
    options.group = vec![1];
    options.tables += "[[group]]\nname = \"a\"\nnodes = [1]\n";
    let cluster = Cluster::start(&options).unwrap();
    let mut client = cluster.lines(1);
    wait_until("the node has both groups", || {
        client.call("GROUP TRANSFER a 1") == "+OK"
    })
    .unwrap();
    assert!(client.call("SETRANGE k 20000000 x").starts_with("-OOM"));
    assert_eq!(client.call("SETRANGE k 10000000 x"), ":10000001");
}

#[test]
fn the_member_with_the_most_groups_bounds_the_memory_for_short_commands() {
    let cluster = shared_by_two_groups("noeviction");
    let mut client = cluster.lines(2);
    for name in ["c", "d", "e"] {
        assert_eq!(client.call(&format!("GROUP CREATE {name} NODES 1")), "+OK");
    }
    wait_until("the leader knows the groups of node 1", || {
        client.call("DEL a:k");
        client
            .call("SETRANGE a:k 7000000 x")
            .contains("far beyond 'maxmemory'")
    })
    .unwrap();
    assert_eq!(client.call("SETRANGE a:k 4000000 x"), ":4000001");
}
