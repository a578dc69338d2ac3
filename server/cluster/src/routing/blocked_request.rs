//! A request that may wait in a group's state, as seen by its client's node: where it waits, since
//! when, what is known about it, and what to do next.
//!
//! A [`BlockedRequest`] asks (`_BLOCK` makes the request, `_LOOK` fetches a reply that was kept,
//! `_UNBLOCK` removes the waiter) and then awaits whatever may end it: its wake-up, its timeout, or
//! an order. It does none of that itself: it returns what to do ([`WaitStep`]), and is told the
//! outcome. So connections and the simulator drive the same decisions.
//!
//! **Reads** (XREAD) are first tried as plain reads, which need no log, and by `_BLOCK` only if
//! they find nothing. The plain read is skipped if there is certainly nothing to find, as behind
//! `$`.
//!
//! **A request that stands by** (`group::standby`) is in no group's state. It asks when it is woken,
//! and ends without asking otherwise.
//!
//! **The log decides.** To end the wait, `_UNBLOCK` is sent. Either it finds the request still
//! waiting, and then nothing was done for it, or the request was served before; then the client
//! gets that reply although its time was over. A member has that reply only from its own copy of
//! the log, so if another member has answered `_UNBLOCK`, it waits for that copy. If a prepared
//! transaction has served the request, it waits for the verdict.
//!
//! Invariant: a blocked request is settled only if it is certain that no group has its waiter. A
//! request that ends unsettled leaves an [`AbandonedWaiter`], which has to be given up until it is
//! gone.
//!
//! Not here: sockets, clocks, and how a request reaches its group (`connection`); which waiter is
//! served (`state_machine::waiters`).

use std::time::Duration;

use bailiwick_frame::{Args, Encoder, ErrorCode, ErrorRetry, Protocol, RequestBuf};
use bailiwick_group::group::standby::StandbyPlace;
use bailiwick_group::group::wakeups::{LOOK_AGAIN, WakeReason, Wakeup};
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::GroupId;
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::{
    Blocked, CommandRef, Flag, Handler, Unblocked, wants_only_new,
};
use bailiwick_state_machine::waiters::WaiterId;

use super::abandoned_waiter::{AbandonedWaiter, about, about_with, is_unanswered};

/// Interval at which a request that stands by checks that its node still receives the log.
const STANDBY_CHECK: Duration = Duration::from_secs(2);
/// Delay before a group that could not be asked is asked again.
pub const ASK_AGAIN: Duration = Duration::from_millis(200);

/// For `_BLOCK`: the client arrives now.
const NOW: i64 = 0;

/// The error for a request that may or may not have been served.
const UNCERTAIN: &str = "UNCERTAIN The command waited for keys, and whether it was served could \
                         not be learnt: it may have been done. Read the keys before repeating it";
/// The error for a request that `CLIENT UNBLOCK` has ended.
pub const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// A blocked request's view of its node.
pub trait BlockingContext {
    /// The group that serves a key, as far as this node knows.
    fn owner_of(&self, key: &[u8]) -> GroupId;
    /// Whether a request waits in the state of a group that this node has.
    fn waits_in(&self, group: GroupId, id: WaiterId) -> bool;
    /// Whether this node applies a group's log as its member.
    fn takes_part(&self, group: GroupId) -> bool;
    /// Whether a group is known to have been dropped.
    fn is_dropped(&self, _group: GroupId) -> bool {
        false
    }
}

/// The next thing to do.
#[derive(Debug)]
pub enum WaitStep {
    /// Execute a request and [report](BlockedRequest::answered) the outcome.
    Ask {
        /// The request.
        words: RequestBuf,
        /// The group to execute it; `None` for the group that owns its keys.
        group: Option<GroupId>,
    },
    /// Wait until something [happens](BlockedRequest::happened).
    Await {
        /// Send [`WaitEvent::Look`] after this time if nothing else happens and the request is not
        /// [looked after](BlockedRequest::is_looked_after).
        look_after: Duration,
    },
    /// Wait for the wake-up, although the client's time is over. Send [`WaitEvent::TimeOut`] when
    /// `request-timeout` has passed since the first such step.
    AwaitLog,
    /// The request is over, and this is the reply.
    Reply(Vec<u8>),
    /// The request is over without a reply.
    Close,
}

