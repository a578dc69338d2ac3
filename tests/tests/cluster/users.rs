//! The users of a cluster: any node changes them, and all nodes enforce them.

use std::{fs, thread};

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slow_disk::SlowDisk;

/// A node that is no member of the root group.
const OUTSIDER: u32 = 4;

fn start(mut options: Options) -> Cluster {
    options.group = vec![1, 2, 3];
    let mut cluster = Cluster::start(&options).unwrap();
    cluster.wait_until_ready(OUTSIDER).unwrap();
    cluster
}

#[track_caller]
fn order(cluster: &Cluster, node: u32, line: &str) {
    let reply = cluster.lines(node).call(line);
    assert!(reply == "+OK" || reply == ":1", "{line}: {reply}");
}

/// Whether a node accepts `user password`; false while it cannot be reached.
fn admits(cluster: &Cluster, node: u32, login: &str) -> bool {
    answers(cluster, node, &format!("AUTH {login}"), "OK")
}

fn answers(cluster: &Cluster, node: u32, line: &str, start: &str) -> bool {
    let reply = cluster
        .connect(node)
        .and_then(|mut client| client.run(line));
    reply.is_ok_and(|reply| reply.text().starts_with(start))
}

#[track_caller]
fn wait_for_all(cluster: &Cluster, login: &str, reply: &str) {
    let line = format!("AUTH {login}");
    wait_until(&line, || {
        cluster
            .nodes()
            .all(|node| answers(cluster, node, &line, reply))
    })
    .unwrap();
}

fn client_of(cluster: &Cluster, node: u32, login: &str) -> Lines {
    let mut client = cluster.lines(node);
    assert_eq!(client.call(&format!("AUTH {login}")), "+OK");
    client
}

#[test]
fn a_change_on_one_node_holds_for_the_clients_of_all() {
    let cluster = start(Options::direct(4));
    order(
        &cluster,
        OUTSIDER,
        "ACL SETUSER app on >pw ~eu:* &news +@all",
    );
    wait_for_all(&cluster, "app pw", "OK");
    let [mut writer, mut listener, mut waiter] =
        [1, 2, OUTSIDER].map(|node| client_of(&cluster, node, "app pw"));
    assert!(writer.call("SET us:1 x").starts_with("-NOPERM"));
    assert!(
        writer
            .call("PREFIX CREATE us: NODES 4")
            .starts_with("-NOPERM")
    );
    assert_eq!(writer.call("PREFIX CREATE eu:de: NODES 4"), "+OK");
    assert!(listener.call("SUBSCRIBE news").contains("subscribe"));
    waiter.send("BLPOP eu:queue 0");
    order(&cluster, 3, "ACL SETUSER app resetkeys resetchannels");
    assert!(waiter.read().starts_with("-NOPERM"));
    assert_eq!(listener.read_to_end(), "");
    assert!(
        writer
            .call("ACL SETUSER app off +nosuch")
            .starts_with("-ERR Error in ACL")
    );
    // A client that removes its own user still gets the reply.
    assert_eq!(writer.call("ACL DELUSER app nobody"), ":1");
    assert_eq!([writer.read_to_end(), waiter.read_to_end()], ["", ""]);
    wait_for_all(&cluster, "app pw", "WRONGPASS");
}

#[test]
fn changes_take_effect_on_a_node_whose_files_hang_and_are_stored_afterwards() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut options = Options::direct(2).steady();
    options.through.insert(2, disk.through());
    let cluster = Cluster::start(&options).unwrap();
    let await_on_second = |line: &str, text: &str| {
        wait_until(line, || cluster.lines(2).call(line).contains(text)).unwrap();
    };
    disk.while_tables_stall(|| {
        order(&cluster, 1, "ACL SETUSER former on >pw");
        wait_for_all(&cluster, "former pw", "OK");
        order(&cluster, 1, "ACL DELUSER former");
        wait_for_all(&cluster, "former pw", "WRONGPASS");
        order(&cluster, 2, "ACL SETUSER latest on");
        for value in ["1234", "5678"] {
            order(&cluster, 1, &format!("CONFIG CLUSTER SET timeout {value}"));
            await_on_second("CONFIG GET timeout", value);
            order(&cluster, 1, &format!("PREFIX SET a: MAXOPS {value}"));
            await_on_second("PREFIX POLICIES", value);
        }
    });
    let stored = || fs::read(cluster.data_path(2).join("USERS")).unwrap_or_default();
    let is_stored = || String::from_utf8_lossy(&stored()).contains("latest");
    wait_until("the last change is stored", is_stored).unwrap();
}

