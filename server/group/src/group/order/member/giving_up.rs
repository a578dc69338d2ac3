//! The errors for clients that the group cannot answer in time.

use bailiwick_state_machine::commands::CommandError;

use super::Member;
use crate::proposal::{Proposal, withdraw_abandoned};

impl Member {
    /// Answers requests that have waited for too long.
    pub(super) fn give_up(&mut self, now: u64) {
        let newest_deadline = now + self.options.request_timeout_ns;
        withdraw_abandoned(&mut self.waiting, newest_deadline, &mut self.answered);
        let now = self.timeout_clock(now);
        let late = self
            .proposal_batches
            .take_if(|_, proposal_batch| now >= proposal_batch.deadline);
        for proposal_batch in late {
            if proposal_batch.times_sent == 0 {
                self.fail_for_want_of_leader(proposal_batch.proposals);
            } else {
                self.fail_all(proposal_batch.proposals, &CommandError::UNCERTAIN);
            }
        }
        while self.waiting.front().is_some_and(|(until, _)| now >= *until) {
            if let Some((_, proposal)) = self.waiting.pop_front() {
                self.fail_for_want_of_leader(vec![proposal]);
            }
        }
        for proposals in self.reads.take_late(now, &mut self.replica) {
            self.fail_for_want_of_leader(proposals);
        }
    }

    /// The time by which requests are late. It lags while messages queue on a link to a member.
    pub(super) fn timeout_clock(&self, now: u64) -> u64 {
        now.saturating_sub(self.replica.members_allowance_ns())
    }

    pub(super) fn fail_for_want_of_leader(&mut self, proposals: Vec<Box<Proposal>>) {
        for proposal in proposals {
            let error = self.no_leader(&proposal);
            self.fail_all(vec![proposal], &error);
        }
    }

    pub(super) fn fail_all(&mut self, mut proposals: Vec<Box<Proposal>>, error: &CommandError) {
        for proposal in &mut proposals {
            proposal.fail(error);
        }
        self.answered.append(&mut proposals);
    }

    fn no_leader(&self, proposal: &Proposal) -> CommandError {
        let (group, configuration) = (self.describe_owner(proposal), self.replica.configuration());
        let own = self.replica.member();
        if self.is_held_up_by_disks() || self.lacks_writable_majority() {
            return CommandError::composed(format!(
                "CLUSTERDOWN {group} cannot answer because the disks of too many of its {} members \
                 are full. Nothing was done; make room there",
                configuration.members.len()
            ));
        }
        if self.replica.is_stalled() || self.disk_room.is_awaited {
            let condition = match self.replica.is_stalled() {
                true => "does not respond",
                false => "is full until a checkpoint has been written",
            };
            return CommandError::composed(format!(
                "CLUSTERDOWN {group} cannot answer because the disk of node {} {condition}. \
                 Nothing was done",
                own.node
            ));
        }
        if configuration.members.contains(&own) {
            return CommandError::composed(format!(
                "CLUSTERDOWN {group} has no leader that this node can reach: a majority of its {} \
                 members must be up and connected. Nothing was done",
                configuration.members.len()
            ));
        }
        CommandError::composed(format!(
            "CLUSTERDOWN {group} has no member on node {}. Nothing was done; connect to a member",
            own.node
        ))
    }

    /// Names the group and the prefix of a proposal's first key, for people.
    fn describe_owner(&self, proposal: &Proposal) -> String {
        let name = self.shared.name();
        let state = self.shared.state.read();
        let prefix = proposal
            .request
            .first_key()
            .and_then(|key| state.authority.owner_of(key));
        match prefix {
            _ if name.is_empty() => "The group of the keys".to_owned(),
            Some((prefix, _)) => {
                let prefix = prefix.escape_ascii();
                format!("Group '{name}', which owns prefix '{prefix}',")
            }
            None => format!("Group '{name}'"),
        }
    }
}
