//! Requests whose keys belong to several groups, and run as transactions across them
//! ([`bailiwick_transaction`]).

use std::collections::BTreeSet;
use std::rc::Rc;

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest};
use bailiwick_replication::Feature;
use bailiwick_services::acl::AclLogContext;
use bailiwick_state_machine::commands::{
    CommandRef, FanOut, Keys, changes_stage, check_flush_options, needs_whole_groups,
};
use bailiwick_transaction::{
    BatchFit, Effort, GroupAccess, Optimization, Report, Terms, locks_whole_groups, named_keys,
    submit,
};

use super::ask::prepared;
use super::node_groups::NodeGroups;
use super::{Routing, note_involved};
use crate::connection::caller::Caller;
use crate::connection::measure::across::note_across;
use crate::connection::measure::monitors::show_call;
use crate::connection::pushes::defer_own_messages;
use crate::connection::pushes::track::CacheChecks;
use crate::connection::reads::Reads;
use crate::connection::scripts::{self, listeners_of};
use crate::connection::{blocking, keys_named};
use crate::worker::{Worker, current_span};

/// Whether these keys can be used in one transaction: all nodes know how, and no key is open.
pub(crate) fn can_span<'k>(worker: &Worker, mut keys: impl Iterator<Item = &'k [u8]>) -> bool {
    let core = &worker.node.core;
    let routes = core.routes();
    let is_open = |key| {
        routes
            .as_ref()
            .is_some_and(|it| it.view().open().route(key).is_some())
    };
    core.host().is_some() && core.has(Feature::TRANSACTIONS_ACROSS_GROUPS) && !keys.any(is_open)
}

/// Whether a command can be a transaction by itself. One that may wait does not do so there.
fn is_transactional(command: CommandRef) -> bool {
    command.keys != Keys::None
}

/// Whether a command is by itself a transaction about all keys. One that only reads is a listing.
fn changes_all_keys(command: CommandRef, args: Args<'_>) -> bool {
    needs_whole_groups(&command)
        && command.is_write()
        && (command.fan_out != FanOut::Flush || check_flush_options(args).is_ok())
}

fn concerns_all_keys(worker: &Worker, request: &ProposalRequest) -> bool {
    match &request.items[0] {
        Item::Command { .. } => request
            .commands()
            .any(|(command, args)| changes_all_keys(command, args)),
        Item::Transaction(it) => locks_whole_groups(
            it.commands().map(|it| it.0),
            worker.node.core.lasting_level(),
        ),
        Item::Expire(_) => false,
    }
}

/// Whether there are groups to be locked as a whole: all nodes know how, and not all keys are open.
fn can_span_all(worker: &Worker) -> bool {
    can_span(worker, std::iter::once(&b""[..]))
}

/// Whether a command is a transaction of a restore. That is atomic whatever the connection prefers.
fn is_stage_transaction(worker: &Worker, command: CommandRef) -> bool {
    changes_stage(&command) && can_span(worker, std::iter::empty())
}

/// Whether the only item of a proposal is to be [run] as a transaction about all keys.
pub(super) fn applies_to_all_keys(worker: &Worker, request: &ProposalRequest) -> bool {
    request.is_atomic && concerns_all_keys(worker, request) && can_span_all(worker)
        || matches!(request.items[0], Item::Command { command, .. }
            if is_stage_transaction(worker, command))
}

/// Whether the only item of a proposal, which no single group can run, is to be [run] as a transaction.
pub(super) fn applies(worker: &Worker, request: &ProposalRequest) -> bool {
    let fits = match &request.items[0] {
        Item::Command { command, .. } => is_transactional(*command),
        Item::Transaction(_) => true,
        Item::Expire(_) => false,
    };
    request.is_atomic && fits && can_span(worker, named_keys(request).into_iter())
        || applies_to_all_keys(worker, request)
}

/// Runs the items of a proposal in the groups of their keys. A single one is always answered. Of several,
/// those that are left unanswered are handed back.
pub(super) async fn run(worker: &Rc<Worker>, proposal: &mut Proposal, mut terms: Terms) -> Report {
    proposal.outcome.answered = 0;
    proposal.request.note_scripts();
    if proposal.request.runs_script && proposal.request.given.is_none() {
        proposal.request.given = listeners_of(worker, proposal).map(|told| (told, false));
    }
    let (node, is_single) = (
        NodeGroups::new(worker, &proposal.request),
        proposal.request.items.len() == 1,
    );
    // A shared commit has no spans of its own.
    let span = worker.begin_span("transaction");
    terms.stays_alone |= span.is_some();
    let mut report = Report::default();
    if is_single
        && node.uses(Optimization::LocalReads)
        && Reads::mget_here(worker, proposal).await.is_some()
    {
        report.effort = Effort {
            attempts: 1,
            is_snapshot: true,
            ..Effort::default()
        };
    } else {
        // This task may start the driver of a lane, which serves other clients too.
        let parent = (!is_single).then(|| current_span::set(None)).flatten();
        report = submit(&node, proposal, terms).await;
        if parent.is_some() {
            current_span::set(parent);
        }
    }
    note_across(worker, proposal, &report, span);
    proposal.hand_back(proposal.outcome.answered);
    if is_single {
        // Monitors have seen its request already, and no other item has to come in between.
        for call in proposal.outcome.calls.drain(..) {
            show_call(&worker.node, &call);
        }
    }
    if std::mem::take(&mut proposal.outcome.is_uncertain) {
        worker
            .node
            .notifications
            .tracking
            .doubt(proposal.request.author);
    }
    await_releases(&node, proposal, &mut report).await;
    report
}

