//! Limits of prefixes: tenants fill and drain their quotas, a cache in two groups evicts, and a
//! client exceeds its rate.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::regions::in_map;
use fastrand::Rng;
use parking_lot::Mutex;

use super::{Caller, Context, Shape, Workload, WorkloadKind, pick, some_nodes};
use crate::chaos::excuses::Episode;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "quotas",
    fits: |_| true,
    set_up,
};

const MOVING_TENANT: &str = "moving:quota:";
const TENANTS: [&str; 2] = ["b:quota:", MOVING_TENANT];
const CACHE: &str = "quota-cache:";
const CACHE_PART: &str = "quota-cache:part:";
const THROTTLED: &str = "a:quota-rate:";

const QUOTA_BYTES: usize = 9000;
const VALUE_BYTES: usize = 1000;
/// Bounds of what a key counts with its name, in memory or on disk.
const KEY_BYTES_MIN: usize = VALUE_BYTES + 32;
const KEY_BYTES_MAX: usize = VALUE_BYTES + 100;
/// So many keys are within a quota by either bound, and one more is not.
const FITTING_KEYS: usize = 8;
/// Time for which keys may still be counted after a move or a restart.
const RECOUNT_US: u64 = 4_000_000;

const REQUESTS_PER_SECOND: u64 = 50;
const PIPELINE_LENGTH: u64 = 20;

#[derive(Default)]
struct Quotas {
    tenants: [Mutex<Tenant>; 2],
}

/// What the only client of a prefix knows. No name is used twice, and only keys that were seen are
/// deleted, so a late request can add a key but never remove one.
#[derive(Default)]
struct Tenant {
    writes: u64,
    present: BTreeSet<String>,
    /// Their writes have unknown outcomes.
    doubtful: BTreeSet<String>,
    /// Nothing else is done until their deletion is acknowledged.
    doomed: Vec<String>,
    room: Room,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Room {
    #[default]
    Filling,
    /// A write was refused, and nothing was deleted since.
    Full,
    /// Keys were deleted, and no write was accepted since.
    Drained,
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    for tenant in TENANTS {
        context.order(&format!("PREFIX SET {tenant} MAXMEMORY {QUOTA_BYTES}"))?;
    }
    context.order(&format!("PREFIX CREATE {CACHE} GROUP root"))?;
    context.order(&format!("PREFIX CREATE {CACHE_PART} GROUP a"))?;
    context.order(&format!(
        "PREFIX SET {CACHE} MAXMEMORY {QUOTA_BYTES} MAXMEMORY-POLICY allkeys-lru"
    ))?;
    context.order(&format!(
        "PREFIX SET {THROTTLED} MAXOPS {REQUESTS_PER_SECOND}"
    ))?;
    context.movable.lock().push(CACHE_PART.to_owned());
    Ok(Box::new(Quotas::default()))
}

impl Workload for Quotas {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, TENANTS.len() + 1, rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        if let Some(tenant) = self.tenants.get(client) {
            return tenant.lock().step(TENANTS[client], caller, rng);
        }
        if rng.u8(..10) == 0 {
            return exceed_rate(caller);
        }
        // All of these keys are less than twice the quota, so nothing excuses `-OOM`.
        let key = format!(
            "{}{}",
            pick(&[CACHE, CACHE_PART], rng),
            rng.usize(1..FITTING_KEYS)
        );
        Ok(caller.call(&["SET", &key, &value(rng)]).is_ok())
    }

    fn check(&self, context: &Context) -> Result<()> {
        for (prefix, tenant) in TENANTS.iter().zip(&self.tenants) {
            tenant
                .lock()
                .see(&context.order(&format!("KEYS {prefix}*"))?)?;
        }
        for prefix in TENANTS.into_iter().chain([CACHE]) {
            context.eventually(&format!("the account of {prefix}"), || {
                let keys = context.order(&format!("KEYS {prefix}*"))?.list().len();
                ensure!(
                    prefix != CACHE || keys <= FITTING_KEYS,
                    "{keys} keys are not evicted"
                );
                context.scenario.shape.nodes().try_for_each(|node| {
                    let info = context.insist(node, &["PREFIX", "INFO", prefix])?;
                    let account = Account::parse(&info).with_context(|| format!("{info:?}"))?;
                    account
                        .check(keys)
                        .with_context(|| format!("on node {node}"))
                })
            })?;
        }
        Ok(())
    }
}

