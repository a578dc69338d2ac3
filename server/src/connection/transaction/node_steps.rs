//! The commands of a transaction that concern the connection or the node.
//!
//! They run in order when EXEC arrives, before the transaction is proposed. One that blocks, such as
//! a change of users, suspends the EXEC and runs on another thread, so other clients do not wait.

use std::sync::atomic::Ordering;

use bailiwick_frame::Encoder;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::proposal::{Item, ProposalRequest, Target, Transaction, TransactionStep};
use bailiwick_state_machine::commands::{Flag, Handler};

use super::Transactions;
use crate::clients::ClientFlag;
use crate::commands::{Flow, Pending, Work};
use crate::connection::caller::Caller;
use crate::connection::pushes::track::CacheChecks;
use crate::connection::wire::memory::check_evicted;
use crate::connection::{End, node_command};
use crate::session::QueuedStep;

/// An EXEC whose queued commands are being turned into the steps of its transaction.
///
/// Invariant: `transaction.steps` corresponds to the beginning of `queued`.
pub(crate) struct ExecProgress {
    target: Target,
    transaction: Box<Transaction>,
    queued: Vec<QueuedStep>,
    /// The blocking part of the next command, if the EXEC is suspended.
    blocked_on: Option<Work>,
    /// The session's caching client before any command has run.
    caching_client: u64,
    room: Reservation,
    answered_bytes: usize,
}

impl ExecProgress {
    /// Continues until the last command, or one that blocks. It also stops if the client is evicted,
    /// whose transaction is then not proposed.
    fn advance(&mut self, caller: &mut Caller, cache: &mut CacheChecks) {
        caller.session.runs_transaction = true;
        while let Some(&QueuedStep { command, request }) =
            self.queued.get(self.transaction.steps.len())
            && self.room.resize(self.answered_bytes)
        {
            let args = self.transaction.arguments.get(request);
            if !matches!(command.handler, Handler::Node(_)) {
                let only_target = self.transaction.across.is_none().then_some(self.target);
                cache.remember(caller, only_target, command, args);
                self.transaction.steps.push(TransactionStep::Command {
                    request,
                    database: caller.session.database,
                    command,
                });
                continue;
            }
            let mut reply = Vec::new();
            match node_command::run(caller, command, args, &mut reply) {
                Flow::Continue => {}
                Flow::Close => caller.client.closing.store(true, Ordering::Release),
                Flow::Pending(Pending::Blocking(work)) => {
                    self.blocked_on = Some(work);
                    break;
                }
                Flow::Propose(..) | Flow::Pending(_) => {
                    let text = super::NOT_ALLOWED.to_string();
                    Encoder::new(&mut reply, caller.session.protocol).error(&text);
                }
            }
            // Messages must not overtake a transaction that subscribes or publishes.
            if caller.client.has(ClientFlag::Pubsub) {
                caller.client.push_queue.hold_all();
            }
            self.add_reply(reply);
        }
        caller.session.runs_transaction = false;
    }

    fn add_reply(&mut self, reply: Vec<u8>) {
        self.answered_bytes += reply.capacity();
        self.transaction
            .steps
            .push(TransactionStep::Answered(reply));
    }
}

impl Transactions {
    /// Runs the node commands among the steps; a SELECT among them applies to the later steps.
    pub(crate) fn run_node_steps(
        &mut self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        target: Target,
        mut transaction: Box<Transaction>,
        queued: Vec<QueuedStep>,
    ) -> Flow {
        self.begin_exec(
            &caller.session,
            queued.iter().any(|step| step.command.has(Flag::Admin)),
        );
        transaction.steps.reserve_exact(queued.len());
        let mut exec = ExecProgress {
            target,
            transaction,
            queued,
            blocked_on: None,
            caching_client: caller.session.caching_client(),
            room: Reservation::new(caller.client.memory.clone()),
            answered_bytes: 0,
        };
        exec.advance(caller, cache);
        if exec.blocked_on.is_none() {
            return Flow::Propose(target, Item::Transaction(exec.transaction));
        }
        self.suspended = Some(Box::new(exec));
        Flow::Pending(Pending::Exec)
    }

    /// Completes the suspended EXEC, and gathers it.
    pub(crate) async fn resume(
        &mut self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        request: &mut ProposalRequest,
    ) -> Result<(), End> {
        let mut exec = self.suspended.take().expect("an EXEC is suspended");
        while let Some(work) = exec.blocked_on.take() {
            let step = &exec.queued[exec.transaction.steps.len()];
            let args = exec.transaction.arguments.get(step.request);
            let reply = node_command::run_work(caller, step.command, args, work).await;
            exec.add_reply(reply);
            exec.advance(caller, cache);
        }
        check_evicted(&caller.client)?;
        exec.room.release();
        let item = (exec.target, Item::Transaction(exec.transaction));
        super::gather(caller, request, item, exec.caching_client);
        Ok(())
    }
}
