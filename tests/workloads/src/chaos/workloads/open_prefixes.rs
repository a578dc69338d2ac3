//! A counter, a set and registers in two open prefixes: one with overlapping quorums, whose reads see
//! all acknowledged writes, and one with `READ 1 WRITE 1`. Both converge and keep these writes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::{Caller, Context, Workload, WorkloadKind, pick};
use crate::chaos::caller::Answer;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "open-prefixes",
    fits: |_| true,
    set_up,
};

/// The size around which the set stays.
const MEMBERS: usize = 24;

struct OpenPrefixes([OpenPrefix; 2]);

struct OpenPrefix {
    name: &'static str,
    /// Of both reads and writes.
    quorum: usize,
    copies: usize,
    writes: Mutex<Writes>,
}

/// What clients were told about the keys of a prefix.
#[derive(Default)]
struct Writes {
    acknowledged_increments: u64,
    possible_increments: u64,
    certain_members: BTreeSet<String>,
    possible_members: BTreeSet<String>,
    registers: BTreeMap<String, Register>,
}

#[derive(Default)]
struct Register {
    /// The last acknowledged value of each client.
    latest: BTreeMap<usize, String>,
    /// Values that may arrive at any time.
    doubtful: BTreeSet<String>,
}

/// What a node shows of these keys.
#[derive(Debug, PartialEq)]
struct Contents {
    count: u64,
    members: BTreeSet<String>,
    /// Empty for an absent key.
    registers: BTreeMap<String, String>,
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    let copies = context.addresses.len().min(3);
    let quorums = [("open-one:", 1), ("open-majority:", copies / 2 + 1)];
    for (name, quorum) in quorums {
        context.order(&format!(
            "PREFIX CREATE {name} OPEN COPIES {copies} READ {quorum} WRITE {quorum}"
        ))?;
        for node in context.scenario.shape.nodes() {
            // This fails until the node knows that the prefix is open.
            context.insist(node, &["VERSIONS", &format!("{name}count")])?;
        }
    }
    let prefixes = quorums.map(|(name, quorum)| OpenPrefix {
        name,
        quorum,
        copies,
        writes: Mutex::default(),
    });
    Ok(Box::new(OpenPrefixes(prefixes)))
}

impl Workload for OpenPrefixes {
    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let (prefix, context) = (pick(&self.0, rng), caller.context);
        let invoked = context.now();
        // A node without a copy forwards a write, and cannot repeat it if the coordinator fails.
        let may_forward = context.addresses.len() > prefix.copies;
        caller.expected_errors = if may_forward { &["UNCERTAIN"] } else { &[] };
        let answer = match rng.u8(..4) {
            0 => prefix.increment(caller),
            1 => prefix.change_set(client, caller, rng),
            2 => prefix.set_register(client, caller, rng),
            _ => prefix.read_count(caller)?,
        };
        if let Err(failure) = &answer
            && may_forward
            && failure.text.starts_with("UNCERTAIN")
        {
            let episodes = context.episodes.lock();
            let is_hurt = episodes
                .iter()
                .any(|it| it.overlaps(invoked, context.now()) && it.impact.nodes().count() > 0);
            ensure!(
                is_hurt || context.scenario.has("impatient"),
                "without any fault: {failure}"
            );
        }
        Ok(answer.is_ok())
    }

    fn check(&self, context: &Context) -> Result<()> {
        self.0.iter().try_for_each(|prefix| {
            context.eventually(&format!("{} to converge", prefix.name), || {
                let shown = context
                    .scenario
                    .shape
                    .nodes()
                    .map(|node| prefix.contents(context, node));
                let shown = shown.collect::<Result<Vec<_>>>()?;
                prefix
                    .writes
                    .lock()
                    .check(&shown, prefix.is_durable(context))
            })
        })
    }
}

impl OpenPrefix {
    fn increment(&self, caller: &mut Caller<'_>) -> Answer {
        self.writes.lock().possible_increments += 1;
        let answer = caller.run(&format!("INCR {}count", self.name));
        match &answer {
            Ok(_) => self.writes.lock().acknowledged_increments += 1,
            Err(failure) => {
                self.writes.lock().possible_increments -= u64::from(!failure.may_have_run)
            }
        }
        answer
    }

    fn read_count(&self, caller: &mut Caller<'_>) -> Result<Answer> {
        let acknowledged = self.writes.lock().acknowledged_increments;
        let answer = caller.run(&format!("GET {}count", self.name));
        if let Ok(reply) = &answer {
            let sees_all = 2 * self.quorum > self.copies && self.is_durable(caller.context);
            let least = if sees_all { acknowledged } else { 0 };
            self.writes
                .lock()
                .check_count(count_in(reply)?, least)
                .context(self.name)?;
        }
        Ok(answer)
    }

