//! A cluster uploads to a target that misbehaves, beside a copy of itself and another database.
//!
//! 1. What is called safe restores to the model, by moment and by wall time, until it is pruned.
//!    After damage, the status has a full check period to withdraw the moments that are lost.
//! 2. A restore without a warning is never wrong.
//! 3. Once the faults end, the present becomes safe.
//!
//! Time is simulated, and the seed decides the names of objects and the order of threads.

mod cluster;
mod restores;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bailiwick_harness::seeds::seeds;

use super::*;
use crate::audit::StreamAudit;
use crate::layout::{FORKS, OWNER};
use crate::upload::IDLE_REST;
use crate::upload::seeded::seed_uploads;
use cluster::{ModelCluster, ModelTime};

const GROUPS: usize = 3;
const NODES: usize = 3;
const FEW_SEEDS: u64 = 16;
const DAY_MS: i64 = 86_400_000;
/// One for each episode of a run.
const STEPS_MS: [i64; 6] = [1000, 7000, 90_000, 3_600_000, DAY_MS, 365 * DAY_MS];
/// What has to occur, or the runs prove little.
const CASES: [&str; 26] = [
    "refused request",
    "throttled request",
    "lost answer",
    "lost object",
    "truncated object",
    "reported loss",
    "loss found by an audit",
    "promise that outlasts damage",
    "rival",
    "takeover by a copy",
    "fork",
    "reference",
    "other database refused",
    "two uploaders",
    "pruned object",
    "rest",
    "step forwards",
    "step backwards",
    "upgrade",
    "restore that meets damage",
    "restore that warns",
    "clean restore",
    "clean restore after damage",
    "true time",
    "true time during an error",
    "time after a lasting step",
];

/// A moment that was called safe for all groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Promise {
    at: Moment,
    true_ms: i64,
    is_clock_wrong: bool,
    users: u32,
}

struct Simulation {
    random: fastrand::Rng,
    objects: Arc<MemoryStore>,
    is_remote: bool,
    shares_heads: bool,
    time: ModelTime,
    steps_ms: Vec<i64>,
    /// True from a step until all uploads have recorded its correction.
    is_clock_wrong: bool,
    /// The version of the users.
    users: u32,
    cluster: ModelCluster,
    copy: Option<ModelCluster>,
    stopped_copies: Vec<(Moment, ModelCluster)>,
    stranger: Option<ModelCluster>,
    rounds: Vec<Moment>,
    /// The end of the first full check period after the last damage.
    checked_since: Option<Moment>,
    pruned_until: Moment,
    has_damaged: bool,
    damaged_at: Moment,
    has_lost_heads: bool,
    /// Objects whose damage no listing shows without their former size.
    shortened: BTreeSet<String>,
    promises: BTreeSet<Promise>,
    stream_promises: BTreeSet<(Moment, usize)>,
    cases: BTreeSet<&'static str>,
    events: Vec<String>,
}

#[test]
fn what_is_called_safe_restores_and_a_restore_without_warnings_is_never_wrong() {
    let (seeds, mut cases) = (seeds(FEW_SEEDS, 500), BTreeMap::<_, u32>::new());
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        let mut simulation = Simulation::new(seed);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| simulation.run())) {
            println!("SIMULATION_FIRST_SEED={seed} SIMULATION_SEEDS=1");
            simulation.describe();
            failed.push((seed, panic.downcast::<String>().unwrap_or_default()));
        }
        simulation
            .cases
            .iter()
            .for_each(|it| *cases.entry(*it).or_default() += 1);
    }
    println!("runs with each case: {cases:?}");
    assert!(failed.is_empty(), "seeds {failed:?}");
    if seeds.end - seeds.start >= FEW_SEEDS {
        assert_eq!(CASES.iter().find(|it| !cases.contains_key(**it)), None);
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let [first, second] = [153; 2].map(|seed| {
        let mut simulation = Simulation::new(seed);
        simulation.run();
        let objects = simulation.objects.0.lock().clone();
        (simulation.events, simulation.cases, objects)
    });
    assert_eq!(first, second);
}

