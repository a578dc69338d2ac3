//! The way of a request, from top to bottom.
//!
//! | stage | question | part |
//! |---|---|---|
//! | prepare | does the pipeline have to wait for turns, values, records or scripts? | `waits` |
//! | admit | may the request run now? If not, it meets an [`Obstacle`] | `admission` |
//! | route | where does it run? That is its [`Course`] | `routing` |
//! | run | it is answered on this thread, or gathered as an item for its group | `reads`, `node_command` |
//! | commit | the group answers the items | `pipeline`, `scripts` |
//! | record | statistics, monitors and pushes learn of the answers | `measure`, `pushes` |
//!
//! A *pass* admits, routes and runs requests in order, without waiting, until it comes to a [`Stop`].
//! Reads and node commands run at once as long as nothing has been gathered. The first request that
//! needs its group opens a *proposal*, and those behind it join as long as they are for that group. So
//! a connection reads its own writes, and a pipeline costs one commit.
//!
//! *Invariant: no request overtakes a gathered one.* Whatever cannot join waits for the commit, and is
//! then admitted again.

use std::ops::ControlFlow::{self, Break, Continue};

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Item, ProposalOutcome, ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandError, CommandRef, FanOut, Handler, lookup};

use super::admission::{self, Obstacle};
use super::caller::Caller;
use super::measure::audit;
use super::measure::hot_keys::count_keys;
use super::measure::monitors::is_monitored;
use super::measure::trace::sets_traceparent;
use super::pipeline::overtaking::TiedKeys;
use super::pipeline::scatter::Scatter;
use super::pipeline::{self, Gatherer};
use super::pushes::{caching, ends_listening, track};
use super::reads::Reads;
use super::routing::{self, Course};
use super::transaction::{self, is_exec};
use super::wire::foreign::{self, Foreign};
use super::wire::memory::check_evicted;
use super::{Connection, End, FLUSH_BYTES, blocking, fast_path, node_command, scripts};
use crate::commands::{Flow, Pending};
use crate::session::ReplyMode;

/// Why a pass has ended. The gathered items are committed first in any case.
enum Stop {
    /// Nothing else has to happen before the next pass, if requests are left.
    Commit,
    /// The items are reads for several groups.
    Scatter(Box<Scatter>),
    /// The connection has to wait for this.
    Wait(Pending),
    /// The next request has to wait until its group has confirmed its scripts or functions.
    Confirm,
    /// The last request has changed the trace that the following ones belong to.
    Traceparent,
    /// The connection ends after the replies so far.
    Close,
}

/// Whether a pass goes on.
type Progress<T = ()> = ControlFlow<Stop, T>;

/// What the requests of one pass share.
pub(super) struct Pass<'a> {
    pub(super) request: &'a mut ProposalRequest,
    pub(super) outcome: &'a mut ProposalOutcome,
    /// The index of the first request that has not been dealt with.
    pub(super) next: usize,
    /// `None` if this node's own group serves all keys.
    pub(super) routes: Option<Routes>,
    pub(super) reads: Reads<'a>,
    /// `None` on a node that runs alone, whose keys never move.
    pub(super) tied: Option<TiedKeys>,
}

