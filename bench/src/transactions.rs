//! `transactions`: how many round trips between regions a transaction across groups takes.
//!
//! Each of three regions has one group, and the client is in the first.
//!
//! How it fails: a node does not start, or a request gets an error.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, ensure};
use bailiwick_harness::client::{Value, request};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;

use crate::interrupt;
use crate::report::{self, Table, figure};
use crate::stats::median;

const SCRIPT: &str = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end";
const PLACES: [&[&str]; 4] = [
    &["eu:a", "near:a"],
    &["eu:a", "us:a"],
    &["us:a", "ap:a"],
    &["eu:a", "us:a", "ap:a"],
];
const KINDS: [&str; 5] = ["MGET", "MSET", "MULTI", "EVAL", "pipeline"];
const PIPELINE_WRITES: usize = 100;

/// The arguments of `transactions`.
#[derive(Debug, clap::Args)]
pub(crate) struct TransactionsArgs {
    /// The delay of each direction between regions in milliseconds
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    delay_ms: u64,
    /// Requests of each kind, one after the other
    #[arg(long, default_value_t = 9)]
    requests: usize,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Measures, prints and writes the medians.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &TransactionsArgs) -> Result<()> {
    // Keys without a region's prefix belong to a second group of the client's region.
    let mut layout = Layout::three(1);
    layout.root = vec![1];
    let world = World::start(&layout)?;
    for region in &layout.regions {
        world.set_around(region, Rule::slow(args.delay_ms, 0));
    }
    let mut client = world.connect("eu")?;
    let (mut table, mut rows) = (Table::new(1, &[&["keys"][..], &KINDS].concat()), Vec::new());
    for keys in PLACES {
        let mut cells = vec![keys.join(" ")];
        for kind in KINDS {
            let (requests, mut trips) = (requests(kind, keys), Vec::new());
            for _ in 0..args.requests {
                interrupt::check()?;
                let began = Instant::now();
                client.send(&requests.concat())?;
                for _ in &requests {
                    let reply = client.read()?;
                    ensure!(
                        !matches!(reply, Value::Error(_)),
                        "{kind}: {}",
                        reply.text()
                    );
                }
                trips.push(began.elapsed().as_secs_f64() * 500.0 / args.delay_ms as f64);
            }
            let trips = median(trips);
            cells.push(figure(trips, 2));
            rows.push(serde_json::json!({ "keys": keys, "kind": kind, "round_trips": trips }));
        }
        table.row(cells);
    }
    report::publish(&table, &rows, args.json.as_deref())
}

fn requests(kind: &str, keys: &[&str]) -> Vec<Vec<u8>> {
    let count = keys.len().to_string();
    match kind {
        "MGET" => vec![request([kind].iter().chain(keys))],
        "MSET" => vec![request(
            [kind]
                .into_iter()
                .chain(keys.iter().flat_map(|key| [key, "1"])),
        )],
        "EVAL" => vec![request([kind, SCRIPT, &count].iter().chain(keys))],
        "pipeline" => {
            let alternating = keys.iter().cycle().take(PIPELINE_WRITES);
            alternating.map(|key| request(["INCR", key])).collect()
        }
        _ => {
            let steps = keys.iter().map(|key| request(["INCR", key]));
            [request([kind])]
                .into_iter()
                .chain(steps)
                .chain([request(["EXEC"])])
                .collect()
        }
    }
}
