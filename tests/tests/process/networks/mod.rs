//! Host names, several addresses, and published ports.

mod names;
mod ports;

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server, wait_until};

fn node(flags: &str) -> Launch {
    Launch::unsynced().unwrap().args(flags.split_whitespace())
}

fn free_port() -> u16 {
    free_address().unwrap().port()
}

#[track_caller]
fn await_reply(server: &Server, line: &str, text: &str) {
    let mut client = server.lines();
    let waited = wait_until(text, || client.call(line).contains(text));
    assert!(waited.is_ok(), "no {text} in {}", client.call(line));
}
