//! A consumer group delivers each entry of a stream once, and keeps it pending until it is acknowledged.
//!
//! Workers acknowledge an entry and count it in another home, in one transaction. Auditors read both in
//! one transaction: the count has to be the number of delivered entries that are no longer pending.
//! Entries have the IDs `0-1`, `0-2` and so on.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::in_map;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::{finish, in_focus, is_upgraded, lines};
use super::{Workload, WorkloadKind, pick, some_nodes};
use crate::chaos::caller::Caller;
use crate::chaos::context::Context;
use crate::chaos::features::Shape;
use crate::registers::{number_in, padded};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "consumer-groups",
    fits: |_| true,
    set_up,
};

const WORKERS: usize = 2;
const AUDITORS: usize = 3;
/// Audits follow each other closely, so that some surround a worker's transaction.
const AUDITS_PER_STEP: usize = 4;
/// Entries are added only while a stream has fewer.
const BACKLOG: i64 = 30;

struct ConsumerGroups {
    streams: Vec<Stream>,
    auditors: usize,
}

struct Stream {
    key: String,
    counter: String,
    ledger: Mutex<Ledger>,
}

/// What clients were told about the entries of a stream, by their numbers.
#[derive(Default)]
struct Ledger {
    jobs: BTreeMap<u64, u64>,
    entries_of_jobs: BTreeMap<u64, u64>,
    delivered: BTreeSet<u64>,
    acknowledged: BTreeSet<u64>,
}

#[derive(Debug)]
struct Audit {
    delivered: u64,
    pending: u64,
    counted: u64,
}

fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
    let mut counters = context.keys("jobs:done");
    let shift = rng.usize(1..counters.len());
    counters.rotate_left(shift);
    let mut caller = Caller::new(context, KIND.name, 1).without_complaints();
    let mut streams = Vec::new();
    for (key, counter) in context.keys("jobs").into_iter().zip(counters) {
        context.eventually("a consumer group", || {
            match caller.run(&format!("XGROUP CREATE {key} workers 0 MKSTREAM")) {
                Err(failure) if !failure.text.starts_with("BUSYGROUP") => Err(failure.into()),
                _ => Ok(()),
            }
        })?;
        streams.push(Stream {
            key,
            counter,
            ledger: Mutex::default(),
        });
    }
    // Transactions on one key take turns. Across regions, five turns can exceed `request-timeout`.
    let auditors = if context.scenario.has("far") {
        1
    } else {
        AUDITORS
    };
    Ok(Box::new(ConsumerGroups { streams, auditors }))
}

impl Workload for ConsumerGroups {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, WORKERS + self.auditors, rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let stream = in_focus(&self.streams, caller.context);
        if client >= WORKERS {
            // Only entries that are worked off are progress.
            return (0..AUDITS_PER_STEP)
                .try_for_each(|_| stream.audit(caller).map(drop))
                .map(|()| false);
        }
        let entries = if rng.u8(..4) == 0 {
            stream.trim(caller)?;
            stream.claim(caller, *pick(&[0, 200], rng))?
        } else {
            stream.add(caller, rng)?;
            stream.read(
                caller,
                if rng.bool() {
                    "COUNT 2"
                } else {
                    "COUNT 2 BLOCK 50"
                },
            )?
        };
        let mut is_done = false;
        // Some are left to be claimed.
        for entry in entries.into_iter().filter(|_| rng.u8(..8) > 0) {
            is_done |= stream.acknowledge(caller, entry)?;
        }
        Ok(is_done)
    }

    fn check(&self, context: &Context) -> Result<()> {
        let caller = &mut Caller::new(context, KIND.name, 1);
        for stream in &self.streams {
            let drained = finish(context, || {
                stream.read(caller, "COUNT 1000")?;
                for entry in stream.claim(caller, 0)? {
                    stream.acknowledge(caller, entry)?;
                }
                Ok(stream
                    .audit(caller)?
                    .is_some_and(|it| stream.ledger.lock().is_worked_off(&it)))
            });
            drained.with_context(|| format!("working off all entries of {}", stream.key))?;
        }
        Ok(())
    }
}

