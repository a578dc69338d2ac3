//! Threads for commands that block, such as `INFO`, `ACL SETUSER` and `PREFIX CREATE`.
//!
//! Such a command may hold its thread until `request-timeout`, even after its client has
//! disconnected. Calls of the same command about the same group therefore form a *lane*.
//!
//! *Invariant: a lane has at most [`LANE_THREADS`] threads.* Further calls wait without one, so
//! clients that retry against a lost group leave the rest of the pool to other lanes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_runtime::blocking;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Outcome};
use tokio::sync::Semaphore;

use super::Worker;

/// Maximum number of calls in one lane that run at the same time.
const LANE_THREADS: usize = 128;

const LANE_FULL: CommandError = CommandError::text(
    "TRYAGAIN Too many earlier calls of this command are still waiting. Nothing was done",
);
const NO_THREAD: CommandError =
    CommandError::text("TRYAGAIN The system has no room for another thread. Nothing was done");

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LaneName {
    command: usize,
    /// Name of the group that the arguments refer to, if any.
    group: Option<String>,
}

/// The lanes of a worker that are in use.
#[derive(Default)]
pub(super) struct BlockingLanes(RefCell<BTreeMap<LaneName, Arc<Semaphore>>>);

impl BlockingLanes {
    fn get(&self, name: LaneName) -> Arc<Semaphore> {
        let mut lanes = self.0.borrow_mut();
        lanes.retain(|_, lane| Arc::strong_count(lane) > 1);
        let new_lane = || Arc::new(Semaphore::new(LANE_THREADS));
        lanes.entry(name).or_insert_with(new_lane).clone()
    }
}

impl Worker {
    /// Runs the blocking part of a command on another thread, and returns its reply.
    pub(crate) async fn run_in_lane(
        &self,
        command: CommandRef,
        args: Args<'_>,
        protocol: Protocol,
        work: impl FnOnce(&mut Encoder<'_>) -> Outcome + Send + 'static,
    ) -> Result<Vec<u8>, CommandError> {
        let lane = self.blocking_lanes.get(LaneName {
            command: command.id(),
            group: self.group_concerned(command, args),
        });
        let timeout = self.node.core.group_replicas.request_timeout();
        let Ok(Ok(permit)) = tokio::time::timeout(timeout, lane.acquire_owned()).await else {
            return Err(LANE_FULL);
        };
        let job = blocking::run(move || {
            let (_permit, mut reply) = (permit, Vec::new());
            let outcome = work(&mut Encoder::new(&mut reply, protocol));
            outcome.map(|()| reply)
        });
        job.await.unwrap_or(Err(NO_THREAD))
    }

    fn group_concerned(&self, command: CommandRef, args: Args<'_>) -> Option<String> {
        let (core, subject) = (&self.node.core, args.get(2)?);
        match command.parent {
            "prefix" | "route" => Some(core.group_name(core.routes()?.group_of(subject))),
            "group" => Some(String::from_utf8_lossy(subject).into_owned()),
            _ => None,
        }
    }
}
