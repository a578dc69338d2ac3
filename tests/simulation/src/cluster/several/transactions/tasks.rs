//! Tasks: futures that a node polls when something has arrived for them, and that die with it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use bailiwick_frame::Protocol;
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;
use bailiwick_transaction::{Distance, Lanes, ScriptHints};
use parking_lot::Mutex;

use super::TransactionEvent;
use super::gateway::{Gateway, NodeReplicas, Slot, Surroundings, Work};
use super::rounds::PendingRound;
use crate::cluster::MS;
use crate::cluster::several::World;

/// One in so many tasks finds the groups at other distances.
const NEW_DISTANCES_ONE_IN: u32 = 4;

/// Whom a task works for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Employer {
    Client(usize),
    /// The leader of the first group, which settles transactions with the second.
    Leader(u64, GroupId, GroupId),
    /// The node itself: it drives a lane, or commits a batch.
    Node,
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
    node: Rc<Surroundings>,
    work: Work,
    waker: Waker,
}

/// The tasks that others have woken.
pub(super) type Woken = Arc<Mutex<BTreeSet<usize>>>;

struct TaskWaker {
    task: usize,
    woken: Woken,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.woken.lock().insert(self.task);
    }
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
        work: impl FnOnce(Gateway) -> F,
    ) {
        let Some(node) = self.surroundings(id) else {
            return;
        };
        // Distances only choose lanes, deciders and the form of a snapshot, so any have to be right.
        if node.distances.borrow().is_empty() || self.rng.u32(..NEW_DISTANCES_ONE_IN) == 0 {
            let all = [Distance::Here, Distance::Near, Distance::Far];
            let choices = if node.is_lone { 1 } else { all.len() };
            let distances = self
                .plan
                .groups
                .iter()
                .map(|_| all[self.rng.usize(..choices)]);
            node.distances.replace(distances.collect());
            node.busy_key.take();
        }
        node.now.set(self.now);
        let life = Life {
            node: id,
            starts: self.nodes[&id].starts,
        };
        let work = Box::pin(work(Gateway::new(node.clone())));
        let number = self.add_task(employer, life, node, work);
        self.poll_task(number);
    }

    /// Those of the node's present start, if it is up.
    fn surroundings(&mut self, id: u64) -> Option<Rc<Surroundings>> {
        let (node, transacting) = (&self.nodes[&id], &mut self.case.transacting);
        let process = node.running.as_ref()?;
        let of_start = transacting
            .nodes
            .entry((id, node.starts))
            .or_insert_with(|| {
                Rc::new(Surroundings {
                    node: id,
                    incarnation: node.incarnation,
                    directory: process.services.cluster_node.directory().clone(),
                    protocol: [Protocol::Resp2, Protocol::Resp3][id as usize % 2],
                    is_lone: self.plan.nodes == 1,
                    optimizations: self.plan.optimizations,
                    attempts: transacting.attempts.clone(),
                    level: Cell::new(process.cluster_level.get()),
                    distances: RefCell::default(),
                    hints: ScriptHints::default(),
                    lanes: Lanes::default(),
                    busy_key: RefCell::default(),
                    local: RefCell::default(),
                    now: Cell::default(),
                    wall_us: Cell::default(),
                    gathered: RefCell::default(),
                })
            });
        Some(of_start.clone())
    }

    fn add_task(
        &mut self,
        employer: Employer,
        life: Life,
        node: Rc<Surroundings>,
        work: Work,
    ) -> usize {
        let (task, woken) = (self.next_ticket(), self.case.transacting.woken.clone());
        let waker = Arc::new(TaskWaker { task, woken }).into();
        let added = Task {
            employer,
            life,
            node,
            work,
            waker,
        };
        self.case.transacting.tasks.insert(task, added);
        task
    }

    pub(super) fn is_alive(&self, life: Life) -> bool {
        let node = &self.nodes[&life.node];
        node.starts == life.starts && node.running.is_some()
    }

    /// Whether a task is still working for this employer.
    pub(super) fn is_served(&self, employer: Employer) -> bool {
        self.case
            .transacting
            .tasks
            .values()
            .any(|it| it.employer == employer && self.is_alive(it.life))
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
        let (life, around) = (task.life, task.node.clone());
        let node = &self.nodes[&life.node];
        if node.stalled_until > self.now {
            self.plan_transacting(node.stalled_until, TransactionEvent::Poll(number));
            self.case.transacting.tasks.insert(number, task);
            return;
        }
        let wall_ms = node.clocks.wall_ms(self.now).unsigned_abs();
        around.wall_us.set(wall_ms * 1000);
        around.now.set(self.now);
        let process = node.running.as_ref().expect("it is alive");
        around.level.set(process.cluster_level.get());
        let replicas = process.group_replicas.iter();
        around.local.replace(Some(NodeReplicas {
            directory: around.directory.clone(),
            replicas: replicas.map(|(id, it)| (*id, it.shared.clone())).collect(),
            clock: node.clocks.clock(self.now),
        }));
        match task
            .work
            .as_mut()
            .poll(&mut Context::from_waker(&task.waker))
        {
            Poll::Pending => drop(self.case.transacting.tasks.insert(number, task)),
            Poll::Ready(Ok(())) => drop(task),
            Poll::Ready(Err(text)) => self.fail(text),
        }
        around.local.take();
        self.take_gathered(number, life, &around);
    }

    /// Sets in motion what a task has begun while it was polled.
    fn take_gathered(&mut self, task: usize, life: Life, around: &Rc<Surroundings>) {
        let gathered = around.gathered.take();
        for at in gathered.wakes_at {
            self.plan_transacting(at, TransactionEvent::Poll(task));
        }
        self.counts.add(&gathered.counts);
        for effort in gathered.efforts {
            self.count_effort(effort);
        }
        for (proposal, slot) in gathered.sent {
            let held = Some(proposal);
            self.post(Letter {
                task,
                life,
                slot,
                held,
            });
        }
        for round in gathered.rounds {
            let (number, pending) = (self.next_ticket(), PendingRound { round, task, life });
            self.case.transacting.rounds.insert(number, pending);
            self.plan_transacting(self.now, TransactionEvent::Round(number));
        }
        let mut ready = std::mem::take(&mut *self.case.transacting.woken.lock());
        for work in gathered.spawned {
            ready.insert(self.add_task(Employer::Node, life, around.clone(), work));
        }
        // They may run on other threads, and so in any order.
        for task in ready {
            let at = self.now + self.rng.u64(..MS / 20);
            self.plan_transacting(at, TransactionEvent::Poll(task));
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
