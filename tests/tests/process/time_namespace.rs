//! Restarts in containers whose boot clock is shifted.

use std::process::Command;

use bailiwick_harness::server::{Launch, wait_until};

#[test]
fn a_higher_uptime_with_the_same_boot_id_changes_no_lifetime() {
    let a_day_ahead = "unshare --map-root-user --time --boottime 86400 --fork --kill-child";
    let probe = Command::new("sh")
        .args(["-c", &format!("{a_day_ahead} true")])
        .output();
    if !probe.unwrap().status.success() {
        eprintln!("skipped: this user may not make time namespaces");
        return;
    }
    let launch = Launch::bailiwick().unwrap();
    let mut server = launch.start().unwrap();
    assert_eq!(server.lines().call("SET session 1 EX 3600"), "+OK");
    wait_until("the clocks are saved", || {
        launch.data_path().join("clocks").exists()
    })
    .unwrap();
    server.kill().unwrap();

    let server = launch.through(a_day_ahead.split(' ')).start().unwrap();
    let mut client = server.lines();
    // An entry carries the group's time.
    assert_eq!(client.call("SET other 1"), "+OK");
    let left_s: i64 = client.call("TTL session")[1..].parse().unwrap();
    assert!((3000..=3600).contains(&left_s), "{left_s}");
}
