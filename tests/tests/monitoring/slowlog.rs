//! SLOWLOG of a member, for the clients of other nodes.

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

pub(super) const MEMBERS: [u32; 3] = [1, 2, 3];

/// Starts a group of three nodes and one outside it. Returns them with the leader and a follower.
pub(super) fn group_and_outsider(options: Options) -> (Cluster, u32, u32) {
    let options = Options {
        group: MEMBERS.to_vec(),
        ..options
    };
    let cluster = Cluster::start(&options.steady().with("--fsync", "never")).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    (cluster, leader, leader % 3 + 1)
}

/// Connects a client with this name, and returns it with its address.
fn named(cluster: &Cluster, node: u32, name: &str) -> (Client, String) {
    let mut client = cluster.connect(node).unwrap();
    client.call(["CLIENT", "SETNAME", name]).unwrap();
    let info = client.run("CLIENT INFO").unwrap().text();
    let address = info.split(' ').find_map(|it| it.strip_prefix("addr="));
    (client, address.unwrap().to_owned())
}

/// Returns the entries as `words, address, name`.
fn entries(cluster: &Cluster, node: u32) -> Vec<String> {
    let log = cluster
        .connect(node)
        .unwrap()
        .run("SLOWLOG GET -1")
        .unwrap();
    let shown = |entry: &Value| {
        let [_, _, _, words, address, name] = entry.list() else {
            panic!("{entry:?}");
        };
        let words: Vec<_> = words.list().iter().map(Value::text).collect();
        format!("{}, {}, {}", words.join(" "), address.text(), name.text())
    };
    log.list().iter().map(shown).collect()
}

/// Waits until one of these nodes has the entry. Any member may be asked for a read.
#[track_caller]
fn expect_entry(cluster: &Cluster, nodes: &[u32], entry: &str) {
    let all = || Vec::from_iter(nodes.iter().flat_map(|node| entries(cluster, *node)));
    let mut first = None;
    let found = wait_until(entry, || {
        let all = all();
        first.get_or_insert_with(|| all.clone());
        all.iter().any(|it| it == entry)
    });
    assert!(found.is_ok(), "{entry}: at first there were {first:#?}");
}

#[test]
fn a_member_names_the_command_the_client_and_its_node() {
    let (cluster, leader, follower) = group_and_outsider(Options::direct(4));
    let leaders = [leader];
    let set_threshold = |micros: &str| {
        for node in MEMBERS {
            let line = format!("CONFIG SET slowlog-log-slower-than {micros} slowlog-max-len 999");
            assert_eq!(cluster.lines(node).call(&line), "+OK");
        }
    };

    // These take long enough by themselves. The reading script is too long for the quick way.
    set_threshold("1000");
    let spin = "for i = 1, 3e6 do end";
    let write = format!("{spin} redis.call('incr', KEYS[1])");
    for (node, command, script) in [
        (follower, "EVAL", &*write),
        (4, "EVAL", &write),
        (4, "EVAL_RO", spin),
    ] {
        let (mut client, address) = named(&cluster, node, "slow");
        client.call([command, script, "1", "n"]).unwrap();
        // Like redis-cli, it leaves at once.
        drop(client);
        expect_entry(
            &cluster,
            if command == "EVAL" {
                &leaders
            } else {
                &MEMBERS
            },
            &format!("{command} {script} 1 n, {address}, slow via node {node}"),
        );
    }

    // Clients that send at the same time share batches.
    set_threshold("0");
    let long = "v".repeat(130);
    for node in [follower, 4] {
        let mut clients = ["a", "b", "c"].map(|name| (name, named(&cluster, node, name)));
        for (name, (client, _)) in &mut clients {
            let lines = format!(
                "SET {name} 1\r\nGET n\r\nSET {name} {long}\r\nMULTI\r\nINCR n\r\n\
                 RPUSH l {name}\r\nEXEC\r\nAPPEND {name} x\r\n"
            );
            client.send(lines.as_bytes()).unwrap();
        }
        for (name, (client, address)) in &mut clients {
            (0..8).for_each(|_| drop(client.read().unwrap()));
            let cut = format!("SET {name} {}... (2 more bytes)", &long[..128]);
            for words in [cut, format!("RPUSH l {name}"), format!("APPEND {name} x")] {
                expect_entry(
                    &cluster,
                    &leaders,
                    &format!("{words}, {address}, {name} via node {node}"),
                );
            }
        }
    }
    let (mut client, address) = named(&cluster, 4, "");
    for words in ["STRLEN a", "BLPOP l 1"] {
        client.run(words).unwrap();
        expect_entry(
            &cluster,
            &MEMBERS,
            &format!("{words}, {address}, via node 4"),
        );
    }
    let (mut client, address) = named(&cluster, leader, "near");
    client.run("SET near 1").unwrap();
    expect_entry(
        &cluster,
        &[follower],
        &format!("SET near 1, {address}, near via node {leader}"),
    );

    // Changes of users are in the log, and so are the rights of a user who runs a script.
    assert_eq!(
        client.run("ACL SETUSER few on >secret ~n +eval").unwrap(),
        Value::ok()
    );
    let (mut few, address) = named(&cluster, 4, "few");
    wait_until("the user is known", || {
        few.run("AUTH few secret").unwrap() == Value::ok()
    })
    .unwrap();
    few.run("EVAL return 1 n").unwrap();
    expect_entry(
        &cluster,
        &leaders,
        &format!("EVAL return 1 n, {address}, few via node 4"),
    );
    let all = [entries(&cluster, leader), entries(&cluster, follower)].concat();
    assert!(
        !all.iter()
            .any(|it| it.starts_with('_') || it.contains("secret")),
        "{all:#?}"
    );
    assert_eq!(
        entries(&cluster, leader)
            .iter()
            .filter(|it| it.starts_with("SET near"))
            .count(),
        1
    );
}
