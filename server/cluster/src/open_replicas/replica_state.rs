//! [`OpenState`]: the engine of an open prefix, with those who wait for it. No I/O happens here.
//!
//! A ticket is the slot of a waiter in its upper half, and the number of a request in the lower.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use bailiwick_authority::authority::{OpenRecord, OpenStage};
use bailiwick_group::group::Tuning;
use bailiwick_group::proposal::Proposal;
use bailiwick_group::trace::Tracer;
use bailiwick_open::{Engine, Failure};
use bailiwick_replication::NodeId;
use bailiwick_replication::log_tap::LogTaps;
use bailiwick_state_machine::commands::CommandError;

use super::batch::{self, EngineBatch};
use super::report::OpenReport;
use super::spans::{self, OpenSpans};

const SLOT_SHIFT: u32 = 32;

const DISK_FULL: &str = "MISCONF Writes are refused because the disk with the data directory is \
                         full. Make room there; nothing needs to be restarted.";

enum OpenWaiter {
    Connection(EngineBatch),
    /// A thread of the node, with the number of replies that it lacks.
    Thread(mpsc::Sender<Result<Vec<u8>, Failure>>, usize),
}

/// The engine of an open prefix, with the requests and writes that wait for it.
pub struct OpenState {
    pub engine: Engine,
    /// The record that the engine follows.
    pub record: Arc<OpenRecord>,
    pub tuning: Tuning,
    lacks_memory: bool,
    /// True if the disk has more free space than its reserve.
    has_room: bool,
    /// True if the last write to the journal has fitted, if only into the reserve.
    is_writable: bool,
    /// True if the engine is about to be replaced, and only finishes what it has begun.
    pub is_retiring: bool,
    pub is_closed: bool,
    /// The number of requests for a snapshot, and of those that a later snapshot has met.
    pub snapshots_wanted: u64,
    pub snapshots_done: u64,
    /// The latest report of each other node, with the number of the question that it answers.
    pub(crate) reports: BTreeMap<NodeId, (u64, OpenReport)>,
    /// Time when messages were last sent, in nanoseconds.
    pub(crate) sent_ns: u64,
    /// The taps of backups, and the index of the last entry that they got.
    pub(super) taps: LogTaps,
    pub(super) tapped: u64,
    /// Bounded by the number of connections and jobs, each of which waits for its replies.
    waiters: Vec<Option<OpenWaiter>>,
    vacant: Vec<usize>,
    answered: Vec<Box<Proposal>>,
    unwritten: Vec<u8>,
    /// The engine's position behind `unwritten`.
    position: u64,
    must_sync: bool,
    spans: OpenSpans,
}

impl OpenState {
    pub(crate) fn new(engine: Engine, record: Arc<OpenRecord>, tracer: Arc<Tracer>) -> Self {
        Self {
            engine,
            record,
            tuning: Tuning::default(),
            lacks_memory: false,
            has_room: true,
            is_writable: true,
            is_retiring: false,
            is_closed: false,
            snapshots_wanted: 0,
            snapshots_done: 0,
            reports: BTreeMap::new(),
            sent_ns: 0,
            taps: LogTaps::default(),
            tapped: 0,
            waiters: Vec::new(),
            vacant: Vec::new(),
            answered: Vec::new(),
            unwritten: Vec::new(),
            position: 0,
            must_sync: false,
            spans: OpenSpans::new(tracer),
        }
    }

    /// Begins the requests of a connection.
    pub(crate) fn submit(&mut self, mut proposal: Box<Proposal>) {
        let is_served = match self.record.stage {
            OpenStage::Sealed => proposal.request.is_read_only(),
            stage => stage.is_open(),
        };
        if self.is_retiring || !is_served {
            batch::hold(&mut proposal, &self.record.prefix);
        } else if let Some(error) = batch::transaction_error(&proposal, self.lacks_memory) {
            proposal.fail(&error);
        } else {
            let (slot, ticket) = self.take_slot();
            self.engine
                .set_trace(proposal.request.trace.map(spans::for_engine));
            let batch = EngineBatch::submit(proposal, &mut self.engine, ticket);
            self.engine.set_trace(None);
            if !batch.is_done() {
                self.waiters[slot] = Some(OpenWaiter::Connection(batch));
                return;
            }
            self.vacant.push(slot);
            proposal = batch.proposal;
        }
        self.answered.push(proposal);
    }

