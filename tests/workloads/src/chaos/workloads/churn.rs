//! A steady amount of data, while connections, keys, subscriptions, scripts and prefixes come and
//! go. No name is used twice, so whatever a node keeps of one shows as growth.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::field;
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::as_admin;
use super::{Workload, WorkloadKind, pick};
use crate::chaos::caller::{Caller, Failure};
use crate::chaos::checks::level::{self, Gauge, Sample};
use crate::chaos::checks::number_in;
use crate::chaos::context::Context;
use crate::chaos::features::Shape;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "churn",
    fits: |_| true,
    set_up,
};

/// The clients with jobs of their own. Each node has one more, for everything else.
const SAMPLER: usize = 0;
const OPERATOR: usize = 1;
const SAMPLE_EVERY_US: u64 = 10_000_000;
const ORDER_EVERY_US: u64 = 1_000_000;
const STEADY_KEYS_PER_HOME: usize = 100;
const VALUE_BYTES: usize = 2000;

struct Churn {
    steady_keys: Vec<String>,
    value: String,
    processes: BTreeMap<u32, Process>,
    /// Even while a prefix is to be created, odd while it is to be dropped.
    orders_done: AtomicU64,
    next_order_us: AtomicU64,
    next_sample_us: AtomicU64,
    /// By node, since the last sample.
    latencies_us: Mutex<BTreeMap<u32, Vec<u64>>>,
    samples: Mutex<Vec<Sample>>,
}

struct Process {
    id: u64,
    data: PathBuf,
}

fn set_up(context: &Context, rng: &mut Rng) -> Result<Box<dyn Workload>> {
    ensure!(
        context.scenario.has("small-log"),
        "it needs small-log; otherwise logs grow for hours before their first checkpoint"
    );
    let steady_keys = Vec::from_iter(
        (0..STEADY_KEYS_PER_HOME).flat_map(|it| context.keys(&format!("churn:steady:{it}"))),
    );
    let value = String::from_iter((0..VALUE_BYTES).map(|_| rng.alphanumeric()));
    for keys in steady_keys.chunks(50) {
        let pairs = keys.iter().flat_map(|key| [key.as_str(), &value]);
        context.insist(1, &Vec::from_iter(["MSET"].into_iter().chain(pairs)))?;
    }
    let processes = context
        .addresses
        .keys()
        .map(|node| Ok((*node, Process::of(context, *node)?)));
    Ok(Box::new(Churn {
        steady_keys,
        value,
        processes: processes.collect::<Result<_>>()?,
        orders_done: AtomicU64::new(0),
        next_order_us: AtomicU64::new(0),
        next_sample_us: AtomicU64::new(0),
        latencies_us: Mutex::default(),
        samples: Mutex::default(),
    }))
}

impl Workload for Churn {
    fn clients(&self, shape: &Shape, _: &mut Rng) -> Vec<u32> {
        [1, 1].into_iter().chain(shape.nodes()).collect()
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let now = caller.context.now();
        let is_due = |next: &AtomicU64, period| {
            next.try_update(Ordering::Relaxed, Ordering::Relaxed, |it| {
                (it <= now).then_some(now + period)
            })
            .is_ok()
        };
        match client {
            SAMPLER if is_due(&self.next_sample_us, SAMPLE_EVERY_US) => {
                self.sample(Duration::from_micros(now)).map(|()| false)
            }
            OPERATOR if is_due(&self.next_order_us, ORDER_EVERY_US) => {
                Ok(self.churn_prefix(caller))
            }
            SAMPLER | OPERATOR => Ok(false),
            _ => Ok(self.use_steady_key(caller, rng)? && self.use_new_name(caller, rng).is_ok()),
        }
    }

    fn check(&self, context: &Context) -> Result<()> {
        let orders = self.orders_done.load(Ordering::Relaxed);
        let possible = context.scenario.duration.as_micros() as u64 / ORDER_EVERY_US;
        ensure!(
            orders >= possible / 10,
            "only {} prefixes have come and gone",
            orders / 2
        );
        println!("{}", level::check(&self.samples.lock())?);
        Ok(())
    }
}

impl Churn {
    /// Only these requests are timed, so that all samples have the same mix.
    fn use_steady_key(&self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let key = pick(&self.steady_keys, rng);
        let invoked = caller.context.now();
        let answer = match rng.bool() {
            true => caller.call(&["GET", key]),
            false => caller.call(&["SET", key, &self.value, "GET"]),
        };
        let waited = caller.context.now() - invoked;
        self.latencies_us
            .lock()
            .entry(caller.node)
            .or_default()
            .push(waited);
        ensure!(
            answer.iter().all(|it| *it == Value::bytes(&self.value)),
            "{key} has lost its value"
        );
        Ok(answer.is_ok())
    }

