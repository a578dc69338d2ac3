//! Counters of the continuous backup.

use bailiwick_services::backup::BackupReport;

use super::Counter;

pub(crate) static ALL: &[Counter<BackupReport>] =
    &[
        Counter::new("backup_written_bytes", |it: &BackupReport| it.written_bytes).metric(
            "bailiwick_backup_written_bytes_total",
            "Bytes that this node has written to the targets.",
        ),
    ];