impl Stream {
    fn add(&self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<()> {
        let job = rng.u64(..);
        if let Ok(Value::Integer(..BACKLOG)) = caller.call(&["XLEN", &self.key])
            && let Ok(id) = caller.call(&["XADD", &self.key, "0-*", "job", &padded(job, rng)])
        {
            self.ledger.lock().note_job(entry_number(&id)?, job)?;
        }
        Ok(())
    }

    fn read(&self, caller: &mut Caller<'_>, options: &str) -> Result<Vec<u64>> {
        let answer = caller.run(&format!(
            "XREADGROUP GROUP workers on-{} {options} STREAMS {} >",
            caller.node, self.key
        ));
        let Ok([stream]) = answer.as_ref().map(Value::list) else {
            return Ok(Vec::new());
        };
        let entries = self.note_entries(stream)?;
        entries
            .iter()
            .try_for_each(|it| self.ledger.lock().note_delivered(*it))?;
        Ok(entries)
    }

    fn claim(&self, caller: &mut Caller<'_>, idle_ms: u64) -> Result<Vec<u64>> {
        let answer = caller.run(&format!(
            "XAUTOCLAIM {} workers on-{} {idle_ms} 0 COUNT 5",
            self.key, caller.node
        ));
        answer.map_or(Ok(Vec::new()), |it| self.note_entries(&it))
    }

    /// Returns the numbers of the entries in the second element of a reply.
    fn note_entries(&self, reply: &Value) -> Result<Vec<u64>> {
        let [_, entries, ..] = reply.list() else {
            bail!("{reply:?} has no entries")
        };
        let note = |entry: &Value| {
            let [id, fields] = entry.list() else {
                bail!("{entry:?} is no entry")
            };
            let number = entry_number(id)?;
            self.ledger
                .lock()
                .note_job(number, number_in(field(fields, "job")?)?)?;
            Ok(number)
        };
        entries.list().iter().map(note).collect()
    }

    fn acknowledge(&self, caller: &mut Caller<'_>, entry: u64) -> Result<bool> {
        let Self { key, counter, .. } = self;
        // Whoever else acknowledges the entry also changes the counter.
        let looks = caller.pipeline(&lines(&format!(
            "WATCH {counter}; XPENDING {key} workers 0-{entry} 0-{entry} 1"
        )));
        if !matches!(&looks[..], [Ok(_), Ok(pending)] if pending.list().len() == 1) {
            caller.disconnect();
            return Ok(false);
        }
        let answer = caller.transaction(&lines(&format!(
            "XACK {key} workers 0-{entry}; INCR {counter}"
        )));
        let Ok([removed, _]) = answer.as_ref().map(Value::list) else {
            return Ok(false);
        };
        self.ledger
            .lock()
            .note_acknowledged(entry, number_in(removed)?)?;
        Ok(true)
    }

    fn audit(&self, caller: &mut Caller<'_>) -> Result<Option<Audit>> {
        let Self { key, counter, .. } = self;
        let acknowledged = self.ledger.lock().acknowledged.len() as u64;
        let is_atomic = is_upgraded(caller.context, caller.context.now());
        let Ok(reply) = caller.transaction(&lines(&format!("XINFO GROUPS {key}; GET {counter}")))
        else {
            return Ok(None);
        };
        let [groups, counted] = reply.list() else {
            bail!("an audit is answered with {reply:?}")
        };
        let [group] = groups.list() else {
            bail!("{key} has the groups {groups:?}")
        };
        let audit = Audit {
            delivered: entry_number(field(group, "last-delivered-id")?)?,
            pending: number_in(field(group, "pending")?)?,
            counted: number_in(counted)?,
        };
        ensure!(
            !is_atomic || audit.adds_up(acknowledged),
            "{key} and {counter} show {audit:?}, after {acknowledged} acknowledgements"
        );
        Ok(Some(audit))
    }

    /// Removes the entries before the first that is still needed.
    fn trim(&self, caller: &mut Caller<'_>) -> Result<()> {
        if let Some(audit) = self.audit(caller)?
            && let Ok(summary) = caller.call(&["XPENDING", &self.key, "workers"])
        {
            let first = match summary.list() {
                [_, id @ Value::Bytes(_), ..] => entry_number(id)?,
                _ => audit.delivered,
            };
            // The next trim makes up for a failure.
            let _ = caller.run(&format!("XTRIM {} MINID 0-{first}", self.key));
        }
        Ok(())
    }
}

fn field<'v>(map: &'v Value, name: &str) -> Result<&'v Value> {
    in_map(map, name).with_context(|| format!("{map:?} has no {name}"))
}

