//! Healing: how a member that has lost a part of its log becomes a full member again.
//!
//! It may have voted for entries that it no longer has, and nobody can tell which. If it voted
//! again as if it had never had them, a majority could form that does not know them. So it *owes* a
//! log: it takes no part until it has adopted one that holds everything it can have voted for.
//!
//! A loss is found in two ways:
//! * *The others know what it confirmed.* When a session with a member begins, each of them tells
//!   it how much decided log it had on disk, and the highest ballot that it promised. If its disk
//!   has less, it has forgotten something.
//! * A member that contradicted its group ([`super::lineage`]) has discarded its log.
//!
//! It adopts another member's log, undecided entries included. The log of a member that accepted it
//! in round *r* holds everything that was chosen before *r*. So:
//! * if the round of the log that counts is known, any log that was accepted in that round or later
//!   will do;
//! * otherwise the member asks so many others that every majority it can have been part of includes
//!   another one of them, and takes the log with the latest round, or the longest of several.
//!
//! There may be too few others. If every write is synced, the member waits for them: an old copy
//! has been put in the directory's place, and going on would lose acknowledged writes. Otherwise a
//! power cut may cost the last writes anyway, so after [a
//! timeout](super::Options::healing_timeout_ns) it goes on with the best log it has found, which it
//! has adopted in the meantime.

use std::collections::BTreeMap;

use omnipaxos::ballot_leader_election::Ballot;

use super::catch_up::STEP_BYTES;
use super::injected_bug::{self, InjectedBug};
use super::mark::Tail;
use super::message::Message;
use super::{Replica, STATUS_TICKS};
use crate::link::Class;
use crate::{Feature, LogIndex, NodeId};

/// Ticks between two requests.
const ASK_TICKS: u64 = 4;
/// Ticks after which an answer is outdated.
const SILENCE_TICKS: u64 = 4 * STATUS_TICKS;

/// State of a member that makes up for forgotten votes.
#[derive(Debug, Default)]
pub(super) struct Healing {
    /// Tick at which healing began.
    began_at: u64,
    /// Logs of the others, without the entries, and the tick of each answer.
    tails: BTreeMap<NodeId, (Tail, u64)>,
    /// Member whose log is to be adopted.
    source: Option<NodeId>,
}

impl Replica {
    /// Whether this member has forgotten votes; it takes no part until it has made up for them.
    #[must_use]
    pub fn is_healing(&self) -> bool {
        self.healing.is_some()
    }

    /// Whether a message shows that its sender is healing. Such a member sends one every few ticks.
    #[must_use]
    pub fn is_healing_request(payload: &bytes::Bytes) -> bool {
        matches!(
            Message::decode(payload, [0, 0]),
            Ok(Message::AskTail { .. })
        )
    }

    /// Sets how long a member that has lost a part of its log waits for enough others before it
    /// goes on with those that are there.
    pub fn set_healing_timeout(&mut self, healing_timeout_ns: u64) {
        self.options.healing_timeout_ns = healing_timeout_ns;
    }

    /// Tells a member what this node knows of its log, in case it has forgotten it.
    pub(super) fn remind(&mut self, node: NodeId) {
        if !self.knows(node, Feature::LOG_LINEAGE) || self.number_of(node).is_none() {
            return;
        }
        let Some(peer) = self.peers.get(&node) else {
            return;
        };
        let decided = {
            let log = self.log.lock();
            let accepted = peer
                .accepted
                .filter(|(round, _)| log.meta.promise == Some(*round));
            let accepted = accepted.map_or(0, |(_, index)| index.min(log.decided()));
            LogIndex(accepted.max(peer.confirmed))
        };
        let promise = peer.vowed;
        if decided.0 > 0 || promise != Ballot::default() {
            self.push(node, Class::Ordered, &Message::Known { decided, promise });
        }
    }

    /// Compares this log with what another member remembers of it: the decided entries that were on
    /// disk here, and the ballot that was promised.
    pub(super) fn be_reminded(&mut self, decided: LogIndex, promise: Ballot) {
        if injected_bug::is_on(InjectedBug::TrustsItsDisk) {
            return;
        }
        let has_forgotten = {
            let log = self.log.lock();
            log.end() < decided.0 || log.meta.promise.unwrap_or_default() < promise
        };
        if !has_forgotten || self.contradiction.is_some() || self.is_shut_out() {
            return;
        }
        self.stop_engine();
        self.catch_up = None;
        self.log.lock().owe(promise);
        self.start_engine();
    }

    /// Begins to make up for forgotten votes, or goes on with it.
    pub(super) fn heal(&mut self) {
        let began_at = self.ticks;
        self.healing.get_or_insert_with(|| Healing {
            began_at,
            ..Healing::default()
        });
    }

    pub(super) fn tick_healing(&mut self) {
        let Some(healing) = &self.healing else {
            return;
        };
        if !self.ticks.is_multiple_of(ASK_TICKS) {
            return;
        }
        let (source, decided) = (healing.source, self.log.lock().decided());
        // A second answer with entries must not be requested while the first is on its way.
        let turns = 1 + self.longest_round_trip_ns() / (ASK_TICKS * self.options.timing.tick_ns);
        let wants_entries = (self.ticks / ASK_TICKS).is_multiple_of(turns);
        // Older members do not know the question.
        let others = self.others().into_iter();
        let askable = others.filter(|node| self.knows(*node, Feature::LOG_LINEAGE));
        for node in askable.collect::<Vec<_>>() {
            // Only one member has to send entries.
            let behind = if source == Some(node) && wants_entries {
                decided
            } else {
                u64::MAX
            };
            let behind = LogIndex(behind);
            self.push(node, Class::Ordered, &Message::AskTail { behind });
        }
    }

