//! `backup`: what a continuous backup costs a SET, and how long a restore takes beside a start.
//!
//! One node, and then a group of three, gets the load with and without `backup-to` in turns. The
//! restore is of a node that was filled once and has written a checkpoint.
//!
//! How it fails: like the load, and if a backup does not keep up or a restore lacks keys.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Result, ensure};

use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::interrupt;
use crate::load::{Generator, LoadSpec};
use crate::process::Process;
use crate::report::{Table, figure, times};
use crate::requests::Mix;
use crate::sampling::Sampling;
use crate::schedule::Stop;
use crate::stats::{median, quantile_us};

const PATIENCE: Duration = Duration::from_secs(120);

/// What to measure.
#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    sampling: Sampling,
    /// A target with {} in place of a number [default: temporary directories]
    #[arg(long)]
    target: Option<String>,
    /// Keys of 1 KiB for the restore; 0 leaves it out
    #[arg(long, default_value_t = 1_000_000)]
    restore_keys: u64,
}

/// Measures and prints the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &BackupArgs) -> Result<()> {
    ensure!(
        args.sampling.json.is_none(),
        "this command prints only tables"
    );
    let directory = args.sampling.node.disk_dir()?;
    let pattern = args
        .target
        .clone()
        .unwrap_or(format!("{}/backup-{{}}", directory.path().display()));
    let target = || {
        pattern.replace(
            "{}",
            &UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_micros()
                .to_string(),
        )
    };
    let mut table = Table::new(
        1,
        &["nodes", "pipeline", "SET/s", "with backup", "rate", "p99"],
    );
    let (alone, address) = start_on(&args.sampling, &directory.path().join("alone"), &[])?;
    costs(&args.sampling, &[address], &target, &mut table)?;
    alone.kill();
    let mut cluster = Cluster::start(&args.sampling.node, &[])?;
    let leader = cluster.wait_for_leader()?;
    let places = [leader].into_iter().chain(cluster.others(leader));
    costs(
        &args.sampling,
        &Vec::from_iter(places.map(|it| cluster.address(it))),
        &target,
        &mut table,
    )?;
    drop(cluster);
    let mut text = table.render();
    if args.restore_keys > 0 {
        text = text + "\n" + &restores(args, directory.path(), &target())?.render();
    }
    print!("{text}");
    Ok(())
}

/// The load goes to the first node.
fn costs(
    args: &Sampling,
    nodes: &[SocketAddr],
    target: &dyn Fn() -> String,
    table: &mut Table,
) -> Result<()> {
    args.fill(nodes[0])?;
    for &pipeline in &args.pipelines {
        // Rate and p99, without and with a backup.
        let mut rounds = vec![[(0.0, 0.0); 2]; args.rounds];
        for (round, sides) in rounds.iter_mut().enumerate() {
            for side in [round % 2, 1 - round % 2] {
                set_target(nodes, &if side == 1 { target() } else { String::new() })?;
                let mut generator =
                    Generator::connect(args.spec(nodes[0], Mix::Set, pipeline, round as u64))?;
                generator.run(&Stop::After(Duration::try_from_secs_f64(args.warm_up)?))?;
                let outcome =
                    generator.run(&Stop::After(Duration::try_from_secs_f64(args.seconds)?))?;
                sides[side] = (
                    outcome.operations_per_s(),
                    quantile_us(&outcome.latency, 0.99),
                );
                ensure!(
                    side == 0 || is_safe(nodes[0])?,
                    "the backup has not kept up"
                );
            }
        }
        table.row(vec![
            nodes.len().to_string(),
            pipeline.to_string(),
            figure(median(rounds.iter().map(|it| it[0].0)), 0),
            figure(median(rounds.iter().map(|it| it[1].0)), 0),
            times(median(rounds.iter().map(|it| it[1].0 / it[0].0))),
            times(median(rounds.iter().map(|it| it[1].1 / it[0].1))),
        ]);
    }
    Ok(())
}

/// Both sides begin with a trimmed log, so that neither pays for the entries of the other.
fn set_target(nodes: &[SocketAddr], target: &str) -> Result<()> {
    for words in [
        &["CONFIG", "SET", "backup-to", ""][..],
        &["INCR", "turn"],
        &["SAVE"],
        &["INCR", "turn"],
        &["SAVE"],
    ] {
        nodes
            .iter()
            .try_for_each(|it| Admin::connect(*it)?.ask(words).map(drop))?;
    }
    // The leader is last, so that it finds a follower at work.
    for node in nodes.iter().rev() {
        Admin::connect(*node)?.ask(&["CONFIG", "SET", "backup-to", target])?;
    }
    wait(|| Ok(target.is_empty() || is_safe(nodes[0])?))
}

fn is_safe(node: SocketAddr) -> Result<bool> {
    let mut admin = Admin::connect(node)?;
    let age_ms = admin
        .info("backup", "backup_age_ms")?
        .and_then(|it| it.parse::<u64>().ok());
    Ok(admin.info("backup", "backup_status")?.as_deref() == Some("ok") && age_ms < Some(5000))
}

fn restores(args: &BackupArgs, directory: &Path, target: &str) -> Result<Table> {
    let (data, restored) = (directory.join("full"), directory.join("restored"));
    let (node, address) = start_on(&args.sampling, &data, &[])?;
    LoadSpec::at_random(address, 50, Mix::Set, (args.restore_keys, 1024)).fill()?;
    set_target(&[address], target)?;
    let keys = Admin::connect(address)?.ask(&["DBSIZE"])?;
    node.kill();
    let mut table = Table::new(0, &["start s", "restore s", "ratio"]);
    for _ in 0..3 {
        let began = Instant::now();
        let (node, start_s) = (
            start_on(&args.sampling, &data, &[])?.0,
            began.elapsed().as_secs_f64(),
        );
        node.kill();
        let (began, mut tool) = (Instant::now(), Command::new(args.sampling.node.path()));
        tool.args(["restore", target, "--data"])
            .arg(&restored)
            .stderr(Stdio::null());
        ensure!(tool.status()?.success(), "the restore has failed");
        let restore_s = began.elapsed().as_secs_f64();
        let (node, address) = start_on(&args.sampling, &restored, &[])?;
        ensure!(
            Admin::connect(address)?.ask(&["DBSIZE"])? == keys,
            "the restore lacks keys"
        );
        node.kill();
        std::fs::remove_dir_all(&restored)?;
        table.row(vec![
            figure(start_s, 2),
            figure(restore_s, 2),
            times(restore_s / start_s),
        ]);
    }
    Ok(table)
}

/// Starts a node on a directory that outlives it, and waits until it has loaded.
pub(crate) fn start_on(
    args: &Sampling,
    data: &Path,
    flags: &[&str],
) -> Result<(Process, SocketAddr)> {
    let (address, mut command) = (
        TcpListener::bind("127.0.0.1:0")?.local_addr()?,
        args.node.command(),
    );
    command
        .args(["--port", &address.port().to_string(), "--data"])
        .arg(data)
        .args(flags);
    let mut process = Process::spawn("bailiwick", command, &data.with_extension("log"))?;
    let answers = || {
        Admin::connect(address)
            .and_then(|mut it| it.ask(&["DBSIZE"]))
            .is_ok()
    };
    wait(|| process.check_alive().map(|()| answers()))?;
    Ok((process, address))
}

fn wait(mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
    let until = Instant::now() + PATIENCE;
    while !is_so()? {
        interrupt::check()?;
        ensure!(
            Instant::now() < until,
            "the node or its backup does not get ready"
        );
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
