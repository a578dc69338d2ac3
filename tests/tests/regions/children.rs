//! Children of a prefix with `EACH`: they begin where they are first written, follow their users, and
//! disappear.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::ensure;
use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::relay::Rule;

use super::{expect, expect_error, expect_on, scan};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];

fn start(layout: &Layout, rule: &str) -> World {
    let world = World::start(layout).unwrap();
    expect(&world, "eu", rule, &Value::ok());
    world
}

fn home(world: &World, key: &str) -> String {
    world.owner(world.node_in("eu"), key).unwrap().group
}

/// Sends a pipeline with one request for each room, in which `#` stands for its number.
fn for_rooms(client: &mut Client, rooms: std::ops::Range<u32>, line: &str) -> Vec<Value> {
    let words = |room: u32| request(line.replace('#', &room.to_string()).split(' '));
    client
        .send(&rooms.clone().flat_map(words).collect::<Vec<_>>())
        .unwrap();
    rooms.map(|_| client.read().unwrap()).collect()
}

/// All prefixes below `room:` with their groups, read in pages.
fn rooms(world: &World) -> Vec<(String, String)> {
    let (mut client, mut cursor, mut rows) =
        (world.connect("ap").unwrap(), "0".to_owned(), Vec::new());
    loop {
        let answer = client
            .run(&format!("PREFIX LIST room: CURSOR {cursor} COUNT 37"))
            .unwrap();
        let [next, page] = answer.list() else {
            panic!("{answer:?}")
        };
        assert!(page.list().len() <= 37);
        let field = |row, name| in_map(row, name).unwrap().text();
        rows.extend(
            page.list()
                .iter()
                .map(|it| (field(it, "prefix"), field(it, "group"))),
        );
        cursor = next.text();
        if cursor == "0" {
            rows.retain(|it| it.0 != "room:");
            return rows;
        }
    }
}

fn wait_for_rooms(world: &World, group: &str, count: usize) {
    let has_them = || {
        let found = rooms(world).iter().filter(|it| it.1 == group).count();
        ensure!(found == count, "{found} rooms");
        Ok(())
    };
    world
        .wait_for(&format!("{group} has not {count} rooms"), has_them)
        .unwrap();
}

fn wait_for_info(world: &World, region: &str, field: &str) {
    let has_it = || {
        let info = world.connect(region)?.run("INFO cluster")?.text();
        ensure!(info.lines().any(|it| it == field), "{info}");
        Ok(())
    };
    world
        .wait_for(&format!("{region} has not {field}"), has_it)
        .unwrap();
}

#[test]
fn the_first_write_gives_a_child_a_home_that_then_needs_no_other_region() {
    let world = start(&Layout::three(2), "PREFIX SET room: EACH :");
    expect(&world, "ap", "GET room:1:topic", &Value::Null);
    expect(&world, "ap", "SET room:count 1", &Value::ok());
    assert_eq!(rooms(&world), []);
    expect(&world, "us", "SET room:1:topic cats", &Value::ok());
    expect(&world, "ap", "APPEND room:1:topic !", &Value::Integer(5));
    expect(&world, "eu", "GET room:1:topic", &Value::bytes("cats!"));
    assert_eq!(
        [home(&world, "room:1:x"), home(&world, "room:count")],
        ["us", "root"]
    );

    // A node that has not founded the child finds it, too.
    world.set_around("us", Rule::CUT);
    for node in world.nodes_of("us") {
        let client = &mut world.cluster.connect(node).unwrap();
        expect_on(client, &format!("SET room:1:{node} 1"), &Value::ok());
    }
}

