//! Forty slow workers take one element each, with every command, in every form, on every path and at
//! every size. Each combination is a *cell*, and a seed is the number of one.

use std::sync::RwLock;
use std::thread;

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::seeds::seeds;
use bailiwick_harness::server::{peak_bytes, wait_until};

use super::takers::{TAKERS, Taker};
use super::{LIMIT_BYTES, MAXMEMORY_BYTES, MEMBER, MIB, OUTSIDE, start};
use crate::http::client::Http;

const WORKERS: usize = 40;
const SHORT_BYTES: usize = 1 << 10;
/// The second size exceeds the limit when all workers have it. The third is the longest reply.
const SIZES: [usize; 3] = [SHORT_BYTES, 5 * MIB / 2, LIMIT_BYTES / 2 - SHORT_BYTES];
/// Size of the long elements of a cell together. The other elements are short.
const DATA_BYTES: usize = 120 * MIB;
/// The manual's rule for sizing a node.
const BOUND_BYTES: usize = MAXMEMORY_BYTES * 3 / 2 + 256 * MIB;
/// The copies of an element that the manual adds to that, as for a write of many megabytes.
const PEAK_COPIES: usize = 3;
/// What the manual adds for a script.
const SCRIPT_BYTES: usize = 128 * MIB;
/// An element begins with this and its number, which is near the start of any reply.
const MARK: &str = "job-";
const HEAD_BYTES: usize = 200;
/// Distance between the cells of consecutive seeds. It is a prime, so that every cell is visited.
const STRIDE: usize = 241;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Alone,
    Multi,
    Script,
    /// The workers wait before there are elements.
    Blocked,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Path {
    Member,
    Proxied,
    Http,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    taker: Taker,
    form: Form,
    path: Path,
    bytes: usize,
}

/// A client that has sent its request, and has not read the reply.
enum Worker {
    Resp { client: Client, replies: usize },
    Http(Http),
}

#[test]
fn each_element_reaches_one_of_forty_slow_workers_in_bounded_memory() {
    let _core = bailiwick_harness::cores::take();
    let cells = all_cells();
    for seed in seeds(4, cells.len() as u64) {
        let cell = cells[seed as usize % cells.len()];
        println!("seed {seed}: {cell:?}");
        cell.run(&start());
    }
}

/// Returns the cells in an order in which neighbours have little in common.
fn all_cells() -> Vec<Cell> {
    let mut cells = Vec::new();
    for &taker in TAKERS {
        let forms = [Form::Alone, Form::Multi, Form::Script].into_iter();
        for form in forms.chain(taker.blocks().then_some(Form::Blocked)) {
            for path in [Path::Member, Path::Proxied, Path::Http] {
                cells.extend(SIZES.map(|bytes| Cell {
                    taker,
                    form,
                    path,
                    bytes,
                }));
            }
        }
    }
    assert!(!cells.len().is_multiple_of(STRIDE));
    Vec::from_iter((0..cells.len()).map(|at| cells[at * STRIDE % cells.len()]))
}

