//! [`Task`]: background work with a name, a last error and a last success.
//!
//! The status and the metrics of a node show [`reports`], so a new task needs no code there. A
//! turn or an [`Attempt`] that hangs is shown like a series of failures.
//!
//! An attempt belongs to its thread, so whatever the work calls can [`note_progress`] for it.

use std::cell::RefCell;
use std::fmt::Display;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub use crate::task_records::{PersistentFailure, TaskReport};
use crate::threads::JoinHandle;
use crate::{Backoff, NodeScope, Wait, threads};

const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// The instance of a task that exists once on a node.
const SHARED: u64 = 0;
/// Minimum time between two records of an attempt's progress, each of which locks those of the node.
const RECORD_EVERY: Duration = Duration::from_secs(1);

thread_local! {
    static ATTEMPTS: RefCell<Vec<OpenAttempt>> = RefCell::default();
}

/// When a task wants its next turn. A signal of its [`Wait`] starts the turn earlier.
#[derive(Clone, Copy, Debug)]
pub enum NextTurn {
    After(Duration),
    /// At the next [tick](crate::ticks) of this interval, which is longer on an idle node.
    Tick(Duration),
    Never,
}

/// One instance of a kind of work, such as the move of one prefix.
pub struct Task {
    scope: Arc<NodeScope>,
    name: &'static str,
    instance: u64,
}

/// Work of a task that is under way, until this is dropped.
#[must_use]
pub struct Attempt {
    number: u64,
    of_thread: PhantomData<*const ()>,
}

/// What a thread keeps of an [`Attempt`].
struct OpenAttempt {
    scope: Arc<NodeScope>,
    name: &'static str,
    number: u64,
    recorded_at: Instant,
}

impl Task {
    /// Creates an instance that fails independently of others with this name. Dropping it withdraws
    /// its failure from the status.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self {
            scope: NodeScope::current(),
            name,
            instance: unique_number(),
        }
    }

    /// The node's only task with this name. Its failure outlasts the handle.
    #[must_use]
    pub fn shared(name: &'static str) -> Self {
        Self {
            scope: NodeScope::current(),
            name,
            instance: SHARED,
        }
    }

    /// Records a success.
    pub fn succeed(&self) {
        self.scope
            .tasks
            .lock()
            .succeed(self.name, self.instance, Instant::now());
    }

    /// Records a failure, and returns whether it is the first since the last success.
    pub fn fail(&self, error: &dyn Display) -> bool {
        let error = error.to_string();
        self.scope
            .tasks
            .lock()
            .fail(self.name, self.instance, error, Instant::now())
    }

    /// Removes the failure from the status, because the work is no longer wanted.
    pub fn withdraw(&self) {
        self.scope.tasks.lock().withdraw(self.name, self.instance);
    }

    /// Records an outcome, and passes it on.
    ///
    /// # Errors
    /// The outcome's error.
    pub fn record<T, E: Display>(&self, outcome: Result<T, E>) -> Result<T, E> {
        outcome.inspect(|_| self.succeed()).inspect_err(|error| {
            self.fail(error);
        })
    }

    /// Runs a short piece of work, and records its outcome, or that it hangs.
    ///
    /// # Errors
    /// The work's error.
    pub fn attempt<T, E: Display>(&self, work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let _attempt = self.begin();
        self.record(work())
    }

    /// Begins work on this thread, which hangs unless it ends soon or keeps
    /// [noting progress](note_progress).
    pub fn begin(&self) -> Attempt {
        let (number, now) = (unique_number(), Instant::now());
        self.scope
            .tasks
            .lock()
            .note_progress(self.name, number, now);
        let attempt = OpenAttempt {
            scope: self.scope.clone(),
            name: self.name,
            number,
            recorded_at: now,
        };
        ATTEMPTS.with_borrow_mut(|all| all.push(attempt));
        Attempt {
            number,
            of_thread: PhantomData,
        }
    }

    /// Takes turns on this thread until the task is done or the wait ends. A turn that fails is
    /// retried with a backoff, and the first failure in a row is logged.
    pub fn run(self, wait: &Wait, turn: &mut dyn FnMut() -> Result<NextTurn, String>) {
        let mut backoff = RETRIES;
        loop {
            let attempt = self.begin();
            let outcome = turn();
            drop(attempt);
            let next = match outcome {
                Ok(next) => {
                    self.succeed();
                    backoff.reset();
                    next
                }
                Err(error) => {
                    if self.fail(&error) {
                        tracing::warn!(
                            task = self.name,
                            error,
                            "a background task has failed; retrying"
                        );
                    }
                    NextTurn::After(backoff.next_delay())
                }
            };
            let continues = match next {
                NextTurn::After(time) => wait.again_within(time),
                NextTurn::Tick(interval) => wait.next_tick(interval),
                NextTurn::Never => false,
            };
            if !continues {
                return;
            }
        }
    }

    /// [Runs](Self::run) the task on a thread of its name, until the node shuts down.
    ///
    /// # Errors
    /// The system has no room for another thread.
    pub fn spawn(
        self,
        mut turn: impl FnMut() -> Result<NextTurn, String> + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        threads::spawn(self.name, move || self.run(&Wait::unlimited(), &mut turn))
    }

    /// [Runs](Self::run) the task on a thread of its name. For the start of the node, when there is room.
    pub fn spawn_early(
        self,
        wait: Wait,
        mut turn: impl FnMut() -> Result<NextTurn, String> + Send + 'static,
    ) -> JoinHandle<()> {
        threads::spawn_early(self.name, move || self.run(&wait, &mut turn))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if self.instance != SHARED {
            self.withdraw();
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        ATTEMPTS.with_borrow_mut(|all| {
            for ended in all.extract_if(.., |it| it.number == self.number) {
                ended.scope.tasks.lock().note_end(ended.name, ended.number);
            }
        });
    }
}

