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

use std::ops::ControlFlow;
use std::ops::ControlFlow::{Break, Continue};

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_frame::{Args, Encoder};
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Item, ProposalOutcome, ProposalRequest, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, FanOut, Handler, NodeCommand, ReadHandler, lookup,
};

use super::admission::Obstacle;
use super::measure::hot_keys::count_keys;
use super::measure::monitors::is_monitored;
use super::measure::trace::sets_traceparent;
use super::pipeline::Lookahead;
use super::pipeline::overtaking::TiedKeys;
use super::pipeline::scatter::Scatter;
use super::pushes::{caching, track};
use super::reads::Reads;
use super::routing::Course;
use super::wire::foreign;
use super::wire::foreign::Foreign;
use super::wire::memory::check_evicted;
use super::{
    Connection, End, FLUSH_BYTES, admission, blocking, fast_path, node_command, pipeline, pushes,
    routing, scripts, transaction,
};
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

/// What the requests of one pass share.
pub(super) struct Pass<'a> {
    /// The index of the first request that has not been dealt with.
    pub(super) next: usize,
    /// `None` if this node's own group serves all keys.
    pub(super) routes: Option<Routes>,
    pub(super) reads: Reads<'a>,
    /// `None` on a node that runs alone, whose keys never move.
    pub(super) tied: Option<TiedKeys>,
    /// Whether commands that need memory cannot be queued; `None` until a transaction asks.
    lacks_memory: Option<bool>,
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
            check_evicted(&self.caller.session.client)?;
            if !self.proposal.request.items.is_empty() {
                match &stop {
                    Stop::Scatter(scatter) => {
                        Box::pin(self.while_pushing(None, async |it| it.scatter(scatter).await))
                            .await?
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
            let missing_bytes = self.proposal.outcome.room.missing.take();
            if missing_bytes > 0
                || self.proposal.outcome.replies.len() >= FLUSH_BYTES
                || !self.wire.splices.is_empty()
            {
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
        let (request, outcome) = (&mut proposal.request, &mut proposal.outcome);
        if outcome.replies.capacity() == 0 {
            outcome.replies = worker.reply_buffers.take();
        }
        let login = &mut self.caller.session.login;
        // The password may have been removed since this client connected.
        login.is_authenticated =
            login.is_authenticated || worker.node.users.default_user().needs_no_password();
        let (core, routes) = (&worker.node.core, worker.node.core.routes());
        let group_replicas = core.group_replicas.all();
        let mut pass = Pass {
            next: first,
            reads: Reads::new(&worker, &group_replicas, &self.caller.session),
            tied: core.host().map(|_| TiedKeys::new(routes.is_some())),
            routes,
            lacks_memory: None,
        };
        let stop = loop {
            let is_full = outcome.replies.len() >= FLUSH_BYTES && request.items.is_empty()
                || request.items.len() >= self.routing.resumption.max_items;
            let has_next = pass.next < request.requests.len() && !is_full;
            if self.caller.session.unconfirmed.is_some()
                && !(has_next && self.shares_subscription_wait(pass.next, request.args(pass.next)))
            {
                break Stop::Wait(Pending::Heard);
            }
            if !has_next {
                break Stop::Commit;
            }
            if let Break(stop) = self.step(&mut pass, request, outcome) {
                break stop;
            }
            if !self.wire.splices.is_empty() {
                break Stop::Commit;
            }
            if pass.next < request.requests.len() && self.admission.is_prepared() {
                let (meter, max_items) = (
                    self.observers.meter.as_deref_mut(),
                    self.routing.resumption.max_items,
                );
                fast_path::run(
                    &self.caller,
                    &mut pass,
                    (request, outcome),
                    max_items,
                    meter,
                );
            }
        };
        pass.reads.finish();
        self.scripting.end_pass();
        if let Some(meter) = &mut self.observers.meter {
            meter.flush();
        }
        self.proposal.put(proposal);
        (pass.next, stop)
    }

    /// Admits, routes and runs the next request.
    #[inline]
    fn step(
        &mut self,
        pass: &mut Pass<'_>,
        request: &mut ProposalRequest,
        outcome: &mut ProposalOutcome,
    ) -> ControlFlow<Stop> {
        let (at, args, is_behind) = (
            pass.next,
            request.args(pass.next),
            !request.items.is_empty(),
        );
        let found = lookup(args);
        if let Ok(command) = &found {
            // As in Redis, it is the client's last command even if it waits, is queued or refused.
            self.caller.note_command(*command);
        }
        if self.caller.needs_attention() {
            // The calls of the scripts that have run here go to monitors now.
            pass.reads.finish();
        }
        let command = match self.lookahead(pass).admit(at, found, args) {
            // A skipped reply has to be the only one of its proposal.
            Ok(command) if !(is_behind && self.caller.session.skips_reply()) => command,
            Err(obstacle) if !is_behind => {
                return self.meet(obstacle, pass, args, &mut outcome.replies);
            }
            _ => return Break(self.end_proposal(pass, request)),
        };
        let course = self
            .routing
            .course(&self.caller, pass.routes.as_ref(), command, args);
        let may_join = || match course {
            // The writes before a flush must have an earlier moment, or its undoing would lose them.
            Ok(Course::Keyed(target)) => {
                target == request.target && command.fan_out != FanOut::Flush
            }
            Ok(Course::Multi) => true,
            Ok(Course::Node) => caching::may_overtake(&self.caller.session, command),
            _ => false,
        };
        if is_behind && !may_join() {
            return Break(self.end_proposal(pass, request));
        }
        if !is_behind && is_monitored(&self.caller) {
            self.observers.show_next(&self.caller, at, command, args);
        }
        let (node, session) = (&self.caller.worker.node, &self.caller.session);
        node.audit_flush(&session.client, command, session.database);
        match course {
            Ok(Course::Keyed(target)) => {
                return self.run_keyed(pass, (target, command), request, outcome);
            }
            Ok(Course::Blocking(group)) => {
                return self.run_blocking(pass, (group, command), request, outcome);
            }
            Ok(Course::Multi) => {
                return self.run_multi(pass, command, request, &mut outcome.replies);
            }
            Ok(Course::Node) if is_behind => self.pushes.caching.run(&mut self.caller, at, args),
            Ok(Course::Node) => {
                return self.run_on_node(pass, command, request, &mut outcome.replies);
            }
            Ok(Course::FanOut) => {
                return match self.gather_batch(pass, request) {
                    true => Break(Stop::Commit),
                    false => pass.wait_behind(Pending::FanOut),
                };
            }
            Ok(Course::LoneScript) => return pass.wait_behind(Pending::Script),
            Err(redirect) => self.caller.refuse(&redirect, args, &mut outcome.replies),
        }
        pass.next += 1;
        Continue(())
    }

    /// Deals with a request that was not admitted. Nothing has been gathered.
    #[inline(never)]
    fn meet(
        &mut self,
        obstacle: Obstacle,
        pass: &mut Pass<'_>,
        args: Args<'_>,
        out: &mut Vec<u8>,
    ) -> ControlFlow<Stop> {
        let caller = &mut self.caller;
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
                let redirect =
                    command.and_then(|it| self.routing.check_redirect(caller, it, args).err());
                caller.turn_down(&redirect.unwrap_or(error), args, out);
            }
            Obstacle::Denied(command, denied) => {
                if is_monitored(caller) {
                    self.observers.show_next(caller, pass.next, command, args);
                }
                caller.refuse(&caller.deny(denied, command, args), args, out);
            }
            Obstacle::InTransaction(command) => {
                let redirect = self.routing.check_redirect(caller, command, args);
                if let Err(error) =
                    redirect.and_then(|()| transaction::queue(caller, command, args, out))
                {
                    caller.turn_down(&error, args, out);
                }
            }
            Obstacle::AsksAbout(script) => admission::answer_stats(caller, &script, args, out),
        }
        pass.next += 1;
        Continue(())
    }

    /// Answers a request about keys from this node's state if that is enough, and else gathers it.
    #[inline]
    fn run_keyed(
        &mut self,
        pass: &mut Pass<'_>,
        (target, command): (Target, CommandRef),
        request: &mut ProposalRequest,
        outcome: &mut ProposalOutcome,
    ) -> ControlFlow<Stop> {
        let (at, database) = (pass.next, self.caller.session.database);
        let (args, is_first) = (request.args(at), request.items.is_empty());
        // Only the log checks the calls of a script against the rights of its user.
        let needs_rights = scripts::needs_rights(&self.caller, command);
        if let Some(group) = target.group().filter(|_| is_first && !needs_rights)
            && let Some(handler) = pass.reads.handler(group, (database, command, args))
        {
            pass.reads.prefetch(
                (database, command),
                (&request.requests, &request.buffer),
                at,
            );
            if self.read(pass, group, (command, handler), args, outcome)? {
                return Continue(());
            }
        }
        pass.reads.finish();
        if is_first
            && self.caller.worker.node.core.policies.may_have_limits()
            && let Some(error) = admission::refusal_for_memory(&self.caller, target, command, args)
        {
            self.caller.refuse(&error, args, &mut outcome.replies);
            pass.next += 1;
            return Continue(());
        }
        if pass
            .tied
            .as_mut()
            .is_some_and(|it| !it.admit(command, args))
        {
            return Break(self.end_proposal(pass, request));
        }
        self.scripting.note_item(needs_rights);
        let item = Item::Command {
            request: at,
            database,
            command,
        };
        self.gather(pass, request, item, target, command.runs_script());
        Continue(())
    }

    /// Runs a request that may wait for its keys. A read first checks whether it has to.
    fn run_blocking(
        &mut self,
        pass: &mut Pass<'_>,
        (group, command): (GroupId, CommandRef),
        request: &ProposalRequest,
        outcome: &mut ProposalOutcome,
    ) -> ControlFlow<Stop> {
        let (args, session) = (request.args(pass.next), &mut self.caller.session);
        let mut handler = None;
        match command.is_write() {
            true => session.marks.note_write(group.into()),
            false => handler = pass.reads.handler(group, (session.database, command, args)),
        }
        if let Some(handler) = handler
            && self.read(pass, group, (command, handler), args, outcome)?
        {
            return Continue(());
        }
        self.pushes
            .cache
            .remember(&self.caller, Some(group.into()), command, args);
        self.caller.session.end_caching(command);
        pass.wait_behind(Pending::Keys {
            has_looked: handler.is_some(),
        })
    }

    /// Answers the next request under the read lock of its group. False for a script that has to be
    /// logged or takes too long, and for a request that would wait for keys. Stops if there is no room.
    #[inline]
    fn read(
        &mut self,
        pass: &mut Pass<'_>,
        group: GroupId,
        (command, handler): (CommandRef, ReadHandler),
        args: Args<'_>,
        outcome: &mut ProposalOutcome,
    ) -> ControlFlow<Stop, bool> {
        let (caller, session) = (&self.caller, &self.caller.session);
        let (out, room) = (&mut outcome.replies, &outcome.room);
        self.pushes.carry_before(&session.client, out.len(), out);
        let start = out.len();
        if session.tracking.is_some() {
            track::remember_here(caller, group.into(), command, args);
        }
        let quota = room.quota(!command.runs_script());
        let mut encoder = Encoder::limited(out, session.protocol, &quota);
        // Otherwise the replies are looked at, or encrypted in pieces of their own.
        if self.wire.is_plain()
            && self.observers.trace.is_none()
            && session.reply_mode == ReplyMode::On
        {
            encoder.splice_into(&mut self.wire.splices);
        }
        let client = (Some(&*session.client), session.caching_client());
        let Some(mut ran) = pass.reads.run(
            (command, handler),
            session.database,
            args,
            client,
            &mut encoder,
        ) else {
            out.truncate(start);
            return Continue(false);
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
        let reply_bytes = out.len() - start + self.wire.splices.bytes();
        if pass.reads.watches_fast() {
            count_keys(
                caller,
                (command, args),
                pass.reads.last_nanos,
                reply_bytes,
                Some(group),
            );
        }
        if let Some(meter) = &mut self.observers.meter {
            meter.count(pass.routes.as_ref(), command, args, reply_bytes);
        }
        self.caller.session.end_reply(out, start);
        self.caller.session.end_caching(command);
        pass.next += 1;
        Continue(true)
    }

    /// Gathers a transaction that has arrived whole as one item, or else begins to queue it.
    #[inline(never)]
    fn run_multi(
        &mut self,
        pass: &mut Pass<'_>,
        multi: CommandRef,
        request: &mut ProposalRequest,
        out: &mut Vec<u8>,
    ) -> ControlFlow<Stop> {
        pass.reads.finish();
        let (at, is_first) = (pass.next, request.items.is_empty());
        if let Some(whole) = self.lookahead(pass).transaction_at(request, at) {
            if let Route::To(target) = whole.route
                && (is_first || target == request.target)
                && pass
                    .tied
                    .as_mut()
                    .is_none_or(|it| it.admit_transaction(&whole.transaction))
            {
                self.caller.note_command(whole.exec);
                self.transactions.begin_exec(&self.caller.session, false);
                let runs_script = whole.transaction.runs_script();
                self.gather(
                    pass,
                    request,
                    Item::Transaction(whole.transaction),
                    target,
                    runs_script,
                );
                return Continue(());
            }
            whole.transaction.recycle();
        }
        if !is_first {
            return Break(self.end_proposal(pass, request));
        }
        match self.gather_batch(pass, request) {
            true => Break(Stop::Commit),
            false => self.run_on_node(pass, multi, request, out),
        }
    }

    /// Runs a request about the connection or the node. If it needs a group, that part becomes an item.
    fn run_on_node(
        &mut self,
        pass: &mut Pass<'_>,
        command: CommandRef,
        request: &mut ProposalRequest,
        out: &mut Vec<u8>,
    ) -> ControlFlow<Stop> {
        pass.reads.finish();
        let (caller, args, start) = (&mut self.caller, request.args(pass.next), out.len());
        pass.next += 1;
        let Handler::Node(which) = command.handler else {
            caller.refuse(&CommandError::arity(command.name), args, out);
            return Continue(());
        };
        // A transaction may have a CLIENT CACHING among its steps.
        let caching_client = caller.session.caching_client();
        let flow = match which {
            NodeCommand::Exec => {
                self.transactions
                    .exec(caller, &mut self.pushes.cache, (command, args), out)
            }
            _ => node_command::run(caller, command, args, out),
        };
        pass.reads.renew(&caller.session);
        let stop = match flow {
            Flow::Continue => {
                if pushes::ends_listening(which) {
                    self.pushes.carry_before(&caller.session.client, start, out);
                } else if caller.session.unconfirmed.is_none() {
                    self.pushes.carry(&caller.session.client, out);
                }
                sets_traceparent(command, args).then_some(Stop::Traceparent)
            }
            Flow::Propose(target, item) => {
                transaction::gather(caller, request, (target, item), caching_client);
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
    fn gather(
        &mut self,
        pass: &mut Pass<'_>,
        request: &mut ProposalRequest,
        item: Item,
        target: Target,
        runs_script: bool,
    ) {
        if runs_script {
            request.runs_script = true;
            request.reader = request.reader.max(self.caller.session.caching_client());
        }
        if self.caller.session.tracking.is_some() {
            self.pushes
                .note_item(&mut self.caller, request, &item, target);
        }
        (pass.next, request.target) = (item.requests().end, target);
        request.items.push(item);
    }

    /// Ends the proposal before the next request, unless that and the following ones can share its
    /// commit or its round trip although they are for other groups.
    #[inline(never)]
    fn end_proposal(&mut self, pass: &mut Pass<'_>, request: &mut ProposalRequest) -> Stop {
        if pass.routes.is_none() || self.gather_batch(pass, request) {
            return Stop::Commit;
        }
        let (at, gathered) = (pass.next, request.items.len());
        let Some(scatter) = self.lookahead(pass).gather_scattered(request, at) else {
            return Stop::Commit;
        };
        for (item, part) in request.items.iter().zip(&scatter.parts).skip(gathered) {
            // What lies between the items is CLIENT CACHING.
            for between in pass.next..item.requests().start {
                self.pushes
                    .caching
                    .run(&mut self.caller, between, request.args(between));
            }
            self.pushes
                .note_item(&mut self.caller, request, item, scatter.targets[*part]);
            pass.next = item.requests().end;
        }
        lookup(request.args(pass.next - 1))
            .into_iter()
            .for_each(|last| self.caller.note_command(last));
        Stop::Scatter(Box::new(scatter))
    }

    /// Makes a batch across groups of the gathered items and the next requests, if that saves commits.
    fn gather_batch(&mut self, pass: &mut Pass<'_>, request: &mut ProposalRequest) -> bool {
        pass.reads.finish();
        // A batch has no span, and does not time its commands.
        if self.observers.trace.is_some()
            || self.caller.worker.node.hotkeys.is_on()
            || !self.pushes.caching.is_empty()
        {
            return false;
        }
        let at = pass.next;
        let Some(behind) = self.lookahead(pass).gather_batch(request, at) else {
            return false;
        };
        lookup(request.args(behind - 1))
            .into_iter()
            .for_each(|last| self.caller.note_command(last));
        self.transactions.begin_exec(&self.caller.session, false);
        pass.next = behind;
        true
    }

    #[inline]
    fn lookahead<'a>(&'a mut self, pass: &'a mut Pass<'_>) -> Lookahead<'a> {
        Lookahead {
            caller: &self.caller,
            admission: &self.admission,
            reply_room: &self.reply_room,
            routing: &mut self.routing,
            scripting: &mut self.scripting,
            routes: pass.routes.as_ref(),
            lacks_memory: &mut pass.lacks_memory,
        }
    }

    /// Has the gathered items answered, as soon as there is room for their replies.
    pub(super) async fn commit(&mut self) -> Result<(), End> {
        let mut refusal = None;
        if self
            .reply_room
            .cut_and_check(&self.caller, &mut self.proposal, self.routing.is_batch())
        {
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
        let (start, is_across) = (
            slot.outcome.replies.len(),
            self.routing.is_across(&slot.request),
        );
        slot.request.times_each = caller.worker.node.hotkeys.is_on();
        if slot.request.runs_script {
            self.scripting.prepare(caller, slot);
        }
        if is_monitored(caller) {
            self.observers.show_gathered(caller, &mut slot.request);
        }
        self.routing.prepare(caller, slot);
        let began_ns = caller.worker.batch_began_ns();
        let mut function_hold = None;
        if refusal.is_none() && scripts::has_queued_scripts(&slot.request) {
            match Box::pin(scripts::prepare_transactions(
                caller,
                &slot.request,
                is_across,
            ))
            .await
            {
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
            ended_ns = slot
                .outcome
                .unserved
                .is_empty()
                .then(|| caller.worker.answered_ns());
        }
        if is_monitored(caller) || !slot.outcome.calls.is_empty() {
            self.observers.show_answered(caller, slot);
        }
        cache.note_script_reads(caller, slot);
        if !slot.outcome.unserved.is_empty() {
            self.routing.reroute_unserved(caller, cache, slot).await;
        }
        let elapsed_ns = ended_ns.unwrap_or_else(boot_ns) - began_ns;
        if scripts::has_queued_scripts(&slot.request) && caller.worker.node.core.routes().is_some()
        {
            Box::pin(scripts::share_changes(caller, slot, start, function_hold)).await;
        }
        self.record(start, elapsed_ns);
    }

    /// Has the gathered reads answered by their groups, all at the same time.
    async fn scatter(&mut self, scatter: &Scatter) {
        let (caller, whole, observers) =
            (&mut self.caller, &mut *self.proposal, &mut self.observers);
        let start = whole.outcome.replies.len();
        if is_monitored(caller) {
            observers.show_gathered(caller, &mut whole.request);
        }
        scatter
            .read(
                caller,
                (&mut self.routing, &mut self.pushes.cache),
                observers,
                whole,
            )
            .await;
        observers.count_traffic(&caller.worker, whole, start);
        self.pushes
            .caching
            .answer(&mut caller.session, whole, start);
        pipeline::clear_items(&caller.worker, &mut whole.request);
    }

    /// Tells each part what has become of the items, whose replies begin at `start`, and removes them.
    #[inline]
    fn record(&mut self, start: usize, elapsed_ns: u64) {
        let (caller, proposal) = (&mut self.caller, &mut *self.proposal);
        if cfg!(debug_assertions) {
            pipeline::check_replies(proposal, start);
        }
        if proposal.request.runs_script {
            scripts::conclude(caller, proposal, start);
        }
        let is_across = self.routing.end_proposal(&proposal.request);
        self.observers
            .note_proposal(caller, proposal, start, elapsed_ns, is_across);
        if !self.pushes.caching.is_empty() {
            self.pushes
                .caching
                .answer(&mut caller.session, proposal, start);
        }
        let reply_bytes = proposal.outcome.replies.len().saturating_sub(start);
        self.reply_room
            .note_replies(proposal.request.items.len(), reply_bytes);
        self.transactions
            .conclude(caller, &mut proposal.outcome, start);
        pipeline::clear_items(&caller.worker, &mut proposal.request);
        proposal.outcome.ran_here = false;
        caller
            .session
            .end_reply(&mut proposal.outcome.replies, start);
        if proposal.request.listener == 0 {
            self.pushes
                .carry(&caller.session.client, &mut proposal.outcome.replies);
        }
    }
}

impl Pass<'_> {
    /// Ends the pass behind the next request, which has to wait for its reply.
    fn wait_behind(&mut self, pending: Pending) -> ControlFlow<Stop> {
        self.next += 1;
        Break(Stop::Wait(pending))
    }
}
