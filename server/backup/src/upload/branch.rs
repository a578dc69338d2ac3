//! [`Branch`]: the entry from which a new generation continues the log of an earlier one.
//!
//! After a reboot or a power cut, a node may not write to its previous generation. Starting from a
//! snapshot alone would leave the moments until then out of the backup.

use bailiwick_replication::log_tap::entries_in;
use bailiwick_state_machine::state::decode_head;

use super::StreamSource;
use super::ownership::RECENT_GENERATIONS;
use crate::error::Error;
use crate::generation::Generation;
use crate::layout::{SegmentName, StreamId};
use crate::moment::Moment;
use crate::repository::Repository;

/// Number of objects at the end of a log that are searched for an entry that the node still has.
const SEARCHED_SEGMENTS: usize = 64;

pub(super) struct Branch {
    /// The folder of the earlier generation.
    pub(super) generation: String,
    /// An entry that it has in common with the node's log.
    pub(super) index: u64,
    /// The first moment that the existing generations do not cover.
    pub(super) from: Moment,
}

impl Branch {
    /// Returns `None` if the node's log does not reach back to a generation from before `now`.
    pub(super) fn find(
        repository: &Repository,
        stream: StreamId,
        source: &mut dyn StreamSource,
        now: Moment,
    ) -> Result<Option<Self>, Error> {
        // The stream of an open prefix counts from 0 at each start.
        if matches!(stream, StreamId::Open { .. }) {
            return Ok(None);
        }
        let mut covered = Moment(0);
        let node_heads = repository.node_heads()?;
        let folders = Generation::folders(repository, stream)?;
        for folder in folders.into_iter().rev().take(RECENT_GENERATIONS) {
            let generation = Generation::read_latest(repository, folder, &node_heads)?;
            let Some(span) = generation.span() else {
                continue;
            };
            covered = covered.max(*span.end());
            if covered >= now || generation.damage.is_some() {
                break;
            }
            match common_entry(&generation, source) {
                Ok(Some(index)) => {
                    return Ok(source.read(index + 1).map(|_| Self {
                        generation: generation.folder,
                        index,
                        from: Moment(covered.0 + 1),
                    }));
                }
                Err(error) if !error.is_damage() => return Err(error),
                _ => {}
            }
        }
        Ok(None)
    }
}

/// A late entry of a generation that the source has, too.
fn common_entry(
    generation: &Generation,
    source: &mut dyn StreamSource,
) -> Result<Option<u64>, Error> {
    let head = &generation.head;
    let Some(base) = generation
        .snapshots
        .iter()
        .rfind(|it| it.index <= head.index)
    else {
        return Ok(None);
    };
    if source.time_of(head.index) == Some(head.time_ms) {
        return Ok(Some(head.index));
    }
    let mut segments = generation.segments_after(base.index.saturating_sub(1))?;
    segments.retain(|it| it.last <= head.index);
    for segment in segments.iter().rev().take(SEARCHED_SEGMENTS) {
        let own_time = source.time_of(segment.last);
        if own_time.is_some() && own_time == time_of_last(generation, segment)? {
            return Ok(Some(segment.last));
        }
    }
    Ok(None)
}

/// The log time of the last entry in a segment.
pub(super) fn time_of_last(
    generation: &Generation,
    segment: &SegmentName,
) -> Result<Option<i64>, Error> {
    let content = generation.repository.get(&generation.name(segment))?;
    let last = entries_in(&content).last();
    Ok(last.and_then(|(_, entry)| Some(decode_head(entry).ok()?.time_ms)))
}
