//! Requests for keys of several groups: MGET, DEL, UNLINK and EXISTS, split as a connection splits
//! them.
//!
//! Each group gets its keys in one request; keys that it does not serve are followed one by one.
//! The history records the answer of a part for each of its keys, which are checked separately, and
//! the combined parts are compared with the expected reply to a client.

use std::collections::BTreeMap;

use bailiwick_cluster::routing::fan_out;
use bailiwick_cluster::routing::internal_request;
use bailiwick_cluster::routing::retry_policy::{Next, RetryPolicy};
use bailiwick_frame::{Encoder, Protocol, RequestBuf};
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::commands::{self, FanOut};
use bailiwick_transaction::split::{self, Part, PartReply};
use bailiwick_workloads::history::{Begun, Operation, Outcome, Reply};

use super::clients::group_of;
use super::places::{self, HOMES};
use super::{ClusterEvent, World};
use crate::cluster::MS;
use crate::cluster::replica::REQUEST_TIMEOUT_NS;
use crate::cluster::requests::{self, Answer};

/// Tickets of parts consist of a number for each, with the client in the low bits.
const CLIENTS: usize = 64;
/// Maximum number of keys in a request.
const MOST_KEYS: usize = 6;

/// A request under way.
pub(super) struct FanOutRequest {
    name: &'static str,
    how: FanOut,
    keys: Vec<String>,
    /// The history's record of each key's part; empty for EXISTS.
    begun: Vec<Begun>,
    /// Parts without an answer, by ticket.
    open: BTreeMap<usize, Track>,
    pieces: Vec<PartReply>,
}

/// A part that is under way.
struct Track {
    /// Positions of its keys among the arguments of the request.
    keys: Vec<usize>,
    /// The policy for following the keys from group to group, and the deadline.
    retry_policy: Option<(RetryPolicy, u64)>,
    rests: Option<Box<Proposal>>,
}

impl World {
    /// Makes a client ask for keys of several homes.
    pub(super) fn fan_out(&mut self, client: usize) {
        let count = self.rng.usize(2..=MOST_KEYS);
        let (name, how) = match self.rng.u32(..8) {
            0..=3 => ("MGET", FanOut::Each),
            4 => ("DEL", FanOut::Sum),
            5 => ("UNLINK", FanOut::Sum),
            _ => ("EXISTS", FanOut::Sum),
        };
        let keys: Vec<String> = match name {
            "EXISTS" => {
                let stays = self
                    .case
                    .stays
                    .iter()
                    .map(|key| String::from_utf8_lossy(key));
                let stays: Vec<String> = stays.map(|key| key.into_owned()).collect();
                if stays.is_empty() {
                    return;
                }
                let draw = |_| stays[self.rng.usize(..stays.len())].clone();
                (0..count).map(draw).collect()
            }
            _ => {
                let mut homes = HOMES.to_vec();
                self.rng.shuffle(&mut homes);
                homes.truncate(count);
                let register = |home: &str| match self.rng.u32(..2) {
                    0 => places::counter(home),
                    _ => places::text(home),
                };
                homes.into_iter().map(register).collect()
            }
        };
        self.begin_spreading(client, (name, how), keys);
    }

