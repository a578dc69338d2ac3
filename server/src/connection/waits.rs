//! The waits between two passes: for what a pipeline needs in advance, and for requests that run apart
//! from it.

use std::time::Duration;

use bailiwick_frame::{Args, Encoder};
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Handler, NodeCommand, lookup};
use bailiwick_state_machine::state::replace_reply;

use super::blocking::{self, BlockedClient};
use super::measure::monitors;
use super::pushes::leave_moved_channels;
use super::routing::resolve::resolve_prefixes;
use super::transaction::watch;
use super::{Connection, End, admission, migrate, node_command, scripts};
use crate::clients::ClientFlag;
use crate::commands::Pending;
use crate::session::ReplyMode;

impl Connection {
    /// Waits for what a node may lack for a pipeline: its peers, records of the directory, or scripts.
    #[inline]
    pub(super) async fn prepare_pipeline(&mut self, may_lack_scripts: bool) -> Result<(), End> {
        leave_moved_channels(&mut self.caller);
        let (node, request) = (&self.caller.node, &self.proposal.request);
        if node.pubsub.is_starting()
            && let Err(error) = Box::pin(admission::await_pubsub(node, request)).await
        {
            self.refuse_request(0, &error);
            return self.close().await;
        }
        if self.caller.node.core.may_lack_records() {
            let resolve =
                async |it: &mut Self| resolve_prefixes(&it.caller, &it.proposal.request).await;
            Box::pin(self.while_pushing(None, resolve)).await?;
        }
        if may_lack_scripts {
            Box::pin(self.supply_scripts(0)).await?;
        }
        Ok(())
    }

    /// Waits until the requests from `next` on have their turns under `MAXOPS`, and their values in memory.
    #[inline]
    pub(super) async fn prepare_requests(
        &mut self,
        next: usize,
        is_first: bool,
    ) -> Result<(), End> {
        let has_limits = is_first && self.caller.node.core.policies.may_have_limits();
        let (admission, request) = (&mut self.admission, &self.proposal.request);
        if (has_limits || admission.lacks_turn(next))
            && let Some(wait) = admission.take_turns(&self.caller, request, next)
        {
            Box::pin(self.await_turns(wait)).await?;
        }
        let has_tier = is_first && self.caller.node.core.group_replicas.tier().is_used();
        let (admission, request) = (&mut self.admission, &self.proposal.request);
        if (has_tier || admission.lacks_values(next))
            && let Some(values) = admission.find_cold_values(&self.caller, request, next)
        {
            let fetch =
                async |it: &mut Self| it.admission.fetch_values(&it.caller, next, &values).await;
            Box::pin(self.while_pushing(None, fetch)).await?;
            self.admission.fetched = Some(values);
        }
        Ok(())
    }

    async fn await_turns(&mut self, wait: Duration) -> Result<(), End> {
        let turn = tokio::time::sleep(wait);
        if !self.proposal.outcome.replies.is_empty() {
            self.flush().await?;
        }
        self.while_pushing(None, async |_| turn.await).await
    }

    /// Gives groups the scripts that the pipeline calls from this request on.
    pub(super) async fn supply_scripts(&mut self, first: usize) -> Result<(), End> {
        let supply = async |it: &mut Self| {
            scripts::supply_from(&it.caller, &it.proposal.request, first).await
        };
        self.while_pushing(None, supply).await
    }

    /// Waits until the call at this index may run in its group. Returns false if it has been refused.
    pub(super) async fn await_confirmation(&mut self, at: usize) -> Result<bool, End> {
        self.flush().await?;
        let confirm = async |it: &mut Self| {
            let (scripting, args) = (&mut it.scripting, it.proposal.request.args(at));
            scripting.confirm_call(&it.caller, &it.routing, args).await
        };
        let confirmed = self.while_pushing(None, confirm).await?;
        if let Err(error) = &confirmed {
            self.refuse_request(at, error);
        }
        Ok(confirmed.is_ok())
    }

