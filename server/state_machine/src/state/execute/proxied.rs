//! The replies that a group keeps for clients whose node is not a member of it.
//!
//! The replies of one proposal are one byte string:
//!
//! ```text
//! replies = (status u8 | body)*
//! ```
//!
//! with one entry for each item of the proposal; bodies are preceded by their length. The client's
//! node puts the replies in order, and sends items that were not served to another group. For a client
//! that caches, an entry may be followed by [`ProxiedReply::KeysRead`].
//!
//! **Limits.** Replies are no part of what replicas must agree on, so each node keeps as much as
//! its own [`ReplyLimits`] allow. Every command runs, whatever the limits. A reply that does not fit
//! is replaced by an error, which for a write says that it was executed. Short replies always fit,
//! since the items may come from many clients. [`ReplyBudget`] keeps the replies of writes within
//! these limits, by postponing writes.

use std::collections::BTreeSet;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes};

use super::{Ran, ReplySink, as_sent};
use crate::commands::Returns;
use crate::commands::{Calls, CommandError, CommandRef, Outcome, ScriptReads, returns_data};
use crate::state::{ReadView, TransactionRefusal};

/// Size up to which a reply is kept even if there is no room.
const SHORT_BYTES: usize = 1024;
/// The longest string, with room for a header and for replies before it.
const LONGEST_BYTES: usize = 513 << 20;
/// The [`ReplyBudget`] of a proposal. It is part of how entries execute.
pub(super) const BUDGET_BYTES: usize = 16 << 20;

/// Limits on the replies that a node makes for the clients of other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyLimits {
    /// Bytes of one reply; at most `total_bytes`.
    pub each_bytes: usize,
    /// Bytes of the replies that are made at a time.
    pub total_bytes: usize,
    /// The same for writes, whose replies cannot be made again; at least `total_bytes`.
    pub writes_bytes: usize,
    protects_writes: bool,
}

impl ReplyLimits {
    /// Returns these limits, or lower ones that a message between nodes can carry.
    #[must_use]
    pub fn new(each_bytes: usize, total_bytes: usize) -> Self {
        let total_bytes = total_bytes.min(LONGEST_BYTES);
        Self {
            each_bytes: each_bytes.min(total_bytes),
            total_bytes,
            writes_bytes: total_bytes,
            protects_writes: false,
        }
    }

    /// Returns the same limits with this much room for the replies of writes, which are protected.
    #[must_use]
    pub fn protecting_writes(self, bytes: usize) -> Self {
        Self {
            protects_writes: true,
            writes_bytes: bytes.clamp(self.total_bytes, LONGEST_BYTES),
            ..self
        }
    }

    /// Returns the size above which a leader refuses proxied writes; `None` if the replies of writes
    /// are not protected.
    #[must_use]
    pub fn refused_bytes(self) -> Option<usize> {
        self.protects_writes.then_some(self.each_bytes)
    }

    /// Returns the room for a reply behind `used` bytes of others.
    fn room(self, used: usize, is_write: bool) -> usize {
        let total_bytes = match is_write {
            true => self.writes_bytes,
            false => self.total_bytes,
        };
        let left = total_bytes.saturating_sub(used);
        left.min(self.each_bytes).max(SHORT_BYTES)
    }
}

impl Default for ReplyLimits {
    fn default() -> Self {
        Self::new(usize::MAX, usize::MAX)
    }
}

/// Counts the replies of a proxied proposal's writes that return data. From level 9 on, such
/// writes are postponed once it is spent, and their node asks again when it has room.
///
/// Invariant: all replicas count the same. So it counts whole replies even if they were cut, and none
/// of reads.
#[derive(Clone, Copy, Default)]
pub(super) struct ReplyBudget {
    spent_bytes: usize,
}

impl ReplyBudget {
    /// Whether the reply of a proxied request counts.
    pub(super) fn covers(level: Level, command: CommandRef, args: Args<'_>) -> bool {
        level.has(Feature::REPLY_BUDGETS)
            && match as_sent(command, args) {
                Some((command, args)) => returns_data(&command, args),
                None => command.returns == Returns::Delivered,
            }
    }

    #[inline]
    pub(super) fn is_spent(self) -> bool {
        self.spent_bytes >= BUDGET_BYTES
    }

