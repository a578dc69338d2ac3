//! Metrics and traces of real nodes, read by the libraries of Prometheus and OpenTelemetry; and
//! `bailiwick status`, HOTKEYS and SLOWLOG.

mod alerts;
mod clock_steps;
mod collector;
mod dashboard;
mod hotkeys;
mod lost_groups;
mod lost_leads;
mod metrics;
pub(crate) mod scrape;
mod slowlog;
mod stalls;
mod status;
mod traces;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server};
use bailiwick_workloads::libraries::{self, SCRIPTS};

/// Prepares to run a script of `clients/`.
fn python(script: &str) -> Command {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let mut command = Command::new(libraries::python_monitoring(installed).unwrap());
    command.arg("-B").arg(format!("{SCRIPTS}/{script}"));
    command
}

/// Starts a node with an HTTP port, and returns the address of that port, too.
fn start_with_http(launch: Launch) -> (Server, SocketAddr) {
    let http = free_address().unwrap();
    let launch = launch.args(["--http-port", &http.port().to_string()]);
    (launch.start().unwrap(), http)
}

/// Sends commands in one write, and checks that none fails.
#[track_caller]
fn pipeline(client: &mut Client, lines: &[&str]) {
    let requests = lines.iter().flat_map(|line| request(line.split(' ')));
    client.send(&requests.collect::<Vec<u8>>()).unwrap();
    for line in lines {
        let reply = client.read().unwrap();
        assert!(!matches!(reply, Value::Error(_)), "{line:.80}: {reply:?}");
    }
}