impl Connection {
    /// Runs all requests of the pipeline.
    pub(super) async fn run_requests(&mut self) -> Result<(), End> {
        let may_lack_scripts = scripts::may_be_lacking(&self.caller, &self.proposal.request);
        self.routing.begin_pipeline();
        self.prepare_pipeline(may_lack_scripts).await?;
        let (mut next, mut is_first) = (0, true);
        while next < self.proposal.request.requests.len() {
            self.prepare_requests(next, std::mem::take(&mut is_first))
                .await?;
            let (reached, stop) = self.pass(next);
            let first = std::mem::replace(&mut next, reached);
            check_evicted(&self.caller.client)?;
            if !self.proposal.request.items.is_empty() {
                match &stop {
                    Stop::Scatter(scatter) => {
                        let read = async |it: &mut Self| it.scatter(scatter).await;
                        Box::pin(self.while_pushing(None, read)).await?
                    }
                    _ => self.commit().await?,
                }
                next = self.proposal.outcome.handed_back.take().unwrap_or(next);
                if self.caller.is_closing() {
                    return self.close().await;
                }
            }
            // Requests that were handed back may go to another group now.
            let mut may_miss_scripts = next < reached;
            match stop {
                Stop::Commit | Stop::Scatter(_) => {}
                // The last request has asked for it. A pause concerns the next one, and uses neither.
                Stop::Wait(pending) => self.wait_for(pending, next.saturating_sub(1)).await?,
                // Afterwards, a group may be back or have dropped its scripts.
                Stop::Confirm => match Box::pin(self.await_confirmation(next)).await? {
                    true => may_miss_scripts = true,
                    false => next += 1,
                },
                Stop::Traceparent => {
                    self.observers
                        .resample(&self.caller, &self.proposal, next - 1)
                }
                Stop::Close => return self.close().await,
            }
            if may_lack_scripts
                && (may_miss_scripts
                    || scripts::may_have_loaded(&self.proposal.request, first..next))
            {
                Box::pin(self.supply_scripts(next)).await?;
            }
            let outcome = &self.proposal.outcome;
            let missing_bytes = outcome.room.missing.take();
            let is_long = outcome.replies.len() >= FLUSH_BYTES;
            if missing_bytes > 0 || is_long || !self.wire.splices.is_empty() {
                self.flush().await?;
            }
            if missing_bytes > 0 {
                Box::pin(self.wire.wait_to_reply(&mut self.proposal, missing_bytes)).await?;
            }
        }
        self.admission.end_pipeline();
        Ok(())
    }

    /// Makes a pass from the request at `first` on. Returns the index of the first request that is left.
    fn pass(&mut self, first: usize) -> (usize, Stop) {
        let (worker, mut proposal) = (self.caller.worker.clone(), self.proposal.take());
        if proposal.outcome.replies.capacity() == 0 {
            proposal.outcome.replies = worker.reply_buffers.take();
        }
        if !self.caller.session.login.is_authenticated {
            // The password may have been removed since this client connected.
            self.caller.session.login.is_authenticated =
                worker.node.users.default_user().needs_no_password();
        }
        let (core, routes) = (&worker.node.core, worker.node.core.routes());
        let group_replicas = core.group_replicas.all();
        let mut pass = Pass {
            request: &mut proposal.request,
            outcome: &mut proposal.outcome,
            next: first,
            reads: Reads::new(&worker, &group_replicas, Some(&self.caller.session)),
            tied: core.host().map(|_| TiedKeys::new(routes.is_some())),
            routes,
        };
        let max_items = self.routing.resumption.max_items;
        let stop = loop {
            let is_full = pass.outcome.replies.len() >= FLUSH_BYTES
                && pass.request.items.is_empty()
                || pass.request.items.len() >= max_items;
            let has_next = pass.has_next() && !is_full;
            if self.caller.session.unconfirmed.is_some()
                && !(has_next && self.shares_subscription_wait(pass.next, pass.args()))
            {
                break Stop::Wait(Pending::Heard);
            }
            if !has_next || !self.wire.splices.is_empty() {
                break Stop::Commit;
            }
            if let Break(stop) = self.step(&mut pass) {
                break stop;
            }
            if pass.has_next() && self.admission.is_prepared() && self.wire.splices.is_empty() {
                let meter = self.observers.meter.as_deref_mut();
                fast_path::run(&self.caller, &mut pass, max_items, meter);
            }
        };
        let next = pass.finish();
        self.scripting.end_pass();
        self.transactions.lacks_memory = None;
        if let Some(meter) = &mut self.observers.meter {
            meter.flush();
        }
        self.proposal.put(proposal);
        (next, stop)
    }

