//! Export from the data directory of a stopped node into an RDB file.
//!
//! One node's data is not the data of its cluster: keys of groups of which it has no group replica
//! are missing, and its copy of the others may be out of date. So this is a last resort, and the
//! report says how old each group's part is.

use std::path::Path;

use bailiwick_cluster::group::read_states;
use bailiwick_cluster::open;
use bailiwick_keyspace::Entry;
use bailiwick_keyspace::rdb;
use bailiwick_keyspace::rdb::file::put;
use bailiwick_keyspace::slot_range::{RANGE_SLOTS, SlotRange};
use bailiwick_state_machine::authority::Authority;
use bailiwick_state_machine::commands::{dump_libraries, matches_pattern};

use super::export_file::{ExportFile, put_head};
use super::progress::{Progress, size};
use super::{Completion, Error, ExportArgs};
use crate::clock::now_ms;

/// Exports the node's data.
pub(super) fn run(args: &ExportArgs, data: &Path) -> Result<Completion, Error> {
    let mut progress = Progress::start("exported");
    progress.say(&format!(
        "exporting from {} to {}",
        data.display(),
        args.file.display()
    ));
    let states = read_states(data).map_err(|error| Error::Data(Box::new(error)))?;
    let now_ms = now_ms();
    for (group, state) in &states {
        progress.say(&format!(
            "group {group} with prefixes {}: {} keys, up to log entry {}, {} s old",
            prefixes(&state.authority),
            state.keyspace.len(),
            state.applied,
            (now_ms - state.time_ms).max(0) / 1000
        ));
    }
    let mut out = ExportFile::create(&args.file, args.rdb_version)?;
    put_head(&mut out)?;
    if args.pattern.is_none()
        && let Some((_, state)) = states.first()
    {
        // All groups have the same libraries.
        let dump = dump_libraries(&state.scripts);
        let libraries = rdb::without_footer(&dump).unwrap_or_default();
        out.write(libraries)?;
    }
    let databases = states.iter().map(|(_, state)| state.keyspace.databases());
    let mut keys = 0;
    for database in 0..databases.max().unwrap_or(0) {
        if !args.databases.is_empty() && !args.databases.contains(&(database as u64)) {
            continue;
        }
        let is_wanted = |entry: &&Entry| {
            let pattern = args.pattern.as_deref();
            !entry.is_expired(now_ms)
                && pattern.is_none_or(|pattern| matches_pattern(pattern.as_bytes(), entry.key()))
        };
        let present = states
            .iter()
            .filter(|(_, state)| database < state.keyspace.databases());
        let entries = present.flat_map(|(_, state)| state.keyspace.iter(database));
        let mut has_keys = false;
        for entry in entries.filter(is_wanted) {
            let mut bytes = Vec::new();
            if !std::mem::replace(&mut has_keys, true) {
                put::select(database as u64, &mut bytes);
            }
            let value = out.value_of(entry, now_ms);
            put::entry(entry.key(), &value, entry.expires_at_ms(), &mut bytes);
            out.write(&bytes)?;
            keys += 1;
            progress.show(keys, out.len, None);
        }
    }
    let len = out.finish()?;
    progress.say(&format!(
        "{keys} keys exported to {} ({}) in {:.1} s",
        args.file.display(),
        size(len as f64),
        progress.elapsed().as_secs_f64()
    ));
    let open = open::stored_prefixes(data).map_err(Error::file(data))?;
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
