//! Transfers across three groups, while a prefix moves: every moment of the backup has the right sum.
//!
//! Each teller also counts its transfers, in the transfer itself and then by a write in another group.
//! So a restore shows whether it has what was acknowledged, and the cause of each effect.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bailiwick_harness::client::{Address, Client, Value};
use bailiwick_harness::cluster::{Cluster, Options, field};
use bailiwick_harness::server::{self, Server, wait_until};
use bailiwick_harness::wrong_clock::WrongClock;
use bailiwick_harness::{cores, seeds};

use super::{
    await_moment, await_status, expect_tool, moment, path_in, restored_node, s3, start_s3,
};

const GROUPS: [&str; 3] = ["a", "b", "c"];
const ACCOUNTS: [&str; 8] = ["a:1", "a:2", "b:1", "b:2", "c:1", "c:2", "m:1", "m:2"];
const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], 7) redis.call('INCRBY', KEYS[2], 7) return redis.call('INCR', KEYS[3])";

/// For each transfer that was acknowledged: its count, and the times before and after it.
type Receipts = Vec<(i64, i64, i64)>;

fn now_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as i64
}

/// The keys of a teller's count, and of its copy.
fn counters(teller: usize) -> [String; 2] {
    [
        format!("{}:count", GROUPS[teller]),
        format!("{}:copy", GROUPS[(teller + 1) % 3]),
    ]
}

fn tell(teller: usize, address: SocketAddr, done: &AtomicUsize, is_over: &AtomicBool) -> Receipts {
    let (mut receipts, [count, copy]) = (Receipts::new(), counters(teller));
    let mut serve = || {
        let mut client = Client::connect(&Address::Tcp(address)).ok()?;
        while !is_over.load(Ordering::Relaxed) {
            let ([from, to], sent) = (
                [0, 1].map(|_| fastrand::choice(ACCOUNTS).unwrap()),
                now_ms(),
            );
            let number = client
                .call(["EVAL", TRANSFER, "3", from, to, &count])
                .ok()?
                .as_integer()?;
            receipts.push((number, sent, now_ms()));
            client.call(["SET", &copy, &number.to_string()]).ok()?;
            done.fetch_add(1, Ordering::Relaxed);
        }
        Some(())
    };
    while serve().is_none() && !is_over.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(20));
    }
    receipts
}

fn open_bank(options: Options, target: &str, members: [&str; 3]) -> Cluster {
    let mut options = options.with("--backup-to", target).with("--fsync", "never");
    for (group, nodes) in GROUPS.iter().zip(members) {
        options.tables += &format!("[[group]]\nname = \"{group}\"\nnodes = [{nodes}]\n");
    }
    for (prefix, group) in [("a", "a"), ("b", "b"), ("c", "c"), ("m", "a")] {
        options.tables += &format!("[[prefix]]\nprefix = \"{prefix}:\"\ngroup = \"{group}\"\n");
    }
    let cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(1);
    wait_until("the prefixes", || {
        client.call("PREFIX OWNER m:1").contains("|m:|")
    })
    .unwrap();
    client.run_all(&[&format!("MSET {} 1000", ACCOUNTS.join(" 1000 "))]);
    cluster
        .nodes()
        .for_each(|node| await_status(&mut cluster.lines(node), "ok"));
    cluster
}

/// Runs the tellers for some rounds, each with a move and a call of `meanwhile`.
fn trade(
    cluster: &mut Cluster,
    rounds: usize,
    meanwhile: impl Fn(&mut Cluster, &str),
) -> [Receipts; 3] {
    struct SetOnDrop<'a>(&'a AtomicBool);
    impl Drop for SetOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (done, is_over) = (&AtomicUsize::new(0), &AtomicBool::new(false));
    thread::scope(|scope| {
        let end = SetOnDrop(is_over);
        let tellers = [0, 1, 2].map(|teller| {
            let address = cluster.address(teller as u32 + 1);
            scope.spawn(move || tell(teller, address, done, is_over))
        });
        for group in GROUPS.iter().cycle().skip(1).take(rounds) {
            let order = format!("PREFIX MOVE m: GROUP {group}");
            cluster.lines(1).await_reply(&order, "+OK");
            meanwhile(cluster, group);
            let goal = done.load(Ordering::Relaxed) + 100;
            wait_until("transfers", || done.load(Ordering::Relaxed) > goal).unwrap();
        }
        drop(end);
        tellers.map(|it| it.join().unwrap())
    })
}

