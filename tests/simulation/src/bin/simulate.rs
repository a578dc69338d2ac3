//! Runs a given number of simulated clusters, and stops at the first violation.

use std::panic;
use std::path::PathBuf;
use std::process::exit;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use bailiwick_simulation::cluster::{InjectedBug, Scenario, Summary, run};
use bailiwick_simulation::ring::report::Plan;
use clap::Parser;

/// Runs whole clusters on simulated clocks, networks and disks, one for each seed, and checks what
/// they told their clients. Prints seeds per second; stops at a violation and prints its seed,
/// which reproduces it.
#[derive(Parser)]
struct Arguments {
    /// Number of seeds
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// The first seed; the next ones count up
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Number of groups; with more than one, prefixes move between them
    #[arg(long, default_value_t = 1)]
    groups: u32,
    /// Begin with one node, which the others join; with two groups at least
    #[arg(long, conflicts_with = "bug")]
    joined: bool,
    /// Let nodes begin with builds of different levels, and upgrade them
    #[arg(long, conflicts_with = "joined")]
    mixed_levels: bool,
    /// Give groups rules, and let the planner keep them; with two groups at least
    #[arg(long, conflicts_with_all = ["joined", "mixed_levels", "alone", "open"])]
    planner: bool,
    /// Spread prefixes, move their ranges, and gather them again; with two groups at least
    #[arg(long, conflicts_with_all = ["joined", "mixed_levels", "alone", "open", "planner"])]
    spread: bool,
    /// Give prefixes children by first use, and move those; with two groups at least
    #[arg(long, conflicts_with_all = ["joined", "mixed_levels", "alone", "open", "planner", "spread"])]
    children: bool,
    /// Let clients make transactions across groups: a bank, and lists; with three groups at least
    #[arg(long, conflicts_with_all = ["joined", "mixed_levels", "alone", "open", "planner", "spread"])]
    transactions: bool,
    /// With --transactions: run without fsync always, and cut the power of random sets of nodes
    #[arg(long, requires = "transactions", conflicts_with = "children")]
    power_cuts: bool,
    /// With --transactions: commit pipelines in batches; some seeds have children or power cuts
    #[arg(long, requires = "transactions", conflicts_with_all = ["children", "power_cuts"])]
    batches: bool,
    /// With --transactions: add scripts on large values; seeds vary as with --batches
    #[arg(long, requires = "transactions", conflicts_with_all = ["children", "power_cuts", "batches"])]
    scripts: bool,
    /// With --transactions: make the groups the shards of a node alone, which commit jointly
    #[arg(long, requires = "transactions", conflicts_with_all = ["children", "power_cuts", "batches", "scripts"])]
    shards: bool,
    /// Simulate a node without a cluster
    #[arg(long, conflicts_with_all = ["groups", "joined", "mixed_levels"])]
    alone: bool,
    /// Simulate an open prefix instead of groups
    #[arg(long, conflicts_with_all = ["groups", "joined", "mixed_levels", "alone"])]
    open: bool,
    /// Simulate readers and their leases, around a model of one group
    #[arg(long, conflicts_with_all = ["groups", "joined", "mixed_levels", "alone", "open"])]
    near_reads: bool,
    /// Number of parallel simulations
    #[arg(long, default_value_t = 2)]
    jobs: u64,
    /// Inject this bug, to see it found; some exist in debug builds only
    #[arg(long)]
    bug: Option<String>,
    /// Go on after a violation, unless it is a panic, and list all at the end
    #[arg(long)]
    keep_going: bool,
    /// Measure the ring of a large cluster instead, with the seed of --first
    #[arg(long, conflicts_with_all = ["seeds", "groups", "bug"])]
    ring: bool,
    /// Number of nodes of the ring; experiments with faults take at most 1000
    #[arg(long, requires = "ring", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(8..=1 << 20))]
    nodes: u32,
    /// Parts of the nodes that crash at once, as in 0.25,0.5 [default: the Chord paper's]
    #[arg(long, requires = "ring", value_delimiter = ',', value_parser = |text: &str| up_to(text, 1.0))]
    crash: Vec<f64>,
    /// Joins and departures a second, as in 0.4,5 [default: the Chord paper's]
    #[arg(long, requires = "ring", value_delimiter = ',', value_parser = |text: &str| up_to(text, 1000.0))]
    churn: Vec<f64>,
    /// Write a picture of the ring's figures to this file
    #[arg(long, requires = "ring")]
    svg: Option<PathBuf>,
}

