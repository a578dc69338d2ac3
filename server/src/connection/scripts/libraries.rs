//! `FUNCTION LOAD`, `DELETE`, `FLUSH` and `RESTORE` in a cluster of several groups.
//!
//! The root group runs the command, and then the others get its libraries. Within one region, their
//! functions are held meanwhile.

use bailiwick_cluster::routing::function_hold::FunctionHold;
use bailiwick_cluster::routing::libraries::{self, RequiredGroups};
use bailiwick_frame::{Args, ErrorCode, ReplyRef, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_state_machine::commands::{CommandError, Outcome, Scripts, is_option};
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

use super::repeats::may_be_repeat;
use crate::connection::routing::fan_out::FanOutRequest;
use crate::connection::routing::reroute::deadline;
use crate::worker::Worker;

impl FanOutRequest {
    /// Runs such a command, and returns its reply.
    pub(super) async fn change_libraries(&self, args: Args<'_>) -> Result<Vec<u8>, CommandError> {
        let worker = &self.worker;
        let mut hold = None;
        if FunctionHold::is_used(&worker.node.core) {
            // For any subcommand, since this waits for the root group's leader before a group is held.
            let dump = self.root_libraries().await?;
            // Each instance of an application loads its libraries at its start. That must delay no calls.
            if is_replacement(args)
                && let Some(reply) = Scripts::reply_if_loaded(args, &dump)
                && !self.has_master().await
            {
                // It is not executed, since without a hold it must not undo a concurrent change.
                return distribute_libraries(worker, None).await.map(|()| reply);
            }
            if !Scripts::is_name_taken(args, &dump) {
                hold = hold_functions(worker).await;
            }
        }
        let answer = self.ask(ROOT_GROUP, &RequestBuf::of(args.iter())).await;
        let reply = match self.is_for_clusters {
            true => self.accept_repeat(args, answer).await,
            false => answer,
        };
        // The retry of an uncertain change must not be taken for its confirmation.
        let requires_all = worker.node.settings.load().functions_require_all_groups;
        if (reply.as_ref().err()).is_none_or(|error| requires_all && may_be_repeat(error)) {
            distribute_libraries(worker, hold).await?;
        }
        reply
    }

    /// The dump of the root group; empty if it refuses for a reason that the change will meet, too.
    async fn root_libraries(&self) -> Result<Vec<u8>, CommandError> {
        match self
            .ask(ROOT_GROUP, &RequestBuf::of([&b"_LIBRARIES"[..]]))
            .await
        {
            Ok(reply) => Ok(ReplyRef::bulk(&reply).unwrap_or_default().to_vec()),
            Err(error) if error.code() == ErrorCode::ClusterDown => Err(error),
            Err(_) => Ok(Vec::new()),
        }
    }

    async fn has_master(&self) -> bool {
        let node = self.worker.node.clone();
        let follows = spawn_blocking(move || node.following.is_active(&(node.clone() as _)));
        follows.await.unwrap_or(true)
    }
}

/// Whether the request is `FUNCTION LOAD REPLACE code`.
fn is_replacement(args: Args<'_>) -> bool {
    args.len() == 4 && is_option(args, 1, "load") && is_option(args, 2, "replace")
}

pub(super) async fn hold_functions(worker: &Worker) -> Option<FunctionHold> {
    let core = worker.node.core.clone();
    // Behind changes that wait for a stalled group, it goes ahead without a hold.
    let turn = worker.node.function_hold_turns.next();
    let turn = timeout_at(deadline(worker).into(), turn).await.ok()?;
    spawn_blocking(move || FunctionHold::begin(&core, turn))
        .await
        .ok()?
}

pub(super) async fn distribute_libraries(worker: &Worker, hold: Option<FunctionHold>) -> Outcome {
    let core = worker.node.core.clone();
    let required = match worker.node.settings.load().functions_require_all_groups {
        true => RequiredGroups::All,
        false => RequiredGroups::Reachable,
    };
    let copied = spawn_blocking(move || libraries::distribute(&core, required, hold)).await;
    copied.map_err(|_| CommandError::UNCERTAIN)?
}
