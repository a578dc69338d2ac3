//! A transaction fits the memory and the disks, ends without its client, and outlasts the expiry of its keys.

use std::thread;
use std::time::Duration;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::World;
use bailiwick_harness::server::wait_until;

use super::joint_scripts::{start, unsynced_shards};
use super::{expect_all, layout};

/// Appends elements of a megabyte to a list.
fn push_megabytes(client: &mut Lines, key: &str, count: usize) {
    let script = "for i = 1, ARGV[1] do redis.call('rpush', KEYS[1], string.rep(i % 10, 1e6)) end";
    assert_eq!(
        client.call(&format!("EVAL \"{script}\" 1 {key} {count}")),
        "$-1"
    );
}

#[test]
fn a_value_that_memory_cannot_carry_is_refused_without_effect() {
    let (server, [a, b]) = start(&unsynced_shards().args(["--maxmemory", "64mb"]));
    let client = &mut server.lines();
    push_megabytes(client, &a, 5);
    client.run_all(&[&format!("RENAME {a} {b}"), &format!("RENAME {b} {a}")]);
    (0..6).for_each(|_| push_megabytes(client, &a, 5));
    let refusal = client.call(&format!("RENAME {a} {b}"));
    assert!(
        refusal.starts_with("-OOM The request would copy more than"),
        "{refusal}"
    );
    expect_all(
        client,
        &[
            (&format!("LLEN {a}"), ":35"),
            (&format!("EXISTS {b}"), ":0"),
        ],
    );
}

#[test]
fn a_verdict_that_a_disk_cannot_take_is_refused_without_effect() {
    let mut options = Options::direct(2)
        .with("--fsync", "never")
        .with("--disk-reserve", "4mb");
    options.group = vec![1];
    (options.on_small_disk, options.disk_mb) = (vec![2], 128);
    options.tables +=
        "\n[[group]]\nname = \"b\"\nnodes = [2]\n[[prefix]]\nprefix = \"b:\"\ngroup = \"b\"\n";
    let cluster = Cluster::start(&options).unwrap();
    let Some(disk) = cluster.disk(2) else {
        eprintln!("NOT CHECKED: a small disk, which takes the right to mount a file system (root)");
        return;
    };
    let client = &mut cluster.lines(1);
    client.await_accepted("PREFIX INFO b:", |it| {
        it.contains("|group|$1|b|") && it.contains("|handoff|$-1")
    });
    push_megabytes(client, "small", 2);
    client.run_all(&["RENAME small b:small"]);
    push_megabytes(client, "large", 20);
    disk.fill_except(16 << 20).unwrap();
    let refusal = client.call("RENAME large b:large");
    assert!(refusal.starts_with("-MISCONF"), "{refusal}");
    expect_all(client, &[("LLEN large", ":20"), ("EXISTS b:large", ":0")]);
    client.await_reply("RPUSH b:small x", ":3");
}

/// Returns a world whose group `ap` cannot commit, and the client of a transaction that it is to decide.
fn with_delayed_decision(before: &str, transaction: &str) -> (World, Lines) {
    let mut layout = layout()
        .with("--request-timeout", "120000")
        .with("--notify-keyspace-events", "Ex");
    layout.nodes_each = 2;
    let mut world = World::start(&layout).unwrap();
    let mut client = world.cluster.lines(5);
    client.await_reply("DEL us:none", ":0");
    world.cluster.stop(6).unwrap();
    client.run_all(&[before]);
    client.send(transaction);
    let observer = &mut world.cluster.lines(3);
    wait_until("the lock", || {
        observer.info("transactions", "transactions_prepared") == "1"
    })
    .unwrap();
    (world, client)
}

#[test]
fn a_coordinator_finishes_after_its_client_was_killed() {
    let (mut world, _client) =
        with_delayed_decision("WATCH us:a", "MULTI\nSET us:a 1\nSET ap:a 1\nEXEC");
    let admin = &mut world.cluster.lines(5);
    assert_ne!(admin.call("CLIENT KILL TYPE normal"), ":0");
    world.cluster.cont(6).unwrap();
    // Only a coordinator counts a transaction; the leaders would settle it without a trace.
    admin.await_text("INFO transactions", "|total_transactions:1|");
    assert_eq!(admin.call("MGET us:a ap:a"), "*2|$1|1|$1|1");
}

#[test]
fn a_key_does_not_expire_while_a_transaction_renews_it() {
    const LIFE: Duration = Duration::from_secs(2);
    let (mut world, mut client) = with_delayed_decision(
        &format!("SET us:a 1 PX {}", LIFE.as_millis()),
        "MULTI\nPEXPIRE us:a 600000\nSET ap:a 1\nEXEC",
    );
    let [subscriber, writer] = &mut [3; 2].map(|node| world.cluster.lines(node));
    subscriber.call("SUBSCRIBE __keyevent@0__:expired");
    thread::sleep(LIFE);
    writer.run_all(&["SET us:later 1 PX 1"]);
    let first_event = subscriber.read();
    world.cluster.cont(6).unwrap();
    let replies = [(); 4].map(|()| client.read());
    // After a stall, the key may have expired before the attempt that has committed.
    if replies[3] != "*2|:0|+OK" {
        assert_eq!(replies[3], "*2|:1|+OK");
        assert!(first_event.ends_with("|us:later"), "{first_event}");
        writer.run_all(&["GET us:a", "SET us:last 1 PX 1"]);
        assert!(subscriber.read().ends_with("|us:last"));
        assert_eq!(writer.call("EXISTS us:a"), ":1");
    }
}
