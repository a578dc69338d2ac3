//! Each element that is pushed arrives exactly once, by `BLPOP` or `BLMOVE`, also across groups, and no
//! wait times out early.
//!
//! A `BLPOP` without an outcome excuses the loss of one element that was in its queues at the time.
//! A `BLMOVE` excuses none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context as _, Result, bail, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::is_upgraded;
use super::{Workload, WorkloadKind, pick, some_nodes};
use crate::chaos::caller::{Answer, Caller};
use crate::chaos::context::Context;
use crate::chaos::features::Shape;
use crate::registers::{number_in, padded};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "queues",
    fits: |_| true,
    set_up,
};

const PUSH_AND_COUNT: &str =
    "redis.call('INCR', KEYS[2]) return redis.call('RPUSH', KEYS[1], ARGV[1])";
/// The last clients push.
const PRODUCERS: usize = 2;
/// Time for which the waiter of a dead node may be served, after its client has noticed the death.
const DEAD_WAITER_US: u64 = 1_000_000;
/// Time for which a pop may still run after `-UNCERTAIN`; longer than any fault.
const UNCERTAIN_US: u64 = 60_000_000;
/// Time without pushes after most kills. A waiter takes only one element, and the loss of an earlier
/// one would be excused.
const RESTRAINT_US: u64 = DEAD_WAITER_US + 300_000;

struct Queues {
    queues: Vec<String>,
    /// What makes pipelines of pushes use several groups.
    counters: Vec<String>,
    consumers: Vec<Consumer>,
    ledger: Mutex<Ledger>,
}

struct Consumer {
    /// The destination of its moves.
    list: String,
    /// The index of a queue of its last request.
    awaited: Mutex<usize>,
}

#[derive(Default)]
struct Ledger {
    elements: BTreeMap<u64, Element>,
    /// For each queue, the times of the reads that found it empty.
    empty: BTreeMap<usize, Vec<Range<u64>>>,
    open_pops: Vec<OpenPop>,
}

#[derive(Debug, Default)]
struct Element {
    queue: usize,
    pushed: u64,
    acknowledged: Option<u64>,
    is_refused: bool,
    /// True if a pop or move has returned it.
    is_taken: bool,
    /// Where it has ended up.
    place: Option<String>,
}

/// A `BLPOP` with an unknown outcome.
struct OpenPop {
    queues: Vec<usize>,
    /// When it can have taken an element.
    time: Range<u64>,
}

fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
    let consumers = (0..context.scenario.shape.nodes().count().max(3)).map(|number| Consumer {
        list: pick(&context.keys(&format!("queue:taken:{number}")), rng).clone(),
        awaited: Mutex::default(),
    });
    Ok(Box::new(Queues {
        queues: context.keys("queue"),
        counters: context.keys("queue:pushes"),
        consumers: consumers.collect(),
        ledger: Mutex::default(),
    }))
}

impl Workload for Queues {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, self.consumers.len() + PRODUCERS, rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        match self.consumers.get(client) {
            _ if caller.connection().is_err() => Ok(false),
            Some(consumer) => self.consume(consumer, caller, rng),
            None => {
                self.produce(caller, rng);
                // Only elements that arrive are progress.
                Ok(false)
            }
        }
    }

    fn check(&self, context: &Context) -> Result<()> {
        let mut ledger = self.ledger.lock();
        let lists = self
            .queues
            .iter()
            .chain(self.consumers.iter().map(|it| &it.list));
        for list in lists {
            let elements = context.order(&format!("LRANGE {list} 0 -1"))?;
            ledger.note_arrived(elements.list(), list)?;
            if self.queues.contains(list) {
                elements
                    .list()
                    .iter()
                    .try_for_each(|it| ledger.note_taken(it))?;
            }
        }
        ledger.check_losses()
    }
}

impl Queues {
    fn produce(&self, caller: &mut Caller<'_>, rng: &mut Rng) {
        let (context, invoked) = (caller.context, caller.context.now());
        let queue = *pick(&self.consumers, rng).awaited.lock();
        if !matches!(
            caller.call(&["LLEN", &self.queues[queue]]),
            Ok(Value::Integer(0))
        ) {
            return;
        }
        let pushed = context.now();
        self.ledger
            .lock()
            .empty
            .entry(queue)
            .or_default()
            .push(invoked..pushed);
        // Consumers are to wait most of the time.
        if rng.u8(..3) > 0 || is_restrained(context) {
            return;
        }
        let numbers = Vec::from_iter((0..*pick(&[1, 1, 2, 3], rng)).map(|_| rng.u64(..)));
        let values = Vec::from_iter(numbers.iter().map(|it| padded(*it, rng)));
        self.ledger.lock().elements.extend(numbers.iter().map(|it| {
            (
                *it,
                Element {
                    queue,
                    pushed,
                    ..Element::default()
                },
            )
        }));
        let answers = self.push(&self.queues[queue], &values, caller, rng);
        for (number, answer) in numbers.into_iter().zip(answers) {
            let mut ledger = self.ledger.lock();
            let element = ledger.elements.entry(number).or_default();
            element.acknowledged = answer.is_ok().then(|| context.now());
            element.is_refused = answer.as_ref().is_err_and(|it| !it.may_have_run);
        }
    }

