//! The jobs that move prefixes, on one node: the drivers that real nodes run, with a simulation of
//! their threads.
//!
//! A driver asks groups and waits. Between any two of its steps the node may crash, be deposed or
//! stand still, and continue as if nothing had happened. So there may be several drivers of one
//! prefix on several nodes, each of which assumes that it is the only one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bailiwick_control::handoff::{Answer, End, LeaderTask, Parent, Reshaper, Source, Step, duties};
use bailiwick_control::handoff::{Convoy, PrefixBatch, Stage, tend_family};
use bailiwick_replication::{GroupId, NodeId};

use crate::cluster::replica::Running;
use crate::cluster::{MS, SECOND};

/// The pause after the first failure; it doubles with each further one.
const FIRST_REST_NS: u64 = 50 * MS;
/// Maximum number of doublings.
const MAX_DOUBLINGS: u32 = 6;
/// Pause before a blocked job is tried again.
const LATER_NS: u64 = 20 * MS;
/// Interval at which a destination is asked whether it serves, and the maximum time of doing so
/// without a break.
const POLL_NS: u64 = 10 * MS;
const TURN_NS: u64 = 2 * SECOND;

/// Size of a chunk; small, so that there are several.
const CHUNK_BYTES: usize = 600;
/// Number of keys in a step of sorting, for the same reason.
const SORT_KEYS: usize = 40;

/// A job: its group, its duty, and its prefix.
pub(super) type Key = (GroupId, LeaderTask, Vec<u8>);

/// A request of a driver to a group.
pub(super) struct DriverRequest {
    pub(super) ticket: usize,
    pub(super) key: Key,
    pub(super) group: GroupId,
    pub(super) command: Vec<Vec<u8>>,
}

/// The context in which the drivers advance.
pub(super) struct Look<'a> {
    pub(super) own: NodeId,
    pub(super) group_replicas: &'a BTreeMap<GroupId, Running>,
    pub(super) now: u64,
    pub(super) may_batch: bool,
    /// The last number of a request.
    pub(super) last_ticket: &'a mut usize,
}

/// All jobs of a node.
#[derive(Default)]
pub(super) struct Drivers {
    running: BTreeMap<Key, Driver>,
    /// Pauses after failures: the end of the pause, and the number of failures.
    resting: BTreeMap<Key, (u64, u32)>,
    /// Number of prefixes that left a group.
    pub(super) done: u64,
    /// Failed attempts, with their reasons.
    pub(super) failures: Vec<String>,
}

struct Driver {
    job: Job,
    began: u64,
    /// Time at which it continues, with this answer.
    goes_on: Option<(u64, Option<Answer>)>,
    /// The request whose answer it awaits.
    awaits: Option<usize>,
    /// Requests whose answers are awaited later, the oldest first.
    sent: VecDeque<usize>,
    /// Answers that have arrived before they are awaited.
    early: BTreeMap<usize, Answer>,
}

enum Job {
    Source(Box<Source>),
    Parent { parent: Parent, leaves: bool },
    Reshaper(Reshaper),
    Convoy(Convoy),
    Family,
}

impl Drivers {
    /// Starts new jobs, and advances all drivers that can continue.
    pub(super) fn advance(&mut self, mut look: Look<'_>) -> Vec<DriverRequest> {
        self.begin(&look);
        let mut requests = Vec::new();
        let is_due = |driver: &Driver| {
            let goes_on = driver.goes_on.as_ref();
            goes_on.is_some_and(|(at, _)| *at <= look.now)
        };
        let due = self.running.iter().filter(|(_, driver)| is_due(driver));
        let due: Vec<Key> = due.map(|(key, _)| key.clone()).collect();
        for key in due {
            let Some(mut driver) = self.running.remove(&key) else {
                continue;
            };
            match driver.run(&key, &mut look, &mut requests) {
                None => {
                    self.running.insert(key, driver);
                }
                Some(end) => self.end(key, driver, end, &look),
            }
        }
        requests
    }

    /// Takes an answer, which the driver gets at the given time.
    pub(super) fn answer(&mut self, key: &Key, ticket: usize, answer: Answer, at: u64) {
        let Some(driver) = self.running.get_mut(key) else {
            return;
        };
        if driver.awaits == Some(ticket) {
            driver.awaits = None;
            driver.goes_on = Some((at, Some(answer)));
        } else if driver.sent.contains(&ticket) {
            driver.early.insert(ticket, answer);
        }
    }

    /// Whether the next step of a job may be to release what its destination has committed.
    pub(super) fn may_depart(&self, key: &Key) -> bool {
        match self.running.get(key).map(|driver| &driver.job) {
            Some(Job::Source(source)) => source.stage() == Stage::Committing,
            _ => matches!(key.1, LeaderTask::Departures(_) | LeaderTask::Batch(_)),
        }
    }

    /// A description of running and pausing jobs, for display.
    pub(super) fn describe(&self) -> String {
        let mut text = String::new();
        for ((group, duty, prefix), driver) in &self.running {
            let prefix = prefix.escape_ascii();
            let stage = match &driver.job {
                Job::Source(source) => source.stage().name(),
                Job::Parent { .. } => "looking",
                Job::Reshaper(_) | Job::Convoy(_) | Job::Family => "asking",
            };
            text += &format!(" [{duty:?} of '{prefix}' in {group}: {stage}]");
        }
        for failure in self.failures.iter().rev().take(2) {
            text += &format!(" ({failure})");
        }
        text
    }

