//! Reads of keys that have expired since the last applied entry.
//!
//! *Invariant: no later entry extends the life of a key or field that a read has found expired.*
//!
//! Such a read fixes its time, and waits for the undecided entries from before the expiry that use
//! the key. A leader under its lease knows them all. Any other member does once a leader has
//! answered it again, and its own log has an entry from after the expiry. To get one, it proposes a
//! *time marker*: an empty proposal. While full disks leave no room for that, it goes by its log as
//! it is.
//!
//! A script may use any key. *Invariant: no read finds something expired that was alive at the time
//! of the first undecided script.* So that time only advances from read to read, on whichever
//! member, and a read can be *backdated* to it instead of waiting for the script.

use bailiwick_runtime::rare;
use bailiwick_state_machine::state::UndecidedEntry;
use bytes::Bytes;

use super::Member;
use crate::group::order::replica::parked::ReadBatch;
use crate::group::write::refusal::Refusals;
use crate::proposal::{Proposal, ProposalRequest};

/// What the waiting reads share.
#[derive(Default)]
pub(super) struct ExpiringReads {
    marker_sequence: u64,
    /// The group's time at which the last marker was proposed.
    marker_ms: i64,
    undecided: Vec<UndecidedEntry>,
}

impl ExpiringReads {
    /// Keeps the entries that are known, so that each is indexed once.
    fn set_undecided(&mut self, entries: Vec<Bytes>) {
        let mut known = std::mem::take(&mut self.undecided).into_iter();
        self.undecided.extend(entries.into_iter().map(|bytes| {
            known
                .find(|it| it.is_of(&bytes))
                .unwrap_or_else(|| UndecidedEntry::new(bytes))
        }));
    }
}

impl Member {
    /// Runs reads for which the state is new enough, except those that meet a fresh expiry.
    pub(super) fn run_unless_expiring(
        &mut self,
        mut proposals: Vec<Box<Proposal>>,
        deadline: u64,
        now: u64,
    ) {
        let (state, now_ms) = (self.shared.state.read(), self.shared.clock.now_ms(now));
        let expiring = Vec::from_iter(
            proposals.extract_if(.., |it| it.request.meets(state.fresh_expiry(now_ms))),
        );
        drop(state);
        if !expiring.is_empty() {
            let (token, is_leased) = (self.reads.next_token(), self.replica.lease_until() > now);
            self.reads.asked.push(ReadBatch {
                token,
                proposals: expiring,
                deadline,
                index: is_leased.then(|| self.replica.applied()),
                time_ms: Some(now_ms),
            });
            // Another leader may have taken over since the first answer.
            if !is_leased {
                self.replica.read(token, now);
                self.gap_ends_at = Some(now);
            }
        }
        self.run_reads(proposals, now_ms);
    }

    pub(super) fn has_expiring_reads(&self) -> bool {
        self.reads.asked.iter().any(|it| it.time_ms.is_some())
    }

    /// Runs the reads that no entry can contradict any more, and proposes a marker for the others.
    pub(super) fn advance_expiring_reads(&mut self, now: u64) {
        if !self.has_expiring_reads() {
            return self.release_applied_entries();
        }
        self.expiring_reads.set_undecided(self.replica.undecided());
        let knows_all = self.replica.lease_until() > now || self.lacks_writable_majority();
        let (state, now_ms) = (self.shared.state.read(), self.shared.clock.now_ms(now));
        // Until it takes part, the end of its log may be that of a deposed leader.
        let is_current =
            self.replica.decided() == state.applied && (knows_all || self.replica.takes_part());
        let undecided = &self.expiring_reads.undecided;
        let known_ms = match knows_all {
            true => now_ms,
            false => undecided
                .last()
                .map_or(state.time_ms, UndecidedEntry::time_ms),
        };
        let script = undecided.iter().find(|it| it.has_script());
        let script_ms = script.map_or(now_ms, UndecidedEntry::time_ms);
        // The script of a deposed leader may be older than an expiry that another member has shown.
        let max_backdating_ms = match self.replica.takes_part() {
            true => (self.options.resend_after_ns / 2 / 1_000_000) as i64,
            false => 0,
        };
        let (mut needs_marker, mut ready) = (false, Vec::new());
        self.reads.asked.retain_mut(|batch| {
            // A follower's time goes back when it adopts that of the leader.
            let Some(time_ms) = batch.time_ms.map(|it| it.min(now_ms)) else {
                return true;
            };
            let fresh = state.fresh_expiry(time_ms);
            let is_confirmed = is_current && batch.index.is_some_and(|it| it <= state.applied);
            let is_contested = |request: &ProposalRequest| {
                request.has_command(|command, database, args| {
                    undecided
                        .iter()
                        .any(|entry| fresh.may_be_undone(&command, database, args, entry))
                })
            };
            let overdue = state.fresh_expiry(time_ms - max_backdating_ms);
            let may_be_backdated = |request: &ProposalRequest| {
                !request.meets(overdue.after(script_ms))
                    && !request
                        .has_command(|command, _, args| !fresh.may_be_ignored_by(&command, args))
            };
            let needs_backdating = |it: &Proposal| it.request.meets(fresh.after(script_ms));
            let settled = batch.proposals.extract_if(.., |it| {
                let is_unknown = it.request.meets(fresh.after(known_ms));
                let has_safe_time = match needs_backdating(it) {
                    true => may_be_backdated(&it.request),
                    false => !is_unknown,
                };
                needs_marker |= is_unknown && !has_safe_time;
                !it.request.meets(fresh)
                    || is_confirmed && has_safe_time && !is_contested(&it.request)
            });
            let (backdated, timely): (Vec<_>, Vec<_>) =
                settled.partition(|it| needs_backdating(it));
            let runs = [(backdated, script_ms), (timely, time_ms)].into_iter();
            ready.extend(runs.filter(|(proposals, _)| !proposals.is_empty()));
            if batch.proposals.is_empty() {
                self.replica.forget_read(batch.token);
            }
            !batch.proposals.is_empty()
        });
        drop(state);
        for (proposals, time_ms) in ready {
            self.run_reads(proposals, time_ms);
        }
        let may_propose = needs_marker && !self.is_held_up_by_disks();
        let reads = &mut self.expiring_reads;
        let awaits_marker = known_ms < reads.marker_ms
            && self.proposal_batches.get(reads.marker_sequence).is_some();
        if may_propose && !awaits_marker {
            rare::mark("time-marker-proposed");
            let deadline = now + self.options.request_timeout_ns;
            reads.marker_sequence =
                self.proposal_batches
                    .open(Vec::new(), Refusals::default(), deadline, None);
            reads.marker_ms = now_ms;
            self.gap_ends_at = Some(now);
        }
    }

    fn release_applied_entries(&mut self) {
        if !self.expiring_reads.undecided.is_empty() {
            let applied_ms = self.shared.state.read().time_ms;
            self.expiring_reads
                .undecided
                .retain(|it| it.time_ms() > applied_ms);
        }
    }
}
