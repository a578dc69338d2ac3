//! Transactions across the groups of three regions, while nodes and network fail and a prefix moves.
//!
//! Clients on every node do the jobs of a [`Workload`], which judges their replies. Each fault hits the
//! leader of some region's group, just after a move was ordered. After each fault the move has to end,
//! and the clients have to make progress. At the end, all keys have to be readable, so none is locked.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, ensure};
use bailiwick_harness::client::{Address, Client, Value, request};
use bailiwick_harness::regions::{Layout, World};
use fastrand::Rng;

use super::load::{RECONNECT, connect};
use super::{ChaosPlan, Clock, Fault, nemesis};
use crate::moving::order;
use crate::transacting::{Job, Line, Request, Tally, Workload};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
const MOVING: &str = "moving:";
const HOMES: [&str; 4] = ["eu:", "us:", "ap:", MOVING];

/// Number of clients, which are spread over the nodes.
const CLIENTS: usize = 9;
/// Number of jobs that have to be done before each fault, and after the last.
const JOBS_BETWEEN: u64 = 50;

/// Faults that need small disks, or that are about the root group.
const LEFT_OUT: [Fault; 4] = [
    Fault::FullDisk,
    Fault::FullDisks,
    Fault::Transfer,
    Fault::Replace,
];

/// Parameters of a run.
#[derive(Clone, Debug)]
pub struct AcrossPlan {
    /// Seed of the random numbers; the machine's timing differs all the same.
    pub seed: u64,
    /// Number of nodes in each region.
    pub nodes_each: u32,
    /// They are made in this order, again and again.
    pub faults: Vec<Fault>,
    /// The run ends after so many faults, and not before so much time.
    pub least: (usize, Duration),
    /// Maximum duration of one fault.
    pub fault: Duration,
    /// Time for which a node lets a command wait, in milliseconds.
    pub request_timeout_ms: Option<u64>,
}

impl AcrossPlan {
    /// A plan with the faults and times of one for a single group.
    #[must_use]
    pub fn like(plan: &ChaosPlan) -> Self {
        let mut faults = plan.faults.clone();
        faults.retain(|it| !LEFT_OUT.contains(it));
        Rng::with_seed(plan.seed).shuffle(&mut faults);
        Self {
            seed: plan.seed,
            nodes_each: plan.nodes,
            faults,
            least: (1, plan.duration),
            fault: plan.fault,
            request_timeout_ms: plan.request_timeout_ms,
        }
    }
}

/// What the threads of a run share.
struct Shared {
    workload: Mutex<Workload>,
    clock: Clock,
    is_over: AtomicBool,
}

/// Runs a plan on a new cluster.
///
/// # Errors
/// A check fails; the error names the seed.
pub fn run(plan: &AcrossPlan) -> Result<Tally> {
    run_seeded(plan).with_context(|| format!("seed {}", plan.seed))
}

fn run_seeded(plan: &AcrossPlan) -> Result<Tally> {
    ensure!(
        !plan.faults.is_empty(),
        "transactions have none of these faults"
    );
    let mut layout = Layout::three(plan.nodes_each).owning(MOVING, REGIONS[0]);
    if let Some(timeout_ms) = plan.request_timeout_ms {
        layout = layout.with("--request-timeout", &timeout_ms.to_string());
    }
    let mut world = World::start(&layout)?;
    let mut rng = Rng::with_seed(plan.seed);
    let shared = &Shared {
        workload: Mutex::new(Workload::new(&HOMES, &mut rng)),
        clock: Clock(Instant::now()),
        is_over: AtomicBool::new(false),
    };
    let nodes: Vec<u32> = world.cluster.nodes().collect();
    thread::scope(|scope| {
        let spawn = |number: usize| {
            let address = Address::Tcp(world.cluster.address(nodes[number % nodes.len()]));
            let rng = rng.fork();
            scope.spawn(move || shared.work(number, &address, rng))
        };
        let clients: Vec<_> = (0..CLIENTS).map(spawn).collect();
        // Nodes die with the thread that started them, so this thread restarts them.
        let hurt = hurt(plan, &mut world, shared, &mut rng);
        shared.is_over.store(true, Ordering::Release);
        for client in clients {
            client.join().expect("it returns errors")?;
        }
        hurt
    })?;
    shared.read_all(&world)?;
    let workload = shared.workload();
    workload.check().map_err(Error::msg)?;
    Ok(workload.tally)
}

