//! After `FUNCTION LOAD REPLACE` has returned, every home runs that version or a later one.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::upgraded_at;
use super::{Workload, WorkloadKind, pick};
use crate::chaos::caller::Caller;
use crate::chaos::context::Context;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "functions",
    fits: |_| true,
    set_up,
};

/// The only client that loads, so that versions have an order.
const LOADER: usize = 0;

struct Functions {
    keys: Vec<String>,
    versions: Mutex<Versions>,
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    context.insist(1, &["FUNCTION", "LOAD", "REPLACE", &library(0)])?;
    Ok(Box::new(Functions {
        keys: context.keys("function-version"),
        versions: Mutex::default(),
    }))
}

fn library(version: i64) -> String {
    format!(
        "#!lua name=versioned
        -- {version}
        redis.register_function('write_version', function(keys)
            for _, key in ipairs(keys) do redis.call('SET', key, string.rep('{version}', 500)) end
            return {version}
        end)
        redis.register_function{{function_name = 'read_version', flags = {{'no-writes'}},
            callback = function(keys) redis.call('GET', keys[1]) return {version} end}}"
    )
}

impl Workload for Functions {
    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        if client == LOADER && rng.bool() {
            self.load(caller);
        }
        let (key, other) = (pick(&self.keys, rng), pick(&self.keys, rng));
        let line = match rng.u8(..5) {
            0 => format!("FCALL write_version 2 {key} {other}"),
            1 | 2 => format!("FCALL write_version 1 {key}"),
            _ => format!("FCALL_RO read_version 1 {key}"),
        };
        let (context, load) = (caller.context, self.versions.lock().acknowledged);
        let invoked = context.now();
        let Ok(reply) = caller.run(&line) else {
            return Ok(false);
        };
        let may_be_old = load.invoked < upgraded_at(context) || may_lack_root(caller, invoked);
        let oldest = if may_be_old {
            load.everywhere
        } else {
            load.version
        };
        self.versions.lock().check(&reply, oldest).context(line)?;
        Ok(true)
    }

    fn check(&self, context: &Context) -> Result<()> {
        let versions = self.versions.lock();
        for (key, node) in self.keys.iter().zip(context.scenario.shape.nodes().cycle()) {
            let reply = context.insist(node, &["FCALL", "write_version", "1", key])?;
            versions
                .check(&reply, versions.acknowledged.version)
                .context(key.clone())?;
        }
        Ok(())
    }
}

impl Functions {
    fn load(&self, caller: &mut Caller<'_>) {
        let (version, invoked) = (self.versions.lock().begin_load(), caller.context.now());
        let answer = caller.call(&["FUNCTION", "LOAD", "REPLACE", &library(version)]);
        let mut versions = self.versions.lock();
        match answer {
            Ok(_) => {
                let everywhere = match may_have_missed_a_group(caller, invoked) {
                    true => versions.acknowledged.everywhere,
                    false => version,
                };
                versions.acknowledged = Load {
                    version,
                    everywhere,
                    invoked,
                };
            }
            Err(failure) if failure.may_have_run => versions.uncertain.push(version),
            Err(_) => versions.refused.push(version),
        }
    }
}

fn nodes_hit(context: &Context, from: u64, until: u64) -> BTreeSet<u32> {
    let episodes = context.episodes.lock();
    episodes
        .iter()
        .filter(|it| it.overlaps(from, until))
        .flat_map(|it| it.impact.nodes())
        .collect()
}

/// A call waits only a second for the root group, so an election there is enough.
fn may_lack_root(caller: &Caller<'_>, since: u64) -> bool {
    let [root, ..] = caller.context.scenario.shape.members;
    let hit = nodes_hit(caller.context, since, caller.context.now());
    hit.iter().any(|it| *it == caller.node || root.contains(it))
}

fn may_have_missed_a_group(loader: &Caller<'_>, since: u64) -> bool {
    let hit = nodes_hit(loader.context, since, loader.context.now());
    since < upgraded_at(loader.context) || hit.len() >= 2 || hit.contains(&loader.node)
}

#[derive(Clone, Copy, Default)]
struct Load {
    version: i64,
    /// The last version, up to this one, whose load has certainly reached all groups.
    everywhere: i64,
    invoked: u64,
}

#[derive(Default)]
struct Versions {
    newest: i64,
    acknowledged: Load,
    /// These may land late, and so replace a later version.
    uncertain: Vec<i64>,
    refused: Vec<i64>,
}

impl Versions {
    fn begin_load(&mut self) -> i64 {
        self.newest += 1;
        self.newest
    }

    fn check(&self, reply: &Value, oldest: i64) -> Result<()> {
        let ran = reply
            .as_integer()
            .with_context(|| format!("the reply is {reply:?}"))?;
        ensure!(
            ran <= self.newest && !self.refused.contains(&ran),
            "version {ran} ran, but was not loaded"
        );
        ensure!(
            ran >= oldest || self.uncertain.contains(&ran),
            "version {ran} ran after {oldest} was loaded"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, episode};

    #[test]
    fn replaced_refused_and_unknown_versions_are_found() {
        let versions = Versions {
            newest: 5,
            uncertain: vec![1],
            refused: vec![4],
            ..Versions::default()
        };
        let accepted = (0..7).filter(|it| versions.check(&Value::Integer(*it), 3).is_ok());
        assert_eq!(Vec::from_iter(accepted), [1, 3, 5]);
    }

    #[test]
    fn a_group_that_has_missed_a_load_must_run_the_one_before() {
        let step = |ran| {
            let mock = Mock::always(Value::Integer(ran));
            let functions = Functions {
                keys: mock.keys("key"),
                versions: Mutex::default(),
            };
            let (mut caller, mut fault) = (mock.caller(), episode("kill-all", &[1]));
            functions.load(&mut caller);
            fault.ended = None;
            mock.episodes.lock().push(fault);
            functions.load(&mut caller);
            functions.step(LOADER + 1, &mut caller, &mut Rng::with_seed(0))
        };
        assert!(step(1).unwrap());
        assert_fails(step(0), "version 0 ran after 1");
    }
}
