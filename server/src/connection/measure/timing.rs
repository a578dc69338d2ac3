//! The time that clients waited for a group's answers, and the reasons: statistics, slow log, and
//! latency events.
//!
//! A client waits for the time that its command runs and, usually longer, for the time until its
//! group can answer: until the write is on disk, until other members have it, or until another
//! group has executed it. The clock is read once before and once after the proposals that a thread
//! submits together. The wait counts for each command, since each reply came that much later.
//!
//! Not measured here: the time that a blocking command waits for keys, which Redis does not count
//! either, and reads that this node answers at once (`reads`).

use std::iter::from_fn;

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
        let ran = outcome.run_nanos();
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
        for timing in &outcome.timings {
            let nanos = timing.nanos / timing.calls;
            if nanos / 1_000_000 >= event_ms {
                worker.node.note_run_time(timing.command, nanos);
            }
        }
        if (waited + ran) / 1000 >= slow_us {
            note_slow_items(caller, proposal, waited);
        }
        proposal.outcome.timings.clear();
        proposal.outcome.step_nanos = 0;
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
            .node
            .note_slow(sent, nanos / 1000, Some(&caller.client), across);
    };
    let timings = outcome.timings.iter().filter(|it| it.request.is_some());
    let mut timings = timings.peekable();
    let mut wait = Some((waited_ns, &outcome.involved[..]));
    for item in &request.items {
        let timing = from_fn(|| timings.next_if(|it| it.request <= item.first_request())).last();
        let ran_ns = timing.map(|it| it.nanos / it.calls);
        let is_transaction = matches!(item, Item::Transaction(_));
        if is_transaction && let Some(multi) = item.first_request().map(|at| request.args(at)) {
            offer((lookup(multi).expect("it was admitted"), multi), 0, &[]);
        }
        // A transaction is logged as its first command.
        if let Some(first) = request.commands_of(item).next()
            && (ran_ns.is_some() || is_transaction || wait.is_some())
        {
            let (waited_ns, across) = wait.take().unwrap_or_default();
            offer(first, waited_ns + ran_ns.unwrap_or(0), across);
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
    caller.note_call((command, args), nanos, across);
    caller.node.note_run_time(command, nanos);
    if let Some(text) = ReplyRef::error(reply) {
        caller.count_failure(command, &String::from_utf8_lossy(text));
    }
}

/// Returns the latency event for what a client has waited for.
fn cause(caller: &Caller, request: &ProposalRequest) -> &'static str {
    let group = caller.node.core.group_replicas.get(request.target);
    let member = group.filter(|group| group.standing().serves());
    match member {
        Some(group) if group.group_replica().is_none() => latency::DISK,
        Some(_) => latency::GROUP,
        None => latency::OTHER_GROUP,
    }
}
