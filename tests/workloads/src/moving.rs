//! A prefix that moves between regions while clients use its keys and leaders die.
//!
//! Besides many keys that are not written, there are a few that clients on all nodes read and
//! write. In each round the prefix is ordered to another region's group, and during the move the
//! leader of the source or the destination group is killed, or both, each at a random moment.
//! Afterwards everything runs again, and the following must hold:
//!
//! * every history is linearizable, final reads through each node included: no acknowledged write
//!   is lost or done twice, and no two groups ever served a key at the same time;
//! * all keys exist, each once, with their values;
//! * all nodes report the same owner, the one that was ordered last, at the same epoch;
//! * no client was told of a failure, unless its node was killed: for the others a move only causes
//!   a wait.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::{Address, Client, Value, request};
use bailiwick_harness::regions::World;
use fastrand::Rng;

use crate::history::{History, Operation, Outcome};
use crate::{linearizability, registers};

/// Number of requests in one pipeline when keys are filled in and counted.
const PIPELINE: usize = 500;

/// Maximum time from an order to a kill.
const KILL_WITHIN_MS: u64 = 400;

/// Time for which clients run before the first order and after the last.
const QUIET: Duration = Duration::from_millis(300);

/// Longer than a node lets any command wait, so that the node reports the failure.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Time between attempts to reach a node that is down.
const RECONNECT: Duration = Duration::from_millis(20);

/// Parameters of a run.
#[derive(Clone, Debug)]
pub struct MovePlan {
    /// Seed of the random numbers; the machine's timing differs all the same.
    pub seed: u64,
    /// The prefix that moves. It must not exist yet.
    pub prefix: String,
    /// Number of keys that are not written meanwhile.
    pub keys: usize,
    /// Successive regions of the prefix; it begins in the first.
    pub route: Vec<String>,
    /// True if leaders are killed.
    pub kills: bool,
}

/// Statistics of a run.
#[derive(Clone, Debug, Default)]
pub struct MoveSummary {
    /// Number of clients' operations that were answered.
    pub answered: usize,
    /// Number of operations with an unknown outcome.
    pub unknown: usize,
    /// Number of leaders killed.
    pub kills: usize,
    /// Duration of each move, from its order until all nodes knew the new owner.
    pub moves: Vec<Duration>,
}

/// A failure that a client saw.
#[derive(Debug)]
struct Complaint {
    node: u32,
    /// True if the connection broke, or the node was just starting.
    is_lost: bool,
    text: String,
}

/// A client that stays with one node, and uses the keys that all clients share.
struct Worker<'p> {
    node: u32,
    address: Address,
    prefix: &'p str,
    started: Instant,
    history: History,
    complaints: Vec<Complaint>,
}

impl Worker<'_> {
    fn run(&mut self, over: &AtomicBool, mut rng: Rng) -> Result<()> {
        let mut connection = None;
        while !over.load(Ordering::Acquire) {
            let Some(mut client) = connection.take().or_else(|| self.connect().ok()) else {
                thread::sleep(RECONNECT);
                continue;
            };
            let (key, operation) = registers::draw(self.prefix, &mut rng);
            connection = self
                .operate(&mut client, &key, &operation)?
                .then_some(client);
            thread::sleep(Duration::from_micros(rng.u64(..4000)));
        }
        Ok(())
    }

    fn read_all(&mut self) -> Result<()> {
        let mut client = self.connect()?;
        for name in registers::names() {
            let is_answered = self.operate(
                &mut client,
                &format!("{}{name}", self.prefix),
                &Operation::Get,
            )?;
            ensure!(is_answered, "at the end: {:?}", self.complaints.last());
        }
        Ok(())
    }

    fn connect(&self) -> Result<Client> {
        let mut client = Client::connect(&self.address)?;
        client.set_timeout(TIMEOUT)?;
        Ok(client)
    }

    /// Returns false after a failure.
    fn operate(&mut self, client: &mut Client, key: &str, operation: &Operation) -> Result<bool> {
        let now = || self.started.elapsed().as_micros() as u64;
        let begun = self.history.begin(self.node, key, operation.clone(), now());
        let answer = client.call(registers::words(key, operation));
        let is_lost = match &answer {
            Ok(Value::Error(text)) if text.starts_with("LOADING") => {
                self.history.finish(begun, Outcome::Refused, now());
                true
            }
            Ok(Value::Error(_)) => false,
            Ok(value) => {
                let reply = registers::reply(operation, value)?;
                self.history.finish(begun, Outcome::Answered(reply), now());
                return Ok(true);
            }
            Err(error) => error.downcast_ref().map(io::Error::kind) != Some(ErrorKind::WouldBlock),
        };
        let (node, text) = (self.node, format!("at {} us, {key}: {answer:?}", now()));
        self.complaints.push(Complaint {
            node,
            is_lost,
            text,
        });
        Ok(false)
    }
}

