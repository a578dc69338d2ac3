//! [`TaskRecords`]: the outcomes of a node's tasks. The time is an argument.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A failure is persistent after this many attempts in a row, over at least this time. Shorter
/// series are normal during an election.
const PERSISTENT_ATTEMPTS: u64 = 3;
const PERSISTENT_AFTER: Duration = Duration::from_secs(5);
/// A series ends if no attempt follows for this time.
const ABANDONED_AFTER: Duration = Duration::from_secs(2 * 3600);
/// An attempt hangs if it makes no progress for this time, which exceeds the default timeout of a request.
const HANGS_AFTER: Duration = Duration::from_secs(15);
const HANG_ERROR: &str = "an attempt hangs, perhaps on the disk or on a group that does not answer";
/// Errors can quote names that users have chosen, and reports are sent to other nodes.
const ERROR_CHARS_MAX: usize = 500;

/// The state of all tasks with one name.
#[derive(Debug)]
pub struct TaskReport {
    pub name: &'static str,
    /// Failed attempts since the node started.
    pub failures: u64,
    /// Time since the last success, if there was one.
    pub since_success: Option<Duration>,
    pub failing: Option<PersistentFailure>,
}

/// The instances of a task that keep failing or hang, described by the one that has done so longest.
#[derive(Debug, PartialEq, Eq)]
pub struct PersistentFailure {
    pub instances: usize,
    pub duration: Duration,
    pub last_error: String,
}

#[derive(Default)]
pub(crate) struct TaskRecords(BTreeMap<&'static str, TaskRecord>);

#[derive(Default)]
struct TaskRecord {
    failures: u64,
    succeeded_at: Option<Instant>,
    by_instance: BTreeMap<u64, FailureSeries>,
    /// When each attempt under way last made progress.
    running: BTreeMap<u64, Instant>,
}

struct FailureSeries {
    attempts: u64,
    began_at: Instant,
    failed_at: Instant,
    last_error: String,
}

impl FailureSeries {
    fn is_persistent(&self, now: Instant) -> bool {
        self.attempts >= PERSISTENT_ATTEMPTS
            && self.failed_at - self.began_at >= PERSISTENT_AFTER
            && now - self.failed_at < ABANDONED_AFTER
    }
}

impl TaskRecords {
    pub(crate) fn succeed(&mut self, name: &'static str, instance: u64, now: Instant) {
        let record = self.0.entry(name).or_default();
        record.succeeded_at = Some(now);
        record.by_instance.remove(&instance);
    }

    /// Returns whether the failure begins a series.
    pub(crate) fn fail(
        &mut self,
        name: &'static str,
        instance: u64,
        error: String,
        now: Instant,
    ) -> bool {
        let record = self.0.entry(name).or_default();
        record.failures += 1;
        let series = record.by_instance.entry(instance).or_insert(FailureSeries {
            attempts: 0,
            began_at: now,
            failed_at: now,
            last_error: String::new(),
        });
        if now - series.failed_at >= ABANDONED_AFTER {
            (series.attempts, series.began_at) = (0, now);
        }
        series.attempts += 1;
        series.last_error = error.chars().take(ERROR_CHARS_MAX).collect();
        series.failed_at = now;
        series.attempts == 1
    }

    pub(crate) fn note_progress(&mut self, name: &'static str, attempt: u64, now: Instant) {
        self.0.entry(name).or_default().running.insert(attempt, now);
    }

    pub(crate) fn note_end(&mut self, name: &str, attempt: u64) {
        if let Some(record) = self.0.get_mut(name) {
            record.running.remove(&attempt);
        }
    }

    pub(crate) fn withdraw(&mut self, name: &str, instance: u64) {
        if let Some(record) = self.0.get_mut(name) {
            record.by_instance.remove(&instance);
        }
    }

    pub(crate) fn reports(&self, now: Instant) -> Vec<TaskReport> {
        self.0
            .iter()
            .map(|(name, record)| record.report(name, now))
            .collect()
    }
}

impl TaskRecord {
    fn report(&self, name: &'static str, now: Instant) -> TaskReport {
        TaskReport {
            name,
            failures: self.failures,
            since_success: self.succeeded_at.map(|at| now - at),
            failing: self.hanging(now).or_else(|| self.failing(now)),
        }
    }

    fn hanging(&self, now: Instant) -> Option<PersistentFailure> {
        let durations = self.running.values().map(|since| now - *since);
        let hanging = durations.filter(|duration| *duration >= HANGS_AFTER);
        Some(PersistentFailure {
            duration: hanging.clone().max()?,
            instances: hanging.count(),
            last_error: HANG_ERROR.to_owned(),
        })
    }

    fn failing(&self, now: Instant) -> Option<PersistentFailure> {
        let persistent = self
            .by_instance
            .values()
            .filter(|series| series.is_persistent(now));
        let oldest = persistent.clone().min_by_key(|series| series.began_at)?;
        Some(PersistentFailure {
            instances: persistent.count(),
            duration: now - oldest.began_at,
            last_error: oldest.last_error.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_without_progress_is_shown_until_it_ends() {
        let (mut records, start) = (TaskRecords::default(), Instant::now());
        let later = start + HANGS_AFTER;
        let failing = |records: &TaskRecords, now| records.reports(now).remove(0).failing;
        records.note_progress("save", 1, start);
        records.note_progress("save", 2, start);
        assert_eq!(failing(&records, start + HANGS_AFTER / 2), None);
        records.note_progress("save", 2, later);
        let expected = PersistentFailure {
            instances: 1,
            duration: HANGS_AFTER,
            last_error: HANG_ERROR.into(),
        };
        assert_eq!(failing(&records, later), Some(expected));
        records.note_end("save", 1);
        assert_eq!(failing(&records, later), None);
    }

    #[test]
    fn a_failure_persists_until_its_own_instance_succeeds_or_ends() {
        let (mut records, start) = (TaskRecords::default(), Instant::now());
        let later = start + PERSISTENT_AFTER;
        let failing = |records: &TaskRecords| records.reports(later).remove(0).failing;
        for instance in [1, 2] {
            let firsts = [(); 3].map(|()| records.fail("move", instance, "early".into(), start));
            assert_eq!(firsts, [true, false, false]);
        }
        assert_eq!(failing(&records), None);
        for instance in [1, 2] {
            records.fail("move", instance, "late".into(), later);
        }
        records.succeed("move", 3, later);
        let expected = PersistentFailure {
            instances: 2,
            duration: PERSISTENT_AFTER,
            last_error: "late".into(),
        };
        assert_eq!(failing(&records), Some(expected));
        assert_eq!(
            records.reports(later + 2 * ABANDONED_AFTER)[0].failing,
            None
        );
        records.succeed("move", 1, later);
        records.withdraw("move", 2);
        assert_eq!(failing(&records), None);
        assert_eq!(records.reports(later)[0].failures, 8);
        assert!(records.fail("move", 1, "again".into(), later));
        assert!(records.fail("move", 1, "much later".into(), later + ABANDONED_AFTER));
    }
}