    fn begin_spreading(
        &mut self,
        client: usize,
        (name, how): (&'static str, FanOut),
        keys: Vec<String>,
    ) {
        let node = self.clients[client].node;
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let routes = process.routes();
        let parts = split::divide(1..=keys.len(), |at| {
            group_of(routes.as_ref(), &keys[at - 1]).into()
        });
        drop(routes);
        let operation = match name {
            "MGET" => Some(Operation::Get),
            "EXISTS" => None,
            _ => Some(Operation::Delete),
        };
        let now = self.now;
        let begun = operation
            .iter()
            .flat_map(|operation| keys.iter().map(|key| (key.clone(), operation.clone())));
        let begun: Vec<_> = begun.collect();
        let begun = begun
            .into_iter()
            .map(|(key, operation)| self.history.begin(client as u32, &key, operation, now));
        let begun = begun.collect();
        self.counts.fan_outs += 1;
        self.counts.parts += parts.len() as u64;
        self.clients[client].spreading = Some(Box::new(FanOutRequest {
            name,
            how,
            keys,
            begun,
            open: BTreeMap::new(),
            pieces: Vec::new(),
        }));
        for part in parts {
            self.ask_part(client, part, None);
        }
    }

    fn ask_part(&mut self, client: usize, part: Part, retry_policy: Option<(RetryPolicy, u64)>) {
        let ticket = self.next_ticket() * CLIENTS + client;
        let node = self.clients[client].node;
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let Some(spreading) = &mut self.clients[client].spreading else {
            return;
        };
        let keys = part.keys.iter().map(|at| spreading.keys[at - 1].as_bytes());
        let words: Vec<&[u8]> = std::iter::once(spreading.name.as_bytes())
            .chain(keys)
            .collect();
        let mail = process.services.mail.fan_outs.clone();
        let proposal = internal_request::proposal(part.target, &words, mail, ticket);
        let track = Track {
            keys: part.keys,
            retry_policy,
            rests: None,
        };
        spreading.open.insert(ticket, track);
        self.submit(node, proposal.expect("the command exists"));
    }

    /// Submits a part again after a pause.
    pub(super) fn ask_part_again(&mut self, client: usize, ticket: usize) {
        let node = self.clients[client].node;
        let spreading = self.clients[client].spreading.as_mut();
        let track = spreading.and_then(|spreading| spreading.open.get_mut(&ticket));
        if let Some(proposal) = track.and_then(|track| track.rests.take()) {
            self.submit(node, proposal);
        }
    }

    /// Handles a group's answer to a part.
    pub(super) fn take_part(&mut self, mut proposal: Box<Proposal>) {
        let (ticket, now) = (proposal.ticket, self.now);
        let client = ticket % CLIENTS;
        let node = self.clients[client].node;
        let process = self.nodes[&node].running.as_ref();
        let spreading = self.clients[client].spreading.as_mut();
        let track = spreading.and_then(|spreading| spreading.open.remove(&ticket));
        let (Some(process), Some(mut track)) = (process, track) else {
            return;
        };
        let Some(unserved) = proposal.outcome.unserved.pop() else {
            return self.end_part(
                client,
                track.keys,
                std::mem::take(&mut proposal.outcome.replies),
            );
        };
        self.counts.not_served += 1;
        if track.keys.len() > 1 {
            // By now, each key may belong to a different group.
            for at in track.keys {
                let part = Part {
                    target: proposal.request.target,
                    keys: vec![at],
                };
                self.ask_part(client, part, None);
            }
            return;
        }
        let (retry_policy, deadline) = track
            .retry_policy
            .get_or_insert_with(|| (RetryPolicy::new(&proposal), now + REQUEST_TIMEOUT_NS));
        let next = process.retry(retry_policy, &proposal, &unserved.not_served);
        match next {
            Next::Ask { target, pause } if now < *deadline => {
                proposal.request.target = target;
                proposal.outcome.ask_again();
                track.rests = Some(proposal);
                if let Some(spreading) = &mut self.clients[client].spreading {
                    spreading.open.insert(ticket, track);
                }
                let at = now + pause.as_nanos() as u64 + self.rng.u64(..MS / 5);
                self.agenda
                    .own_at(at, ClusterEvent::Respread { client, ticket });
            }
            Next::Ask { .. } => self.end_part(client, track.keys, proposal.outcome.replies),
            other => self.fail(format!("a part of a request comes to {other:?}")),
        }
    }

    fn end_part(&mut self, client: usize, keys: Vec<usize>, reply: Vec<u8>) {
        let Some(spreading) = &mut self.clients[client].spreading else {
            return;
        };
        let outcomes = match outcomes(spreading.name, keys.len(), &reply) {
            Ok(outcomes) => outcomes,
            Err(text) => return self.fail(text),
        };
        for (at, outcome) in keys.iter().zip(outcomes) {
            if outcome != Outcome::Unknown
                && let Some(begun) = spreading.begun.get(at - 1)
            {
                self.history.finish(*begun, outcome, self.now);
            }
        }
        spreading.pieces.push(PartReply { keys, reply });
        if !spreading.open.is_empty() {
            return;
        }
        if let Some(spreading) = self.clients[client].spreading.take()
            && let Err(text) = self.judge_spreading(&spreading)
        {
            self.fail(text);
        }
    }

    /// Checks that the combined parts match the request.
    fn judge_spreading(&mut self, spreading: &FanOutRequest) -> Result<(), String> {
        let (keys, pieces) = (spreading.keys.len(), &spreading.pieces);
        let words =
            std::iter::once(spreading.name).chain(spreading.keys.iter().map(String::as_str));
        let words = RequestBuf::of(words.map(str::as_bytes));
        let known = commands::lookup(words.get(0)).map_err(|error| error.to_string())?;
        if known.fan_out != spreading.how {
            return Err(format!("{} is no {:?}", spreading.name, spreading.how));
        }
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, Protocol::Resp2);
        let merged = split::merge(spreading.how, keys, pieces, &mut out);
        let is_error = |piece: &PartReply| fan_out::error_of(&piece.reply).is_some();
        match merged {
            // The meaning of an error for each key was checked before.
            Err(_) if pieces.iter().any(is_error) => return Ok(()),
            Err(error) => return Err(format!("parts come to {error}")),
            Ok(()) => {}
        }
        self.counts.complete_fan_outs += 1;
        let answer = requests::answers(&reply)?;
        match (spreading.name, &answer[..]) {
            ("MGET", [Answer::Array(values)]) if values.len() == keys => Ok(()),
            ("EXISTS", [Answer::Number(count)]) if *count == keys as i64 => Ok(()),
            ("DEL" | "UNLINK", [Answer::Number(count)]) if (0..=keys as i64).contains(count) => {
                Ok(())
            }
            (name, answer) => Err(format!(
                "{name} of {:?} is answered with {answer:?}",
                spreading.keys
            )),
        }
    }
}

