//! Network settings that work now, but will cause an outage after the next failure.

use std::collections::BTreeMap;

use super::{Problem, Severity};
use crate::status::snapshot::{ClusterStatus, GroupStatus};

pub(super) fn problems(status: &ClusterStatus) -> Vec<Problem> {
    let reports = status.nodes.iter().filter_map(|it| it.report.as_ref());
    let errors = BTreeMap::from_iter(reports.flat_map(|it| &it.address_errors));
    let addresses = errors.into_iter().map(|(node, error)| {
        format!(
            "Node {node} cannot be reached at its new peer address ({error}). Its links use the \
             previous address, and cannot be reopened. Check the address that it advertises."
        )
    });
    let periods = status
        .groups
        .iter()
        .find_map(|it| differing_periods(status, it));
    addresses
        .chain(periods)
        .map(|it| Severity::Notice.says(it))
        .collect()
}

fn differing_periods(status: &ClusterStatus, group: &GroupStatus) -> Option<String> {
    let members = status
        .nodes
        .iter()
        .filter(|it| group.members.contains(&it.id));
    let periods =
        members.filter_map(|it| Some((it.report.as_ref()?.fixed_election_period_ms?, it.id)));
    let ((shortest_ms, _), (longest_ms, node)) = (periods.clone().min()?, periods.max()?);
    (shortest_ms != longest_ms).then(|| format!(
"Node {node} has an election-period of {longest_ms} ms, unlike other members of group {}. \
             This can delay a failover. Remove the setting, or use the same value on all nodes.", group.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::report::NodeReport;
    use crate::status::snapshot::NodeStatus;

    fn notices(reports: [NodeReport; 2]) -> Vec<String> {
        let node = |(id, report)| NodeStatus {
            id,
            report: Some(report),
            ..NodeStatus::default()
        };
        let status = ClusterStatus {
            nodes: (1..).zip(reports).map(node).collect(),
            groups: vec![GroupStatus {
                members: vec![1, 2],
                ..GroupStatus::default()
            }],
            ..ClusterStatus::default()
        };
        problems(&status).into_iter().map(|it| it.text).collect()
    }

    fn with_period(period_ms: Option<u64>) -> NodeReport {
        let mut report = NodeReport::default();
        report.fixed_election_period_ms = period_ms;
        report
    }

    #[test]
    fn only_periods_that_are_known_to_differ_are_reported() {
        for other in [None, Some(3000)] {
            assert!(notices([other, Some(3000)].map(with_period)).is_empty());
        }
        let found = notices([Some(0), Some(3000)].map(with_period));
        assert!(found[0].starts_with("Node 2 has an election-period of 3000 ms"));
    }

    #[test]
    fn a_wrong_address_is_reported_once() {
        let mut reports = [None, None].map(with_period);
        for report in &mut reports {
            report.address_errors.insert(3, "db3:1: refused".to_owned());
        }
        let found = notices(reports);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("Node 3 ") && found[0].contains("db3:1"));
    }
}
