//! The HTTP port: REST, users, limits, and the console in a browser.

mod access;
mod browser;
pub(crate) mod client;
mod documents;
mod health;
mod keys;
mod limits;
mod upstash;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server};
use bailiwick_workloads::libraries::{self, SCRIPTS};

/// Directory for libraries and screenshots.
const SCRATCH: &str = env!("CARGO_TARGET_TMPDIR");

/// Starts a node, and returns it with the address of its HTTP port.
pub(crate) fn start(arguments: &[&str]) -> (Server, SocketAddr) {
    for _ in 0..8 {
        let address = free_address().unwrap();
        let launch = Launch::unsynced().unwrap().args(arguments);
        match launch
            .args(["--http-port", &address.port().to_string()])
            .start()
        {
            // Another process was faster.
            Err(error) if format!("{error:#}").contains("in use") => {}
            started => return (started.unwrap(), address),
        }
    }
    panic!("there is no free port");
}

/// Starts three nodes with HTTP ports.
fn start_cluster() -> Cluster {
    let mut options = Options::direct(3).with("--fsync", "never");
    options.http = true;
    Cluster::start(&options).unwrap()
}

/// Returns the command that runs a script of `clients/`.
fn script(name: &str) -> Command {
    let mut command = Command::new("node");
    command.current_dir(libraries::node(Path::new(SCRATCH)).unwrap());
    command.arg(format!("{SCRIPTS}/{name}"));
    command
}
