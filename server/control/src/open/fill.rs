//! From strong to open: the home group's keys are copied to the open nodes while it serves them.
//!
//! Keys and their changes are read as for a handoff between groups. Each attempt fills a new
//! instance, so nothing that an earlier one has sent can appear later. The group drops its keys with
//! the entry that opens the prefix, after every copy has them on disk. Several chunks are in
//! flight; the engine keeps the order of the writes to each key.

use bailiwick_authority::authority::{AfterClosing, OpenStage};
use bailiwick_cluster::open_replicas::{OpenReplica, PendingReplies};
use bailiwick_open::ResolvedKey;
use bailiwick_state_machine::commands::{CommandError, Outcome};
use bailiwick_state_machine::state::MovedKey;

use super::job::{OpenJob, SUPERSEDED};
use super::pipeline::{BatchPipeline, KEY_OVERHEAD_BYTES};
use crate::handoff::copy::{CHUNK_BYTES, CopyPiece, Copying};

/// Opens the prefix, or leaves it strong.
pub(super) fn run(job: &mut OpenJob) -> Outcome {
    let mut attempt = job.record.next(OpenStage::Filling);
    attempt.instance = attempt.version;
    job.log(attempt)?;
    let copied = copy(job);
    job.group
        .state()
        .keyspace
        .untrack_changes(&job.record.prefix);
    if let Err(error) = copied {
        return job.give_up(job.record.next(OpenStage::Closed), &error);
    }
    let mut open = job.record.next(OpenStage::Open);
    open.after = AfterClosing::Stay;
    job.log(open)
}

fn copy(job: &mut OpenJob) -> Outcome {
    let replica = job.wait_for_nodes(|report| report.is_settled)?;
    let (group, prefix) = (job.group.clone(), job.record.prefix.clone());
    let mut copying = Copying::of_whole_keys(&prefix, &group.state(), CHUNK_BYTES);
    copying.set_shift(job.shift_to(&replica)?);
    let mut imports = BatchPipeline::new();
    loop {
        imports.wait_until(BatchPipeline::has_room, PendingReplies::wait)?;
        job.check_leads()?;
        let _in_memory = group.read_ahead(|state| copying.needed_values(state));
        let (state, is_frozen) = (group.state(), job.record.stage == OpenStage::Frozen);
        if state.authority.open_record(&prefix).as_ref() != Some(&job.record) {
            return Err(SUPERSEDED);
        }
        let piece = if is_frozen {
            copying.last_piece(&state)
        } else {
            copying.next_piece(&state)
        };
        let (seed, keys) = (state.keyspace.seed(), state.keyspace.partition_len(&prefix));
        let databases = state.keyspace.databases();
        drop(state);
        if piece == CopyPiece::Settled {
            imports.wait_until(BatchPipeline::is_empty, PendingReplies::wait)?;
        }
        match piece {
            CopyPiece::Chunk(chunk) => import(&replica, &chunk, seed, databases, &mut imports)?,
            CopyPiece::Settled if !is_frozen => job.log(job.record.next(OpenStage::Frozen))?,
            CopyPiece::Settled if copying.total().0 == keys as u64 => return Ok(()),
            CopyPiece::Lost(why) => {
                return Err(CommandError::composed(format!(
                    "TRYAGAIN The keys were not copied: {why}"
                )));
            }
            CopyPiece::Settled => {
                return Err(CommandError::text(
                    "TRYAGAIN The keys changed faster than they could be copied",
                ));
            }
        }
    }
}

fn import(
    replica: &OpenReplica,
    chunk: &[u8],
    seed: u64,
    databases: usize,
    imports: &mut BatchPipeline<PendingReplies>,
) -> Outcome {
    let keys = MovedKey::all_of(chunk, seed).expect("this node has just encoded the chunk");
    if keys.iter().any(|key| key.database >= databases) {
        return Err(CommandError::text(
            "ERR the prefix has staged keys; finish or cancel the restore first",
        ));
    }
    let convert = |key: &MovedKey| {
        key.entry
            .as_ref()
            .map(|it| ResolvedKey::from_entry(key.database, it))
            .transpose()
    };
    let values = keys.iter().map(convert).collect::<Result<Vec<_>, _>>()?;
    let replies = replica.call(keys.len(), &|engine, at, ticket| match &values[at] {
        Some(value) => engine.import(ticket, value),
        None => engine.import_removal(ticket, keys[at].database as u32, &keys[at].key),
    });
    imports.push(replies, chunk.len() + keys.len() * KEY_OVERHEAD_BYTES);
    Ok(())
}
