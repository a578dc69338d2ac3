//! HOTKEYS. Errors, fields and bytes are those that Redis 8.8 gives for the same requests.

use std::collections::BTreeMap;

use bailiwick_harness::cluster::Options;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, wait_until};

use super::slowlog::{MEMBERS, group_and_outsider};

/// Returns the keys of a ranking with their sums.
fn ranking(client: &mut Lines, name: &str) -> BTreeMap<String, u64> {
    let reply = client.call("HOTKEYS GET");
    let (_, rest) = reply.split_once(&format!("|{name}|*")).unwrap();
    let mut words = rest.split('|');
    let len: usize = words.next().unwrap().parse().unwrap();
    let words: Vec<_> = words.take(len / 2 * 3).collect();
    let row = |row: &[&str]| (row[1].to_owned(), row[2][1..].parse().unwrap());
    words.chunks(3).map(row).collect()
}

fn sums(rows: &[(&str, u64)]) -> BTreeMap<String, u64> {
    rows.iter()
        .map(|(key, sum)| ((*key).to_owned(), *sum))
        .collect()
}

/// Sends a pipeline, and returns the last reply.
fn pipeline(client: &mut Lines, lines: &str) -> String {
    client.send(lines);
    lines.lines().fold(String::new(), |_, _| client.read())
}

#[test]
fn wrong_options_and_orders_are_refused() {
    let node = Launch::unsynced().unwrap().start().unwrap();
    let mut client = node.lines();
    for (options, error) in [
        ("COUNT 1 CPU", "METRICS parameter is required"),
        (
            "METRICS 3 CPU NET CPU",
            "METRICS count must be > 0 and <= 2",
        ),
        (
            "METRICS 2 CPU",
            "METRICS count does not match number of metric types provided",
        ),
        ("METRICS 2 net NET", "METRICS NET defined more than once!"),
        (
            "METRICS 1 FOO",
            "METRICS no valid metrics passed. Supported: CPU|NET",
        ),
        ("METRICS 1 CPU COUNT", "syntax error"),
        ("METRICS 1 CPU COUNT 65", "COUNT must be between 1 and 64"),
        (
            "METRICS 1 CPU DURATION 0",
            "DURATION must be between 1 and 1000000",
        ),
        (
            "METRICS 1 CPU SAMPLE 2147483648",
            "SAMPLE ratio must be positive",
        ),
        (
            "METRICS 1 CPU SLOTS 1 1",
            "SLOTS parameter cannot be used in non-cluster mode",
        ),
    ] {
        assert_eq!(
            client.call(&format!("HOTKEYS START {options}")),
            format!("-ERR {error}")
        );
    }
    for (line, reply) in [
        ("HOTKEYS GET", "$-1"),
        ("HOTKEYS STOP", "$-1"),
        ("INFO hotkeys", "$11|# Hotkeys"),
        ("HOTKEYS START METRICS 1 CPU", "+OK"),
        (
            "HOTKEYS START",
            "-ERR hotkey tracking session already in progress",
        ),
        (
            "HOTKEYS RESET",
            "-ERR hotkey tracking session in progress, stop tracking first",
        ),
        ("HOTKEYS STOP", "+OK"),
        ("HOTKEYS RESET", "+OK"),
        ("HOTKEYS GET", "$-1"),
        ("ACL SETUSER few on nopass +@all -@admin", "+OK"),
        ("AUTH few any", "+OK"),
        (
            "HOTKEYS GET",
            "-NOPERM User few has no permissions to run the 'hotkeys|get' command",
        ),
    ] {
        assert_eq!(client.call(line), reply, "{line}");
    }
}

#[test]
fn pipelines_transactions_and_scripts_count_by_key() {
    let node = Launch::unsynced().unwrap().start().unwrap();
    let mut client = node.lines();
    pipeline(
        &mut client,
        "GET before\nHOTKEYS START METRICS 2 CPU NET COUNT 64\nGET b\nGET b\nSET a 1\nSET a 1\n\
         MSET c 1 ddd 2\nGET a\nMULTI\nSET e 1\nGET f\nEXEC\nWATCH w\nPING\n\
         EVAL \"for i = 1, 5e6 do end\" 1 slow\nEVAL return 1 quick\nBLPOP l 0.001\nHOTKEYS STOP\nGET after",
    );
    let expected = [
        ("a", 91),
        ("b", 50),
        ("c", 24),
        ("ddd", 24),
        ("e", 32),
        ("f", 25),
        ("w", 27),
        ("slow", 64),
        ("quick", 49),
        ("l", 38),
    ];
    assert_eq!(ranking(&mut client, "by-net-bytes"), sums(&expected));
    let times = ranking(&mut client, "by-cpu-time-us");
    assert!(
        expected
            .iter()
            .all(|it| it.0 == "l" || times.contains_key(it.0)),
        "{times:?}"
    );
    assert!(times["slow"] > times["quick"], "{times:?}");
    assert_eq!(client.info("hotkeys", "hotkeys-tracking-active"), "0");

    pipeline(
        &mut client,
        "HOTKEYS START METRICS 1 NET COUNT 1 DURATION 1\nSET a 1\nSET b 11",
    );
    wait_until("the time is up", || {
        client.info("hotkeys", "hotkeys-tracking-active") == "0"
    })
    .unwrap();
    let reply = node.lines().resp3().call("HOTKEYS GET");
    let start =
        "*1|%9|$15|tracking-active|:0|$12|sample-ratio|:1|$14|selected-slots|*1|*2|:0|:16383|";
    let end =
        "|$22|collection-duration-ms|:1000|$15|total-net-bytes|:65|$12|by-net-bytes|*2|$1|b|:33";
    assert!(reply.starts_with(start) && reply.ends_with(end), "{reply}");
}

