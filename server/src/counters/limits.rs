//! Counters of a prefix with limits.

use super::Counter;
use crate::node::limit_figures::LimitFigures;

pub(crate) static OF_MEMORY: &[Counter<LimitFigures>] = &[
    Counter::new("used_memory", |it: &LimitFigures| it.used_bytes).metric(
        "bailiwick_limit_used_memory_bytes",
        "Memory that counts against MAXMEMORY in this node's groups.",
    ),
    Counter::new("keys", |it: &LimitFigures| it.keys),
    Counter::new("evicted_keys", |it: &LimitFigures| it.evicted_keys).metric(
        "bailiwick_limit_evicted_keys_total",
        "Keys of the prefix that these groups have evicted.",
    ),
    Counter::new("full", |it: &LimitFigures| it.full).metric(
        "bailiwick_limit_full",
        "Groups of this node, or children in them, in which the prefix refuses to grow.",
    ),
];

pub(crate) static OF_RATE: &[Counter<LimitFigures>] = &[
    Counter::new("delayed_requests", |it: &LimitFigures| it.delayed_requests).metric(
        "bailiwick_limit_delayed_requests_total",
        "Requests of this node's clients that have waited for MAXOPS.",
    ),
    Counter::new("refused_requests", |it: &LimitFigures| it.refused_requests).metric(
        "bailiwick_limit_refused_requests_total",
        "Requests of this node's clients that MAXOPS has refused.",
    ),
];
