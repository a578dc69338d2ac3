//! From open to strong: the merged keys are copied into a hidden partition of the home group.
//!
//! The first pass runs while clients write, and finds most conflicts before anybody has to wait.
//! Then every node seals its copies, and a second pass fetches and sends what differs. The group serves the keys
//! from the entry that closes the prefix; until then, the open copies are complete and valid.

use std::sync::Arc;

use bailiwick_authority::authority::{AfterClosing, OpenStage};
use bailiwick_cluster::open_replicas::{OpenReplica, PendingReplies};
use bailiwick_cluster::routing::fan_out::UNEXPECTED_REPLY;
use bailiwick_cluster::routing::internal_request::{self, SentRequest};
use bailiwick_cluster::routing::listing::parse_scan_reply;
use bailiwick_keyspace::TimeShift;
use bailiwick_open::{Conflicts, ExportHashes, ExportedKey, Listing};
use bailiwick_state_machine::commands::{CommandError, Outcome};
use bailiwick_state_machine::state::MovedKey;

use super::job::OpenJob;
use super::pipeline::{BatchPipeline, KEY_OVERHEAD_BYTES};
use crate::databases;
use crate::handoff::copy::CHUNK_BYTES;
use crate::handoff::order;

/// Intended size of a page of exported keys.
const PAGE_BYTES: usize = 512 << 10;
/// Number of keys in a page while their size is unknown.
const FIRST_PAGE_KEYS: usize = 64;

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
    let shift = job.shift_to(&replica)?.reversed();
    let copied = pass(job, &replica, shift, &Arc::default())?;
    job.log(job.record.next(OpenStage::Sealed))?;
    let replica = job.wait_for_nodes(|report| report.is_drained)?;
    pass(job, &replica, shift, &Arc::new(copied)).map(drop)
}

/// Makes the group's keys, which are those of `before`, equal to the open ones.
fn pass(
    job: &OpenJob,
    replica: &OpenReplica,
    shift: TimeShift,
    before: &Arc<ExportHashes>,
) -> Result<ExportHashes, CommandError> {
    let layout = job.group.state().keyspace.layout();
    let mut after = ExportHashes::with_capacity(before.len());
    let mut writer = DrainWriter {
        job,
        chunk: Vec::new(),
        sent: BatchPipeline::new(),
    };
    export(job, replica, before, &mut |bytes| {
        let resolved = match ExportedKey::decode(bytes).ok_or(UNEXPECTED_REPLY)? {
            ExportedKey::Resolved(resolved) => resolved.shifted(shift),
            ExportedKey::Unchanged(db, key) => {
                let name = (db, key);
                let hash = *before.get(&name).ok_or(UNEXPECTED_REPLY)?;
                after.insert(name, hash);
                return Ok(());
            }
        };
        let (name, hash) = (
            (resolved.db, resolved.key.clone()),
            ExportedKey::hash(bytes),
        );
        if before.get(&name) != Some(&hash) {
            let entry = Some(resolved.to_entry(&layout));
            writer.put(&MovedKey {
                database: resolved.db as usize,
                key: resolved.key,
                entry,
            })?;
        }
        after.insert(name, hash);
        Ok(())
    })?;
    for (db, key) in before.keys().filter(|name| !after.contains_key(*name)) {
        writer.put(&MovedKey {
            database: *db as usize,
            key: key.clone(),
            entry: None,
        })?;
    }
    writer.flush(BatchPipeline::is_empty).map(|()| after)
}

/// Visits each open key once, as an encoded [`ExportedKey`]. Several pages are read at a time.
fn export(
    job: &OpenJob,
    replica: &OpenReplica,
    known: &Arc<ExportHashes>,
    visit: &mut dyn FnMut(&[u8]) -> Outcome,
) -> Outcome {
    let rule = if job.record.keeps_newest {
        Conflicts::Newest
    } else {
        Conflicts::Error
    };
    let (mut pages, mut next_range) = (BatchPipeline::new(), 0);
    let (mut seen_ranges, mut seen_keys, mut seen_bytes) = (0usize, 0, 0usize);
    loop {
        job.check_leads()?;
        while pages.is_empty() || pages.has_room() && seen_keys > 0 {
            let key_bytes = seen_bytes.checked_div(seen_keys);
            let keys = key_bytes.map_or(FIRST_PAGE_KEYS, |it| PAGE_BYTES.div_ceil(it));
            let ranges = replica.state.lock().engine.page_from(next_range, keys);
            if ranges.is_empty() {
                break;
            }
            let page = replica.call(1, &|engine, _, ticket| {
                let (ranges, known) = (ranges.clone(), known.clone());
                engine.list(
                    ticket,
                    Listing::Export {
                        ranges,
                        rule,
                        known,
                    },
                );
            });
            // A single range can be larger than a page.
            pages.push(
                page,
                PAGE_BYTES.max(seen_bytes * ranges.len() / seen_ranges.max(1)),
            );
            next_range = ranges.end;
        }
        let Some(replies) = pages.pop(PendingReplies::wait).transpose()? else {
            return Ok(());
        };
        let (cursor, exported) = parse_scan_reply(&replies[0]).ok_or(UNEXPECTED_REPLY)?;
        seen_ranges = cursor as usize;
        for bytes in exported {
            seen_keys += 1;
            seen_bytes += bytes.len() + KEY_OVERHEAD_BYTES;
            visit(bytes)?;
        }
    }
}

/// Sends the keys of one pass to the group. No key comes twice, so chunks may be logged in any order.
struct DrainWriter<'a> {
    job: &'a OpenJob,
    chunk: Vec<u8>,
    sent: BatchPipeline<SentRequest>,
}

impl DrainWriter<'_> {
    fn put(&mut self, key: &MovedKey) -> Outcome {
        key.put(&mut self.chunk);
        match self.chunk.len() < CHUNK_BYTES {
            true => Ok(()),
            false => self.flush(BatchPipeline::has_room),
        }
    }

    /// Sends the chunk, and waits until a condition holds.
    fn flush(&mut self, condition: fn(&BatchPipeline<SentRequest>) -> bool) -> Outcome {
        let (job, chunk) = (self.job, std::mem::take(&mut self.chunk));
        if !chunk.is_empty() {
            let version = job.record.version.to_string();
            let command: [&[u8]; 4] = [b"_DRAIN", &job.record.prefix, version.as_bytes(), &chunk];
            let request = internal_request::send(&job.node, job.group.id(), &command);
            self.sent.push(request, chunk.len());
        }
        let waited = self.sent.wait_until(condition, SentRequest::wait);
        waited.map_err(|failure| order::explain(&job.node, &failure))
    }
}
