//! One commit of a group of one: proposals become a log entry, the entry is applied, the proposals
//! are answered.

use std::sync::Arc;
use std::time::Duration;

use bailiwick_keyspace::AccessClock;
use bailiwick_replication::{Level, LocalReplica};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::{Admission, EntryHead, EntryWriter, Origin, Replay, State};
use parking_lot::{MutexGuard, RwLockWriteGuard};

use super::alone::{Alone, ONLY_NODE};
use super::answer::answer_within;
use super::appending::{AppendMode, Appended};
use super::clock::boot_ns;
use super::disk_space::RoomWait;
use super::encode::encode_items;
use super::eviction::{Victim, make_room};
use super::refusal::{Refusals, has_removal};
use super::short_scripts::{ENTRY_STEPS, SuspendedEntry};
use super::write_traces::EntryTimes;
use super::{Group, Proposal, stall, stop_process};

/// Proposals beyond this many bytes of requests go into the next entry.
const ENTRY_TARGET_BYTES: usize = 8 << 20;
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
    pub(super) room_wait: RoomWait,
}

/// An entry that is being applied.
pub(super) struct OpenEntry {
    pub(super) clock: AccessClock,
    pub(super) counters: Counters,
    pub(super) refusals: Refusals,
    /// If it is traced: when it was begun, encoded and written, and whether it was synced.
    times_ns: Option<([u64; 3], bool)>,
}

/// The outcome of a commit.
enum Committed {
    /// The proposals are answered.
    Yes,
    /// The entry had to be suspended; it is without its proposals.
    InPart(Box<SuspendedEntry>),
    /// Nothing was done, as room is being made on the disk.
    Later,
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
    /// Commits proposals, with a sync if `sync` is set, and puts them into their mailboxes. Those
    /// that do not fit into one entry are queued again. If an entry is suspended, finishes that
    /// instead, and queues all of them again.
    pub(super) fn commit(&self, alone: &Alone, proposals: &mut Vec<Box<Proposal>>, sync: bool) {
        if self.is_disk_stalled() {
            // A connection's thread holds the lock. In the queue they can be turned away.
            alone.queue.put_back(proposals);
            return std::thread::sleep(stall::LOOK);
        }
        let mut committer = alone.committer.lock();
        if let Some(suspended) = committer.suspended.take() {
            // In the queue they can be turned away if the group becomes busy.
            alone.queue.put_back(proposals);
            return self.resume(*suspended);
        }
        self.commit_with(alone, committer, proposals, CommitThread::Group { sync });
    }

    /// Commits all proposals without a sync on a connection's thread. They are left to the group's
    /// thread if it may be running a script, if the log is about to begin a new file, or if the
    /// disk is stalled.
    pub(super) fn commit_here(&self, alone: &Alone, proposals: &mut Vec<Box<Proposal>>) {
        let may_take_long = || {
            self.shared.script_monitor.is_occupied()
                || self.wal.is_file_full()
                || self.is_disk_stalled()
        };
        while !may_take_long() {
            // A thread that runs scripts announces it before it takes the lock, so the holder of
            // the lock can see it.
            if let Some(committer) = alone.committer.try_lock_for(TIMEOUT)
                && !may_take_long()
            {
                // Small writes must not keep overtaking one that waits for room.
                if committer.suspended.is_some() || committer.room_wait.is_under_way() {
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
        let mut bytes = 0;
        let fitting = proposals.iter().take_while(|proposal| {
            let fits = bytes < ENTRY_TARGET_BYTES;
            bytes += proposal.buffer.len();
            fits
        });
        match fitting.count() {
            0 => return,
            count if count < proposals.len() => {
                alone.queue.put_back(&mut proposals.split_off(count))
            }
            _ => {}
        }
        match self.commit_entry(alone, &mut committer, proposals, thread) {
            Committed::Yes => {}
            Committed::InPart(mut suspended) => {
                suspended.proposals.append(proposals);
                self.suspend(alone, &mut committer, suspended);
            }
            Committed::Later => {
                alone.queue.put_back(proposals);
                drop(committer);
                if thread != CommitThread::Connection {
                    RoomWait::pause();
                }
                return;
            }
        }
        drop(committer);
        deliver(proposals);
    }

    /// Logs and applies one entry for all of the proposals.
    fn commit_entry(
        &self,
        alone: &Alone,
        committer: &mut Committer,
        proposals: &mut Vec<Box<Proposal>>,
        thread: CommitThread,
    ) -> Committed {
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
        let mut mode = AppendMode {
            sync,
            uses_reserve: false,
            lends_proposals: thread != CommitThread::Connection,
        };
        let (mut logged, mut encoded_ns) = (false, 0);
        // If the entry is refused, a second one is tried with only its removals.
        while let Some(entry) = encode(proposals, &victims, &refusals, head, committer) {
            encoded_ns = now();
            match self.append((alone, committer), entry, proposals, mode) {
                Appended::Yes => logged = true,
                Appended::Abandoned(entry) => {
                    return self.apply_abandoned(committer, &entry, clock);
                }
                Appended::Later => return Committed::Later,
                Appended::Refused(error) => {
                    victims.clear();
                    mode.uses_reserve =
                        !mode.uses_reserve && proposals.iter().any(|it| has_removal(it));
                    (refusals.writes, refusals.spares_removals) = (Some(error), mode.uses_reserve);
                }
            }
            if logged || !mode.uses_reserve {
                break;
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
            return Committed::InPart(Box::new(SuspendedEntry {
                entry,
                position,
                proposals,
            }));
        }
        applier.finish();
        self.end_entry(state, &entry, proposals);
        Committed::Yes
    }

    /// Reports what an entry did, and releases the state.
    pub(super) fn end_entry(
        &self,
        mut state: RwLockWriteGuard<'_, State>,
        entry: &OpenEntry,
        proposals: &[Box<Proposal>],
    ) {
        self.shared.totals.add(&entry.counters);
        self.shared.memory.note(state.keyspace.memory_bytes());
        let garbage = state.keyspace.take_garbage();
        self.shared.tell(self.id, &entry.counters);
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
        if !garbage.is_empty() {
            self.checkpoints.release(garbage);
        }
    }

    /// Applies an entry whose clients have been given up, as a replay of the log would.
    #[cold]
    fn apply_abandoned(
        &self,
        committer: &mut Committer,
        bytes: &[u8],
        clock: AccessClock,
    ) -> Committed {
        let entry = OpenEntry {
            clock,
            counters: self.shared.counters(),
            refusals: Refusals::default(),
            times_ns: None,
        };
        let (index, policy) = (committer.replica.take_decided().start, self.tuning().access);
        let mut state = self.shared.state.write();
        let applied = Replay::default().apply(&mut state, index, bytes, policy, &entry.counters);
        if let Err(error) = applied {
            stop_process(&error.to_string());
        }
        committer.origin.node = ONLY_NODE;
        self.end_entry(state, &entry, &[]);
        Committed::Yes
    }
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
