//! The plan of a seed, made before the run: the groups, their nodes, and the kinds and rates of
//! faults.
//!
//! Each seed has only some of the faults, each at its own rate: a run in which everything breaks
//! all the time never reaches unusual states. Each case of the simulation draws its own plans.

use bailiwick_group::group::{Eviction, Fsync};
use bailiwick_replication::Level;
use bailiwick_transaction::Optimizations;
use fastrand::Rng;

use super::injected_bug::InjectedBug;

/// The parameters of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    /// Number of all nodes.
    pub(super) nodes: u64,
    /// The initial nodes of each group, by its number; the root group is the first one.
    pub(super) groups: Vec<Vec<u64>>,
    /// True if node 1 founds the cluster alone, and the others join it.
    pub(super) joins: bool,
    /// Number of regions, over which the planner spreads the groups; 0 if there is no planner.
    pub(super) regions: u64,
    /// True if operators also spread prefixes, and move their ranges.
    pub(super) spreads: bool,
    /// True if operators give prefixes children instead of nesting them.
    pub(super) has_children: bool,
    pub(super) clients: u64,
    /// Number of additional clients that only push elements and wait for them.
    pub(super) waiting_clients: u64,
    /// True if pushes and crashes are aimed at blocked clients.
    pub(super) has_ambushes: bool,
    /// Number of clients that make transactions across groups.
    pub(super) transacting_clients: u64,
    /// One in about this many decisions of such transactions has a mishap; 0 for none.
    pub(super) mishap_one_in: u32,
    /// True if these clients also send pipelines.
    pub(super) has_batches: bool,
    /// Those that the coordinators of transactions use.
    pub(super) optimizations: Optimizations,
    /// True if some are scripts on large values, or list keys. That needs level 8, too.
    pub(super) has_stocks: bool,
    /// Duration of faults and operators' orders, in nanoseconds.
    pub(super) duration_ns: u64,
    /// Maximum pause of a client between two requests, in nanoseconds.
    pub(super) think_ns: u64,
    /// Clients act for this long, and then hardly at all for twice as long; 0 if they always act.
    pub(super) lull_ns: u64,
    /// True if prefixes move in batches. All are small here, so few then move in chunks.
    pub(super) batches_prefixes: bool,
    /// Maximum delay of a message, in nanoseconds.
    pub(super) delay_ns: u64,
    /// Further delay of every message, in nanoseconds, which makes entries overlap.
    pub(super) distance_ns: u64,
    /// Maximum duration of a write, in nanoseconds; a few take much longer.
    pub(super) write_ns: u64,
    /// Average time between faults, in nanoseconds.
    pub(super) fault_ns: u64,
    /// Average time between operators' orders about prefixes, in nanoseconds.
    pub(super) operate_ns: u64,
    /// Time between two checkpoints of a group replica, in nanoseconds.
    pub(super) checkpoint_ns: u64,
    /// One in this many steps of a thread is followed by a pause.
    pub(super) pause_one_in: u64,
    /// Weights of the faults.
    pub(super) weights: Weights,
    /// The node whose wall clock jumps by hours. The others are always a majority.
    pub(super) bad_clock: Option<u64>,
    /// True if any number of wall clocks are stepped, by a second to a year.
    pub(super) steps_all_clocks: bool,
    /// The policy for syncing writes.
    pub(super) fsync: Fsync,
    /// Time at which all machines lose power, in nanoseconds; 0 for never. Most seeds never reach
    /// it.
    pub(super) power_cut_at: u64,
    /// True if some sources stay frozen for seconds after their destinations have committed.
    pub(super) stalls_departures: bool,
    /// True if power cuts recur from then on, and each hits a random set of machines.
    pub(super) has_outages: bool,
    /// True if messages that were in flight when a link broke may arrive later, or twice.
    pub(super) late_messages: bool,
    /// True if values are so long that a checkpoint takes several pieces.
    pub(super) long_values: bool,
    /// One in this many commits is held up while its source gets another leader; 0 for none.
    pub(super) held_up_one_in: u32,
    /// True if some directories are given forged or old records.
    pub(super) forges: bool,
    /// True if clients remove all keys now and then.
    pub(super) flushes: bool,
    /// Number of additional keys in each home, so that copying takes several chunks.
    pub(super) ballast: u32,
    /// True if queues have limits that the few bytes of a run can reach.
    pub(super) small_queues: bool,
    /// The level of each node's first build; empty if all have the current one.
    pub(super) levels: Vec<Level>,
    /// True if clients send some of their operations as scripts, which may be long.
    pub(super) has_slow_scripts: bool,
    /// The limit on the memory of a node that runs alone; 0 for none.
    pub(super) max_memory_bytes: u64,
    pub(super) eviction: Eviction,
    pub(super) injected: Option<InjectedBug>,
}

/// Draws [`Plan::distance_ns`], without using up numbers of the stream.
pub(super) fn draw_distance(rng: &Rng) -> u64 {
    [0, 2, 6][rng.clone().fork().usize(..3)] * super::MS
}

/// Draws [`Plan::lull_ns`], without using up numbers of the stream.
pub(super) fn draw_lull(rng: &Rng) -> u64 {
    [0, 0, 0, 500][rng.clone().fork().fork().usize(..4)] * super::MS
}

/// Relative frequency of each kind of fault.
#[derive(Clone, Debug, Default)]
pub(super) struct Weights {
    pub(super) crash: u32,
    pub(super) cut: u32,
    pub(super) partition: u32,
    pub(super) reconnect: u32,
    pub(super) stall: u32,
    pub(super) fill: u32,
    pub(super) stall_disk: u32,
    pub(super) change: u32,
    pub(super) transfer: u32,
    pub(super) wipe: u32,
    pub(super) clock_jump: u32,
    pub(super) upgrade: u32,
}

/// The kinds of faults.
#[derive(Clone, Copy, Debug)]
pub(super) enum SimulatedFault {
    Crash,
    Cut,
    Partition,
    Reconnect,
    Stall,
    Fill,
    StallDisk,
    Change,
    Transfer,
    Wipe,
    ClockJump,
    Upgrade,
}

impl Weights {
    /// Draws the next fault; `None` if all weights are 0.
    pub(super) fn draw(&self, rng: &mut Rng) -> Option<SimulatedFault> {
        let kinds = [
            (self.crash, SimulatedFault::Crash),
            (self.cut, SimulatedFault::Cut),
            (self.partition, SimulatedFault::Partition),
            (self.reconnect, SimulatedFault::Reconnect),
            (self.stall, SimulatedFault::Stall),
            (self.fill, SimulatedFault::Fill),
            (self.stall_disk, SimulatedFault::StallDisk),
            (self.change, SimulatedFault::Change),
            (self.transfer, SimulatedFault::Transfer),
            (self.wipe, SimulatedFault::Wipe),
            (self.clock_jump, SimulatedFault::ClockJump),
            (self.upgrade, SimulatedFault::Upgrade),
        ];
        let total: u32 = kinds.iter().map(|(weight, _)| weight).sum();
        let mut at = rng.u32(..total.max(1));
        for (weight, kind) in kinds {
            if at < weight {
                return Some(kind);
            }
            at -= weight;
        }
        None
    }
}
