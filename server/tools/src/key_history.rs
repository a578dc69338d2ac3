//! `bailiwick backup history`.

use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::{Result, ensure};
use bailiwick_backup::catalog::Catalog;
use bailiwick_backup::history::{HistoryQuery, history};
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::moment::Moment;
use bailiwick_backup::retention::RetentionHold;
use bailiwick_backup::{Error as BackupError, Repository};
use bailiwick_runtime::Wait;
use bailiwick_services::node_client::NodeClient;
use bailiwick_services::words::shown_word;
use bailiwick_settings::clock::now_ms;
use bailiwick_settings::config::HistoryArgs;
use bailiwick_state_machine::state::{ChangeCause, PastChange};
use serde::Serialize;

use super::capture::plan_of;
use super::reading::{Reading, open_targets, take_targets};
use super::{Completion, shell_word};

/// Time that a change which has just been made gets to reach the backup, and the interval between looks.
const UPLOAD_DELAY: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(250);

/// A change as it is printed. Fields may be added, but not changed or removed: users' scripts read them.
#[derive(Serialize)]
struct ChangeLine {
    time: String,
    database: usize,
    events: Vec<String>,
    command: String,
    /// It was one of them; empty if the log does not say.
    users: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// The last moment before it.
    restore_at: String,
}

pub(super) fn run(args: &HistoryArgs) -> Result<Completion> {
    let (mut place, mut database) = (args.backup.clone(), None);
    if place.targets.is_empty() {
        let plan = plan_of(&mut NodeClient::log_in(&args.node)?)?;
        take_targets(&mut place, &plan)?;
        database = Some(plan.database);
    }
    let (catalog, mut reading) = (current_catalog(&open_targets(&place)?)?, Reading::start());
    let _hold = RetentionHold::take(&catalog, None, Moment(now_ms()));
    let query = HistoryQuery {
        key: &args.key,
        since: args
            .since
            .map_or(Moment(0), |it| catalog.translate(it).moment),
        count: args.count,
        keeps_values: args.shows_values,
    };
    let past = history(&catalog, &query, &mut reading)?;
    reading.progress.clear();
    ensure!(
        database
            .zip(past.database)
            .is_none_or(|(own, found)| own == found),
        "the node's backup-to has the backup of another database; to read that, name it after the key"
    );
    let clocks = catalog.clocks();
    let lines = Vec::from_iter(past.changes.into_iter().map(|(moment, change)| {
        let before = clocks.point(Moment(moment.0 - 1));
        ChangeLine::new(change, clocks.wall(moment).to_string(), before.to_string())
    }));
    let text = lines.iter().map(|line| match args.is_json {
        true => serde_json::to_string(line).expect("it has only text and numbers") + "\n",
        false => line.describe(),
    });
    // A reader that closes the pipe early is not a failure.
    let _ = io::stdout().write_all(String::from_iter(text).as_bytes());

    (catalog.damage().chain(&past.damage)).for_each(|it| reading.warn(it));
    catalog.forks.iter().for_each(|it| reading.warn(it));
    if past.is_open {
        reading.warn("the key is in an open prefix, whose writes have no history");
    }
    say_what_is_covered(&catalog, query.since, &mut reading);
    let advice = match (lines.last(), past.left_out) {
        (None, 0) => "the key was not changed in that time".to_owned(),
        (Some(last), 0) if last.events == ["expired"] => {
            "the key has expired, and no restore brings it back".to_owned()
        }
        (Some(last), 0) => format!(
            "to undo the last change, use bailiwick restore with --single-key {} --at \"{}\"",
            shell_word(&args.key),
            last.restore_at
        ),
        (_, left_out) => format!("{left_out} earlier changes are left out; see --count"),
    };
    reading.progress.say(&advice);
    Ok(reading.completion())
}

fn current_catalog(repositories: &[Repository]) -> Result<Catalog, BackupError> {
    let (now, wait) = (Moment(now_ms()), Wait::at_most(UPLOAD_DELAY).every(POLL));
    loop {
        let catalog = Catalog::read(repositories)?;
        let end = catalog.common(&catalog.spans()).last().map(|it| *it.end());
        if end >= Some(catalog.translate(now).moment) || !wait.again() {
            return Ok(catalog);
        }
    }
}

/// A list without a change says something only about the time that the logs cover.
fn say_what_is_covered(catalog: &Catalog, since: Moment, reading: &mut Reading) {
    let (mut spans, clocks) = (catalog.spans(), catalog.clocks());
    spans.retain(|id, _| matches!(id, StreamId::Group(_)));
    let common = catalog.common(&spans).into_iter();
    let covered = Vec::from_iter(common.filter(|it| *it.end() >= since).map(|span| {
        let (from, to) = (since.max(*span.start()), *span.end());
        format!("from {} to {}", clocks.wall(from), clocks.wall(to))
    }));
    match covered.is_empty() {
        true => {
            reading.warn("the backup has no such time of all groups; see bailiwick backup list")
        }
        false => {
            (reading.progress).say(&format!("the list is complete {}", covered.join(", and ")))
        }
    }
}

impl ChangeLine {
    fn new(change: PastChange, time: String, restore_at: String) -> Self {
        let command = match &change.cause {
            ChangeCause::Command(words) => {
                let mut words = Vec::from_iter(words.iter().map(|it| shown_word(it)));
                // The table names a subcommand `XGROUP|CREATE`.
                words[0] = words[0].replace('|', " ");
                words.join(" ")
            }
            ChangeCause::Transaction => "EXEC".to_owned(),
            ChangeCause::AcrossGroups => "(across groups)".to_owned(),
            ChangeCause::Node => "(server)".to_owned(),
        };
        Self {
            time,
            database: change.database,
            users: change.users.iter().map(shown_word).collect(),
            value: change.value.as_deref().map(shown_word),
            events: change.events,
            command,
            restore_at,
        }
    }

    fn describe(&self) -> String {
        let (time, database, events) = (&self.time, self.database, self.events.join(","));
        let mut line = format!("{time}  db {database}  {events:8}  {}", self.command);
        line.extend((!self.users.is_empty()).then(|| format!("  by {}", self.users.join(" or "))));
        line.extend(self.value.as_ref().map(|it| format!("  -> {it}")));
        line + "\n"
    }
}
