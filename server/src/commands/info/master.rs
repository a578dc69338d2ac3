//! INFO replication and ROLE of a node that follows Redis.
//!
//! Redis's fields describe one master. With several, they show one whose link is not up, if there
//! is any, so that a check of `master_link_status` covers all.

use bailiwick_frame::Encoder;
use bailiwick_services::follow::{LinkPhase, MasterStatus};

use super::{Lines, ratio};

/// Returns the master that stands for all.
pub(crate) fn shown(masters: &[MasterStatus]) -> Option<&MasterStatus> {
    masters
        .iter()
        .min_by_key(|it| (it.phase == LinkPhase::Connected, it.error.is_empty()))
}

pub(super) fn write_role(master: &MasterStatus, out: &mut Encoder<'_>) {
    out.array(5);
    out.bulk(b"slave");
    out.bulk(master.address.host().as_bytes());
    out.integer(master.address.port().into());
    out.bulk(master.phase.name().as_bytes());
    out.integer(match master.phase {
        LinkPhase::Connected => master.offset as i64,
        _ => -1,
    });
}

pub(super) fn write_fields(master: &MasterStatus, is_read_only: bool, lines: &mut Lines) {
    let is_up = master.phase == LinkPhase::Connected;
    let silent_s = master
        .heard_at
        .map_or(-1, |at| at.elapsed().as_secs() as i64);
    lines.field("role", "slave");
    lines.field("master_host", master.address.host());
    lines.field("master_port", master.address.port());
    lines.field("master_link_status", if is_up { "up" } else { "down" });
    lines.field(
        "master_last_io_seconds_ago",
        if is_up { silent_s.max(0) } else { -1 },
    );
    lines.field(
        "master_sync_in_progress",
        u8::from(master.phase == LinkPhase::Sync),
    );
    lines.field("slave_read_repl_offset", master.offset);
    lines.field("slave_repl_offset", master.offset);
    if master.phase == LinkPhase::Sync {
        let (total, read) = (master.sync_total_bytes.unwrap_or(0), master.sync_read_bytes);
        lines.field("master_sync_total_bytes", total);
        lines.field("master_sync_read_bytes", read);
        lines.field("master_sync_left_bytes", total.saturating_sub(read));
        lines.field(
            "master_sync_perc",
            format_args!("{:.2}", ratio(read, total) * 100.0),
        );
    }
    if !is_up {
        lines.field("master_link_down_since_seconds", silent_s);
    }
    // A Sentinel that watches the master shall not decide when applications switch.
    lines.field("slave_priority", 0);
    lines.field("slave_read_only", u8::from(is_read_only));
    lines.field("replica_announced", 1);
    lines.field(
        "master_last_error",
        master.error.replace(char::is_control, " "),
    );
}

pub(super) fn write_all(masters: &[MasterStatus], lines: &mut Lines) {
    lines.field(
        "master_failed_commands",
        masters.iter().map(|it| it.failed).sum::<u64>(),
    );
    lines.field(
        "master_skipped_values",
        masters.iter().map(|it| it.skipped).sum::<u64>(),
    );
    lines.field(
        "master_stale_keys",
        masters.iter().map(|it| it.stale).sum::<usize>(),
    );
    lines.field("followed_masters", masters.len());
    for (number, master) in masters.iter().enumerate() {
        let (host, port) = (master.address.host(), master.address.port());
        let (state, offset) = (master.phase.name(), master.offset);
        lines.field(
            &format!("master{number}"),
            format_args!("ip={host},port={port},state={state},offset={offset}"),
        );
    }
}