#[test]
fn a_copy_that_takes_some_groups_shows_without_a_fork() {
    for loses_heads in [false, true] {
        let mut it = Simulation::new(2);
        it.write_all();
        it.await_safety();
        let mut copy = ModelCluster::new(1, 1000, [(); NODES].map(|()| it.store()));
        copy.groups.clone_from(&it.cluster.groups);
        // Node 1 uploads group 1.
        it.cluster.nodes[1].store.faults.lock().rate = 1;
        it.copy = Some(copy);
        if loses_heads {
            it.objects
                .0
                .lock()
                .retain(|name, _| !name.starts_with("group-1"));
        }
        for _ in 0..12 {
            it.busy_round();
        }
        let catalog = it.catalog();
        assert_eq!(catalog.forks, []);
        // Where the stream was lost, the copy has uploaded its past, too.
        assert_eq!(catalog.mixture(it.rounds[0]).is_some(), loses_heads);
        assert!(catalog.mixture(*it.rounds.last().unwrap()).is_some());
    }
}

impl Simulation {
    fn new(seed: u64) -> Self {
        seed_uploads(seed);
        let (mut random, objects) = (fastrand::Rng::with_seed(seed), Arc::default());
        let (is_remote, is_old) = (random.u8(..4) > 0, seed.is_multiple_of(4));
        let stores = [(); NODES].map(|()| store_of(&objects, is_remote, &mut random));
        Self {
            random,
            objects,
            is_remote,
            shares_heads: !is_old,
            time: ModelTime {
                level: if is_old { Level::V7 } else { Level::CURRENT },
                true_ms: 1_800_000_000_000,
                jumped_ms: 0,
                errors_ms: [0; GROUPS],
                lags_ms: [0, 0, if seed % 4 == 1 { 30 * DAY_MS } else { 0 }],
            },
            steps_ms: Vec::new(),
            is_clock_wrong: false,
            users: 0,
            cluster: ModelCluster::new(1, 1, stores),
            copy: None,
            stopped_copies: Vec::new(),
            stranger: None,
            rounds: Vec::new(),
            checked_since: Some(Moment(0)),
            pruned_until: Moment(0),
            has_damaged: false,
            damaged_at: Moment(0),
            has_lost_heads: false,
            shortened: BTreeSet::new(),
            promises: BTreeSet::new(),
            stream_promises: BTreeSet::new(),
            cases: BTreeSet::new(),
            events: Vec::new(),
        }
    }

    fn run(&mut self) {
        self.write_all();
        self.await_safety();
        let mut steps_ms = STEPS_MS;
        self.random.shuffle(&mut steps_ms);
        for step_ms in steps_ms {
            self.episode(step_ms);
            self.recover();
            match self.random.u8(..5) {
                // An upload knows the size of an inherited object only after a scan.
                0 => {
                    self.scan();
                    self.damage(Some(1));
                }
                1 | 2 if self.shares_heads => self.rest(),
                1 => {
                    self.shares_heads = true;
                    self.note("upgrade", ());
                }
                _ => {}
            }
            self.set_clocks([0; GROUPS]);
            self.recover();
        }
    }

    /// Half a minute of faults.
    fn episode(&mut self, step_ms: i64) {
        let (is_lossy, step_at) = (self.random.u8(..3) == 0, self.random.u32(..30));
        let (undo_at, rate) = (step_at + self.pick([2, 10, 30]), self.pick([0, 30, 100]));
        self.note("fault rate", rate);
        self.cluster.set_fault_rate(rate);
        self.start_second_writer();
        for second in 0..30 {
            if second == step_at {
                self.step_clocks(step_ms);
            } else if second == undo_at {
                self.set_clocks([0; GROUPS]);
            }
            self.disturb(is_lossy, rate);
            self.busy_round();
            if self.random.u8(..5) == 0 {
                self.check_any_moment();
            }
        }
        self.stopped_copies
            .extend(self.copy.take().map(|it| (self.time.now(), it)));
        self.stranger = None;
    }

    fn disturb(&mut self, is_lossy: bool, rate: u64) {
        let (id, node) = (self.random.usize(..GROUPS), self.random.usize(..NODES));
        match self.random.u8(..100) {
            0..5 => {
                self.note("restart", node);
                self.cluster.restart(node);
            }
            5..12 => {
                self.note("failover", (id, node));
                self.cluster.hand_over(id, node);
            }
            12..17 => {
                self.note("upload", (id, node));
                self.cluster.nodes[node].start_upload(id);
            }
            17..20 => {
                self.note("trimmed log", id);
                let log = &mut self.cluster.groups[id].log;
                log.trimmed = log.entries.len() as u64 - 1;
            }
            20..22 => self.restart_all(id),
            22..24 => {
                self.note("outage", node);
                self.cluster.nodes[node].store.faults.lock().rate = 1;
            }
            24..26 => {
                self.note("outage of all", ());
                self.cluster.set_fault_rate(1);
            }
            26..34 => {
                self.note("fault rate", rate);
                self.cluster.set_fault_rate(rate);
            }
            34..38 => self.users += 1,
            38..48 => self.prune(node),
            48..58 => self.scan(),
            58..66 if is_lossy => self.damage(None),
            66..69 if is_lossy => self.damage(Some(usize::MAX)),
            _ => {}
        }
    }

