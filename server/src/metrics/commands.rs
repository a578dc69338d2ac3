//! Figures about requests: by command, by class of command, by error and by prefix.

use std::cmp::Reverse;

use bailiwick_state_machine::commands::{self, CommandRef, Handler};

use super::exposition::{Exposition, Metric, label_value};
use crate::node::Node;
use crate::node::prefix_stats::PrefixTraffic;
use crate::node::stats::CommandTotals;

/// Maximum number of prefixes that get series; the most frequent ones do.
/// Clients decide how many there are.
const MAX_LABEL_VALUES: usize = 200;

/// Classes of commands. A histogram for each command would be thousands of series.
const CLASSES: [&str; 4] = ["read", "write", "script", "other"];

static COMMANDS: &[Metric<CommandTotals>] = &[
    ("redis_commands_total", "Calls of a command.", |totals| {
        Some(totals.calls as f64)
    }),
    (
        "redis_commands_duration_seconds_total",
        "Time that clients waited for a command.",
        |totals| Some(totals.nanos as f64 / 1e9),
    ),
    (
        "redis_commands_rejected_calls_total",
        "Calls that were refused before they ran.",
        |totals| Some(totals.rejected as f64),
    ),
    (
        "redis_commands_failed_calls_total",
        "Calls that ended with an error.",
        |totals| Some(totals.failed as f64),
    ),
];

static PREFIXES: &[Metric<PrefixTraffic>] = &[
    (
        "bailiwick_prefix_requests_total",
        "Requests of this node's clients for a prefix.",
        |traffic| Some(traffic.requests as f64),
    ),
    (
        "bailiwick_prefix_received_bytes_total",
        "Size of the arguments of requests for a prefix.",
        |traffic| Some(traffic.bytes_in as f64),
    ),
    (
        "bailiwick_prefix_sent_bytes_total",
        "Size of the replies to requests for a prefix.",
        |traffic| Some(traffic.bytes_out as f64),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    let workers = node.workers();
    let mut used: Vec<_> = (0..commands::count())
        .map(|id| (commands::by_id(id), CommandTotals::of(&workers, id)))
        .collect();
    used.retain(|(_, totals)| !totals.is_empty());
    write_classes(&used, out);
    let named = used
        .into_iter()
        .map(|(command, totals)| (command.full_name(), totals));
    out.table_by("cmd", COMMANDS, &named.collect::<Vec<_>>());
    write_errors(node, out);
    write_prefixes(node, out);
}

fn write_classes(used: &[(CommandRef, CommandTotals)], out: &mut Exposition) {
    out.histogram_family(
        "bailiwick_command_duration_seconds",
        "Time that clients waited, including the disk and other nodes.",
    );
    for class in CLASSES {
        let mut sum = CommandTotals::default();
        for (_, totals) in used.iter().filter(|(it, _)| class_of(*it) == class) {
            sum.nanos += totals.nanos;
            for (bucket, calls) in sum.latency.iter_mut().zip(totals.latency) {
                *bucket += calls;
            }
        }
        out.histogram(&[("class", class)], &sum.latency, sum.nanos as f64 / 1e9);
    }
}

fn class_of(command: CommandRef) -> &'static str {
    match command.handler {
        _ if command.runs_script() => "script",
        Handler::Read(_) => "read",
        Handler::Write(_) => "write",
        _ => "other",
    }
}

fn write_errors(node: &Node, out: &mut Exposition) {
    let errors = node.errors.lock().clone();
    out.family("redis_errors_total", "Error replies, by their code.");
    for (code, count) in &errors {
        out.sample(&[("err", &label_value(code.as_bytes()))], *count as f64);
    }
}

fn write_prefixes(node: &Node, out: &mut Exposition) {
    let prefixes = node.prefix_traffic().into_iter();
    let mut prefixes: Vec<_> = prefixes
        .map(|(prefix, traffic)| (label_value(&prefix), traffic))
        .collect();
    prefixes.sort_unstable_by_key(|(_, traffic)| Reverse(traffic.requests));
    prefixes.truncate(MAX_LABEL_VALUES);
    out.table_by("prefix", PREFIXES, &prefixes);
}
