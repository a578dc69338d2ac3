//! The time that clients waited for a group's answers, and the reasons: statistics, slow log, and
//! latency events.
//!
//! A client waits for the time that its command runs and, usually longer, for the time until its
//! group can answer: until the write is on disk, until other members have it, or until another
//! group has executed it. The clock is read before and after a thread's batch of proposals, which
//! pay for that once. The wait counts for each command, since each reply came that much later.
//!
//! Not measured here: the time that a blocking command waits for keys, which Redis does not count
//! either, and reads that this node answers at once (`reads`).

use std::time::Instant;

use bailiwick_frame::Args;
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandRef, find};

use crate::clients::bump;
use crate::connection::Connection;
use crate::latency;
use crate::worker::linger::PATIENT_NS;

impl Connection {
    /// Records the group's results for the answered items, for which the client has waited this
    /// long.
    pub(crate) fn note_answered(&mut self, proposal: &mut Proposal, elapsed_ns: u64) {
        let worker = &self.guard.worker;
        if !proposal.outcome.denied.is_empty() {
            // Scripts of clients with limited rights run separately, except in a transaction; so
            // this was EXEC.
            let exec = find(b"exec").expect("there is such a command");
            self.note_denied_calls(proposal, exec);
        }
        for (command, error) in proposal.outcome.failures.drain(..) {
            bump(&worker.stats.commands[command.id()].failed, 1);
            worker.node.note_error(&error.to_string());
        }
        for unserved in proposal.outcome.unserved.drain(..) {
            worker.node.note_error(&unserved.not_served.to_string());
        }
        let ran: u64 = proposal
            .outcome
            .timings
            .iter()
            .map(|timing| timing.nanos)
            .sum();
        let waited = elapsed_ns.saturating_sub(ran);
        self.last_batch.has_waited |= waited >= PATIENT_NS;
        let mut timings = std::mem::take(&mut proposal.outcome.timings);
        for timing in &timings {
            let nanos = timing.nanos + waited * timing.calls;
            worker.stats.ran(timing.command.id(), timing.calls, nanos);
        }
        let across = std::mem::take(&mut proposal.outcome.involved);
        if self.is_across(&proposal.request)
            || !proposal.outcome.ran_here && self.cause(proposal) == latency::OTHER_GROUP
        {
            self.note_run_elsewhere(&proposal.request.items, waited);
        }
        let settings = worker.node.settings.load();
        let slow_us = u64::try_from(settings.slowlog_log_slower_than_us).unwrap_or(u64::MAX);
        let event_ms = match settings.latency_monitor_threshold_ms {
            0 => u64::MAX,
            threshold_ms => threshold_ms,
        };
        drop(settings);
        if waited / 1_000_000 >= event_ms {
            worker.node.note_wait(self.cause(proposal), waited);
        }
        // In the slow log, only the first of the commands that waited together includes the wait.
        // Otherwise all of them would be logged, and would push everything else out.
        let mut unseen = waited;
        for timing in timings.drain(..) {
            let nanos = timing.nanos / timing.calls;
            if nanos / 1_000_000 >= event_ms {
                worker.node.note_run_time(timing.command, nanos);
            }
            let Some(request) = timing.request else {
                continue;
            };
            let across = if unseen > 0 { &across[..] } else { &[] };
            let micros = (nanos + std::mem::take(&mut unseen)) / 1000;
            if micros >= slow_us {
                let args = proposal.request.args(request);
                let client = Some(&*self.guard.client);
                worker
                    .node
                    .note_slow((timing.command, args), micros, client, across);
            }
        }
        if unseen > 0 && unseen / 1000 >= slow_us {
            self.note_slow_wait(proposal, unseen / 1000, &across);
        }
        proposal.outcome.timings = timings;
    }

    /// Counts and times a request that was sent to groups separately, wherever they are.
    pub(crate) fn note_asked(
        &self,
        command: CommandRef,
        args: Args<'_>,
        began: Instant,
        across: &[GroupId],
    ) {
        let worker = &self.guard.worker;
        let nanos = began.elapsed().as_nanos() as u64;
        worker.stats.ran(command.id(), 1, nanos);
        let client = Some(&*self.guard.client);
        worker
            .node
            .note_slow((command, args), nanos / 1000, client, across);
        worker.node.note_wait(latency::OTHER_GROUP, nanos);
    }

    /// Returns the latency event for what a client has waited for.
    fn cause(&self, proposal: &Proposal) -> &'static str {
        let group = self
            .guard
            .worker
            .node
            .core
            .group_replicas
            .get(proposal.request.target);
        let member = group.filter(|group| group.standing().serves());
        match member {
            Some(group) if group.group_replica().is_none() => latency::DISK,
            Some(_) => latency::GROUP,
            None => latency::OTHER_GROUP,
        }
    }

    /// Counts commands that another group has executed, whose run time is unknown here.
    fn note_run_elsewhere(&self, items: &[Item], waited: u64) {
        let stats = &self.guard.worker.stats;
        let ran = |command: CommandRef| stats.ran(command.id(), 1, waited);
        for item in items {
            match item {
                Item::Command { command, .. } => ran(*command),
                Item::Transaction(transaction) => {
                    transaction
                        .commands()
                        .for_each(|(command, ..)| ran(command));
                }
                Item::Expire(_) => {}
            }
        }
    }

    /// Records the first command of a transaction, or of a proposal that ran elsewhere, in the slow
    /// log.
    fn note_slow_wait(&self, proposal: &Proposal, micros: u64, across: &[GroupId]) {
        let node = &self.guard.worker.node;
        let client = Some(&*self.guard.client);
        match proposal.request.items.first() {
            Some(Item::Command {
                command, request, ..
            }) => {
                let args = proposal.request.args(*request);
                node.note_slow((*command, args), micros, client, across);
            }
            Some(Item::Transaction(transaction)) => {
                if let Some((command, _, args)) = transaction.commands().next() {
                    node.note_slow((command, args), micros, client, across);
                }
            }
            Some(Item::Expire(_)) | None => {}
        }
    }
}
