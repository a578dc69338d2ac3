//! [`LimitFigures`]: what a node has to say about a prefix with limits, for INFO, metrics and status.

use bailiwick_authority::policy::PrefixLimits;
use bailiwick_group::group::Group;
use serde::{Deserialize, Serialize};

use super::Node;

/// Maximum number of prefixes that are listed.
const PREFIXES_MAX: usize = 1000;

/// The figures of a prefix; with `EACH`, of all its children together.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LimitFigures {
    pub(crate) keys: u64,
    pub(crate) used_bytes: u64,
    pub(crate) evicted_keys: u64,
    /// Number of groups, or of children, that refuse to grow.
    pub(crate) full: u64,
    pub(crate) delayed_requests: u64,
    pub(crate) refused_requests: u64,
}

impl LimitFigures {
    /// Returns the sums with those of another group or node.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            used_bytes: self.used_bytes + other.used_bytes,
            evicted_keys: self.evicted_keys + other.evicted_keys,
            full: self.full + other.full,
            delayed_requests: self.delayed_requests + other.delayed_requests,
            refused_requests: self.refused_requests + other.refused_requests,
        }
    }
}

impl Node {
    /// Returns the prefixes with limits, and their figures for this node's clients and some of its groups.
    pub(crate) fn limit_figures(
        &self,
        is_meant: impl Fn(&Group) -> bool,
    ) -> Vec<(Vec<u8>, PrefixLimits, LimitFigures)> {
        let policies = self.core.policies().clone();
        let limited = policies
            .iter()
            .filter(|it| it.1.limits.memory_bytes.or(it.1.limits.ops).is_some());
        let mut rows = Vec::from_iter(limited.take(PREFIXES_MAX).map(|(prefix, policy)| {
            let counts = self.core.limits.rates.lock().counts(prefix);
            let figures = LimitFigures {
                delayed_requests: counts.delayed,
                refused_requests: counts.refused,
                ..LimitFigures::default()
            };
            (prefix.to_vec(), policy.limits, figures)
        }));
        let groups = self.core.group_replicas.all().clone();
        let groups = groups
            .values()
            .filter(|it| !policies.memory_limits().is_empty() && is_meant(it));
        for state in groups.filter_map(|it| it.glance()) {
            for (prefix, _, figures) in &mut rows {
                let usage = state.keyspace.ledger.usage(prefix);
                figures.keys += usage.keys;
                figures.used_bytes += usage.bytes;
                figures.evicted_keys += usage.evicted_keys;
                figures.full += state.keyspace.ledger.count_full(prefix);
            }
        }
        rows
    }
}
