//! The upgrade of a cluster of the released build, and the way back, as the manual describes them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, directory, wait_until};
use bailiwick_workloads::counting::{Count, Counting, check};
use bailiwick_workloads::queueing::Queueing;

use super::{connect, expect, expect_error, leader_and_others};
use crate::backup::await_status;

/// Number of answers that each client gets before, during and after the absence of a node.
const ANSWERS: u64 = 300;

/// A command that writes a value, and one that reads it.
const VALUES: [(&str, &str); 7] = [
    ("SET string v EX 100000", "PEXPIRETIME string"),
    ("HSET hash f 1 g 2", "HGETALL hash"),
    ("RPUSH list a b c", "LRANGE list 0 -1"),
    ("SADD set 1 2 3", "SMEMBERS set"),
    ("ZADD sorted 1.5 a 2 b", "ZRANGE sorted 0 -1 WITHSCORES"),
    ("XADD stream * f v", "XRANGE stream - +"),
    ("PFADD visitors a b c", "PFCOUNT visitors"),
];

/// Commands that make keys which level 6 cannot hold.
const NEW_TYPES: [&str; 2] = ["JSON.SET document $ 1", "BF.ADD filter x"];

/// A logged command that fails at level 6, where scripts have no table `server`.
pub(super) const NEW_COMMAND: [&str; 4] = [
    "EVAL",
    "redis.call('SET', KEYS[1], 1) return server.call('GET', KEYS[1])",
    "1",
    "new",
];

/// A logged command that replies 1 only from level 9 on.
const LEVEL_9_PROBE: &str = "EVAL redis.call('SET',KEYS[1],1);return(math.pow(10,-5)==1e-5) 1 new";

fn released() -> PathBuf {
    let path = std::env::var_os("BAILIWICK_RELEASED_BIN");
    path.expect("BAILIWICK_RELEASED_BIN").into()
}

/// The level of the released build, all of which has to work while the upgrade is held.
fn released_level() -> u8 {
    let version = Command::new(released()).arg("--version").output().unwrap();
    let version = String::from_utf8_lossy(&version.stdout);
    // Version 0.1.0 does not name it.
    let named = version
        .split_once("(level ")
        .map(|it| it.1.trim_end_matches([')', '\n']));
    named.map_or(6, |it| it.parse().unwrap())
}