    /// Admits, routes and runs the next request.
    #[inline]
    fn step(&mut self, pass: &mut Pass<'_>) -> Progress {
        let (at, args) = (pass.next, pass.request.args(pass.next));
        let (found, is_behind) = (lookup(args), !pass.request.items.is_empty());
        if let Ok(command) = &found {
            // As in Redis, it is the client's last command even if it waits, is queued or refused.
            self.caller.note_command(*command);
        }
        if self.caller.needs_attention() {
            // The calls of the scripts that have run here go to monitors now.
            pass.reads.finish();
        }

        let command = match self.gatherer(&pass.routes).admit(at, found, args) {
            // A skipped reply has to be the only one of its proposal.
            Ok(command) if !(is_behind && self.caller.session.skips_reply()) => command,
            Err(obstacle) if !is_behind => return self.meet(pass, obstacle),
            _ => return Break(self.end_proposal(pass)),
        };

        let (caller, routes) = (&mut self.caller, pass.routes.as_ref());
        let course = self.routing.course(caller, routes, command, args);
        let may_join = || match course {
            // The writes before a flush must have an earlier moment, or its undoing would lose them.
            Ok(Course::Keyed(_)) if command.fan_out == FanOut::Flush => false,
            Ok(Course::Keyed(target)) => target == pass.request.target,
            Ok(Course::Multi) => true,
            Ok(Course::Node) => caching::may_overtake(&caller.session, command),
            _ => false,
        };
        if is_behind && !may_join() {
            return Break(self.end_proposal(pass));
        }
        if !is_behind && is_monitored(caller) {
            self.observers.show_next(caller, at, command, args);
        }
        audit::begin(caller, command);

        match course {
            Ok(Course::Keyed(target)) => self.run_keyed(pass, target, command),
            Ok(Course::Blocking(group)) => self.run_blocking(pass, group, command),
            Ok(Course::Multi) => self.run_multi(pass, command),
            Ok(Course::Node) if is_behind => {
                self.pushes.caching.run(caller, at, args);
                pass.advance()
            }
            Ok(Course::Node) => self.run_on_node(pass, command),
            Ok(Course::FanOut) if self.gather_batch(pass) => Break(Stop::Commit),
            Ok(Course::FanOut) => pass.wait_behind(Pending::FanOut),
            Ok(Course::LoneScript) => pass.wait_behind(Pending::Script),
            Err(redirect) => pass.refuse(&mut self.caller, &redirect),
        }
    }

    /// Deals with a request that was not admitted. Nothing has been gathered.
    #[inline(never)]
    fn meet(&mut self, pass: &mut Pass<'_>, obstacle: Obstacle) -> Progress {
        let (caller, args) = (&mut self.caller, pass.request.args(pass.next));
        let out = &mut pass.outcome.replies;
        match obstacle {
            Obstacle::Unprepared => return Break(Stop::Commit),
            Obstacle::Unconfirmed => return Break(Stop::Confirm),
            Obstacle::Paused { until_ms } => return Break(Stop::Wait(Pending::Pause { until_ms })),
            Obstacle::Http => {
                foreign::note_foreign(caller, Foreign::Http);
                return Break(Stop::Close);
            }
            Obstacle::Refused(error) => {
                // A client that will be redirected need not wait until this node has loaded.
                let command = lookup(args).ok().filter(|_| error == CommandError::Loading);
                let redirect = command.map(|it| self.routing.check_redirect(caller, it, args));
                caller.turn_down(&redirect.and_then(Result::err).unwrap_or(error), args, out);
            }
            Obstacle::Denied(command, denied) => {
                if is_monitored(caller) {
                    self.observers.show_next(caller, pass.next, command, args);
                }
                caller.refuse(&caller.deny(denied, command, args), args, out);
            }
            Obstacle::InTransaction(command) => {
                let redirect = self.routing.check_redirect(caller, command, args);
                let queued = redirect.and_then(|()| transaction::queue(caller, command, args, out));
                queued.unwrap_or_else(|error| caller.turn_down(&error, args, out));
            }
            Obstacle::AsksAbout(script) => admission::answer_stats(caller, &script, args, out),
        }
        pass.advance()
    }

