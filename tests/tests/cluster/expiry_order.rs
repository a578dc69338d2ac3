//! Keys that expire while a write that extends their life is in flight.

use std::thread::{scope, sleep};
use std::time::Duration;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_harness::slow_disk::SlowDisk;

use super::distance::far_apart;
use super::leader_and_others;

/// Each replies `:1` while its key or field exists.
const READS: [&str; 4] = [
    "EXISTS k",
    "HEXISTS h f",
    r#"EVAL_RO "return redis.call('EXISTS', KEYS[1])" 1 k"#,
    r#"EVAL "return redis.call('EXISTS', KEYS[1])" 1 k"#,
];

fn set_expiring(client: &mut Lines, life_ms: u32) {
    client.send(&format!(
        "SET k v PX {life_ms}\nHSETEX h PX {life_ms} FIELDS 1 f v"
    ));
    assert_eq!([client.read(), client.read()], ["+OK", ":1"]);
}

const PERSIST: &str = "PERSIST k\nHPERSIST h FIELDS 1 f";

#[test]
fn a_key_that_a_read_has_found_expired_is_not_revived_by_a_write_being_replicated() {
    let options = Options {
        group: vec![1, 2, 3],
        ..Options::relayed(4)
    };
    let (cluster, outsider) = (far_apart(&options, 300), 4);
    let (leader, others) = leader_and_others(&cluster);
    let mut writer = cluster.lines(leader);
    assert_eq!(writer.call("SET first 1"), "+OK");
    // They expire halfway through the second write.
    set_expiring(&mut writer, 450);
    writer.send(PERSIST);
    let cluster = &cluster;
    let seen = scope(|scope| {
        let mut readers = Vec::new();
        for (node, delay_ms) in [(leader, 220), (outsider, 220), (others[0], 70)] {
            readers.extend(READS.map(|read| {
                scope.spawn(move || {
                    sleep(Duration::from_millis(delay_ms));
                    (node, read, cluster.lines(node).call(read))
                })
            }));
        }
        Vec::from_iter(readers.into_iter().map(|it| it.join().unwrap()))
    });
    let _ = [writer.read(), writer.read()];
    for (node, read, reply) in seen {
        assert!(
            reply == ":1" || reply == writer.call(read),
            "{read} on node {node}: {reply}"
        );
    }
}

#[test]
fn a_key_that_a_read_has_found_expired_is_not_revived_by_a_write_being_synced() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let server = Launch::bailiwick()
        .unwrap()
        .through(disk.through())
        .start()
        .unwrap();
    let mut writer = server.lines();
    let mut readers = READS.map(|read| (read, server.lines()));
    set_expiring(&mut writer, 300);
    disk.while_stalled(|| {
        writer.send(PERSIST);
        sleep(Duration::from_millis(350));
        readers.iter_mut().for_each(|(read, it)| it.send(read));
        sleep(Duration::from_millis(100));
    });
    let _ = [writer.read(), writer.read()];
    for (read, mut reader) in readers {
        assert_eq!(reader.read(), writer.call(read), "{read}");
    }
}

#[test]
fn keys_expire_for_reads_without_any_write() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let mut clients = Vec::from_iter(cluster.nodes().map(|it| cluster.lines(it)));
    for client in &mut clients {
        assert_eq!(client.call("DEBUG SET-ACTIVE-EXPIRE 0"), "+OK");
    }
    for client in &mut clients {
        for read in READS {
            client.call("DEL h");
            set_expiring(client, 20);
            wait_until("the expiry", || {
                let reply = client.call(read);
                assert!(reply.starts_with(':'), "{reply}");
                reply == ":0"
            })
            .unwrap();
        }
    }
}
