//! Counters of transactions across groups.

use bailiwick_authority::transactions::LockCounts;

use super::Counter;
use crate::node::transaction_stats::TransactionCounts;

pub(crate) static OF_NODE: &[Counter<TransactionCounts>] = &[
    Counter::new("total_transactions", |it: &TransactionCounts| {
        it.transactions
    })
    .metric(
        "bailiwick_transactions_total",
        "Requests of this node's clients that ran across groups.",
    ),
    Counter::new("transaction_snapshots", |it: &TransactionCounts| {
        it.snapshots
    })
    .metric(
        "bailiwick_transaction_snapshots_total",
        "Transactions across groups that read without locks.",
    ),
    Counter::new("transaction_failures", |it: &TransactionCounts| it.failures).metric(
        "bailiwick_transaction_failures_total",
        "Transactions across groups that were refused, or whose outcome is unknown.",
    ),
    Counter::new("transaction_conflicts", |it: &TransactionCounts| {
        it.conflicts
    })
    .metric(
        "bailiwick_transaction_conflicts_total",
        "Attempts that met another transaction or a write.",
    ),
    Counter::new("transaction_reruns", |it: &TransactionCounts| it.reruns).metric(
        "bailiwick_transaction_reruns_total",
        "Attempts and rehearsals that met keys which were not declared.",
    ),
    Counter::new("transaction_rehearsals", |it: &TransactionCounts| {
        it.rehearsals
    })
    .metric(
        "bailiwick_transaction_rehearsals_total",
        "Runs outside the log that predicted the commands of a transaction or batch.",
    ),
    Counter::new("transaction_mismatches", |it: &TransactionCounts| {
        it.mismatches
    })
    .metric(
        "bailiwick_transaction_mismatches_total",
        "Attempts that were repeated because their rehearsal was wrong.",
    ),
    Counter::new("transaction_batches", |it: &TransactionCounts| it.batches).metric(
        "bailiwick_transaction_batches_total",
        "Batches in which several requests shared their commits across groups.",
    ),
    Counter::new("transaction_batch_items", |it: &TransactionCounts| {
        it.batch_items
    })
    .metric(
        "bailiwick_transaction_batch_items_total",
        "Commands and transactions that batches answered.",
    ),
    Counter::new("transaction_batch_returns", |it: &TransactionCounts| {
        it.batch_returns
    })
    .metric(
        "bailiwick_transaction_batch_returns_total",
        "Times that a batch returned requests to a connection, to be run separately.",
    ),
    Counter::new("transaction_joint_commits", |it: &TransactionCounts| {
        it.joint_commits
    })
    .metric(
        "bailiwick_transaction_joint_commits_total",
        "Commits that shards of a single node made together, without locks.",
    ),
    Counter::new("transaction_shared_turns", |it: &TransactionCounts| {
        it.shared_turns
    })
    .metric(
        "bailiwick_transaction_shared_turns_total",
        "Batches that took turns with other nodes at keys that all of them need.",
    ),
    Counter::new("lock_waits", |it: &TransactionCounts| it.lock_waits).metric(
        "bailiwick_lock_waits_total",
        "Requests for one group that waited for a locked key.",
    ),
];

pub(crate) static OF_GROUP: &[Counter<LockCounts>] = &[
    Counter::new("locked_keys", |it: &LockCounts| it.locked_keys as u64).metric(
        "bailiwick_group_locked_keys",
        "Keys that transactions across groups have locked.",
    ),
    Counter::new("transactions_prepared", |it: &LockCounts| {
        it.prepared as u64
    }),
    Counter::new("transactions_in_doubt", |it: &LockCounts| {
        it.in_doubt as u64
    })
    .metric(
        "bailiwick_group_transactions_in_doubt",
        "Transactions that hold locks while their deciding group does not answer.",
    ),
    Counter::new("transactions_unconfirmed", |it: &LockCounts| {
        it.unconfirmed as u64
    })
    .metric(
        "bailiwick_group_transactions_unconfirmed",
        "Commits that are kept until other groups have applied them.",
    ),
    Counter::new("transaction_memory", |it: &LockCounts| {
        it.memory_bytes as u64
    }),
];
