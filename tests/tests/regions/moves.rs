//! Prefixes that move under load.

use std::thread;

use anyhow::ensure;
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::relay::Rule;
use bailiwick_workloads::moving::{self, MovePlan};

use super::{expect, expect_on, scan};

const KEYS: usize = 10_000;

fn run(seed: u64, kills: bool, rounds: usize) {
    let mut world = World::start(&Layout::three(3)).unwrap();
    let route = ["eu", "us", "ap"].iter().cycle().map(ToString::to_string);
    let plan = MovePlan {
        seed,
        prefix: "moving:".to_owned(),
        keys: KEYS,
        route: route.take(rounds + 1).collect(),
        kills,
    };
    let summary = moving::run(&mut world, &plan).unwrap();
    assert!(summary.answered > 0);
    println!("{summary:?}");
}

#[test]
fn a_prefix_moves_under_load_and_nobody_hears_an_error() {
    let _core = bailiwick_harness::cores::take();
    run(1, false, 4);
}

#[test]
fn a_prefix_moves_while_leaders_on_both_sides_are_killed() {
    let _core = bailiwick_harness::cores::take();
    run(2, true, 4);
}

/// Waits until so many prefixes below `eu:t:` belong to a group.
fn wait_for_tenants(world: &World, group: &str, wanted: usize) {
    let have_arrived = || {
        let list = world.connect("eu")?.run("PREFIX LIST eu:t:")?;
        let groups = list.list().iter().filter_map(|it| in_map(it, "group"));
        let count = groups.filter(|it| it.text() == group).count();
        ensure!(count == wanted, "{count} of {wanted}");
        Ok(())
    };
    world
        .wait_for("prefixes are missing", have_arrived)
        .unwrap();
}

#[test]
fn a_burst_of_prefixes_moves_in_batches_while_listings_are_complete() {
    const TENANTS: usize = 400;
    const CLIENTS: usize = 20;
    let _core = bailiwick_harness::cores::take();
    let world = World::start(&Layout::three(1)).unwrap();
    let keys = Vec::from_iter(
        (0..TENANTS)
            .step_by(4)
            .map(|it| format!("eu:t:{it:03}:key")),
    );
    expect(
        &world,
        "eu",
        &format!("MSET {} 1", keys.join(" 1 ")),
        &Value::ok(),
    );
    let check_listings = || {
        let mut client = world.connect("ap").unwrap();
        expect_on(&mut client, "DBSIZE", &Value::Integer(keys.len() as i64));
        let mut found = scan(&mut client, " COUNT 1000");
        found.sort();
        assert_eq!(found, keys);
    };
    // In the second burst, the source is not the owner of the parent prefix.
    for (verb, from, to) in [("CREATE", "eu", "us"), ("MOVE", "us", "ap")] {
        let order = |first: usize| {
            let mut client = world.connect("eu").unwrap();
            for tenant in (first..TENANTS).step_by(CLIENTS) {
                let line = format!("PREFIX {verb} eu:t:{tenant:03}: GROUP {to}");
                expect_on(&mut client, &line, &Value::ok());
            }
        };
        thread::scope(|scope| {
            for first in 0..CLIENTS {
                scope.spawn(move || order(first));
            }
            let waiting = scope.spawn(|| wait_for_tenants(&world, to, TENANTS));
            while !waiting.is_finished() {
                check_listings();
            }
        });
        check_listings();
        let log = world.cluster.output(world.node_in(from));
        let handoffs = log.matches(" handed over").count();
        assert!(handoffs < TENANTS / 4, "{handoffs} handoffs");
    }
}

#[test]
fn a_distant_move_of_many_chunks_keeps_every_write() {
    const VALUES: usize = 1000;
    let _core = bailiwick_harness::cores::take();
    let world = World::start(&Layout::three(1)).unwrap();
    let fill = "for i = 1, ARGV[1] do redis.call('SETRANGE', KEYS[1] .. i, 9999, 'x') end return 1";
    let mut client = world.connect("eu").unwrap();
    let filled = client.call(["EVAL", fill, "1", "eu:big:", &VALUES.to_string()]);
    assert_eq!(filled.unwrap(), Value::Integer(1));
    let (eu, us) = (world.node_in("eu"), world.node_in("us"));
    world.cluster.relay().set_both(eu, us, Rule::slow(30, 5));
    expect_on(&mut client, "PREFIX CREATE eu:big: GROUP us", &Value::ok());
    let mut count = 0;
    let has_moved = || {
        let owner = world.owner(eu, "eu:big:")?;
        count += 1;
        expect_on(&mut client, "INCR eu:big:count", &Value::Integer(count));
        ensure!(owner.group == "us", "{owner:?}");
        Ok(())
    };
    world.wait_for("the prefix stays in eu", has_moved).unwrap();
    expect(&world, "us", "DBSIZE", &Value::Integer(VALUES as i64 + 1));
    expect(&world, "us", "STRLEN eu:big:7", &Value::Integer(10_000));
}
