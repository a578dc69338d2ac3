//! [`FollowTask`]: the threads that follow masters, from one order to the next.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bailiwick_runtime::{Task, Wait, task, threads};
use parking_lot::Mutex;

use super::feeder::Feeder;
use super::groups::GroupClient;
use super::session::MasterSession;
use super::{FollowHost, LinkPhase, Master, MasterStatus};

/// Time that another node's order gets before this one looks whether it is still in charge.
pub(super) const RESUME_PAUSE: Duration = Duration::from_secs(2);

/// Longest time that an order waits for commands that the master has already sent.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const DRAIN_POLL: Duration = Duration::from_millis(2);
const SLEEP_POLL: Duration = Duration::from_millis(50);

/// Nobody joins the threads, which may hang in a name lookup: the next claim makes them harmless.
#[derive(Default)]
pub(super) struct FollowTask {
    pub(super) masters: Mutex<Vec<MasterStatus>>,
    is_stopping: AtomicBool,
    is_cancelled: AtomicBool,
}

impl FollowTask {
    /// Runs a session for each master, until the task is stopped or the feeder is broken.
    pub(super) fn run_sessions(&self, host: &dyn FollowHost, feeder: Feeder) {
        let count = feeder.progress.masters.len();
        let is_sharded = feeder
            .progress
            .masters
            .iter()
            .any(|it| !it.slots.is_empty());
        let feeder = &Mutex::new(feeder);
        thread::scope(|scope| {
            for index in 0..count {
                let session = MasterSession {
                    host,
                    task: self,
                    feeder,
                    index,
                };
                self.start_thread(scope, &format!("master-{index}"), move || session.run());
                if is_sharded {
                    self.start_thread(scope, &format!("slots-{index}"), move || {
                        session.watch_slots()
                    });
                }
            }
        });
    }

    /// Retries until the thread runs. An error could be returned only after the other sessions have ended.
    fn start_thread<'scope>(
        &self,
        scope: &'scope thread::Scope<'scope, '_>,
        name: &str,
        work: impl FnOnce() + Copy + Send + 'scope,
    ) {
        let attempts = Task::new("follower");
        while attempts
            .record(threads::spawn_scoped(scope, name, work))
            .is_err()
            && self.sleep(RESUME_PAUSE)
        {}
    }

    /// Shows these masters in INFO and CONFIG. No session may be running.
    pub(super) fn show(&self, host: &dyn FollowHost, masters: &[Master]) {
        *self.masters.lock() = masters.iter().map(MasterStatus::of).collect();
        let single = masters.first().filter(|it| it.slots.is_empty());
        host.show_master(single.map(|it| it.addresses[0].clone()));
    }

    /// Returns a client that tries again for as long as the task lasts.
    pub(super) fn client(self: &Arc<Self>, host: &Arc<dyn FollowHost>) -> GroupClient {
        let task = self.clone();
        let retries = Box::new(move |reason: &str| {
            if let Some(first) = task.masters.lock().first_mut() {
                first.note_obstacle(reason);
            }
            !task.is_cancelled()
        });
        GroupClient {
            host: host.clone(),
            retries,
        }
    }

    /// Lets the sessions apply what has arrived, and ends them. False if that takes too long.
    pub(super) fn stop(&self) -> bool {
        self.is_stopping.store(true, Ordering::Release);
        let wait = Wait::at_most(DRAIN_TIMEOUT).every(DRAIN_POLL);
        let is_done = || {
            self.masters
                .lock()
                .iter()
                .all(|it| it.phase != LinkPhase::Connected)
        };
        while !is_done() && !self.is_cancelled() && wait.again() {}
        let is_drained = is_done();
        self.cancel();
        is_drained
    }

    pub(super) fn cancel(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.is_cancelled.store(true, Ordering::Release);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }

    /// Waits; false if the task is stopped meanwhile.
    pub(super) fn sleep(&self, pause: Duration) -> bool {
        let wait = Wait::at_most(pause).every(SLEEP_POLL).despite_shutdown();
        while !self.is_stopping() && wait.again() {
            task::note_progress();
        }
        !self.is_stopping()
    }
}
