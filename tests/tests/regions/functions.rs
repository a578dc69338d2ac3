//! No group runs a function that was replaced, even if it was away at the time.

use std::thread;
use std::time::Duration;

use anyhow::ensure;
use bailiwick_harness::cluster::{Cluster, Options, field};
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

#[test]
fn all_groups_of_one_region_switch_to_a_new_function_at_one_moment() {
    let cluster = &one_region(Options::direct(3));
    load(cluster, 0);
    let (mut loader, mut caller) = (cluster.lines(2), cluster.lines(3));
    let calls = [
        "FCALL_RO version 1 root-key",
        "FCALL_RO version 1 ap:k",
        "FCALL version 2 ap:k us:k",
        "FCALL version 1 us:k",
        "FCALL version 1 ap:k",
    ];
    let loads = thread::spawn(move || {
        for version in (1..40).step_by(2) {
            assert_eq!(loader.call(&load_command(version)), "$3|app");
            let next = load_command(version + 1);
            loader.send(&format!("MULTI\n{next}\nFCALL version 1 ap:k\nEXEC"));
            let [.., reply] = [(); 4].map(|()| loader.read());
            assert_eq!(reply, format!("*2|$3|app|:{}", version + 1));
        }
    });
    let mut newest = 0;
    for call in calls.iter().cycle().take_while(|_| !loads.is_finished()) {
        let reply = caller.call(call);
        let version: usize = reply[1..].parse().expect(&reply);
        assert!(version >= newest, "{call}: {version} after {newest}");
        newest = version;
    }
    loads.join().unwrap();
    assert_eq!(calls.map(|it| caller.call(it)), [":40"; 5]);
}

#[test]
fn concurrent_loads_of_the_same_new_code_share_one_hold() {
    const INSTANCES: usize = 50;
    let cluster = one_region(Options::direct(3));
    load(&cluster, 1);
    let logged_entries = || -> usize {
        let info = cluster.connect(3).unwrap().run("GROUP INFO ap").unwrap();
        field(&info.text(), "applied").unwrap().parse().unwrap()
    };
    let mut instances = [(); INSTANCES].map(|()| cluster.lines(2));
    let before = logged_entries();
    for instance in &mut instances {
        instance.send(&load_command(2));
    }
    for instance in &mut instances {
        assert_eq!(instance.read(), "$3|app");
    }
    // Each hold is logged, and so is its end.
    let entries = logged_entries() - before;
    assert!((2..INSTANCES).contains(&entries), "{entries} entries");
    assert_eq!(cluster.lines(3).call("FCALL_RO version 1 ap:k"), ":2");
}

#[test]
fn functions_run_again_if_the_node_that_changes_them_is_lost() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let cluster = one_region(Options {
        through: [(1, disk.through())].into(),
        ..Options::direct(3)
    });
    load(&cluster, 1);
    let (mut loader, mut caller) = (cluster.lines(2), cluster.lines(3));
    assert_eq!(caller.call("FCALL_RO version 1 ap:k"), ":1");
    disk.while_stalled(|| {
        loader.send(&load_command(2));
        // The other groups are held by now, and the root group cannot log the change.
        thread::sleep(Duration::from_millis(500));
        cluster.signal(2, libc::SIGSTOP).unwrap();
        assert_eq!(caller.call("SET ap:k 1"), "+OK");
        assert_eq!(caller.call("FCALL_RO version 1 ap:k"), ":1");
    });
    cluster.signal(2, libc::SIGCONT).unwrap();
}

#[test]
fn a_node_that_returns_does_not_skip_a_group_that_was_created_meanwhile() {
    let mut options = Options::direct(3).with("--functions-require-all-groups", "yes");
    options.group = vec![1];
    let mut cluster = Cluster::start(&options.with("--request-timeout", "3000")).unwrap();
    let mut root = cluster.lines(1);
    assert_eq!(root.call("PREFIX CREATE us: NODES 2 AS us"), "+OK");
    load(&cluster, 1);
    cluster.kill(2).unwrap();
    // The directory then takes longer to arrive than the root group's answer.
    for prefix in 0..60 {
        assert_eq!(
            root.call(&format!("PREFIX CREATE p{prefix}: GROUP root")),
            "+OK"
        );
    }
    assert_eq!(root.call("PREFIX CREATE ap: NODES 3 AS ap"), "+OK");
    cluster.kill(3).unwrap();
    cluster.signal(1, libc::SIGSTOP).unwrap();
    cluster.spawn(2).unwrap();
    // Longer than a node waits for its first news.
    thread::sleep(Duration::from_millis(2500));
    let mut client = cluster.lines(2);
    client.send(&load_command(2));
    cluster.signal(1, libc::SIGCONT).unwrap();
    let reply = client.read();
    assert!(
        reply.starts_with("-UNCERTAIN") && reply.contains("'ap'"),
        "{reply}"
    );
}

#[test]
fn a_group_with_a_full_disk_takes_new_functions() {
    let world = World::start(&layout("60000")).unwrap();
    load(&world.cluster, 1);
    let mut full = world.cluster.lines(3);
    assert_eq!(full.call("CONFIG SET disk-reserve 100000gb"), "+OK");
    wait_until("the refusal", || {
        full.call("SET ap:k 1").starts_with("-MISCONF")
    })
    .unwrap();
    load(&world.cluster, 2);
    assert_eq!(full.call("FCALL_RO version 1 ap:k"), ":2");
}

#[test]
fn a_ring_that_requires_all_groups_waits_for_one_that_has_just_failed() {
    let ring = layout("60000").with("--mesh-nodes", "0");
    let mut world = World::start(&ring.with("--functions-require-all-groups", "yes")).unwrap();
    load(&world.cluster, 1);
    world.cluster.kill(3).unwrap();
    let mut client = world.cluster.lines(2);
    client.send(&load_command(2));
    // Longer than the ring takes to report the failure.
    thread::sleep(Duration::from_secs(4));
    world.cluster.spawn(3).unwrap();
    assert_eq!(client.read(), "$3|app");
}

/// The groups of [`layout`], with all nodes in one region.
fn one_region(mut options: Options) -> Cluster {
    options.group = vec![1];
    let cluster = Cluster::start(&options.with("--request-timeout", "60000")).unwrap();
    for (node, name) in [(2, "us"), (3, "ap")] {
        let order = format!("PREFIX CREATE {name}: NODES {node} AS {name}");
        assert_eq!(cluster.lines(1).call(&order), "+OK");
        let (mut client, owner) = (cluster.lines(3), format!("|group|$2|{name}"));
        let has_moved = || {
            client
                .call(&format!("PREFIX OWNER {name}:k"))
                .contains(&owner)
        };
        wait_until("the move", has_moved).unwrap();
    }
    cluster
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