fn has_level_7() -> bool {
    released_level() >= 7
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn a_released_cluster_is_upgraded_under_load_without_a_client_error() {
    // Old nodes lead new ones for as long as possible, or the other way round.
    for is_leader_first in [false, true] {
        let mut cluster = Cluster::start(&Options {
            program: Some(released()),
            // Nodes restart from checkpoints as well as from the log.
            ..Options::direct(3).with("--checkpoint-log-size", "1mb")
        })
        .unwrap();
        let run = |cluster: &Cluster, node, line| connect(cluster, node).run(line).unwrap();
        let is_error = |reply: Value| matches!(reply, Value::Error(_));
        let is_new =
            |cluster: &Cluster, node| !is_error(connect(cluster, node).call(NEW_COMMAND).unwrap());
        let values = VALUES.map(|(write, read)| {
            assert!(!is_error(run(&cluster, 1, write)), "{write}");
            (read, run(&cluster, 1, read))
        });
        let filler = "x".repeat(100_000);
        for _ in 0..30 {
            let reply = connect(&cluster, 1).call(["SET", "filler", &filler]);
            assert_eq!(reply.unwrap(), Value::ok());
        }

        let (leader, mut order) = leader_and_others(&cluster);
        order.insert(if is_leader_first { 0 } else { 2 }, leader);
        let mut counts = Vec::new();
        for node in order {
            for asked in cluster.nodes() {
                assert_eq!(is_new(&cluster, asked), has_level_7());
                for line in NEW_TYPES {
                    assert_eq!(
                        is_error(run(&cluster, asked, line)),
                        !has_level_7(),
                        "{line}"
                    );
                }
            }
            let others: Vec<u32> = cluster.nodes().filter(|other| *other != node).collect();
            let name = format!("without:{node}");
            let counting = Counting::start(&cluster, &name, others.clone(), 2).unwrap();
            let queueing = Queueing::start(&cluster, &name, others).unwrap();
            let work = || counting.wait_for(ANSWERS).and(queueing.wait_for(ANSWERS));
            work().unwrap();
            assert_eq!(cluster.terminate(node).unwrap(), 0);
            work().unwrap();
            cluster.restart_as(node, None).unwrap();
            work().unwrap();
            counts.extend(counting.stop().unwrap());
            queueing.stop().unwrap();
            for asked in cluster.nodes() {
                check(&cluster, asked, &counts).unwrap();
                for (read, value) in &values {
                    expect(&cluster, asked, read, value);
                }
            }
        }
        assert_eq!(is_new(&cluster, 1), has_level_7());
        let status = cluster.lines(1).call("CLUSTER UPGRADE");
        assert!(status.contains("|held|"), "{status}");
        let is_level_9 = |node| run(&cluster, node, LEVEL_9_PROBE) == Value::Integer(1);
        assert!(!cluster.nodes().any(is_level_9));
        expect(&cluster, 2, "CLUSTER UPGRADE FINISH", &Value::ok());
        assert!(cluster.nodes().all(is_level_9));
        assert!(is_new(&cluster, 1));
        assert!(NEW_TYPES.iter().all(|it| !is_error(run(&cluster, 1, it))));
        cluster.wait_for_agreement().unwrap();
    }
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn the_last_node_to_be_upgraded_does_not_take_its_own_backup_for_that_of_an_original() {
    // Earlier releases make no backups.
    if !has_level_7() {
        return;
    }
    let target = directory().unwrap();
    let mut cluster = Cluster::start(&Options {
        program: Some(released()),
        group: vec![1],
        ..Options::direct(2)
            .with("--backup-to", target.path().to_str().unwrap())
            // A clone would wait for more than two of these, and so outlast the test.
            .with("--backup-interval", "40s")
    })
    .unwrap();
    await_status(&mut cluster.lines(1), "ok");
    for node in [2, 1] {
        cluster.wait_for_links().unwrap();
        assert_eq!(cluster.terminate(node).unwrap(), 0);
        cluster.restart_as(node, None).unwrap();
    }
    await_status(&mut cluster.lines(1), "ok");
}

/// The prefixes of the root group, of a group of the released build, of one that is created during
/// the upgrade, and an open one.
const PREFIXES: [&str; 4] = ["any:", "eu:", "late:", "open:"];

/// A cluster that changes between the builds, with all that its clients were told.
struct Rolling {
    cluster: Cluster,
    counts: Vec<Count>,
    rounds: u32,
}

impl Rolling {
    fn order(&self, node: u32, line: &str) {
        self.cluster.lines(node).await_reply(line, "+OK");
    }

    /// Runs `meanwhile` under load from these nodes, with checkpoints and snapshots.
    fn under_load(&mut self, nodes: &[u32], meanwhile: impl FnOnce(&mut Cluster)) {
        self.rounds += 1;
        let start = |prefix| {
            let name = format!("{prefix}{}", self.rounds);
            Counting::start(&self.cluster, &name, nodes.to_vec(), 1).unwrap()
        };
        let clients = PREFIXES.map(start);
        let work = || clients.iter().for_each(|it| it.wait_for(30).unwrap());
        work();
        meanwhile(&mut self.cluster);
        let (mut client, filler) = (connect(&self.cluster, nodes[0]), "x".repeat(400_000));
        for prefix in PREFIXES.repeat(3) {
            let reply = client.call(["SET", &format!("{prefix}filler"), &filler]);
            assert_eq!(reply.unwrap(), Value::ok());
        }
        work();
        let counts = clients.into_iter().flat_map(|it| it.stop().unwrap());
        self.counts.extend(counts);
    }

    fn change_build(&mut self, node: u32, program: Option<PathBuf>) {
        let others = Vec::from_iter(self.cluster.nodes().filter(|it| *it != node));
        self.under_load(&others, |cluster| {
            // One node is killed, so that the other build finds no checkpoint at the end of the log.
            match node {
                2 => cluster.kill(node).unwrap(),
                _ => assert_eq!(cluster.terminate(node).unwrap(), 0),
            }
            cluster.restart_as(node, program).unwrap();
        });
        for asked in self.cluster.nodes() {
            check(&self.cluster, asked, &self.counts).unwrap();
        }
        let output = self.cluster.output(node);
        for fault in ["damaged", "is missing", "lost its end"] {
            // The planner may miss a node.
            let is_of_files = |it: &str| it.contains(fault) && !it.contains("planner");
            assert!(!output.lines().any(is_of_files), "node {node}: {output}");
        }
    }
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn an_upgrade_is_taken_back_and_done_again() {
    for joined in [false, true] {
        let options = Options {
            program: Some(released()),
            joined,
            ..Options::direct(3).with("--checkpoint-log-size", "1mb")
        };
        let mut it = Rolling {
            cluster: Cluster::start(&options).unwrap(),
            counts: Vec::new(),
            rounds: 0,
        };
        it.order(1, "GROUP CREATE eu NODES 1 2 3");
        it.order(1, "PREFIX CREATE eu: GROUP eu");
        it.order(1, "PREFIX CREATE open: OPEN COPIES 3 READ 2 WRITE 2");
        it.order(1, "ACL SETUSER early on >secret ~* +@all");
        it.change_build(1, None);
        let refusal = expect_error(&it.cluster, 1, "CLUSTER UPGRADE FINISH", "ERR");
        assert!(
            refusal.ends_with("older version: node 2, node 3"),
            "{refusal}"
        );
        let region = if joined { "default" } else { "here" };
        for rule in [
            format!("SET eu: WITHIN {region}").as_str(),
            format!("SET eu: READERS {region}").as_str(),
            "SET room: EACH :",
            "SET eu: FEED eu:changes",
            "SET eu: MAXMEMORY 100mb MAXOPS 1000000",
        ] {
            let reply = it.cluster.lines(1).call(&format!("PREFIX {rule}"));
            let expected = if has_level_7() {
                "+OK"
            } else {
                "CLUSTER UPGRADE FINISH"
            };
            assert!(reply.contains(expected), "{rule}: {reply}");
        }
        it.change_build(2, None);
        it.change_build(3, None);

        let mut piped = it.cluster.lines(1);
        piped.send("INCR piped\nINCR eu:piped\nINCR piped");
        assert_eq!([(); 3].map(|()| piped.read()), [":1", ":1", ":2"]);
        if released_level() < 8 {
            assert_eq!(piped.info("transactions", "transaction_batches"), "0");
        }

        it.order(2, "GROUP CREATE late NODES 1 2 3");
        it.order(2, "PREFIX CREATE late: GROUP late");
        it.order(3, "ACL SETUSER late on >secret ~* +@all -flushall");
        // A script reaches only the groups that own a prefix, so the move has to be over.
        it.under_load(&[1, 2, 3], |_| {});
        let call = |node, words: &[&str]| connect(&it.cluster, node).call(words).unwrap().text();
        let script = call(1, &["SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])"]);
        let library = "#!lua name=it\nredis.register_function('seven', function() return 7 end)";
        assert_eq!(call(2, &["FUNCTION", "LOAD", library]), "it");
        it.under_load(&[1, 2, 3], |_| {});

        for node in [2, 3, 1] {
            it.change_build(node, Some(released()));
        }
        for (node, user) in [(1, "early"), (2, "late")] {
            it.order(node, &format!("AUTH {user} secret"));
        }
        for prefix in &PREFIXES[..3] {
            let evalsha = format!("EVALSHA {script} 1 {prefix}scripted");
            expect(&it.cluster, 3, &evalsha, &Value::Integer(1));
            let fcall = format!("FCALL seven 1 {prefix}scripted");
            expect(&it.cluster, 3, &fcall, &Value::Integer(7));
        }

        for node in [3, 1, 2] {
            it.change_build(node, None);
        }
        it.order(2, "CLUSTER UPGRADE FINISH");
        for prefix in &PREFIXES[..3] {
            let [eval, script, count, _] = NEW_COMMAND;
            let reply = connect(&it.cluster, 3).call([eval, script, count, prefix]);
            assert_eq!(reply.unwrap(), Value::bytes("1"));
        }
        it.change_build(2, None);
    }
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn a_node_alone_and_one_that_has_joined_it_return_to_the_released_build() {
    let holder = directory().unwrap();
    let file = holder.path().join("node.toml");
    fs::write(&file, "maxmemory = 0\n").unwrap();
    let new = Launch::bailiwick_in(&holder).at(free_address().unwrap());
    let new = new.args(["--config".as_ref(), file.as_os_str()]);
    let old = new.clone().program(Some(released()));
    for (count, launch) in (1..).zip([&old, &new, &old, &new, &old]) {
        let mut server = launch.start().unwrap();
        let mut client = server.lines();
        assert_eq!(client.call("INCR starts"), format!(":{count}"));
        // With a limit, entries of the new level would have an item that the old build lacks.
        for line in ["CONFIG SET maxmemory 1gb", "CONFIG REWRITE", "SET k v"] {
            assert_eq!(client.call(line), "+OK", "{line}");
        }
        if count == 4 {
            assert_eq!(client.call("SAVE"), "+OK");
        }
        server.kill().unwrap();
    }

    let first = new.start().unwrap();
    let seed = format!("127.0.0.1:{}", first.port());
    let joiner = Launch::bailiwick().unwrap().at(free_address().unwrap());
    let mut second = joiner
        .clone()
        .args(["--join", &seed, "--zone", "a"])
        .start()
        .unwrap();
    let mut client = first.lines();
    client.await_reply("GROUP ADD root 2", "+OK");
    second.kill().unwrap();
    let second = joiner.program(Some(released())).start().unwrap();
    assert_eq!(second.lines().call("INCR starts"), ":6");
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn a_released_node_needs_level_7_to_join_while_a_prefix_is_spread() {
    let founder = Launch::unsynced().unwrap().at(free_address().unwrap());
    let founder = founder.args(["--found", "test"]).start().unwrap();
    let mut client = founder.lines();
    for line in [
        "CLUSTER PLAN PAUSE",
        "GROUP CREATE a NODES 1",
        "PREFIX SET s: SPREAD GROUPS root a",
    ] {
        client.await_reply(line, "+OK");
    }
    let joiner = Launch::bailiwick().unwrap().at(free_address().unwrap());
    let joiner = joiner.args(["--join", &format!("127.0.0.1:{}", founder.port())]);
    let mut old = joiner.clone().program(Some(released())).spawn().unwrap();
    if has_level_7() {
        old.wait_until_ready().unwrap();
        assert_eq!(old.lines().call("SET s:k 1"), "+OK");
        assert_eq!(client.call("GET s:k"), "$1|1");
        return;
    }
    assert_eq!(old.wait_for_end().unwrap(), 2, "{}", old.output());
    let reason = "has a spread prefix, whose keys this version cannot find; upgrade the node first";
    assert!(old.output().contains(reason), "{}", old.output());
    // The advice works, with the same data directory.
    let upgraded = joiner.start().unwrap();
    assert_eq!(upgraded.lines().call("SET s:k 1"), "+OK");
    assert_eq!(client.call("GET s:k"), "$1|1");
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn a_purge_is_not_confirmed_for_a_node_that_was_forgotten_during_the_hold() {
    let options = Options {
        program: Some(released()),
        group: vec![1],
        ..Options::direct(2)
    };
    let mut cluster = Cluster::start(&options).unwrap();
    for node in [1, 2] {
        cluster.kill(node).unwrap();
        cluster.restart_as(node, None).unwrap();
    }
    cluster.kill(2).unwrap();
    let mut client = cluster.lines(1);
    wait_until("it is forgotten", || {
        client.call("CLUSTER FORGET 2") == "+OK"
    })
    .unwrap();
    let reply = client.call("PREFIX PURGE any:");
    let expected = if has_level_7() {
        "'any:': node 2."
    } else {
        "CLUSTER UPGRADE FINISH"
    };
    assert!(reply.contains(expected), "{reply}");
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn scripts_borrow_large_values_and_list_no_keys_while_level_7_is_held() {
    if released_level() != 7 {
        return;
    }
    let mut options = Options::direct(2);
    (options.program, options.group) = (Some(released()), vec![1]);
    options.tables += "\n[[group]]\nname = \"b\"\nnodes = [2]\n\
        [[prefix]]\nprefix = \"b:\"\ngroup = \"b\"\n";
    let mut cluster = Cluster::start(&options).unwrap();
    let has_moved = || cluster.lines(1).call("PREFIX OWNER b:").ends_with("|b");
    wait_until("the prefix is in its group", has_moved).unwrap();
    let grow = "EVAL \"redis.call('setrange', 'a', 9999, 'x') \
        return redis.call('append', 'b:a', redis.call('get', 'a'))\" 2 a b:a";
    let list = "EVAL \"return #redis.call('keys', '*')\" 0";
    // In between, the released build replays what this one has logged.
    let builds = [(1, None), (2, None), (2, Some(released())), (2, None)];
    for (round, (node, program)) in (1..).zip(builds) {
        cluster.kill(node).unwrap();
        cluster.restart_as(node, program).unwrap();
        let client = &mut cluster.lines(1);
        client.await_reply("DEL none b:none", ":0");
        assert_eq!(client.call(grow), format!(":{round}0000"));
        let refusal = client.call(list);
        assert!(refusal.contains("the keys of all groups"), "{refusal}");
    }
    let client = &mut cluster.lines(1);
    client.await_reply("CLUSTER UPGRADE FINISH", "+OK");
    client.await_reply(list, ":2");
    assert_eq!(client.call(grow), ":50000");
}

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn scripts_are_loaded_copied_and_flushed_while_level_7_is_held() {
    if released_level() != 7 {
        return;
    }
    let mut options = Options::direct(2);
    (options.program, options.group) = (Some(released()), vec![1]);
    options.tables += "\n[[group]]\nname = \"b\"\nnodes = [2]\n\
        [[prefix]]\nprefix = \"b:\"\ngroup = \"b\"\n";
    let mut cluster = Cluster::start(&options).unwrap();
    let has_moved = || cluster.lines(1).call("PREFIX OWNER b:").ends_with("|b");
    wait_until("the prefix is in its group", has_moved).unwrap();
    let check = |cluster: &Cluster| {
        for node in [1, 2] {
            let client = &mut cluster.lines(node);
            client.await_reply("DEL none b:none", ":0");
            let name = client.call("SCRIPT LOAD return(5)").replace("$40|", "");
            let (call, exists) = (
                format!("EVALSHA {name} 1 b:k"),
                format!("SCRIPT EXISTS {name}"),
            );
            assert_eq!(client.call(&call), ":5");
            assert_eq!(client.call("SCRIPT FLUSH"), "+OK");
            assert_eq!(client.call(&exists), "*1|:0");
            assert_eq!(client.call("EVAL return(5) 1 k"), ":5");
            assert_eq!(client.call(&call), ":5");
        }
    };
    for (node, program) in [(1, None), (2, None), (2, Some(released())), (2, None)] {
        cluster.kill(node).unwrap();
        cluster.restart_as(node, program).unwrap();
        check(&cluster);
    }
    cluster
        .lines(1)
        .await_reply("CLUSTER UPGRADE FINISH", "+OK");
    check(&cluster);
}
