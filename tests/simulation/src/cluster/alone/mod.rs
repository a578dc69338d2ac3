//! A node without a cluster: the real [`LocalOrder`](bailiwick_group::group::LocalOrder) and state,
//! with simulated threads (`process`) and a simulated log (`log`).
//!
//! Its disk fills and stalls, its clock is set, its memory is short, long scripts suspend entries,
//! and it crashes at any point of a commit. Beside what its clients check, the state must be that of
//! the log: after each commit in its index, and in every replay in its digest after each entry.

mod log;
mod process;

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_group::group::{Eviction, Fsync, Shared};
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::state::State;
use bailiwick_workloads::history::Operation;
use fastrand::Rng;

use super::agenda::Event;
use super::case::{Case, SimClient};
use super::client::{Client, STEADY, SingleGroup};
use super::clocks::Clocks;
use super::disk::Disk;
use super::network::Links;
use super::plan::{Plan, SimulatedFault, Weights};
use super::{MS, SECOND, Simulation, requests};
use process::Process;

/// The number of the node.
const NODE: u64 = 1;
/// Time between two rounds of the node's own work.
const ROUND_NS: u64 = 50 * MS;

/// Draws the plan of a seed. It has no nodes of a cluster.
pub(super) fn draw(rng: &mut Rng) -> Plan {
    let mut weight = |most: u32| rng.u32(..=most);
    let weights = Weights {
        crash: weight(4),
        fill: weight(4),
        stall_disk: weight(2),
        clock_jump: weight(2),
        ..Weights::default()
    };
    // The keys of the history never expire, so none of these policies evicts them.
    let policies = [
        Eviction::None,
        Eviction::NearestExpiry,
        Eviction::Random { volatile: true },
        Eviction::LeastRecent { volatile: true },
        Eviction::LeastFrequent { volatile: true },
    ];
    Plan {
        clients: rng.u64(2..8),
        duration_ns: rng.u64(2..5) * SECOND,
        think_ns: rng.u64(5..60) * MS,
        write_ns: rng.u64(1..20) * MS,
        fault_ns: rng.u64(200..900) * MS,
        checkpoint_ns: [150, 500, 2000][rng.usize(..3)] * MS,
        weights,
        fsync: [Fsync::Always, Fsync::Interval][rng.usize(..2)],
        has_slow_scripts: true,
        max_memory_bytes: [0, rng.u64(8..64) << 10][rng.usize(..2)],
        eviction: policies[rng.usize(..policies.len())],
        ..Plan::default()
    }
}

/// The node, whether it runs or not.
pub(super) struct Alone {
    /// Its log is never trimmed, so that it can be replayed from the beginning.
    disk: Disk,
    clocks: Clocks,
    /// Time until which the disk has only its reserve.
    full_until: u64,
    /// Time until which no write ends.
    stalled_until: u64,
    starts: u64,
    running: Option<Process>,
    seen: BTreeMap<u64, i64>,
}

impl Default for Alone {
    fn default() -> Self {
        Self {
            disk: Disk::default(),
            clocks: Clocks::draw(&mut Rng::with_seed(0)),
            full_until: 0,
            stalled_until: 0,
            starts: 0,
            running: None,
            seen: BTreeMap::new(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AloneEvent {
    Start,
    /// The thread that commits continues, if the node is still in this start.
    Turn {
        starts: u64,
    },
    /// Expired keys are removed, and a checkpoint may be written.
    Round,
    Fault,
}

impl Case for Alone {
    type Event = AloneEvent;
    type Services = ();
    type Client = Client;

    fn begin(simulation: &mut Simulation<Self>) {
        for client in 0..simulation.plan.clients as usize {
            simulation.clients.push(Client::new(NODE));
            simulation.agenda.at(2 * MS, Event::Client(client));
        }
        simulation.agenda.own_at(MS, AloneEvent::Start);
        simulation.agenda.own_at(ROUND_NS, AloneEvent::Round);
        simulation.agenda.own_at(100 * MS, AloneEvent::Fault);
    }

    fn happen(simulation: &mut Simulation<Self>, event: AloneEvent) {
        match event {
            AloneEvent::Start => simulation.recover(),
            AloneEvent::Turn { starts } if starts == simulation.case.starts => simulation.commit(),
            AloneEvent::Turn { .. } => {}
            AloneEvent::Round => simulation.do_round(),
            AloneEvent::Fault => simulation.cause_own_fault(),
        }
    }

    fn act(simulation: &mut Simulation<Self>, client: usize) {
        simulation.act(client);
    }

    fn check_end(simulation: &mut Simulation<Self>) {
        (simulation.case.full_until, simulation.case.stalled_until) = (0, 0);
        let is_idle = |simulation: &Simulation<Self>| {
            let mut clients = simulation.clients.iter();
            simulation.case.running.is_some() && clients.all(|it| it.asks_since().is_none())
        };
        simulation.run_until(10 * SECOND, is_idle);
        simulation.demand("a client is not answered", is_idle);
        simulation.replay(State::empty());
        // What was acknowledged must not depend on the process.
        simulation.kill();
        simulation.recover();
        simulation.insist("a write", |simulation| {
            simulation.ask_one(0, STEADY, Operation::Increment);
            Some(0)
        });
        simulation.check_keys(|_| vec![0]);
    }
}

impl SingleGroup for Alone {
    fn is_serving(simulation: &Simulation<Self>, _: u64) -> bool {
        simulation.case.running.is_some()
    }

    fn readable(simulation: &Simulation<Self>, _: u64) -> Option<(Arc<Shared>, u64)> {
        let shared = simulation.case.running.as_ref()?.readable()?;
        Some((shared.clone(), simulation.case.clocks.clock(simulation.now)))
    }

    fn submit(simulation: &mut Simulation<Self>, _: u64, proposal: Box<Proposal>) {
        simulation.enqueue(proposal);
    }

    fn seen(&mut self) -> &mut BTreeMap<u64, i64> {
        &mut self.seen
    }
}

impl Simulation<Alone> {
    fn do_round(&mut self) {
        if !self.faults {
            return;
        }
        self.agenda.own_at(self.now + ROUND_NS, AloneEvent::Round);
        self.enqueue(requests::expiry());
        if self.plan.max_memory_bytes > 0 {
            // These fill the memory, and may be evicted.
            let (key, bytes) = (self.rng.u32(..100), self.rng.usize(..2000));
            let command = format!("SET cache:{key} {} PX 3000", "x".repeat(bytes));
            let words = command.split(' ').map(Vec::from).collect();
            self.enqueue(requests::pipeline(&[words], requests::NOBODY));
        }
        if self.rng.u64(..self.plan.checkpoint_ns) < ROUND_NS {
            self.write_checkpoint();
        }
    }

    fn cause_own_fault(&mut self) {
        if !self.faults {
            return;
        }
        let pause = self.rng.u64(..2 * self.plan.fault_ns);
        self.agenda.own_at(self.now + pause, AloneEvent::Fault);
        let until = self.now + self.cut_for_ns();
        match self.plan.weights.draw(&mut self.rng) {
            Some(SimulatedFault::Crash) => self.kill_soon(),
            Some(SimulatedFault::Fill) => self.case.full_until = until,
            Some(SimulatedFault::StallDisk) => self.case.stalled_until = until,
            Some(SimulatedFault::ClockJump) => {
                self.case.clocks.wall_offset_ms = self.rng.i64(-5000..5000);
            }
            _ => {}
        }
    }
}