/// Reason why a wait is over, or has to be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitEvent {
    /// The wake-up was rung.
    Woken(WakeReason),
    /// The timeout has passed.
    TimeOut,
    /// `CLIENT UNBLOCK` was called.
    Ordered {
        /// True if the client is to get an error.
        with_error: bool,
    },
    /// The client is no longer allowed to make the request.
    Refused {
        /// The error for the client.
        reason: String,
    },
    /// The node is shutting down.
    Shutdown,
    /// Nothing has happened for a while.
    Look,
}

/// The answer to a client that was not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FallbackReply {
    Null,
    Unblocked,
    Refused,
    Nothing,
}

/// The operation under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitOperation {
    /// The request, as a read.
    Reading,
    /// Nothing, until it is summoned.
    StandingBy,
    /// `_BLOCK`, or a pause before it is tried again.
    Asking,
    /// `_LOOK`, or a pause.
    Looking,
    /// `_UNBLOCK`.
    Leaving {
        otherwise: FallbackReply,
        asked_owner: bool,
    },
    /// Nothing, until this node applies the entry that has removed the waiter.
    CatchingUp { otherwise: FallbackReply },
    /// Nothing, until the verdict of a transaction that has served it.
    Promised { otherwise: FallbackReply },
}

/// The outcome of `_BLOCK` or `_LOOK`.
enum BlockOutcome {
    Waits,
    Replied(Vec<u8>),
    /// It no longer waits, and its reply is not there.
    Gone,
    /// The group could not be asked, and has done nothing.
    Refused(Vec<u8>),
    /// The outcome is unknown.
    Unknown(Vec<u8>),
}

/// A request that may wait in a group's state.
pub struct BlockedRequest {
    wakeup: Wakeup,
    protocol: Protocol,
    /// `_BLOCK` or `_BLOCKGROW`.
    name: &'static [u8],
    only_reads: bool,
    request: RequestBuf,
    key: Vec<u8>,
    /// The group in which it waits, if any.
    group: GroupId,
    /// Time of arrival, once a group has reported it.
    arrival_ms: i64,
    /// True if the reply has to be fetched.
    is_kept: bool,
    was_asked: bool,
    /// True if a message that contained the reply may have been lost.
    is_doubtful: bool,
    is_settled: bool,
    /// True once it has waited for the verdict of a transaction for as long as it may.
    is_verdict_overdue: bool,
    /// Number of times the request was made.
    asks: u32,
    doing: WaitOperation,
    /// Reason why the client may no longer make the request.
    refusal: String,
}

impl BlockedRequest {
    /// Creates a blocked request whose first key is `key`.
    #[must_use]
    pub fn new(
        wakeup: Wakeup,
        protocol: Protocol,
        command: CommandRef,
        (args, key): (Args<'_>, &[u8]),
    ) -> Self {
        let mut request = RequestBuf::default();
        request.push(args.iter());
        Self {
            wakeup,
            protocol,
            name: match command.has(Flag::Denyoom) {
                true => b"_BLOCKGROW",
                false => b"_BLOCK",
            },
            only_reads: matches!(command.handler, Handler::Read(_)),
            request,
            key: key.to_vec(),
            group: bailiwick_group::group::ROOT_GROUP,
            arrival_ms: NOW,
            is_kept: false,
            was_asked: false,
            is_doubtful: false,
            is_settled: false,
            is_verdict_overdue: false,
            asks: 0,
            doing: WaitOperation::Asking,
            refusal: String::new(),
        }
    }

    /// Returns the first step; `has_looked` means that there was nothing for the request just now.
    pub fn begin(&mut self, has_looked: bool, context: &impl BlockingContext) -> WaitStep {
        let request = self.request.get(0);
        if has_looked || !self.only_reads || wants_only_new(request) {
            return self.ask(context);
        }
        let mut words = RequestBuf::default();
        words.push(request.iter());
        (self.doing, self.is_settled) = (WaitOperation::Reading, true);
        WaitStep::Ask { words, group: None }
    }

    /// Returns the first step of a request that stands by for the keys of a group.
    pub fn stand_by(&mut self, group: GroupId, place: &StandbyPlace) -> WaitStep {
        self.request = RequestBuf::of(place.words.get(0).iter());
        (self.group, self.arrival_ms) = (group, place.arrival_ms);
        // It is waiting already, so a group that cannot be asked later does not end it.
        self.was_asked = true;
        (self.doing, self.is_settled) = (WaitOperation::StandingBy, true);
        WaitStep::Await {
            look_after: STANDBY_CHECK,
        }
    }

    /// Sets the time of its arrival, in place of that of its log entry.
    pub fn arrive_at(&mut self, arrival_ms: i64) {
        self.arrival_ms = arrival_ms;
    }

    /// The request as the client made it.
    #[must_use]
    pub fn request(&self) -> Args<'_> {
        self.request.get(0)
    }

