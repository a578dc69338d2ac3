//! Clients with `CLIENT TRACKING` see their own writes, and none of their copies stays stale.
//!
//! The keys are counters. Nobody writes one of which a copy is stale, because the next invalidation
//! would hide the loss of the previous one.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Client, Value, request};
use fastrand::Rng;
use parking_lot::Mutex;

use super::support::upgraded_at;
use super::{Workload, WorkloadKind, some_nodes};
use crate::chaos::caller::{Answer, Caller};
use crate::chaos::context::Context;
use crate::chaos::features::Shape;

pub(super) const KIND: WorkloadKind = WorkloadKind {
    name: "caching",
    fits: |_| true,
    set_up,
};

const CLIENTS: usize = 3;
/// The client that tracks prefixes instead of keys.
const BROADCAST_CLIENT: usize = 0;
const READ_SCRIPT: &str = "return(redis.call('HGET',KEYS[1],'count'))";
const WRITE_SCRIPT: &str =
    "return{redis.call('HINCRBY',KEYS[1],'count',1),redis.call('HINCRBY',KEYS[2],'count',1)}";

struct Caching {
    keys: Vec<String>,
    caches: Mutex<Caches>,
    /// The generation of each client's connection on which tracking is on.
    generations: Mutex<[u64; CLIENTS]>,
}

fn set_up(context: &Context, _: &mut Rng) -> Result<Box<dyn Workload>> {
    let keys = [context.keys("cached-short"), context.keys("cached-long")].concat();
    for key in &keys {
        context.order(&format!("HSETNX {key} count 0"))?;
    }
    for key in context.keys("cached-long") {
        context.order(&format!("HSET {key} ballast {}", ".".repeat(2000)))?;
    }
    Ok(Box::new(Caching {
        keys,
        caches: Mutex::default(),
        generations: Mutex::default(),
    }))
}

impl Workload for Caching {
    fn clients(&self, shape: &Shape, rng: &mut Rng) -> Vec<u32> {
        some_nodes(shape, CLIENTS, rng)
    }

    fn step(&self, client: usize, caller: &mut Caller<'_>, rng: &mut Rng) -> Result<bool> {
        let context = caller.context;
        let mut tracker = Tracker {
            client,
            caller,
            shared: self,
        };
        if !tracker.start() {
            return Ok(false);
        }
        let mut keys = rng.choose_multiple(&self.keys, 2);
        rng.shuffle(&mut keys);
        let is_done = match rng.u8(..4) {
            0 => tracker.write([keys[0], keys[1]], rng)?,
            _ => tracker.read(keys[0], rng)?,
        };
        context.eventually("an invalidation", || {
            tracker.take_pushes();
            self.caches.lock().check_current(client, &self.keys)
        })?;
        Ok(is_done)
    }

    fn check(&self, context: &Context) -> Result<()> {
        for key in &self.keys {
            let count = context
                .order(&format!("HGET {key} count"))?
                .text()
                .parse()?;
            check_read(key, count, self.caches.lock().latest(key))?;
        }
        Ok(())
    }
}

/// A client whose replies are mixed with invalidations.
struct Tracker<'t, 'c> {
    client: usize,
    caller: &'t mut Caller<'c>,
    shared: &'t Caching,
}

impl Tracker<'_, '_> {
    /// Turns tracking on if the connection is new.
    fn start(&mut self) -> bool {
        let Ok(connection) = self.caller.connection() else {
            return false;
        };
        connection.set_protocol(Protocol::Resp3);
        if self.shared.generations.lock()[self.client] != self.caller.generation {
            let mut line = "CLIENT TRACKING ON".to_owned();
            if self.client == BROADCAST_CLIENT {
                line += &format!(
                    " BCAST PREFIX {}",
                    self.caller.context.keys("cached-").join(" PREFIX ")
                );
            }
            if self.run(&format!("HELLO 3; {line}")).is_err() {
                return false;
            }
            self.shared.generations.lock()[self.client] = self.caller.generation;
        }
        true
    }

    fn read(&mut self, key: &str, rng: &mut Rng) -> Result<bool> {
        let caches = &self.shared.caches;
        if caches.lock().copies[self.client].contains_key(key) {
            return Ok(false);
        }
        let known = caches.lock().latest(key);
        let line = match rng.u8(..4) {
            0 => format!("EVAL_RO {READ_SCRIPT} 1 {key}"),
            _ => format!("HGET {key} count"),
        };
        let Ok(reply) = self.run(&line) else {
            return Ok(false);
        };
        let count = reply
            .text()
            .parse()
            .with_context(|| format!("{key} is {reply:?}"))?;
        check_read(key, count, known)?;
        caches.lock().note_count(key, count);
        caches.lock().copies[self.client].insert(key.to_owned(), count);
        Ok(true)
    }

