//! Host names, several addresses, and published ports.

mod names;
mod ports;

use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::Launch;

fn node(flags: &str) -> Launch {
    Launch::unsynced().unwrap().args(flags.split_whitespace())
}

fn free_port() -> u16 {
    free_address().unwrap().port()
}
