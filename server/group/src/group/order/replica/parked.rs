//! The requests that wait within a member and are not logged.

use std::collections::VecDeque;

use bailiwick_replication::LogIndex;
use bailiwick_replication::consensus::Replica;

use crate::proposal::Proposal;

/// Requests of clients that are not logged.
#[derive(Default)]
pub(crate) struct Parked {
    pub(crate) waiting: VecDeque<(u64, Box<Proposal>)>,
    pub(crate) reads: Reads,
}

impl Parked {
    /// Takes the requests that can be turned away.
    pub(crate) fn take_turned_away(&mut self) -> Vec<Box<Proposal>> {
        let mut taken = Vec::new();
        for (deadline, proposal) in std::mem::take(&mut self.waiting) {
            match proposal.request.may_be_turned_away() {
                true => taken.push(proposal),
                false => self.waiting.push_back((deadline, proposal)),
            }
        }
        self.reads.take_turned_away(&mut taken);
        taken
    }
}

/// Reads that share one question.
pub(crate) struct ReadBatch {
    pub(crate) token: u64,
    pub(crate) proposals: Vec<Box<Proposal>>,
    pub(crate) deadline: u64,
    /// The leader's answer: the index that has to be applied.
    pub(crate) index: Option<LogIndex>,
    /// The group's time at which they run, once they have met a key that has only just expired.
    pub(crate) time_ms: Option<i64>,
}

/// All waiting reads.
#[derive(Default)]
pub(crate) struct Reads {
    pub(crate) new: Vec<Box<Proposal>>,
    pub(crate) new_deadline: u64,
    pub(crate) asked: Vec<ReadBatch>,
    last_token: u64,
}

impl Reads {
    /// Creates an empty set. Tokens count up from `last_token`; those of an earlier incarnation
    /// must not be reused.
    pub(crate) fn new(last_token: u64) -> Self {
        Self {
            last_token,
            ..Self::default()
        }
    }

    /// A token that no other read has.
    pub(crate) fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    /// Whether there are no waiting reads.
    pub(crate) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.asked.is_empty()
    }

    /// Takes the reads that can be turned away. The leader's answers for them will be ignored.
    pub(crate) fn take_turned_away(&mut self, taken: &mut Vec<Box<Proposal>>) {
        let asked = self.asked.iter_mut().map(|asked| &mut asked.proposals);
        for proposals in asked.chain([&mut self.new]) {
            taken
                .extend(proposals.extract_if(.., |proposal| proposal.request.may_be_turned_away()));
        }
    }

    /// Takes all of them.
    pub(crate) fn take_all(&mut self, replica: &mut Replica) -> Vec<Box<Proposal>> {
        let mut all = std::mem::take(&mut self.new);
        for mut asked in std::mem::take(&mut self.asked) {
            replica.forget_read(asked.token);
            all.append(&mut asked.proposals);
        }
        all
    }

    /// Takes the reads that were not answered in time.
    pub(crate) fn take_late(&mut self, now: u64, replica: &mut Replica) -> Vec<Vec<Box<Proposal>>> {
        let mut late = Vec::new();
        self.asked.retain_mut(|asked| {
            if now < asked.deadline {
                return true;
            }
            replica.forget_read(asked.token);
            late.push(std::mem::take(&mut asked.proposals));
            false
        });
        late
    }
}
