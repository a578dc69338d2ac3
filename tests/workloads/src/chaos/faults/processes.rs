//! Processes that are killed, paused, ended, limited and upgraded.

use anyhow::{Context as _, Result, ensure};

use super::Strike;
use super::groups::text_of;
use super::strike::SHORT;
use crate::chaos::context::Context;
use crate::chaos::excuses::Impact;

pub(crate) fn kill_leader(strike: &mut Strike<'_>) -> Result<()> {
    strike.kill(&[strike.target.leader])?;
    strike.hold()
}

pub(crate) fn kill_follower(strike: &mut Strike<'_>) -> Result<()> {
    strike.kill(&[strike.target.follower])?;
    strike.hold()
}

pub(crate) fn kill_majority(strike: &mut Strike<'_>) -> Result<()> {
    let majority = strike.majority();
    strike.kill(&majority)?;
    strike.hold()
}

pub(crate) fn kill_all(strike: &mut Strike<'_>) -> Result<()> {
    strike.kill(&strike.all_nodes())?;
    strike.hold_for(SHORT)
}

pub(crate) fn stop_leader(strike: &mut Strike<'_>) -> Result<()> {
    stop(strike, strike.target.leader)
}

pub(crate) fn stop_follower(strike: &mut Strike<'_>) -> Result<()> {
    stop(strike, strike.target.follower)
}

pub(crate) fn end_leader(strike: &mut Strike<'_>) -> Result<()> {
    terminate(strike, strike.target.leader)?;
    strike.hold()
}

/// One node, a majority or all nodes restart at other peer addresses.
pub(crate) fn change_addresses(strike: &mut Strike<'_>) -> Result<()> {
    let nodes = match strike.rng.u8(..3) {
        0 => vec![strike.leader_or_follower()],
        1 => strike.majority(),
        _ => strike.all_nodes(),
    };
    strike.kill(&nodes)?;
    for node in nodes {
        strike.stage.cluster.change_peer_address(node)?;
    }
    strike.hold_for(SHORT)
}

/// No node can start a thread, which excuses no error.
pub(crate) fn limit_threads(strike: &mut Strike<'_>) -> Result<()> {
    let limit = strike.stage.libraries.threads.clone();
    let limit = limit.context("there is no limit on threads")?;
    strike.begin(Impact::default());
    limit.set_reached(true)?;
    strike.hold()?;
    limit.set_reached(false)
}

/// Upgrades one more node, or finishes the upgrade if none is left.
pub(crate) fn upgrade(strike: &mut Strike<'_>) -> Result<()> {
    let old_nodes = strike
        .stage
        .old_nodes
        .as_mut()
        .context("the upgrade is finished")?;
    strike.rng.shuffle(old_nodes);
    if let Some(node) = old_nodes.pop() {
        // For workloads, the end of the episode `upgrade` means that the upgrade is finished.
        strike.name = "upgrade-node";
        terminate(strike, node)?;
        strike.hold_for(0..=500)?;
        return strike.stage.cluster.restart_as(node, None);
    }
    strike.begin(Impact::default());
    finish_upgrade(strike.context)?;
    strike.stage.old_nodes = None;
    strike.hold_for(0..=0)
}

fn finish_upgrade(context: &Context) -> Result<()> {
    context.order("CLUSTER UPGRADE FINISH")?;
    let state = text_of(&context.order("CLUSTER UPGRADE")?, "state");
    ensure!(
        state == "finished",
        "FINISH said OK, but the upgrade is {state}"
    );
    Ok(())
}

fn stop(strike: &mut Strike<'_>, node: u32) -> Result<()> {
    strike.begin(Impact {
        cut_off: vec![node],
        ..Impact::default()
    });
    strike.stage.cluster.stop(node)?;
    strike.hold()
}

fn terminate(strike: &mut Strike<'_>, node: u32) -> Result<()> {
    strike.begin(Impact {
        killed: vec![node],
        ..Impact::default()
    });
    strike.stage.ensure_running()?;
    check_exit(node, strike.stage.cluster.terminate(node)?)
}

fn check_exit(node: u32, code: i32) -> Result<()> {
    ensure!(code == 0, "node {node} ended with exit code {code}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::{Mock, assert_fails, strings};

    #[test]
    fn an_upgrade_that_stays_unfinished_fails() {
        let check = |state: &str| finish_upgrade(&Mock::always(strings(&["state", state])));
        check("finished").unwrap();
        assert_fails(check("ready"), "the upgrade is ready");
    }

    #[test]
    fn a_crash_during_a_shutdown_fails() {
        check_exit(1, 0).unwrap();
        assert_fails(check_exit(1, -1), "exit code -1");
    }
}
