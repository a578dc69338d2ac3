//! The part of the group that serves a prefix and is to hand it over: it copies the keys to the
//! destination while it still serves them, and stops serving only for the last part.
//!
//! ```text
//!            own log                      destination's log
//!   mark     _LEAVE (again)
//!   copy                                  _ARRIVE, _IMPORT ...      clients are served here
//!   freeze   _FREEZE
//!   rest                                  _IMPORT ...               clients are held
//!   commit                                _COMMIT                   clients are served there
//!   depart   _DEPART
//! ```
//!
//! **Attempts.** One [`Source`] is one attempt, with a unique number: the index of the group's log
//! when it began, behind an entry of its own, combined with the node's id. So messages of a dead
//! predecessor that are still in flight can never be taken for a part of a later attempt, and later
//! leaders have higher numbers.
//!
//! **Why nothing is lost, and no two groups serve.** A frozen prefix is thawed only after the
//! destination has logged that it will not commit the attempt for which it was frozen. The
//! destination commits only if its data matches the digest of what the source has sent. The next
//! leader finds the prefix either leaving (and starts over) or frozen (and asks the destination to
//! abort; if that has already committed, the prefix has departed).
//!
//! It also checks a destination below level 8 for outdated frozen prefixes (`neighbors`).
//!
//! **What ends an attempt**: anything unexpected. The destination is asked to abort, the prefix is
//! thawed, and another attempt follows later. While one of the groups cannot be asked the prefix
//! stays as it is, and clients are held: that is the price for never having two servers.
//!
//! Not here: threads, waiting, and the choice of the prefixes to move (`super`).

use std::collections::VecDeque;

use bailiwick_authority::authority::{Delegations, Phase};
use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_frame::{ErrorCode, KnownError};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_keyspace::slot_range::prefix_of;
use bailiwick_keyspace::{SlotRange, TimeShift};
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::tier::NeededValues;
use bailiwick_state_machine::state::{ExportPosition, Exported};

use super::copy::{CHUNK_BYTES, CopyPiece, Copying};
use super::neighbors::NeighborCheck;
use super::reclaim::unfinished_reclaim;
use super::step::{Answer, End, Order, Step, code, failed};

/// Number of chunks that may be in flight regardless of the window, and their maximum number.
const MIN_PENDING: usize = 4;
const MAX_PENDING: usize = 256;
/// Maximum number of full prefixes that a commit names. The destination finds the others by counting.
const MAX_FULL_MARKS: usize = 1024;

/// A child or a prefix in a batch moves in one message, with up to this many bytes.
pub(super) const SMALL_CHILD_BYTES: usize = 64 << 10;
/// Number of low bits of an attempt's number that identify the node.
const NODE_BITS: u32 = 20;

/// One attempt to hand over a prefix.
pub struct Source {
    own: GroupId,
    node: NodeId,
    prefix: Vec<u8>,
    chunk_bytes: usize,
    /// True if the prefix is frozen first, and then sent whole.
    is_one_message: bool,
    /// The destination and its epoch; set at the first look.
    target: Option<HandoffTarget>,
    shift: TimeShift,
    /// False once a destination below level 9 has refused the time floor.
    sends_floor: bool,
    attempt: u64,
    stage: Stage,
    neighbors: Option<NeighborCheck>,
    copy: Option<Copying>,
    chunk: u64,
    /// Sizes of the chunks without an answer, the oldest first.
    pending: VecDeque<usize>,
    window_bytes: usize,
    /// True if everything that can be sent at this stage has been sent.
    is_drained: bool,
    /// Reason why the attempt is being given up.
    reason: String,
}

/// The destination of a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HandoffTarget {
    to: GroupId,
    epoch: u64,
}

/// The stage of an attempt: its last request, or what is to be done next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Nothing has happened.
    Looking,
    /// Asked for an entry of its own in the group's log.
    Marking,
    /// Asked the destination about frozen prefixes above or below this one.
    Checking,
    /// Asked the destination to prepare for the keys.
    Arriving,
    /// Sending keys while clients are served.
    Copying,
    /// Asked this group's own log to freeze the prefix.
    Freezing,
    /// Sending the remaining keys while clients are held.
    Finishing,
    /// Like `Checking`, while clients are held.
    Rechecking,
    /// Asked the destination to serve.
    Committing,
    /// Asked this group's own log to release the prefix.
    Departing,
    /// Asked the destination to forget an attempt.
    Aborting {
        /// The number of that attempt.
        attempt: u64,
    },
    /// Asked this group's own log to resume serving.
    Thawing,
}

