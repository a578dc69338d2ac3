//! The thread that applies the updates of this node's copies, and answers the reads of other nodes and
//! those that have to wait.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{ReadBound, UNKNOWN_POSITION};
use bailiwick_keyspace::AccessClock;
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::{rare, threads};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::readers::CopyView;
use bytes::Bytes;
use parking_lot::RwLock;

use super::asking::Asking;
use super::reader::{ANSWER_BYTES, MAX_WAIT_NS};
use super::surroundings::Surroundings;
use super::{NearMessage, ReadOutcome, Readers};

/// Maximum number of reads that wait for a copy; further ones go to their groups.
const MAX_WAITING: usize = 4096;
/// Interval at which these are tried again, apart from after updates.
const RETRY: Duration = Duration::from_millis(2);
/// Interval at which silent streams and missing answers are looked for.
const UPKEEP_NS: u64 = 500_000_000;
/// Time for which a member may be behind a connection before that reads from the leader.
const MEMBER_WAIT_NS: u64 = MAX_WAIT_NS / 4;
/// Size of the answers in a link's queue from which reads are declined.
const BUSY_LINK_BYTES: usize = 4 * ANSWER_BYTES;
/// Size from which an answer is worth a look at that queue.
const LONG_ANSWER_BYTES: usize = 256 << 10;

/// The state of the thread.
pub(super) struct NearServer {
    around: Arc<Surroundings>,
    readers: Arc<RwLock<Readers>>,
    asking: Arc<Asking>,
    waiting: Vec<WaitingRead>,
}

struct WaitingRead {
    from: NodeId,
    group: GroupId,
    id: u64,
    of_member: bool,
    bound: ReadBound,
    proposal: Bytes,
    asked_ns: u64,
}

impl NearServer {
    pub(super) fn new(
        around: Arc<Surroundings>,
        readers: Arc<RwLock<Readers>>,
        asking: Arc<Asking>,
    ) -> Self {
        Self {
            around,
            readers,
            asking,
            waiting: Vec::new(),
        }
    }

