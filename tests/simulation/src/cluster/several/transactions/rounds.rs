//! Joint commits of the shards of a node alone.
//!
//! The votes, the steps and the entries are the real ones. The meetings of the shards' threads are not:
//! a round takes place at one moment, as soon as all its shards are between two turns. It writes their
//! entries together, and each shard then applies its own in its own time.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_group::group::{RoundRun, RoundVote};
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;
use bailiwick_transaction::{GroupAccess, Round, RoundWork};

use super::TransactionEvent;
use super::gateway::{Gateway, Slot};
use super::tasks::{Letter, Life};
use crate::cluster::MS;
use crate::cluster::replica::Phase;
use crate::cluster::several::World;

/// Time after which the shards give up waiting for one that is busy.
const VOTE_TIMEOUT_NS: u64 = 20 * MS;
/// Time between two looks at the shards, and at their answers.
const LOOK_NS: u64 = MS / 2;

#[derive(Clone)]
pub(super) struct SimulatedRound(Rc<RoundState>);

struct RoundState {
    gateway: Gateway,
    began: u64,
    /// Until the round is agreed or cancelled.
    work: RefCell<Option<RoundWork>>,
    /// For the answer to each part.
    slots: Vec<Slot>,
    run: OnceCell<RoundRun>,
    is_agreed: Cell<bool>,
}

/// A round that waits for its shards.
pub(super) struct PendingRound {
    pub(super) round: SimulatedRound,
    pub(super) task: usize,
    pub(super) life: Life,
}

/// The parts of one shard, each with its index among all.
type Share = (Vec<usize>, Vec<Box<Proposal>>);

impl SimulatedRound {
    pub(super) fn new(gateway: Gateway, work: RoundWork) -> Self {
        Self(Rc::new(RoundState {
            began: gateway.node.now.get(),
            gateway,
            slots: work.parts.iter().map(|_| Slot::default()).collect(),
            work: RefCell::new(Some(work)),
            run: OnceCell::new(),
            is_agreed: Cell::new(false),
        }))
    }
}

impl Round for SimulatedRound {
    async fn answers(&self) -> Option<Vec<Box<Proposal>>> {
        let state = &*self.0;
        while state.slots.iter().any(|it| it.borrow().is_none()) {
            if state.work.borrow().is_none() && !state.is_agreed.get() {
                return None;
            }
            state.gateway.sleep(Duration::from_nanos(LOOK_NS)).await;
        }
        state.slots.iter().map(|it| it.take()).collect()
    }

    fn run(&self) -> Option<&RoundRun> {
        self.0.run.get()
    }

    fn cancel(&self) -> bool {
        self.0.work.take();
        !self.0.is_agreed.get()
    }
}

impl World {
    /// Holds a round if its shards are ready, and otherwise looks again later.
    pub(super) fn try_round(&mut self, number: usize) {
        let pending = self.case.transacting.rounds.remove(&number);
        let Some(pending) = pending.filter(|it| self.is_alive(it.life)) else {
            return;
        };
        let (state, id) = (pending.round.0.clone(), pending.life.node);
        let Some(work) = state.work.take() else {
            return;
        };
        let is_ready = |part: &Proposal| {
            let shard = self.nodes[&id].group_replica(part.request.group());
            shard.is_some_and(|it| {
                matches!(it.phase, Phase::Idle) && it.stuck.is_none() && it.stalled.is_none()
            })
        };
        let moment = self.nodes[&id].moment(self.now, &self.plan);
        let may_write = self.is_awake(id) && !moment.is_full && !moment.is_stalled;
        if may_write && work.parts.iter().all(|it| is_ready(it)) {
            state
                .is_agreed
                .set(self.hold_round(&pending, work).is_some());
            self.counts.cancelled_rounds += u64::from(!state.is_agreed.get());
        } else if self.now < state.began + VOTE_TIMEOUT_NS {
            state.work.replace(Some(work));
            self.case.transacting.rounds.insert(number, pending);
            let at = self.now + 1 + self.rng.u64(..LOOK_NS);
            self.plan_transacting(at, TransactionEvent::Round(number));
        }
    }

    /// `None` if a shard votes against the round, or its steps need two phases.
    fn hold_round(&mut self, pending: &PendingRound, work: RoundWork) -> Option<()> {
        let (state, id) = (&*pending.round.0, pending.life.node);
        let mut shares = BTreeMap::<GroupId, Share>::new();
        for (index, part) in work.parts.into_iter().enumerate() {
            let share = shares.entry(part.request.group()).or_default();
            share.0.push(index);
            share.1.push(part);
        }
        let (mut votes, clock) = (Vec::new(), self.nodes[&id].clocks.clock(self.now));
        for (&group, (_, parts)) in &shares {
            let shard = self.nodes.get_mut(&id)?.group_replica_mut(group)?;
            let (time, shared) = (
                shard.member.vote(parts, clock)?,
                Arc::downgrade(&shard.shared),
            );
            votes.push(RoundVote {
                group,
                shared,
                time,
            });
        }
        if let Some(steps) = &work.steps {
            RoundVote::align_times(&mut votes)?;
            let own = votes[0].shared.upgrade()?;
            let (run, _) = RoundRun::of(steps, &votes, &own, self.rng.u64(..))?;
            state.run.get_or_init(|| run);
        }
        self.tell(|| format!("node {id} commits jointly in {:?}", shares.keys()));
        self.counts.joint_shares += u64::from(work.steps.is_none());
        self.counts.joint_steps += u64::from(work.steps.is_some());
        for (group, (indexes, mut parts)) in shares {
            for (index, part) in indexes.iter().zip(&mut parts) {
                self.expect_answer(pending, part, state.slots[*index].clone());
            }
            let time = RoundVote::agreed_time(&votes, group).expect("it has voted");
            let calls = state.run.get().map(|it| &it.result.shares[indexes[0]]);
            let node = self.nodes.get_mut(&id).expect("it is alive");
            let disk = node.disks[&group].clone();
            let shard = node.group_replica_mut(group).expect("it has voted");
            shard.member.lead_joint(parts, time, calls, clock);
            let write = shard.member.ready(clock).write;
            disk.take(&write.expect("an entry was proposed"), &self.plan);
            let messages = shard.member.persisted(clock);
            self.wake(id, group, 2000);
            let shard = self
                .nodes
                .get_mut(&id)
                .and_then(|it| it.group_replica_mut(group));
            shard.expect("it has voted").phase = Phase::Written(messages);
        }
        Some(())
    }

    /// Has the answer to a part brought to its slot.
    fn expect_answer(&mut self, pending: &PendingRound, part: &mut Proposal, slot: Slot) {
        let (task, life, held) = (pending.task, pending.life, None);
        let process = self.nodes[&life.node].running.as_ref();
        part.mailbox = process.expect("it is alive").services.mail.tasks.clone();
        part.ticket = self.next_ticket();
        let letter = Letter {
            task,
            life,
            slot,
            held,
        };
        self.case.transacting.letters.insert(part.ticket, letter);
    }
}
