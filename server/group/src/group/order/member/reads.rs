//! Reads that need no log entry, but have to see everything acknowledged before them.
//!
//! All reads that wait at one moment share one question to the leader. The answer is an index; when
//! this node has applied it, the reads run.

use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::Member;
use crate::group::order::replica::parked::ReadBatch;
use crate::group::write::refusal::Refusals;
use crate::group::write::replies::answer_without_log;
use crate::proposal::Proposal;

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
            self.advance_expiring_reads(now);
            return;
        }
        let token = self.reads.next_token();
        self.reads.asked.push(ReadBatch {
            token,
            proposals,
            deadline: self.reads.new_deadline,
            index: None,
            time_ms: None,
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
                asked.index = Some(index);
            }
        }
        self.show_copies();
        let applied = self.replica.applied();
        let may_run = |index| index <= applied || injected_bug::is_on(InjectedBug::ReadsDoNotWait);
        let is_due =
            |asked: &ReadBatch| asked.time_ms.is_none() && asked.index.is_some_and(may_run);
        while let Some(at) = self.reads.asked.iter().position(is_due)
            && self.has_begun()
        {
            let asked = self.reads.asked.swap_remove(at);
            self.run_unless_expiring(asked.proposals, asked.deadline, now);
        }
        self.advance_expiring_reads(now);
    }

    /// Whether the state has databases. A new group's leader can confirm a read before its first
    /// entry, which makes them, is decided.
    fn has_begun(&self) -> bool {
        self.shared.state.read().keyspace.databases() > 0
    }

    /// Runs reads on the current state; scripts run on a separate thread.
    pub(super) fn run_reads(&mut self, mut proposals: Vec<Box<Proposal>>, now_ms: i64) {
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
