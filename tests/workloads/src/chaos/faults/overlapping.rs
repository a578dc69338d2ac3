//! A node dies and returns while another member of its group has a fault of its own.

use anyhow::{Context as _, Result};
use bailiwick_harness::relay::Rule;

use super::{Strike, pause};
use crate::chaos::excuses::Impact;

pub(crate) fn kill_and_cut(strike: &mut Strike<'_>) -> Result<()> {
    let [dead, other] = victims(strike);
    strike.begin(Impact {
        killed: vec![dead],
        cut_off: vec![other],
        is_partition: true,
        ..Impact::default()
    });
    strike.stage.cluster.relay().set_all_of(other, Rule::HELD);
    kill_and_restart(strike, dead)
}

pub(crate) fn kill_and_stall(strike: &mut Strike<'_>) -> Result<()> {
    let [dead, other] = victims(strike);
    strike.begin(Impact {
        killed: vec![dead],
        failed_disks: vec![other],
        ..Impact::default()
    });
    let disk = strike.stage.libraries.disks[&other].clone();
    disk.while_stalled(|| kill_and_restart(strike, dead))
}

pub(crate) fn kill_and_fill(strike: &mut Strike<'_>) -> Result<()> {
    let [dead, other] = victims(strike);
    strike.begin(Impact {
        killed: vec![dead],
        full_disks: vec![other],
        ..Impact::default()
    });
    strike
        .stage
        .cluster
        .disk(other)
        .context("the disk was not mounted")?
        .fill()?;
    kill_and_restart(strike, dead)
}

fn victims(strike: &mut Strike<'_>) -> [u32; 2] {
    let mut nodes = [strike.target.leader, strike.target.follower];
    strike.rng.shuffle(&mut nodes);
    nodes
}

/// The pauses let the kill and the repair land within the group's reaction to the previous event.
fn kill_and_restart(strike: &mut Strike<'_>, node: u32) -> Result<()> {
    pause(&mut strike.rng, 0..=1500);
    strike.stage.kill(&[node])?;
    strike.hold()?;
    strike.stage.cluster.spawn(node)?;
    pause(&mut strike.rng, 0..=2000);
    Ok(())
}