/// The outcomes that a part's reply shows for its keys.
fn outcomes(name: &str, keys: usize, reply: &[u8]) -> Result<Vec<Outcome>, String> {
    let answers = requests::answers(reply)?;
    let outcomes = match (name, &answers[..]) {
        (_, [Answer::Error(text)]) => {
            let outcome = match text.split(' ').next() {
                Some("TRYAGAIN" | "STRAY") => Outcome::Refused,
                _ => requests::refusal(text)?,
            };
            vec![outcome; keys]
        }
        ("MGET", [Answer::Array(values)]) => {
            let value = |value: &Answer| match value {
                Answer::Nil => Ok(Reply::Value(None)),
                Answer::Bytes(bytes) => Ok(Reply::Value(Some(bytes.clone()))),
                other => Err(format!("MGET finds {other:?}")),
            };
            let values = values
                .iter()
                .map(|found| value(found).map(Outcome::Answered));
            values.collect::<Result<_, _>>()?
        }
        ("EXISTS", [Answer::Number(_)]) => Vec::new(),
        (_, [Answer::Number(count)]) => {
            // For several keys, the reply does not show which of them existed.
            let reply = match *count {
                0 => Reply::Number(0),
                count if count == keys as i64 => Reply::Number(1),
                _ => Reply::Done,
            };
            vec![Outcome::Answered(reply); keys]
        }
        (name, answers) => return Err(format!("{name} is answered with {answers:?}")),
    };
    Ok(outcomes)
}
