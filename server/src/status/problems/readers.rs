//! Regions that lack the reader which a rule asks for.

use super::{Problem, Severity};
use crate::status::readers::ReaderReport;
use crate::status::snapshot::ClusterStatus;
use crate::status::text::list;

pub(super) fn problems(status: &ClusterStatus) -> impl Iterator<Item = Problem> {
    let reports = status.groups.iter().filter_map(|it| status.report_on(it));
    reports.flat_map(|group| {
        group
            .readers
            .iter()
            .filter_map(|it| of_reader(&group.name, it))
    })
}

fn of_reader(group: &str, reader: &ReaderReport) -> Option<Problem> {
    let (region, prefixes) = (&reader.region, list(&reader.prefixes));
    match (reader.node, reader.age_ms) {
        (None, _) => Some(Severity::Warning.says(format!(
            "Group {group} has no reader in {region}: no node there is reachable from it and has \
             room below maxmemory. Reads of {prefixes} go to the group."
        ))),
        (Some(node), None) => Some(Severity::Notice.says(format!(
            "Node {node} is copying {prefixes} to become the reader of {region}."
        ))),
        (Some(_), Some(_)) => None,
    }
}