    /// Adds a member that is never added again, or removes one of any client.
    fn change_set(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Answer {
        let victim = self.writes.lock().choose_victim(rng);
        if let Some(member) = victim {
            let answer = caller.run(&format!("SREM {}set {member}", self.name));
            // A coordinator that has not seen the member leaves it.
            if matches!(answer, Ok(Value::Integer(1))) {
                self.writes.lock().possible_members.remove(&member);
            }
            return answer;
        }
        let member = format!("{client}-{}", caller.context.now());
        let answer = caller.run(&format!("SADD {}set {member}", self.name));
        let mut writes = self.writes.lock();
        writes
            .certain_members
            .extend(answer.is_ok().then(|| member.clone()));
        writes.possible_members.extend(
            answer
                .as_ref()
                .err()
                .is_none_or(|it| it.may_have_run)
                .then_some(member),
        );
        answer
    }

    fn set_register(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Answer {
        let key = match rng.bool() {
            true => format!("{}shared", self.name),
            false => format!("{}own-{client}", self.name),
        };
        let value = format!(
            "{client}-{}{}",
            caller.context.now(),
            ".".repeat(rng.usize(..300))
        );
        let answer = caller.call(&["SET", &key, &value]);
        let mut writes = self.writes.lock();
        let register = writes.registers.entry(key).or_default();
        match &answer {
            Ok(_) => drop(register.latest.insert(client, value)),
            Err(failure) => register
                .doubtful
                .extend(failure.may_have_run.then_some(value)),
        }
        answer
    }

    /// False once a fault may have taken data from as many disks as a write is on.
    fn is_durable(&self, context: &Context) -> bool {
        let episodes = context.episodes.lock();
        episodes.iter().all(|it| {
            let is_unsynced =
                context.scenario.has("fsync-interval") && it.name.starts_with("power-cut");
            let losers = it
                .impact
                .killed
                .iter()
                .filter(|node| is_unsynced || it.impact.failed_disks.contains(node));
            losers.count() < self.quorum
        })
    }

    fn contents(&self, context: &Context, node: u32) -> Result<Contents> {
        let members = context.insist(node, &["SMEMBERS", &format!("{}set", self.name)])?;
        let read = |key: &String| Ok((key.clone(), context.insist(node, &["GET", key])?.text()));
        Ok(Contents {
            count: count_in(&context.insist(node, &["GET", &format!("{}count", self.name)])?)?,
            members: members.list().iter().map(Value::text).collect(),
            registers: self
                .writes
                .lock()
                .registers
                .keys()
                .map(read)
                .collect::<Result<_>>()?,
        })
    }
}

impl Writes {
    fn choose_victim(&mut self, rng: &mut Rng) -> Option<String> {
        let is_large = self.certain_members.len() >= MEMBERS;
        let victim = rng.choice(&self.possible_members).filter(|_| is_large)?;
        self.certain_members.remove(victim);
        Some(victim.clone())
    }

    fn check_count(&self, count: u64, least: u64) -> Result<()> {
        let possible = least..=self.possible_increments;
        ensure!(
            possible.contains(&count),
            "the counter is {count}, outside {possible:?}"
        );
        Ok(())
    }

    fn check(&self, shown: &[Contents], is_durable: bool) -> Result<()> {
        let first = &shown[0];
        for (node, other) in (1..).zip(shown) {
            ensure!(
                other == first,
                "node 1 has {first:?}, but node {node} has {other:?}"
            );
        }
        if !is_durable {
            return self.check_count(first.count, 0);
        }
        let lost = Vec::from_iter(self.certain_members.difference(&first.members));
        let extra = Vec::from_iter(first.members.difference(&self.possible_members));
        ensure!(
            lost.is_empty() && extra.is_empty(),
            "the set lacks {lost:?}, and must not have {extra:?}"
        );
        for (key, Register { latest, doubtful }) in &self.registers {
            let value = &first.registers[key];
            let is_unset = value.is_empty() && latest.is_empty();
            ensure!(
                is_unset || latest.values().chain(doubtful).any(|it| it == value),
                "{key} is {value:?} after {latest:?}"
            );
        }
        self.check_count(first.count, self.acknowledged_increments)
    }
}

fn count_in(reply: &Value) -> Result<u64> {
    match reply {
        Value::Null => Ok(0),
        _ => reply
            .text()
            .parse()
            .with_context(|| format!("the counter is {reply:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_and_divergent_writes_are_noticed() {
        let set = |words: &str| words.split(' ').map(str::to_owned).collect();
        let register = Register {
            latest: [(0, "new".into())].into(),
            doubtful: set("late"),
        };
        let writes = Writes {
            acknowledged_increments: 2,
            possible_increments: 3,
            certain_members: set("kept"),
            possible_members: set("kept maybe"),
            registers: [("key".into(), register)].into(),
        };
        let contents = |(count, members, value): (u64, &str, &str)| Contents {
            count,
            members: set(members),
            registers: [("key".into(), value.into())].into(),
        };
        let good = [(2, "kept", "new"), (3, "kept maybe", "late")];
        assert!(
            good.iter()
                .all(|it| writes.check(&[contents(*it)], true).is_ok())
        );
        assert!(writes.check(&good.map(contents), false).is_err());
        for bad in [
            (1, "kept", "new"),
            (4, "kept", "new"),
            (2, "maybe", "new"),
            (2, "kept removed", "new"),
            (2, "kept", "old"),
            (2, "kept", ""),
        ] {
            assert!(writes.check(&[contents(bad)], true).is_err(), "{bad:?}");
        }
    }
}
