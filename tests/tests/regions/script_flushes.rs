//! A flushed script stays flushed, and a loaded one is found, whichever group or node was away.

use anyhow::ensure;
use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::field;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;

const NO_SCRIPT: &str = "-NOSCRIPT No matching script. Please use EVAL.";

/// Node 1 has the root group and `eu:`, node 2 has `us:`, and node 3 has `ap:`.
fn layout() -> Layout {
    Layout {
        root: vec![1],
        // Whatever waited for a lost group would not end within the test.
        ..Layout::three(1).with("--request-timeout", "600000")
    }
}

/// Loads a script through node 2, and returns its name.
fn load(world: &World, result: u8) -> String {
    let reply = (world.cluster.lines(2)).call(&format!("SCRIPT LOAD return({result})"));
    reply.strip_prefix("$40|").expect(&reply).to_owned()
}

/// Loads a script, and has the group of this key run it.
fn load_for(world: &World, key: &str) -> String {
    let name = load(world, 5);
    let call = format!("EVALSHA {name} 1 {key}");
    assert_eq!(world.cluster.lines(2).call(&call), ":5");
    name
}

/// Flushes through node 2 while another node is down, and has node 2 forget what it still had to send.
fn flush_without(world: &mut World, lost: u32) {
    world.cluster.kill(lost).unwrap();
    let is_down = || {
        ensure!(world.cluster.link(2, lost, "state")? != "up");
        Ok(())
    };
    world.wait_for("the link is up", is_down).unwrap();
    assert_eq!(world.cluster.lines(2).call("SCRIPT FLUSH"), "+OK");
    world.cluster.kill(2).unwrap();
    world.cluster.spawn(2).unwrap();
    assert_eq!(first_reply(world, 2, "GET us:k"), Value::Null);
}

/// The first reply of a node that has finished loading.
fn first_reply(world: &World, node: u32, line: &str) -> Value {
    let mut reply = Value::Null;
    let is_loaded = || {
        reply = world.cluster.connect(node)?.run(line)?;
        ensure!(!matches!(&reply, Value::Error(it) if it.starts_with("LOADING")));
        Ok(())
    };
    world.wait_for("the node is loading", is_loaded).unwrap();
    reply
}

fn await_no_scripts(world: &World, node: u32) {
    let has_none = || {
        let info = world.cluster.connect(node)?.run("INFO memory")?.text();
        ensure!(field(&info, "number_of_cached_scripts") == Some("0"));
        Ok(())
    };
    world.wait_for("the node has scripts", has_none).unwrap();
}

#[test]
fn a_request_that_waits_for_a_group_does_not_find_the_scripts_that_were_flushed_meanwhile() {
    let mut world = World::start(&layout()).unwrap();
    // The root group's leader cannot pass the flush on.
    world.cluster.relay().set_both(1, 3, Rule::CUT);
    for lines in [
        "EVALSHA @ 1 ap:k",
        "EVALSHA_RO @ 1 ap:k",
        "MULTI\nEVALSHA @ 1 ap:k\nEXEC",
        "EVALSHA @ 2 ap:k us:k",
    ] {
        let (later, flushed) = (load(&world, 6), load_for(&world, "ap:k"));
        flush_without(&mut world, 3);
        let mut client = world.cluster.lines(2);
        // SCRIPT LOAD would wait for node 3, and bring it the flush.
        assert_eq!(client.call("EVAL return(6) 1 us:k"), ":6");
        client.send(&lines.replace('@', &flushed));
        world.cluster.spawn(3).unwrap();
        let replies = Vec::from_iter(lines.lines().map(|_| client.read())).join(" ");
        assert!(replies.ends_with(NO_SCRIPT), "{lines}: {replies}");
        assert_eq!(client.call(&format!("EVALSHA {later} 1 ap:k")), ":6");
        let exists = format!("SCRIPT EXISTS {flushed} {later}");
        assert_eq!(client.call(&exists), "*2|:0|:1");
    }
}

