//! Servers as separate processes, with the clients, networks and disks that tests and benchmarks
//! need around them.
//!
//! [`server`] starts Bailiwick and Redis, [`cluster`] several nodes, with a network between them
//! ([`relay`]) and disks ([`disk`], [`slow_disk`]) that can be made to fail, and [`regions`] clusters
//! of several regions. [`client`] speaks the protocol, [`lines`] does so in lines of text, and
//! [`slots`] as a cluster client.
//! [`cores`] limits the tests that compute, [`seeds`] chooses the seeds of random tests, and
//! [`mutation`] fuzzes parsers. [`power_cut`] models what a disk keeps without syncs.
//! [`transfers`] runs each kind of bulk transfer over narrow lines. [`certificates`] serve TLS.
//!
//! This crate knows the `bailiwick` program only from outside: its arguments, files, output and
//! protocol. So it does not depend on the crates of the server, and is built without them.
//!
//! Nothing here uses a fixed port ([`ports`]), and nothing outlives its test: servers are killed on
//! drop, and by the kernel if the test itself is killed ([`child`]). Deadlines are generous and only
//! detect a hang.

mod bandwidth;
pub mod certificates;
pub mod child;
pub mod client;
pub mod cluster;
pub mod cores;
pub mod disk;
pub mod lines;
pub mod mutation;
pub mod name_server;
pub mod ports;
pub mod power_cut;
mod preload;
pub mod regions;
pub mod relay;
pub mod seeds;
pub mod server;
pub mod slots;
pub mod slow_disk;
mod tap;
pub mod thread_limit;
pub mod transfers;
pub mod unsynced_log;
pub mod wrong_clock;