    /// Returns an answer for each value. Pipelines serve the waiters in the middle of their batch.
    fn push(
        &self,
        queue: &str,
        values: &[String],
        caller: &mut Caller<'_>,
        rng: &mut Rng,
    ) -> Vec<Answer> {
        let (counter, values) = (pick(&self.counters, rng), values.iter().map(String::as_str));
        match rng.u8(..3) {
            0 if is_upgraded(caller.context, caller.context.now()) => {
                let call = |value| ["EVAL", PUSH_AND_COUNT, "2", queue, counter, value];
                caller.pipeline(&Vec::from_iter(values.map(call)))
            }
            1 => {
                let lines = values.flat_map(|it| {
                    [
                        vec!["RPUSH", queue, it],
                        vec!["INCR", counter],
                        vec!["LLEN", queue],
                    ]
                });
                let answers = caller.pipeline(&Vec::from_iter(lines));
                answers.into_iter().step_by(3).collect()
            }
            _ => {
                let words = Vec::from_iter(["RPUSH", queue].into_iter().chain(values));
                vec![caller.call(&words); words.len() - 2]
            }
        }
    }

    fn consume(&self, consumer: &Consumer, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let is_move = rng.u8(..4) == 0;
        let count = if is_move {
            1
        } else {
            *pick(&[1, 1, 1, 3], rng)
        };
        let queues = Vec::from_iter((0..count).map(|_| rng.usize(..self.queues.len())));
        *consumer.awaited.lock() = *pick(&queues, rng);
        let keys = Vec::from_iter(queues.iter().map(|it| self.queues[*it].as_str())).join(" ");
        let seconds = *pick(&[0.05, 1.0, 2.0, 2.0], rng);
        let (context, invoked) = (caller.context, caller.context.now());
        let answer = caller.run(&match is_move {
            true => format!("BLMOVE {keys} {} LEFT RIGHT {seconds}", consumer.list),
            false => format!("BLPOP {keys} {seconds}"),
        });
        let (returned, is_upgraded) = (context.now(), is_upgraded(context, invoked));
        match &answer {
            Ok(Value::Null) if is_upgraded => check_timeout(seconds, returned - invoked)?,
            Err(failure) if failure.may_have_run && !is_move => {
                let is_dead = is_upgraded && !failure.text.starts_with("UNCERTAIN");
                let time = invoked
                    ..returned
                        + if is_dead {
                            DEAD_WAITER_US
                        } else {
                            UNCERTAIN_US
                        };
                self.ledger.lock().open_pops.push(OpenPop { queues, time });
            }
            Ok(Value::Null) | Err(_) => {}
            Ok(element) if is_move => {
                self.ledger.lock().note_taken(element)?;
                self.clear(&consumer.list, caller)?;
            }
            Ok(reply) => {
                let [_, element] = reply.list() else {
                    bail!("BLPOP is answered with {reply:?}")
                };
                let mut ledger = self.ledger.lock();
                ledger.note_taken(element)?;
                ledger.note_arrived(&reply.list()[1..], "a reply of BLPOP")?;
            }
        }
        Ok(answer.is_ok_and(|it| it != Value::Null))
    }

    /// Removes only what it has seen, so that no failure can lose an element.
    fn clear(&self, list: &str, caller: &mut Caller<'_>) -> Result<()> {
        if let Ok(elements) = caller.call(&["LRANGE", list, "0", "-1"]) {
            self.ledger.lock().note_arrived(elements.list(), list)?;
            let values = Vec::from_iter(elements.list().iter().map(Value::text));
            caller.pipeline(&Vec::from_iter(
                values.iter().map(|it| ["LREM", list, "1", it]),
            ));
        }
        Ok(())
    }
}

fn is_restrained(context: &Context) -> bool {
    let episodes = context.episodes.lock();
    let mut kills = episodes
        .iter()
        .filter(|it| !it.impact.killed.is_empty() && !it.began.is_multiple_of(4));
    kills.any(|it| context.now() < it.effective.unwrap_or(it.began) + RESTRAINT_US)
}