    /// Whether a request runs before the wait for the subscriptions that precede it. It must have no
    /// effect that others could answer, and must not cause replies to be sent.
    #[cold]
    pub(super) fn shares_subscription_wait(&self, at: usize, args: Args<'_>) -> bool {
        let admitted = self.admission.check(&self.caller, at, lookup(args), args);
        matches!(admitted.map(|it| it.handler), Ok(Handler::Node(it)) if node_command::confirms(it) || it == NodeCommand::Ping)
    }

    /// Waits for what the request at `at` has asked for.
    pub(super) async fn wait_for(&mut self, pending: Pending, at: usize) -> Result<(), End> {
        match pending {
            // The reply is written, but must not be sent before it is true on all nodes.
            Pending::Heard => return Box::pin(self.confirm_subscriptions()).await,
            Pending::Exec => return Box::pin(self.resume_exec(at)).await,
            _ => self.flush().await?,
        }
        let client = self.caller.client.clone();
        if let Pending::Pause { until_ms } = pending {
            client.set(ClientFlag::Blocked, true);
            let pause =
                async |it: &mut Self| admission::await_pause(&it.caller.node, until_ms).await;
            Box::pin(self.while_pushing(None, pause)).await?;
            client.set(ClientFlag::Blocked, false);
            return Ok(());
        }
        let (caller, args) = (&mut self.caller, self.proposal.request.args(at));
        let command = lookup(args).expect("the request was admitted");
        let uses_keys = matches!(
            pending,
            Pending::Keys { .. } | Pending::Script | Pending::FanOut
        );
        let (room, call) = (&mut self.reply_room, (command, args));
        if uses_keys
            && room.check_single(caller, &self.proposal.request, call)
            && let Some(error) = Box::pin(room.wait(caller, &self.proposal, Some(call))).await?
        {
            self.refuse_request(at, &error);
            return Ok(());
        }
        if uses_keys || matches!(pending, Pending::Watch | Pending::Migrate) {
            // Any node may answer these requests.
            caller.note_detour();
            for group in caller.node.core.group_replicas.all().keys() {
                caller.session.marks.note_answer((*group).into(), false);
            }
        }
        match pending {
            Pending::Keys { has_looked } => self.block(command, at, Some(has_looked)).await,
            Pending::FanOut if blocking::takes_across(caller, command, args) => {
                Box::pin(self.block(command, at, None)).await
            }
            Pending::Copies(asked) => {
                let reply = self
                    .blocked_client()
                    .wait_for_copies(*asked, command, at)
                    .await?;
                self.add_reply(command, &reply);
                Ok(())
            }
            Pending::Monitor => {
                let begun = Box::pin(monitors::begin(caller)).await;
                let reply = caller.reply_of(command, begun.map(|()| b"+OK\r\n".to_vec()));
                self.proposal.outcome.replies.extend(reply);
                Ok(())
            }
            // Boxed, so that the task of every connection stays small.
            pending => {
                client.set(ClientFlag::Blocked, true);
                Box::pin(self.run_apart(pending, command, at)).await?;
                client.set(ClientFlag::Blocked, false);
                Ok(())
            }
        }
    }

