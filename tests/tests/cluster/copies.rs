//! Data directories that are replaced by older copies.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{Launch, directory, wait_until};
use bailiwick_replication::DataDir;

use super::{connect, expect, expect_error};

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.unwrap().success(), "{from:?} is not copied");
}

fn kill_all(cluster: &mut Cluster) {
    for node in cluster.nodes() {
        cluster.kill(node).unwrap();
    }
}

/// Replaces a node's directory by the copy.
fn restore(cluster: &mut Cluster, node: u32, copy_of: &Path) {
    cluster.wipe(node).unwrap();
    copy(copy_of, cluster.launch(node).data_path());
}

#[test]
fn one_node_with_an_older_copy_gets_back_what_it_lacks() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let copies = directory().unwrap();
    let old = copies.path().join("old");
    expect(&cluster, 1, "SET before 1", &Value::ok());
    cluster.kill(2).unwrap();
    copy(cluster.launch(2).data_path(), &old);
    cluster.restart(2).unwrap();
    for n in 0..100 {
        expect(&cluster, 2, &format!("SET key:{n} {n}"), &Value::ok());
    }
    cluster.kill(2).unwrap();
    restore(&mut cluster, 2, &old);
    cluster.restart(2).unwrap();
    cluster.wait_for_agreement().unwrap();
    for n in 0..100 {
        expect(
            &cluster,
            2,
            &format!("GET key:{n}"),
            &Value::bytes(n.to_string()),
        );
    }
}

/// Starts a cluster, writes, and stops it with older copies in the directories of nodes 1 and 2:
/// only node 3 has the keys `late:0` to `late:99`.
fn with_two_older_copies() -> Cluster {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let copies = directory().unwrap();
    expect(&cluster, 1, "SET before 1", &Value::ok());
    cluster.wait_for_agreement().unwrap();
    kill_all(&mut cluster);
    let copy_of = |node: u32| copies.path().join(node.to_string());
    for node in [1, 2] {
        copy(cluster.launch(node).data_path(), &copy_of(node));
    }
    cluster.heal().unwrap();
    for n in 0..100 {
        expect(&cluster, 3, &format!("SET late:{n} {n}"), &Value::ok());
    }
    cluster.wait_for_agreement().unwrap();
    kill_all(&mut cluster);
    for node in [1, 2] {
        restore(&mut cluster, node, &copy_of(node));
    }
    cluster
}

#[test]
fn older_copies_of_most_nodes_wait_for_the_one_that_has_everything() {
    let mut cluster = with_two_older_copies();
    for node in [1, 2] {
        cluster.spawn(node).unwrap();
        cluster
            .wait_for_output(node, "was copied or restored")
            .unwrap();
    }
    for node in [1, 2] {
        cluster
            .wait_for_output(node, "still waits for other members")
            .unwrap();
    }
    cluster.spawn(3).unwrap();
    for node in cluster.nodes() {
        cluster.wait_until_ready(node).unwrap();
    }
    cluster.wait_for_agreement().unwrap();
    for node in cluster.nodes() {
        expect(&cluster, node, "GET late:7", &Value::bytes("7"));
    }
}

/// The operator vouches for two copies that lack the same writes, and they go on; the third node,
/// which still has them, has to give in.
#[test]
fn where_most_nodes_trust_older_copies_the_last_one_gives_in_and_all_agree() {
    let mut cluster = with_two_older_copies();
    for node in [1, 2] {
        fs::remove_file(cluster.launch(node).data_path().join("PLACE")).unwrap();
        cluster.spawn(node).unwrap();
    }
    for node in [1, 2] {
        cluster.wait_until_ready(node).unwrap();
        expect(&cluster, node, "GET before", &Value::bytes("1"));
        expect(&cluster, node, "GET late:7", &Value::Null);
        expect(&cluster, node, &format!("SET after:{node} 1"), &Value::ok());
    }
    cluster.spawn(3).unwrap();
    cluster
        .wait_for_output(3, "contradicts what its group")
        .unwrap();
    cluster
        .wait_for_output(3, "previous data of the group was kept")
        .unwrap();
    cluster.wait_until_ready(3).unwrap();
    cluster.wait_for_agreement().unwrap();
    for node in cluster.nodes() {
        expect(&cluster, node, "GET after:2", &Value::bytes("1"));
        expect(&cluster, node, "EXISTS late:7", &Value::Integer(0));
    }
    // The data of the third node is kept for inspection.
    let set_aside = cluster.launch(3).data_path().join("set-aside/group-0-1");
    let alone = directory().unwrap();
    let data = alone.path().join("alone");
    fs::create_dir_all(data.join("checkpoint")).unwrap();
    copy(&set_aside, &data.join("checkpoint/group-0"));
    let server = Launch::bailiwick_in(&alone).data(&data).start().unwrap();
    let mut client = server.connect().unwrap();
    assert_eq!(client.run("GET late:7").unwrap(), Value::bytes("7"));
    assert_eq!(client.run("SET more 1").unwrap(), Value::ok());
}