    /// Answers a request about keys from this node's state if that is enough, and else gathers it.
    #[inline]
    fn run_keyed(&mut self, pass: &mut Pass<'_>, target: Target, command: CommandRef) -> Progress {
        let (database, is_first) = (self.caller.session.database, pass.request.items.is_empty());
        // Only a proposal carries the rights of a script's user.
        let needs_rights = scripts::needs_rights(&self.caller, command);
        if let Some(group) = target.group().filter(|_| is_first && !needs_rights)
            && self.read(pass, group, command)? == Some(true)
        {
            return pass.advance();
        }
        pass.reads.finish();
        let args = pass.request.args(pass.next);
        if is_first
            && self.caller.node.core.policies.may_have_limits()
            && let Some(error) = admission::refusal_for_memory(&self.caller, target, command, args)
        {
            return pass.refuse(&mut self.caller, &error);
        }
        if let Some(tied) = &mut pass.tied
            && !tied.admit(command, args)
        {
            return Break(self.end_proposal(pass));
        }
        let item = Item::command(pass.next, database, command);
        self.gather(pass, item, target, command.runs_script())
    }

    /// Runs a request that may wait for its keys. A read first checks whether it has to.
    fn run_blocking(&mut self, pass: &mut Pass<'_>, id: GroupId, command: CommandRef) -> Progress {
        let mut has_looked = false;
        if command.is_write() {
            self.caller.session.marks.note_write(id.into());
        } else if let Some(is_answered) = self.read(pass, id, command)? {
            if is_answered {
                return pass.advance();
            }
            has_looked = true;
        }
        let (caller, cache) = (&mut self.caller, &mut self.pushes.cache);
        cache.remember(caller, Some(id.into()), command, pass.args());
        caller.session.end_caching(command);
        pass.wait_behind(Pending::Keys { has_looked })
    }

    /// Runs the next request under the read lock of its group; `None` if that state will not do. False
    /// if it has no reply: it would wait for keys, or its script has to be logged or takes too long.
    /// Stops the pass if there is no room for the reply.
    #[inline]
    fn read(
        &mut self,
        pass: &mut Pass<'_>,
        group: GroupId,
        command: CommandRef,
    ) -> Progress<Option<bool>> {
        let (caller, session) = (&self.caller, &self.caller.session);
        let (reads, args) = (&mut pass.reads, pass.request.args(pass.next));
        let Some(handler) = reads.handler(group, (session.database, command, args)) else {
            return Continue(None);
        };
        reads.prefetch((session.database, command), pass.request, pass.next);
        let (out, room) = (&mut pass.outcome.replies, &pass.outcome.room);
        self.pushes.carry_before(&caller.client, out.len(), out);
        let start = out.len();
        if session.tracking.is_some() {
            track::remember_here(caller, group.into(), command, args);
        }
        let quota = room.quota(!command.runs_script());
        let mut encoder = Encoder::limited(out, session.protocol, &quota);
        // Otherwise the replies are looked at, or encrypted in pieces of their own.
        let is_sent_as_is = self.observers.trace.is_none() && session.reply_mode == ReplyMode::On;
        if is_sent_as_is && self.wire.is_unencrypted() {
            encoder.splice_into(&mut self.wire.splices);
        }
        let (call, database) = ((command, handler), session.database);
        let Some(mut ran) = reads.run(call, database, args, Some(session), &mut encoder) else {
            out.truncate(start);
            return Continue(Some(false));
        };
        if encoder.is_cut() {
            encoder.rewind(start);
            if quota.may_wait() {
                room.missing.set(encoder.last_cut_bytes());
                return Break(Stop::Commit);
            }
            ran = Err(CommandError::REPLY_TOO_LONG);
        }
        if let Err(error) = ran {
            encoder.rewind(start);
            caller.note_failure(command, &error, out);
        }
        let bytes = out.len() - start + self.wire.splices.bytes();
        if reads.watches_fast() {
            count_keys(
                caller,
                (command, args),
                reads.last_nanos,
                bytes,
                Some(group),
            );
        }
        if let Some(meter) = &mut self.observers.meter {
            meter.count(pass.routes.as_ref(), command, args, bytes);
        }
        self.caller.session.end_reply(out, start);
        self.caller.session.end_caching(command);
        Continue(Some(true))
    }

