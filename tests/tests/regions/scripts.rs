//! Every group has every script and function, also if it was away or did not exist.

use anyhow::ensure;
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;

use super::{expect, expect_error};

/// Loads a library with one function of the same name, which returns 7.
fn load_library(world: &World, name: &str) {
    let code =
        format!("#!lua name={name}\nredis.register_function('{name}', function() return 7 end)");
    let mut client = world.connect("us").unwrap();
    let reply = client.call(["FUNCTION", "LOAD", &code]).unwrap();
    assert_eq!(reply, Value::bytes(name));
}

#[test]
fn groups_that_were_away_or_came_later_have_the_scripts_and_functions_of_the_others() {
    // Whatever waited for the lost group would not end within the test.
    let layout = Layout::three(1).with("--request-timeout", "600000");
    let mut world = World::start(&layout).unwrap();
    let (us, ap) = (world.node_in("us"), world.node_in("ap"));
    load_library(&world, "old");
    expect(&world, "eu", "FCALL old 1 ap:k", &Value::Integer(7));
    world.cluster.kill(ap).unwrap();
    let is_down = || {
        ensure!(world.cluster.link(us, ap, "state")? != "up");
        Ok(())
    };
    world.wait_for("the link is up", is_down).unwrap();
    let name = world
        .connect("us")
        .unwrap()
        .run("SCRIPT LOAD return(5)")
        .unwrap()
        .text();
    let (five, known) = (Value::Integer(5), Value::List(vec![Value::Integer(1)]));
    expect(&world, "us", &format!("SCRIPT EXISTS {name}"), &known);
    expect(&world, "eu", &format!("EVALSHA {name} 1 us:k"), &five);
    load_library(&world, "new");
    expect(&world, "us", "FUNCTION DELETE old", &Value::ok());
    // The node that has taken the orders forgets what it still had to send.
    world.cluster.kill(us).unwrap();
    for node in [us, ap] {
        world.cluster.spawn(node).unwrap();
    }
    world.wait_until_serving().unwrap();
    let mut client = world.connect("eu").unwrap();
    client.run("MULTI").unwrap();
    client.run(&format!("EVALSHA {name} 1 ap:k")).unwrap();
    assert_eq!(client.run("EXEC").unwrap(), Value::List(vec![five.clone()]));
    let has_it = || {
        ensure!(client.run("FCALL new 1 ap:k")? == Value::Integer(7));
        Ok(())
    };
    world.wait_for("the function is missing", has_it).unwrap();
    expect_error(&world, "ap", "FCALL old 1 ap:k", "ERR");
    expect(
        &world,
        "us",
        &format!("PREFIX CREATE us:room: NODES {ap} AS later"),
        &Value::ok(),
    );
    world.wait_for_owner("us:room:", "later").unwrap();
    expect(&world, "us", "FCALL new 1 us:room:k", &Value::Integer(7));
    expect(
        &world,
        "ap",
        &format!("EVALSHA_RO {name} 1 us:room:k"),
        &five,
    );
    expect(&world, "eu", "SCRIPT FLUSH", &Value::ok());
    expect_error(
        &world,
        "us",
        &format!("EVALSHA {name} 1 us:room:k"),
        "NOSCRIPT",
    );
}

#[test]
fn a_cluster_client_changes_libraries_on_every_master() {
    let layout = Layout {
        redirects: true,
        root: vec![2],
        ..Layout::three(1)
    };
    let world = World::start(&layout).unwrap();
    let mut masters = [1, 2, 3].map(|node| world.cluster.redirecting_lines(node));
    let load = |result: u8| {
        format!(
            "FUNCTION LOAD \"#!lua name=app\\nredis.register_function('f', function() return {result} end)\""
        )
    };
    let (exists, not_found) = (
        "-ERR Library 'app' already exists",
        "-ERR Library not found",
    );
    let mut plain = world.cluster.lines(1);
    assert_eq!(plain.call(&load(1)), "$3|app");
    assert_eq!(plain.call(&load(1)), exists);
    let Value::Bytes(dump) = world.connect("eu").unwrap().run("FUNCTION DUMP").unwrap() else {
        panic!("a dump is a string");
    };
    let restore = format!("FUNCTION RESTORE \"{}\"", dump.escape_ascii());
    for at_once in [1, 3] {
        for (line, wanted) in [
            ("FUNCTION DELETE app", "+OK"),
            ("FUNCTION DELETE app", not_found),
            ("FUNCTION DELETE other", not_found),
            (&load(2), "$3|app"),
            (&load(3), exists),
            (&restore, "-ERR Library app already exists"),
            ("FCALL f 1 ap:k", ":2"),
            ("FUNCTION FLUSH", "+OK"),
            ("FUNCTION DELETE app", not_found),
            (&restore, "+OK"),
            ("FCALL f 1 ap:k", ":1"),
        ] {
            for some in masters.chunks_mut(at_once) {
                some.iter_mut().for_each(|it| it.send(line));
                some.iter_mut()
                    .for_each(|it| assert_eq!(it.read(), wanted, "{line}"));
            }
        }
    }
}

