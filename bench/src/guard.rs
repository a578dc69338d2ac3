//! `guard`: whether GET and SET, or collections, cost more in one build than in another.
//!
//! A shared machine hides a difference of a few per cent in three ways:
//!
//! * Its speed changes from second to second. So both servers are up at once and get their load in
//!   turns, a short *slice* each. Only the two slices of a turn are compared.
//! * The scheduler moves server and generator around. So each is pinned to its own processor.
//! * How a process happens to lie in memory changes its speed for as long as it lives. So each pair
//!   of measurements is spread over several starts of the servers.
//!
//! How it fails: like the load, and with an error if a row is above the limit.

mod collections;
mod rows;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Serialize;

use self::collections::{GuardTest, TESTS};
use self::rows::{CollectionSize, GuardRow, Slice, Turn};
use crate::admin::Admin;
use crate::affinity;
use crate::load::LoadSpec;
use crate::meter::Meter;
use crate::node_program::NodeProgram;
use crate::report::{self, Machine};
use crate::requests::Mix;
use crate::schedule::Stop;
use crate::servers::{Binaries, Class, Kind, Server};

/// The arguments of `guard`.
#[derive(Debug, clap::Args)]
pub(crate) struct GuardArgs {
    /// The bailiwick program to compare with
    #[arg(long, value_name = "PATH")]
    before: PathBuf,
    /// One more argument for it; may be repeated
    #[arg(long, value_name = "ARG", allow_hyphen_values = true)]
    before_arg: Vec<String>,
    /// The bailiwick program to judge
    #[arg(long, value_name = "PATH")]
    after: PathBuf,
    /// One more argument for it; may be repeated
    #[arg(long, value_name = "ARG", allow_hyphen_values = true)]
    after_arg: Vec<String>,
    /// Measure time and memory of values with --keys elements, in place of GET and SET
    #[arg(long)]
    collections: bool,
    /// Measure only these tests
    #[arg(long, value_name = "TESTS", value_delimiter = ',')]
    only: Vec<String>,
    /// Additional CPU time or memory above which the exit code is 1
    #[arg(
        long,
        value_name = "PERCENT",
        default_value_t = 3.0,
        allow_negative_numbers = true
    )]
    limit: f64,
    /// Pairs of measurements
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u64).range(1..))]
    pairs: u64,
    /// Starts of both servers in each pair
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    starts: u64,
    /// Slices of load for each start, server and row
    #[arg(long, default_value_t = 14, value_parser = clap::value_parser!(u64).range(1..))]
    slices: u64,
    /// Length of a slice in milliseconds
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    slice_ms: u64,
    /// Requests in flight per connection
    #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
    pipelines: Vec<u64>,
    /// Connections
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Keys loaded before and taken at random
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Length of each value
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    /// What must be on disk before a reply
    #[arg(long, default_value = "never")]
    class: Class,
    /// Where temporary data directories are made [default: the system's]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct GuardReport {
    machine: Machine,
    before: String,
    after: String,
    limit_percent: f64,
    within_limit: bool,
    rows: Vec<rows::Change>,
    memory: Vec<CollectionSize>,
}

/// Measures both programs, and prints and writes the result.
///
/// # Errors
/// See the module.
pub(crate) fn run(args: &GuardArgs) -> Result<()> {
    // Once this thread is pinned, the machine seems to have one processor.
    let machine = Machine::this();
    let (rows, memory) = measure(args)?;
    let rows: Vec<_> = rows.iter().map(GuardRow::summary).collect();
    let above = rows.iter().filter(|row| !row.is_within(args.limit));
    let mut above: Vec<_> = above.map(rows::Change::name).collect();
    let larger = memory.iter().filter(|row| !row.is_within(args.limit));
    above.extend(larger.map(|row| format!("memory of {}", row.key)));
    let [before, after] = args.programs().map(|it| format!("{:?}", it.command()));
    let report = GuardReport {
        machine,
        before,
        after,
        limit_percent: args.limit,
        within_limit: above.is_empty(),
        rows,
        memory,
    };
    if args.collections {
        println!("{}", rows::memory_table(&report.memory).render());
    }
    let table = rows::table(&report.rows);
    report::publish(&table, &report, args.json.as_deref())?;
    ensure!(
        report.within_limit,
        "above the limit of {} %: {}",
        args.limit,
        above.join(", ")
    );
    eprintln!("all rows are within the limit of {} %", args.limit);
    Ok(())
}

