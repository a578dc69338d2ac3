//! Reads that need no log entry, but have to see everything acknowledged before them.
//!
//! All reads that wait at one moment share one question to the leader. The answer is an index; when
//! this node has applied it, the reads run.
//!
//! *Invariant: no later entry finds a key that a read has named and found expired.* If the key has
//! expired since the last entry, the read waits for a *tick*, an empty proposal. A leader under its
//! lease knows all entries in flight, and needs a tick only if they may use the key. While full disks
//! leave no room for a tick, every member goes by the undecided entries in its own log.

use std::cell::LazyCell;

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_state_machine::state::LoggedArguments;

use super::Member;
use crate::group::order::replica::parked::{ReadBatch, ReadWait};
use crate::group::write::refusal::Refusals;
use crate::group::write::replies::answer_without_log;
use crate::proposal::{Proposal, ProposalRequest};

impl Member {
    /// Leaves only those proposals waiting that belong in the log.
    pub(super) fn set_reads_apart(&mut self, now: u64) {
        self.take_reads(now);
        self.turn_away_unserved();
    }

    /// Moves read-only proposals out of the waiting ones.
    fn take_reads(&mut self, now: u64) {
        if !self
            .waiting
            .iter()
            .any(|(_, proposal)| proposal.request.is_read_only())
        {
            return;
        }
        self.reads.new_deadline = now + self.options.request_timeout_ns;
        for (deadline, proposal) in std::mem::take(&mut self.waiting) {
            if proposal.request.is_read_only() {
                self.reads.new.push(proposal);
            } else {
                self.waiting.push_back((deadline, proposal));
            }
        }
    }

    /// Asks the leader about new reads, or runs them at once under the lease.
    pub(super) fn start_reads(&mut self, now: u64) {
        self.take_reads(now);
        if self.reads.new.is_empty() {
            return;
        }
        let mut proposals = std::mem::take(&mut self.reads.new);
        let stale = proposals.extract_if(.., |proposal| {
            proposal.request.may_be_stale && proposal.request.only_reads()
        });
        let stale: Vec<_> = stale.collect();
        if !stale.is_empty() && self.shared.standing.shows_copies() && self.has_begun() {
            self.run_reads(stale, self.shared.clock.now_ms(now));
        } else {
            proposals.extend(stale);
        }
        if proposals.is_empty() {
            return;
        }
        let is_leased =
            self.shared.linearizable(|| now).is_some() && self.replica.lease_until() > now;
        if is_leased {
            self.run_unless_expiring(proposals, self.reads.new_deadline, now);
            return;
        }
        let token = self.reads.next_token();
        self.reads.asked.push(ReadBatch {
            token,
            proposals,
            deadline: self.reads.new_deadline,
            wait: ReadWait::Answer,
        });
        self.replica.read(token, now);
    }

    /// Runs the reads whose index is applied.
    pub(super) fn finish_reads(&mut self, now: u64) {
        for (token, index) in self.replica.take_reads() {
            if self.note_read(token, index) {
                continue;
            }
            let asked = self.reads.asked.iter_mut();
            for asked in asked.filter(|asked| asked.token == token) {
                asked.wait = ReadWait::Index(index);
            }
        }
        self.show_copies();
        let applied = self.replica.applied();
        let may_run = |index| index <= applied || injected_bug::is_on(InjectedBug::ReadsDoNotWait);
        let is_due =
            |asked: &ReadBatch| matches!(asked.wait, ReadWait::Index(index) if may_run(index));
        while let Some(at) = self.reads.asked.iter().position(is_due)
            && self.has_begun()
        {
            let asked = self.reads.asked.swap_remove(at);
            self.run_unless_expiring(asked.proposals, asked.deadline, now);
        }
        self.advance_ticks(now);
    }