#[test]
fn regions_that_race_for_children_get_one_home_and_listings_have_every_key() {
    let mut world = start(&Layout::three(1), "PREFIX SET room: EACH :");
    thread::scope(|scope| {
        for mut client in REGIONS.map(|it| world.connect(it).unwrap()) {
            scope.spawn(move || for_rooms(&mut client, 0..60, "INCR room:#:visits"));
        }
    });
    expect(&world, "us", "SAVE", &Value::ok());
    for node in world.cluster.nodes() {
        world.cluster.kill(node).unwrap();
        world.cluster.restart(node).unwrap();
    }
    world.wait_until_serving().unwrap();
    for region in REGIONS {
        let client = &mut world.connect(region).unwrap();
        assert_eq!(
            for_rooms(client, 0..60, "GET room:#:visits"),
            vec![Value::bytes("3"); 60]
        );
        expect_on(client, "DBSIZE", &Value::Integer(60));
        assert_eq!(scan(client, " MATCH room:* COUNT 20").len(), 60);
    }
    let names = Vec::from_iter(rooms(&world).into_iter().map(|it| it.0));
    assert_eq!(
        names,
        Vec::from_iter(BTreeSet::from_iter((0..60).map(|it| format!("room:{it}:"))))
    );
    // The directory has none of them.
    let listed = world
        .connect("eu")
        .unwrap()
        .run("PREFIX LIST room:")
        .unwrap();
    assert_eq!(listed.list().len(), 1);
}

#[test]
fn transactions_scripts_and_blocked_clients_found_children() {
    let world = start(&Layout::three(1), "PREFIX SET room: EACH :");
    let us = &mut world.connect("us").unwrap();
    expect(&world, "ap", "SET room:far:a 0", &Value::ok());
    expect_on(
        us,
        "MSET room:1:a 1 room:2:a 2 room:far:a 3 eu:a 4",
        &Value::ok(),
    );
    let values = world
        .connect("eu")
        .unwrap()
        .run("MGET room:1:a room:none:a room:far:a eu:a")
        .unwrap();
    assert_eq!(
        values.list(),
        [
            Value::bytes("1"),
            Value::Null,
            Value::bytes("3"),
            Value::bytes("4")
        ]
    );
    for (script, keys) in [("room:3:a", &["0"][..]), ("room:4:a", &["1", "us:a"])] {
        let script = format!(
            "redis.call('get', KEYS[1] or '{script}') return redis.call('incr', '{script}')"
        );
        assert_eq!(
            us.call(["EVAL", &script].iter().chain(keys)).unwrap(),
            Value::Integer(1)
        );
    }
    for line in ["WATCH room:5:a", "MULTI", "SET room:5:a 1"] {
        us.run(line).unwrap();
    }
    assert_eq!(us.run("EXEC").unwrap().list(), [Value::ok()]);
    us.send(&request(["BLPOP", "room:6:queue", "0"])).unwrap();
    wait_for_rooms(&world, "us", 6);
    expect(&world, "eu", "PREFIX MOVE room:6: GROUP ap", &Value::ok());
    wait_for_rooms(&world, "ap", 2);
    expect(&world, "eu", "RPUSH room:6:queue x", &Value::Integer(1));
    assert_eq!(us.read().unwrap().list()[1], Value::bytes("x"));
    assert_eq!(home(&world, "room:none:a"), "root");
    expect_on(us, "FLUSHALL", &Value::ok());
    expect(
        &world,
        "ap",
        "EXISTS room:1:a room:far:a",
        &Value::Integer(0),
    );
}

#[test]
fn keys_from_before_the_rule_get_children_and_return_after_it() {
    let world = World::start(&Layout::three(1).owning("room:", "eu")).unwrap();
    let us = &mut world.connect("us").unwrap();
    for_rooms(us, 0..300, "SET room:#:a old");
    expect_on(us, "PREFIX SET room: EACH :", &Value::ok());
    for_rooms(us, 290..310, "SET room:#:b new");
    wait_for_rooms(&world, "eu", 300);
    wait_for_rooms(&world, "us", 10);
    for order in [
        "PREFIX CREATE room:x GROUP us",
        "PREFIX DROP room:",
        "PREFIX DROP room:1:",
        "PREFIX MOVE room: OPEN",
    ] {
        assert!(
            expect_error(&world, "eu", order, "ERR").contains("EACH"),
            "{order}"
        );
    }

    // The parent moves with its records, and a large child by a handoff.
    expect_on(
        us,
        "SETRANGE room:7:large 300000 x",
        &Value::Integer(300_001),
    );
    expect_on(us, "PREFIX MOVE room:7: GROUP us", &Value::ok());
    expect_on(us, "PREFIX MOVE room: GROUP ap", &Value::ok());
    world.wait_for_owner("room:", "ap").unwrap();
    expect_on(us, "SET room:new:a 1", &Value::ok());
    wait_for_rooms(&world, "us", 12);

    expect_on(us, "PREFIX SET room: EACH NO", &Value::ok());
    expect_on(us, "PREFIX DROP room:", &Value::ok());
    world.wait_until_gone("room:").unwrap();
    expect_on(us, "DBSIZE", &Value::Integer(322));
    assert_eq!(
        for_rooms(us, 0..300, "GET room:#:a"),
        vec![Value::bytes("old"); 300]
    );
}

