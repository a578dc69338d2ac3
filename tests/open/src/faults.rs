//! The faults of a storm. Each storm has only some kinds, so that none hides the effects of another.

use std::fmt;

use crate::cluster::{Cluster, Weather, member};
use crate::node::Disk;

/// The node whose clock may be wrong, and the errors that it may have.
const WRONG_NODE: usize = 2;
const CLOCK_ERRORS_MS: [i64; 6] = [0, 5000, -5000, 3_600_000, -3_600_000, -1_000_000_000_000];
const CLOCK_STEPS_MS: [i64; 6] = [0, 1000, -1000, 300_000, 31_536_000_000, -31_536_000_000];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Partition,
    OneWayCut,
    Crash,
    PowerCut,
    PowerCutEverywhere,
    FullDisk,
    StalledDisk,
    Emptying,
    ClockJump,
    WrongClock,
    /// Of any set of nodes.
    ClockStep,
    Snapshot,
    ChangeOfMembers,
}

const FAULTS: [Fault; 12] = [
    Fault::Partition,
    Fault::OneWayCut,
    Fault::Crash,
    Fault::PowerCut,
    Fault::PowerCutEverywhere,
    Fault::FullDisk,
    Fault::StalledDisk,
    Fault::Emptying,
    Fault::ClockJump,
    Fault::WrongClock,
    Fault::Snapshot,
    Fault::ChangeOfMembers,
];

#[derive(Default)]
pub(crate) struct Faults {
    kinds: Vec<Fault>,
    steps_clocks: bool,
    /// Of node 0, which never leaves.
    backup: Option<Disk>,
    loss: &'static str,
    /// A node has lost data in this storm. A second one could take the last copy with it.
    has_lost_data: bool,
    /// A disk has gone back, which its node may not notice at once.
    pub has_unnoticed_loss: bool,
}

impl Faults {
    /// No node then reboots or loses its files, since it could be cut off with only wrong clocks.
    pub(crate) fn allow_clock_steps(&mut self, cluster: &mut Cluster) {
        self.steps_clocks = true;
        cluster.keep_boots();
        (0..20).for_each(|_| cluster.step());
    }

    pub(crate) fn begin_storm(&mut self, cluster: &mut Cluster, is_last: bool) {
        let mut pick = |choices: [u8; 3]| choices[cluster.rng.usize(..3)];
        cluster.weather = Weather {
            loss: pick([0, 1, 10]),
            delay: pick([0, 3, 15]),
            lag: pick([0, 40, 80]),
        };
        self.kinds = FAULTS.into_iter().filter(|_| cluster.happens(45)).collect();
        self.has_lost_data = false;
        if self.steps_clocks {
            self.kinds.retain(|it| {
                !matches!(
                    it,
                    Fault::Emptying | Fault::ChangeOfMembers | Fault::ClockJump
                )
            });
            self.kinds.extend([Fault::ClockStep; 3]);
            return;
        }
        // Here all copies agree, so the disk does not have the only one.
        if is_last && cluster.config.copies > 1 && cluster.happens(60) {
            self.lose_data(cluster);
        }
    }

    pub(crate) fn step(&mut self, cluster: &mut Cluster) {
        let node = cluster.rng.usize(..cluster.nodes.len());
        if cluster.happens(35) {
            mend(cluster, node);
        }
        if cluster.happens(4) {
            cluster.heal();
        }
        if self.backup.is_none() && cluster.happens(1) {
            self.backup = Some(cluster.nodes[0].disk.clone());
        }
        if cluster.happens(8)
            && let Some(fault) = cluster.rng.choice(&self.kinds).copied()
        {
            self.strike(cluster, fault, node);
        }
        if cluster.config.members.iter().any(|it| it.weight == 0)
            && cluster.engines().next().is_some()
            && cluster.is_settled()
        {
            cluster.reconfigure(|config| config.members.retain(|it| it.weight > 0));
        }
        // A node that starts cut off has only its own clock, so that is right by then.
        let wrong = &mut cluster.nodes[WRONG_NODE];
        if wrong.engine.is_none() || wrong.config.epoch < cluster.config.epoch {
            wrong.error_ms = 0;
        }
    }

