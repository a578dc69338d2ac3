//! Simulators, which run the product's code in one thread on simulated clocks, networks and disks.
//!
//! [`cluster`] runs whole clusters, with the checkers of `bailiwick-workloads`. [`near_reads`] simulates
//! readers and their leases, and [`ring`] the ring of a cluster with thousands of nodes.
//! [`script_fuzz`] runs random Lua scripts, to find one that ends the process.

#![forbid(unsafe_code)]

pub mod cluster;
pub mod near_reads;
pub mod ring;
pub mod script_fuzz;
