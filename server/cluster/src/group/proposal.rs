//! The requests that a connection hands to its group, to be run as one step of the log.
//!
//! A proposal takes the connection's read buffer along, so arguments are never copied on the way to
//! the log, and returns it together with the replies. It is allocated once per connection and
//! reused.
//!
//! **Long replies.** Whoever answers a proposal may *hand back* the reads at its end, when the
//! replies so far are long or there is no room for the next. The connection sends what it has, and
//! asks again. So a pipeline of reads pauses for a slow client on every way that it can take.

use std::ops::Range;
use std::sync::Arc;

use bailiwick_frame::{Args, Encoder, Protocol, RequestBuf, Requests};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::authority::NotServed;
use bailiwick_state_machine::commands::{
    Answers, CommandError, CommandRef, DeniedCalls, Flag, Handler,
};
use bailiwick_state_machine::state::{Watched, replace_reply};

use super::{Mailbox, ROOT_GROUP};
use crate::client_memory::Reservation;
use crate::trace::SpanContext;

/// Size of a proposal's replies from which on its last reads are handed back.
pub(super) const HAND_BACK_BYTES: usize = 1 << 20;

/// Requests of one connection, in pipeline order, and their replies.
pub struct Proposal {
    /// The group it is for.
    pub group: GroupId,
    /// The bytes that `requests` points into.
    pub buffer: Vec<u8>,
    /// The requests, including those that are not part of this proposal.
    pub requests: Requests,
    pub items: Vec<Item>,
    /// Replies are appended here, in order.
    pub replies: Vec<u8>,
    /// The memory of `replies`.
    pub room: Reservation,
    /// Index of the first of the items that may be handed back; beyond the items if none may.
    pub repeatable_from: usize,
    /// The first request that was handed back. Its item and the following ones have been removed.
    pub handed_back: Option<usize>,
    /// Number of reads that are begun at once where the sizes of their replies are known only
    /// later; 0 until there is experience.
    pub read_window: usize,
    /// Number of items that have been answered, counted from the first.
    ///
    /// Invariant: each answered item has exactly one reply for its client; items for which no
    /// client waits have none. A proposal is returned only when all items are answered
    /// ([`Proposal::check_answered`]).
    pub answered: usize,
    /// The protocol version of the replies.
    pub protocol: Protocol,
    /// Commands that were refused or failed, for statistics.
    pub failures: Vec<(CommandRef, CommandError)>,
    /// Items that were not run because the group does not serve their keys, in order.
    pub unserved: Vec<Unserved>,
    /// True if the transaction in it was not run.
    pub is_discarded: bool,
    /// True if `ends` is to be filled.
    pub wants_ends: bool,
    /// End of each item's reply within the replies.
    pub ends: Vec<usize>,
    /// Time taken by the commands, for statistics.
    pub timings: Vec<Timing>,
    /// The mailbox to which the answered proposal is returned.
    pub mailbox: Arc<Mailbox>,
    /// Identifies the recipient among the owners of the mailbox.
    pub ticket: usize,
    /// The author of these changes, for a client that does not want to be notified of its own
    /// ([`Author::number`](bailiwick_state_machine::author::Author::number)); 0
    /// otherwise.
    pub author: u64,
    /// The client that caches what its scripts read; 0 if it does not, or if there is none.
    pub reader: u64,
    /// The client, if it gets pushes about keys, which have to keep their order with its replies; 0
    /// otherwise.
    pub listener: u64,
    /// True if this node ran it, and so knows what its scripts have read.
    pub ran_here: bool,
    /// True if parts of it may have been executed, or may yet be, although its client gets an
    /// error.
    pub is_uncertain: bool,
    /// True if one of the items involves Lua; must be set by whoever adds such an item.
    pub runs_script: bool,
    /// True if its client accepts this node's state, even if others are ahead.
    pub may_be_stale: bool,
    /// The answers that this node has given to its scripts, and whether a script may ask for more;
    /// in that case it is the only item. Requires that the group's log supports such answers
    /// ([`Level::V6`](bailiwick_replication::Level::V6)).
    pub given: Option<(Arc<Answers>, bool)>,
    /// The calls that its scripts were denied, if this node ran it.
    pub denied: DeniedCalls,
    /// The parent of its spans, if it is traced.
    pub trace: Option<SpanContext>,
}

/// An item that had no effect because the group does not serve all of its keys.
pub struct Unserved {
    /// Index into the proposal's items.
    pub item: usize,
    /// Position in the replies of the error that the client gets if no other group runs the item.
    pub reply: Range<usize>,
    /// The key, and where it may be.
    pub not_served: NotServed,
}

