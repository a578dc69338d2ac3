//! Members with values on disk.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::{KEYS, MAXMEMORY, accepts, check, damage, each, figure, fill, value};

fn start(flag: &str, size: &str) -> Cluster {
    let options = Options::direct(3).steady().with(flag, size);
    let cluster = Cluster::start(&options.with("--request-timeout", "30000")).unwrap();
    accepts(&mut cluster.lines(1), &["PREFIX SET a: STORE disk"]);
    cluster
}

#[test]
fn a_member_that_is_far_behind_gets_the_values_as_a_stream() {
    let mut cluster = start("--maxmemory", MAXMEMORY);
    cluster.terminate(3).unwrap();
    fill(&mut cluster.lines(1), 0..KEYS);
    for node in [1, 2] {
        accepts(&mut cluster.lines(node), &["SAVE", "SET b 1", "SAVE"]);
    }
    cluster.restart(3).unwrap();
    cluster
        .wait_for_output(3, "installed a checkpoint")
        .unwrap();
    cluster.wait_for_agreement().unwrap();
    let client = &mut cluster.lines(3);
    assert!(figure(client, "tier_values") > u64::from(KEYS) / 2);
    each(client, 0..500, |key| {
        (format!("SETRANGE a:{key} 0 <"), ":2048".to_owned())
    });
    check(client, 0..KEYS);
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn cold_values_move_to_another_group_and_are_read_through_other_nodes() {
    let cluster = start("--maxmemory", MAXMEMORY);
    let client = &mut cluster.lines(1);
    fill(client, 0..KEYS);
    accepts(client, &["GROUP CREATE other NODES 3"]);
    wait_until("the order", || {
        client.call("PREFIX CREATE a: GROUP other") == "+OK"
    })
    .unwrap();
    wait_until("the move", || figure(client, "tier_values") == 0).unwrap();
    check(client, 0..KEYS);
    accepts(client, &["RENAME a:7 b"]);
    assert_eq!(client.call("GET b"), format!("$2048|{}", value(7)));
}

#[test]
fn a_large_value_that_goes_to_disk_between_its_patches_arrives_whole() {
    let cluster = start("--spill-above", "1");
    let client = &mut cluster.lines(1);
    each(client, 0..1000, |at| {
        (
            format!("RPUSH a:list {}", value(at)),
            format!(":{}", at + 1),
        )
    });
    accepts(client, &["GROUP CREATE other NODES 3"]);
    wait_until("the order", || {
        client.call("PREFIX CREATE a: GROUP other") == "+OK"
    })
    .unwrap();
    wait_until("the move", || {
        client.call("PREFIX OWNER a:").contains("other")
    })
    .unwrap();
    assert_eq!(
        client.call("LINDEX a:list 999"),
        format!("$2048|{}", value(999))
    );
    accepts(
        client,
        &["ACL SETUSER tenant on nopass ~a:* +@all", "AUTH tenant x"],
    );
    assert!(
        client
            .call("PREFIX SET a:own: STORE memory")
            .starts_with("-NOPERM")
    );
}

#[test]
fn a_member_with_a_damaged_value_fetches_the_group_again() {
    let mut cluster = start("--spill-above", "1");
    fill(&mut cluster.lines(3), 0..10);
    accepts(&mut cluster.lines(3), &["SET later 1", "SAVE"]);
    cluster.kill(3).unwrap();
    damage(cluster.launch(3).data_path(), 1);
    cluster.restart(3).unwrap();
    let client = &mut cluster.lines(3);
    check(client, 2..10);
    // The reply is IOERR, unless the restart comes first.
    client.send("GET a:1");
    cluster
        .wait_for_output(3, "previous data of the group was kept")
        .unwrap();
    cluster.wait_for_agreement().unwrap();
    check(&mut cluster.lines(3), 0..10);
}
