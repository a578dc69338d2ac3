//! A group that returns does not run the functions that were replaced while it was away.

use std::thread;
use std::time::Duration;

use anyhow::ensure;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slow_disk::SlowDisk;

/// Node 1 is the root group, node 2 has `us:` and the clients, and node 3 has `ap:`.
fn layout(request_timeout: &str) -> Layout {
    Layout {
        root: vec![1],
        ..Layout::three(1).with("--request-timeout", request_timeout)
    }
}

/// The command that replaces the function `version` with one that returns this number.
fn load_command(version: usize) -> String {
    format!(
        "FUNCTION LOAD REPLACE \"#!lua name=app\\nredis.register_function{{function_name='version', \
         flags={{'no-writes'}}, callback=function() return {version} end}}\""
    )
}

fn load(cluster: &Cluster, version: usize) {
    assert_eq!(cluster.lines(2).call(&load_command(version)), "$3|app");
}

fn await_no_link(world: &World) {
    let is_down = || {
        ensure!(world.cluster.link(2, 3, "state")? != "up");
        Ok(())
    };
    world.wait_for("the link is up", is_down).unwrap();
}

/// Loads a version without node 3. The root group's leader never reaches that node again.
fn load_during_outage(world: &World, version: usize) {
    world.set_around("ap", Rule::CUT);
    await_no_link(world);
    load(&world.cluster, version);
}

fn reconnect(world: &World) {
    world.cluster.relay().set_both(2, 3, Rule::OPEN);
    world.cluster.wait_for_link(2, 3, "state", "up").unwrap();
}

#[test]
fn a_group_that_returns_never_runs_a_function_that_was_replaced_meanwhile() {
    let mut world = World::start(&layout("60000")).unwrap();
    for (version, caller) in [1, 2, 3, 3, 2, 3].into_iter().enumerate() {
        // Otherwise the link of the previous round would pass for the new outage.
        world.cluster.wait_for_link(2, 3, "state", "up").unwrap();
        match caller {
            3 => world.cluster.signal(3, libc::SIGSTOP).unwrap(),
            _ => world.cluster.kill(3).unwrap(),
        }
        await_no_link(&world);
        load(&world.cluster, version);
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

#[test]
fn pipelines_and_transactions_that_wait_for_a_group_run_the_new_function() {
    let world = World::start(&layout("60000")).unwrap();
    let cases: [(&[&str], &str, &[&str]); 6] = [
        (
            &[],
            "SET us:k 1\nFCALL version 1 ap:k\nGET us:k",
            &["+OK", ":?", "$1|1"],
        ),
        (
            &[],
            "SET us:k 1\nSET eu:k 1\nFCALL version 1 ap:k\nSET us:k 1",
            &["+OK", "+OK", ":?", "+OK"],
        ),
        (
            &[],
            "GET us:k\nMULTI\nFCALL_RO version 1 ap:k\nEXEC",
            &["$1|1", "+OK", "+QUEUED", "*1|:?"],
        ),
        (&["MULTI", "FCALL version 1 ap:k"], "EXEC", &["*1|:?"]),
        (
            &["MULTI", "SET ap:k 1", "FCALL version 0"],
            "EXEC",
            &["*2|+OK|:?"],
        ),
        (&["AUTH app secret"], "FCALL version 1 ap:k", &[":?"]),
    ];
    let user = "ACL SETUSER app on >secret ~ap:* +@all";
    assert_eq!(world.cluster.lines(2).call(user), "+OK");
    for (version, (before, pipeline, replies)) in cases.into_iter().enumerate() {
        let mut client = world.cluster.lines(2);
        for line in before {
            assert!(client.call(line).starts_with('+'), "{line}");
        }
        load_during_outage(&world, version);
        client.send(pipeline);
        reconnect(&world);
        for reply in replies {
            let expected = reply.replace('?', &version.to_string());
            assert_eq!(client.read(), expected, "{pipeline}");
        }
    }
    // The group with most of the keys runs the function.
    load_during_outage(&world, 9);
    reconnect(&world);
    let across = "FCALL version 3 ap:a ap:b us:k";
    assert_eq!(world.cluster.lines(2).call(across), ":9");
}

#[test]
fn a_call_waits_for_a_returning_group_that_is_slow_to_take_the_new_function() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let world = World::start(&Layout {
        through: [(3, disk.through())].into(),
        ..layout("60000")
    })
    .unwrap();
    let mut client = world.cluster.lines(2);
    load(&world.cluster, 1);
    load_during_outage(&world, 2);
    disk.while_stalled(|| {
        reconnect(&world);
        client.send("SET us:k 1\nFCALL_RO version 1 ap:k");
        assert_eq!(client.read(), "+OK");
        // Longer than a call waits for the root group.
        thread::sleep(Duration::from_secs(3));
    });
    assert_eq!(client.read(), ":2");
}

#[test]
fn only_the_calls_of_a_pipeline_fail_while_their_group_cannot_take_the_new_function() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let world = World::start(&Layout {
        through: [(3, disk.through())].into(),
        ..layout("2000")
    })
    .unwrap();
    let mut client = world.cluster.lines(2);
    load(&world.cluster, 1);
    load_during_outage(&world, 2);
    disk.while_stalled(|| {
        reconnect(&world);
        // The client would give up if each of these calls waited for the timeout.
        client.send(&["INCR us:n\nFCALL_RO version 1 ap:k"; 500].join("\n"));
        for count in 1..=500 {
            assert_eq!(client.read(), format!(":{count}"));
            let refusal = client.read();
            let owner = "-CLUSTERDOWN Group 'ap', which owns prefix 'ap:',";
            assert!(refusal.starts_with(owner), "{refusal}");
        }
    });
    assert_eq!(first_result(&world), ":2");
}