    fn restart_all(&mut self, id: usize) {
        let kind = self.pick(["shutdown", "crash", "power cut", "recovered group"]);
        self.note(kind, id);
        match kind {
            "shutdown" => drop(self.round(Duration::ZERO, true)),
            "crash" => {}
            _ => self.cluster.groups[id].lose_entries(self.time.now()),
        }
        self.cluster.boot += u64::from(kind != "recovered group");
        (0..NODES).for_each(|it| self.cluster.restart(it));
    }

    fn start_second_writer(&mut self) {
        let (boot, stores) = (
            1000 + self.rounds.len() as u64,
            [(); NODES].map(|()| self.store()),
        );
        match self.random.u8(..4) {
            0 => {
                self.note("copy", boot);
                let copy = self.copy.insert(ModelCluster::new(1, boot, stores));
                copy.groups.clone_from(&self.cluster.groups);
            }
            1 => {
                self.note("other database", boot);
                let stranger = self.stranger.insert(ModelCluster::new(2, boot, stores));
                (0..GROUPS).for_each(|id| stranger.write(id, &self.time, &mut self.random));
            }
            _ => {}
        }
    }

    fn step_clocks(&mut self, size_ms: i64) {
        let (case, step_ms) = self.pick([("step forwards", size_ms), ("step backwards", -size_ms)]);
        let groups = match self.time.level >= Level::V8 {
            true => self.pick([[1, 1, 1], [1, 1, 1], [1, 0, 0], [0, 1, 1]]),
            false => [1; GROUPS],
        };
        self.count(case);
        self.steps_ms.push(step_ms);
        self.set_clocks(groups.map(|it| it * step_ms));
    }

    fn set_clocks(&mut self, errors_ms: [i64; GROUPS]) {
        if std::mem::replace(&mut self.time.errors_ms, errors_ms) != errors_ms {
            self.note("clock errors", errors_ms);
            self.is_clock_wrong = true;
            if self.time.level < Level::V8 {
                self.time.jumped_ms = self.time.jumped_ms.max(errors_ms[0]);
            }
            self.write_all();
        }
    }

    /// Removes some objects, or this many bytes of each.
    fn damage(&mut self, cut_bytes: Option<usize>) {
        let kind = self.pick([
            "log/",
            "parts/",
            "snapshots/",
            "users/",
            "/head",
            "heads/",
            OWNER,
            "group-1",
            "",
        ]);
        // A target that has lost everything is free for another database.
        let spares_heads = self.stranger.is_some();
        let (rate, mut random, mut hit) = (self.pick([1, 2, 6]), self.random.fork(), Vec::new());
        self.objects.0.lock().retain(|name, content| {
            // Removing a fork acknowledges it, and a damaged owner is left to the operator.
            let is_spared =
                match cut_bytes {
                    None => name.starts_with(FORKS),
                    Some(_) => name == OWNER,
                } || spares_heads && name.starts_with("group-2") && name.ends_with("head");
            if is_spared || !name.contains(kind) || random.u8(..rate) > 0 {
                return true;
            }
            hit.push(name.clone());
            content.truncate(content.len().saturating_sub(cut_bytes.unwrap_or(0)));
            cut_bytes.is_some()
        });
        if !hit.is_empty() {
            self.has_lost_heads |= hit.iter().any(|it| it.contains("head"));
            (self.has_damaged, self.checked_since) = (true, None);
            self.damaged_at = self.time.now();
            if cut_bytes == Some(1) {
                let unread = hit.iter().filter(|it| !it.contains("head"));
                self.shortened.extend(unread.cloned());
            }
            self.note(
                cut_bytes.map_or("lost object", |_| "truncated object"),
                (cut_bytes, kind, rate, hit),
            );
        }
    }

