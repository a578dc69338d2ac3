//! `client-view unified`, and the commands that cover all nodes in every view.

use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::lines::Lines;
use serde_json::Value;

use super::three_nodes;

fn named(cluster: &Cluster, node: u32, name: &str) -> Lines {
    let mut client = cluster.lines(node);
    client.run_all(&[&format!("CLIENT SETNAME {name}")]);
    client
}

fn json(client: &mut Lines, line: &str) -> Value {
    let reply = client.call(line);
    let text = reply.split_once('|').unwrap_or_else(|| panic!("{reply}")).1;
    serde_json::from_str(text).unwrap()
}

#[test]
fn clients_and_their_commands_are_seen_and_controlled_through_any_node() {
    let cluster = three_nodes("unified");
    let (operator, far) = (&mut cluster.lines(1), &mut named(&cluster, 2, "far"));
    let id = far.call("CLIENT ID")[1..].to_owned();
    let listed = operator.call(&format!("CLIENT LIST ID {id}"));
    assert!(
        listed.contains(" name=far ") && listed.contains(" node=2\n"),
        "{listed}"
    );

    far.send("BLPOP list 0");
    operator.await_reply(&format!("CLIENT UNBLOCK {id}"), ":1");
    assert_eq!(far.read(), "*-1");
    operator.run_all(&["CLIENT PAUSE 100000 WRITE"]);
    assert_eq!(far.info("clients", "paused_actions"), "write");
    operator.run_all(&["CLIENT UNPAUSE"]);
    assert_eq!(far.info("clients", "paused_actions"), "none");

    let monitor = &mut cluster.lines(3);
    monitor.run_all(&["MONITOR"]);
    far.run_all(&["ECHO monitored"]);
    while !monitor.read().ends_with(r#""ECHO" "monitored""#) {}

    operator.run_all(&[
        "HOTKEYS START METRICS 1 NET",
        "CONFIG SET slowlog-log-slower-than 0",
    ]);
    far.await_text("CONFIG GET slowlog-log-slower-than", "|0|");
    far.run_all(&["SET hot 1"]);
    operator.expect_texts(&[("HOTKEYS GET", "|hot|"), ("SLOWLOG GET -1", "|far")]);
    for node in cluster.nodes() {
        cluster
            .lines(node)
            .await_text("INFO keyspace", "db0:keys=1,");
    }

    let own = &mut cluster.lines(1);
    own.run_all(&["ROUTE SCOPE NODE"]);
    assert!(!own.call("CLIENT LIST").contains("name=far"));
    assert_eq!(operator.call(&format!("CLIENT KILL ID {id}")), ":1");
    assert_eq!(far.read_to_end(), "");
}

#[test]
fn silent_nodes_are_named_and_no_majority_is_needed() {
    let mut cluster = three_nodes("unified");
    let (operator, near) = (&mut cluster.lines(1), &mut named(&cluster, 1, "near"));
    cluster.stop(2).unwrap();
    cluster.kill(3).unwrap();
    operator.expect_texts(&[
        ("CLIENT LIST", "name=(missing:node-2:"),
        ("CLIENT LIST", "name=(missing:node-3:"),
        ("SLOWLOG GET", "|(missing)|"),
        (
            "CLIENT KILL NAME near",
            "-ERR Done on node 1, but not confirmed by node",
        ),
        ("INFO keyspace", "# Keyspace"),
    ]);
    assert_eq!(near.read_to_end(), "");
    for line in ["CLUSTER EVENTS", "CLUSTER ACTIVITY 100", "CLUSTER TRENDS"] {
        let missing = json(operator, line)["missing"].to_string();
        assert!(
            missing.contains('2') && missing.contains('3'),
            "{line}: {missing}"
        );
    }
    operator.run_all(&[
        "ROUTE SCOPE NODE",
        "CONFIG SET timeout 100",
        "SLOWLOG RESET",
    ]);
    assert!(!operator.call("CLIENT LIST").contains("missing"));
}

#[test]
fn other_views_keep_to_one_node_and_restricted_users_learn_nothing() {
    let cluster = three_nodes("standalone");
    let (client, _far) = (&mut cluster.lines(1), named(&cluster, 2, "far"));
    assert!(!client.call("CLIENT LIST").contains("far"));
    client.expect_texts(&[("ROUTE SCOPE CLUSTER", "+OK"), ("CLIENT LIST", "name=far")]);

    client.run_all(&[
        "ACL SETUSER app on >pw ~app:* +@all -@admin",
        "ACL SETUSER ops on >pw ~ops:* +@all -shutdown -acl",
        "SET private:1 hidden",
    ]);
    client.run_all(&["AUTH app pw"]);
    for line in [
        "EVENTS",
        "ACTIVITY",
        "TRENDS",
        "STOP 2",
        "CREDENTIALS",
        "NOTE text",
    ] {
        client.expect_texts(&[(&format!("CLUSTER {line}"), "-NOPERM")]);
    }
    client.expect_texts(&[("MEMORY PATTERNS", "-NOPERM"), ("AUTH ops pw", "+OK")]);
    client.expect_texts(&[("CLUSTER STOP 2", "-NOPERM"), ("CLUSTER EVENTS", "-NOPERM")]);
    assert!(!client.call("MEMORY PATTERNS").contains("private"));
}

#[test]
fn events_outlive_a_restart_and_have_no_secrets_and_a_flood_of_logins_leaves_the_others() {
    let mut cluster = three_nodes("member");
    let client = &mut named(&cluster, 2, "deploy");
    client.run_all(&[
        "ACL SETUSER app on >topsecret",
        "FLUSHALL",
        "CLUSTER NOTE version-2",
    ]);
    for mistake in [
        "ACL DELUSER app >topsecret",
        "ACL SETUSER app on topsecret",
        "CLUSTER MEET redis://app:top@secret@127.0.0.1 1",
        "CLUSTER MEET app:topsecret@127.0.0.1 1",
        "CLUSTER NOTE rediss://app:topsecret@127.0.0.1",
        "CLIENT KILL USER topsecret",
        "CLUSTER FORGET redis://app:topsecret@127.0.0.1",
    ] {
        client.call(mistake);
    }
    for number in 0..3000 {
        client.call(&format!("AUTH user{number} wrongsecret"));
    }
    assert_eq!(cluster.terminate(2).unwrap(), 0);
    cluster.restart(2).unwrap();
    let reader = &mut cluster.lines(1);
    reader.await_text("CLUSTER EVENTS NODE 2", "version-2");
    let all = json(reader, "CLUSTER EVENTS NODE 2 COUNT 100000");
    let events = all["events"].as_array().unwrap();
    let of_kind = |kind: &'static str| events.iter().filter(move |it| it["kind"] == kind);
    assert!(!all.to_string().contains("secret"), "{all}");
    assert!(of_kind("command").any(|it| it["text"] == "ACL DELUSER app (unknown)"));
    let flush = of_kind("flush").next().unwrap();
    assert_eq!([&flush["client_name"], &flush["result"]], ["deploy", "OK"]);
    assert!(of_kind("login").count() < 100, "{all}");
    let counts = of_kind("login").map(|it| it["count"].as_u64().unwrap_or(1));
    assert_eq!(counts.sum::<u64>(), 3000);
}
