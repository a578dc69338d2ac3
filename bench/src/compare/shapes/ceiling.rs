//! The rate that a shape could reach on larger machines, computed from the CPU time of each thread.
//! Pure.
//!
//! Each node is taken to have a machine of its own. The result ignores disks, networks, contention
//! for locks, and that larger batches cost less for each operation.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::procfs::ThreadTime;

/// The most threads with which a node serves the requests of other nodes.
const MOST_PROXY_THREADS: u32 = 4;

/// The CPU time of the threads of one node, by their IDs.
pub(super) type NodeThreads = BTreeMap<u32, ThreadTime>;

/// What one thread, or one pool of threads, spends on an operation.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct ThreadCost {
    /// The position of its node among those of the shape.
    node: usize,
    pub(super) thread: String,
    pub(super) ns_per_operation: f64,
}

/// A computed rate, and what sets it.
#[derive(Debug, PartialEq)]
pub(super) struct Ceiling {
    pub(super) operations_per_s: f64,
    pub(super) limit: ThreadCost,
}

/// Compares two readings of each node. The threads of a pool that grows with the cores count as one.
pub(super) fn costs_between(
    before: &[NodeThreads],
    after: &[NodeThreads],
    operations: u64,
) -> Vec<ThreadCost> {
    let mut costs: Vec<ThreadCost> = Vec::new();
    for (node, (before, after)) in before.iter().zip(after).enumerate() {
        for (id, now) in after {
            let earlier = before.get(id).map(|it| it.cpu).unwrap_or_default();
            let ns_per_operation =
                now.cpu.saturating_sub(earlier).as_nanos() as f64 / operations as f64;
            let thread = match now.name.starts_with("worker-") {
                true => "worker",
                false => &now.name,
            };
            let is_pool = pool_size(thread, u32::MAX) > 1;
            let is_its_pool =
                |it: &&mut ThreadCost| is_pool && it.node == node && it.thread == thread;
            match costs.iter_mut().find(is_its_pool) {
                Some(pool) => pool.ns_per_operation += ns_per_operation,
                None => costs.push(ThreadCost {
                    node,
                    thread: thread.to_owned(),
                    ns_per_operation,
                }),
            }
        }
    }
    costs
}

/// Makes a thread `lane` of the time that the first node's workers need beyond those of a baseline.
/// One task plans a two-phase batch and merges its replies, so that time does not spread over the workers.
/// For a joint commit, each connection does that itself.
pub(super) fn separate_lane(costs: &mut Vec<ThreadCost>, baseline: &[ThreadCost]) {
    let of_baseline = baseline.iter().filter(|it| it.thread == "worker");
    let usual: f64 = of_baseline.map(|it| it.ns_per_operation).sum();
    let is_first_pool = |it: &&mut ThreadCost| it.node == 0 && it.thread == "worker";
    if let Some(workers) = costs.iter_mut().find(is_first_pool)
        && workers.ns_per_operation > usual
    {
        let ns_per_operation = std::mem::replace(&mut workers.ns_per_operation, usual) - usual;
        let (node, thread) = (0, "lane".to_owned());
        costs.push(ThreadCost {
            node,
            thread,
            ns_per_operation,
        });
    }
}

/// The lowest rate at which a thread, a pool, or all cores of a node are fully used.
pub(super) fn ceiling(costs: &[ThreadCost], cores: u32) -> Option<Ceiling> {
    let mut totals = BTreeMap::new();
    for cost in costs {
        *totals.entry(cost.node).or_default() += cost.ns_per_operation;
    }
    let whole_nodes = totals.into_iter().map(|(node, ns_per_operation)| {
        let thread = "all cores".to_owned();
        let cost = ThreadCost {
            node,
            thread,
            ns_per_operation,
        };
        (cost, cores)
    });
    let threads = costs
        .iter()
        .map(|it| (it.clone(), pool_size(&it.thread, cores)));
    let ceilings = threads.chain(whole_nodes).map(|(limit, count)| Ceiling {
        operations_per_s: 1e9 * f64::from(count) / limit.ns_per_operation,
        limit,
    });
    ceilings.min_by(|a, b| a.operations_per_s.total_cmp(&b.operations_per_s))
}

/// The number of threads that share this work on a node with default settings.
fn pool_size(thread: &str, cores: u32) -> u32 {
    match thread {
        "worker" => cores.saturating_sub(1).max(1),
        "proxy-server" => cores.min(MOST_PROXY_THREADS),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn node(threads: &[(&str, u64)]) -> NodeThreads {
        let times = threads.iter().map(|(name, micros)| ThreadTime {
            name: (*name).to_owned(),
            cpu: Duration::from_micros(*micros),
        });
        (1..).zip(times).collect()
    }

    #[test]
    fn pools_grow_with_the_cores_until_a_single_thread_is_the_limit() {
        let before = [node(&[("worker-0", 100)]), node(&[])];
        let after = [
            node(&[("worker-0", 400), ("worker-1", 300), ("links", 20)]),
            node(&[("replica", 15), ("replica", 15)]),
        ];
        let costs = costs_between(&before, &after, 10);
        let limit = |cores| {
            let found = ceiling(&costs, cores).unwrap();
            (found.operations_per_s.round(), found.limit.thread)
        };
        assert_eq!(limit(16), (250_000.0, "worker".to_owned()));
        assert_eq!(limit(64), (500_000.0, "links".to_owned()));
        assert_eq!(limit(1).1, "all cores");
        assert_eq!(ceiling(&[], 16), None);
    }

    #[test]
    fn the_extra_work_of_batches_has_one_core() {
        let costs = |micros| costs_between(&[node(&[])], &[node(&[("worker-0", micros)])], 10);
        let mut batched = costs(100);
        separate_lane(&mut batched, &costs(60));
        let found = ceiling(&batched, 16).unwrap();
        assert_eq!(
            (found.operations_per_s, &*found.limit.thread),
            (250_000.0, "lane")
        );
    }
}
