//! The review of the setup: choices that work now, and cost data or availability later. Each finding
//! is a notice of one sentence, with its remedy.

use std::collections::BTreeSet;

use bailiwick_replication::{Feature, Level};
use bailiwick_services::backup::BackupReport;

use super::{Problem, Severity, groups_have, nodes_named};
use crate::status::report::NodeReport;
use crate::status::security::CertificateMismatch;
use crate::status::snapshot::{ClusterStatus, GroupStatus};
use crate::status::text::list;

pub(super) fn problems(status: &ClusterStatus) -> Vec<Problem> {
    let findings = [
        too_few_nodes(status),
        one_zone(status),
        no_backup(status),
        differing_backup_keys(status),
    ];
    let findings = (findings.into_iter().flatten())
        .chain(rejected_files(status))
        .chain(misplaced_certificates(status));
    findings.map(|it| Severity::Notice.says(it)).collect()
}

pub(super) fn reports(status: &ClusterStatus) -> impl Iterator<Item = (u64, &NodeReport)> + Clone {
    (status.nodes.iter()).filter_map(|it| Some((it.id, it.report.as_ref()?)))
}

/// With a node to spare, `redundancy` names the commands that add it to a group.
fn too_few_nodes(status: &ClusterStatus) -> Option<String> {
    let count = status.nodes.len();
    let is_cache = reports(status).all(|(_, report)| report.disk.is_none());
    if is_cache || status.groups.iter().any(|it| it.members.len() != count) {
        return None;
    }
    let text = match count {
        1 => {
            "The data has a single copy, so losing this node loses it; start two more nodes with --join, or set up a cluster with bailiwick init."
        }
        2 => {
            "The data has only two copies, so losing either node stops requests; start a third node with --join."
        }
        _ => return None,
    };
    Some(text.to_owned())
}

fn one_zone(status: &ClusterStatus) -> Option<String> {
    let zone_of = |id: &u64| {
        let node = status.find_node(*id)?;
        Some((&node.region, node.zone.as_ref()?))
    };
    let only_zone = |group: &GroupStatus| {
        let (first, others) = group.members.split_first()?;
        let is_shared = !others.is_empty() && others.iter().all(|it| zone_of(it) == zone_of(first));
        zone_of(first).filter(|_| is_shared)
    };
    let groups = Vec::from_iter(status.groups.iter().filter(|it| only_zone(it).is_some()));
    let zones = BTreeSet::from_iter(groups.iter().filter_map(|it| only_zone(it)));
    let zones = Vec::from_iter(
        zones
            .iter()
            .map(|(region, zone)| format!("{zone} in {region}")),
    );
    (!groups.is_empty()).then(|| {
        format!(
            "{} all copies in one zone ({}), so losing it loses data; start nodes in other zones, \
             and move members there with a rule or GROUP ADD.",
            groups_have(&groups),
            list(&zones)
        )
    })
}

/// If only some nodes have a target, `backup` names the groups that are left out.
fn no_backup(status: &ClusterStatus) -> Option<String> {
    let lacks_backup = reports(status).any(|(_, it)| it.lacks_backup)
        && reports(status).all(|(_, it)| it.backup.is_none());
    lacks_backup.then(|| {
        "There is no backup, so a mistake such as FLUSHALL cannot be undone; set backup-to."
            .to_owned()
    })
}

/// A node that only stands by reads no object, so nothing else shows that it could not take over.
fn differing_backup_keys(status: &ClusterStatus) -> Option<String> {
    // Earlier versions do not report their keys.
    let reports = |level| Level(level).has(Feature::BACKUP_COORDINATION);
    let current = (status.nodes.iter()).filter(|it| it.level.is_some_and(reports));
    let keyed = current.filter_map(|it| Some((it.id, it.report.as_ref()?.backup.as_ref()?)));
    let uploads = |backup: &BackupReport| {
        (backup.streams.iter()).any(|it| it.is_uploader && it.failure().is_none())
    };
    let mut writers = keyed.clone().filter(|(_, it)| uploads(it));
    writers.find_map(|(writer, written)| {
        let used = written.key_ids.first()?;
        // A node whose uploads fail is named by `backup`.
        let lacking = keyed.clone().filter(|(_, it)| {
            it.targets == written.targets
                && !it.key_ids.contains(used)
                && it.streams.iter().all(|it| it.error.is_none())
        });
        let lacking = Vec::from_iter(lacking.map(|(id, _)| id));
        (!lacking.is_empty()).then(|| {
            format!(
                "The backup key that node {writer} uses is missing on {}, so the backup cannot \
                 continue there; give all nodes the same backup-key-file.",
                nodes_named(&lacking)
            )
        })
    })
}

fn misplaced_certificates(status: &ClusterStatus) -> impl Iterator<Item = String> {
    reports(status).filter_map(|(id, report)| {
        let (fault, remedy) = match (report.has_certificate_of, &report.certificate_mismatch) {
            (Some(owner), _) => (
                format!("for the address of node {owner}"),
                "install its own certificate and key",
            ),
            (None, Some(CertificateMismatch::LacksHost(host))) => (
                format!("that is not valid for its host {host}"),
                "correct the host in the records of bailiwick init, and renew the certificate",
            ),
            (None, Some(CertificateMismatch::OtherAuthority)) => (
                "that the ca.crt beside it has not signed".to_owned(),
                "install one from bailiwick init --renew, or if all clients have the new CA, \
                 replace ca.crt with it",
            ),
            (None, None) => return None,
        };
        Some(format!(
            "Node {id} has a certificate {fault}, so clients that verify it cannot connect; {remedy}."
        ))
    })
}

fn rejected_files(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let nodes = reports(status).filter(|(_, it)| !it.rejected_by_reload.is_empty());
    nodes.map(|(id, report)| {
        format!(
            "Node {id} has rejected its new {}, and may fail at its next start; correct the error \
             in its log, and send SIGHUP.",
            report.rejected_by_reload.join(" and ")
        )
    })
}
