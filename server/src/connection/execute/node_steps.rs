//! The commands of a transaction that concern the connection or the node.
//!
//! They run in order when EXEC arrives, before the transaction is proposed. One that blocks, such as
//! a change of users, suspends the EXEC and runs on another thread, so other clients do not wait.

use std::sync::atomic::Ordering;

use bailiwick_frame::Encoder;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::proposal::{Item, Target, Transaction, TransactionStep};
use bailiwick_state_machine::commands::{Flag, Handler, lookup};

use crate::clients::ClientFlag;
use crate::commands::{Flow, Pending, Work};
use crate::connection::{Connection, End};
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
    /// [`Connection::reader`] before any command has run.
    reader: u64,
    room: Reservation,
    answered_bytes: usize,
}

impl ExecProgress {
    fn add_reply(&mut self, reply: Vec<u8>) {
        self.answered_bytes += reply.capacity();
        self.transaction
            .steps
            .push(TransactionStep::Answered(reply));
    }
}

impl Connection {
    /// Runs the node commands among the steps; a SELECT among them applies to the later steps.
    pub(super) fn run_node_steps(
        &mut self,
        target: Target,
        mut transaction: Box<Transaction>,
        queued: Vec<QueuedStep>,
    ) -> Flow {
        self.exec_ran_admin = queued.iter().any(|step| step.command.has(Flag::Admin));
        transaction.steps.reserve_exact(queued.len());
        let mut exec = ExecProgress {
            target,
            transaction,
            queued,
            blocked_on: None,
            reader: self.reader(),
            room: Reservation::new(self.guard.client.memory.clone()),
            answered_bytes: 0,
        };
        self.advance_exec(&mut exec);
        if exec.blocked_on.is_none() {
            return Flow::Propose(target, Item::Transaction(exec.transaction));
        }
        self.suspended_exec = Some(Box::new(exec));
        Flow::Pending(Pending::Exec)
    }

    /// Completes and proposes the suspended EXEC, which is the request at this index.
    pub(super) async fn resume_exec(&mut self, at: usize) -> Result<(), End> {
        let mut exec = self.suspended_exec.take().expect("an EXEC is suspended");
        while let Some(work) = exec.blocked_on.take() {
            let step = &exec.queued[exec.transaction.steps.len()];
            let args = exec.transaction.arguments.get(step.request);
            let reply = self.run_work(step.command, args, work).await;
            exec.add_reply(reply);
            self.advance_exec(&mut exec);
        }
        self.check_evicted()?;
        exec.room.release();
        let reader = exec.reader.max(self.reader());
        let request = &mut self.proposal().request;
        request.target = exec.target;
        request.items.push(Item::Transaction(exec.transaction));
        request.note_scripts();
        if request.runs_script {
            request.reader = reader;
        }
        let command = lookup(request.args(at)).expect("the request is an EXEC");
        self.end_caching(command);
        if self.items_need_room() {
            self.await_room_for_items().await?;
        }
        self.while_pushing(None, Self::propose).await?;
        if self.is_closing() {
            self.flush().await?;
            return Err(End::Closed);
        }
        Ok(())
    }

    /// Continues until the last command, or one that blocks. It also stops if the client is evicted,
    /// whose transaction is then not proposed.
    fn advance_exec(&mut self, exec: &mut ExecProgress) {
        self.session.runs_transaction = true;
        while let Some(&QueuedStep { command, request }) =
            exec.queued.get(exec.transaction.steps.len())
            && exec.room.resize(exec.answered_bytes)
        {
            let Handler::Node(node_command) = command.handler else {
                let args = exec.transaction.arguments.get(request);
                match exec.transaction.across {
                    None => self.remember(exec.target, command, args),
                    Some(_) => self.remember_fan_out(command, args),
                }
                exec.transaction.steps.push(TransactionStep::Command {
                    request,
                    database: self.session.database,
                    command,
                });
                continue;
            };
            let (args, mut reply) = (exec.transaction.arguments.get(request), Vec::new());
            match self.run_node_command(node_command, command, args, &mut reply) {
                Flow::Continue => {}
                Flow::Close => self.guard.client.closing.store(true, Ordering::Release),
                Flow::Pending(Pending::Blocking(work)) => {
                    exec.blocked_on = Some(work);
                    break;
                }
                Flow::Propose(..) | Flow::Pending(_) => {
                    let text = "ERR Command not allowed inside a transaction";
                    Encoder::new(&mut reply, self.session.protocol).error(text);
                }
            }
            // Messages must not overtake a transaction that subscribes or publishes.
            if self.guard.client.has(ClientFlag::Pubsub) {
                self.guard.client.push_queue.hold_all();
            }
            exec.add_reply(reply);
        }
        self.session.runs_transaction = false;
    }
}