impl Stage {
    /// The name of the stage, for people.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Looking | Self::Marking => "starting",
            Self::Arriving | Self::Checking | Self::Copying => "copying",
            Self::Freezing => "freezing",
            Self::Finishing | Self::Rechecking => "finishing",
            Self::Committing => "committing",
            Self::Departing => "departing",
            Self::Aborting { .. } | Self::Thawing => "aborting",
        }
    }
}

impl Source {
    /// Creates an attempt of `node`, which leads the group that serves the prefix.
    #[must_use]
    pub fn new(own: GroupId, node: NodeId, prefix: &[u8]) -> Self {
        Self {
            own,
            node,
            prefix: prefix.to_vec(),
            chunk_bytes: CHUNK_BYTES,
            is_one_message: false,
            target: None,
            shift: TimeShift::ZERO,
            sends_floor: true,
            attempt: 0,
            stage: Stage::Looking,
            neighbors: None,
            copy: None,
            chunk: 0,
            pending: VecDeque::new(),
            window_bytes: 0,
            is_drained: false,
            reason: String::new(),
        }
    }

    /// Sets the approximate size of chunks. For simulations, which have few keys and need many
    /// chunks.
    #[must_use]
    pub fn with_chunks_of(mut self, bytes: usize) -> Self {
        self.chunk_bytes = bytes;
        self
    }

    /// Has a small child or prefix frozen first, and sent in one message.
    #[must_use]
    pub fn in_one_message(mut self) -> Self {
        self.is_one_message = true;
        self
    }

    /// Whether an attempt can begin: the prefix has its own keys, only those, and may leave.
    #[must_use]
    pub fn is_ready(state: &State, prefix: &[u8]) -> bool {
        matches!(leaving(state, prefix), Some((_, Phase::Frozen { .. })))
            || !state.keyspace.is_being_sorted(prefix)
                && !state.authority.is_reshaping(prefix)
                && !is_in_doubt(state, prefix)
    }

    /// The cold values that the next step may send.
    #[must_use]
    pub fn needed_values(&self, state: &State) -> NeededValues {
        self.copy
            .as_ref()
            .map(|it| it.needed_values(state))
            .unwrap_or_default()
    }

    /// The current stage.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Number of keys that were sent and still exist, and total number of bytes sent.
    #[must_use]
    pub fn sent(&self) -> (u64, u64) {
        self.copy.as_ref().map_or((0, 0), Copying::sent)
    }

    /// Frees old versions of large values, and reads pages ahead. The state must not be locked.
    pub fn work_unlocked(&mut self) {
        self.copy.iter_mut().for_each(Copying::work_unlocked);
    }

    /// Whether it continues without waiting for an answer.
    #[must_use]
    pub fn sends_ahead(&self) -> bool {
        matches!(self.stage, Stage::Copying | Stage::Finishing)
            && !self.is_drained
            && self.has_room()
    }