fn check_timeout(seconds: f64, waited_us: u64) -> Result<()> {
    ensure!(
        waited_us as f64 >= seconds * 1e6,
        "a wait of {seconds} s ends after {waited_us} us"
    );
    Ok(())
}

impl Ledger {
    fn element(&mut self, number: u64) -> Result<&mut Element> {
        self.elements
            .get_mut(&number)
            .with_context(|| format!("nobody has pushed {number}"))
    }

    fn note_taken(&mut self, value: &Value) -> Result<()> {
        let number = number_in(value)?;
        ensure!(
            !std::mem::replace(&mut self.element(number)?.is_taken, true),
            "{number} was taken before"
        );
        Ok(())
    }

    fn note_arrived(&mut self, values: &[Value], place: &str) -> Result<()> {
        let mut seen = BTreeSet::new();
        for value in values {
            let number = number_in(value)?;
            let first = self
                .element(number)?
                .place
                .get_or_insert_with(|| place.to_owned());
            ensure!(
                first == place && seen.insert(number),
                "{number} is in {first}, and again in {place}"
            );
        }
        Ok(())
    }

    fn check_losses(&self) -> Result<()> {
        let mut blamed = BTreeMap::new();
        for (number, element) in &self.elements {
            if element.place.is_some() {
                ensure!(
                    !element.is_refused,
                    "{number} has arrived, although its push was refused"
                );
            } else {
                ensure!(!element.is_taken, "{number} was moved, and has not arrived");
                let is_excused = element.acknowledged.is_none()
                    || self.blame(element, &mut blamed, &mut BTreeSet::new());
                ensure!(
                    is_excused,
                    "{number} is lost, and no failed pop can have taken it: {element:?}"
                );
            }
        }
        Ok(())
    }

    /// Finds an open pop for a lost element, if necessary by finding others for earlier elements.
    fn blame<'e>(
        &self,
        lost: &'e Element,
        blamed: &mut BTreeMap<usize, &'e Element>,
        tried: &mut BTreeSet<usize>,
    ) -> bool {
        let empty = self.empty.get(&lost.queue).into_iter().flatten();
        let gone = empty
            .filter(|it| Some(it.start) > lost.acknowledged)
            .map(|it| it.end)
            .min();
        for (index, pop) in self.open_pops.iter().enumerate() {
            let have_met = pop.queues.contains(&lost.queue)
                && lost.pushed <= pop.time.end
                && gone.is_none_or(|it| pop.time.start <= it);
            if have_met
                && tried.insert(index)
                && blamed
                    .get(&index)
                    .copied()
                    .is_none_or(|it| self.blame(it, blamed, tried))
            {
                blamed.insert(index, lost);
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Elements that are named after the time of their push, and gone soon after it.
    fn ledger(pushes: &[u64]) -> Ledger {
        let element = |pushed| Element {
            pushed,
            acknowledged: Some(pushed + 1),
            ..Element::default()
        };
        Ledger {
            elements: pushes.iter().map(|it| (*it, element(*it))).collect(),
            empty: [(0, pushes.iter().map(|it| it + 2..it + 3).collect())].into(),
            open_pops: vec![OpenPop {
                queues: vec![0],
                time: 100..200,
            }],
        }
    }

    #[test]
    fn an_open_pop_excuses_one_element_of_its_time() {
        ledger(&[150]).check_losses().unwrap();
        for pushes in [&[50][..], &[250], &[150, 160]] {
            assert!(ledger(pushes).check_losses().is_err(), "{pushes:?}");
        }
    }

    #[test]
    fn doubled_invented_refused_and_half_moved_elements_fail() {
        let (mut ledger, twice) = (ledger(&[150]), [Value::bytes("150"), Value::bytes("150")]);
        assert!(ledger.note_taken(&Value::bytes("7")).is_err());
        ledger.note_taken(&twice[0]).unwrap();
        assert!(ledger.note_taken(&twice[0]).is_err() && ledger.check_losses().is_err());
        assert!(
            ledger.note_arrived(&twice, "here").is_err()
                && ledger.note_arrived(&twice[1..], "there").is_err()
        );
        ledger.check_losses().unwrap();
        ledger.element(150).unwrap().is_refused = true;
        assert!(ledger.check_losses().is_err());
    }

    #[test]
    fn an_early_timeout_fails() {
        assert!(check_timeout(1.0, 1_000_000).is_ok() && check_timeout(1.0, 995_000).is_err());
    }
}
