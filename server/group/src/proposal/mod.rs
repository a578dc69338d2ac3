//! The requests that a connection hands to its group, to be run as one step of the log.
//!
//! A proposal takes the connection's read buffer along, so arguments are never copied on the way to
//! the log, and returns it together with the replies. It is allocated once per connection and
//! reused.
//!
//! **Long replies.** Whoever answers a proposal may *hand back* the reads at its end, when the
//! replies so far are long or there is no room for the next. The connection sends what it has, and
//! asks again. So a pipeline of reads pauses for a slow client on every way that it can take. The
//! connection itself hands back what follows an item that was not served.

mod abandoned;
mod item;
mod mailbox;
mod near;
mod outcome;
mod packing;
mod recipient;
mod request;
mod spares;
mod target;

use std::sync::Arc;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::Encoder;
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::replace_reply;

pub use abandoned::{WITHDRAWN, withdraw_abandoned};
pub use item::{Item, Transaction, TransactionStep};
pub use mailbox::Mailbox;
pub use mailbox::deliver;
pub use near::{Freshness, NearCopy, NearRead, ReadBound, UNKNOWN_POSITION};
pub use outcome::{ItemCall, ProposalOutcome, Timing, Unserved};
pub use packing::pack_writes;
pub(crate) use recipient::has_more_blanks;
pub use recipient::{Recipient, Recipients, Withdrawals};
pub use request::{ProposalRequest, Substitutes};
pub use target::Target;

/// Size of a proposal's replies from which on its last reads are handed back.
const HAND_BACK_BYTES: usize = 1 << 20;

/// Requests of one connection, and their replies.
pub struct Proposal {
    pub request: ProposalRequest,
    pub outcome: ProposalOutcome,
    /// Number of reads that are begun at once where the sizes of their replies are known only
    /// later; 0 until there is experience.
    pub read_window: usize,
    /// The mailbox to which the answered proposal is returned.
    pub mailbox: Arc<Mailbox>,
    /// Identifies the recipient among the owners of the mailbox.
    pub ticket: usize,
}

