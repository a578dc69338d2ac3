//! Strings and counters are linearizable, a pipeline reads its own writes, a `READONLY` session never
//! goes back in time, and a `SCAN` lists each lasting key once, or fails.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::{finish, in_focus};
use super::{Workload, WorkloadKind, pick, some_nodes};
use crate::chaos::caller::{Answer, Caller};
use crate::chaos::context::Context;
use crate::chaos::features::Shape;
use crate::history::{History, Operation, Outcome};
use crate::linearizability;
use crate::registers::{self, STEADY, number_in};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "registers",
    fits: |_| true,
    set_up,
};

/// The first clients are `READONLY`.
const SESSIONS: usize = 2;
const LASTING_PER_HOME: usize = 8;

struct Registers {
    prefixes: Vec<String>,
    /// Keys that are written only once, in order.
    lasting: Vec<String>,
    history: Mutex<History>,
    sessions: [Mutex<Session>; SESSIONS],
}

#[derive(Default)]
struct Session {
    generation: u64,
    highest: BTreeMap<String, u64>,
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    let mut lasting = Vec::from_iter(
        (0..LASTING_PER_HOME).flat_map(|it| context.keys(&format!("registers:lasting:{it}"))),
    );
    lasting.sort();
    let pairs = Vec::from_iter(
        lasting
            .iter()
            .map(|it| format!("{it} {}", lasting_value(it))),
    );
    context.order(&format!("MSET {}", pairs.join(" ")))?;
    let prefixes = context.keys("registers:");
    Ok(Box::new(Registers {
        prefixes,
        lasting,
        history: Mutex::default(),
        sessions: Default::default(),
    }))
}

fn lasting_value(key: &str) -> String {
    key.repeat(30)
}

impl Workload for Registers {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, SESSIONS + shape.nodes().count().max(4), rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let prefix = if rng.bool() {
            in_focus(&self.prefixes, caller.context)
        } else {
            pick(&self.prefixes, rng)
        };
        let steady = format!("{prefix}{STEADY}");
        if let Some(session) = self.sessions.get(client) {
            // Stale reads do not show that the cluster makes progress.
            return session.lock().read(caller, steady).map(|()| false);
        }
        match rng.u8(..50) {
            0 => self.scan(caller, None, rng),
            1 => self.scan(caller, Some(prefix), rng),
            2..12 => {
                let mut pipeline = vec![(steady.clone(), Operation::Increment)];
                for _ in 0..rng.usize(..4) {
                    let other = if rng.bool() {
                        prefix
                    } else {
                        pick(&self.prefixes, rng)
                    };
                    pipeline.push(registers::draw(other, rng));
                }
                pipeline.push((steady, Operation::Get));
                match &self.operate(client, caller, &pipeline)?[..] {
                    [Ok(written), .., Ok(read)] => {
                        check_order(number_in(written)?, number_in(read)?).map(|()| true)
                    }
                    _ => Ok(false),
                }
            }
            _ => Ok(self.operate(client, caller, &[registers::draw(prefix, rng)])?[0].is_ok()),
        }
    }

    fn check(&self, context: &Context) -> Result<()> {
        let keys = registers::names()
            .flat_map(|name| self.prefixes.iter().map(move |it| format!("{it}{name}")));
        let reads = Vec::from_iter(keys.map(|it| (it, Operation::Get)));
        for node in context.scenario.shape.nodes() {
            let mut caller = Caller::new(context, KIND.name, node);
            finish(context, || {
                Ok(self
                    .operate(0, &mut caller, &reads)?
                    .iter()
                    .all(Result::is_ok))
            })?;
        }
        finish(context, || {
            self.scan(
                &mut Caller::new(context, KIND.name, 1),
                None,
                &mut Rng::with_seed(0),
            )
        })?;
        let values = context.order(&format!("MGET {}", self.lasting.join(" ")))?;
        for (key, value) in self.lasting.iter().zip(values.list()) {
            ensure!(
                value.text() == lasting_value(key),
                "{key} has become {value:?}"
            );
        }
        Ok(linearizability::check(&self.history.lock())?)
    }
}