impl Arguments {
    fn scenario(&self) -> Scenario {
        match self {
            Self { alone: true, .. } => Scenario::Alone,
            Self { shards: true, .. } => Scenario::Shards(self.groups.max(3)),
            Self { scripts: true, .. } => Scenario::LargeScripts(self.groups.max(3)),
            Self { batches: true, .. } => Scenario::Batches(self.groups.max(3)),
            Self {
                power_cuts: true, ..
            } => Scenario::PowerCuts(self.groups.max(3)),
            Self { planner: true, .. } => Scenario::Planned(self.groups.max(2)),
            Self {
                children: true,
                transactions: true,
                ..
            } => Scenario::ChildTransactions(self.groups.max(3)),
            Self { children: true, .. } => Scenario::Children(self.groups.max(2)),
            Self { spread: true, .. } => Scenario::Spread(self.groups.max(2)),
            Self {
                transactions: true, ..
            } => Scenario::Transactions(self.groups.max(3)),
            Self { joined: true, .. } => Scenario::Joined(self.groups.max(2)),
            Self {
                mixed_levels: true, ..
            } => Scenario::MixedLevels(self.groups),
            _ => Scenario::Groups(self.groups),
        }
    }
}

fn up_to(text: &str, most: f64) -> Result<f64, String> {
    let number = text.parse().ok().filter(|it| (0.0..=most).contains(it));
    number.ok_or_else(|| format!("expected a number from 0 to {most}"))
}

/// State shared by the threads.
struct Shared {
    next: AtomicU64,
    end: u64,
    done: AtomicU64,
    violations: AtomicU64,
    keep_going: bool,
    scenario: Scenario,
    bug: Option<InjectedBug>,
    total: Mutex<Summary>,
}

impl Shared {
    /// Adds the statistics of a run, and returns those of all so far.
    fn add(&self, summary: &Summary) -> Summary {
        let mut total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        total.add(summary);
        *total
    }
}

std::thread_local! {
    static SEED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

fn main() {
    let arguments = Arguments::parse();
    if arguments.ring {
        return measure_ring(arguments);
    }
    // Panics end the process in this build, so the seed is printed here.
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        before(info);
        eprintln!("seed {}: a panic, see above", SEED.get());
        exit(1);
    }));
    if arguments.open {
        use bailiwick_open_simulator::{Bug, run};
        let run = |seed, bug| run(seed, bug).map_err(|violation| violation.to_string());
        simulate_apart(&arguments, &Bug::ALL, run, "requests acknowledged");
    }
    if arguments.near_reads {
        use bailiwick_simulation::near_reads::{BUGS, run};
        let run = |seed, bug| run(seed, bug).map(|it| it.bounded + it.linearizable);
        simulate_apart(&arguments, &BUGS, run, "reads answered by readers");
    }
    let bug = arguments.bug.as_deref().map(|name| {
        InjectedBug::named(name).unwrap_or_else(|| {
            eprintln!("there is no bug {name}");
            exit(2);
        })
    });
    let shared = Shared {
        next: AtomicU64::new(arguments.first),
        end: arguments.first + arguments.seeds,
        done: AtomicU64::new(0),
        violations: AtomicU64::new(0),
        keep_going: arguments.keep_going,
        scenario: arguments.scenario(),
        bug,
        total: Mutex::default(),
    };
    let start = Instant::now();
    thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(|| work(&shared));
        }
        report(&shared, arguments.seeds, start);
    });
    let violations = shared.violations.load(Ordering::Relaxed);
    let per_second = arguments.seeds as f64 / start.elapsed().as_secs_f64();
    println!(
        "{} seeds, {per_second:.1} a second, {violations} violations: {}",
        arguments.seeds,
        shared.add(&Summary::default())
    );
    exit(i32::from(violations > 0));
}

