//! Requests that the node itself makes to any group.
//!
//! An internal request blocks until the group has answered, like a client's command, so it must not
//! run on a thread that serves connections. It is executed once, wherever the group's leader is and
//! whatever breaks meanwhile. An error that a client would get instead of a reply is returned as
//! [`Failure`].
//!
//! **Invariant: no internal request outlives its node.** A group that cannot be reached answers
//! late, and once the threads that send requests have ended, never. So every wait ends with the
//! node ([`Condition::Ended`]), and a thread that runs internal requests can always be joined,
//! whatever can be reached.

use std::sync::Arc;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{ErrorCode, KnownError, ReplyRef, RequestBuf};
use bailiwick_group::attention::{Attention, Condition};
use bailiwick_group::proposal::{Item, Mailbox, Proposal, Target};
use bailiwick_replication::GroupId;
use bailiwick_runtime::{rare, task};
use bailiwick_state_machine::commands::{self, CommandError, FINISH_UPGRADE, Handler};

use crate::node_core::NodeCore;

/// A group's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A simple string, OK for instance.
    Simple(String),
    /// An integer.
    Integer(i64),
    /// Bytes; `None` for a null.
    Bulk(Option<Vec<u8>>),
}

/// Reason why there is no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The group refuses, cannot be reached, or has no leader: the error as a client would read it,
    /// starting with its code.
    #[error("{0}")]
    Refused(String),
    /// The group does not serve the key that the request is about.
    #[error("{0}")]
    NotServed(NotServed),
}

impl Failure {
    /// The kind of the error.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Refused(text) => ErrorCode::of(text),
            Self::NotServed(_) => ErrorCode::Stray,
        }
    }

    /// Whether a member of the group runs a version that lacks the command. Such versions have no
    /// error code for that.
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        let text = self.to_string();
        KnownError::UnknownCommand.matches(&text) || KnownError::LeaderTooOld.matches(&text)
    }

    /// Adds what to do, which the refusals of older builds do not say.
    fn with_advice(self) -> Self {
        match self.is_unsupported() && !KnownError::UpgradeAdvised.matches(&self.to_string()) {
            true => Self::Refused(format!("{self}; {FINISH_UPGRADE}")),
            false => self,
        }
    }
}

/// A request in flight.
pub struct SentRequest(Result<InFlight, Failure>);

struct InFlight {
    mailbox: Arc<Mailbox>,
    attention: Arc<Attention>,
}

/// Executes a request in a group.
///
/// # Errors
/// The group does not execute it, or replies with an error.
pub fn run(node: &NodeCore, group: GroupId, args: &[&[u8]]) -> Result<Reply, Failure> {
    send(node, group, args).wait()
}

/// Sends a request to a group. Requests sent to the same group one after the other arrive in this
/// order unless links or leaders fail.
#[must_use]
pub fn send(node: &NodeCore, group: GroupId, args: &[&[u8]]) -> SentRequest {
    let mut proposals = Vec::new();
    let sent = prepare(node, group, args, &mut proposals);
    node.submit(&mut proposals);
    sent
}

/// Like [`send`] for several requests, which share request batches on the way to another node.
#[must_use]
pub fn send_all(node: &NodeCore, group: GroupId, commands: &[Vec<Vec<u8>>]) -> Vec<SentRequest> {
    let mut proposals = Vec::new();
    let sent = Vec::from_iter(commands.iter().map(|command| {
        let args = Vec::from_iter(command.iter().map(Vec::as_slice));
        prepare(node, group, &args, &mut proposals)
    }));
    node.submit(&mut proposals);
    sent
}

/// Adds a request to the proposals that the caller submits.
fn prepare(
    node: &NodeCore,
    group: GroupId,
    args: &[&[u8]],
    proposals: &mut Vec<Box<Proposal>>,
) -> SentRequest {
    let (mailbox, attention) = (Arc::new(Mailbox::default()), node.attention.clone());
    SentRequest(proposal(group, args, mailbox.clone(), 0).map(|proposal| {
        proposals.push(proposal);
        InFlight { mailbox, attention }
    }))
}