#[test]
fn children_follow_their_users_and_advice_names_what_would_move() {
    let world = start(&Layout::three(1), "PREFIX SET room: EACH :");
    for_rooms(&mut world.connect("us").unwrap(), 0..30, "SET room:#:n 0");
    let (is_over, mut rounds) = (AtomicBool::new(false), 0);
    thread::scope(|scope| {
        let users = scope.spawn(|| {
            let [mut us, mut ap] = ["us", "ap"].map(|it| world.connect(it).unwrap());
            // Rooms from 20 on are used by both regions alike.
            while !is_over.load(Ordering::Relaxed) {
                for_rooms(&mut ap, 0..30, "INCR room:#:n");
                // In pipelines, so that a slow machine makes enough requests, too.
                for room in 0..30 {
                    let line = format!("GET room:{room}:#");
                    for_rooms(&mut ap, 0..25, &line);
                    if room >= 20 {
                        for_rooms(&mut us, 0..26, &line);
                    }
                }
                for_rooms(&mut ap, 0..25, "GET eu:#");
                rounds += 1;
                thread::sleep(std::time::Duration::from_millis(5));
            }
        });
        let checks = scope.spawn(|| {
            // On a slow machine, one second does not see all rooms in use.
            let mut moves = BTreeSet::new();
            let is_advised = || {
                let advice = world.connect("eu")?.run("PREFIX ADVISE SECONDS 1")?;
                let field = |row, name| in_map(row, name).unwrap().text();
                moves.extend(
                    advice
                        .list()
                        .iter()
                        .map(|it| (field(it, "prefix"), field(it, "to"))),
                );
                let names = (0..20)
                    .map(|it| format!("room:{it}:"))
                    .chain(["eu:".to_owned()]);
                ensure!(
                    moves.is_superset(&names.map(|it| (it, "ap".to_owned())).collect()),
                    "{advice:?}"
                );
                Ok(())
            };
            world
                .wait_for("there is no such advice", is_advised)
                .unwrap();
            wait_for_rooms(&world, "us", 30);
            expect(&world, "eu", "PREFIX SET room: FOLLOW 1", &Value::ok());
            wait_for_rooms(&world, "ap", 20);
        });
        let checked = checks.join();
        is_over.store(true, Ordering::Relaxed);
        users.join().unwrap();
        checked.unwrap();
    });
    assert!((20..30).all(|it| home(&world, &format!("room:{it}:n")) == "us"));
    let counts = for_rooms(&mut world.connect("eu").unwrap(), 0..30, "GET room:#:n");
    assert_eq!(counts, vec![Value::bytes(rounds.to_string()); 30]);
}

#[test]
fn children_stay_within_the_regions_of_their_rule() {
    let world = start(
        &Layout::three(1).owning("room:", "eu"),
        "PREFIX SET room: WITHIN eu us EACH :",
    );
    expect(&world, "us", "SET room:1:a 1", &Value::ok());
    expect(&world, "ap", "SET room:2:a 1", &Value::ok());
    assert_eq!(
        [home(&world, "room:1:a"), home(&world, "room:2:a")],
        ["us", "eu"]
    );
    assert!(expect_error(&world, "ap", "PREFIX MOVE room:1: GROUP ap", "ERR").contains("WITHIN"));
    assert!(expect_error(&world, "ap", "PREFIX SET room:1: WITHIN NO", "ERR").contains("inherits"));
    assert!(
        expect_error(&world, "ap", "PREFIX MOVE room:3: GROUP us", "NOPREFIX")
            .contains("first write")
    );
}

