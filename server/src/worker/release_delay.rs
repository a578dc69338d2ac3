//! Lets the releases of a transaction share their log entries with what the thread proposes next.
//!
//! Invariant: no other proposal of this thread waits for the delay, or overtakes a release.

use std::rc::Rc;
use std::time::Duration;

use bailiwick_group::proposal::Item;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::{spawn_local, yield_now};
use tokio::time::timeout;

use super::Worker;
use bailiwick_state_machine::commands::CrossGroupStep::{self, Forget, Release};

/// Time for which releases wait for a client that has just been answered.
const CLIENT_TURNAROUND: Duration = Duration::from_millis(1);

/// The pending proposals stay with their thread until this is dropped, or another one joins them.
pub(crate) struct ReleaseDelay {
    worker: Rc<Worker>,
    /// Closed when the proposals leave with another one. A value says that a request needs their keys.
    ended: oneshot::Receiver<()>,
}

impl ReleaseDelay {
    /// `None` if a pending proposal does more than to end a transaction.
    pub(crate) fn begin(worker: &Rc<Worker>) -> Option<Self> {
        let may_wait = worker.pending.borrow().iter().all(|it| {
            matches!(&it.request.items[..], [Item::Command { command, .. }]
                if matches!(CrossGroupStep::of(command), Some(Release | Forget)))
        });
        may_wait.then(|| {
            let (sender, ended) = oneshot::channel();
            worker.release_delay.replace(Some(sender));
            let worker = worker.clone();
            Self { worker, ended }
        })
    }

    /// Begins a short delay if clients have recently come back within it, and nobody has needed the keys.
    pub(crate) fn await_client(worker: &Rc<Worker>) {
        if !worker.node.lanes.release_payoff.lock().is_worth_trying() {
            return;
        }
        if let Some(mut delay) = Self::begin(worker) {
            spawn_local(async move {
                let ended = timeout(CLIENT_TURNAROUND, &mut delay.ended).await;
                let has_paid = matches!(ended, Ok(Err(_)));
                let lanes = &delay.worker.node.lanes;
                lanes.release_payoff.lock().note(has_paid);
            });
        }
    }

    /// Submits delayed releases before a joint commit, which does not queue behind them.
    pub(crate) async fn flush(worker: &Worker) {
        if worker.release_delay.borrow().is_some() {
            Self::note_contention(worker);
            yield_now().await;
        }
    }

    /// Notes that a request has had to wait for a lock, which a delay may have prolonged.
    pub(crate) fn note_contention(worker: &Worker) {
        worker.node.lanes.release_payoff.lock().note(false);
        if let Some(delay) = worker.release_delay.take() {
            let _ = delay.send(());
        }
        worker.wake_committer();
    }
}

impl Drop for ReleaseDelay {
    fn drop(&mut self) {
        // Otherwise it has ended already, and a later delay may have begun.
        if self.ended.try_recv() == Err(TryRecvError::Empty) {
            self.worker.wake_committer();
        }
    }
}
