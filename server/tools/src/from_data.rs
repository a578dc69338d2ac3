//! Export from the data directory of a stopped node into an RDB file.
//!
//! One node's data is not the data of its cluster: keys of groups of which it has no group replica
//! are missing, and its copy of the others may be out of date. So this is a last resort, and the
//! report says how old each group's part is.

use std::borrow::Cow;
use std::path::Path;

use anyhow::{Context, Result};
use bailiwick_authority::authority::Authority;
use bailiwick_backup::restore::Watcher as _;
use bailiwick_control::open;
use bailiwick_group::group::StoppedNode;
use bailiwick_keyspace::rdb::ListpackForm;
use bailiwick_keyspace::slot_range::{RANGE_SLOTS, SlotRange};
use bailiwick_keyspace::{ClockOffset, Entry, TimeShift};
use bailiwick_settings::clock::now_ms;
use bailiwick_state_machine::state::State;

use super::export_file::ExportFile;
use super::progress::{Progress, size};
use super::reading::Reading;
use super::{Completion, ExportArgs};

/// Exports the node's data.
pub(super) fn run(args: &ExportArgs, data: &Path) -> Result<Completion> {
    let mut progress = Progress::start("exported");
    progress.say(&format!(
        "exporting from {} to {}",
        data.display(),
        args.file.display()
    ));
    let (node, mut reading) = (StoppedNode::open(data, None)?, Reading::start());
    let mut states = Vec::new();
    for id in node.groups() {
        states.push((id, node.state_at(id, i64::MAX, reading.tier())?));
    }
    drop(node);
    let now_ms = now_ms();
    for (group, state) in &states {
        progress.say(&format!(
            "group {group} with prefixes {}: {} keys, up to log entry {}, {} s old",
            prefixes(&state.authority),
            state.keyspace.len(),
            state.applied,
            (now_ms - shift_of(state, now_ms).time(state.time_ms)).max(0) / 1000
        ));
        let steady_ms = now_ms - shift_of(state, now_ms).0;
        let keys = (0..state.keyspace.databases()).flat_map(|it| state.keyspace.iter(it));
        if let count @ 1.. = keys.filter(|it| it.is_expired(steady_ms)).count() {
            progress.say(&format!(
                "note: keys of group {group} that have expired, and are left out: {count}"
            ));
        }
    }
    let mut out = ExportFile::create(&args.file, args.rdb_version)?;
    if let Some((_, state)) = states.first() {
        out.form = ListpackForm::of(&state.keyspace.thresholds);
    }
    // All groups have the same libraries.
    let scripts = states.first().filter(|_| args.pattern.is_none());
    let databases = states.iter().map(|(_, state)| state.keyspace.databases());
    let keys = (0..databases.max().unwrap_or(0)).flat_map(|database| {
        let present = states
            .iter()
            .filter(move |it| database < it.1.keyspace.databases());
        present.flat_map(move |it| {
            let shift = shift_of(&it.1, now_ms);
            it.1.keyspace
                .iter(database)
                .filter(move |entry| args.wants(database, entry.key()))
                .map(move |entry| (database, shifted(entry, shift)))
        })
    });
    let keys = out.write_whole(scripts.map(|it| &it.1.scripts), keys, now_ms, &mut progress)?;
    progress.say(&format!(
        "{keys} keys exported to {} ({}) in {:.1} s",
        args.file.display(),
        size(out.len as f64),
        progress.elapsed().as_secs_f64()
    ));
    let open = open::stored_prefixes(data).with_context(|| data.display().to_string())?;
    for prefix in &open {
        progress.say(&format!(
            "warning: open prefix '{}' is left out; start the node, and export with --from",
            prefix.escape_ascii()
        ));
    }
    Ok(if open.is_empty() {
        Completion::Whole
    } else {
        Completion::Partial
    })
}

/// Converts a group's times as a start after a reboot would. A clock that is behind the data is
/// ignored, because the file's reader may have a correct one.
pub(super) fn shift_of(state: &State, now_ms: i64) -> TimeShift {
    let logged = state.keyspace.clock_offset;
    let estimate = logged.after_downtime(state.time_ms, now_ms);
    TimeShift(estimate.max(logged.min(ClockOffset::ZERO)).0)
}

fn shifted(entry: Cow<'_, Entry>, shift: TimeShift) -> Cow<'_, Entry> {
    // The writer reports a value that cannot be read.
    if shift == TimeShift::ZERO || entry.load().is_err() {
        return entry;
    }
    Cow::Owned(shift.entry(&entry).into_owned())
}

/// Names the prefixes whose keys a group has.
fn prefixes(authority: &Authority) -> String {
    let owned = authority.owned().map(|(name, _)| name);
    let whole = owned.filter(|name| SlotRange::parse(name).is_none() && !authority.is_spread(name));
    let whole = whole.map(|prefix| format!("'{}'", prefix.escape_ascii()));
    let spread = authority.spread_prefixes().filter_map(|prefix| {
        let slots = authority.held_ranges(prefix).count() * usize::from(RANGE_SLOTS);
        (slots > 0).then(|| format!("'{}' ({slots} slots)", prefix.escape_ascii()))
    });
    let names = Vec::from_iter(whole.chain(spread));
    match names.is_empty() {
        true => "(none)".to_owned(),
        false => names.join(" "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_clock_step_makes_exported_expiries_early() {
        const HOUR: i64 = 3_600_000;
        for (logged, clock_lead, expected) in [
            (HOUR, HOUR, HOUR),
            (-HOUR, -HOUR, -HOUR),
            (HOUR, 0, 0),
            (-HOUR, 0, 0),
            (0, -HOUR, 0),
        ] {
            let mut state = State::empty();
            (state.time_ms, state.keyspace.clock_offset) = (9 * HOUR, ClockOffset(logged));
            assert_eq!(shift_of(&state, 9 * HOUR + clock_lead), TimeShift(expected));
        }
    }
}
