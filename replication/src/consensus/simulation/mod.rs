//! Simulation of a group: real replicas on a simulated clock, network and disk, all drawn from one
//! seed, and checkers for the invariants.
//!
//! The state machine is the list of the entries' numbers. Checked at each step: all nodes apply the
//! same list (*agreement*, which includes that nothing applied anywhere is lost); a read, under the
//! lease or confirmed by a round, sees everything that was applied anywhere when it began (*no
//! stale read*); no backlog exceeds its limit. Checked at the end, when all faults are over: entries are decided again, and every
//! member applies them (*progress*).
//!
//! Faults: delay, cuts of one or both directions, messages in flight that are delivered late or
//! twice across a reconnection, crashes that lose unwritten data, slow and stalled disks, restarts, clocks that
//! run at different speeds, disks that come back in an older state ([`forgetting`]), checkpoints
//! and their transfer, transfers of leadership (also to nodes that cannot lead), changes of
//! members. [`faults`] combines them.
//!
//! Bugs that are injected on purpose show that the checkers can find something.

mod checks;
mod comparisons;
mod disk;
mod distances;
mod faults;
mod forgetting;
mod network;
mod node;
mod outdated;
mod partial;
mod rules;
mod sending;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bailiwick_harness::seeds::seeds;
use bytes::Bytes;
use disk::{Checkpoint, Disk, SEAL, decode, encode, member};
use distances::Distances;
use faults::{Mode, Rates};
use forgetting::Forgotten;
use network::Network;
use node::Node;

use super::injected_bug::{InjectedBug, inject};
use super::*;

const NODES: u64 = 5;
const STEPS: u64 = 6000;
const MS: u64 = 1_000_000;

struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.next() % limit.max(1)
    }

    /// True once in `n` times; never if that is 0.
    fn one_in(&mut self, n: u64) -> bool {
        n > 0 && self.below(n) == 0
    }
}

struct Sim {
    rng: Rng,
    mode: Mode,
    rates: Rates,
    now: u64,
    nodes: BTreeMap<u64, Option<Node>>,
    disks: BTreeMap<u64, Disk>,
    incarnations: BTreeMap<u64, u64>,
    /// Older copies of nodes' directories.
    copies: BTreeMap<u64, disk::Files>,
    forgotten: Forgotten,
    network: Network,
    /// `None` if all nodes are near each other, and no group falls quiet.
    distances: Option<Distances>,
    /// The middle of the see-saw and its ends, and the time of its next tilt.
    see_saw: [u64; 3],
    tilts_at: u64,
    /// Entries that were applied anywhere.
    global: Vec<u64>,
    next_id: u64,
    next_token: u64,
    reads: u64,
    changes: u64,
    faults: bool,
}

impl Sim {
    fn new(seed: u64) -> Sim {
        let mut rng = Rng(seed);
        let mode = Mode::draw(&mut rng);
        let members = match rng.below(3) {
            _ if mode.tilts() => 3,
            0 => 1,
            1 => 3,
            _ => 5,
        };
        Sim::with(rng, mode, members)
    }

    /// Creates a group of the first `members` nodes.
    fn with(mut rng: Rng, mode: Mode, members: u64) -> Sim {
        let (middle, class) = (rng.below(3), rng.below(3));
        let mut sim = Sim {
            see_saw: [0, 1, 2].map(|at| (middle + at) % 3 + 1),
            rng,
            mode,
            rates: mode.rates(),
            now: MS,
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            copies: BTreeMap::new(),
            forgotten: Forgotten::new(mode, class),
            network: Network::default(),
            distances: None,
            tilts_at: 0,
            global: Vec::new(),
            next_id: 1,
            next_token: 1,
            reads: 0,
            changes: 0,
            faults: mode != Mode::Directed,
        };
        let configuration = Configuration {
            id: ConfigurationId(1),
            members: (1..=members).map(member).collect(),
            begins_after: LogIndex::ZERO,
        };
        for node in 1..=NODES {
            let begins_with = if node <= members {
                configuration.clone()
            } else {
                Configuration::default()
            };
            let disk = Disk::default();
            disk.0.lock().meta = Some(Meta::new(begins_with).encode());
            disk.0.lock().unsynced_limit = sim.forgotten.unsynced_limit;
            sim.disks.insert(node, disk);
            sim.start(node);
        }
        sim.link_all();
        sim
    }