fn entry_number(id: &Value) -> Result<u64> {
    id.text()
        .strip_prefix("0-")
        .and_then(|it| it.parse().ok())
        .with_context(|| format!("{id:?} is no ID"))
}

impl Audit {
    fn adds_up(&self, acknowledged_before: u64) -> bool {
        self.delivered == self.pending + self.counted && self.counted >= acknowledged_before
    }
}

impl Ledger {
    fn note_job(&mut self, entry: u64, job: u64) -> Result<()> {
        ensure!(
            *self.jobs.entry(entry).or_insert(job) == job,
            "entry {entry} had another job than {job}"
        );
        ensure!(
            *self.entries_of_jobs.entry(job).or_insert(entry) == entry,
            "job {job} is in two entries"
        );
        Ok(())
    }

    fn note_delivered(&mut self, entry: u64) -> Result<()> {
        ensure!(
            self.delivered.insert(entry),
            "entry {entry} is delivered as new twice"
        );
        Ok(())
    }

    fn note_acknowledged(&mut self, entry: u64, removed: u64) -> Result<()> {
        ensure!(
            removed == 1 && self.acknowledged.insert(entry),
            "entry {entry} is counted twice; XACK returns {removed}"
        );
        Ok(())
    }

    fn is_worked_off(&self, audit: &Audit) -> bool {
        audit.pending == 0 && self.jobs.keys().copied().eq(1..=audit.counted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, strings};

    #[test]
    fn half_a_transaction_or_an_old_state_fails_an_audit() {
        let audit = |counted| Audit {
            delivered: 5,
            pending: 2,
            counted,
        };
        assert!(audit(3).adds_up(3));
        assert!(!audit(4).adds_up(3) && !audit(2).adds_up(0) && !audit(3).adds_up(4));
    }

    #[test]
    fn replaced_repeated_and_lost_entries_fail() {
        let mut ledger = Ledger::default();
        ledger.note_job(1, 70).unwrap();
        let ends_at = |counted| {
            ledger.is_worked_off(&Audit {
                delivered: counted,
                pending: 0,
                counted,
            })
        };
        assert_eq!([0, 1, 2].map(ends_at), [false, true, false]);
        assert!(ledger.note_job(1, 71).is_err() && ledger.note_job(2, 70).is_err());
        assert_eq!(
            [1, 1].map(|it| ledger.note_delivered(it).is_ok()),
            [true, false]
        );
        assert_eq!(
            [0, 1, 1].map(|it| ledger.note_acknowledged(1, it).is_ok()),
            [false, true, false]
        );
    }

    #[test]
    fn a_lost_group_and_an_uncounted_entry_fail_an_audit() {
        let audit = |groups: usize, counted: &str| {
            let group = strings(&["last-delivered-id", "0-5", "pending", "2"]);
            let replies = vec![Value::List(vec![group; groups]), Value::bytes(counted)];
            let mock = Mock::always(Value::List(replies));
            let stream = Stream {
                key: "jobs".into(),
                counter: "done".into(),
                ledger: Mutex::default(),
            };
            stream.audit(&mut mock.caller())
        };
        assert!(audit(1, "3").unwrap().is_some());
        assert_fails(audit(1, "2"), "show Audit");
        assert_fails(audit(0, "3"), "has the groups");
    }
}
