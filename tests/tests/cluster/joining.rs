//! Clusters without a file: nodes join, move and are forgotten.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::{Launch, Server, directory, wait_until};
use bailiwick_workloads::counting::Counting;

/// A node with a data directory of its own, on any free ports.
fn node() -> Launch {
    Launch::bailiwick().unwrap()
}

fn joining(launch: &Launch, seed: &Server) -> Launch {
    launch
        .clone()
        .args(["--join", &format!("127.0.0.1:{}", seed.port())])
}

#[track_caller]
fn expect(server: &Server, line: &str, text: &str) {
    let reply = server.lines().call(line);
    assert!(reply.contains(text), "{line}: {reply}\n{}", server.output());
}

#[track_caller]
fn expect_no_start(launch: &Launch, reason: &str) {
    let mut server = launch.spawn().unwrap();
    assert_eq!(server.wait_for_end().unwrap(), 2, "{}", server.output());
    assert!(server.output().contains(reason), "{}", server.output());
}

/// Runs `during` while a client counts on a node, and returns the count.
fn counting(server: &Server, during: impl FnOnce()) -> u64 {
    struct EndOnDrop<'a>(&'a AtomicBool);
    impl Drop for EndOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (mut client, is_over) = (server.lines(), AtomicBool::new(false));
    thread::scope(|scope| {
        let counter = scope.spawn(|| {
            let mut count = 0;
            while !is_over.load(Ordering::Relaxed) {
                count += 1;
                assert_eq!(client.call("INCR n"), format!(":{count}"));
                assert!(client.call("GET n").ends_with(&format!("|{count}")));
            }
            count
        });
        let end = EndOnDrop(&is_over);
        during();
        drop(end);
        counter.join().unwrap()
    })
}

#[test]
fn a_single_node_becomes_a_cluster_of_three_and_its_clients_notice_nothing() {
    let mut first = node().start().unwrap();
    for line in [
        "SET a 1",
        "SAVE",
        "SET b 2",
        "ACL SETUSER app on >pw ~* +@all",
    ] {
        expect(&first, line, "+OK");
    }
    let [mut blocked, mut subscribed, mut watching] = [(); 3].map(|()| first.lines());
    blocked.send("BLPOP jobs 0");
    subscribed.call("SUBSCRIBE news");
    watching.call("WATCH a");
    first
        .lines()
        .await_text("INFO clients", "blocked_clients:1");
    let mut others = Vec::new();
    let count = counting(&first, || {
        for number in [2, 3] {
            others.push(
                joining(&node(), &first)
                    .args(["--region", "us"])
                    .start()
                    .unwrap(),
            );
            expect(&first, &format!("GROUP ADD root {number}"), "+OK");
        }
    });
    first.lines().await_text("CLUSTER MEMBERS", "|us|");
    expect(&others[1], "RPUSH jobs x", ":1");
    assert_eq!(blocked.read(), "*2|$4|jobs|$1|x");
    let (message, mut publisher) = (thread::spawn(move || subscribed.read()), others[0].lines());
    let is_heard = || publisher.call("PUBLISH news hello") == ":0" && message.is_finished();
    wait_until("the message", is_heard).unwrap();
    assert!(message.join().unwrap().ends_with("hello"));
    assert_eq!(
        ["MULTI", "INCR a", "EXEC"].map(|line| watching.call(line))[2],
        "*1|:2"
    );
    for other in &others {
        other.lines().await_text("GROUP INFO", "member3:");
        other.lines().await_text("AUTH app pw", "+OK");
    }
    first.kill().unwrap();
    expect(&others[0], "INCR n", &format!(":{}", count + 1));
    expect(&others[1], "MGET a b", "*2|$1|2|$1|2");
}

