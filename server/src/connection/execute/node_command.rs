//! Running node commands for a connection, and waiting for their results.

use std::time::{Duration, Instant};

use bailiwick_frame::{Args, Encoder};
use bailiwick_group::attention::Condition;
use bailiwick_group::proposal::ProposalOutcome;
use bailiwick_group::proposal::ProposalRequest;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::Handler;
use bailiwick_state_machine::commands::{CommandError, CommandRef, NodeCommand, lookup};
use bailiwick_state_machine::state::replace_reply;

use crate::clients::{ClientFlag, bump};
use crate::commands::{self, Flow, NodeContext, Pending, Work};
use crate::connection::FLUSH_BYTES;
use crate::connection::routing::batches;
use crate::connection::{Connection, End};
use crate::session::ReplyMode;

impl Connection {
    pub(super) fn run_node_command(
        &mut self,
        which: NodeCommand,
        command: CommandRef,
        args: Args<'_>,
        out: &mut Vec<u8>,
    ) -> Flow {
        let started = Instant::now();
        let before = out.len();
        let ok = |done: Result<(), CommandError>| done.map(|()| Flow::Continue);
        let outcome = match which {
            NodeCommand::Multi => ok(self.begin_multi()),
            NodeCommand::Exec => self.exec_shown(command, args),
            NodeCommand::Discard => ok(self.discard()),
            NodeCommand::Watch => self.watch(args),
            NodeCommand::Unwatch => {
                self.session.unwatch();
                ok(Ok(()))
            }
            _ => {
                let mut context = NodeContext {
                    start_router: &|| batches::start_router(self.guard.worker.clone()),
                    node: &self.guard.worker.node,
                    session: &mut self.session,
                    command,
                    args,
                    out,
                };
                commands::run(which, &mut context)
            }
        };
        let is_transaction = matches!(
            which,
            NodeCommand::Multi | NodeCommand::Discard | NodeCommand::Watch | NodeCommand::Unwatch
        );
        if is_transaction && matches!(outcome, Ok(Flow::Continue)) {
            Encoder::new(out, self.session.protocol).ok();
        }
        let flow = outcome.unwrap_or_else(|error| {
            out.truncate(before);
            self.note_failure(command, &error, out);
            Flow::Continue
        });
        if matches!(which, NodeCommand::Watch) {
            let nanos = started.elapsed().as_nanos() as u64;
            self.count_keys((command, args), nanos, out.len() - before, None);
        }
        // These reply later, and are timed and suppressed there.
        let waits = matches!(
            flow,
            Flow::Pending(Pending::Blocking(_) | Pending::Watch | Pending::Copies(_))
        );
        let replies_later = waits
            || matches!(
                flow,
                Flow::Propose(..) | Flow::Pending(Pending::Migrate | Pending::Exec)
            );
        if !waits {
            self.note_run(command, args, started);
        }
        // A command that switches replies on is answered; one that switches them off is not.
        if self.session.reply_mode != ReplyMode::On && !replies_later {
            // Confirmations of subscriptions are not replies, and are always sent.
            if !confirms(which) {
                out.truncate(before);
            }
            self.after_suppressed_reply();
        }
        if self.is_closing() && !replies_later {
            return Flow::Close;
        }
        flow
    }

    /// Whether the client was told to close; it does so after the reply in progress.
    pub(crate) fn is_closing(&self) -> bool {
        self.guard
            .client
            .closing
            .load(std::sync::atomic::Ordering::Acquire)
    }

    /// Writes an error as the reply of a command that ran, and counts it.
    pub(crate) fn note_failure(
        &self,
        command: CommandRef,
        error: &CommandError,
        out: &mut Vec<u8>,
    ) {
        let worker = &self.guard.worker;
        Encoder::new(out, self.session.protocol).error(&error.to_string());
        bump(&worker.stats.commands[command.id()].failed, 1);
        worker.node.note_error(&error.to_string());
    }

    /// Counts and times a command that ran.
    pub(crate) fn note_run(&self, command: CommandRef, args: Args<'_>, started: Instant) {
        let worker = &self.guard.worker;
        let nanos = started.elapsed().as_nanos() as u64;
        worker.stats.ran(command.id(), 1, nanos);
        worker
            .node
            .note_duration(command, args, nanos, Some(&self.guard.client));
    }

    /// Runs the blocking part of a command on another thread, and returns its reply or error.
    pub(super) async fn run_work(
        &self,
        command: CommandRef,
        args: Args<'_>,
        work: Work,
    ) -> Vec<u8> {
        let (worker, started) = (&self.guard.worker, Instant::now());
        let outcome = worker
            .run_in_lane(command, args, self.session.protocol, work)
            .await;
        self.note_run(command, args, started);
        outcome.unwrap_or_else(|error| {
            let mut reply = Vec::new();
            self.note_failure(command, &error, &mut reply);
            reply
        })
    }

