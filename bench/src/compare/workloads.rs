//! The workloads of `compare` and `shapes`: what applications ask of a server.
//!
//! Commands are written as `template` describes. An operation is one pass through the commands of
//! a workload, or one job from its producer to its end.

use std::fmt::Write as _;
use std::net::SocketAddr;

use anyhow::Result;

use crate::admin::Admin;
use crate::interrupt;
use crate::load::{Step, Then};
use crate::servers::Class;
use crate::template::Names;

const KIB: usize = 1024;

/// What the keys of each size of large values hold together: more than a processor's cache.
const LARGE_DATA_BYTES: usize = 64 * KIB * KIB;

/// Rows of the table in the large library of functions.
const LIBRARY_ROWS: usize = 5000;

/// The finished jobs that a queue keeps, unless it is aged.
const KEPT_JOBS: u64 = 1000;

const HISTORY_PIPELINE: usize = 1000;

/// One kind of work.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) commands: &'static str,
    /// What is done to each key before.
    pub(super) fill: Option<&'static str>,
    pub(super) clients: usize,
    /// Operations in flight per client.
    pub(super) pipeline: u64,
    pub(super) keys: u64,
    pub(super) value_bytes: usize,
    /// How many further connections take the jobs that the clients add, and how.
    pub(super) workers: Option<(usize, &'static [Step])>,
    /// For an aged queue, commands that store one job as `{waiting}` and one as `{finished}`. They
    /// are sent `keys` times.
    pub(super) history: Option<&'static str>,
}

const GET: &str = "GET {key}";
const SET: &str = "SET {key} {value}";
const MIXED: &str = "GET {key}; GET {key}; GET {key}; SET {key} {value}";
const SESSION: &str = "HSET session:{key} user {value} seen {number}; EXPIRE session:{same} 600; \
                       HGETALL session:{same}";
const LEADERBOARD: &str =
    "ZINCRBY board {number} {key}; ZREVRANK board {same}; ZREVRANGE board 0 9";
const TRANSACTION: &str = "MULTI; INCR count:{key}; EXPIRE count:{same} 60; EXEC";
const LIMITER: &str = "EVAL @limit 2 used:{key} verdict:{same} 60000";

/// Workers of Sidekiq's kind: a job is done when it is popped.
pub(crate) const POPPING: &[Step] = &[Step {
    command: "BRPOP queue:urgent queue:default queue:low 2",
    after_reply: Then::FinishAndGo(0),
    after_null: Then::Go(0),
}];

/// Workers of BullMQ's kind: wait for the marker, take a job, and finish jobs while there are any.
const MOVING: &[Step] = &[
    Step {
        command: "BZPOPMIN jobs:marker 5",
        after_reply: Then::Go(1),
        after_null: Then::Go(1),
    },
    Step {
        command: "EVALSHA @next_job_sha 1 jobs: {client} @kept_jobs",
        after_reply: Then::Go(2),
        after_null: Then::Go(0),
    },
    Step {
        command: "EVALSHA @next_job_sha 1 jobs: {client} @kept_jobs",
        after_reply: Then::FinishAndGo(2),
        after_null: Then::FinishAndGo(0),
    },
];

const SIDEKIQ: Workload = Workload::queue(
    "sidekiq",
    "SADD queues default; LPUSH queue:default {value}",
    POPPING,
);
const BULLMQ: Workload = Workload::queue("bullmq", "EVALSHA @add_job_sha 1 jobs: {value}", MOVING);

/// Of the jobs that have ended, Sidekiq keeps only the dead ones.
const SIDEKIQ_HISTORY: &str = "LPUSH queue:default {value}; ZADD dead {finished} {finished}{value}";
const BULLMQ_HISTORY: &str = "INCRBY jobs:id 2; \
    HSET jobs:{waiting} name mail data {value}; LPUSH jobs:wait {waiting}; \
    HSET jobs:{finished} name mail data {value}; ZADD jobs:finished {finished} {finished}; \
    XADD jobs:events MAXLEN ~ 10000 * event finished job {finished}";

const MGET: &str = "MGET {key} {key} {key} {key} {key} {key} {key} {key} {key} {key}";
const MSET: &str = "MSET {key} {value} {key} {value} {key} {value} {key} {value} {key} {value} \
                    {key} {value} {key} {value} {key} {value} {key} {value} {key} {value}";

