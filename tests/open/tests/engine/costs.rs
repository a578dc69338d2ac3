//! Traffic and memory follow what has changed, not the size or the history of a key.

use std::sync::Arc;

use bailiwick_frame::{Protocol, ReplyRef};
use bailiwick_ids::Level;
use bailiwick_open::{Conflicts, ExportHashes, ExportedKey, Listing};
use bailiwick_open_simulator::{Cluster, config};

use crate::{cut_off, pass, run, started, total};

fn numbers(all: impl Iterator<Item = usize>, each: fn(usize) -> String) -> String {
    all.map(each).collect::<Vec<_>>().join(" ")
}

fn most_memory(cluster: &Cluster) -> u64 {
    cluster.engines().map(|it| it.memory_bytes()).max().unwrap()
}

fn copies_agree(cluster: &Cluster) -> bool {
    let digests: Vec<u64> = cluster.engines().map(|it| it.digest(0, b"k")).collect();
    digests.iter().all(|it| *it == digests[0])
}

#[test]
fn counters_that_come_and_go_leave_nothing_in_a_key_that_never_rests() {
    for (add, remove) in [
        ("HINCRBY k {} 1", "HDEL k {}"),
        ("ZINCRBY k 1 {}", "ZREM k {}"),
    ] {
        // With new fields, and with one whose series goes on while it is removed.
        for fields in [usize::MAX, 1] {
            let cluster = &mut started(3, config(3, 3, 1, 1));
            for n in 2..300 {
                for (node, command, field) in [(0, add, n), (1, remove, n - 2), (2, add, 0)] {
                    let name = format!("{}{}", node / 2, field % fields);
                    cluster.submit(node, &command.replace("{}", &name), Protocol::Resp2);
                }
                cluster.step();
                assert!(most_memory(cluster) < 5000, "{add} at {n}");
            }
        }
    }
}

#[test]
fn reading_two_copies_of_a_large_set_under_writes_costs_only_the_writes() {
    let cluster = &mut started(3, config(3, 3, 2, 2));
    run(
        cluster,
        0,
        &format!("SADD k {}", numbers(0..6000, |n| n.to_string())),
    );
    run(
        cluster,
        0,
        &format!(
            "SREM k {}",
            numbers((0..6000).step_by(2), |n| n.to_string())
        ),
    );
    let mut round = |n: usize| {
        let before = total(cluster, |it| it.bytes_sent);
        let tickets = [0, 1, 2].map(|node| {
            cluster.step();
            cluster.submit(
                node,
                &format!("SREM k {}", 6 * n + 2 * node + 1),
                Protocol::Resp2,
            )
        });
        tickets
            .iter()
            .for_each(|it| assert_eq!(cluster.reply(*it), b":1\r\n"));
        total(cluster, |it| it.bytes_sent) - before
    };
    (0..5).for_each(|n| _ = round(n));
    // A list of all removals has 9,000 bytes.
    let most = (5..40).map(round).max().unwrap();
    assert!(most < 4000, "{most}");
    assert_eq!(run(cluster, 2, "SCARD k"), ":2880");
}

#[test]
fn a_node_that_has_missed_one_field_gets_only_that() {
    for has_hint in [true, false] {
        let cluster = &mut started(3, config(3, 3, 1, 1));
        run(
            cluster,
            0,
            &format!("HSET k {}", numbers(0..1000, |n| format!("{n} {n:0500}"))),
        );
        cut_off(cluster, 2);
        run(cluster, 0, "HSET k one 1");
        run(cluster, 0, "HDEL k 7");
        if !has_hint {
            cluster.restart(0);
        }
        let before = total(cluster, |it| it.bytes_sent);
        cluster.heal();
        assert!(cluster.run_until(|it| copies_agree(it) && it.is_settled()));
        let bytes = total(cluster, |it| it.bytes_sent) - before;
        assert!(bytes < 10_000, "{bytes}");
        assert_eq!(total(cluster, |it| it.hints_delivered), u64::from(has_hint));
    }
}

#[test]
fn removals_that_fill_the_memory_while_a_node_is_away_are_explained_and_pass() {
    for is_given_up in [false, true] {
        let cluster = &mut started(3, config(3, 3, 1, 1));
        cluster.set_max_memory(20_000);
        cut_off(cluster, 2);
        // The node that is away fills up too, so it takes no hints when it is back.
        let refusals = [0, 2].map(|node| {
            let mut replies = (0..1000).map(|n| {
                let reply = run(cluster, node, &format!("SET {node}:{n} v"));
                run(cluster, node, &format!("DEL {node}:{n}"));
                reply
            });
            replies.find(|it| it != "+OK").unwrap()
        });
        assert!(refusals[0].starts_with("-OOM") && refusals[0].contains("FORGET 2"));
        if is_given_up {
            cluster.reconfigure(|it| it.members.truncate(2));
        } else {
            cluster.heal();
        }
        assert!(cluster.run_until(|it| most_memory(it) == 0));
        pass(cluster, 20);
        assert_eq!(run(cluster, 0, "SET k v"), "+OK");
    }
}

#[test]
fn nodes_without_room_are_not_called_unreachable() {
    let cluster = &mut started(3, config(3, 3, 2, 2));
    cluster.set_stalled(1, true);
    cluster.set_stalled(2, true);
    let mut replies = (0..20).map(|n| run(cluster, 0, &format!("SET k{n} v")));
    let refusal = replies.find(|it| it.starts_with("-CLUSTERDOWN")).unwrap();
    assert!(refusal.contains("have room"), "{refusal}");
}

/// Returns the hashes of the keys whose values an export on node 0 brings, and the number of the others.
fn export(cluster: &mut Cluster, known: &ExportHashes) -> (ExportHashes, usize) {
    let listing = Listing::Export {
        ranges: 0..usize::MAX,
        rule: Conflicts::Error,
        known: Arc::new(known.clone()),
    };
    let reply = cluster.call(0, |engine, ticket| engine.list(ticket, listing));
    let page = reply.strip_prefix(b"*2\r\n$1\r\n0\r\n").unwrap();
    let (mut hashes, mut unchanged) = (ExportHashes::new(), 0);
    for element in ReplyRef::elements(page).unwrap() {
        let bytes = ReplyRef::bulk(element).unwrap();
        match ExportedKey::decode(bytes).unwrap() {
            ExportedKey::Resolved(it) => {
                hashes.insert((it.db, it.key), ExportedKey::hash(bytes));
            }
            ExportedKey::Unchanged(..) => unchanged += 1,
        }
    }
    (hashes, unchanged)
}

#[test]
fn a_second_export_brings_only_changed_values_unless_their_node_is_too_old() {
    let cluster = &mut started(2, config(2, 1, 1, 1));
    for n in 0..20 {
        run(cluster, 0, &format!("SET {n} value"));
    }
    let (first, _) = export(cluster, &ExportHashes::new());
    for command in ["SET 0 other", "PEXPIRE 1 60000", "DEL 2", "SET new value"] {
        run(cluster, 0, command);
    }
    let (second, unchanged) = export(cluster, &first);
    let mut names = Vec::from_iter(second.keys().map(|(_, name)| &name[..]));
    names.sort_unstable();
    assert_eq!(names, [&b"0"[..], b"1", b"new"]);
    assert_eq!(unchanged, 17);

    cluster.set_level(1, Level::V8);
    pass(cluster, 100);
    let (third, unchanged) = export(cluster, &first);
    assert_eq!(third.len() + unchanged, 20);
    assert!((1..17).contains(&unchanged), "{unchanged}");
}
