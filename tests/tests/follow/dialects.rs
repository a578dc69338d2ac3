//! JSON commands whose results differ between the master and this server.

use std::fs;

use bailiwick_harness::client::request;

use super::scripted::{ScriptedMaster, file_with};
use super::{Redis, assert_refuses, assert_same, node, run, settle};

#[test]
fn a_fetched_key_takes_effect_at_its_offset_even_after_a_restart() {
    for shards in ["1", "3"] {
        let (master, launch) = (
            ScriptedMaster::start("json", b""),
            node().args(["--shards", shards]),
        );
        let mut ours = launch.start().unwrap();
        master.lead(&mut ours.lines());
        // Valkey keeps the empty array, whereas the key is removed here.
        let first =
            master.append("JSON.SET a $ [0]; JSON.DEL a $[0]; JSON.ARRAPPEND a $ 1; RENAME a b");
        master.append("JSON.ARRAPPEND b $ 2");
        master.script.lock().documents.insert("b", "[1,2]");
        master.send(first, &mut ours.lines());
        run(&mut ours.lines(), "SAVE");
        ours.kill().unwrap();
        master.script.lock().fetches = 0;
        ours = launch.start().unwrap();
        let mut client = ours.lines();
        super::wait_until("both keys are fetched", || {
            master.script.lock().fetches == 2
        })
        .unwrap();
        assert_refuses(&mut client, "REPLICAOF NO ONE", "yet to be fetched");

        master.send(master.append("JSON.ARRAPPEND b $ 3"), &mut client);
        run(&mut client, "REPLICAOF NO ONE");
        assert_eq!(client.call("JSON.GET b"), "$7|[1,2,3]");
        assert_eq!(client.call("EXISTS a"), ":0");
        assert_eq!(master.script.lock().full_syncs, 1);
    }
}