#[test]
fn concurrent_changes_of_one_user_all_count() {
    let cluster = start(Options::direct(4).with("--request-timeout", "60000"));
    thread::scope(|scope| {
        for node in cluster.nodes() {
            let mut client = cluster.lines(node);
            scope.spawn(move || {
                for number in 0..10 {
                    assert_eq!(
                        client.call(&format!("ACL SETUSER app on >{node}-{number}")),
                        "+OK"
                    );
                }
            });
        }
    });
    for node in cluster.nodes() {
        (0..10).for_each(|number| wait_for_all(&cluster, &format!("app {node}-{number}"), "OK"));
    }
}

#[test]
fn a_node_learns_what_it_missed_and_keeps_it_while_it_is_cut_off() {
    let mut cluster = start(Options::relayed(4));
    order(&cluster, 1, "ACL SETUSER old on >pw");
    wait_for_all(&cluster, "old pw", "OK");
    cluster.kill(OUTSIDER).unwrap();
    order(&cluster, 2, "ACL DELUSER old");
    order(&cluster, 3, "ACL SETUSER new on >pw");
    cluster.restart(OUTSIDER).unwrap();
    wait_for_all(&cluster, "new pw", "OK");
    cluster.terminate(OUTSIDER).unwrap();
    cluster.relay().set_all_of(OUTSIDER, Rule::CUT);
    cluster.restart(OUTSIDER).unwrap();
    assert!(admits(&cluster, OUTSIDER, "new pw") && !admits(&cluster, OUTSIDER, "old pw"));
    let refused = cluster.lines(OUTSIDER).call("ACL SETUSER old on >pw");
    assert!(refused.contains("users are kept by group"), "{refused}");
    assert!(!admits(&cluster, OUTSIDER, "old pw"));
    let mut client = cluster.lines(OUTSIDER);
    client.send("MULTI\nCONFIG SET maxclients 999\nSET k v\nEXEC");
    let [.., exec] = [(); 4].map(|()| client.read());
    assert!(exec.starts_with("-UNCERTAIN"), "{exec}");
}

#[test]
fn rights_from_outdated_users_end_when_the_node_catches_up() {
    let cluster = start(Options::relayed(4));
    order(&cluster, 1, "ACL SETUSER ops on >pw +@all");
    order(&cluster, 1, "ACL SETUSER app on >pw +@all");
    wait_for_all(&cluster, "app pw", "OK");
    cluster.relay().set_all_of(OUTSIDER, Rule::CUT);
    wait_until("it is cut off", || {
        answers(&cluster, OUTSIDER, "GET k", "CLUSTERDOWN")
    })
    .unwrap();
    order(&cluster, 1, "ACL DELUSER ops");
    order(&cluster, 1, "ACL SETUSER app resetpass >other");
    let [mut ops, mut app] = ["ops pw", "app pw"].map(|login| client_of(&cluster, OUTSIDER, login));
    assert!(app.call("DBSIZE").starts_with('-'));
    ops.send("ACL WHOAMI\nACL SETUSER ops on >new +@all");
    assert_eq!(ops.read(), "$3|ops");
    cluster.relay().heal();
    assert!(!ops.read_to_end().contains("+OK"));
    assert_eq!(app.read_to_end(), "");
    wait_for_all(&cluster, "ops new", "WRONGPASS");
}

#[test]
fn the_root_group_restores_the_users_if_all_copies_are_damaged() {
    let mut cluster = start(Options::direct(4));
    order(&cluster, 1, "ACL SETUSER app on >never-stored");
    for node in cluster.nodes() {
        cluster.kill(node).unwrap();
        let data = cluster.launch(node).data_path();
        fs::write(data.join("USERS"), "torn").unwrap();
        for file in fs::read_dir(data.join("log")).unwrap() {
            let bytes = fs::read(file.unwrap().path()).unwrap();
            assert!(!String::from_utf8_lossy(&bytes).contains("never-stored"));
        }
    }
    cluster
        .nodes()
        .for_each(|node| cluster.spawn(node).unwrap());
    wait_for_all(&cluster, "app never-stored", "OK");
}