    fn use_new_name(&self, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<(), Failure> {
        let keys = caller.context.keys(&format!("churn:{:016x}", rng.u64(..)));
        let (key, other) = (pick(&keys, rng), pick(&keys, rng));
        // The expiry also removes the key of a step that fails halfway.
        let create = format!("SET {key} {} EX 5", self.value);
        let (lines, disconnects) = match rng.u8(..8) {
            0 => (vec![create], false),
            1 => (vec![create, format!("DEL {key} {other}")], false),
            2 | 3 => (
                vec![format!(
                    "EVAL return(redis.call('SET',KEYS[1],'{key}','EX',1)) 1 {key}"
                )],
                false,
            ),
            4 => (vec![format!("BLPOP {key} 0.01")], false),
            5 => (
                vec![
                    format!("SUBSCRIBE {key}"),
                    format!("PSUBSCRIBE {key}*"),
                    format!("UNSUBSCRIBE {other}"),
                ],
                true,
            ),
            6 => (
                vec![format!("WATCH {key} {other}"), "MULTI".to_owned(), create],
                true,
            ),
            _ => (
                vec![
                    "CLIENT TRACKING ON".to_owned(),
                    create,
                    format!("GET {key}"),
                ],
                true,
            ),
        };
        let outcome = lines.iter().try_for_each(|line| caller.run(line).map(drop));
        if disconnects {
            caller.disconnect();
            caller.connection()?;
        }
        outcome
    }

    /// Repeats each order until it is known to be done, so that prefixes do not pile up.
    fn churn_prefix(&self, caller: &mut Caller<'_>) -> bool {
        let done = self.orders_done.load(Ordering::Relaxed);
        let prefix = format!("a:churn-{}:", done / 2);
        let (order, done_before) = match done % 2 {
            0 => (format!("PREFIX CREATE {prefix} GROUP b"), "EXISTS"),
            _ => (format!("PREFIX DROP {prefix}"), "NOPREFIX"),
        };
        if caller
            .run(&format!("SET {prefix}key {} EX 5", self.value))
            .is_err()
        {
            return false;
        }
        // The previous order may still be moving the key.
        caller.expected_errors = &["EXISTS", "NOPREFIX", "TRYAGAIN"];
        let is_done = as_admin(caller, |it| it.run(&order))
            .err()
            .is_none_or(|it| it.text.starts_with(done_before));
        caller.expected_errors = &[];
        self.orders_done
            .fetch_add(is_done.into(), Ordering::Relaxed);
        is_done
    }

    fn sample(&self, at: Duration) -> Result<()> {
        let mut latencies = std::mem::take(&mut *self.latencies_us.lock());
        for (&node, process) in &self.processes {
            let mut values = process
                .measure()
                .with_context(|| format!("measuring node {node}, which must not restart"))?;
            let p99 = latencies
                .remove(&node)
                .and_then(|it| level::percentile(it, 99));
            values.extend(p99.map(|it| (level::P99, it)));
            let shown = Vec::from_iter(
                values
                    .iter()
                    .map(|(gauge, value)| format!("{}={value}", gauge.name)),
            );
            println!(
                "churn: second={} node={node} {}",
                at.as_secs(),
                shown.join(" ")
            );
            self.samples
                .lock()
                .extend(values.into_iter().map(|(gauge, value)| Sample {
                    at,
                    node,
                    gauge,
                    value,
                }));
        }
        Ok(())
    }
}

impl Process {
    fn of(context: &Context, node: u32) -> Result<Self> {
        let id = number_in(
            &context.insist(node, &["INFO", "server"])?.text(),
            "process_id",
        )?;
        let setting = context.insist(node, &["CONFIG", "GET", "data"])?;
        let directory = setting
            .list()
            .get(1)
            .context("there is no data directory")?
            .text();
        // The node may have mounts of its own.
        let data = PathBuf::from(format!("/proc/{id}/root{directory}"));
        ensure!(disk_bytes(&data) > 0, "{} has no files", data.display());
        Ok(Self { id, data })
    }

    /// Asks the kernel, since a leak is what the node itself does not count.
    fn measure(&self) -> Result<Vec<(Gauge, u64)>> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id))?;
        // Without the pages of the program, which the kernel loads and drops as it likes.
        let memory = field(&status, "RssAnon").and_then(|it| it.strip_suffix(" kB"));
        Ok(vec![
            (level::MEMORY, memory.context("it has ended")?.parse()?),
            (level::DISK, disk_bytes(&self.data) / 1024),
            (level::THREADS, number_in(&status, "Threads")?),
            (
                level::DESCRIPTORS,
                fs::read_dir(format!("/proc/{}/fd", self.id))?.count() as u64,
            ),
        ])
    }
}

/// Skips the files that the node removes meanwhile.
fn disk_bytes(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata().ok()? {
        it if it.is_dir() => Some(disk_bytes(&entry.path())),
        it => Some(it.blocks() * 512),
    };
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(size)
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn a_lost_value_and_a_lack_of_churn_are_found() {
        let churn = Churn {
            steady_keys: vec!["key".into()],
            value: "value".into(),
            processes: BTreeMap::new(),
            orders_done: AtomicU64::new(2),
            next_order_us: AtomicU64::new(0),
            next_sample_us: AtomicU64::new(0),
            latencies_us: Mutex::default(),
            samples: Mutex::default(),
        };
        let [intact, empty] = [Value::bytes("value"), Value::Null].map(Mock::always);
        let step =
            |mock: &Mock| churn.step(OPERATOR + 1, &mut mock.caller(), &mut Rng::with_seed(0));
        assert!(step(&intact).unwrap());
        assert_fails(step(&empty), "key has lost its value");
        assert_fails(churn.check(&intact), "only 1 prefixes");
    }
}