    fn begin(&mut self, look: &Look<'_>) {
        for (&group, group_replica) in look.group_replicas {
            if !group_replica.shared.standing().leads() {
                continue;
            }
            let state = group_replica.shared.state();

            for (duty, prefix) in duties(&state, look.may_batch) {
                let key = (group, duty, prefix);
                let rests = self.resting.get(&key).is_some_and(|rest| rest.0 > look.now);
                let is_batch = |it: &Key| it.0 == group && matches!(it.1, LeaderTask::Batch(_));
                let may_be_claimed =
                    duty == LeaderTask::Source && self.running.keys().any(is_batch);
                if rests || may_be_claimed || self.running.contains_key(&key) {
                    continue;
                }
                let job = match duty {
                    LeaderTask::Source => {
                        let source = Source::new(group, look.own, &key.2);
                        Job::Source(Box::new(source.with_chunks_of(CHUNK_BYTES)))
                    }
                    LeaderTask::Parent => Job::Parent {
                        parent: Parent::new(group, &key.2, false),
                        leaves: false,
                    },
                    LeaderTask::Batch(to) => {
                        let mut batch = PrefixBatch::select(&state, to, |_| true);
                        batch.prefixes.retain(|it| {
                            !self
                                .running
                                .contains_key(&(group, LeaderTask::Source, it.clone()))
                        });
                        Job::Convoy(Convoy::of_batch(group, look.own, &batch))
                    }
                    LeaderTask::BatchParent(from, to) => {
                        Job::Convoy(Convoy::of_parents(&state, from, to, &BTreeSet::new(), true))
                    }
                    LeaderTask::Family => Job::Family,
                    LeaderTask::Departures(to) => {
                        Job::Convoy(Convoy::departures(&state, look.own, to))
                    }
                    LeaderTask::Changes(from, to) => {
                        Job::Convoy(Convoy::changes(&state, (from, to)))
                    }
                    LeaderTask::Reshape => Job::Reshaper(Reshaper::new(group, &key.2)),
                    LeaderTask::Sort => Job::Reshaper(Reshaper::sorter(group, SORT_KEYS)),
                };
                let driver = Driver {
                    job,
                    began: look.now,
                    goes_on: Some((look.now, None)),
                    awaits: None,
                    sent: VecDeque::new(),
                    early: BTreeMap::new(),
                };
                self.running.insert(key, driver);
            }
        }
    }

    fn end(&mut self, key: Key, mut driver: Driver, end: End, look: &Look<'_>) {
        let is_source = match &mut driver.job {
            Job::Source(_) => {
                if let Some(group_replica) = look.group_replicas.get(&key.0) {
                    group_replica
                        .shared
                        .state()
                        .keyspace
                        .untrack_changes(&key.2);
                }
                true
            }
            Job::Parent { parent, leaves } => {
                *leaves |= parent.source_leaves();
                if end == End::Later && look.now < driver.began + TURN_NS {
                    *parent = Parent::new(key.0, &key.2, *leaves);
                    driver.goes_on = Some((look.now + POLL_NS, None));
                    self.running.insert(key, driver);
                    return;
                }
                false
            }
            Job::Convoy(convoy) if matches!(key.1, LeaderTask::Batch(_)) => {
                self.done += convoy.done;
                false
            }
            Job::Reshaper(_) | Job::Convoy(_) | Job::Family => false,
        };
        let failures = self.resting.remove(&key).map_or(0, |rest| rest.1);
        match end {
            End::Done => self.done += u64::from(is_source),
            End::Later => {
                self.resting.insert(key, (look.now + LATER_NS, failures));
            }
            End::Failed(reason) => {
                self.failures.push(reason);
                let rest = FIRST_REST_NS << failures.min(MAX_DOUBLINGS);
                self.resting.insert(key, (look.now + rest, failures + 1));
            }
        }
    }
}

impl Driver {
    /// Runs a driver until it waits or ends.
    fn run(&mut self, key: &Key, look: &mut Look<'_>, out: &mut Vec<DriverRequest>) -> Option<End> {
        let (_, mut answer) = self.goes_on.take()?;
        loop {
            let group_replica = look.group_replicas.get(&key.0);
            let Some(group_replica) =
                group_replica.filter(|group_replica| group_replica.shared.standing().leads())
            else {
                return Some(End::Later);
            };
            let step = {
                let state = group_replica.shared.state();
                match &mut self.job {
                    Job::Source(source) => source.next(&state, answer.take()),
                    Job::Parent { parent, .. } => parent.next(&state, answer.take()),
                    Job::Convoy(convoy) => convoy.next(&state, answer.take()),
                    Job::Family => tend_family(&state.authority, &key.2, SORT_KEYS, answer.take()),
                    Job::Reshaper(reshaper) => reshaper.next(&state, answer.take()),
                }
            };
            match step {
                Step::Ask { group, command } => {
                    self.sent.clear();
                    self.early.clear();
                    self.awaits = Some(request(key, group, command, look, out));
                    return None;
                }
                Step::Send { group, command } => {
                    self.sent.push_back(request(key, group, command, look, out));
                    if matches!(&self.job, Job::Source(source) if source.sends_ahead()) {
                        continue;
                    }
                }
                Step::Await => {}
                Step::End(end) => return Some(end),
            }
            let oldest = self.sent.pop_front();
            answer = oldest.and_then(|ticket| self.early.remove(&ticket));
            if oldest.is_some() && answer.is_none() {
                self.awaits = oldest;
                return None;
            }
        }
    }
}

fn request(
    key: &Key,
    group: GroupId,
    command: Vec<Vec<u8>>,
    look: &mut Look<'_>,
    out: &mut Vec<DriverRequest>,
) -> usize {
    *look.last_ticket += 1;
    out.push(DriverRequest {
        ticket: *look.last_ticket,
        key: key.clone(),
        group,
        command,
    });
    *look.last_ticket
}