    /// Whether this reply is the refusal of a client that lost its permission while it waited.
    #[must_use]
    pub fn is_refusal(&self, reply: &[u8]) -> bool {
        let text = reply
            .strip_prefix(b"-")
            .and_then(|text| text.strip_suffix(b"\r\n"));
        !self.refusal.is_empty() && text == Some(self.refusal.as_bytes())
    }

    /// Its wake-up, to be listened to while the request waits.
    #[must_use]
    pub fn wakeup(&self) -> &Wakeup {
        &self.wakeup
    }

    /// The read that asks its group whether it still waits there.
    #[must_use]
    pub fn inquiry(&self) -> RequestBuf {
        about(b"_WAITS", self.wakeup.id())
    }

    /// Its first key.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The group that was asked last.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Number of times the request was made: more than one if its keys have moved, for example.
    #[must_use]
    pub fn asks(&self) -> u32 {
        self.asks
    }

    /// Whether a group has confirmed that the request waits.
    #[must_use]
    pub fn has_arrived(&self) -> bool {
        self.arrival_ms != NOW
    }

    /// Handles a group's answer to the last request.
    pub fn answered(
        &mut self,
        group: GroupId,
        reply: &[u8],
        context: &impl BlockingContext,
    ) -> WaitStep {
        match self.doing {
            WaitOperation::Reading if is_null(reply) => return self.ask(context),
            WaitOperation::Reading => return WaitStep::Reply(reply.to_vec()),
            WaitOperation::StandingBy | WaitOperation::Asking => self.group = group,
            WaitOperation::Looking => {}
            WaitOperation::CatchingUp { .. } | WaitOperation::Promised { .. } => {
                return WaitStep::AwaitLog;
            }
            WaitOperation::Leaving {
                otherwise,
                asked_owner,
            } => return self.left(otherwise, asked_owner, reply, context),
        }
        let asked = self.judge(group, reply, context);
        let is_first = !std::mem::replace(&mut self.was_asked, true);
        let mut look_after = LOOK_AGAIN;
        match asked {
            BlockOutcome::Replied(reply) => return WaitStep::Reply(reply),
            BlockOutcome::Waits => (self.doing, self.is_doubtful) = (WaitOperation::Looking, false),
            BlockOutcome::Gone => return self.gone(group, context),
            BlockOutcome::Refused(reply) | BlockOutcome::Unknown(reply) if is_first => {
                return WaitStep::Reply(reply);
            }
            // A reply that was kept for the client may have gone with the group.
            BlockOutcome::Refused(_) | BlockOutcome::Unknown(_)
                if self.doing == WaitOperation::Looking && context.is_dropped(self.group) =>
            {
                return self.uncertain();
            }
            BlockOutcome::Refused(_) => look_after = ASK_AGAIN,
            BlockOutcome::Unknown(_) => {
                // Was it the fetched reply that got lost?
                self.is_doubtful = true;
                self.doing = WaitOperation::Looking;
                look_after = ASK_AGAIN;
            }
        }
        WaitStep::Await { look_after }
    }

