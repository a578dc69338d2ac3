//! The entry point of the image.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use bailiwick_harness::server::{Directory, bailiwick_program, directory};

use super::{packaging, run};

/// Runs the entry point in a directory that has the program.
fn start(home: &Directory, words: &str) -> String {
    let image = fs::read_to_string(packaging("container/Containerfile")).unwrap();
    assert!(image.contains("\nENTRYPOINT [\"bailiwick-start\"]\n"));
    let mut command = Command::new(packaging("container/bailiwick-start"));
    command
        .args(words.split_whitespace())
        .current_dir(home.path());
    run(command.env("PATH", home.path()))
}

#[test]
fn it_runs_subcommands() {
    let home = directory().unwrap();
    let program = bailiwick_program().unwrap().canonicalize().unwrap();
    symlink(program, home.path().join("bailiwick")).unwrap();
    start(&home, "init shop --nodes db1 --out shop");
    assert!(home.path().join("shop/node-1/bailiwick.toml").exists());
    assert!(start(&home, "status --help").contains("--strict"));
}

#[test]
fn a_node_gets_the_socket_of_the_health_check_behind_its_file() {
    let home = directory().unwrap();
    let program = home.path().join("bailiwick");
    symlink("/bin/echo", program).unwrap();
    fs::write(home.path().join("settings"), "").unwrap();
    for (words, expected) in [
        ("", "SOCKET"),
        ("--bind 0.0.0.0", "SOCKET --bind 0.0.0.0"),
        (
            "/etc/redis.conf --port 1",
            "/etc/redis.conf SOCKET --port 1",
        ),
        ("settings", "settings SOCKET"),
    ] {
        let expected = expected.replace("SOCKET", "--unixsocket /tmp/bailiwick.sock");
        assert_eq!(start(&home, words).trim_end(), expected);
    }
}
