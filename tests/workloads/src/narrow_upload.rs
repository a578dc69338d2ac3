//! The continuous backup of a group of three, to a bucket behind a line with little bandwidth.
//!
//! Failures: a command that is refused, and an upload that does not end, are errors.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::{Relay, Rule};
use bailiwick_harness::server::{DEADLINE, bailiwick_program};
use bailiwick_harness::transfers::TransferCost;

use crate::s3::{self, S3Server};

/// The two ends of the relay.
const NODES: u32 = 1;
const BUCKET: u32 = 2;
/// Each look at the bucket starts a process.
const POLL: Duration = Duration::from_millis(50);

/// Writes one value of this size, and waits until it can be restored. The S3 server is installed
/// below `installed`.
///
/// # Errors
/// See the module.
pub fn measure(
    installed: &Path,
    mbits_per_second: u32,
    round_trip_ms: u64,
    bytes: usize,
) -> Result<TransferCost> {
    let server = S3Server::start(installed)?;
    let relay = Relay::start(&BTreeMap::from(
        [NODES, BUCKET].map(|it| (it, server.address)),
    ))?;
    let target = s3::target(relay.address(NODES, BUCKET));
    let mut options = Options::direct(3).steady().with("--backup-to", &target);
    let environment = ["env"].into_iter().chain(s3::ENVIRONMENT);
    let environment = Vec::from_iter(environment.map(str::to_owned));
    options.through = (1..=3).map(|node| (node, environment.clone())).collect();
    let cluster = Cluster::start(&options)?;
    wait_until_restorable(&cluster, &server, DEADLINE)?;
    let rule = Rule::slow(round_trip_ms / 2, 0).narrow(mbits_per_second);
    relay.set(NODES, BUCKET, rule);

    let ballot = || cluster.group_info::<u64>(1, "ballot").context("no ballot");
    let (ballot_before, bytes_before) = (ballot()?, relay.carried_bytes(NODES, BUCKET));
    let mut value = vec![0; bytes];
    fastrand::Rng::new().fill(&mut value);
    let reply = cluster.connect(1)?.call([b"SET", b"key", &value[..]])?;
    ensure!(reply == Value::ok(), "{}", reply.text());
    let begun = Instant::now();
    let time_on_line = Duration::from_micros(8 * bytes as u64) / mbits_per_second;
    wait_until_restorable(&cluster, &server, DEADLINE + 4 * time_on_line)?;
    Ok(TransferCost {
        traffic: (relay.carried_bytes(NODES, BUCKET) - bytes_before) as f64 / bytes as f64,
        share_of_line: time_on_line.div_duration_f64(begun.elapsed()),
        elections: ballot()? - ballot_before,
    })
}

/// Waits until the bucket has the present moment.
fn wait_until_restorable(cluster: &Cluster, server: &S3Server, patience: Duration) -> Result<()> {
    let moment = cluster.connect(1)?.run("SNAPSHOT MOMENT")?.text();
    let has_moment = |line: &str| {
        let range = line.strip_prefix("Restorable");
        let range = range.and_then(|it| it.split_once(" to "));
        range.is_some_and(|(_, latest)| latest >= moment.as_str())
    };
    let mut list = Command::new("env");
    list.args(s3::ENVIRONMENT).arg(bailiwick_program()?);
    list.args(["backup", "list", &s3::target(server.address)]);
    let deadline = Instant::now() + patience;
    loop {
        let output = list.output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        if text.lines().any(has_moment) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{moment} is not in\n{text}");
        thread::sleep(POLL);
    }
}
