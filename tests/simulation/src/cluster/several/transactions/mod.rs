//! Transactions across groups, with the real coordinator and the real settlements of leaders.
//!
//! The clients are those of [`transacting`](bailiwick_workloads::transacting). Each of their jobs is a task on some
//! node (`tasks`), which does what a connection does (`connection`, `census`), and reaches the groups through a
//! `gateway`. Beside all other faults, single commands have `mishaps`. `end` has the last checks.
//! In some runs, clients also send pipelines (`batches`). These share commits in the real lanes of their
//! node, with some optimizations switched off. The shards of a node alone commit in `rounds`.
//!
//! Out of scope: the turns that nodes take at busy keys, and reads that a connection answers from its
//! node's state.

mod batches;
mod census;
mod connection;
mod end;
mod gateway;
mod mishaps;
mod rounds;
mod tasks;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bailiwick_authority::authority::Place;
use bailiwick_cluster::routing::internal_request;
use bailiwick_control::handoff::{Settlement, settlements};
use bailiwick_replication::GroupId;
use bailiwick_transaction::Effort;
use bailiwick_workloads::transacting::Workload;

use super::places::HOMES;
use super::{ClusterEvent, World};
use crate::cluster::agenda::Event;
use crate::cluster::network::Links;
use crate::cluster::{MS, SECOND};
use gateway::{Gateway, Surroundings};
use rounds::PendingRound;
use tasks::{Employer, Letter, Task, Woken};

/// The prefixes that get groups of their own first, so that most of a run has keys in three groups.
const FIRST_PREFIXES: [&str; 2] = ["a:", "b:"];
/// Time after which operators leave that to chance.
const DIVIDED_BY_NS: u64 = 2 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster) enum TransactionEvent {
    /// A client begins a job, unless it has one.
    Act(usize),
    Poll(usize),
    /// A proposal that was held up is submitted.
    Submit(usize),
    /// The shards of a round are looked at.
    Round(usize),
    Crash(u64),
}

/// The state of the clients, and of all tasks.
#[derive(Default)]
pub(super) struct Transacting {
    workload: Rc<RefCell<Workload>>,
    tasks: BTreeMap<usize, Task>,
    letters: BTreeMap<usize, Letter>,
    attempts: Rc<Cell<u64>>,
    rounds: BTreeMap<usize, PendingRound>,
    woken: Woken,
    /// By the node and the number of its start.
    nodes: BTreeMap<(u64, u64), Rc<Surroundings>>,
}

impl World {
    pub(super) fn begin_transacting(&mut self) {
        let mut workload = Workload::new(&HOMES, &mut self.rng);
        if self.plan.flushes {
            workload.flush_instead_of_lists();
        }
        if self.plan.has_stocks {
            workload.add_stocks(&HOMES, Some("*"));
        }
        if self.plan.has_outages {
            workload.allow_losses();
        }
        self.case.transacting.workload.replace(workload);
        for client in 0..self.plan.transacting_clients as usize {
            self.plan_transacting(200 * MS, TransactionEvent::Act(client));
        }
        if self.plan.power_cut_at > 0 {
            self.agenda.at(self.plan.power_cut_at, Event::PowerCut);
        }
    }

    fn plan_transacting(&mut self, at: u64, event: TransactionEvent) {
        self.agenda.own_at(at, ClusterEvent::Transaction(event));
    }

    pub(super) fn transaction_event(&mut self, event: TransactionEvent) {
        match event {
            TransactionEvent::Act(client) if self.faults => self.begin_job(client),
            TransactionEvent::Crash(node) if self.faults => self.crash_for_a_while(node),
            TransactionEvent::Act(_) | TransactionEvent::Crash(_) => {}
            TransactionEvent::Poll(task) => self.poll_task(task),
            TransactionEvent::Round(number) => self.try_round(number),
            TransactionEvent::Submit(ticket) => self.submit_letter(ticket),
        }
    }