#[test]
fn a_new_node_is_no_way_around_the_password() {
    let mut cluster = start(Options::relayed(4));
    order(&cluster, 1, "ACL SETUSER default >first");
    cluster.kill(OUTSIDER).unwrap();
    cluster.wipe(OUTSIDER).unwrap();
    cluster.spawn(OUTSIDER).unwrap();
    let refusal = "has not proved the cluster's password";
    cluster.wait_for_output(OUTSIDER, refusal).unwrap();
    assert!(answers(&cluster, OUTSIDER, "GET k", "LOADING"));
    // With the cluster's secret it is let in.
    cluster.relay().set_all_of(OUTSIDER, Rule::CUT);
    for node in cluster.nodes() {
        cluster.kill(node).unwrap();
        let secret = "\nsecret = '0123456789abcdef'\n";
        cluster.edit_file(node, "\n", secret).unwrap();
        cluster.spawn(node).unwrap();
    }
    wait_until("it listens", || {
        answers(&cluster, OUTSIDER, "GET k", "LOADING")
    })
    .unwrap();
    let mut early = cluster.lines(OUTSIDER);
    early.send("ACL WHOAMI\nACL SETUSER intruder on >pw");
    assert_eq!(early.read(), "$7|default");
    cluster.relay().heal();
    assert!(!early.read_to_end().contains("OK"));
    assert!(cluster.lines(OUTSIDER).call("GET k").starts_with("-NOAUTH"));
    let mut admin = client_of(&cluster, OUTSIDER, "default first");
    assert_eq!(admin.call("CONFIG SET requirepass second"), "+OK");
    wait_for_all(&cluster, "default second", "OK");
    wait_for_all(&cluster, "default first", "WRONGPASS");
    wait_for_all(&cluster, "intruder pw", "WRONGPASS");
}

#[test]
fn edits_of_the_file_are_imported_but_an_old_file_undoes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("users.acl");
    let write = |users: &[&str]| {
        let lines = users.iter().map(|user| format!("user {user} on >pw\n"));
        fs::write(&path, lines.collect::<String>()).unwrap();
    };
    let expect = |cluster: &Cluster, users: &str| {
        wait_until(users, || {
            cluster.nodes().all(|node| {
                let listed = cluster.connect(node).unwrap().run("ACL USERS").unwrap();
                listed
                    .list()
                    .iter()
                    .map(|name| name.text())
                    .eq(users.split(' '))
            })
        })
        .unwrap();
    };
    write(&["a", "b"]);
    let mut cluster = start(Options::direct(4).with("--aclfile", path.to_str().unwrap()));
    order(&cluster, 1, "ACL DELUSER a");
    order(&cluster, 2, "ACL SETUSER c on >pw");
    expect(&cluster, "b c default");
    write(&["a", "e"]);
    cluster.signal(3, libc::SIGHUP).unwrap();
    expect(&cluster, "c default e");
    cluster.terminate(OUTSIDER).unwrap();
    write(&["a", "e", "f"]);
    cluster.restart(OUTSIDER).unwrap();
    expect(&cluster, "c default e f");
    order(&cluster, 1, "ACL LOAD");
    expect(&cluster, "a default e f");
    // Without a majority an edit holds on its node, and reaches the others later.
    (2..=3).for_each(|node| cluster.kill(node).unwrap());
    write(&["a", "rescue"]);
    cluster.signal(1, libc::SIGHUP).unwrap();
    wait_until("the edit holds", || admits(&cluster, 1, "rescue pw")).unwrap();
    assert!(!admits(&cluster, OUTSIDER, "rescue pw"));
    (2..=3).for_each(|node| cluster.restart(node).unwrap());
    expect(&cluster, "a default rescue");
}

#[test]
fn without_an_aclfile_the_users_are_saved_in_the_data_directory() {
    let cluster = Cluster::start(&Options::direct(1)).unwrap();
    order(&cluster, 1, "ACL SETUSER app on >pw ~eu:* +get");
    order(&cluster, 1, "ACL SAVE");
    let reply = cluster.lines(1).call("CONFIG GET dir");
    let directory = reply.rsplit('|').next().unwrap();
    let saved = fs::read_to_string(format!("{directory}/saved-users.acl")).unwrap();
    assert!(saved.contains("user app on "), "{saved}");
}

#[test]
fn all_nodes_read_a_user_alike_whatever_their_default_channels() {
    let cluster = start(Options::direct(4));
    order(&cluster, 1, "CONFIG SET acl-pubsub-default allchannels");
    order(&cluster, 1, "ACL SETUSER wide on nopass +@all");
    order(&cluster, 2, "ACL SETUSER narrow on nopass +@all");
    order(&cluster, 1, "ACL SETUSER narrow ~*");
    for node in cluster.nodes() {
        wait_until("the users have arrived", || {
            answers(&cluster, node, "ACL DRYRUN wide PUBLISH a b", "OK")
                && answers(&cluster, node, "ACL DRYRUN narrow GET a", "OK")
        })
        .unwrap();
        assert!(!answers(
            &cluster,
            node,
            "ACL DRYRUN narrow PUBLISH a b",
            "OK"
        ));
    }
}