/// Runs a plan.
///
/// # Errors
/// A check fails; the error names the seed.
pub fn run(world: &mut World, plan: &MovePlan) -> Result<MoveSummary> {
    println!("moving: seed {}", plan.seed);
    run_seeded(world, plan).with_context(|| format!("seed {}", plan.seed))
}

fn run_seeded(world: &mut World, plan: &MovePlan) -> Result<MoveSummary> {
    let (first, rest) = plan
        .route
        .split_first()
        .context("a route has a beginning")?;
    let near = world.node_in(first);
    order(world, near, &["CREATE", &plan.prefix, "GROUP", first])?;
    world.wait_for_owner(&plan.prefix, first)?;
    fill(world, near, plan)?;
    let started = Instant::now();
    let over = &AtomicBool::new(false);
    let mut rng = Rng::with_seed(plan.seed);
    let mut workers: Vec<Worker> = world
        .cluster
        .nodes()
        .map(|node| Worker {
            node,
            address: Address::Tcp(world.cluster.address(node)),
            prefix: &plan.prefix,
            started,
            history: History::default(),
            complaints: Vec::new(),
        })
        .collect();
    let mut summary = MoveSummary::default();
    let mut killed = BTreeSet::new();
    thread::scope(|scope| {
        let working: Vec<_> = workers
            .iter_mut()
            .map(|worker| {
                let rng = rng.fork();
                scope.spawn(move || worker.run(over, rng))
            })
            .collect();
        thread::sleep(QUIET);
        // Nodes die with the thread that started them, so this thread restarts them.
        let moved = move_around(
            world,
            plan,
            (first, rest),
            &mut rng,
            &mut killed,
            &mut summary,
        );
        thread::sleep(QUIET);
        over.store(true, Ordering::Release);
        for worker in working {
            worker.join().expect("it returns errors")?;
        }
        moved
    })?;
    let mut history = History::default();
    for mut worker in workers {
        check_complaints(&worker.complaints, &killed)?;
        worker.read_all()?;
        history.merge(worker.history);
    }
    check_keys(world, plan)?;
    linearizability::check(&history)?;
    check_owner(world, plan)?;
    for record in history.records() {
        match record.outcome {
            Outcome::Unknown => summary.unknown += 1,
            _ => summary.answered += 1,
        }
    }
    Ok(summary)
}

fn move_around(
    world: &mut World,
    plan: &MovePlan,
    (first, rest): (&String, &[String]),
    rng: &mut Rng,
    killed: &mut BTreeSet<u32>,
    summary: &mut MoveSummary,
) -> Result<()> {
    let mut from = first;
    for to in rest {
        let ordered = Instant::now();
        // Any node accepts the order.
        let nodes: Vec<u32> = world.cluster.nodes().collect();
        let node = nodes[rng.usize(..nodes.len())];
        order(world, node, &["MOVE", &plan.prefix, "GROUP", to])?;
        if plan.kills {
            let victims: &[&String] = match rng.u8(..3) {
                0 => &[from],
                1 => &[to],
                _ => &[from, to],
            };
            for group in victims {
                thread::sleep(Duration::from_millis(rng.u64(..KILL_WITHIN_MS)));
                let leader = world.wait_for_leader(group)?;
                world.cluster.kill(leader)?;
                killed.insert(leader);
                summary.kills += 1;
            }
            thread::sleep(Duration::from_millis(rng.u64(..KILL_WITHIN_MS)));
            world.cluster.heal()?;
        }
        world.wait_for_owner(&plan.prefix, to)?;
        world.wait_until_settled(world.node_in(to), &plan.prefix)?;
        summary.moves.push(ordered.elapsed());
        from = to;
    }
    Ok(())
}

/// Runs an administrative command on a prefix. The answer may get lost with a group's leader, and
/// the order itself may or may not: it is repeated until a node reports that it is done.
fn order(world: &World, node: u32, words: &[&str]) -> Result<()> {
    let words: Vec<&str> = ["PREFIX"].iter().chain(words).copied().collect();
    world.wait_for(&format!("{words:?} is not done"), || {
        let answer = world.cluster.connect(node)?.call(&words)?;
        ensure!(answer == Value::ok(), "{answer:?}");
        Ok(())
    })
}

