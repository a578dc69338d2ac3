//! A whole cluster in one thread, on a simulated clock, network and disk, all drawn from one seed.
//!
//! Each node has a real [`Member`](bailiwick_group::group::Member) around a real replica and a
//! real state in each of its groups. The threads and files of a node around them are simulated
//! (`node`, `replica`, `disk`), and so are the links (`network`). `plan` decides which faults a
//! seed has, and `faults`, `wipes` and `power` cause them. `checks` contains the invariants of
//! every group, and `queues` those of its memory; the first that is broken is the run's [`Violation`].
//!
//! There are three cases (`case`), which have invariants of their own:
//!
//! * `alone`: a node without a cluster, with the clients of `one_group` (`client`);
//! * `one_group`: many short requests to one group, and nodes whose disks and clocks are faulty;
//! * `several`: prefixes move between groups, with everything that nodes have for that purpose.
//!
//! In both kinds of clusters, nodes may have builds of different `levels`.
//!
//! A run has three parts: faults and clients; the end of all faults, after which everything has to
//! recover; the check of the history. The same seed gives the same run, in any build of the same
//! source.
//!
//! A broken invariant of the code under test panics, which also counts as a violation;
//! [`violation_of`] catches it where panics unwind.
//!
//! Out of scope: races between threads (the steps of a node's thread are atomic, and only events
//! between them are tried), real files and sockets, and the election and log themselves, which have
//! their own simulation.

mod agenda;
mod alone;
mod case;
mod checkpoints;
mod checks;
mod client;
mod clocks;
mod disk;
mod end;
mod faults;
mod injected_bug;
mod levels;
mod mixed;
mod network;
mod node;
mod one_group;
mod orders;
mod outages;
mod plan;
mod power;
mod queues;
mod quiet;
mod replica;
mod requests;
mod retiring;
mod scripts;
mod several;
mod subject;
mod summary;
mod turns;
mod wipes;
mod wiring;

use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bailiwick_replication::{GroupId, Level};
use fastrand::Rng;

pub use injected_bug::InjectedBug;
pub use summary::Summary;

use agenda::{Agenda, Event};
use alone::Alone;
use bailiwick_workloads::history::{Begun, History, Outcome};
use case::{Case, SimClient};
use network::{Links, Network, Site};
use node::Node;
use one_group::OneGroup;
use orders::Order;
use plan::Plan;
use several::Several;

const MS: u64 = 1_000_000;
const SECOND: u64 = 1000 * MS;

/// Time between two checks of a condition that a run waits for.
const LOOK_NS: u64 = 2 * MS;

/// Environment variable that makes runs print their events.
const TELL: &str = "SIMULATION_TELL";

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}: {text}")]
pub struct Violation {
    /// The seed that reproduces it.
    pub seed: u64,
    pub text: String,
}

/// What is simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// A node without a cluster.
    Alone,
    /// A cluster with this many groups.
    Groups(u32),
    /// The same with builds of different levels, which are upgraded meanwhile.
    MixedLevels(u32),
    /// A cluster of several groups that begins with one node, which the others join.
    Joined(u32),
    /// A cluster of several groups with rules, which the planner keeps.
    Planned(u32),
    /// A cluster of several groups, over which prefixes are spread.
    Spread(u32),
    /// A cluster of several groups, in which children get their homes by first use.
    Children(u32),
    /// A cluster of several groups, whose clients make transactions across them.
    Transactions(u32),
    /// The same with children in place of nested prefixes.
    ChildTransactions(u32),
    /// Transactions, moves, ranges and children without `fsync always`, while machines lose power.
    PowerCuts(u32),
    /// Any of the last three, with pipelines that share batches.
    Batches(u32),
    /// The same, with or without batches, and with scripts on large values.
    LargeScripts(u32),
    /// A node alone, whose shards commit pipelines and scripts jointly or in two phases.
    Shards(u32),
}

