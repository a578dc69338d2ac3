//! The time that clients waited for a group's answers, and the reasons: statistics, slow log, and
//! latency events.
//!
//! A client waits for the time that its command runs and, usually longer, for the time until its
//! group can answer: until the write is on disk, until other members have it, or until another
//! group has executed it. The clock is read before and after the proposals that a thread submits together, which
//!
//! pay for that once. The wait counts for each command, since each reply came that much later.
//!
//! Not measured here: the time that a blocking command waits for keys, which Redis does not count
//! either, and reads that this node answers at once (`reads`).

use std::time::Instant;

use bailiwick_frame::{Args, ReplyRef};
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandRef, lookup};
use bailiwick_state_machine::state::as_sent;

use super::Observers;
use crate::connection::caller::Caller;
use crate::latency;
use crate::worker::linger::PATIENT_NS;

impl Observers {
    /// Records the results of an answered proposal, for which the client has waited this long.
    pub(crate) fn note_answered(
        &mut self,
        caller: &Caller,
        proposal: &mut Proposal,
        elapsed_ns: u64,
        is_across: bool,
    ) {
        let (worker, request, outcome) = (&caller.worker, &proposal.request, &mut proposal.outcome);
        for (command, error) in outcome.failures.drain(..) {
            caller.count_failure(command, &error.to_string());
        }
        for unserved in outcome.unserved.drain(..) {
            worker.node.note_error(&unserved.not_served.to_string());
        }
        let ran: u64 = outcome.timings.iter().map(|timing| timing.nanos).sum();
        let waited = elapsed_ns.saturating_sub(ran);
        for timing in &outcome.timings {
            let nanos = timing.nanos + waited * timing.calls;
            worker.stats.ran(timing.command.id(), timing.calls, nanos);
        }
        if is_across || !outcome.ran_here && cause(caller, request) == latency::OTHER_GROUP {
            // The run time of these commands is unknown here.
            request
                .commands()
                .for_each(|(command, _)| worker.stats.ran(command.id(), 1, waited));
        }
        let settings = worker.node.settings.load();
        let slow_us = u64::try_from(settings.slowlog_log_slower_than_us).unwrap_or(u64::MAX);
        let event_ms = match settings.latency_monitor_threshold_ms {
            0 => u64::MAX,
            threshold_ms => threshold_ms,
        };
        drop(settings);
        if waited / 1_000_000 >= event_ms {
            worker.node.note_wait(cause(caller, request), waited);
        }
        for timing in outcome
            .timings
            .iter()
            .filter(|it| it.nanos / it.calls / 1_000_000 >= event_ms)
        {
            worker
                .node
                .note_run_time(timing.command, timing.nanos / timing.calls);
        }
        if (waited + ran) / 1000 >= slow_us {
            note_slow_items(caller, proposal, waited);
        }
        proposal.outcome.timings.clear();
        proposal.outcome.involved.clear();
        self.last_batch.has_waited |= waited >= PATIENT_NS;
    }
}

/// Offers the items of an answered proposal to the slow log. Only the first includes the wait. Otherwise
/// all of them would be logged, and would push everything else out.
#[cold]
fn note_slow_items(caller: &Caller, proposal: &Proposal, waited_ns: u64) {
    let (request, outcome) = (&proposal.request, &proposal.outcome);
    let offer = |(command, args), nanos: u64, across: &[GroupId]| {
        let sent = as_sent(command, args).unwrap_or((command, args));
        caller
            .worker
            .node
            .note_slow(sent, nanos / 1000, Some(&caller.session.client), across);
    };
    let mut timings = outcome
        .timings
        .iter()
        .filter(|it| it.request.is_some())
        .peekable();
    let mut wait = Some((waited_ns, &outcome.involved[..]));
    for item in &request.items {
        let timing = timings.next_if(|it| it.request == item.first_request());
        let is_transaction = matches!(item, Item::Transaction(_));
        if is_transaction && let Some(multi) = item.first_request().map(|at| request.args(at)) {
            lookup(multi)
                .into_iter()
                .for_each(|command| offer((command, multi), 0, &[]));
        }
        // A transaction is logged as its first command.
        if let Some(first) = request.commands_of(item).next()
            && (timing.is_some() || is_transaction || wait.is_some())
        {
            let (waited_ns, across) = wait.take().unwrap_or_default();
            offer(
                first,
                waited_ns + timing.map_or(0, |it| it.nanos / it.calls),
                across,
            );
        }
    }
}

/// Counts and times a request that has been answered apart from its pipeline, and has run this long.
pub(crate) fn note_separate(
    caller: &Caller,
    (command, args): (CommandRef, Args<'_>),
    reply: &[u8],
    nanos: u64,
    across: &[GroupId],
) {
    let (worker, client) = (&caller.worker, Some(&*caller.session.client));
    worker.stats.ran(command.id(), 1, nanos);
    worker
        .node
        .note_slow((command, args), nanos / 1000, client, across);
    worker.node.note_run_time(command, nanos);
    if let Some(text) = ReplyRef::error(reply) {
        caller.count_failure(command, &String::from_utf8_lossy(text));
    }
}

/// Counts and times a request that was sent to groups separately, wherever they are.
pub(crate) fn note_asked(
    caller: &Caller,
    command: CommandRef,
    args: Args<'_>,
    began: Instant,
    across: &[GroupId],
) {
    let worker = &caller.worker;
    let nanos = began.elapsed().as_nanos() as u64;
    worker.stats.ran(command.id(), 1, nanos);
    let client = Some(&*caller.session.client);
    worker
        .node
        .note_slow((command, args), nanos / 1000, client, across);
    worker.node.note_wait(latency::OTHER_GROUP, nanos);
}

/// Returns the latency event for what a client has waited for.
fn cause(caller: &Caller, request: &ProposalRequest) -> &'static str {
    let group = caller.worker.node.core.group_replicas.get(request.target);
    let member = group.filter(|group| group.standing().serves());
    match member {
        Some(group) if group.group_replica().is_none() => latency::DISK,
        Some(_) => latency::GROUP,
        None => latency::OTHER_GROUP,
    }
}
