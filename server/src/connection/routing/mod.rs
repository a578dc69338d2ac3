//! Where a request runs, and the ways of those that one known group cannot answer: they are redirected,
//! rerouted after "not served", run as transactions across groups, or divided among several groups.

pub(super) mod across;
pub(super) mod ask;
pub(super) mod batches;
mod census;
mod child_listing;
mod companions;
mod deferral;
pub(super) mod fan_out;
pub(super) mod join;
mod listing;
mod lock_wait;
mod node_access;
pub(super) mod node_groups;
mod open_listing;
mod redirect;
mod rehearsals;
pub(super) mod reroute;
pub(super) mod resolve;
mod share;
mod silent_groups;
mod staging;

use std::cell::RefCell;
use std::collections::BTreeMap;

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::{Args, ErrorCode};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Target};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::{
    Command, CommandError, CommandRef, FanOut, Handler, Timeout, timeout_of,
};
use bailiwick_transaction::BatchFit;

use super::caller::Caller;
use super::pipeline::is_multi;
use super::pipeline::resumption::Resumption;
use super::pushes::track::CacheChecks;
use super::reads::near::{accepts_copy, note_position, offer_to_copies};
use super::scripts::may_ask;
use crate::node::Node;
use across::{runs_across, will_scatter};

/// Where an admitted request runs.
#[derive(Clone, Copy)]
pub(super) enum Course {
    /// It reads or writes keys of this group or open prefix.
    Keyed(Target),
    /// It may have to wait for its keys, which belong to this group.
    Blocking(GroupId),
    /// It begins a transaction.
    Multi,
    /// It concerns the connection or the node.
    Node,
    /// It runs a script that may ask this node for something.
    LoneScript,
    /// It concerns several groups.
    FanOut,
}

/// What a connection keeps about the ways of its requests.
#[derive(Default)]
pub(super) struct Routing {
    pub(super) resumption: Resumption,
    /// Describes the gathered items if they are to join a batch across groups.
    pub(super) batch_fit: Option<Box<BatchFit>>,
    /// The slots of the writes of this pipeline that were redirected, and where to.
    redirected_writes: RefCell<BTreeMap<u16, NodeId>>,
}

impl Routing {
    #[inline]
    pub(super) fn begin_pipeline(&mut self) {
        self.resumption.begin_pipeline();
        if !self.redirected_writes.get_mut().is_empty() {
            self.redirected_writes.take();
        }
    }

    /// Decides where a request runs. The error is a redirect.
    #[inline]
    pub(super) fn course(
        &self,
        caller: &Caller,
        routes: Option<&Routes>,
        command: CommandRef,
        args: Args<'_>,
    ) -> Result<Course, CommandError> {
        self.check_redirect(caller, command, args)?;
        let (Handler::Read(_) | Handler::Write(_)) = command.handler else {
            return Ok(if is_multi(&command) {
                Course::Multi
            } else {
                Course::Node
            });
        };
        let group = match routes.map(|routes| routes.of(&command, args)) {
            // An incomplete flush would go unnoticed, so the groups themselves are asked which
            // groups exist.
            None if command.fan_out == FanOut::Flush && caller.node.core.host().is_some() => {
                return Ok(Course::FanOut);
            }
            None => ROOT_GROUP,
            // An open prefix neither waits for keys nor runs scripts, and says so itself.
            Some(Route::To(open @ Target::Open(_))) => return Ok(Course::Keyed(open)),
            Some(Route::To(Target::Group(group))) => group,
            Some(Route::Several)
                if may_ask(&caller.worker, ROOT_GROUP, &command, args)
                    && runs_across(caller, command, args) =>
            {
                return Ok(Course::LoneScript);
            }
            Some(Route::Keyless | Route::Several) => return Ok(Course::FanOut),
        };
        if command.runs_script() {
            if may_ask(&caller.worker, group, &command, args) {
                return Ok(Course::LoneScript);
            } else if routes.is_some() && will_scatter(caller, command, args) {
                return Ok(Course::FanOut);
            }
        }
        // The time only matters for whether a timeout is valid.
        Ok(
            match command.timeout != Timeout::Never && timeout_of(&command, args, 0).is_some() {
                true => Course::Blocking(group),
                false => Course::Keyed(group.into()),
            },
        )
    }

