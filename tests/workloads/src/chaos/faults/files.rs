//! Data directories that are lost, damaged or copied.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use bailiwick_harness::server::Launch;
use bailiwick_harness::unsynced_log::used_len;
use fastrand::Rng;

use super::groups::groups_of;
use super::{Strike, await_members, pause};
use crate::chaos::excuses::Impact;
use crate::chaos::stage::copy;

/// A node loses its data directory, and its groups take it in again.
pub(crate) fn replace(strike: &mut Strike<'_>) -> Result<()> {
    let (context, node) = (strike.context, dispensable_node(strike)?);
    let groups = groups_of(context, node)?;
    kill_to_change_files(strike, node)?;
    strike.stage.cluster.wipe(node)?;
    strike.hold()?;
    strike.stage.cluster.spawn(node)?;
    // The planner does this for groups with a rule.
    for group in groups.iter().filter(|it| it.rule.is_empty()) {
        let other = group
            .members
            .iter()
            .find(|it| **it != node)
            .context("no other member")?;
        context.insist(
            *other,
            &["GROUP", "REPLACE", &group.name, &node.to_string()],
        )?;
    }
    await_healing(strike, node)
}

/// A file has a flipped bit or is missing, and the node has to heal at its start.
pub(crate) fn damage(strike: &mut Strike<'_>) -> Result<()> {
    let node = dispensable_node(strike)?;
    kill_to_change_files(strike, node)?;
    let path = draw_file(&strike.stage.cluster.data_path(node), &mut strike.rng)?;
    let mut bytes = fs::read(&path)?;
    // Damage at the end of the log would look like a crash.
    let offset = strike.rng.choice(0..used_len(&bytes) * 3 / 4);
    if let Some(offset) = offset.filter(|_| strike.rng.u8(..3) > 0) {
        strike.context.log(format_args!(
            "FAULT a bit flips at {offset} of {}",
            path.display()
        ));
        bytes[offset] ^= 1 << strike.rng.u8(..8);
        fs::write(path, bytes)?;
    } else {
        strike
            .context
            .log(format_args!("FAULT {} is removed", path.display()));
        fs::remove_file(path)?;
    }
    strike.hold()?;
    await_healing(strike, node)
}

/// A directory is copied. A second process starts on the copy, and later the node itself does.
pub(crate) fn use_copies(strike: &mut Strike<'_>) -> Result<()> {
    let node = dispensable_node(strike)?;
    let names = strike
        .stage
        .libraries
        .names
        .iter()
        .flat_map(|it| it.through());
    let second = strike.stage.cluster.second_launch(node)?.through(names);
    let (data, older) = (
        strike.stage.cluster.data_path(node),
        second.data_path().with_file_name("older"),
    );
    strike.kill(&[node])?;
    copy(&data, &older)?;
    strike.hold_for(0..=0)?;
    strike.repair()?;
    await_members(strike.context)?;
    // Only nodes that have a link to the original can refuse the copy.
    strike.stage.cluster.wait_for_links()?;
    pause(&mut strike.rng, 500..=3000);

    copy(&older, second.data_path())?;
    strike
        .context
        .log(format_args!("FAULT a second process starts as node {node}"));
    expect_refusal(&second, "already running elsewhere").context("the second process")?;

    kill_to_change_files(strike, node)?;
    strike.stage.cluster.wipe(node)?;
    copy(&older, &data)?;
    strike.hold()?;
    await_healing(strike, node)
}

/// Starts a process that has to fail, with this text in its last message.
pub(crate) fn expect_refusal(launch: &Launch, reason: &str) -> Result<()> {
    let mut process = launch.spawn()?;
    let (code, output) = (process.wait_for_end()?, process.output());
    let message = output.rsplit("bailiwick: ").next().unwrap_or_default();
    ensure!(
        [1, 2].contains(&code) && message.contains(reason),
        "exit code {code}: {message}"
    );
    Ok(())
}

/// A node whose groups all have a majority without it; of the target if possible.
pub(crate) fn dispensable_node(strike: &mut Strike<'_>) -> Result<u32> {
    for node in [vec![strike.leader_or_follower()], strike.all_nodes()].concat() {
        if groups_of(strike.context, node)?
            .iter()
            .all(|it| it.members.len() >= 3)
        {
            return Ok(node);
        }
    }
    anyhow::bail!("each node is in a group of fewer than three")
}

fn kill_to_change_files(strike: &mut Strike<'_>, node: u32) -> Result<()> {
    strike.begin(Impact {
        killed: vec![node],
        failed_disks: vec![node],
        ..Impact::default()
    });
    strike.stage.kill(&[node])?;
    // A later power cut must not shorten other files of the same names.
    strike
        .stage
        .libraries
        .logs
        .get(&node)
        .map_or(Ok(()), |it| it.forget())
}

fn await_healing(strike: &mut Strike<'_>, node: u32) -> Result<()> {
    strike.stage.heal()?;
    await_members(strike.context)?;
    // The manual leaves this to the operator.
    let set_aside = strike.stage.cluster.data_path(node).join("set-aside");
    if set_aside.exists() {
        fs::remove_dir_all(set_aside)?;
    }
    Ok(())
}

/// Draws a file that each start reads. Damage to others would stay, and add to later faults.
fn draw_file(data: &Path, rng: &mut Rng) -> Result<PathBuf> {
    let mut logs = entries(&data.join("log"));
    logs.retain(|it| {
        it.extension()
            .is_some_and(|it| it == "raftlog" || it == "rewrite")
    });
    let index = |path: &PathBuf| {
        path.file_name()?
            .to_str()?
            .strip_prefix("checkpoint-")?
            .parse::<u64>()
            .ok()
    };
    let newest = |group: &PathBuf| {
        entries(group)
            .into_iter()
            .filter(|it| index(it).is_some())
            .max_by_key(index)
    };
    let checkpoints = entries(&data.join("checkpoint"))
        .iter()
        .filter_map(newest)
        .collect();
    let small =
        ["IDENTITY", "NODEKEY", "DIRECTORY", "POLICIES", "LOGFILES"].map(|it| data.join(it));
    let mut kinds = vec![
        logs,
        checkpoints,
        small.into_iter().filter(|it| it.exists()).collect(),
    ];
    kinds.retain(|it| !it.is_empty());
    rng.choice(kinds)
        .and_then(|it| rng.choice(it))
        .context("the node has no files")
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(
        directory
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path()),
    );
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::testing::assert_fails;

    #[test]
    fn a_start_that_succeeds_crashes_or_has_another_reason_is_no_refusal() {
        let check = |message: &str, code: u8| {
            let script = format!("echo 'reading the log; bailiwick: {message}'; exit {code}");
            let launch = Launch::bailiwick().unwrap().program(Some("unused".into()));
            expect_refusal(&launch.through(["sh", "-c", script.as_str()]), "log")
        };
        check("no log", 2).unwrap();
        assert_fails(check("no log", 0), "exit code 0");
        assert_fails(check("no log", 101), "exit code 101");
        assert_fails(check("no port", 2), "no port");
    }
}