impl Tenant {
    fn step(&mut self, prefix: &str, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        if !self.doomed.is_empty() {
            if caller
                .run(&format!("DEL {}", self.doomed.join(" ")))
                .is_err()
            {
                return Ok(false);
            }
            self.doomed.clear();
            self.room = Room::Drained;
        }
        let (context, keys_before) = (caller.context, self.present.len());
        let since = context.now().saturating_sub(RECOUNT_US);
        self.writes += 1;
        let key = format!("{prefix}{}", self.writes);
        caller.expected_errors = &["OOM"];
        let answer = match rng.bool() {
            true => caller.call(&["SET", &key, &value(rng)]),
            false => caller.call(&[
                "MSET",
                pick(&context.keys("quota-partner"), rng).as_str(),
                "1",
                &key,
                &value(rng),
            ]),
        };
        caller.expected_errors = &[];
        let may_be_counting = context.episodes.lock().iter().any(|it| {
            it.overlaps(since, context.now()) && causes_recount(it, prefix, context.scenario.shape)
        });
        match &answer {
            Ok(_) => {
                self.room = self
                    .room
                    .after_acceptance(keys_before, may_be_counting)
                    .context(key.clone())?;
                self.present.insert(key.clone());
            }
            Err(failure) => self
                .doubtful
                .extend(failure.may_have_run.then(|| key.clone())),
        }
        let Ok(listing) = caller.run(&format!("KEYS {prefix}*")) else {
            return Ok(false);
        };
        self.see(&listing)?;
        if answer.is_err_and(|it| it.text.starts_with("OOM")) {
            self.room = self
                .room
                .after_refusal(self.present.len(), may_be_counting)
                .context(key)?;
        }
        if self.room == Room::Full && rng.u8(..4) == 0 {
            self.doomed
                .extend((0..rng.usize(1..=FITTING_KEYS)).filter_map(|_| self.present.pop_first()));
        }
        Ok(true)
    }

    /// Checks that nothing was evicted, and that no refused write has had an effect.
    fn see(&mut self, listing: &Value) -> Result<()> {
        let listed = listing.list().iter().map(Value::text);
        let listed = BTreeSet::from_iter(listed.filter(|it| !self.doomed.contains(it)));
        self.present
            .extend(listed.iter().filter_map(|it| self.doubtful.take(it)));
        ensure!(
            listed == self.present,
            "the keys are {listed:?} instead of {:?}",
            self.present
        );
        Ok(())
    }
}

/// Keys are counted after a move or a new rule, and by a member of their group that restarts.
fn causes_recount(episode: &Episode, tenant: &str, shape: &Shape) -> bool {
    let [_, restarts_a, restarts_b] = shape
        .members
        .map(|members| members.iter().any(|it| episode.impact.killed.contains(it)));
    restarts_b
        || tenant == MOVING_TENANT && (restarts_a || matches!(episode.name, "move" | "rule-change"))
}

impl Room {
    fn after_acceptance(self, keys_before: usize, may_be_counting: bool) -> Result<Self> {
        ensure!(
            keys_before <= FITTING_KEYS || may_be_counting && self != Self::Full,
            "a write was accepted above the quota, with {keys_before} keys ({self:?})"
        );
        Ok(Self::Filling)
    }

    fn after_refusal(self, keys_after: usize, may_be_counting: bool) -> Result<Self> {
        if keys_after > FITTING_KEYS {
            return Ok(Self::Full);
        }
        // A prefix stays full until its keys are counted.
        ensure!(
            may_be_counting && self == Self::Drained,
            "a write was refused below the quota, with {keys_after} keys ({self:?})"
        );
        Ok(self)
    }
}

/// The figures of a quota in `PREFIX INFO`.
#[derive(Debug)]
struct Account {
    keys: usize,
    bytes: usize,
    is_full: bool,
}

impl Account {
    fn parse(info: &Value) -> Option<Self> {
        let figure =
            |name| usize::try_from(in_map(in_map(info, "limits")?, name)?.as_integer()?).ok();
        Some(Self {
            keys: figure("keys")?,
            bytes: figure("used-memory")?,
            is_full: figure("full")? > 0,
        })
    }

