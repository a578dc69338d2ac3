//! Reads of replicas keep their bound, sessions never go back, and `FRESH` reads are linearizable.
//!
//! The keys are counters, so a write that lands late cannot look like a stale read.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::upgraded_at;
use super::{Workload, WorkloadKind, pick, some_nodes};
use crate::chaos::caller::Caller;
use crate::chaos::context::Context;
use crate::chaos::features::Shape;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "near-reads",
    fits: |_| true,
    set_up,
};

const REPLICATED_KEYS: [&str; 2] = ["near:bounded:count", "near:fresh:count"];
const JOBS: &str = "near:fresh:jobs";
/// It is not `FRESH`, so readers are not told of the end of a lock on it, which serves the worker.
const TAKEN_JOBS: &str = "near:taken";

/// The first clients have sessions on the counters. The others work on the lists.
const SESSIONS: usize = 3;
const WORKER: usize = SESSIONS;
const PRODUCER: usize = SESSIONS + 1;
const LOCKER: usize = SESSIONS + 2;

struct NearReads {
    keys: Vec<String>,
    counters: Vec<Mutex<Counter>>,
    sessions: [Mutex<Session>; SESSIONS],
    taken: Mutex<TakenJobs>,
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    let regions = BTreeSet::from_iter(context.scenario.shape.regions.iter().copied());
    let regions = Vec::from_iter(regions).join(" ");
    context.order("PREFIX CREATE near: GROUP a")?;
    context.order(&format!("PREFIX SET near:bounded: READERS {regions}"))?;
    context.order(&format!("PREFIX SET near:fresh: READERS {regions} FRESH"))?;
    context.movable.lock().push("near:".to_owned());
    let keys = [
        REPLICATED_KEYS.map(String::from).to_vec(),
        context.keys("near-count"),
    ]
    .concat();
    for key in &keys {
        context.order(&format!("HSET {key} ballast {}", ".".repeat(2000)))?;
        context.order(&format!("HSETNX {key} count 0"))?;
    }
    let counters = keys.iter().map(|_| Mutex::default()).collect();
    Ok(Box::new(NearReads {
        keys,
        counters,
        sessions: Default::default(),
        taken: Mutex::default(),
    }))
}

impl Workload for NearReads {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        // The worker hears of a job before far readers do, and a far locker holds its locks long.
        let far = shape
            .nodes()
            .find(|it| shape.region_of(*it) != shape.region_of(1));
        [
            some_nodes(shape, SESSIONS, rng),
            vec![1, 1, far.unwrap_or(1)],
        ]
        .concat()
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        match client {
            WORKER => self.take_job(caller, rng),
            PRODUCER => Ok(self.count_jobs(caller)? == Some(0)
                && caller
                    .run(&format!("RPUSH {JOBS} {}", caller.context.now()))
                    .is_ok()),
            LOCKER => {
                let lines = [
                    ["DEL", TAKEN_JOBS],
                    ["INCR", *pick(&["a:near-done", "b:near-done"], rng)],
                ];
                Ok(rng.bool()
                    && caller
                        .transaction(&lines.map(|it| it.map(String::from).to_vec()))
                        .is_ok())
            }
            _ => {
                let session = &mut *self.sessions[client].lock();
                Ok(session.prepare(caller, rng) && self.use_counter(session, caller, rng)?)
            }
        }
    }

    fn check(&self, context: &Context) -> Result<()> {
        for (key, counter) in self.keys.iter().zip(&self.counters) {
            let count = context
                .order(&format!("HGET {key} count"))?
                .text()
                .parse()?;
            counter
                .lock()
                .check(count, context.now())
                .context(key.clone())?;
        }
        Ok(())
    }
}

impl NearReads {
    fn use_counter(
        &self,
        session: &mut Session,
        caller: &mut Caller<'_>,
        rng: &mut Rng,
    ) -> Result<bool> {
        let choices = *pick(&[REPLICATED_KEYS.len(), self.keys.len()], rng);
        let (index, is_write) = (rng.usize(..choices), rng.u8(..4) == 0);
        let (key, counter, context) = (&self.keys[index], &self.counters[index], caller.context);
        counter.lock().attempts += i64::from(is_write);
        let invoked = context.now();
        let (answer, bound) = match is_write {
            true => (
                caller.call(&["HINCRBY", key, "count", "1"]),
                Staleness::None,
            ),
            false => (caller.call(&["HGET", key, "count"]), session.bound),
        };
        let Ok(reply) = answer else { return Ok(false) };
        let count = reply.as_integer().or(reply.text().parse().ok());
        let count = count.with_context(|| format!("{key} is {reply:?}"))?;
        let what = || format!("{key} with staleness {bound:?}");
        let mut counter = counter.lock();
        counter
            .check(count - i64::from(is_write), bound.horizon(invoked))
            .with_context(what)?;
        if bound == Staleness::None {
            counter.reached.entry(count).or_insert(context.now());
        }
        let sighting = Sighting { count, invoked };
        session
            .see(index, sighting, |since| {
                has_moved_in_partition(context, since)
            })
            .with_context(what)?;
        Ok(true)
    }

    fn take_job(&self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let Ok(job @ Value::Bytes(_)) =
            caller.call(&["BLMOVE", JOBS, TAKEN_JOBS, "LEFT", "RIGHT", "2"])
        else {
            return Ok(false);
        };
        let context = caller.context;
        self.taken.lock().add(&job, context.now())?;
        let node = some_nodes(context.scenario.shape, 1, rng)[0];
        Ok(self
            .count_jobs(&mut Caller::new(context, "near-reads-witness", node))?
            .is_some())
    }