/// Waits until the client of an answered proposal may have its replies.
async fn await_releases(node: &NodeGroups, proposal: &Proposal, report: &mut Report) {
    let (worker, groups) = (&node.worker, &proposal.outcome.involved);
    let Some(mut released) = report
        .released
        .take()
        .filter(|_| proposal.outcome.answered > 0)
    else {
        return;
    };
    if node.shows_order() {
        // Otherwise the client's next write could be reported before the participants' shares of this one.
        released.await_groups(groups).await;
    }
    if !changes_cached_keys(worker, &proposal.request, &report.found) {
        released.await_required(groups).await;
    } else if !released.await_groups(groups).await {
        // The report will come late, and the client must not read its old copy until then.
        let tracking = &worker.node.notifications.tracking;
        tracking.invalidate_all_of(proposal.request.client);
    }
}

/// Whether the client of a transaction still has to get invalidations for it. A participant reports
/// its changes only when it has the verdict.
fn changes_cached_keys(
    worker: &Worker,
    request: &ProposalRequest,
    found: &BTreeSet<Box<[u8]>>,
) -> bool {
    let tracking = &worker.node.notifications.tracking;
    let keys = || {
        named_keys(request)
            .into_iter()
            .chain(found.iter().map(|key| &**key))
    };
    tracking.is_active()
        && (request.runs_script && request.reader > 0
            || concerns_all_keys(worker, request)
            || keys().any(|key| tracking.would_invalidate(request.client, key)))
}

/// Whether a command whose keys belong to several groups runs as a transaction.
pub(crate) fn runs_across(caller: &Caller, command: CommandRef, args: Args<'_>) -> bool {
    let keys = keys_named(&command, args);
    caller.session.is_atomic && is_transactional(command) && can_span(&caller.worker, keys)
        || changes_all_keys(command, args) && may_lock_whole_groups(caller)
        || is_stage_transaction(&caller.worker, command)
}

/// Whether a script is expected to end up as a transaction, wherever its declared keys are.
pub(crate) fn will_scatter(caller: &Caller, command: CommandRef, args: Args<'_>) -> bool {
    caller.node.script_hints.scatters(&command, args) && runs_across(caller, command, args)
}

/// Whether requests about all keys run as transactions. On the cluster port they mean this node's
/// share.
pub(crate) fn may_lock_whole_groups(caller: &Caller) -> bool {
    caller.session.is_atomic
        && !caller.session.port.is_for_clusters()
        && can_span_all(&caller.worker)
}

impl Routing {
    /// Runs gathered items whose keys belong to several groups: an EXEC, or a pipeline that fits a batch.
    pub(crate) async fn propose_across(
        &mut self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        proposal: &mut Proposal,
    ) {
        let fit = self.batch_fit.as_deref_mut().map(std::mem::take);
        if self.is_batch() {
            for summoned in blocking::summon_in_other_groups(&caller.worker, &proposal.request) {
                blocking::await_summoned(summoned).await;
            }
        }
        let report = self.run_across(&caller.worker, proposal, fit).await;
        if self.is_batch() {
            self.resumption.note_batch(proposal);
        }
        if proposal.request.items.is_empty() {
            return;
        }
        if report.effort.detours > 0 {
            cache.note_moved_keys(caller);
        }
        let has_written = !proposal.request.is_read_only();
        note_involved(caller, cache, &proposal.outcome.involved, has_written);
    }

    /// Runs a command that [is a transaction](runs_across).
    pub(super) async fn ask_across(
        &self,
        caller: &Caller,
        cache: &mut CacheChecks,
        command: CommandRef,
        args: Args<'_>,
    ) -> Box<Proposal> {
        let (worker, session, mut wrapped) =
            (&caller.worker, &caller.session, RequestBuf::default());
        let sent = scripts::with_rights(caller, (command, args), &mut wrapped);
        let (_, mut proposal) = prepared(worker, sent, session.database, session.protocol);
        (proposal.request.author, proposal.request.client) =
            (caller.client.author(), caller.client.id);
        proposal.request.users = caller.user_names();
        if command.runs_script() {
            proposal.request.reader = caller.session.caching_client();
            defer_own_messages(caller);
        }
        let report = self.run_across(worker, &mut proposal, None).await;
        for (_, call) in proposal.outcome.denied.drain(..) {
            caller.note_denied(AclLogContext::Lua, call, command);
        }
        cache.note_script_reads(caller, &mut proposal);
        if report.effort.detours > 0 {
            cache.note_moved_keys(caller);
        }
        proposal
    }

    /// Like [`run`], for items of this connection's pipeline.
    async fn run_across(
        &self,
        worker: &Rc<Worker>,
        proposal: &mut Proposal,
        fit: Option<BatchFit>,
    ) -> Report {
        let has_single_return = &self.resumption.has_single_return;
        let terms = Terms {
            fit,
            stays_alone: has_single_return.get(),
            met: None,
        };
        let report = run(worker, proposal, terms).await;
        has_single_return.update(|it| it || report.was_returned);
        report
    }
}
