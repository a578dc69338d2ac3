//! A consumer keeps a copy of a prefix, as the guide describes it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cores;
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::server::wait_until;

/// What a consumer has saved: its keys, up to the end of a transaction.
#[derive(Clone)]
struct Mirror {
    keys: BTreeMap<String, String>,
    position: String,
    /// The last value of `eu:doc:count` in the feed.
    count: Option<u64>,
}

/// Ends the writer, also if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[track_caller]
fn run(client: &mut Client, line: &str) -> Value {
    let reply = client.run(line).unwrap();
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    reply
}

fn present_keys(client: &mut Client) -> BTreeMap<String, String> {
    let names = run(client, "KEYS eu:doc:*");
    let pairs = names
        .list()
        .iter()
        .map(|it| (it.text(), run(client, &format!("GET {}", it.text()))));
    pairs
        .filter(|it| it.1 != Value::Null)
        .map(|it| (it.0, it.1.text()))
        .collect()
}

impl Mirror {
    fn begin(client: &mut Client) -> Self {
        let position = run(client, "XREVRANGE eu:changes + - COUNT 1").list()[0].list()[0].text();
        Self {
            position,
            keys: present_keys(client),
            count: None,
        }
    }

    /// One life of the consumer, which ends after so many entries and loses what it has not saved.
    fn live(&mut self, mut client: Client, entries: usize) {
        let reply = run(
            &mut client,
            &format!("XREAD COUNT {entries} STREAMS eu:changes {}", self.position),
        );
        let mut unsaved = self.clone();
        for entry in reply.list().iter().flat_map(|it| it.list()[1].list()) {
            let field = |name| in_map(&entry.list()[1], name).map(Value::text);
            let key = field("key").expect("neither a failover nor a move leaves a mark");
            if key == "eu:doc:count" {
                let count = field("value").unwrap().parse().unwrap();
                assert_eq!(
                    unsaved.count.replace(count).map_or(count, |it| it + 1),
                    count
                );
            }
            match field("value") {
                Some(value) => unsaved.keys.insert(key, value),
                None => unsaved.keys.remove(&key),
            };
            if field("left").unwrap() == "0" {
                unsaved.position = entry.list()[0].text();
                self.clone_from(&unsaved);
            }
        }
    }
}

fn write(client: &mut Client, round: u64) {
    let [a, b, c] = [7, 11, 13].map(|it| format!("eu:doc:{}", round * it % 40));
    run(
        client,
        &format!("MSET {a} {round} {b} {round} other {round}"),
    );
    run(client, &format!("DEL {c}"));
    run(client, &format!("SET eu:doc:brief:{} x PX 5", round % 9));
    run(client, "INCR eu:doc:count");
}

#[test]
fn a_mirror_ends_with_equal_data_after_kills_and_moves() {
    let _core = cores::take();
    let layout = Layout::three(2)
        .with("--fsync", "never")
        .with("--request-timeout", "60000");
    let regions = ["eu", "us"].map(str::to_owned).to_vec();
    let mut world = World::start(&Layout {
        regions,
        root: vec![4],
        ..layout
    })
    .unwrap();
    let admin = &mut world.cluster.lines(4);
    admin.expect_texts(&[
        ("GROUP CREATE a NODES 1 2 3", "+OK"),
        ("GROUP CREATE b NODES 1 2 3", "+OK"),
        ("SET eu:doc:old 1", "+OK"),
        (
            "PREFIX SET eu:doc: FEED eu:changes MAXLEN 1000000 VALUES",
            "+OK",
        ),
        ("PREFIX MOVE eu: GROUP a", "+OK"),
    ]);
    let (is_over, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    let [mut writer, mut client] = [4, 4].map(|it| world.cluster.connect(it).unwrap());
    let mut mirror = thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                write(&mut writer, rounds.fetch_add(1, Ordering::Relaxed));
            }
        });
        let mut mirror = Mirror::begin(&mut client);
        // The leader of the source is killed, and then that of the destination.
        for (from, to) in [("a", "b"), ("b", "a")] {
            world.wait_for_owner("eu:", from).unwrap();
            world.wait_until_settled(4, "eu:").unwrap();
            let leader = world.wait_for_leader("a").unwrap();
            admin.expect_texts(&[(&format!("PREFIX MOVE eu: GROUP {to}"), "+OK")]);
            world.cluster.kill(leader).unwrap();
            let wanted = rounds.load(Ordering::Relaxed) + 30;
            wait_until("writes go on", || {
                for node in (1..=4).filter(|it| *it != leader) {
                    mirror.live(world.cluster.connect(node).unwrap(), 13);
                }
                mirror.count >= Some(wanted)
            })
            .unwrap();
            world.cluster.restart(leader).unwrap();
        }
        world.wait_for_owner("eu:", "a").unwrap();
        mirror
    });
    wait_until("the feed has the last write and all expiries", || {
        mirror.live(world.cluster.connect(4).unwrap(), 1000);
        mirror.count == Some(rounds.load(Ordering::Relaxed))
            && !mirror.keys.keys().any(|it| it.contains("brief"))
    })
    .unwrap();
    assert_eq!(mirror.keys, present_keys(&mut client));
}
