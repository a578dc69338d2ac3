//! Workloads and checkers of the system tests and simulators. Servers are started by `bailiwick-harness`.
//!
//! [`differential`] runs random commands on Bailiwick and on Redis side by side, [`blocking`] does
//! so with clients that wait for keys, and [`kill`] ends the node under load and checks what it has
//! kept. An [`audience`] of connections records pushed messages, and [`caching`] clients keep
//! copies of what they read.
//!
//! The clients of [`counting`], and those of [`queueing`], which wait for keys, notice any error
//! that faults cause. [`chaos`] runs many workloads under faults, all drawn from one seed, and
//! [`moving`] moves keys between regions under load. Both record what clients of `registers` saw
//! ([`history`]) and have it checked ([`linearizability`]).
//! The tests themselves are in `tests/tests/`; long runs of five of these are separate programs, in `bin/`.
//!
//! The clients of [`transacting`] use keys of several groups at once, in the simulator and in
//! [`chaos`], and [`serializability`] checks their history. [`pressure`] checks the bounds of memory
//! and disk under one trouble after the other.
//!
//! [`libraries`] installs client libraries and frameworks of other languages, and the server of
//! [`s3`], which [`narrow_upload`] puts behind a slow line. No test measures speed.

pub mod audience;
pub mod blocking;
pub mod caching;
pub mod chaos;
pub mod counting;
pub mod differential;
pub mod history;
pub mod kill;
pub mod libraries;
pub mod linearizability;
pub mod moving;
pub mod narrow_upload;
pub mod pressure;
pub mod queueing;
mod registers;
pub mod s3;
pub mod serializability;
pub mod transacting;
