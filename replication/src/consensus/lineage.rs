//! Lineage: checks whether two logs are parts of the same one.
//!
//! Consensus relies on members to keep what they accepted. A disk may lose the last of it: after a
//! power cut, unless every write is synced, or because an older copy of the directory was put in
//! its place. Then most members may go on without entries that another one has applied. These
//! entries are lost, but the damage must end there: *no member joins the others with a decided
//! entry that they do not have*.
//!
//! Entries are unique, and each was proposed behind one particular log. So two logs are equal up to
//! an index if both have the same entry there ([`Mark`]), and a single comparison is enough, at the
//! last entry that the joining member considers decided. It is made wherever logs are merged:
//!
//! * With its promise a member sends the marks of its own last decided entry and of the
//!   candidate's. The candidate waits for a majority, finds out whose log will be continued, and
//!   counts a member only if that log contains its decided entries. If that log has been trimmed
//!   beyond the candidate's last decided entry, there is nothing to compare, and the candidate
//!   catches up instead of continuing it.
//! * A member that catches up is sent the mark of the entry behind which it asked, and the round in
//!   which the source accepted its log. It takes neither entries nor a checkpoint from an older log
//!   that differs from its own.
//! * A member takes over the round of another log only if that log has its last decided entry, or
//!   if its decided entries come from that round or a later one. Otherwise entries that the group
//!   has lost would outrank those that replaced them.
//!
//! A member whose log is wrong discards everything and begins anew ([`Replica::contradiction`]). It
//! is still a member, so it has to make up for votes that it does not remember (`healing`).
//!
//! If disks forget nothing, these checks never find anything: they verify the safety of consensus.
//!
//! Members without `Feature::LOG_LINEAGE` send no marks, and are trusted.

use std::collections::BTreeMap;

use bailiwick_ids::Mark;
use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::Message as CrateMessage;
use omnipaxos::messages::sequence_paxos::{PaxosMessage, PaxosMsg, Promise};
use omnipaxos::storage::SnapshotType;

use super::Replica;
use super::engine::Engine;
use super::entry::LogSlot;
use super::injected_bug::{self, InjectedBug};
use super::mark::{Marks, Origin};
use super::message::Message;
use crate::link::Class;
use crate::{ConfigurationId, Feature, LogIndex, NodeId};

/// Election periods for which a candidate waits for the remaining votes if logs differ. A lease, a
/// long round trip or a short stall must not decide which log is discarded.
const DOUBT_PERIODS: u64 = 12;

/// A contradiction between a member's log and the group's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contradiction {
    /// Decided index of this member's log.
    pub decided: LogIndex,
    /// The member whose log differs.
    pub with: NodeId,
    /// The round of the log that counts.
    pub(super) round: Ballot,
}

/// A promise that waits for those of enough other members.
#[derive(Debug)]
pub(super) struct Vote {
    promise: Promise<LogSlot>,
    marks: Marks,
}

impl Vote {
    fn rank(&self) -> (Ballot, u64) {
        (self.promise.n_accepted, self.promise.accepted_idx as u64)
    }

    /// Whether the member no longer has the candidate's last decided entry. Its promise may still
    /// carry all later entries: the log can be trimmed between making and sending it.
    fn is_beyond_comparison(&self) -> bool {
        let Marks { index, theirs, .. } = self.marks;
        theirs == Mark::Unknown && 0 < index && index < self.promise.decided_idx as u64
    }
}

/// Outcome of the votes so far.
struct Choice {
    /// Member whose log would be continued; `None` for this node.
    best: Option<NodeId>,
    /// The round in which that log was accepted.
    round: Ballot,
    /// Members whose decided entries differ from that log.
    wrong: Vec<NodeId>,
    /// A member to catch up with first. Either its log would be continued but cannot be compared
    /// with this one. Or it has more decided entries than that log, although they come from its
    /// round or a later one: the members of that round have lost the end of the log.
    ahead: Option<NodeId>,
    /// True if that log contains this node's decided entries.
    is_own_right: bool,
    /// Number of members that have this node's decided entries, this one included.
    with_own: usize,
}

