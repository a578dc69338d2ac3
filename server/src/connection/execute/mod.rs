//! Runs a batch of requests, each either on this thread or through its group.
//!
//! The batch is processed in order. Reads and node commands run at once as long as no write
//! precedes them; the read lock of the group's state is taken once for a run of reads. The first
//! write opens a *proposal*: it and every read or write behind it, up to the next node command or
//! the end of the batch, go to the group together, are answered in order, and cost one log entry.
//! So a connection always reads its own writes, and a pipeline costs one commit. A transaction
//! that arrives whole counts as one such request (`whole_transaction`). Only long replies divide a
//! proposal (`reply_room`).
//!
//! A proposal is for one group. Where prefixes have other owners (`routing`), a request for another
//! group begins the next proposal once this one is answered, so nothing is overtaken. But
//! consecutive reads go to their groups at the same time (`scatter`), and writes that keep changing
//! groups share one transaction across them (`batching`). Other requests that concern several groups
//! run separately (`across`, `fan_out`). Behind a request that its group does not serve, the
//! pipeline begins again (`resumption`).
//!
//! In a group of several nodes, reads run at once while the leader's lease holds, or if the client
//! asked for it with READONLY. Otherwise they take the path of writes, without an entry in the log.
//!
//! When something needs attention (the client is not authenticated, is in MULTI or skips a
//! reply; the node is loading, paused or monitored), each request goes through [`Connection::admit`].
//!
//! [`Connection::disposition`] decides what to do with a request, and [`Connection::step`] does it.
//! `fast_path` is a short cut for the requests behind the first of a pipeline.

mod admission;
mod batching;
mod busy;
mod caching_hints;
mod cold_values;
mod early_pubsub;
mod fast_path;
mod near;
mod node_command;
mod node_steps;
mod overtaking;
mod reads;
mod renaming;
mod reply_forecast;
mod reply_room;
mod resumption;
mod scatter;
mod throttle;
mod track;
mod transaction;
mod watch;
mod whole_transaction;

use std::sync::atomic::Ordering;

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::{Args, Encoder, ErrorCode, reply};
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{
    self, CommandError, CommandRef, FanOut, Handler, NodeCommand, ReadHandler, Timeout, timeout_of,
};

use super::measure::trace::sets_traceparent;
use super::scripts::ConfirmedGroups;
use super::wire::foreign::{Foreign, is_http_header};
use super::wire::push::ends_listening;
use super::{Connection, End, FLUSH_BYTES, blocking};
use crate::clients::bump;
use crate::commands::{Flow, Pending};
use crate::session::ReplyMode;
use crate::worker::Stream;
use admission::Admission;
pub(super) use caching_hints::CachingHints;
pub(super) use cold_values::Unfetched;
pub(super) use node_steps::ExecProgress;
use overtaking::TiedKeys;
pub(super) use reads::Reads;
pub(super) use reply_room::ReplyRoom;
pub(super) use resumption::Resumption;
use scatter::Scatter;
pub(super) use throttle::Throttled;
pub(super) use track::CacheChecks;
use whole_transaction::is_multi;

/// Maximum number of reply bytes that a panic shows.
const SHOWN_BYTES: usize = 300;

/// Reason why [`Connection::run_here`] stopped.
enum Stop {
    /// All requests have been processed; there may be items to propose.
    End,
    /// The gathered items must be answered, and large replies sent, before the request at this
    /// index is processed.
    Propose,
    /// The gathered items are reads for several groups.
    Scatter(Box<Scatter>),
    /// The next request must wait for something first.
    Pending(Pending),
    /// The next request calls a function or script in a group that may have missed a change of them.
    Comparison,
    /// The last request has changed the trace that the following ones belong to.
    Traceparent,
    /// The connection ends after the replies so far.
    Close,
}

/// Next step of [`Connection::run_here`].
enum Step {
    /// Continue with the next request.
    On,
    /// Continue with the request at this index.
    SkipTo(usize),
    /// Stop; this request has to be processed again.
    Before(Stop),
    /// Stop; this request has been dealt with.
    Behind(Stop),
    /// Stop; the requests before this index have been gathered for several groups.
    Batched(usize),
}