/// Starts a cluster in which nodes 1 and 2 have acknowledged the key `late` without node 3, and
/// replaces the directory of node 2 by a copy from before. Only node 1 is left running.
fn with_a_write_that_only_node_1_has() -> Cluster {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let old = cluster.launch(2).data_path().with_file_name("old");
    expect(&cluster, 1, "SET before 1", &Value::ok());
    cluster.wait_for_agreement().unwrap();
    cluster.kill(2).unwrap();
    copy(cluster.launch(2).data_path(), &old);
    cluster.restart(2).unwrap();
    cluster.wait_for_agreement().unwrap();
    cluster.kill(3).unwrap();
    expect(&cluster, 1, "SET late 1", &Value::ok());
    cluster.kill(2).unwrap();
    restore(&mut cluster, 2, &old);
    cluster
}

/// Makes it look as if the restored PLACE had got the inode number of the removed one, which file
/// systems do often but not always. Where files have no time of creation, nothing could tell then.
fn reuse_inode(data: &Path) {
    let place = data.join("PLACE");
    let (text, file) = (
        fs::read_to_string(&place).unwrap(),
        place.metadata().unwrap(),
    );
    if file.created().is_ok() {
        let rest = text.trim_start_matches(|it: char| it.is_ascii_digit());
        fs::write(&place, format!("{}{rest}", file.ino())).unwrap();
    }
}

#[test]
fn an_older_copy_put_back_on_the_same_disk_loses_no_acknowledged_write() {
    let mut cluster = with_a_write_that_only_node_1_has();
    cluster.kill(1).unwrap();
    reuse_inode(cluster.launch(2).data_path());
    // These two would be a majority that has never heard of the write.
    cluster.spawn(2).unwrap();
    cluster.spawn(3).unwrap();
    cluster
        .wait_for_output(2, "was copied or restored")
        .unwrap();
    cluster.wait_for_link(2, 3, "state", "up").unwrap();
    cluster.wait_until_ready(3).unwrap();
    expect_error(&cluster, 3, "GET late", "CLUSTERDOWN");
    cluster.heal().unwrap();
    cluster.wait_for_agreement().unwrap();
    for node in cluster.nodes() {
        expect(&cluster, node, "GET late", &Value::bytes("1"));
    }
}

#[test]
fn a_group_with_one_member_restored_and_one_lost_can_be_recovered() {
    let mut cluster = with_a_write_that_only_node_1_has();
    cluster.wipe(3).unwrap();
    cluster.spawn(2).unwrap();
    // Node 2 can be reached, but waits for node 3, and so makes no majority.
    cluster
        .wait_for_output(2, "was copied or restored")
        .unwrap();
    cluster.wait_for_link(1, 2, "state", "up").unwrap();
    let mut client = connect(&cluster, 1);
    let is_offered = || matches!(client.run("GROUP RECOVER root").unwrap(), Value::List(_));
    wait_until("node 1 sees that there is no majority", is_offered).unwrap();
    expect(&cluster, 1, "GROUP RECOVER root FORCE", &Value::ok());
    cluster.wait_until_ready(1).unwrap();
    expect(&cluster, 1, "INCR late", &Value::Integer(2));
    cluster
        .wait_for_output(2, "empty its data directory")
        .unwrap();
    cluster.kill(2).unwrap();
    cluster.wipe(2).unwrap();
    cluster.spawn(2).unwrap();
    expect(&cluster, 1, "GROUP ADD root 2", &Value::ok());
    cluster.wait_until_ready(2).unwrap();
    expect(&cluster, 2, "GET late", &Value::bytes("2"));
}

/// Makes the next start of a node count on from a time that no clock has reached, as if its clock
/// had been far ahead at one start.
fn put_ahead(cluster: &Cluster, node: u32) {
    let data = DataDir::open_existing(cluster.launch(node).data_path()).unwrap();
    data.next_incarnation(1 << 43).unwrap();
}

#[test]
fn a_node_can_write_with_a_directory_that_lacks_a_start_with_a_wrong_clock() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let copies = directory().unwrap();
    let old = copies.path().join("old");
    let write = |cluster: &Cluster| {
        wait_until("node 3 writes", || {
            let reply = cluster.connect(3).and_then(|mut it| it.run("SET k v"));
            reply.is_ok_and(|reply| reply == Value::ok())
        })
        .unwrap();
    };
    cluster.kill(3).unwrap();
    copy(cluster.launch(3).data_path(), &old);
    put_ahead(&cluster, 3);
    cluster.restart(3).unwrap();
    write(&cluster);
    // Links refuse the older copy.
    cluster.kill(3).unwrap();
    restore(&mut cluster, 3, &old);
    cluster.spawn(3).unwrap();
    write(&cluster);
    // After a restart of all nodes, only the group's state remembers.
    kill_all(&mut cluster);
    cluster.wipe(3).unwrap();
    (1..=3).for_each(|node| cluster.spawn(node).unwrap());
    wait_until("node 3 is replaced", || {
        let reply = cluster
            .connect(1)
            .and_then(|mut it| it.run("GROUP REPLACE root 3"));
        reply.is_ok_and(|reply| reply == Value::ok())
    })
    .unwrap();
    write(&cluster);
}
