//! Copies of a data directory that are started while the original runs, or in its place.

use std::process::Command;

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{self, Launch, wait_until};

use super::{
    await_moment, await_status, expect_tool, moment, path_in, quoted_after, restored_node,
};

/// Returns a node with a copy of the directory of a stopped one.
fn copy_of(original: &Launch) -> Launch {
    let copy = Launch::bailiwick().unwrap();
    let paths = [original.data_path(), copy.data_path()];
    assert!(
        Command::new("cp")
            .arg("-aT")
            .args(paths)
            .status()
            .unwrap()
            .success()
    );
    copy
}

#[test]
fn a_copy_is_refused_while_the_original_uploads_and_is_named_when_it_takes_over() {
    let directory = server::directory().unwrap();
    let [target, file] = ["backup", "out.rdb"].map(|it| path_in(&directory, it));
    let flags = ["--backup-to", &target, "--backup-interval", "200ms"];
    let launch = Launch::bailiwick().unwrap().args(flags);
    let mut original = launch.start().unwrap();
    await_status(&mut original.lines(), "ok");
    original.kill().unwrap();
    let copied = copy_of(&launch).args(flags);
    original = launch.start().unwrap();
    await_status(&mut original.lines(), "ok");

    let mut copy = copied.start().unwrap();
    copy.lines().run_all(&["SET who copy"]);
    // The heads of an idle original would be rare.
    let [owner, rival] = &mut [original.lines(), copy.lines()];
    wait_until("the refusal", || {
        owner.run_all(&["INCR n"]);
        rival.call("INFO backup").contains("backup_status:err")
    })
    .unwrap();
    expect_tool(
        &["status", "--from", &copy.port().to_string()],
        3,
        "is in use by",
    );
    original.lines().run_all(&["SET who original"]);
    await_moment(&[&target], &moment(&mut original.lines()));
    expect_tool(&["backup", "verify", &target], 0, "Nothing is damaged");

    copy.kill().unwrap();
    original.signal(libc::SIGTERM).unwrap();
    original.wait_for_end().unwrap();
    copy = copied.start().unwrap();
    await_status(&mut copy.lines(), "ok");
    await_moment(&[&target], &moment(&mut copy.lines()));
    expect_tool(
        &["status", "--from", &copy.port().to_string()],
        3,
        "two histories",
    );
    let said = expect_tool(&["restore", &target, "--rdb", &file], 3, "two histories");
    for node in [&launch, &copied] {
        let path = node.data_path().canonicalize().unwrap();
        assert!(said.contains(path.to_str().unwrap()), "{said}");
    }
    let first = restored_node(&[&target, "--at", &quoted_after(&said, "with --at")], 0);
    assert_eq!(first.lines().call("GET who"), "$8|original");
}

#[test]
fn a_copy_of_a_member_stops_unless_the_original_is_gone() {
    let first = Launch::bailiwick().unwrap().start().unwrap();
    let launch = Launch::bailiwick()
        .unwrap()
        .args(["--join", &format!("127.0.0.1:{}", first.port())]);
    let mut original = launch.start().unwrap();
    wait_until("node 2 is added", || {
        first.lines().call("GROUP ADD root 2") == "+OK"
    })
    .unwrap();
    original.kill().unwrap();
    let copied = copy_of(&launch).args(["--peer", &free_address().unwrap().to_string()]);
    original = launch.start().unwrap();
    assert_eq!(original.lines().call("INCR n"), ":1");

    let mut copy = copied.spawn().unwrap();
    assert_eq!(copy.wait_for_end().unwrap(), 1, "{}", copy.output());
    assert!(
        copy.output().contains("already running elsewhere"),
        "{}",
        copy.output()
    );
    assert_eq!(original.lines().call("INCR n"), ":2");

    original.kill().unwrap();
    let moved = copy_of(&launch).args(["--peer", &free_address().unwrap().to_string()]);
    let moved = moved.start().unwrap();
    wait_until("the moved node serves", || {
        moved.lines().call("GET n") == "$1|2"
    })
    .unwrap();
}

#[test]
fn the_writes_of_a_node_that_waits_after_a_reboot_can_be_restored() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let flags = ["--backup-to", &target, "--backup-interval", "200ms"];
    let launch = Launch::bailiwick().unwrap().args(flags);
    let mut node = launch.start().unwrap();
    node.lines().run_all(&["SET key before"]);
    await_moment(&[&target], &moment(&mut node.lines()));
    // Afterwards, only a checkpoint has the last entry that the backup has.
    node.lines().run_all(&["PREFIX PURGE gone:"]);
    await_moment(&[&target], &moment(&mut node.lines()));
    node.kill().unwrap();
    node = copy_of(&launch).args(flags).start().unwrap();
    node.lines().run_all(&["SET key waiting"]);
    let at = moment(&mut node.lines());
    node.lines().run_all(&["SET key later"]);
    await_moment(&[&target], &at);
    assert_eq!(
        restored_node(&[&target, "--at", &at], 0)
            .lines()
            .call("GET key"),
        "$7|waiting"
    );
}
