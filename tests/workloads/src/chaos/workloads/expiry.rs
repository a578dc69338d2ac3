//! Keys and hash fields expire neither early nor late, and report their remaining lifetime, also when
//! they move, are renamed into another home, or are used by transactions across groups.

use std::ops::Range;

use anyhow::{Result, bail, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::{CLOCK_SLACK_US, finish, run_in_any_form};
use super::{Workload, WorkloadKind, pick};
use crate::chaos::caller::Caller;
use crate::chaos::context::Context;
use crate::registers::padded;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "expiry",
    fits: |_| true,
    set_up,
};

const MORTALS: usize = 30;
const LIFETIMES_MS: [Range<u64>; 4] = [1..300, 1000..3000, 3000..15_000, 60_000..600_000];
const NO_SUCH_KEY: &str = "ERR no such key";

#[derive(Default)]
struct Expiry {
    /// Those that no client is using. One whose write fails is forgotten, and left to expire.
    mortals: Mutex<Vec<Mortal>>,
}

/// A string, or the only field of a hash.
#[derive(Debug)]
struct Mortal {
    key: String,
    is_field: bool,
    /// The time of the request that has set it.
    born: Range<u64>,
    lifetime_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Sight {
    Absent,
    Present,
    RemainingUs(u64),
}

fn set_up(_: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    Ok(Box::new(Expiry::default()))
}

impl Workload for Expiry {
    fn step(&self, _: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        caller.expected_errors = &[NO_SUCH_KEY];
        if caller.connection().is_err() {
            return Ok(false);
        }
        let Some(mut mortal) = self.take(rng) else {
            let created = Mortal::create(caller, rng);
            self.mortals.lock().extend(created);
            return Ok(false);
        };
        let (is_checked, stays) = match rng.u8(..20) {
            // Otherwise the long-lived ones would soon have all places.
            0 => (caller.call(&["DEL", &mortal.key]).is_ok(), false),
            1..4 => {
                let sight = mortal.rename(caller, rng)?;
                (sight.is_some(), sight == Some(Sight::Present))
            }
            _ => {
                let sight = mortal.look(caller, rng)?;
                (sight.is_some(), sight != Some(Sight::Absent))
            }
        };
        self.mortals.lock().extend(stays.then_some(mortal));
        Ok(is_checked)
    }

    fn check(&self, context: &Context) -> Result<()> {
        let (mut caller, mut rng) = (Caller::new(context, KIND.name, 1), Rng::with_seed(0));
        self.mortals
            .lock()
            .iter()
            .try_for_each(|it| finish(context, || Ok(it.look(&mut caller, &mut rng)?.is_some())))
    }
}

impl Expiry {
    /// The fewer there are, the more often it returns none.
    fn take(&self, rng: &mut Rng) -> Option<Mortal> {
        let (mut mortals, place) = (self.mortals.lock(), rng.usize(..MORTALS));
        (place < mortals.len()).then(|| mortals.swap_remove(place))
    }
}

fn new_key(context: &Context, rng: &mut Rng) -> String {
    format!("{}mortal:{:x}", pick(&context.homes(), rng), rng.u64(..))
}

impl Mortal {
    fn create(caller: &mut Caller<'_>, rng: &mut Rng) -> Option<Self> {
        let (key, value, is_field) = (new_key(caller.context, rng), padded(0, rng), rng.bool());
        let lifetimes_ms = pick(&LIFETIMES_MS, rng).clone();
        let lifetime_ms = rng.u64(lifetimes_ms);
        let command = match is_field {
            true => format!("HSETEX {key} PX {lifetime_ms} FIELDS 1 field {value}"),
            false => format!("SET {key} {value} PX {lifetime_ms}"),
        };
        let invoked = caller.context.now();
        run_in_any_form(caller, &command, rng).ok()?;
        Some(Self {
            key,
            is_field,
            born: invoked..caller.context.now(),
            lifetime_us: lifetime_ms * 1000,
        })
    }

