//! Gives the replicas of a node their threads.
//!
//! A replica that is awake has a thread to itself, so that a long script or a stalled write in one
//! group holds up no other. A quiet one has none. It borrows one for a turn when something arrives
//! in its inbox, and keeps it if that has woken the group.
//!
//! If the system has no room for so many threads, replicas that are awake share the existing ones,
//! and borrow one for each turn as well.
//!
//! One thread, `replica-watch`, looks after all of them: it ends rests, keeps the links of quiet
//! groups open, and finds a stand-in for a thread whose write is stalled. It waits neither for a
//! replica nor for the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bailiwick_replication::link::Links;
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_replication::{GroupId, NodeId, Wal};
use bailiwick_runtime::{ThreadPool, ticks};
use parking_lot::Mutex;

use super::inbox::{Event, Inbox};
use super::runtime::{Leave, Runtime, SHORT_WAIT};
use crate::group::clock::{SET_MS, boot_ns};
use crate::group::disk::stall::{LOOK, StallLooks};
use crate::group::order::member::Rest;
use crate::group::shared::Shared;

/// Number of looks from one check of the disk's free space to the next.
const LOOKS_PER_DISK_CHECK: u64 = 2;
/// A rest that ends within this time keeps the node from being idle, so that it ends punctually.
const IDLE_HORIZON_NS: u64 = 2 * ticks::IDLE_FACTOR as u64 * LOOK.as_nanos() as u64;

/// The replicas of a node that have started, and are not closed.
#[derive(Default)]
pub(crate) struct Scheduler {
    inner: Mutex<SchedulerState>,
    is_checking_disk: AtomicBool,
}

#[derive(Default)]
struct SchedulerState {
    replicas: BTreeMap<GroupId, Watched>,
    looks: u64,
    /// It changes when the wall clock is set.
    booted_at_ms: i64,
}

/// A replica, as its threads see it.
struct ScheduledReplica {
    id: GroupId,
    runtime: Mutex<Runtime>,
    is_resting: AtomicBool,
    inbox: Arc<Inbox>,
    shared: Arc<Shared>,
}

/// A replica, as the watching thread sees it.
struct Watched {
    task: Arc<ScheduledReplica>,
    patience: Duration,
    stall_looks: StallLooks,
    /// Its last rest, unless that was ended from here, and the nodes whose links it needs.
    rest: Option<(Rest, Vec<NodeId>)>,
    /// When it needs a turn, if it has given up its thread although it is awake.
    due_at: Option<Instant>,
}

impl Watched {
    fn end_rest(&mut self) {
        if self.rest.take().is_some() {
            self.task.inbox.push(Event::Look);
        }
    }
}

impl Scheduler {
    /// Runs a replica until its inbox is closed.
    pub(crate) fn add(
        self: &Arc<Self>,
        id: GroupId,
        runtime: Runtime,
        inbox: Arc<Inbox>,
        shared: Arc<Shared>,
    ) {
        let (patience, runtime) = (runtime.patience, Mutex::new(runtime));
        let task = Arc::new(ScheduledReplica {
            id,
            runtime,
            is_resting: AtomicBool::new(false),
            inbox,
            shared,
        });
        let watched = Watched {
            task: task.clone(),
            patience,
            stall_looks: StallLooks::default(),
            rest: None,
            due_at: None,
        };
        self.inner.lock().replicas.insert(id, watched);
        self.clone().resume(task);
    }

    /// Whether this node is a member of any group.
    pub(crate) fn has_member(&self) -> bool {
        self.inner
            .lock()
            .replicas
            .values()
            .any(|it| it.task.shared.standing.takes_part())
    }

