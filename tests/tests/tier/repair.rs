//! Damaged values in a cluster.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;

use super::{
    accepts, all_cold, await_files, await_move, check, damage, each, figure, fill, fill_root,
    order_move, value,
};
use crate::cluster::reach::cut_a_follower_off;
use crate::http::client::Http;

const REFETCHED: &str = "previous data of the group was kept";

fn start() -> Cluster {
    all_cold(Options::direct(3).with("--request-timeout", "30000"))
}

#[test]
fn a_damaged_value_comes_from_the_member_that_has_it_whole() {
    let mut cluster = start();
    fill(&mut cluster.lines(1), 0..4);
    accepts(
        &mut cluster.lines(1),
        &["SELECT 1", &format!("SET a:1 {}", value(99))],
    );
    for node in [1, 3] {
        await_files(&mut cluster.lines(node), 5);
        accepts(&mut cluster.lines(node), &["SAVE"]);
        for key in [1, 2, 99] {
            damage(cluster.launch(node).data_path(), key);
        }
    }
    let client = &mut cluster.lines(3);
    assert_eq!(
        client.call("EVAL_RO 'return #redis.call(ARGV[1], ARGV[2])' 0 GET a:2"),
        ":2048"
    );
    check(client, 0..4);
    accepts(client, &["SELECT 1"]);
    assert_eq!(client.call("GET a:1"), format!("$2048|{}", value(99)));
    assert_eq!(figure(client, "tier_repairs"), 3);
    accepts(client, &["SET later 1", "SAVE"]);
    cluster.kill(3).unwrap();
    cluster.restart(3).unwrap();
    check(&mut cluster.lines(3), 0..4);
    assert_eq!(figure(&mut cluster.lines(3), "tier_damaged_reads"), 0);
    assert!(!cluster.output(3).contains(REFETCHED));
}

#[test]
fn a_member_fetches_the_group_again_if_the_others_have_changed_the_value() {
    let mut cluster = start();
    fill(&mut cluster.lines(1), 0..4);
    await_files(&mut cluster.lines(3), 4);
    accepts(&mut cluster.lines(3), &["SAVE"]);
    cluster.kill(3).unwrap();
    damage(cluster.launch(3).data_path(), 1);
    assert_eq!(cluster.lines(1).call("APPEND a:1 x"), ":2049");
    assert_eq!(cluster.lines(2).call("STRLEN a:1"), ":2049");
    cluster.spawn(3).unwrap();
    cluster.wait_for_output(3, REFETCHED).unwrap();
    cluster.wait_for_agreement().unwrap();
    assert_eq!(
        cluster.lines(3).call("GET a:1"),
        format!("$2049|{}x", value(1))
    );
}

#[test]
fn a_member_that_lacks_a_value_keeps_its_data_and_its_vote_while_another_is_down() {
    let mut cluster = start();
    let client = &mut cluster.lines(1);
    wait_until("the leader", || {
        client.call("GROUP TRANSFER root 1") == "+OK"
    })
    .unwrap();
    fill(client, 0..4);
    await_files(&mut cluster.lines(3), 4);
    cluster.kill(2).unwrap();
    damage(cluster.launch(3).data_path(), 1);
    assert_eq!(client.call("APPEND a:1 x"), ":2049");
    cluster.wait_for_output(3, "is damaged").unwrap();
    assert_eq!(client.call("APPEND a:1 x"), ":2050");
    assert!(!cluster.output(3).contains("restarting"));
    cluster.restart(2).unwrap();
    cluster.wait_for_agreement().unwrap();
    assert_eq!(cluster.lines(3).call("STRLEN a:1"), ":2050");
}

#[test]
fn each_member_gets_its_damaged_stream_from_the_others() {
    let cluster = start();
    let client = &mut cluster.lines(1);
    for node in cluster.nodes() {
        assert_eq!(
            client.call(&format!("XADD a:{node} 1-1 field {}", value(node))),
            "$3|1-1"
        );
    }
    for node in cluster.nodes() {
        await_files(&mut cluster.lines(node), 3);
        damage(cluster.launch(node).data_path(), node);
    }
    for node in cluster.nodes() {
        let client = &mut cluster.lines(node);
        assert!(
            client
                .call(&format!("XRANGE a:{node} - +"))
                .ends_with(&value(node))
        );
        assert_eq!(figure(client, "tier_repairs"), 1);
    }
}