/// Promises in the ballot in which this node wants to lead.
pub(super) type Votes = BTreeMap<NodeId, Vote>;

impl Replica {
    /// Set if this member's log can no longer be a part of the group's. The member then takes no
    /// part, and has to be reopened with the record of [`Replica::record_anew`], without log and
    /// state.
    #[must_use]
    pub fn contradiction(&self) -> Option<Contradiction> {
        self.contradiction
    }

    /// The record that replaces everything this member has stored of the group.
    #[must_use]
    pub fn record_anew(&self) -> Vec<u8> {
        let round = self.contradiction.map(|it| it.round);
        self.log.lock().meta.anew(round).encode()
    }

    /// Notes that this log differs from one that counts, which was accepted in this round.
    pub(super) fn contradict(&mut self, with: NodeId, round: Ballot) {
        if injected_bug::is_on(InjectedBug::NoLineage) || self.contradiction.is_some() {
            return;
        }
        let decided = LogIndex(self.log.lock().decided());
        self.stop_engine();
        self.catch_up = None;
        self.healing = None;
        self.contradiction = Some(Contradiction {
            decided,
            with,
            round,
        });
    }

    /// Whether this log contains the last entry that a candidate considers decided. If not, neither
    /// has to catch up with the other: one of them is wrong, and the votes will show which.
    pub(super) fn goes_with(&self, candidate: NodeId) -> bool {
        let prepared = self.peers.get(&candidate).map(|peer| peer.prepared);
        let log = self.log.lock();
        prepared.is_none_or(|(index, mark)| !log.mark_at(index).contradicts(mark))
    }

    /// The marks to send with a promise to another member.
    pub(super) fn marks_for(&self, to: NodeId, promise: &Promise<LogSlot>) -> Marks {
        if !self.knows(to, Feature::LOG_LINEAGE) {
            return Marks::default();
        }
        let (index, _) = self
            .peers
            .get(&to)
            .map_or_else(Default::default, |peer| peer.prepared);
        let log = self.log.lock();
        Marks {
            own: log.mark_at(promise.decided_idx as u64),
            index,
            theirs: log.mark_at(index),
            lineage: log.lineage(),
        }
    }

    /// Weighs another member's promise. The crate sees it only once its log is known to agree with
    /// the one that is continued.
    pub(super) fn weigh(&mut self, from: NodeId, promise: Promise<LogSlot>, marks: Marks) {
        let Engine::Paxos(instance) = &self.engine else {
            return;
        };
        let (own, me) = (instance.get_promise(), instance.get_pid());
        let leader = instance.get_current_leader();
        if promise.n != own || leader.is_none_or(|(leader, _)| leader != me) {
            return;
        }
        if leader == Some((me, false)) {
            if self.votes.values().any(|vote| vote.promise.n != own) {
                self.votes.clear();
                self.doubted_at = None;
            }
            self.votes.insert(from, Vote { promise, marks });
            return self.choose_log();
        }
        let index = promise.decided_idx as u64;
        if self.log.lock().mark_at(index).contradicts(marks.own) {
            return self.reject(from, index, marks.own, own);
        }
        self.count(from, promise, Some(own));
    }