    fn look(&self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<Option<Sight>> {
        let (key, invoked) = (&self.key, caller.context.now());
        let command = match (self.is_field, rng.u8(..3)) {
            (true, 0) => format!("HGET {key} field"),
            (true, _) => format!("HPTTL {key} FIELDS 1 field"),
            (false, 0) => format!("GET {key}"),
            (false, _) => format!("PTTL {key}"),
        };
        let Ok(reply) = run_in_any_form(caller, &command, rng) else {
            return Ok(None);
        };
        let sight = match reply.list().first().unwrap_or(&reply) {
            Value::Null | Value::Integer(-2) => Sight::Absent,
            Value::Bytes(_) => Sight::Present,
            Value::Integer(ms @ 0..) => Sight::RemainingUs(ms.unsigned_abs().saturating_mul(1000)),
            _ => bail!("{command} is answered with {reply:?}: {self:?}"),
        };
        self.judge(caller.context, sight, invoked)?;
        Ok(Some(sight))
    }

    fn rename(&mut self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<Option<Sight>> {
        let (key, invoked) = (new_key(caller.context, rng), caller.context.now());
        let sight = match caller.call(&["RENAME", &self.key, &key]) {
            Ok(_) => Sight::Present,
            Err(failure) if failure.text == NO_SUCH_KEY => Sight::Absent,
            Err(_) => return Ok(None),
        };
        // A hash may outlast its last field until that is removed.
        if !self.is_field || sight == Sight::Absent {
            self.judge(caller.context, sight, invoked)?;
        }
        self.key = key;
        Ok(Some(sight))
    }

    fn judge(&self, context: &Context, sight: Sight, invoked: u64) -> Result<()> {
        let now = context.now();
        ensure!(
            self.explains(sight, invoked..now),
            "between {invoked} and {now}, the lifetime of {self:?} is wrong: {sight:?}"
        );
        Ok(())
    }

    fn explains(&self, sight: Sight, time: Range<u64>) -> bool {
        // A group whose time is ahead lets it run 1 % slower.
        let drift_us = (time.end - self.born.start) / 100;
        let earliest = (self.born.start + self.lifetime_us).saturating_sub(CLOCK_SLACK_US);
        let latest = self.born.end + self.lifetime_us + CLOCK_SLACK_US + drift_us;
        match sight {
            Sight::Absent => time.end >= earliest,
            Sight::Present => time.start <= latest,
            Sight::RemainingUs(rest) => {
                time.start.saturating_add(rest) <= latest && time.end + rest >= earliest
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, episode};

    #[test]
    fn early_and_late_ends_fail_and_so_do_their_announcements() {
        const SECOND: u64 = 1_000_000;
        let mortal = Mortal {
            key: String::new(),
            is_field: false,
            born: 0..10,
            lifetime_us: 10 * SECOND,
        };
        let at = |seconds: [u64; 3], sight| {
            seconds.map(|it| mortal.explains(sight, it * SECOND..it * SECOND + 10))
        };
        assert_eq!(at([9, 10, 11], Sight::Absent), [false, true, true]);
        assert_eq!(at([9, 10, 11], Sight::Present), [true, true, false]);
        assert_eq!(
            at([3, 4, 5], Sight::RemainingUs(6 * SECOND)),
            [false, true, false]
        );
    }

    #[test]
    fn a_lost_key_and_a_lost_expiry_fail_even_during_a_clock_step() {
        let look = |reply: Value| {
            let mock = Mock::always(reply);
            mock.episodes.lock().push(episode("clock-step", &[]));
            let mortal = Mortal {
                key: "key".into(),
                is_field: false,
                born: 0..10,
                lifetime_us: 3_600_000_000,
            };
            mortal.look(&mut mock.caller(), &mut Rng::with_seed(0))
        };
        look(Value::bytes("value")).unwrap();
        assert_fails(look(Value::Null), "is wrong: Absent");
        assert_fails(look(Value::Integer(-1)), "is answered with");
    }
}
