//! Linearizable reads: finding the index that a read has to wait for.
//!
//! A read is identified by a token that its owner chose. The leader answers it at once while the
//! lease holds; otherwise it waits for a *round*, in which a majority confirms that it knows no
//! higher ballot. Another member sends it to the leader, repeatedly, as asking twice does no harm.

use std::collections::{BTreeMap, BTreeSet};

use omnipaxos::ballot_leader_election::Ballot;

use super::engine::Engine;
use super::injected_bug::{self, InjectedBug};
use super::message::Message;
use super::{RETRY_TICKS, Replica};
use crate::link::Class;
use crate::{LogIndex, NodeId};

/// A read: the member that asked (`None` for this node) and its token.
pub(crate) type Waiting = (Option<NodeId>, u64);

/// A round of confirmations.
#[derive(Debug)]
struct Round {
    number: u64,
    index: u64,
    /// Members that have confirmed, by the crate's numbers.
    confirmed: BTreeSet<u64>,
    /// Reads that wait for the round.
    waiting: Vec<Waiting>,
}

/// Reads that are not answered yet.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// This node's own reads that no leader has answered, with the time of the last request.
    asked: BTreeMap<u64, u64>,
    /// Reads that wait for the next round on the leader.
    queued: Vec<Waiting>,
    round: Option<Round>,
    last_round: u64,
    answered: Vec<(u64, LogIndex)>,
}

impl Reads {
    /// Whether no read waits for an answer.
    pub(crate) fn is_empty(&self) -> bool {
        self.asked.is_empty() && self.queued.is_empty() && self.round.is_none()
    }

    /// Adds a read of this node, to be sent to the leader.
    pub(crate) fn ask(&mut self, token: u64) {
        self.asked.insert(token, 0);
    }

    /// This node's reads that were never requested, or not since `before`; they count as requested
    /// now.
    pub(crate) fn due(&mut self, now: u64, before: u64) -> Vec<u64> {
        let mut due = Vec::new();
        for (token, at) in &mut self.asked {
            if *at == 0 || *at < before {
                *at = now.max(1);
                due.push(*token);
            }
        }
        due
    }

    /// Marks all reads of this node to be requested again, as the leader may have changed.
    pub(crate) fn ask_again(&mut self) {
        self.asked.values_mut().for_each(|at| *at = 0);
    }

    /// Notes the answer to a read.
    pub(crate) fn answer(&mut self, token: u64, index: LogIndex) {
        if self.asked.remove(&token).is_some() {
            self.answered.push((token, index));
        }
    }

    /// Takes the answers since the last call.
    pub(crate) fn take_answered(&mut self) -> Vec<(u64, LogIndex)> {
        std::mem::take(&mut self.answered)
    }

    /// Forgets a read of this node.
    pub(crate) fn forget(&mut self, token: u64) {
        self.asked.remove(&token);
    }

    /// Queues a read for the next round.
    pub(crate) fn queue(&mut self, of: Option<NodeId>, token: u64) {
        if !self.queued.contains(&(of, token)) {
            self.queued.push((of, token));
        }
    }

    /// Begins a round if reads wait and none is under way, and returns its number.
    pub(crate) fn begin_round(&mut self, index: u64) -> Option<u64> {
        if self.round.is_some() || self.queued.is_empty() {
            return None;
        }
        self.last_round += 1;
        self.round = Some(Round {
            number: self.last_round,
            index,
            confirmed: BTreeSet::new(),
            waiting: std::mem::take(&mut self.queued),
        });
        Some(self.last_round)
    }

    /// Number of the round under way.
    pub(crate) fn round(&self) -> Option<u64> {
        self.round.as_ref().map(|round| round.number)
    }

    /// Notes that a member has confirmed. Once `majority - 1` others have, returns the round's
    /// reads and their index.
    pub(crate) fn confirm(
        &mut self,
        number: u64,
        member: u64,
        majority: usize,
    ) -> Option<(LogIndex, Vec<Waiting>)> {
        let round = self.round.as_mut().filter(|round| round.number == number)?;
        round.confirmed.insert(member);
        if round.confirmed.len() + 1 < majority {
            return None;
        }
        let round = self.round.take()?;
        Some((LogIndex(round.index), round.waiting))
    }