fn measure_ring(arguments: Arguments) {
    let plan = Plan {
        nodes: arguments.nodes as usize,
        seed: arguments.first,
        crashes: arguments.crash,
        churn: arguments.churn,
    };
    let picture = plan.run();
    if let Some(path) = arguments.svg
        && let Err(error) = std::fs::write(&path, picture)
    {
        eprintln!("cannot write {}: {error}", path.display());
        exit(2);
    }
}

fn work(shared: &Shared) {
    loop {
        let seed = shared.next.fetch_add(1, Ordering::Relaxed);
        if seed >= shared.end {
            return;
        }
        SEED.set(seed);
        match run(seed, shared.scenario, shared.bug) {
            Ok(summary) => drop(shared.add(&summary)),
            Err(violation) => {
                println!("{violation}");
                if !shared.keep_going {
                    exit(1);
                }
                shared.violations.fetch_add(1, Ordering::Relaxed);
            }
        }
        shared.done.fetch_add(1, Ordering::Relaxed);
    }
}

/// Runs a simulator that has bugs of its own, and counts one thing.
fn simulate_apart<B: Copy + Sync + std::fmt::Debug>(
    arguments: &Arguments,
    bugs: &[B],
    run: impl Fn(u64, Option<B>) -> Result<u64, String> + Sync,
    counted: &str,
) -> ! {
    let bug = arguments.bug.as_deref().map(|name| {
        let bug = bugs.iter().copied().find(|it| format!("{it:?}") == name);
        bug.filter(|_| cfg!(debug_assertions)).unwrap_or_else(|| {
            eprintln!("there is no bug {name}; debug builds have {bugs:?}");
            exit(2);
        })
    });
    let (acknowledged, violations) = (AtomicU64::new(0), AtomicU64::new(0));
    let (jobs, start) = (arguments.jobs.max(1), Instant::now());
    let work = &|job: u64| {
        for offset in (job..arguments.seeds).step_by(jobs as usize) {
            SEED.set(arguments.first + offset);
            match run(SEED.get(), bug).inspect_err(|violation| println!("{violation}")) {
                Ok(count) => acknowledged.fetch_add(count, Ordering::Relaxed),
                Err(_) if arguments.keep_going => violations.fetch_add(1, Ordering::Relaxed),
                Err(_) => exit(1),
            };
        }
    };
    thread::scope(|scope| {
        for job in 0..jobs {
            scope.spawn(move || work(job));
        }
    });
    let (seeds, violations) = (arguments.seeds, violations.into_inner());
    let per_second = seeds as f64 / start.elapsed().as_secs_f64();
    println!(
        "{seeds} seeds, {per_second:.1} a second, {violations} violations: {} {counted}",
        acknowledged.into_inner()
    );
    exit(i32::from(violations > 0));
}

/// Prints the progress from time to time.
fn report(shared: &Shared, seeds: u64, start: Instant) {
    let mut said = Instant::now();
    while shared.done.load(Ordering::Relaxed) < seeds {
        thread::sleep(Duration::from_millis(50));
        if said.elapsed() >= Duration::from_secs(10) {
            said = Instant::now();
            let done = shared.done.load(Ordering::Relaxed);
            let per_second = done as f64 / start.elapsed().as_secs_f64();
            println!("{done} of {seeds} seeds, {per_second:.1} a second");
        }
    }
}