fn measure(args: &GuardArgs) -> Result<(Vec<GuardRow>, Vec<CollectionSize>)> {
    let cores = affinity::allowed()?;
    if cores.len() < 2 {
        eprintln!("only one processor: servers and generator share it, which adds noise");
    }
    let mut rows = Vec::new();
    let mut memory = Vec::new();
    for (test, key, commands) in args.tests()? {
        memory.extend(key.map(|key| CollectionSize {
            key,
            bytes: [0.0; 2],
        }));
        rows.extend(
            args.pipelines
                .iter()
                .map(|pipeline| GuardRow::new(test, commands, *pipeline)),
        );
    }
    memory.dedup_by_key(|row| row.key);
    for pair in 1..=args.pairs {
        let mut turns = vec![Vec::new(); rows.len()];
        for start in 0..args.starts {
            let is_swapped = (pair + start) % 2 == 0;
            let servers = start_servers(args, &cores, is_swapped, &mut memory)?;
            for (row, turns) in rows.iter().zip(&mut turns) {
                turns.extend(take_turns(args, &servers, row, is_swapped)?);
            }
        }
        let added = rows
            .iter_mut()
            .zip(&turns)
            .map(|(row, turns)| row.add_pair(turns));
        eprintln!(
            "{pair}/{} {}",
            args.pairs,
            added.collect::<Vec<_>>().join(", ")
        );
    }
    Ok((rows, memory))
}

/// Starts and fills both servers. If they are swapped, the one to be judged comes first.
fn start_servers(
    args: &GuardArgs,
    cores: &[usize],
    is_swapped: bool,
    memory: &mut [CollectionSize],
) -> Result<[Server; 2]> {
    let programs = args.programs();
    let mut start = |side: usize| -> Result<Server> {
        let program = &programs[side];
        // The first processor tends to get the interrupts, so the servers have the last.
        affinity::pin(cores[cores.len() - 1])?;
        let server = Server::start(&Binaries::of_node(program), Kind::Bailiwick, args.class)?;
        affinity::pin(cores[0])?;
        let filled = args.fill(&server, side, memory);
        filled.map_err(|error| server.explain(error))?;
        Ok(server)
    };
    let [first, second] = swap_if(is_swapped, [0, 1]);
    Ok([start(first)?, start(second)?])
}

/// Gives the servers their slices in strict alternation, so that each finds the caches as the other
/// has left them.
fn take_turns(
    args: &GuardArgs,
    servers: &[Server; 2],
    row: &GuardRow,
    is_swapped: bool,
) -> Result<Vec<Turn>> {
    let length = Duration::from_millis(args.slice_ms);
    let connect = |side: usize| {
        let server = &servers[side];
        let generator = server.connect(args.spec(server, row.pipeline))?;
        let generator = generator.sending(row.commands, &collections::names(args.keys))?;
        Meter::warm_up(server, generator, length)
    };
    let (mut first, mut second) = (connect(0)?, connect(1)?);
    let slice = |meter: &mut Meter<'_>| -> Result<Slice> {
        let (outcome, cpu) = meter.slice(&Stop::After(length))?;
        Ok(Slice {
            cpu_ns: cpu.as_nanos() as f64,
            operations: outcome.operations as f64,
        })
    };
    let mut turn = || -> Result<Turn> {
        let [before, after] = swap_if(is_swapped, [slice(&mut first)?, slice(&mut second)?]);
        Ok(Turn { before, after })
    };
    (0..args.slices).map(|_| turn()).collect()
}

fn swap_if<T>(is_swapped: bool, [first, second]: [T; 2]) -> [T; 2] {
    if is_swapped {
        [second, first]
    } else {
        [first, second]
    }
}

impl GuardArgs {
    fn tests(&self) -> Result<Vec<GuardTest>> {
        let mut tests = TESTS.to_vec();
        tests.retain(|(_, key, _)| key.is_some() == self.collections);
        let known: Vec<_> = tests.iter().map(|(name, ..)| *name).collect();
        for name in &self.only {
            ensure!(
                known.contains(&name.as_str()),
                "no test is named {name}; choose from {}",
                known.join(", ")
            );
        }
        tests.retain(|(name, ..)| self.only.is_empty() || self.only.iter().any(|it| it == name));
        Ok(tests)
    }

    /// Loads the keys, or else the collections, whose sizes it notes for this side.
    fn fill(&self, server: &Server, side: usize, memory: &mut [CollectionSize]) -> Result<()> {
        if !self.collections {
            return self.spec(server, 1).fill();
        }
        let mut admin = Admin::connect(server.address())?;
        let value = "v".repeat(self.value_bytes);
        for row in memory {
            row.bytes[side] = collections::fill(&mut admin, row.key, self.keys, &value)?;
        }
        Ok(())
    }

    fn programs(&self) -> [NodeProgram; 2] {
        [
            (&self.before, &self.before_arg),
            (&self.after, &self.after_arg),
        ]
        .map(|(path, arguments)| NodeProgram::new(path, arguments, self.dir.clone()))
    }

    fn spec(&self, server: &Server, pipeline: u64) -> LoadSpec {
        let size = (self.keys, self.value_bytes);
        let spec = LoadSpec::at_random(server.address(), self.clients, Mix::Set, size);
        LoadSpec { pipeline, ..spec }
    }
}
