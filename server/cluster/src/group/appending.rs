//! Writes an entry of a group of one to the log, on a disk that may be full or stalled.
//!
//! * Without room, the entry waits while room is being made (`disk_space`), and is refused
//!   otherwise. Removals may then use the reserve.
//! * If the write is stalled (`stall`) for the request timeout, its clients get `UNCERTAIN`: the
//!   entry is applied if the write ever ends. Requests that wait behind it get `MISCONF`.
//!
//! Invariant: an entry that reaches the log is applied, whether or not its clients still wait.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use bailiwick_replication::{MAX_APPEND_BYTES, WalError};
use bailiwick_state_machine::commands::CommandError;
use bytes::Bytes;

use super::alone::Alone;
use super::commit::{Committer, deliver};
use super::disk_space::RoomWait;
use super::refusal::hindrance;
use super::{Group, Proposal, fail, stall, stop_process, turn_away};

/// Time after which a write is stalled, unless the request timeout is short.
const PATIENCE: Duration = Duration::from_secs(1);

const STALLED: CommandError = CommandError::text(
    "MISCONF Writes are refused because the disk with the data directory does not respond. Nothing \
     was done; they are accepted again when it does.",
);

/// The way in which an entry is written.
#[derive(Clone, Copy)]
pub(super) struct AppendMode {
    pub(super) sync: bool,
    pub(super) uses_reserve: bool,
    /// True if another thread may answer the clients meanwhile. A connection's thread could not send
    /// the replies.
    pub(super) lends_proposals: bool,
}

/// The outcome of an attempt to write an entry.
pub(super) enum Appended {
    Yes,
    /// It is in the log, but its proposals are gone: their clients were told `UNCERTAIN`.
    Abandoned(Bytes),
    /// There may be room soon.
    Later,
    /// It is not in the log; this is the error for its clients.
    Refused(CommandError),
}

impl Group {
    /// Whether a write to the log has not ended for long.
    #[must_use]
    pub fn is_disk_stalled(&self) -> bool {
        self.shared.stall.is_stalled()
    }

    /// Appends the entry of these proposals to the log.
    pub(super) fn append(
        &self,
        (alone, committer): (&Alone, &mut Committer),
        entry: Vec<u8>,
        proposals: &mut Vec<Box<Proposal>>,
        mode: AppendMode,
    ) -> Appended {
        let bytes = entry.len();
        if bytes > MAX_APPEND_BYTES {
            let error = CommandError::text("ERR the request is too large for the log");
            return Appended::Refused(error);
        }
        committer.replica.propose(entry);
        let ready = committer.replica.ready();
        let (first, last, entries) = (ready.first, ready.last(), ready.entries);
        let write = || {
            let log = (self.id, alone.configuration);
            self.wal
                .append_with(log, first, entries, mode.sync, mode.uses_reserve)
        };
        let written = match mode.lends_proposals {
            true => alone.lending(proposals, || self.shared.stall.during(bytes, write)),
            false => self.shared.stall.during(bytes, write),
        };
        let abandoned = proposals.is_empty().then(|| entries[0].clone());
        match written {
            Ok(()) => committer.replica.persisted(last),
            Err(error) if error.is_refusal() => {
                committer.replica.refused(first);
                return self.wait_or_refuse(committer, &error, bytes as u64);
            }
            Err(error) => stop_process(&error.to_string()),
        }
        self.checkpoints
            .note_log_growth(&self.shared, 1, bytes as u64);
        let refused = &self.shared.totals.refused_commits;
        if !mode.uses_reserve {
            committer.room_wait = RoomWait::None;
            if refused.load(Ordering::Relaxed) > 0 {
                refused.store(0, Ordering::Relaxed);
                tracing::info!("the disk has room again; writes are accepted");
            }
        }
        abandoned.map_or(Appended::Yes, Appended::Abandoned)
    }

    #[cold]
    fn wait_or_refuse(&self, committer: &mut Committer, error: &WalError, bytes: u64) -> Appended {
        let timeout = self.tuning().request_timeout;
        if matches!(error, WalError::Full { .. })
            && !self.checkpoints.is_closed()
            && committer
                .room_wait
                .goes_on(self.disk_space(), bytes, timeout)
        {
            return Appended::Later;
        }
        let refused = &self.shared.totals.refused_commits;
        if refused.fetch_add(1, Ordering::Relaxed) == 0 {
            let hindrance = hindrance(error);
            tracing::error!(%error, "{hindrance}; writes are refused, reads and removals go on");
        }
        Appended::Refused(refusal(error))
    }

    /// The thread that answers clients while the disk is stalled, as long as the node runs alone.
    pub(super) fn run_stalls(&self) {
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
                    thread::sleep(stall::LOOK);
                }
            });
        }
    }
}

/// Answers the clients that wait for a stalled disk.
fn give_up(alone: &Alone) {
    let mut in_doubt = alone.take_lent();
    for proposal in &mut in_doubt {
        fail(proposal, &CommandError::UNCERTAIN);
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