    pub(crate) fn end_storm(&mut self, cluster: &mut Cluster) {
        cluster.weather = Weather::default();
        cluster.heal();
        for node in 0..cluster.nodes.len() {
            if self.steps_clocks {
                cluster.set_clock(node, 0);
            }
            cluster.set_stalled(node, false);
            mend(cluster, node);
        }
    }

    fn strike(&mut self, cluster: &mut Cluster, fault: Fault, node: usize) {
        let bits = cluster.rng.u64(..);
        match fault {
            Fault::Partition => cluster.partition(bits),
            Fault::OneWayCut => cluster.cuts[node] |= bits,
            Fault::Crash => cluster.nodes[node].engine = None,
            Fault::PowerCut => cluster.nodes[node].cut_power(&mut cluster.rng),
            Fault::PowerCutEverywhere => cluster
                .nodes
                .iter_mut()
                .for_each(|it| it.cut_power(&mut cluster.rng)),
            Fault::FullDisk => cluster.nodes[node].set_full(true),
            Fault::StalledDisk => cluster.nodes[node].is_stalled ^= true,
            // Every acknowledged write has a second copy.
            Fault::Emptying if cluster.config.write > 1 && !self.has_lost_data => {
                (self.has_lost_data, self.loss) = (true, "emptied");
                (cluster.nodes[node].engine, cluster.nodes[node].disk) = (None, Disk::default());
            }
            Fault::Emptying => {}
            Fault::ClockJump => cluster.nodes[node].skew_ms = bits % 500,
            Fault::WrongClock => {
                let engine = cluster.nodes[WRONG_NODE].engine.as_ref();
                if engine.is_some_and(|it| it.status().is_time_agreed) {
                    let error_ms = CLOCK_ERRORS_MS[bits as usize % CLOCK_ERRORS_MS.len()];
                    cluster.set_clock(WRONG_NODE, error_ms);
                }
            }
            Fault::ClockStep => {
                let error_ms = CLOCK_STEPS_MS[cluster.rng.usize(..CLOCK_STEPS_MS.len())];
                for node in (0..cluster.nodes.len()).filter(|it| bits >> it & 1 == 1) {
                    cluster.set_clock(node, error_ms);
                }
            }
            Fault::Snapshot => cluster.nodes[node].begin_snapshot(),
            Fault::ChangeOfMembers => change_members(cluster, node as u64, bits as u32 % 3),
        }
    }

    fn lose_data(&mut self, cluster: &mut Cluster) {
        self.has_lost_data = true;
        // Work on a disk takes longer than clocks are apart.
        cluster.nodes[0].engine = None;
        (0..55).for_each(|_| cluster.step());
        let disk = &mut cluster.nodes[0].disk;
        match (cluster.rng.u8(..3), self.backup.take()) {
            (0, Some(backup)) => {
                (*disk, self.loss, self.has_unnoticed_loss) = (backup, "restored", true)
            }
            (1, _) => (*disk, self.loss) = (Disk::default(), "wiped"),
            _ => {
                self.loss = "damaged";
                let at = cluster
                    .rng
                    .usize(..=disk.snapshot.len() + disk.journal.len());
                if let Some(byte) = disk.snapshot.iter_mut().chain(&mut disk.journal).nth(at) {
                    *byte ^= 4;
                }
            }
        }
        cluster.restart(0);
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "faults {:?} {}", self.kinds, self.loss)
    }
}

fn mend(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].set_full(false);
    if cluster.nodes[node].engine.is_none() {
        cluster.restart(node);
    }
}

fn change_members(cluster: &mut Cluster, id: u64, weight: u32) {
    let others = cluster
        .config
        .members
        .iter()
        .filter(|it| it.id != id && it.weight > 0)
        .count();
    let must_stay = id == 0 || others < cluster.config.copies;
    cluster.reconfigure(
        |config| match config.members.iter_mut().find(|it| it.id == id) {
            Some(member) => member.weight = weight.max(must_stay.into()),
            None => config.members.push(member(id)),
        },
    );
}