    /// Handles an event that the request was waiting for.
    pub fn happened(&mut self, event: WaitEvent, context: &impl BlockingContext) -> WaitStep {
        if let WaitOperation::Promised { otherwise } = self.doing {
            return self.await_verdict(event, otherwise);
        }
        if let WaitOperation::CatchingUp { otherwise } = self.doing {
            return match event {
                WaitEvent::Woken(WakeReason::Done(reply)) => WaitStep::Reply(reply.to_vec()),
                WaitEvent::Woken(WakeReason::Again) => self.not_served(otherwise),
                WaitEvent::Woken(WakeReason::Lost) | WaitEvent::TimeOut => self.uncertain(),
                WaitEvent::Shutdown => WaitStep::Close,
                _ => WaitStep::AwaitLog,
            };
        }
        match event {
            WaitEvent::Woken(WakeReason::Done(reply)) => {
                self.is_settled = true;
                WaitStep::Reply(reply.into())
            }
            WaitEvent::Woken(WakeReason::Again) => self.ask(context),
            WaitEvent::Woken(WakeReason::Lost) => self.uncertain(),
            WaitEvent::Woken(WakeReason::Look) => self.ask_again(context),
            WaitEvent::Look => {
                // A node that is no longer a member may have missed that the request was served.
                self.is_doubtful |= self.doing == WaitOperation::Looking && !self.is_kept;
                self.ask_again(context)
            }
            WaitEvent::Ordered { with_error: true } => self.leave(FallbackReply::Unblocked),
            WaitEvent::TimeOut | WaitEvent::Ordered { with_error: false } => {
                self.leave(FallbackReply::Null)
            }
            WaitEvent::Refused { reason } => {
                self.refusal = reason;
                self.leave(FallbackReply::Refused)
            }
            WaitEvent::Shutdown => self.leave(FallbackReply::Nothing),
        }
    }

    /// Handles an event for a waiter that ends with a verdict. Even a shutdown has to wait for that, or
    /// the element could go to nobody.
    fn await_verdict(&mut self, event: WaitEvent, otherwise: FallbackReply) -> WaitStep {
        match event {
            WaitEvent::Woken(WakeReason::Done(reply)) => {
                self.is_settled = true;
                WaitStep::Reply(reply.into())
            }
            WaitEvent::Woken(WakeReason::Again) => {
                self.is_settled = true;
                self.not_served(otherwise)
            }
            WaitEvent::Woken(WakeReason::Lost) => self.uncertain(),
            WaitEvent::Woken(WakeReason::Look) => self.leave(otherwise),
            // The notice of a kept reply may have been lost.
            WaitEvent::TimeOut => {
                self.is_verdict_overdue = true;
                self.leave(otherwise)
            }
            _ => WaitStep::AwaitLog,
        }
    }

    /// Whether the wake-up is certain to be rung when the request is served.
    pub fn is_looked_after(&self, context: &impl BlockingContext) -> bool {
        let group = self.wakeup.group();
        group.is_some_and(|group| context.takes_part(group))
    }

    /// The waiter that stays behind in a group if this blocked request is dropped.
    #[must_use]
    pub fn left_behind(&self) -> Option<AbandonedWaiter> {
        let abandoned_waiter =
            || AbandonedWaiter::new(self.wakeup.id(), self.group, self.key.clone());
        (!self.is_settled).then(abandoned_waiter)
    }

    /// Goes on after a group has said that it no longer has the waiter. A late notice from an earlier
    /// group may have caused the question; asking anew would then leave a second waiter behind one
    /// that was served, and that would swallow an element.
    fn gone(&mut self, group: GroupId, context: &impl BlockingContext) -> WaitStep {
        if self.is_behind(group, context) {
            self.wakeup.waits_in(Some(group));
            return WaitStep::Await {
                look_after: LOOK_AGAIN,
            };
        }
        match self.wakeup.take() {
            Some(WakeReason::Look) | None if self.is_doubtful => self.uncertain(),
            Some(WakeReason::Look) | None => self.ask(context),
            Some(reason) => self.happened(WaitEvent::Woken(reason), context),
        }
    }

