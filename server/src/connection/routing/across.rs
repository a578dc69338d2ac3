//! Requests whose keys belong to several groups, and run as transactions across them
//! ([`bailiwick_cluster::transaction`]).

use std::collections::BTreeSet;
use std::future::pending;
use std::mem;
use std::rc::Rc;

use bailiwick_cluster::transaction::{
    BatchFit, Conclusion, Effort, GroupAccess, locks_whole_groups, named_keys,
};
use bailiwick_frame::Args;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest};
use bailiwick_group::trace::Span;
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{
    CommandRef, FanOut, Keys, changes_stage, check_flush_options, needs_whole_groups,
};
use tokio::task::spawn_local;

use super::ask::prepared;
use super::node_groups::NodeGroups;
use super::{Routing, census, joint, lane, note_involved};
use crate::connection::caller::Caller;
use crate::connection::measure::across::{note_batched, note_transaction};
use crate::connection::pushes::defer_own_messages;
use crate::connection::pushes::track::CacheChecks;
use crate::connection::reads::Reads;
use crate::connection::scripts::listeners_of;
use crate::connection::{blocking, keys_named};
use crate::node::lanes::{LaneResult, ReleaseWatch};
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

/// Runs the only item of a proposal in the groups of its keys, and answers it. `met` is a key that it
/// was found to use without naming it.
pub(super) async fn run(
    worker: &Rc<Worker>,
    proposal: &mut Proposal,
    met: Option<Vec<u8>>,
    may_batch: bool,
) -> Effort {
    prepare(worker, proposal);
    let span = worker.begin_span("transaction");
    if Reads::mget_here(worker, proposal).await.is_some() {
        let effort = Effort {
            attempts: 1,
            is_snapshot: true,
            ..Effort::default()
        };
        note_transaction(worker, (proposal, std::iter::empty()), effort, span);
        return effort;
    }
    let request = &proposal.request;
    let may_ask = matches!(request.given, Some((_, true)));
    let may_share = may_batch && met.is_none() && request.reader == 0 && !may_ask && span.is_none();
    let (mut turn, mut conflicts) = (None, 0);
    if may_share && request.is_read_only() {
        let mut groups = NodeGroups::new(worker, request);
        groups.batches_reads = worker.node.core.has(Feature::TRANSACTION_BATCHES);
        let effort = coordinate(worker, groups, proposal, LoneStart::default()).await;
        if proposal.is_answered() {
            return effort;
        }
        conflicts = effort.conflicts;
    }
    if may_share && let Some(fit) = lane::fit(worker, &proposal.request) {
        turn = Some(lane::join_single(worker, proposal, fit).await);
    }
    if let Some(LaneResult::Batched(report)) = &turn
        && proposal.is_answered()
    {
        let effort = Effort {
            conflicts,
            detours: report.detours,
            has_failed: proposal.outcome.is_uncertain,
            ..Effort::default()
        };
        note_transaction(worker, (proposal, std::iter::empty()), effort, None);
        conclude(worker, proposal, &report.found, report.released.clone()).await;
        return effort;
    }
    let groups = NodeGroups::new(worker, &proposal.request);
    if let Some(LaneResult::Alone(lane_turn)) = turn {
        groups.lane_turn.replace(Some(lane_turn));
    }
    let start = LoneStart {
        met,
        conflicts,
        span,
    };
    coordinate(worker, groups, proposal, start).await
}

/// What a transaction brings along when it begins to run by itself.
#[derive(Default)]
struct LoneStart {
    /// A key that it was found to use without naming it.
    met: Option<Vec<u8>>,
    /// Those that it has met as a snapshot.
    conflicts: u32,
    span: Option<Box<Span>>,
}

/// Runs a transaction in a task of its own. That of a connection is dropped when its client is killed,
/// and the keys would then stay locked until their leaders lose patience.
async fn coordinate(
    worker: &Rc<Worker>,
    groups: NodeGroups,
    proposal: &mut Proposal,
    start: LoneStart,
) -> Effort {
    let (worker, delay) = (worker.clone(), worker.delay_shutdown());
    let mut lent = Proposal::new(proposal.mailbox.clone(), proposal.ticket);
    mem::swap(proposal, &mut *lent);
    let coordinator = spawn_local(current_span::inherited(async move {
        let mut conclusion = census::run(&worker, &groups, &mut lent, start.met).await;
        conclusion.effort.conflicts += start.conflicts;
        let effort = match lent.is_answered() {
            true => finish(&worker, &mut lent, groups, conclusion, start.span).await,
            false => conclusion.effort,
        };
        drop(delay);
        (lent, effort)
    }));
    let Ok((returned, effort)) = coordinator.await else {
        // The thread is shutting down, and is about to end this task too.
        return pending().await;
    };
    *proposal = *returned;
    effort
}

