//! Keys that expire while a write that extends their life is in flight.

use std::thread::sleep;
use std::time::Duration;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_harness::slow_disk::SlowDisk;

/// Each replies `:1` while its key or field exists.
const READS: [&str; 5] = [
    "HLEN h",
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
const PERSIST_DECLARED: &str = r#"EVAL "return redis.call('PERSIST', KEYS[1])" 1 k
EVAL "return redis.call('HPERSIST', KEYS[1], 'FIELDS', 1, 'f')" 1 h"#;
const PERSIST_UNDECLARED: &str = r#"EVAL "return redis.call('PERSIST', 'k')" 0
EVAL "return redis.call('HPERSIST', 'h', 'FIELDS', 1, 'f')" 0"#;

/// Long enough that the next write arrives in time on a busy machine.
const LIFE_MS: u32 = 1500;

/// Sends each read on a connection of its own; returns them with the replies for live keys.
fn begin_reads(connect: impl Fn() -> Lines) -> Vec<(Lines, &'static str, &'static str)> {
    let reads = READS.map(|read| (read, ":1")).into_iter();
    let begin = |(read, expected)| {
        let mut reader = connect();
        reader.send(read);
        (reader, read, expected)
    };
    reads
        .chain([("SORT_RO names BY nosort GET *", "*1|$1|v")])
        .map(begin)
        .collect()
}

fn assert_all_alive(writer: &mut Lines, readers: Vec<(Lines, &str, &str)>) {
    assert_eq!([writer.read(), writer.read()], [":1", "*1|:1"]);
    for (mut reader, read, expected) in readers {
        assert_eq!(reader.read(), expected, "{read}");
    }
}

/// Five members and a node outside the group, whose leader outlasts a few seconds without a majority.
struct Patient {
    cluster: Cluster,
    leader: u32,
    follower: u32,
}

const OUTSIDER: u32 = 6;

impl Patient {
    fn start() -> Self {
        let options = Options {
            group: vec![1, 2, 3, 4, 5],
            ..Options::relayed(OUTSIDER)
        };
        let cluster = Cluster::start(
            &options
                .with("--election-period", "3000")
                .with("--lease-duration", "3000"),
        )
        .unwrap();
        let leader = cluster.wait_for_lasting_leader().unwrap();
        assert_eq!(
            cluster.lines(leader).call("DEBUG SET-ACTIVE-EXPIRE 0"),
            "+OK"
        );
        Self {
            cluster,
            leader,
            follower: leader % 5 + 1,
        }
    }

    fn hold_decisions(&self) {
        for node in self
            .cluster
            .group()
            .filter(|it| ![self.leader, self.follower].contains(it))
        {
            self.cluster.relay().set_both(self.leader, node, Rule::HELD);
        }
    }

    fn without_decisions<T>(&self, act: impl FnOnce() -> T) -> T {
        self.hold_decisions();
        let result = act();
        self.cluster.relay().heal();
        result
    }
}

#[test]
fn a_read_waits_only_for_the_writes_being_replicated_that_could_revive_what_has_expired() {
    let patient = Patient::start();
    let Patient {
        ref cluster,
        leader,
        follower,
    } = patient;
    let mut writer = cluster.lines(leader);
    assert_eq!(cluster.lines(OUTSIDER).call("RPUSH names k"), ":1");

    for (node, is_written) in [(follower, false), (leader, true)] {
        assert_eq!(writer.call(&format!("HSET {node} lasting v")), ":1");
        assert_eq!(
            writer.call(&format!("HSETEX {node} PX 200 FIELDS 1 f v")),
            ":1"
        );
        patient.without_decisions(|| {
            if is_written {
                writer.send(&format!("HPERSIST {node} FIELDS 1 lasting"));
            }
            sleep(Duration::from_millis(300));
            let mut reader = cluster.lines(node);
            wait_until("the expiry", || {
                reader.call(&format!("HLEN {node}")) == ":1"
            })
            .unwrap();
        });
        assert!(!is_written || writer.read() == "*1|:-1");
    }

    for persist in [PERSIST, PERSIST_DECLARED, PERSIST_UNDECLARED] {
        set_expiring(&mut writer, LIFE_MS);
        let readers = patient.without_decisions(|| {
            writer.send(persist);
            sleep(Duration::from_millis(u64::from(LIFE_MS) + 50));
            let readers =
                [leader, follower, OUTSIDER].map(|node| begin_reads(|| cluster.lines(node)));
            sleep(Duration::from_millis(100));
            readers
        });
        assert_all_alive(&mut writer, readers.into_iter().flatten().collect());
    }

    set_expiring(&mut writer, LIFE_MS);
    let mut reader = cluster.lines(leader);
    assert_eq!(reader.call("HSET h lasting v"), ":1");
    patient.without_decisions(|| {
        writer.send("MULTI\nRENAME h renamed\nHPERSIST renamed FIELDS 1 f\nRENAME renamed h\nEXEC");
        sleep(Duration::from_millis(u64::from(LIFE_MS) + 50));
        reader.send("HLEN h");
        sleep(Duration::from_millis(100));
    });
    assert_eq!(reader.read(), ":2");
}

/// Sets keys that expire after `script` is logged, and returns when they have, with it in flight.
fn expire_behind(patient: &Patient, writer: &mut Lines, script: &str) {
    set_expiring(writer, LIFE_MS);
    patient.hold_decisions();
    writer.send(script);
    sleep(Duration::from_millis(u64::from(LIFE_MS) + 50));
}

/// Reads while `script` cannot be decided, and after it has replied. Then `PTTL` replies `ttl`, and
/// other reads `count`.
fn read_beside(script: &str, replies: &[&str], ttl: &str, count: &str) {
    let patient = Patient::start();
    let (cluster, leader) = (&patient.cluster, patient.leader);
    let mut writer = cluster.lines(leader);
    let mut readers = [leader, patient.follower].map(|node| cluster.lines(node));
    let mut timer = cluster.lines(leader);

    expire_behind(&patient, &mut writer, script);
    timer.send("PTTL k");
    for reader in &mut readers {
        assert_eq!(reader.call("HGETALL h"), "*2|$1|f|$1|v");
        assert_eq!(reader.call("EXISTS k"), ":1");
    }
    cluster.relay().heal();
    for reply in replies {
        assert_eq!(writer.read(), *reply);
    }
    assert_eq!(timer.read(), ttl);
    for reader in &mut readers {
        assert_eq!(reader.call("HLEN h"), count);
        assert_eq!(reader.call("EXISTS k"), count);
    }
}

#[test]
fn a_read_does_not_wait_for_an_unrelated_script() {
    let script = r#"EVAL "return redis.call('INCR', KEYS[1])" 1 visits"#;
    read_beside(script, &[":1"], ":-2", ":0");
}

#[test]
fn a_read_shows_no_expiry_that_a_script_in_flight_undoes_without_declaring_the_key() {
    read_beside(PERSIST_UNDECLARED, &[":1", "*1|:1"], ":-1", ":1");
}

#[test]
fn the_script_of_a_deposed_leader_does_not_bring_back_what_its_successor_has_shown_expired() {
    let patient = Patient::start();
    let cluster = &patient.cluster;
    let minority = [patient.leader, patient.follower];
    let mut writer = cluster.lines(patient.leader);
    expire_behind(&patient, &mut writer, PERSIST_UNDECLARED);
    assert_eq!(cluster.lines(patient.leader).call("HLEN h"), ":1");

    let majority = Vec::from_iter(cluster.group().filter(|it| !minority.contains(it)));
    for node in &majority {
        (cluster.relay()).set_both(patient.follower, *node, Rule::HELD);
    }
    let mut reader = cluster.lines(majority[0]);
    wait_until("a new leader", || reader.call("HLEN h") == ":0").unwrap();

    // These two still have the script at the end of their logs.
    let mut readers = minority.map(|node| cluster.lines(node));
    readers.iter_mut().for_each(|it| it.send("HLEN h"));
    cluster.relay().heal();
    for reader in &mut readers {
        assert_eq!(reader.read(), ":0");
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
    assert_eq!(writer.call("RPUSH names k"), ":1");
    set_expiring(&mut writer, LIFE_MS);
    let readers = disk.while_stalled(|| {
        writer.send(PERSIST);
        sleep(Duration::from_millis(u64::from(LIFE_MS) + 50));
        let readers = begin_reads(|| server.lines());
        sleep(Duration::from_millis(100));
        readers
    });
    assert_all_alive(&mut writer, readers);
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
