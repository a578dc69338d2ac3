//! Cost of a SET and a GET from each region: a small client that measures once a second.
//!
//! There is a thread for each region. It is connected to a node of its region, as a user would be.
//! For each displayed prefix it sets and gets a key, which expires soon after the measuring ends.
//! Rounds can take longer than a second if answers come from far away, or not at all.
//!
//! Failures: if a node is gone, another one of the region replaces it. Without any, or if the
//! answer is an error, a word that says so takes the place of the cost.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bailiwick_frame::reply::Resp2Frame;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Wait, threads};
use bailiwick_services::redis_client::RedisClient;
use parking_lot::Mutex;

/// The name of the clients.
pub(super) const PROBE_CLIENT: &str = "bailiwick-demo-probe";

/// Time between two rounds.
const PERIOD: Duration = Duration::from_secs(1);

/// Interval at which a waiting thread checks whether it should end.
const LOOK: Duration = Duration::from_millis(50);

/// Timeout for an answer. It is longer than a node lets a command wait, so that the node can report
/// the fault.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Name of the measured key, behind the prefix.
pub(super) const KEY: &[u8] = b"demo-probe";

/// Seconds after which the measured key expires.
const KEY_STAYS: &[u8] = b"10";

/// Cost of commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cost {
    /// Times until the answers came.
    Took { get: Duration, set: Duration },
    /// No answer, or an error; holds its first word.
    Failed(String),
}

impl fmt::Display for Cost {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |time: &Duration| {
            let ms = time.as_secs_f64() * 1e3;
            // Two digits, or all digits of a longer number.
            let decimals = usize::from(ms < 9.95) + usize::from(ms < 0.995);
            format!("{ms:.decimals$}")
        };
        match self {
            Self::Took { get, set } => write!(out, "{} / {}", ms(get), ms(set)),
            Self::Failed(word) => out.write_str(word),
        }
    }
}

/// The threads and their results.
pub(super) struct Probes {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    over: AtomicBool,
    /// Prefixes to measure.
    prefixes: Mutex<Vec<Vec<u8>>>,
    /// Costs by prefix and region.
    costs: Mutex<BTreeMap<(Vec<u8>, String), Cost>>,
}

impl Probes {
    /// Starts to measure from each of these regions, which are given with their nodes' addresses.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub(super) fn start(regions: BTreeMap<String, Vec<SocketAddr>>) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let mut threads = Vec::new();
        for (region, addresses) in regions {
            let shared = shared.clone();
            let name = format!("probe-{region}");
            let measure = move || measure(&shared, &region, &addresses);
            threads.push(threads::spawn(name, measure)?);
        }
        Ok(Self { shared, threads })
    }

    /// Replaces the prefixes to measure, and drops the results of others.
    pub(super) fn set_prefixes(&self, prefixes: Vec<Vec<u8>>) {
        let mut costs = self.shared.costs.lock();
        costs.retain(|(prefix, _), _| prefixes.contains(prefix));
        *self.shared.prefixes.lock() = prefixes;
    }

    /// Drops the results of a prefix, because it has moved.
    pub(super) fn forget(&self, prefix: &[u8]) {
        let mut costs = self.shared.costs.lock();
        costs.retain(|(known, _), _| known != prefix);
    }

    /// Returns the last cost of a prefix from a region, if it is known.
    pub(super) fn cost(&self, prefix: &[u8], region: &str) -> Option<Cost> {
        let place = (prefix.to_vec(), region.to_owned());
        self.shared.costs.lock().get(&place).cloned()
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.shared.over.store(true, Ordering::Release);
        // Do not wait for a thread whose answer is still under way: it ends with the process, or
        // when the answer comes.
        self.threads.retain(JoinHandle::is_finished);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn is_over(&self) -> bool {
        self.over.load(Ordering::Acquire)
    }
}

/// Runs the thread of a region.
fn measure(shared: &Shared, region: &str, addresses: &[SocketAddr]) {
    let mut connection = None;
    while !shared.is_over() {
        let wait = Wait::at_most(PERIOD).every(LOOK);
        let prefixes = shared.prefixes.lock().clone();
        for prefix in prefixes {
            if shared.is_over() {
                return;
            }
            let cost = cost_of(&prefix, &mut connection, addresses);
            // The prefix may have been removed from the list meanwhile.
            let is_wanted = shared.prefixes.lock().contains(&prefix);
            if is_wanted {
                let place = (prefix, region.to_owned());
                shared.costs.lock().insert(place, cost);
            }
        }
        while !shared.is_over() && wait.again() {}
    }
}

