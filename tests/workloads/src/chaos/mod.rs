//! Real nodes under workloads and faults that one seed draws together.
//!
//! A [`Scenario`] is a set of *features*: a shape, settings, homes of keys, `workloads` and
//! `faults`. The `stage` starts its cluster. Clients of all workloads run at once, each with a
//! `Caller`, which records what it is told. Meanwhile the `nemesis` makes faults and repairs them.
//! Then the cluster has to come to rest (`checks`), each workload checks its history and data, and
//! the faults of the time have to explain every error (`excuses`).

mod caller;
mod certificates;
mod checks;
mod clock_errors;
mod context;
pub mod coverage;
mod excuses;
mod faults;
mod features;
pub mod gaps;
mod history_file;
mod nemesis;
mod restricted_user;
mod run;
mod scenario;
mod stage;
#[cfg(test)]
mod testing;
mod workloads;

pub use run::{Summary, run};
pub use scenario::{Scenario, Selection};