    /// Gathers a transaction that has arrived whole as one item, or else begins to queue it.
    #[inline(never)]
    fn run_multi(&mut self, pass: &mut Pass<'_>, multi: CommandRef) -> Progress {
        pass.reads.finish();
        let (at, is_first) = (pass.next, pass.request.items.is_empty());
        if let Some(whole) = self.gatherer(&pass.routes).transaction_at(pass.request, at) {
            let (transaction, tied) = (whole.transaction, pass.tied.as_mut());
            if let Route::To(target) = whole.route
                && (is_first || target == pass.request.target)
                && tied.is_none_or(|it| it.admit_transaction(&transaction))
            {
                self.caller.note_command(whole.exec);
                self.transactions.begin_exec(&self.caller.session, false);
                let runs_script = transaction.runs_script();
                return self.gather(pass, Item::Transaction(transaction), target, runs_script);
            }
            transaction.recycle();
        }
        match is_first {
            false => Break(self.end_proposal(pass)),
            true if self.gather_batch(pass) => Break(Stop::Commit),
            true => self.run_on_node(pass, multi),
        }
    }

    /// Runs a request about the connection or the node. If it needs a group, that part becomes an item.
    fn run_on_node(&mut self, pass: &mut Pass<'_>, command: CommandRef) -> Progress {
        pass.reads.finish();
        let (caller, pushes) = (&mut self.caller, &mut self.pushes);
        let Handler::Node(which) = command.handler else {
            return pass.refuse(caller, &CommandError::arity(command.name));
        };
        let (args, out) = (pass.request.args(pass.next), &mut pass.outcome.replies);
        // A transaction may have a CLIENT CACHING among its steps.
        let (start, caching_client) = (out.len(), caller.session.caching_client());
        let flow = match is_exec(command) {
            true => self
                .transactions
                .exec(caller, &mut pushes.cache, (command, args), out),
            false => node_command::run(caller, command, args, out),
        };
        pass.next += 1;
        pass.reads.renew(&caller.session);
        let stop = match flow {
            Flow::Continue => {
                if ends_listening(which) {
                    pushes.carry_before(&caller.client, start, out);
                } else if caller.session.unconfirmed.is_none() {
                    pushes.carry(&caller.client, out);
                }
                sets_traceparent(command, args).then_some(Stop::Traceparent)
            }
            Flow::Propose(target, item) => {
                transaction::gather(caller, pass.request, (target, item), caching_client);
                Some(Stop::Commit)
            }
            Flow::Pending(Pending::Exec) => return Break(Stop::Wait(Pending::Exec)),
            Flow::Pending(pending) => Some(Stop::Wait(pending)),
            Flow::Close => Some(Stop::Close),
        };
        caller.session.end_caching(command);
        stop.map_or(Continue(()), Break)
    }

    /// Adds an item, which begins with the next request, to the proposal.
    #[inline]
    fn gather(&mut self, pass: &mut Pass<'_>, item: Item, to: Target, is_script: bool) -> Progress {
        let (caller, request) = (&mut self.caller, &mut *pass.request);
        if is_script {
            request.runs_script = true;
            request.reader = request.reader.max(caller.session.caching_client());
        }
        if caller.session.tracking.is_some() {
            self.pushes.note_item(caller, request, &item, to);
        }
        (pass.next, request.target) = (item.requests().end, to);
        request.items.push(item);
        Continue(())
    }

