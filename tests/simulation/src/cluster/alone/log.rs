//! The log of a node alone, on a disk that may be full or stalled.

use bailiwick_group::group::{Appended, LocalLog};
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::LogIndex;
use bailiwick_state_machine::commands::CommandError;
use bytes::Bytes;

use crate::cluster::Summary;
use crate::cluster::disk::Disk;

const FULL: CommandError = CommandError::text("MISCONF the disk is full");

/// The free space of the disk.
#[derive(Clone, Copy)]
pub(super) enum Room {
    Enough,
    BeingMade,
    OnlyReserve,
    None,
}

/// The log during one commit.
pub(super) struct SimLog<'a> {
    pub(super) disk: &'a Disk,
    pub(super) room: Room,
    /// If the write has stalled for so long that its clients give up: receives their proposals.
    pub(super) in_doubt: Option<&'a mut Vec<Box<Proposal>>>,
    /// True if the process is killed before the write returns.
    pub(super) is_fatal: bool,
    pub(super) counts: &'a mut Summary,
}

impl LocalLog for SimLog<'_> {
    fn append(
        &mut self,
        index: LogIndex,
        entry: &[Bytes],
        uses_reserve: bool,
        proposals: &mut Vec<Box<Proposal>>,
    ) -> Appended {
        if let Some(in_doubt) = self.in_doubt.take() {
            self.counts.stalls += 1;
            proposals
                .iter_mut()
                .for_each(|it| it.fail(&CommandError::UNCERTAIN));
            in_doubt.append(proposals);
        }
        match self.room {
            Room::Enough => {}
            Room::OnlyReserve if uses_reserve => self.counts.reserve_entries += 1,
            Room::BeingMade => {
                self.counts.delayed_entries += 1;
                return Appended::Later;
            }
            Room::OnlyReserve | Room::None => {
                self.counts.refused_entries += 1;
                return Appended::Refused(FULL);
            }
        }
        let entries = &mut self.disk.files().entries;
        assert_eq!(
            index.0,
            entries.len() as u64 + 1,
            "entries follow each other"
        );
        entries.insert(index.0, entry.concat().into());
        // A commit that is put off does nothing more, like one whose process has ended.
        if self.is_fatal {
            Appended::Later
        } else {
            Appended::Yes
        }
    }
}