    fn prune(&mut self, node: usize) {
        let node = &self.cluster.nodes[node];
        let now = node.uploads.values().filter_map(Upload::safe).min();
        let now = now.filter(|_| !node.uploads.values().any(Upload::has_rival));
        // The threads of a catalog that fails make a varying number of requests.
        let rate = std::mem::take(&mut node.store.faults.lock().rate);
        let catalog = Catalog::read(std::slice::from_ref(&node.repository));
        node.store.faults.lock().rate = rate;
        let (Some(now), Ok(catalog)) = (now, catalog) else {
            return;
        };
        let (limit, before) = (catalog.older_than(KEEP, now), self.objects.0.lock().len());
        assert!(limit <= now.before(KEEP));
        node.writer.prune(&catalog);
        let live = Vec::from_iter((0..GROUPS as u32).map(StreamId::Group));
        let outcome = retention::prune(&catalog, &live, limit);
        self.pruned_until = self.pruned_until.max(limit);
        self.promises.retain(|it| it.at >= limit);
        self.stream_promises.retain(|it| it.0 >= limit);
        if self.objects.0.lock().len() < before {
            self.note("pruned object", (limit, outcome));
        }
    }

    fn rest(&mut self) {
        for _ in 0..self.pick([2, 10]) {
            self.round(IDLE_REST, false);
            self.time.true_ms += 1000;
            if self.cluster.uploads().all(|it| it.1.is_settled()) {
                self.note("rest", ());
                self.time.true_ms += IDLE_REST.as_millis() as i64 - 1000;
            }
            self.disturb(true, 0);
            self.check_any_moment();
        }
    }

    /// Ends the faults, lets a full check period pass if there was damage, and checks.
    fn recover(&mut self) {
        self.note("recovery", ());
        self.cluster.set_fault_rate(0);
        self.await_safety();
        let has_new_damage = self.checked_since.is_none();
        if has_new_damage {
            self.scan();
            self.busy_round();
            self.checked_since = Some(self.time.now());
        }
        self.await_safety();
        let intact_since = self.audit();
        if has_new_damage {
            self.withdraw_promises(intact_since);
        }
        self.check_promises();
    }

    /// The first moment that the status claims for each group, on a node that remembers no audit.
    fn audit(&mut self) -> [Moment; GROUPS] {
        let store = store_of(
            &self.objects,
            self.is_remote,
            &mut fastrand::Rng::with_seed(0),
        );
        let repository = Repository::on(store, "test", None);
        std::array::from_fn(|id| {
            let audit = StreamAudit::default().repeat(&repository, StreamId::Group(id as u32));
            let audit = audit.unwrap();
            self.note("audit", (id, &audit));
            if let Some(loss) = audit.loss(self.pruned_until.max(self.time.now().before(KEEP))) {
                assert!(self.has_damaged, "{loss}");
                self.count("loss found by an audit");
            }
            audit.intact_since().unwrap_or(Moment::END)
        })
    }

    /// Keeps what the status still claims after damage, and all that it has promised since its check.
    fn withdraw_promises(&mut self, intact_since: [Moment; GROUPS]) {
        let checked = self.checked_since.unwrap();
        self.shortened
            .retain(|it| self.objects.0.lock().contains_key(it));
        let floor = match self.stopped_copies.last() {
            _ if !self.shortened.is_empty() => checked,
            // A copy may have filled the loss with its own past.
            Some(copy) if self.cases.contains("takeover by a copy") => copy.0,
            _ => Moment(0),
        };
        let first = intact_since.map(|it| it.max(floor).min(checked));
        self.stream_promises.retain(|it| it.0 >= first[it.1]);
        for mut promise in std::mem::take(&mut self.promises) {
            // The record of its clocks was in the heads.
            promise.is_clock_wrong |= self.has_lost_heads && promise.at < checked;
            if first.iter().all(|it| promise.at >= *it) {
                self.promises.insert(promise);
            }
        }
        if self
            .promises
            .first()
            .is_some_and(|it| it.at < self.damaged_at)
        {
            self.count("promise that outlasts damage");
        }
    }

    fn await_safety(&mut self) {
        assert!(
            (0..120).any(|_| self.busy_round()),
            "the backup does not recover"
        );
    }

    fn scan(&mut self) {
        self.note("scan", ());
        self.cluster
            .nodes
            .iter()
            .for_each(cluster::ClusterMember::scan);
    }

    fn write_all(&mut self) {
        self.time.true_ms += 1;
        (0..GROUPS).for_each(|id| self.cluster.write(id, &self.time, &mut self.random));
    }

