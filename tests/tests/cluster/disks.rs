//! Disks without room, and disks that stall.

use std::path::Path;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slow_disk::SlowDisk;
use bailiwick_workloads::counting::Counting;

use super::{connect, expect, expect_error, leader_and_others};

const A_FEW: u64 = 20;

/// A cluster whose disks can be filled; `None` if this process may not make such disks.
fn cluster() -> Option<Cluster> {
    cluster_of(Options::direct(3))
}

fn cluster_of(options: Options) -> Option<Cluster> {
    let cluster = Cluster::start(&Options {
        on_small_disk: vec![1, 2, 3],
        ..options
    })
    .unwrap();
    let has_disks = cluster.disk(1).is_some();
    if !has_disks {
        eprintln!("NOT CHECKED: full disks, which take the right to mount a file system (root)");
    }
    has_disks.then_some(cluster)
}

fn fill(cluster: &Cluster, node: u32) {
    cluster.disk(node).unwrap().fill().unwrap();
}

fn empty(cluster: &Cluster, node: u32) {
    cluster.disk(node).unwrap().empty().unwrap();
}

fn wait_for_another_leader(cluster: &Cluster, than: u32) {
    let has_changed = || cluster.wait_for_leader().unwrap() != than;
    wait_until("another node leads", has_changed).unwrap();
}