#[test]
fn paths_that_the_master_creates_are_fetched_and_others_are_not() {
    let documents = [
        ("set", r#"{"a":{"b":5}}"#),
        ("absent", r#"{"a":1}"#),
        ("count", r#"{"n":3}"#),
        ("list", r#"{"l":[]}"#),
        ("moved", r#"{"a":{"b":1}}"#),
        ("one", r#"{"a":1}"#),
        ("two", r#"{"a":{"b":2}}"#),
        ("each", r#"[{"n":2},{"n":1}]"#),
    ];
    for shards in ["1", "3"] {
        let master = ScriptedMaster::start("ReJSON", b"");
        master.script.lock().version = 81200;
        master.script.lock().documents.extend(documents);
        let ours = node().args(["--shards", shards]).start().unwrap();
        let mut client = ours.lines();
        master.lead(&mut client);
        let ordinary =
            r#"JSON.SET doc $ {"a":{}}; JSON.SET doc $.a.n 1; JSON.NUMINCRBY doc $.a.n 1"#;
        master.send(master.append(ordinary), &mut client);
        assert_eq!(client.info("replication", "master_stale_keys"), "0");
        assert_eq!(master.script.lock().fetches, 0);

        let creating = r#"JSON.MSET set $ {} count $ {} list $ {} old $ {} one $ {} two $ {}; "#
            .to_owned()
            + "JSON.SET set $.a.b 5; JSON.SET absent $.a 1; JSON.NUMINCRBY count $.n 3; \
               JSON.ARRAPPEND list .l 7; JSON.ARRPOP list .l; JSON.SET old $.a.b 1; \
               RENAME old moved; JSON.MSET one $.a 1 two $.a.b 2; "
            + r#"JSON.SET each $ [{"n":1},{}]; JSON.NUMINCRBY each $[*].n 1"#;
        master.send(master.append(&creating), &mut client);
        client.await_text("INFO replication", "master_stale_keys:0");
        run(&mut client, "REPLICAOF NO ONE");
        for (key, text) in documents {
            let expected = format!("${}|{text}", text.len());
            assert_eq!(client.call(&format!("JSON.GET {key}")), expected);
        }
        assert_eq!(client.call("DBSIZE"), ":10");
    }
}

#[test]
fn ordinary_commands_need_no_fetch_and_treat_the_expiry_like_the_master() {
    for (module, expiry) in [("json", ":-1"), ("ReJSON", ":4000000000")] {
        let (master, ours) = (ScriptedMaster::start(module, b""), node().start().unwrap());
        let mut client = ours.lines();
        master.lead(&mut client);
        let commands = "JSON.SET a $ 1; EXPIREAT a 4000000000; JSON.SET a $ {}; JSON.SET a $.n 1";
        master.send(master.append(commands), &mut client);
        run(&mut client, "REPLICAOF NO ONE");
        assert_eq!(client.call("EXPIRETIME a"), expiry);
        assert_eq!(master.script.lock().fetches, 0);
    }
}

#[test]
fn a_fetch_is_retried_while_the_master_is_busy_and_stops_the_switch_if_it_is_denied() {
    let (master, ours) = (
        ScriptedMaster::start("ReJSON", b""),
        node().start().unwrap(),
    );
    let mut client = ours.lines();
    master.lead(&mut client);
    master.script.lock().refusal = Some("BUSY running a script");
    master.script.lock().documents.insert("a", "[3]");
    master.send(
        master.append("JSON.SET a $ [1,2,3]; JSON.DEL a $[0,0]"),
        &mut client,
    );
    client.await_text("INFO replication", "BUSY");
    assert_eq!(client.call("JSON.GET a"), "$5|[2,3]");
    master.script.lock().refusal = None;
    client.await_text("INFO replication", "master_stale_keys:0");
    assert_eq!(client.call("JSON.GET a"), "$3|[3]");

    master.script.lock().refusal = Some("NOPERM no dump");
    master.send(master.append("JSON.DEL a $..x"), &mut client);
    client.await_text("INFO replication", "master_failed_commands:1");
    assert_refuses(&mut client, "REPLICAOF NO ONE", "NOPERM no dump");
}

#[test]
fn such_a_command_in_an_append_only_file_prevents_the_start() {
    let launch = node();
    let commands = ["JSON.SET a $ [0]", "JSON.DEL a $[0]"].map(|it| request(it.split(' ')));
    let file = [file_with(b"\xfa\x0avalkey-ver\x019"), commands.concat()].concat();
    fs::create_dir_all(launch.data_path()).unwrap();
    fs::write(launch.data_path().join("appendonly.aof"), file).unwrap();
    super::files::assert_refused(&launch, "may have a different result");
}

/// Under another name, an ordinary command has an effect only on the master.
#[test]
fn keys_that_keep_changing_are_fetched_from_a_real_master_without_losing_or_repeating_a_write() {
    let redis = Redis::start("--rename-command DECRBY json.numpowby");
    let (ours, mut master) = (node().start().unwrap(), redis.server.lines());
    let mut client = ours.lines();
    run(
        &mut master,
        "ACL SETUSER copy on >pw +psync +replconf %R~* +select +multi +exec +dump +pexpiretime +info",
    );
    run(&mut client, "CONFIG SET masteruser copy masterauth pw");
    redis.lead(&mut client);
    settle(&mut master);
    for number in 0..200 {
        let key = format!("key:{number}");
        run(
            &mut master,
            &format!(
                "SELECT 1; SET {key} 0 EX 9999; json.numpowby {key} 7; COPY {key} twin:{number} DB 3; MOVE {key} 2; SELECT 2"
            ),
        );
        for earlier in (0..=number).rev().step_by(5).take(10) {
            run(&mut master, &format!("INCR key:{earlier}"));
        }
    }
    run(&mut master, "json.numpowby last 1; SWAPDB 2 4");
    settle(&mut master);
    client.await_text("INFO replication", "master_stale_keys:0");
    run(&mut client, "REPLICAOF NO ONE");
    assert_same(&mut client, &mut master, "DEBUG DIGEST");
    assert_eq!(master.info("stats", "sync_full"), "1");
}