    /// A second with writes, of which the last group gets few, and then a round.
    fn busy_round(&mut self) -> bool {
        for _ in 0..4 {
            let id = self.pick([0, 0, 0, 1, 1, 1, 1, 2]);
            self.time.true_ms += 250;
            match (self.random.u8(..3), &mut self.copy) {
                (0, _) => self.cluster.write(id, &self.time, &mut self.random),
                (1, Some(copy)) => copy.write(id, &self.time, &mut self.random),
                _ => {}
            }
        }
        self.round(Duration::ZERO, false)
    }

    /// True if all uploads call the present safe.
    fn round(&mut self, rest: Duration, is_final: bool) -> bool {
        let (at, users, rest) = (
            self.time.now(),
            users_of(self.users),
            self.shares_heads.then_some(rest),
        );
        let promise = Promise {
            at,
            true_ms: self.time.true_ms,
            is_clock_wrong: self.is_clock_wrong,
            users: self.users,
        };
        self.rounds.push(at);
        self.cluster.round(&mut self.time, &users, rest, is_final);
        if let Some(copy) = &mut self.copy {
            copy.round(&mut self.time, &users, rest, false);
            for (_, upload) in copy.uploads() {
                self.cases.extend(upload.has_rival().then_some("rival"));
                self.cases
                    .extend(upload.safe().map(|_| "takeover by a copy"));
            }
        }
        if let Some(stranger) = &mut self.stranger {
            let errors = stranger.round(&mut self.time, &users, rest, false);
            assert_eq!(errors.len(), GROUPS, "another database is let in");
            self.count("other database refused");
        }
        self.note_status(promise);
        let is_safe = self.cluster.uploads().all(|it| it.1.safe() >= Some(at));
        self.is_clock_wrong &= !is_safe || self.time.errors_ms != [0; GROUPS];
        is_safe
    }

    fn note_status(&mut self, promise: Promise) {
        let first = self
            .checked_since
            .unwrap_or(self.damaged_at)
            .max(self.pruned_until);
        let mut current = BTreeSet::new();
        for (&id, upload) in self.cluster.uploads() {
            assert!(
                self.has_damaged || upload.loss().is_none(),
                "{:?}",
                upload.loss()
            );
            self.cases.extend(upload.loss().map(|_| "reported loss"));
            if let Some(safe) = upload.safe().filter(|it| *it >= first) {
                self.stream_promises.insert((safe, id));
                if safe >= promise.at && !current.insert(id) {
                    self.cases.insert("two uploaders");
                }
            }
        }
        self.promises
            .extend((current.len() == GROUPS).then_some(promise));
        for node in &self.cluster.nodes {
            self.cases
                .extend(node.store.faults.lock().injected.drain(..));
        }
    }

    fn store(&mut self) -> Arc<FailingStore> {
        store_of(&self.objects, self.is_remote, &mut self.random)
    }

    fn pick<T: Copy, const N: usize>(&mut self, all: [T; N]) -> T {
        all[self.random.usize(..N)]
    }

    fn count(&mut self, case: &'static str) {
        self.cases.insert(case);
    }

    fn note(&mut self, case: &'static str, details: impl std::fmt::Debug) {
        self.count(case);
        self.events
            .push(format!("{} {case} {details:?}", self.time.now().0));
    }

    fn describe(&self) {
        for (name, content) in self.objects.0.lock().iter() {
            println!("object {name} {}", content.len());
        }
        println!("{}\n{} failure", self.events.join("\n"), self.time.now().0);
        for (id, it) in self.cluster.uploads() {
            println!(
                "upload {id}: {:?} {:?} {:?}",
                it.safe(),
                it.written_head(),
                it.damage()
            );
        }
        let catalog = Catalog::read(&[Repository::on(self.objects.clone(), "test", None)]);
        for it in catalog.iter().flat_map(|it| it.streams.values().flatten()) {
            println!("generation {}: {:?} {:?}", it.folder, it.damage, it.head);
        }
    }
}

fn store_of(
    objects: &Arc<MemoryStore>,
    is_remote: bool,
    random: &mut fastrand::Rng,
) -> Arc<FailingStore> {
    let store = FailingStore {
        objects: objects.clone(),
        is_remote,
        faults: Mutex::default(),
    };
    store.faults.lock().seed = random.u64(..);
    Arc::new(store)
}

fn users_of(version: u32) -> Users {
    Users::from([("app".to_owned(), version.to_string())])
}
