//! Sections of INFO about past activity: counters, processor time, and figures by command.

use std::sync::atomic::Ordering;

use bailiwick_settings::system;
use bailiwick_state_machine::commands;

use super::{Lines, newer, redis};
use crate::counters;
use crate::node::Node;
use crate::node::stats::CommandTotals;

const BYTES_A_KB: f64 = 1024.0;

pub(crate) fn stats(node: &Node, lines: &mut Lines) {
    let rate = node.rates.lock().mean();
    let kbps = |bytes: f64| format!("{:.2}", bytes / BYTES_A_KB);
    lines.counters(counters::stats::REQUESTS, node);
    lines.field("instantaneous_ops_per_sec", rate.requests.round() as u64);
    lines.counters(counters::stats::TRAFFIC, node);
    lines.field("total_net_repl_input_bytes", 0);
    lines.field(
        "total_net_repl_output_bytes",
        node.replicas.sent_bytes.load(Ordering::Relaxed),
    );
    lines.field("instantaneous_input_kbps", kbps(rate.received_bytes));
    lines.field("instantaneous_output_kbps", kbps(rate.sent_bytes));
    lines.field("instantaneous_input_repl_kbps", "0.00");
    lines.field("instantaneous_output_repl_kbps", "0.00");
    lines.counters(counters::stats::CONNECTIONS, node);
    lines.counters(counters::stats::EXPIRY, node);
    lines.field("expired_stale_perc", "0.00");
    lines.field("expired_time_cap_reached_count", 0);
    lines.counters(counters::stats::CACHING, node);
    lines.counters(counters::stats::PUBSUB, node);
    for name in ["latest_fork_usec", "total_forks", "migrate_cached_sockets"] {
        lines.field(name, 0);
    }
    let tracking = node.notifications.tracking.counts();
    lines.field("tracking_total_keys", tracking.keys);
    lines.field("tracking_total_items", tracking.items);
    lines.field("tracking_total_prefixes", tracking.prefixes);
    lines.field("unexpected_error_replies", 0);
    lines.field(
        "total_error_replies",
        node.errors.lock().values().sum::<u64>(),
    );
    redis::stats(node, lines);
    newer::stats(node, lines);
}

pub(crate) fn cpu(_: &Node, lines: &mut Lines) {
    let cpu = system::cpu_time();
    lines.field("used_cpu_sys", format_args!("{:.6}", cpu.system_s));
    lines.field("used_cpu_user", format_args!("{:.6}", cpu.user_s));
    lines.field("used_cpu_sys_children", "0.000000");
    lines.field("used_cpu_user_children", "0.000000");
    // There is no main thread.
    lines.field(
        "used_cpu_sys_main_thread",
        format_args!("{:.6}", cpu.system_s),
    );
    lines.field(
        "used_cpu_user_main_thread",
        format_args!("{:.6}", cpu.user_s),
    );
    let active_s = cpu.system_s + cpu.user_s;
    lines.field(
        "used_active_time_main_thread",
        format_args!("{active_s:.6}"),
    );
}

pub(crate) fn commands(node: &Node, lines: &mut Lines) {
    let workers = node.workers();
    for id in 0..commands::count() {
        let totals = CommandTotals::of(&workers, id);
        if totals.is_empty() {
            continue;
        }
        let CommandTotals {
            calls,
            nanos,
            rejected,
            failed,
            ..
        } = totals;
        let each_us = nanos as f64 / 1000.0 / calls.max(1) as f64;
        let counts = format_args!(
            "calls={calls},usec={},usec_per_call={each_us:.2},rejected_calls={rejected},\
             failed_calls={failed}",
            nanos / 1000
        );
        lines.field(
            &format!("cmdstat_{}", commands::by_id(id).full_name()),
            counts,
        );
    }
}

pub(crate) fn errors(node: &Node, lines: &mut Lines) {
    for (code, count) in &*node.errors.lock() {
        lines.field(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

/// Writes latency percentiles, rounded up to a power of two microseconds, since calls are counted
/// that way.
pub(super) fn latencies(node: &Node, lines: &mut Lines) {
    let settings = node.settings.load();
    if !settings.latency_tracking {
        return;
    }
    let workers = node.workers();
    for id in 0..commands::count() {
        let totals = CommandTotals::of(&workers, id);
        if totals.calls == 0 {
            continue;
        }
        let percentiles = settings
            .latency_tracking_info_percentiles
            .iter()
            .map(|&percent| format!("p{percent}={}.000", totals.percentile_us(percent)));
        let percentiles: Vec<String> = percentiles.collect();
        let name = format!(
            "latency_percentiles_usec_{}",
            commands::by_id(id).full_name()
        );
        lines.field(&name, percentiles.join(","));
    }
}