    /// Whether no further chunk follows until all have been answered.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.is_drained
    }

    /// Sets the number of bytes that may be in flight. The next step must get an answer.
    pub fn set_window(&mut self, bytes: usize) {
        self.window_bytes = bytes;
    }

    /// Converts all times to the destination's clock. Call it before the first key is sent.
    pub fn set_shift(&mut self, shift: TimeShift) {
        self.shift = shift;
    }

    /// Withdraws a request to freeze that was not sent, and copies what has changed since.
    pub(super) fn postpone_freeze(&mut self) {
        self.stage = Stage::Copying;
    }

    /// Whether its `_RECEIVE` relies on the destination to refuse outdated neighbors.
    pub(super) fn needs_guard(&self) -> bool {
        self.stage == Stage::Committing && self.neighbors.is_none()
    }

    /// The next step after a destination below level 8 has refused a guarded `_RECEIVE`.
    pub(super) fn check_older(&mut self, state: &State) -> Step {
        self.begin_check(state, Stage::Rechecking)
            .unwrap_or_else(|| self.give_up("its destination cannot take a range in one message"))
    }

    fn has_room(&self) -> bool {
        let (chunks, bytes) = (self.pending.len(), self.pending.iter().sum::<usize>());
        chunks < MIN_PENDING || chunks < MAX_PENDING && bytes < self.window_bytes
    }

    /// The next step, given the answer to the last request, or `None` while it sends ahead. The
    /// state is this node's state of the source group, and has everything applied that was answered
    /// before.
    pub fn next(&mut self, state: &State, answer: Option<Answer>) -> Step {
        let Some((target, phase)) = leaving(state, &self.prefix) else {
            return Step::End(End::Done);
        };
        if *self.target.get_or_insert(target) != target {
            return Step::End(End::Later);
        }
        match (self.stage, answer) {
            (Stage::Looking, _) if !Self::is_ready(state, &self.prefix) => Step::End(End::Later),
            (Stage::Looking, _) => self.look(phase),
            (Stage::Copying, None) if self.sends_ahead() => self.copy(state),
            (Stage::Finishing, None) if self.sends_ahead() => self.finish(state, phase),
            // Ending here loses nothing: the next attempt finds what the log says.
            (_, None) => Step::End(End::Later),
            (stage, Some(answer)) => self.go_on(state, stage, phase, &answer),
        }
    }

    fn go_on(&mut self, state: &State, stage: Stage, phase: Phase, answer: &Answer) -> Step {
        match stage {
            Stage::Looking => unreachable!("nothing has been asked yet"),
            Stage::Aborting { attempt }
                if injected_bug::is_on(InjectedBug::ThawedWithoutAsking) =>
            {
                self.thaw(phase, attempt)
            }
            Stage::Aborting { .. } if code(answer) == Some(ErrorCode::Committed) => {
                rare::mark("handoff-abort-found-commit");
                self.depart()
            }
            Stage::Aborting { attempt } if answer.is_ok() => self.thaw(phase, attempt),
            Stage::Thawing if answer.is_ok() => self.thawed(phase),
            Stage::Departing if answer.is_ok() => Step::End(End::Done),
            Stage::Marking | Stage::Aborting { .. } | Stage::Thawing | Stage::Departing
                if answer.is_err() =>
            {
                failed(answer)
            }
            Stage::Freezing if self.is_one_message && code(answer) == Some(ErrorCode::Locked) => {
                Step::End(End::Later)
            }
            Stage::Freezing if self.is_one_message && answer.is_ok() => {
                self.send_whole(state, phase)
            }
            // The refusal keeps new locks away, so the present ones soon are the last.
            Stage::Freezing
                if code(answer) == Some(ErrorCode::Locked) && !is_in_doubt(state, &self.prefix) =>
            {
                rare::mark("handoff-freeze-met-locks");
                self.stage = Stage::Copying;
                self.copy(state)
            }
            Stage::Checking | Stage::Rechecking => self.check(state, phase, answer),
            Stage::Committing if self.sends_floor && refuses_floor(answer) => {
                self.sends_floor = false;
                match self.is_one_message {
                    true => self.send_whole(state, phase),
                    false => self.finish(state, phase),
                }
            }
            _ if answer.is_err() => self.abort(stage, answer),
            Stage::Marking => {
                self.attempt = attempt_number(state.applied.0, self.node);
                match (
                    self.is_one_message,
                    state.level.lacks(Feature::GUARDED_HANDOFFS),
                ) {
                    (false, _) => self.arrive(state),
                    (true, false) => self.freeze(),
                    // The destination is probably as old, and clients need not wait for the check.
                    (true, true) => self.check_and_send(state),
                }
            }
            Stage::Arriving => {
                let copy = self.copy.as_mut().expect("it was made for the arrival");
                if matches!(answer, Ok(Reply::Simple(it)) if it == "GUARDED") {
                    copy.set_receiver_level(Feature::GUARDED_HANDOFFS.level());
                    self.begin_sending(state)
                } else {
                    copy.set_receiver_level(Feature::HANDOFF_PATCHES.level());
                    self.check_and_send(state)
                }
            }
            Stage::Copying => {
                self.pending.pop_front();
                self.copy(state)
            }
            Stage::Finishing => {
                self.pending.pop_front();
                self.finish(state, phase)
            }
            Stage::Freezing => {
                self.stage = Stage::Finishing;
                self.is_drained = false;
                self.finish(state, phase)
            }
            _ => self.depart(),
        }
    }

    /// Begins the attempt, or ends that of a predecessor.
    fn look(&mut self, phase: Phase) -> Step {
        if let Phase::Frozen { attempt, .. } = phase {
            rare::mark("handoff-found-frozen");
            return self.ask_abort(attempt);
        }
        // Leaving again changes nothing, but once it is answered this node's state is known to be
        // the latest, and the log has grown since any earlier attempt began.
        self.stage = Stage::Marking;
        let target = self.target();
        let order = Order::new("_LEAVE", &self.prefix);
        order.number(target.epoch).group(target.to).ask(self.own)
    }

    fn check_and_send(&mut self, state: &State) -> Step {
        self.begin_check(state, Stage::Checking)
            .unwrap_or_else(|| self.begin_sending(state))
    }

    fn begin_check(&mut self, state: &State, stage: Stage) -> Option<Step> {
        let (check, order) = NeighborCheck::begin(state, &self.prefix)?;
        (self.neighbors, self.stage) = (Some(check), stage);
        Some(order.ask(self.target().to))
    }

    fn check(&mut self, state: &State, phase: Phase, answer: &Answer) -> Step {
        let check = self.neighbors.as_mut().expect("it has made the request");
        match check.next(answer) {
            Ok(Some(order)) => order.ask(self.target().to),
            Ok(None) if self.stage == Stage::Checking => self.begin_sending(state),
            Ok(None) if self.is_one_message => self.send_whole(state, phase),
            Ok(None) => {
                self.neighbors = None;
                self.finish(state, phase)
            }
            Err(failure) => self.abort(self.stage, &Err(failure)),
        }
    }

    fn begin_sending(&mut self, state: &State) -> Step {
        if self.is_one_message {
            // No second check follows: below level 8 this is a child, which delegates nothing.
            return self.freeze();
        }
        let copy = self.copy.as_mut().expect("it was made for the arrival");
        copy.set_shift(self.shift);
        self.stage = Stage::Copying;
        self.copy(state)
    }

    fn arrive(&mut self, state: &State) -> Step {
        self.copy = Some(Copying::new(&self.prefix, state, self.chunk_bytes));
        self.stage = Stage::Arriving;
        let order = Order::new("_ARRIVE", &self.prefix).number(self.target().epoch);
        order
            .group(self.own)
            .number(self.attempt)
            .ask(self.target().to)
    }

    fn copy(&mut self, state: &State) -> Step {
        if self.is_drained && !self.pending.is_empty() || !self.has_room() {
            return Step::Await;
        }
        self.is_drained = false;
        let copy = self
            .copy
            .as_mut()
            .expect("it was made before the first chunk");
        match copy.next_piece(state) {
            CopyPiece::Chunk(payload) => self.import(state, payload),
            CopyPiece::Settled if !self.pending.is_empty() => {
                self.is_drained = true;
                Step::Await
            }
            CopyPiece::Settled => self.freeze(),
            CopyPiece::Lost(why) => self.give_up(why),
        }
    }

    fn freeze(&mut self) -> Step {
        self.stage = Stage::Freezing;
        let order = Order::new("_FREEZE", &self.prefix);
        let order = order.number(self.target().epoch).number(self.attempt);
        order.ask(self.own)
    }

    /// Asks the destination to take all keys, and to commit.
    fn send_whole(&mut self, state: &State, phase: Phase) -> Step {
        if !matches!(phase, Phase::Frozen { attempt, .. } if attempt == self.attempt) {
            return self.give_up("another attempt has frozen it");
        }
        if state.keyspace.partition_bytes(&self.prefix) > 2 * SMALL_CHILD_BYTES {
            return self.give_up("it has grown too large for one message");
        }
        let is_child = (state.authority.domain(&self.prefix)).is_some_and(|it| it.is_child());
        let is_range = !is_child && SlotRange::parse(&self.prefix).is_some();
        if !is_child
            && !is_range
            && state.authority.delegations_of(&self.prefix) != Delegations::default()
        {
            return self.give_up("it has been divided, so it cannot move in one message");
        }
        let (first, mut sent) = (ExportPosition::default(), Exported::default());
        sent.set_shift(self.shift);
        // Otherwise the request is guarded, and a destination below level 8 refuses it.
        if self.neighbors.is_some() {
            sent.set_receiver_level(Feature::HANDOFF_PATCHES.level());
        }
        let (payload, _) = state.export_chunk(&self.prefix, first, usize::MAX, &mut sent);
        if let Some(why) = sent.failure() {
            return self.give_up(why);
        }
        self.stage = Stage::Committing;
        let order = Order::new("_RECEIVE", &self.prefix)
            .number(self.target().epoch)
            .group(self.own);
        let order = order
            .number(self.attempt)
            .bytes(state.label_chunk(&self.prefix, payload))
            .number(sent.count())
            .number(sent.digest());
        let order = match is_range {
            true => order.bytes(state.authority.delegations_of(&self.prefix).encode()),
            false => order,
        };
        self.with_shared_state(order, state).ask(self.target().to)
    }

    /// Sends the keys written before the freeze, then asks the destination to commit.
    fn finish(&mut self, state: &State, phase: Phase) -> Step {
        let attempt = self.attempt;
        if !matches!(phase, Phase::Frozen { attempt: frozen, .. } if frozen == attempt) {
            return self.give_up("another attempt has frozen it");
        }
        if self.is_drained && self.pending.is_empty() {
            let stale = self.neighbors.take().filter(|it| it.is_stale(state));
            let recheck = stale.and_then(|_| self.begin_check(state, Stage::Rechecking));
            return recheck.unwrap_or_else(|| self.commit(state));
        }
        if self.is_drained || !self.has_room() {
            return Step::Await;
        }
        let copy = self.copy.as_mut().expect("it was made before the freeze");
        match copy.last_piece(state) {
            CopyPiece::Chunk(payload) => self.import(state, payload),
            CopyPiece::Lost(why) => self.give_up(why),
            CopyPiece::Settled => {
                self.is_drained = true;
                self.finish(state, phase)
            }
        }
    }

    fn commit(&mut self, state: &State) -> Step {
        let copy = self.copy.as_ref().expect("it was made before the freeze");
        let (count, digest) = copy.total();
        let present = state.keyspace.partition_len(&self.prefix) as u64;
        if count != present {
            let why = format!("{count} keys were copied, but {present} are there");
            return self.give_up(&why);
        }
        self.stage = Stage::Committing;
        let delegations = state.authority.delegations_of(&self.prefix).encode();
        let order = Order::new("_COMMIT", &self.prefix);
        let order = order.number(self.target().epoch).number(self.attempt);
        let order = order.number(count).number(digest).bytes(delegations);
        // Arguments that are 0 are omitted for nodes of an earlier version, which do not take them.
        let order = match (state.keyspace.fence(), state.keyspace.stage_id()) {
            (0, 0) if state.level.lacks(Feature::GUARDED_HANDOFFS) => order,
            (fence, 0) if state.level.lacks(Feature::GUARDED_HANDOFFS) => order.number(fence),
            _ => self.with_shared_state(order, state),
        };
        order.ask(self.target().to)
    }

    /// Adds what the keys of the frozen prefix share with other keys of the group: the fencing
    /// counter, the time floor, the stage id, the feeds, and the marks of full prefixes.
    fn with_shared_state(&self, order: Order, state: &State) -> Order {
        let (keyspace, head) = (&state.keyspace, prefix_of(&self.prefix));
        let (fence, floor) = (keyspace.fence(), state.view(state.time_ms).time_floor());
        let order = match self.sends_floor && state.level.has(Feature::TIME_FLOORS) {
            true => order.bytes(format!("{fence}@{}", floor.0).into_bytes()),
            false => order.number(fence),
        };
        let order = order.number(keyspace.stage_id());
        if state.level.lacks(Feature::GUARDED_HANDOFFS) {
            return order;
        }
        let order = order.number(state.authority.feeds_digest(&self.prefix));
        let below = keyspace.ledger.full().under(head).map(|it| it.0);
        let full = keyspace
            .ledger
            .full_above(head)
            .chain(below.filter(|it| *it != head));
        full.take(MAX_FULL_MARKS)
            .fold(order, |order, prefix| order.bytes(prefix.to_vec()))
    }

    fn import(&mut self, state: &State, payload: Vec<u8>) -> Step {
        let payload = state.label_chunk(&self.prefix, payload);
        let chunk = self.chunk;
        self.chunk += 1;
        self.pending.push_back(payload.len());
        let order = Order::new("_IMPORT", &self.prefix).number(self.target().epoch);
        let order = order.number(self.attempt).number(chunk).bytes(payload);
        order.send(self.target().to)
    }

    fn depart(&mut self) -> Step {
        self.stage = Stage::Departing;
        let target = self.target();
        let order = Order::new("_DEPART", &self.prefix);
        order.number(target.epoch).group(target.to).ask(self.own)
    }

    /// Gives the attempt up because of this answer.
    fn abort(&mut self, stage: Stage, answer: &Answer) -> Step {
        let Step::End(End::Failed(reason)) = failed(answer) else {
            unreachable!("a failure has a reason");
        };
        if KnownError::BarredAttempt.matches(&reason) {
            return self.give_up(&unfinished_reclaim(&self.prefix));
        }
        self.give_up(&format!("{}: {reason}", stage.name()))
    }

    fn give_up(&mut self, why: &str) -> Step {
        rare::mark("handoff-aborted");
        why.clone_into(&mut self.reason);
        self.ask_abort(self.attempt)
    }

    fn ask_abort(&mut self, attempt: u64) -> Step {
        self.stage = Stage::Aborting { attempt };
        let target = self.target();
        let order = Order::new("_ABORT", &self.prefix);
        order.number(target.epoch).number(attempt).ask(target.to)
    }

    /// Thaws the prefix, because the destination will not commit this attempt.
    fn thaw(&mut self, phase: Phase, attempt: u64) -> Step {
        match phase {
            Phase::Frozen {
                attempt: frozen, ..
            } if frozen == attempt => {
                rare::mark("handoff-thawed");
                self.stage = Stage::Thawing;
                let order = Order::new("_THAW", &self.prefix).number(self.target().epoch);
                order.number(attempt).ask(self.own)
            }
            _ => self.thawed(phase),
        }
    }

    /// Starts its own attempt after ending a predecessor's, or ends.
    fn thawed(&mut self, phase: Phase) -> Step {
        if self.reason.is_empty() {
            self.look(phase)
        } else {
            Step::End(End::Failed(std::mem::take(&mut self.reason)))
        }
    }

    fn target(&self) -> HandoffTarget {
        self.target.expect("it is set at the first look")
    }
}

