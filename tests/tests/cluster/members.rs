//! Membership, leadership, and how nodes that are behind catch up.

use std::time::{Duration, Instant};

use bailiwick_harness::client::{Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{DEADLINE, wait_until};
use bailiwick_workloads::counting::Counting;

use super::{connect, expect, expect_error, leader_and_others};

const A_FEW: u64 = 20;

#[test]
fn a_follower_that_was_down_for_longer_than_the_log_reaches_back_gets_a_checkpoint() {
    let options = Options::direct(3).with("--checkpoint-log-size", "1mb");
    let mut cluster = Cluster::start(&options).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let (victim, other) = (others[0], others[1]);
    expect(&cluster, victim, "SET before 1", &Value::ok());
    cluster.kill(victim).unwrap();
    let load = Counting::start(&cluster, "meanwhile", [leader, other], 2).unwrap();
    let mut client = connect(&cluster, leader);
    let value = vec![b'v'; 20_000];
    let trimmed = |node| cluster.group_info::<u64>(node, "trimmed").unwrap();
    let mut written = 0;
    let start = Instant::now();
    while trimmed(leader) < 100 || trimmed(other) < 100 {
        assert!(start.elapsed() < DEADLINE, "the log is not trimmed");
        let key = format!("value:{}", written % 300);
        let words = [b"SET".as_slice(), key.as_bytes(), &value];
        assert_eq!(client.call(words).unwrap(), Value::ok());
        written += 1;
    }
    println!(
        "{written} values written, log trimmed to {}",
        trimmed(leader)
    );
    cluster.restart(victim).unwrap();
    cluster
        .wait_for_output(victim, "installed a checkpoint from another node")
        .unwrap();
    load.wait_for(A_FEW).unwrap();
    expect(&cluster, victim, "GET before", &Value::bytes("1"));
    load.stop_and_check(&cluster).unwrap();
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn an_emptied_data_directory_is_let_in_by_replace_only_and_then_counts() {
    let options = Options::direct(3).with("--request-timeout", "3000");
    let mut cluster = Cluster::start(&options).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let (victim, other) = (others[0], others[1]);
    let load = Counting::start(&cluster, "replace", [leader, other], 2).unwrap();
    expect(&cluster, victim, "SET before 1", &Value::ok());
    cluster.kill(victim).unwrap();
    cluster.wipe(victim).unwrap();
    cluster.spawn(victim).unwrap();
    let advice = format!("GROUP REPLACE root {victim}");
    cluster.wait_for_output(victim, &advice).unwrap();
    load.wait_for(A_FEW).unwrap();
    // The node may have caught up, which does not make it a member: it has asked a member for its
    // answers.
    match connect(&cluster, victim).run("GET before").unwrap() {
        Value::Error(text) if text.starts_with("LOADING") => {}
        value => assert_eq!(value, Value::bytes("1")),
    }
    let text = expect_error(&cluster, other, &format!("GROUP ADD root {victim}"), "ERR");
    assert!(text.contains("GROUP REPLACE"), "{text}");
    expect(
        &cluster,
        other,
        &format!("GROUP REPLACE root {victim}"),
        &Value::ok(),
    );
    cluster.wait_until_ready(victim).unwrap();
    expect(&cluster, victim, "GET before", &Value::bytes("1"));
    load.wait_for(A_FEW).unwrap();
    load.stop_and_check(&cluster).unwrap();
    cluster.wait_for_agreement().unwrap();
    // Its vote is needed from now on.
    cluster.kill(leader).unwrap();
    expect(&cluster, victim, "SET after 1", &Value::ok());
    expect(&cluster, other, "GET after", &Value::bytes("1"));
    // It stays a member after a restart.
    cluster.kill(victim).unwrap();
    cluster.restart(victim).unwrap();
    expect(&cluster, victim, "GET after", &Value::bytes("1"));
    cluster.restart(leader).unwrap();
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_group_grows_from_one_node_to_three_and_shrinks_back_without_a_failed_command() {
    let mut cluster = Cluster::start(&Options {
        group: vec![1],
        ..Options::direct(3)
    })
    .unwrap();
    let load = Counting::start(&cluster, "grow", [1], 3).unwrap();
    for node in [2, 3] {
        load.wait_for(A_FEW).unwrap();
        // It is no member, and forwards requests.
        expect(&cluster, node, "GET x", &Value::Null);
        expect(&cluster, 1, &format!("GROUP ADD root {node}"), &Value::ok());
        cluster.wait_until_ready(node).unwrap();
        cluster.set_in_group(node, true);
        // A request for the present state is no error.
        expect(
            &cluster,
            node,
            &format!("GROUP ADD root {node}"),
            &Value::ok(),
        );
    }
    let of_the_others = Counting::start(&cluster, "grown", [2], 2).unwrap();
    of_the_others.wait_for(A_FEW).unwrap();
    expect(&cluster, 2, "SET from 2", &Value::ok());
    expect(&cluster, 3, "GET from", &Value::bytes("2"));
    // Any member accepts the order, even the one that is to be removed.
    for (node, by) in [(3, 3), (2, 1)] {
        load.wait_for(A_FEW).unwrap();
        expect(
            &cluster,
            by,
            &format!("GROUP REMOVE root {node}"),
            &Value::ok(),
        );
        cluster.set_in_group(node, false);
        if node == 3 {
            cluster.kill(3).unwrap();
        }
        // The other nodes serve the clients of a removed node from now on.
        load.wait_for(A_FEW).unwrap();
        of_the_others.wait_for(A_FEW).unwrap();
    }
    let longest = of_the_others.stop_and_check(&cluster).unwrap();
    println!("longest wait of a client of a node that was removed {longest:?}");
    load.stop_and_check(&cluster).unwrap();
    let text = expect_error(&cluster, 1, "GROUP REMOVE root 1", "ERR");
    assert!(text.contains("last member"), "{text}");
    // Node 1 no longer needs node 2.
    cluster.kill(2).unwrap();
    expect(&cluster, 1, "SET alone 1", &Value::ok());
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    expect(&cluster, 1, "GET alone", &Value::bytes("1"));
}

#[test]
fn a_leader_is_removed_and_added_again_without_a_failed_command_of_the_others() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let load = Counting::start(&cluster, "remove", others.clone(), 2).unwrap();
    load.wait_for(A_FEW).unwrap();
    expect(
        &cluster,
        others[0],
        &format!("GROUP REMOVE root {leader}"),
        &Value::ok(),
    );
    cluster.set_in_group(leader, false);
    load.wait_for(A_FEW).unwrap();
    cluster.wait_for_leader().unwrap();
    expect(
        &cluster,
        others[1],
        &format!("GROUP ADD root {leader}"),
        &Value::ok(),
    );
    cluster.set_in_group(leader, true);
    load.wait_for(A_FEW).unwrap();
    load.stop_and_check(&cluster).unwrap();
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn nodes_leave_and_come_back_while_their_own_clients_work_without_a_failed_command() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let load = Counting::start(&cluster, "seats", cluster.nodes(), 4).unwrap();
    let mut waits = Vec::new();
    for node in [1, 2, 3] {
        let mut waiting = connect(&cluster, node);
        let words = ["BLPOP".to_owned(), format!("wanted:{node}"), "0".to_owned()];
        waiting.send(&request(words)).unwrap();
        waits.push(waiting);
    }
    for round in 0..6_u32 {
        let (node, by) = (1 + round % 3, 1 + (round + 1) % 3);
        load.wait_for(A_FEW).unwrap();
        let order = format!("GROUP REMOVE root {node}");
        expect(&cluster, by, &order, &Value::ok());
        cluster.set_in_group(node, false);
        load.wait_for(A_FEW).unwrap();
        let order = format!("GROUP ADD root {node}");
        expect(&cluster, by, &order, &Value::ok());
        cluster.set_in_group(node, true);
    }
    for (node, waiting) in (1..).zip(&mut waits) {
        let key = format!("wanted:{node}");
        expect(&cluster, 1, &format!("RPUSH {key} x"), &Value::Integer(1));
        let served = waiting.read().unwrap();
        assert_eq!(served.list(), [Value::bytes(key), Value::bytes("x")]);
    }
    let longest = load.stop_and_check(&cluster).unwrap();
    println!("longest wait {longest:?}");
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn leadership_is_transferred_to_each_member_without_a_failed_command() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let load = Counting::start(&cluster, "transfer", cluster.nodes(), 2).unwrap();
    for (round, node) in [2, 3, 1, 3, 2, 1].into_iter().enumerate() {
        load.wait_for(A_FEW).unwrap();
        let by = 1 + round as u32 % 3;
        expect(
            &cluster,
            by,
            &format!("GROUP TRANSFER root {node}"),
            &Value::ok(),
        );
        let leads = || cluster.group_info::<u32>(node, "leader") == Some(node);
        wait_until("the node leads", leads).unwrap();
    }
    load.wait_for(A_FEW).unwrap();
    let longest = load.stop_and_check(&cluster).unwrap();
    println!("longest wait {longest:?}");
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn changes_that_make_no_sense_are_refused_with_a_reason() {
    let cluster = Cluster::start(&Options {
        group: vec![1],
        ..Options::direct(2)
    })
    .unwrap();
    for line in [
        "GROUP ADD root 9",
        "GROUP ADD nosuch 2",
        "GROUP REPLACE root 2",
        "GROUP REMOVE root 1",
        "GROUP TRANSFER root 2",
        "GROUP TRANSFER root x",
    ] {
        let text = expect_error(&cluster, 1, line, "ERR");
        println!("{line}: {text}");
    }
    expect(&cluster, 1, "SET x 1", &Value::ok());
}

#[test]
fn a_group_is_not_confirmed_with_members_that_it_no_longer_has() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let create = "GROUP CREATE g NODES 1 2 3";
    for line in [create, create, "GROUP REMOVE g 1", "GROUP REMOVE g 2"] {
        expect(&cluster, 1, line, &Value::ok());
    }
    let mut lines = cluster.lines(1);
    let is_refused = || lines.call(create) == "-EXISTS Group 'g' has other members";
    wait_until("the directory has the new members", is_refused).unwrap();
    expect_error(&cluster, 1, "PREFIX CREATE p: NODES 1 2 3 AS g", "EXISTS");
}

/// Election period of the tests of who leads: so long that a busy machine causes no election.
const PERIOD: Duration = Duration::from_millis(750);

fn with_rare_elections(nodes: u32) -> Options {
    Options::direct(nodes)
        .with("--election-period", &PERIOD.as_millis().to_string())
        .with("--request-timeout", "50000")
}

#[test]
fn a_new_member_does_not_take_the_lead() {
    let mut cluster = Cluster::start(&Options {
        group: vec![1],
        ..with_rare_elections(2)
    })
    .unwrap();
    // Long enough for the leader to learn that the node has all entries.
    std::thread::sleep(4 * PERIOD);
    // It joins after the leader has begun without it, and has stopped waiting for it.
    cluster.stop(2).unwrap();
    let mut client = connect(&cluster, 1);
    let order = ["GROUP", "ADD", "root", "2"];
    client.send(&request(order)).unwrap();
    std::thread::sleep(PERIOD * 13 / 2);
    cluster.cont(2).unwrap();
    assert_eq!(client.read().unwrap(), Value::ok());
    // Its election clock is slow for four periods.
    std::thread::sleep(10 * PERIOD);
    let output = cluster.output(2);
    assert!(!output.contains("this node leads"), "{output}");
}

#[test]
fn a_new_member_that_has_to_lead_gives_way_to_one_that_has_served() {
    // A member is new for five seconds only, which is too short for slower elections.
    let mut cluster = Cluster::start(&Options {
        group: vec![1],
        ..Options::direct(3).with("--election-period", "250")
    })
    .unwrap();
    std::thread::sleep(Duration::from_secs(11));
    let _core = bailiwick_harness::cores::take();
    for node in [2, 3] {
        expect(&cluster, 1, &format!("GROUP ADD root {node}"), &Value::ok());
        cluster.set_in_group(node, true);
        cluster.wait_until_ready(node).unwrap();
    }
    // Before that the others may not know yet that there are three members.
    cluster.wait_for_agreement().unwrap();
    cluster.stop(1).unwrap();
    wait_until("a new member leads", || cluster.leader().is_some()).unwrap();
    cluster.cont(1).unwrap();
    wait_until("node 1 leads again", || cluster.leader() == Some(1)).unwrap();
}

#[test]
fn a_member_that_the_file_prefers_leads_again_when_it_has_served_a_while() {
    let options = Options {
        tables: "[[group]]\nname = \"b\"\nnodes = [1, 2, 3]\npriority = [2]\n".to_owned(),
        group: vec![1, 2, 3],
        ..with_rare_elections(3)
    };
    let mut cluster = Cluster::start(&options).unwrap();
    let leads = |cluster: &Cluster, node: u32| {
        let info = connect(cluster, 1).run("GROUP INFO b").unwrap().text();
        info.contains(&format!("leader:{node}\r"))
    };
    wait_until("node 2 leads", || leads(&cluster, 2)).unwrap();
    cluster.kill(2).unwrap();
    wait_until("another node leads", || {
        leads(&cluster, 1) || leads(&cluster, 3)
    })
    .unwrap();
    cluster.restart(2).unwrap();
    assert!(!leads(&cluster, 2), "it has just come back");
    wait_until("node 2 leads again", || leads(&cluster, 2)).unwrap();
    // An operator's order takes precedence.
    expect(&cluster, 1, "GROUP TRANSFER b 3", &Value::ok());
    std::thread::sleep(Duration::from_secs(12));
    assert!(leads(&cluster, 3), "the file's word counts more");
}

#[test]
fn a_group_takes_no_eighth_member() {
    let mut options = Options::direct(8);
    options.group = (1..=7).collect();
    let cluster = Cluster::start(&options).unwrap();
    let reply = cluster.lines(1).call("GROUP ADD root 8");
    assert!(reply.contains("at most 7 members"), "{reply}");
}
