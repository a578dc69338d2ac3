//! The history of a key, and restores of single keys.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{self, Directory, wait_until};
use serde_json::Value;

use super::{await_moment, await_status, expect_tool, moment, path_in};

/// Nodes with a backup. The keys `{a}` and `{b}` are in different groups, if there are several.
struct Site {
    cluster: Cluster,
    /// The node that clients use.
    node: u32,
    target: String,
    _directory: Directory,
}

impl Site {
    fn start(options: Options, orders: &[&str]) -> Self {
        let directory = server::directory().unwrap();
        let target = path_in(&directory, "backup");
        let options = options
            .with("--fsync", "never")
            .with("--backup-to", &target);
        let cluster = Cluster::start(&options.with("--backup-interval", "100ms")).unwrap();
        for order in orders {
            cluster.lines(1).await_reply(order, "+OK");
        }
        let node = cluster.nodes().last().unwrap();
        let client = &mut cluster.lines(node);
        for user in ["alice", "bob"] {
            client.await_reply(&format!("ACL SETUSER {user} on >pw ~* +@all"), "+OK");
        }
        await_status(&mut cluster.lines(1), "ok");
        let site = Self {
            cluster,
            node,
            target,
            _directory: directory,
        };
        site.await_backup();
        site
    }

    fn as_user(&self, user: &str) -> Lines {
        let mut client = self.cluster.lines(self.node);
        client.await_reply(&format!("AUTH {user} pw"), "+OK");
        client
    }

    fn await_backup(&self) -> String {
        let now = moment(&mut self.cluster.lines(self.node));
        await_moment(&[&self.target], &now);
        now
    }

    /// Returns the changes of a key as events, command and users.
    fn history(&self, key: &str) -> Vec<[String; 3]> {
        let words = ["backup", "history", key, &self.target, "--json"];
        let output = expect_tool(&words, 0, "the list is complete");
        let joined = |list: &Value| {
            let texts = list.as_array().unwrap().iter().filter_map(Value::as_str);
            Vec::from_iter(texts).join(",")
        };
        let changes = output
            .lines()
            .filter_map(|it| serde_json::from_str(it).ok());
        let summary = |it: Value| {
            let command = it["command"].as_str().unwrap().to_owned();
            [joined(&it["events"]), command, joined(&it["users"])]
        };
        changes.map(summary).collect()
    }

    #[track_caller]
    fn restore(&self, at: &str, flags: &[&str], code: i32, text: &str) -> String {
        let to = self.cluster.address(self.node).to_string();
        let words = ["restore", &self.target, "--at", at, "--to", &to];
        expect_tool(&[&words, flags].concat(), code, text)
    }
}

fn check_history(site: &Site, is_divided: bool) {
    let (alice, bob) = (&mut site.as_user("alice"), &mut site.as_user("bob"));
    wait_until("the keys are in different groups", || {
        !is_divided || alice.call("PREFIX OWNER {a}") != alice.call("PREFIX OWNER {b}")
    })
    .unwrap();
    alice.run_all(&["SET {a} secret", "SET {a}other 1", "SETNX {a} unchanged"]);
    bob.run_all(&["EVAL \"redis.call('DEL', KEYS[1])\" 1 {a}"]);
    alice.run_all(&["MULTI", "INCR {a}", "PEXPIRE {a} 100000", "EXEC"]);
    bob.run_all(&["RENAME {a} {b}"]);
    alice.run_all(&["RENAME {b} {a}"]);
    bob.send("INCR {b}\nINCR {a}");
    assert_eq!([bob.read(), bob.read()], [":1", ":2"]);
    alice.run_all(&["PEXPIRE {a} 1"]);
    alice.await_reply("EXISTS {a}", ":0");
    bob.send("BLPOP {a} 0");
    alice.await_text("INFO clients", "blocked_clients:1");
    alice.run_all(&["RPUSH {a} 1 2"]);
    assert_eq!(bob.read(), "*2|$3|{a}|$1|1");
    alice.run_all(&["SELECT 1", "FLUSHDB"]);
    bob.run_all(&["FLUSHALL"]);
    site.await_backup();

    let rename = if is_divided {
        "(across groups)"
    } else {
        "RENAME"
    };
    let expected = [
        ["set", "SET", "alice"],
        ["del", "EVAL", "bob"],
        ["incrby,expire", "EXEC", "alice"],
        ["rename_from", rename, "bob"],
        ["rename_to", rename, "alice"],
        ["incrby", "INCR", "bob"],
        ["expire", "PEXPIRE", "alice"],
        ["expired", "(server)", ""],
        ["rpush", "RPUSH", "alice"],
        ["lpop", "BLPOP", "bob"],
    ];
    let mut found = site.history("{a}");
    let [event, _, user] = found.pop().unwrap();
    assert_eq!(found, expected);
    assert_eq!([event, user], ["flushed", "bob"]);

    let words = ["backup", "history", "{a}", &site.target];
    assert!(!expect_tool(&words, 0, "SET  by alice").contains("secret"));
    let with_values = [&words[..], &["--values"]].concat();
    expect_tool(&with_values, 0, "SET {a} secret  by alice  -> secret");
    let last = [&words[..], &["--count", "1"]].concat();
    expect_tool(&last, 0, "10 earlier changes are left out");
}