#[test]
fn a_follower_whose_disk_is_full_holds_nobody_else_up() {
    let Some(cluster) = cluster() else { return };
    let (leader, others) = leader_and_others(&cluster);
    let load = Counting::start(&cluster, "follower", [leader, others[1]], 2).unwrap();
    load.wait_for(A_FEW).unwrap();
    fill(&cluster, others[0]);
    cluster.wait_for_output(others[0], "disk is full").unwrap();
    load.wait_for(10 * A_FEW).unwrap();
    empty(&cluster, others[0]);
    cluster.wait_for_output(others[0], "room again").unwrap();
    load.wait_for(A_FEW).unwrap();
    load.stop_and_check(&cluster).unwrap();
    expect(&cluster, others[0], "SET after 1", &Value::ok());
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_leader_whose_disk_is_full_hands_over_and_writes_go_on() {
    let Some(cluster) = cluster() else { return };
    let (leader, others) = leader_and_others(&cluster);
    let load = Counting::start(&cluster, "leader", others.clone(), 2).unwrap();
    load.wait_for(A_FEW).unwrap();
    fill(&cluster, leader);
    wait_for_another_leader(&cluster, leader);
    load.wait_for(10 * A_FEW).unwrap();
    empty(&cluster, leader);
    load.wait_for(A_FEW).unwrap();
    let longest = load.stop_and_check(&cluster).unwrap();
    println!("longest wait {longest:?}");
    expect(&cluster, leader, "SET after 1", &Value::ok());
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_leader_with_too_little_room_for_a_write_hands_over_and_does_not_refuse_it() {
    let Some(cluster) = cluster() else { return };
    let (leader, others) = leader_and_others(&cluster);
    let (reserve, value) = (64 << 20, 2 << 20);
    let disk = cluster.disk(leader).unwrap();
    disk.fill_except(reserve + value as u64 / 2).unwrap();
    // The leader relies on its last look at the disk for 100 ms.
    std::thread::sleep(std::time::Duration::from_millis(200));
    let write = format!("SET large {}", "x".repeat(value));
    for _ in 0..3 {
        expect(&cluster, others[0], &write, &Value::ok());
    }
    assert_ne!(cluster.wait_for_leader().unwrap(), leader);
    empty(&cluster, leader);
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_transaction_names_the_group_whose_disk_is_full() {
    let Some(cluster) = cluster() else { return };
    let client = &mut cluster.lines(1);
    assert_eq!(client.call("PREFIX CREATE far: NODES 3 AS far"), "+OK");
    wait_until("the prefix has moved", || {
        client.call("PREFIX OWNER far:").ends_with("|far")
    })
    .unwrap();
    fill(&cluster, 3);
    wait_until("a write is refused", || {
        client.call("INCR far:n").starts_with("-MISCONF")
    })
    .unwrap();
    let reply = client.call("MSET key 1 far:key 1");
    assert!(
        reply.starts_with("-MISCONF") && reply.ends_with("(group 'far')"),
        "{reply}"
    );
    assert_eq!(client.call("EXISTS key"), ":0");
}

/// Fills the leader's disk and waits until another node leads and has logged an entry, which the
/// first one cannot write. Returns the new leader and the follower that has room.
fn fill_first(cluster: &Cluster) -> (u32, u32) {
    let (first, _) = leader_and_others(cluster);
    fill(cluster, first);
    cluster.wait_for_output(first, "disk is full").unwrap();
    wait_for_another_leader(cluster, first);
    let leader = cluster.wait_for_leader().unwrap();
    expect(cluster, leader, "SET between 1", &Value::ok());
    let is_follower = |node: &u32| ![first, leader].contains(node);
    (leader, cluster.nodes().find(is_follower).unwrap())
}

/// Waits until every node knows of two full disks.
fn wait_until_all_know(cluster: &Cluster) {
    let knows = |node| {
        let info = connect(cluster, node).run("GROUP INFO").unwrap().text();
        info.matches(",full=1").count() == 2
    };
    let all_know = || cluster.nodes().all(knows);
    wait_until("every node knows of the full disks", all_know).unwrap();
}

/// Writes through a node until it reports that disks are full; returns the key that was not
/// written. No write is acknowledged until then, but writes sent to a leader that is being replaced
/// may stay uncertain.
fn wait_for_refusal(cluster: &Cluster, node: u32) -> String {
    let mut client = connect(cluster, node);
    let (mut attempt, mut key) = (0, String::new());
    let is_refused = || {
        attempt += 1;
        key = format!("refused:{node}:{attempt}");
        match client.call(["SET", &key, "1"]).unwrap() {
            Value::Error(text) if text.starts_with("MISCONF") => true,
            Value::Error(text) if text.starts_with("UNCERTAIN") => false,
            other => panic!("a write through node {node} was answered {other:?}"),
        }
    };
    wait_until("a write is refused", is_refused).unwrap();
    key
}

/// Makes room on all disks, and waits until writes are accepted again.
fn make_room(cluster: &Cluster) {
    cluster.nodes().for_each(|node| empty(cluster, node));
    for node in cluster.nodes() {
        let mut client = connect(cluster, node);
        let is_written = || match client.run("SET after 1").unwrap() {
            // A leader may have to be elected first.
            Value::Error(_) => false,
            other => other == Value::ok() || panic!("{other:?}"),
        };
        wait_until("writes resume", is_written).unwrap();
    }
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn when_most_disks_are_full_writes_are_refused_and_reads_go_on_until_there_is_room() {
    for fills_leader in [false, true] {
        let Some(mut cluster) = cluster() else { return };
        expect(&cluster, 1, "SET before 1", &Value::ok());
        let (leader, follower) = fill_first(&cluster);
        fill(&cluster, if fills_leader { leader } else { follower });
        // A leader that does not know yet accepts a write and cannot finish it: see the next test.
        wait_until_all_know(&cluster);
        let refused: Vec<String> = cluster
            .nodes()
            .map(|node| wait_for_refusal(&cluster, node))
            .collect();
        for node in cluster.nodes() {
            expect(&cluster, node, "GET before", &Value::bytes("1"));
            expect(&cluster, node, "GET between", &Value::bytes("1"));
        }
        make_room(&cluster);
        for node in cluster.nodes() {
            cluster.kill(node).unwrap();
        }
        cluster.heal().unwrap();
        for node in cluster.nodes() {
            for key in ["before", "between", "after"] {
                expect(&cluster, node, &format!("GET {key}"), &Value::bytes("1"));
            }
            let exists = format!("EXISTS {}", refused.join(" "));
            expect(&cluster, node, &exists, &Value::Integer(0));
        }
    }
}

/// The log then holds an entry that most members cannot write, and none of them can promise
/// anything to a new leader.
#[test]
fn full_disks_are_named_also_when_they_keep_a_write_in_doubt_and_a_leader_from_being_elected() {
    let options = Options::direct(3).with("--request-timeout", "2000");
    let Some(mut cluster) = cluster_of(options) else {
        return;
    };
    expect(&cluster, 1, "SET before 1", &Value::ok());
    let (leader, follower) = fill_first(&cluster);
    // A frozen node does not report that it is full, so the leader accepts a write.
    cluster.stop(follower).unwrap();
    fill(&cluster, follower);
    // It is larger than the space that a log has taken in advance.
    let doubtful = format!("SET doubtful {}", "x".repeat(3 << 20));
    expect_error(&cluster, leader, &doubtful, "UNCERTAIN");
    cluster.cont(follower).unwrap();
    wait_until_all_know(&cluster);
    let holds_it_up = || {
        let of = |node: u32, name| cluster.group_info::<u64>(node, name);
        of(follower, "end") == of(leader, "end") && of(follower, "durable") < of(follower, "end")
    };
    wait_until("the follower waits to write it", holds_it_up).unwrap();
    cluster.stop(leader).unwrap();
    let full = cluster.nodes().filter(|node| *node != leader);
    let mut refused: Vec<String> = Vec::new();
    for node in full {
        refused.push(wait_for_refusal(&cluster, node));
        let text = expect_error(&cluster, node, "GET before", "CLUSTERDOWN");
        assert!(text.contains("disks of too many"), "{text}");
    }
    cluster.cont(leader).unwrap();
    refused.push(wait_for_refusal(&cluster, leader));
    make_room(&cluster);
    for node in cluster.nodes() {
        expect(&cluster, node, "GET before", &Value::bytes("1"));
        let exists = format!("EXISTS {}", refused.join(" "));
        expect(&cluster, node, &exists, &Value::Integer(0));
    }
}

/// Writes this many megabytes over 5 MB of keys.
fn overwrite(cluster: &Cluster, node: u32, megabytes: usize) {
    let mut client = connect(cluster, node);
    for count in 0..megabytes * 4 {
        let value = "x".repeat(250_000 + count);
        let reply = client.call(["SET", &(count % 20).to_string(), &value]);
        assert_eq!(reply.unwrap(), Value::ok(), "write {count}");
    }
}

#[test]
fn small_disks_take_endless_overwriting_and_a_follower_that_was_full_catches_up() {
    let _core = bailiwick_harness::cores::take();
    let options = Options {
        disk_mb: 56,
        ..Options::direct(3).with("--disk-reserve", "8mb")
    };
    let Some(cluster) = cluster_of(options) else {
        return;
    };
    let (leader, others) = leader_and_others(&cluster);
    fill(&cluster, others[0]);
    overwrite(&cluster, leader, 80);
    expect(&cluster, others[0], "SET meanwhile 1", &Value::ok());
    empty(&cluster, others[0]);
    cluster.wait_for_agreement().unwrap();
    let installed = "installed a checkpoint";
    cluster.wait_for_output(others[0], installed).unwrap();
}

#[test]
fn a_group_below_its_reserve_takes_removals_through_every_member() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    expect(&cluster, 1, "MSET 1 a 2 b 3 c 4 d", &Value::ok());
    let set_reserve = |size: &str| {
        let line = format!("CONFIG SET disk-reserve {size}");
        (1..=3).for_each(|node| expect(&cluster, node, &line, &Value::ok()));
    };
    set_reserve("1000000gb");
    for node in cluster.nodes() {
        let mut client = connect(&cluster, node);
        let knows = || {
            client
                .run("GROUP INFO")
                .unwrap()
                .text()
                .matches(",full=1")
                .count()
                == 3
        };
        wait_until("the node knows that all disks are full", knows).unwrap();
    }
    for node in cluster.nodes() {
        wait_for_refusal(&cluster, node);
        expect(&cluster, node, &format!("DEL {node}"), &Value::Integer(1));
    }
    expect(&cluster, 2, "FLUSHALL", &Value::ok());
    expect(&cluster, 3, "DBSIZE", &Value::Integer(0));
    set_reserve("64mb");
    let mut client = connect(&cluster, 1);
    let is_written = || client.run("SET after 1").unwrap() == Value::ok();
    wait_until("writes resume", is_written).unwrap();
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn clients_of_a_member_whose_disk_stalls_are_served_by_the_others() {
    let disk = || SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let disks = [disk(), disk(), disk()];
    let options = Options {
        through: (1..).zip(disks.iter().map(SlowDisk::through)).collect(),
        ..Options::direct(3)
    };
    let cluster = Cluster::start(&options).unwrap();
    for stalls_leader in [false, true] {
        let (leader, others) = leader_and_others(&cluster);
        let node = if stalls_leader { leader } else { others[0] };
        let count = format!("INCR {stalls_leader}");
        disks[node as usize - 1].while_stalled(|| {
            // The first is under way when the disk stalls.
            for number in 1..=3 {
                expect(&cluster, node, &count, &Value::Integer(number));
            }
            cluster.wait_for_output(node, "disk is stalled").unwrap();
            let read = format!("GET {stalls_leader}");
            expect(&cluster, node, &read, &Value::bytes("3"));
            let info = connect(&cluster, node).run("INFO persistence").unwrap();
            assert!(info.text().contains("disk_stalled:1"), "{info:?}");
        });
        cluster.wait_for_agreement().unwrap();
        expect(&cluster, node, &count, &Value::Integer(4));
    }
}

#[test]
fn open_keys_are_removed_below_the_reserve_and_their_files_go() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let order = "PREFIX CREATE o: OPEN COPIES 3 READ 2 WRITE 2";
    expect(&cluster, 1, order, &Value::ok());
    let (mut client, value) = (connect(&cluster, 1), "v".repeat(100_000));
    for number in 0..80 {
        let key = format!("o:{number}");
        let is_set = || client.call(["SET", &key, &value]).unwrap() == Value::ok();
        wait_until("the key is written", is_set).unwrap();
    }
    for node in cluster.nodes() {
        expect(
            &cluster,
            node,
            "CONFIG SET disk-reserve 1000000gb",
            &Value::ok(),
        );
    }
    for node in cluster.nodes() {
        let mut lines = cluster.lines(node);
        let is_refused = || lines.call("SET o:0 v").starts_with("-MISCONF");
        wait_until("the node is full", is_refused).unwrap();
    }
    for number in 0..80 {
        let line = format!("DEL o:{number}");
        expect(&cluster, number % 3 + 1, &line, &Value::Integer(1));
    }
    for node in cluster.nodes() {
        let data = connect(&cluster, node).run("CONFIG GET data").unwrap();
        let folder = Path::new(&data.list()[1].text()).join("open");
        assert!(folder.is_dir(), "{}", folder.display());
        wait_until("the files shrink", || bytes_in(&folder) < 5 << 20).unwrap();
    }
}

/// The size of a file, or of all in a folder; 0 for one that has just been removed.
fn bytes_in(path: &Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|it| bytes_in(&it.path())).sum(),
        Err(_) => path.metadata().map_or(0, |it| it.len()),
    }
}

#[test]
fn keys_expire_for_reads_while_one_disk_is_full_and_another_member_is_down() {
    let Some(mut cluster) = cluster_of(Options::direct(3).steady()) else {
        return;
    };
    let (leader, others) = leader_and_others(&cluster);
    fill(&cluster, others[0]);
    cluster.wait_for_output(others[0], "disk is full").unwrap();
    let client = &mut cluster.lines(leader);
    assert_eq!(client.call("SET k v PX 1000"), "+OK");
    cluster.kill(others[1]).unwrap();
    wait_until("the expiry", || {
        let reply = client.call("EXISTS k");
        assert!(reply.starts_with(':'), "{reply}");
        reply == ":0"
    })
    .unwrap();
}

#[test]
fn a_group_that_is_created_on_a_full_disk_can_get_a_member_with_space() {
    let cluster = Cluster::start(&Options {
        group: vec![1],
        ..Options::direct(2)
    })
    .unwrap();
    expect(&cluster, 1, "PREFIX CREATE old: NODES 2", &Value::ok());
    let mut lines = cluster.lines(2);
    let has_arrived = || {
        let info = lines.call("PREFIX INFO old:");
        info.contains("|group|$4|old:|") && info.contains("|handoff|$-1")
    };
    wait_until("the prefix has arrived", has_arrived).unwrap();
    assert_eq!(lines.call("CONFIG SET disk-reserve 1000000gb"), "+OK");
    let is_refused = || lines.call("SET old:a 1").starts_with("-MISCONF");
    wait_until("the node is full", is_refused).unwrap();
    expect(&cluster, 1, "GROUP CREATE new NODES 2", &Value::ok());
    expect(&cluster, 1, "GROUP ADD new 1", &Value::ok());
}
