//! Writes that meet damage only after they are logged, in a group of one.

use std::fs;
use std::thread;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{ALL_COLD, Launch, Server, directory, wait_until};
use bailiwick_harness::slow_disk::SlowDisk;

use super::{
    accepts, await_files, await_flush, damage, each, figure, files_under, fill, places_of, value,
};
use crate::backup::{await_moment, moment, restored_node};
use crate::follow::{Redis, settle};
use crate::process::shards::groups;
use crate::way_out::replica_of;

/// Counts its runs, and then calls a command on a key that it has not declared.
const SCRIPT: &str = "EVAL \"redis.call('INCR', KEYS[1]) return redis.pcall(unpack(ARGV))\" 1";

/// A key in the group of the damaged ones. With shards, some [`COUNTERS`] are in another.
const NEAR: &str = "{x}";
const COUNTERS: [&str; 3] = [NEAR, "a", "b"];

/// The kinds of groups of one.
#[derive(Clone, Copy, Debug)]
enum Shape {
    Alone,
    Shards,
    /// It began alone, and another node has joined it.
    Joined,
}

impl Shape {
    /// Returns the node, and any other that belongs to it.
    fn start(self, launch: &Launch) -> (Server, Option<Server>) {
        let node = launch.start().unwrap();
        let mut other = None;
        match self {
            Self::Alone => {}
            Self::Shards => {
                let is_spread =
                    || groups(&node).1.len() == 2 && !groups(&node).1.contains(&"root".into());
                wait_until("the shards", is_spread).unwrap();
            }
            Self::Joined => {
                node.lines().run_all(&["CLUSTER FOUND"]);
                let join = ["--join", &format!("127.0.0.1:{}", node.port())];
                other = Some(Launch::unsynced().unwrap().args(join).start().unwrap());
            }
        }
        (node, other)
    }
}

#[track_caller]
fn fails(client: &mut Lines, line: &str) {
    let reply = client.call(line);
    assert!(reply.starts_with("-IOERR"), "{line}: {reply:.200}");
}

/// Stores a value and a list with pages, and returns the numbers of the elements to damage.
fn fill_master(master: &mut Lines) -> [u32; 2] {
    accepts(master, &[&format!("SET a:{NEAR}:value {}", value(1000))]);
    each(master, 0..200, |at| {
        let line = format!("RPUSH a:{NEAR}:list {}", value(at));
        (line, format!(":{}", at + 1))
    });
    master.run_all(&["RPUSH {x}ids value", "MSET {x} 0 a 0 b 0"]);
    [1000, 100]
}

fn meet_damage(client: &mut Lines) {
    for counter in COUNTERS {
        // With shards, a declared key takes part from the first attempt on.
        let declared = SCRIPT.replace("\" 1", "\" 2");
        fails(
            client,
            &format!("{declared} {counter} a:{NEAR}:list LSET a:{NEAR}:list 100 x"),
        );
        for call in [
            "GET a:{x}:value",
            "APPEND a:{x}:value x",
            "LINDEX a:{x}:list 100",
            "LSET a:{x}:list 100 x",
        ] {
            fails(client, &format!("{SCRIPT} {counter} {call}"));
        }
        fails(client, &format!("RENAME a:{NEAR}:value {counter}"));
        client.run_all(&[&format!("{SCRIPT} {counter} LLEN a:{NEAR}:list")]);
    }
    fails(client, "SORT {x}ids BY nosort GET a:{x}:* STORE {x}sorted");
    fails(client, "SORT_RO {x}ids BY nosort GET a:{x}:*");
    fails(
        client,
        "EVAL_RO \"return redis.call('GET', 'a:{x}:value')\" 0",
    );
    client.send(&format!(
        "MULTI\nINCR {NEAR}steps\n{SCRIPT} {NEAR} GET a:{NEAR}:value\nLLEN a:{NEAR}:list\nEXEC"
    ));
    let [.., reply] = [(); 5].map(|()| client.read());
    assert!(
        reply.starts_with("*3|:1|-IOERR") && reply.ends_with("|:200"),
        "{reply}"
    );
}

/// Whether just the writes of [`meet_damage`] that were acknowledged have had an effect.
fn agrees(client: &mut Lines) -> bool {
    client.call("MGET {x} a b {x}steps") == "*4|$1|1|$1|1|$1|1|$1|1"
        && client.call("EXISTS {x}sorted") == ":0"
}

/// Kills a node that has logged a write, but has not executed it.
fn kill_after_logging(node: &mut Server, launch: &Launch, disk: &SlowDisk) {
    let (mut client, word) = (node.lines(), "unacknowledged");
    let has_word =
        |path| fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains(word));
    disk.while_stalled(|| {
        client.send(&format!("{SCRIPT} {NEAR} APPEND a:{NEAR}:value {word}"));
        let log = launch.data_path().join("log");
        wait_until("the entry", || files_under(&log).into_iter().any(has_word)).unwrap();
        node.kill().unwrap();
    });
}