#[test]
fn a_node_that_has_missed_a_rule_founds_no_child_outside_it() {
    let mut layout = Layout::three(1).owning("room:", "eu");
    layout.root = vec![1];
    let mut world = start(&layout, "PREFIX SET room: EACH :");
    let (ap, node) = (&mut world.connect("ap").unwrap(), world.node_in("ap"));
    expect_on(ap, "GET room:1:a", &Value::Null);
    world.cluster.stop(node).unwrap();
    expect(&world, "eu", "PREFIX SET room: WITHIN eu", &Value::ok());
    ap.send(&request(["SET", "room:1:a", "1"])).unwrap();
    world.cluster.cont(node).unwrap();
    assert_eq!(ap.read().unwrap(), Value::ok());
    assert_eq!(home(&world, "room:1:a"), "eu");
    assert!(expect_error(&world, "eu", "PREFIX SET room:1: WITHIN eu", "ERR").contains("EACH"));
}

#[test]
fn an_empty_child_disappears_and_leaves_no_record() {
    let world = start(&Layout::three(1), "PREFIX SET room: EACH :");
    let us = &mut world.connect("us").unwrap();
    for_rooms(us, 0..20, "SET room:#:a 1 PX 50");
    expect_on(us, "SET room:stays:a 1", &Value::ok());
    wait_for_rooms(&world, "us", 1);
    wait_for_info(&world, "us", "children_remembered:0");
    expect(&world, "ap", "SET room:3:a 2", &Value::ok());
    expect_on(us, "GET room:3:a", &Value::bytes("2"));
    assert_eq!(home(&world, "room:3:a"), "ap");
}

#[test]
fn the_children_of_a_lost_region_are_reclaimed_together_and_given_up_if_it_returns() {
    let layout = Layout::three(1).with("--request-timeout", "2000");
    let mut world = start(&layout, "PREFIX SET room: EACH :");
    for_rooms(&mut world.connect("us").unwrap(), 0..20, "SET room:#:a us");
    let eu = &mut world.connect("eu").unwrap();
    for_rooms(eu, 20..25, "SET room:#:a eu");
    world.cluster.kill(world.node_in("us")).unwrap();
    let is_served = || {
        let answer = eu.run("SET room:new:a eu")?;
        ensure!(answer == Value::ok(), "{answer:?}");
        Ok(())
    };
    world.wait_for("no child is founded", is_served).unwrap();
    expect_error(&world, "eu", "GET room:1:a", "CLUSTERDOWN");
    let told = expect_error(&world, "eu", "PREFIX RECLAIM room:20:", "ERR");
    assert!(told.contains("group 'eu' answers"), "{told}");
    expect(&world, "eu", "PREFIX RECLAIM room: FORCE", &Value::ok());
    expect_on(eu, "SETNX room:1:a again", &Value::Integer(1));
    assert_eq!(scan(eu, " MATCH room:*").len(), 7);

    world.cluster.restart(world.node_in("us")).unwrap();
    world
        .cluster
        .wait_for_output(world.node_in("us"), "its children were reclaimed")
        .unwrap();
    expect(&world, "us", "GET room:1:a", &Value::bytes("again"));
    expect(&world, "us", "GET room:2:a", &Value::Null);
    expect(&world, "us", "SET room:later:a us", &Value::ok());
    assert_eq!(home(&world, "room:later:a"), "us");
    assert_eq!(scan(eu, " MATCH room:*").len(), 8);
}