    /// Ends the proposal before the next request, unless that and the following ones can share its
    /// commit or its round trip although they are for other groups.
    #[inline(never)]
    fn end_proposal(&mut self, pass: &mut Pass<'_>) -> Stop {
        if pass.routes.is_none() || self.gather_batch(pass) {
            return Stop::Commit;
        }
        let (at, gathered) = (pass.next, pass.request.items.len());
        let Some(scatter) = self.gatherer(&pass.routes).scatter(pass.request, at) else {
            return Stop::Commit;
        };
        let (caller, pushes, request) = (&mut self.caller, &mut self.pushes, &*pass.request);
        for (item, part) in request.items.iter().zip(&scatter.parts).skip(gathered) {
            // What lies between the items is CLIENT CACHING.
            for between in pass.next..item.requests().start {
                pushes.caching.run(caller, between, request.args(between));
            }
            pushes.note_item(caller, request, item, scatter.targets[*part]);
            pass.next = item.requests().end;
        }
        caller.note_command(pass.last_command());
        Stop::Scatter(Box::new(scatter))
    }

    /// Makes a batch across groups of the gathered items and the next requests, if that saves commits.
    fn gather_batch(&mut self, pass: &mut Pass<'_>) -> bool {
        pass.reads.finish();
        if !self.pushes.caching.is_empty() {
            return false;
        }
        let gathered = pass.request.items.len();
        let Some(behind) = self.gatherer(&pass.routes).batch(pass.request, pass.next) else {
            return false;
        };
        if self.caller.session.tracking.is_some() {
            let added = pass.request.items[gathered..].iter();
            for (command, args) in added.flat_map(|it| pass.request.commands_of(it)) {
                self.pushes
                    .cache
                    .remember(&self.caller, None, command, args);
            }
        }
        pass.next = behind;
        self.caller.note_command(pass.last_command());
        self.transactions.begin_exec(&self.caller.session, false);
        true
    }

    #[inline]
    fn gatherer<'a>(&'a mut self, routes: &'a Option<Routes>) -> Gatherer<'a> {
        Gatherer {
            caller: &self.caller,
            admission: &self.admission,
            reply_room: &self.reply_room,
            routing: &mut self.routing,
            scripting: &mut self.scripting,
            routes: routes.as_ref(),
            lacks_memory: &mut self.transactions.lacks_memory,
        }
    }

    /// The stage *commit*: has the gathered items answered, as soon as there is room for their replies.
    pub(super) async fn commit(&mut self) -> Result<(), End> {
        let (room, is_batch, mut refusal) = (&mut self.reply_room, self.routing.is_batch(), None);
        if room.cut_and_check(&self.caller, &mut self.proposal, is_batch) {
            // Earlier replies must not wait with them.
            self.flush().await?;
            refusal = Box::pin(self.reply_room.wait(&self.caller, &self.proposal, None)).await?;
        }
        if self.caller.session.listener() > 0 {
            return Box::pin(self.while_pushing(None, async |it| it.propose(refusal).await)).await;
        }
        self.propose(refusal).await;
        Ok(())
    }

    /// Sends the items to their groups and records the answers, or gives all the `refusal`.
    async fn propose(&mut self, mut refusal: Option<CommandError>) {
        let (caller, slot, cache) = (&mut self.caller, &mut self.proposal, &mut self.pushes.cache);
        if let Some(summoned) = blocking::summon(&caller.worker, &slot.request) {
            Box::pin(blocking::await_summoned(summoned)).await;
        }
        let start = slot.outcome.replies.len();
        let is_across = self.routing.is_across(&slot.request);
        slot.request.times_each = caller.node.hotkeys.is_on();
        if slot.request.runs_script {
            scripts::prepare(caller, slot, is_across);
        }
        if is_monitored(caller) {
            self.observers.show_gathered(caller, &mut slot.request);
        }
        self.routing.prepare(caller, slot);
        let began_ns = caller.worker.batch_began_ns();
        let mut function_hold = None;
        if refusal.is_none() && scripts::has_queued_scripts(&slot.request) {
            let prepared = scripts::prepare_transactions(caller, &slot.request, is_across);
            match Box::pin(prepared).await {
                Ok(hold) => function_hold = hold,
                Err(error) => refusal = Some(error),
            }
        }
        let mut ended_ns = None;
        if let Some(error) = refusal {
            slot.outcome.answered = 0;
            slot.fail(&error);
        } else if is_across {
            Box::pin(self.routing.propose_across(caller, cache, slot)).await;
        } else {
            let answered = caller.worker.submit(slot.take()).await;
            slot.put(answered);
            routing::note_marks(caller, cache, slot);
            ended_ns = Some(caller.worker.answered_ns());
        }
        if is_monitored(caller) || !slot.outcome.calls.is_empty() {
            self.observers.show_answered(caller, slot);
        }
        cache.note_script_reads(caller, slot);
        if !slot.outcome.unserved.is_empty() {
            self.routing.reroute_unserved(caller, cache, slot).await;
            ended_ns = None;
        }
        let elapsed_ns = ended_ns.unwrap_or_else(boot_ns) - began_ns;
        if scripts::has_queued_scripts(&slot.request) && caller.node.core.routes().is_some() {
            Box::pin(scripts::share_changes(caller, slot, start, function_hold)).await;
        }
        self.record(start, elapsed_ns);
    }

