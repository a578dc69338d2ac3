//! `bailiwick top`.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use bailiwick_runtime::wait;
use bailiwick_services::node_client::{NodeClient, NodeError};
use bailiwick_settings::config::TopArgs;
use bailiwick_tools::Completion;
use serde::Serialize;

use super::{REPLY_TIMEOUT, ToolError, completion, print};
use crate::commands::cluster::activity::{Activity, KeyActivity};
use crate::commands::key_patterns::MemoryByPattern;
use crate::status::text::{printable, size};
use crate::status_command::escaped;
use crate::status_command::table::{self, TableRow};

const ACTIVITY: [&[u8]; 2] = [b"CLUSTER", b"ACTIVITY"];
/// Pause between two screens. The nodes count keys only while they measure.
const PAUSE: Duration = Duration::from_millis(1500);
/// Moves the cursor home, and clears the terminal.
const CLEAR: &str = "\x1b[H\x1b[2J";
/// Number of rows in each ranking: on a screen that is repeated, and on the only one.
const FEW_ROWS: usize = 5;
const MANY_ROWS: usize = 20;

pub(super) fn run(args: &TopArgs) -> Result<Completion, ToolError> {
    let mut node = NodeClient::open(&args.node, REPLY_TIMEOUT)?;
    if args.shows_memory {
        let memory: MemoryByPattern = node.expect_json(&[b"MEMORY", b"PATTERNS"])?;
        print(&if args.is_json {
            json(&memory)
        } else {
            memory_screen(&memory)
        })?;
        return Ok(completion(memory.missing.as_ref()));
    }
    let first: Activity = node.expect_json(&ACTIVITY)?;
    if args.is_once || args.is_json || !io::stdout().is_terminal() {
        print(&if args.is_json {
            json(&first)
        } else {
            screen(&first, MANY_ROWS)
        })?;
        return Ok(completion(first.missing.as_ref()));
    }
    let (mut node, mut text) = (Some(node), screen(&first, FEW_ROWS));
    loop {
        print(&format!("{CLEAR}{text}"))?;
        wait::pause(PAUSE);
        text = match measure(&mut node, args) {
            Ok(activity) => screen(&activity, FEW_ROWS),
            Err(error) if error.is_refusal() => return Err(error.into()),
            Err(error) => format!("{}; retrying\n", printable(error.to_string().as_bytes())),
        };
    }
}

/// Connects again after a failure.
fn measure(kept: &mut Option<NodeClient>, args: &TopArgs) -> Result<Activity, NodeError> {
    let mut node = kept
        .take()
        .map_or_else(|| NodeClient::open(&args.node, REPLY_TIMEOUT), Ok)?;
    node.expect_json(&ACTIVITY).inspect(|_| *kept = Some(node))
}

fn json(reply: &impl Serialize) -> String {
    escaped(&serde_json::to_string(reply).expect("it was JSON")) + "\n"
}

fn screen(activity: &Activity, rows: usize) -> String {
    let nodes = activity.nodes.iter().map(|it| {
        [
            it.node.to_string(),
            it.region.clone(),
            it.commands_per_s.to_string(),
            it.errors_per_s.to_string(),
            latency(it.p50_us),
            latency(it.p99_us),
            format!("{} %", it.cpu_percent),
            it.clients.to_string(),
            size(it.memory_bytes),
        ]
    });
    let commands = activity.commands.iter().take(rows);
    let commands = commands.map(|it| {
        [
            it.per_s.to_string(),
            latency(it.mean_us),
            latency(it.p99_us),
            it.command.clone(),
        ]
    });
    let clients = activity.clients.iter().take(rows).map(|it| {
        [
            it.per_s.to_string(),
            it.node.to_string(),
            it.address.clone(),
            it.user.clone(),
            it.name.clone(),
        ]
    });
    let row = |it: &KeyActivity| [it.per_s.to_string(), it.name.clone()];
    let node_headings = [
        "NODE",
        "REGION",
        "COMMANDS/S",
        "ERRORS/S",
        "P50",
        "P99",
        "CPU",
        "CLIENTS",
        "MEMORY",
    ];
    joined([
        table_of(node_headings, nodes),
        table_of(["PER S", "MEAN", "P99", "COMMAND"], commands),
        table_of(["PER S", "KEY"], activity.keys.iter().take(rows).map(row)),
        table_of(
            ["PER S", "PREFIX"],
            activity.prefixes.iter().take(rows).map(row),
        ),
        table_of(["PER S", "NODE", "CLIENT", "USER", "NAME"], clients),
        missing_line(activity.missing.as_ref()),
    ])
}

fn memory_screen(memory: &MemoryByPattern) -> String {
    let patterns = memory.patterns.iter().take(MANY_ROWS).map(|it| {
        let share = format!("{} %", 100 * it.bytes / memory.total_bytes.max(1));
        [
            size(it.bytes),
            share,
            it.keys.to_string(),
            it.pattern.clone(),
            it.example.clone(),
        ]
    });
    let summary = format!(
        "Estimated from {} of {} keys, which take {} with their tables.",
        memory.sampled_keys,
        memory.total_keys,
        size(memory.total_bytes)
    );
    joined([
        table_of(
            ["MEMORY", "SHARE", "KEYS", "PATTERN", "LARGEST SAMPLED KEY"],
            patterns,
        ),
        summary,
        missing_line(memory.missing.as_ref()),
    ])
}

/// Empty without rows.
fn table_of<const N: usize>(
    headings: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let rows = rows.map(|cells| TableRow {
        cells: cells.into(),
        has_trouble: false,
    });
    table::lines(&headings, &Vec::from_iter(rows), true).join("\n")
}

fn missing_line(missing: Option<&String>) -> String {
    missing.map_or_else(String::new, |it| {
        format!("Missing: {}", printable(it.as_bytes()))
    })
}

fn joined<const N: usize>(parts: [String; N]) -> String {
    Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join("\n\n") + "\n"
}

fn latency(micros: u64) -> String {
    match micros {
        0 => "-".to_owned(),
        1..1000 => format!("{micros} us"),
        _ => format!("{} ms", micros / 1000),
    }
}