/// Records and releases a transaction that has run by itself.
async fn finish(
    worker: &Worker,
    proposal: &mut Proposal,
    groups: NodeGroups,
    conclusion: Conclusion<<NodeGroups as GroupAccess>::Sent>,
    span: Option<Box<Span>>,
) -> Effort {
    let Conclusion {
        effort,
        releases,
        found,
    } = conclusion;
    groups.end_turn();
    note_transaction(
        worker,
        (proposal, found.iter().map(|key| &**key)),
        effort,
        span,
    );
    let clients = Vec::from_iter(worker.client(proposal.request.client));
    if releases
        .as_ref()
        .is_some_and(|it| it.move_sources.is_empty())
        && !changes_cached_keys(worker, &proposal.request, &found)
    {
        groups.delay_releases(proposal);
    }
    let released = releases.map(|it| groups.release(it, clients));
    conclude(worker, proposal, &found, released).await;
    effort
}

/// Readies a proposal for its coordinator.
fn prepare(worker: &Worker, proposal: &mut Proposal) {
    proposal.outcome.answered = 0;
    proposal.request.note_scripts();
    if proposal.request.runs_script && proposal.request.given.is_none() {
        proposal.request.given = listeners_of(worker, proposal).map(|told| (told, false));
    }
}

/// Waits until the client of an answered proposal may have its replies.
async fn conclude(
    worker: &Worker,
    proposal: &mut Proposal,
    found: &BTreeSet<Box<[u8]>>,
    released: Option<ReleaseWatch>,
) {
    proposal.outcome.is_uncertain = false;
    let Some(mut released) = released else {
        return;
    };
    let groups = &proposal.outcome.involved;
    if joint::shows_order(&worker.node) {
        // Otherwise the client's next write could be reported before the participants' shares of this one.
        released.await_groups(groups).await;
    }
    if !changes_cached_keys(worker, &proposal.request, found) {
        released.await_moves(groups).await;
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
    /// Runs gathered items whose keys belong to several groups.
    pub(crate) async fn propose_across(
        &mut self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        proposal: &mut Proposal,
    ) {
        let Some(fit) = self.batch_fit.as_deref_mut().map(std::mem::take) else {
            return self.exec_across(caller, cache, proposal).await;
        };
        for summoned in blocking::summon_in_other_groups(&caller.worker, &proposal.request) {
            blocking::await_summoned(summoned).await;
        }
        self.propose_batch(caller, cache, proposal, fit).await;
    }

    /// Runs a command that [is a transaction](runs_across).
    pub(super) async fn ask_across(
        &self,
        caller: &Caller,
        cache: &mut CacheChecks,
        command: CommandRef,
        args: Args<'_>,
    ) -> Box<Proposal> {
        let (worker, session) = (&caller.worker, &caller.session);
        let (_, mut proposal) = prepared(worker, args, session.database, session.protocol);
        (proposal.request.author, proposal.request.client) =
            (caller.client.author(), caller.client.id);
        if command.runs_script() {
            proposal.request.reader = caller.session.caching_client();
            defer_own_messages(caller);
        }
        let effort = run(worker, &mut proposal, None, !self.resumption.had_return()).await;
        cache.note_script_reads(caller, &mut proposal);
        if effort.detours > 0 {
            cache.note_moved_keys(caller);
        }
        proposal
    }

    /// Runs a proposal of an EXEC whose keys belong to several groups.
    async fn exec_across(
        &self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        proposal: &mut Proposal,
    ) {
        // A transaction that runs alone expects its steps to be confirmed already.
        proposal.request.items[0].confirm(&mut proposal.outcome.replies);
        let replace_multi =
            |proposal: &mut Proposal, multi: Option<usize>| match &mut proposal.request.items[0] {
                Item::Transaction(it) => std::mem::replace(&mut it.multi, multi),
                _ => None,
            };
        let multi = replace_multi(proposal, None);
        let may_batch = !self.resumption.had_return();
        let effort = run(&caller.worker, proposal, None, may_batch).await;
        replace_multi(proposal, multi);
        if effort.detours > 0 {
            cache.note_moved_keys(caller);
        }
        note_involved(
            caller,
            cache,
            &proposal.outcome.involved,
            !proposal.request.is_read_only(),
        );
    }

    /// Runs a proposal of several items in a batch, and hands back those that it leaves unanswered.
    async fn propose_batch(
        &mut self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        proposal: &mut Proposal,
        fit: BatchFit,
    ) {
        let worker = caller.worker.clone();
        prepare(&worker, proposal);
        let LaneResult::Batched(report) = lane::join(&worker, proposal, fit, None).await else {
            unreachable!("several items make a batch");
        };
        proposal.hand_back(proposal.outcome.answered);
        self.resumption.note_batch(proposal, report.script_nanos);
        if proposal.request.items.is_empty() {
            return;
        }
        if report.detours > 0 {
            cache.note_moved_keys(caller);
        }
        note_batched(&worker, proposal);
        note_involved(
            caller,
            cache,
            &proposal.outcome.involved,
            !proposal.request.is_read_only(),
        );
        conclude(&worker, proposal, &report.found, report.released.clone()).await;
    }
}
