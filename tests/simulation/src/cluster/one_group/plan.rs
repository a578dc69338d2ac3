//! The plans for clusters with one group.

use bailiwick_group::group::Fsync;
use fastrand::Rng;

use crate::cluster::injected_bug::InjectedBug;
use crate::cluster::plan::{Plan, Weights, draw_distance, draw_lull};
use crate::cluster::{MS, SECOND};

/// Draws the plan of a seed.
pub(in crate::cluster) fn draw(rng: &mut Rng, injected: Option<InjectedBug>) -> Plan {
    let (founders, spares) = match rng.u32(..8) {
        0 => (1, 2),
        1 => (2, 1),
        2 | 3 => (3, rng.u64(..2)),
        4 | 5 => (3, 0),
        _ => (5, 0),
    };
    let mut weight = |most: u32| if rng.bool() { rng.u32(1..=most) } else { 0 };
    let weights = Weights {
        crash: weight(8),
        cut: weight(8),
        partition: weight(4),
        reconnect: weight(4),
        stall: weight(4),
        fill: weight(3),
        change: weight(4),
        transfer: weight(4),
        wipe: weight(3),
        clock_jump: weight(2),
        stall_disk: weight(4),
        upgrade: 0,
    };
    let is_steady = founders >= 3 && weights.change == 0 && weights.wipe == 0;
    let nodes = founders + spares;
    // A separate random stream keeps the meaning of existing seeds.
    let mut power = rng.clone();
    power.u64(..);
    let long_values = rng.u32(..24) == 0;
    let is_unbounded = injected == Some(InjectedBug::UnboundedQueues);
    Plan {
        fsync: [Fsync::Always, Fsync::Interval, Fsync::Never][power.usize(..3)],
        power_cut_at: if injected.is_none() {
            power.u64(..12) * SECOND
        } else {
            0
        },
        nodes,
        groups: vec![(1..=founders).collect()],
        steps_all_clocks: injected.is_none() && weights.clock_jump > 0 && power.bool(),
        bad_clock: is_steady.then_some(1 + u64::from(weights.clock_jump)),
        clients: nodes * rng.u64(1..=3),
        duration_ns: rng.u64(3..7) * SECOND,
        think_ns: rng.u64(5..80) * MS,
        delay_ns: [1, 2, 5, 12][rng.usize(..4)] * MS,
        distance_ns: draw_distance(rng),
        lull_ns: draw_lull(rng),
        write_ns: rng.u64(1..5) * MS,
        fault_ns: rng.u64(60..500) * MS,
        checkpoint_ns: [150, 500, 2000][rng.usize(..3)] * MS,
        pause_one_in: [20, 100, 100_000][rng.usize(..3)],
        weights,
        late_messages: rng.u32(..3) == 0,
        long_values,
        small_queues: is_unbounded || !long_values && rng.u32(..3) == 0,
        injected,
        ..Plan::default()
    }
}
