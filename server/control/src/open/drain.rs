//! From open to strong: the merged keys are copied into a hidden partition of the home group.
//!
//! The first pass runs while clients write, and finds most conflicts before anybody has to wait.
//! Then every node seals its copies, and a second pass sends what differs. The group serves the keys
//! from the entry that closes the prefix; until then, the open copies are complete and valid.

use std::collections::HashMap;

use bailiwick_authority::authority::{AfterClosing, OpenStage};
use bailiwick_cluster::open_replicas::OpenReplica;
use bailiwick_cluster::routing::fan_out::UNEXPECTED_REPLY;
use bailiwick_cluster::routing::listing::parse_scan_reply;
use bailiwick_open::{Conflicts, Listing, ResolvedKey};
use bailiwick_state_machine::commands::{CommandError, Outcome};
use bailiwick_state_machine::state::MovedKey;
use xxhash_rust::xxh3::xxh3_128;

use super::job::OpenJob;
use crate::databases;
use crate::handoff::copy::CHUNK_BYTES;
use crate::handoff::order;

/// The hash of what the group has of each key, by database and key.
type Ledger = HashMap<(usize, Vec<u8>), u128>;

/// Closes the prefix, or leaves it open.
pub(super) fn run(job: &mut OpenJob) -> Outcome {
    job.log(job.record.next(OpenStage::Draining))?;
    if let Err(error) = copy(job) {
        let mut open = job.record.next(OpenStage::Open);
        open.after = AfterClosing::Stay;
        return job.give_up(open, &error);
    }
    job.log(job.record.next(OpenStage::Closed))
}

fn copy(job: &mut OpenJob) -> Outcome {
    let replica = job.wait_for_nodes(|report| report.is_settled)?;
    databases::align(&job.node, job.group.id(), databases::in_force(&job.node))
        .map_err(|failure| order::explain(&job.node, &failure))?;
    let ledger = pass(job, &replica, Ledger::new())?;
    job.log(job.record.next(OpenStage::Sealed))?;
    let replica = job.wait_for_nodes(|report| report.is_drained)?;
    pass(job, &replica, ledger).map(drop)
}

/// Makes the group's keys, which are those of `before`, equal to the open ones.
fn pass(job: &OpenJob, replica: &OpenReplica, mut before: Ledger) -> Result<Ledger, CommandError> {
    let rule = if job.record.keeps_newest {
        Conflicts::Newest
    } else {
        Conflicts::Error
    };
    let layout = job.group.state().keyspace.layout();
    let (mut after, mut chunk, mut cursor) = (Ledger::with_capacity(before.len()), Vec::new(), 0);
    loop {
        job.check_leads()?;
        let replies = replica.call(1, &|engine, _, ticket| {
            engine.list(ticket, Listing::Export { cursor, rule })
        })?;
        let (next, exported) = parse_scan_reply(&replies[0]).ok_or(UNEXPECTED_REPLY)?;
        for bytes in exported {
            let resolved = ResolvedKey::decode(bytes).ok_or(UNEXPECTED_REPLY)?;
            let (name, hash) = (
                (resolved.db as usize, resolved.key.clone()),
                xxh3_128(bytes),
            );
            if before.remove(&name) != Some(hash) {
                let entry = Some(resolved.to_entry(&layout));
                MovedKey {
                    database: name.0,
                    key: resolved.key,
                    entry,
                }
                .put(&mut chunk);
                send(job, &mut chunk, CHUNK_BYTES)?;
            }
            after.insert(name, hash);
        }
        cursor = next;
        if cursor == 0 {
            break;
        }
    }
    for (database, key) in before.into_keys() {
        MovedKey {
            database,
            key,
            entry: None,
        }
        .put(&mut chunk);
        send(job, &mut chunk, CHUNK_BYTES)?;
    }
    send(job, &mut chunk, 1).map(|()| after)
}

/// Sends the chunk to the group if it has reached this size.
fn send(job: &OpenJob, chunk: &mut Vec<u8>, min_bytes: usize) -> Outcome {
    if chunk.len() < min_bytes {
        return Ok(());
    }
    let version = job.record.version.to_string().into_bytes();
    let command = [
        b"_DRAIN".to_vec(),
        job.record.prefix.clone(),
        version,
        std::mem::take(chunk),
    ];
    let reply = order::run(&job.node, job.group.id(), &command);
    reply
        .map(drop)
        .map_err(|failure| order::explain(&job.node, &failure))
}
