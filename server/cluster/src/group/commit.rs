//! One commit of a group of one: proposals become a log entry, the entry is applied, the proposals
//! are answered.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_keyspace::AccessClock;
use bailiwick_replication::{Level, LocalReplica, MAX_APPEND_BYTES, WalError};
use bailiwick_state_machine::commands::{CommandError, Counters};
use bailiwick_state_machine::state::{Admission, EntryHead, EntryWriter, Origin, State};
use parking_lot::{MutexGuard, RwLockWriteGuard};

use super::alone::{Alone, ONLY_NODE};
use super::answer::answer_within;
use super::clock::boot_ns;
use super::encode::encode_items;
use super::eviction::{Victim, make_room};
use super::refusal::{Refusals, hindrance};
use super::short_scripts::{ENTRY_STEPS, SuspendedEntry};
use super::write_traces::EntryTimes;
use super::{Group, Proposal, stop_process};

/// Proposals beyond this many bytes of requests go into the next entry.
const ENTRY_TARGET_BYTES: usize = 64 << 20;
/// Time that a connection's thread waits for another one before it checks whether a script runs.
const TIMEOUT: Duration = Duration::from_millis(1);

/// The order of the log and the related state.
pub(super) struct Committer {
    pub(super) replica: LocalReplica,
    pub(super) origin: Origin,
    /// Number of the last proposal of this incarnation; 0 before the first.
    pub(super) sequence: u64,
    /// State of the generator of entries' seeds; starts from the system's entropy.
    pub(super) random: u64,
    /// The last entry, if the group's thread has yet to apply a part of it.
    pub(super) suspended: Option<Box<SuspendedEntry>>,
}

/// An entry that is being applied.
pub(super) struct OpenEntry {
    pub(super) clock: AccessClock,
    pub(super) counters: Counters,
    pub(super) refusals: Refusals,
    /// If it is traced: when it was begun, encoded and written, and whether it was synced.
    times_ns: Option<([u64; 3], bool)>,
}

/// The thread that commits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommitThread {
    /// It neither syncs nor runs long scripts.
    Connection,
    Group {
        sync: bool,
    },
}

impl Committer {
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        mixed ^ (mixed >> 32)
    }
}

impl Group {
    /// Commits all proposals, with a sync if `sync` is set, and puts them into their mailboxes.
    /// If an entry is suspended, finishes that instead, and queues the proposals again.
    pub(super) fn commit(&self, alone: &Alone, proposals: &mut Vec<Box<Proposal>>, sync: bool) {
        let mut committer = alone.committer.lock();
        if let Some(suspended) = committer.suspended.take() {
            // In the queue they can be turned away if the group becomes busy.
            alone.queue.put_back(proposals);
            return self.resume(*suspended);
        }
        self.commit_with(alone, committer, proposals, CommitThread::Group { sync });
    }

    /// Commits all proposals without a sync on a connection's thread. They are left to the group's
    /// thread if it may be running a script, or if the log is about to begin a new file.
    pub(super) fn commit_here(&self, alone: &Alone, proposals: &mut Vec<Box<Proposal>>) {
        let may_take_long = || self.shared.script_monitor.is_occupied() || self.wal.is_file_full();
        while !may_take_long() {
            // A thread that runs scripts announces it before it takes the lock, so the holder of
            // the lock can see it.
            if let Some(committer) = alone.committer.try_lock_for(TIMEOUT)
                && !may_take_long()
            {
                if committer.suspended.is_some() {
                    break;
                }
                return self.commit_with(alone, committer, proposals, CommitThread::Connection);
            }
        }
        alone.queue.submit(proposals);
    }

