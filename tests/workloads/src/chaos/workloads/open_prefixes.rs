//! A counter, a set and registers in two open prefixes: one with overlapping quorums, whose reads see
//! all acknowledged writes, and one with `READ 1 WRITE 1`. Both converge and keep these writes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, anyhow, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::has_taken_files;
use super::{Caller, Context, Workload, WorkloadKind, pick};
use crate::chaos::caller::Answer;
use crate::chaos::excuses::Impact;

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

/// Through which node an acknowledged write was sent, and when.
#[derive(Clone, Copy, Debug)]
struct Origin {
    node: u32,
    invoked: u64,
}

/// What clients were told about the keys of a prefix.
#[derive(Default)]
struct Writes {
    acknowledged_increments: Vec<Origin>,
    possible_increments: u64,
    certain_members: BTreeMap<String, Origin>,
    removed_members: BTreeMap<String, Origin>,
    possible_members: BTreeSet<String>,
    registers: BTreeMap<String, Register>,
}

#[derive(Default)]
struct Register {
    /// The last acknowledged value of each client.
    latest: BTreeMap<usize, (String, Origin)>,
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
        let options = format!("OPEN COPIES {copies} READ {quorum} WRITE {quorum}");
        create(context, name, &options)?;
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

/// An attempt that runs out of time can leave a prefix that is not open. The next one says so, and
/// names the command that opens it.
fn create(context: &Context, name: &str, options: &str) -> Result<()> {
    let mut caller = Caller::new(context, "creating", 1).without_complaints();
    let mut order = |verb| {
        let line = format!("PREFIX {verb} {name} {options}");
        caller.call(&Vec::from_iter(line.split(' ')))
    };
    context.eventually(&format!("{name} is open"), || {
        let answer = match order("CREATE") {
            Err(failure) if failure.text.starts_with("EXISTS") => order("MOVE"),
            answer => answer,
        };
        answer.map(drop).map_err(|failure| anyhow!("{failure}"))
    })
}

impl Workload for OpenPrefixes {
    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let (prefix, context) = (pick(&self.0, rng), caller.context);
        let (node, invoked) = (caller.node, context.now());
        let origin = Origin { node, invoked };
        // A node without a copy forwards a write, and cannot repeat it if the coordinator fails.
        let may_forward = context.addresses.len() > prefix.copies;
        caller.expected_errors = if may_forward { &["UNCERTAIN"] } else { &[] };
        let answer = match rng.u8(..4) {
            0 => prefix.increment(origin, caller),
            1 => prefix.change_set(client, origin, caller, rng),
            2 => prefix.set_register(client, origin, caller, rng),
            _ => {
                // A read is repeated on another copy.
                caller.expected_errors = &[];
                return Ok(prefix.read_count(caller)?.is_ok());
            }
        };
        if let Err(failure) = &answer
            && may_forward
            && failure.text.starts_with("UNCERTAIN")
        {
            let episodes = context.episodes.lock();
            let is_hurt = episodes.iter().any(|it| {
                it.overlaps(invoked, context.now()) && may_fail_coordinator(&it.impact, node)
            });
            ensure!(
                is_hurt || context.scenario.has("impatient"),
                "no fault of a coordinator explains: {failure}"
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
                    .check(&shown, prefix.durability(context))
            })
        })
    }
}

impl OpenPrefix {
    fn increment(&self, origin: Origin, caller: &mut Caller<'_>) -> Answer {
        self.writes.lock().possible_increments += 1;
        let answer = caller.run(&format!("INCR {}count", self.name));
        match &answer {
            Ok(_) => self.writes.lock().acknowledged_increments.push(origin),
            Err(failure) => {
                self.writes.lock().possible_increments -= u64::from(!failure.may_have_run)
            }
        }
        answer
    }

    fn read_count(&self, caller: &mut Caller<'_>) -> Result<Answer> {
        let acknowledged = self.writes.lock().acknowledged_increments.len();
        let answer = caller.run(&format!("GET {}count", self.name));
        if let Ok(reply) = &answer {
            let sees_all = 2 * self.quorum > self.copies;
            let visible = if sees_all { acknowledged } else { 0 };
            let is_durable = self.durability(caller.context);
            self.writes
                .lock()
                .check_count(count_in(reply)?, visible, is_durable)
                .context(self.name)?;
        }
        Ok(answer)
    }

