//! Reads the moment that the command line asks for, or says which could be had in its place.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow};
use bailiwick_backup::catalog::{Catalog, Spans};
use bailiwick_backup::clocks::ClockHistory;
use bailiwick_backup::layout::{StreamId, Users};
use bailiwick_backup::moment::{Moment, RecoveryPoint, rough_span};
use bailiwick_backup::restore::{History as _, Image, lacks_root};
use bailiwick_backup::retention::{RetentionHold, has_overtaken};
use bailiwick_backup::{Error as BackupError, Repository, verify};
use bailiwick_runtime::Wait;
use bailiwick_services::acl;
use bailiwick_settings::clock::now_ms;
use bailiwick_settings::config::RestoreArgs;

use super::Restored;
use super::stopped::StoppedNodes;
use crate::reading::{Reading, age, no_common_moment, open_targets};

/// A moment that is this close to now may still be on its way to the target.
const UPLOAD_DELAY: Duration = Duration::from_secs(8);
/// A stream that ends this long before the root group has missed a round.
const STALL: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(250);
const IDLE_POLL: Duration = Duration::from_secs(1);

/// `cache` is a directory for downloads.
pub(super) fn read(
    args: &RestoreArgs,
    cache: Option<PathBuf>,
    reading: &mut Reading,
) -> Result<Restored> {
    if !args.from_data.is_empty() {
        let nodes = StoppedNodes::open(args, reading)?;
        let at = match args.at {
            Some(point) => point
                .exact
                .map_or_else(|| nodes.translate(point.wall, reading), Ok)?,
            None => nodes.latest(),
        };
        announce(nodes.wall_clocks().point(at), reading);
        let image = reading.restore(&nodes, at, &args.prefix, args.accepts_gaps);
        let image = image.map_err(|error| match error {
            BackupError::Torn { since, .. } => {
                let advice = reading.advise_on_tear(&nodes, at, since, &args.prefix);
                anyhow!("{error}. Nothing was restored. {advice}")
            }
            _ => nodes.explain(error),
        })?;
        note_expired(&image, reading);
        let users = match nodes.orphaned_groups().is_empty() {
            true => Users::new(),
            false => copied_users(&args.from_data, reading),
        };
        return Ok(with_users(image, users, BTreeMap::new()));
    }
    let mut repositories = open_targets(&args.backup)?;
    if let Some(cache) = cache {
        repositories
            .iter_mut()
            .for_each(|it| it.cache_in(cache.clone()));
    }
    read_backup(args, &repositories, !args.prefix.is_empty(), reading)
}

/// Only the states tell which streams a prefix needs. So with `skips_stalled`, this waits for
/// stalled streams only after a try without them has failed.
fn read_backup(
    args: &RestoreArgs,
    repositories: &[Repository],
    skips_stalled: bool,
    reading: &mut Reading,
) -> Result<Restored> {
    let (catalog, has_skipped) = await_catalog(repositories, args.at, skips_stalled, reading)?;
    catalog.damage().for_each(|it| reading.warn(it));
    let at = match args.at {
        Some(point) => point
            .exact
            .map_or_else(|| translate(&catalog, point.wall, reading), Ok)?,
        None => latest(&catalog, args.accepts_gaps, reading)?,
    };
    announce(catalog.clocks().point(at), reading);
    let _hold = RetentionHold::take(&catalog, Some(at), Moment(now_ms()));
    // Without the right to write a hold, they may be pruned while the keys are read.
    let recorded_users = catalog.users(at);
    if let Some(mixture) = catalog.mixture(at) {
        reading.warn(mixture);
    }
    for fork in &catalog.forks {
        match at > fork.until {
            true => reading.warn(fork),
            false => reading.progress.say(&format!("note: {fork}")),
        }
    }
    let image = reading.restore(
        &catalog,
        at,
        &args.prefix,
        args.accepts_gaps && !has_skipped,
    );
    if has_skipped
        && matches!(
            image,
            Err(BackupError::Uncovered(_) | BackupError::Torn { .. })
        )
    {
        return read_backup(args, repositories, false, reading);
    }
    let image = image.map_err(|error| explain(error, &catalog, at, args, reading))?;
    note_expired(&image, reading);
    let users = match recorded_users {
        Err(error) if error.is_damage() => {
            reading.warn(format_args!(
                "{error}; users that were not the whole cluster's are left out"
            ));
            Users::new()
        }
        users => users?,
    };
    Ok(with_users(image, users, catalog.node_regions()))
}

/// The newest copy of the cluster's users in these data directories.
fn copied_users(directories: &[PathBuf], reading: &mut Reading) -> Users {
    let read = |data: &PathBuf| {
        acl::USERS.stored_in(data).unwrap_or_else(|error| {
            reading.warn(format_args!("the users in {}: {error}", data.display()));
            None
        })
    };
    let newest = directories
        .iter()
        .filter_map(read)
        .max_by_key(|it| it.version);
    let users = newest.and_then(|table| acl::decode_definitions(&table.content));
    users.into_iter().flatten().collect()
}