#[test]
fn a_damaged_page_comes_from_another_member_or_fails_only_its_readers() {
    let cluster = start();
    let client = &mut cluster.lines(1);
    // `V` stands for an element, and `N` for its number. Each read finds the middle one.
    let cases = [
        ("RPUSH a:list V", "LINDEX a:list 100"),
        ("XADD a:stream N-1 field V", "XRANGE a:stream 300 300"),
        (
            "RPUSH a:other V",
            "EVAL 'return redis.call(ARGV[1], KEYS[1], 100)' 1 a:other LINDEX",
        ),
    ];
    accepts(client, &["MULTI"]);
    each(client, 0..600, |at| {
        let write = cases[at as usize / 200].0.replace('N', &at.to_string());
        (write.replace('V', &value(at)), "+QUEUED".to_owned())
    });
    client.call("EXEC");
    for node in cluster.nodes() {
        let client = &mut cluster.lines(node);
        wait_until("the pages", || {
            figure(client, "tier_value_bytes") > 560 * 2048
        })
        .unwrap();
        accepts(client, &["SAVE"]);
        assert!(figure(client, "tier_pages") > 0);
        damage(cluster.launch(node).data_path(), 20);
    }
    let client = &mut cluster.lines(3);
    for (at, (_, read)) in [100, 300, 500].into_iter().zip(cases) {
        damage(cluster.launch(3).data_path(), at);
        assert!(client.call(read).ends_with(&value(at)), "{read}");
    }
    assert_eq!(figure(client, "tier_repairs"), 3);
    for line in [
        "LSET a:list 20 x",
        "EVAL_RO 'return redis.call(ARGV[1], KEYS[1], 20)' 1 a:list LINDEX",
    ] {
        let reply = client.call(line);
        assert!(
            reply.starts_with("-IOERR") && reply.contains("a:list"),
            "{reply}"
        );
    }
}

#[test]
fn a_value_without_a_copy_fails_only_the_requests_and_moves_that_need_it() {
    let cluster = start();
    let client = &mut cluster.lines(1);
    order_move(client);
    await_move(client);
    fill(client, 0..3);
    await_files(&mut cluster.lines(3), 3);
    damage(cluster.launch(3).data_path(), 1);
    client.send("STRLEN a:0\nSTRLEN a:1\nSTRLEN a:2");
    let [before, error, after] = [(); 3].map(|()| client.read());
    assert_eq!([before, after], [":2048"; 2]);
    assert!(
        error.starts_with("-IOERR") && error.contains("a:1") && !error.contains('/'),
        "{error}"
    );
    for node in [1, 3] {
        for line in ["APPEND a:1 x", "MGET b a:1", "RENAME a:1 b"] {
            let reply = cluster.lines(node).call(line);
            assert!(reply.starts_with("-IOERR"), "{line} on {node}: {reply}");
        }
    }
    accepts(client, &["PREFIX MOVE a: GROUP root"]);
    cluster
        .wait_for_output(3, "the status names its key")
        .unwrap();
    fill(client, 1..2);
    wait_until("the move", || {
        client.call("PREFIX OWNER a:").contains("root")
    })
    .unwrap();
    check(client, 0..3);
    wait_until("the status", || {
        !client.call("CLUSTER STATUS").contains("is damaged")
    })
    .unwrap();
}

#[test]
fn two_members_that_lack_a_value_fetch_the_group_one_after_the_other() {
    let (cluster, disk) = super::stalled::start(2, "30000");
    fill_root(&cluster);
    for node in [2, 3] {
        damage(cluster.launch(node).data_path(), 1);
    }
    // The followers ask for a copy when the leader has changed the value.
    let client = &mut cluster.lines(1);
    disk.while_reads_stall(|| {
        assert_eq!(client.call("APPEND a:1 x"), ":2049");
        wait_until("both followers", || disk.stalled_reads() == 2).unwrap();
    });
    let [second, third] = [2, 3].map(|node| {
        ["restarting", "participates again"].map(|text| {
            cluster.wait_for_output(node, text).unwrap();
            let output = cluster.output(node);
            output
                .lines()
                .find(|it| it.contains(text))
                .unwrap()
                .to_owned()
        })
    });
    // The lines begin with their time.
    assert!(
        second[1] < third[0] || third[1] < second[0],
        "{second:?} {third:?}"
    );
    cluster.wait_for_agreement().unwrap();
    for node in cluster.nodes() {
        assert_eq!(cluster.lines(node).call("STRLEN a:1"), ":2049");
    }
}

#[test]
fn a_member_that_is_cut_off_refuses_a_readonly_read_of_a_damaged_value() {
    let cluster = all_cold(Options::relayed(3).with("--request-timeout", "30000"));
    fill_root(&cluster);
    for node in cluster.nodes() {
        damage(cluster.launch(node).data_path(), 1);
    }
    let client = &mut cluster.lines(cut_a_follower_off(&cluster).0);
    client.send("READONLY\nSTRLEN a:0\nSTRLEN a:1\nSTRLEN a:2");
    for start in ["+OK", ":2048", "-IOERR", ":2048"] {
        let reply = client.read();
        assert!(reply.starts_with(start), "{reply}");
    }
    assert_eq!(figure(client, "tier_misses"), 3);
    // What other members run needs no value here.
    client.send("APPEND a:3 x\nREADWRITE\nSTRLEN a:4");
    assert_eq!([(); 3].map(|()| client.read()), [":2049", "+OK", ":2048"]);
    assert_eq!(figure(client, "tier_misses"), 3);
}

#[test]
fn a_damaged_value_is_a_503_over_http() {
    let cluster = all_cold(Options {
        http: true,
        ..Options::direct(1)
    });
    fill(&mut cluster.lines(1), 0..2);
    await_files(&mut cluster.lines(1), 2);
    damage(cluster.launch(1).data_path(), 1);
    let mut http = Http::connect(cluster.http_address(1));
    http.call("GET /v1/keys/a:1", &[], "").assert(503, "IOERR");
    http.call("GET /v1/keys/a:0", &[], "")
        .assert(200, &value(0));
}