    fn step(&mut self) {
        self.now += MS / 2 + self.rng.below(MS);
        if self.faults {
            self.cause_faults();
        }
        self.change_distances();
        let node = 1 + self.rng.below(NODES);
        if self.nodes[&node].is_some() {
            self.step_node(node);
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.step();
        }
        self.faults = false;
        for node in 1..=NODES {
            if self.nodes[&node].is_none() {
                self.start(node);
            }
        }
        self.link_all();
        self.begin_peace();
        let before = self.global.len() as u64;
        for _ in 0..STEPS {
            self.step();
        }
        self.check_progress(before);
        for id in 1..=NODES {
            // A node that is no member, and fetches nothing at present, may not know yet which
            // entries were lost.
            if !self.mode.forgets() || self.node(id).replica.is_member() {
                self.check_agreement(id);
            }
        }
    }
}

/// Runs a seed and returns its violation, if there is one.
fn violation(seed: u64) -> Option<String> {
    let result = catch_unwind(AssertUnwindSafe(|| Sim::new(seed).run()));
    result.err().map(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        text.unwrap_or_else(|| format!("{:?}", panic.downcast_ref::<&str>()))
    })
}

#[test]
fn faults_break_neither_agreement_nor_reads_nor_progress() {
    let (mut reads, mut changes, mut entries) = (0, 0, 0);
    let started = std::time::Instant::now();
    let seeds = seeds(100, 3000);
    for seed in seeds.clone() {
        println!("seed {seed}");
        let mut sim = Sim::new(seed);
        sim.run();
        reads += sim.reads;
        changes += sim.changes;
        entries += sim.global.len();
    }
    let per_second = (seeds.end - seeds.start) as f64 / started.elapsed().as_secs_f64();
    println!("{per_second:.1} seeds/s, {entries} entries, {reads} reads, {changes} changes");
    assert!(reads > 0 && changes > 0 && entries > 0);
}

/// Each bug with the number of seeds within which it must be found: several times the present need,
/// as any change of the replica changes the meaning of a seed. Bugs that take thousands of seeds
/// are in [`rules`].
const BUGS: [(InjectedBug, u64); 12] = [
    (InjectedBug::AcceptedBeforeSync, 1000),
    (InjectedBug::PromiseBeforeSync, 2000),
    (InjectedBug::LeaderNotSynced, 1000),
    (InjectedBug::LeaseWithoutOutgoingHold, 1000),
    (InjectedBug::LeaseWithoutIncomingHold, 1000),
    (InjectedBug::NoBarrier, 200),
    (InjectedBug::NoConfirmation, 1000),
    (InjectedBug::NoWaitAfterRestart, 1000),
    (InjectedBug::NoClamp, 200),
    (InjectedBug::NoSessions, 1000),
    (InjectedBug::StartedWithoutCheckpoint, 200),
    (InjectedBug::NoFlowControl, 200),
];

#[test]
fn the_checkers_find_injected_bugs() {
    for (bug, within) in BUGS {
        let seed = first_seed_that_finds(bug, within);
        println!("{bug:?}: seed {seed}");
    }
}

/// Injects a bug and returns the first seed that finds it, within this many.
fn first_seed_that_finds(bug: InjectedBug, within: u64) -> u64 {
    inject(Some(bug));
    let found = (1..=within).find(|seed| violation(*seed).is_some());
    inject(None);
    found.unwrap_or_else(|| panic!("{bug:?} goes unnoticed for {within} seeds"))
}

/// Prints how many seeds of each mode find each bug, for a person who changes the faults. The
/// variable `SIMULATION_BUG` chooses one bug.
#[test]
#[ignore = "prints a survey, checks nothing"]
fn survey() {
    let chosen = std::env::var("SIMULATION_BUG").unwrap_or_default();
    let rare = [
        InjectedBug::LeadsInQuarantine,
        InjectedBug::RoundNotSynced,
        InjectedBug::EntriesOfEarlierConfiguration,
        InjectedBug::TrustsLogBelowCheckpoint,
    ];
    let bugs = BUGS.into_iter().map(|(bug, _)| bug).chain(rare).map(Some);
    for bug in std::iter::once(None).chain(bugs) {
        if format!("{bug:?}").contains(&chosen) {
            survey_of(bug);
        }
    }
}

fn survey_of(bug: Option<InjectedBug>) {
    let mut found: BTreeMap<String, (u64, u64, String)> = BTreeMap::new();
    inject(bug);
    for seed in seeds(300, 3000) {
        if let Some(text) = violation(seed) {
            let mode = format!("{:?}", Mode::draw(&mut Rng(seed)));
            found.entry(mode).or_insert((seed, 0, text)).1 += 1;
        }
    }
    inject(None);
    println!("{bug:?}");
    for (mode, (seed, count, text)) in found {
        println!("    {mode}: {count}, first {seed}: {text}");
    }
}
