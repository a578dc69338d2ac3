//! The plans for clusters with several groups.

use bailiwick_group::group::Fsync;
use bailiwick_transaction::Optimizations;
use fastrand::Rng;

use crate::cluster::plan::{Plan, Weights, draw_distance, draw_lull};
use crate::cluster::{MS, SECOND};

/// Maximum number of nodes in a cluster.
const MAX_NODES: u64 = 6;

/// Draws a plan in which prefixes only move, with ambushes and steps of clocks as further faults.
pub(in crate::cluster) fn draw_moves(rng: &mut Rng, groups: u32) -> Plan {
    let mut plan = draw(rng, groups);
    plan.has_ambushes = true;
    if plan.weights.clock_jump > 0 && rng.bool() {
        plan.steps_all_clocks = true;
        plan.weights.clock_jump *= 5;
    }
    plan
}

/// Draws a plan in which nodes join.
pub(in crate::cluster) fn draw_joined(rng: &mut Rng, groups: u32) -> Plan {
    let mut plan = draw(rng, groups);
    plan.joins = true;
    plan.groups[0] = vec![1];
    plan.weights.change += 8;
    // Without its data directory, a node that has joined is another node.
    plan.weights.wipe = 0;
    plan
}

/// Draws a plan with the planner, and with nodes to spare.
pub(in crate::cluster) fn draw_planned(rng: &mut Rng, groups: u32) -> Plan {
    let mut plan = draw(rng, groups);
    plan.nodes = rng.u64(5..=MAX_NODES + 1).max(plan.nodes);
    plan.regions = rng.u64(1..=3);
    // In one of four runs, operators work against the planner.
    plan.weights.change = if rng.u32(..4) == 0 { 4 } else { 0 };
    plan
}

/// Draws a plan in which prefixes have children. Flushes leave them empty, so that they disappear.
pub(in crate::cluster) fn draw_children(rng: &mut Rng, groups: u32) -> Plan {
    let plan = draw(rng, groups);
    Plan {
        has_children: true,
        operate_ns: plan.operate_ns.min(60 * MS) / 2,
        flushes: rng.bool(),
        ..plan
    }
}

/// Draws a plan in which prefixes are spread.
pub(in crate::cluster) fn draw_spread(rng: &mut Rng, groups: u32) -> Plan {
    let mut plan = draw(rng, groups);
    plan.spreads = true;
    plan.operate_ns = plan.operate_ns.min(150 * MS);
    plan
}

/// Draws a plan whose clients make transactions across groups. Ranges and flushes take turns by the
/// seed, so that a few seeds have both.
pub(in crate::cluster) fn draw_transacting(rng: &mut Rng, seed: u64, groups: u32) -> Plan {
    let plan = match seed % 8 {
        0 => draw_spread(rng, groups),
        _ => draw(rng, groups),
    };
    Plan {
        transacting_clients: plan.clients,
        clients: 0,
        waiting_clients: 0,
        // A transaction takes several round trips, and a run is to have hundreds.
        delay_ns: plan.delay_ns.min(5 * MS),
        distance_ns: plan.distance_ns / 3,
        operate_ns: plan.operate_ns.min(150 * MS),
        mishap_one_in: [0, 5, 10, 40][rng.usize(..4)],
        power_cut_at: rng.u64(SECOND..4 * plan.duration_ns),
        forges: false,
        flushes: seed.is_multiple_of(7),
        // Lone transactions compete more, and have more commands for mishaps.
        optimizations: Optimizations::except("batches,key-turns").expect("these exist"),
        ..plan
    }
}

/// Draws a plan whose clients make transactions across children. Every other seed has flushes.
pub(in crate::cluster) fn draw_transacting_children(rng: &mut Rng, seed: u64, groups: u32) -> Plan {
    let plan = draw_transacting(rng, seed, groups);
    Plan {
        has_children: true,
        spreads: false,
        operate_ns: plan.operate_ns / 2,
        flushes: seed.is_multiple_of(2),
        ..plan
    }
}

/// Draws a plan with transactions in which power cuts lose writes. A [focused](focus) one has no
/// other faults, and a node for each group.
pub(in crate::cluster) fn draw_power_cuts(
    rng: &mut Rng,
    seed: u64,
    groups: u32,
    is_focused: bool,
) -> Plan {
    let mut plan = match seed % 3 {
        _ if is_focused => Plan {
            nodes: groups.into(),
            groups: (1..=u64::from(groups)).map(|node| vec![node]).collect(),
            // Under more load, the next transaction would soon sync what an earlier one has not.
            transacting_clients: 2,
            think_ns: 100 * MS,
            mishap_one_in: 0,
            ..focus(draw_transacting(rng, seed, groups), seed)
        },
        _ if seed % 4 == 1 => focus(draw_transacting(rng, seed, groups), seed),
        0 => draw_transacting_children(rng, seed, groups),
        _ => draw_transacting(rng, seed, groups),
    };
    // The checks order entries by their times.
    plan.weights.clock_jump = 0;
    // A member that has lost its directory and one that has lost power may be a majority.
    plan.weights.wipe = 0;
    Plan {
        fsync: [Fsync::Interval, Fsync::Never][rng.usize(..2)],
        has_outages: true,
        power_cut_at: rng.u64(SECOND..3 * SECOND),
        duration_ns: plan.duration_ns + 3 * SECOND,
        ..plan
    }
}

