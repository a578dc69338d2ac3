//! Figures about the continuous backup.

use bailiwick_services::backup::StreamReport;
use bailiwick_settings::config::Storage;

use super::exposition::{Exposition, Metric};
use crate::counters;
use crate::node::Node;

static STREAMS: &[Metric<StreamReport>] = &[
    (
        "bailiwick_backup_age_seconds",
        "Age of the last moment to which a group or open prefix can be restored; 0 while the cluster is idle; before the first, time since its backup began.",
        |it| Some(it.age_ms as f64 / 1000.0),
    ),
    (
        "bailiwick_backup_failing",
        "1 while this node tries to upload it, and cannot, or finds that it could not be restored.",
        |it| Some(it.failure().is_some().into()),
    ),
    (
        "bailiwick_backup_forked",
        "1 while the target has two histories of it.",
        |it| Some(it.fork.is_some().into()),
    ),
    (
        "bailiwick_backup_damaged",
        "1 if the target has lost an object of it that earlier moments may need.",
        |it| Some(it.loss.is_some().into()),
    ),
];

static SETUP: &[Metric<Node>] = &[(
    "bailiwick_backup_configured",
    "1 if the node has a backup-to; absent with storage memory, unless it has one.",
    |node| {
        let settings = node.settings.load();
        let has_target = !settings.backup.targets.is_empty();
        (has_target || settings.storage != Storage::Memory).then_some(has_target.into())
    },
)];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    out.table(SETUP, node);
    if let Some(report) = node.backups.report() {
        let streams = report
            .streams
            .iter()
            .map(|it| (it.title.clone(), it.clone()));
        out.table_by("stream", STREAMS, &Vec::from_iter(streams));
        out.counters(counters::backup::ALL, &*report);
    }
}
