//! Every group has every script and function, also if it was away or did not exist.

use anyhow::ensure;
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::{Layout, World};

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
fn a_group_that_returns_never_runs_a_function_that_was_replaced_meanwhile() {
    let layout = Layout {
        root: vec![1],
        ..Layout::three(1).with("--request-timeout", "60000")
    };
    let mut world = World::start(&layout).unwrap();
    for (version, caller) in [1, 2, 3, 3, 2, 3].into_iter().enumerate() {
        match caller {
            3 => world.cluster.signal(3, libc::SIGSTOP).unwrap(),
            _ => world.cluster.kill(3).unwrap(),
        }
        let is_down = || {
            ensure!(world.cluster.link(2, 3, "state")? != "up");
            Ok(())
        };
        world.wait_for("the link is up", is_down).unwrap();
        let mut client = world.cluster.lines(2);
        let code = format!(
            "#!lua name=app\\nredis.register_function('version', function() return {version} end)"
        );
        assert_eq!(
            client.call(&format!("FUNCTION LOAD REPLACE \"{code}\"")),
            "$3|app"
        );
        match caller {
            3 => world.cluster.signal(3, libc::SIGCONT).unwrap(),
            _ => world.cluster.spawn(3).unwrap(),
        }
        let mut caller = world.cluster.lines(caller);
        if version < 4 {
            caller.send("FCALL version 1 ap:k");
        } else {
            caller.send("SET ap:k 1\nFCALL version 1 ap:k");
            assert_eq!(caller.read(), "+OK");
        }
        assert_eq!(caller.read(), format!(":{version}"));
    }
}