    /// Looks at all replicas; to be called every [`LOOK`] unless the node is idle.
    pub(crate) fn look(self: &Arc<Self>, links: &Links, wal: &Arc<Wal>) {
        let readings = ClockReadings::now();
        let (now, booted_at_ms) = (readings.boot_ns, readings.booted_at_ms());
        let mut inner = self.inner.lock();
        let is_clock_set = std::mem::replace(&mut inner.booted_at_ms, booted_at_ms)
            .abs_diff(booted_at_ms)
            > SET_MS;
        let (mut needed, mut has_rests) = (BTreeSet::new(), false);
        for watched in inner.replicas.values_mut() {
            let shared = &watched.task.shared;
            if shared
                .stall
                .look(&mut watched.stall_looks, watched.patience)
            {
                let task = watched.task.clone();
                // The lock is taken if the write has ended in between.
                let stand_in = move || {
                    task.runtime
                        .try_lock()
                        .iter_mut()
                        .for_each(|it| it.stand_in())
                };
                shared.hooks.threads.replicas.run(stand_in);
            }
            let rests_on = |(rest, _): &(Rest, _)| !rest.is_over(shared, now + IDLE_HORIZON_NS);
            if !(watched.task.is_resting.load(Ordering::Relaxed)
                && watched.rest.as_ref().is_some_and(rests_on))
            {
                ticks::note_activity();
            }
            if let Some((rest, nodes)) = &watched.rest {
                has_rests = true;
                needed.extend(nodes.iter().filter(|_| !links.is_mesh()));
                if is_clock_set || rest.is_over(shared, now) {
                    watched.end_rest();
                }
            }
        }
        inner.looks += 1;
        let checks_disk = has_rests && inner.looks.is_multiple_of(LOOKS_PER_DISK_CHECK);
        let any = inner.replicas.values().next();
        let pool = any.map(|it| it.task.shared.hooks.threads.replicas.clone());
        drop(inner);
        for node in needed {
            links.need(node);
        }
        ThreadPool::retry_all();
        let Some(pool) = pool else { return };
        if checks_disk && !self.is_checking_disk.swap(true, Ordering::Acquire) {
            let (scheduler, wal) = (self.clone(), wal.clone());
            pool.run(move || scheduler.check_disk(&wal));
        }
    }

    /// Gives the replicas that share threads the turns that are due. While they do so, returns the
    /// time after which this has to be called again.
    pub(crate) fn give_due_turns(&self) -> Option<Duration> {
        let (now, mut inner) = (Instant::now(), self.inner.lock());
        for watched in inner.replicas.values_mut() {
            if watched.due_at.take_if(|at| *at <= now).is_some() {
                watched.task.inbox.push(Event::Look);
            }
        }
        let pool = &inner
            .replicas
            .values()
            .next()?
            .task
            .shared
            .hooks
            .threads
            .replicas;
        pool.is_short().then_some(SHORT_WAIT)
    }

    /// Ends all rests if the disk is full: leaders have to know before they propose.
    fn check_disk(&self, wal: &Wal) {
        if wal.has_margin().is_err() {
            self.inner
                .lock()
                .replicas
                .values_mut()
                .for_each(Watched::end_rest);
        }
        self.is_checking_disk.store(false, Ordering::Release);
    }

    fn resume(self: Arc<Self>, task: Arc<ScheduledReplica>) {
        let pool = task.shared.hooks.threads.replicas.clone();
        pool.run(move || self.run(&task));
    }

    fn run(self: &Arc<Self>, task: &Arc<ScheduledReplica>) {
        let mut runtime = task.runtime.lock();
        loop {
            task.is_resting.store(false, Ordering::Relaxed);
            ticks::note_activity();
            match Runtime::take_turns(&mut runtime) {
                Leave::Rest(rest) => {
                    task.is_resting.store(true, Ordering::Relaxed);
                    let needed = runtime.member.needed_nodes(boot_ns());
                    if let Some(watched) = self.inner.lock().replicas.get_mut(&task.id) {
                        (watched.rest, watched.due_at) = (Some((rest, needed)), None);
                    }
                }
                Leave::Share(wait) if wait < SHORT_WAIT => {
                    return self.clone().resume(task.clone());
                }
                Leave::Share(wait) => {
                    if let Some(watched) = self.inner.lock().replicas.get_mut(&task.id) {
                        watched.due_at = Some(Instant::now() + wait);
                    }
                }
                Leave::End => break,
            }
            let (scheduler, resumed) = (self.clone(), task.clone());
            if task
                .inbox
                .suspend(Box::new(move || scheduler.resume(resumed)))
            {
                return;
            }
            // Steady input must not keep the thread from the others.
            if task.shared.hooks.threads.replicas.has_backlog() {
                return self.clone().resume(task.clone());
            }
        }
        self.inner.lock().replicas.remove(&task.id);
    }
}
