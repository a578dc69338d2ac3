//! `bailiwick backup list`, `verify` and `now`; `key_history` has the rest.

use std::collections::BTreeMap;
use std::io::{self, Write as _};

use anyhow::{Result, anyhow, bail};
use bailiwick_backup::catalog::{Catalog, Spans};
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::moment::Moment;
use bailiwick_backup::retention::{RetentionHold, has_overtaken};
use bailiwick_backup::target::{Target, choose, list_text};
use bailiwick_backup::{Error as BackupError, Repository, verify};
use bailiwick_services::node_client::NodeClient;
use bailiwick_settings::clock::now_ms;
use bailiwick_settings::config::{BackupArgs, BackupPlace, NodeLogin};

use super::capture::{capture, plan_of};
use super::progress::size;
use super::reading::{Reading, age, no_common_moment, open_targets, take_targets};
use super::{Completion, key_history};

pub(super) fn run(args: &BackupArgs) -> Result<Completion> {
    match args {
        BackupArgs::List(place) => list(place),
        BackupArgs::Verify(place) => check(place),
        BackupArgs::Now(place, login) => take(place.clone(), login),
        BackupArgs::History(args) => key_history::run(args),
    }
}

fn list(place: &BackupPlace) -> Result<Completion> {
    let (catalog, mut reading) = (Catalog::read(&open_targets(place)?)?, Reading::start());
    catalog.damage().for_each(|it| reading.warn(it));
    catalog.forks.iter().for_each(|it| reading.warn(it));
    let last = show(&catalog, &catalog.spans())?;
    if let Some(mixture) = catalog.mixture(last) {
        reading.warn(mixture);
    }
    Ok(reading.completion())
}

fn check(place: &BackupPlace) -> Result<Completion> {
    let (catalog, mut reading) = (Catalog::read(&open_targets(place)?)?, Reading::start());
    let _hold = RetentionHold::take(&catalog, None, Moment(now_ms()));
    let found = verify::verify(&catalog, &mut reading)?;
    reading.progress.clear();
    found.damage.iter().for_each(|it| reading.warn(it));
    if !found.damage.is_empty() && has_overtaken(&catalog, None) {
        let note = "note: objects older than backup-keep were pruned meanwhile; verify again";
        reading.progress.say(note);
    }
    catalog.forks.iter().for_each(|it| reading.warn(it));
    let last = show(&catalog, &found.spans)?;
    if let Some(mixture) = catalog.mixture(last) {
        reading.warn(mixture);
    }
    let image = match reading.restore(&catalog, last, b"", false) {
        Err(error @ BackupError::Torn { since, .. }) => bail!(
            "{error}. {}",
            reading.advise_on_tear(&catalog, last, since, b"")
        ),
        image => image?,
    };
    let (last, keys) = (image.at, image.stored_keys().count());
    reading.progress.clear();
    print(&format!(
        "{} snapshots and {} log entries were read; {} snapshots were compared with the log before them.\n\
         {} The last good moment is {last}, with {keys} keys.\n",
        found.snapshots,
        found.entries,
        found.compared,
        if found.damage.is_empty() {
            "Nothing is damaged."
        } else {
            "The backup is DAMAGED."
        },
    ));
    Ok(reading.completion())
}

/// Prints the moments of each stream and of the whole, and returns the last of these.
fn show(catalog: &Catalog, spans: &BTreeMap<StreamId, Spans>) -> Result<Moment> {
    let clocks = catalog.clocks();
    let width = spans
        .keys()
        .map(|it| catalog.title(*it).chars().count())
        .max()
        .unwrap_or(0);
    let mut text = format!("{:width$}  {:24}  TO\n", "PART", "FROM");
    for (id, own) in spans {
        let title = catalog.title(*id);
        if own.is_empty() {
            text += &format!("{title:width$}  nothing\n");
        }
        for span in own {
            let from = Some(span.start())
                .filter(|it| it.0 > 1)
                .map_or("its creation".into(), |it| clocks.wall(*it).to_string());
            text += &format!("{title:width$}  {from:24}  {}\n", clocks.point(*span.end()));
        }
    }
    text += "\n";
    let common = catalog.common(spans);
    for (from, to) in common
        .iter()
        .map(|it| (clocks.point(*it.start()), clocks.point(*it.end())))
    {
        text += &format!(
            "Restorable from {from} to {to} ({})\n",
            age(to.wall, Moment(now_ms()))
        );
    }
    print(&text);
    common
        .last()
        .map(|it| *it.end())
        .ok_or_else(|| no_common_moment(catalog, spans))
}

fn take(mut place: BackupPlace, login: &NodeLogin) -> Result<Completion> {
    let mut client = NodeClient::log_in(login)?;
    let plan = plan_of(&mut client)?;
    plan.obstacle
        .clone()
        .map_or(Ok(()), |it| Err(anyhow!(it)))?;
    if place.targets.is_empty() {
        take_targets(&mut place, &plan)?;
    }
    let (repositories, mut reading) = (open_targets(&place)?, Reading::start());
    for reason in place.targets.iter().filter_map(Target::ambiguity) {
        reading.progress.say(&format!("note: {reason}"));
    }
    let choose =
        |rules: &[Vec<String>]| choose(&place.targets, rules).map(|it| repositories[it].clone());
    let captured = capture(&mut client, &plan, &choose, &mut reading.progress)?;
    captured
        .missing
        .iter()
        .for_each(|it| reading.warn(format_args!("left out {it}")));
    if captured.missing.len() == plan.streams.len() {
        bail!("nothing could be read");
    }
    let bytes: u64 = repositories.iter().map(Repository::written_bytes).sum();
    reading.conclude(&format!(
        "backup of {} written to {} ({}, {})",
        captured.wall,
        list_text(&place.targets),
        size(bytes as f64),
        if place.key_file.is_empty() {
            "not encrypted"
        } else {
            "encrypted"
        }
    ));
    Ok(reading.completion())
}

fn print(text: &str) {
    // A reader that closes the pipe early is not a failure.
    let _ = io::stdout().write_all(text.as_bytes());
}
