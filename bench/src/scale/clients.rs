//! [`CheckedLoad`]: clients at a steady rate that know what each answer must be.
//!
//! Each client has keys of its own, and a write returns the value before it, so no lost write is
//! hidden by a later one. After an error, the key's next answer is taken as it comes.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::slots::SlotClient;

use super::nodes::JoinedNodes;
use super::{key, read_success, value};
use crate::requests::Xorshift;

/// The key of the large hash.
pub(super) const HASH: &str = "large";
/// Between two writes to it.
const HASH_PAUSE: Duration = Duration::from_millis(2);
/// Keys or fields that are written or read together outside the measurement.
const BATCH: usize = 1000;

/// What the clients have seen.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) waits_ms: Vec<f64>,
    pub(super) hash_waits_ms: Vec<f64>,
    pub(super) errors: u64,
    pub(super) first_error: Option<String>,
    pub(super) wrong_answers: u64,
}

/// What one client writes to.
#[derive(Clone, Copy)]
enum Owned {
    /// Keys from this number on.
    Keys(usize),
    Fields,
}

/// The versions of a client's keys or fields; `None` where an error has left it open.
type Versions = Vec<Option<u64>>;

#[derive(Default)]
struct LoadState {
    is_over: AtomicBool,
    seen: Mutex<Seen>,
}

pub(super) struct CheckedLoad {
    state: Arc<LoadState>,
    threads: Vec<(Owned, JoinHandle<Versions>)>,
}

impl CheckedLoad {
    /// Starts clients on filled keys, by turns plain ones and cluster clients, and one for the hash
    /// if that has fields.
    pub(super) fn start(
        nodes: &JoinedNodes,
        clients: usize,
        rate: f64,
        (keys, fields): (usize, usize),
    ) -> Result<Self> {
        let pause = Duration::try_from_secs_f64(clients as f64 / rate)?;
        let mut load = Self {
            state: Arc::default(),
            threads: Vec::new(),
        };
        for number in 0..clients {
            let node = &nodes.all[number / 2 % nodes.all.len()];
            let (first, end) = (keys * number / clients, keys * (number + 1) / clients);
            let address = [node.plain, node.redirecting][number % 2];
            load.spawn(address, Owned::Keys(first), end - first, pause);
        }
        if fields > 0 {
            load.spawn(nodes.all[0].plain, Owned::Fields, fields, HASH_PAUSE);
        }
        Ok(load)
    }

    /// What has been seen since the last call.
    pub(super) fn take(&self) -> Seen {
        std::mem::take(&mut self.state.seen())
    }

    /// Stops the clients, reads everything, and counts what is not as it was last written.
    pub(super) fn count_lost(mut self, client: &mut Client) -> Result<usize> {
        self.state.is_over.store(true, Ordering::Relaxed);
        let mut lost = 0;
        for (owned, thread) in std::mem::take(&mut self.threads) {
            let versions = thread.join().map_err(|_| anyhow!("a client panicked"))?;
            for (batch, versions) in versions.chunks(BATCH).enumerate() {
                let read = |at| request(owned.read(batch * BATCH + at));
                client.send(&Vec::from_iter((0..versions.len()).flat_map(read)))?;
                for expected in versions {
                    lost += usize::from(!fits(*expected, version(&read_success(client)?)));
                }
            }
        }
        Ok(lost)
    }

    fn spawn(&mut self, address: SocketAddr, owned: Owned, count: usize, pause: Duration) {
        let (state, seed) = (self.state.clone(), self.threads.len() as u64 + 1);
        let thread = std::thread::spawn(move || {
            let (mut client, mut random) = (SlotClient::new(address), Xorshift::new(seed));
            let mut versions = vec![Some(0); count];
            while !state.is_over.load(Ordering::Relaxed) {
                let (at, sent) = (random.below(count as u64) as usize, Instant::now());
                let outcome = owned.ask(&mut client, at, &mut versions[at], random.below(2) == 0);
                if outcome.is_err() {
                    (client, versions[at]) = (SlotClient::new(address), None);
                }
                state.seen().add(owned, sent.elapsed(), outcome);
                std::thread::sleep(pause.saturating_sub(sent.elapsed()));
            }
            versions
        });
        self.threads.push((owned, thread));
    }
}

impl Drop for CheckedLoad {
    fn drop(&mut self) {
        self.state.is_over.store(true, Ordering::Relaxed);
    }
}

impl LoadState {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Seen {
    fn add(&mut self, owned: Owned, wait: Duration, is_right: Result<bool>) {
        let waits = match owned {
            Owned::Keys(_) => &mut self.waits_ms,
            Owned::Fields => &mut self.hash_waits_ms,
        };
        waits.push(wait.as_secs_f64() * 1e3);
        match is_right {
            Ok(is_right) => self.wrong_answers += u64::from(!is_right),
            Err(error) => {
                self.errors += 1;
                self.first_error.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }
}

impl Owned {
    fn read(self, at: usize) -> Vec<String> {
        match self {
            Self::Keys(first) => vec!["GET".to_owned(), key(first + at)],
            Self::Fields => vec!["HGET".to_owned(), HASH.to_owned(), key(at)],
        }
    }

    /// Makes one request, notes the new version, and tells whether the answer was right.
    fn ask(
        self,
        client: &mut SlotClient,
        at: usize,
        known: &mut Option<u64>,
        is_read: bool,
    ) -> Result<bool> {
        let mut call = |words: &[&str]| {
            let reply = client.call(words)?;
            ensure!(!matches!(reply, Value::Error(_)), "{}", reply.text());
            Ok(version(&reply))
        };
        let (before, after) = match self {
            Self::Keys(first) if is_read => {
                let found = call(&["GET", &key(first + at)])?;
                (found, found)
            }
            Self::Keys(first) => {
                let next = known.unwrap_or_default() + 1;
                let found = call(&["SET", &key(first + at), &value(next), "GET"])?;
                (found, Some(next))
            }
            Self::Fields => {
                let found = call(&["HINCRBY", HASH, &key(at), "1"])?;
                (found.and_then(|it| it.checked_sub(1)), found)
            }
        };
        Ok(fits(std::mem::replace(known, after), before))
    }
}

/// Makes the large hash, with each field at its first version.
pub(super) fn fill_hash(client: &mut Client, fields: usize) -> Result<()> {
    for start in (0..fields).step_by(BATCH) {
        let pairs = (start..fields.min(start + BATCH)).flat_map(|at| [key(at), "0".to_owned()]);
        let words = ["HSET", HASH].map(str::to_owned).into_iter().chain(pairs);
        client.send(&request(words))?;
        read_success(client)?;
    }
    Ok(())
}

fn version(reply: &Value) -> Option<u64> {
    let number = reply.as_integer().map(|it| it as u64);
    number.or_else(|| reply.text().parse().ok())
}

fn fits(expected: Option<u64>, found: Option<u64>) -> bool {
    found.is_some() && (expected.is_none() || expected == found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_version_is_wrong_and_a_missing_key_also_after_an_error() {
        let found = version(&Value::bytes(value(7)));
        assert!(fits(Some(7), found) && fits(None, found));
        assert!(!fits(Some(8), found));
        assert!(!fits(None, version(&Value::Null)));
    }
}