    /// For a waiter that is gone, whether this node has yet to apply the entry that tells why. Call
    /// it before taking the wake-up, or an entry that is applied in between is missed.
    fn is_behind(&self, group: GroupId, context: &impl BlockingContext) -> bool {
        !self.is_kept && context.takes_part(group) && context.waits_in(group, self.wakeup.id())
    }

    fn ask_again(&mut self, context: &impl BlockingContext) -> WaitStep {
        match self.doing {
            WaitOperation::Looking => self.look(),
            _ => self.ask(context),
        }
    }

    /// Makes the request.
    fn ask(&mut self, context: &impl BlockingContext) -> WaitStep {
        let protocol: &[u8] = match self.protocol {
            Protocol::Resp2 => b"2",
            Protocol::Resp3 => b"3",
        };
        let mut arrival = itoa::Buffer::new();
        let options = [protocol, arrival.format(self.arrival_ms).as_bytes()];
        let rest = options.into_iter().chain(self.request.get(0).iter());
        let words = about_with(self.name, self.wakeup.id(), rest);
        self.wakeup.waits_in(None);
        self.group = context.owner_of(&self.key);
        self.asks += 1;
        (self.doing, self.is_settled) = (WaitOperation::Asking, false);
        WaitStep::Ask { words, group: None }
    }

    /// Asks the group in which it waits for the reply.
    fn look(&mut self) -> WaitStep {
        self.wakeup.waits_in(None);
        WaitStep::Ask {
            words: about(b"_LOOK", self.wakeup.id()),
            group: Some(self.group),
        }
    }

    /// Ends the waiting.
    fn leave(&mut self, otherwise: FallbackReply) -> WaitStep {
        if self.doing == WaitOperation::StandingBy {
            return self.not_served(otherwise);
        }
        // This node may be a member that is cut off, and may have missed that the client was
        // served.
        self.is_doubtful |= self.doing == WaitOperation::Looking && !self.is_kept;
        self.doing = WaitOperation::Leaving {
            otherwise,
            asked_owner: false,
        };
        WaitStep::Ask {
            words: about(b"_UNBLOCK", self.wakeup.id()),
            group: Some(self.group),
        }
    }

    fn left(
        &mut self,
        otherwise: FallbackReply,
        asked_owner: bool,
        reply: &[u8],
        context: &impl BlockingContext,
    ) -> WaitStep {
        if !asked_owner
            && let Some(abandoned_waiter) = self.left_behind()
            && let Some(owner) = abandoned_waiter.who_else(reply, context)
        {
            self.doing = WaitOperation::Leaving {
                otherwise,
                asked_owner: true,
            };
            return WaitStep::Ask {
                words: abandoned_waiter.words(),
                group: Some(owner),
            };
        }
        let nobody_knows = match otherwise {
            FallbackReply::Nothing => WaitStep::Close,
            _ => self.uncertain(),
        };
        let unblocked = Unblocked::of_reply(reply);
        if is_unanswered(reply) || unblocked == Unblocked::Promised && self.is_verdict_overdue {
            return match self.wakeup.take() {
                Some(done @ WakeReason::Done(_)) => self.happened(WaitEvent::Woken(done), context),
                _ => nobody_knows,
            };
        }
        if unblocked == Unblocked::Promised {
            rare::mark("waiter-awaits-verdict");
            if !self.is_kept && context.takes_part(self.group) {
                self.wakeup.waits_in(Some(self.group));
            }
            (self.doing, self.is_settled) = (WaitOperation::Promised { otherwise }, false);
            return WaitStep::AwaitLog;
        }
        self.is_settled = true;
        let is_behind = unblocked == Unblocked::Gone && self.is_behind(self.group, context);
        match (unblocked, self.wakeup.take()) {
            _ if injected_bug::is_on(InjectedBug::ServedAtTimeOut) => self.not_served(otherwise),
            (Unblocked::Replied, _) => WaitStep::Reply(reply.to_vec()),
            (_, Some(WakeReason::Done(reply))) => WaitStep::Reply(reply.to_vec()),
            (_, Some(WakeReason::Lost)) => nobody_knows,
            (Unblocked::Removed, _) => self.not_served(otherwise),
            // The waiter was dismissed because its keys have moved.
            (Unblocked::Gone, Some(WakeReason::Again)) => self.not_served(otherwise),
            (Unblocked::Gone, _) if is_behind && otherwise != FallbackReply::Nothing => {
                self.wakeup.waits_in(Some(self.group));
                self.doing = WaitOperation::CatchingUp { otherwise };
                WaitStep::AwaitLog
            }
            (Unblocked::Gone, _) if self.is_doubtful => nobody_knows,
            (Unblocked::Gone | Unblocked::Promised, _) => self.not_served(otherwise),
        }
    }