#[test]
fn a_script_is_neither_reported_by_nor_copied_from_a_group_that_has_missed_the_flush() {
    let mut world = World::start(&layout()).unwrap();
    let name = load_for(&world, "ap:k");
    world.cluster.relay().set_both(1, 3, Rule::CUT);
    flush_without(&mut world, 3);
    world.cluster.spawn(3).unwrap();
    assert_eq!(first_reply(&world, 3, "GET ap:k"), Value::Null);
    let mut client = world.cluster.lines(2);
    assert_eq!(client.call("GET ap:k"), "$-1");
    assert_eq!(client.call(&format!("SCRIPT EXISTS {name}")), "*1|:0");
    assert_eq!(client.call(&format!("EVALSHA {name} 1 us:k")), NO_SCRIPT);
    // The group needs no call to drop it.
    world.cluster.relay().set_both(1, 3, Rule::OPEN);
    await_no_scripts(&world, 3);
}

#[test]
fn the_root_group_hears_of_a_flush_from_the_others() {
    let mut world = World::start(&layout()).unwrap();
    let name = load_for(&world, "k");
    flush_without(&mut world, 1);
    world.cluster.spawn(1).unwrap();
    assert_eq!(first_reply(&world, 1, "GET k"), Value::Null);
    await_no_scripts(&world, 1);
    let call = format!("EVALSHA {name} 1 k");
    assert_eq!(world.cluster.lines(1).call(&call), NO_SCRIPT);
}

#[test]
fn a_node_that_returns_hears_of_the_flush_also_without_the_root_group() {
    let mut world = World::start(&layout()).unwrap();
    let name = load_for(&world, "ap:k");
    flush_without(&mut world, 3);
    world.cluster.kill(1).unwrap();
    world.cluster.spawn(3).unwrap();
    assert_eq!(first_reply(&world, 3, "GET ap:k"), Value::Null);
    let call = format!("EVALSHA {name} 1 ap:k");
    world.cluster.lines(3).await_reply(&call, NO_SCRIPT);
    // Alone, it still loads and runs scripts.
    world.cluster.kill(2).unwrap();
    let mut client = world.cluster.lines(3);
    assert_eq!(client.call("SCRIPT LOAD return(5)"), format!("$40|{name}"));
    assert_eq!(client.call(&format!("EVALSHA {name} 1 ap:k")), ":5");
}

#[test]
fn a_node_that_has_just_started_finds_the_scripts_of_other_groups() {
    let mut world = World::start(&layout()).unwrap();
    for result in 0..10 {
        world.cluster.kill(3).unwrap();
        let mut client = world.cluster.lines(2);
        // The saved directory of node 3 lacks this group.
        let create = format!("PREFIX CREATE g{result}: NODES 2 AS g{result}");
        assert_eq!(client.call(&create), "+OK");
        let has_moved = || {
            ensure!(world.owner(2, &format!("g{result}:k"))?.group == format!("g{result}"));
            Ok(())
        };
        world
            .wait_for("the prefix has not moved", has_moved)
            .unwrap();
        let hash = format!("EVAL return(redis.sha1hex(ARGV[1])) 1 us:k return({result})");
        let name = client.call(&hash).replace("$40|", "");
        let reply = client.call(&format!("EVAL return({result}) 1 g{result}:k"));
        assert_eq!(reply, format!(":{result}"));
        world.cluster.spawn(3).unwrap();
        let (line, wanted) = match result % 2 {
            0 => ("SCRIPT EXISTS @", Value::List(vec![Value::Integer(1)])),
            _ => ("EVALSHA @ 1 ap:k", Value::Integer(result)),
        };
        assert_eq!(first_reply(&world, 3, &line.replace('@', &name)), wanted);
    }
}

#[test]
fn a_flush_reaches_groups_without_prefixes() {
    let world = World::start(&layout()).unwrap();
    load_for(&world, "ap:k");
    let mut client = world.cluster.lines(1);
    for prefix in ["eu:", "us:", "ap:"] {
        assert_eq!(client.call(&format!("PREFIX DROP {prefix}")), "+OK");
        world.wait_until_gone(prefix).unwrap();
    }
    assert_eq!(client.call("SCRIPT FLUSH"), "+OK");
    await_no_scripts(&world, 3);
}
