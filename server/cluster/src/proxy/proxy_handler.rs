//! The serving side of proxied reads, without I/O: turns a request batch into proposals, and their
//! answers into outcomes.
//!
//! A request batch's sections become proposals. If the state is known to be the latest they are
//! [read] at once; otherwise they go the way of local clients' reads, and the [`ProxyHandler`]
//! remembers which request batch waits for which of them.
//!
//! Answers are limited in size, because messages between nodes are, and they carry the replies of
//! many clients. If a request batch asks for more, its first requests are answered, and the asking
//! node asks again for the others. A single reply that exceeds the [`ReplyLimits`] is replaced by
//! an error, which is an answer like any other: no other member is asked.
//!
//! [read]: read

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_frame::{Encoder, Limits, Parser};
use bailiwick_group::client_memory::{ClientMemory, MemoryLimits, Reservation};
use bailiwick_group::group::proxy_message::{RequestBatch, Section};
use bailiwick_group::proposal::{Item, Mailbox, Proposal};
use bailiwick_keyspace::LOOK_AHEAD;
use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::{
    self, ANONYMOUS_READER, CommandError, Handler, QUICK_STEPS, ScriptInput, StepBudget,
};
use bailiwick_state_machine::state::{
    Origin, PROXIED, ProxiedReply, ReadView, ReplyLimits, RequestPlace, Stopwatch,
};
use bytes::Bytes;

/// Once an answer has this many bytes, the rest of the request batch is left for another one.
const ANSWER_TARGET_BYTES: usize = 16 << 20;

/// A request batch whose sections were submitted to the group.
struct SubmittedBatch {
    from: NodeId,
    request_batch: RequestBatch,
    /// Number of sections that are not answered yet.
    left: usize,
    /// True if its first read may use all the memory for replies. Only one at a time may, so that
    /// they do not fail for each other; those of the others are asked for again if there is no room.
    insists: bool,
    limits: ReplyLimits,
    /// For each section the number of its requests.
    counts: Vec<usize>,
    /// For each section its outcomes, whether these are all, and their memory.
    outcomes: Vec<(Vec<u8>, bool, Reservation)>,
}

/// An answered request batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Served {
    /// The node that asked.
    pub to: NodeId,
    pub request_batch: RequestBatch,
    /// The outcomes of its first requests; none if there was no room, and it has to be sent again.
    pub outcomes: Vec<u8>,
}

/// The request batches that wait for a group of this node.
#[derive(Default)]
pub struct ProxyHandler {
    /// Jobs by the ticket of their first section; the tickets of the other sections follow it.
    jobs: BTreeMap<usize, SubmittedBatch>,
    last_ticket: usize,
    /// The memory of the replies of all jobs.
    memory: Arc<ClientMemory>,
}

impl ProxyHandler {
    /// Prepares the proposals of a request batch for submission: they come back to this mailbox,
    /// and are to be [noted](ProxyHandler::note_answered) then.
    pub fn defer(
        &mut self,
        (from, request_batch): (NodeId, RequestBatch),
        proposals: &mut [Box<Proposal>],
        mailbox: &Arc<Mailbox>,
        limits: ReplyLimits,
    ) {
        self.memory.set_limits(MemoryLimits {
            total_bytes: limits.total_bytes,
            exempt_bytes: limits.total_bytes,
            replies_bytes: limits.each_bytes,
            protection: None,
        });
        let first = self.last_ticket + 1;
        let insists = !self.jobs.values().any(|job| job.insists);
        for proposal in proposals.iter_mut() {
            self.last_ticket += 1;
            proposal.ticket = self.last_ticket;
            proposal.mailbox = mailbox.clone();
            proposal.request.target = request_batch.group.into();
            proposal.outcome.room = Reservation::new(self.memory.account());
            proposal.request.allow_hand_back();
            if insists && proposal.ticket == first {
                proposal.request.repeatable_from = proposal.request.repeatable_from.max(1);
            }
        }
        let job = SubmittedBatch {
            from,
            request_batch,
            left: proposals.len(),
            insists,
            limits,
            counts: proposals.iter().map(|it| it.request.items.len()).collect(),
            outcomes: proposals.iter().map(|_| Default::default()).collect(),
        };
        self.jobs.insert(first, job);
    }

