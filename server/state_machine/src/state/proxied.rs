//! Execution of requests from clients whose node is not a member of the group, and the replies that
//! the group keeps for them.
//!
//! The replies of one proposal are one byte string:
//!
//! ```text
//! replies = (status u8 | body)*
//! ```
//!
//! with one entry for each item of the proposal; bodies are preceded by their length. The client's
//! node puts the replies in order, and sends items that were not served to another group.
//!
//! **Limits.** Replies are no part of what replicas must agree on, so each node keeps as much as
//! its own [`ReplyLimits`] allow. Every command runs, whatever the limits. A reply that does not fit
//! is replaced by an error, which for a write says that it was executed. Short replies always fit,
//! since the items may come from many clients.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes};

use super::{Applier, ProxiedStep, Watched};
use crate::authority::NotServed;
use crate::commands::{Command, CommandError, CommandRef};

/// Size up to which a reply is kept even if there is no room.
const SHORT_BYTES: usize = 1024;
/// The longest string, with room for a header and for replies before it.
const LONGEST_BYTES: usize = 513 << 20;

/// Limits on the replies that a node makes for the clients of other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyLimits {
    /// Bytes of one reply; at most `total_bytes`.
    pub each_bytes: usize,
    /// Bytes of the replies that are made at a time.
    pub total_bytes: usize,
}

impl ReplyLimits {
    /// Returns these limits, or lower ones that a message between nodes can carry.
    #[must_use]
    pub fn new(each_bytes: usize, total_bytes: usize) -> Self {
        let total_bytes = total_bytes.min(LONGEST_BYTES);
        Self {
            each_bytes: each_bytes.min(total_bytes),
            total_bytes,
        }
    }

    /// Returns the room for a reply behind `used` bytes of others.
    fn room(self, used: usize) -> usize {
        let left = self.total_bytes.saturating_sub(used);
        left.min(self.each_bytes).max(SHORT_BYTES)
    }
}

impl Default for ReplyLimits {
    fn default() -> Self {
        Self::new(usize::MAX, usize::MAX)
    }
}

const DONE: u8 = 0;
const FAILED: u8 = 1;
const NOT_SERVED: u8 = 2;
const DISCARDED: u8 = 3;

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
        }
    }
}

/// Decodes the replies returned by [`Origins::reply`](super::Origins::reply), in the order of the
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
            _ => return Err(malformed),
        });
    }
    Ok(replies)
}

/// A step of a proxied transaction with its command looked up.
pub(super) enum KnownStep<'a> {
    Command(CommandRef, usize, Args<'a>),
    Answered(&'a [u8]),
}

impl<'a> KnownStep<'a> {
    /// Looks up the command of a step with `find`; `None` if it does not exist.
    pub(super) fn of(
        step: &ProxiedStep<'a>,
        find: impl FnOnce(Args<'a>) -> Option<CommandRef>,
    ) -> Option<Self> {
        Some(match *step {
            ProxiedStep::Command(database, args) => Self::Command(find(args)?, database, args),
            ProxiedStep::Answered(reply) => Self::Answered(reply),
        })
    }
}

/// Runs a proxied command and appends the outcome to `replies`.
pub(super) fn run_command(
    applier: &mut Applier<'_>,
    command: &Command,
    (protocol, database): (Protocol, usize),
    args: Args<'_>,
    (replies, limits): (&mut Vec<u8>, ReplyLimits),
) {
    let mut body = Vec::new();
    if applier.lacks_memory_for(command) {
        Encoder::new(&mut body, protocol).error(&CommandError::OUT_OF_MEMORY.to_string());
        return put(replies, FAILED, &body);
    }
    let room = limits.room(replies.len());
    let out = &mut Encoder::limited(&mut body, protocol, &room);
    applier.is_proxied = true;
    applier.calls().begin_for_others();
    let outcome = applier.answer(command, database, args, out);
    applier.calls().end();
    applier.is_proxied = false;
    let status = match outcome {
        Ok(()) => DONE,
        Err(CommandError::NotServed(not_served)) => {
            body.clear();
            not_served.put(&mut body);
            NOT_SERVED
        }
        Err(_) => FAILED,
    };
    put(replies, status, &body);
}

/// Runs a proxied transaction and appends the outcome to `replies`.
pub(super) fn run_transaction(
    applier: &mut Applier<'_>,
    protocol: Protocol,
    watched: &[Watched],
    steps: &[KnownStep<'_>],
    (replies, limits): (&mut Vec<u8>, ReplyLimits),
) {
    let mut body = Vec::new();
    let commands = steps.iter().filter_map(|step| match step {
        KnownStep::Command(command, _, args) => Some((&**command, *args)),
        KnownStep::Answered(_) => None,
    });
    if let Some(not_served) = applier.not_served_of_transaction(watched, commands) {
        not_served.put(&mut body);
        return put(replies, NOT_SERVED, &body);
    }
    if !applier.is_unchanged(watched) {
        Encoder::new(&mut body, protocol).null_array();
        return put(replies, DISCARDED, &body);
    }
    let is_short = steps.iter().any(|step| match step {
        KnownStep::Command(command, ..) => applier.lacks_memory_for(command),
        KnownStep::Answered(_) => false,
    });
    if is_short {
        let error = CommandError::OUT_OF_MEMORY.aborting_exec();
        Encoder::new(&mut body, protocol).error(&error.to_string());
        return put(replies, DISCARDED, &body);
    }
    Encoder::new(&mut body, protocol).array(steps.len());
    let (room, mut reply) = (limits.room(replies.len()), Vec::new());
    for step in steps {
        match step {
            KnownStep::Command(command, database, args) => {
                let left = room.saturating_sub(body.len()).max(SHORT_BYTES);
                reply.clear();
                reply.shrink_to(SHORT_BYTES);
                let out = &mut Encoder::limited(&mut reply, protocol, &left);
                applier.calls().begin_for_others();
                // The command's error is part of its reply.
                let _ = applier.step(command, *database, *args, out);
                applier.calls().end();
                body.extend_from_slice(&reply);
            }
            KnownStep::Answered(reply) => body.extend_from_slice(reply),
        }
    }
    drop(reply);
    put(replies, DONE, &body);
}

fn put(replies: &mut Vec<u8>, status: u8, body: &[u8]) {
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
