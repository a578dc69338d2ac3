//! The content of the snapshots in a backup.

use std::io;
use std::sync::{Arc, mpsc};

use bailiwick_backup::Error;
use bailiwick_backup::moment::Moment;
use bailiwick_backup::writer::SnapshotSource;
use bailiwick_cluster::open_replicas::OpenCopies;
use bailiwick_group::group::{Group, Rests, WholeContent};
use bailiwick_replication::CausalClock;
use bailiwick_runtime::threads;
use bailiwick_state_machine::state::{ContentWriter, FrozenState};

/// Segments of tables that are encoded in one step.
const STEP_SEGMENTS: usize = 8;

/// The state of a group.
pub(super) struct SnapshotContent {
    position: (u64, u32),
    pub(super) moment: Moment,
    blocks: ContentBlocks,
}

/// Blocks of content, and `None` after the last.
type EncodedBlocks = mpsc::Receiver<io::Result<Option<Vec<u8>>>>;

enum ContentBlocks {
    Memory(EncodedBlocks),
    File(Box<WholeContent>, Vec<u8>, Arc<Group>, Rests),
}

impl SnapshotContent {
    /// Shares the live tables, and so keeps the values that are overwritten until they are read.
    pub(super) fn frozen(group: &Group) -> Result<Self, Error> {
        let state = group.state();
        if group.lacks_keys() || state.keyspace.databases() == 0 {
            return Err(refused("this node is behind its group"));
        }
        let frozen = FrozenState::of(&state);
        let moment = Moment(CausalClock::of_process().moment_at(group.time_ms(&state)));
        drop(state);
        group.sync_deferred();
        Ok(Self {
            position: (frozen.applied.0, frozen.content_version()),
            moment,
            blocks: ContentBlocks::Memory(encode(frozen.into_writer()).map_err(refused)?),
        })
    }

    /// Takes a checkpoint, which costs no memory however slowly it is read. `None` if that fails.
    pub(super) fn checkpoint(group: &Arc<Group>) -> Option<Self> {
        let (checkpoints, applied) = (
            group.has_files().then(|| group.checkpoints())?,
            group.last_applied(),
        );
        checkpoints
            .wait_in_background(checkpoints.request().0)
            .ok()?;
        let reader = group.newest_content().ok()??;
        let header = reader.header;
        let rests = Rests::begin(group.totals().accesses());
        (header.index.0 >= applied).then(|| Self {
            position: (header.index.0, header.content_version),
            moment: Moment(CausalClock::of_process().moment_at(group.time_ms(&group.state()))),
            blocks: ContentBlocks::File(Box::new(reader), Vec::new(), group.clone(), rests),
        })
    }
}

/// A step writes all strings of a segment, however large. So it runs on a thread, which waits after
/// each block and ends with the receiver.
fn encode(mut writer: ContentWriter) -> io::Result<EncodedBlocks> {
    let (sender, receiver) = mpsc::sync_channel(1);
    threads::spawn("backup-encode", move || {
        let send = |block: &[u8]| {
            sender
                .send(Ok(Some(block.to_vec())))
                .map_err(io::Error::other)
        };
        let mut has_more = Ok(true);
        while matches!(has_more, Ok(true)) {
            has_more = writer.step(STEP_SEGMENTS, send);
        }
        let _ = sender.send(has_more.map(|_| None));
    })?;
    Ok(receiver)
}

impl SnapshotSource for SnapshotContent {
    fn position(&self) -> (u64, u32) {
        self.position
    }

    fn read(&mut self, out: &mut Vec<u8>) -> Result<Option<Moment>, Error> {
        let has_more = match &mut self.blocks {
            ContentBlocks::Memory(blocks) => {
                let block = blocks.recv().map_err(refused)?.map_err(refused)?;
                out.extend_from_slice(block.as_deref().unwrap_or_default());
                block.is_some()
            }
            ContentBlocks::File(reader, block, group, rests) => {
                rests.rest(group.totals().accesses());
                let has_block = reader.next_piece(block).map_err(refused)?;
                out.extend_from_slice(if has_block { block } else { &[] });
                has_block
            }
        };
        Ok((!has_more).then_some(self.moment))
    }
}

/// A node's copies of an open prefix, each as it is at its turn. The entries since the start make them
/// of one moment.
pub(super) struct OpenContent {
    copies: OpenCopies,
    index: u64,
    cursor: usize,
}

impl OpenContent {
    pub(super) fn begin(copies: OpenCopies) -> Result<Self, Error> {
        let (index, cursor) = (position_of(&copies)?.0, 0);
        Ok(Self {
            copies,
            index,
            cursor,
        })
    }
}

impl SnapshotSource for OpenContent {
    fn position(&self) -> (u64, u32) {
        (self.index, 1)
    }

    fn read(&mut self, out: &mut Vec<u8>) -> Result<Option<Moment>, Error> {
        let Some(cursor) = self.copies.snapshot(self.cursor, out) else {
            return Ok(Some(Moment(position_of(&self.copies)?.1)));
        };
        self.cursor = cursor;
        Ok(None)
    }
}

/// The last entry and the time, unless the copies are of no use for a backup.
pub(super) fn position_of(copies: &OpenCopies) -> Result<(u64, i64), Error> {
    let position = copies.position().filter(|_| !copies.lacks_keys());
    position.ok_or_else(|| refused("this node does not have all its copies of the open prefix yet"))
}

pub(super) fn refused(why: impl ToString) -> Error {
    Error::Refused(why.to_string())
}