/// Records that the attempts of this thread, if it has any, do not hang.
pub fn note_progress() {
    note_progress_at(Instant::now());
}

fn note_progress_at(now: Instant) {
    ATTEMPTS.with_borrow_mut(|all| {
        for attempt in all {
            if now - attempt.recorded_at >= RECORD_EVERY {
                attempt.recorded_at = now;
                let mut records = attempt.scope.tasks.lock();
                records.note_progress(attempt.name, attempt.number, now);
            }
        }
    });
}

fn unique_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(SHARED + 1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// The tasks that have run on this node, in the order of their names.
#[must_use]
pub fn reports() -> Vec<TaskReport> {
    NodeScope::current().tasks.lock().reports(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_counts_for_the_attempts_of_its_thread_only() {
        NodeScope::separate(|| {
            let later = Instant::now() + Duration::from_secs(3600);
            let hanging = || {
                let reports = NodeScope::current().tasks.lock().reports(later);
                Vec::from_iter(
                    reports
                        .iter()
                        .filter_map(|it| it.failing.as_ref().map(|_| it.name)),
                )
            };
            let _outer = Task::new("move").begin();
            let inner = Task::new("save").begin();
            let other = threads::spawn_early("other", move || note_progress_at(later));
            other.join().unwrap();
            assert_eq!(hanging(), ["move", "save"]);
            drop(inner);
            assert_eq!(hanging(), ["move"]);
            note_progress_at(later);
            assert!(hanging().is_empty());
        });
    }

    #[test]
    fn a_failed_turn_is_counted_and_retried() {
        NodeScope::separate(|| {
            let mut turns = [Err("full".to_owned()), Ok(NextTurn::Never)].into_iter();
            Task::new("save").run(&Wait::unlimited(), &mut || turns.next().unwrap());
            let report = reports().remove(0);
            assert_eq!((report.name, report.failures), ("save", 1));
            assert!(report.since_success.is_some());
        });
    }
}