    /// Whether the gathered items are to join a batch across groups.
    #[inline]
    pub(super) fn is_batch(&self) -> bool {
        self.batch_fit.is_some()
    }

    /// Whether the gathered items run in a transaction across groups.
    #[inline]
    pub(super) fn is_across(&self, request: &ProposalRequest) -> bool {
        self.is_batch()
            || matches!(&request.items[..], [Item::Transaction(it)] if it.across.is_some())
    }

    /// Says in a proposal who may answer it, and in which order.
    #[inline]
    pub(super) fn prepare(&mut self, caller: &Caller, proposal: &mut Proposal) {
        let (core, request) = (&caller.node.core, &mut proposal.request);
        caller.sign(request);
        request.listener = caller.session.listener();
        if core.host().is_some() {
            // A pipeline with writes is then likely to be postponed unless its reads are logged.
            let expects_locks = request.items.len() > 1
                && core.routes().is_some()
                && core
                    .group_replicas
                    .get(request.target)
                    .is_some_and(|it| it.had_locks_lately());
            self.resumption.prepare(request, expects_locks);
        }
        match caller.session.skips_reply() {
            // What is skipped depends on the number of replies.
            true => request.repeatable_from = usize::MAX,
            false => request.allow_hand_back(),
        }
        request.may_be_stale = accepts_copy(caller, request.target);
        offer_to_copies(caller, proposal);
        if !proposal.request.is_read_only() {
            proposal.outcome.room.owe(proposal.outcome.replies.len());
        }
    }

    /// Ends an answered proposal. Returns whether it ran across groups.
    #[inline]
    pub(super) fn end_proposal(&mut self, request: &ProposalRequest) -> bool {
        self.batch_fit.take().is_some() || self.is_across(request)
    }
}

/// Notes what the client has seen of a group, and done to it, by an answered proposal.
pub(super) fn note_marks(caller: &mut Caller, cache: &mut CacheChecks, proposal: &Proposal) {
    note_position(caller, proposal);
    let target = proposal.request.target;
    // A group that could not be reached has shown the client nothing.
    let failures = &proposal.outcome.failures;
    let is_unreached = failures.len() == proposal.request.items.len()
        && (failures.iter()).all(|(_, error)| error.code() == ErrorCode::ClusterDown);
    if !is_unreached {
        (caller.session.marks).note_answer(target, proposal.outcome.ran_here);
    }
    if !proposal.request.is_read_only() {
        caller.session.marks.note_write(target);
        if proposal.request.runs_script && !is_unreached {
            cache.note_written_groups(target.group());
        }
    }
}

/// Notes that the client may have written in these groups, or seen more than this node's copies have.
pub(crate) fn note_involved(
    caller: &mut Caller,
    cache: &mut CacheChecks,
    groups: &[GroupId],
    has_written: bool,
) {
    caller.note_detour();
    for &group in groups {
        caller.session.marks.note_answer(group.into(), false);
        if has_written {
            note_write(caller, cache, group.into());
        }
    }
}

/// Where the keys of a request are, as far as this node knows.
pub(super) fn route_now(node: &Node, command: &Command, args: Args<'_>) -> Route {
    let routes = node.core.routes();
    routes.map_or(Route::To(ROOT_GROUP.into()), |it| it.of(command, args))
}

/// The same for one key.
pub(super) fn target_of_key(node: &Node, key: &[u8]) -> Target {
    let routes = node.core.routes();
    routes.map_or(ROOT_GROUP.into(), |it| it.target_of(key))
}

/// Notes that a group or open prefix may have logged something for the client.
pub(super) fn note_write(caller: &mut Caller, cache: &mut CacheChecks, target: Target) {
    caller.session.marks.note_write(target);
    cache.note_written_groups(target.group());
}