    /// Waits for the result of the request at `request`.
    pub(crate) async fn wait_for(&mut self, pending: Pending, request: usize) -> Result<(), End> {
        let pending = match pending {
            // The reply is written, but must not be sent before it is true on all nodes.
            Pending::Heard => return Box::pin(self.confirm_subscriptions()).await,
            Pending::Exec => return Box::pin(self.resume_exec(request)).await,
            pending => pending,
        };
        self.flush().await?;
        if matches!(
            pending,
            Pending::Keys { .. } | Pending::Limited | Pending::FanOut
        ) && !self.await_room_for_request(request).await?
        {
            return Ok(());
        }
        if matches!(
            pending,
            Pending::Keys { .. }
                | Pending::Limited
                | Pending::FanOut
                | Pending::Watch
                | Pending::Migrate
        ) {
            // Any node may answer these requests.
            self.note_detour();
            for group in self.guard.worker.node.core.group_replicas.all().keys() {
                self.session.marks.note_answer((*group).into(), false);
            }
        }
        if let Pending::Keys { has_looked } = pending {
            self.begin_blocking_cache_checks(request);
            self.run_blocking(request, has_looked).await?;
            self.count_separate(request);
            self.carry_own_invalidations().await;
            return Ok(());
        }
        if matches!(pending, Pending::FanOut) && self.is_taking(request) {
            self.begin_blocking_cache_checks(request);
            Box::pin(self.run_taking(request)).await?;
            self.count_separate(request);
            self.carry_own_invalidations().await;
            return Ok(());
        }
        if let Pending::Copies(asked) = pending {
            return self.wait_for_copies(*asked, request).await;
        }
        self.guard.client.set(ClientFlag::Blocked, true);
        match pending {
            Pending::Monitor => self.become_monitor(),
            // Boxed, so that the task of every connection stays small.
            Pending::Sync { next } => Box::pin(self.serve_replica(request, next)).await?,
            pending => {
                let separate =
                    matches!(pending, Pending::Limited | Pending::FanOut).then_some(request);
                let may_close = matches!(pending, Pending::Blocking(_));
                let work = async |it: &mut Self| it.run_pending(pending, request).await;
                Box::pin(self.while_pushing(separate, work)).await?;
                if may_close && self.is_closing() {
                    self.flush().await?;
                    return Err(End::Closed);
                }
            }
        }
        self.guard.client.set(ClientFlag::Blocked, false);
        Ok(())
    }

    /// The waits that do not use the socket.
    async fn run_pending(&mut self, pending: Pending, request: usize) {
        match pending {
            Pending::Pause { until_ms } => self.wait_for_pause(until_ms).await,
            Pending::Blocking(run) => Box::pin(self.wait_for_work(run, request)).await,
            Pending::Watch => Box::pin(self.watch_by_asking(request)).await,
            Pending::Limited => {
                self.run_limited(request).await;
                self.count_separate(request);
            }
            Pending::FanOut => {
                self.run_fan_out(request).await;
                self.count_separate(request);
            }
            Pending::Migrate => Box::pin(self.run_migrate(request)).await,
            _ => unreachable!("the caller has dealt with it"),
        }
    }

    /// Appends the invalidations that a blocking command has caused to its reply.
    async fn carry_own_invalidations(&mut self) {
        if self.session.tracking.is_some() {
            self.guard.worker.node.pubsub.catch_up().await;
            self.finish_cache_checks(true);
            let mut replies = std::mem::take(&mut self.proposal().outcome.replies);
            self.carry_pushes(&mut replies);
            self.proposal().outcome.replies = replies;
        }
    }

    /// Whether the request at `next` runs before the wait for the subscriptions that precede it. It
    /// must have no effect that others could answer, and must not cause replies to be sent.
    #[cold]
    pub(super) fn shares_subscription_wait(
        &self,
        request: &ProposalRequest,
        next: usize,
        reply_bytes: usize,
    ) -> bool {
        next < request.requests.len() && reply_bytes < FLUSH_BYTES && !self.is_held_back()
&& !self.guard.worker.node.attention.has(Condition::Paused)
&& lookup(request.args(next)).is_ok_and(|command| matches!(command.handler, Handler::Node(it) if confirms(it) || it == NodeCommand::Ping))
    }

    /// Adds a reply that was not written at once.
    pub(crate) fn reply_later(&mut self, reply: &[u8]) {
        if self.session.reply_mode == ReplyMode::On {
            let protocol = self.session.protocol;
            let ProposalOutcome { replies, room, .. } = &mut self.proposal().outcome;
            let (start, quota) = (replies.len(), room.quota(false));
            let out = &mut Encoder::limited(replies, protocol, &quota);
            out.raw(reply);
            if out.is_cut() {
                replace_reply(out, start, &CommandError::REPLY_DROPPED);
            }
        } else {
            self.after_suppressed_reply();
        }
    }

    async fn wait_for_work(&mut self, run: Work, request: usize) {
        let proposal = self.proposal.as_ref().expect("nothing is under way");
        let args = proposal.request.args(request);
        let command = lookup(args).expect("the command has begun to run");
        let reply = self.run_work(command, args, run).await;
        self.reply_later(&reply);
    }

    async fn wait_for_pause(&self, until_ms: i64) {
        let pause = &self.guard.worker.node.pause;
        let ended = pause.ended.notified();
        // The pause may have ended since the request was checked, and that is not signalled again.
        if pause.is_over(clock::monotonic_ms()) {
            return;
        }
        let left_ms = (until_ms - clock::monotonic_ms()).max(0) as u64;
        tokio::select! {
            () = ended => {}
            () = tokio::time::sleep(Duration::from_millis(left_ms)) => {}
        }
    }

    fn become_monitor(&mut self) {
        let worker = self.guard.worker.clone();
        if !self.guard.client.has(ClientFlag::Monitor) {
            self.guard.client.set(ClientFlag::Monitor, true);
            let (node, client) = (&worker.node, self.guard.client.clone());
            node.monitors.add(client, &node.attention);
        }
        let protocol = self.session.protocol;
        Encoder::new(&mut self.proposal().outcome.replies, protocol).ok();
    }
}

/// Whether the command is answered with messages like those for subscribers.
fn confirms(which: NodeCommand) -> bool {
    matches!(
        which,
        NodeCommand::Subscribe
            | NodeCommand::Unsubscribe
            | NodeCommand::Psubscribe
            | NodeCommand::Punsubscribe
            | NodeCommand::Ssubscribe
            | NodeCommand::Sunsubscribe
    )
}
