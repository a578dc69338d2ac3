//! Followers, the disk tier, moves and other groups.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::{check, fill};
use crate::tier::{await_move, order_move};

#[test]
fn all_members_have_the_same_values_also_from_disk() {
    let cluster = Cluster::start(&Options::direct(3).steady().with("--spill-above", "1")).unwrap();
    let client = &mut cluster.lines(1);
    client.run_all(&["PREFIX SET a: STORE disk"]);
    fill(client);
    for node in cluster.nodes() {
        let client = &mut cluster.lines(node);
        wait_until("the disk", || {
            client.info("tier", "tier_values").parse::<u32>().unwrap() >= 2
        })
        .unwrap();
        check(client);
        client.expect_texts(&[(
            "JSON.NUMINCRBY a:long $[0][0] 1",
            &format!("[{}]", node + 1),
        )]);
    }
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn they_move_while_they_are_written_and_commands_span_groups() {
    let cluster = Cluster::start(&Options::direct(3).steady()).unwrap();
    let client = &mut cluster.lines(1);
    fill(client);
    order_move(client);
    for n in 2..200 {
        client.expect_texts(&[("JSON.NUMINCRBY a:long $[0][0] 1", &format!("[{n}]"))]);
    }
    await_move(client);
    check(client);
    let both = "*3|$1|1|$-1|$1|2";
    client.expect_texts(&[
        ("JSON.MSET a:1 $ [1] b:1 $ [2]", "+OK"),
        ("JSON.MSET a:1 $ [3] b:1 $[5] 4", "out of range"),
        ("JSON.MGET a:1 b:none b:1 [0]", both),
        ("MULTI", "+OK"),
        ("JSON.MGET a:1 b:none b:1 [0]", "+QUEUED"),
        ("EXEC", both),
        ("TDIGEST.MERGE b:all 1 a:tdigest", "+OK"),
        ("TDIGEST.MAX b:all", "$1|3"),
        ("PREFIX CREATE o: OPEN", "+OK"),
        ("JSON.SET o:1 $ 1", "parts of a document do not merge"),
        ("BF.ADD o:1 x", "filters and sketches"),
    ]);
}