    /// Runs until the sender of the messages is gone.
    pub(super) fn run(mut self, messages: &Receiver<(NodeId, NearMessage)>) {
        let (mut upkeep_at_ns, mut retry_at_ns) = (0, 0);
        loop {
            let wait = match self.waiting.is_empty() {
                true => Duration::from_nanos(UPKEEP_NS),
                false => RETRY,
            };
            let is_update = match messages.recv_timeout(wait) {
                Ok((from, message)) => self.handle(from, message),
                Err(RecvTimeoutError::Timeout) => false,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let now_ns = boot_ns();
            if is_update || now_ns >= retry_at_ns {
                retry_at_ns = now_ns + RETRY.as_nanos() as u64;
                let waiting = std::mem::take(&mut self.waiting);
                waiting.into_iter().for_each(|read| self.serve(read));
            }
            if now_ns >= upkeep_at_ns {
                upkeep_at_ns = now_ns + UPKEEP_NS;
                self.asking.give_up(now_ns);
                self.ask_about_silent_streams(now_ns);
                self.report_accesses();
            }
        }
    }

    /// Returns whether a copy may have changed.
    fn handle(&mut self, from: NodeId, message: NearMessage) -> bool {
        match message {
            NearMessage::Read {
                group,
                id,
                of_member,
                bound,
                proposal,
            } => {
                self.serve(WaitingRead {
                    from,
                    group,
                    id,
                    of_member,
                    bound,
                    proposal,
                    asked_ns: boot_ns(),
                });
                return false;
            }
            NearMessage::Accessed { group, notes } => {
                self.count_accesses(from, group, &notes);
                return false;
            }
            NearMessage::Located { group, reader } => {
                self.asking.note_reader(group, reader);
                let mut readers = self.readers.write();
                let is_silent = readers.get(group).is_some_and(|it| it.is_silent(boot_ns()));
                if is_silent && reader != Some(self.around.me) {
                    readers.remove(group);
                }
            }
            _ if rare::fails("reader-update-lost") => return false,
            message => {
                rare::delay("reader-update-received");
                let room_bytes = self.room_bytes();
                let reply = (self.readers.write()).receive(from, message, room_bytes, boot_ns());
                if let Some(reply) = reply {
                    self.around.send(from, &reply);
                }
            }
        }
        self.release_garbage();
        true
    }

    fn serve(&mut self, read: WaitingRead) {
        let (outcomes, position) = match self.read(&read) {
            ReadOutcome::Wait if self.waiting.len() < MAX_WAITING => {
                return self.waiting.push(read);
            }
            ReadOutcome::Answered(outcomes, position) if self.may_send(read.from, &outcomes) => {
                (outcomes.into(), position)
            }
            _ => (Bytes::new(), 0),
        };
        if read.from == self.around.me {
            return self
                .asking
                .note_answer((read.from, read.id), position, &outcomes);
        }
        let answer = NearMessage::Answer {
            id: read.id,
            position,
            outcomes,
        };
        // The asking node notices the end of the link.
        self.around.send(read.from, &answer);
    }

    fn read(&self, read: &WaitingRead) -> ReadOutcome {
        if read.of_member {
            return self.read_as_member(read).unwrap_or(ReadOutcome::Declined);
        }
        let readers = self.readers.read();
        readers
            .get(read.group)
            .filter(|_| self.around.allows(read.bound.freshness))
            .map_or(ReadOutcome::Declined, |reader| {
                let times = (read.asked_ns, boot_ns());
                reader.read((&read.bound, &read.proposal), times, &Counters::default())
            })
    }

    fn read_as_member(&self, read: &WaitingRead) -> Option<ReadOutcome> {
        let group = self.around.group_replicas.get(read.group)?;
        // Members of an earlier build name no positions.
        let state = group
            .readable(true)
            .filter(|it| it.level.has(Feature::READ_REPLICAS))?;
        let (now_ns, position) = (boot_ns(), read.bound.position);
        if state.applied.0 < position {
            let may_wait = position != UNKNOWN_POSITION && now_ns < read.asked_ns + MEMBER_WAIT_NS;
            return may_wait.then_some(ReadOutcome::Wait);
        }
        let view = CopyView::of_member(&state, group.time_ms(&state), group.tuning().access);
        let counters = Counters::default();
        let (outcomes, _) = view.answer(&read.proposal, (ANSWER_BYTES, now_ns), &counters);
        group.totals().add(&counters);
        Some(ReadOutcome::Answered(outcomes, state.applied.0))
    }

    fn may_send(&self, to: NodeId, outcomes: &[u8]) -> bool {
        let backlog_bytes = || self.around.cluster_node.host().links().backlog_bytes(to);
        outcomes.len() < LONG_ANSWER_BYTES || backlog_bytes() < BUSY_LINK_BYTES
    }

    /// Copies get the memory that the node's own data leaves, so nothing is evicted for them.
    fn room_bytes(&self) -> u64 {
        let groups = &self.around.group_replicas;
        match groups.max_memory_bytes() {
            0 => u64::MAX,
            limit => limit.saturating_sub(groups.memory().used_bytes()),
        }
    }

    fn report_accesses(&self) {
        let readers = self.readers.read();
        let reports = Vec::from_iter(readers.iter().filter_map(|(_, it)| it.take_accesses()));
        drop(readers);
        for (leader, report) in reports {
            self.around.send(leader, &report);
        }
    }

    /// Reports are hints for eviction, so one is skipped while a script holds the state.
    fn count_accesses(&self, from: NodeId, group: GroupId, notes: &[u8]) {
        if let Some(group) = self.around.group_replicas.get(group)
            && let Some(state) = group.state_unless_held()
        {
            let clock = AccessClock::new(group.tuning().access, group.time_ms(&state), boot_ns());
            if let Err(error) = state.keyspace.count_reads(notes, &clock) {
                tracing::warn!(peer = from.0, %error, "a reader's report of accesses is malformed");
            }
        }
    }

    /// A copy is kept while its leader cannot be reached. It is dropped if the leader has another
    /// reader, or is this node, whose region then needs none.
    fn ask_about_silent_streams(&self, now_ns: u64) {
        let readers = self.readers.read();
        let silent = readers.iter().filter(|(_, it)| it.is_silent(now_ns));
        let silent = Vec::from_iter(silent.map(|(group, _)| group));
        drop(readers);
        for group in silent {
            let replica = self.around.group_replicas.get(group);
            let leads = replica.is_some_and(|it| it.standing().leads());
            if leads || self.around.cluster_node.directory.view().is_dropped(group) {
                self.asking.note_reader(group, None);
                self.readers.write().remove(group);
            } else {
                self.around.locate(group);
            }
            self.release_garbage();
        }
    }

    fn release_garbage(&self) {
        let (values, copies) = self.readers.write().take_garbage();
        drop(values);
        if !copies.is_empty() {
            // If there is no room for a thread, they are freed here.
            let _ = threads::spawn("release", move || drop(copies));
        }
    }
}