    /// Has the gathered reads answered by their groups, all at the same time.
    async fn scatter(&mut self, scatter: &Scatter) {
        let (caller, whole) = (&mut self.caller, &mut *self.proposal);
        let (pushes, observers) = (&mut self.pushes, &mut self.observers);
        let start = whole.outcome.replies.len();
        if is_monitored(caller) {
            observers.show_gathered(caller, &mut whole.request);
        }
        let rerouting = (&mut self.routing, &mut pushes.cache);
        scatter.read(caller, rerouting, observers, whole).await;
        observers.count_traffic(&caller.worker, whole, start);
        pushes.caching.answer(&mut caller.session, whole, start);
        pipeline::clear_items(&caller.worker, &mut whole.request);
    }

    /// The stage *record*: tells each part what has become of the items, whose replies begin at `start`, and removes them.
    #[inline]
    fn record(&mut self, start: usize, elapsed_ns: u64) {
        let (caller, proposal) = (&mut self.caller, &mut *self.proposal);
        let (pushes, observers) = (&mut self.pushes, &mut self.observers);
        if cfg!(debug_assertions) {
            pipeline::check_replies(proposal, start);
        }
        if proposal.request.runs_script {
            scripts::conclude(caller, proposal, start);
        }
        let is_across = self.routing.end_proposal(&proposal.request);
        observers.note_proposal(caller, proposal, start, elapsed_ns, is_across);
        if !pushes.caching.is_empty() {
            pushes.caching.answer(&mut caller.session, proposal, start);
        }
        let reply_bytes = proposal.outcome.replies.len().saturating_sub(start);
        self.reply_room
            .note_replies(proposal.request.items.len(), reply_bytes);
        pipeline::clear_items(&caller.worker, &mut proposal.request);
        let outcome = &mut proposal.outcome;
        outcome.ran_here = false;
        self.transactions.conclude(caller, outcome, start);
        caller.session.end_reply(&mut outcome.replies, start);
        if proposal.request.listener == 0 {
            pushes.carry(&caller.client, &mut outcome.replies);
        }
    }
}

impl Pass<'_> {
    #[inline]
    fn has_next(&self) -> bool {
        self.next < self.request.requests.len()
    }

    /// The arguments of the next request.
    fn args(&self) -> Args<'_> {
        self.request.args(self.next)
    }

    fn last_command(&self) -> CommandRef {
        lookup(self.request.args(self.next - 1)).expect("it was admitted")
    }

    /// Goes on behind the next request, which has been dealt with.
    #[inline]
    fn advance(&mut self) -> Progress {
        self.next += 1;
        Continue(())
    }

    fn refuse(&mut self, caller: &mut Caller, error: &CommandError) -> Progress {
        let args = self.request.args(self.next);
        caller.refuse(error, args, &mut self.outcome.replies);
        self.advance()
    }

    /// Releases the read lock, and returns the index of the first request that is left.
    #[inline]
    fn finish(mut self) -> usize {
        self.reads.finish();
        self.next
    }

    /// Ends the pass behind the next request, which has to wait for its reply.
    fn wait_behind(&mut self, pending: Pending) -> Progress {
        self.next += 1;
        Break(Stop::Wait(pending))
    }
}
