//! Catching up: fetching decided entries from another node, outside of consensus.
//!
//! Decided entries never change, so they may come from any node, in any configuration, as long as
//! the entries that this log has accepted behind them are kept. Only a disk that has forgotten
//! something can break this, so the two logs are compared first (`lineage`). Each step is confirmed
//! by a request (`serving`): that bounds memory on both sides, and a slow fetcher slows down itself, not its
//! source.

use bailiwick_ids::Mark;
use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;

use super::Replica;
use super::engine::Engine;
use super::injected_bug::{self, InjectedBug};
use super::mark::{Origin, Tail};
use super::message::Message;
use crate::link::Class;
use crate::{ConfigurationId, LogIndex, NodeId};

/// Size of one step in bytes. Small in tests, so that there are many steps.
pub(super) const STEP_BYTES: usize = if cfg!(test) { 720 } else { 1 << 20 };

/// An entry is never divided. An answer of this many steps' size is taken from any node.
const LARGE_STEPS: usize = 4;

/// A fetch under way.
#[derive(Debug)]
pub(crate) struct CatchUp {
    /// Node that entries are fetched from.
    pub(crate) source: NodeId,
    /// Tick of the last request.
    asked_at: u64,
    /// Tick of the last answer, or of choosing the source.
    answered_at: u64,
    /// Entry behind which the last request asked; `None` once it is answered.
    asked: Option<LogIndex>,
    /// Checkpoint at the source, set if its log does not reach back far enough.
    checkpoint: Option<LogIndex>,
    /// The latest round in which an entry of that checkpoint can have been accepted, if known.
    checkpoint_round: Option<Ballot>,
    /// Decided index of the source in its last answer.
    decided: Option<LogIndex>,
}

impl CatchUp {
    /// Whether it is time to ask another node.
    fn is_silent(&self, ticks: u64, retry_ticks: u64) -> bool {
        self.checkpoint.is_none() && ticks >= self.answered_at + retry_ticks
    }

    /// Whether the source may have entries that this log lacks. A source whose disk was emptied
    /// answers, too.
    fn may_help(&self, here: LogIndex) -> bool {
        self.checkpoint.is_some() || self.decided.is_none_or(|there| there > here)
    }
}

/// Size of entries, in steps.
fn steps_of(entries: &[Bytes]) -> usize {
    entries.iter().map(Bytes::len).sum::<usize>() / STEP_BYTES
}

impl Replica {
    /// Decided index of the source, as last heard; `None` unless entries are being fetched and the
    /// source has answered.
    #[must_use]
    pub fn fetching(&self) -> Option<LogIndex> {
        let catch_up = self.catch_up.as_ref()?;
        catch_up.decided.filter(|_| catch_up.checkpoint.is_none())
    }

    /// The checkpoint that must be fetched before any entries, and the node that has it.
    pub fn wanted_checkpoint(&self) -> Option<(NodeId, LogIndex)> {
        let catch_up = self.catch_up.as_ref()?;
        Some((catch_up.source, catch_up.checkpoint?))
    }

