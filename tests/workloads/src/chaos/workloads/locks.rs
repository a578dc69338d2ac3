//! A fenced lock has one holder at a time, who keeps it for its lease, and its tokens increase.
//!
//! With the home `children`, some locks are alone in a child. They rest until that is removed, so each
//! visit creates it again, perhaps in another group.

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::{CLOCK_SLACK_US, finish, in_focus, is_upgraded, lines, run_in_any_form};
use super::{Workload, WorkloadKind, pick};
use crate::chaos::caller::Caller;
use crate::chaos::context::Context;
use crate::chaos::features::FIXED_GROUPS;
use crate::registers::{number_in, padded};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "locks",
    fits: |_| true,
    set_up,
};

const LEASE_MS: u64 = 3000;
const CHILDREN: usize = 4;
/// An empty child is removed within ten seconds.
const CHILD_REST_US: u64 = 11_000_000;

struct Locks {
    keys: Vec<String>,
    /// False in some runs, since transactions level the tokens of their groups, which hides a lost count.
    crosses_groups: bool,
    /// The prefixes of the children that nobody is visiting, and the end of their rest.
    children: Mutex<Vec<(String, u64)>>,
    holds: Mutex<BTreeMap<String, Vec<Hold>>>,
}

#[derive(Debug)]
struct Hold {
    token: u64,
    /// The time of the request that has acquired it.
    acquired: Range<u64>,
    /// It was neither released nor expired before this time.
    until: u64,
}

fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
    let count = if context.scenario.has("children") {
        CHILDREN
    } else {
        0
    };
    let children = Mutex::new(
        (0..count)
            .map(|it| (format!("each:locker{it}:"), 0))
            .collect(),
    );
    Ok(Box::new(Locks {
        keys: context.keys("lock"),
        crosses_groups: rng.bool(),
        children,
        holds: Mutex::default(),
    }))
}

impl Workload for Locks {
    fn step(&self, _: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let (context, now) = (caller.context, caller.context.now());
        if caller.connection().is_err() {
            return Ok(false);
        }
        let rested = self
            .children
            .lock()
            .pop_if(|(_, end)| *end <= now && is_upgraded(context, now));
        if let Some((child, _)) = rested {
            self.visit(&child, caller, rng)?;
            self.children
                .lock()
                .insert(0, (child, context.now() + CHILD_REST_US));
        }
        let key = if rng.bool() {
            in_focus(&self.keys, context)
        } else {
            pick(&self.keys, rng)
        };
        self.hold(key, caller, rng)
    }

    fn check(&self, context: &Context) -> Result<()> {
        let mut caller = Caller::new(context, KIND.name, 1);
        let keys = Vec::from_iter(self.holds.lock().keys().cloned());
        for key in keys {
            finish(context, || self.spin(&key, 1, &mut caller))
                .with_context(|| format!("acquiring {key}"))?;
            let mut holds = self.holds.lock().remove(&key).unwrap_or_default();
            check_holds(&mut holds).context(key)?;
        }
        Ok(())
    }
}

impl Locks {
    fn hold(&self, key: &str, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let (context, invoked) = (caller.context, caller.context.now());
        let owner = padded(rng.u64(..), rng);
        let acquire = format!("SET {key} {owner} NX PX {LEASE_MS} FENCE");
        let answer = if self.crosses_groups {
            run_in_any_form(caller, &acquire, rng)
        } else {
            caller.run(&acquire)
        };
        let Some(token) = answer.ok().filter(|it| *it != Value::Null) else {
            return Ok(false);
        };
        let lease_end = |start| start + LEASE_MS * 1000 - CLOCK_SLACK_US;
        let mut hold = Hold {
            token: number_in(&token)?,
            acquired: invoked..context.now(),
            until: lease_end(invoked),
        };
        // Returns whether the command shows that the lock is still held.
        let mut confirm = |hold: &Hold, command: String, expected: Value| {
            let Ok(reply) = caller.run(&command) else {
                return Ok(false);
            };
            ensure!(
                reply == expected || context.now() >= hold.until,
                "{command:.80} returns {reply:?} during {hold:?}"
            );
            Ok(reply == expected)
        };
        thread::sleep(Duration::from_millis(rng.u64(..100)));
        let renewed = context.now();
        if rng.bool()
            && confirm(
                &hold,
                format!("SET {key} {owner} IFEQ {owner} PX {LEASE_MS}"),
                Value::ok(),
            )?
        {
            hold.until = lease_end(renewed);
        }
        confirm(&hold, format!("FENCE {key}"), token)?;
        // The others expire, and so last through faults and moves.
        if rng.u8(..15) > 0 {
            let released = context.now();
            confirm(&hold, format!("DELIFEQ {key} {owner}"), Value::Integer(1))?;
            hold.until = hold.until.min(released);
        }
        self.holds
            .lock()
            .entry(key.to_owned())
            .or_default()
            .push(hold);
        Ok(true)
    }