#[test]
fn a_lost_parent_takes_silent_homes_with_it_and_living_ones_keep_their_children() {
    let mut layout = Layout::three(1).with("--request-timeout", "2000");
    layout.root = vec![1];
    let mut world = start(&layout.owning("room:", "us"), "PREFIX SET room: EACH :");
    for (rooms, region) in [(0..1500, "eu"), (1500..3000, "us"), (3000..3010, "ap")] {
        let client = &mut world.connect(region).unwrap();
        // On a busy machine, a write can exceed the short timeout of this test.
        for first in rooms.clone().step_by(100) {
            let are_written = || {
                let replies = for_rooms(
                    client,
                    first..rooms.end.min(first + 100),
                    "SET room:#:a old",
                );
                let error = replies.iter().find(|it| **it != Value::ok());
                ensure!(error.is_none(), "{error:?}");
                Ok(())
            };
            world
                .wait_for("rooms are not written", are_written)
                .unwrap();
        }
    }
    for region in ["us", "ap"] {
        world.cluster.kill(world.node_in(region)).unwrap();
    }
    let eu = &mut world.connect("eu").unwrap();
    let told = eu.run("PREFIX RECLAIM room:").unwrap();
    let [plan, parent] = [0, 1].map(|line| format!("{:?}", told.list()[line].text()));
    assert!(parent.contains("that answer keep their keys"), "{parent}");
    assert!(plan.contains("'us'") && plan.contains("'ap'"), "{plan}");
    let is_reclaimed = || {
        let answer = eu.run("PREFIX RECLAIM room: FORCE")?;
        ensure!(answer == Value::ok(), "{answer:?}");
        Ok(())
    };
    world
        .wait_for("nothing is reclaimed", is_reclaimed)
        .unwrap();
    expect_on(eu, "SETNX room:2000:a again", &Value::Integer(1));

    world.cluster.restart(world.node_in("ap")).unwrap();
    world.cluster.restart(world.node_in("us")).unwrap();
    world.wait_until_serving().unwrap();
    world
        .cluster
        .wait_for_output(world.node_in("us"), "was declared lost")
        .unwrap();
    wait_for_info(&world, "us", "children_served:0");
    wait_for_info(&world, "ap", "children_served:0");
    let us = &mut world.connect("us").unwrap();
    expect_on(us, "GET room:2000:a", &Value::bytes("again"));
    assert_eq!(
        for_rooms(us, 0..1500, "GET room:#:a"),
        vec![Value::bytes("old"); 1500]
    );
}

#[test]
fn random_keys_are_drawn_from_thousands_of_children() {
    let world = start(&Layout::three(1), "PREFIX SET room: EACH :");
    let us = &mut world.connect("us").unwrap();
    for_rooms(us, 0..2500, "SET room:#:a 1");
    let drawn = BTreeSet::from_iter(for_rooms(us, 0..20, "RANDOMKEY").iter().map(Value::text));
    assert!(
        drawn.len() > 10 && drawn.iter().all(|it| it.starts_with("room:")),
        "{drawn:?}"
    );
}

#[test]
fn a_pipeline_founds_its_children_together_although_other_keys_are_between() {
    let world = start(&Layout::three(1), "PREFIX SET room: EACH :");
    let us = &mut world.connect("us").unwrap();
    let lines = (0..20).flat_map(|it| [format!("SET room:{it}:a 1"), "INCR ap:n".to_owned()]);
    // The pipeline comes to a halt at its second request, which needs ap.
    world.set_around("ap", Rule::HELD);
    us.send(
        &lines
            .flat_map(|it| request(it.split(' ')))
            .collect::<Vec<_>>(),
    )
    .unwrap();
    wait_for_info(&world, "us", "children_served:20");
    world.set_around("ap", Rule::OPEN);
    for count in 1..=20 {
        assert_eq!(
            [us.read().unwrap(), us.read().unwrap()],
            [Value::ok(), Value::Integer(count)]
        );
    }
}

#[test]
fn a_group_with_children_is_dropped_once_they_are_evacuated() {
    let world = start(&Layout::three(1), "PREFIX SET room: EACH :");
    let ap = &mut world.connect("ap").unwrap();
    for_rooms(ap, 0..1500, "SET room:#:a ap");
    assert!(expect_error(&world, "eu", "GROUP DROP ap EVACUATE", "ERR").contains("'ap:'"));
    expect_on(ap, "PREFIX DROP ap:", &Value::ok());
    world.wait_until_gone("ap:").unwrap();
    assert_eq!(home(&world, "room:1:a"), "ap");
    assert!(expect_error(&world, "eu", "GROUP DROP ap", "ERR").contains("EVACUATE"));
    expect(&world, "eu", "GROUP DROP ap EVACUATE", &Value::ok());
    assert_eq!(
        for_rooms(ap, 0..1500, "APPEND room:#:a !"),
        vec![Value::Integer(3); 1500]
    );
    expect_on(ap, "SET room:new:a 1", &Value::ok());
    assert_eq!(
        [home(&world, "room:1:a"), home(&world, "room:new:a")],
        ["root", "root"]
    );
}
