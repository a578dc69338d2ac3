//! Backups that fail, are late, or leave out a group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_backup::moment::rough_span;
use bailiwick_services::backup::{BackupReport, StreamReport};

use super::{Problem, Severity};
use crate::status::snapshot::ClusterStatus;

fn reports(status: &ClusterStatus) -> impl Iterator<Item = (u64, &BackupReport)> {
    status
        .nodes
        .iter()
        .filter_map(|it| Some((it.id, it.report.as_ref()?.backup.as_ref()?)))
}

/// The best report on each stream, by title; `None` for a group that nobody reports on. A defect
/// counts even if only one node knows of it.
fn streams(status: &ClusterStatus) -> BTreeMap<String, Option<&StreamReport>> {
    let mut all = BTreeMap::from_iter(
        status
            .groups
            .iter()
            .map(|it| (format!("group {}", it.name), None)),
    );
    for stream in reports(status).flat_map(|it| &it.1.streams) {
        let best = all.entry(stream.title.clone()).or_default();
        *best = best
            .iter()
            .copied()
            .chain([stream])
            .min_by_key(|it: &&StreamReport| (it.defect.is_none(), !it.is_restorable, it.age_ms));
    }
    all
}

/// One line about the backup, if any node has one.
pub(super) fn summary(status: &ClusterStatus) -> Option<String> {
    let targets = BTreeSet::from_iter(reports(status).map(|it| &*it.1.targets));
    targets.first()?;
    let ages = streams(status)
        .into_values()
        .map(|it| it.filter(|it| it.is_restorable).map(|it| it.age_ms));
    let state = match ages
        .collect::<Option<Vec<_>>>()
        .and_then(|it| it.into_iter().max())
    {
        Some(age_ms) => format!("safe up to {} ago", span(age_ms)),
        None => "not complete".to_owned(),
    };
    Some(format!(
        "Backup: {state}, in {}",
        Vec::from_iter(targets).join(" and ")
    ))
}

pub(super) fn problems(status: &ClusterStatus) -> Vec<Problem> {
    let Some(late_ms) = reports(status).map(|it| it.1.late_after_ms).max() else {
        return Vec::new();
    };
    let mut errors = BTreeMap::<&str, (BTreeSet<&str>, BTreeSet<u64>)>::new();
    for (node, report) in reports(status) {
        for (title, error) in report
            .streams
            .iter()
            .filter_map(|it| Some((&it.title, it.failure()?)))
        {
            let (titles, nodes) = errors.entry(error).or_default();
            titles.insert(title);
            nodes.insert(node);
        }
    }
    let failures = errors.iter().map(|(error, (titles, nodes))| {
        let more = if titles.len() > 3 { " and others" } else { "" };
        let titles = Vec::from_iter(titles.iter().copied().take(3)).join(", ");
        let nodes = Vec::from_iter(nodes.iter().map(u64::to_string)).join(", ");
        Severity::Warning.says(format!(
            "The backup of {titles}{more} fails on node {nodes}: {error}."
        ))
    });
    let delays = streams(status)
        .into_iter()
        .filter_map(|(title, best)| match best {
            None if is_loading(status, &title) => None,
            None => Some(Severity::Warning.says(format!(
                "No node backs up {title}: its members are down, or lack the backup-to setting."
            ))),
            Some(it) if it.is_restorable => (it.age_ms > late_ms).then(|| {
                Severity::Warning.says(format!("The backup of {title} is {} old.", span(it.age_ms)))
            }),
            Some(it) if it.defect.is_some() => None,
            Some(_) => Some(Severity::Notice.says(format!(
                "The backup of {title} has no complete snapshot yet."
            ))),
        });
    let forks = reports(status)
        .flat_map(|it| &it.1.streams)
        .filter_map(|it| it.fork.as_ref());
    let forks = BTreeSet::from_iter(forks).into_iter().map(|fork| {
        Severity::Warning.says(format!(
            "The {fork}. If the second is correct, delete the forks folder in the target."
        ))
    });
    let loss = reports(status)
        .flat_map(|it| &it.1.streams)
        .find_map(|it| it.loss.as_ref());
    let loss = loss.map(|loss| {
        Severity::Notice.says(format!(
            "A check of the backup has found that {loss}. Earlier points in time may be lost; run \
             bailiwick backup verify, and look for a lifecycle rule."
        ))
    });
    failures.chain(forks).chain(delays).chain(loss).collect()
}

/// Whether a member of this stream's group will report on it once it is ready.
fn is_loading(status: &ClusterStatus, title: &str) -> bool {
    let groups = status.groups.iter();
    let groups = groups.filter(|it| title.strip_prefix("group ") == Some(&it.name));
    let mut members = groups.flat_map(|it| &it.members);
    members.any(|id| {
        let report = status.find_node(*id).and_then(|it| it.report.as_ref());
        report.is_some_and(|it| it.backup.is_some() && it.not_ready.is_some())
    })
}

fn span(ms: u64) -> String {
    rough_span(Duration::from_secs(ms.div_ceil(1000)))
}