    fn begin_job(&mut self, client: usize) {
        let at = self.now + MS / 10 + self.rng.u64(..self.plan.think_ns);
        self.plan_transacting(at, TransactionEvent::Act(client));
        let (node, employer) = (self.any_node(), Employer::Client(client));
        if !self.is_awake(node) || self.is_served(employer) || self.skips_work() {
            return;
        }
        let workload = self.case.transacting.workload.clone();
        if self.plan.has_batches && self.rng.u32(..3) == 0 {
            let (rng, now) = (&mut self.rng, self.now);
            let pipelines: Vec<_> = (0..rng.usize(1..=4))
                .map(|_| workload.borrow_mut().begin_pipeline(client, rng, now))
                .collect();
            self.tell(|| format!("client {client} begins {pipelines:?}"));
            for jobs in pipelines {
                self.spawn(node, employer, |it| {
                    batches::work(it, workload.clone(), jobs)
                });
            }
            return;
        }
        let job = workload.borrow_mut().begin(client, &mut self.rng, self.now);
        self.tell(|| format!("client {client} begins {job:?}"));
        self.spawn(node, employer, |it| {
            connection::work(it, workload, vec![job])
        });
    }

    /// Orders a prefix that is still missing at the beginning of a run; returns true if there is one.
    pub(super) fn divide_keys(&mut self, node: u64) -> bool {
        let process = self.nodes[&node].running.as_ref();
        let Some(process) = process.filter(|_| self.now < DIVIDED_BY_NS) else {
            return false;
        };
        let view = process.services.cluster_node.directory().snapshot();
        let mut is_missing = false;
        for (group, prefix) in (1..self.plan.groups.len()).zip(FIRST_PREFIXES) {
            if view.owner_of_prefix(prefix.as_bytes()).is_none() {
                let words = ["_DELEGATE", prefix, &group.to_string()].map(Vec::from);
                let owner = view.home(prefix.as_bytes()).1.group;
                self.order_prefix(node, owner, words.to_vec(), 0);
                is_missing = true;
            }
        }
        is_missing
    }

    /// Lets a node settle what is overdue in the groups that it leads.
    pub(super) fn settle_transactions(&mut self, id: u64) {
        let node = &self.nodes[&id];
        let mut due = BTreeMap::<(GroupId, GroupId), Vec<Settlement>>::new();
        for (group, replica) in node.running.iter().flat_map(|it| &it.group_replicas) {
            if replica.shared.standing().leads() {
                let state = replica.shared.state();
                let now_ms = replica.shared.time_ms(&state, node.clocks.clock(self.now));
                for settlement in settlements(&state, now_ms, |_| false) {
                    let with_same = due.entry((*group, settlement.other)).or_default();
                    with_same.push(settlement);
                }
            }
        }
        for ((own, other), due) in due {
            let employer = Employer::Leader(id, own, other);
            if !self.is_served(employer) {
                self.counts.settlements += due.len() as u64;
                self.spawn(id, employer, |gateway| settle(gateway, own, due));
            }
        }
    }

    /// Checks that the keys that a group has locked are still there.
    pub(super) fn check_locks(&mut self, group: GroupId) {
        let authority = &self.case.truth[&group].authority;
        let moved = (authority.transactions.prepared().flat_map(|it| &it.1.keys))
            .find(|key| authority.place(key) != Place::Here)
            .map(|key| key.escape_ascii().to_string());
        if let Some(key) = moved {
            self.fail(format!("{key} leaves group {group} while it is locked"));
        }
    }

    fn count_effort(&mut self, effort: Effort) {
        self.counts.across += 1;
        self.counts.snapshots += u64::from(effort.is_snapshot && !effort.has_failed);
        self.counts.conflicts += u64::from(effort.conflicts);
        self.counts.discoveries += u64::from(effort.discoveries);
        self.counts.detours += u64::from(effort.detours);
    }
}

/// Does what the job of a leader does.
async fn settle(gateway: Gateway, own: GroupId, due: Vec<Settlement>) -> Result<(), String> {
    let order = |group, words: Vec<Vec<u8>>| {
        gateway.order(group, &Vec::from_iter(words.iter().map(Vec::as_slice)))
    };
    let asked: Vec<_> = due.iter().map(|it| order(it.other, it.request())).collect();
    let mut concluded = Vec::new();
    for (settlement, asked) in due.iter().zip(asked) {
        let answer = internal_request::answer(&*asked.await);
        concluded.extend(settlement.conclusion(&answer).map(|it| order(own, it)));
    }
    for sent in concluded {
        sent.await;
    }
    Ok(())
}
