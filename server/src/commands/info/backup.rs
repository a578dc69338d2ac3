//! The section of INFO about the continuous backup.

use super::Lines;
use crate::counters;
use crate::node::Node;

pub(super) fn section(node: &Node, lines: &mut Lines) {
    let report = node.backups.report();
    lines.field("backup_enabled", u8::from(report.is_some()));
    let Some(report) = report else {
        return;
    };
    let (streams, late_ms) = (&report.streams, report.late_after_ms);
    let age_ms = streams.iter().map(|it| it.age_ms).max().unwrap_or(0);
    let error = streams.iter().find_map(|it| it.failure());
    let error = error.or(report.prune_error.as_deref());
    let status = match error {
        Some(_) => "err",
        None if streams.is_empty() => "idle",
        None if streams.iter().any(|it| !it.is_restorable) => "starting",
        None if age_ms > late_ms => "late",
        None => "ok",
    };
    lines.field("backup_status", status);
    lines.field("backup_age_ms", age_ms);
    lines.field("backup_check_age_ms", report.check_age_ms);
    let uploaded = streams.iter().filter(|it| it.is_uploader);
    let intact_ms = uploaded.map(|it| it.intact_ms).min().flatten();
    lines.field("backup_intact_ms", intact_ms.map_or(-1, u64::cast_signed));
    lines.counters(counters::backup::ALL, &report);
    lines.field(
        "backup_forks",
        streams.iter().filter(|it| it.fork.is_some()).count(),
    );
    // Clients take a value with these for a list of fields.
    let plain =
        |text: &str| text.replace(|it: char| it.is_control() || it == ',' || it == '=', " ");
    lines.field("backup_last_error", plain(error.unwrap_or_default()));
    let loss = streams.iter().find_map(|it| it.loss.as_deref());
    lines.field("backup_last_loss", plain(loss.unwrap_or_default()));
    for (at, it) in streams.iter().enumerate() {
        let (name, uploads, age_ms) = (plain(&it.title), u8::from(it.is_uploader), it.age_ms);
        let value = format_args!("name={name},uploads={uploads},age_ms={age_ms}");
        lines.field(&format!("backup_stream{at}"), value);
    }
}
