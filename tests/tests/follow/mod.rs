//! The way in from a real Redis: `stream` follows one server, `homes` does so with several groups,
//! `sharded` follows a Redis Cluster, `spread` lands in a spread prefix, `files` takes over a data
//! directory, and `switch` checks that none of this loses data. `skipped` and `dialects` use a
//! `scripted` master for the data of modules, and `compare` tests the tool of that name.

mod compare;
mod dialects;
mod files;
mod homes;
mod producers;
mod scripted;
mod sharded;
mod skipped;
mod spread;
mod stream;
mod switch;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server, wait_until};

const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];

/// A Redis server with a TCP port.
pub(crate) struct Redis {
    pub(crate) server: Server,
    port: u16,
}

impl Redis {
    pub(crate) fn start(arguments: &str) -> Self {
        let port = free_address().unwrap().port();
        let all =
            format!("--port {port} --bind 127.0.0.1 --repl-diskless-sync-delay 0 {arguments}");
        let launch = Launch::redis()
            .unwrap()
            .args(DEBUG)
            .args(all.split_whitespace());
        Self {
            server: launch.start().unwrap(),
            port,
        }
    }

    pub(crate) fn lead(&self, replica: &mut Lines) {
        assert_eq!(
            replica.call(&format!("REPLICAOF 127.0.0.1 {}", self.port)),
            "+OK"
        );
    }
}

fn node() -> Launch {
    Launch::unsynced().unwrap().args(DEBUG)
}

/// Runs commands that are separated by semicolons; none may fail.
#[track_caller]
fn run(client: &mut Lines, commands: &str) {
    for command in commands.split(';') {
        let reply = client.call(command.trim());
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
}

#[track_caller]
fn assert_refuses(client: &mut Lines, command: &str, text: &str) {
    let reply = client.call(command);
    assert!(
        reply.starts_with('-') && reply.contains(text),
        "{command}: {reply}"
    );
}

/// Waits until a replica has acknowledged everything that the master has done.
#[track_caller]
pub(crate) fn settle(master: &mut Lines) {
    master.await_text("INFO replication", "state=online");
    run(master, "PUBLISH settle now");
    wait_until("the replica acknowledges", || {
        master.call("WAIT 1 200") != ":0"
    })
    .unwrap();
}

#[track_caller]
fn assert_same(ours: &mut Lines, theirs: &mut Lines, commands: &str) {
    for command in commands.split(';').map(str::trim) {
        assert_eq!(ours.call(command), theirs.call(command), "{command}");
    }
}