    /// Whether a request batch already waits for its group: its answer will be sent once.
    #[must_use]
    pub fn serves(&self, from: NodeId, request_batch: RequestBatch) -> bool {
        let mut jobs = self.jobs.values();
        jobs.any(|job| (job.from, job.request_batch) == (from, request_batch))
    }

    /// Returns the place of the first request of a proposal that was deferred.
    pub(super) fn place_of(&self, proposal: &Proposal) -> Option<RequestPlace> {
        let (&first, job) = self.jobs.range(..=proposal.ticket).next_back()?;
        Some(RequestPlace {
            request: job.counts.iter().take(proposal.ticket - first).sum(),
            ..first_place(job.from, job.request_batch)
        })
    }

    /// Notes an answered proposal; returns the request batch if this was its last one.
    pub fn note_answered(&mut self, proposal: &mut Proposal) -> Option<Served> {
        let (&first, job) = self.jobs.range_mut(..=proposal.ticket).next_back()?;
        let (is_whole, room) = (
            proposal.outcome.handed_back.is_none(),
            std::mem::take(&mut proposal.outcome.room),
        );
        let mut outcomes = outcomes_of(proposal, job.limits);
        if room.missing.get() > self.memory.limits().replies_bytes {
            let error = format!("-{}\r\n", CommandError::REPLY_TOO_LONG);
            ProxiedReply::Failed(error.as_bytes()).put(&mut outcomes);
        }
        job.outcomes[proposal.ticket - first] = (outcomes, is_whole, room);
        proposal.outcome.replies = Vec::new();
        job.left -= 1;
        if job.left > 0 {
            return None;
        }
        let job = self.jobs.remove(&first).expect("it was just found");
        let mut outcomes = Vec::new();
        for (mut section, is_whole, _room) in job.outcomes {
            match outcomes.is_empty() {
                true => outcomes = section,
                false if outcomes.len() + section.len() > ANSWER_TARGET_BYTES => break,
                false => outcomes.append(&mut section),
            }
            if !is_whole {
                break;
            }
        }
        Some(Served {
            to: job.from,
            request_batch: job.request_batch,
            outcomes,
        })
    }
}

/// Returns the place of the first request in a request batch of reads.
pub(super) fn first_place(from: NodeId, request_batch: RequestBatch) -> RequestPlace {
    RequestPlace {
        origin: Origin {
            node: from.0 as u32 | PROXIED,
            incarnation: 0,
        },
        sequence: request_batch.id,
        request: 0,
    }
}

/// The sections of a request batch as proposals.
///
/// # Errors
/// The body is malformed, or contains writes.
pub fn unpack(body: &Bytes) -> Result<Vec<Box<Proposal>>, String> {
    let sections = Section::all(body).map_err(|error| error.to_string())?;
    sections.iter().map(unpack_section).collect()
}

