//! `FUNCTION LOAD`, `DELETE`, `FLUSH` and `RESTORE` in a cluster of several groups.
//!
//! The root group runs the command, and then the others get its libraries. Within one region, their
//! functions are held meanwhile.

use bailiwick_cluster::routing::function_hold::{FunctionHold, HoldTurn};
use bailiwick_cluster::routing::libraries::{self, RequiredGroups};
use bailiwick_frame::{Args, ErrorCode, ReplyRef, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_runtime::blocking;
use bailiwick_state_machine::commands::{CommandError, Outcome, Scripts, is_option};
use tokio::time::timeout_at;

use super::repeats::may_be_repeat;
use crate::connection::routing::fan_out::FanOutRequest;
use crate::connection::routing::reroute::deadline;
use crate::worker::Worker;

/// What a command would do to the root group's libraries. Each instance of an application loads its
/// libraries at its start, and that must delay no calls.
enum LoadOutlook {
    /// It may change them.
    Change,
    /// It would replace a library by the same code.
    Loaded { reply: Vec<u8> },
    /// It will be refused, because the name is taken.
    Refusal,
}

impl FanOutRequest {
    /// Runs such a command, and returns its reply.
    pub(super) async fn change_libraries(&self, args: Args<'_>) -> Result<Vec<u8>, CommandError> {
        let worker = &self.worker;
        let mut hold = None;
        if FunctionHold::is_used(&worker.node.core) {
            let mut outlook = self.outlook(args).await?;
            if matches!(outlook, LoadOutlook::Change)
                && let Some(turn) = next_turn(worker).await
            {
                // After a deployment, the earlier turns are those of instances with the same code.
                outlook = self.outlook(args).await?;
                if matches!(outlook, LoadOutlook::Change) {
                    hold = begin_hold(worker, turn).await;
                }
            }
            if let LoadOutlook::Loaded { reply } = outlook {
                // It is not executed, since without a hold it must not undo a concurrent change.
                return distribute_libraries(worker, None).await.map(|()| reply);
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

    async fn outlook(&self, args: Args<'_>) -> Result<LoadOutlook, CommandError> {
        // For any subcommand, since this waits for the root group's leader before a group is held.
        let dump = self.root_libraries().await?;
        if is_replacement(args)
            && let Some(reply) = Scripts::reply_if_loaded(args, &dump)
            && !self.has_master().await
        {
            return Ok(LoadOutlook::Loaded { reply });
        }
        Ok(match Scripts::is_name_taken(args, &dump) {
            true => LoadOutlook::Refusal,
            false => LoadOutlook::Change,
        })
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
        let follows = blocking::run(move || node.following.is_active(&(node.clone() as _)));
        follows.await.unwrap_or(true)
    }
}

/// Whether the request is `FUNCTION LOAD REPLACE code`.
fn is_replacement(args: Args<'_>) -> bool {
    args.len() == 4 && is_option(args, 1, "load") && is_option(args, 2, "replace")
}

pub(super) async fn hold_functions(worker: &Worker) -> Option<FunctionHold> {
    begin_hold(worker, next_turn(worker).await?).await
}

/// Returns `None` behind changes that wait for a stalled group. The command then runs without a hold.
async fn next_turn(worker: &Worker) -> Option<HoldTurn> {
    let turn = worker.node.function_hold_turns.next();
    timeout_at(deadline(worker).into(), turn).await.ok()
}

async fn begin_hold(worker: &Worker, turn: HoldTurn) -> Option<FunctionHold> {
    let core = worker.node.core.clone();
    blocking::run(move || FunctionHold::begin(&core, turn))
        .await
        .ok()?
}

pub(super) async fn distribute_libraries(worker: &Worker, hold: Option<FunctionHold>) -> Outcome {
    let core = worker.node.core.clone();
    let required = match worker.node.settings.load().functions_require_all_groups {
        true => RequiredGroups::All,
        false => RequiredGroups::Reachable,
    };
    let copied = blocking::run(move || libraries::distribute(&core, required, hold)).await;
    copied.map_err(|_| CommandError::UNCERTAIN)?
}