fn hurt(plan: &AcrossPlan, world: &mut World, shared: &Shared, rng: &mut Rng) -> Result<()> {
    for (round, fault) in plan.faults.iter().cycle().enumerate() {
        let before = shared.workload().tally.done;
        let has_failed = || shared.is_over.load(Ordering::Acquire);
        // Each job has a deadline of its own, so the speed of the machine does not matter.
        for expected in before + 1..=before + JOBS_BETWEEN {
            world.wait_for("clients make no progress", || {
                let tally = shared.workload().tally;
                ensure!(tally.done >= expected || has_failed(), "{tally:?}");
                Ok(())
            })?;
        }
        if has_failed() || round >= plan.least.0 && shared.clock.0.elapsed() >= plan.least.1 {
            break;
        }
        let (region, to) = (REGIONS[rng.usize(..3)], REGIONS[(round + 1) % 3]);
        let leader = world.wait_for_leader(region)?;
        let others: Vec<u32> = world.cluster.nodes().filter(|it| *it != leader).collect();
        let other = others[rng.usize(..others.len())];
        let at_ms = shared.clock.now() / 1000;
        println!("{at_ms:>7} ms: {fault:?}, leader {leader}, other {other}, move to {to}");
        nemesis::save(&world.cluster, leader)?;
        order(world, other, &["MOVE", MOVING, "GROUP", to])?;
        nemesis::pause(rng, 0, 50);
        let made = nemesis::make(*fault, &mut world.cluster, leader, other);
        made.with_context(|| format!("making {fault:?}"))?;
        nemesis::pause(rng, 100, plan.fault.as_millis() as u64);
        world.cluster.heal()?;
        world.wait_for_owner(MOVING, to)?;
        world.wait_until_settled(world.node_in(to), MOVING)?;
    }
    Ok(())
}

impl Shared {
    fn workload(&self) -> MutexGuard<'_, Workload> {
        self.workload.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does one client's jobs until the run is over. A wrong reply ends it.
    fn work(&self, number: usize, address: &Address, mut rng: Rng) -> Result<()> {
        let mut connection = None;
        while !self.is_over.load(Ordering::Acquire) {
            let Some(mut client) = connection.take().or_else(|| connect_loaded(address)) else {
                thread::sleep(RECONNECT);
                continue;
            };
            let job = self.workload().begin(number, &mut rng, self.clock.now());
            let is_usable = self.carry_out(job, &mut client);
            let is_usable = is_usable.inspect_err(|_| self.is_over.store(true, Ordering::Release));
            connection = is_usable?.then_some(client);
            thread::sleep(Duration::from_micros(rng.u64(..10_000)));
        }
        Ok(())
    }

    /// Returns false if the connection has broken, which leaves the outcome unknown.
    fn carry_out(&self, job: Job, client: &mut Client) -> Result<bool> {
        let mut next = Some(job);
        while let Some(job) = next {
            let Ok(reply) = send(&job.request, client) else {
                return Ok(false);
            };
            let now = self.clock.now();
            let concluded = self.workload().conclude(job, &reply, now);
            next = concluded.map_err(Error::msg)?;
        }
        Ok(true)
    }

    fn read_all(&self, world: &World) -> Result<()> {
        let mut wrong = Ok(true);
        world.wait_for("the keys cannot be read at the end", || {
            let mut client = world.connect(REGIONS[0])?;
            let jobs = self.workload().begin_last(self.clock.now());
            let expected = self.workload().tally.done + jobs.len() as u64;
            for job in jobs {
                wrong = self.carry_out(job, &mut client);
                if wrong.is_err() {
                    return Ok(());
                }
            }
            let tally = self.workload().tally;
            ensure!(tally.done == expected, "{tally:?}");
            Ok(())
        })?;
        wrong.map(drop)
    }
}

/// Connects to a node that has loaded its data. One that has not could refuse a MULTI, and then run the
/// commands behind it one by one.
fn connect_loaded(address: &Address) -> Option<Client> {
    let mut client = connect(address)?;
    let reply = client.run("GET absent").ok()?;
    (!reply.text().starts_with("LOADING")).then_some(client)
}

fn send(sent: &Request, client: &mut Client) -> Result<Value> {
    let is_error = |it: &&Value| matches!(it, Value::Error(_));
    match sent {
        Request::Command(line) => client.call(line),
        Request::Watch(keys, reads) => {
            let watch = [&["WATCH".to_owned()][..], keys].concat();
            let replies = pipeline(client, watch, reads, None)?;
            match replies.iter().find(is_error) {
                Some(error) => client.run("UNWATCH").map(|_| error.clone()),
                None => Ok(Value::List(replies[1..].to_vec())),
            }
        }
        Request::Exec(lines) => {
            let (multi, exec) = (vec!["MULTI".to_owned()], vec!["EXEC".to_owned()]);
            let replies = pipeline(client, multi, lines, Some(exec))?;
            // If a command was not queued, its error says why EXEC is refused.
            let reply = replies.iter().find(is_error).or(replies.last());
            reply.cloned().context("a pipeline has replies")
        }
    }
}

fn pipeline(
    client: &mut Client,
    first: Line,
    lines: &[Line],
    last: Option<Line>,
) -> Result<Vec<Value>> {
    let all = std::iter::once(&first).chain(lines).chain(&last);
    let requests: Vec<Vec<u8>> = all.map(request).collect();
    client.send(&requests.concat())?;
    requests.iter().map(|_| client.read()).collect()
}