    fn check(&self, keys: usize) -> Result<()> {
        let has_size = (keys * KEY_BYTES_MIN..=keys * KEY_BYTES_MAX).contains(&self.bytes);
        ensure!(
            self.keys == keys && has_size && self.is_full == (keys > FITTING_KEYS),
            "{self:?} with {keys} keys"
        );
        Ok(())
    }
}

/// A single connection is only slowed down, so nothing excuses `-THROTTLED`.
fn exceed_rate(caller: &mut Caller<'_>) -> Result<bool> {
    let (key, invoked) = (format!("{THROTTLED}key"), caller.context.now());
    let answers = caller.pipeline(&[["GET", &key]; PIPELINE_LENGTH as usize]);
    let served = answers.iter().flatten().count() as u64;
    check_rate(served, caller.context.now() - invoked)?;
    Ok(served > 0)
}

fn check_rate(served: u64, elapsed_us: u64) -> Result<()> {
    let burst = REQUESTS_PER_SECOND / 10;
    let allowed = 1 + burst + (elapsed_us * REQUESTS_PER_SECOND).div_ceil(1_000_000);
    ensure!(
        served <= allowed,
        "{served} requests within {elapsed_us} µs exceed MAXOPS"
    );
    Ok(())
}

/// Random, so that it has the same size on disk.
fn value(rng: &mut Rng) -> String {
    (0..VALUE_BYTES).map(|_| rng.alphanumeric()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, episode, strings};

    #[test]
    fn only_a_count_under_way_excuses_a_wrong_decision() {
        assert!(Room::Filling.after_acceptance(8, false).is_ok());
        assert!(Room::Filling.after_acceptance(9, true).is_ok());
        assert!(Room::Filling.after_acceptance(9, false).is_err());
        assert!(Room::Full.after_acceptance(9, true).is_err());
        assert!(Room::Drained.after_refusal(8, true).is_ok());
        assert!(Room::Drained.after_refusal(8, false).is_err());
        assert!(Room::Filling.after_refusal(8, true).is_err());
    }

    #[test]
    fn lost_and_refused_keys_are_noticed() {
        let accepts = |keys: &str| {
            let mut tenant = Tenant {
                present: ["kept".into()].into(),
                doubtful: ["late".into()].into(),
                ..Tenant::default()
            };
            tenant
                .see(&Value::List(keys.split(' ').map(Value::bytes).collect()))
                .is_ok()
        };
        assert_eq!(
            ["kept", "kept late", "late", "kept refused"].map(accepts),
            [true, true, false, false]
        );
    }

    #[test]
    fn wrong_accounts_and_rates_are_noticed() {
        let accepts = |(keys, bytes, is_full)| {
            Account {
                keys,
                bytes,
                is_full,
            }
            .check(2)
            .is_ok()
        };
        let accounts = [
            (2, 2100, false),
            (3, 2100, false),
            (2, 3150, false),
            (2, 2100, true),
        ];
        assert_eq!(accounts.map(accepts), [true, false, false, false]);
        assert!(check_rate(20, 280_000).is_ok() && check_rate(20, 200_000).is_err());
    }

    #[test]
    fn only_moves_rules_and_restarts_of_members_cause_a_recount() {
        let shape = Shape {
            name: "",
            regions: &["eu"; 3],
            members: [&[1], &[2], &[3]],
        };
        for (cause, expected) in [
            (episode("transfer", &[]), [false, false]),
            (episode("move", &[]), [false, true]),
            (episode("kill", &[1]), [false, false]),
            (episode("kill", &[2]), [false, true]),
            (episode("kill", &[3]), [true, true]),
        ] {
            assert_eq!(
                TENANTS.map(|it| causes_recount(&cause, it, &shape)),
                expected,
                "{cause:?}"
            );
        }
    }

    #[test]
    fn a_cache_that_does_not_evict_is_noticed() {
        let check = |cached: usize| {
            let mock = Mock::new("one-node", move |_, words| match words {
                ["KEYS", pattern] if pattern.starts_with(CACHE) => strings(&vec!["key"; cached]),
                ["KEYS", _] => strings(&[]),
                _ => {
                    let figures = ["keys", "used-memory", "full"]
                        .map(|it| [Value::bytes(it), Value::Integer(0)]);
                    Value::List(vec![Value::bytes("limits"), Value::List(figures.concat())])
                }
            });
            Quotas::default().check(&mock)
        };
        check(0).unwrap();
        assert_fails(check(FITTING_KEYS + 1), "keys are not evicted");
    }
}
