//! Client libraries as their users have them: redis-py, ioredis and node-redis, at the versions
//! pinned in `clients/`, each in RESP2 and RESP3. redis-rs has its own file, since it is a
//! dependency of these tests.
//!
//! The libraries are installed below Cargo's directory for test files, once per version.

use std::path::Path;
use std::process::Command;

use bailiwick_harness::server::{Launch, Server};
use bailiwick_workloads::libraries::{self, SCRIPTS, run};

/// Directory in which libraries are installed.
const INSTALLED: &str = env!("CARGO_TARGET_TMPDIR");

/// This runs long before the tests of the frameworks, which would all wait for the installation.
#[test]
fn the_pinned_frameworks_can_be_installed() {
    libraries::python_frameworks(Path::new(INSTALLED)).unwrap();
}

#[test]
fn redis_py_works() {
    let python = libraries::python(Path::new(INSTALLED)).unwrap();
    let server = start();
    for protocol in ["2", "3"] {
        let mut command = Command::new(&python);
        command.arg("-B").arg(format!("{SCRIPTS}/redis_py.py"));
        run(command.args([&server.port().to_string(), protocol])).unwrap();
    }
}

#[test]
fn ioredis_works() {
    let directory = libraries::node(Path::new(INSTALLED)).unwrap();
    let server = start();
    for protocol in ["2", "3"] {
        let mut command = Command::new("node");
        command
            .current_dir(&directory)
            .arg(format!("{SCRIPTS}/ioredis.mjs"));
        run(command.args([&server.port().to_string(), protocol])).unwrap();
    }
}

#[test]
fn node_redis_works() {
    let directory = libraries::node(Path::new(INSTALLED)).unwrap();
    let server = start();
    for protocol in ["2", "3"] {
        let mut command = Command::new("node");
        command
            .current_dir(&directory)
            .arg(format!("{SCRIPTS}/node_redis.mjs"));
        run(command.args([&server.port().to_string(), protocol])).unwrap();
    }
}

fn start() -> Server {
    Launch::bailiwick()
        .unwrap()
        .args(["--fsync", "never"])
        .start()
        .unwrap()
}