    /// It was not served and will not be.
    fn not_served(&self, otherwise: FallbackReply) -> WaitStep {
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, self.protocol);
        match otherwise {
            FallbackReply::Null => out.null_array(),
            FallbackReply::Unblocked => out.error(UNBLOCKED),
            FallbackReply::Refused => out.error(&self.refusal),
            FallbackReply::Nothing => return WaitStep::Close,
        }
        WaitStep::Reply(reply)
    }

    fn uncertain(&self) -> WaitStep {
        let mut reply = Vec::new();
        Encoder::new(&mut reply, self.protocol).error(UNCERTAIN);
        WaitStep::Reply(reply)
    }

    fn judge(
        &mut self,
        group: GroupId,
        reply: &[u8],
        context: &impl BlockingContext,
    ) -> BlockOutcome {
        if let Blocked::Waits { arrival_ms, kept } = Blocked::of_reply(reply) {
            (self.arrival_ms, self.is_kept) = (arrival_ms, kept);
            self.pin(reply);
            self.note_place(group, context);
            return BlockOutcome::Waits;
        }
        if reply.starts_with(b"+GONE") {
            return BlockOutcome::Gone;
        }
        if ErrorCode::of_reply(reply).is_some_and(ErrorCode::is_uncertain) {
            return BlockOutcome::Unknown(reply.to_vec());
        }
        // If the error was the request's own, the next look finds no waiter and repeats the request.
        if is_turned_away(reply) || (self.doing == WaitOperation::Looking && is_unanswered(reply)) {
            self.is_settled = !self.was_asked;
            return BlockOutcome::Refused(reply.to_vec());
        }
        self.is_settled = true;
        BlockOutcome::Replied(reply.to_vec())
    }

    /// Makes a repeated request continue behind the entries that existed at first.
    fn pin(&mut self, reply: &[u8]) {
        let ids: Vec<&[u8]> = Blocked::ids(reply).collect();
        let request = self.request.get(0);
        if let Some(before) = request.len().checked_sub(ids.len())
            && !ids.is_empty()
        {
            let mut pinned = RequestBuf::default();
            pinned.push(request.iter().take(before).chain(ids));
            self.request = pinned;
        }
    }

    /// Notes that it waits in the group that has answered. If this node applies that group's log,
    /// the wake-up will be rung, or has been.
    fn note_place(&self, group: GroupId, context: &impl BlockingContext) {
        if self.is_kept {
            return;
        }
        self.wakeup.waits_in(Some(group));
        if !context.waits_in(group, self.wakeup.id()) {
            // It was already served or dismissed, unless the state was replaced in between.
            self.wakeup.wake_unless_woken(WakeReason::Lost);
        }
    }
}

/// Whether a request has found nothing.
#[must_use]
pub fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

/// Whether a request has had no effect, for a reason that may pass.
#[must_use]
pub fn is_turned_away(reply: &[u8]) -> bool {
    ErrorCode::of_reply(reply)
        .is_some_and(|code| code.retry() != ErrorRetry::Never && !code.is_uncertain())
}

#[cfg(test)]
mod tests;