#[test]
fn a_script_that_eval_has_left_in_one_group_runs_in_the_others() {
    let world = World::start(&Layout::three(1)).unwrap();
    let (mut client, mut other) = (world.cluster.lines(1), world.cluster.lines(2));
    let name = client.call("SCRIPT LOAD return(5)").replace("$40|", "");
    assert_eq!(other.call("PREFIX CREATE us:user: GROUP us EACH :"), "+OK");
    for (lines, wanted) in [
        (
            "EVAL return(5) 1 us:k\nEVALSHA @ 1 eu:k\nEVALSHA @ 1 ap:k",
            ":5 :5 :5",
        ),
        // The node has seen it in that group before the flush.
        (
            "GET k\nEVAL return(5) 1 us:k\nEVALSHA @ 1 ap:k",
            "$-1 :5 :5",
        ),
        (
            "EVAL return(5) 0\nSCRIPT EXISTS @\nEVALSHA @ 1 ap:k",
            ":5 *1|:1 :5",
        ),
        (
            "EVAL return(5) 0\nMULTI\nEVALSHA @ 0\nDEL ap:k\nEXEC",
            ":5 +OK +QUEUED +QUEUED *2|:5|:0",
        ),
        // Only its parent's group knows where this child lives.
        ("EVAL return(5) 0\nEVALSHA @ 1 us:user:7:k", ":5 :5"),
    ] {
        assert_eq!(world.cluster.lines(3).call("SET us:user:7:k v"), "+OK");
        assert_eq!(other.call("SCRIPT FLUSH"), "+OK");
        client.send(&lines.replace('@', &name));
        let replies = Vec::from_iter(lines.lines().map(|_| client.read()));
        assert_eq!(replies.join(" "), wanted, "{lines}");
    }
}

#[test]
fn script_exists_finds_a_script_that_only_a_far_group_has() {
    let world = World::start(&Layout::three(1)).unwrap();
    let (eu, us) = (world.node_in("eu"), world.node_in("us"));
    world.set_around("eu", Rule::slow(40, 0));
    let is_far = || {
        let round_trip_us: u64 = world.cluster.link(eu, us, "round-trip-us")?.parse()?;
        ensure!(round_trip_us > 40_000);
        Ok(())
    };
    world.wait_for("the link seems short", is_far).unwrap();
    let mut client = world.cluster.lines(eu);
    let name = client.call("EVAL return(redis.sha1hex(ARGV[1])) 1 eu:k return(5)");
    let (name, unknown) = (name.replace("$40|", ""), "0".repeat(40));
    assert_eq!(client.call(&format!("SCRIPT EXISTS {name}")), "*1|:0");
    assert_eq!(client.call("EVAL return(5) 1 us:k"), ":5");
    let reply = client.call(&format!("SCRIPT EXISTS {unknown} {name}"));
    assert_eq!(reply, "*2|:0|:1");
}

#[test]
fn a_script_flush_that_requires_all_groups_fails_until_they_are_back() {
    let layout = Layout {
        root: vec![1],
        ..Layout::three(1).with("--functions-require-all-groups", "yes")
    };
    let mut world = World::start(&layout.with("--request-timeout", "3000")).unwrap();
    let (us, ap) = (world.node_in("us"), world.node_in("ap"));
    let mut client = world.cluster.lines(us);
    let name = client.call("SCRIPT LOAD return(5)").replace("$40|", "");
    let call = format!("EVALSHA {name} 1 ap:k");
    assert_eq!(client.call(&call), ":5");
    world.cluster.kill(ap).unwrap();
    let is_down = || {
        ensure!(world.cluster.link(us, ap, "state")? != "up");
        Ok(())
    };
    world.wait_for("the link is up", is_down).unwrap();
    expect_error(&world, "us", "SCRIPT FLUSH", "UNCERTAIN");
    world.cluster.spawn(ap).unwrap();
    world.wait_until_serving().unwrap();
    assert_eq!(client.call("SCRIPT FLUSH"), "+OK");
    expect_error(&world, "ap", &call, "NOSCRIPT");
}

#[test]
fn loading_a_library_does_not_run_the_others_again() {
    let cluster = crate::spreading::three_groups();
    let mut client = cluster.lines(1);
    assert_eq!(client.call("PREFIX CREATE a: GROUP a"), "+OK");
    // A restore goes by name, so the line of the new library is its last.
    let runs_of_first = ["first", "second", "third"].map(|name| {
        let code = format!(
            "#!lua name={name}\nredis.log(redis.LOG_WARNING, '{name} runs') \
             redis.register_function('{name}', function() end)"
        );
        let reply = cluster
            .connect(1)
            .unwrap()
            .call(["FUNCTION", "LOAD", &code]);
        assert_eq!(reply.unwrap(), Value::bytes(name));
        cluster.wait_for_output(2, &format!("{name} runs")).unwrap();
        cluster.output(2).matches("first runs").count()
    });
    assert_eq!(runs_of_first, [1, 1, 1]);
}