/// Each write of a pipeline has its line, however the pipeline is committed.
fn check_many_changes(site: &Site) {
    let client = &mut site.as_user("bob");
    client.send(&["INCR {a}n\nINCR {b}n"; 20].join("\n"));
    assert!((0..40).all(|_| client.read().starts_with(':')));
    client.run_all(&[
        "XADD {a}s * f v",
        "XGROUP CREATE {a}s g 0",
        "XGROUP DESTROY {a}s g",
    ]);
    site.await_backup();
    let users = site.history("{a}n").into_iter().map(|[.., user]| user);
    assert_eq!(Vec::from_iter(users), ["bob"; 20]);
    let expected = [
        ["xadd", "XADD", "bob"],
        ["xgroup-create", "XGROUP CREATE", "bob"],
        ["xgroup-destroy", "XGROUP DESTROY", "bob"],
    ];
    assert_eq!(site.history("{a}s"), expected);
}

#[test]
fn a_restore_of_single_keys_names_those_that_cannot_return() {
    let site = Site::start(Options::direct(1), &[]);
    let client = &mut site.as_user("alice");
    client.run_all(&["SETRANGE {b}x:large 2000000 v", "SET {b}x:small v"]);
    client.run_all(&["SET {a}brief old PX 4000", "SET {a}clock 1 PX 4000"]);
    let before = &moment(client);
    client.run_all(&["SET {a}brief live", "DEL {b}x:large {b}x:small"]);
    client.await_reply("EXISTS {a}clock", ":0");
    site.await_backup();
    site.restore(before, &["--single-key", "{a}brief"], 3, "left as it is");
    assert_eq!(client.call("GET {a}brief"), "$4|live");

    client.run_all(&["CONFIG SET proto-max-bulk-len 1mb"]);
    let flags = ["--missing", "--prefix", "{b}x:"];
    site.restore(before, &flags, 3, "needs a proto-max-bulk-len");
    assert_eq!(client.call("EXISTS {b}x:large {b}x:small"), ":1");
}

fn check_single_keys(site: &Site) {
    let client = &mut site.as_user("alice");
    client.run_all(&[
        "MSET {a} 1 {a}2 2 {a}3 3 {b} 4",
        "EXPIRE {a} 1000",
        "HSET {b}h f v",
    ]);
    let before = site.await_backup();
    client.run_all(&["MSET {a} x {a}2 x {a}new x", "DEL {a}3 {b}h"]);
    let read = "MGET {a} {a}2 {a}3 {a}new";

    site.restore(
        &before,
        &["--single-key", "{a}", "--dry-run"],
        0,
        "This would replace",
    );
    assert_eq!(client.call(read), "*4|$1|x|$1|x|$-1|$1|x");
    site.restore(&before, &["--single-key", "{a}"], 0, "--single-key '{a}'");
    assert_eq!(client.call(read), "*4|$1|1|$1|x|$-1|$1|x");
    assert!(client.call("TTL {a}").len() >= ":900".len());

    site.restore(
        &before,
        &["--missing", "--prefix", "{a}"],
        0,
        "4 were there already",
    );
    assert_eq!(client.call(read), "*4|$1|1|$1|x|$1|3|$1|x");
    assert_eq!(client.call("EXISTS {b}h"), ":0");
    site.restore(
        &before,
        &["--single-key", "{a}new", "--single-key", "{b}h"],
        3,
        "there was no key",
    );
    assert_eq!(client.call(read), "*4|$1|1|$1|x|$1|3|$-1");
    assert_eq!(client.call("HGET {b}h f"), "$1|v");
    client.await_text(
        "CLUSTER EVENTS KIND restore",
        "a restore is about to replace",
    );

    site.restore(&before, &["--prefix", "{a}2"], 0, "1 keys");
    site.await_backup();
    let [event, _, user] = site.history("{a}2").pop().unwrap();
    assert_eq!([event, user], ["replaced", "default"]);
}

#[test]
fn each_change_of_a_key_names_its_user_on_a_node_alone() {
    let site = Site::start(Options::direct(1), &[]);
    check_history(&site, false);
    check_many_changes(&site);
    check_single_keys(&site);
}

#[test]
fn each_change_of_a_key_names_its_user_on_shards() {
    let mut options = Options::direct(1);
    (options.joined, options.shards) = (true, 2);
    let site = Site::start(options, &[]);
    check_history(&site, true);
    check_many_changes(&site);
    check_single_keys(&site);
}

#[test]
fn each_change_of_a_key_names_its_user_through_a_node_outside_its_group() {
    let mut options = Options::direct(3);
    options.group = vec![1];
    let orders = ["GROUP CREATE b NODES 2 3", "PREFIX CREATE {b} GROUP b"];
    let site = Site::start(options, &orders);
    check_history(&site, true);
    check_many_changes(&site);
    check_single_keys(&site);
}