fn key(plan: &MovePlan, number: usize) -> String {
    format!("{}still:{number}", plan.prefix)
}

fn fill(world: &World, node: u32, plan: &MovePlan) -> Result<()> {
    let mut client = world.cluster.connect(node)?;
    for chunk in (0..plan.keys).collect::<Vec<_>>().chunks(PIPELINE) {
        let mut bytes = Vec::new();
        for number in chunk {
            let (key, value) = (key(plan, *number), number.to_string());
            bytes.extend(request(["SET", &key, &value]));
        }
        client.send(&bytes)?;
        for number in chunk {
            let answer = client.read()?;
            ensure!(answer == Value::ok(), "SET of key {number}: {answer:?}");
        }
    }
    Ok(())
}

/// Checks that only clients whose node was killed have complaints.
fn check_complaints(complaints: &[Complaint], killed: &BTreeSet<u32>) -> Result<()> {
    let is_excused = |complaint: &&Complaint| complaint.is_lost && killed.contains(&complaint.node);
    let unexcused: Vec<String> = complaints
        .iter()
        .filter(|complaint| !is_excused(complaint))
        .map(|it| format!("node {} {}", it.node, it.text))
        .collect();
    ensure!(
        unexcused.is_empty(),
        "{} clients' complaints that nothing excuses, killed were {killed:?}: {}",
        unexcused.len(),
        unexcused
            .iter()
            .take(5)
            .cloned()
            .collect::<Vec<_>>()
            .join("; ")
    );
    Ok(())
}

/// Checks that all keys exist with their values, and that the total number of keys is the same
/// through every region.
fn check_keys(world: &World, plan: &MovePlan) -> Result<()> {
    let last = plan.route.last().context("a route has an end")?;
    let mut client = world.connect(last)?;
    for chunk in (0..plan.keys).collect::<Vec<_>>().chunks(PIPELINE) {
        let gets = chunk
            .iter()
            .map(|number| request(["GET", &key(plan, *number)]));
        client.send(&gets.collect::<Vec<_>>().concat())?;
        for number in chunk {
            let answer = client.read()?;
            let wanted = Value::bytes(number.to_string());
            ensure!(answer == wanted, "{} is {answer:?}", key(plan, *number));
        }
    }
    let listed = count(&mut client, plan)?;
    ensure!(
        listed == plan.keys,
        "{listed} keys are listed, of {}",
        plan.keys
    );
    Ok(())
}

/// Number of unwritten keys that a scan finds, including repetitions.
fn count(client: &mut Client, plan: &MovePlan) -> Result<usize> {
    let pattern = format!("{}still:*", plan.prefix);
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let answer = client.call(["SCAN", &cursor, "MATCH", &pattern, "COUNT", "1000"])?;
        let [next, keys] = answer.list() else {
            anyhow::bail!("SCAN: {answer:?}");
        };
        found.extend(keys.list().iter().map(Value::text));
        cursor = next.text();
        if cursor == "0" {
            break;
        }
    }
    let all = found.len();
    let different = found.into_iter().collect::<BTreeSet<_>>().len();
    ensure!(
        all == different,
        "{} keys were listed twice",
        all - different
    );
    Ok(all)
}

/// Checks that all nodes report the same owner.
fn check_owner(world: &World, plan: &MovePlan) -> Result<()> {
    let mut owners = Vec::new();
    for node in world.cluster.nodes() {
        owners.push(world.owner(node, &plan.prefix)?);
    }
    let is_one = owners.iter().all(|owner| *owner == owners[0]);
    ensure!(is_one, "nodes name different owners: {owners:?}");
    let last = plan.route.last().context("a route has an end")?;
    ensure!(
        owners[0].group == *last,
        "{:?} instead of {last}",
        owners[0]
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_killed_node_excuses_and_only_a_lost_connection() {
        let complaint = |node, is_lost| Complaint {
            node,
            is_lost,
            text: String::new(),
        };
        let killed = BTreeSet::from([1]);
        let check = |node, is_lost| check_complaints(&[complaint(node, is_lost)], &killed).is_ok();
        assert!(check(1, true));
        assert!(!check(2, true));
        assert!(!check(1, false));
        assert!(!check(2, false));
    }
}