#[test]
fn a_ring_compares_the_functions_of_a_group_that_has_regained_its_leader() {
    let mut world = World::start(&layout("2000").with("--mesh-nodes", "0")).unwrap();
    load(&world.cluster, 1);
    assert_eq!(first_result(&world), ":1");
    world.cluster.kill(3).unwrap();
    await_no_link(&world);
    load(&world.cluster, 2);
    world.cluster.relay().set_both(1, 3, Rule::CUT);
    world.cluster.spawn(3).unwrap();
    assert_eq!(first_result(&world), ":2");
}

#[test]
fn a_ring_changes_scripts_and_functions_without_waiting_for_a_lost_group() {
    // The client gives up long before this timeout.
    let mut world = World::start(&layout("600000").with("--mesh-nodes", "0")).unwrap();
    load(&world.cluster, 1);
    world.cluster.kill(3).unwrap();
    let mut client = world.cluster.lines(2);
    load(&world.cluster, 2);
    assert_eq!(client.call("FCALL_RO version 1 us:k"), ":2");
    assert_eq!(client.call("SCRIPT FLUSH"), "+OK");
    world.cluster.spawn(3).unwrap();
    assert_eq!(first_result(&world), ":2");
}

#[test]
fn a_change_that_requires_all_groups_is_uncertain_until_the_lost_one_has_it() {
    let world = World::start(&layout("2000")).unwrap();
    let mut client = world.cluster.lines(2);
    let setting = "CONFIG CLUSTER SET functions-require-all-groups yes";
    assert_eq!(client.call(setting), "+OK");
    load(&world.cluster, 1);
    world.set_around("ap", Rule::CUT);
    await_no_link(&world);
    let reply = client.call(&load_command(2));
    assert!(
        reply.starts_with("-UNCERTAIN") && reply.contains("'ap'"),
        "{reply}"
    );
    assert_eq!(client.call("FCALL_RO version 1 us:k"), ":2");
    client.send(&format!("MULTI\n{}\nEXEC", load_command(3)));
    let [.., reply] = [(); 3].map(|()| client.read());
    assert!(
        reply.starts_with("-UNCERTAIN") && reply.contains("'ap'"),
        "{reply}"
    );

    // The root group refuses this as it would refuse a retry.
    let reply = client.call("FUNCTION DELETE other");
    assert!(
        reply.starts_with("-UNCERTAIN") && !reply.contains("Nothing was done"),
        "{reply}"
    );

    reconnect(&world);
    wait_until("the load", || client.call(&load_command(3)) == "$3|app").unwrap();
    // Node 3 has had no link to the root group since the first version.
    let reply = world.cluster.lines(3).call("FCALL_RO version 1 ap:k");
    assert_eq!(reply, ":3");
}

#[test]
fn a_ring_node_that_has_just_started_changes_scripts_and_functions_in_all_groups() {
    let mut cluster = ring_with_bystander();
    let mut member = cluster.lines(2);
    for version in 0..10 {
        let script = member.call("SCRIPT LOAD \"return 1\"");
        let script = script.strip_prefix("$40|").unwrap();
        cluster.kill(3).unwrap();
        cluster.spawn(3).unwrap();
        let (line, expected) = match version % 2 {
            0 => (load_command(version), "$3|app"),
            _ => ("SCRIPT FLUSH".to_owned(), "+OK"),
        };
        let mut reply = String::new();
        let is_answered = || {
            reply = match cluster.connect(3) {
                Ok(_) => cluster.lines(3).call(&line),
                Err(_) => return false,
            };
            !reply.starts_with("-LOADING")
        };
        wait_until("the start", is_answered).unwrap();
        assert_eq!(reply, expected);
        if version % 2 == 0 {
            let reply = member.call("FCALL_RO version 1 ap:k");
            assert_eq!(reply, format!(":{version}"));
        } else {
            let reply = member.call(&format!("EVALSHA {script} 1 ap:k"));
            assert!(reply.starts_with("-NOSCRIPT"), "{reply}");
        }
    }
}

#[test]
fn a_ring_node_in_no_group_calls_functions_while_the_root_group_is_down() {
    let mut cluster = ring_with_bystander();
    load(&cluster, 1);
    let mut client = cluster.lines(3);
    assert_eq!(client.call("FCALL_RO version 1 ap:k"), ":1");
    cluster.kill(1).unwrap();
    // Longer than the ring takes to report the failure.
    for _ in 0..20 {
        thread::sleep(Duration::from_millis(250));
        assert_eq!(client.call("FCALL_RO version 1 ap:k"), ":1");
    }
}

/// Node 1 is the root group, node 2 has `ap:`, and node 3 is in no group.
fn ring_with_bystander() -> Cluster {
    let mut options = Options::direct(3).with("--mesh-nodes", "0");
    options.group = vec![1];
    let cluster = Cluster::start(&options).unwrap();
    let created = cluster.lines(1).call("PREFIX CREATE ap: NODES 2 AS ap");
    assert_eq!(created, "+OK");
    // The prefix exists at once, but belongs to the root group until its keys have moved.
    for node in [2, 3] {
        let mut client = cluster.lines(node);
        let has_moved = || client.call("PREFIX OWNER ap:k").contains("|group|$2|ap");
        wait_until("the move", has_moved).unwrap();
    }
    cluster
}

/// Repeats a call for as long as its group is reported to be down.
fn first_result(world: &World) -> String {
    let (mut client, mut reply) = (world.cluster.lines(2), String::new());
    let is_answered = || {
        reply = client.call("FCALL_RO version 1 ap:k");
        ensure!(!reply.starts_with("-CLUSTERDOWN"), "{reply}");
        Ok(())
    };
    world.wait_for("the group is down", is_answered).unwrap();
    reply
}
