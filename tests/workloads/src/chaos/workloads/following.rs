//! Replication with real Redis servers. In `following`, the cluster follows one and stays writable.
//! In `redis-replica`, one is a replica of a node.
//!
//! In both directions, a transaction increments a pair of counters in one home, and copies a value to
//! another. The copy never shows half a pair or an increment too many, and ends up equal.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result, bail, ensure};
use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::field;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::server::{Launch, Server};
use fastrand::Rng;

use super::support::has_taken_files;
use super::{Caller, Context, Shape, Workload, WorkloadKind, pick, residency, some_nodes};
use crate::chaos::features::{FIXED_GROUPS, MOVING};

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "following",
    fits: |_| true,
    set_up: Master::set_up,
};

pub(super) const REPLICA_KIND: WorkloadKind = WorkloadKind {
    name: "redis-replica",
    fits: |_| true,
    set_up: Replica::set_up,
};

/// The master drops the link after one in this many transactions.
const DISCONNECT_ONE_IN: u8 = 60;

/// A Redis that follows a node.
struct Replica {
    redis: Server,
    /// Those that are always in groups of that node.
    keys: Vec<Keys>,
}

/// A Redis that the cluster follows.
struct Master {
    redis: Server,
    port: u16,
    /// The node that connects to it.
    node: u32,
    keys: Vec<Keys>,
}

/// The keys of one direction in one home.
struct Keys {
    pair: [String; 2],
    value: String,
    copy: String,
    /// The transactions that may have run.
    attempts: AtomicU64,
    /// The highest count that the copy has shown.
    seen: AtomicU64,
}

impl Workload for Replica {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, 1, rng)
    }

    fn step(&self, _: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        self.write_and_read(caller, rng)
            .with_context(|| about("replica", &self.redis))
    }

    fn check(&self, context: &Context) -> Result<()> {
        await_equal(context, || self.redis.connect(), &self.keys)
            .and_then(|()| check_field(&info(&self.redis)?, "unexpected_error_replies", "0"))
            .with_context(|| about("replica", &self.redis))
    }
}

impl Replica {
    fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
        let node = some_nodes(context.scenario.shape, 1, rng)[0];
        let region = residency::REGION;
        context.order(&format!(
            "CONFIG CLUSTER SET repl-local-keys yes rdb-field-version 10 repl-region {region}"
        ))?;
        let address = context.addresses[&node];
        let redis = Launch::redis()?
            .args([
                "--replicaof",
                &address.ip().to_string(),
                &address.port().to_string(),
            ])
            .start()?;
        context.eventually("the replica's snapshot", || {
            check_field(&info(&redis)?, "master_link_status", "up")
        })?;
        let is_member = context.scenario.shape.members.map(|it| it.contains(&node));
        let fixed = FIXED_GROUPS
            .iter()
            .zip(is_member)
            .filter_map(|(group, is_member)| is_member.then_some(group.1));
        let homes = fixed.chain((is_member[1] && is_member[2]).then_some(MOVING));
        Ok(Box::new(Self {
            redis,
            keys: homes.map(|home| Keys::new(home, "to-redis")).collect(),
        }))
    }

    fn write_and_read(&self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let keys = pick(&self.keys, rng);
        let answer = caller.transaction(&keys.transaction(pick(&self.keys, rng), rng));
        let attempts = keys.count(answer.as_ref().err().is_none_or(|it| it.may_have_run));
        let reply = self.redis.connect()?.call(keys.read_pair())?;
        if !reply.text().starts_with("LOADING") {
            keys.check_pair(&reply, 0..=attempts)?;
        }
        Ok(answer.is_ok())
    }
}

impl Workload for Master {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, 1, rng)
    }

    fn step(&self, _: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        self.write_and_read(caller, rng)
            .with_context(|| about("master", &self.redis))
    }

    fn check(&self, context: &Context) -> Result<()> {
        self.switch_over(context)
            .with_context(|| about("master", &self.redis))
    }
}

impl Master {
    fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
        let node = some_nodes(context.scenario.shape, 1, rng)[0];
        let port = free_address()?.port();
        // The backlog outlasts every fault, so nothing justifies a second snapshot.
        let flags = format!(
            "--bind 127.0.0.1 --port {port} --repl-backlog-size 256mb --repl-backlog-ttl 0 --repl-diskless-sync no"
        );
        let redis = Launch::redis()?.args(flags.split(' ')).start()?;
        let keys = Vec::from_iter(
            context
                .homes()
                .iter()
                .map(|home| Keys::new(home, "from-redis")),
        );
        for it in &keys {
            redis
                .connect()?
                .call(["SET", &it.value, "of the snapshot"])?;
        }
        context.insist(
            node,
            &["CONFIG", "CLUSTER", "SET", "replica-read-only", "no"],
        )?;
        let master = Self {
            redis,
            port,
            node,
            keys,
        };
        master.attach(context)?;
        await_equal(context, || master.redis.connect(), &master.keys)?;
        Ok(Box::new(master))
    }

    fn attach(&self, context: &Context) -> Result<()> {
        context.insist(
            self.node,
            &["REPLICAOF", "127.0.0.1", &self.port.to_string()],
        )?;
        context.eventually("the link to the master", || {
            let info = context.insist(self.node, &["INFO", "replication"])?.text();
            check_field(&info, "master_link_status", "up")
        })
    }

    fn write_and_read(&self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let (keys, mut redis) = (pick(&self.keys, rng), self.redis.connect()?);
        check_field(&redis.run("INFO stats")?.text(), "sync_full", "1")?;
        redis.run("MULTI")?;
        for line in keys.transaction(pick(&self.keys, rng), rng) {
            redis.call(line)?;
        }
        redis.run("EXEC")?;
        let count = keys.count(true);
        if rng.u8(..DISCONNECT_ONE_IN) == 0 {
            redis.run("CLIENT KILL TYPE replica")?;
        }
        let is_acknowledged = redis.run("WAIT 1 300")? == Value::Integer(1);
        let Ok(reply) = caller.call(&keys.read_pair()) else {
            return Ok(false);
        };
        let least = if is_acknowledged { count } else { 0 };
        let shown = keys.check_pair(&reply, least..=count)?;
        // Between regions, an acknowledgement may always take longer than the WAIT.
        let has_advanced = keys.seen.fetch_max(shown, Ordering::Relaxed) < shown;
        Ok(has_advanced || self.may_be_forgotten(caller.context))
    }

    /// A node that has lost its files has to be told again. After a mere crash, it continues.
    fn may_be_forgotten(&self, context: &Context) -> bool {
        context
            .episodes
            .lock()
            .iter()
            .any(|it| has_taken_files(it, self.node))
    }

    fn switch_over(&self, context: &Context) -> Result<()> {
        if self.may_be_forgotten(context) {
            self.attach(context)?;
        }
        await_equal(context, || self.redis.connect(), &self.keys)?;
        // This is refused if anything was skipped or has failed.
        context.insist(self.node, &["REPLICAOF", "NO", "ONE"])?;
        check_field(&info(&self.redis)?, "sync_full", "1")
    }
}

