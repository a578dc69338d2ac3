//! A region that is lost for good: recovery of its prefixes, and what happens if it comes back
//! nevertheless.

use std::thread;

use anyhow::ensure;
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::relay::Rule;

use super::{expect, expect_error, expect_on, scan};

fn lines(answer: &Value) -> String {
    let lines: Vec<String> = answer.list().iter().map(Value::text).collect();
    lines.join("\n")
}

#[test]
fn a_lost_regions_prefixes_are_taken_over_and_it_serves_none_of_them_when_it_comes_back() {
    let layout = Layout::three(1).with("--request-timeout", "2000");
    let mut world = World::start(&layout).unwrap();
    expect(&world, "us", "SET us:a old", &Value::ok());
    expect(&world, "us", "SET us:shop:a 1", &Value::ok());
    expect(
        &world,
        "us",
        "PREFIX CREATE us:shop: GROUP eu",
        &Value::ok(),
    );
    expect(&world, "us", "PREFIX CREATE us:x: GROUP us", &Value::ok());
    world.wait_for_owner("us:shop:", "eu").unwrap();
    world.wait_for_owner("us:x:", "us").unwrap();
    world
        .wait_until_settled(world.node_in("eu"), "us:shop:")
        .unwrap();
    let lost = world.node_in("us");
    world.cluster.kill(lost).unwrap();
    // Orders that cannot be carried out are refused.
    for order in [
        "PREFIX DROP us:",
        "PREFIX MOVE us: GROUP ap",
        "PREFIX MOVE eu: GROUP us",
        "PREFIX CREATE new: GROUP us",
    ] {
        let told = expect_error(&world, "eu", order, "CLUSTERDOWN");
        assert!(told.contains("PREFIX RECLAIM"), "{order}: {told}");
    }
    let answers = expect_error(&world, "eu", "PREFIX RECLAIM ap: FORCE", "ERR");
    assert!(answers.contains("group 'ap' answers"), "{answers}");
    let told = world
        .connect("ap")
        .unwrap()
        .run("PREFIX RECLAIM us:")
        .unwrap();
    let told = lines(&told);
    for part in [
        "All its keys are lost",
        "Prefix 'us:x:' would go to group 'root', empty",
        "Prefix 'us:shop:' stays with group 'eu'",
        "PREFIX RECLAIM us: FORCE",
    ] {
        assert!(told.contains(part), "{part}\n{told}");
    }
    expect_error(&world, "eu", "GET us:a", "CLUSTERDOWN");
    expect(&world, "ap", "PREFIX RECLAIM us: FORCE", &Value::ok());
    let mut client = world.connect("eu").unwrap();
    // Until this node has heard of it, it asks the lost group.
    world
        .wait_for("the new owner is not known", || {
            let answer = world.connect("eu")?.run("GET us:x:b")?;
            ensure!(answer == Value::Null, "{answer:?}");
            Ok(())
        })
        .unwrap();
    expect_on(&mut client, "GET us:a", &Value::Null);
    expect_on(&mut client, "SET us:a new", &Value::ok());
    expect_on(&mut client, "SET us:x:b new", &Value::ok());
    expect_on(&mut client, "GET us:shop:a", &Value::bytes("1"));
    expect_on(&mut client, "DBSIZE", &Value::Integer(3));
    // A region that is restarted against all advice gives up its prefixes.
    world.cluster.restart(lost).unwrap();
    world
        .cluster
        .wait_for_output(lost, "declared lost")
        .unwrap();
    world
        .wait_for("the old truth is served", || {
            let answer = world.connect("us")?.run("GET us:a")?;
            ensure!(answer == Value::bytes("new"), "{answer:?}");
            Ok(())
        })
        .unwrap();
    world.wait_for_owner("us:", "root").unwrap();
    let mut found = scan(&mut world.connect("us").unwrap(), "");
    found.sort();
    assert_eq!(found, ["us:a", "us:shop:a", "us:x:b"]);
    // It can be given them again.
    expect(&world, "eu", "PREFIX MOVE us: GROUP us", &Value::ok());
    world.wait_for_owner("us:", "us").unwrap();
    expect(&world, "ap", "GET us:a", &Value::bytes("new"));
}

