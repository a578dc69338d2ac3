//! Tasks: futures that a node polls when something has arrived for them, and that die with it.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bailiwick_cluster::transaction::Distance;
use bailiwick_frame::Protocol;
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;

use super::TransactionEvent;
use super::gateway::{Gateway, NodeReplicas, Slot};
use crate::cluster::MS;
use crate::cluster::several::World;

/// Whom a task works for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Employer {
    Client(usize),
    /// The leader of the first group, which settles transactions with the second.
    Leader(u64, GroupId, GroupId),
}

/// One start of a node.
#[derive(Clone, Copy)]
pub(super) struct Life {
    pub(super) node: u64,
    starts: u64,
}

pub(super) struct Task {
    employer: Employer,
    life: Life,
    gateway: Rc<Gateway>,
    future: Pin<Box<dyn Future<Output = Result<(), String>>>>,
}

/// A proposal of a task, from when it is sent until it is answered. It outlasts the task.
pub(super) struct Letter {
    pub(super) task: usize,
    pub(super) life: Life,
    pub(super) slot: Slot,
    /// The proposal, until it is submitted.
    pub(super) held: Option<Box<Proposal>>,
}

impl World {
    /// Starts a task on a node that is up.
    pub(super) fn spawn<F: Future<Output = Result<(), String>> + 'static>(
        &mut self,
        id: u64,
        employer: Employer,
        work: impl FnOnce(Rc<Gateway>) -> F,
    ) {
        let node = &self.nodes[&id];
        let Some(process) = &node.running else {
            return;
        };
        // Distances only choose the decider and the form of a snapshot, so any have to be right.
        let all = [Distance::Here, Distance::Near, Distance::Far];
        let distances = self.plan.groups.iter().map(|_| all[self.rng.usize(..3)]);
        let gateway = Rc::new(Gateway {
            node: id,
            incarnation: node.incarnation,
            directory: process.services.cluster_node.directory().clone(),
            attempts: self.case.transacting.attempts.clone(),
            distances: distances.collect(),
            level: process.cluster_level.get(),
            protocol: [Protocol::Resp2, Protocol::Resp3][id as usize % 2],
            hints: self.case.transacting.hints.entry(id).or_default().clone(),
            local: RefCell::default(),
            now: Cell::default(),
            wall_us: Cell::default(),
            deadline: Cell::default(),
            has_replied: Cell::default(),
            sent: RefCell::default(),
            wakes_at: RefCell::default(),
            counts: RefCell::default(),
            efforts: RefCell::default(),
        });
        let task = Task {
            employer,
            life: Life {
                node: id,
                starts: node.starts,
            },
            future: Box::pin(work(gateway.clone())),
            gateway,
        };
        let number = self.next_ticket();
        self.case.transacting.tasks.insert(number, task);
        self.poll_task(number);
    }

    pub(super) fn is_alive(&self, life: Life) -> bool {
        let node = &self.nodes[&life.node];
        node.starts == life.starts && node.running.is_some()
    }

    /// Whether a task is still working for this employer.
    pub(super) fn is_served(&self, employer: Employer) -> bool {
        self.case.transacting.tasks.values().any(|it| {
            it.employer == employer && self.is_alive(it.life) && !it.gateway.has_replied.get()
        })
    }

    /// Whether no task and no proposal of one is under way.
    pub(super) fn are_tasks_done(&self) -> bool {
        let transacting = &self.case.transacting;
        let tasks = transacting.tasks.values().map(|it| it.life);
        let mut lives = tasks.chain(transacting.letters.values().map(|it| it.life));
        !lives.any(|life| self.is_alive(life))
    }

    /// A description of the tasks that are under way, and of the transactions in the groups.
    pub(in crate::cluster::several) fn describe_transactions(&self) -> String {
        let (transacting, mut text) = (&self.case.transacting, String::new());
        let tasks = transacting.tasks.iter();
        for (number, task) in tasks.filter(|it| self.is_alive(it.1.life)) {
            text += &format!("\ntask {number} of {:?} has not ended", task.employer);
        }
        let letters = transacting.letters.iter();
        for (ticket, letter) in letters.filter(|it| self.is_alive(it.1.life)) {
            text += &format!("\nproposal {ticket} of task {} is open", letter.task);
        }
        for (group, truth) in &self.case.truth {
            let transactions = &truth.authority.transactions;
            if transactions.has_locks() || transactions.committed().next().is_some() {
                text += &format!("\ngroup {group} has {transactions:?}");
            }
        }
        text
    }

    pub(super) fn poll_task(&mut self, number: usize) {
        let task = self.case.transacting.tasks.remove(&number);
        let Some(mut task) = task.filter(|it| self.is_alive(it.life)) else {
            return;
        };
        let (life, gateway) = (task.life, task.gateway.clone());
        let node = &self.nodes[&life.node];
        if node.stalled_until > self.now {
            self.plan_transacting(node.stalled_until, TransactionEvent::Poll(number));
            self.case.transacting.tasks.insert(number, task);
            return;
        }
        let wall_ms = node.clocks.wall_ms(self.now).unsigned_abs();
        gateway.wall_us.set(wall_ms * 1000);
        gateway.now.set(self.now);
        let replicas = node.running.iter().flat_map(|it| &it.group_replicas);
        gateway.local.replace(Some(NodeReplicas {
            directory: gateway.directory.clone(),
            replicas: replicas.map(|(id, it)| (*id, it.shared.clone())).collect(),
            clock: node.clocks.clock(self.now),
        }));
        let context = &mut Context::from_waker(Waker::noop());
        match task.future.as_mut().poll(context) {
            Poll::Pending => drop(self.case.transacting.tasks.insert(number, task)),
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(text)) => self.fail(text),
        }
        gateway.local.take();
        for at in gateway.wakes_at.take() {
            self.plan_transacting(at, TransactionEvent::Poll(number));
        }
        self.counts.add(&gateway.counts.take());
        for effort in gateway.efforts.take() {
            self.count_effort(effort);
        }
        for (proposal, slot) in gateway.sent.take() {
            self.post(Letter {
                task: number,
                life,
                slot,
                held: Some(proposal),
            });
        }
    }

    /// Submits the proposal of a letter, unless its node has died.
    pub(super) fn submit_letter(&mut self, ticket: usize) {
        let letter = self.case.transacting.letters.remove(&ticket);
        let Some(mut letter) = letter.filter(|it| self.is_alive(it.life)) else {
            return;
        };
        let node = letter.life.node;
        let (Some(mut proposal), Some(process)) = (letter.held.take(), &self.nodes[&node].running)
        else {
            return;
        };
        proposal.mailbox = process.services.mail.tasks.clone();
        proposal.ticket = ticket;
        self.case.transacting.letters.insert(ticket, letter);
        self.submit(node, proposal);
    }

    /// Brings a task the answer to its proposal.
    pub(in crate::cluster::several) fn take_answer_of_task(&mut self, proposal: Box<Proposal>) {
        let ticket = proposal.ticket;
        let Some(letter) = self.case.transacting.letters.remove(&ticket) else {
            return self.fail(format!("proposal {ticket} of a task is answered twice"));
        };
        self.tell(|| {
            let (task, replies) = (letter.task, proposal.outcome.replies.escape_ascii());
            format!("task {task} gets {ticket}: {replies}")
        });
        letter.slot.replace(Some(proposal));
        let at = self.now + self.rng.u64(..MS / 5);
        self.plan_transacting(at, TransactionEvent::Poll(letter.task));
    }
}
