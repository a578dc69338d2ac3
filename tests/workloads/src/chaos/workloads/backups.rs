//! A continuous backup, which is restored during the faults and after them.
//!
//! Each writer increments a counter in every home in one transaction. At any moment that the backup
//! calls restorable, these are equal, and count what was acknowledged before and nothing sent later.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicI64, Ordering};

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::child::die_with_this_thread;
use bailiwick_harness::client::Client;
use bailiwick_harness::cluster::field;
use bailiwick_harness::server::{Launch, bailiwick_program};
use fastrand::Rng;
use parking_lot::Mutex;

use super::{Caller, Context, Shape, Workload, WorkloadKind, open_prefixes, residency, some_nodes};
use crate::chaos::clock_errors::now_ms;
use crate::chaos::context::PATIENCE;
use crate::chaos::features::S3;
use crate::s3::{self, S3Server};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "backups",
    fits: |_| true,
    set_up,
};

const WRITERS: usize = 2;
/// Long enough for the disk tier.
const PADDING_BYTES: usize = 600;
/// How far a moment may be from the machine's clock, while the nodes' clocks are right.
const CLOCK_ERROR_MS: i64 = 50;
/// A node knows only that a step was between two readings of its clock.
const STEP_NOTICE_MS: i64 = 1000;
/// Time between two restores during the faults.
const RESTORE_PERIOD_MS: i64 = 8000;
/// Bounds the backup, and the log that a restore replays.
const KEEP: &str = "4m";
/// Older moments are not restored, since they could be removed meanwhile.
const OLDEST_MS: i64 = 100_000;

/// All times are Unix times.
struct Backups {
    targets: Vec<String>,
    _server: Option<S3Server>,
    /// Since when the counters exist.
    began_ms: i64,
    restored_ms: AtomicI64,
    receipts: [Mutex<Vec<Receipt>>; WRITERS],
}

/// An acknowledged transaction.
#[derive(Debug)]
struct Receipt {
    count: i64,
    sent_ms: i64,
    acknowledged_ms: i64,
}

/// The target that is in no region, and so must not get keys under a rule `WITHIN`.
pub(super) fn unlabelled_target(context: &Context) -> PathBuf {
    context.directory.join("backup")
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    for key in (0..WRITERS).flat_map(|writer| counters(context, writer)) {
        context.order(&format!(
            "HSET {key} count 0 padding {}",
            "p".repeat(PADDING_BYTES)
        ))?;
    }
    // Rounds share the installation.
    let installed = context.directory.parent().context("no parent directory")?;
    let server = context.scenario.has(S3).then(|| S3Server::start(installed));
    let server = server.transpose()?;
    let mut setting = match &server {
        Some(server) => s3::target(server.address),
        None => unlabelled_target(context).display().to_string(),
    };
    let mut targets = vec![setting.clone()];
    if context.scenario.has(residency::KIND.name) {
        targets.push(format!("{setting}-{}", residency::REGION));
        setting = format!("{setting},{}={}", residency::REGION, targets[1]);
    }
    context.insist(
        1,
        &[
            "CONFIG",
            "CLUSTER",
            "SET",
            "backup-keep",
            KEEP,
            "backup-to",
            &setting,
        ],
    )?;
    await_status_ok(context)?;
    let began_ms = now_ms() + CLOCK_ERROR_MS;
    Ok(Box::new(Backups {
        targets,
        _server: server,
        began_ms,
        restored_ms: began_ms.into(),
        receipts: Default::default(),
    }))
}

impl Workload for Backups {
    /// The last one restores.
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, WRITERS + 1, rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, _: &mut Rng) -> Result<bool> {
        let Some(receipts) = self.receipts.get(client) else {
            return self.restore_latest_if_due(caller.context).map(|()| false);
        };
        let increment = |key: &String| ["HINCRBY", key, "count", "1"].map(str::to_owned).to_vec();
        let lines = Vec::from_iter(counters(caller.context, client).iter().map(increment));
        let sent_ms = now_ms();
        let Ok(reply) = caller.transaction(&lines) else {
            return Ok(false);
        };
        let count = reply
            .list()
            .first()
            .and_then(|it| it.as_integer())
            .with_context(|| format!("{reply:?}"))?;
        receipts.lock().push(Receipt {
            count,
            sent_ms,
            acknowledged_ms: now_ms(),
        });
        Ok(true)
    }

    fn check(&self, context: &Context) -> Result<()> {
        await_status_ok(context)?;
        let end_ms = context.eventually("a time that no wrong clock has shown", || {
            let end_ms = now_ms() + CLOCK_ERROR_MS;
            ensure!(!is_ambiguous(context, end_ms), "{end_ms} is ambiguous");
            Ok(end_ms)
        })?;
        let spans = await_restorable(context, end_ms, || self.restorable_spans())?;
        self.restore(context, end_ms, false)?;
        let mut rng = Rng::with_seed(context.scenario.seed);
        let drawn = spans.iter().cycle().take(100).map(|it| rng.i64(it.clone()));
        for at_ms in drawn.filter(|it| !is_ambiguous(context, *it)).take(3) {
            self.restore(context, at_ms, true)?;
        }
        self.run_tool(&["backup", "verify"])?.check()
    }
}