/// Decision about a request.
enum Disposition {
    /// It reads or writes keys of this group or open prefix.
    Keyed(Target, CommandRef),
    /// It concerns the connection or the node.
    Own(CommandRef),
    /// It begins a transaction.
    Multi(CommandRef),
    /// It may have to wait for its keys, which belong to this group.
    Blocking(GroupId, CommandRef),
    /// It runs a script that may ask this node for something, or whose client has limited rights.
    Limited,
    /// It concerns several groups.
    FanOut,
    /// It cannot run.
    Refused(CommandError),
    /// It has been dealt with.
    Done,
    /// It must be checked again after this.
    Held(Pending),
    /// It must be checked again once its group has confirmed its libraries.
    NeedsComparison,
    /// It must not overtake what has been gathered.
    Later,
    /// The client speaks HTTP.
    Foreign,
}

/// State of one call of [`Connection::run_here`].
pub(super) struct Run<'a> {
    /// `None` if this node's own group serves all keys.
    pub(super) routes: Option<Routes>,
    pub(super) reads: Reads<'a>,
    /// `None` on a node that runs alone, whose keys never move.
    pub(super) tied: Option<TiedKeys>,
    /// Whether commands that need memory cannot be queued; `None` until a transaction asks.
    lacks_memory: Option<bool>,
    confirmed_groups: ConfirmedGroups,
}