    fn count_jobs(&self, caller: &mut Caller<'_>) -> Result<Option<usize>> {
        let invoked = caller.context.now();
        let Ok(jobs) = caller.call(&["LRANGE", JOBS, "0", "-1"]) else {
            return Ok(None);
        };
        if invoked >= upgraded_at(caller.context) {
            self.taken.lock().check_absent(jobs.list(), invoked)?;
        }
        Ok(Some(jobs.list().len()))
    }
}

/// Whether the manual's one exception to monotonic sessions may apply.
fn has_moved_in_partition(context: &Context, since: u64) -> bool {
    let episodes = context.episodes.lock();
    let meanwhile = || {
        episodes
            .iter()
            .filter(|it| it.overlaps(since, context.now()))
    };
    meanwhile().any(|it| it.name.contains("move"))
        && meanwhile().any(|it| !it.impact.cut_off.is_empty())
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Staleness {
    #[default]
    None,
    Milliseconds(u64),
    Any,
}

impl Staleness {
    /// The time before which a read has to see all writes.
    fn horizon(self, invoked: u64) -> u64 {
        match self {
            Self::None => invoked,
            Self::Milliseconds(age) => invoked.saturating_sub(age * 1000),
            Self::Any => 0,
        }
    }
}

#[derive(Default)]
struct Counter {
    attempts: i64,
    /// When a linearizable command first returned each count.
    reached: BTreeMap<i64, u64>,
}

impl Counter {
    fn check(&self, count: i64, horizon: u64) -> Result<()> {
        ensure!(
            count <= self.attempts,
            "it is {count} after {} increments",
            self.attempts
        );
        for (higher, at) in self.reached.range(count + 1..) {
            ensure!(
                *at >= horizon,
                "it is {count}, but was {higher} at {at}, before {horizon}"
            );
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct Sighting {
    count: i64,
    invoked: u64,
}

/// A connection, and the earlier ones whose token it has.
#[derive(Default)]
struct Session {
    generation: u64,
    bound: Staleness,
    /// The highest count of each counter.
    seen: BTreeMap<usize, Sighting>,
}

impl Session {
    /// Sets up the connection if it is new, and sometimes continues on another node.
    fn prepare(&mut self, caller: &mut Caller<'_>, rng: &mut Rng) -> bool {
        if caller.connection().is_err() {
            return false;
        }
        let mut lines = Vec::new();
        if caller.generation != self.generation {
            self.seen.clear();
        } else if rng.u8(..20) > 0 {
            return true;
        } else {
            let Ok(token) = caller.run("ROUTE TOKEN") else {
                return false;
            };
            lines.push(format!("ROUTE TOKEN {}", token.text()));
            caller.disconnect();
            caller.node = some_nodes(caller.context.scenario.shape, 1, rng)[0];
        }
        let age = *pick(&[20, 200, 400, 1500], rng);
        let (bound, line) = match rng.u8(..6) {
            0 => (Staleness::Any, "READONLY".to_owned()),
            1 | 2 => (Staleness::None, "READWRITE".to_owned()),
            _ => (
                Staleness::Milliseconds(age),
                format!("READONLY MAXAGE {age}"),
            ),
        };
        lines.insert(0, line);
        let is_ready = lines.iter().all(|it| caller.run(it).is_ok());
        if is_ready {
            (self.generation, self.bound) = (caller.generation, bound);
        }
        is_ready
    }

    fn see(
        &mut self,
        counter: usize,
        new: Sighting,
        may_go_back_since: impl Fn(u64) -> bool,
    ) -> Result<()> {
        let old = self.seen.entry(counter).or_insert(new);
        ensure!(
            new.count >= old.count || may_go_back_since(old.invoked),
            "the session sees {} after {}",
            new.count,
            old.count
        );
        if new.count > old.count {
            *old = new;
        }
        Ok(())
    }
}

/// When the worker got each job.
#[derive(Default)]
struct TakenJobs(BTreeMap<String, u64>);

impl TakenJobs {
    fn add(&mut self, job: &Value, now: u64) -> Result<()> {
        ensure!(
            self.0.insert(job.text(), now).is_none(),
            "job {} was taken twice",
            job.text()
        );
        Ok(())
    }

    fn check_absent(&self, shown: &[Value], invoked: u64) -> Result<()> {
        for (job, at) in shown
            .iter()
            .filter_map(|it| self.0.get_key_value(&it.text()))
        {
            ensure!(
                *at >= invoked,
                "a read of {JOBS} at {invoked} shows {job}, which was taken at {at}"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_that_is_too_old_or_too_high_is_found() {
        let counter = Counter {
            attempts: 2,
            reached: [(1, 1000)].into(),
        };
        let bounds = [
            Staleness::None,
            Staleness::Milliseconds(1),
            Staleness::Milliseconds(3),
            Staleness::Any,
        ];
        assert_eq!(
            bounds.map(|it| counter.check(0, it.horizon(3500)).is_ok()),
            [false, false, true, true]
        );
        assert!(counter.check(3, 0).is_err());
    }

    #[test]
    fn a_session_that_goes_back_is_found() {
        let mut session = Session::default();
        let passed = [1, 2, 2, 1].map(|count| {
            session
                .see(0, Sighting { count, invoked: 0 }, |_| false)
                .is_ok()
        });
        assert_eq!(passed, [true, true, true, false]);
    }

    #[test]
    fn a_job_that_stays_after_it_was_taken_is_found() {
        let (mut taken, jobs) = (TakenJobs::default(), [Value::bytes("job")]);
        taken.add(&jobs[0], 5).unwrap();
        taken.check_absent(&jobs, 4).unwrap();
        assert!(taken.check_absent(&jobs, 6).is_err());
        assert!(taken.add(&jobs[0], 7).is_err());
    }
}