    fn write(&mut self, keys: [&String; 2], rng: &mut Rng) -> Result<bool> {
        let (caches, context, [key, other]) = (&self.shared.caches, self.caller.context, keys);
        if (0..CLIENTS).any(|it| caches.lock().check_current(it, keys).is_err()) {
            return Ok(false);
        }
        let is_upgraded = context.now() >= upgraded_at(context);
        let lines = match rng.u8(..4) {
            0 => format!("MULTI; HINCRBY {key} count 1; HINCRBY {other} count 1; EXEC"),
            1 => format!("EVAL {WRITE_SCRIPT} 2 {key} {other}"),
            _ => format!("HINCRBY {key} count 1"),
        };
        let counts = match self.run(&lines) {
            Ok(Value::List(counts)) => counts,
            Ok(count) => vec![count],
            Err(_) => return Ok(false),
        };
        for (key, count) in keys.iter().zip(&counts) {
            let count = count
                .as_integer()
                .with_context(|| format!("{key} is {count:?}"))?;
            caches.lock().note_count(key, count);
        }
        // As in Redis, the invalidations are directly behind the reply.
        self.take_pushes();
        if is_upgraded {
            let written = keys.into_iter().take(counts.len());
            caches
                .lock()
                .check_current(self.client, written)
                .context("after its own write")?;
        }
        Ok(true)
    }

    fn take_pushes(&mut self) {
        let has_copies = !self.shared.caches.lock().copies[self.client].is_empty();
        if has_copies {
            // A failure is recorded as a complaint.
            let _ = self.run("ECHO pushes");
        }
    }

    /// Sends commands that are separated by semicolons, and returns the last answer.
    fn run(&mut self, lines: &str) -> Answer {
        let (context, client, node) = (self.caller.context, self.client, self.caller.node);
        let (caches, invoked) = (&self.shared.caches, context.now());
        let replies = exchange(self.caller.connection()?, lines, |keys| {
            let names = Vec::from_iter(keys.list().iter().map(Value::text));
            context.log(format_args!(
                "caching-{client}@{node} invalidated: {names:?}"
            ));
            caches.lock().invalidate(client, keys);
        });
        let replies = replies.map_err(|error| {
            caches.lock().invalidate(client, &Value::Null);
            self.caller.note_broken(lines, invoked, &error)
        })?;
        let shown = replies.last().map(|it| match it {
            Value::Bytes(_) => it.text(),
            _ => format!("{it:?}"),
        });
        context.log(format_args!(
            "caching-{client}@{node} since {invoked}: {lines} => {}",
            shown.unwrap_or_default()
        ));
        let answers = replies.into_iter().map(|reply| match reply {
            Value::Error(text) => Err(self.caller.note_error(lines, invoked, text)),
            reply => Ok(reply),
        });
        Vec::from_iter(answers)
            .pop()
            .expect("each command has a reply")
    }
}

fn exchange(
    connection: &mut Client,
    lines: &str,
    invalidate: impl Fn(&Value),
) -> Result<Vec<Value>> {
    let requests = Vec::from_iter(lines.split("; ").map(|it| request(it.split(' '))));
    connection.send(&requests.concat())?;
    let mut replies = Vec::new();
    while replies.len() < requests.len() {
        let received = connection.read()?;
        match received.list() {
            [kind, keys] if kind.text() == "invalidate" => invalidate(keys),
            _ => replies.push(received),
        }
    }
    Ok(replies)
}

#[derive(Default)]
struct Caches {
    /// The highest count of each key that any client was told.
    latest: BTreeMap<String, i64>,
    copies: [BTreeMap<String, i64>; CLIENTS],
}

impl Caches {
    fn latest(&self, key: &str) -> i64 {
        self.latest.get(key).copied().unwrap_or(0)
    }

    fn note_count(&mut self, key: &str, count: i64) {
        self.latest
            .insert(key.to_owned(), count.max(self.latest(key)));
    }

    /// Null stands for all keys.
    fn invalidate(&mut self, client: usize, keys: &Value) {
        self.copies[client]
            .retain(|key, _| *keys != Value::Null && !keys.list().contains(&Value::bytes(key)));
    }

    fn check_current<'k>(
        &self,
        client: usize,
        keys: impl IntoIterator<Item = &'k String>,
    ) -> Result<()> {
        let mut copies = keys
            .into_iter()
            .filter_map(|it| self.copies[client].get_key_value(it));
        copies.try_for_each(|(key, count)| check_read(key, *count, self.latest(key)))
    }
}

fn check_read(key: &str, count: i64, known: i64) -> Result<()> {
    ensure!(
        count >= known,
        "the client has {count} for {key}, which has reached {known}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn a_stale_copy_is_found_until_it_is_invalidated() {
        let (mut caches, key) = (Caches::default(), "key".to_owned());
        caches.copies[0].insert(key.clone(), 1);
        caches.check_current(0, [&key]).unwrap();
        caches.note_count(&key, 2);
        caches.invalidate(1, &Value::Null);
        caches.invalidate(0, &Value::List(vec![Value::bytes("other")]));
        assert!(caches.check_current(0, [&key]).is_err());
        caches.invalidate(0, &Value::List(vec![Value::bytes(&key)]));
        caches.check_current(0, [&key]).unwrap();
    }

    #[test]
    fn a_copy_that_outlasts_its_own_write_is_found() {
        let write = |cached: &str| {
            let mock = Mock::always(Value::Integer(1));
            let shared = Caching {
                keys: vec!["written".into()],
                caches: Mutex::default(),
                generations: Mutex::default(),
            };
            shared.caches.lock().copies[0].insert(cached.to_owned(), 0);
            let mut caller = mock.caller();
            let mut tracker = Tracker {
                client: 0,
                caller: &mut caller,
                shared: &shared,
            };
            tracker.write([&shared.keys[0]; 2], &mut Rng::with_seed(0))
        };
        assert!(write("other").unwrap());
        assert_fails(write("written"), "after its own write");
    }
}
