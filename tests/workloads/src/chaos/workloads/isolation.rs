//! A group with a majority needs no other group.
//!
//! Clients on its members use only its prefix, so only its own faults excuse their errors. They count,
//! list their keys, and leave short-lived keys, which the group has to remove by itself.

use anyhow::{Result, ensure};
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::{as_admin, finish, is_upgraded};
use super::{Workload, WorkloadKind};
use crate::chaos::caller::Caller;
use crate::chaos::context::Context;
use crate::chaos::features::{FIXED_GROUPS, Shape};
use crate::registers::{number_in, padded};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "isolation",
    fits: |_| true,
    set_up,
};

const CLIENTS_PER_GROUP: usize = 2;
const NO_SUCH_KEY: &str = "ERR no such key";
const LIFETIME_MS: u64 = 300;
/// Time for which a group that commits writes may keep an expired key: twenty periods of its removal.
const REMOVAL_US: u64 = 2_000_000;
/// The most that one step adds to that time, so that an election or a busy machine does not use it up.
const STEP_US: u64 = 150_000;

struct Isolation {
    tenants: Vec<Mutex<Tenant>>,
}

#[derive(Default)]
struct Tenant {
    group: usize,
    prefix: String,
    count: Count,
    litter: Option<Litter>,
}

#[derive(Default)]
struct Count {
    last: u64,
    /// Increments that may still take effect.
    unknown: u64,
}

/// A short-lived key whose removal is awaited.
#[derive(Default)]
struct Litter {
    key: String,
    /// When it expired, or was last seen after that.
    since: u64,
    overdue_us: u64,
}

fn set_up(_: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    let tenants = (0..FIXED_GROUPS.len() * CLIENTS_PER_GROUP).map(|client| {
        let group = client / CLIENTS_PER_GROUP;
        let prefix = format!("{}isolation:{client}:", FIXED_GROUPS[group].1);
        Mutex::new(Tenant {
            group,
            prefix,
            ..Tenant::default()
        })
    });
    Ok(Box::new(Isolation {
        tenants: tenants.collect(),
    }))
}

impl Workload for Isolation {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        let members = shape.members.iter().flat_map(|it| {
            it.iter()
                .cycle()
                .skip(rng.usize(..it.len()))
                .take(CLIENTS_PER_GROUP)
        });
        members.copied().collect()
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let mut tenant = self.tenants[client].lock();
        caller.only_group = Some(tenant.group);
        caller.expected_errors = &[NO_SUCH_KEY];
        if !tenant.increment(caller, rng)? {
            // A group that accepts no writes removes no keys.
            tenant.litter = None;
            return Ok(false);
        }
        if rng.u8(..30) == 0
            && let Ok(keys) = caller.run(&format!("KEYS {}c*", tenant.prefix))
        {
            ensure!(
                keys.list().len() == 1 || caller.context.scenario.may_lose_writes(),
                "KEYS lists {keys:?}"
            );
        }
        tenant.tend_litter(caller, rng)?;
        Ok(true)
    }

    fn check(&self, context: &Context) -> Result<()> {
        let (mut caller, mut rng) = (Caller::new(context, KIND.name, 1), Rng::with_seed(0));
        self.tenants
            .iter()
            .try_for_each(|it| finish(context, || it.lock().increment(&mut caller, &mut rng)))
    }
}

