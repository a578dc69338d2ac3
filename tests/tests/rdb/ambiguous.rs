//! Values whose listpacks have two forms. The node is set to the form that its peer cannot read.

use bailiwick_harness::server::{ALL_COLD, wait_until};

use super::exchange::{Party, other_form};
use super::samples::{AMBIGUOUS, Contents, EXPIRY_MS, must, write_length};
use super::{bytes, run, said};

fn node_for(redis: &mut Party, settings: &str) -> Party {
    let mut node = Party::node(settings);
    node.must(&format!(
        "CONFIG SET rdb-listpack-form {}",
        other_form(redis.form())
    ));
    write_length(&mut node.client, &["list", "stream", "names"], AMBIGUOUS[0]);
    node
}

#[test]
fn replicas_get_them_from_disk_and_by_restore_and_can_reconnect() {
    let mut replicas = [Party::redis(""), Party::node("")];
    let mut node = node_for(&mut replicas[0], &ALL_COLD.join(" "));
    let mut lines = node.server.lines();
    wait_until("a value is on disk", || {
        lines.info("tier", "tier_values") != "0"
    })
    .unwrap();
    node.must("COPY stream:16378 other DB 3");
    for replica in &mut replicas {
        replica.follow(&node);
    }
    node.must("CLIENT KILL TYPE replica");
    for key in ["list:16378", "stream:16378"] {
        let dump = bytes(node.must(&format!("DUMP {key}")));
        must(
            &mut node.client,
            &format!("RESTORE {key}:copy {EXPIRY_MS}"),
            &[&dump, b"ABSTTL"],
        );
    }
    for replica in &mut replicas {
        replica.catch_up(&node);
        Contents::of(&node.server).assert_in(&replica.server, "replication");
        replica.must("SELECT 3");
        assert_eq!(replica.must("XLEN other").as_integer(), Some(3));
    }
    assert_eq!(lines.info("stats", "sync_full"), "2");
}

#[test]
fn a_replica_cannot_continue_in_the_middle_of_such_a_stream() {
    let mut redis = Party::redis("");
    let mut node = node_for(&mut redis, "");
    redis.follow(&node);
    // Now the backlog has other bytes at the offsets that the next replica begins with.
    must(&mut node.client, "SET filler", &[&vec![b'x'; 200_000]]);
    let reply = node.server.lines().call("PSYNC ? -1");
    let ["+FULLRESYNC", id, offset] = reply.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{reply}");
    };
    let next = offset.parse::<u64>().unwrap() + 1;
    let reply = node.server.lines().call(&format!("PSYNC {id} {next}"));
    assert!(reply.starts_with("+FULLRESYNC"), "{reply}");
}

#[test]
fn migrate_moves_them_and_leaves_a_busy_key_alone() {
    let mut redis = Party::redis("");
    let mut node = node_for(&mut redis, "");
    node.must("PERSIST stream:16378");
    let (contents, mut lines) = (Contents::of(&node.server), node.server.lines());
    redis.must("XADD names:16378 0-1 own 1");
    let migrate = format!("MIGRATE 127.0.0.1 {} '' 0 60000", redis.port);
    let reply = lines.call(&format!(
        "{migrate} KEYS list:16378 names:16378 stream:16378"
    ));
    assert!(reply.contains("BUSYKEY"), "{reply}");
    assert_eq!(redis.must("XLEN names:16378").as_integer(), Some(1));
    assert_eq!(
        lines.call(&format!("{migrate} REPLACE KEYS names:16378")),
        "+OK"
    );
    assert_eq!(lines.call("DBSIZE"), ":0");
    contents.assert_in(&redis.server, "MIGRATE");
}

#[test]
fn export_warns_of_streams_and_import_reads_both_forms() {
    let (mut node, directory) = (Party::node(""), tempfile::tempdir().unwrap());
    write_length(&mut node.client, &["list", "stream"], AMBIGUOUS[0]);
    write_length(&mut node.client, &["stream"], AMBIGUOUS[0] + 1);
    let (contents, file) = (Contents::of(&node.server), directory.path().join("out.rdb"));
    assert_eq!(node.form(), "old");
    for form in ["old", "new"] {
        node.must(&format!("CONFIG SET rdb-listpack-form {form}"));
        for flags in [&[][..], &["--scan"]] {
            let text = said(&run("export", &file, &node.server, flags));
            assert_eq!(text.matches("warning").count(), 1, "{text}");
            let advice = format!("rdb-listpack-form {}", other_form(form));
            assert!(
                text.contains("stream:16378") && text.contains(&advice),
                "{text}"
            );
            node.must("FLUSHALL");
            contents.assert_in(
                &node.server,
                &said(&run("import", &file, &node.server, &[])),
            );
        }
    }
}