/// Runs the reads on a state that is known to be the latest, and writes their outcomes: all of
/// them, or as many as make a long answer. False if a script takes too long for a thread that others
/// wait for; the outcomes are of no use then.
///
/// `may_be_long` is asked before a reply is made that is longer than a whole answer should be. If it
/// says no, there are no outcomes. `timing` has the place of the first request.
#[must_use]
pub fn read(
    view: &ReadView<'_>,
    proposals: &[Box<Proposal>],
    limits: ReplyLimits,
    mut may_be_long: impl FnMut() -> bool,
    timing: Option<(Stopwatch<'_>, RequestPlace)>,
    outcomes: &mut Vec<u8>,
) -> bool {
    let mut requests = 0;
    let (mut reply, budget) = (Vec::new(), StepBudget::new(QUICK_STEPS));
    let script = ScriptInput::NONE.within(&budget);
    for asked in proposals.iter().map(|proposal| &proposal.request) {
        for (at, item) in asked.items.iter().enumerate() {
            if at % LOOK_AHEAD == 0 {
                (view.state.keyspace).prefetch(asked.keys_read(at..at + LOOK_AHEAD));
            }
            let Item::Command {
                request,
                database,
                command,
            } = item
            else {
                continue;
            };
            if outcomes.len() >= answer_bytes(limits) {
                return true;
            }
            if command.runs_script() || asked.reader > 0 {
                view.counters.calls.begin(asked.reader);
            }
            let args = asked.args(*request);
            let began_ns = timing.and_then(|(stopwatch, _)| stopwatch.start(command, args));
            let run = |room: usize, reply: &mut Vec<u8>| {
                reply.clear();
                let out = &mut Encoder::limited(reply, asked.protocol, &room);
                let done = view.answer(command, *database, args, &script, out);
                (done, out.last_cut_bytes())
            };
            // A long reply is measured first, so that one that cannot fit takes no memory.
            let first_room = match command.runs_script() {
                true => limits.each_bytes,
                false => limits.each_bytes.min(answer_bytes(limits)),
            };
            let (mut done, cut_bytes) = run(first_room, &mut reply);
            if (first_room + 1..=limits.each_bytes).contains(&cut_bytes) {
                if !outcomes.is_empty() || !may_be_long() {
                    return true;
                }
                reply.reserve_exact(cut_bytes);
                done = run(limits.each_bytes, &mut reply).0;
            }
            match done {
                Err(CommandError::StepBudget) => return false,
                Err(CommandError::NotServed(it)) => ProxiedReply::NotServed(*it).put(outcomes),
                _ => ProxiedReply::of_reply(&reply).put(outcomes),
            }
            if asked.reader > 0 {
                ProxiedReply::put_reads(view.counters.calls.script_reads(), limits, outcomes);
            }
            view.counters.calls.end();
            if let Some(((stopwatch, first), began_ns)) = timing.zip(began_ns) {
                let place = RequestPlace {
                    request: requests,
                    ..first
                };
                stopwatch.stop(began_ns, (*command, args), place, reply.len());
            }
            requests += 1;
        }
    }
    true
}

/// Turns a section into a proposal.
fn unpack_section(section: &Section) -> Result<Box<Proposal>, String> {
    let mut proposal = Proposal::new(Arc::default(), 0);
    proposal.request.buffer.extend_from_slice(&section.resp);
    proposal.request.protocol = section.protocol;
    proposal.request.wants_ends = true;
    if section.is_tracked {
        proposal.request.reader = ANONYMOUS_READER;
    }
    let mut parser = Parser::default();
    // The asking node has parsed them under its client's limits, which may differ from ours.
    let parsed = parser.parse(
        &mut proposal.request.buffer,
        &Limits::NONE,
        section.count,
        &mut proposal.request.requests,
    );
    parsed.map_err(|error| error.to_string())?;
    if proposal.request.requests.len() != section.count {
        return Err("requests are missing".to_owned());
    }
    for request in 0..section.count {
        let args = proposal.request.args(request);
        let command = commands::lookup_logged(args).map_err(|error| error.to_string())?;
        if !matches!(command.handler, Handler::Read(_)) {
            return Err(format!("'{}' is not a read-only command", command.name));
        }
        proposal.request.items.push(Item::Command {
            request,
            database: section.database,
            command,
        });
    }
    proposal.request.note_scripts();
    Ok(proposal)
}

/// Returns the size from which an answer is long enough to be sent as it is.
#[must_use]
pub fn answer_bytes(limits: ReplyLimits) -> usize {
    ANSWER_TARGET_BYTES.min(limits.total_bytes / 8).max(1)
}

/// The outcomes of the items of an answered proposal.
fn outcomes_of(proposal: &mut Proposal, limits: ReplyLimits) -> Vec<u8> {
    let mut outcomes = Vec::new();
    let (mut start, mut unserved) = (0, proposal.outcome.unserved.iter().peekable());
    for (at, &end) in proposal.outcome.ends.iter().enumerate() {
        match unserved.next_if(|unserved| unserved.item == at) {
            Some(unserved) => {
                ProxiedReply::NotServed(unserved.not_served.clone()).put(&mut outcomes)
            }
            None => {
                ProxiedReply::of_reply(&proposal.outcome.replies[start..end]).put(&mut outcomes)
            }
        }
        if proposal.request.reader > 0 {
            // The asking node unites the keys of all items, so the first may stand for them.
            let reads = proposal.outcome.script_reads.replace(BTreeSet::new());
            ProxiedReply::put_reads(reads, limits, &mut outcomes);
        }
        start = end;
    }
    outcomes
}

#[cfg(test)]
mod tests;
