//! `memory types`: what hashes, lists, sets and sorted sets take, beside Redis.
//!
//! A fresh server is filled with values of one type and size, of elements of 16 bytes that are no
//! numbers, and what its resident set grew by is divided by the elements. One server runs at a
//! time.
//!
//! How it fails: a server that ends, or answers with an error.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde::Serialize;

use crate::admin::Admin;
use crate::findings::Findings;
use crate::interrupt;
use crate::memory::settled_resident_bytes;
use crate::report::{Machine, Table, figure, times};
use crate::rounds::{Contender, Runs, in_turn};
use crate::servers::{Binaries, Class, Kind, Server};

/// Elements that one request adds at most.
const AT_ONCE: u64 = 500;
/// Elements of small values that are filled in one transaction.
const TOGETHER: u64 = 1000;
/// Each type, with the command that adds elements.
const TYPES: [(&str, &str); 4] = [
    ("hash", "HSET"),
    ("list", "RPUSH"),
    ("set", "SADD"),
    ("sorted set", "ZADD"),
];

/// The arguments of `memory types`.
#[derive(Debug, clap::Args)]
pub(crate) struct MemoryTypesArgs {
    #[command(flatten)]
    binaries: Binaries,
    /// Numbers of elements of a value
    #[arg(long, value_delimiter = ',', default_value = "10,100000")]
    lengths: Vec<u64>,
    /// Elements of all values together
    #[arg(long, default_value_t = 2_000_000)]
    elements: u64,
    /// Rounds, in each of which either server is filled afresh
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Write the JSON here instead of after the table
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Everything measured, as it goes to JSON.
#[derive(Debug, Serialize)]
struct Report {
    machine: Machine,
    rows: Vec<Row>,
}

/// One type and size on both servers.
#[derive(Debug, Serialize)]
struct Row {
    kind: &'static str,
    length: u64,
    values: u64,
    bytes_per_element: Runs<f64>,
}

/// Measures what values take.
///
/// # Errors
/// See the module.
pub(crate) fn measure(args: &MemoryTypesArgs) -> Result<Findings> {
    ensure!(args.rounds > 0, "at least one round is needed");
    ensure!(
        !args.lengths.contains(&0),
        "a value has at least one element"
    );
    let mut rows = Vec::new();
    for (kind, command) in TYPES {
        for &length in &args.lengths {
            let mut row = Row::new(kind, length, args.elements);
            for server in (1..=args.rounds).flat_map(|round| in_turn(Kind::BOTH, round)) {
                let bytes = measure_server(args, server, command, (row.values, length))?;
                eprintln!(
                    "{kind} of {length} in {}: {bytes:.1} bytes an element",
                    server.name()
                );
                row.bytes_per_element.add(server.into(), bytes);
            }
            rows.push(row);
        }
    }
    let machine = Machine::this();
    let report = Report { machine, rows };
    Findings::new(table(&report).render(), &report, args.json.as_deref())
}

impl Row {
    fn new(kind: &'static str, length: u64, elements: u64) -> Self {
        Self {
            kind,
            length,
            values: (elements / length).max(1),
            bytes_per_element: Runs::new(),
        }
    }
}

/// Bytes of an element.
fn measure_server(
    args: &MemoryTypesArgs,
    kind: Kind,
    command: &str,
    (values, length): (u64, u64),
) -> Result<f64> {
    let server = Server::start(&args.binaries, kind, Class::Never)?;
    let together = (TOGETHER / length).max(1);
    let grown = || -> Result<u64> {
        let empty = settled_resident_bytes(server.pid())?;
        let mut admin = Admin::connect(server.address())?;
        for first in (0..values).step_by(together as usize) {
            interrupt::check()?;
            let batch = first..values.min(first + together);
            let mut requests = batch.flat_map(|value| requests(command, value, length));
            if together > 1 {
                // Each write alone has a place in the log, whose index is in memory for a while.
                let [multi, exec] = ["MULTI", "EXEC"].map(|word| [vec![word.to_owned()]]);
                let transaction: Vec<_> = multi.into_iter().chain(requests).chain(exec).collect();
                admin.ask_all(&transaction)?;
            } else {
                // One at a time, or the buffers of the connection would count as the value's.
                requests.try_for_each(|request| admin.ask_all(&[request]))?;
            }
        }
        Ok(settled_resident_bytes(server.pid())?.saturating_sub(empty))
    };
    let grown = grown().map_err(|error| server.explain(error))?;
    Ok(grown as f64 / (values * length) as f64)
}

/// The requests that make one value.
fn requests(command: &str, value: u64, length: u64) -> impl Iterator<Item = Vec<String>> {
    let key = format!("key:{value:012}");
    (0..length).step_by(AT_ONCE as usize).map(move |from| {
        let mut words = vec![command.to_owned(), key.clone()];
        for number in from..length.min(from + AT_ONCE) {
            let element = format!("{:04}element{number:05}", value % 10_000);
            match command {
                "HSET" => words.extend([element.clone(), element]),
                "ZADD" => words.extend([number.to_string(), element]),
                _ => words.push(element),
            }
        }
        words
    })
}

fn table(report: &Report) -> Table {
    let head = [
        "type",
        "elements",
        "values",
        "redis B",
        "bailiwick B",
        "ratio",
    ];
    let mut table = Table::new(1, &head);
    for row in &report.rows {
        let bytes = &row.bytes_per_element;
        let cells = vec![
            row.kind.to_owned(),
            row.length.to_string(),
            row.values.to_string(),
            figure(bytes.median(Contender::Redis), 1),
            figure(bytes.median(Contender::Bailiwick), 1),
            times(bytes.ours_over(Contender::Redis)),
        ];
        table.row(cells);
    }
    table
}
