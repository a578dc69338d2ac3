//! Clients that count, and so know each expected answer.
//!
//! Each client has its own key and increments it through one node, one request after the other,
//! reading it now and then. A write that is lost or done twice, a stale read and an error all show
//! at once as an unexpected answer. Clients keep their connection, so only nodes that stay up may
//! have any.
//!
//! Failures: a client that gets an unexpected answer ends, and [`Counting::stop`] or the waiting
//! call reports it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::server::{DEADLINE, POLL};

/// Time between two requests of a client, which leaves the processor to the others on a busy
/// machine.
const PAUSE: Duration = Duration::from_micros(500);

/// One in this many requests is a read.
const READS: u64 = 4;

/// A set of running clients.
pub struct Counting {
    clients: Vec<JoinHandle<Result<Count>>>,
    answered: Vec<Arc<AtomicU64>>,
    over: Arc<AtomicBool>,
}

/// The result of one client.
#[derive(Clone, Debug)]
pub struct Count {
    pub key: String,
    /// Number of increments.
    pub total: i64,
    /// Longest time to an answer.
    pub longest: Duration,
}

impl Counting {
    /// Starts this many clients on each of these nodes, with keys that begin with `name`.
    ///
    /// # Errors
    /// A node does not accept them.
    pub fn start(
        cluster: &Cluster,
        name: &str,
        nodes: impl IntoIterator<Item = u32>,
        clients_per_node: u32,
    ) -> Result<Self> {
        let over = Arc::new(AtomicBool::new(false));
        let mut clients = Vec::new();
        let mut answered = Vec::new();
        for node in nodes {
            for number in 0..clients_per_node {
                let key = format!("{name}:{node}:{number}");
                let client = cluster.connect(node)?;
                let progress = Arc::new(AtomicU64::new(0));
                answered.push(progress.clone());
                let over = over.clone();
                clients.push(thread::spawn(move || {
                    count(client, key, &progress, &over).with_context(|| format!("on node {node}"))
                }));
            }
        }
        Ok(Self {
            clients,
            answered,
            over,
        })
    }

    /// Waits until every client has had this many more answers.
    ///
    /// # Errors
    /// A client has ended, or gets no answers.
    pub fn wait_for(&self, count: u64) -> Result<()> {
        let now = |answered: &Arc<AtomicU64>| answered.load(Ordering::Acquire);
        let wanted: Vec<u64> = self.answered.iter().map(|a| now(a) + count).collect();
        let start = Instant::now();
        loop {
            let mut pairs = self.answered.iter().zip(&wanted);
            if pairs.all(|(answered, wanted)| now(answered) >= *wanted) {
                return Ok(());
            }
            // `stop` reports which one, and why.
            if self.clients.iter().any(JoinHandle::is_finished) {
                return Ok(());
            }
            ensure!(start.elapsed() < DEADLINE, "clients get no answers");
            thread::sleep(POLL);
        }
    }

    /// Ends the clients.
    ///
    /// # Errors
    /// The first unexpected answer of a client.
    pub fn stop(self) -> Result<Vec<Count>> {
        self.over.store(true, Ordering::Release);
        let joined = self.clients.into_iter().map(|client| client.join());
        joined
            .map(|client| client.unwrap_or_else(|_| bail!("a counting client panicked")))
            .collect()
    }

    /// Ends the clients and checks that every member of the group has their counts. Returns the
    /// longest time to an answer.
    ///
    /// # Errors
    /// The errors of [`stop`](Self::stop), or a member has another count.
    pub fn stop_and_check(self, cluster: &Cluster) -> Result<Duration> {
        let counts = self.stop()?;
        for node in cluster.group() {
            check(cluster, node, &counts)?;
        }
        let longest = counts.iter().map(|count| count.longest).max();
        Ok(longest.unwrap_or_default())
    }
}

/// Checks counts through a node.
///
/// # Errors
/// The node has different counts.
pub fn check(cluster: &Cluster, node: u32, counts: &[Count]) -> Result<()> {
    let mut client = cluster.connect(node)?;
    for Count { key, total, .. } in counts {
        let found = client.call(["GET", key])?;
        ensure!(
            found == Value::bytes(total.to_string()),
            "{key} was incremented {total} times, and node {node} says {found:?}"
        );
    }
    Ok(())
}

fn count(
    mut client: Client,
    key: String,
    answered: &AtomicU64,
    over: &AtomicBool,
) -> Result<Count> {
    let mut total = 0;
    let mut longest = Duration::ZERO;
    let mut requests = 0_u64;
    // One more request after the end, so that each client sees the final state.
    let mut is_last = false;
    while !is_last {
        is_last = over.load(Ordering::Acquire);
        requests += 1;
        let start = Instant::now();
        let (answer, wanted) = if requests.is_multiple_of(READS) && !is_last {
            let found = client.call(["GET", &key]);
            (found, Value::bytes(total.to_string()))
        } else {
            total += 1;
            (client.call(["INCR", &key]), Value::Integer(total))
        };
        let took = start.elapsed();
        let answer = answer.with_context(|| format!("{key} at {total}, after {took:?}"))?;
        ensure!(
            answer == wanted,
            "{key}: {answer:?} instead of {wanted:?}, after {took:?}"
        );
        longest = longest.max(took);
        answered.fetch_add(1, Ordering::Release);
        thread::sleep(PAUSE);
    }
    Ok(Count {
        key,
        total,
        longest,
    })
}
