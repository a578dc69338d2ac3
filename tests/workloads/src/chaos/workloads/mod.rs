//! Workloads that run side by side. Each is one file, and has keys of its own.

mod backups;
mod caching;
mod churn;
mod comparison;
mod consumer_groups;
mod expiry;
mod feeds;
mod following;
mod functions;
mod isolation;
mod json;
mod locks;
mod messages;
mod near_reads;
mod open_prefixes;
mod pages;
mod queues;
mod quotas;
mod registers;
mod residency;
mod support;
mod transactions;

use anyhow::Result;
use fastrand::Rng;

use super::caller::Caller;
use super::context::Context;
use super::features::Shape;

pub(super) use support::is_relapse_of_released;

pub(super) const WORKLOADS: &[WorkloadKind] = &[
    // The snapshot of a master would erase what others have set up.
    following::KIND,
    following::REPLICA_KIND,
    backups::KIND,
    caching::KIND,
    churn::KIND,
    comparison::KIND,
    consumer_groups::KIND,
    expiry::KIND,
    feeds::KIND,
    functions::KIND,
    isolation::KIND,
    json::KIND,
    locks::KIND,
    messages::KIND,
    near_reads::KIND,
    open_prefixes::KIND,
    pages::KIND,
    queues::KIND,
    quotas::KIND,
    registers::KIND,
    residency::KIND,
    transactions::KIND,
];

pub(super) struct WorkloadKind {
    pub name: &'static str,
    pub fits: fn(&Shape) -> bool,
    /// Runs on a healthy cluster, before any client.
    pub set_up: fn(&Context, &mut Rng) -> Result<Box<dyn Workload>>,
}

pub(super) trait Workload: Send + Sync {
    /// The node of each client.
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, 3, rng)
    }

    /// Does a client's next piece of work, which must not wait long for its own sake. Returns whether
    /// something was done or checked, and an error for a wrong reply.
    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool>;

    /// Checks history and data, once the clients have stopped and the cluster is at rest.
    fn check(&self, context: &Context) -> Result<()>;
}

/// Returns this many nodes, which differ as far as possible.
fn some_nodes(shape: &Shape, count: usize, rng: &mut Rng) -> Vec<u32> {
    let mut nodes = Vec::from_iter(shape.nodes());
    rng.shuffle(&mut nodes);
    nodes.into_iter().cycle().take(count).collect()
}

fn pick<'i, T>(items: &'i [T], rng: &mut Rng) -> &'i T {
    &items[rng.usize(..items.len())]
}