    fn commit_with(
        &self,
        alone: &Alone,
        mut committer: MutexGuard<'_, Committer>,
        proposals: &mut Vec<Box<Proposal>>,
        thread: CommitThread,
    ) {
        if let Some(replica) = self.replica.get() {
            // The node has entered a cluster while these waited.
            return replica.inbox.submit(proposals);
        }
        let mut done = 0;
        while done < proposals.len() {
            let mut bytes = 0;
            let fitting = proposals[done..].iter().take_while(|proposal| {
                let fits = bytes < ENTRY_TARGET_BYTES;
                bytes += proposal.buffer.len();
                fits
            });
            let end = done + fitting.count();
            let now = &mut proposals[done..end];
            if let Some(mut suspended) = self.commit_entry(alone, &mut committer, now, thread) {
                alone.queue.submit(&mut proposals.split_off(end));
                suspended.proposals = proposals.split_off(done);
                self.suspend(alone, &mut committer, suspended);
            }
            done = end;
        }
        drop(committer);
        deliver(proposals);
    }

    /// Returns the entry, without its proposals, if it had to be suspended.
    fn commit_entry(
        &self,
        alone: &Alone,
        committer: &mut Committer,
        proposals: &mut [Box<Proposal>],
        thread: CommitThread,
    ) -> Option<Box<SuspendedEntry>> {
        let sync = thread == CommitThread::Group { sync: true };
        let is_traced =
            self.shared.tracer().is_some() && proposals.iter().any(|it| it.trace.is_some());
        let now = || if is_traced { boot_ns() } else { 0 };
        let start_ns = now();
        let tuning = self.tuning();
        let head = EntryHead {
            level: Level::CURRENT,
            time_ms: self
                .shared
                .own_time_ms()
                .max(self.shared.state.read().time_ms),
            seed: committer.next_random(),
        };
        let clock = AccessClock::new(tuning.access, head.time_ms, head.seed);
        let mut refusals = Refusals::default();
        let mut victims = Vec::new();
        if tuning.max_memory_bytes > 0 && !self.shared.state.read().upstream.is_following() {
            let random = || committer.next_random();
            let (state, allowance) = (self.shared.state.read(), self.allowance(&tuning));
            let room = make_room(&state.keyspace, allowance, &tuning, &clock, random);
            victims = room.victims;
            refusals.growth = room.short;
        }
        let entry = encode(proposals, &victims, &refusals, head, committer);
        let mut logged = false;
        let encoded_ns = now();
        if let Some(entry) = entry {
            match self.append(alone, committer, entry, sync) {
                Ok(()) => logged = true,
                Err(refusal) => {
                    refusals.writes = Some(refusal);
                    victims.clear();
                }
            }
        }
        let entry = OpenEntry {
            clock,
            counters: self.shared.counters(),
            refusals,
            times_ns: (is_traced && logged).then(|| ([start_ns, encoded_ns, now()], sync)),
        };
        let mut state = self.shared.state.write();
        let mut applier = if logged {
            let decided = committer.replica.take_decided();
            let mut applier = state.begin(decided.start, head, &entry.clock, &entry.counters);
            let sequence = committer.sequence;
            let admission = applier.admit(committer.origin, sequence, sequence - 1);
            assert!(
                admission == Admission::New,
                "sequence {sequence} of this incarnation was applied before it was logged"
            );
            committer.origin.node = ONLY_NODE;
            applier
        } else {
            state.begin_reading(head, &entry.clock, &entry.counters)
        };
        for victim in &victims {
            applier.evict(victim.database, &victim.key);
            applier.serve();
        }
        if entry.refusals.growth {
            applier.refuse_growth();
        }
        let steps = (thread == CommitThread::Connection).then_some(ENTRY_STEPS);
        if !answer_within(&mut applier, (proposals, 0), &entry.refusals, steps) {
            let (position, proposals) = (applier.suspend(), Vec::new());
            self.shared.state.hand_over(state);
            return Some(Box::new(SuspendedEntry {
                entry,
                position,
                proposals,
            }));
        }
        applier.finish();
        self.end_entry(state, &entry, proposals);
        None
    }