    /// Chooses the log to continue: of a majority, the one that was accepted in the latest round,
    /// and the longest of several. Members whose decided entries differ do not count.
    ///
    /// An exception is made if most members have decided something else: then rounds mean nothing,
    /// as ballots were forgotten, too. So if any member differs, the remaining ones are waited for,
    /// but not for long.
    pub(super) fn choose_log(&mut self) {
        if self.votes.len() + 1 < self.majority() {
            return;
        }
        let choice = self.choice();
        if let Some(ahead) = choice.ahead {
            return self.fall_behind(ahead);
        }
        if !choice.wrong.is_empty() || !choice.is_own_right {
            let since = *self.doubted_at.get_or_insert(self.ticks);
            let is_patient = self.ticks < since + DOUBT_PERIODS * self.election_ticks();
            if self.votes.len() < self.others().len() && is_patient {
                return;
            }
        }
        self.doubted_at = None;
        let Choice {
            best,
            round,
            wrong,
            is_own_right,
            with_own,
            ahead: _,
        } = choice;
        let majority = self.majority();
        match best {
            Some(best) if !is_own_right && with_own >= majority => {
                if let Some(vote) = self.votes.remove(&best) {
                    let round = self.log.lock().meta.accepted_round.unwrap_or_default();
                    self.reject(best, vote.promise.decided_idx as u64, vote.marks.own, round);
                }
                return self.choose_log();
            }
            Some(best) if !is_own_right => return self.contradict(best, round),
            _ if wrong.len() >= majority => {
                let votes = wrong.iter().filter_map(|node| self.votes.get(node));
                let round = votes.map(|vote| vote.promise.n_accepted).max();
                return self.contradict(wrong[0], round.unwrap_or_default());
            }
            _ => {}
        }
        for node in wrong {
            if let Some(vote) = self.votes.remove(&node) {
                self.reject(node, vote.promise.decided_idx as u64, vote.marks.own, round);
            }
        }
        if self.votes.len() + 1 < self.majority() {
            return;
        }
        let mut votes = std::mem::take(&mut self.votes);
        // The crate takes the log of the first member that has more than all before it.
        if let Some((node, vote)) = best.and_then(|best| votes.remove_entry(&best)) {
            let round = vote.promise.n_accepted;
            self.hand_over(node, vote.promise, round);
        }
        for (node, vote) in votes {
            self.count(node, vote.promise, None);
        }
    }

    /// Determines which log the votes so far lead to, and which members contradict it.
    fn choice(&self) -> Choice {
        let log = self.log.lock();
        let own_round = log.meta.accepted_round.unwrap_or_default();
        let best = self.votes.iter().max_by_key(|(_, vote)| vote.rank());
        // A longer log from the same round holds all of a shorter one.
        let holds_all =
            |vote: &Vote| vote.rank().1 < log.decided() && vote.promise.n_accepted <= log.lineage();
        let best =
            best.filter(|(_, vote)| vote.rank() > (own_round, log.end()) && !holds_all(vote));
        let (round, end) = best.map_or((own_round, log.end()), |(_, vote)| vote.rank());
        let is_ahead =
            |vote: &Vote| vote.promise.decided_idx as u64 > end && vote.marks.lineage >= round;
        let goes_with_own = |marks: &Marks| !log.mark_at(marks.index).contradicts(marks.theirs);
        let is_wrong = |Vote { promise, marks }: &Vote| {
            let index = promise.decided_idx as u64;
            let chosen = best
                .filter(|_| index > log.decided())
                .and_then(|(_, best)| mark_in(&best.promise, index));
            let chosen = chosen.unwrap_or_else(|| log.mark_at(index));
            chosen.contradicts(marks.own)
        };
        let ahead = best
            .filter(|(_, vote)| vote.is_beyond_comparison())
            .or_else(|| self.votes.iter().find(|(_, vote)| is_ahead(vote)));
        let wrong = self.votes.iter().filter(|(_, vote)| is_wrong(vote));
        let with_own = (self.votes.values())
            .filter(|it| goes_with_own(&it.marks) && !it.is_beyond_comparison());
        Choice {
            best: best.map(|(node, _)| *node),
            round,
            ahead: ahead.map(|(node, _)| *node),
            wrong: wrong.map(|(node, _)| *node).collect(),
            is_own_right: best.is_none_or(|(_, vote)| goes_with_own(&vote.marks)),
            with_own: with_own.count() + 1,
        }
    }

    /// Hands over the promise of a member whose log is not the one that is continued. Whatever it
    /// has accepted behind its last decided entry is sent to it again: the crate would assume that
    /// logs of the same round are equal, but after a disk has forgotten a ballot two rounds may
    /// share it. `leads` is the ballot, once this node leads in it.
    fn count(&mut self, from: NodeId, mut promise: Promise<LogSlot>, leads: Option<Ballot>) {
        promise.accepted_idx = promise.decided_idx;
        promise.log_sync = None;
        self.hand_over(from, promise, leads.unwrap_or_default());
    }