impl Cell {
    fn run(self, cluster: &Cluster) {
        let mut producer = cluster.connect(MEMBER).unwrap();
        if self.form != Form::Blocked {
            self.put_elements(&mut producer);
        }
        let pids = [MEMBER, OUTSIDE].map(|node| cluster.pid(node).unwrap());
        for pid in pids {
            // The peak is measured from here on.
            std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
        }
        let mut numbers = self.work(cluster, &mut producer);
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..WORKERS));
        assert_eq!(producer.run("EXISTS jobs").unwrap(), Value::Integer(0));
        for (node, pid) in cluster.nodes().zip(pids) {
            assert_eq!(cluster.lines(node).info("stats", "evicted_clients"), "0");
            let peak = peak_bytes(pid).unwrap();
            println!("node {node} had {} MiB", peak / MIB);
            let runs_script = self.form == Form::Script && node == MEMBER;
            let script_bytes = usize::from(runs_script) * SCRIPT_BYTES;
            assert!(peak <= BOUND_BYTES + PEAK_COPIES * self.bytes + script_bytes);
        }
    }

    /// Returns the numbers of the elements that the workers get. None of them reads until the node
    /// has done what it can without them.
    fn work(self, cluster: &Cluster, producer: &mut Client) -> Vec<usize> {
        let gate = &RwLock::new(());
        let workers = Vec::from_iter((0..WORKERS).map(|number| self.send(cluster, number)));
        thread::scope(|scope| {
            let closed = gate.write().unwrap();
            let threads = Vec::from_iter(workers.into_iter().map(|worker| {
                scope.spawn(move || {
                    drop(gate.read());
                    self.number_in(&worker.read())
                })
            }));
            if self.form == Form::Blocked {
                let mut admin = cluster.lines(self.node());
                wait_until("all workers wait", || {
                    admin.info("clients", "blocked_clients") == WORKERS.to_string()
                })
                .unwrap();
                self.put_elements(producer);
            }
            await_standstill(cluster);
            drop(closed);
            threads.into_iter().map(|it| it.join().unwrap()).collect()
        })
    }

    fn node(self) -> u32 {
        if self.path == Path::Proxied {
            OUTSIDE
        } else {
            MEMBER
        }
    }

    fn size_of(self, number: usize) -> usize {
        match (number + 1) * self.bytes <= DATA_BYTES {
            true => self.bytes,
            false => SHORT_BYTES,
        }
    }

    fn put_elements(self, producer: &mut Client) {
        for number in 0..WORKERS {
            let mut element = format!("{MARK}{number:02}");
            element += &"x".repeat(self.size_of(number) - element.len());
            let words = words_of(self.taker.put, number);
            let words = words.iter().map(|word| word.replace('@', &element));
            let reply = producer.call(words).unwrap();
            assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
        }
    }

    /// Returns the number of the element in a reply, which must have all of it.
    fn number_in(self, reply: &[u8]) -> usize {
        let head = String::from_utf8_lossy(&reply[..reply.len().min(HEAD_BYTES)]);
        let (_, rest) = head.split_once(MARK).unwrap_or_else(|| panic!("{head}"));
        let number = rest[..2].parse().unwrap();
        assert!(reply.len() > self.size_of(number), "{head}");
        number
    }

    fn send(self, cluster: &Cluster, number: usize) -> Worker {
        let mut words = words_of(self.taker.take, number);
        if self.form == Form::Script {
            let key = words.iter().find(|it| it.starts_with("jobs")).unwrap();
            let call = ["EVAL", "return redis.call(unpack(ARGV))", "1", key].map(String::from);
            words.splice(..0, call);
        }
        if self.path == Path::Http {
            let mut http = Http::connect(cluster.http_address(MEMBER));
            let (line, body) = match self.form {
                Form::Multi => ("POST /multi-exec", serde_json::to_vec(&[words])),
                _ => ("POST /", serde_json::to_vec(&words)),
            };
            http.send(line, &[], &body.unwrap());
            return Worker::Http(http);
        }
        let requests = match self.form {
            Form::Multi => vec![request(["MULTI"]), request(words), request(["EXEC"])],
            _ => vec![request(words)],
        };
        let mut client = cluster.connect(self.node()).unwrap();
        client.send(&requests.concat()).unwrap();
        let replies = requests.len();
        Worker::Resp { client, replies }
    }
}

impl Worker {
    /// Returns the last reply.
    fn read(self) -> Vec<u8> {
        match self {
            Self::Resp {
                mut client,
                replies,
            } => {
                (1..replies).for_each(|_| drop(client.read().unwrap()));
                client.read_raw().unwrap()
            }
            Self::Http(mut http) => http.read().body,
        }
    }
}

fn words_of(line: &str, number: usize) -> Vec<String> {
    let line = line.replace('#', &number.to_string());
    line.split(' ').map(String::from).collect()
}

/// Waits until the member's data stays the same across a write through each node.
fn await_standstill(cluster: &Cluster) {
    let (mut nodes, mut last) = ([MEMBER, OUTSIDE].map(|it| cluster.lines(it)), String::new());
    wait_until("no more is taken", || {
        (nodes.iter_mut()).for_each(|node| assert_eq!(node.call("SET fence x"), "+OK"));
        let used = nodes[0].info("memory", "used_memory_dataset");
        std::mem::replace(&mut last, used.clone()) == used
    })
    .unwrap();
}