    /// Continues behind a checkpoint that is on disk and loaded into the state machine. `mark` is
    /// the mark of its last entry.
    pub fn install_checkpoint(&mut self, index: LogIndex, mark: Mark) {
        if index.0 > self.log.lock().decided() {
            // The log must not change under a running instance of the crate.
            let is_running = !self.is_idle();
            self.stop_engine();
            self.log.lock().install_checkpoint(index.0, mark);
            let round_of = |it: &CatchUp| it.checkpoint_round.or(self.reported_round(it.source));
            if let Some(round) = self.catch_up.as_ref().and_then(round_of) {
                self.log.lock().set_source(round);
            }
            self.forget_tails();
            if is_running {
                self.start_engine();
            }
        }
        self.applied = self.applied.max(index.0);
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.checkpoint = None;
            catch_up.answered_at = self.ticks;
        }
        self.fetch();
    }

    /// Asks the source again after its checkpoint could not be fetched.
    pub fn checkpoint_failed(&mut self) {
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.checkpoint = None;
        }
        self.fetch();
    }

    /// Asks a node that is about to become a member to begin to fetch.
    pub fn invite(&mut self, node: NodeId) {
        self.push(node, Class::Ordered, &Message::Sealed);
    }

    /// Lets a node fetch entries only up to `last`; with zero, it is not answered at all.
    pub fn limit_fetches(&mut self, node: NodeId, last: Option<LogIndex>) {
        match last {
            Some(last) => self.fetch_limits.insert(node, last),
            None => self.fetch_limits.remove(&node),
        };
    }

    /// Leaves consensus until this node has caught up with `source`.
    pub fn fall_behind(&mut self, source: NodeId) {
        let (ticks, here) = (self.ticks, LogIndex(self.log.lock().decided()));
        let is_busy = |catch_up: &CatchUp| {
            let patience_ticks = self.retry_ticks() + self.allowance_ticks(catch_up.source);
            !catch_up.is_silent(ticks, patience_ticks) && catch_up.may_help(here)
        };
        let is_busy = self.catch_up.as_ref().is_some_and(is_busy);
        let is_out = self.is_shut_out() || self.contradiction.is_some();
        if is_busy || is_out || matches!(self.engine, Engine::Solo) {
            return;
        }
        self.stop_engine();
        self.catch_up = Some(CatchUp {
            source,
            asked_at: ticks,
            answered_at: ticks,
            asked: None,
            checkpoint: None,
            checkpoint_round: None,
            decided: None,
        });
        self.fetch();
    }

    fn fetch(&mut self) {
        let ticks = self.ticks;
        let Some(catch_up) = &mut self.catch_up else {
            return;
        };
        catch_up.asked_at = ticks;
        let source = catch_up.source;
        // There is no room for more until the disk has taken what is here already.
        if self.is_overfull() {
            return;
        }
        let behind = LogIndex(self.log.lock().decided());
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.asked = Some(behind);
        }
        let window_bytes = Some(self.window_bytes(source) as u64).filter(|it| *it > 0);
        // A far node would wait long for its own bulk connection to open, or for the data in it.
        let class = window_bytes.map_or(Class::Bulk, |_| Class::Ordered);
        self.push(
            source,
            class,
            &Message::Fetch {
                behind,
                window_bytes,
            },
        );
    }

    /// Takes entries that are decided at their source, which is in the given configuration.
    pub(super) fn take_entries(
        &mut self,
        from: NodeId,
        configuration: ConfigurationId,
        [behind, decided]: [LogIndex; 2],
        entries: Vec<Bytes>,
        origin: Option<Origin>,
    ) {
        // The sender of a large answer may have been given up while it was making it.
        let is_awaited = |it: &CatchUp| it.asked == Some(behind) && it.checkpoint.is_none();
        let is_large = steps_of(&entries) >= LARGE_STEPS;
        let catch_up = self.catch_up.as_mut();
        let Some(catch_up) = catch_up.filter(|it| it.source == from || is_large && is_awaited(it))
        else {
            return;
        };
        catch_up.source = from;
        catch_up.answered_at = self.ticks;
        catch_up.decided = Some(decided);
        // A repeated request has two answers; the second must not begin a chain of its own.
        if catch_up.asked != Some(behind) {
            return;
        }
        if let Some(origin) = origin {
            let (mark, present) = {
                let log = self.log.lock();
                (log.mark_at(behind.0), log.meta.configuration.id)
            };
            let is_later = configuration > present && self.is_member();
            if mark.contradicts(origin.mark) && (is_later || behind <= decided) {
                let is_older = self.log.lock().meta.accepted_round > Some(origin.round);
                return match is_later {
                    false if is_older => self.leave_source(),
                    // Void entries may stand behind the end of a configuration that is not applied
                    // yet.
                    true if self.applied < behind.0 => {}
                    _ => self.contradict(from, origin.round),
                };
            }
            if !self.is_member() && configuration == present && self.has_lost_entries(origin, mark)
            {
                return self.contradict(from, origin.round);
            }
            if !self.is_member() && self.lacks_seal_of(configuration, [behind, decided]) {
                return self.contradict(from, origin.round);
            }
            let marks = (behind.0 + 1..).zip(entries.iter().map(|entry| Mark::of(entry)));
            if !is_later && self.is_newer_than(origin, marks) {
                return self.leave_source();
            }
            // A source that lacks the last decided entry says nothing about its round.
            if configuration == present && !mark.contradicts(origin.mark) {
                let mut log = self.log.lock();
                match behind.0 + entries.len() as u64 > log.decided() {
                    true => log.set_source(origin.round),
                    false => log.note_source(origin.round),
                }
            }
        }
        if !entries.is_empty() {
            self.log.lock().install_decided(behind.0, entries);
        }
        if self.log.lock().decided() < decided.0 {
            return self.fetch();
        }
        let round = self.log.lock().meta.accepted_round;
        let is_newer = origin.is_some_and(|origin| Some(origin.round) > round);
        if is_newer && self.is_member() && self.healing.is_none() {
            let behind = LogIndex(self.log.lock().decided());
            return self.push(from, Class::Ordered, &Message::AskTail { behind });
        }
        self.leave_source();
    }

    /// Adopts the rest of the source's log, decided or not, which makes this log as good as the
    /// source's. Otherwise it would count as a log of an older round, although later rounds have
    /// decided what it holds.
    pub(super) fn finish_catch_up(&mut self, from: NodeId, tail: Tail) {
        let is_source = self.catch_up.as_ref().is_some_and(|it| it.source == from);
        let decided = self.log.lock().decided();
        if !is_source || tail.behind.0 != decided {
            return;
        }
        {
            let mut log = self.log.lock();
            let is_newer = tail.round > log.meta.accepted_round.unwrap_or_default();
            // Neither the entries nor the round of a different log may become this one's.
            if is_newer && tail.is_whole() && log.agrees_with(&tail) {
                log.adopt(&tail);
            }
        }
        if tail.decided.0 > self.log.lock().decided() {
            return self.fetch();
        }
        self.leave_source();
    }

    /// Takes part in consensus again if this node is a member that can write; otherwise waits for
    /// more entries.
    fn leave_source(&mut self) {
        if self.is_member() && !self.is_blocked() {
            self.catch_up = None;
            self.start_engine();
        }
    }

    pub(super) fn note_checkpoint(
        &mut self,
        from: NodeId,
        index: LogIndex,
        origin: Option<Origin>,
    ) {
        let decided = self.log.lock().decided();
        let ticks = self.ticks;
        let is_outdated = origin.is_some_and(|it| self.is_newer_than(it, [(index.0, it.mark)]));
        let catch_up = self.catch_up.as_mut();
        if let Some(catch_up) = catch_up.filter(|catch_up| catch_up.source == from) {
            catch_up.answered_at = ticks;
            if is_outdated {
                return self.leave_source();
            }
            catch_up.checkpoint_round = origin.map(|it| it.round);
            catch_up.checkpoint = (index.0 > decided).then_some(index);
            if injected_bug::is_on(InjectedBug::StartedWithoutCheckpoint) && index.0 > decided {
                self.start_without(index);
            }
        }
    }

    /// Repeats unanswered requests, and moves on to the next member after a silence. A node that is
    /// no member polls.
    pub(super) fn tick_catch_up(&mut self) {
        let ticks = self.ticks;
        let (others, retry_ticks) = (self.others(), self.retry_ticks());
        let source = self.catch_up.as_ref().map(|it| it.source);
        let allowance_ticks = source.map_or(0, |it| self.allowance_ticks(it));
        let Some(catch_up) = &mut self.catch_up else {
            return;
        };
        let here = LogIndex(self.log.lock().decided());
        let awaits_step = catch_up.asked == Some(here) && catch_up.may_help(here);
        let wait_ticks = retry_ticks / 2 + if awaits_step { allowance_ticks } else { 0 };
        if catch_up.checkpoint.is_some() || ticks < catch_up.asked_at + wait_ticks {
            return;
        }
        if catch_up.is_silent(ticks, retry_ticks + allowance_ticks) {
            let next = others.iter().find(|node| **node > catch_up.source);
            if let Some(next) = next.or(others.first()) {
                catch_up.source = *next;
                catch_up.answered_at = ticks;
            }
        }
        self.fetch();
    }

    /// Injected bug: accepts a checkpoint that this node does not have.
    fn start_without(&mut self, checkpoint: LogIndex) {
        self.log
            .lock()
            .install_checkpoint(checkpoint.0, Mark::Unknown);
        if self.is_member() {
            self.catch_up = None;
            self.start_engine();
        }
    }
}
