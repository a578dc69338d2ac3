//! `module-types`: JSON documents and Bloom filters, beside servers that have modules for them.
//!
//! How it fails: an error reply, as from a peer without these modules, or a server that ends.

mod bloom;
mod documents;

use std::path::PathBuf;

use anyhow::Result;
use serde::Serialize;

use crate::report::{self, Machine, Table, figure};
use crate::servers::{Binaries, Class, Kind, Server};

/// The arguments of `module-types`.
#[derive(Debug, clap::Args)]
pub(crate) struct ModuleTypesArgs {
    #[command(flatten)]
    binaries: Binaries,
    /// A program that starts Redis or Valkey with the modules; may be repeated
    #[arg(long, value_name = "PATH")]
    peer: Vec<PathBuf>,
    /// Megabytes of documents from which their memory is taken
    #[arg(long, default_value_t = 100)]
    megabytes: usize,
    /// Items of the Bloom filter
    #[arg(long, default_value_t = 10_000_000)]
    items: usize,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// What was measured, and the result.
type Readings = Vec<(String, f64)>;

/// Starts a fresh server.
type StartServer<'a> = &'a dyn Fn(Class) -> Result<Server>;

#[derive(Debug, Serialize)]
struct ModuleTypesReport {
    machine: Machine,
    servers: Vec<(String, Readings)>,
}

/// Measures, prints and writes the figures.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &ModuleTypesArgs) -> Result<()> {
    let peers = args
        .peer
        .iter()
        .map(|it| (args.binaries.with_peer(it), Kind::Redis));
    let mut servers = Vec::new();
    for (binaries, kind) in [(args.binaries.clone(), Kind::Bailiwick)]
        .into_iter()
        .chain(peers)
    {
        let start = |class| Server::start(&binaries, kind, class);
        let mut readings = documents::speed(&start)?;
        readings.extend(documents::memory(&start, args.megabytes << 20)?);
        readings.extend(bloom::measure(&start, args.items)?);
        servers.push((
            format!("{} {}", kind.name(), start(Class::Memory)?.version()?),
            readings,
        ));
    }
    let names = servers.iter().map(|it| it.0.as_str());
    let mut table = Table::new(1, &Vec::from_iter([""].into_iter().chain(names)));
    for (at, (what, _)) in servers[0].1.iter().enumerate() {
        let figures = servers.iter().map(|it| figure(it.1[at].1, 2));
        table.row([what.clone()].into_iter().chain(figures).collect());
    }
    let report = ModuleTypesReport {
        machine: Machine::this(),
        servers,
    };
    report::publish(&table, &report, args.json.as_deref())
}

fn request(words: &[&str]) -> Vec<String> {
    words.iter().map(|it| (*it).to_owned()).collect()
}
