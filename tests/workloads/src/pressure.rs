//! A node or a group within the bounds that the manual gives for memory and disk, under one trouble
//! after the other.
//!
//! Clients overwrite keys all the time, with values whose size changes from round to round. Each
//! round adds one trouble. The run fails if a process ends or has ever had more memory than its
//! bound, if writes do not resume by themselves after a trouble, or if an acknowledged write is lost.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};
use bailiwick_harness::client::{Address, Client, Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::disk::Disk;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Directory, Launch, Server, directory};

const MB: u64 = 1 << 20;
/// Their number shares no factor with that of the troubles, so each meets each.
const VALUE_BYTES: [usize; 7] = [300, 4000, 30_000, 700, 200_000, 100, 9000];
const PIPELINE_BYTES: usize = 256 << 10;
const SLOW_READERS: usize = 100;
/// Time after a trouble within which every node must take writes again.
const RECOVERY: Duration = Duration::from_secs(120);

/// The size and the length of a run.
pub struct PressurePlan {
    pub seed: u64,
    /// 1 for a node without a cluster.
    pub nodes: u32,
    pub maxmemory_mb: u32,
    pub rounds: usize,
    /// Duration of each trouble.
    pub round: Duration,
    /// Highest rate of writes.
    pub write_mb_per_s: u64,
}