/// The destination and phase of the prefix; `None` if it is not to leave.
fn leaving(state: &State, prefix: &[u8]) -> Option<(HandoffTarget, Phase)> {
    let owned = state.authority.domain(prefix)?.owned?;
    match owned.phase {
        Phase::Serving => None,
        Phase::Leaving { to } | Phase::Frozen { to, .. } => {
            let epoch = owned.epoch + 1;
            Some((HandoffTarget { to, epoch }, owned.phase))
        }
    }
}

/// Whether a commit has failed because its destination expects nothing behind the fencing counter.
fn refuses_floor(answer: &Answer) -> bool {
    matches!(answer, Err(Failure::Refused(it)) if KnownError::NotInteger.matches(it))
}

/// Whether a key of the prefix is locked by a transaction whose decider does not answer.
fn is_in_doubt(state: &State, prefix: &[u8]) -> bool {
    let mut parts = state.authority.transactions.prepared_under(prefix);
    parts.any(|it| it.is_in_doubt(state.time_ms))
}

/// The number is unique: a node begins each attempt behind a new entry of the log.
fn attempt_number(applied: u64, node: NodeId) -> u64 {
    applied << NODE_BITS | node.0 & ((1 << NODE_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use bailiwick_authority::authority::{BARRING_ATTEMPT, Refusal};

    use super::*;

    #[test]
    fn a_barred_attempt_is_told_from_a_later_one() {
        let is_barred = |attempt| {
            let refusal = Refusal::Attempt(b"a:".to_vec(), attempt);
            KnownError::BarredAttempt.matches(&refusal.to_string())
        };
        assert!(is_barred(BARRING_ATTEMPT) && !is_barred(7));
    }
}