    /// Counts the reply of a single call that has just been written.
    pub(super) fn spend(&mut self, ran: &Ran, out: &Encoder<'_>) {
        self.spent_bytes += match &ran.outcome {
            Ok(()) => out.position() - ran.last_start,
            Err(error) if *error == CommandError::REPLY_DROPPED => out.last_cut_bytes(),
            Err(_) => 0,
        };
    }
}

const DONE: u8 = 0;
const FAILED: u8 = 1;
const NOT_SERVED: u8 = 2;
const DISCARDED: u8 = 3;
const KEYS_READ: u8 = 4;

/// Outcome of one item of a proxied proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxiedReply<'a> {
    /// The item ran with this reply.
    Done(&'a [u8]),
    /// The item was refused with this error reply.
    Failed(&'a [u8]),
    /// The item was not run, because the group does not serve its keys.
    NotServed(NotServed),
    /// The transaction was not run, because a watched key had changed; contains the reply.
    Discarded(&'a [u8]),
    /// No outcome, but an addition to the previous one: the keys that its scripts have read. Only
    /// for a node that has asked for them, and missing if they are unknown.
    KeysRead(BTreeSet<Box<[u8]>>),
}

impl<'a> ProxiedReply<'a> {
    /// Returns the outcome of a command with this reply.
    #[must_use]
    pub fn of_reply(reply: &'a [u8]) -> Self {
        if reply.first() == Some(&b'-') {
            Self::Failed(reply)
        } else {
            Self::Done(reply)
        }
    }

    /// Appends the keys that belong to the last outcome, if they are known and there is room.
    pub fn put_reads(reads: ScriptReads, limits: ReplyLimits, replies: &mut Vec<u8>) {
        let (start, room) = (replies.len(), limits.room(replies.len(), false));
        if let Some(keys) = reads {
            Self::KeysRead(keys).put(replies);
        }
        if replies.len() - start > room {
            replies.truncate(start);
        }
    }

    /// Appends the outcome to `replies`.
    pub fn put(&self, replies: &mut Vec<u8>) {
        match self {
            Self::Done(body) => put(replies, DONE, body),
            Self::Failed(body) => put(replies, FAILED, body),
            Self::Discarded(body) => put(replies, DISCARDED, body),
            Self::NotServed(not_served) => {
                let mut body = Vec::new();
                not_served.put(&mut body);
                put(replies, NOT_SERVED, &body);
            }
            Self::KeysRead(keys) => {
                let mut body = Vec::new();
                keys.iter().for_each(|key| put_bytes(&mut body, key));
                put(replies, KEYS_READ, &body);
            }
        }
    }
}

/// Decodes the replies returned by [`Origins::reply`](crate::state::Origins::reply), in the order of the
/// items.
pub fn decode_replies(bytes: &[u8]) -> Result<Vec<ProxiedReply<'_>>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let mut replies = Vec::new();
    while !reader.is_done() {
        let malformed = DecodeError::Malformed(reader.at());
        let [status] = reader.array()?;
        let body = reader.string()?;
        replies.push(match status {
            DONE => ProxiedReply::Done(body),
            FAILED => ProxiedReply::Failed(body),
            NOT_SERVED => ProxiedReply::NotServed(NotServed::decode(body).map_err(|_| malformed)?),
            DISCARDED => ProxiedReply::Discarded(body),
            KEYS_READ => {
                let (mut body, mut keys) = (Reader::new(body), BTreeSet::new());
                while !body.is_done() {
                    keys.insert(body.string()?.into());
                }
                ProxiedReply::KeysRead(keys)
            }
            _ => return Err(malformed),
        });
    }
    Ok(replies)
}

/// The sink for a proxied proposal.
pub(super) struct KeptReplies<'a> {
    pub(super) replies: Vec<u8>,
    limits: ReplyLimits,
    calls: &'a Calls,
    protocol: Protocol,
    /// True if the current request may change data.
    is_write: bool,
    /// The reply of the current transaction.
    transaction: Vec<u8>,
    /// The number of requests whose keys are still to be listed, and those of the current one.
    tracked: u32,
    reads: ScriptReads,
}

impl<'a> KeptReplies<'a> {
    pub(super) fn new(limits: ReplyLimits, calls: &'a Calls) -> Self {
        Self {
            replies: Vec::new(),
            limits,
            calls,
            protocol: Protocol::Resp2,
            is_write: false,
            transaction: Vec::new(),
            tracked: 0,
            reads: Some(BTreeSet::new()),
        }
    }