/// What a run has seen.
#[derive(Debug)]
pub struct PressureSummary {
    pub written_mb: u64,
    /// The highest resident memory of any node, and its bound.
    pub peak_mb: (u64, u64),
    pub longest_recovery: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Trouble {
    /// Clients ask for much, and read nothing.
    SlowReaders,
    /// A short request names a large value two thousand times.
    HugeReplies,
    Saves,
    /// A process is suspended.
    Stall,
    /// Another program fills the disk of one node, or of all.
    FullDisk,
}

const TROUBLES: [Trouble; 5] = [
    Trouble::SlowReaders,
    Trouble::HugeReplies,
    Trouble::Saves,
    Trouble::Stall,
    Trouble::FullDisk,
];

enum Subject {
    Alone(
        Server,
        Disk,
        #[expect(dead_code, reason = "it is removed when dropped")] Directory,
    ),
    Group(Cluster),
}

/// What the writers share with the rounds.
#[derive(Default)]
struct WriteLoad {
    value_bytes: AtomicUsize,
    written_bytes: AtomicU64,
    /// Increments of a key that is never evicted.
    sent: AtomicU64,
    acknowledged: AtomicU64,
    is_over: AtomicBool,
}

/// Runs the plan; `None` if this process may not mount disks.
///
/// # Errors
/// A bound or a promise was broken.
pub fn run(plan: &PressurePlan) -> Result<Option<PressureSummary>> {
    let Some(subject) = Subject::start(plan)? else {
        return Ok(None);
    };
    let addresses: Vec<Address> = (1..=plan.nodes).map(|it| subject.address(it)).collect();
    let pid = |address| Lines::connect(address).info("server", "process_id").parse();
    let pids: Vec<i32> = addresses.iter().map(pid).collect::<Result<_, _>>()?;
    let large = vec![b'x'; MB as usize];
    Client::connect(&addresses[0])?.call([b"SET", &b"large"[..], &large])?;
    let load = WriteLoad::default();
    load.value_bytes.store(VALUE_BYTES[0], Ordering::Relaxed);
    let summary = thread::scope(|scope| {
        for (number, address) in (0..).zip(&addresses) {
            let (load, seed) = (&load, plan.seed.wrapping_add(number));
            scope.spawn(move || write(plan, address, load, seed));
        }
        let summary = rounds(plan, &subject, (&addresses, &pids), &load);
        load.is_over.store(true, Ordering::Relaxed);
        summary
    });
    let summary = summary.with_context(|| subject.output())?;
    let count = Client::connect(&addresses[0])?.run("GET count")?.text();
    let possible = load.acknowledged.into_inner()..=load.sent.into_inner();
    ensure!(
        possible.contains(&count.parse()?),
        "counted {count}, not {possible:?}"
    );
    if let Subject::Group(cluster) = &subject {
        cluster.wait_for_agreement()?;
    }
    Ok(Some(summary))
}

fn rounds(
    plan: &PressurePlan,
    subject: &Subject,
    (addresses, pids): (&[Address], &[i32]),
    load: &WriteLoad,
) -> Result<PressureSummary> {
    let mut random = fastrand::Rng::with_seed(plan.seed);
    let mut summary = PressureSummary {
        written_mb: 0,
        peak_mb: (0, u64::from(plan.maxmemory_mb) * 3 / 2 + 256),
        longest_recovery: Duration::ZERO,
    };
    for round in 0..plan.rounds {
        let trouble = TROUBLES[round % TROUBLES.len()];
        let value_bytes = VALUE_BYTES[round % VALUE_BYTES.len()];
        load.value_bytes.store(value_bytes, Ordering::Relaxed);
        let victim = random.usize(..addresses.len());
        let until = Instant::now() + plan.round;
        match trouble {
            Trouble::SlowReaders => read_slowly(&addresses[victim], until)?,
            Trouble::HugeReplies => {
                let words = ["MGET"].into_iter().chain(["large"; 2000]);
                repeat(addresses, &request(words), until);
            }
            Trouble::Saves => repeat(addresses, &request(["BGSAVE"]), until),
            Trouble::Stall => {
                signal(pids[victim], libc::SIGSTOP)?;
                thread::sleep(plan.round);
                signal(pids[victim], libc::SIGCONT)?;
            }
            Trouble::FullDisk => {
                let (all, victim) = (random.bool(), victim as u32 + 1);
                let nodes = (1..=plan.nodes).filter(|node| all || *node == victim);
                let disks: Vec<&Disk> = nodes.filter_map(|node| subject.disk(node)).collect();
                disks.iter().try_for_each(|disk| disk.fill())?;
                thread::sleep(plan.round);
                disks.iter().try_for_each(|disk| disk.empty())?;
            }
        }
        let ended = Instant::now();
        let peaks = || {
            pids.iter()
                .map(|pid| peak_mb(*pid))
                .collect::<Result<Vec<_>>>()
        };
        for address in addresses {
            while !takes_writes(address) {
                peaks()?;
                ensure!(
                    ended.elapsed() < RECOVERY,
                    "{address:?} takes no writes after {trouble:?}"
                );
                thread::sleep(Duration::from_millis(50));
            }
        }
        let (recovery, peaks) = (ended.elapsed(), peaks()?);
        summary.longest_recovery = summary.longest_recovery.max(recovery);
        summary.written_mb = load.written_bytes.load(Ordering::Relaxed) / MB;
        summary.peak_mb.0 = peaks.iter().copied().max().unwrap_or(0);
        println!(
            "round {round}: {trouble:?}, values of {value_bytes} bytes; writes after {recovery:.1?}; \
             {} MB written; peaks {peaks:?} MB",
            summary.written_mb
        );
        let (peak, bound) = summary.peak_mb;
        ensure!(peak <= bound, "a node took {peak} MB, more than {bound}");
    }
    Ok(summary)
}

/// Overwrites random keys, twice as many as there is room for. Errors are left to the rounds.
fn write(plan: &PressurePlan, address: &Address, load: &WriteLoad, seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let share = plan.write_mb_per_s * MB / u64::from(plan.nodes);
    let interval = Duration::from_secs_f64(PIPELINE_BYTES as f64 / share as f64);
    // Random bytes, so that no compression helps the disk.
    let noise: Vec<u8> = (0..2 * PIPELINE_BYTES).map(|_| random.u8(..)).collect();
    let mut client = None;
    while !load.is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        let value_bytes = load.value_bytes.load(Ordering::Relaxed);
        let keys = 2 * u64::from(plan.maxmemory_mb) * MB / value_bytes as u64;
        let count = PIPELINE_BYTES / (value_bytes + 200);
        let mut pipeline = request(["INCR", "count"]);
        for _ in 0..count {
            let key = format!("key:{}", random.u64(..keys));
            let value = &noise[random.usize(..PIPELINE_BYTES)..][..value_bytes];
            pipeline.extend(request([b"SET", key.as_bytes(), value, b"EX", b"100000"]));
        }
        client = client.or_else(|| Client::connect(address).ok());
        load.sent.fetch_add(1, Ordering::Relaxed);
        client.take_if(|client| exchange(client, &pipeline, (count, value_bytes), load).is_err());
        thread::sleep(interval.saturating_sub(began.elapsed()));
    }
}

