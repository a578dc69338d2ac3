//! The RDB file in the data directory.

use std::fs;
use std::path::Path;

use bailiwick_harness::server::{Launch, wait_until};

use super::await_info;

/// Returns the reply to `GET k` of a Redis that starts from this file.
fn loaded_by_redis(file: &Path) -> String {
    let launch = Launch::redis().unwrap();
    fs::copy(file, launch.data_path().join("dump.rdb")).unwrap();
    launch.start().unwrap().lines().call("GET k")
}

#[test]
fn save_points_and_the_shutdown_write_a_file_for_redis() {
    let launch = Launch::unsynced().unwrap();
    let (mut server, file) = (launch.start().unwrap(), launch.data_path().join("dump.rdb"));
    let mut client = server.lines();
    client.run_all(&["SET k 1", "CONFIG SET save '9999 1 1 1'"]);
    wait_until("there is a file", || file.exists()).unwrap();
    await_info(&mut client, "rdb_changes_since_last_save", "0");
    assert_eq!(loaded_by_redis(&file), "$1|1");
    client.run_all(&["CONFIG SET save '9999 1'", "SET k 2"]);
    client.send("SHUTDOWN");
    assert_eq!(server.wait_for_end().unwrap(), 0);
    assert_eq!(loaded_by_redis(&file), "$1|2");
}

#[test]
fn a_failure_is_reported_and_a_foreign_file_is_kept() {
    let launch = Launch::unsynced().unwrap();
    let (server, path) = (launch.start().unwrap(), |name| {
        launch.data_path().join(name)
    });
    let mut client = server.lines();
    client.run_all(&["CONFIG SET rdb no", "SAVE", "CONFIG SET rdb yes"]);
    assert!(!path("dump.rdb").exists());
    fs::write(path("dump.rdb"), "foreign").unwrap();
    fs::create_dir(path("dump.rdb.partial")).unwrap();
    assert!(client.call("SAVE").contains("dump.rdb cannot be written"));
    assert_eq!(client.info("persistence", "rdb_last_bgsave_status"), "err");
    fs::remove_dir(path("dump.rdb.partial")).unwrap();
    client.run_all(&["SAVE", "SAVE"]);
    assert_eq!(client.info("persistence", "rdb_last_bgsave_status"), "ok");
    assert_eq!(fs::read(path("dump.rdb.original")).unwrap(), b"foreign");
    assert!(!path("dump.rdb.original-2").exists());
}

#[test]
fn a_failed_checkpoint_is_repeated_without_further_writes() {
    let launch = Launch::unsynced().unwrap();
    let server = launch.start().unwrap();
    let mut client = server.lines();
    client.run_all(&["CONFIG SET rdb no", "SET k 1"]);
    let [directory, aside] = ["checkpoint", "aside"].map(|it| launch.data_path().join(it));
    fs::rename(&directory, &aside).unwrap();
    fs::write(&directory, "no directory").unwrap();
    assert!(client.call("SAVE").starts_with("-ERR"));
    assert_eq!(client.info("persistence", "rdb_last_bgsave_status"), "err");
    fs::remove_file(&directory).unwrap();
    fs::rename(&aside, &directory).unwrap();
    await_info(&mut client, "rdb_last_bgsave_status", "ok");
}