#[test]
fn pipelined_scripts_are_checked_through_every_node_and_monitors_see_them_in_order() {
    let cluster = start(Options::direct(4));
    order(&cluster, 1, "ACL SETUSER app on >pw ~app:* +@all");
    wait_for_all(&cluster, "app pw", "OK");
    let call = |name, words| format!(r#"{name} "return redis.call(unpack(ARGV))" 0 {words}"#);
    let reads = ["GET app:k", "GET secret"].map(|words| call("EVAL_RO", words));
    let writes = ["SET app:k v", "SET secret v"].map(|words| call("EVAL", words));
    for node in cluster.nodes() {
        let (mut client, mut monitor) = (client_of(&cluster, node, "app pw"), cluster.lines(node));
        assert_eq!(monitor.call("MONITOR"), "+OK");
        for (scripts, allowed) in [(&writes, "+OK"), (&reads, "$1|v")] {
            client.send(&format!("{0}\nSTRLEN app:k\n{0}", scripts.join("\n")));
            let replies = [(); 5].map(|()| client.read());
            assert_eq!([0, 2, 3].map(|at| &*replies[at]), [allowed, ":1", allowed]);
            assert!([1, 4].iter().all(|at| replies[*at].starts_with("-NOPERM")));
        }
        client.call("ECHO end");
        client.run_all(&["MULTI", &reads[0], &reads[1]]);
        let replies = client.call("EXEC");
        assert!(replies.starts_with("*2|$1|v|-NOPERM"), "{replies}");
        // Only a member of the group learns what scripts have called.
        if node == OUTSIDER {
            continue;
        }
        let lines = std::iter::repeat_with(|| monitor.read());
        let shown = lines.map(|it| it.split('"').nth(1).unwrap().to_owned());
        assert_eq!(
            Vec::from_iter(shown.take_while(|it| it != "ECHO")).join(" "),
            "EVAL SET EVAL STRLEN EVAL SET EVAL EVAL_RO GET EVAL_RO STRLEN EVAL_RO GET EVAL_RO"
        );
        let log = cluster.lines(node).call("ACL LOG");
        assert!(log.contains("count|:5|") && log.contains("secret"), "{log}");
    }
}

#[test]
fn read_only_scripts_of_a_restricted_user_find_keys_of_other_groups() {
    let cluster = start(Options::direct(4));
    order(&cluster, 1, "ACL SETUSER app on >pw ~a:* ~b:k +@all");
    order(&cluster, 1, "GROUP CREATE other NODES 2 4");
    for line in ["PREFIX CREATE b: GROUP other", "SET a:k 1", "SET b:k 2"] {
        cluster.lines(1).await_reply(line, "+OK");
    }
    wait_for_all(&cluster, "app pw", "OK");
    // A node learns which scripts need other groups, so each request has a text of its own.
    let mut texts = 0..;
    let mut read = |keys: &str| {
        let number = texts.next().unwrap();
        format!(r#"EVAL_RO "return redis.call('GET', ARGV[1]) --{number}" 1 {keys}"#)
    };
    for node in cluster.nodes() {
        cluster.lines(node).await_text("PREFIX OWNER b:", "other");
        let mut client = client_of(&cluster, node, "app pw");
        for (keys, reply) in [
            ("a:k b:k", "$1|2"),
            ("b:k a:k", "$1|1"),
            ("a:k b:secret", "-NOPERM"),
        ] {
            let alone = client.call(&read(keys));
            assert!(alone.starts_with(reply), "{node}, {keys}: {alone}");
            for (other_step, its_reply) in [("STRLEN a:k", ":1"), ("SET a:k 1", "+OK")] {
                client.run_all(&["MULTI", other_step, &read(keys)]);
                let (replies, start) = (client.call("EXEC"), format!("*2|{its_reply}|{reply}"));
                assert!(replies.starts_with(&start), "{node}, {keys}: {replies}");
            }
        }
    }
}

#[test]
fn a_queued_script_has_the_rights_that_its_user_has_at_exec() {
    let cluster = start(Options::direct(4));
    for (node, name) in cluster.nodes().zip(["EVAL", "EVAL_RO"].iter().cycle()) {
        for (keys, start) in [("0", "*1|-NOPERM"), ("1", "-EXECABORT")] {
            order(&cluster, node, "ACL SETUSER app on >pw allkeys +@all");
            let mut client = client_of(&cluster, node, "app pw");
            let script = format!(r#"{name} "return redis.call('GET', 'k')" {keys} k"#);
            client.run_all(&["MULTI", &script]);
            order(&cluster, node, "ACL SETUSER app resetkeys");
            let reply = client.call("EXEC");
            assert!(reply.starts_with(start), "{node}: {reply}");
        }
    }
}
