//! The rules of prefixes in the status, each with its readers and the use of its limits.

use std::collections::BTreeMap;

use bailiwick_authority::policy::Policy;
use serde::{Deserialize, Serialize};

use super::report::PREFIXES_MAX;
use super::snapshot::ClusterStatus;
use super::text::{prefix_id, prefix_name, size};
use crate::node::Node;
use crate::node::limit_figures::LimitFigures;

/// Number of full prefixes that are named.
pub(super) const FULL_PREFIXES_MAX: usize = 10;

/// A prefix with rules of its own.
#[derive(Serialize, Deserialize)]
pub(crate) struct PolicyStatus {
    /// Its bytes in base64.
    pub(crate) id: String,
    /// Its bytes for people.
    pub(crate) name: String,
    /// The options of `PREFIX SET` that set its rules.
    pub(crate) policy: String,
    pub(crate) readers: Vec<ReaderStatus>,
    /// The sums over all nodes; `None` without limits.
    #[serde(default)]
    pub(crate) limits: Option<LimitFigures>,
    /// The same for people.
    #[serde(default)]
    pub(crate) usage: String,
}

/// The reader of one group in one region.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReaderStatus {
    pub(crate) region: String,
    pub(crate) group: String,
    /// `None` if no node of the region can be the reader.
    pub(crate) node: Option<u64>,
    /// `None` while the keys are being copied.
    pub(crate) age_ms: Option<u64>,
}

/// Lists the first policies, with the readers that the leaders of groups have reported.
pub(super) fn of(node: &Node, status: &ClusterStatus) -> Vec<PolicyStatus> {
    let describe = |(prefix, policy): (&[u8], &Policy)| {
        let name = prefix_name(prefix);
        let regions = policy.readers.as_ref().map(|it| &it.regions);
        let id = prefix_id(prefix);
        let reported = status
            .nodes
            .iter()
            .filter_map(|it| it.report.as_ref()?.limits.get(&id));
        let limits = reported.copied().reduce(LimitFigures::plus);
        PolicyStatus {
            id,
            limits,
            usage: limits.map_or_else(String::new, |it| usage(policy, it)),
            policy: policy.to_string(),
            readers: regions.map_or_else(Vec::new, |it| readers(status, &name, it)),
            name,
        }
    };
    let policies = node.core.policies();
    policies.iter().take(PREFIXES_MAX).map(describe).collect()
}

/// The first that are full in the groups which this node leads, and one more if there are more.
pub(super) fn full_prefixes(node: &Node) -> BTreeMap<String, String> {
    let (groups, mut full) = (node.core.group_replicas.all().clone(), BTreeMap::new());
    let has_limits = !node.core.policies().memory_limits().is_empty();
    let led = groups
        .values()
        .filter(|it| has_limits && it.standing().leads());
    for state in led.filter_map(|it| it.glance()) {
        for (name, _) in state
            .keyspace
            .ledger
            .full()
            .iter()
            .take(FULL_PREFIXES_MAX + 1 - full.len())
        {
            let is_disk = state.authority.policies().is_maxdisk(name);
            full.insert(
                prefix_name(name),
                if is_disk { "MAXDISK" } else { "MAXMEMORY" }.to_owned(),
            );
        }
    }
    full
}

fn usage(policy: &Policy, it: LimitFigures) -> String {
    let memory = policy
        .limits
        .memory_bytes
        .map(|_| format!("{}, {} evicted", size(it.used_bytes), it.evicted_keys));
    let ops = policy.limits.ops.map(|_| {
        format!(
            "{} delayed, {} refused",
            it.delayed_requests, it.refused_requests
        )
    });
    Vec::from_iter(memory.into_iter().chain(ops)).join(", ")
}

fn readers(status: &ClusterStatus, name: &str, regions: &[String]) -> Vec<ReaderStatus> {
    let reports = status.groups.iter().filter_map(|it| status.report_on(it));
    let all = reports.flat_map(|group| group.readers.iter().map(move |it| (group, it)));
    // A reader names only the shortest of nested prefixes that it holds alike.
    let is_related = |held: &String| held.starts_with(name) || name.starts_with(held);
    let own =
        all.filter(|(_, it)| regions.contains(&it.region) && it.prefixes.iter().any(is_related));
    own.map(|(group, reader)| ReaderStatus {
        region: reader.region.clone(),
        group: group.name.clone(),
        node: reader.node,
        age_ms: reader.age_ms,
    })
    .collect()
}