/// Draws a plan with batches. The kinds of plans with transactions take turns by the seed.
pub(in crate::cluster) fn draw_batches(rng: &mut Rng, seed: u64, groups: u32) -> Plan {
    let plan = match seed % 5 {
        1 => focus(draw_transacting(rng, seed, groups), seed),
        2 => draw_transacting_children(rng, seed, groups),
        3 => draw_power_cuts(rng, seed, groups, false),
        _ => draw_transacting(rng, seed, groups),
    };
    Plan {
        has_batches: true,
        optimizations: Optimizations::of_seed(seed),
        ..plan
    }
}

/// Draws a plan for a node alone, whose groups are its shards. Every other seed has scripts on large values.
pub(in crate::cluster) fn draw_shards(rng: &mut Rng, seed: u64, groups: u32) -> Plan {
    let plan = draw_transacting(rng, seed, groups);
    Plan {
        nodes: 1,
        groups: vec![vec![1]; groups as usize],
        weights: Weights {
            // Each of these stops all groups.
            crash: plan.weights.crash.min(1),
            stall: plan.weights.stall,
            fill: plan.weights.fill,
            stall_disk: plan.weights.stall_disk,
            clock_jump: plan.weights.clock_jump,
            ..Weights::default()
        },
        has_batches: true,
        has_stocks: seed.is_multiple_of(2),
        optimizations: Optimizations::of_seed(seed),
        ..plan
    }
}

/// Draws a plan with scripts on large values. Every other seed has batches, unless it is [focused](focus).
pub(in crate::cluster) fn draw_large_scripts(
    rng: &mut Rng,
    seed: u64,
    groups: u32,
    is_focused: bool,
) -> Plan {
    let plan = match is_focused {
        true => focus(draw_transacting(rng, seed, groups), seed),
        false => draw_batches(rng, seed, groups),
    };
    Plan {
        has_stocks: true,
        has_batches: plan.has_batches && !seed.is_multiple_of(2),
        ..plan
    }
}

/// Changes a plan with transactions so that it has only mishaps, and a quick network. Its transactions
/// are many, and show a bug in their protocol within a few seeds.
pub(in crate::cluster) fn focus(plan: Plan, seed: u64) -> Plan {
    Plan {
        weights: Weights::default(),
        mishap_one_in: [3, 3, 0][seed as usize % 3],
        transacting_clients: 5,
        duration_ns: 6 * SECOND,
        think_ns: 20 * MS,
        lull_ns: 0,
        delay_ns: MS,
        distance_ns: 0,
        write_ns: MS,
        operate_ns: 400 * MS,
        pause_one_in: 100_000,
        power_cut_at: 0,
        held_up_one_in: 0,
        stalls_departures: false,
        small_queues: false,
        spreads: false,
        flushes: false,
        ..plan
    }
}

/// Draws the plan of a seed for this many groups.
pub(in crate::cluster) fn draw(rng: &mut Rng, groups: u32) -> Plan {
    let nodes = rng.u64(3..=MAX_NODES);
    let root = if rng.u32(..4) == 0 { 1 } else { 3 };
    let mut members = vec![(1..=root).collect()];
    for _ in 1..groups {
        let size = [1, 1, 2, 3, 3][rng.usize(..5)];
        let mut all: Vec<u64> = (1..=nodes).collect();
        rng.shuffle(&mut all);
        all.truncate(size);
        all.sort_unstable();
        members.push(all);
    }
    // One in four runs has no faults, so that only moves are tried, and more of them.
    let has_faults = rng.u32(..4) > 0;
    let mut weight = |most: u32| {
        if has_faults && rng.bool() {
            rng.u32(1..=most)
        } else {
            0
        }
    };
    let mut weights = Weights {
        crash: weight(8),
        cut: weight(8),
        partition: weight(3),
        reconnect: weight(6),
        stall: weight(5),
        fill: weight(2),
        change: weight(3),
        transfer: weight(5),
        wipe: weight(6),
        clock_jump: weight(2),
        stall_disk: weight(3),
        upgrade: 0,
    };
    // In some clusters, members change very often.
    if rng.bool() {
        weights.change = rng.u32(16..=50);
    }
    Plan {
        nodes,
        groups: members,
        clients: rng.u64(4..9),
        waiting_clients: rng.u64(..5),
        duration_ns: rng.u64(3..7) * SECOND,
        think_ns: rng.u64(10..80) * MS,
        delay_ns: [1, 2, 5, 12][rng.usize(..4)] * MS,
        distance_ns: draw_distance(rng),
        lull_ns: draw_lull(rng),
        write_ns: rng.u64(1..4) * MS,
        fault_ns: rng.u64(100..600) * MS,
        operate_ns: [60, 150, 400][rng.usize(..3)] * MS,
        checkpoint_ns: [200, 500, 2000][rng.usize(..3)] * MS,
        pause_one_in: [20, 100, 100_000][rng.usize(..3)],
        weights,
        late_messages: has_faults && rng.u32(..3) == 0,
        held_up_one_in: if has_faults { rng.u32(..4) } else { 0 },
        forges: rng.bool(),
        flushes: rng.u32(..4) == 0,
        ballast: [0, 20, 200][rng.usize(..3)],
        small_queues: has_faults && rng.u32(..4) == 0,
        stalls_departures: rng.clone().u32(..3) == 0,
        batches_prefixes: rng.clone().fork().u32(..4) == 0,
        ..Plan::default()
    }
}
