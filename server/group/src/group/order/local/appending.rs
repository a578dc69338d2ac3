//! Writes an entry of a group of one to the log, on a disk that may be full or stalled.
//!
//! * Without room, the entry waits while room is being made (`disk::space`), and is refused
//!   otherwise. Removals may then use the reserve.
//! * If the write is stalled (`stall`) for the request timeout, its clients get `UNCERTAIN`: the
//!   entry is applied if the write ever ends. Requests that wait behind it get `MISCONF`.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_replication::{LogIndex, MAX_APPEND_BYTES, WalError};
use bailiwick_runtime::wait;
use bailiwick_state_machine::commands::CommandError;
use bytes::Bytes;

use super::alone::Alone;
use super::commit::CommitThread;
use super::{Appended, LocalLog};
use crate::group::clock::boot_ns;
use crate::group::disk::space::RoomWait;
use crate::group::disk::stall;
use crate::group::write::refusal::hindrance;
use crate::group::write::traces::EntryTimes;
use crate::group::{FIRST_CONFIGURATION, Group, stop_process};
use crate::proposal::{Proposal, deliver, turn_away};

/// Time after which a write is stalled, unless the request timeout is short.
const PATIENCE: Duration = Duration::from_secs(1);

const STALLED: CommandError = CommandError::text(
    "MISCONF Writes are refused because the disk with the data directory does not respond. Nothing \
     was done; they are accepted again when it does.",
);

/// The node's log, for one commit.
pub(crate) struct WalWriter<'a> {
    pub(crate) group: &'a Group,
    pub(crate) alone: &'a Alone,
    pub(crate) thread: CommitThread,
    pub(crate) room_wait: &'a mut RoomWait,
    /// Receives the time of the write, if the entry is traced.
    pub(crate) times: Option<&'a mut EntryTimes>,
}

impl LocalLog for WalWriter<'_> {
    fn append(
        &mut self,
        index: LogIndex,
        entry: &[Bytes],
        uses_reserve: bool,
        proposals: &mut Vec<Box<Proposal>>,
    ) -> Appended {
        let (group, bytes) = (self.group, entry.iter().map(Bytes::len).sum());
        if bytes > MAX_APPEND_BYTES {
            let error = CommandError::text("ERR the request is too large for the log");
            return Appended::Refused(error);
        }
        if !group.has_files() {
            return Appended::Yes;
        }
        let sync = self.thread == CommitThread::Group { sync: true };
        let began_ns = self.times.as_ref().map_or(0, |_| boot_ns());
        let log = (group.id, FIRST_CONFIGURATION);
        let append = || {
            group
                .wal()
                .append_pieces(log, index, entry, sync, uses_reserve)
        };
        let write = || group.shared.stall.during(bytes, append);
        let written = match self.thread {
            // It could not send the replies that another thread makes meanwhile.
            CommitThread::Connection => write(),
            CommitThread::Group { .. } => self.alone.lending(proposals, write),
        };
        match written {
            Ok(()) => {}
            Err(error) if error.is_refusal() => {
                return group.wait_or_refuse(self.room_wait, &error, bytes as u64);
            }
            Err(error) => stop_process(&error.to_string()),
        }
        if let Some(times) = &mut self.times {
            times.written = Some((began_ns..boot_ns(), sync));
        }
        (group.checkpoints).note_log_growth(&group.shared, 1, bytes as u64);
        let refused = &group.shared.totals.refused_commits;
        if !uses_reserve {
            *self.room_wait = RoomWait::None;
            if refused.load(Ordering::Relaxed) > 0 {
                refused.store(0, Ordering::Relaxed);
                tracing::info!("the disk has room again; writes are accepted");
            }
        }
        Appended::Yes
    }
}

impl Group {
    /// Whether a write to the log has not ended for long.
    #[must_use]
    pub fn is_disk_stalled(&self) -> bool {
        self.shared.stall.is_stalled()
    }

    #[cold]
    fn wait_or_refuse(&self, room_wait: &mut RoomWait, error: &WalError, bytes: u64) -> Appended {
        let timeout = self.tuning().request_timeout;
        if matches!(error, WalError::Full { .. })
            && !self.checkpoints.is_closed()
            && room_wait.goes_on(self.disk_space(), bytes, timeout)
        {
            return Appended::Later;
        }
        let refused = &self.shared.totals.refused_commits;
        if refused.fetch_add(1, Ordering::Relaxed) == 0 {
            let hindrance = hindrance(error);
            tracing::error!(%error, "{hindrance}; writes are refused, reads and deletions continue");
        }
        Appended::Refused(refusal(error))
    }

    /// The thread that answers clients while the disk is stalled, as long as the node runs alone.
    pub(crate) fn run_stalls(&self) {
        let (Some(alone), watch) = (&self.alone, &self.shared.stall) else {
            return;
        };
        let timeout = self.tuning().request_timeout;
        let patience = PATIENCE.min(timeout / 2);
        while watch.await_stall(patience) && self.group_replica().is_none() {
            let gives_up_at = Instant::now() + (timeout - patience);
            stall::report(&self.name(), || {
                while watch.is_stalled() {
                    if Instant::now() >= gives_up_at {
                        give_up(alone);
                    }
                    wait::throttle(stall::LOOK);
                }
            });
        }
    }
}

/// Answers the clients that wait for a stalled disk.
fn give_up(alone: &Alone) {
    let mut in_doubt = alone.take_lent();
    for proposal in &mut in_doubt {
        proposal.fail(&CommandError::UNCERTAIN);
    }
    deliver(&mut in_doubt);
    turn_away(alone.queue.take_turned_away(), &STALLED);
}

/// The error for a client whose write the log cannot take now.
fn refusal(error: &WalError) -> CommandError {
    CommandError::composed(match error {
        WalError::Full { .. } => format!(
            "MISCONF Writes are refused because the disk with the data directory is full ({error}). \
             Make room there, or delete keys; nothing needs to be restarted."
        ),
        _ => format!(
            "MISCONF Writes are refused because {error}. They are accepted again once that is \
             resolved; nothing needs to be restarted."
        ),
    })
}