impl Connection {
    /// Runs all requests of the batch.
    pub(super) async fn execute(&mut self) -> Result<(), End> {
        let mut next = 0;
        self.leave_moved_channels();
        if self.guard.worker.node.pubsub.is_starting() {
            Box::pin(self.await_pubsub()).await?;
        }
        if self.guard.worker.node.core.may_lack_records() {
            Box::pin(self.while_pushing(None, async |it| it.resolve_prefixes().await)).await?;
        }
        let may_lack_scripts = self.may_lack_scripts();
        if may_lack_scripts {
            Box::pin(self.while_pushing(None, async |it| it.supply_scripts_from(0).await)).await?;
        }
        self.count_requests();
        self.resumption.begin_batch();
        let mut needs_values = self.guard.worker.node.core.group_replicas.tier().is_used();
        let mut _fetched;
        // Number of reads that may be scattered. Long replies narrow it, so that few are dropped.
        let mut window = usize::MAX;
        let mut needs_turns = self.guard.worker.node.core.policies.may_have_limits();
        while next < self.proposal().request.requests.len() {
            if (std::mem::take(&mut needs_turns) || self.lacks_turn(next))
                && let Some(wait) = self.take_turns(next)
            {
                Box::pin(self.await_turns(wait)).await?;
            }
            if (std::mem::take(&mut needs_values) || self.lacks_values(next))
                && let Some(values) = self.find_cold_values(next)
            {
                Box::pin(self.while_pushing(None, async |it| it.fetch_values(next, &values).await))
                    .await?;
                _fetched = values;
            }
            let (reached, stop) = self.run_here(next, window);
            let first = std::mem::replace(&mut next, reached);
            self.check_evicted()?;
            if !self.proposal().request.items.is_empty() {
                if self.items_need_room() {
                    Box::pin(self.await_room_for_items()).await?;
                }
                match &stop {
                    Stop::Scatter(scatter) => {
                        let read = async |it: &mut Self| it.read_scattered(scatter).await;
                        let placed = Box::pin(self.while_pushing(None, read)).await?;
                        window = match self.proposal().outcome.handed_back {
                            Some(_) => 2 * placed,
                            None => window.max(2 * placed),
                        };
                    }
                    _ if self.listener() > 0 => {
                        Box::pin(self.while_pushing(None, Self::propose)).await?
                    }
                    _ => self.propose().await,
                }
                next = self.proposal().outcome.handed_back.take().unwrap_or(next);
                if self.is_closing() {
                    self.flush().await?;
                    return Err(End::Closed);
                }
            }
            let mut has_compared = false;
            match stop {
                Stop::End | Stop::Propose | Stop::Scatter(_) => {}
                // The last processed request asked for what is pending. A pause concerns the
                // request behind it, and uses neither.
                Stop::Pending(pending) => self.wait_for(pending, next.saturating_sub(1)).await?,
                Stop::Comparison => {
                    let may_run = Box::pin(self.await_comparison(next)).await?;
                    next += usize::from(!may_run);
                    has_compared = may_run;
                }
                Stop::Traceparent => self.resample(next - 1),
                Stop::Close => {
                    self.flush().await?;
                    return Err(End::Closed);
                }
            }
            // Requests that were handed back may go to another group now. After a comparison, a group
            // may be back or have dropped its scripts.
            if may_lack_scripts
                && (has_compared || next < reached || self.may_change_scripts(first..next))
            {
                let supply = async |it: &mut Self| it.supply_scripts_from(next).await;
                Box::pin(self.while_pushing(None, supply)).await?;
            }
            if self.proposal().outcome.room.missing.get() > 0 {
                Box::pin(self.wait_to_reply()).await?;
            } else if self.proposal().outcome.replies.len() >= FLUSH_BYTES
                || !self.splices.is_empty()
            {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Whether some request of the batch has to wait for its turn or its values, so that each is looked at.
    #[inline]
    fn is_held_back(&self) -> bool {
        self.throttled.is_some() || self.unfetched.is_some()
    }

    fn count_requests(&mut self) {
        let count = self.proposal().request.requests.len() as u64;
        let (worker, client) = (&self.guard.worker, &self.guard.client);
        bump(&worker.stats.processed, count);
        bump(&client.commands, count);
        if worker.node.core.surveys.is_on() && self.session.is_authenticated {
            self.survey_requests();
        }
    }

    /// Sends the gathered items to the group and waits for the answers. Without items, it waits
    /// until this node has applied everything that was acknowledged before.
    pub(super) async fn propose(&mut self) {
        let waiting = self.proposal.as_ref().expect("nothing is under way");
        if let Some(summoned) = blocking::summon(&self.guard.worker, &waiting.request) {
            Box::pin(blocking::await_summoned(summoned)).await;
        }
        let mut proposal = self.proposal.take().expect("nothing is under way");
        proposal.request.protocol = self.session.protocol;
        proposal.request.author = self.guard.client.author();
        proposal.request.client = self.guard.client.id;
        proposal.request.times_each = self.guard.worker.node.hotkeys.is_on();
        proposal.request.listener = self.listener();
        if proposal.request.runs_script {
            self.hold_own_messages();
        }
        proposal.request.is_atomic = self.session.is_atomic;
        if self.guard.worker.node.core.host().is_some() {
            let expects_locks = self.expects_locks(&proposal.request);
            self.resumption
                .prepare(&mut proposal.request, expects_locks);
        }
        match self.session.reply_mode {
            ReplyMode::On | ReplyMode::Off => proposal.request.allow_hand_back(),
            // What is skipped depends on the number of replies.
            _ => proposal.request.repeatable_from = usize::MAX,
        }
        proposal.request.may_be_stale = self.accepts_copy(proposal.request.target);
        let told = self.listeners_for(&proposal);
        proposal.request.given = told.map(|told| (told, false));
        self.offer_to_copies(&mut proposal);
        let worker = self.guard.worker.clone();
        let before = proposal.outcome.replies.len();
        if !proposal.request.is_read_only() {
            proposal.outcome.room.owe(before);
        }
        let (has_items, began_ns) = (!proposal.request.items.is_empty(), worker.batch_began_ns());
        let mut hold = None;
        if super::scripts::has_queued_scripts(&proposal.request)
            && worker.node.core.routes().is_some()
        {
            hold = Box::pin(self.hold_changed_functions(&proposal.request)).await;
        }
        let mut ended_ns;
        if let Some(error) = self.reply_room.refusal.take() {
            proposal.outcome.answered = 0;
            proposal.fail(&error);
            ended_ns = boot_ns();
        } else if self.is_across(&proposal.request) {
            Box::pin(self.propose_across(&mut proposal)).await;
            ended_ns = boot_ns();
        } else {
            let mut refusal = None;
            if super::scripts::has_queued_scripts(&proposal.request) {
                refusal = Box::pin(self.confirm_transactions(&proposal.request))
                    .await
                    .err();
                Box::pin(super::scripts::supply_proposal(&worker, &proposal.request)).await;
            }
            if let Some(error) = refusal {
                proposal.outcome.answered = 0;
                proposal.fail(&error);
                ended_ns = boot_ns();
            } else {
                proposal = worker.submit(proposal).await;
                ended_ns = worker.answered_ns();
            }
            if has_items {
                self.note_marks(&proposal);
            }
        }
        if let Some(meter) = &mut self.meter {
            meter.count_items(&worker, &proposal, before);
        }
        if proposal.request.reader > 0 {
            self.note_script_reads(&mut proposal);
        }
        if !proposal.outcome.unserved.is_empty() {
            self.reroute_unserved(&mut proposal).await;
            ended_ns = boot_ns();
        }
        if super::scripts::has_queued_scripts(&proposal.request)
            && worker.node.core.routes().is_some()
        {
            Box::pin(self.share_script_changes(&mut proposal, before, hold)).await;
        }
        if proposal.request.times_each {
            self.count_item_keys(&mut proposal, before);
        }
        if cfg!(debug_assertions) {
            check_replies(&proposal, before);
        }
        if self.caching_hints.is_some() {
            self.answer_caching_hints(&mut proposal, before);
        }
        self.note_answered(&mut proposal, ended_ns - began_ns);
        let reply_bytes = proposal.outcome.replies.len().saturating_sub(before);
        (self.reply_room).note_replies(proposal.request.items.len(), reply_bytes);
        self.batch_fit = None;
        (proposal.request.reader, proposal.outcome.ran_here) = (0, false);
        self.clear_items(&mut proposal.request);
        proposal.request.runs_script = false;
        let is_discarded = std::mem::take(&mut proposal.outcome.is_discarded);
        self.publish_queued(!is_discarded);
        if is_discarded {
            self.note_discarded(&mut proposal.outcome.replies, before);
        }
        if has_items && self.session.reply_mode != ReplyMode::On {
            proposal.outcome.replies.truncate(before);
            self.after_suppressed_reply();
        }
        if proposal.request.listener == 0 {
            self.carry_pushes(&mut proposal.outcome.replies);
        }
        self.proposal = Some(proposal);
    }

    /// Whether a pipeline with writes is likely to be postponed unless its reads are logged.
    #[inline]
    fn expects_locks(&self, request: &ProposalRequest) -> bool {
        let core = &self.guard.worker.node.core;
        request.items.len() > 1
            && core.routes().is_some()
            && (core.group_replicas.get(request.target)).is_some_and(|it| it.had_locks_lately())
    }

    /// Whether this node's copy of a group may answer the client, even if others are ahead.
    fn accepts_copy(&self, target: Target) -> bool {
        let ahead = near::groups_ahead(&self.guard.worker.node.core, &self.session);
        ahead.is_some_and(|ahead| !ahead.contains(&target))
    }

    /// Notes what the client has seen of a group, and done to it, by an answered proposal.
    fn note_marks(&mut self, proposal: &Proposal) {
        self.note_position(proposal);
        let target = proposal.request.target;
        // A group that could not be reached has shown the client nothing.
        let failures = &proposal.outcome.failures;
        let is_unreached = failures.len() == proposal.request.items.len()
            && (failures.iter()).all(|(_, error)| error.code() == ErrorCode::ClusterDown);
        if !is_unreached {
            (self.session.marks).note_answer(target, proposal.outcome.ran_here);
        }
        if !proposal.request.is_read_only() {
            self.session.marks.note_write(target);
            if proposal.request.runs_script && !is_unreached {
                self.note_written_groups(target.group());
            }
        }
    }

    /// Runs requests from `next` on, until one cannot run here and now. Returns the index of the
    /// first request that was not processed.
    fn run_here(&mut self, mut next: usize, window: usize) -> (usize, Stop) {
        let mut proposal = self.proposal.take().expect("nothing is under way");
        let mut out = std::mem::take(&mut proposal.outcome.replies);
        let worker = self.guard.worker.clone();
        if out.capacity() == 0 {
            out = worker.reply_buffers.take();
        }
        let group_replicas = worker.node.core.group_replicas.all();
        let routes = worker.node.core.routes();
        let is_divided = routes.is_some();
        let mut run = Run {
            routes,
            reads: Reads::new(&worker, &group_replicas, &self.session),
            tied: worker.node.core.host().map(|_| TiedKeys::new(is_divided)),
            lacks_memory: None,
            confirmed_groups: std::mem::take(&mut self.confirmed_groups),
        };
        let stop = loop {
            if self.session.unconfirmed.is_some()
                && !self.shares_subscription_wait(&proposal.request, next, out.len())
            {
                break Stop::Pending(Pending::Heard);
            }
            if next >= proposal.request.requests.len() {
                break Stop::End;
            }
            if out.len() >= FLUSH_BYTES && proposal.request.items.is_empty() {
                // There is nothing to propose; send the replies before gathering more.
                break Stop::Propose;
            }
            if proposal.request.items.len() >= self.resumption.max_items {
                break Stop::Propose;
            }
            match self.step(&mut run, &mut proposal, next, &mut out) {
                Step::On => next += 1,
                Step::SkipTo(behind) => next = behind,
                Step::Batched(behind) => {
                    next = behind;
                    break Stop::Propose;
                }
                Step::Before(Stop::Propose) => {
                    if !proposal.request.items.is_empty()
                        && let Some(behind) =
                            self.gather_batch(&mut run, &mut proposal.request, next)
                    {
                        next = behind;
                        break Stop::Propose;
                    }
                    let scatter =
                        self.gather_scattered(&mut run, &mut proposal.request, &mut next, window);
                    break scatter.map_or(Stop::Propose, |it| Stop::Scatter(Box::new(it)));
                }
                Step::Before(stop) => break stop,
                Step::Behind(stop) => {
                    next += 1;
                    break stop;
                }
            }
            if !self.splices.is_empty() {
                break Stop::Propose;
            }
            if next < proposal.request.requests.len()
                && !self.is_held_back()
                && self.session.unconfirmed.is_none()
            {
                next = self.run_fast_path(&mut run, &mut proposal, next, &mut out);
            }
        };
        run.reads.finish();
        if let Some(meter) = &mut self.meter {
            meter.flush();
        }
        proposal.outcome.replies = out;
        self.proposal = Some(proposal);
        (next, stop)
    }

    /// Processes the request at `at`: runs it, gathers it for its group, or returns what has to
    /// happen first.
    #[inline]
    fn step(
        &mut self,
        run: &mut Run<'_>,
        proposal: &mut Proposal,
        at: usize,
        out: &mut Vec<u8>,
    ) -> Step {
        let ProposalRequest {
            target,
            buffer,
            requests,
            items,
            runs_script,
            reader,
            ..
        } = &mut proposal.request;
        let room = &proposal.outcome.room;
        let args = requests.args(at, buffer);
        if self.lacks_values(at) {
            return self.step_unfetched(args, out);
        }
        let database = self.session.database;
        if self.throttled.is_some()
            && let Some(step) = self.step_throttled((at, args), !items.is_empty(), out)
        {
            return step;
        }
        match self.disposition(run, args, (!items.is_empty()).then_some(*target), out) {
            Disposition::Keyed(id, command) => {
                let handler = id
                    .group()
                    .filter(|_| items.is_empty())
                    .and_then(|group| run.reads.handler(group, (database, command, args)));
                let is_read = handler.is_some_and(|handler| {
                    run.reads
                        .prefetch((database, command), (requests, buffer), at);
                    self.read(run, id, (command, handler), args, (out, room))
                });
                if room.missing.get() > 0 {
                    return Step::Before(Stop::Propose);
                }
                if !is_read {
                    run.reads.finish();
                    if self.guard.worker.node.core.policies.may_have_limits()
                        && items.is_empty()
                        && let Some(error) = self.refusal_for_memory(id, command, args)
                    {
                        self.refuse(&error, args, out);
                        self.end_caching(command);
                        return Step::On;
                    }
                    if run.tied.as_mut().is_some_and(|it| !it.admit(command, args)) {
                        return Step::Before(Stop::Propose);
                    }
                    self.remember(id, command, args);
                    *target = id;
                    if command.runs_script() {
                        *runs_script = true;
                        *reader = self.reader().max(*reader);
                    }
                    self.use_caching_hint(at);
                    items.push(Item::Command {
                        request: at,
                        database,
                        command,
                    });
                }
                self.end_caching(command);
            }
            Disposition::Multi(command) => {
                run.reads.finish();
                return self.run_multi(run, &mut proposal.request, (at, command), out);
            }
            Disposition::Own(command) => {
                run.reads.finish();
                // A transaction may have a CLIENT CACHING among its steps.
                let reader = self.reader();
                let step = self.run_own(command, args, (target, items), out);
                run.reads.renew(&self.session);
                if matches!(step, Step::Behind(Stop::Propose)) {
                    proposal.request.note_scripts();
                    if proposal.request.runs_script {
                        proposal.request.reader = reader.max(self.reader());
                    }
                    self.end_caching(command);
                }
                return step;
            }
            Disposition::Blocking(id, command) => {
                if command.is_write() {
                    self.session.marks.note_write(id.into());
                }
                // A read first checks whether it has to wait.
                let handler = match command.handler {
                    Handler::Read(_) => run.reads.handler(id, (database, command, args)),
                    _ => None,
                };
                let is_read = handler.is_some_and(|handler| {
                    self.read(run, id.into(), (command, handler), args, (out, room))
                });
                if room.missing.get() > 0 {
                    return Step::Before(Stop::Propose);
                }
                if !is_read {
                    self.remember(id.into(), command, args);
                }
                self.end_caching(command);
                if !is_read {
                    let has_looked = handler.is_some();
                    return Step::Behind(Stop::Pending(Pending::Keys { has_looked }));
                }
            }
            Disposition::Limited => return Step::Behind(Stop::Pending(Pending::Limited)),
            Disposition::FanOut => {
                let behind = self.gather_batch(run, &mut proposal.request, at);
                return behind.map_or(Step::Behind(Stop::Pending(Pending::FanOut)), Step::Batched);
            }
            Disposition::Refused(error) => self.refuse(&error, args, out),
            Disposition::Done => {}
            Disposition::Held(pending) => return Step::Before(Stop::Pending(pending)),
            Disposition::NeedsComparison => return Step::Before(Stop::Comparison),
            Disposition::Later => match self.caching_hint(args) {
                Some(command) => self.run_caching_hint(at, command, args),
                None => return Step::Before(Stop::Propose),
            },
            Disposition::Foreign => {
                self.note_foreign(Foreign::Http);
                return Step::Behind(Stop::Close);
            }
        }
        Step::On
    }

    /// Decides what to do with a request. `gathered` is the group of the items gathered so far, if
    /// there are any. What needs attention is dealt with at once.
    #[inline]
    fn disposition(
        &mut self,
        run: &mut Run<'_>,
        args: Args<'_>,
        gathered: Option<Target>,
        out: &mut Vec<u8>,
    ) -> Disposition {
        let found = commands::lookup(args);
        if let Ok(command) = &found {
            // As in Redis, it is the client's last command even if it waits, is queued or refused.
            self.note_command(*command);
        } else if is_http_header(args) {
            return gathered.map_or(Disposition::Foreign, |_| Disposition::Later);
        }
        if self.guard.worker.node.attention.any() || self.session.needs_attention() {
            run.reads.finish();
            if gathered.is_some() {
                return Disposition::Later;
            }
            match self.admit(run, &found, args, out) {
                Admission::Run => {}
                Admission::Done => return Disposition::Done,
                Admission::Wait(pending) => return Disposition::Held(pending),
                Admission::NeedsComparison => return Disposition::NeedsComparison,
            }
        } else if let Ok(command) = &found
            && self.must_await_comparison(run, *command, args)
        {
            return gathered.map_or(Disposition::NeedsComparison, |_| Disposition::Later);
        }
        let disposition = match found {
            Ok(command) => match self.session.user.denies(command, args) {
                Some(denied) if gathered.is_none() => {
                    Disposition::Refused(self.deny(denied, command, args))
                }
                Some(_) => Disposition::Later,
                // The writes before it must have an earlier moment, or its undoing would lose them.
                None if command.fan_out == FanOut::Flush && gathered.is_some() => {
                    Disposition::Later
                }
                None => {
                    let (node, client) = (&self.guard.worker.node, &self.guard.client);
                    node.audit_flush(client, command, self.session.database);
                    self.course(run.routes.as_ref(), command, args)
                }
            },
            Err(error) => Disposition::Refused(error),
        };
        match (&disposition, gathered) {
            (_, None) | (Disposition::Multi(_), _) => disposition,
            (Disposition::Keyed(id, _), Some(target)) if *id == target => disposition,
            // A request that another group or this node runs must not overtake the gathered ones.
            (_, Some(_)) => Disposition::Later,
        }
    }

    /// Whether a request has to wait for a comparison of its group before it runs.
    #[inline]
    fn must_await_comparison(
        &self,
        run: &mut Run<'_>,
        command: CommandRef,
        args: Args<'_>,
    ) -> bool {
        command.runs_script()
            && self.call_needs_comparison(
                run.routes.as_ref(),
                &mut run.confirmed_groups,
                command,
                args,
            )
            && self.session.user.denies(command, args).is_none()
    }

    /// Shows a command as the client's last.
    #[inline]
    pub(super) fn note_command(&self, command: CommandRef) {
        let last = &self.guard.client.last_command;
        last.store(command.id() as u16, Ordering::Relaxed);
    }

    /// Decides where a command runs.
    #[inline]
    fn course(&self, routes: Option<&Routes>, command: CommandRef, args: Args<'_>) -> Disposition {
        if self.session.redirects()
            && let Some(error) = self.redirect(&command, args)
        {
            return Disposition::Refused(error);
        }
        let (Handler::Read(_) | Handler::Write(_)) = command.handler else {
            return match is_multi(&command) {
                true => Disposition::Multi(command),
                false => Disposition::Own(command),
            };
        };
        if self.is_limited(&command) {
            return Disposition::Limited;
        }
        let id = match routes.map(|routes| routes.of(&command, args)) {
            // An incomplete flush would go unnoticed, so the groups themselves are asked which
            // groups exist.
            None if command.fan_out == FanOut::Flush
                && self.guard.worker.node.core.host().is_some() =>
            {
                return Disposition::FanOut;
            }
            None => ROOT_GROUP,
            // An open prefix neither waits for keys nor runs scripts, and says so itself.
            Some(Route::To(id @ Target::Open(_))) => return Disposition::Keyed(id, command),
            Some(Route::To(Target::Group(id)))
                if command.runs_script()
                    && self.will_scatter(command, args)
                    && !self.may_ask(id, &command, args) =>
            {
                return Disposition::FanOut;
            }
            Some(Route::To(Target::Group(id))) => id,
            Some(Route::Several)
                if self.may_ask(ROOT_GROUP, &command, args) && self.runs_across(command, args) =>
            {
                return Disposition::Limited;
            }
            Some(Route::Keyless | Route::Several) => return Disposition::FanOut,
        };
        if self.may_ask(id, &command, args) {
            return Disposition::Limited;
        }
        // The time only matters for whether a timeout is valid.
        let is_blocking =
            command.timeout != Timeout::Never && timeout_of(&command, args, 0).is_some();
        if is_blocking {
            Disposition::Blocking(id, command)
        } else {
            Disposition::Keyed(id.into(), command)
        }
    }

    /// Runs a request under the read lock of its group, and writes its reply. False for a script
    /// that takes too long for this thread, and for a request that would wait for keys or for room.
    #[inline]
    fn read(
        &mut self,
        run: &mut Run<'_>,
        id: Target,
        (command, handler): (CommandRef, ReadHandler),
        args: Args<'_>,
        (out, room): (&mut Vec<u8>, &Reservation),
    ) -> bool {
        self.carry_pushes_before(out.len(), out);
        let before = out.len();
        if self.session.tracking.is_some() {
            self.remember_here(id, command, args);
        }
        let client = &*self.guard.client;
        let reader = if command.runs_script() {
            self.reader()
        } else {
            0
        };
        let database = self.session.database;
        let quota = room.quota(!command.runs_script());
        let mut encoder = Encoder::limited(out, self.session.protocol, &quota);
        // Otherwise the replies are looked at, or encrypted in pieces of their own.
        let is_direct = self
            .socket
            .as_ref()
            .is_some_and(|it| !matches!(it.stream, Stream::Tls(_)));
        if is_direct && self.trace.is_none() && self.session.reply_mode == ReplyMode::On {
            encoder.splice_into(&mut self.splices);
        }
        let outcome = run.reads.run(
            (command, handler),
            database,
            args,
            (Some(client), reader),
            &mut encoder,
        );
        let Some(mut outcome) = outcome else {
            out.truncate(before);
            return false;
        };
        if encoder.is_cut() {
            encoder.rewind(before);
            if quota.may_wait() {
                room.missing.set(encoder.last_cut_bytes());
                return false;
            }
            outcome = Err(CommandError::REPLY_TOO_LONG);
        }
        if let Err(error) = outcome {
            encoder.rewind(before);
            self.note_failure(command, &error, out);
        }
        let reply_bytes = out.len() - before + self.splices.bytes();
        if run.reads.watches_fast() {
            self.count_keys(
                (command, args),
                run.reads.last_nanos,
                reply_bytes,
                id.group(),
            );
        }
        if let Some(meter) = &mut self.meter {
            meter.count(run.routes.as_ref(), command, args, reply_bytes);
        }
        if self.session.reply_mode != ReplyMode::On {
            out.truncate(before);
            self.after_suppressed_reply();
        }
        true
    }

    /// Gathers the transaction that begins at `at`, or else begins to queue it.
    #[inline(never)]
    fn run_multi(
        &mut self,
        run: &mut Run<'_>,
        request: &mut ProposalRequest,
        (at, multi): (usize, CommandRef),
        out: &mut Vec<u8>,
    ) -> Step {
        if let Some(step) = self.gather_transaction(run, request, at) {
            return step;
        }
        if !request.items.is_empty() {
            return Step::Before(Stop::Propose);
        }
        if let Some(behind) = self.gather_batch(run, request, at) {
            return Step::Batched(behind);
        }
        let args = request.requests.args(at, &request.buffer);
        self.run_own(multi, args, (&mut request.target, &mut request.items), out)
    }

    /// Runs a request about the connection or the node. If it needs a group, that part becomes an
    /// item.
    fn run_own(
        &mut self,
        command: CommandRef,
        args: Args<'_>,
        (target, items): (&mut Target, &mut Vec<Item>),
        out: &mut Vec<u8>,
    ) -> Step {
        let before = out.len();
        match command.handler {
            Handler::Node(which) => match self.run_node_command(which, command, args, out) {
                Flow::Continue if ends_listening(which) => self.carry_pushes_before(before, out),
                Flow::Continue if self.session.unconfirmed.is_some() => {}
                Flow::Continue => self.carry_pushes(out),
                Flow::Propose(id, item) => {
                    *target = id;
                    items.push(item);
                    return Step::Behind(Stop::Propose);
                }
                Flow::Pending(pending) => {
                    if !matches!(pending, Pending::Exec) {
                        self.end_caching(command);
                    }
                    return Step::Behind(Stop::Pending(pending));
                }
                Flow::Close => return Step::Behind(Stop::Close),
            },
            _ => self.refuse(&CommandError::arity(command.name), args, out),
        }
        self.end_caching(command);
        if sets_traceparent(command, args) {
            return Step::Behind(Stop::Traceparent);
        }
        Step::On
    }

    /// Answers a request that cannot run with the reason. A refused EXEC still ends its
    /// transaction: the client's next requests are not part of it.
    pub(super) fn refuse(&mut self, error: &CommandError, args: Args<'_>, out: &mut Vec<u8>) {
        let before = out.len();
        let command = args.get(0).and_then(commands::find);
        let is_exec =
            |command: &CommandRef| matches!(command.handler, Handler::Node(NodeCommand::Exec));
        let text = if command.as_ref().is_some_and(is_exec) {
            self.session.discard();
            error.aborting_exec().to_string()
        } else {
            renaming::unmarked(&error.to_string())
        };
        Encoder::new(out, self.session.protocol).error(&text);
        if command.is_none_or(|it| it.name != "client") {
            self.clear_caching();
        }
        let worker = &self.guard.worker;
        worker.node.note_error(&text);
        if let Some(command) = command {
            bump(&worker.stats.commands[command.id()].rejected, 1);
        }
        if self.session.reply_mode != ReplyMode::On {
            out.truncate(before);
            self.after_suppressed_reply();
        }
    }

    pub(super) fn after_suppressed_reply(&mut self) {
        self.session.reply_mode = match self.session.reply_mode {
            ReplyMode::SkipNext => ReplyMode::SkipThis,
            ReplyMode::SkipThis => ReplyMode::On,
            mode => mode,
        };
    }
}

/// Panics unless the bytes after the first `before` are exactly one reply for each request.
/// Executors count replies as they write them ([`Proposal::answered`]); this check parses the bytes,
/// in debug builds.
fn check_replies(proposal: &Proposal, before: usize) {
    let requests = proposal.request.items.iter().map(|item| match item {
        Item::Command { .. } => Some(1),
        Item::Transaction(it) if it.multi.is_some() => Some(it.steps.len() + 2),
        // A step that subscribes may have several confirmations.
        _ => None,
    });
    if let Some(requests) = requests.sum::<Option<usize>>() {
        let replies = &proposal.outcome.replies[before..];
        let count = reply::count(replies, proposal.request.protocol);
        assert!(
            count.is_none_or(|count| count == requests),
            "{requests} requests have {count:?} replies: {}",
            replies[..replies.len().min(SHOWN_BYTES)].escape_ascii()
        );
    }
}
