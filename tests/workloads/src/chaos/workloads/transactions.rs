//! The bank, lists, flags and stocks of [`transacting`], with keys in all homes.
//!
//! Lists only grow, so clients go on to new keys after a *round* of jobs. The old ones are then read,
//! checked and deleted.

use std::sync::Arc;

use anyhow::{Error, Result};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::finish;
use super::{Workload, WorkloadKind, some_nodes};
use crate::chaos::caller::{Answer, Caller, Failure};
use crate::chaos::context::Context;
use crate::chaos::features::Shape;
use crate::transacting::{self, Job, Request};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "transactions",
    fits: |_| true,
    set_up,
};

const JOBS_PER_ROUND: u64 = 1500;
/// With these features, the turns of scripts that all use one large set exceed `request-timeout`.
const WITHOUT_STOCKS: [&str; 2] = ["far", "impatient"];
/// With these, a script may be refused a listing, or its locks on all groups would fail a check.
const WITHOUT_LISTINGS: [&str; 4] = ["isolation", "open-prefixes", "residency", "upgrade"];

/// Each client that has a job of the round under way holds a reference.
type Round = Arc<Mutex<transacting::Workload>>;

struct Transactions {
    clients: usize,
    current: Mutex<Round>,
    unchecked: Mutex<Vec<Round>>,
}

fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
    // Audits lock all accounts in turn. Across regions, more turns can exceed `request-timeout`.
    let clients = match context.scenario.has("far") {
        true => 3,
        false => context.addresses.len().max(5),
    };
    Ok(Box::new(Transactions {
        clients,
        current: Mutex::new(new_round(context, rng)),
        unchecked: Mutex::default(),
    }))
}

fn new_round(context: &Context, rng: &mut Rng) -> Round {
    let name = format!("round{}:", context.now());
    let (prefixes, pattern) = (context.keys(&name), format!("*{name}"));
    let homes = Vec::from_iter(prefixes.iter().map(String::as_str));
    let mut round = transacting::Workload::new(&homes, rng);
    let lacks = |features: &[&str]| !features.iter().any(|it| context.scenario.has(it));
    if lacks(&WITHOUT_STOCKS) {
        round.add_stocks(&homes, lacks(&WITHOUT_LISTINGS).then_some(pattern.as_str()));
    }
    if context.scenario.may_lose_writes() {
        round.allow_losses();
    }
    Arc::new(Mutex::new(round))
}

impl Workload for Transactions {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, self.clients, rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        caller.wants_resp3 = client % 2 == 1;
        if caller.connection().is_err() {
            return Ok(false);
        }
        let ended = self
            .unchecked
            .lock()
            .pop_if(|it| Arc::strong_count(it) == 1);
        if let Some(round) = ended
            && !close(&round, caller)?
        {
            self.unchecked.lock().push(round);
        }
        let round = self.round(caller.context, rng);
        let job = round.lock().begin(client, rng, caller.context.now());
        carry_out(&round, job, caller)
    }

    fn check(&self, context: &Context) -> Result<()> {
        let mut caller = Caller::new(context, KIND.name, 1);
        for round in self.unchecked.lock().iter().chain([&*self.current.lock()]) {
            finish(context, || close(round, &mut caller))?;
        }
        Ok(())
    }
}

impl Transactions {
    fn round(&self, context: &Context, rng: &mut Rng) -> Round {
        let mut current = self.current.lock();
        if current.lock().tally.done >= JOBS_PER_ROUND {
            self.unchecked
                .lock()
                .push(std::mem::replace(&mut current, new_round(context, rng)));
        }
        current.clone()
    }
}

/// Checks a round that has no job under way; false if its keys cannot be read now.
fn close(round: &Round, caller: &mut Caller<'_>) -> Result<bool> {
    let jobs = round.lock().begin_last(caller.context.now());
    let mut deletion = vec!["DEL".to_owned()];
    for job in jobs {
        match &job.request {
            Request::Command(mget) => deletion.extend_from_slice(&mget[1..]),
            Request::Exec(reads) | Request::Watch(_, reads) => {
                deletion.extend(reads.iter().map(|it| it[1].clone()))
            }
        }
        if !carry_out(round, job, caller)? {
            return Ok(false);
        }
    }
    round.lock().check().map_err(Error::msg)?;
    // The last keys stay for the comparison of copies.
    if !caller.context.is_over() {
        // Just after the reads, this fails too rarely for keys to pile up.
        let _ = caller.call(&deletion);
    }
    Ok(true)
}

/// Returns whether the job took effect.
fn carry_out(round: &Round, job: Job, caller: &mut Caller<'_>) -> Result<bool> {
    let reply = match send(&job.request, caller) {
        Ok(reply) => reply,
        Err(failure) if failure.may_have_run => return Ok(false),
        // Whether a fault explains the refusal is judged with all other complaints.
        Err(failure) => Value::Error(format!("TRYAGAIN {failure}")),
    };
    let next = round.lock().conclude(job, &reply, caller.context.now());
    match next.map_err(Error::msg)? {
        Some(job) => carry_out(round, job, caller),
        None => Ok(!matches!(reply, Value::Error(_) | Value::Null)),
    }
}

fn send(request: &Request, caller: &mut Caller<'_>) -> Answer {
    match request {
        Request::Command(line) => caller.call(line),
        Request::Exec(lines) => caller.transaction(lines),
        Request::Watch(keys, reads) => {
            let watch = [&["WATCH".to_owned()], &keys[..]].concat();
            match Result::<Vec<_>, _>::from_iter(caller.pipeline(&[&[watch], &reads[..]].concat()))
            {
                Ok(replies) => Ok(Value::List(replies[1..].to_vec())),
                Err(failure) => {
                    // That ends the watch, and the writes are never sent.
                    caller.disconnect();
                    Err(Failure {
                        may_have_run: false,
                        ..failure
                    })
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, strings};

    #[test]
    fn money_from_nowhere_fails_the_last_check() {
        let check = |balance: Value| {
            let queued = Mutex::new(Vec::new());
            let mock = Mock::new("one-node", move |_, words| match words {
                ["MGET", keys @ ..] => Value::List(vec![balance.clone(); keys.len()]),
                ["LRANGE" | "SMEMBERS", ..] => {
                    queued.lock().push(strings(&[]));
                    Value::ok()
                }
                ["EXEC"] => Value::List(std::mem::take(&mut queued.lock())),
                _ => Value::ok(),
            });
            set_up(&mock, &mut Rng::with_seed(0)).unwrap().check(&mock)
        };
        check(Value::Null).unwrap();
        assert_fails(check(Value::bytes("1")), "an audit is off");
    }
}
