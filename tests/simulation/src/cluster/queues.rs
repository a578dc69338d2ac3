//! The queues of a group replica, and the check that they stay within their limits: its inbox, the
//! entries that wait for its disk, and those that it has sent to a member that does not confirm them.

use std::collections::BTreeMap;

use bailiwick_group::group::{Admitted, InboxQuota, Member};
use bailiwick_replication::NodeId;
use bailiwick_replication::consensus::QueueLimits;

use super::injected_bug::InjectedBug;
use super::plan::Plan;
use super::replica::{Input, Phase, Running};

/// The limits of [`Plan::small_queues`].
const SMALL: QueueLimits = QueueLimits {
    backlog_bytes: 4 << 10,
    unwritten_bytes: 1 << 10,
    resident_bytes: 2 << 10,
};
/// No more than a sender's backlog, since senders that keep to theirs would not overrun it otherwise.
const SMALL_INBOX_BYTES: usize = SMALL.backlog_bytes;
/// Number of messages by which the entries that wait for a disk may exceed their limit: the last
/// that was taken, a step of catching up, and the tail of its source.
const EXTRA_MESSAGES: usize = 3;

/// The state of a replica's queues.
pub(super) struct Queues {
    is_checked: bool,
    quota: InboxQuota,
    /// Nodes whose messages were dropped since the last turn.
    overrun: Vec<u64>,
    /// Size of the largest message so far.
    largest_bytes: usize,
}

impl Queues {
    /// Gives a member the limits of the plan.
    pub(super) fn limit(member: &mut Member, plan: &Plan) -> Self {
        let mut quota = InboxQuota::default();
        if plan.small_queues && plan.injected != Some(InjectedBug::UnboundedQueues) {
            member.set_limits(SMALL);
            quota = InboxQuota::new(SMALL_INBOX_BYTES);
        }
        Self {
            is_checked: plan.small_queues,
            quota,
            overrun: Vec::new(),
            largest_bytes: 0,
        }
    }

    /// Notes that a turn takes all input; returns the nodes whose links it cuts.
    pub(super) fn note_taken(&mut self) -> Vec<u64> {
        self.quota.note_emptied();
        std::mem::take(&mut self.overrun)
    }
}

impl Running {
    /// Puts something from a link into the inbox, if there is room.
    pub(super) fn push(&mut self, input: Input) {
        let queues = &mut self.queues;
        match &input {
            Input::Up { peer, .. } => queues.quota.note_session(NodeId(*peer)),
            Input::Frame { from, payload, .. } => {
                queues.largest_bytes = queues.largest_bytes.max(payload.len());
                match queues.quota.admit(NodeId(*from), payload.len()) {
                    Admitted::Yes => {}
                    Admitted::Overrun => return queues.overrun.push(*from),
                    Admitted::No => return,
                }
            }
            _ => {}
        }
        self.inputs.push(input);
    }

    /// Checks the queues after a step of the thread.
    pub(super) fn check_queues(&self) -> Result<(), String> {
        if !self.queues.is_checked {
            return Ok(());
        }
        let (replica, largest) = (self.member.replica(), self.queues.largest_bytes);
        let mut inbox = BTreeMap::<u64, usize>::new();
        for input in &self.inputs {
            if let Input::Frame { from, payload, .. } = input {
                *inbox.entry(*from).or_default() += payload.len();
            }
        }
        let inbox = inbox.into_values().max().unwrap_or(0);
        // The limit is enforced when a turn has decided what to send.
        let backlog = match self.phase {
            Phase::Decided(_) => replica.backlog_bytes(),
            _ => 0,
        };
        let unwritten_limit = SMALL.unwritten_bytes + EXTRA_MESSAGES * largest;
        for (what, bytes, limit) in [
            ("its inbox", inbox, SMALL_INBOX_BYTES + largest),
            ("a slow member", backlog, SMALL.backlog_bytes),
            ("its disk", replica.queued_bytes(), unwritten_limit),
        ] {
            if bytes > limit {
                return Err(format!("{bytes} bytes wait for {what}, above {limit}"));
            }
        }
        Ok(())
    }
}
