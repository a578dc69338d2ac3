//! Disks that are full, slow or stalled, or lose what was not synced.

use anyhow::{Context as _, Result, ensure};

use super::files::dispensable_node;
use super::groups::{Group, View, groups_of};
use super::strike::SHORT;
use super::{Strike, persist};
use crate::chaos::context::Context;
use crate::chaos::excuses::Impact;

pub(crate) fn fill_one(strike: &mut Strike<'_>) -> Result<()> {
    let node = strike.leader_or_follower();
    fill(strike, &[node])
}

pub(crate) fn fill_majority(strike: &mut Strike<'_>) -> Result<()> {
    let majority = strike.majority();
    fill(strike, &majority)
}

/// It is short, because a request may wait for dozens of syncs, which would add up to a timeout.
pub(crate) fn slow_down(strike: &mut Strike<'_>) -> Result<()> {
    let node = strike.leader_or_follower();
    strike.begin(Impact {
        hindered: vec![node],
        ..Impact::default()
    });
    let disk = strike.stage.libraries.disks[&node].clone();
    disk.while_slow(|| strike.hold_for(SHORT))
}

pub(crate) fn stall(strike: &mut Strike<'_>) -> Result<()> {
    let node = strike.leader_or_follower();
    strike.begin(Impact {
        failed_disks: vec![node],
        ..Impact::default()
    });
    let disk = strike.stage.libraries.disks[&node].clone();
    disk.while_stalled(|| strike.hold())
}

pub(crate) fn cut_power(strike: &mut Strike<'_>) -> Result<()> {
    let (context, node) = (strike.context, dispensable_node(strike)?);
    let groups = groups_of(context, node)?;
    lose_unsynced(strike, &[node])?;
    strike.hold()?;
    if !context.scenario.has("fsync-interval") {
        return Ok(());
    }
    // The node has lost writes that it has confirmed. Those are safe only if it misses the election.
    await_other_leaders(context, &groups, node)
}

fn await_other_leaders(context: &Context, groups: &[Group], node: u32) -> Result<()> {
    persist(context, "other leaders", || {
        for group in groups {
            for other in group.members.iter().filter(|it| **it != node) {
                let leader = View::of(context, *other, &group.name)?.leader()?;
                ensure!(leader != node, "node {node} still leads {}", group.name);
            }
        }
        Ok(())
    })
}

pub(crate) fn cut_all_power(strike: &mut Strike<'_>) -> Result<()> {
    lose_unsynced(strike, &strike.all_nodes())?;
    strike.hold_for(SHORT)
}

fn lose_unsynced(strike: &mut Strike<'_>, nodes: &[u32]) -> Result<()> {
    strike.kill(nodes)?;
    for node in nodes {
        let percent = if strike.rng.bool() {
            100
        } else {
            strike.rng.usize(..100)
        };
        let disk = strike.stage.cluster.disk(*node);
        strike.stage.libraries.logs[node].lose_on(disk, percent)?;
    }
    Ok(())
}

fn fill(strike: &mut Strike<'_>, nodes: &[u32]) -> Result<()> {
    strike.begin(Impact {
        full_disks: nodes.to_vec(),
        ..Impact::default()
    });
    for node in nodes {
        strike
            .stage
            .cluster
            .disk(*node)
            .context("the disk was not mounted")?
            .fill()?;
    }
    strike.hold()
}

#[cfg(test)]
mod tests {
    use bailiwick_harness::client::Value;

    use super::*;
    use crate::chaos::testing::{Mock, assert_fails};

    #[test]
    fn a_dead_leader_without_a_successor_is_found() {
        let mock = Mock::new("three-nodes", |_, _| Value::bytes("leader:1"));
        let groups = [Group {
            name: "a".into(),
            members: vec![1, 2, 3],
            rule: String::new(),
        }];
        await_other_leaders(&mock, &groups, 2).unwrap();
        assert_fails(await_other_leaders(&mock, &groups, 1), "still leads a");
    }
}