#[test]
fn a_node_outside_a_group_has_all_databases_and_passes_orders_on() {
    let first = node().args(["--databases", "4"]).start().unwrap();
    let second = joining(&node(), &first).start().unwrap();
    second.lines().await_text("SELECT 3", "+OK");
    expect(&second, "SELECT 4", "out of range");
    let (mut writer, mut reader) = (second.lines(), first.lines());
    assert_eq!(
        ["SELECT 3", "SET k v"].map(|line| writer.call(line)),
        ["+OK"; 2]
    );
    assert_eq!(
        ["SELECT 3", "GET k"].map(|line| reader.call(line))[1],
        "$1|v"
    );
    assert_eq!(writer.call("SWAPDB 3 2"), "+OK");
    assert_eq!(reader.call("GET k"), "$-1");
    let transaction = ["MULTI", "FLUSHDB", "SET j v", "DBSIZE", "EXEC"];
    assert_eq!(
        transaction.map(|line| writer.call(line))[4],
        "*3|+OK|+OK|:1"
    );
    first
        .lines()
        .await_text("GROUP CREATE other NODES 1", "+OK");
    second.lines().await_text("GROUP TRANSFER other 1", "+OK");
}

#[test]
fn nodes_that_run_alone_meet_unless_both_have_keys() {
    let launch = node();
    let [mut full, other_full, invited, asking] =
        [launch.clone(), node(), node(), node()].map(|it| it.start().unwrap());
    let meet = |other: &Server| format!("CLUSTER MEET 127.0.0.1 {}", other.port());
    expect(&full, "SET k full", "+OK");
    expect(&other_full, "SET k other", "+OK");
    expect(&full, &meet(&other_full), "only an empty one can join");
    expect(&full, "CLUSTER MEET 127.0.0.1 port", "Invalid base port");
    expect(&full, "CLUSTER FOUND a/b", "1 to 64 letters");
    expect(&full, "CLUSTER MEMBERS", "-ERR");
    expect(&full, &meet(&invited), "+OK");
    expect(&full, &meet(&invited), "+OK");
    expect(&full, &meet(&other_full), "only an empty one can join");
    let mut client = asking.lines();
    for line in ["SET old 1", "SAVE", "FLUSHALL", &meet(&invited)] {
        assert_eq!(client.call(line), "+OK", "{line}");
    }
    assert_eq!(client.call("GET k"), "$4|full");
    expect(&other_full, "CLUSTER FOUND other", "+OK");
    expect(&other_full, &meet(&full), "cannot be merged");
    expect(&other_full, "GET k", "other");
    // Its log has become that of a member, without any checkpoint.
    full.kill().unwrap();
    let full = launch.start().unwrap();
    full.lines().await_text("GROUP ADD root 3", "+OK");
    assert_eq!(client.call("MGET k old"), "*2|$4|full|$-1");
}

#[test]
fn nodes_find_each_other_at_new_addresses_without_a_majority_or_their_founder() {
    let launches = [node(), node()];
    let mut founder = node().args(["--found", "shop"]).start().unwrap();
    let mut nodes = launches
        .each_ref()
        .map(|it| joining(it, &founder).start().unwrap());
    for line in [
        "GROUP ADD root 2",
        "GROUP ADD root 3",
        "GROUP CREATE eu NODES 3",
        "SET eu:k v",
        "PREFIX CREATE eu: GROUP eu",
    ] {
        founder.lines().await_text(line, "+OK");
    }
    nodes[0]
        .lines()
        .await_text("CLUSTER FORGET 1", "first GROUP REMOVE root 1");
    founder.lines().await_text("GROUP REMOVE root 1", "+OK");
    nodes[0].lines().await_text("CLUSTER FORGET 1", "+OK");
    assert_eq!(founder.wait_for_end().unwrap(), 0);
    nodes.iter_mut().for_each(|it| it.kill().unwrap());
    let [second, third] =
        launches.map(|it| it.args(["--peer", &free_address().unwrap().to_string()]));
    let mut second = second.spawn().unwrap();
    second.wait_until_listening().unwrap();
    let third = joining(&third, &second)
        .args(["--advertise", "localhost"])
        .start()
        .unwrap();
    second.lines().await_text("GET eu:k", "$1|v");
    second
        .lines()
        .await_text("CLUSTER NODES", &format!("localhost:{}", third.port()));
    let fourth = joining(&node(), &third).start().unwrap();
    fourth.lines().await_text("GET eu:k", "$1|v");
    second.lines().await_text("GROUP ADD root 4", "+OK");
}