impl Tenant {
    fn increment(&mut self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let key = format!("{}count", self.prefix);
        let answer = match rng.u8(..4) {
            0 => caller.call(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", &key]),
            1 => caller.transaction(&[vec!["INCR".to_owned(), key]]),
            _ => caller.call(&["INCR", &key]),
        };
        match &answer {
            Ok(reply) => {
                let found = number_in(reply.list().first().unwrap_or(reply))?;
                self.count
                    .advance(found, caller.context.scenario.may_lose_writes())?;
            }
            Err(failure) => self.count.unknown += u64::from(failure.may_have_run),
        }
        Ok(answer.is_ok())
    }

    fn tend_litter(&mut self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<()> {
        let (context, now) = (caller.context, caller.context.now());
        // With a key in each step, a group that is lost always has some that are due.
        let key = format!("{}litter:{now}", self.prefix);
        let answer = caller.run(&format!("SET {key} {} PX {LIFETIME_MS}", padded(now, rng)));
        if answer.is_err() || !is_upgraded(context, now) {
            return Ok(());
        }
        let since = context.now() + LIFETIME_MS * 1000;
        let litter = self.litter.get_or_insert(Litter {
            key: key.clone(),
            since,
            overdue_us: 0,
        });
        if litter.since < now {
            // Only this command shows an expired key. It reads the node's copy, which is current if it has the new key.
            let looks = [&key, &litter.key].map(|it| ["DEBUG", "OBJECT", it]);
            let answers = as_admin(caller, |it| it.pipeline(&looks));
            match &answers[..] {
                [Ok(_), Ok(_)] => litter.note_present(now)?,
                [Ok(_), Err(failure)] if failure.text.starts_with(NO_SUCH_KEY) => {
                    self.litter = None
                }
                // Nothing was learned, so the key is still awaited.
                _ => {}
            }
        }
        Ok(())
    }
}

impl Count {
    fn advance(&mut self, found: u64, may_lose_writes: bool) -> Result<()> {
        let Self { last, unknown } = *self;
        ensure!(
            found <= last + 1 + unknown && (found > last || may_lose_writes),
            "INCR returns {found} after {last} and {unknown} unknown outcomes"
        );
        *self = Self {
            last: found,
            unknown: unknown - found.saturating_sub(last + 1),
        };
        Ok(())
    }
}

impl Litter {
    fn note_present(&mut self, now: u64) -> Result<()> {
        self.overdue_us += STEP_US.min(now - self.since);
        self.since = now;
        ensure!(
            self.overdue_us < REMOVAL_US,
            "{} has expired and is not removed, although its group commits writes",
            self.key
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, strings};

    #[test]
    fn a_lost_or_doubled_increment_fails() {
        let passes = |found| {
            Count {
                last: 5,
                unknown: 1,
            }
            .advance(found, false)
            .is_ok()
        };
        assert_eq!([5, 6, 7, 8].map(passes), [false, true, true, false]);
    }

    #[test]
    fn a_key_that_stays_fails_but_not_after_one_stall() {
        let mut litter = Litter::default();
        litter.note_present(10 * REMOVAL_US).unwrap();
        assert!((0..20).any(|_| litter.note_present(litter.since + STEP_US).is_err()));
    }

    #[test]
    fn a_listing_without_the_counter_fails() {
        let count = Mutex::new(0_i64);
        let mock = Mock::new("one-node", move |_, words| match words[0] {
            "KEYS" => strings(&[]),
            "DEBUG" => Value::Error(NO_SUCH_KEY.into()),
            name => {
                // Each step ends with one SET.
                let mut count = count.lock();
                *count += i64::from(name == "SET");
                Value::Integer(*count + 1)
            }
        });
        let (mut caller, mut rng) = (mock.caller(), Rng::with_seed(0));
        let workload = set_up(&mock, &mut rng).unwrap();
        let outcome = (0..1000).try_for_each(|_| workload.step(0, &mut caller, &mut rng).map(drop));
        assert_fails(outcome, "KEYS lists");
    }

    #[test]
    fn only_its_absence_ends_the_wait_for_a_key() {
        let is_awaited = |reply: Value| {
            let mock = Mock::new("one-node", move |_, words| match words {
                ["DEBUG", _, "old"] => reply.clone(),
                _ => Value::ok(),
            });
            let litter = Litter {
                key: "old".into(),
                since: 0,
                overdue_us: REMOVAL_US,
            };
            let mut tenant = Tenant {
                litter: Some(litter),
                ..Tenant::default()
            };
            let mut caller = mock.caller();
            caller.connection().unwrap();
            tenant
                .tend_litter(&mut caller, &mut Rng::with_seed(0))
                .map(|()| tenant.litter.is_some())
        };
        assert!(!is_awaited(Value::Error(NO_SUCH_KEY.into())).unwrap());
        assert!(is_awaited(Value::Error("TRYAGAIN".into())).unwrap());
        assert_fails(is_awaited(Value::ok()), "is not removed");
    }
}