/// The users in the root group's log are exact. Only the default user may be a node's own beside them.
fn with_users(image: Image, mut users: Users, regions: BTreeMap<u64, String>) -> Restored {
    if let Some(logged) = Some(&image.root().users)
        .filter(|it| it.exists())
        .and_then(|it| acl::decode_definitions(&it.content))
    {
        users.retain(|name, _| name == "default");
        users.extend(logged);
    }
    Restored {
        image,
        users,
        regions,
    }
}

/// Returns the moment of a wall time, and says what is uncertain about it.
fn translate(catalog: &Catalog, wall: Moment, reading: &mut Reading) -> Result<Moment> {
    let (found, clocks) = (catalog.translate(wall), catalog.clocks());
    if let Some([by_old, by_new]) = found.skipped {
        let good = catalog.common(&catalog.spans());
        let choices = [
            (found.moment, "just before the step"),
            (by_old, "if the clocks were right before it"),
            (by_new, "if they were right after it"),
        ];
        let choices = choices
            .into_iter()
            .filter(|(at, _)| good.iter().any(|it| it.contains(at)))
            .map(|(at, what)| format!("--at \"{}\" ({what})", clocks.point(at)))
            .chain(["--at latest".to_owned()]);
        return Err(anyhow!(
            "a step of the nodes' clocks skipped {wall}. Nothing was restored. Use {}",
            Vec::from_iter(choices).join(" or ")
        ));
    }
    let mut note = |text: String| reading.progress.say(&format!("note: {text}"));
    if found.is_inferred {
        note(format!(
            "the nodes' clocks were changed; {wall} is the moment that the backup lists as {}",
            clocks.wall(found.moment)
        ));
    }
    for other in found.others.iter().map(|it| clocks.point(*it)) {
        note(format!(
            "that time occurred twice, and the later one is taken; the earlier is --at \"{other}\""
        ));
    }
    if let Some((id, own)) = catalog.dissenter(found.moment) {
        note(format!(
            "the clocks of {} showed {own} then",
            catalog.title(id)
        ));
    }
    Ok(found.moment)
}

fn announce(at: RecoveryPoint, reading: &mut Reading) {
    reading.progress.say(&format!(
        "restoring the moment \"{at}\" ({})",
        age(at.wall, Moment(now_ms()))
    ));
}

/// These count as restored, yet no client will see them.
fn note_expired(image: &Image, reading: &mut Reading) {
    let count = image
        .stored_keys()
        .filter(|(_, entry, shift)| entry.is_expired(image.now.0 - shift.0))
        .count();
    if count > 0 {
        reading.progress.say(&format!(
            "note: keys that have expired since that moment: {count}. They do not reappear"
        ));
    }
}

fn without_stalled(
    mut spans: BTreeMap<StreamId, Spans>,
    lag: Duration,
) -> BTreeMap<StreamId, Spans> {
    let end = |own: &Spans| own.last().map_or(Moment(0), |it| *it.end());
    let root_end = spans.get(&StreamId::ROOT).map_or(Moment(0), end);
    spans.retain(|_, own| root_end.since(end(own)) < lag);
    spans
}

/// Also returns whether it would have waited longer without `skips_stalled`.
fn await_catalog(
    repositories: &[Repository],
    point: Option<RecoveryPoint>,
    skips_stalled: bool,
    reading: &mut Reading,
) -> Result<(Catalog, bool), BackupError> {
    let (mut wait, mut rest) = (Wait::at_most(UPLOAD_DELAY).every(POLL), Duration::ZERO);
    loop {
        let (catalog, now) = (Catalog::read(repositories)?, Moment(now_ms()));
        let at = point.map(|it| {
            it.exact
                .unwrap_or_else(|| catalog.translate(it.wall).moment)
        });
        let end_of =
            |spans: BTreeMap<StreamId, Spans>| catalog.common(&spans).last().map(|it| *it.end());
        let whole_end = end_of(catalog.spans());
        let end = match skips_stalled {
            true => end_of(without_stalled(catalog.spans(), STALL + catalog.idle_lag())),
            false => whole_end,
        };
        let delay = UPLOAD_DELAY + rest.max(catalog.rest());
        let is_near = |earlier: Moment, later: Moment| {
            later.since(earlier) < delay && earlier.since(later) < UPLOAD_DELAY
        };
        let is_recent = point.is_some_and(|it| {
            is_near(it.wall, now) || it.exact.zip(end).is_some_and(|(at, end)| is_near(end, at))
        });
        if !is_recent || end >= at {
            return Ok((catalog, is_recent && whole_end < at));
        }
        if catalog.rest() > rest {
            (wait, rest) = (Wait::at_most(delay).every(IDLE_POLL), catalog.rest());
            reading.progress.say(&format!(
                "note: the cluster was idle; waiting up to {} for its next recovery point",
                rough_span(delay)
            ));
        }
        if !wait.again() {
            return Ok((catalog, false));
        }
    }
}

