//! The rule `WITHIN` under faults, and against orders that cross it.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use bailiwick_harness::client::{Address, Client, request};
use bailiwick_harness::cores;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::*;

/// Sends marked values in all ways, whatever the replies, and counts the rounds that were answered.
fn write(address: &Address, stop: &AtomicBool, rounds: &AtomicU32) {
    let mut lines = vec!["SET other 1"; 70];
    lines.extend([
        "SET eu:a marked-1 GET",
        "SET eu:user:7:marked-name marked-2",
        "MSET eu:b marked-3 us:b 1 b 1",
        "SUNIONSTORE eu:user:7:s eu:s us:s",
        "SADD eu:s marked-4",
        "SET eu:cart:7 marked-5",
        "EVAL redis.call('set',KEYS[2],ARGV[1]) 2 us:c eu:c marked-6",
    ]);
    let pipeline = Vec::from_iter(lines.iter().flat_map(|it| request(it.split(' '))));
    while !stop.load(Ordering::Relaxed) {
        let answered = Client::connect(address).and_then(|mut client| {
            client.send(&pipeline)?;
            lines
                .iter()
                .map(|_| client.read())
                .collect::<Result<Vec<_>, _>>()
        });
        let is_done = answered.is_ok_and(|all| !all.iter().any(|it| matches!(it, Value::Error(_))));
        rounds.fetch_add(is_done.into(), Ordering::Relaxed);
        thread::sleep(Duration::from_millis(20));
    }
}

/// Sets a flag when the test ends, also by a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn no_marked_value_is_outside_after_faults_restarts_and_moves() {
    let _core = cores::take();
    let layout = two_regions(3)
        .with("--election-period", "500")
        .with("--mesh-nodes", "2")
        .with("--directory", "partial");
    let mut layout = layout.with("--request-timeout", "3000");
    layout.root = vec![1, 4, 5];
    let mut world = confined(&layout);
    order(
        &world,
        1,
        &[
            "GROUP CREATE next NODES 1 2 3",
            "PREFIX CREATE eu:cart: OPEN",
        ],
    );
    let (stop, rounds) = (AtomicBool::new(false), [(); 3].map(|()| AtomicU32::new(0)));
    thread::scope(|scope| {
        let _stop = Stop(&stop);
        for (node, rounds) in [3, 4, 6].into_iter().zip(&rounds) {
            let (address, stop) = (Address::Tcp(world.cluster.address(node)), &stop);
            scope.spawn(move || write(&address, stop, rounds));
        }
        let go_on = || {
            for rounds in &rounds {
                let before = rounds.load(Ordering::Relaxed);
                wait_until("writes", || rounds.load(Ordering::Relaxed) > before).unwrap();
            }
        };
        for (victim, line) in [
            (6, "PREFIX CREATE eu:user:7: GROUP next"),
            (4, "PREFIX MOVE eu: GROUP next"),
            (3, "PREFIX DROP eu:user:7:"),
        ] {
            go_on();
            world.cluster.kill(victim).unwrap();
            world.cluster.lines(1).await_reply(line, "+OK");
            world.cluster.restart(victim).unwrap();
        }
        go_on();
        world.set_around("eu", Rule::CUT);
        wait_until("a write in eu", || {
            world.cluster.lines(2).call("SET eu:d marked-7") == "+OK"
        })
        .unwrap();
        world.cluster.kill(6).unwrap();
        world.cluster.restart(6).unwrap();
        world.set_around("eu", Rule::OPEN);
        go_on();
    });
    assert_eq!(nodes_with(&world, "marked-"), [1, 2, 3]);
}

#[test]
fn a_rule_that_crosses_a_move_or_a_new_member_holds_if_it_was_accepted() {
    let world = World::start(&two_regions(1)).unwrap();
    for round in 0..8 {
        let (prefix, value) = (format!("p{round}:"), format!("marked-{round}"));
        order(
            &world,
            1,
            &[&format!("PREFIX CREATE {prefix} NODES 1 AS g{round}")],
        );
        world.wait_for_owner(&prefix, &format!("g{round}")).unwrap();
        let (mut setter, mut rival) = (world.cluster.lines(1), world.cluster.lines(2));
        setter.send(&format!("PREFIX SET {prefix} WITHIN eu"));
        thread::sleep(Duration::from_millis(round / 2 * 3));
        let changed = match round % 2 {
            0 => rival.call(&format!("PREFIX MOVE {prefix} GROUP us")),
            _ => rival.call(&format!("GROUP ADD g{round} 2")),
        };
        let set = setter.read();
        let policies = setter.call(&format!("PREFIX POLICIES {prefix}"));
        assert_eq!(policies.contains("WITHIN"), set == "+OK", "{set}");
        assert_eq!(
            setter.call(&format!("SET {prefix}k {value}")),
            "+OK",
            "{set}, {changed}"
        );
        if set == "+OK" {
            assert_eq!(nodes_with(&world, &value), [1], "{changed}");
        }
    }
}

#[test]
fn a_node_that_starts_without_records_refuses_a_move_outside() {
    let mut layout = two_regions(1);
    layout.root = vec![1];
    let mut world = confined(&layout);
    world.cluster.kill(2).unwrap();
    // Like a node that has just been upgraded. The root group answers sooner than its records arrive.
    fs::remove_file(world.cluster.data_path(2).join("DIRECTORY")).ok();
    world.set_around("us", Rule::slow(100, 0));
    world.cluster.restart(2).unwrap();
    refused(&world, 2, "PREFIX MOVE eu: GROUP us", "outside WITHIN");
}

#[test]
fn a_node_that_has_missed_a_rule_refuses_a_move_outside() {
    let mut layout = two_regions(1).with("--request-timeout", "20000");
    layout.root = vec![1];
    let mut world = World::start(&layout).unwrap();
    world.cluster.kill(2).unwrap();
    order(&world, 1, &["PREFIX SET eu: WITHIN eu"]);
    world.set_around("us", Rule::CUT);
    world.cluster.restart(2).unwrap();
    let mut client = world.cluster.lines(2);
    client.send("PREFIX MOVE eu: GROUP us");
    // The command has to begin while the node knows only its own copy of the rules.
    thread::sleep(Duration::from_millis(500));
    world.set_around("us", Rule::OPEN);
    let reply = client.read();
    assert!(reply.contains("outside WITHIN"), "{reply}");
}

#[test]
fn a_member_that_is_behind_does_not_refuse_the_rule_of_a_new_prefix() {
    let mut layout = two_regions(3);
    layout.root = vec![1, 2, 3];
    let world = World::start(&layout).unwrap();
    // Node 3 answers node 4, and still takes the root group for the owner of all new prefixes.
    for other in [1, 2] {
        world.cluster.relay().set_both(3, other, Rule::CUT);
    }
    world
        .wait_for("the root group has no leader", || {
            let reply = world.cluster.lines(4).call("SET other 1");
            anyhow::ensure!(reply == "+OK", "{reply}");
            Ok(())
        })
        .unwrap();
    for number in 0..5 {
        let line = format!("PREFIX CREATE t{number}: GROUP us WITHIN us");
        order(&world, 4, &[&line]);
    }
    refused(&world, 4, "PREFIX SET eu: WITHIN us", "has keys of it");
}
