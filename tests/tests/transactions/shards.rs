//! Transactions between the shards of one node: their syncs, and what reaches the disk.

use std::{fs, thread};

use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server, wait_until};
use bailiwick_harness::unsynced_log::UnsyncedLog;

use super::exec;
use crate::monitoring::scrape::Scrape;

use crate::process::shards::groups;

/// Waits until the keys 0 to 15 are spread over two shards, and returns one of each.
pub(super) fn key_of_each_shard(client: &mut Lines) -> [usize; 2] {
    let mut keys = [None; 2];
    wait_until("the keys are in both shards", || {
        let owners = Vec::from_iter((0..16).map(|key| client.call(&format!("PREFIX OWNER {key}"))));
        keys = ["shard-1", "shard-2"].map(|name| owners.iter().position(|it| it.contains(name)));
        !keys.contains(&None) && !owners.concat().contains("root")
    })
    .unwrap();
    keys.map(Option::unwrap)
}

fn synced_shards() -> Launch {
    Launch::bailiwick()
        .unwrap()
        .args(["--shards", "2", "--fsync", "always"])
}

#[test]
fn a_transaction_takes_one_sync() {
    let http = free_address().unwrap();
    let launch = synced_shards().args(["--http-port", &http.port().to_string()]);
    let server = launch.start().unwrap();
    let mut client = server.lines();
    let [a, b] = key_of_each_shard(&mut client);
    let syncs = || Scrape::of(http).sum("bailiwick_log_sync_duration_seconds_count");
    wait_until("all slots have moved", || {
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
    let before = syncs();
    for _ in 0..100 {
        assert_eq!(client.call(&format!("MSET {a} 1 {b} 1")), "+OK");
    }
    // The end of the last move and the background thread add a few syncs of their own.
    let count = syncs() - before;
    assert!((100.0..150.0).contains(&count), "{count}");
}

#[test]
fn a_power_cut_undoes_nothing_that_a_client_or_a_checkpoint_has_seen() {
    let log = UnsyncedLog::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let launch = synced_shards().through(log.through());
    let cut_power = |server: &mut Server| {
        server.kill().unwrap();
        log.lose(100).unwrap();
        *server = launch.start().unwrap();
        server.lines()
    };
    let mut server = launch.start().unwrap();
    let mut client = server.lines();
    let [a, b] = key_of_each_shard(&mut client);
    let read = format!("MGET {a} {b}");
    for (value, last) in [(1, read.as_str()), (2, "SAVE")] {
        assert_eq!(client.call(&format!("MSET {a} {value} {b} {value}")), "+OK");
        assert!(!client.call(last).starts_with('-'));
        client = cut_power(&mut server);
        assert_eq!(client.call(&read), format!("*2|$1|{value}|$1|{value}"));
    }

    assert_eq!(client.call(&format!("DEL {a} {b}")), ":2");
    assert_eq!(client.call(&format!("EXISTS {a} {b}")), ":0");
    let mut waiters = [a, b].map(|key| {
        let mut waiter = server.lines();
        waiter.send(&format!("BLPOP {key} 0"));
        waiter
    });
    wait_until("both wait", || {
        client.info("clients", "blocked_clients") == "2"
    })
    .unwrap();
    exec(
        &mut client,
        &[&format!("RPUSH {a} job"), &format!("RPUSH {b} job")],
    );
    for waiter in &mut waiters {
        assert!(waiter.read().ends_with("job"));
    }
    assert_eq!(
        cut_power(&mut server).call(&format!("EXISTS {a} {b}")),
        ":0"
    );
}

#[test]
fn an_rdb_file_has_only_whole_transactions() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let (mut writer, mut saver) = (server.lines(), server.lines());
    let [a, b] = key_of_each_shard(&mut writer);
    let mut write = |round: u32| {
        let request = format!("MSET {a} round-{round:08} {b} round-{round:08}");
        assert_eq!(writer.call(&request), "+OK");
    };
    write(0);
    let path = launch.data_path().join("dump.rdb");
    let saves = thread::spawn(move || {
        for _ in 0..20 {
            assert_eq!(saver.call("SAVE"), "+OK");
            let file = fs::read(&path).unwrap();
            let text = String::from_utf8_lossy(&file);
            let rounds = Vec::from_iter(text.split("round-").skip(1).map(|it| &it[..8]));
            assert_eq!(rounds, [rounds[0]; 2]);
        }
    });
    (1..).take_while(|_| !saves.is_finished()).for_each(write);
    saves.join().unwrap();
}
