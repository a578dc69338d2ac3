//! Applies decided entries: each one is run on the state, and the clients concerned are answered.
//!
//! Invariant: the replica's applied index equals the state's whenever no method runs.

use std::borrow::Cow;

use bailiwick_authority::configuration::Configuration;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::LogIndex;
use bailiwick_replication::consensus::Mark;
use bailiwick_runtime::notices::{self, Topic};
use bailiwick_state_machine::state::{
    Environment, ExecuteError, LocalClients, Origin, Origins, PROXIED, ReplySink, TimedCommand,
};
use bytes::Bytes;

use super::Member;
use super::catching_up::begin;
use super::proposal_batches::{ProposalBatch, ProposalBatches};
use crate::group::EntryStamp;
use crate::group::order::replica::round_order::ShardOutput;
use crate::group::write::replies::ClientReplies;

/// Maximum size of the entries applied under one lock of the state, in bytes.
const APPLY_BYTES: usize = 1 << 20;

impl Member {
    /// Applies decided entries unless they wait for the disk tier, and answers the clients concerned.
    ///
    /// # Errors
    /// The log is malformed, or this node's state is wrong: the node must stop.
    pub fn apply(&mut self, now: u64) -> Result<(), ExecuteError> {
        if self.is_loading() {
            return Ok(());
        }
        loop {
            self.review_failures();
            let (first, entries) = self.take_applicable(APPLY_BYTES, now);
            if entries.is_empty() {
                break;
            }
            let is_parked = self.park();
            let applied = self.apply_entries(first, &entries, now);
            self.release_values();
            if let Some(record) = &mut self.skipping.record {
                record.pause();
            }
            if is_parked {
                self.unpark();
            }
            applied?;
        }
        self.finish_reads(now);
        Ok(())
    }

    /// Writes may fail at damage only in the entries that a single member has logged itself.
    fn review_failures(&self) {
        let applied = self.replica.applied();
        if !self.replica.is_solo() {
            self.shared.forbid_failures();
        } else if self.leading.has_applied_earlier(applied) && !self.is_write_stalled() {
            self.shared.allow_failures_after(applied);
        }
    }

    fn apply_entries(
        &mut self,
        first: LogIndex,
        entries: &[Bytes],
        now: u64,
    ) -> Result<(), ExecuteError> {
        // While a write to the log is under way, no entry can be replaced.
        let may_replace = !self.is_write_stalled();
        self.executor.limits = self.shared.tuning.load().reply_limits;
        let counters = self.shared.counters();
        let round_order = self.round_order.take();
        let mut state = match &round_order {
            Some(order) => {
                counters.items.switch_on();
                order.lock_together(|| self.shared.state.try_write())
            }
            None => self.shared.state.write(),
        };
        self.executor.trim_replies(&mut state);
        let authority_before = state.authority.changes();
        let (profiler, group, own) = (
            self.shared.profiler(),
            self.options.group,
            self.options.origin.node,
        );
        let report = |timed: TimedCommand<'_>| {
            // The connections of this node's clients record their commands, whichever way they take.
            if let Some(profiler) = profiler.filter(|_| timed.place.origin.node & !PROXIED != own) {
                profiler.report(group, false, timed);
            }
        };
        let environment = Environment {
            stopwatch: profiler.map(|profiler| profiler.stopwatch(&report)),
            ..self.shared.environment(&counters)
        };
        let mut clients = OwnClients {
            origin: self.options.origin,
            pending: &mut self.proposal_batches,
            arrived: Vec::new(),
            environment,
        };
        let present = self.replica.configuration_id();
        let (mut sealed, mut proxied) = (None::<Configuration>, Vec::new());
        let mut last = None::<Cow<'_, Bytes>>;
        for (index, entry) in (first.0..).zip(entries) {
            let index = LogIndex(index);
            if let Some(record) = &mut self.skipping.record {
                record.begin(index, entry, self.executor.skipped());
            }
            if injected_bug::is_on(InjectedBug::NoDeduplication) {
                state.origins = Origins::default();
            }
            let moment_ms = self.shared.note_moment(entry);
            let previous = EntryStamp::of(&state);
            let form = self.leading.spliced.form_of(entry);
            (counters.damage).set_catching(may_replace && self.shared.may_log_failures(index));
            (counters.damage).set_thorough(!self.leading.has_proposed(index));
            self.executor
                .execute(&mut state, index, form, environment, &mut clients)?;
            let replaced = self.shared.log_failures(index, &counters, || entry.clone());
            if let Some(entry) = &replaced {
                self.replica.replace_entry(index, entry.clone());
            }
            let entry = &**last.insert(replaced.map_or(Cow::Borrowed(entry), Cow::Owned));
            self.shared
                .publish_entry(group, &counters, previous, &state);
            if self.shared.taps.is_used() {
                self.shared.taps.push(index.0, moment_ms, &[entry]);
            }
            proxied.append(&mut self.executor.take_proxied());
            sealed = state.configuration.clone().filter(|next| next.id > present);
            if sealed.is_some() {
                // Entries after a SEAL were not decided in the configuration that it begins.
                break;
            }
        }
        if let Some(order) = round_order {
            order.report(Some(ShardOutput {
                group,
                items: counters.items.take(),
                observer: self.shared.hooks.observer.clone(),
                sink: state.outlet.sink(),
            }));
        }
        self.leading.spliced.forget_up_to(state.applied);
        state.last_entry = last.map_or(Mark::Unknown, |entry| Mark::of(&entry));
        for mut proposal_batch in clients.arrived {
            self.answered.append(&mut proposal_batch.proposals);
        }
        let has_new_authority = state.authority.changes() != authority_before;
        if has_new_authority {
            self.shared.note_served(&state);
        }
        let mut applied = (self.shared).note_applied(self.options.group, &mut state, &counters);
        self.garbage.append(&mut applied.garbage);
        self.shared.clock.raise(state.time_ms, now);
        drop(state);
        if has_new_authority {
            self.shared.note_authority();
        }
        self.note_woken(applied.served, now);
        for (origin, sequence) in proxied {
            self.note_proxied(origin, sequence);
        }
        if let Some(next) = sealed {
            let members = next.members.iter().map(|member| member.node.to_string());
            let (group, members) = (self.shared.name(), Vec::from_iter(members).join(" "));
            tracing::info!(
                group,
                configuration = next.id.0,
                members,
                "the group has new members"
            );
            if self.shared.standing.leads() {
                notices::post(
                    Topic::Move,
                    format!("group {group} has the members {members}"),
                    None,
                );
            }
            begin(&mut self.replica, &next, next.sealed_at);
        }
        Ok(())
    }
}

/// The clients of this node that wait for their proposals.
struct OwnClients<'a> {
    origin: Origin,
    pending: &'a mut ProposalBatches,
    arrived: Vec<ProposalBatch>,
    environment: Environment<'a>,
}

impl LocalClients for OwnClients<'_> {
    fn sink_for(&mut self, origin: Origin, sequence: u64) -> Option<impl ReplySink> {
        let batch = (origin == self.origin).then(|| self.pending.take(sequence))??;
        self.arrived.push(batch);
        let batch = self.arrived.last_mut()?;
        let Environment {
            counters, script, ..
        } = self.environment;
        ClientReplies::new(&mut batch.proposals, &batch.refusals, counters, script)
    }
}