#[test]
fn a_node_with_a_secret_does_not_make_a_cluster_of_one_without() {
    let folder = directory().unwrap();
    let file = folder.path().join("secret");
    fs::write(&file, "sixteen bytes or more").unwrap();
    let (first, file) = (node().start().unwrap(), file.to_str().unwrap());
    let launch = joining(&node(), &first).args(["--cluster-secret-file", file]);
    expect_no_start(&launch, "only one of the two");
    expect(&first, "CONFIG SET cluster-secret-file gone", "failed");
    expect(
        &first,
        &format!("CONFIG SET cluster-secret-file {file}"),
        "+OK",
    );
    let second = launch.start().unwrap();
    second.lines().await_text("SET k v", "+OK");
    expect(&first, "CONFIG SET cluster-secret-file other", "restart");
}

#[test]
fn without_a_secret_joining_needs_the_password_that_an_administrator_has_at_that_time() {
    let founder = node().args(["--found", "shop"]).start().unwrap();
    let info = founder.lines().call("INFO cluster");
    let (_, peer) = info.split_once("cluster_peer_address:").unwrap();
    let peer: String = peer
        .chars()
        .take_while(|it| !"|\r\\".contains(*it))
        .collect();
    let with = |password| node().args(["--join", &peer, "--requirepass", password]);
    let mut admin = founder.lines();
    for line in ["SET k v", "CONFIG SET requirepass first"] {
        assert_eq!(admin.call(line), "+OK");
    }
    expect_no_start(&node().args(["--join", &peer]), "has not proved it");
    expect_no_start(&with("guess"), "has not proved it");
    for line in [
        "ACL SETUSER ops on >second ~* &* +@all",
        "ACL SETUSER app on >third ~* +@all -@admin",
        "AUTH ops second",
        "ACL SETUSER default off",
    ] {
        assert_eq!(admin.call(line), "+OK");
    }
    expect_no_start(&with("first"), "has not proved it");
    expect_no_start(&with("third"), "has not proved it");
    assert!(admin.call("CLUSTER MEMBERS").starts_with("*1|"));
    let mut joined = with("second").spawn().unwrap();
    joined.wait_until_listening().unwrap();
    // When the users arrive, `default` is turned off, and so its connections are closed.
    let has_users = || joined.output().contains("ready for commands");
    wait_until("it has the cluster's users", has_users).unwrap();
    let mut client = joined.lines();
    assert_eq!(client.call("AUTH app third"), "+OK");
    assert_eq!(client.call("GET k"), "$1|v");
}

#[test]
fn joining_needs_the_secret_and_a_restart_needs_no_flags() {
    let folder = directory().unwrap();
    let file = folder.path().join("secret");
    fs::write(&file, "\u{feff}sixteen bytes or more\r\n").unwrap();
    let secret = ["--cluster-secret-file", file.to_str().unwrap()];
    let founder = node()
        .args(["--found", "shop"])
        .args(secret)
        .start()
        .unwrap();
    expect(&founder, "SET k v", "+OK");
    let launch = node();
    expect_no_start(&joining(&launch, &founder), "secret");
    expect_no_start(
        &joining(&launch, &founder).args(["--found", "x"]),
        "--found and --join",
    );
    expect_no_start(&launch.clone().args(["--join", "nowhere"]), "host:port");
    drop(
        joining(&launch, &founder)
            .args(secret)
            .args(["--region", "ap"])
            .start()
            .unwrap(),
    );
    for is_damaged in [false, true] {
        if is_damaged {
            for name in ["ROSTER", "ROSTER.spare"] {
                fs::write(launch.data_path().join(name), "torn").unwrap();
            }
        }
        let again = launch.start().unwrap();
        again.lines().await_text("GET k", "$1|v");
        expect(&again, "CONFIG GET region", "|ap");
        expect(&again, "CLUSTER FORGET 2", "cannot forget itself");
    }
    expect(&founder, "CLUSTER FORGET 3", "Unknown node 3");
    expect(&founder, "CLUSTER FORGET 2", "+OK");
    assert_eq!(launch.spawn().unwrap().wait_for_end().unwrap(), 0);
    expect_no_start(&launch, "has forgotten node 2");
}

