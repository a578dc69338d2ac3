//! Requests as a connection passes them to its group, and the replies.
//!
//! Owns the conversion of words to a [`Proposal`], through RESP bytes, the parser and the command
//! table, and of replies' bytes to the outcomes that a history records.

use std::sync::Arc;

use bailiwick_frame::reply::{Resp2Frame, decode_resp2};
use bailiwick_frame::{Encoder, Limits, Parser, Protocol, RequestBuf, Requests};
use bailiwick_group::proposal::{Item, Mailbox, Proposal, Transaction, TransactionStep};
use bailiwick_keyspace::{AccessClock, AccessPolicy};
use bailiwick_state_machine::commands::{self, CommandRef, Counters, Handler};
use bailiwick_state_machine::state::{State, Watched};
use bailiwick_workloads::history::{Operation, Outcome};

use super::subject::Subject;

/// The database that all requests use.
const DATABASE: usize = 0;

/// The ticket of a proposal that no client waits for.
pub(super) const NOBODY: usize = usize::MAX;

/// The words of a request.
pub(super) type Words = Vec<Vec<u8>>;

/// The words of an operation on the subject of this name.
pub(super) fn words(name: &str, operation: &Operation) -> Words {
    Subject::of(name).words(operation)
}

fn parse(requests: &[Words]) -> (Vec<u8>, Requests) {
    let mut buffer = Vec::new();
    for words in requests {
        buffer.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
        for word in words {
            buffer.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            buffer.extend_from_slice(word);
            buffer.extend_from_slice(b"\r\n");
        }
    }
    let mut parsed = Requests::default();
    let consumed = Parser::default()
        .parse(&mut buffer, &Limits::default(), usize::MAX, &mut parsed)
        .expect("the requests are well formed");
    assert_eq!(consumed, buffer.len(), "the requests are complete");
    (buffer, parsed)
}

fn known(requests: &Requests, at: usize, buffer: &[u8]) -> CommandRef {
    commands::lookup_logged(requests.args(at, buffer)).expect("clients use commands that exist")
}

/// A pipeline of requests.
pub(super) fn pipeline(requests: &[Words], ticket: usize) -> Box<Proposal> {
    let mut proposal = empty(ticket);
    (proposal.request.buffer, proposal.request.requests) = parse(requests);
    for request in 0..requests.len() {
        let command = known(
            &proposal.request.requests,
            request,
            &proposal.request.buffer,
        );
        proposal.request.items.push(Item::Command {
            request,
            database: DATABASE,
            command,
        });
    }
    proposal
}

/// A transaction: MULTI, these requests, EXEC.
pub(super) fn transaction(
    requests: &[Words],
    watched: Vec<Watched>,
    ticket: usize,
) -> Box<Proposal> {
    let mut proposal = empty(ticket);
    let (buffer, parsed) = parse(requests);
    let mut arguments = RequestBuf::default();
    let mut steps = Vec::new();
    for at in 0..parsed.len() {
        let command = known(&parsed, at, &buffer);
        steps.push(TransactionStep::Command {
            request: arguments.push(parsed.args(at, &buffer).iter()),
            database: DATABASE,
            command,
        });
    }
    proposal
        .request
        .items
        .push(Item::Transaction(Box::new(Transaction {
            across: None,
            watched,
            steps,
            arguments,
            multi: None,
        })));
    proposal
}

/// The request by which a node regularly removes expired keys.
pub(super) fn expiry() -> Box<Proposal> {
    let mut proposal = empty(NOBODY);
    proposal.request.items.push(Item::Expire(20));
    proposal
}

fn empty(ticket: usize) -> Box<Proposal> {
    Proposal::new(Arc::new(Mailbox::default()), ticket)
}

/// Does a WATCH, as a connection does.
pub(super) fn watch(state: &State, key: &str, now_ms: i64) -> Watched {
    let key = key.as_bytes();
    Watched {
        database: DATABASE,
        key: key.to_vec(),
        state: state.keyspace.watch_state(DATABASE, key, now_ms),
    }
}

/// Does a GET on a state, as a connection does that need not ask the group.
pub(super) fn get(state: &State, key: &str, now_ms: i64) -> Vec<u8> {
    let (buffer, requests) = parse(&[words(key, &Operation::Get)]);
    let command = known(&requests, 0, &buffer);
    let Handler::Read(handler) = command.handler else {
        unreachable!("GET reads");
    };
    let clock = AccessClock::new(AccessPolicy::Recency, now_ms, now_ms as u64);
    let counters = Counters::default();
    let context = state.read_context(DATABASE, now_ms, &clock, &counters);
    let mut out = Vec::new();
    let args = requests.args(0, &buffer);
    handler(&context, args, &mut Encoder::new(&mut out, Protocol::Resp2))
        .expect("a key holds what its name says");
    out
}

/// A reply, reduced to what clients use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Simple,
    Error(String),
    Nil,
    Bytes(Vec<u8>),
    Number(i64),
    Array(Vec<Self>),
}

/// Decodes the replies in these bytes.
pub(super) fn answers(mut bytes: &[u8]) -> Result<Vec<Answer>, String> {
    let mut answers = Vec::new();
    while !bytes.is_empty() {
        let decoded = decode_resp2(bytes).map_err(|error| error.to_string())?;
        let (frame, len) = decoded.ok_or("a reply is incomplete")?;
        answers.push(answer(frame));
        bytes = &bytes[len..];
    }
    Ok(answers)
}

fn answer(frame: Resp2Frame) -> Answer {
    match frame {
        Resp2Frame::SimpleString(_) => Answer::Simple,
        Resp2Frame::Error(text) => Answer::Error(text),
        Resp2Frame::Integer(number) => Answer::Number(number),
        Resp2Frame::BulkString(bytes) => Answer::Bytes(bytes),
        Resp2Frame::Array(frames) => Answer::Array(frames.into_iter().map(answer).collect()),
        Resp2Frame::Null => Answer::Nil,
    }
}

/// The outcome that a reply shows, for an operation on the subject of this name.
pub(super) fn outcome(
    name: &str,
    operation: &Operation,
    answer: &Answer,
) -> Result<Outcome, String> {
    if let Answer::Error(text) = answer {
        return refusal(text);
    }
    let reply = Subject::of(name).reply(operation, answer);
    let reply =
        reply.ok_or_else(|| format!("{name}: {operation:?} is answered with {answer:?}"))?;
    Ok(Outcome::Answered(reply))
}

/// The outcome that an error shows.
pub(super) fn refusal(text: &str) -> Result<Outcome, String> {
    match text.split(' ').next() {
        Some("CLUSTERDOWN" | "MISCONF") => Ok(Outcome::Refused),
        Some("UNCERTAIN") => Ok(Outcome::Unknown),
        _ => Err(format!("a client is told: {text}")),
    }
}