    /// Ends the leader's part: other members repeat their reads themselves, and this node's own are
    /// requested again.
    pub(crate) fn depose(&mut self) {
        self.round = None;
        self.queued.clear();
        self.ask_again();
    }
}

impl Replica {
    /// Asks which index must be applied before a read may be answered; [`Replica::take_reads`]
    /// returns the answer. The token must be new.
    pub fn read(&mut self, token: u64, now: u64) {
        self.stir();
        self.reads.ask(token);
        self.ask_reads(now);
    }

    /// Forgets a read.
    pub fn forget_read(&mut self, token: u64) {
        self.reads.forget(token);
    }

    /// Takes the reads that may be answered once their index is applied.
    pub fn take_reads(&mut self) -> Vec<(u64, LogIndex)> {
        self.reads.take_answered()
    }

    /// Answers this node's waiting reads, or sends them to the leader.
    pub(super) fn ask_reads(&mut self, now: u64) {
        let before = now.saturating_sub(self.retry_ticks() * self.options.timing.tick_ns);
        if self.is_leader() {
            for token in self.reads.due(now, before) {
                self.read_as_leader(None, token, now);
            }
            return;
        }
        if let Some(leader) = self
            .leader()
            .filter(|&node| node != self.options.member.node)
        {
            for token in self.reads.due(now, before) {
                self.push(leader, Class::Ordered, &Message::ReadRequest { token });
            }
        }
    }

    /// Handles a read on the leader, from another member or from this node.
    pub(super) fn read_as_leader(&mut self, of: Option<NodeId>, token: u64, now: u64) {
        if let Some(node) = of {
            // It has to write what it lacks before it can answer its clients.
            self.hurry_entries(node);
        }
        let decided = self.log.lock().decided();
        let is_ready = match self.epoch {
            _ if self.sealing.is_some() => false,
            // Until it is applied, the log of earlier leaders may hide the end of this configuration.
            Some(epoch) => {
                self.applied >= epoch.barrier || injected_bug::is_on(InjectedBug::NoBarrier)
            }
            None => matches!(self.engine, Engine::Solo),
        };
        if !is_ready {
            // The read is requested again when something has changed, or after a while.
            return;
        }
        let holds_lease = match self.engine {
            Engine::Solo => true,
            _ => self.reads_under_lease && self.lease.until(self.majority()) > now,
        };
        if holds_lease || injected_bug::is_on(InjectedBug::NoConfirmation) {
            self.answer_read(of, token, LogIndex(decided));
            return;
        }
        self.reads.queue(of, token);
        self.begin_round(decided);
    }

    pub(super) fn repeat_round(&mut self) {
        if let (Some(epoch), Some(round)) = (self.epoch, self.reads.round())
            && self.ticks.is_multiple_of(RETRY_TICKS / 4)
        {
            self.ask_confirmation(epoch.ballot, round);
        }
    }

    pub(super) fn finish_round(&mut self, round: u64, member: u64) {
        let majority = self.majority();
        let Some((index, reads)) = self.reads.confirm(round, member, majority) else {
            return;
        };
        for (of, token) in reads {
            self.answer_read(of, token, index);
        }
        let decided = self.log.lock().decided();
        self.begin_round(decided);
    }

    fn begin_round(&mut self, decided: u64) {
        let Some(epoch) = self.epoch else {
            return;
        };
        if let Some(round) = self.reads.begin_round(decided) {
            self.ask_confirmation(epoch.ballot, round);
        }
    }

    fn ask_confirmation(&mut self, ballot: Ballot, round: u64) {
        for node in self.others() {
            self.push(
                node,
                Class::Urgent,
                &Message::ConfirmRequest { ballot, round },
            );
        }
    }

    pub(super) fn answer_read(&mut self, of: Option<NodeId>, token: u64, index: LogIndex) {
        match of {
            None => self.reads.answer(token, index),
            Some(node) => self.push(node, Class::Ordered, &Message::ReadReply { token, index }),
        }
    }
}