#[test]
fn a_cluster_of_a_file_takes_nodes_that_join_and_forgets_its_own() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    cluster.kill(3).unwrap();
    let joined = node()
        .args(["--join", &cluster.address(1).to_string()])
        .start()
        .unwrap();
    cluster.restart(3).unwrap();
    cluster.wait_for_link(3, 4, "state", "up").unwrap();
    for line in ["SET k v", "GROUP ADD root 4", "GROUP REMOVE root 2"] {
        cluster.lines(1).await_reply(line, "+OK");
    }
    joined.lines().await_text("CLUSTER FORGET 2", "+OK");
    cluster
        .wait_for_output(2, "has forgotten this node")
        .unwrap();
    cluster.kill(1).unwrap();
    cluster.kill(3).unwrap();
    cluster.restart(3).unwrap();
    joined.lines().await_text("GET k", "$1|v");
    assert!(joined.lines().call("CLUSTER MEMBERS").starts_with("*3|"));
}

#[test]
fn a_node_is_not_forgotten_while_a_group_that_may_have_taken_it_in_is_silent() {
    let mut options = Options::relayed(3).with("--request-timeout", "2000");
    options.group = vec![1];
    options.tables =
        "\n[[group]]\nname = 'b'\nnodes = [2]\n[[prefix]]\nprefix = 'b:'\ngroup = 'b'\n".into();
    let cluster = Cluster::start(&options).unwrap();
    wait_until("the prefix has arrived everywhere", || {
        let is_known = |node| {
            cluster
                .lines(node)
                .call("PREFIX OWNER b:")
                .ends_with("|$1|b")
        };
        cluster.nodes().all(is_known)
    })
    .unwrap();
    cluster.lines(1).await_reply("SET b:k kept", "+OK");
    cluster.relay().set_all_of(1, Rule::CUT);
    cluster.lines(2).await_reply("GROUP ADD b 3", "+OK");
    let refused = cluster.lines(1).call("CLUSTER FORGET 3");
    assert!(refused.contains("'b' does not answer"), "{refused}");
    cluster.relay().heal();
    wait_until("the group answers", || {
        let refused = cluster.lines(1).call("CLUSTER FORGET 3");
        assert!(refused.starts_with('-'), "{refused}");
        refused.contains("first GROUP REMOVE b 3")
    })
    .unwrap();
}

#[test]
fn joined_nodes_lose_no_write_when_a_prefix_moves_and_the_leader_dies() {
    let options = Options {
        joined: true,
        ..Options::direct(3)
    };
    let mut cluster = Cluster::start(&options).unwrap();
    let (leader, others) = super::leader_and_others(&cluster);
    let counting = Counting::start(&cluster, "eu", others, 2).unwrap();
    for line in ["GROUP CREATE eu NODES 1 2 3", "PREFIX CREATE eu: GROUP eu"] {
        cluster.lines(leader).await_reply(line, "+OK");
    }
    cluster.kill(leader).unwrap();
    cluster.wait_for_leader().unwrap();
    cluster.restart(leader).unwrap();
    counting.stop_and_check(&cluster).unwrap();
}

#[test]
fn a_member_that_has_not_heard_of_a_join_yet_adds_the_node() {
    let first = node().start().unwrap();
    let others = [(); 2].map(|()| joining(&node(), &first).start().unwrap());
    expect(&others[0], "GROUP ADD root 2", "+OK");
    expect(&others[1], "GROUP ADD root 3", "+OK");
    expect(&others[1], "SET k v", "+OK");
    let mut operator = others[1].lines();
    others[1].signal(libc::SIGSTOP).unwrap();
    first.lines().await_text("CLUSTER STATUS", "is unreachable");
    let _fourth = joining(&node(), &first).start().unwrap();
    operator.send("GROUP ADD root 4");
    others[1].signal(libc::SIGCONT).unwrap();
    assert_eq!(operator.read(), "+OK");
}