    /// Releases the state after an entry, and reports what the entry did.
    pub(super) fn end_entry(
        &self,
        mut state: RwLockWriteGuard<'_, State>,
        entry: &OpenEntry,
        proposals: &[Box<Proposal>],
    ) {
        self.shared.totals.add(&entry.counters);
        self.shared.memory.note(state.keyspace.memory_bytes());
        let garbage = state.keyspace.take_garbage();
        // There is no other node to notify.
        let _ = self.shared.ring(&mut state);
        drop(state);
        if let Some(([start_ns, encoded_ns, written_ns], sync)) = entry.times_ns {
            let times = EntryTimes {
                written: Some((encoded_ns..written_ns, sync)),
                applied: Some(written_ns..boot_ns()),
            };
            times.record_all(&self.shared, proposals, start_ns);
        }
        self.shared.tell(self.id, &entry.counters);
        if !garbage.is_empty() {
            self.checkpoints.release(garbage);
        }
    }

    /// Appends an entry to the log. The error is the one for the clients.
    fn append(
        &self,
        alone: &Alone,
        committer: &mut Committer,
        entry: Vec<u8>,
        sync: bool,
    ) -> Result<(), CommandError> {
        let bytes = entry.len() as u64;
        if entry.len() > MAX_APPEND_BYTES {
            return Err(CommandError::text(
                "ERR the request is too large for the log",
            ));
        }
        committer.replica.propose(entry);
        let ready = committer.replica.ready();
        let (first, last) = (ready.first, ready.last());
        let appended = self
            .wal
            .append(self.id, alone.configuration, first, ready.entries, sync);
        match appended {
            Ok(()) => {
                committer.replica.persisted(last);
                self.checkpoints.note_log_growth(&self.shared, 1, bytes);
                if self.shared.totals.refused_commits.load(Ordering::Relaxed) > 0 {
                    self.shared
                        .totals
                        .refused_commits
                        .store(0, Ordering::Relaxed);
                    tracing::info!("the disk has room again; writes are accepted");
                }
                Ok(())
            }
            Err(error) if error.is_refusal() => {
                committer.replica.refused(first);
                if self
                    .shared
                    .totals
                    .refused_commits
                    .fetch_add(1, Ordering::Relaxed)
                    == 0
                {
                    let hindrance = hindrance(&error);
                    tracing::error!(%error, "{hindrance}; writes are refused, reads go on");
                }
                Err(refusal(&error))
            }
            Err(error) => stop_process(&error.to_string()),
        }
    }
}

/// The error for a client whose write the log cannot take now.
fn refusal(error: &WalError) -> CommandError {
    let text = match error {
        WalError::Full { .. } => format!(
            "MISCONF Writes are refused because the disk with the data directory is full ({error}). \
             Make room there; nothing needs to be restarted."
        ),
        _ => format!(
            "MISCONF Writes are refused because {error}. They are accepted again once that is \
             resolved; nothing needs to be restarted."
        ),
    };
    CommandError::Text(Cow::Owned(text))
}

/// Returns answered proposals, waking each runtime thread once.
pub(crate) fn deliver(proposals: &mut Vec<Box<Proposal>>) {
    while let Some(mailbox) = proposals.first().map(|first| first.mailbox.clone()) {
        let is_its = |proposal: &mut Box<Proposal>| Arc::ptr_eq(&proposal.mailbox, &mailbox);
        if mailbox.put(proposals.extract_if(.., is_its)) {
            mailbox.wake();
        }
    }
}

/// The log entry of the proposals; `None` if there is nothing to log.
fn encode(
    proposals: &[Box<Proposal>],
    victims: &[Victim],
    refusals: &Refusals,
    head: EntryHead,
    committer: &mut Committer,
) -> Option<Vec<u8>> {
    let requests: usize = proposals.iter().map(|proposal| proposal.buffer.len()).sum();
    let mut entry = Vec::with_capacity(requests + 256);
    let sequence = committer.sequence + 1;
    let mut entry_writer = EntryWriter::new(&mut entry, head);
    let mut writer = entry_writer.proposal(committer.origin, sequence, committer.sequence);
    for victim in victims {
        writer.evict(victim.database, &victim.key);
    }
    if refusals.growth && proposals.iter().any(|proposal| proposal.runs_script) {
        writer.refuse_growth();
    }
    encode_items(&mut writer, proposals, refusals);
    if writer.items() == 0 {
        return None;
    }
    writer.finish();
    committer.sequence = sequence;
    Some(entry)
}