    /// Runs a request that has a way of its own, and adds its reply.
    async fn run_apart(
        &mut self,
        pending: Pending,
        command: CommandRef,
        at: usize,
    ) -> Result<(), End> {
        if let Pending::Sync { next } = pending {
            let serve =
                self.wire
                    .serve_replica(&self.caller.session, self.proposal.request.args(at), next);
            let refusal = Box::pin(serve).await?;
            self.add_reply(command, &self.caller.reply_of(command, Err(refusal)));
            return Ok(());
        }
        let uses_keys = matches!(pending, Pending::Script | Pending::FanOut);
        let may_close = matches!(pending, Pending::Blocking(_));
        let work = async |it: &mut Self| {
            let (caller, cache) = (&mut it.caller, &mut it.pushes.cache);
            let args = it.proposal.request.args(at);
            let reply = match pending {
                Pending::Blocking(work) => {
                    Box::pin(node_command::run_work(caller, command, args, work)).await
                }
                Pending::Watch => Box::pin(watch::ask_groups(caller, command, args)).await,
                Pending::Migrate => Box::pin(migrate::run(caller, command, args)).await,
                Pending::Script => scripts::run_alone(caller, cache, command, args).await,
                Pending::FanOut => it.routing.run_fan_out(caller, cache, command, args).await,
                _ => unreachable!("the caller has dealt with it"),
            };
            it.add_reply(command, &reply);
            if uses_keys {
                it.caller.session.end_caching(command);
                it.observers
                    .count_separate(&it.caller.worker, &it.proposal, command, at);
            }
        };
        self.while_pushing(uses_keys.then_some(at), work).await?;
        match may_close && self.caller.is_closing() {
            true => self.close().await,
            false => Ok(()),
        }
    }

    /// Runs a request that may wait for keys, and adds its reply. `has_looked` is `None` if they belong
    /// to several groups, and else says whether a check has just found that it would wait.
    async fn block(
        &mut self,
        command: CommandRef,
        at: usize,
        has_looked: Option<bool>,
    ) -> Result<(), End> {
        if command.is_write() {
            let (cache, args) = (&mut self.pushes.cache, self.proposal.request.args(at));
            cache.check_writes_later(&self.caller, command, args);
        }
        let reply = self.blocked_client().run(command, at, has_looked).await?;
        let replies = &mut self.proposal.outcome.replies;
        self.pushes
            .carry_before(&self.caller.client, replies.len(), replies);
        self.add_reply(command, &reply);
        self.observers
            .count_separate(&self.caller.worker, &self.proposal, command, at);
        if self.caller.session.tracking.is_some() {
            // The invalidations that it has caused follow its reply.
            self.caller.node.pubsub.catch_up().await;
            self.pushes.cache.finish(&self.caller, true);
            self.pushes
                .carry(&self.caller.client, &mut self.proposal.outcome.replies);
        }
        Ok(())
    }

    fn blocked_client(&mut self) -> BlockedClient<'_> {
        BlockedClient {
            caller: &mut self.caller,
            wire: &mut self.wire,
            proposal: &mut self.proposal,
            cache: &mut self.pushes.cache,
            reply_room: &self.reply_room,
            timer: &mut self.wait_timer,
        }
    }

    /// Completes and commits the suspended EXEC, which is the request at this index.
    async fn resume_exec(&mut self, at: usize) -> Result<(), End> {
        let (caller, request) = (&mut self.caller, &mut self.proposal.request);
        self.transactions
            .resume(caller, &mut self.pushes.cache, request)
            .await?;
        caller.session.end_caching(lookup(request.args(at)).ok());
        self.commit().await?;
        match self.caller.is_closing() {
            true => self.close().await,
            false => Ok(()),
        }
    }

    fn refuse_request(&mut self, at: usize, error: &CommandError) {
        let Proposal {
            request, outcome, ..
        } = &mut *self.proposal;
        self.caller
            .refuse(error, request.args(at), &mut outcome.replies);
    }

    /// Appends the reply of a request that has run apart.
    fn add_reply(&mut self, command: CommandRef, reply: &[u8]) {
        let (session, outcome) = (&mut self.caller.session, &mut self.proposal.outcome);
        let start = outcome.replies.len();
        if command.is_write() {
            outcome.room.owe(start);
        }
        self.reply_room.note_replies(1, reply.len());
        if session.reply_mode != ReplyMode::On {
            return session.end_reply(&mut outcome.replies, start);
        }
        let quota = outcome.room.quota(false);
        let out = &mut Encoder::limited(&mut outcome.replies, session.protocol, &quota);
        out.raw(reply);
        if out.is_cut() {
            replace_reply(out, start, &CommandError::REPLY_DROPPED);
        }
    }
}
