//! Which copy answers: readers that are replaced, and members.

use bailiwick_harness::regions::in_map;
use bailiwick_harness::relay::Rule;

use super::*;

/// The node that is the reader of `cat:`, once it has all keys.
fn wait_for_reader(world: &World, asked: u32, other_than: u32) -> u32 {
    let mut reader = 0;
    let has_reader = || {
        let info = world.cluster.connect(asked)?.run("PREFIX INFO cat:")?;
        let first = in_map(&info, "readers").and_then(|it| it.list().first());
        let number = |name| first.and_then(|it| in_map(it, name)?.as_integer());
        reader = number("node").unwrap_or(0) as u32;
        ensure!(
            number("age-ms").is_some() && reader != other_than,
            "{info:?}"
        );
        Ok(())
    };
    world.wait_for("there is no reader", has_reader).unwrap();
    reader
}

#[test]
fn one_reader_serves_its_region_and_outlasts_its_node_and_its_leader() {
    let mut layout = Layout::three(3);
    layout.regions.pop();
    layout.root = vec![1, 2, 3];
    let mut world = start(layout, "READERS us FRESH");
    assert_eq!(lines(&world, "eu").call("SET cat:a 1"), "+OK");
    let first = wait_for_reader(&world, 4, 0);
    for node in world.nodes_of("us") {
        let mut client = world.cluster.lines(node);
        wait_for_near(&world, &mut client, "GET cat:a", &bulk(1));
        let has_copy = client.info("readers", "reader_memory") != "0";
        assert_eq!(has_copy, node == first);
    }
    let status = lines(&world, "eu").call("CLUSTER STATUS");
    assert!(
        status.contains(r#""readers":[{"region":"us","prefixes":["cat:"]"#),
        "{status}"
    );

    world.cluster.kill(first).unwrap();
    let survivor = if first == 4 { 5 } else { 4 };
    let mut us = world.cluster.lines(survivor);
    assert_eq!(us.call("GET cat:a"), bulk(1));
    wait_for_reader(&world, survivor, first);
    wait_for_near(&world, &mut us, "GET cat:a", &bulk(1));

    // The next leader knows nothing of the lease, and cannot reach its holder.
    let leader = world.wait_for_leader("eu").unwrap();
    let others = Vec::from_iter(world.nodes_of("eu").into_iter().filter(|it| *it != leader));
    world.set_around("us", Rule::HELD);
    world.cluster.kill(leader).unwrap();
    assert_eq!(world.cluster.lines(others[0]).call("SET cat:a 2"), "+OK");
    us.send("GET cat:a");
    world.set_around("us", Rule::OPEN);
    assert_ne!(us.read(), bulk(1));
    wait_for_near(&world, &mut us, "GET cat:a", &bulk(2));
}

#[test]
fn a_copy_stays_on_its_node_and_keeps_answering_through_changes_of_leader() {
    let mut layout = Layout::three(3);
    layout.regions.pop();
    layout.root = vec![1, 2, 3];
    let mut world = start(steady(layout), "READERS us");
    let mut eu = lines(&world, "eu");
    for line in ["CLUSTER PLAN PAUSE", "SET cat:a 1"] {
        assert_eq!(eu.call(line), "+OK");
    }
    // The copy moves to a node that a new leader would not choose.
    let preferred = wait_for_reader(&world, 1, 0);
    world.cluster.kill(preferred).unwrap();
    let reader = wait_for_reader(&world, 1, preferred);
    world.cluster.restart(preferred).unwrap();
    // A new copy that is complete before the old one is found would rightly replace it.
    for member in world.nodes_of("eu") {
        let cluster = &world.cluster;
        cluster
            .wait_for_link(member, preferred, "state", "up")
            .unwrap();
        cluster
            .relay()
            .set_both(member, preferred, Rule::slow(300, 0));
    }
    let mut us = session(&world, reader, LONG_AGE);
    wait_for_near(&world, &mut us, "GET cat:a", &bulk(1));
    for leader in [2, 3, 1] {
        let has_new_value = || {
            assert_eq!(read(&mut us, "GET cat:a"), (bulk(1), true));
            ensure!(eu.call(&format!("GROUP TRANSFER eu {leader}")) == "+OK");
            eu.call(&format!("SET cat:leader {leader}"));
            ensure!(read(&mut us, "GET cat:leader") == (bulk(leader), true));
            Ok(())
        };
        world
            .wait_for("the copy is not updated", has_new_value)
            .unwrap();
        assert_eq!(wait_for_reader(&world, leader, 0), reader);
    }
}

#[test]
fn plain_readonly_uses_the_member_next_door() {
    let mut layout = Layout::three(2);
    layout.regions.pop();
    layout.root = vec![1, 2, 3];
    let world = World::start(&layout.with("--request-timeout", "1000")).unwrap();
    let mut next_door = session(&world, 4, "READONLY");
    let leads_in_eu = || {
        lines(&world, "eu").call("GROUP TRANSFER root 1");
        ensure!(read(&mut next_door, "GET key").1);
        Ok(())
    };
    world
        .wait_for("the member is not asked", leads_in_eu)
        .unwrap();
    world.cluster.relay().set_both(1, 3, Rule::slow(30, 0));
    for n in 0..5 {
        assert_eq!(next_door.call(&format!("SET key {n}")), "+OK");
        assert_eq!(next_door.call("GET key"), bulk(n));
    }
    wait_for_near(&world, &mut next_door, "GET key", &bulk(4));
    world.set_around("us", Rule::CUT);
    assert_eq!(read(&mut next_door, "GET key"), (bulk(4), true));
    // A member does not know its age.
    let reply = session(&world, 4, LONG_AGE).call("GET key");
    assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
}

#[test]
fn a_reader_that_becomes_the_leader_drops_its_copy() {
    let world = World::start(&steady(Layout::three(1))).unwrap();
    let mut us = lines(&world, "us");
    for line in ["CLUSTER PLAN PAUSE", "PREFIX SET cat: READERS us FRESH"] {
        assert_eq!(us.call(line), "+OK");
    }
    for (leader, has_copy) in [(1, true), (2, false)] {
        let is_so = || {
            us.call(&format!("GROUP TRANSFER root {leader}"));
            let memory = us.info("readers", "reader_memory");
            ensure!((memory != "0") == has_copy, "reader_memory is {memory}");
            Ok(())
        };
        world
            .wait_for(&format!("node {leader} leads"), is_so)
            .unwrap();
    }
}

#[test]
fn reads_of_a_copy_count_as_accesses_at_the_home() {
    let world = start(
        Layout::three(1),
        "READERS us FRESH MAXMEMORY 1mb MAXMEMORY-POLICY allkeys-lfu",
    );
    let [mut home, mut us] = ["eu", "us"].map(|it| lines(&world, it));
    assert_eq!(home.call("MSET cat:a 1 cat:b 2"), "+OK");
    wait_for_near(&world, &mut us, "GET cat:b", &bulk(2));
    // The first read raises the counter of a new key, which begins at 5.
    let is_counted = || {
        assert_eq!(us.call("GET cat:a"), bulk(1));
        let reply = home.call("OBJECT FREQ cat:a");
        ensure!(reply[1..].parse::<u8>()? > 5, "{reply}");
        Ok(())
    };
    world.wait_for("no read is counted", is_counted).unwrap();
}