impl Proposal {
    /// Whether all items have been answered.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        self.outcome.answered == self.request.items.len()
    }

    /// Panics if not every item has been answered when the proposal is returned: its client would
    /// take the next reply for the missing one, and match each later reply with the wrong request.
    pub fn check_answered(&self) {
        assert!(
            self.is_answered(),
            "a proposal of {} items goes back with {} of them answered",
            self.request.items.len(),
            self.outcome.answered
        );
    }

    /// Whether the item at this index is to be handed back, because the replies are long enough.
    #[must_use]
    pub fn has_enough_before(&self, at: usize) -> bool {
        at > 0
            && at >= self.request.repeatable_from
            && self.outcome.replies.len() >= HAND_BACK_BYTES
    }

    /// Removes the items from this index on, which have no replies.
    pub fn hand_back(&mut self, at: usize) {
        if let Some(request) = self.request.items.get(at).and_then(Item::first_request) {
            self.outcome.handed_back = Some(request);
        }
        self.request.items.truncate(at);
        self.outcome.answered = self.outcome.answered.min(at);
    }

    /// Finds the first unserved item behind which nothing has had an effect, and hands back all items
    /// behind it: they must not be answered from a state that lacks it. Returns its index.
    pub fn hand_back_behind_unserved(&mut self) -> Option<usize> {
        let (items, outcome) = (&self.request.items, &mut self.outcome);
        let is_void = |at: &usize| {
            let unserved = outcome.unserved.binary_search_by_key(at, |it| it.item);
            items[*at].first_request().is_some()
                && (!items[*at].is_write()
                    || unserved.is_ok()
                    || outcome.refused.binary_search(at).is_ok())
        };
        let settled = (1..items.len()).rfind(|at| !is_void(at)).unwrap_or(0);
        let first = outcome.unserved.iter().position(|it| it.item >= settled)?;
        outcome.unserved.truncate(first + 1);
        let (item, end) = (
            outcome.unserved[first].item,
            outcome.unserved[first].reply.end,
        );
        outcome.replies.truncate(end);
        self.hand_back(item + 1);
        Some(item)
    }

    /// Appends the reply to the item at this index, which was made elsewhere and has no
    /// confirmations. False if there is no room for it, and the item has been handed back.
    pub fn add_reply(&mut self, at: usize, reply: &[u8]) -> bool {
        let before = self.outcome.replies.len();
        match self.request.items[at].is_write() {
            true => self.outcome.room.owe(before),
            false => self.outcome.room.begin_reply(before),
        }
        self.request.items[at].confirm(&mut self.outcome.replies);
        let (start, quota) = (
            self.outcome.replies.len(),
            self.outcome.room.quota(at >= self.request.repeatable_from),
        );
        let out = &mut Encoder::limited(&mut self.outcome.replies, self.request.protocol, &quota);
        out.raw(reply);
        if !out.is_cut() {
            return true;
        }
        if quota.may_wait() {
            self.outcome.replies.truncate(before);
            self.outcome.room.missing.set(reply.len());
            self.hand_back(at);
            return false;
        }
        let error = match &self.request.items[at] {
            Item::Command { command, .. } if !command.is_write() => CommandError::REPLY_TOO_LONG,
            _ => CommandError::REPLY_DROPPED,
        };
        replace_reply(out, start, &error);
        true
    }

    /// Answers every item that has no reply yet with an error; none of them is run.
    pub fn fail(&mut self, error: &CommandError) {
        self.fail_apart(error, error);
    }

    /// Like [`Proposal::fail`], with another error for transactions.
    fn fail_apart(&mut self, error: &CommandError, of_exec: &CommandError) {
        let Self {
            request, outcome, ..
        } = self;
        outcome.is_uncertain |= *error == CommandError::UNCERTAIN;
        outcome.begin_script_reads(request);
        if *error == CommandError::UNCERTAIN {
            outcome.script_reads = None;
        }
        for item in &request.items[outcome.answered..] {
            item.confirm(&mut outcome.replies);
            let mut out = Encoder::new(&mut outcome.replies, request.protocol);
            match item {
                Item::Command { command, .. } => {
                    outcome.failures.push((*command, error.clone()));
                    out.error(&error.to_string());
                }
                Item::Transaction(_) => {
                    outcome.is_discarded = true;
                    out.error(&of_exec.to_string());
                }
                Item::Expire(_) => {}
            }
            if request.wants_ends {
                outcome.ends.push(outcome.replies.len());
            }
        }
        outcome.answered = request.items.len();
    }

    /// Creates an empty proposal that returns to `mailbox` under `ticket`.
    #[must_use]
    pub fn new(mailbox: Arc<Mailbox>, ticket: usize) -> Box<Self> {
        Box::new(Self {
            request: ProposalRequest::default(),
            outcome: ProposalOutcome::default(),
            read_window: 0,
            mailbox,
            ticket,
        })
    }

    /// Answers the next item, which has this index, as not served. Its connection routes it again.
    pub fn answer_unserved(&mut self, at: usize, not_served: NotServed) {
        let (item, outcome) = (&self.request.items[at], &mut self.outcome);
        outcome.begin_script_reads(&self.request);
        outcome.is_discarded |= matches!(item, Item::Transaction(_));
        let start = outcome.replies.len();
        item.confirm(&mut outcome.replies);
        Encoder::new(&mut outcome.replies, self.request.protocol).error(&not_served.to_string());
        outcome.unserved.push(Unserved {
            item: at,
            reply: start..outcome.replies.len(),
            not_served,
        });
        outcome.answered = at + 1;
    }
}

/// Answers proposals with an error and returns them: the group is busy, or not ready yet, and they
/// are not logged.
pub fn turn_away(mut proposals: Vec<Box<Proposal>>, error: &CommandError) {
    for proposal in &mut proposals {
        proposal.fail_apart(error, &error.aborting_exec());
    }
    deliver(&mut proposals);
}