/// Runs a seed, with or without a bug.
///
/// # Errors
/// An invariant is broken.
pub fn run(seed: u64, scenario: Scenario, bug: Option<InjectedBug>) -> Result<Summary, Violation> {
    use several::plan::{draw, draw_joined, draw_planned, draw_spread, draw_transacting};
    let one_group = |rng: &mut Rng| one_group::plan::draw(rng, bug);
    injected_bug::inject(bug);
    let result = match scenario {
        Scenario::Alone => Simulation::<Alone>::run(seed, alone::draw),
        Scenario::Groups(1) => Simulation::<OneGroup>::run(seed, one_group),
        Scenario::Groups(groups) => {
            Simulation::<Several>::run(seed, |rng| several::plan::draw_moves(rng, groups))
        }
        Scenario::MixedLevels(1) => {
            Simulation::<OneGroup>::run(seed, |rng| levels::mix(one_group(rng), rng))
        }
        Scenario::MixedLevels(groups) => {
            Simulation::<Several>::run(seed, |rng| levels::mix(draw(rng, groups), rng))
        }
        Scenario::Planned(groups) => {
            Simulation::<Several>::run(seed, |rng| draw_planned(rng, groups))
        }
        Scenario::Children(groups) => {
            Simulation::<Several>::run(seed, |rng| several::plan::draw_children(rng, groups))
        }
        Scenario::ChildTransactions(groups) => Simulation::<Several>::run(seed, |rng| {
            several::plan::draw_transacting_children(rng, seed, groups)
        }),
        Scenario::PowerCuts(groups) => Simulation::<Several>::run(seed, |rng| {
            several::plan::draw_power_cuts(rng, seed, groups, bug.is_some())
        }),
        Scenario::Batches(groups) => {
            Simulation::<Several>::run(seed, |rng| several::plan::draw_batches(rng, seed, groups))
        }
        Scenario::LargeScripts(groups) => Simulation::<Several>::run(seed, |rng| {
            several::plan::draw_large_scripts(rng, seed, groups, bug.is_some())
        }),
        Scenario::Shards(groups) => {
            Simulation::<Several>::run(seed, |rng| several::plan::draw_shards(rng, seed, groups))
        }
        Scenario::Spread(groups) => {
            Simulation::<Several>::run(seed, |rng| draw_spread(rng, groups))
        }
        Scenario::Transactions(groups) => Simulation::<Several>::run(seed, |rng| {
            let plan = draw_transacting(rng, seed, groups);
            match bug.is_some() || seed % 10 == 9 {
                true => several::plan::focus(plan, seed),
                false => plan,
            }
        }),
        Scenario::Joined(groups) => {
            Simulation::<Several>::run(seed, |rng| draw_joined(rng, groups))
        }
    };
    injected_bug::inject(None);
    result.map_err(|text| Violation { seed, text })
}

/// Like [`run`], with panics of the code under test as violations, where panics unwind.
///
/// # Errors
/// An invariant is broken.
pub fn violation_of(
    seed: u64,
    scenario: Scenario,
    bug: Option<InjectedBug>,
) -> Result<Summary, Violation> {
    catch_unwind(AssertUnwindSafe(|| run(seed, scenario, bug))).unwrap_or_else(|panic| {
        injected_bug::inject(None);
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let text = format!("a panic: {}", text.unwrap_or_default());
        Err(Violation { seed, text })
    })
}

/// A cluster and everything around it.
struct Simulation<C: Case> {
    plan: Plan,
    rng: Rng,
    now: u64,
    agenda: Agenda<C::Event>,
    nodes: BTreeMap<u64, Node<C::Services>>,
    network: Network,
    clients: Vec<C::Client>,
    orders: Vec<Order>,
    history: History,
    /// Digest of the state after each entry of a group, and the first node that had it.
    digests: HashMap<(GroupId, u64), (u64, u64)>,
    /// The digests of a run with outages, in which an index may be used again.
    outage_digests: BTreeMap<(GroupId, outages::EntryPosition), u64>,
    /// Hash of each entry of a group, and the first node that had it.
    entries: HashMap<(GroupId, u64), (u64, u64)>,
    /// The random number of the newest data directory.
    last_disk: u64,
    faults: bool,
    /// True if a power cut lost writes that may have been acknowledged to clients.
    has_forgotten: bool,
    /// The highest level that any node may take for that of the cluster.
    cluster_level: Level,
    /// The highest level at which a leader has begun the log of each group.
    first_levels: BTreeMap<GroupId, Level>,
    violation: Option<String>,
    is_told: bool,
    counts: Summary,
    case: C,
}

impl<C: Case> Simulation<C> {
    /// Runs the cluster of a plan.
    fn run(seed: u64, draw: impl FnOnce(&mut Rng) -> Plan) -> Result<Summary, String> {
        let mut rng = Rng::with_seed(seed);
        let plan = draw(&mut rng);
        let mut simulation = Self::new(rng, plan);
        simulation.run_until(simulation.plan.duration_ns, |_| false);
        simulation.stop_faults();
        if simulation.violation.is_none() {
            C::check_end(&mut simulation);
            simulation.check_levels_reached();
            simulation.check_retired();
        }
        match simulation.violation.take() {
            None => Ok(simulation.summary()),
            Some(text) => Err(text),
        }
    }