    /// Runs reads for which the state is new enough, except those that need a tick.
    fn run_unless_expiring(&mut self, mut proposals: Vec<Box<Proposal>>, deadline: u64, now: u64) {
        let (state, now_ms) = (self.shared.state.read(), self.shared.clock.now_ms(now));
        let undecided = LazyCell::new(|| {
            let knows_all =
                self.replica.lease_until() > now && self.replica.decided() == state.applied;
            knows_all.then(|| LoggedArguments::of(&self.replica.undecided()))
        });
        let expiring = Vec::from_iter(proposals.extract_if(.., |it| {
            it.request.meets_fresh_expiry(&state, now_ms)
                && undecided
                    .as_ref()
                    .is_none_or(|logged| shares_key(&it.request, logged))
        }));
        drop(undecided);
        drop(state);
        if !expiring.is_empty() {
            let token = self.reads.next_token();
            self.reads.asked.push(ReadBatch {
                token,
                proposals: expiring,
                deadline,
                wait: ReadWait::NextTick { now_ms },
            });
        }
        self.run_reads(proposals, now_ms);
    }

    /// Once the last tick has ended, runs the reads that need no other, and begins one for the rest.
    fn advance_ticks(&mut self, now: u64) {
        if self.reads.asked.is_empty() {
            return;
        }
        let has_room = !self.lacks_writable_majority();
        if has_room && self.proposal_batches.get(self.reads.tick).is_some() {
            return;
        }
        let (state, mut needs_tick, mut ready) = (self.shared.state.read(), false, Vec::new());
        let undecided = LazyCell::new(|| LoggedArguments::of(&self.replica.undecided()));
        self.reads.asked.retain_mut(|batch| {
            let (ReadWait::NextTick { now_ms } | ReadWait::Tick { now_ms }) = batch.wait else {
                return true;
            };
            let gets_tick = has_room && batch.wait == ReadWait::NextTick { now_ms };
            let waits = |it: &ProposalRequest| {
                it.meets_fresh_expiry(&state, now_ms) && (gets_tick || shares_key(it, &undecided))
            };
            ready.push((
                batch
                    .proposals
                    .extract_if(.., |it| !waits(&it.request))
                    .collect(),
                now_ms,
            ));
            batch.wait = match gets_tick {
                true => ReadWait::Tick { now_ms },
                false => ReadWait::Index(self.replica.end()),
            };
            needs_tick |= gets_tick && !batch.proposals.is_empty();
            !batch.proposals.is_empty()
        });
        drop((state, undecided));
        for (proposals, now_ms) in ready {
            self.run_reads(proposals, now_ms);
        }
        if needs_tick {
            let deadline = now + self.options.request_timeout_ns;
            self.reads.tick =
                self.proposal_batches
                    .open(Vec::new(), Refusals::default(), deadline, None);
            self.gap_ends_at = Some(now);
        }
    }

    pub(super) fn has_unsent_tick(&self) -> bool {
        self.proposal_batches
            .get(self.reads.tick)
            .is_some_and(|it| it.times_sent == 0)
    }

    /// Whether the state has databases. A new group's leader can confirm a read before its first
    /// entry, which makes them, is decided.
    fn has_begun(&self) -> bool {
        self.shared.state.read().keyspace.databases() > 0
    }

    /// Runs reads on the current state; scripts run on a separate thread.
    fn run_reads(&mut self, mut proposals: Vec<Box<Proposal>>, now_ms: i64) {
        let is_for_worker = |proposal: &mut Box<Proposal>| {
            proposal.request.runs_script && proposal.request.only_reads()
        };
        let aside = proposals.extract_if(.., is_for_worker).collect();
        let group = self.options.group;
        self.shared.run_read_scripts(group, now_ms, aside);
        answer_without_log(
            &self.shared,
            group,
            now_ms,
            &mut proposals,
            &Refusals::default(),
        );
        self.answered.append(&mut proposals);
    }
}

fn shares_key(request: &ProposalRequest, logged: &LoggedArguments) -> bool {
    request.has_command(|command, _, args| logged.has_key_of(&command, args))
}