fn exchange(
    client: &mut Client,
    pipeline: &[u8],
    (count, value_bytes): (usize, usize),
    load: &WriteLoad,
) -> Result<()> {
    client.send(pipeline)?;
    if client.read()?.as_integer().is_some() {
        load.acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    for _ in 0..count {
        if client.read()? == Value::ok() {
            load.written_bytes
                .fetch_add(value_bytes as u64, Ordering::Relaxed);
        }
    }
    Ok(())
}

fn read_slowly(address: &Address, until: Instant) -> Result<()> {
    let requests = request(["GET", "large"]).repeat(200);
    let mut clients = Vec::new();
    for _ in 0..SLOW_READERS {
        let mut client = Client::connect(address)?;
        // The node may disconnect it.
        let _ = client.send(&requests);
        clients.push(client);
    }
    thread::sleep(until.saturating_duration_since(Instant::now()));
    Ok(())
}

/// Sends a request to each node once a second, and reads none of the replies.
fn repeat(addresses: &[Address], request: &[u8], until: Instant) {
    while Instant::now() < until {
        let clients = addresses.iter().filter_map(|it| Client::connect(it).ok());
        let mut clients: Vec<Client> = clients.collect();
        clients.retain_mut(|client| client.send(request).is_ok());
        thread::sleep(Duration::from_secs(1));
    }
}

fn takes_writes(address: &Address) -> bool {
    let reply = Client::connect(address).and_then(|mut client| client.run("SET probe 1"));
    reply.is_ok_and(|reply| reply == Value::ok())
}

fn signal(pid: i32, signal: i32) -> Result<()> {
    // SAFETY: a plain system call, for a child that has not been waited for.
    ensure!(
        unsafe { libc::kill(pid, signal) } == 0,
        "process {pid} has ended"
    );
    Ok(())
}

/// Returns the highest resident memory that a process has ever had.
fn peak_mb(pid: i32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let Some(line) = status.lines().find_map(|line| line.strip_prefix("VmHWM:")) else {
        bail!("process {pid} has ended");
    };
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? >> 10)
}

impl Subject {
    fn start(plan: &PressurePlan) -> Result<Option<Self>> {
        let (limit, disk_mb) = (
            format!("{}mb", plan.maxmemory_mb),
            3 * plan.maxmemory_mb + 200,
        );
        let arguments = ["--maxmemory", &limit, "--maxmemory-policy", "volatile-lru"];
        if plan.nodes > 1 {
            let mut options = Options::direct(plan.nodes);
            options.arguments = arguments.map(str::to_owned).to_vec();
            (options.on_small_disk, options.disk_mb) = ((1..=plan.nodes).collect(), disk_mb);
            let cluster = Cluster::start(&options)?;
            return Ok(cluster.disk(1).is_some().then_some(Self::Group(cluster)));
        }
        let mount = directory()?;
        let Some(disk) = Disk::mount(mount.path(), disk_mb)? else {
            return Ok(None);
        };
        let launch = Launch::bailiwick()?.args(arguments).through(disk.through());
        let server = launch.data(&mount.path().join("data")).start()?;
        Ok(Some(Self::Alone(server, disk, mount)))
    }

    fn address(&self, node: u32) -> Address {
        match self {
            Self::Alone(server, ..) => server.address().clone(),
            Self::Group(cluster) => Address::Tcp(cluster.address(node)),
        }
    }

    fn disk(&self, node: u32) -> Option<&Disk> {
        match self {
            Self::Alone(_, disk, _) => Some(disk),
            Self::Group(cluster) => cluster.disk(node),
        }
    }

    /// Returns the last lines of each node's log.
    fn output(&self) -> String {
        let outputs = match self {
            Self::Alone(server, ..) => vec![server.output()],
            Self::Group(cluster) => cluster.nodes().map(|it| cluster.output(it)).collect(),
        };
        let tails = outputs.iter().map(|output| {
            let lines: Vec<&str> = output.lines().collect();
            lines[lines.len().saturating_sub(25)..].join("\n")
        });
        tails.collect::<Vec<_>>().join("\n\n")
    }
}