    /// Begins `count` requests of the node; `ask` gets the number and the ticket of each. The
    /// channel ends behind the last reply, or with the replica.
    pub(crate) fn call(
        &mut self,
        count: usize,
        ask: &dyn Fn(&mut Engine, usize, u64),
    ) -> mpsc::Receiver<Result<Vec<u8>, Failure>> {
        let (sender, replies) = mpsc::channel();
        if count > 0 && !self.is_retiring {
            let (slot, ticket) = self.take_slot();
            self.waiters[slot] = Some(OpenWaiter::Thread(sender, count));
            (0..count).for_each(|at| ask(&mut self.engine, at, ticket + at as u64));
        }
        replies
    }

    /// Takes the engine's changes and replies. Returns the proposals that are answered by now.
    pub(crate) fn collect(&mut self) -> Vec<Box<Proposal>> {
        self.spans.collect(&mut self.engine, self.tuning.fsync);
        let limits = self.tuning.reply_limits;
        (self.engine).set_reply_limits(limits.each_bytes, limits.total_bytes);
        self.engine.set_write_reply_limit(limits.writes_bytes);
        let before = self.unwritten.len();
        let flush = self.engine.take_journal(&mut self.unwritten);
        if self.taps.is_used() && self.unwritten.len() > before {
            self.tapped += 1;
            self.taps
                .push(self.tapped, self.moment_ms(), &[&self.unwritten[before..]]);
        }
        self.position = flush.position;
        self.must_sync |= flush.must_sync;
        self.engine.drain_replies(&mut |ticket, reply| {
            let (slot, at) = ((ticket >> SLOT_SHIFT) as usize, ticket as u32 as usize);
            let finished = self.waiters[slot].take_if(|waiter| match waiter {
                OpenWaiter::Connection(batch) => {
                    batch.answer(at, reply, &self.record.prefix);
                    batch.is_done()
                }
                OpenWaiter::Thread(sender, missing) => {
                    // The thread may have given up after an earlier error.
                    let _ = sender.send(reply.map(<[u8]>::to_vec));
                    *missing -= 1;
                    *missing == 0
                }
            });
            self.vacant.extend(finished.is_some().then_some(slot));
            if let Some(OpenWaiter::Connection(batch)) = finished {
                self.answered.push(batch.proposal);
            }
        });
        std::mem::take(&mut self.answered)
    }

    /// Records the state of the disk, which decides whether writes are refused.
    pub fn set_has_room(&mut self, has_room: bool, is_writable: bool) {
        (self.has_room, self.is_writable) = (has_room, is_writable);
        self.set_lacks_memory(self.lacks_memory);
    }

    /// Records whether writes are refused for lack of memory.
    pub fn set_lacks_memory(&mut self, lacks_memory: bool) {
        self.lacks_memory = lacks_memory;
        let error = lacks_memory.then(|| CommandError::OUT_OF_MEMORY.to_string());
        let error = match self.has_room {
            true => error.as_deref(),
            false => Some(DISK_FULL),
        };
        self.engine.set_refusal(error, self.is_writable);
    }

    /// The moment of the changes of this turn.
    pub(super) fn moment_ms(&self) -> i64 {
        bailiwick_replication::CausalClock::of_process()
            .moment_at(self.engine.unix_ms().cast_signed())
    }

    /// Whether the journal has something to write or sync.
    pub fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty() || self.must_sync
    }

    /// Appends the collected changes. Returns their position, and whether they must be synced.
    pub fn take_unwritten(&mut self, into: &mut Vec<u8>) -> (u64, bool) {
        match into.is_empty() {
            true => std::mem::swap(into, &mut self.unwritten),
            false => into.append(&mut self.unwritten),
        }
        (self.position, std::mem::take(&mut self.must_sync))
    }

    /// Whether no request is waiting.
    pub fn is_idle(&self) -> bool {
        self.vacant.len() == self.waiters.len()
    }

    /// Lets go of all waiters. Connections are only among them after the node's workers have ended.
    pub fn close(&mut self) {
        (self.is_retiring, self.is_closed) = (true, true);
        self.waiters.fill_with(|| None);
    }

    fn take_slot(&mut self) -> (usize, u64) {
        let slot = self.vacant.pop().unwrap_or_else(|| {
            self.waiters.push(None);
            self.waiters.len() - 1
        });
        (slot, (slot as u64) << SLOT_SHIFT)
    }
}
