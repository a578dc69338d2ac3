//! `field-expiry`: what expiring hash fields take, and how long others wait while they expire.
//!
//! A fresh server gets fields and values of 16 bytes, in hashes of one length. HPEXPIREAT gives
//! them a distant time, and the growth of the resident set is divided by the fields. Then they all
//! get the same near time. One field of each hash stays, because a hash that expires as a whole is
//! the easy case.
//!
//! How it fails: an error reply, as from a Redis before 7.4, or a server that ends.

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::admin::Admin;
use crate::deletes::Probes;
use crate::interrupt;
use crate::memory::settled_resident_bytes;
use crate::report::{self, Machine, Table, figure};
use crate::servers::{Binaries, Class, Kind, Server};

/// Fields that are sent before their replies are read.
const AT_ONCE: u64 = 1000;
/// How long the removal is watched at most.
const WATCHED: Duration = Duration::from_secs(4);

/// The arguments of `field-expiry`.
#[derive(Debug, clap::Args)]
pub(crate) struct FieldExpiryArgs {
    #[command(flatten)]
    binaries: Binaries,
    /// Expiring fields of all hashes together
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    fields: u64,
    /// Expiring fields of a small hash
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    small: u64,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct FieldReport {
    machine: Machine,
    rows: Vec<FieldFigures>,
}

/// One length of hashes on one server.
#[derive(Debug, Serialize)]
struct FieldFigures {
    server: &'static str,
    hashes: u64,
    bytes_per_field: f64,
    expiries_set_per_s: f64,
    removed_per_s: f64,
    /// Longest wait of others before the fields expire.
    quiet_ms: f64,
    longest_wait_ms: f64,
}

/// Measures, prints and writes the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &FieldExpiryArgs) -> Result<()> {
    let mut rows = Vec::new();
    for length in [args.fields, args.small.min(args.fields)] {
        let measured = |kind, name| {
            let server = Server::start(&args.binaries, kind, Class::Never)?;
            measure(&server, name, (args.fields / length, length))
                .map_err(|error| server.explain(error))
        };
        let redis = measured(Kind::Redis, "redis").context("--redis must be 7.4 or later")?;
        let ours = measured(Kind::Bailiwick, "bailiwick")?;
        rows.extend([redis, ours]);
    }
    let report = FieldReport {
        machine: Machine::this(),
        rows,
    };
    report::publish(&table(&report), &report, args.json.as_deref())
}

fn measure(server: &Server, name: &'static str, shape: (u64, u64)) -> Result<FieldFigures> {
    let fields = shape.0 * shape.1;
    let empty = settled_resident_bytes(server.pid())?;
    let mut admin = Admin::connect(server.address())?;
    send(&mut admin, shape, None)?;
    let start = Instant::now();
    send(
        &mut admin,
        shape,
        Some(SystemTime::now() + Duration::from_secs(86_400)),
    )?;
    let setting = start.elapsed();
    let grown = settled_resident_bytes(server.pid())?.saturating_sub(empty);

    let due = SystemTime::now() + 2 * setting + Duration::from_secs(1);
    send(&mut admin, shape, Some(due))?;
    let left = due.duration_since(SystemTime::now());
    let left =
        left.context("fields expired before all had their time; try on a quieter machine")?;
    let quiet = Probes::start(server.address())?;
    thread::sleep(left.saturating_sub(Duration::from_millis(50)));
    let quiet_ms = quiet.stop()?;
    let probes = Probes::start(server.address())?;
    let removed_per_s = watch_removal(&mut admin, fields);
    Ok(FieldFigures {
        server: name,
        hashes: shape.0,
        bytes_per_field: grown as f64 / fields as f64,
        expiries_set_per_s: fields as f64 / setting.as_secs_f64(),
        quiet_ms,
        longest_wait_ms: probes.stop()?,
        removed_per_s: removed_per_s?,
    })
}

/// Returns how many fields are removed in a second.
fn watch_removal(admin: &mut Admin, fields: u64) -> Result<f64> {
    let (start, mut removed) = (Instant::now(), 0);
    while removed < fields && start.elapsed() < WATCHED {
        interrupt::check()?;
        thread::sleep(Duration::from_millis(50));
        removed = admin
            .info("stats", "expired_subkeys")?
            .context("INFO has no expired_subkeys")?
            .parse()?;
    }
    ensure!(removed > 0, "no field was removed");
    Ok(removed as f64 / start.elapsed().as_secs_f64())
}

/// Gives all fields this expiry; without one, creates them.
fn send(admin: &mut Admin, (hashes, length): (u64, u64), expiry: Option<SystemTime>) -> Result<()> {
    let since_epoch = expiry
        .map(|time| time.duration_since(UNIX_EPOCH))
        .transpose()?;
    let (mut requests, mut unsent) = (Vec::new(), 0);
    for hash in 0..hashes {
        for from in (0..length).step_by(AT_ONCE as usize) {
            let count = AT_ONCE.min(length - from);
            let mut request = match since_epoch {
                Some(time) => format!(
                    "HPEXPIREAT key:{hash:012} {} FIELDS {count}",
                    time.as_millis()
                ),
                None => format!("HSET key:{hash:012} stays 1"),
            };
            for number in from..from + count {
                request += &format!(" field:{number:010}");
                if expiry.is_none() {
                    request += " sixteen-bytes-of";
                }
            }
            requests.push(request);
            unsent += count;
            if unsent >= AT_ONCE {
                interrupt::check()?;
                admin.pipeline(&std::mem::take(&mut requests))?;
                unsent = 0;
            }
        }
    }
    admin.pipeline(&requests)
}

fn table(report: &FieldReport) -> Table {
    let head = [
        "server",
        "hashes",
        "B a field",
        "set/s",
        "removed/s",
        "quiet ms",
        "wait ms",
    ];
    let mut table = Table::new(1, &head);
    for row in &report.rows {
        table.row(vec![
            row.server.to_owned(),
            row.hashes.to_string(),
            figure(row.bytes_per_field, 1),
            figure(row.expiries_set_per_s, 0),
            figure(row.removed_per_s, 0),
            figure(row.quiet_ms, 1),
            figure(row.longest_wait_ms, 1),
        ]);
    }
    table
}
