//! Removal of the expired records of idempotent producers, in the groups that this node leads.
//!
//! A write to a stream removes its expired records, so only idle streams are left. An index of them
//! would cost every write of any key. Instead the leader sweeps its keys slowly.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_group::group::Group;
use bailiwick_group::proposal::Item;
use bailiwick_keyspace::stream::Producers;
use bailiwick_keyspace::{Entry, ObjectRef, SweepCursor, ValueRef};
use bailiwick_replication::{Feature, GroupId};
use bailiwick_state_machine::commands::lookup_logged;
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::sleep;

use super::Worker;
use super::upkeep::is_enabled;

/// Interval at which a sweep begins, unless the last one is still running.
const SWEEP_EVERY: Duration = Duration::from_secs(3);
/// Number of keys that are examined under one lock of the state.
const STEP_KEYS: usize = 1000;
/// Pause after a step that found nothing, for each group of the node. It keeps the cost of looking
/// near a thousandth of a thread's time, which even a node without streams can afford.
const STEP_REST: Duration = Duration::from_millis(200);
/// Number of records that one log entry removes, roughly.
const ENTRY_RECORDS: usize = 2000;

/// A stream with expired records.
struct DueStream {
    database: usize,
    key: Box<[u8]>,
}

/// Runs the loop until the thread ends. A group has at most one task, which waits for no other group.
pub(super) async fn run(worker: Rc<Worker>) {
    let mut tasks = BTreeMap::<GroupId, JoinHandle<Option<()>>>::new();
    loop {
        sleep(SWEEP_EVERY).await;
        tasks.retain(|_, task| !task.is_finished());
        let groups = worker.node.core.group_replicas.all();
        let rest = STEP_REST * groups.len() as u32;
        for (id, group) in groups.iter() {
            let begin = || spawn_local(sweep(worker.clone(), group.clone(), rest));
            tasks.entry(*id).or_insert_with(begin);
        }
    }
}

/// Passes over the keys of a group once, or until this node may no longer remove records.
async fn sweep(worker: Rc<Worker>, group: Arc<Group>, rest: Duration) -> Option<()> {
    let mut cursor = Some(SweepCursor::default());
    while is_enabled(&worker) && group.standing().leads() {
        let (at, mut due) = (cursor?, Vec::new());
        // A script that holds the state may do so for long.
        if let Some(state) = group.try_state() {
            if state.level.lacks(Feature::PRODUCER_RECORD_EXPIRY) {
                return None;
            }
            let now_ms = group.time_ms(&state);
            cursor = state.keyspace.sweep(at, STEP_KEYS, |database, entry| {
                if expired_records(entry, now_ms, 1) > 0 {
                    let key = entry.key().into();
                    due.push(DueStream { database, key });
                }
            });
        }
        match due.is_empty() {
            true => sleep(rest).await,
            // The removal may find nothing to wait for.
            false => yield_now().await,
        }
        while !due.is_empty() && is_enabled(&worker) {
            remove_some(&worker, &group, &mut due).await;
        }
    }
    None
}

/// Logs one entry, and takes the streams that need no further one off the list. If it fails, all are
/// left to the next sweep.
async fn remove_some(worker: &Rc<Worker>, group: &Group, due: &mut Vec<DueStream>) {
    let (ticket, mut room) = (worker.ticket(), ENTRY_RECORDS);
    let mut proposal = ticket.proposal();
    let batch = &mut proposal.request;
    batch.target = group.id().into();
    let Some(state) = group.try_state() else {
        return due.clear();
    };
    while room > 0
        && let Some(DueStream { database, key }) = due.last()
    {
        let now_ms = group.time_ms(&state);
        let entry = state.keyspace.get(*database, key, now_ms);
        let count = entry.map_or(0, |it| expired_records(it, now_ms, room));
        for _ in 0..count.div_ceil(Producers::EXPIRED_AT_ONCE) {
            let (request, words) = (batch.items.len(), [&b"_EXPIRERECORDS"[..], key]);
            batch.requests.push(&mut batch.buffer, words);
            let command = lookup_logged(batch.args(request)).expect("the table has it");
            batch.items.push(Item::Command {
                request,
                database: *database,
                command,
            });
        }
        room -= count;
        if room > 0 {
            due.pop();
        }
    }
    drop(state);
    if !batch.items.is_empty() {
        let outcome = &ticket.submit(proposal).await.outcome;
        if !outcome.unserved.is_empty() || !outcome.replies.ends_with(b"+OK\r\n") {
            due.clear();
        }
    }
}

fn expired_records(entry: &Entry, now_ms: i64, limit: usize) -> usize {
    // A cold stream takes no memory, and must not be read for this.
    if entry.cold_value().is_some() {
        return 0;
    }
    match entry.value() {
        ValueRef::Object(ObjectRef::Stream(stream)) => {
            (stream.producers()).map_or(0, |it| it.expired_len(now_ms, limit))
        }
        _ => 0,
    }
}