/// The workloads of `shapes`, which defines `@apart`: a key of another group than `orders`.
pub(super) const SHAPE_WORKLOADS: [Workload; 15] = [
    Workload::new("get", GET).after(SET),
    Workload::new("set", SET).after(SET),
    Workload::new("get-p16", GET).after(SET).pipeline(16),
    Workload::new("set-p16", SET).after(SET).pipeline(16),
    Workload::new("mixed-p16", MIXED).after(SET).pipeline(16),
    Workload::new("bulk-load", SET).clients(1).pipeline(500),
    Workload::new("mget-10", MGET).after(SET),
    Workload::new("mset-10", MSET).after(SET),
    Workload::new("limiter", LIMITER),
    Workload::new("multi-hot", "MULTI; INCR writes; SET {key} {value}; EXEC").pipeline(4),
    Workload::new(
        "script-large",
        "EVAL @schedule 2 orders @apart {key} {number}",
    )
    .after("HSET orders {key} {number}; ZADD @apart {number} {same}")
    .keys(50_000)
    .clients(8),
    SIDEKIQ,
    SIDEKIQ.aged("sidekiq-aged", SIDEKIQ_HISTORY),
    BULLMQ,
    BULLMQ.aged("bullmq-aged", BULLMQ_HISTORY),
];

/// In the order in which they run. `setex-p16` comes after all that read the keys it lets expire.
pub(super) const WORKLOADS: [Workload; 34] = [
    Workload::cache("get", GET),
    Workload::cache("set", SET),
    Workload::cache("get-lone", GET).clients(1),
    Workload::cache("set-lone", SET).clients(1),
    Workload::cache("get-2000c", GET).clients(2000),
    Workload::cache("get-p16", GET).pipeline(16),
    Workload::cache("set-p16", SET).pipeline(16),
    Workload::cache("mixed-p16", MIXED).pipeline(16),
    Workload::cache("setex-p16", "SET {key} {value} EX 600").pipeline(16),
    Workload::new("session", SESSION).value_bytes(20),
    Workload::new("session-p8", SESSION)
        .value_bytes(20)
        .pipeline(8),
    Workload::new("board-p8", LEADERBOARD)
        .after("ZADD board {number} {key}")
        .pipeline(8),
    Workload::new("multi", TRANSACTION),
    Workload::new("multi-p4", TRANSACTION).pipeline(4),
    Workload::new("limiter", LIMITER),
    Workload::new("limiter-p8", LIMITER).pipeline(8),
    Workload::new("fcall-empty", "FCALL count_in_empty 1 calls:{key}"),
    Workload::new("fcall-large", "FCALL count_in_large 1 calls:{key}"),
    Workload::new(
        "stream-p8",
        "XADD events:{key} MAXLEN ~ 1000 * data {value}",
    )
    .keys(100)
    .value_bytes(50)
    .pipeline(8),
    SIDEKIQ,
    BULLMQ,
    Workload::large("set-1k", "SET 1k:{key} {value}", KIB),
    Workload::large("get-1k", "GET 1k:{key}", KIB).after("SET 1k:{key} {value}"),
    Workload::large("set-4k-p4", "SET 4k:{key} {value}", 4 * KIB).pipeline(4),
    Workload::large("get-4k-p4", "GET 4k:{key}", 4 * KIB)
        .after("SET 4k:{key} {value}")
        .pipeline(4),
    Workload::large("set-16k", "SET 16k:{key} {value}", 16 * KIB),
    Workload::large("get-16k", "GET 16k:{key}", 16 * KIB).after("SET 16k:{key} {value}"),
    Workload::large("set-64k", "SET 64k:{key} {value}", 64 * KIB).clients(20),
    Workload::large("get-64k", "GET 64k:{key}", 64 * KIB)
        .after("SET 64k:{key} {value}")
        .clients(20),
    Workload::large("hash-64k", "HSET file:{key} data {value}", 64 * KIB).clients(20),
    Workload::large("list-64k", "RPUSH uploads {value}; LPOP uploads", 64 * KIB)
        .after("RPUSH uploads {value}")
        .clients(20),
    Workload::large(
        "stream-64k",
        "XADD frames MAXLEN ~ 1024 * data {value}",
        64 * KIB,
    )
    .clients(20),
    Workload::large("set-1m", "SET 1m:{key} {value}", KIB * KIB).clients(8),
    Workload::large("get-1m", "GET 1m:{key}", KIB * KIB)
        .after("SET 1m:{key} {value}")
        .clients(8),
];

impl Workload {
    const fn new(name: &'static str, commands: &'static str) -> Self {
        Self {
            name,
            commands,
            fill: None,
            clients: 50,
            pipeline: 1,
            keys: 100_000,
            value_bytes: 100,
            workers: None,
            history: None,
        }
    }