    /// Adds a member that is never added again, or removes one of any client.
    fn change_set(
        &self,
        client: usize,
        origin: Origin,
        caller: &mut Caller<'_>,
        rng: &mut Rng,
    ) -> Answer {
        let victim = self.writes.lock().choose_victim(rng);
        if let Some(member) = victim {
            let answer = caller.run(&format!("SREM {}set {member}", self.name));
            // A coordinator that has not seen the member leaves it.
            if matches!(answer, Ok(Value::Integer(1))) {
                let mut writes = self.writes.lock();
                writes.possible_members.remove(&member);
                writes.removed_members.insert(member, origin);
            }
            return answer;
        }
        let member = format!("{client}-{}", caller.context.now());
        let answer = caller.run(&format!("SADD {}set {member}", self.name));
        let mut writes = self.writes.lock();
        writes
            .certain_members
            .extend(answer.is_ok().then(|| (member.clone(), origin)));
        writes.possible_members.extend(
            answer
                .as_ref()
                .err()
                .is_none_or(|it| it.may_have_run)
                .then_some(member),
        );
        answer
    }

    fn set_register(
        &self,
        client: usize,
        origin: Origin,
        caller: &mut Caller<'_>,
        rng: &mut Rng,
    ) -> Answer {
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
            Ok(_) => drop(register.latest.insert(client, (value, origin))),
            Err(failure) => register
                .doubtful
                .extend(failure.may_have_run.then_some(value)),
        }
        answer
    }

    /// Returns a test of whether a write has to be kept. Only `quorum` disks are known to have it, so
    /// that is false if one fault may have taken it from all of them.
    fn durability(&self, context: &Context) -> impl Fn(&Origin) -> bool + use<> {
        let (mut losses, mut forwarders) = (Vec::new(), BTreeSet::<u32>::new());
        for episode in context.episodes.lock().iter() {
            let impact = &episode.impact;
            let is_unsynced =
                context.scenario.has("fsync-interval") && episode.name.starts_with("power-cut");
            let mut losers = impact.killed.clone();
            losers.retain(|it| is_unsynced || has_taken_files(episode, *it));
            if losers.len() >= self.quorum {
                losses.push((episode.clone(), losers));
            }
            forwarders.extend(impact.full_disks.iter().chain(&impact.failed_disks));
        }
        // A node with a copy and a working disk stores the writes of its own clients.
        let is_local = self.quorum == 1 && context.addresses.len() == self.copies;
        move |write: &Origin| {
            let is_on_its_node = is_local && !forwarders.contains(&write.node);
            losses.iter().all(|(episode, losers)| {
                !episode.overlaps(write.invoked, u64::MAX)
                    || is_on_its_node && !losers.contains(&write.node)
            })
        }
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

    /// The count has to include those of the first `visible` increments that are durable.
    fn check_count(
        &self,
        count: u64,
        visible: usize,
        is_durable: impl Fn(&Origin) -> bool,
    ) -> Result<()> {
        let increments = self.acknowledged_increments[..visible].iter();
        let least = increments.filter(|it| is_durable(it)).count() as u64;
        let possible = least..=self.possible_increments;
        ensure!(
            possible.contains(&count),
            "the counter is {count}, outside {possible:?}"
        );
        Ok(())
    }

    fn check(&self, shown: &[Contents], is_durable: impl Fn(&Origin) -> bool) -> Result<()> {
        let first = &shown[0];
        for (node, other) in (1..).zip(shown) {
            ensure!(
                other == first,
                "node 1 has {first:?}, but node {node} has {other:?}"
            );
        }
        let kept = self.certain_members.iter().filter(|it| is_durable(it.1));
        let lost = Vec::from_iter(kept.filter(|it| !first.members.contains(it.0)));
        let mut extra = Vec::from_iter(first.members.difference(&self.possible_members));
        extra.retain(|it| self.removed_members.get(*it).is_none_or(&is_durable));
        ensure!(
            lost.is_empty() && extra.is_empty(),
            "the set lacks {lost:?}, and must not have {extra:?}"
        );
        for (key, Register { latest, doubtful }) in &self.registers {
            let value = &first.registers[key];
            let is_unset = value.is_empty() && !latest.values().any(|it| is_durable(&it.1));
            let is_last_kept = latest.iter().any(|(client, (last, origin))| {
                last == value || !is_durable(origin) && value.starts_with(&format!("{client}-"))
            });
            ensure!(
                is_unset || is_last_kept || doubtful.contains(value),
                "{key} is {value:?} after {latest:?}"
            );
        }
        self.check_count(first.count, self.acknowledged_increments.len(), is_durable)
    }
}