#[test]
fn prefixes_that_were_changing_hands_with_a_lost_region_serve_again() {
    let layout = Layout::three(1).with("--request-timeout", "5000");
    let mut world = World::start(&layout).unwrap();
    expect(&world, "us", "SET us:a old", &Value::ok());
    expect(&world, "eu", "SET eu:a 1", &Value::ok());
    let (lost, leader) = (world.node_in("us"), world.node_in("eu"));
    let transfer = format!("GROUP TRANSFER root {leader}");
    world
        .wait_for("eu does not lead the root group", || {
            let answer = world.connect("eu")?.run(&transfer)?;
            ensure!(answer == Value::ok(), "{answer:?}");
            Ok(())
        })
        .unwrap();
    // A move takes at least a second, and neither of the two completes.
    world.set_around("us", Rule::slow(200, 1));
    expect(&world, "eu", "PREFIX MOVE us: GROUP ap", &Value::ok());
    expect(&world, "eu", "PREFIX MOVE eu: GROUP us", &Value::ok());
    world.cluster.kill(lost).unwrap();
    world.set_around("us", Rule::OPEN);
    let plan = |prefix: &str| {
        let order = format!("PREFIX RECLAIM {prefix}");
        lines(&world.connect("ap").unwrap().run(&order).unwrap())
    };
    let told = plan("eu:");
    let stays = "Prefix 'eu:' would stay with group 'eu', with ";
    assert!(told.contains(stays), "{told}");
    let told = plan("us:");
    let goes = "Prefix 'us:' would go to group 'root', empty. All its keys are lost, with what may \
                have been copied to group 'ap'";
    assert!(told.contains(goes), "{told}");
    expect(&world, "ap", "PREFIX RECLAIM eu: FORCE", &Value::ok());
    expect(&world, "ap", "PREFIX RECLAIM us: FORCE", &Value::ok());
    let mut client = world.connect("ap").unwrap();
    expect_on(&mut client, "GET eu:a", &Value::bytes("1"));
    expect_on(&mut client, "GET us:a", &Value::Null);
    expect_on(&mut client, "SET us:b new", &Value::ok());
    expect_on(&mut client, "DBSIZE", &Value::Integer(2));
    world.cluster.restart(lost).unwrap();
    world
        .cluster
        .wait_for_output(lost, "declared lost")
        .unwrap();
    world.wait_for_owner("us:", "root").unwrap();
    world.wait_for_owner("eu:", "eu").unwrap();
    let mut found = scan(&mut world.connect("us").unwrap(), "");
    found.sort();
    assert_eq!(found, ["eu:a", "us:b"]);
}

#[test]
fn moves_that_wait_for_a_lost_region_hold_up_no_move_between_others() {
    // No attempt ends by its timeout during the test.
    let layout = Layout::three(1).with("--request-timeout", "600000");
    let mut world = World::start(&layout).unwrap();
    let (us, ap) = (world.node_in("us"), world.node_in("ap"));
    // The moves are decided with one answer of ap, and need several more.
    world.cluster.relay().set_both(us, ap, Rule::slow(150, 0));
    thread::scope(|scope| {
        for room in 0..12 {
            let (world, order) = (&world, format!("PREFIX CREATE us:{room:02}: GROUP ap"));
            scope.spawn(move || expect(world, "us", &order, &Value::ok()));
        }
    });
    world.cluster.kill(ap).unwrap();
    expect(&world, "us", "PREFIX CREATE us:z: GROUP eu", &Value::ok());
    let has_moved = || {
        let owner = world.owner(us, "us:z:")?;
        ensure!(owner.group == "eu", "{owner:?}");
        Ok(())
    };
    world.wait_for("the prefix stays in us", has_moved).unwrap();
    world.wait_until_settled(us, "us:z:").unwrap();
}

#[test]
fn prefix_info_reports_a_move_whose_destination_hangs_or_is_down() {
    // No request ends by its timeout during the test.
    let layout = Layout::three(1).with("--request-timeout", "600000");
    let mut world = World::start(&layout).unwrap();
    let (us, ap) = (world.node_in("us"), world.node_in("ap"));
    // The move is decided with one answer of ap, and needs several more.
    world.cluster.relay().set_both(us, ap, Rule::slow(300, 0));
    expect(&world, "us", "PREFIX CREATE us:a: GROUP ap", &Value::ok());
    let check_report = |world: &World| {
        let info = world
            .connect("us")
            .unwrap()
            .run("PREFIX INFO us:a:")
            .unwrap();
        let handoff = in_map(&info, "handoff").unwrap();
        assert_eq!(in_map(handoff, "to"), Some(&Value::bytes("ap")));
        assert_eq!(in_map(handoff, "staged-keys"), Some(&Value::Null));
    };
    world.cluster.stop(ap).unwrap();
    check_report(&world);
    world.cluster.kill(ap).unwrap();
    check_report(&world);
}