impl Registers {
    fn operate(
        &self,
        client: usize,
        caller: &mut Caller<'_>,
        pipeline: &[(String, Operation)],
    ) -> Result<Vec<Answer>> {
        let lines = Vec::from_iter(
            pipeline
                .iter()
                .map(|(key, operation)| registers::words(key, operation)),
        );
        let invoked = caller.context.now();
        let answers = caller.pipeline(&lines);
        let returned = caller.context.now();
        let mut history = self.history.lock();
        for ((key, operation), answer) in pipeline.iter().zip(&answers) {
            let outcome = match answer {
                Ok(value) => Outcome::Answered(registers::reply(operation, value)?),
                Err(failure) if failure.may_have_run => Outcome::Unknown,
                Err(_) => Outcome::Refused,
            };
            let begun = history.begin(client as u32, key, operation.clone(), invoked);
            history.finish(begun, outcome, returned);
        }
        Ok(answers)
    }

    /// Lists the lasting keys with one prefix, or all of them.
    fn scan(&self, caller: &mut Caller<'_>, prefix: Option<&str>, rng: &mut Rng) -> Result<bool> {
        let options = format!(
            "MATCH {}lasting:* COUNT {}",
            prefix.unwrap_or("*:registers:"),
            pick(&[100, 1000], rng)
        );
        let (mut cursor, mut listed) = ("0".to_owned(), Vec::new());
        loop {
            let Ok(page) = caller.run(&format!("SCAN {cursor} {options}")) else {
                return Ok(false);
            };
            let [next, keys] = page.list() else {
                bail!("SCAN is answered with {page:?}")
            };
            listed.extend(keys.list().iter().map(Value::text));
            cursor = next.text();
            if cursor == "0" {
                return check_listing(listed, &self.lasting, prefix.unwrap_or_default())
                    .map(|()| true);
            }
        }
    }
}

impl Session {
    fn read(&mut self, caller: &mut Caller<'_>, key: String) -> Result<()> {
        if caller.connection().is_err() {
            return Ok(());
        }
        if self.generation != caller.generation {
            if caller.run("READONLY").is_ok() {
                *self = Self {
                    generation: caller.generation,
                    ..Self::default()
                };
            }
        } else if let Ok(value) = caller.call(&["GET", &key]) {
            let found = number_in(&value)?;
            check_order(self.highest.insert(key, found).unwrap_or(0), found)?;
        }
        Ok(())
    }
}

fn check_order(earlier: u64, later: u64) -> Result<()> {
    ensure!(
        earlier <= later,
        "one connection saw a counter at {earlier} and then at {later}"
    );
    Ok(())
}

fn check_listing(mut listed: Vec<String>, lasting: &[String], prefix: &str) -> Result<()> {
    listed.sort();
    let expected = lasting.iter().filter(|it| it.starts_with(prefix));
    ensure!(
        expected.clone().eq(&listed),
        "SCAN lists {} of {} keys: {listed:?}",
        listed.len(),
        expected.count()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, strings};

    #[test]
    fn a_counter_that_goes_back_fails() {
        assert!(check_order(2, 2).is_ok() && check_order(2, 1).is_err());
    }

    #[test]
    fn a_missing_or_repeated_key_fails() {
        let keys = |names: &str| Vec::from_iter(names.split(' ').map(String::from));
        let passes = |listed| check_listing(keys(listed), &keys("a1 a2 b1"), "a").is_ok();
        assert_eq!(
            ["a2 a1", "a1", "a1 a2 a2"].map(passes),
            [true, false, false]
        );
    }

    #[test]
    fn a_lasting_key_that_has_changed_fails() {
        let check = |value: String| {
            let mock = Mock::new("one-node", move |_, words| match words[0] {
                "SCAN" => Value::List(vec![Value::bytes("0"), strings(&["key"])]),
                "MGET" => strings(&[&value]),
                _ => Value::Null,
            });
            let workload = Registers {
                prefixes: vec!["a:".into()],
                lasting: vec!["key".into()],
                history: Mutex::default(),
                sessions: Default::default(),
            };
            workload.check(&mock)
        };
        check(lasting_value("key")).unwrap();
        assert_fails(check("other".into()), "key has become");
    }
}