/// Whether a coordinator, which may be any node, can fail or lose its link to this node.
fn may_fail_coordinator(impact: &Impact, node: u32) -> bool {
    // A node that is hindered alone is merely slow.
    let lacks_link = impact.hindered.len() > 1 && impact.hindered.contains(&node);
    lacks_link || impact.nodes().any(|it| !impact.hindered.contains(&it))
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
    use crate::chaos::testing::{Mock, assert_fails, episode};

    #[test]
    fn lost_repeated_and_divergent_writes_are_noticed() {
        let set = |words: &str| words.split(' ').map(str::to_owned).collect();
        let origin = Origin {
            node: 1,
            invoked: 0,
        };
        let register = Register {
            latest: [(0, ("new".into(), origin))].into(),
            doubtful: set("late"),
        };
        let writes = Writes {
            acknowledged_increments: vec![origin; 2],
            possible_increments: 3,
            certain_members: [("kept".into(), origin)].into(),
            removed_members: [("removed".into(), origin)].into(),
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
                .all(|it| writes.check(&[contents(*it)], |_| true).is_ok())
        );
        assert!(writes.check(&good.map(contents), |_| false).is_err());
        let after_loss = |shown| writes.check(&[contents(shown)], |_| false);
        after_loss((0, "removed", "0-old")).unwrap();
        assert_fails(after_loss((0, "invented", "")), "must not have");
        for bad in [
            (1, "kept", "new"),
            (4, "kept", "new"),
            (2, "maybe", "new"),
            (2, "kept removed", "new"),
            (2, "kept", "0-old"),
            (2, "kept", ""),
        ] {
            assert!(writes.check(&[contents(bad)], |_| true).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn lost_files_excuse_only_earlier_writes_that_may_have_been_only_there() {
        for (shape, name, quorum, expected) in [
            ("three-nodes", "replace", 1, [false, true, true]),
            ("five-nodes", "replace", 1, [false, false, true]),
            ("five-nodes", "replace", 2, [true; 3]),
            ("five-nodes", "kill-and-stall", 1, [true; 3]),
        ] {
            let mock = Mock::new(shape, |_, _| Value::Null);
            let mut fault = episode(name, &[1]);
            fault.impact.failed_disks = vec![1];
            mock.episodes.lock().push(fault);
            let prefix = OpenPrefix {
                name,
                quorum,
                copies: 3,
                writes: Mutex::default(),
            };
            let is_durable = prefix.durability(&mock);
            let found = [(1, 0), (2, 0), (1, 60_000_000)]
                .map(|(node, invoked)| is_durable(&Origin { node, invoked }));
            assert_eq!(found, expected, "{shape} {name} {quorum}");
        }
    }

    #[test]
    fn an_uncertain_write_needs_more_than_a_slow_disk() {
        let mock = Mock::new("five-nodes", |_, words| match words[0] {
            "INCR" | "SADD" | "SET" => Value::Error("UNCERTAIN".into()),
            _ => Value::Null,
        });
        let workload = set_up(&mock, &mut Rng::with_seed(0)).unwrap();
        let steps = |killed: &[u32]| {
            let (mut fault, mut rng) = (episode("fault", killed), Rng::with_seed(0));
            (fault.impact.hindered, fault.ended) = (vec![1], None);
            mock.episodes.lock().push(fault);
            (0..6).try_for_each(|_| workload.step(0, &mut mock.caller(), &mut rng).map(drop))
        };
        assert_fails(steps(&[]), "no fault of a coordinator");
        steps(&[2]).unwrap();
    }
}
