//! `tier`: a node with many times its `maxmemory` on disk, beside one that has the keys in memory.
//!
//! The system's page cache would hold the files, so `--cgroup` should name a memory cgroup that
//! bounds it.
//!
//! How it fails: like the load, and if a restart lacks keys.

mod disk;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::admin::Admin;
use crate::backup::start_on;
use crate::load::{Generator, LoadSpec};
use crate::process::Process;
use crate::report::{Table, figure, times};
use crate::requests::{KeyOrder, Mix};
use crate::sampling::Sampling;
use crate::schedule::Stop;
use crate::stats::{median, quantile, quantile_us};

const VALUE_BYTES: usize = 1024;
/// Time that a node gets to finish its checkpoints, and to reclaim space.
const SETTLING: Duration = Duration::from_secs(15);

/// What to measure.
#[derive(Debug, clap::Args)]
pub(crate) struct TierArgs {
    #[command(flatten)]
    sampling: Sampling,
    /// Values of 1 KiB
    #[arg(long, default_value_t = 2_000_000)]
    values: u64,
    /// Their size as a multiple of maxmemory
    #[arg(long, default_value_t = 20)]
    ratio: u64,
    /// The directory of a cgroup for the node with the tier
    #[arg(long)]
    cgroup: Option<PathBuf>,
    /// Measure only restarts, for which the values need not fit into memory
    #[arg(long)]
    restarts_only: bool,
}

/// Measures and prints the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &TierArgs) -> Result<()> {
    ensure!(
        args.sampling.json.is_none(),
        "this command prints only tables"
    );
    let directory = args.sampling.node.disk_dir()?;
    let data = directory.path().join("tiered");
    let (node, address) = start_tiered(args, &data)?;
    spec(address, 50, Mix::Set, args.values).fill()?;
    if !args.restarts_only {
        print!("{}", reads(args, &data, address)?.render());
        churn(args, address)?;
    }
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid()))?;
    let peak = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
    println!("peak of resident memory: {}", peak.unwrap_or("").trim());
    node.kill();
    for ending in ["a kill", "a shutdown"] {
        let began = Instant::now();
        let (node, address) = start_tiered(args, &data)?;
        println!(
            "start after {ending}: {} s",
            figure(began.elapsed().as_secs_f64(), 2)
        );
        let mut admin = Admin::connect(address)?;
        ensure!(
            admin.ask(&["DBSIZE"])? == args.values.to_string(),
            "keys are missing"
        );
        shut_down(node, &mut admin);
    }
    Ok(())
}

fn shut_down(mut node: Process, admin: &mut Admin) {
    let _no_reply = admin.ask(&["SHUTDOWN"]);
    while node.check_alive().is_ok() {
        thread::sleep(Duration::from_millis(10));
    }
}

fn spec(address: SocketAddr, clients: usize, mix: Mix, keys: u64) -> LoadSpec {
    LoadSpec::at_random(address, clients, mix, (keys, VALUE_BYTES))
}

fn reads(args: &TierArgs, data: &Path, address: SocketAddr) -> Result<Table> {
    let (plain, plain_address) = start_on(&args.sampling, &data.with_file_name("plain"), &[])?;
    spec(plain_address, 50, Mix::Set, args.values).fill()?;
    let mut table = Table::new(
        1,
        &[
            "GET of",
            "in memory /s",
            "tiered /s",
            "rate",
            "p99 us",
            "p99",
            "p50 us",
        ],
    );
    for (name, order, keys, clients) in [
        (
            "hot keys",
            KeyOrder::Random,
            args.values / args.ratio.max(1) / 10,
            50,
        ),
        ("Zipf 0.99", KeyOrder::Zipf, args.values, 50),
        ("uniform", KeyOrder::Random, args.values, 50),
        ("uniform, one client", KeyOrder::Random, args.values, 1),
    ] {
        let measure = |address| {
            let mut spec = spec(address, clients, Mix::Get, keys);
            (spec.shape.order, spec.shape.seed) = (order, clients as u64);
            let mut generator = Generator::connect(spec)?;
            generator.run(&Stop::After(Duration::try_from_secs_f64(
                args.sampling.warm_up,
            )?))?;
            let it = generator.run(&Stop::After(Duration::try_from_secs_f64(
                args.sampling.seconds,
            )?))?;
            anyhow::Ok((
                it.operations_per_s(),
                quantile_us(&it.latency, 0.99),
                quantile_us(&it.latency, 0.5),
            ))
        };
        let (base, own) = (measure(plain_address)?, measure(address)?);
        table.row(vec![
            name.to_owned(),
            figure(base.0, 0),
            figure(own.0, 0),
            times(own.0 / base.0),
            figure(own.1, 0),
            times(own.1 / base.1),
            figure(own.2, 0),
        ]);
    }
    plain.kill();
    for (name, threads) in [("the disk, 32 threads", 32), ("the disk, one thread", 1)] {
        let (values, seconds) = (
            data.join("checkpoint/group-0/values"),
            args.sampling.seconds,
        );
        let us = disk::read_at_random(&values, threads, Duration::try_from_secs_f64(seconds)?)?;
        let figures = [
            us.len() as f64 / seconds,
            quantile(us.clone(), 0.99),
            median(us),
        ];
        let cells = figures
            .into_iter()
            .flat_map(|it| [String::new(), figure(it, 0)]);
        table.row([name.to_owned()].into_iter().chain(cells).collect());
    }
    Ok(table)
}

fn churn(args: &TierArgs, address: SocketAddr) -> Result<()> {
    let began = Instant::now();
    spec(address, 50, Mix::Set, args.values).fill()?;
    let rate = figure(args.values as f64 / began.elapsed().as_secs_f64(), 0);
    let share = || {
        let files = Admin::connect(address)?
            .info("tier", "tier_file_bytes")?
            .context("no tier")?;
        anyhow::Ok(times(
            files.parse::<f64>()? / (args.values * VALUE_BYTES as u64) as f64,
        ))
    };
    let at_once = share()?;
    thread::sleep(SETTLING);
    println!(
        "\nreplacing all values: {rate} /s; the files then take {at_once} of their size, and {} after {SETTLING:?}",
        share()?
    );
    Ok(())
}

fn start_tiered(args: &TierArgs, data: &Path) -> Result<(Process, SocketAddr)> {
    let limit = (args.values * VALUE_BYTES as u64 / args.ratio.max(1)).to_string();
    let (node, address) = start_on(
        &args.sampling,
        data,
        &["--storage", "tiered", "--maxmemory", &limit],
    )?;
    if let Some(cgroup) = &args.cgroup {
        fs::write(cgroup.join("cgroup.procs"), node.pid().to_string())
            .context("cannot join the cgroup")?;
    }
    Ok((node, address))
}