    /// Sends this node's log to a member that has lost a part of its own and knows it.
    pub(super) fn tell_tail(&mut self, to: NodeId, behind: LogIndex) {
        // A member that only catches up has more to come, and will report it.
        if let Some(peer) = self.peers.get_mut(&to) {
            (peer.confirmed, peer.accepted) = (0, None);
        }
        let tail = {
            let log = self.log.lock();
            let is_there = log.trimmed() <= behind.0 && behind.0 < log.end();
            let is_whole = is_there
                && (behind.0 >= log.decided()
                    || !log.is_heavy(
                        behind.0,
                        log.decided(),
                        STEP_BYTES + self.rejoin_allowance_bytes(),
                    ));
            Tail {
                round: log.meta.accepted_round.unwrap_or_default(),
                behind,
                mark: log.mark_at(behind.0),
                decided: LogIndex(log.decided()),
                end: LogIndex(log.end()),
                end_mark: log.mark_at(log.end()),
                entries: if is_whole {
                    log.read(behind.0..log.end())
                } else {
                    Vec::new()
                },
            }
        };
        if self.may_send(to, tail.entries.last()) {
            self.push(to, Class::Bulk, &Message::Tail(tail));
        }
    }

    /// Takes another member's log, and adopts it if it is the right one and no decided entry before
    /// it is missing.
    pub(super) fn take_tail(&mut self, from: NodeId, mut tail: Tail) {
        let (ticks, others) = (self.ticks, self.others().len());
        let missing = others + 1 - self.majority();
        let timeout = self.options.healing_timeout_ns / self.options.timing.tick_ns;
        let (own, decided, owed) = {
            let log = self.log.lock();
            let round = log.meta.accepted_round.unwrap_or_default();
            let owed = log.meta.owes.unwrap_or_default();
            ((round, LogIndex(log.end())), log.decided(), owed)
        };
        let is_far = self.rejoin_allowance_bytes() > 0;
        let Some(healing) = &mut self.healing else {
            return self.finish_catch_up(from, tail);
        };
        let entries = std::mem::take(&mut tail.entries);
        let has_other_source = healing.source.is_some_and(|source| source != from);
        match healing.tails.get_mut(&from) {
            // Any answer since the loss is valid. Under load, the newest would always outrank the
            // source's, whose entries take longer to arrive.
            Some((earlier, at))
                if is_far
                    && has_other_source
                    && earlier.round == tail.round
                    && earlier.end <= tail.end =>
            {
                *at = ticks
            }
            _ => drop(healing.tails.insert(from, (tail.clone(), ticks))),
        }
        healing
            .tails
            .retain(|_, (_, at)| ticks <= *at + SILENCE_TICKS);
        let tails = healing.tails.iter();
        let best = tails.max_by_key(|(_, (tail, _))| tail.rank());
        let Some((best, (best_tail, _))) = best else {
            return;
        };
        let is_over = ticks.saturating_sub(healing.began_at) > timeout;
        let is_enough = match owed == Ballot::default() {
            true => healing.tails.len() > missing || is_over,
            false => best_tail.round >= owed,
        };
        if owed != Ballot::default() && !is_enough {
            return;
        }
        if owed == Ballot::default() && own >= best_tail.rank() {
            if is_enough {
                self.log.lock().settle();
                self.finish_healing();
            }
            return;
        }
        // While waiting for more members, take what there is: the member that has it may be gone
        // later.
        healing.source = Some(*best);
        if *best != from || self.catch_up.is_some() {
            return;
        }
        if tail.behind.0 == u64::MAX && is_far {
            // At a distance, fetching never reaches the end of a growing log. Only an answer with entries does.
            return;
        }
        tail.entries = entries;
        if tail.decided.0 > decided && !(tail.behind.0 == decided && tail.is_whole()) {
            return self.fall_behind(from);
        }
        // The request was sent before something was fetched.
        if tail.behind.0 != decided {
            return;
        }
        if !self.log.lock().agrees_with(&tail) {
            if is_enough {
                self.contradict(from, tail.round);
            }
            return;
        }
        self.log.lock().adopt(&tail);
        if is_enough {
            self.log.lock().settle();
            self.finish_healing();
        }
    }

    /// The round of another member's log, if it was reported for this healing.
    pub(super) fn reported_round(&self, node: NodeId) -> Option<Ballot> {
        let (tail, _) = self.healing.as_ref()?.tails.get(&node)?;
        Some(tail.round)
    }

    /// Has everybody answer again after a checkpoint was fetched. A log that was reported before
    /// the checkpoint was made would seem to have lost the entries in it.
    pub(super) fn forget_tails(&mut self) {
        if let Some(healing) = &mut self.healing {
            healing.tails.clear();
        }
    }

    fn finish_healing(&mut self) {
        self.healing = None;
        self.start_engine();
    }
}
