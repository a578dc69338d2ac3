//! `tier`: a node with many times its `maxmemory` on disk, beside one that has the keys in memory.
//!
//! The system's page cache would hold the files, so `--cgroup` should name a memory cgroup that
//! bounds it.
//!
//! How it fails: like the load, and if a restart lacks keys.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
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
use crate::stats::quantile_us;

const VALUE_BYTES: usize = 1024;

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
    let (plain, plain_address) = start_on(&args.sampling, &directory.path().join("plain"), &[])?;
    let (node, address) = start_tiered(args, &data)?;
    let spec = |address, clients, mix, keys| {
        LoadSpec::at_random(address, clients, mix, (keys, VALUE_BYTES))
    };
    for address in [plain_address, address] {
        spec(address, 50, Mix::Set, args.values).fill()?;
    }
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
    print!("{}", table.render());
    let began = Instant::now();
    spec(address, 50, Mix::Set, args.values).fill()?;
    let rate = args.values as f64 / began.elapsed().as_secs_f64();
    let files = Admin::connect(address)?
        .info("tier", "tier_file_bytes")?
        .context("no tier")?;
    let share = files.parse::<f64>()? / (args.values * VALUE_BYTES as u64) as f64;
    println!(
        "\nreplacing all values: {} /s; the files then take {} of their size",
        figure(rate, 0),
        times(share)
    );
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid()))?;
    println!(
        "peak of resident memory: {}",
        status
            .lines()
            .find_map(|it| it.strip_prefix("VmHWM:"))
            .unwrap_or("")
            .trim()
    );
    node.kill();
    let began = Instant::now();
    let (_node, address) = start_tiered(args, &data)?;
    println!(
        "start after a kill: {} s",
        figure(began.elapsed().as_secs_f64(), 2)
    );
    ensure!(
        Admin::connect(address)?.ask(&["DBSIZE"])? == args.values.to_string(),
        "keys are missing"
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