#[test]
fn commands_that_share_a_commit_across_shards_share_its_time() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let node = launch.start().unwrap();
    let mut client = node.lines();
    // These tags are at the two ends of the slots.
    let are_apart = || {
        let [low, high] = ["{b}", "{a}"].map(|it| client.call(&format!("PREFIX OWNER {it}")));
        low.contains("|shard-1|") && high.contains("|shard-2|")
    };
    wait_until("the slots have moved", are_apart).unwrap();
    client.run_all(&["MSET {a}0 1 {b}0 1"]);
    let script = "\"return redis.call('INCR', KEYS[1])\"";
    client.call(&format!("SCRIPT LOAD {script}"));
    let lines = [
        "HOTKEYS START METRICS 1 CPU COUNT 64",
        // Joint shares, joint steps, and two phases.
        "SET {a}1 1\nSET {b}1 1\nSET {a}2 1",
        &format!("EVAL {script} 1 {{b}}2\nEVAL {script} 1 {{a}}3\nEVAL {script} 1 {{b}}3"),
        "RENAME {a}1 {b}4",
    ];
    for line in lines {
        let reply = pipeline(&mut client, line);
        assert!(!reply.starts_with('-'), "{reply}");
    }
    let times = ranking(&mut client, "by-cpu-time-us");
    let expected = ["{a}1", "{a}2", "{a}3", "{b}1", "{b}2", "{b}3", "{b}4"];
    assert_eq!(Vec::from_iter(times.keys()), expected);
}

#[test]
fn a_leader_counts_what_comes_through_any_node() {
    let options = Options {
        redirects: true,
        ..Options::direct(4)
    };
    let (cluster, leader, follower) = group_and_outsider(options);
    let [mut asked, mut near, mut far] = [leader, follower, 4].map(|node| cluster.lines(node));
    assert_eq!(asked.call("PREFIX CREATE o: OPEN"), "+OK");
    wait_until("the prefix is open", || {
        asked.call("EVAL return 1 o:k").contains("open prefix")
    })
    .unwrap();
    let mut members = MEMBERS.map(|node| cluster.lines(node));
    for client in members.iter_mut().chain([&mut far]) {
        assert_eq!(
            client.call("HOTKEYS START METRICS 2 CPU NET COUNT 64"),
            "+OK"
        );
    }

    // A member's own clients and the log count the same, whoever leads.
    pipeline(&mut asked, "SET a 1\nSET o:k 1\nGET o:k");
    pipeline(&mut near, "SET c 1\nMULTI\nSET d 1\nEXEC");
    pipeline(&mut far, "MULTI\nSET h 1\nGET i\nEXEC\nEVAL return 1 j");
    let outside = [("h", 32), ("i", 25), ("j", 45)];
    assert_eq!(ranking(&mut far, "by-net-bytes"), sums(&outside));
    let inside = [("a", 59), ("o:k", 63), ("c", 32), ("d", 32)];
    let expected = sums(&[&inside[..], &outside].concat());
    // This read waits until the node has applied the writes.
    asked.call("GET a");
    assert_eq!(ranking(&mut asked, "by-net-bytes"), expected);
    let times = ranking(&mut asked, "by-cpu-time-us");
    assert!(
        expected.keys().all(|key| times.contains_key(key)),
        "{times:?}"
    );

    // Reads are in no log. They show at the leader while clients go on reading.
    let is_shown = || {
        for (node, client) in MEMBERS.iter().zip(&mut members) {
            pipeline(
                client,
                &format!("GET {node}\nMULTI\nSET d 1\nGET t{node}\nEXEC"),
            );
        }
        far.call("GET f");
        cluster.leader().is_some_and(|leader| {
            let counted = ranking(&mut members[leader as usize - 1], "by-net-bytes");
            let reads = [
                ("1", 25),
                ("2", 25),
                ("3", 25),
                ("t1", 26),
                ("t2", 26),
                ("t3", 26),
                ("f", 25),
            ];
            let is_counted =
                |(key, bytes): &(&str, u64)| counted.get(*key).is_some_and(|sum| sum % bytes == 0);
            reads.iter().all(is_counted)
        })
    };
    wait_until("the leader has the reads of all nodes", is_shown).unwrap();

    // No write from above is left to be applied.
    asked.call("GET a");
    // Key `a` is in slot 15495.
    let mut by_slot = cluster.redirecting_lines(leader);
    let start = "HOTKEYS STOP\nHOTKEYS START METRICS 1 NET SLOTS";
    assert_eq!(
        pipeline(&mut by_slot, &format!("{start} 2 1 1")),
        "-ERR duplicate slot number"
    );
    assert_eq!(
        pipeline(&mut by_slot, &format!("{start} 4 15495 3 1 2")),
        "+OK"
    );
    pipeline(&mut asked, "SET a 1\nSET b 1");
    assert_eq!(ranking(&mut by_slot, "by-net-bytes"), sums(&[("a", 32)]));
    let reply = by_slot.call("HOTKEYS GET");
    assert!(
        reply.contains("|selected-slots|*2|*2|:1|:3|*1|:15495|"),
        "{reply}"
    );
    assert!(
        reply.contains("|net-bytes-all-commands-all-slots|:64|"),
        "{reply}"
    );
}