/// Consecutive calls of one command.
pub struct Timing {
    pub command: CommandRef,
    pub calls: u64,
    /// Total time of the calls.
    pub nanos: u64,
    /// One of the requests; `None` for commands in a transaction.
    pub request: Option<usize>,
}

/// An item to run.
pub enum Item {
    /// A command.
    Command {
        /// Index into the proposal's requests.
        request: usize,
        /// The connection's database.
        database: usize,
        command: CommandRef,
    },
    /// MULTI .. EXEC.
    Transaction(Box<Transaction>),
    /// Removes up to this many expired keys.
    Expire(u64),
    /// The first item of a new log.
    Genesis {
        databases: usize,
        /// Seed of the tables' hash function.
        hash_seed: u64,
        /// The group that owns the log.
        group: GroupId,
    },
}

/// Requests that were queued by MULTI, with the watched keys.
#[derive(Default)]
pub struct Transaction {
    /// Keys that must not have changed.
    pub watched: Vec<Watched>,
    pub steps: Vec<TransactionStep>,
    /// The arguments of all steps.
    pub arguments: RequestBuf,
}

/// One queued request.
pub enum TransactionStep {
    /// A command that reads or writes the keyspace.
    Command {
        /// Index into the transaction's arguments.
        request: usize,
        /// The database in which it runs.
        database: usize,
        command: CommandRef,
    },
    /// A command that concerns the connection; it has already run, and this is its reply.
    Answered(Vec<u8>),
}

impl Transaction {
    /// The commands that read or write the keyspace, each with its database and arguments.
    pub fn commands(&self) -> impl Iterator<Item = (CommandRef, usize, Args<'_>)> {
        self.steps.iter().filter_map(|step| match step {
            TransactionStep::Command {
                request,
                database,
                command,
            } => Some((*command, *database, self.arguments.get(*request))),
            TransactionStep::Answered(_) => None,
        })
    }

    /// Whether it may change data.
    #[must_use]
    pub fn has_write(&self) -> bool {
        self.commands().any(|(command, ..)| command.is_write())
    }
}

impl Item {
    /// Returns the database and the argument that is most likely a key, for prefetching.
    #[inline(always)]
    pub(crate) fn likely_key<'a>(
        &self,
        requests: &'a Requests,
        buffer: &'a [u8],
    ) -> Option<(usize, &'a [u8])> {
        let Self::Command {
            request,
            database,
            command,
        } = self
        else {
            return None;
        };
        let first = command.likely_key_index();
        Some((*database, requests.args(*request, buffer).get(first)?))
    }
}