/// Makes a proposal of a request; it comes back to a mailbox.
///
/// # Errors
/// There is no such command.
pub fn proposal(
    target: impl Into<Target>,
    args: &[&[u8]],
    mailbox: Arc<Mailbox>,
    ticket: usize,
) -> Result<Box<Proposal>, Failure> {
    let mut proposal = Proposal::new(mailbox, ticket);
    proposal.request.target = target.into();
    fill(&mut proposal, args)?;
    Ok(proposal)
}

/// The group's reply to an answered [`proposal`].
///
/// # Errors
/// The group did not execute it, or replied with an error.
pub fn answer(answered: &Proposal) -> Result<Reply, Failure> {
    match answered.outcome.unserved.first() {
        Some(unserved) => Err(Failure::NotServed(unserved.not_served.clone())),
        None => parse(&answered.outcome.replies).map_err(Failure::with_advice),
    }
}

impl SentRequest {
    /// Blocks until there is an answer.
    ///
    /// # Errors
    /// The group does not execute it or replies with an error, or this node ends.
    pub fn wait(self) -> Result<Reply, Failure> {
        self.wait_unless(|| false)
    }

    /// Like [`SentRequest::wait`], until a condition that is checked periodically holds.
    ///
    /// # Errors
    /// As for `wait`, or the wait was given up. The request may still be executed.
    pub fn wait_unless(self, gives_up: impl Fn() -> bool) -> Result<Reply, Failure> {
        let InFlight { mailbox, attention } = self.0?;
        let answered = mailbox.wait_unless(|| attention.has(Condition::Ended) || gives_up());
        let ended = || Failure::Refused(CommandError::UNCERTAIN.to_string());
        let answered = answered.ok_or_else(ended)?;
        rare::delay("internal-answer");
        // Long work, such as a move, consists of requests. A refusal gets it no further.
        answer(&answered).inspect(|_| task::note_progress())
    }
}

fn fill(proposal: &mut Proposal, args: &[&[u8]]) -> Result<(), Failure> {
    let request = RequestBuf::of(args.iter().copied());
    let args = request.get(0);
    let found = commands::lookup_logged(args);
    let command = found.map_err(|error| Failure::Refused(error.to_string()))?;
    debug_assert!(matches!(
        command.handler,
        Handler::Read(_) | Handler::Write(_)
    ));
    proposal.request.set_request(args);
    proposal.request.items.push(Item::Command {
        request: 0,
        database: 0,
        command,
    });
    Ok(())
}

/// Reads the reply of an internal command.
///
/// # Errors
/// The reply is an error, or no valid reply of an internal command.
pub fn parse(reply: &[u8]) -> Result<Reply, Failure> {
    match ReplyRef::only(reply) {
        Some(ReplyRef::Simple(text)) => Ok(Reply::Simple(text_of(text))),
        Some(ReplyRef::Error(text)) => Err(Failure::Refused(text_of(text))),
        Some(ReplyRef::Integer(number)) => Ok(Reply::Integer(number)),
        Some(ReplyRef::Bulk(text)) => Ok(Reply::Bulk(Some(text.to_vec()))),
        Some(ReplyRef::NullBulk) => Ok(Reply::Bulk(None)),
        _ => Err(Failure::Refused(
            "ERR unexpected reply from a group".to_owned(),
        )),
    }
}

fn text_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replies_that_internal_commands_give_are_understood() {
        let simple = Reply::Simple("OK".to_owned());
        assert_eq!(parse(b"+OK\r\n"), Ok(simple));
        assert_eq!(parse(b":-7\r\n"), Ok(Reply::Integer(-7)));
        assert_eq!(
            parse(b"$2\r\na\n\r\n"),
            Ok(Reply::Bulk(Some(b"a\n".to_vec())))
        );
        assert_eq!(parse(b"$-1\r\n"), Ok(Reply::Bulk(None)));
        let refused = parse(b"-DIGEST differs\r\n").unwrap_err();
        assert_eq!(refused.code(), ErrorCode::Other);
        assert!(refused.to_string().starts_with("DIGEST "));
        for nonsense in [&b""[..], b"+", b"$5\r\nab", b"%1\r\n"] {
            assert!(parse(nonsense).is_err());
        }
    }
}