fn latest(catalog: &Catalog, accepts_gaps: bool, reading: &mut Reading) -> Result<Moment> {
    let spans = catalog.spans();
    let end = |id: StreamId| Some((*spans.get(&id)?.last()?.end(), id));
    let ends = Vec::from_iter(catalog.live_groups().into_iter().filter_map(end));
    let newest = ends.iter().map(|it| it.0).max().unwrap_or_default();
    let lag = UPLOAD_DELAY + catalog.idle_lag();
    let is_current = |at: &Moment| newest.since(*at) < lag;
    // An earlier cut would leave out a whole group, or the last writes of one that has lost its head.
    let starts = ends
        .iter()
        .filter_map(|it| Some(*spans[&it.1].first()?.start()));
    let floor = starts
        .chain(catalog.damaged_end())
        .max()
        .filter(|_| accepts_gaps)
        .unwrap_or_default();
    match catalog.common(&spans).last().map(|it| *it.end()) {
        Some(at) if is_current(&at) => Ok(at.max(floor)),
        // The groups that have gone on are still cut together.
        _ if accepts_gaps => Ok(ends
            .iter()
            .map(|it| it.0)
            .filter(is_current)
            .min()
            .unwrap_or(newest)
            .max(floor)),
        Some(at) => {
            let behind = ends
                .iter()
                .min()
                .map(|it| catalog.title(it.1))
                .unwrap_or_default();
            let newest = catalog.clocks().wall(newest);
            reading.progress.say(&format!("note: the backup of {behind} ends first; others reach {newest}, which --partial takes"));
            Ok(at)
        }
        None => Err(no_common_moment(catalog, &spans)),
    }
}

fn explain(
    error: BackupError,
    catalog: &Catalog,
    at: Moment,
    args: &RestoreArgs,
    reading: &mut Reading,
) -> anyhow::Error {
    let clocks = &catalog.clocks();
    let point = clocks.point(at);
    let advice = match &error {
        BackupError::Torn { since, .. } => {
            reading.advise_on_tear(catalog, at, *since, &args.prefix)
        }
        BackupError::Damaged { .. } if has_overtaken(catalog, Some(at)) => {
            reading.progress.clear();
            return anyhow!(
                "the moment \"{point}\" became older than backup-keep and was pruned while it was read. \
                 Nothing was restored. Choose a later one, and raise backup-keep or let the restore \
                 write to the target"
            );
        }
        BackupError::Damaged { .. } => {
            reading
                .progress
                .say("damage was found; looking for the moments that are good");
            match verify::verify(catalog, reading) {
                Ok(found) => nearest(clocks, &catalog.common(&found.spans), at),
                Err(_) => "bailiwick backup verify finds the last good moment".to_owned(),
            }
        }
        BackupError::Uncovered(_) if args.accepts_gaps => {
            nearest(clocks, &catalog.spans()[&StreamId::ROOT], at)
        }
        BackupError::Uncovered(_) if lacks_root(&error) => {
            nearest(clocks, &catalog.common(&catalog.spans()), at)
        }
        BackupError::Uncovered(_) => {
            nearest(clocks, &catalog.common(&catalog.spans()), at)
                + ". --partial takes what is there"
        }
        BackupError::Target { .. } => format!("Repeat the command with --at \"{point}\""),
        BackupError::Refused(_) => return error.into(),
    };
    reading.progress.clear();
    anyhow!("{error}. Nothing was restored. {advice}")
}

fn nearest(clocks: &ClockHistory, good: &Spans, at: Moment) -> String {
    let before = good.iter().map(|it| it.end()).rfind(|it| **it < at);
    match (
        before.map(|it| clocks.point(*it)),
        good.iter()
            .map(|it| it.start())
            .find(|it| **it > at)
            .map(|it| clocks.point(*it)),
    ) {
        _ if good.iter().any(|it| it.contains(&at)) => {
            "bailiwick backup list shows the moments of each part".to_owned()
        }
        (Some(before), Some(after)) => {
            format!("The last good moment before is \"{before}\", and the next is \"{after}\"")
        }
        (Some(before), None) => format!("The last good moment is \"{before}\""),
        (None, Some(after)) => format!("The first good moment is \"{after}\""),
        (None, None) => {
            "No moment is good in all groups; if regions have targets of their own, name them all"
                .to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_waits_only_for_streams_that_keep_up_with_the_root_group() {
        let ends = [Some(9000), Some(8000), Some(1000), None];
        let spans = ends.map(|end| Vec::from_iter(end.map(|it| Moment(0)..=Moment(it))));
        let awaited = without_stalled((0..).map(StreamId::Group).zip(spans).collect(), STALL);
        assert!(awaited.into_keys().eq([0, 1].map(StreamId::Group)));
    }
}
