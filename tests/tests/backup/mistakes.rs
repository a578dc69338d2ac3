//! A restore to the wrong address, and settings that may mean something else.

use std::io::Write as _;
use std::process::{Command, Stdio};

use bailiwick_harness::server::{self, Directory, Server, bailiwick_program, wait_until};

use super::{expect_tool, path_in};

/// The target with the backup of one database, and another database.
fn two_databases(directory: &Directory) -> (String, Server) {
    let [test, live] = [(); 2].map(|()| server::start(&[]).unwrap());
    test.lines()
        .run_all(&["SET t 1", "ACL SETUSER app on >test"]);
    live.lines()
        .run_all(&["MSET a 1 b 2", "ACL SETUSER app on >live"]);
    let (target, port) = (path_in(directory, "backup"), test.port().to_string());
    expect_tool(&["backup", "now", &target, "--from", &port], 0, "written");
    (target, live)
}

#[test]
fn a_protected_database_is_only_replaced_on_request() {
    let directory = server::directory().unwrap();
    let (target, live) = two_databases(&directory);
    let (client, port) = (&mut live.lines(), live.port().to_string());
    let restore = |more: &[&str], code: i32, text: &str| {
        let words = ["restore", &target, "--at", "latest", "--to", &port];
        expect_tool(&[&words[..], more].concat(), code, text);
    };
    restore(&["--dry-run"], 0, "and has 2 keys");
    restore(&["--dry-run", "--cancel"], 2, "either");
    client.run_all(&[
        "CONFIG SET restore-protection yes",
        "ACL SETUSER default -config -dbsize -info",
    ]);
    restore(&[], 1, "needs --replace");
    restore(&["--only", "users"], 1, "needs --replace");
    restore(&["--dry-run"], 0, "needs --replace");
    restore(&["--dry-run", "--replace"], 0, "ANOTHER database");
    assert_eq!(client.call("EXISTS a b t"), ":2");
    live.lines().run_all(&["AUTH app live"]);
    // The line for undoing needs the flag, too.
    restore(&["--replace", "--only", "keys"], 0, " --replace");
    assert_eq!(client.call("EXISTS a b t"), ":1");
}

#[test]
fn a_restore_asks_at_a_terminal() {
    let directory = server::directory().unwrap();
    let (target, live) = two_databases(&directory);
    let line = r#""$PROGRAM" restore "$TARGET" --at latest --to "$PORT""#;
    for (answer, code, keys) in [("\n", 1, ":2"), ("Yes\n", 0, ":1")] {
        let mut terminal = Command::new("script")
            .args(["-qec", line, "/dev/null"])
            .env("SHELL", "/bin/sh")
            .env("PROGRAM", bailiwick_program().unwrap())
            .env("TARGET", &target)
            .env("PORT", live.port().to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("script, of util-linux");
        let mut keyboard = terminal.stdin.take().unwrap();
        keyboard.write_all(answer.as_bytes()).unwrap();
        let output = terminal.wait_with_output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("[y/N]"), "{text}");
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert_eq!(live.lines().call("DBSIZE"), keys);
    }
}

#[test]
fn a_node_with_an_ambiguous_value_starts_and_warns() {
    let node = server::start(&["--backup-keep", "6M"]).unwrap();
    let has_warned = || node.output().contains("backup-keep: M is ambiguous");
    wait_until("the warning", has_warned).unwrap();
}

#[test]
fn a_dry_run_refuses_for_lack_of_memory_where_the_restore_does() {
    let directory = server::directory().unwrap();
    let node = server::start(&["--maxmemory-policy", "allkeys-lru"]).unwrap();
    let (target, port) = (path_in(&directory, "backup"), node.port().to_string());
    node.lines().run_all(&["SETRANGE large 3000000 x"]);
    expect_tool(&["backup", "now", &target, "--from", &port], 0, "written");
    node.lines()
        .run_all(&["FLUSHALL", "CONFIG SET maxmemory 2mb"]);
    for flag in ["--dry-run", "--replace"] {
        let words = ["restore", &target, "--at", "latest", "--to", &port, flag];
        expect_tool(&words, 1, "could be evicted");
    }
}