fn cost_of(prefix: &[u8], connection: &mut Option<RedisClient>, addresses: &[SocketAddr]) -> Cost {
    let is_new = connection.is_none();
    if is_new {
        *connection = RedisClient::connect(addresses, ANSWER_TIMEOUT).ok();
    }
    let Some(open) = connection.as_mut() else {
        return Cost::Failed("no node".to_owned());
    };
    let key = [prefix, KEY].concat();
    let named = match is_new {
        true => time(open, &[b"CLIENT", b"SETNAME", PROBE_CLIENT.as_bytes()]).map(drop),
        false => Ok(()),
    };
    let costs = named
        .and_then(|()| time(open, &[b"SET", &key, b"v", b"EX", KEY_STAYS]))
        .and_then(|set| Ok((set, time(open, &[b"GET", &key])?)));
    match costs {
        Ok((set, get)) => Cost::Took { get, set },
        Err(ProbeError::Refused(word)) => Cost::Failed(word),
        Err(ProbeError::Broken) => {
            *connection = None;
            Cost::Failed("no answer".to_owned())
        }
    }
}

/// Reason why a command could not be timed.
#[derive(Debug)]
enum ProbeError {
    /// The node answered with an error; holds its first word.
    Refused(String),
    /// The connection can no longer be used.
    Broken,
}

impl From<io::Error> for ProbeError {
    fn from(_: io::Error) -> Self {
        Self::Broken
    }
}

/// Returns the time until a command is answered.
fn time(client: &mut RedisClient, words: &[&[u8]]) -> Result<Duration, ProbeError> {
    let asked = Instant::now();
    client.send(words)?;
    let Resp2Frame::Error(text) = client.reply()? else {
        return Ok(asked.elapsed());
    };
    let word = text.split_whitespace().next().unwrap_or("ERR");
    Err(ProbeError::Refused(word.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// Starts a server that answers every SET and every GET with these bytes.
    fn node(set: &'static [u8], get: &'static [u8]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let mut chunk = [0; 1024];
                while let Ok(count @ 1..) = stream.read(&mut chunk) {
                    let is_set = chunk[..count].windows(3).any(|word| word == b"SET");
                    stream.write_all(if is_set { set } else { get }).unwrap();
                }
            }
        });
        address
    }

    fn one(address: SocketAddr) -> Cost {
        cost_of(b"eu:", &mut None, &[address])
    }

    #[test]
    fn both_commands_are_timed() {
        let cost = one(node(b"+OK\r\n", b"$1\r\nv\r\n"));
        assert!(matches!(cost, Cost::Took { .. }), "{cost:?}");
    }

    #[test]
    fn an_error_is_told_by_its_word() {
        let cost = one(node(b"-CLUSTERDOWN no quorum\r\n", b""));
        assert_eq!(cost, Cost::Failed("CLUSTERDOWN".to_owned()));
        let cost = one(node(b"nonsense\r\n", b""));
        assert_eq!(cost, Cost::Failed("no answer".to_owned()));
    }

    #[test]
    fn a_node_that_is_gone_is_replaced_by_the_next() {
        // Bound, so that the port stays reserved, but not listening.
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
        let socket = socket.unwrap();
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        socket.bind(&any.into()).unwrap();
        let gone = socket.local_addr().unwrap().as_socket().unwrap();
        let addresses = [gone, node(b"+OK\r\n", b"$-1\r\n")];
        let cost = cost_of(b"", &mut None, &addresses);
        assert!(matches!(cost, Cost::Took { .. }), "{cost:?}");
        let cost = cost_of(b"", &mut None, &[gone]);
        assert_eq!(cost, Cost::Failed("no node".to_owned()));
    }

    #[test]
    fn what_is_on_display_is_measured_and_what_is_not_is_forgotten() {
        let address = node(b"+OK\r\n", b"$1\r\nv\r\n");
        let regions = BTreeMap::from([("eu".to_owned(), vec![address])]);
        let probes = Probes::start(regions).unwrap();
        probes.set_prefixes(vec![b"eu:".to_vec()]);
        while probes.cost(b"eu:", "eu").is_none() {
            thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(probes.cost(b"us:", "eu"), None);
        probes.set_prefixes(Vec::new());
        assert_eq!(probes.cost(b"eu:", "eu"), None);
    }

    #[test]
    fn times_have_two_digits_at_least() {
        let took = |get_us, set_us| Cost::Took {
            get: Duration::from_micros(get_us),
            set: Duration::from_micros(set_us),
        };
        assert_eq!(took(42, 9_900).to_string(), "0.04 / 9.9");
        assert_eq!(took(9_960, 81_400).to_string(), "10 / 81");
    }
}