/// Checks the sum and the causes, and returns the counts.
#[track_caller]
fn audit(node: &Server) -> [i64; 3] {
    let mut client = node.connect().unwrap();
    let mut number = |key: &str| {
        client
            .call(["INCRBY", key, "0"])
            .ok()
            .as_ref()
            .and_then(Value::as_integer)
            .unwrap()
    };
    assert_eq!(ACCOUNTS.map(&mut number).iter().sum::<i64>(), 8000);
    [0, 1, 2].map(|teller| {
        let [count, copy] = counters(teller).map(|it| number(&it));
        assert!(
            copy <= count,
            "teller {teller} has copied {copy} of {count}"
        );
        count
    })
}

#[test]
#[ignore = "part of tests/run --long variants"]
fn every_moment_has_the_right_sum_and_what_was_acknowledged_although_leaders_die() {
    let (s3, _core) = (start_s3(), cores::take());
    let (target, mut options, restores) = (
        s3::target(s3.address),
        Options::direct(3),
        seeds::seeds(8, 100),
    );
    let environment = Vec::from_iter(["env"].into_iter().chain(s3::ENVIRONMENT).map(String::from));
    options
        .through
        .extend((1..=3).map(|node| (node, environment.clone())));
    let mut cluster = open_bank(options, &target, ["1, 2, 3"; 3]);
    let first = now_ms() + 100;
    let receipts = trade(
        &mut cluster,
        3 + restores.clone().count() / 10,
        |cluster, group| {
            let info = cluster
                .connect(1)
                .unwrap()
                .call(["GROUP", "INFO", group])
                .unwrap()
                .text();
            // During an election, any member will do.
            let leader = field(&info, "leader").unwrap().parse().unwrap_or(1).max(1);
            cluster
                .kill(leader)
                .and_then(|()| cluster.restart(leader))
                .unwrap();
            cluster.wait_until_ready(leader).unwrap();
        },
    );
    let last = now_ms() - 100;
    await_moment(&[&target], &moment(&mut cluster.lines(1)));
    drop(cluster);
    for at in restores.map(|seed| fastrand::Rng::with_seed(seed).i64(first..last)) {
        let counts = audit(&restored_node(&[&target, "--at", &at.to_string()], 0));
        for (count, receipts) in counts.into_iter().zip(&receipts) {
            let is_wrong = |it: &&(i64, i64, i64)| {
                if it.0 > count {
                    it.2 < at - 1000
                } else {
                    it.1 > at + 1000
                }
            };
            assert_eq!(receipts.iter().find(is_wrong), None, "{count} at {at}");
        }
    }
    expect_tool(&["backup", "verify", &target], 0, "Nothing is damaged");
}

#[test]
fn backups_and_exports_are_consistent_although_the_clocks_of_the_groups_differ() {
    let (clock, _core) = (
        WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap(),
        cores::take(),
    );
    let (directory, mut options) = (server::directory().unwrap(), Options::direct(3));
    let [target, file] = ["backup", "export.rdb"].map(|it| path_in(&directory, it));
    options
        .through
        .extend([(2, clock.through(-300)), (3, clock.through(-2000))]);
    // The first group is the root group, which the harness expects on all nodes.
    options.tables += "[[group]]\nname = \"top\"\nnodes = [1, 2, 3]\n";
    let mut cluster = open_bank(options, &target, ["1", "2", "3"]);
    let first = now_ms() + 10;
    trade(&mut cluster, 6, |cluster, _| {
        let said = expect_tool(
            &["export", &file, "--from", &cluster.address(2).to_string()],
            0,
            "",
        );
        assert!(!said.contains("warning"), "{said}");
        let node = server::start(&["--storage", "memory"]).unwrap();
        expect_tool(&["import", &file, "--to", &node.port().to_string()], 0, "");
        audit(&node);
    });
    let last = now_ms() - 10;
    await_moment(&[&target], &moment(&mut cluster.lines(1)));
    drop(cluster);
    for at in seeds::seeds(20, 200).map(|seed| fastrand::Rng::with_seed(seed).i64(first..last)) {
        audit(&restored_node(&[&target, "--at", &at.to_string()], 0));
    }
}
