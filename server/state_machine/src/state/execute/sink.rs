//! Where the replies of a proposal go.

use bailiwick_frame::{Encoder, Protocol};

use crate::commands::{Counters, Outcome};
use crate::state::{Origin, ReadView, TransactionRefusal};

/// Size beyond which the replies that nobody gets are not even written.
const DISCARDED_BYTES: usize = 4096;
/// The same while Redis replicas follow, since some effects are taken from replies.
const RECORDED_BYTES: usize = 32 << 20;

/// Calls of one command that have run, of which only the last can have failed.
pub struct Ran {
    pub calls: usize,
    /// The position at which the reply of the last call begins.
    pub last_start: usize,
    pub outcome: Outcome,
}

impl Ran {
    pub(crate) const NOTHING: Self = Self {
        calls: 0,
        last_start: 0,
        outcome: Ok(()),
    };

    /// Makes one call.
    #[inline]
    pub fn once(out: &mut Encoder<'_>, run: impl FnOnce(&mut Encoder<'_>) -> Outcome) -> Self {
        Self {
            calls: 1,
            last_start: out.position(),
            outcome: run(out),
        }
    }
}

/// The clients of this node that wait for the log.
pub trait LocalClients {
    /// Returns the sink for a new proposal, if its clients wait here.
    fn sink_for(&mut self, origin: Origin, sequence: u64) -> Option<impl ReplySink>;
}

/// Receives the replies to the items of one proposal, in order. It must call each `run` that it is
/// given exactly once.
pub trait ReplySink {
    /// False if reads need not run, because nobody gets their replies.
    const WANTS_READS: bool = true;
    /// True if no other node waits for the replies, so that read-only scripts may be killed.
    const IS_LOCAL: bool = false;

    /// The client of so many next requests wants to know the keys that their scripts read.
    fn track(&mut self, _requests: u32) {}

    /// A request is next: a command, a transaction or an expiry. `protocol` is that of a proxied one.
    fn begin_request(&mut self, _view: &ReadView<'_>, _protocol: Option<Protocol>) {}

    /// Tells whether the request that has begun may change data.
    fn note_write(&mut self, _is_write: bool) {}

    /// Returns how many of the next commands, from 1 to `wanted`, may have their replies written
    /// at once.
    fn commands_at_once(&self, _wanted: usize) -> usize {
        1
    }

    /// Answers calls of one command. If one fails with
    /// [`StepBudget`](crate::commands::CommandError::StepBudget), the entry is suspended before it.
    fn commands(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Ran);

    /// Notes that expired keys were removed, which has no reply.
    fn expired(&mut self) {}

    /// Answers a transaction that does not run.
    fn refuse_transaction(&mut self, _refusal: TransactionRefusal) {}

    /// Begins the reply of a transaction that has this many steps in the log.
    fn begin_transaction(&mut self, _steps: usize) {}

    /// Answers a command of the transaction.
    fn step(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Outcome) {
        self.commands(|out| Ran::once(out, run));
    }

    /// Adds a reply that the client's node has logged with the transaction.
    fn answered_step(&mut self, _reply: &[u8]) {}

    /// Takes back the reply of the transaction, which is undone and will be refused.
    fn take_back_transaction(&mut self) {}

    /// Ends the reply of the transaction.
    fn end_transaction(&mut self) {}

    /// The proposal has no more items.
    fn end_proposal(&mut self, _view: &ReadView<'_>) {}
}

pub(super) struct NoClients;

impl LocalClients for NoClients {
    fn sink_for(&mut self, _: Origin, _: u64) -> Option<impl ReplySink> {
        None::<DiscardedReplies<'_>>
    }
}

/// The sink for replies that another node gives, or nobody.
pub(super) struct DiscardedReplies<'a> {
    buffer: &'a mut Vec<u8>,
    room_bytes: usize,
}

impl<'a> DiscardedReplies<'a> {
    pub(super) fn new(buffer: &'a mut Vec<u8>, counters: &Counters) -> Self {
        let room_bytes = match counters.effects.is_on() {
            true => RECORDED_BYTES,
            false => DISCARDED_BYTES,
        };
        Self { buffer, room_bytes }
    }
}

impl ReplySink for DiscardedReplies<'_> {
    const WANTS_READS: bool = false;

    fn commands_at_once(&self, wanted: usize) -> usize {
        wanted
    }

    #[inline(always)]
    fn commands(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Ran) {
        self.buffer.clear();
        self.buffer.shrink_to(DISCARDED_BYTES);
        // A command that fails here fails on every replica.
        let _ = run(&mut Encoder::limited(
            self.buffer,
            Protocol::Resp2,
            &self.room_bytes,
        ));
    }
}