    /// Creates a child, and leaves it with a token that is ahead of those of other groups.
    fn visit(&self, child: &str, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<()> {
        let key = format!("{child}lock");
        if self.spin(&key, 1, caller)? {
            // Within one region, it would always get the same home. Without the move, the checks still hold.
            let mut operator =
                Caller::new(caller.context, KIND.name, caller.node).without_complaints();
            let _ = operator.call(&["PREFIX", "MOVE", child, "GROUP", pick(&FIXED_GROUPS, rng).0]);
            thread::sleep(Duration::from_millis(rng.u64(..1000)));
            self.spin(&key, *pick(&[1, 1, 300], rng), caller)?;
        }
        Ok(())
    }

    /// Acquires and releases a lock so many times, in one pipeline. Returns whether it got a token.
    fn spin(&self, key: &str, times: usize, caller: &mut Caller<'_>) -> Result<bool> {
        let invoked = caller.context.now();
        let turn = lines(&format!(
            "SET {key} {invoked} NX PX {LEASE_MS} FENCE; DELIFEQ {key} {invoked}"
        ));
        let answers = caller.pipeline(&vec![turn; times].concat());
        let tokens = Vec::from_iter(
            answers
                .iter()
                .step_by(2)
                .flatten()
                .filter(|it| **it != Value::Null),
        );
        for token in &tokens {
            let hold = Hold {
                token: number_in(token)?,
                acquired: invoked..caller.context.now(),
                until: 0,
            };
            self.holds
                .lock()
                .entry(key.to_owned())
                .or_default()
                .push(hold);
        }
        Ok(!tokens.is_empty())
    }
}

/// Checks that the holds of a lock can have followed each other in the order of their tokens.
fn check_holds(holds: &mut [Hold]) -> Result<()> {
    holds.sort_by_key(|it| it.token);
    let mut descending = holds.iter().rev();
    let Some(mut first_acquired) = descending.next() else {
        return Ok(());
    };
    for hold in descending {
        ensure!(
            hold.acquired.start <= first_acquired.acquired.end,
            "tokens decrease from {first_acquired:?} to {hold:?}"
        );
        ensure!(
            hold.until <= first_acquired.acquired.end,
            "{first_acquired:?} begins during {hold:?}"
        );
        if hold.acquired.end < first_acquired.acquired.end {
            first_acquired = hold;
        }
    }
    let repeated = holds.windows(2).find(|it| it[0].token == it[1].token);
    ensure!(repeated.is_none(), "a token is given twice: {repeated:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn a_second_holder_and_a_token_that_does_not_increase_fail() {
        let hold = |token, at| Hold {
            token,
            acquired: at..at + 1,
            until: at + 10,
        };
        let passes = |(token, at)| check_holds(&mut [hold(5, 100), hold(token, at)]).is_ok();
        assert_eq!(
            [(6, 110), (6, 105), (5, 110), (4, 110)].map(passes),
            [true, false, false, false]
        );
    }

    #[test]
    fn a_lock_that_is_lost_during_its_lease_fails() {
        let hold = |fence: Value| {
            let mock = Mock::new("one-node", move |_, words| match words {
                ["FENCE", _] => fence.clone(),
                ["SET", _, _, "IFEQ", ..] => Value::ok(),
                _ => Value::Integer(1),
            });
            let locks = Locks {
                keys: vec!["lock".into()],
                crosses_groups: false,
                children: Mutex::default(),
                holds: Mutex::default(),
            };
            locks.step(0, &mut mock.caller(), &mut Rng::with_seed(0))
        };
        assert!(hold(Value::Integer(1)).unwrap());
        assert_fails(hold(Value::Null), "FENCE lock returns Null");
    }
}
