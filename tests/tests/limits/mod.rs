//! Limits of prefixes: `memory` and `rates` on a single node, and `places` with several groups.
//! `moves` has keys that change groups, and `remedies` tests that a full prefix can make room again.

mod memory;
mod moves;
mod places;
mod rates;
mod remedies;

use std::ops::Range;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::wait_until;

/// The end of the error for a write into the full prefix `t:`.
const FULL: &str = "OOM command not allowed when used memory > MAXMEMORY of prefix 't:'";

/// Sends lines as one pipeline, and returns their replies.
fn pipeline(client: &mut Lines, lines: &[String]) -> Vec<String> {
    client.send(&lines.join("\n"));
    lines.iter().map(|_| client.read()).collect()
}

/// Sets keys that count as exactly 1 KiB each, and returns how many were accepted.
fn fill(client: &mut Lines, prefix: &str, numbers: Range<usize>) -> usize {
    let is_set = |number: &usize| {
        let key = format!("{prefix}{number}");
        let reply = client.call(&format!("SET {key} {}", "v".repeat(966 - key.len())));
        assert!(
            reply == "+OK" || reply.contains("MAXMEMORY of prefix"),
            "{reply}"
        );
        reply == "+OK"
    };
    numbers.filter(is_set).count()
}

/// The number of these keys that exist.
fn present(client: &mut Lines, prefix: &str, numbers: Range<usize>) -> usize {
    let keys = Vec::from_iter(numbers.map(|it| format!("{prefix}{it}")));
    client.call(&format!("EXISTS {}", keys.join(" ")))[1..]
        .parse()
        .unwrap()
}

/// A number about the limits of a prefix.
fn figure(client: &mut Lines, prefix: &str, field: &str) -> Option<usize> {
    let reply = client.call(&format!("PREFIX INFO {prefix}"));
    let rest = reply
        .split_once("|limits|")?
        .1
        .split_once(&format!("|{field}|:"))?
        .1;
    rest.split('|').next()?.parse().ok()
}

#[track_caller]
fn await_figure(client: &mut Lines, prefix: &str, field: &str, wanted: usize) {
    let waited = wait_until(field, || figure(client, prefix, field) == Some(wanted));
    assert!(
        waited.is_ok(),
        "{}",
        client.call(&format!("PREFIX INFO {prefix}"))
    );
}