    fn keep(&mut self, outcome: &ProxiedReply<'_>) {
        outcome.put(&mut self.replies);
        if self.tracked > 0 {
            self.tracked -= 1;
            let reads = self.reads.replace(BTreeSet::new());
            ProxiedReply::put_reads(reads, self.limits, &mut self.replies);
        }
    }

    /// Runs a command, and appends its reply to `reply`, which may grow to `room` bytes.
    fn reply_of(
        &mut self,
        mut reply: Vec<u8>,
        room: usize,
        run: impl FnOnce(&mut Encoder<'_>) -> Outcome,
    ) -> (Outcome, Vec<u8>) {
        self.calls.begin_for_others();
        let run = || run(&mut Encoder::limited(&mut reply, self.protocol, &room));
        let outcome = match self.tracked {
            0 => run(),
            _ => self.calls.list_reads(&mut self.reads, run),
        };
        self.calls.end();
        (outcome, reply)
    }
}

impl ReplySink for KeptReplies<'_> {
    fn track(&mut self, requests: u32) {
        self.tracked = requests;
    }

    fn begin_request(&mut self, _: &ReadView<'_>, protocol: Option<Protocol>) {
        self.protocol = protocol.unwrap_or(Protocol::Resp2);
    }

    fn note_write(&mut self, is_write: bool) {
        self.is_write = is_write;
    }

    fn commands(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Ran) {
        let room = self.limits.room(self.replies.len(), self.is_write);
        let (outcome, reply) = self.reply_of(Vec::new(), room, |out| run(out).outcome);
        let kept = match outcome {
            Ok(()) => ProxiedReply::Done(&reply),
            Err(CommandError::NotServed(not_served)) => ProxiedReply::NotServed(*not_served),
            Err(_) => ProxiedReply::Failed(&reply),
        };
        self.keep(&kept);
    }

    fn refuse_transaction(&mut self, refusal: TransactionRefusal) {
        let mut reply = Vec::new();
        refusal.write(&mut Encoder::new(&mut reply, self.protocol));
        let kept = match refusal {
            TransactionRefusal::NotServed(not_served) => ProxiedReply::NotServed(not_served),
            _ => ProxiedReply::Discarded(&reply),
        };
        self.keep(&kept);
    }

    fn begin_transaction(&mut self, steps: usize) {
        Encoder::new(&mut self.transaction, self.protocol).array(steps);
    }

    fn step(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Outcome) {
        let room = self.limits.room(self.replies.len(), self.is_write);
        let so_far = std::mem::take(&mut self.transaction);
        let room = room.max(so_far.len() + SHORT_BYTES);
        // The command's error is part of its reply.
        self.transaction = self.reply_of(so_far, room, run).1;
    }

    fn answered_step(&mut self, reply: &[u8]) {
        self.transaction.extend_from_slice(reply);
    }

    fn take_back_transaction(&mut self) {
        self.transaction.clear();
    }

    fn end_transaction(&mut self) {
        let reply = std::mem::take(&mut self.transaction);
        self.keep(&ProxiedReply::Done(&reply));
    }
}

fn put(replies: &mut Vec<u8>, status: u8, body: &[u8]) {
    // The short outcomes behind a long one must not make the buffer move again.
    if body.len() >= BUDGET_BYTES {
        replies.reserve(body.len() + body.len() / 16);
    }
    replies.push(status);
    put_bytes(replies, body);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn replies_read_back_in_order() {
        let not_served = NotServed::Held {
            prefix: b"eu:".to_vec(),
        };
        let mut body = Vec::new();
        not_served.put(&mut body);
        let mut bytes = Vec::new();
        for (status, body) in [
            (DONE, &b"+OK\r\n"[..]),
            (FAILED, b"-ERR"),
            (NOT_SERVED, &body),
        ] {
            put(&mut bytes, status, body);
        }
        put(&mut bytes, DISCARDED, b"*-1\r\n");
        let expected = vec![
            ProxiedReply::Done(b"+OK\r\n"),
            ProxiedReply::Failed(b"-ERR"),
            ProxiedReply::NotServed(not_served),
            ProxiedReply::Discarded(b"*-1\r\n"),
        ];
        assert_eq!(decode_replies(&bytes), Ok(expected));
        bytes.push(9);
        assert!(decode_replies(&bytes).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_replies_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let _ = decode_replies(&bytes);
        }
    }
}