    /// Hands a promise to the crate, as one of a log that was accepted in this round.
    fn hand_over(&mut self, from: NodeId, mut promise: Promise<LogSlot>, round: Ballot) {
        let Some(number) = self.number_of(from) else {
            return;
        };
        promise.n_accepted = round;
        if let Engine::Paxos(instance) = &mut self.engine {
            instance.handle_incoming(CrateMessage::SequencePaxos(PaxosMessage {
                from: number,
                to: instance.get_pid(),
                msg: PaxosMsg::Promise(promise),
            }));
        }
    }

    /// Tells a member that the log that counts does not contain its decided entries.
    fn reject(&mut self, node: NodeId, index: u64, mark: Mark, round: Ballot) {
        if self.knows(node, Feature::LOG_LINEAGE) {
            let index = LogIndex(index);
            let message = Message::Contradicted { round, index, mark };
            self.push(node, Class::Ordered, &message);
        }
    }

    /// Handles the news that a leader, or a candidate with a majority, does not have this node's
    /// decided entries.
    pub(super) fn hear_contradiction(
        &mut self,
        from: NodeId,
        round: Ballot,
        index: LogIndex,
        mark: Mark,
    ) {
        // The message may be late, when this log has been replaced already.
        let is_present = {
            let log = self.log.lock();
            index.0 <= log.decided() && log.mark_at(index.0) == mark
        };
        if is_present {
            self.contradict(from, round);
        }
    }

    /// The origin of this log, for a node that fetches behind an entry.
    pub(super) fn origin(&self, to: NodeId, index: u64) -> Option<Origin> {
        let log = self.log.lock();
        self.knows(to, Feature::LOG_LINEAGE).then(|| Origin {
            round: log.lineage(),
            mark: log.mark_at(index),
        })
    }

    /// Whether the group has lost the entry behind which this node fetches, and which has the given
    /// mark here: the source lacks it, although it has accepted a log in a later round, which holds
    /// all that earlier rounds have decided.
    pub(super) fn has_lost_entries(&self, origin: Origin, mark: Mark) -> bool {
        let source_round = self.log.lock().meta.source_round;
        origin.mark == Mark::Absent
            && matches!(mark, Mark::Entry(_))
            && source_round.is_some_and(|round| round < origin.round)
    }

    /// Whether this node has applied more than the source has decided, without coming to the Seal
    /// that began the source's configuration: the group has lost entries that were fetched here.
    /// The first configuration begins without a Seal.
    pub(super) fn lacks_seal_of(
        &self,
        configuration: ConfigurationId,
        [behind, decided]: [LogIndex; 2],
    ) -> bool {
        let is_later = configuration.0 > self.configuration_id().0.max(1);
        is_later && behind > decided && self.applied >= behind.0
    }

    /// Whether this log is newer than the source's and differs from it, so that the source's
    /// decided entries must not be taken: the source may be the one that is wrong.
    pub(super) fn is_newer_than(
        &self,
        origin: Origin,
        marks_by_index: impl IntoIterator<Item = (u64, Mark)>,
    ) -> bool {
        let log = self.log.lock();
        let differs = |(index, mark)| log.mark_at(index).contradicts(mark);
        log.meta.accepted_round > Some(origin.round) && marks_by_index.into_iter().any(differs)
    }
}

/// The mark at an index of the log that comes with a promise; `None` if that part is not included.
fn mark_in(promise: &Promise<LogSlot>, index: u64) -> Option<Mark> {
    let sync = promise.log_sync.as_ref()?;
    let behind = sync.sync_idx as u64;
    if index > behind {
        let found = sync.suffix.get((index - behind - 1) as usize);
        return Some(found.map_or(Mark::Absent, |LogSlot(entry)| Mark::of(entry)));
    }
    let Some(SnapshotType::Complete(prefix) | SnapshotType::Delta(prefix)) = &sync.decided_snapshot
    else {
        return None;
    };
    let first = behind + 1 - prefix.tail.len() as u64;
    let at = index.checked_sub(first)?;
    let LogSlot(entry) = prefix.tail.get(at as usize)?;
    Some(Mark::of(entry))
}