impl Keys {
    fn new(home: &str, direction: &str) -> Self {
        // The hash tag keeps the pair in one group if the home is spread.
        let key = |name| format!("{home}{{{direction}}}{name}");
        Self {
            pair: ["left", "right"].map(key),
            value: key("value"),
            copy: key("copy"),
            attempts: AtomicU64::new(0),
            seen: AtomicU64::new(0),
        }
    }

    fn transaction(&self, other: &Self, rng: &mut Rng) -> [Vec<String>; 4] {
        [
            format!("INCR {}", self.pair[0]),
            format!("INCR {}", self.pair[1]),
            format!(
                "SET {} {}",
                self.value,
                rng.u64(..).to_string().repeat(rng.usize(1..40))
            ),
            format!("COPY {} {} REPLACE", self.value, other.copy),
        ]
        .map(|line| line.split(' ').map(str::to_owned).collect())
    }

    /// Counts a transaction, and returns how many may have run.
    fn count(&self, may_have_run: bool) -> u64 {
        self.attempts
            .fetch_add(may_have_run.into(), Ordering::Relaxed)
            + u64::from(may_have_run)
    }

    fn read_pair(&self) -> [&str; 3] {
        ["MGET", &self.pair[0], &self.pair[1]]
    }

    fn check_pair(&self, reply: &Value, possible: RangeInclusive<u64>) -> Result<u64> {
        let count = match reply.list() {
            [Value::Null, Value::Null] => 0,
            [left, right] if left == right => left.text().parse()?,
            _ => bail!("{:?} are not equal: {reply:?}", self.pair),
        };
        ensure!(
            possible.contains(&count),
            "{:?} are {count}, outside {possible:?}",
            self.pair
        );
        Ok(count)
    }
}

fn await_equal(
    context: &Context,
    connect_to_redis: impl Fn() -> Result<Client>,
    keys: &[Keys],
) -> Result<()> {
    for key in keys
        .iter()
        .flat_map(|it| it.pair.iter().chain([&it.value, &it.copy]))
    {
        context.eventually(&format!("{key} to be replicated"), || {
            let (here, there) = (
                context.insist(1, &["GET", key])?,
                connect_to_redis()?.call(["GET", key])?,
            );
            ensure!(
                here == there,
                "the cluster has {:?}, and Redis {:?}",
                here.text(),
                there.text()
            );
            Ok(())
        })?;
    }
    Ok(())
}

fn info(redis: &Server) -> Result<String> {
    Ok(redis.connect()?.run("INFO replication stats")?.text())
}

fn check_field(info: &str, name: &str, wanted: &str) -> Result<()> {
    let found = field(info, name);
    ensure!(
        found == Some(wanted),
        "{name} is {found:?} instead of {wanted}"
    );
    Ok(())
}

/// The context of an error, since the directory of a Redis is not kept.
fn about(role: &str, redis: &Server) -> String {
    let output = redis.output();
    let lines = Vec::from_iter(output.lines());
    format!(
        "the Redis {role}, whose log ends with\n{}\n",
        lines[lines.len().saturating_sub(20)..].join("\n")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn partial_lost_and_repeated_transactions_and_further_snapshots_are_noticed() {
        let accepts = |pair: [&str; 2]| {
            Keys::new("", "")
                .check_pair(&Value::List(pair.map(Value::bytes).into()), 2..=3)
                .is_ok()
        };
        assert_eq!(
            [["2", "2"], ["3", "2"], ["1", "1"], ["4", "4"]].map(accepts),
            [true, false, false, false]
        );
        assert!(check_field("sync_full:2\r\n", "sync_full", "1").is_err());
    }

    #[test]
    fn a_copy_that_stays_different_is_noticed() {
        let [new, old] = ["new", "old"].map(|it| Mock::always(Value::bytes(it)));
        let keys = [Keys::new("", "")];
        await_equal(&new, || new.connect(), &keys).unwrap();
        assert_fails(
            await_equal(&new, || old.connect(), &keys),
            r#"has "new", and Redis "old""#,
        );
    }
}