    const fn cache(name: &'static str, commands: &'static str) -> Self {
        Self::new(name, commands).keys(1_000_000).after(SET)
    }

    const fn large(name: &'static str, commands: &'static str, value_bytes: usize) -> Self {
        let keys = (LARGE_DATA_BYTES / value_bytes) as u64;
        let workload = Self::new(name, commands).value_bytes(value_bytes);
        workload.keys(keys).after(commands)
    }

    const fn queue(name: &'static str, commands: &'static str, steps: &'static [Step]) -> Self {
        Self {
            workers: Some((40, steps)),
            ..Self::new(name, commands).clients(10).value_bytes(300)
        }
    }

    const fn aged(self, name: &'static str, history: &'static str) -> Self {
        Self {
            name,
            history: Some(history),
            ..self.keys(200_000)
        }
    }

    const fn after(self, fill: &'static str) -> Self {
        Self {
            fill: Some(fill),
            ..self
        }
    }

    const fn clients(self, clients: usize) -> Self {
        Self { clients, ..self }
    }

    const fn pipeline(self, pipeline: u64) -> Self {
        Self { pipeline, ..self }
    }

    const fn keys(self, keys: u64) -> Self {
        Self { keys, ..self }
    }

    const fn value_bytes(self, value_bytes: usize) -> Self {
        Self {
            value_bytes,
            ..self
        }
    }

    /// The target for our rate over that of the better peer.
    pub(super) fn least_rate(&self, class: Class) -> f64 {
        let has_log = matches!(class, Class::Interval | Class::Always);
        let is_atomic = ["EVAL", "FCALL", "MULTI"]
            .iter()
            .any(|it| self.commands.starts_with(it));
        if has_log && is_atomic && self.pipeline > 1 {
            1.3
        } else {
            1.0
        }
    }

    /// Whether the floor's replies have the size of the real ones.
    pub(super) fn suits_floor(&self) -> bool {
        let is_plain = |command: &str| matches!(command.trim().get(..4), Some("GET " | "SET "));
        self.commands.split(';').all(is_plain)
    }

    /// Stores the jobs of an aged queue.
    pub(super) fn load_history(&self, server: SocketAddr) -> Result<()> {
        let Some(history) = self.history else {
            return Ok(());
        };
        let mut admin = Admin::connect(server)?;
        let value: String = (0..self.value_bytes)
            .map(|_| fastrand::lowercase())
            .collect();
        let ids = Vec::from_iter(1..=self.keys);
        for command in history.split("; ") {
            let line = |id: &u64| {
                command
                    .replace("{finished}", &id.to_string())
                    .replace("{waiting}", &(self.keys + id).to_string())
                    .replace("{value}", &value)
            };
            for ids in ids.chunks(HISTORY_PIPELINE) {
                interrupt::check()?;
                admin.pipeline(&Vec::from_iter(ids.iter().map(line)))?;
            }
        }
        Ok(())
    }

    /// Loads the scripts and functions that it calls, and returns their names.
    pub(super) fn load_scripts(&self, server: SocketAddr) -> Result<Names> {
        let mut admin = Admin::connect(server)?;
        let limit = include_str!("scripts/limit.lua");
        let schedule = include_str!("scripts/schedule.lua");
        let kept_jobs = self.history.map_or(KEPT_JOBS, |_| self.keys);
        let mut names = vec![
            ("@limit".to_owned(), limit.to_owned()),
            ("@schedule".to_owned(), schedule.to_owned()),
            ("@kept_jobs".to_owned(), kept_jobs.to_string()),
        ];
        if self.commands.starts_with("EVALSHA") {
            for (name, script) in [
                ("@add_job_sha", include_str!("scripts/add_job.lua")),
                ("@next_job_sha", include_str!("scripts/next_job.lua")),
            ] {
                names.push((name.to_owned(), admin.ask(&["SCRIPT", "LOAD", script])?));
            }
        }
        if self.commands.starts_with("FCALL") {
            for library in [library("empty", 0), library("large", LIBRARY_ROWS)] {
                admin.ask(&["FUNCTION", "LOAD", "REPLACE", &library])?;
            }
        }
        Ok(names)
    }
}

/// A library with a table of so many rows, and a function that does the same with any table.
fn library(name: &str, rows: usize) -> String {
    let mut code = format!("#!lua name={name}\nlocal tariffs = {{\n");
    for row in 1..=rows {
        let _ = writeln!(code, "  {{ name = 'tariff {row}', price = {row} }},");
    }
    code + &format!(
        "}}\nredis.register_function('count_in_{name}', function(keys)\n  \
         return redis.call('INCR', keys[1]) + #tariffs\nend)"
    )
}
