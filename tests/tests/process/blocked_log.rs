//! A log that nobody reads.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::Command;

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server, directory, wait_until};

const TO_STANDARD_ERROR: &str = r#"exec "$@" 2>"$0""#;
const TO_LOGFILE: &str = r#"exec "$@" --logfile "$0""#;

/// Starts a node that logs to a pipe, and overfills both the pipe and the node's queue.
fn blocked(redirection: &str) -> (Server, File) {
    let home = directory().unwrap();
    let path = home.path().join("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&path)
            .status()
            .unwrap()
            .success()
    );
    let pipe = File::options()
        .read(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(&path)
        .unwrap();
    let server = Launch::bailiwick_in(&home)
        .at(free_address().unwrap())
        .args(["--enable-debug-command", "yes"])
        .through(["sh", "-c", redirection, path.to_str().unwrap()])
        .start()
        .unwrap();
    let (mut client, line) = (server.lines(), format!("DEBUG LOG {}", "x".repeat(30_000)));
    for _ in 0..80 {
        assert_eq!(client.call(&line), "+OK");
    }
    assert_eq!(client.call("SET k 1"), "+OK");
    assert!(
        client
            .info("stats", "log_dropped_lines")
            .parse::<u64>()
            .unwrap()
            > 0
    );
    (server, pipe)
}

#[track_caller]
fn read_until(mut pipe: File, text: &str) {
    let mut log = String::new();
    wait_until(text, || {
        // An empty pipe is an error here.
        let _ = pipe.read_to_string(&mut log);
        log.contains(text)
    })
    .unwrap();
}

#[test]
fn a_node_serves_and_stops_while_its_log_is_blocked() {
    for redirection in [TO_STANDARD_ERROR, TO_LOGFILE] {
        let (mut server, _pipe) = blocked(redirection);
        server.signal(libc::SIGHUP).unwrap();
        server.signal(libc::SIGTERM).unwrap();
        assert_eq!(server.wait_for_end().unwrap(), 0);
    }
}

#[test]
fn a_log_that_is_read_again_reports_the_gap() {
    let (_server, pipe) = blocked(TO_LOGFILE);
    read_until(pipe, "log lines were dropped");
}

#[test]
fn the_last_line_is_written_behind_a_full_queue() {
    for (command, last) in [
        ("SHUTDOWN NOSAVE", "stopped;"),
        ("DEBUG SEGFAULT", "exiting immediately"),
    ] {
        let (server, pipe) = blocked(TO_STANDARD_ERROR);
        let mut client = server.lines();
        client.send(command);
        read_until(pipe, last);
    }
}