    fn new(rng: Rng, plan: Plan) -> Self {
        let mut simulation = Self {
            rng,
            now: MS,
            agenda: Agenda::default(),
            nodes: BTreeMap::new(),
            network: Network::default(),
            clients: Vec::new(),
            orders: Vec::new(),
            history: History::default(),
            digests: HashMap::new(),
            outage_digests: BTreeMap::new(),
            entries: HashMap::new(),
            last_disk: 1000,
            faults: true,
            has_forgotten: false,
            cluster_level: match plan.levels.is_empty() {
                true => Level::CURRENT,
                false => Level::V6,
            },
            first_levels: BTreeMap::new(),
            violation: None,
            is_told: std::env::var_os(TELL).is_some(),
            counts: Summary::default(),
            case: C::default(),
            plan,
        };
        for id in 1..=simulation.plan.nodes {
            let disk = simulation.new_disk();
            let node = Node::new(id, disk, &simulation.plan, &mut simulation.rng);
            simulation.nodes.insert(id, node);
            simulation.agenda.at(MS, Event::Start(id));
            simulation.agenda.at(MS, Event::Expire(id));
            simulation.agenda.at(MS, Event::Heartbeats(id));
            for b in id + 1..=simulation.plan.nodes {
                simulation.plan_link(2 * MS, network::LinkEvent::Connect { a: id, b });
            }
        }
        C::begin(&mut simulation);
        simulation
    }

    /// The number of a new data directory.
    fn new_disk(&mut self) -> u64 {
        self.last_disk += 1;
        self.last_disk
    }

    fn summary(&self) -> Summary {
        let mut last = BTreeMap::new();
        for (group, index) in self.digests.keys() {
            let last = last.entry(*group).or_insert(0);
            *last = (*index).max(*last);
        }
        let disks = self.nodes.values().flat_map(|node| node.disks.values());
        Summary {
            entries: last.values().sum(),
            transfers: disks.map(|disk| disk.files().received).sum(),
            simulated_ns: self.now,
            ..self.counts
        }
    }

    /// Runs for a given time, or until a condition holds or an invariant is broken.
    fn run_until(&mut self, for_ns: u64, mut holds: impl FnMut(&Self) -> bool) {
        let until = self.now + for_ns;
        let mut looked = 0;
        while self.violation.is_none() {
            if self.now >= looked + LOOK_NS {
                looked = self.now;
                if holds(self) {
                    return;
                }
            }
            let Some((time, event)) = self.agenda.next(until) else {
                break;
            };
            self.now = time;
            self.happen(event);
            self.collect_orders();
        }
        self.now = self.now.max(until);
    }

    fn happen(&mut self, event: Event<C::Event>) {
        match event {
            Event::Turn { node, group } => self.turn(node, group),
            Event::Link(event) => self.link_event(event),
            Event::Client(client) => C::act(self, client),
            Event::Start(node) => self.start(node),
            Event::Resume(node) => self.resume(node),
            Event::MakeRoom(node) => self.set_full(node, false),
            Event::Checkpoint {
                node,
                group,
                starts,
            } => self.begin_checkpoint(node, group, starts),
            Event::Checkpointed {
                node,
                group,
                starts,
            } => self.end_checkpoint(node, group, starts),
            Event::Expire(node) => self.expire(node),
            Event::Heartbeats(node) => self.send_heartbeats(node),
            Event::Fault => self.cause_fault(),
            Event::PowerCut if self.plan.has_outages => self.begin_outage(),
            Event::PowerCut => self.cut_power(),
            Event::Own(event) => C::happen(self, event),
        }
    }

    /// Prints an event for a person who follows one seed.
    fn tell(&self, text: impl FnOnce() -> String) {
        if self.is_told {
            println!("{:>7.1} ms: {}", self.now as f64 / MS as f64, text());
        }
    }

    /// Notes a violation; the first one ends the run.
    fn fail(&mut self, text: String) {
        let at = self.now / MS;
        self.violation.get_or_insert(format!("{text} (at {at} ms)"));
    }

    fn is_awake(&self, node: u64) -> bool {
        let node = &self.nodes[&node];
        node.running.is_some() && node.stalled_until <= self.now
    }

    fn start(&mut self, id: u64) {
        let seed = self.rng.u64(..);
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        if node.running.is_some() {
            return;
        }
        node.stalled_until = 0;
        node.start(&self.plan, self.now, seed);
        let starts = node.starts;
        let groups = node.groups();
        self.tell(|| format!("node {id} starts with replicas of {groups:?}"));
        for group in groups {
            self.begin_replica(id, group, starts);
        }
        C::started(self, id);
    }

    fn crash(&mut self, id: u64) {
        self.tell(|| format!("node {id} crashes"));
        if let Some(node) = self.nodes.get_mut(&id) {
            node.crash(&mut self.rng);
        }
        self.unlink(id);
        self.disconnect(id);
    }

    /// Disconnects the clients of a node that is gone; the outcomes of their requests are unknown.
    fn disconnect(&mut self, node: u64) {
        let clients = self.clients.iter_mut();
        clients
            .filter(|client| client.node() == node)
            .for_each(SimClient::disconnect);
    }

    /// Notes the outcome of an operation. One with an unknown outcome stays open.
    fn finish(&mut self, begun: Begun, outcome: Outcome) {
        if matches!(outcome, Outcome::Answered(_)) {
            self.counts.answered += 1;
        }
        if outcome != Outcome::Unknown {
            self.history.finish(begun, outcome, self.now);
        }
    }
}