impl Proposal {
    /// Whether all items have been answered.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        self.answered == self.items.len()
    }

    /// Panics if not every item has been answered when the proposal is returned: its client would
    /// take the next reply for the missing one, and match each later reply with the wrong request.
    pub fn check_answered(&self) {
        assert!(
            self.is_answered(),
            "a proposal of {} items goes back with {} of them answered",
            self.items.len(),
            self.answered
        );
    }

    /// Allows the reads behind the last write, script or transaction to be handed back.
    #[inline]
    pub fn allow_hand_back(&mut self) {
        let is_final = |item: &Item| match item {
            Item::Command { command, .. } => command.is_write() || command.runs_script(),
            _ => true,
        };
        self.repeatable_from = self.items.iter().rposition(is_final).map_or(0, |at| at + 1);
    }

    /// Whether the item at this index is to be handed back, because the replies are long enough.
    #[must_use]
    pub fn has_enough_before(&self, at: usize) -> bool {
        at > 0 && at >= self.repeatable_from && self.replies.len() >= HAND_BACK_BYTES
    }

    /// Removes the items from this index on, which have no replies.
    pub fn hand_back(&mut self, at: usize) {
        if let Some(Item::Command { request, .. }) = self.items.get(at) {
            self.handed_back = Some(*request);
        }
        self.items.truncate(at);
        self.answered = self.answered.min(at);
    }

    /// Appends the reply to the item at this index, which was made elsewhere. False if there is no
    /// room for it, and the item has been handed back.
    pub fn add_reply(&mut self, at: usize, reply: &[u8]) -> bool {
        let (start, quota) = (
            self.replies.len(),
            self.room.quota(at >= self.repeatable_from),
        );
        let out = &mut Encoder::limited(&mut self.replies, self.protocol, &quota);
        out.raw(reply);
        if !out.is_cut() {
            return true;
        }
        if quota.may_wait() {
            self.room.missing.set(reply.len());
            self.hand_back(at);
            return false;
        }
        let error = match &self.items[at] {
            Item::Command { command, .. } if !command.is_write() => CommandError::REPLY_TOO_LONG,
            _ => CommandError::REPLY_DROPPED,
        };
        replace_reply(out, start, &error);
        true
    }

    /// Clears the results, so that the same can be asked of another group.
    pub fn ask_again(&mut self) {
        self.answered = 0;
        self.replies.clear();
        self.ends.clear();
        self.failures.clear();
        self.unserved.clear();
        self.is_discarded = false;
        self.ran_here = false;
        self.denied.clear();
        self.timings.clear();
    }

    /// Total size of the requests in bytes, including those of transactions.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let queued = self.items.iter().map(|item| match item {
            Item::Transaction(transaction) => transaction.arguments.bytes_len(),
            _ => 0,
        });
        self.buffer.len() + queued.sum::<usize>()
    }

    /// Whether it changes nothing, so that it needs no log entry.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.items.iter().all(|item| match item {
            Item::Command { command, .. } => !command.is_write(),
            Item::Transaction(transaction) => !transaction.has_write(),
            Item::Expire(_) | Item::Genesis { .. } => false,
        })
    }

    /// Determines whether one of the items involves Lua.
    pub fn note_scripts(&mut self) {
        self.runs_script = self.items.iter().any(|item| match item {
            Item::Command { command, .. } => command.runs_script(),
            Item::Transaction(transaction) => {
                let mut commands = transaction.commands();
                commands.any(|(command, ..)| command.runs_script())
            }
            Item::Expire(_) | Item::Genesis { .. } => false,
        });
    }

    /// Whether it consists only of single commands that read.
    #[must_use]
    pub fn is_plain_read(&self) -> bool {
        let reads = |item: &Item| match item {
            Item::Command { command, .. } => matches!(command.handler, Handler::Read(_)),
            Item::Transaction(_) | Item::Expire(_) | Item::Genesis { .. } => false,
        };
        !self.items.is_empty() && self.items.iter().all(reads)
    }

    /// Whether its client can be told to try again, as long as it is not logged. Internal requests
    /// of nodes wait instead.
    #[must_use]
    pub fn may_be_turned_away(&self) -> bool {
        let is_clients = |item: &Item| match item {
            Item::Command { command, .. } => !command.has(Flag::Internal),
            Item::Transaction(_) => true,
            Item::Expire(_) | Item::Genesis { .. } => false,
        };
        !self.items.is_empty() && self.items.iter().all(is_clients)
    }

    /// The first key named by the items.
    #[must_use]
    pub fn first_key(&self) -> Option<&[u8]> {
        let key_of = |command: &CommandRef, args: Args<'_>| command.keys.indexes(args).next();
        self.items.iter().find_map(|item| match item {
            Item::Command {
                request, command, ..
            } => {
                let args = self.requests.args(*request, &self.buffer);
                key_of(command, args).and_then(|at| args.get(at))
            }
            Item::Transaction(transaction) => transaction
                .commands()
                .find_map(|(command, _, args)| key_of(&command, args).and_then(|at| args.get(at))),
            Item::Expire(_) | Item::Genesis { .. } => None,
        })
    }

    /// Replaces all requests with a copy of this one.
    pub fn set_request(&mut self, args: Args<'_>) {
        self.buffer.clear();
        self.requests.clear();
        self.requests.push(&mut self.buffer, args.iter());
    }

    /// Creates an empty proposal that returns to `mailbox` under `ticket`.
    #[must_use]
    pub fn new(mailbox: Arc<Mailbox>, ticket: usize) -> Box<Self> {
        Box::new(Self {
            group: ROOT_GROUP,
            buffer: Vec::new(),
            requests: Requests::default(),
            items: Vec::new(),
            replies: Vec::new(),
            room: Reservation::default(),
            repeatable_from: usize::MAX,
            handed_back: None,
            read_window: 0,
            answered: 0,
            protocol: Protocol::Resp2,
            failures: Vec::new(),
            unserved: Vec::new(),
            is_discarded: false,
            wants_ends: false,
            ends: Vec::new(),
            timings: Vec::new(),
            mailbox,
            ticket,
            author: 0,
            reader: 0,
            listener: 0,
            ran_here: false,
            is_uncertain: false,
            runs_script: false,
            may_be_stale: false,
            given: None,
            denied: Vec::new(),
            trace: None,
        })
    }
}
