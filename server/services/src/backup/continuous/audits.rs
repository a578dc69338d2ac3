//! [`TargetAudits`]: audits the earlier moments of the streams that this node uploads, one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use bailiwick_backup::Error;
use bailiwick_backup::audit::StreamAudit;
use bailiwick_backup::layout::StreamId;
use bailiwick_runtime::threads::{self, JoinHandle};

use super::uploader::UploadSetup;

/// The pause between two audits of a stream, and between two requests to a bucket.
const AUDIT_PAUSE: Duration = Duration::from_secs(600);
const REQUEST_PAUSE: Duration = Duration::from_secs(2);
/// With a shorter `backup-keep`, moments would be pruned before the turns of idle scans reach them.
const LONG_KEEP: Duration = Duration::from_secs(3600);

/// A stream with the number of its target.
type AuditedStream = (StreamId, usize);

#[derive(Default)]
pub(super) struct TargetAudits {
    /// The last audit of each stream, and the end of the last attempt.
    last: BTreeMap<AuditedStream, (StreamAudit, Instant)>,
    running: Option<RunningAudit>,
}

/// The thread ends soon after this is dropped.
struct RunningAudit {
    stream: AuditedStream,
    thread: JoinHandle<Result<StreamAudit, Error>>,
    turns: SyncSender<()>,
    pause: Duration,
    last_turn: Instant,
}

impl TargetAudits {
    pub(super) fn of(&self, id: StreamId) -> Option<&StreamAudit> {
        let mut own = self.last.range((id, 0)..=(id, usize::MAX));
        own.next().map(|it| &it.1.0)
    }

    /// Notes the end of an audit, begins one that is due, and paces it.
    pub(super) fn tend(&mut self, setup: &UploadSetup, streams: &BTreeSet<AuditedStream>) {
        self.last.retain(|it, _| streams.contains(it));
        self.running.take_if(|it| !streams.contains(&it.stream));
        for stream in streams {
            let first = || (StreamAudit::default(), Instant::now());
            self.last.entry(*stream).or_insert_with(first);
        }
        if let Some(ended) = self.running.take_if(|it| it.thread.is_finished())
            && let Some(last) = self.last.get_mut(&ended.stream)
        {
            last.1 = Instant::now();
            match ended.thread.join().expect("a panic ends the process") {
                Ok(audit) => last.0 = audit,
                Err(error) => tracing::warn!(%error, "the backup cannot be audited"),
            }
        }
        let keep = setup.settings.lock().keep;
        let has_own_turns = !setup.saves_requests() || keep < LONG_KEEP;
        match &self.running {
            None => self.running = self.start_if_due(setup, keep),
            Some(it) if has_own_turns && it.last_turn.elapsed() >= it.pause => {
                self.give_turn();
            }
            Some(_) => {}
        }
    }

    /// Allows one request. False if no audit is waiting for that.
    pub(super) fn give_turn(&mut self) -> bool {
        self.running.as_mut().is_some_and(|it| {
            it.last_turn = Instant::now();
            it.turns.try_send(()).is_ok()
        })
    }

    fn start_if_due(&self, setup: &UploadSetup, keep: Duration) -> Option<RunningAudit> {
        let pause = match setup.saves_requests() {
            true => keep / 4,
            false => AUDIT_PAUSE.min(keep / 4),
        };
        let oldest = self.last.iter().min_by_key(|it| it.1.1);
        let (&stream, (last, _)) = oldest.filter(|it| it.1.1.elapsed() >= pause)?;
        let repository = setup.repositories[stream.1].as_ref().ok()?;
        let (turns, awaited) = sync_channel(0);
        let (last, paced) = (last.clone(), repository.paced(awaited));
        let run = move || last.repeat(&paced, stream.0);
        Some(RunningAudit {
            stream,
            thread: threads::spawn_with_result("backup-check", run).ok()?,
            turns,
            pause: match repository.is_remote() {
                true => REQUEST_PAUSE.min(keep / 500),
                false => Duration::ZERO,
            },
            last_turn: Instant::now(),
        })
    }
}