fn fail_alike_everywhere(shape: Shape) {
    let (backup, disk) = (
        directory().unwrap(),
        SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap(),
    );
    let backup = backup.path().to_str().unwrap();
    let shards = if matches!(shape, Shape::Shards) {
        "2"
    } else {
        "1"
    };
    let launch = (Launch::bailiwick().unwrap().at(free_address().unwrap()))
        .through(disk.through())
        .args([
            "--spill-above",
            "1",
            "--backup-to",
            backup,
            "--shards",
            shards,
        ]);
    let ((mut node, _other), redis) = (shape.start(&launch), Redis::start(""));
    let (client, master) = (&mut node.lines(), &mut redis.server.lines());
    accepts(client, &["PREFIX SET a: STORE disk"]);
    let damaged = fill_master(master);
    redis.lead(client);
    settle(master);
    let replica = replica_of(node.port());
    await_moment(&[backup], &moment(client));
    wait_until("the pages", || {
        figure(client, "tier_value_bytes") > 160 * 2048
    })
    .unwrap();
    await_flush(client);
    accepts(client, &["SAVE"]);
    for number in damaged {
        damage(launch.data_path(), number);
    }

    master.run_all(&["APPEND a:{x}:value x"]);
    for counter in COUNTERS {
        master.run_all(&[&format!("COPY a:{NEAR}:value {counter} REPLACE")]);
    }
    settle(master);
    let refusal = client.call("REPLICAOF NO ONE");
    assert!(refusal.contains("IOERR"), "{refusal}");
    accepts(client, &["REPLICAOF NO ONE FORCE"]);
    meet_damage(client);
    assert!(agrees(client));
    wait_until("the replica", || agrees(&mut replica.lines())).unwrap();
    drop(replica);

    kill_after_logging(&mut node, &launch, &disk);
    let node = launch.start().unwrap();
    let client = &mut node.lines();
    assert!(agrees(client));
    fails(client, &format!("{SCRIPT} {NEAR} GET a:{NEAR}:value"));
    await_moment(&[backup], &moment(client));
    // It has the values intact.
    let restored = restored_node(&[backup], 0);
    assert!(agrees(&mut restored.lines()));
    assert_eq!(restored.lines().call("STRLEN a:{x}:value"), ":2048");
}

#[test]
fn they_fail_alike_in_each_shape_in_its_replica_after_a_crash_and_in_its_backup() {
    thread::scope(|scope| {
        for shape in [Shape::Alone, Shape::Shards, Shape::Joined] {
            let named = thread::Builder::new().name(format!("{shape:?}"));
            (named.spawn_scoped(scope, move || fail_alike_everywhere(shape))).unwrap();
        }
    });
}

#[test]
fn an_acknowledged_write_does_not_fail_in_its_replay() {
    let launch = Launch::unsynced().unwrap().args(["--spill-above", "1"]);
    let mut node = launch.start().unwrap();
    let client = &mut node.lines();
    accepts(client, &["PREFIX SET a: STORE disk"]);
    fill(client, 0..1);
    await_files(client, 1);
    client.run_all(&["SAVE", &format!("{SCRIPT} runs GET a:0")]);
    node.kill().unwrap();
    damage(launch.data_path(), 0);
    let mut node = launch.spawn().unwrap();
    assert_eq!(node.wait_for_end().unwrap(), 1);
    assert!(node.output().contains("key 'a:0'"), "{}", node.output());
}

#[test]
fn random_pops_woken_clients_and_feeds_get_past_a_damaged_page() {
    let launch = Launch::unsynced().unwrap().args(ALL_COLD);
    let mut node = launch.start().unwrap();
    let (client, waiting) = (&mut node.lines(), &mut node.lines());
    // They are complete before they spill, so the files have no outdated pages.
    accepts(client, &["PREFIX SET a: STORE memory"]);
    each(client, 0..200, |at| {
        (
            format!("RPUSH a:list {}", value(at)),
            format!(":{}", at + 1),
        )
    });
    each(client, 1000..1200, |at| {
        (format!("SADD a:set {}", value(at)), ":1".to_owned())
    });
    let members = client.call("SMEMBERS a:set");
    let middle = members.split('<').nth(100 * 256).unwrap()[..6]
        .parse()
        .unwrap();
    accepts(client, &["PREFIX SET a: STORE disk"]);
    for number in [100, middle] {
        wait_until("the page", || {
            !places_of(launch.data_path(), number).is_empty()
        })
        .unwrap();
    }
    await_flush(client);
    accepts(client, &["SAVE"]);
    for number in [100, middle] {
        damage(launch.data_path(), number);
    }

    let mut pops = (0..=200).map(|_| client.call("SPOP a:set")).enumerate();
    let (popped, reply) = pops.find(|it| !it.1.starts_with('$')).unwrap();
    assert!(reply.starts_with("-IOERR"), "{reply}");
    waiting.send("BLMPOP 0 1 a:queue LEFT COUNT 150");
    wait_until("the waiter", || {
        client.info("clients", "blocked_clients") == "1"
    })
    .unwrap();
    accepts(client, &["RENAME a:list a:queue"]);
    assert!(waiting.read().starts_with("-IOERR"));
    accepts(client, &["PREFIX SET a: FEED a:changes VALUES 1048576"]);
    client.run_all(&["EXPIRE a:queue 9000"]);
    let change = client.call("XRANGE a:changes - +");
    assert!(change.contains("a:queue") && !change.contains("dump"));
    node.kill().unwrap();
    let node = launch.start().unwrap();
    assert_eq!(
        node.lines().call("SCARD a:set"),
        format!(":{}", 200 - popped)
    );
    assert_eq!(node.lines().call("LLEN a:queue"), ":200");
}