impl Backups {
    fn restore_latest_if_due(&self, context: &Context) -> Result<()> {
        if now_ms() > self.restored_ms.load(Ordering::Relaxed) + RESTORE_PERIOD_MS {
            if let Some(span) = self.restorable_spans()?.last() {
                self.restore(context, *span.end(), true)?;
            }
            self.restored_ms.store(now_ms(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// The recent moments that `backup list` calls restorable.
    fn restorable_spans(&self) -> Result<Vec<RangeInclusive<i64>>> {
        let listing = self.run_tool(&["backup", "list"])?.text;
        let oldest_ms = self.began_ms.max(now_ms() - OLDEST_MS);
        let mut spans = Vec::new();
        for line in listing
            .lines()
            .filter_map(|it| it.strip_prefix("Restorable from "))
        {
            let ends = line
                .split_once(" to ")
                .and_then(|(from, to)| parse_moment(from).zip(parse_moment(to)));
            let (from, to) = ends.with_context(|| listing.clone())?;
            spans.extend(Some(from.max(oldest_ms)..=to).filter(|it| !it.is_empty()));
        }
        Ok(spans)
    }

    /// Restores a moment into a new node, and checks its counters. The spans are only about groups, so
    /// open prefixes may have a gap at any moment at which a node was not healthy.
    fn restore(&self, context: &Context, at_ms: i64, may_have_gap: bool) -> Result<()> {
        let launch = Launch::unsynced()?;
        let (at, data) = (at_ms.to_string(), launch.data_path().display().to_string());
        let mut words = vec!["restore", "--at", &at, "--data", &data];
        words.extend(
            (may_have_gap && context.scenario.has(open_prefixes::KIND.name)).then_some("--partial"),
        );
        let outcome = self.run_tool(&words)?;
        context.log(format_args!("RESTORE of {at}: {outcome:?}"));
        // Only now is it known, since a clock may have been set back while the tool ran.
        if is_ambiguous(context, at_ms) {
            return self.restore_without_time(context);
        }
        outcome.check().with_context(|| format!("restoring {at}"))?;
        let node = launch.start()?;
        self.check_restored(context, node.connect()?, Some(at_ms))
    }

    /// Restores the latest moment, whose transactions must be whole whatever the clocks say.
    fn restore_without_time(&self, context: &Context) -> Result<()> {
        // Their gaps need `--partial`, with which the latest moment need not be one of all groups.
        if context.scenario.has(open_prefixes::KIND.name) {
            return Ok(());
        }
        let launch = Launch::unsynced()?;
        let data = launch.data_path().display().to_string();
        let outcome = self.run_tool(&["restore", "--data", &data])?;
        context.log(format_args!("RESTORE of the latest moment: {outcome:?}"));
        outcome.check().context("restoring the latest moment")?;
        let node = launch.start()?;
        self.check_restored(context, node.connect()?, None)
    }

    fn check_restored(
        &self,
        context: &Context,
        mut client: Client,
        at_ms: Option<i64>,
    ) -> Result<()> {
        for (writer, receipts) in self.receipts.iter().enumerate() {
            let mut counts = Vec::new();
            for key in counters(context, writer) {
                let padding = client.call(["HGET", &key, "padding"])?;
                ensure!(
                    padding.text() == "p".repeat(PADDING_BYTES),
                    "restored at {at_ms:?}, {key} has {padding:?}"
                );
                counts.push(client.call(["HGET", &key, "count"])?.text().parse()?);
            }
            check_counts(&counts, &receipts.lock(), at_ms)
                .with_context(|| format!("writer {writer}, restored at {at_ms:?}"))?;
        }
        Ok(())
    }

    fn run_tool(&self, words: &[&str]) -> Result<ToolOutcome> {
        let mut command = Command::new("env");
        command
            .args(s3::ENVIRONMENT)
            .arg("timeout")
            .arg(PATIENCE.as_secs().to_string())
            .arg(bailiwick_program()?)
            .args(words)
            .args(&self.targets);
        die_with_this_thread(&mut command);
        let output = command.output()?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Ok(ToolOutcome {
            code: output.status.code(),
            text,
        })
    }
}

#[derive(Debug)]
struct ToolOutcome {
    code: Option<i32>,
    text: String,
}

impl ToolOutcome {
    /// Accepts no warnings but those about conflicts and gaps of open prefixes.
    fn check(&self) -> Result<()> {
        let warnings = Vec::from_iter(self.text.lines().filter(|it| it.contains("warning")));
        let is_harmless =
            !warnings.is_empty() && warnings.iter().all(|it| it.contains("open prefix"));
        ensure!(
            self.code == Some(0) || self.code == Some(3) && is_harmless,
            "exit code {:?}: {}",
            self.code,
            self.text
        );
        Ok(())
    }
}

fn check_counts(counts: &[i64], receipts: &[Receipt], at_ms: Option<i64>) -> Result<()> {
    let count = counts[0];
    ensure!(
        counts.iter().all(|it| *it == count),
        "a transaction is there in part: {counts:?}"
    );
    let Some(at_ms) = at_ms else {
        return Ok(());
    };
    for receipt in receipts {
        match receipt.count <= count {
            true => ensure!(
                receipt.sent_ms <= at_ms + CLOCK_ERROR_MS,
                "{count} includes the later {receipt:?}"
            ),
            false => ensure!(
                receipt.acknowledged_ms >= at_ms - CLOCK_ERROR_MS,
                "{count} lacks {receipt:?}"
            ),
        }
    }
    Ok(())
}

fn await_restorable(
    context: &Context,
    end_ms: i64,
    list: impl Fn() -> Result<Vec<RangeInclusive<i64>>>,
) -> Result<Vec<RangeInclusive<i64>>> {
    context.eventually("the backup to reach the present", || {
        let spans = list()?;
        ensure!(
            spans.iter().any(|it| it.contains(&end_ms)),
            "it has {spans:?} at {end_ms}"
        );
        Ok(spans)
    })
}

fn await_status_ok(context: &Context) -> Result<()> {
    context.eventually("a working backup", || {
        context.scenario.shape.nodes().try_for_each(|node| {
            let info = context.insist(node, &["INFO", "backup"])?.text();
            ensure!(
                matches!(field(&info, "backup_status"), Some("ok" | "idle")),
                "node {node} says {info}"
            );
            Ok(())
        })
    })
}

fn counters(context: &Context, writer: usize) -> Vec<String> {
    context.keys(&format!("backed-up-{writer}"))
}

/// Whether a clock error leaves it open which moment this time means.
fn is_ambiguous(context: &Context, at_ms: i64) -> bool {
    let errors = context.clock_errors.lock();
    errors.is_ambiguous(at_ms + STEP_NOTICE_MS, now_ms()) || errors.is_ambiguous(at_ms, now_ms())
}

/// Parses a text that begins like `2026-12-26 09:14:03.417Z`.
fn parse_moment(text: &str) -> Option<i64> {
    let numbers = text
        .split(['-', ' ', ':', '.', 'Z'])
        .map_while(|it| it.parse::<i64>().ok());
    let [year, month, day, hour, minute, second, millisecond] =
        Vec::from_iter(numbers).try_into().ok()?;
    // In years that begin with March, the leap day is the last.
    let (year, month) = (year - i64::from(month < 3), (month + 9) % 12);
    let days =
        365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some((((days * 24 + hour) * 60 + minute) * 60 + second) * 1000 + millisecond)
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn lost_partial_and_later_transactions_are_noticed() {
        let receipts = [1, 2, 3].map(|count| Receipt {
            count,
            sent_ms: count * 1000,
            acknowledged_ms: count * 1000 + 500,
        });
        let accepted = [[1, 1], [2, 2], [0, 0], [1, 2], [3, 3]]
            .map(|it| check_counts(&it, &receipts, Some(2200)).is_ok());
        assert_eq!(accepted, [true, true, false, false, false]);
        assert_fails(check_counts(&[1, 2], &receipts, None), "in part");
    }

    #[test]
    fn failures_and_warnings_about_groups_are_noticed() {
        let outcomes = [
            (3, "warning: open prefixes are in conflict"),
            (3, "warning: two histories"),
            (3, ""),
            (1, ""),
        ];
        let accepted = outcomes.map(|(code, text)| {
            ToolOutcome {
                code: Some(code),
                text: text.to_owned(),
            }
            .check()
            .is_ok()
        });
        assert_eq!(accepted, [true, false, false, false]);
    }

    #[test]
    fn moments_are_parsed() {
        assert_eq!(parse_moment("1970-01-01 00:00:00.001Z"), Some(1));
        assert_eq!(
            parse_moment("2001-09-09 01:46:40.000Z (3 s ago)"),
            Some(1_000_000_000_000)
        );
    }

    #[test]
    fn a_backup_that_fails_or_lags_is_noticed() {
        let [working, failing] =
            ["backup_status:ok", "backup_status:failing"].map(|it| Mock::always(Value::bytes(it)));
        await_status_ok(&working).unwrap();
        assert_fails(await_status_ok(&failing), "says backup_status:failing");
        let reach = |at_ms| await_restorable(&working, at_ms, || Ok(vec![1..=2, 4..=5]));
        reach(5).unwrap();
        assert_fails(reach(6), "it has [1..=2, 4..=5] at 6");
    }

    #[test]
    fn a_value_that_is_restored_in_part_is_noticed() {
        let backups = Backups {
            targets: Vec::new(),
            _server: None,
            began_ms: 0,
            restored_ms: AtomicI64::new(0),
            receipts: Default::default(),
        };
        let check = |bytes: usize| {
            let mock = Mock::new("one-node", move |_, words| match words[2] {
                "padding" => Value::bytes("p".repeat(bytes)),
                _ => Value::bytes("0"),
            });
            backups.check_restored(&mock, mock.connect().unwrap(), Some(0))
        };
        check(PADDING_BYTES).unwrap();
        assert_fails(check(1), "backed-up-0 has");
    }
}
